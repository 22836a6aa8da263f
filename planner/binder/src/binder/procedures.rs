//! CALL of a user's procedure.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::routines::statement::CallStatement as CallSyntax;
use meridian_proto::sqlstate::{INTERNAL_ERROR, WRONG_OBJECT_TYPE};

use super::Binder;
use super::calls::no_procedure;
use super::clause::ClauseKind;
use crate::Result;
use crate::output::{ColumnUse, OutputQuery};
use crate::overloads::{CastLeniency, OverloadChoice, choose};
use crate::registry::{self, FunctionKind, FunctionOverload};
use crate::tree::{ExprKind, ResolvedCall};
use crate::types::{ExprType, TypeCategory};

#[derive(Debug)]
pub struct BoundCall {
    pub call: ResolvedCall,
    /// The query of the call's arguments.
    pub arguments: OutputQuery,
    /// The parameter of each argument, in the order of the text.
    pub written_places: Vec<usize>,
}

impl Binder<'_> {
    /// `routines` are those with the called name.
    pub fn bind_call(mut self, written: &CallSyntax, routines: &[Arc<FunctionOverload>]) -> Result<BoundCall> {
        let mut chosen = None;
        let query = self.in_level(|binder| {
            binder.level().clause = ClauseKind::CallArgument;
            let (call, _) = chosen.insert(binder.choose_procedure(written, routines)?);
            call.arguments.iter().for_each(|value| binder.add_target("argument".to_owned(), value.clone()));
            Ok(())
        })?;
        let (call, written_places) = chosen.ok_or_else(lost_call)?;
        Ok(BoundCall { call, arguments: OutputQuery::new(query, ColumnUse::External), written_places })
    }

    fn choose_procedure(
        &mut self,
        written: &CallSyntax,
        routines: &[Arc<FunctionOverload>],
    ) -> Result<(ResolvedCall, Vec<usize>)> {
        let arguments = self.arguments(&written.arguments)?;
        // Released versions let a string fit any parameter, as a literal does. A built-in procedure takes any number.
        let is_built_in = routines.iter().all(|routine| routine.schema.is_none());
        let mut untyped = arguments.clone();
        for value in untyped.values.iter_mut().filter(|value| {
            value.value_type.innermost().is_string()
                || is_built_in && value.value_type.category() == TypeCategory::Number
        }) {
            value.value_type = ExprType::Unknown;
        }
        let procedures: Vec<_> =
            routines.iter().filter(|routine| routine.kind == FunctionKind::Procedure).cloned().collect();
        for (given, casts) in
            [(&arguments, CastLeniency::Strict), (&arguments, CastLeniency::Lenient), (&untyped, CastLeniency::Lenient)]
        {
            match choose(&procedures, given, casts) {
                OverloadChoice::One(candidate, instance) => {
                    let ExprKind::Call(call) = self.apply(&candidate, instance, arguments.clone())?.node else {
                        return Err(lost_call());
                    };
                    return Ok((call, candidate.places));
                }
                OverloadChoice::Several(_) => return Err(no_procedure(&written.name, &arguments, true)),
                OverloadChoice::None => {}
            }
        }
        let fits = |functions: &[Arc<FunctionOverload>]| {
            !matches!(choose(functions, &arguments, CastLeniency::Lenient), OverloadChoice::None)
        };
        if fits(routines) || routines.is_empty() && !registry::find(&written.name.name).is_empty() {
            let types: Vec<_> = arguments.values.iter().map(|value| value.value_type.to_string()).collect();
            let message = format!("{}({}) is not a procedure", written.name.name, types.join(", "));
            return Err(SqlError::new(WRONG_OBJECT_TYPE, message).with_hint("To call a function, use SELECT."));
        }
        Err(no_procedure(&written.name, &arguments, false))
    }
}

fn lost_call() -> SqlError {
    SqlError::new(INTERNAL_ERROR, "a CALL has lost its procedure")
}
