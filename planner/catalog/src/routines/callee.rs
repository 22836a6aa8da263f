//! A routine with its types resolved. The binder chooses among the routines of a name.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::{FunctionImpl, TypePattern, Volatility};
use meridian_planner_binder::tree::{BoundExpr, ResolvedCall};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::routine::{ParameterMode, RoutineDefinition, RoutineParameter};
use meridian_proto::collation::Collation;
use meridian_proto::sqlstate::{INTERNAL_ERROR, UNDEFINED_OBJECT};
use meridian_proto::{RoleId, SqlType};

use super::datum::{DatumFields, DatumType};

/// Language of the routines that the gateway implements itself.
pub const INTERNAL: &str = "internal";

#[derive(Clone, Debug)]
pub struct ResolvedRoutine {
    /// 0 for a built-in routine.
    pub oid: u32,
    pub owner: RoleId,
    pub routine: RoutineDefinition,
    /// Types of all parameters.
    pub types: Vec<DatumType>,
    pub result: DeclarationType,
    /// Type of an aggregate's state.
    pub state: Option<DatumType>,
    /// That of the call's arguments, which parameters and variables take; `None` for that of the database.
    pub collation: Option<Arc<Collation>>,
}

/// The meaning of a type's name in a declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeclarationType {
    Value(DatumType),
    Row(DatumFields),
    /// A row of any fields.
    Record,
    Void,
    Trigger,
}

/// A routine that has a parameter for each argument of a call.
#[derive(Clone, Debug)]
pub struct RoutineCandidate {
    pub callee: Arc<ResolvedRoutine>,
    /// Position of each argument's parameter.
    pub places: Vec<usize>,
}

impl ResolvedRoutine {
    /// The parameters that a call has arguments for, with their positions. CALL lists the outputs, too.
    pub(crate) fn passed(&self) -> impl Iterator<Item = (usize, &RoutineParameter)> {
        self.routine
            .parameters
            .iter()
            .enumerate()
            .filter(|(_, parameter)| parameter.is_input() || self.routine.is_procedure)
    }

    pub fn is_polymorphic(&self) -> bool {
        self.types.iter().any(|declared| declared.polymorphic().is_some())
    }

    pub fn outputs(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.types.len()).filter(|place| self.routine.parameters[*place].is_output())
    }

    /// Names and types of the result's columns.
    pub fn columns(&self) -> Vec<(Option<String>, DatumType)> {
        match &self.result {
            DeclarationType::Row(fields) => {
                fields.iter().map(|(name, value_type)| (Some(name.clone()), value_type.clone())).collect()
            }
            DeclarationType::Value(value_type) => {
                vec![(
                    self.outputs().next().and_then(|place| self.routine.parameters[place].name.clone()),
                    value_type.clone(),
                )]
            }
            DeclarationType::Record | DeclarationType::Void | DeclarationType::Trigger => {
                vec![(None, SqlType::Text.into())]
            }
        }
    }
}

impl RoutineCandidate {
    /// The routine of a bound call, with the call's types in place of its polymorphic ones.
    pub fn of_call(call: &ResolvedCall) -> Result<Self, SqlError> {
        if call.function.runs_in_session() {
            return Ok(Self { callee: Arc::new(built_in(call)), places: call.places.clone() });
        }
        let lost = || SqlError::new(INTERNAL_ERROR, "a call has lost its routine");
        let FunctionImpl::Routine(routine) = &call.function.implementation else { return Err(lost()) };
        let mut callee: Arc<ResolvedRoutine> = Arc::clone(routine).downcast().map_err(|_| lost())?;
        let passed: Vec<usize> = callee.passed().map(|(place, _)| place).collect();
        let places: Vec<usize> = call.places.iter().map(|place| passed[*place]).collect();
        if callee.is_polymorphic() {
            callee = Arc::new(instantiate(&callee, &places, &call.arguments)?);
        }
        if callee.result == DeclarationType::Record
            && let Some(fields) = defined_fields(call).filter(|fields| !fields.is_empty())
        {
            Arc::make_mut(&mut callee).result = DeclarationType::Row(fields);
        }
        if let Some(collation) = call.collation().named() {
            Arc::make_mut(&mut callee).collation = Some(Arc::clone(collation));
        }
        Ok(Self { callee, places })
    }

    pub fn types(&self) -> impl Iterator<Item = &DatumType> {
        self.places.iter().map(|place| &self.callee.types[*place])
    }
}

/// A function of the registry, whose parameters take the arguments as they are.
fn built_in(call: &ResolvedCall) -> ResolvedRoutine {
    let function = &call.function;
    let mut types = vec![DatumType::from(SqlType::Text); function.parameters.len()];
    for (place, argument) in call.places.iter().zip(&call.arguments) {
        types[*place] = DatumType::of_bound(&argument.value_type, None);
    }
    let parameters = function.parameters.iter().zip(&types).map(|(parameter, given)| RoutineParameter {
        mode: ParameterMode::In,
        name: parameter.name.clone(),
        type_name: given.shown(),
        default: None,
    });
    let routine = RoutineDefinition {
        name: QualifiedName { schema: None, name: function.name.clone() },
        parameters: parameters.collect(),
        returns_set: function.returns_set,
        language: INTERNAL.to_owned(),
        stability: (function.volatility == Volatility::Stable).then_some("STABLE"),
        ..RoutineDefinition::default()
    };
    ResolvedRoutine {
        oid: 0,
        owner: RoleId(0),
        routine,
        types,
        state: None,
        collation: None,
        result: defined_fields(call).map_or(DeclarationType::Void, DeclarationType::Row),
    }
}

/// The fields of the call's row. For a function that returns any record, the query has defined them.
fn defined_fields(call: &ResolvedCall) -> Option<DatumFields> {
    let TypePattern::Exact(result) = &call.function.result else { return None };
    DatumType::of_bound(result, None).fields()
}

fn instantiate(
    callee: &ResolvedRoutine,
    places: &[usize],
    arguments: &[BoundExpr],
) -> Result<ResolvedRoutine, SqlError> {
    let actual = |declared: &DatumType| {
        let Some(pattern) = declared.polymorphic() else { return Ok(declared.clone()) };
        let element = places.iter().zip(arguments).find_map(|(place, argument)| {
            let other = callee.types[*place].polymorphic().filter(|other| other.family() == pattern.family())?;
            other.element_of(&argument.value_type)
        });
        let unknown = || SqlError::unsupported("only an argument, not a default, can determine a polymorphic type");
        let actual = element.and_then(|element| pattern.instance(&element)).ok_or_else(unknown)?;
        match actual.element().filter(|element| element.element().is_some()) {
            Some(inner) => {
                Err(SqlError::new(UNDEFINED_OBJECT, format!("could not find array type for data type {inner}")))
            }
            None => Ok(DatumType::of_argument(&actual)),
        }
    };
    let result = match &callee.result {
        DeclarationType::Value(declared) => DeclarationType::Value(actual(declared)?),
        DeclarationType::Row(fields) => {
            let fields = fields.iter().map(|(name, declared)| Ok((name.clone(), actual(declared)?)));
            DeclarationType::Row(fields.collect::<Result<_, SqlError>>()?)
        }
        other => other.clone(),
    };
    let types = callee.types.iter().map(actual).collect::<Result<_, _>>()?;
    Ok(ResolvedRoutine { types, result, ..callee.clone() })
}
