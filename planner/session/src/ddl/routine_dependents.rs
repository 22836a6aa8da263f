//! Objects that call a routine: triggers, views, and the expressions of tables. The last two store SQL, which names
//! the routine with its schema.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_catalog::routines::lookup::definition_of;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::calls::calls_in;
use meridian_planner_syntax::routines::expressions::with_column_renamed;
use meridian_planner_syntax::routines::qualified;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::StoredRoutine;
use meridian_proto::object::{ObjectKind, SchemaObject};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::overloads::{RoutineRename, call_places, would_change};
use super::routine_expressions::RoutineExpression;

impl DdlExecutor<'_> {
    /// Drops the objects that call a routine, or fails.
    pub(super) async fn detach_routine(
        &mut self,
        object: &SchemaObject,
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
        let is_called = |bound: Option<BoundQuery>| is_alone || !call_places(bound, object.oid).is_empty();
        let uses = |ddl: &DdlExecutor<'_>, code: &RoutineExpression| {
            calls(&code.text, &name) && is_called(ddl.bound_routine_expression(&code.text, &code.scope, &catalog))
        };
        self.detach_routine_expressions(&uses, what, cascade).await?;
        let mut views = views_calling(&catalog, &name);
        views.retain(
            |object| matches!(&object.kind, ObjectKind::View(view) if is_called(self.bound_view(&view.query, &catalog))),
        );
        self.remove_views(views, what, cascade, cancel).await?;
        let calls_it = |ddl: &DdlExecutor<'_>, text: &str, table: &Table| {
            calls(text, &name) && is_called(ddl.bound_value(text, table, &catalog))
        };
        self.detach_expressions(&calls_it, what, cascade).await
    }

    /// Makes stored definitions call a routine by its new name. `before` has it under the old one.
    pub(crate) async fn follow_routine(
        &mut self,
        rename: RoutineRename<'_>,
        before: &StatementCatalog,
    ) -> Result<(), SqlError> {
        self.rename_in_aggregates(rename, before)?;
        self.keep_calls(&rename.to.name, Some(rename), before).await
    }

    fn rename_in_aggregates(&mut self, rename: RoutineRename<'_>, before: &StatementCatalog) -> Result<(), SqlError> {
        for object in before.aggregates_calling(rename.oid) {
            let mut routine = definition_of(&object)?;
            let oids = before.support_oids(&routine);
            let names = routine.aggregate.iter_mut().flat_map(|options| options.functions_mut());
            names
                .zip(&oids)
                .filter(|(_, oid)| **oid == Some(rename.oid))
                .for_each(|(name, _)| name.clone_from(rename.to));
            if self.session.current_catalog().support_oids(&routine) != oids {
                return Err(would_change(&rename.to.name, &format!("aggregate {}", object.name)));
            }
            let kind = ObjectKind::Routine(StoredRoutine { definition: routine.stored(), name: routine.name.name });
            self.queue_altered(SchemaObject { kind, ..SchemaObject::clone(&object) })?;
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
            self.session.queue_ddl(MetaCommand::AlterObject(SchemaObject {
                name: routine.signature(),
                kind,
                ..SchemaObject::clone(&object)
            }))?;
        }
        Ok(())
    }

    /// Drops the routines whose parameters or results have the type of a relation or a user's type, or fails.
    pub(super) async fn remove_routines_of_type(
        &mut self,
        (namespace, name): (&str, &str),
        what: &str,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (path, mut routines) = (qualified(namespace, name), self.session.current_catalog().objects());
        routines.retain(
            |object| matches!(&object.kind, ObjectKind::Routine(routine) if routine.definition.contains(&path)),
        );
        routines.retain(|object| {
            definition_of(object)
                .is_ok_and(|routine| routine.type_names().any(|type_name| type_name.trim_end_matches("[]") == path))
        });
        self.unlisted(&routines)
            .iter()
            .try_for_each(|routine| self.cascade_to(cascade, what, &format!("function {}", routine.name)))?;
        self.remove_objects(&routines, cascade, cancel).await
    }

    /// The triggers that name a column, each as it would be if the column were called `to`.
    pub(super) fn triggers_of_column(
        &mut self,
        table: &Table,
        from: &str,
        to: &str,
    ) -> Result<Vec<SchemaObject>, SqlError> {
        let (catalog, mut found) = (self.session.current_catalog(), Vec::new());
        for (object, old) in catalog.triggers().filter(|(_, trigger)| trigger.table == table.id) {
            let mut trigger = old.clone();
            trigger.columns.iter_mut().filter(|name| *name == from).for_each(|name| to.clone_into(name));
            if let Some(condition) = &mut trigger.condition {
                *condition = with_column_renamed(condition, from, to).unwrap_or_else(|_| condition.clone());
            }
            if trigger != *old {
                found.push(SchemaObject { kind: ObjectKind::Trigger(trigger), ..SchemaObject::clone(object) });
            }
        }
        Ok(found)
    }
}

/// Whether a job would lose the routine if it got another name.
pub(crate) fn is_called_by_job(catalog: &StatementCatalog, name: &QualifiedName) -> bool {
    catalog.view.jobs().any(|job| QualifiedName::parse(&job.procedure).is_ok_and(|called| called == *name))
}

fn views_calling(catalog: &StatementCatalog, name: &QualifiedName) -> Vec<Arc<SchemaObject>> {
    let mut views = catalog.objects();
    views.retain(|object| matches!(&object.kind, ObjectKind::View(view) if calls(&view.query, name)));
    views
}

fn calls(text: &str, name: &QualifiedName) -> bool {
    calls_in(text).iter().any(|(_, called)| called == name)
}
