//! A query that consists of one call of a function that only a session can run, such as `create_hypertable`. The call
//! is made between two plans. It then needs no transaction around it, and obeys WHERE and LIMIT.

use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::statement::QueryStatement as QuerySyntax;
use meridian_planner_syntax::statements::hypertable::lone_call_names;

use crate::output::{ColumnUse, OutputQuery, columns_of, references};
use crate::registry;
use crate::tree::{BoundExpr, BoundQuery, BoundRelation, ExprKind, RelationSource, ResolvedCall};
use crate::types::ExprType;

pub struct SessionFunctionCall {
    pub call: ResolvedCall,
    /// A row for each call, which begins with its arguments.
    pub arguments: OutputQuery,
    /// The statement's result, over the rows that the calls return.
    pub result: OutputQuery,
}

impl SessionFunctionCall {
    /// False for a query that cannot be bound as one, whatever the catalog holds. Such a query keeps its cached plan.
    pub fn is_possible(query: &QuerySyntax) -> bool {
        let names = query.parsed().into_iter().flat_map(|tree| lone_call_names(tree)).flatten();
        names.filter_map(function_name).any(|name| registry::find(&name).iter().any(|found| found.runs_as_statement()))
    }

    /// Whether the query can still fail after a call.
    pub fn needs_transaction(&self) -> bool {
        let is_computed = |part: &BoundExpr| !matches!(part.node, ExprKind::Column(_) | ExprKind::Row { .. });
        self.arguments.query.from.is_some()
            || self.result.query.condition.is_some()
            || self.result.query.targets.iter().any(|target| target.any(&mut |part, _| is_computed(part)))
    }

    pub(crate) fn find(query: &BoundQuery) -> Option<Self> {
        Self::in_from(query).or_else(|| Self::in_select_list(query))
    }

    fn in_from(query: &BoundQuery) -> Option<Self> {
        let [BoundRelation { source: RelationSource::Functions { calls, with_ordinality: false }, columns, .. }] =
            query.relations.as_slice()
        else {
            return None;
        };
        let [value] = calls.as_slice() else { return None };
        let (filters, guards) =
            query.condition.iter().flat_map(BoundExpr::terms).cloned().partition(|term| term.reads_level(0));
        let all =
            |terms: Vec<BoundExpr>| (!terms.is_empty()).then(|| BoundExpr::new(ExprKind::And(terms), ExprType::Bool));
        let calls = BoundQuery {
            ctes: query.ctes.clone(),
            condition: all(guards),
            limit: query.limit.clone(),
            volatility: query.volatility,
            ..BoundQuery::default()
        };
        Self::new(value, calls, BoundQuery { condition: all(filters), ..query.clone() }, columns.len())
    }

    fn in_select_list(query: &BoundQuery) -> Option<Self> {
        let value = match (query.names.len(), query.targets.first()?, query.sets.as_slice()) {
            (1, BoundExpr { node: ExprKind::Set(0), .. }, [call]) | (1, call, []) => call,
            _ => return None,
        };
        if query.groups.is_some() || query.distinct.is_some() || query.order.iter().any(|order| order.by == 0) {
            return None;
        }
        let mut calls = BoundQuery { sets: Vec::new(), ..query.clone() };
        calls.targets[0] = BoundExpr::new(ExprKind::Constant(true.into()), ExprType::Bool);
        let (returned, width) = match &value.value_type {
            ExprType::Record(record) => {
                let fields = columns_of(0, &record.fields).into_iter().map(|(_, field)| field).collect();
                (BoundExpr::new(ExprKind::Row { fields, marker: None }, value.value_type.clone()), record.fields.len())
            }
            _ => (BoundExpr::column(0, 0, &value.field("")), 1),
        };
        Self::new(
            value,
            calls,
            BoundQuery { names: query.names.clone(), targets: vec![returned], ..BoundQuery::default() },
            width,
        )
    }

    fn new(value: &BoundExpr, calls: BoundQuery, result: BoundQuery, width: usize) -> Option<Self> {
        let call = match &value.node {
            ExprKind::Call(call) if call.function.runs_as_statement() => call.clone(),
            _ => return None,
        };
        let column = |argument: &BoundExpr| match argument.value_type {
            ExprType::Unknown => ("argument".to_owned(), BoundExpr { value_type: ExprType::Text, ..argument.clone() }),
            _ => ("argument".to_owned(), argument.clone()),
        };
        let mut arguments = OutputQuery::new(calls, ColumnUse::External);
        arguments.insert(0, call.arguments.iter().map(column).collect(), ColumnUse::External);
        let inputs = Some(references(0, width).collect());
        Some(Self { call, arguments, result: OutputQuery { inputs, ..OutputQuery::new(result, ColumnUse::External) } })
    }
}
