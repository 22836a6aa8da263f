//! A routine with its types resolved, and the choice among the procedures of a CALL. The binder chooses functions.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::routines::calls::CallName;
use meridian_planner_syntax::routines::routine::{Parameter, Routine};
use meridian_proto::sqlstate::{AMBIGUOUS_FUNCTION, UNDEFINED_FUNCTION};
use meridian_proto::{RoleId, SqlType};

use super::datum::{Fields, Type};

#[derive(Debug)]
pub struct Callee {
    /// 0 for a built-in routine.
    pub oid: u32,
    pub owner: RoleId,
    pub routine: Routine,
    /// Types of all parameters.
    pub types: Vec<Type>,
    pub result: Declared,
}

/// The meaning of a type's name in a declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Declared {
    Value(Type),
    Row(Fields),
    /// A row of any fields.
    Record,
    Void,
    Trigger,
}

/// A routine that has a parameter for each argument of a call.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub callee: Arc<Callee>,
    /// Position of each argument's parameter.
    pub places: Vec<usize>,
}

impl Callee {
    /// The parameters that a call has arguments for, with their positions. CALL lists the outputs, too.
    pub(crate) fn passed(&self) -> impl Iterator<Item = (usize, &Parameter)> {
        self.routine.parameters.iter().enumerate().filter(|(_, of)| of.is_input() || self.routine.is_procedure)
    }

    pub fn outputs(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.types.len()).filter(|place| self.routine.parameters[*place].is_output())
    }

    /// Names and types of the result's columns.
    pub fn columns(&self) -> Vec<(Option<String>, Type)> {
        match &self.result {
            Declared::Row(fields) => fields.iter().map(|(name, of)| (Some(name.clone()), of.clone())).collect(),
            Declared::Value(of) => {
                vec![(self.outputs().next().and_then(|place| self.routine.parameters[place].name.clone()), of.clone())]
            }
            Declared::Record | Declared::Void | Declared::Trigger => vec![(None, SqlType::Text.into())],
        }
    }
}

impl Candidate {
    pub(crate) fn new(callee: Arc<Callee>, arguments: &[Option<String>]) -> Option<Self> {
        let mut open: Vec<_> = callee.passed().collect();
        let mut places = Vec::with_capacity(arguments.len());
        for name in arguments {
            let at = open.iter().position(|(_, of)| name.is_none() || of.name == *name)?;
            places.push(open.remove(at).0);
        }
        let is_complete = open.iter().all(|(_, of)| of.default.is_some());
        is_complete.then_some(Self { callee, places })
    }

    pub fn types(&self) -> impl Iterator<Item = &Type> {
        self.places.iter().map(|place| &self.callee.types[*place])
    }
}

/// The candidate that needs the fewest casts. `None` stands for the type of a plain NULL.
pub fn choose<'a>(
    candidates: &'a [Candidate],
    call: &CallName,
    given: &[Option<Type>],
) -> Result<&'a Candidate, SqlError> {
    let cost_of = |candidate: &'a Candidate| {
        let costs = given
            .iter()
            .zip(candidate.types())
            .map(|(given, wanted)| given.as_ref().map_or(Some(0), |given| cost(given, wanted)));
        Some((costs.sum::<Option<u32>>()?, candidate))
    };
    let mut costs: Vec<_> = candidates.iter().filter_map(cost_of).collect();
    costs.sort_by_key(|(cost, _)| *cost);
    let word = candidates.first().map_or("function", |first| first.callee.routine.word());
    match costs.as_slice() {
        [] => Err(no_routine(word, call, given)),
        [(first, _), (second, _), ..] if first == second => {
            Err(SqlError::new(AMBIGUOUS_FUNCTION, format!("{word} {} is not unique", shown(call, given)))
                .with_hint("Add explicit type casts."))
        }
        [(_, best), ..] => Ok(best),
    }
}

/// The cost of an implicit cast; `None` if there is none.
fn cost(given: &Type, wanted: &Type) -> Option<u32> {
    const TO_PREFERRED: u32 = 100;
    const TO_OTHER: u32 = 101;
    if let (Some((family, from)), Some((other, to))) = (given.rank(), wanted.rank()) {
        let is_preferred = matches!(wanted.sql, SqlType::Float8 | SqlType::Timestamptz);
        let cost = if from == to {
            0
        } else if is_preferred {
            TO_PREFERRED
        } else {
            TO_OTHER
        };
        return (family == other && from <= to).then_some(cost);
    }
    match (&given.sql, &wanted.sql) {
        _ if given == wanted => Some(0),
        (SqlType::Array(given), SqlType::Array(wanted)) => {
            cost(&SqlType::clone(given).into(), &SqlType::clone(wanted).into())
        }
        (SqlType::Int4 | SqlType::Int8, _) if wanted.name.is_some() => Some(TO_OTHER),
        // Plans do not tell a text from a constant without a type.
        _ => given.is_text().then_some(if wanted.is_text() { TO_PREFERRED } else { TO_OTHER }),
    }
}

pub fn no_routine(word: &str, call: &CallName, given: &[Option<Type>]) -> SqlError {
    SqlError::new(UNDEFINED_FUNCTION, format!("{word} {} does not exist", shown(call, given))).with_hint(format!(
        "No {word} matches the given name and argument types. You might need to add explicit type casts."
    ))
}

fn shown(call: &CallName, given: &[Option<Type>]) -> String {
    let of = |place| given.get(place).and_then(Option::as_ref).map_or_else(|| "unknown".to_owned(), Type::shown);
    format!("{}({})", call.name.name, (0..call.arguments.len()).map(of).collect::<Vec<_>>().join(", "))
}
