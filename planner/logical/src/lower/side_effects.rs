//! DataFusion evaluates one call for a whole batch, and then the next. Calls that can observe one another's side
//! effects are compiled into one function instead, which evaluates them row by row and from left to right.
//! Such calls in different clauses are marked, so that their operators get one row at a time.

use datafusion::logical_expr::{LogicalPlan, Operator, lit};
use meridian_planner_binder::registry::{Implementation, Volatility};
use meridian_planner_binder::tree::{self, Call, Node, Query};

use super::value::joined;
use super::{Lowering, Result, Value};

/// The state of a session that a call reads or changes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum StateAccess {
    /// `nextval`, with its argument if that is a constant.
    Advance(Option<String>),
    SetSequence,
    ReadSequence,
    SetSetting,
    ReadSetting,
    Sleep,
    ReadClock,
    /// A volatile routine.
    Anything,
    /// Another built-in function with effects, such as an advisory lock.
    Other,
}

impl StateAccess {
    /// The accesses of an expression, without those of its subqueries.
    pub(crate) fn within(expr: &tree::Expr) -> Vec<Self> {
        let mut found = Vec::new();
        expr.any(&mut |part, depth| {
            if let (Node::Call(call), 0) = (&part.node, depth) {
                found.extend(Self::of_call(call));
            }
            false
        });
        found
    }

    fn of_call(call: &Call) -> Option<Self> {
        Some(match (&call.function.implementation, call.function.volatility) {
            (Implementation::Routine(_), Volatility::Effects) if call.function.schema.is_some() => Self::Anything,
            // A stable routine reads tables at the snapshot of its statement.
            (Implementation::Routine(_), Volatility::Stable) => Self::ReadSetting,
            (Implementation::Routine(_), _) => return None,
            _ => match call.function.name.as_str() {
                "nextval" => Self::Advance(call.arguments.first().and_then(constant_name)),
                "setval" => Self::SetSequence,
                "currval" | "lastval" => Self::ReadSequence,
                "set_config" => Self::SetSetting,
                "current_setting" => Self::ReadSetting,
                "pg_sleep" => Self::Sleep,
                "clock_timestamp" => Self::ReadClock,
                _ if call.function.volatility == Volatility::Effects => Self::Other,
                _ => return None,
            },
        })
    }

    /// Whether the order of these calls can show in their results.
    pub(crate) fn interfere(all: &[Self]) -> bool {
        let affects_another = |(at, one): (usize, &Self)| {
            all.iter().enumerate().any(|(other_at, other)| at != other_at && one.affects(other))
        };
        all.iter().enumerate().any(affects_another)
    }

    /// The accesses that calls in other clauses can observe, and those that a LIMIT must stop.
    pub(super) fn across_clauses(statement: &Query) -> Vec<Self> {
        let (mut seen, mut found) = (Vec::<Self>::new(), Vec::<Self>::new());
        let add = |list: &mut Vec<Self>, access: &Self| list.extend((!list.contains(access)).then(|| access.clone()));
        statement.visit(&mut |query| {
            if query.limit.is_some() && query.order.is_empty() {
                let accesses = query.condition.iter().flat_map(Self::within);
                accesses.filter(|access| !access.is_ambient()).for_each(|access| add(&mut found, &access));
            }
            for clause in clauses_of(query) {
                let own: Vec<Self> = clause.into_iter().flat_map(Self::within).collect();
                for (one, other) in own.iter().flat_map(|one| seen.iter().map(move |other| (one, other))) {
                    if one.affects_clause(other) || other.affects_clause(one) {
                        add(&mut found, one);
                        add(&mut found, other);
                    }
                }
                own.iter().for_each(|access| add(&mut seen, access));
            }
        });
        found
    }

    /// A condition on a setting or the clock must still prune beside a routine, which is volatile by default.
    fn affects_clause(&self, other: &Self) -> bool {
        self.affects(other) && !(*self == Self::Anything && other.is_ambient())
    }

    fn is_ambient(&self) -> bool {
        matches!(self, Self::ReadSetting | Self::ReadClock)
    }

    fn affects(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Advance(Some(one)), Self::Advance(Some(other))) => one == other,
            (Self::Advance(_) | Self::SetSequence, Self::Advance(_) | Self::ReadSequence) => true,
            (Self::SetSetting, Self::ReadSetting) | (Self::Sleep, Self::ReadClock) => true,
            (Self::Anything, other) => !matches!(other, Self::Sleep | Self::Other),
            _ => false,
        }
    }
}

/// The expressions of a level, in the groups that are evaluated together.
fn clauses_of(query: &Query) -> Vec<Vec<&tree::Expr>> {
    let keys = query.groups.as_ref().map_or(&[][..], |groups| &groups.keys);
    let terms = [&query.condition, &query.having].into_iter().flatten().flat_map(tree::Expr::terms);
    let calls = query.aggregates.iter().chain(query.windows.iter().map(|window| &window.function));
    let single = terms.chain(keys).chain(calls.flat_map(tree::Aggregate::expressions)).map(|expr| vec![expr]);
    single.chain([query.targets.iter().filter(|target| !keys.contains(target)).collect()]).collect()
}

fn constant_name(sequence: &tree::Expr) -> Option<String> {
    match &sequence.node {
        Node::Cast(name, _) => constant_name(name),
        Node::Constant(name) => Some(name.to_string()),
        _ => None,
    }
}

impl Lowering<'_> {
    /// Computes the targets whose calls interfere. Their `values` then read a column of the returned plan.
    pub(super) fn order_effects(
        &mut self,
        plan: LogicalPlan,
        query: &Query,
        values: &mut [Value],
    ) -> Result<LogicalPlan> {
        if query.volatility < Volatility::Volatile {
            return Ok(plan);
        }
        let (mut positions, mut all) = (Vec::new(), Vec::new());
        for (position, target) in query.targets.iter().enumerate().take(values.len()) {
            let accesses = StateAccess::within(target);
            positions.extend((!accesses.is_empty()).then_some(position));
            all.extend(accesses);
        }
        if !StateAccess::interfere(&all) {
            return Ok(plan);
        }
        let record = self.row(lit(true), positions.iter().map(|position| values[*position].clone()).collect())?;
        let record = self.row_by_row(record)?;
        let rows = self.extend(plan, "calls", vec![record])?;
        for (field, position) in positions.into_iter().enumerate() {
            values[position] = self.field(rows.columns[0].clone(), field)?;
        }
        Ok(rows.plan)
    }

    /// Marks the value of a call that must keep step with other operators.
    pub(super) fn interleave(&mut self, call: &Call, value: Value) -> Result<Value> {
        let is_marked = self.interleaved.iter().any(|access| StateAccess::of_call(call).as_ref() == Some(access));
        if is_marked { self.on_single_rows(value) } else { Ok(value) }
    }

    /// Like [`Self::value`], for a condition whose terms the optimizer may part.
    pub(super) fn ordered_condition(&mut self, condition: &tree::Expr) -> Result<Value> {
        let terms = condition.terms();
        if !terms.iter().any(|term| StateAccess::interfere(&StateAccess::within(term))) {
            return self.value(condition);
        }
        let terms = terms.into_iter().map(|term| Ok(self.ordered_value(term)?.expr));
        Ok(Value::flag(joined(terms.collect::<Result<_>>()?, Operator::And)))
    }

    /// Like [`Self::value`], for a term of WHERE or an argument of an aggregate.
    pub(super) fn ordered_value(&mut self, expr: &tree::Expr) -> Result<Value> {
        let value = self.value(expr)?;
        if StateAccess::interfere(&StateAccess::within(expr)) { self.row_by_row(value) } else { Ok(value) }
    }
}
