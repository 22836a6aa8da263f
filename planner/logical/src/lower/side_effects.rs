//! DataFusion evaluates one call for a whole batch, and then the next. Calls that can observe one another's side
//! effects are compiled into one function instead, which evaluates them row by row and from left to right.

use datafusion::logical_expr::{LogicalPlan, lit};
use meridian_planner_binder::registry::{Implementation, Volatility};
use meridian_planner_binder::tree::{self, Call, Node, Query};

use super::{Lowering, Result, Value};

/// The state of a session that a call reads or changes.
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

    fn affects(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Advance(Some(one)), Self::Advance(Some(other))) => one == other,
            (Self::Advance(_) | Self::SetSequence, Self::Advance(_) | Self::ReadSequence) => true,
            (Self::SetSetting, Self::ReadSetting) | (Self::Sleep, Self::ReadClock) => true,
            (Self::Anything, other) => !matches!(other, Self::Sleep),
            _ => false,
        }
    }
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

    /// Like [`Self::value`], for a term of WHERE or an argument of an aggregate.
    pub(super) fn ordered_value(&mut self, expr: &tree::Expr) -> Result<Value> {
        let value = self.value(expr)?;
        if StateAccess::interfere(&StateAccess::within(expr)) { self.row_by_row(value) } else { Ok(value) }
    }
}
