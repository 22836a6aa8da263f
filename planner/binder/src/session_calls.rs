//! A query that consists of one call of a function that only a session can run, such as `create_hypertable`. The call
//! is made between two plans. It then needs no transaction around it, and obeys WHERE and LIMIT.

use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::statement::Query as QuerySyntax;
use meridian_planner_syntax::statements::hypertable::lone_call_names;

use crate::output::{ColumnUse, OutputQuery, columns_of, references};
use crate::registry;
use crate::tree::{Call, Expr, Node, Query, Relation, Source};
use crate::types::Type;

pub struct LoneCall {
    pub call: Call,
    /// A row for each call, which begins with its arguments.
    pub arguments: OutputQuery,
    /// The statement's result, over the rows that the calls return.
    pub result: OutputQuery,
}

impl LoneCall {
    /// False for a query that cannot be bound as one, whatever the catalog holds. Such a query keeps its cached plan.
    pub fn is_possible(query: &QuerySyntax) -> bool {
        let names = query.parsed().into_iter().flat_map(|tree| lone_call_names(tree)).flatten();
        names.filter_map(function_name).any(|name| registry::find(&name).iter().any(|found| found.runs_in_session()))
    }

    /// Whether the query can still fail after a call.
    pub fn needs_transaction(&self) -> bool {
        let is_computed = |part: &Expr| !matches!(part.node, Node::Column(_) | Node::Row { .. });
        self.arguments.query.from.is_some()
            || self.result.query.condition.is_some()
            || self.result.query.targets.iter().any(|target| target.any(&mut |part, _| is_computed(part)))
    }

    pub(crate) fn find(query: &Query) -> Option<Self> {
        Self::in_from(query).or_else(|| Self::in_select_list(query))
    }

    fn in_from(query: &Query) -> Option<Self> {
        let [Relation { source: Source::Functions { calls, with_ordinality: false }, columns, .. }] =
            query.relations.as_slice()
        else {
            return None;
        };
        let [value] = calls.as_slice() else { return None };
        let (filters, guards) =
            query.condition.iter().flat_map(Expr::terms).cloned().partition(|term| term.reads_level(0));
        let all = |terms: Vec<Expr>| (!terms.is_empty()).then(|| Expr::new(Node::And(terms), Type::Bool));
        let calls = Query {
            ctes: query.ctes.clone(),
            condition: all(guards),
            limit: query.limit.clone(),
            volatility: query.volatility,
            ..Query::default()
        };
        Self::new(value, calls, Query { condition: all(filters), ..query.clone() }, columns.len())
    }

    fn in_select_list(query: &Query) -> Option<Self> {
        let value = match (query.names.len(), query.targets.first()?, query.sets.as_slice()) {
            (1, Expr { node: Node::Set(0), .. }, [call]) | (1, call, []) => call,
            _ => return None,
        };
        if query.groups.is_some() || query.distinct.is_some() || query.order.iter().any(|order| order.by == 0) {
            return None;
        }
        let mut calls = Query { sets: Vec::new(), ..query.clone() };
        calls.targets[0] = Expr::new(Node::Constant(true.into()), Type::Bool);
        let (returned, width) = match &value.of {
            Type::Record(record) => {
                let fields = columns_of(0, &record.fields).into_iter().map(|(_, field)| field).collect();
                (Expr::new(Node::Row { fields, marker: None }, value.of.clone()), record.fields.len())
            }
            _ => (Expr::column(0, 0, &value.field("")), 1),
        };
        Self::new(
            value,
            calls,
            Query { names: query.names.clone(), targets: vec![returned], ..Query::default() },
            width,
        )
    }

    fn new(value: &Expr, calls: Query, result: Query, width: usize) -> Option<Self> {
        let call = match &value.node {
            Node::Call(call) if call.function.runs_in_session() => call.clone(),
            _ => return None,
        };
        let column = |argument: &Expr| match argument.of {
            Type::Unknown => ("argument".to_owned(), Expr { of: Type::Text, ..argument.clone() }),
            _ => ("argument".to_owned(), argument.clone()),
        };
        let mut arguments = OutputQuery::new(calls, ColumnUse::External);
        arguments.insert(0, call.arguments.iter().map(column).collect(), ColumnUse::External);
        let inputs = Some(references(0, width).collect());
        Some(Self { call, arguments, result: OutputQuery { inputs, ..OutputQuery::new(result, ColumnUse::External) } })
    }
}
