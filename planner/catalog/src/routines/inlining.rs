//! Finds the functions in SQL whose queries a caller's plan may contain.

use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_binder::binder::InlinableFunction;
use meridian_planner_binder::tree::ResolvedCall;
use meridian_planner_binder::types::{BoundField, EnumTypes, ExprType};
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::parse::parse;
use meridian_planner_syntax::statement::Statement;

use super::callee::{DeclarationType, ResolvedRoutine, RoutineCandidate};
use super::datum::DatumType;
use crate::statement_catalog::{PolicySubject, StatementCatalog};

impl StatementCatalog {
    /// `None` also if the role may not call the function, so that the call fails as any other.
    pub(crate) fn find_inlinable(
        &self,
        call: &ResolvedCall,
        environment: &StatementEnvironment,
    ) -> Option<InlinableFunction> {
        let callee = RoutineCandidate::of_call(call).ok()?.callee;
        let routine = &callee.routine;
        let is_plain = routine.language == "sql" && routine.grammar == SqlGrammar::Current && callee.state.is_none();
        if !is_plain || routine.is_definer || !routine.settings.is_empty() || !self.is_that_of_calls(environment) {
            return None;
        }
        self.check_call(&callee, &environment.user).ok()?;

        let statements = SqlGrammar::Current.apply(|| parse(&routine.body)).ok()?;
        let [Statement::Query(query)] = &statements[..] else { return None };
        let enums = self.enums();
        Some(InlinableFunction {
            query: query.tree().ok()?,
            parameters: parameters_of(&callee, &enums)?,
            results: results_of(&callee, &enums)?,
        })
    }

    /// Whether a called function would get the same names, privileges and policies.
    fn is_that_of_calls(&self, environment: &StatementEnvironment) -> bool {
        matches!(self.policy_subject, PolicySubject::Privileged)
            && !self.is_in_view
            && self.view_owner.is_none()
            && self.actor.name == environment.user
            && !self.overlay.runs_no_routines
            && self.overlay.transition_tables.is_none()
    }
}

/// `None` if a call would check or convert an argument.
fn parameters_of(callee: &ResolvedRoutine, enums: &EnumTypes) -> Option<Vec<BoundField>> {
    let mut parameters = Vec::new();
    for (place, parameter) in callee.passed() {
        let own = DatumType { collation: callee.collation.clone(), ..callee.types[place].clone() };
        let field = field_of(parameter.name.as_deref().unwrap_or_default(), &own, enums)?;
        if field.typmod.is_some() || *field.value_type.innermost() == ExprType::Char {
            return None;
        }
        parameters.push(field);
    }
    Some(parameters)
}

fn results_of(callee: &ResolvedRoutine, enums: &EnumTypes) -> Option<Vec<BoundField>> {
    let fields = match &callee.result {
        DeclarationType::Value(own) if own.fields().is_none() => return Some(vec![field_of("", own, enums)?]),
        DeclarationType::Value(own) if callee.routine.returns_set => own.fields()?,
        DeclarationType::Row(fields) if callee.routine.returns_set => fields.clone(),
        _ => return None,
    };
    fields.iter().map(|(name, own)| field_of(name, own, enums)).collect()
}

/// `None` for a domain, whose values a call checks, and for a record.
fn field_of(name: &str, own: &DatumType, enums: &EnumTypes) -> Option<BoundField> {
    let field = own.bound(name, enums);
    let is_enum = matches!(field.value_type, ExprType::Enum(_));
    if own.sql.record().is_none() && (own.name.is_none() || is_enum) { Some(field) } else { None }
}
