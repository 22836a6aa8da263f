//! The conditions of triggers and the defaults of parameters. Like the expressions of a table, they follow the objects
//! that they name through renames, and keep them from being dropped.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_catalog::routines::lookup::definition_of;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_logical::stored::ExpressionScope;
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::printing::sql_text;
use meridian_planner_syntax::routines::expressions::{TRIGGER_GRAMMAR, parse_routine_expression};
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::object::{ObjectKind, SchemaObject, StoredRoutine, Trigger};

use super::DdlExecutor;

pub(super) struct RoutineExpression {
    /// The trigger or the routine.
    owner: Arc<SchemaObject>,
    /// The position of a routine's parameter.
    position: usize,
    pub scope: ExpressionScope,
    /// The printed tree, which is always one expression.
    pub text: String,
}

impl RoutineExpression {
    pub(super) fn owner_name(&self) -> String {
        match &self.owner.kind {
            ObjectKind::Trigger(trigger) => format!("trigger {}", trigger.name),
            _ => format!("function {}", self.owner.name),
        }
    }
}

impl DdlExecutor<'_> {
    pub(super) fn routine_expressions(&self) -> Vec<RoutineExpression> {
        let catalog = self.session.current_catalog();
        let mut found = Vec::new();
        for owner in catalog.objects() {
            let mut add = |position, scope, stored: &str, grammar: SqlGrammar| {
                let text = grammar.apply(|| parse_routine_expression(stored)).map(|tree| sql_text(&tree));
                found.extend(text.map(|text| RoutineExpression { owner: Arc::clone(&owner), position, scope, text }));
            };
            match &owner.kind {
                ObjectKind::Trigger(Trigger { table, condition: Some(condition), .. }) => {
                    if let Some(table) = catalog.table(*table).filter(|_| !catalog.overlay.dropped.contains(table)) {
                        add(0, ExpressionScope::Trigger(table), condition, TRIGGER_GRAMMAR);
                    }
                }
                // The search for the word spares each DROP the parsing of most routines.
                ObjectKind::Routine(stored) if stored.definition.contains(" DEFAULT ") => {
                    let Ok(routine) = definition_of(&owner) else { continue };
                    for (position, parameter) in routine.parameters.into_iter().enumerate() {
                        if let Some(default) = parameter.default {
                            add(position, ExpressionScope::Parameter(parameter.type_name), &default, routine.grammar);
                        }
                    }
                }
                _ => {}
            }
        }
        found
    }

    /// `None` if the expression is not valid in this catalog.
    pub(super) fn bound_routine_expression(
        &self,
        text: &str,
        scope: &ExpressionScope,
        catalog: &StatementCatalog,
    ) -> Option<BoundQuery> {
        let tree = parse_expression(text).ok()?;
        // Such an expression runs as a part of a routine, where a bare name may mean a user's overload.
        let catalog = StatementCatalog { search_path: vec![PUBLIC.to_owned()], is_in_view: false, ..catalog.clone() };
        uninterrupted(|| self.definition_binder(catalog).bind_routine_expression(&tree, scope).ok())
    }

    /// Gives an expression a new text.
    pub(super) fn replace_routine_expression(
        &mut self,
        expression: &RoutineExpression,
        text: String,
    ) -> Result<(), SqlError> {
        if text == expression.text {
            return Ok(());
        }
        // Another default of the routine may have got its new text already.
        let current = self.session.current_catalog().objects();
        let owner = current.iter().find(|object| object.oid == expression.owner.oid).unwrap_or(&expression.owner);
        let kind = match &owner.kind {
            ObjectKind::Trigger(trigger) => ObjectKind::Trigger(Trigger { condition: Some(text), ..trigger.clone() }),
            _ => {
                let mut routine = definition_of(owner)?;
                if let Some(parameter) = routine.parameters.get_mut(expression.position) {
                    parameter.default = Some(text);
                }
                ObjectKind::Routine(StoredRoutine { definition: routine.stored(), name: routine.name.name })
            }
        };
        self.queue_altered(SchemaObject { kind, ..SchemaObject::clone(owner) })
    }

    /// Drops the triggers and routines with an expression that uses `what`, or rejects its DROP.
    pub(super) async fn detach_routine_expressions(
        &mut self,
        uses: &(dyn Fn(&DdlExecutor<'_>, &RoutineExpression) -> bool + Sync),
        what: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        for expression in self.routine_expressions() {
            if uses(self, &expression) {
                self.remove_owner(expression, what, cascade).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn remove_owner(
        &mut self,
        expression: RoutineExpression,
        what: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        if self.dropped_oids.contains(&expression.owner.oid)
            || expression.owner.owning_table().is_some_and(|table| self.dropped_oids.contains(&table.0))
        {
            return Ok(());
        }
        self.cascade_to(cascade, what, &expression.owner_name())?;
        let cancel = self.session.routine_state.cancel();
        self.remove_objects(&[expression.owner], true, &cancel).await
    }

    /// Rejects new types of columns with which the condition of a trigger would fail for every row.
    pub(super) fn check_conditions(&self, after: &Table, catalog: &StatementCatalog) -> Result<(), SqlError> {
        let retyped = ExpressionScope::Trigger(Arc::new(after.clone()));
        for RoutineExpression { owner, scope, text, .. } in self.routine_expressions() {
            if owner.owning_table() == Some(after.id)
                && self.bound_routine_expression(&text, &retyped, catalog).is_none()
                && self.bound_routine_expression(&text, &scope, catalog).is_some()
            {
                return Err(SqlError::unsupported("cannot alter type of a column used in a trigger definition"));
            }
        }
        Ok(())
    }
}
