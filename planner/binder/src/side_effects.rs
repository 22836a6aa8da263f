//! Tells which calls can observe one another's side effects.

use crate::registry::{Implementation, Volatility};
use crate::tree::{Call, Expr, Node};

/// The state of a session that a call reads or changes.
#[derive(PartialEq)]
pub enum StateAccess {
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
    pub fn within(expr: &Expr) -> Vec<Self> {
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
    pub fn interfere(all: &[Self]) -> bool {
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

fn constant_name(sequence: &Expr) -> Option<String> {
    match &sequence.node {
        Node::Cast(name, _) => constant_name(name),
        Node::Constant(name) => Some(name.to_string()),
        _ => None,
    }
}
