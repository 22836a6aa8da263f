//! The functions that a user's aggregate calls, and the type of its result.

use std::sync::Arc;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::{self, FunctionImpl, FunctionOverload, TypePattern};
use meridian_planner_binder::{overload_for, types};
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::calls::no_such_function;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::aggregate::AggregateOptions;
use meridian_planner_syntax::routines::routine::RoutineDefinition;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, INVALID_FUNCTION_DEFINITION};

use super::callee::ResolvedRoutine;
use super::datum::DatumType;
use super::function::described;
use super::lookup::definition_of;
use crate::statement_catalog::StatementCatalog;

/// Types that stand for the polymorphic ones while overloads are chosen. No function converts them.
const PLACEHOLDERS: [(&str, &str, CatalogType); 2] =
    [("anyelement", "anyarray", CatalogType::Cid), ("anycompatible", "anycompatiblearray", CatalogType::Xid)];

/// A function of an aggregate, with the type that it returns there.
type SupportFunction = (Arc<FunctionOverload>, types::ExprType);

impl StatementCatalog {
    /// Checks a new aggregate whose types have their stored names. Adds its result type and its functions' schemas.
    pub fn complete_aggregate(&self, routine: &mut RoutineDefinition) -> Result<(), SqlError> {
        let Some(options) = routine.aggregate.as_deref() else { return Ok(()) };
        let (functions, inputs) = (self.support_functions(routine, options)?, self.inputs(routine, options)?);
        let (step, next_state) = &functions[0];
        if *next_state != inputs[0] {
            let message = format!("return type of transition function {} is not {}", step.name, options.state_type);
            return Err(SqlError::new(DATATYPE_MISMATCH, message));
        }
        if step.skips_nulls() && options.initial.is_none() && inputs.get(1) != Some(&inputs[0]) {
            let message = "must not omit initial value when transition function is strict and transition type is not \
                           compatible with input type";
            return Err(SqlError::new(INVALID_FUNCTION_DEFINITION, message));
        }
        for callee in functions.iter().filter_map(|(function, _)| callee_of(function)) {
            self.check_execute(callee, &self.actor.name)?;
        }
        let result = functions.get(1).map(|(_, result)| self.stored_type_name(&name_of(result))).transpose()?;
        routine.returns = Some(result.unwrap_or_else(|| options.state_type.clone()));
        for (name, (function, _)) in
            routine.aggregate.iter_mut().flat_map(|aggregate| aggregate.functions_mut()).zip(&functions)
        {
            name.schema = Some(function.schema.clone().unwrap_or_else(|| "pg_catalog".to_owned()));
        }
        Ok(())
    }

    /// The OIDs of an aggregate's step and of its final function; `None` for a built-in one.
    pub fn support_oids(&self, routine: &RoutineDefinition) -> Vec<Option<u32>> {
        let functions = routine.aggregate.as_deref().and_then(|options| self.support_functions(routine, options).ok());
        functions.iter().flatten().map(|(function, _)| callee_of(function).map(|callee| callee.oid)).collect()
    }

    /// The aggregates that call a routine.
    pub fn aggregates_calling(&self, oid: u32) -> Vec<Arc<SchemaObject>> {
        let mut objects = self.objects();
        objects.retain(
            |object| matches!(&object.kind, ObjectKind::Routine(stored) if RoutineDefinition::is_aggregate(&stored.definition)),
        );
        objects.retain(|object| {
            definition_of(object).is_ok_and(|routine| self.support_oids(&routine).contains(&Some(oid)))
        });
        objects
    }

    fn support_functions(
        &self,
        routine: &RoutineDefinition,
        options: &AggregateOptions,
    ) -> Result<Vec<SupportFunction>, SqlError> {
        let inputs = self.inputs(routine, options)?;
        let of_finish = if options.finish_takes_arguments { &inputs[..] } else { &inputs[..1] };
        options
            .functions()
            .zip([&inputs[..], of_finish])
            .map(|(name, given)| self.support_function(name, given))
            .collect()
    }

    fn support_function(&self, name: &QualifiedName, given: &[types::ExprType]) -> Result<SupportFunction, SqlError> {
        let enums = self.enums();
        let own: Vec<_> =
            self.callees(name, false)?.into_iter().map(|callee| Arc::new(described(callee, &enums))).collect();
        let may_be_built_in = name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog");
        let built_in = if may_be_built_in { registry::find(&name.name) } else { &[] };
        let order = if registry::yields(&name.name) { [&own[..], built_in] } else { [built_in, &own[..]] };
        order
            .into_iter()
            .find_map(|functions| overload_for(functions, given))
            .ok_or_else(|| no_such_function(&name.name, &given.iter().map(name_of).collect::<Vec<_>>().join(", ")))
    }

    /// The types of the state and of the arguments.
    fn inputs(
        &self,
        routine: &RoutineDefinition,
        options: &AggregateOptions,
    ) -> Result<Vec<types::ExprType>, SqlError> {
        let (enums, parameters) = (self.enums(), routine.parameters.iter().map(|parameter| &parameter.type_name));
        let bound = |name: &String| {
            let declared = self.parameter_type(name)?;
            let Some(pattern) = declared.polymorphic() else { return Ok(declared.bound("", &enums).value_type) };
            let (.., placeholder) = PLACEHOLDERS[usize::from(pattern.family() == Some(TypePattern::Compatible))];
            let instance =
                pattern.instance(&types::ExprType::Catalog(placeholder)).filter(|_| pattern != TypePattern::Enum);
            instance.ok_or_else(|| SqlError::unsupported(format!("type {name} is not supported in aggregates")))
        };
        [&options.state_type].into_iter().chain(parameters).map(bound).collect()
    }
}

fn callee_of(function: &FunctionOverload) -> Option<&ResolvedRoutine> {
    if let FunctionImpl::Routine(routine) = &function.implementation { routine.downcast_ref() } else { None }
}

fn name_of(bound: &types::ExprType) -> String {
    match PLACEHOLDERS.iter().find(|(.., placeholder)| *bound.innermost() == types::ExprType::Catalog(*placeholder)) {
        Some((element, array, _)) => (*if bound.element().is_some() { array } else { element }).to_owned(),
        None => DatumType::of_argument(bound).shown(),
    }
}
