//! Objects that call a routine: triggers, views, and the expressions of tables. The last two store texts, which name
//! the routine with its schema.

use std::sync::Arc;

use meridian_planner_base::error::{Place, SqlError};
use meridian_planner_binder::registry::Implementation;
use meridian_planner_binder::tree::{Node, Query};
use meridian_planner_catalog::routines::callee::Callee;
use meridian_planner_catalog::routines::lookup::definition_of;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::Name;
use meridian_planner_syntax::routines::calls::calls_in;
use meridian_planner_syntax::routines::expressions::{with_calls_renamed, with_column_renamed};
use meridian_planner_syntax::routines::qualified;
use meridian_proto::catalog::Table;
use meridian_proto::command::Command;
use meridian_proto::object::StoredRoutine;
use meridian_proto::object::{Object, ObjectKind};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::code_expressions::CodeExpression;
use super::overloads::would_change;

impl DdlExecutor<'_> {
    /// Drops what calls a routine, or refuses.
    pub(super) async fn detach_routine(
        &mut self,
        object: &Object,
        what: &str,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (catalog, name) = (self.session.current_catalog(), definition_of(object)?.name);
        for (stored, trigger) in catalog.triggers().filter(|(_, trigger)| trigger.function == object.oid) {
            self.cascade_to(cascade, what, &format!("trigger {}", trigger.name))?;
            self.remove_objects(std::slice::from_ref(stored), true, cancel).await?;
        }
        let aggregates = catalog.aggregates_calling(object.oid);
        for aggregate in self.unlisted(&aggregates) {
            self.cascade_to(cascade, what, &format!("function {}", aggregate.name))?;
        }
        self.remove_objects(&aggregates, cascade, cancel).await?;
        // Only a bound text tells which overload it calls.
        let is_alone = catalog.routines(&name).len() == 1;
        let is_called = |bound: Option<Query>| is_alone || !call_places(bound, object.oid).is_empty();
        let uses = |ddl: &DdlExecutor<'_>, code: &CodeExpression| {
            calls(&code.text, &name) && is_called(ddl.bound_code(&code.text, &code.scope, &catalog))
        };
        self.detach_code(&uses, what, cascade).await?;
        let mut views = views_calling(&catalog, &name);
        views.retain(
            |of| matches!(&of.kind, ObjectKind::View(view) if is_called(self.bound_view(&view.query, &catalog))),
        );
        self.remove_views(views, what, cascade, cancel).await?;
        let calls_it = |ddl: &DdlExecutor<'_>, text: &str, table: &Table| {
            calls(text, &name) && is_called(ddl.bound_value(text, table, &catalog))
        };
        self.detach_expressions(&calls_it, what, cascade).await
    }

    /// Makes stored expressions call a routine by its new name. `before` has it under the old one.
    pub(crate) async fn follow_routine(
        &mut self,
        oid: u32,
        (from, to): (&Name, &Name),
        before: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let after = self.session.current_catalog();
        let follow = |ddl: &DdlExecutor<'_>, text: &str, table: &Table| {
            if !calls(text, from) {
                return Ok(text.to_owned());
            }
            let lost = || would_change(&to.name, &format!("table {}", table.name));
            let places = call_places(Some(ddl.bound_value(text, table, before).ok_or_else(lost)?), oid);
            let renamed = with_calls_renamed(text, &places.iter().flatten().copied().collect::<Vec<_>>(), to)?;
            let is_same = call_places(ddl.bound_value(&renamed, table, &after), oid).len() == places.len();
            is_same.then_some(renamed).ok_or_else(lost)
        };
        self.rewrite_expressions(&follow).await?;
        for code in self.code_expressions() {
            let places: Vec<_> =
                call_places(self.bound_code(&code.text, &code.scope, before), oid).into_iter().flatten().collect();
            if places.is_empty() {
                continue;
            }
            let text = with_calls_renamed(&code.text, &places, to)?;
            if call_places(self.bound_code(&text, &code.scope, &after), oid).len() != places.len() {
                return Err(would_change(&to.name, &code.owner_name()));
            }
            self.replace_code(&code, text)?;
        }
        Ok(())
    }

    /// Gives the parameters and results of a type its new name. Both names have their schemas.
    pub(super) fn rename_type_in_routines(&mut self, from: &str, to: &str) -> Result<(), SqlError> {
        for object in self.session.current_catalog().objects() {
            let ObjectKind::Routine(stored) = &object.kind else { continue };
            if !stored.definition.contains(from) {
                continue;
            }
            let mut routine = definition_of(&object)?;
            for name in routine.type_names_mut() {
                if name.trim_end_matches("[]") == from {
                    name.replace_range(..from.len(), to);
                }
            }
            let kind = ObjectKind::Routine(StoredRoutine { definition: routine.stored(), ..stored.clone() });
            self.session.keep(Command::AlterObject(Object {
                name: routine.signature(),
                kind,
                ..Object::clone(&object)
            }))?;
        }
        Ok(())
    }

    /// Drops the routines whose parameters or results have the type of a relation or a user's type, or refuses.
    pub(super) async fn remove_routines_of_type(
        &mut self,
        (namespace, name): (&str, &str),
        what: &str,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (path, mut routines) = (qualified(namespace, name), self.session.current_catalog().objects());
        routines.retain(|object| matches!(&object.kind, ObjectKind::Routine(of) if of.definition.contains(&path)));
        routines.retain(|object| {
            definition_of(object).is_ok_and(|routine| routine.type_names().any(|of| of.trim_end_matches("[]") == path))
        });
        self.unlisted(&routines)
            .iter()
            .try_for_each(|routine| self.cascade_to(cascade, what, &format!("function {}", routine.name)))?;
        self.remove_objects(&routines, cascade, cancel).await
    }

    /// The triggers that name a column, each as it would be if the column were called `to`.
    pub(super) fn triggers_of_column(&mut self, table: &Table, from: &str, to: &str) -> Result<Vec<Object>, SqlError> {
        let (catalog, mut found) = (self.session.current_catalog(), Vec::new());
        for (object, old) in catalog.triggers().filter(|(_, trigger)| trigger.table == table.id) {
            let mut trigger = old.clone();
            trigger.columns.iter_mut().filter(|name| *name == from).for_each(|name| to.clone_into(name));
            if let Some(condition) = &mut trigger.condition {
                *condition = with_column_renamed(condition, from, to).unwrap_or_else(|_| condition.clone());
            }
            if trigger != *old {
                found.push(Object { kind: ObjectKind::Trigger(trigger), ..Object::clone(object) });
            }
        }
        Ok(found)
    }
}

/// Whether a view or a job would lose the routine if it got another name.
pub(crate) fn is_called_by_name(catalog: &StatementCatalog, name: &Name) -> bool {
    let in_job = catalog.view.jobs().any(|job| Name::parse(&job.procedure).is_ok_and(|called| called == *name));
    in_job || !views_calling(catalog, name).is_empty()
}

fn views_calling(catalog: &StatementCatalog, name: &Name) -> Vec<Arc<Object>> {
    let mut views = catalog.objects();
    views.retain(|object| matches!(&object.kind, ObjectKind::View(view) if calls(&view.query, name)));
    views
}

fn calls(text: &str, name: &Name) -> bool {
    calls_in(text).iter().any(|(_, called)| called == name)
}

/// The places of a routine's calls, where they are known.
fn call_places(query: Option<Query>, oid: u32) -> Vec<Option<Place>> {
    let mut places = Vec::new();
    query.unwrap_or_default().any(&mut |part, _| {
        if let Node::Call(call) = &part.node
            && let Implementation::Routine(routine) = &call.function.implementation
            && routine.downcast_ref::<Callee>().is_some_and(|callee| callee.oid == oid)
        {
            places.push(part.place);
        }
        false
    });
    places
}
