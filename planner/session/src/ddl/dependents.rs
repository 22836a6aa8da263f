//! Objects that depend on others: views on relations, foreign keys on keys, columns on types and sequences. They block
//! a DROP, or are dropped too under CASCADE.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::relation_names::{map_relations, relations_in};
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::{ObjectKind, SchemaObject, View};
use meridian_proto::sqlstate::{DEPENDENT_OBJECTS_STILL_EXIST, INVALID_OBJECT_DEFINITION, SUCCESSFUL_COMPLETION};
use meridian_proto::table_lock::LockMode;
use meridian_proto::{RoleId, TableId};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::object_kinds::kind_of;
use crate::transaction::pending_ddl::{path, sequence_owner};
use meridian_planner_write::parts::table_keys::referring;

impl DdlExecutor<'_> {
    pub(crate) async fn remove_tables(
        &mut self,
        tables: &[Arc<Table>],
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.session.lock_for_drop(tables, cancel).await?;
        self.dropped_oids.extend(tables.iter().map(|table| table.id.0));
        for table in tables {
            let (catalog, what) = (self.session.describing_catalog(false).await?, format!("table {}", table.name));
            // A materialized view may have been dropped with an earlier table.
            if catalog.overlay.dropped.contains(&table.id) {
                continue;
            }
            if let Some(aggregate) = catalog.aggregate_in(table.id) {
                let message =
                    format!("cannot drop {what} because continuous aggregate {} requires it", aggregate.object.name);
                return Err(
                    SqlError::new(DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint("Use DROP MATERIALIZED VIEW.")
                );
            }
            for (other, constraint) in referring(&catalog, table.id) {
                if tables.iter().all(|dropped| dropped.id != other.id) {
                    self.cascade_to(
                        cascade,
                        &what,
                        &format!("constraint {} on table {}", constraint.name, other.name),
                    )?;
                }
                if other.id != table.id {
                    self.session.lock_definition(&other, LockMode::AccessExclusive, &catalog, cancel).await?;
                    self.forget_constraint(other.id, &constraint.name).await?;
                }
            }
            let mut views = views_of(&catalog, &table.namespace, &table.name);
            let is_named = |view: &SchemaObject| {
                view.materialized().is_some_and(|storage| tables.iter().any(|table| table.id == storage.table))
            };
            views.retain(|view| !is_named(view));
            self.remove_views(views, &what, cascade, cancel).await?;
            self.remove_routines_of_type((&table.namespace, &table.name), &what, cascade, cancel).await?;
            Box::pin(self.detach_relation((&table.namespace, &table.name), &what, cascade, tables)).await?;
            for owned in catalog.objects() {
                if sequence_owner(&owned).is_some_and(|(owner, _)| owner == table.id) {
                    Box::pin(self.detach_relation((&owned.namespace, &owned.name), &what, cascade, tables)).await?;
                }
            }
            self.session.queue_ddl(MetaCommand::DropTable {
                namespace: table.namespace.clone(),
                name: table.name.clone(),
                if_exists: true,
            })?;
            self.session.open_mut()?.note_removal(table);
        }
        Ok(())
    }

    pub(super) async fn remove_views(
        &mut self,
        views: Vec<Arc<SchemaObject>>,
        dropped_name: &str,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        for view in self.unlisted(&views) {
            let shown =
                match view.materialized().and_then(|storage| self.session.current_catalog().table(storage.table)) {
                    Some(table) => format!("materialized view {}", table.name),
                    None => format!("view {}", view.name),
                };
            self.cascade_to(cascade, dropped_name, &shown)?;
        }
        self.remove_objects(&views, cascade, cancel).await
    }

    pub(crate) fn remove_objects<'a>(
        &'a mut self,
        objects: &'a [Arc<SchemaObject>],
        cascade: bool,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            self.dropped_oids.extend(objects.iter().map(|object| object.oid));
            for object in objects {
                let catalog = self.session.describing_catalog(false).await?;
                if catalog.overlay.dropped_objects.contains(&object.oid) {
                    continue;
                }
                if let Some(table) = object.materialized().and_then(|storage| catalog.table(storage.table)) {
                    self.remove_tables(&[table], cascade, cancel).await?;
                    continue;
                }
                let what = format!("{} {}", kind_of(object).word(), object.name);
                self.remove_routines_of_type((&object.namespace, &object.name), &what, cascade, cancel).await?;
                match object.kind {
                    ObjectKind::Routine(_) => self.detach_routine(object, &what, cascade, cancel).await?,
                    ObjectKind::Trigger(ref trigger) => {
                        if let Some(table) = catalog.table(trigger.table) {
                            self.session.lock_definition(&table, LockMode::AccessExclusive, &catalog, cancel).await?;
                        }
                    }
                    ObjectKind::View(_) => {
                        let mut views = views_of(&catalog, &object.namespace, &object.name);
                        views.retain(|view| !objects.contains(view));
                        Box::pin(self.detach_relation((&object.namespace, &object.name), &what, cascade, &[])).await?;
                        self.remove_views(views, &what, cascade, cancel).await?;
                    }
                    ObjectKind::Schema => self.drop_members(&object.name, cascade, cancel).await?,
                    ObjectKind::Enum(_)
                    | ObjectKind::Domain(_)
                    | ObjectKind::Composite(_)
                    | ObjectKind::Collation(_) => {
                        Box::pin(self.detach_attributes(object, objects, &what, cascade, cancel)).await?;
                        Box::pin(self.detach_type(object, &what, cascade, cancel)).await?;
                    }
                    ObjectKind::Sequence(_) => {
                        Box::pin(self.detach_relation((&object.namespace, &object.name), &what, cascade, &[])).await?
                    }
                }
                self.session.queue_ddl(MetaCommand::DropObject { oid: object.oid })?;
                if let Some(table) = object.continuous().and_then(|aggregate| catalog.table(aggregate.materialization))
                {
                    self.remove_tables(&[table], cascade, cancel).await?;
                }
            }
            Ok(())
        })
    }

    /// Empties a schema for its DROP, or fails.
    pub(super) async fn drop_members(
        &mut self,
        schema: &str,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (tables, others) = members(&self.session.describing_catalog(false).await?, schema);
        let tables = tables.iter().map(|table| format!("table {}", path(table)));
        let mut all = tables.chain(
            others.iter().map(|object| format!("{} {}.{}", kind_of(object).word(), object.namespace, object.name)),
        );
        all.try_for_each(|member| self.cascade_to(cascade, &format!("schema {schema}"), &member))?;
        let is_member =
            |procedure: &str| QualifiedName::parse(procedure).is_ok_and(|name| name.schema.as_deref() == Some(schema));
        for job in self.session.current_catalog().jobs() {
            if job.action.is_some() && is_member(&job.procedure) {
                self.session.open_mut()?.deferred().push(MetaCommand::DropJob { id: job.id });
            }
        }
        self.empty_schema(schema, cancel).await
    }

    pub(crate) async fn empty_schema(&mut self, namespace: &str, cancel: &CancellationToken) -> Result<(), SqlError> {
        let (tables, objects) = members(&self.session.catalog_now(cancel).await?, namespace);
        self.remove_tables(&tables, true, cancel).await?;
        self.remove_objects(&objects, true, cancel).await
    }

    /// Drops the tables and objects of some roles.
    pub(super) async fn remove_owned(
        &mut self,
        roles: &[RoleId],
        cascade: bool,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let is_owned = |oid: u32| roles.contains(&catalog.view.access(oid).owner);
        // A part of a table or of a continuous aggregate goes with the whole.
        let is_part = |object: &SchemaObject| {
            matches!(object.kind, ObjectKind::Trigger(_))
                || object.materialized().is_some()
                || sequence_owner(object).is_some()
        };
        let (mut tables, mut objects) = (catalog.tables(), catalog.objects());
        tables.retain(|table| is_owned(table.id.0) && catalog.aggregate_in(table.id).is_none());
        objects.retain(|object| is_owned(object.oid) && !is_part(object));
        objects.sort_by_key(|object| object.kind == ObjectKind::Schema);
        self.dropped_oids.extend(objects.iter().map(|object| object.oid));
        self.remove_tables(&tables, cascade, cancel).await?;
        self.remove_objects(&objects, cascade, cancel).await
    }

    /// The dependents that need CASCADE, since the statement does not drop them anyway.
    pub(super) fn unlisted<'o>(&self, dependents: &'o [Arc<SchemaObject>]) -> Vec<&'o Arc<SchemaObject>> {
        let oid = |object: &SchemaObject| object.materialized().map_or(object.oid, |stored| stored.table.0);
        dependents.iter().filter(|object| !self.dropped_oids.contains(&oid(object))).collect()
    }

    /// Drops the columns of a type or a collation.
    pub(super) async fn detach_columns(
        &mut self,
        object: &SchemaObject,
        what: &str,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let catalog = self.session.describing_catalog(false).await?;
        for table in catalog.tables() {
            for column in &table.schema.columns {
                let user = format!("column {} of table {}", column.name, table.name);
                if object.is_used_by(column) {
                    self.cascade_to(cascade, what, &user)?;
                    self.drop_column(table.id, &column.name, true, cancel).await?;
                    self.session.store_columns(table.id, cancel).await?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn forget_constraint(&mut self, id: TableId, name: &str) -> Result<(), SqlError> {
        let (mut table, _) = self.session.definition(id).await?;
        table.constraints.retain(|constraint| constraint.name != name);
        self.session.queue_table(table)
    }

    /// Makes views read and name a relation by its new name, which is `text`.
    pub(super) fn redirect_views(
        &mut self,
        catalog: &StatementCatalog,
        (namespace, name): (&str, &str),
        text: &str,
    ) -> Result<(), SqlError> {
        for object in catalog.objects() {
            let ObjectKind::View(view) = &object.kind else { continue };
            let mut query = self.with_constants_redirected(&view.query, catalog, (namespace, name), text)?;
            if reads(&object, namespace, name) {
                query = map_relations(&query, &mut |read| is_relation(read, namespace, name).then(|| text.to_owned()))?;
            } else if query == view.query {
                continue;
            }
            self.session.queue_ddl(MetaCommand::AlterObject(SchemaObject {
                kind: ObjectKind::View(View { query, ..view.clone() }),
                ..SchemaObject::clone(&object)
            }))?;
        }
        Ok(())
    }

    pub(super) fn cascade_to(&mut self, cascade: bool, dropped: &str, dependent: &str) -> Result<(), SqlError> {
        if !cascade {
            return Err(SqlError::new(
                DEPENDENT_OBJECTS_STILL_EXIST,
                format!("cannot drop {dropped} because other objects depend on it"),
            )
            .with_detail(format!("{dependent} depends on {dropped}"))
            .with_hint("Use DROP ... CASCADE to drop the dependent objects too."));
        }
        self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, format!("drop cascades to {dependent}"));
        Ok(())
    }
}

/// Rejects a new definition with which a view would read itself.
pub(crate) fn check_no_cycle(view: &SchemaObject, catalog: &StatementCatalog) -> Result<(), SqlError> {
    let mut readers = vec![Arc::new(view.clone())];
    while let Some(reader) = readers.pop() {
        if reads(view, &reader.namespace, &reader.name) {
            return Err(SqlError::new(
                INVALID_OBJECT_DEFINITION,
                format!("infinite recursion detected in rules for relation \"{}\"", view.name),
            ));
        }
        readers.extend(views_of(catalog, &reader.namespace, &reader.name));
    }
    Ok(())
}

fn members(catalog: &StatementCatalog, namespace: &str) -> (Vec<Arc<Table>>, Vec<Arc<SchemaObject>>) {
    let (mut tables, mut objects) = (catalog.tables(), catalog.objects());
    tables.retain(|table| table.namespace == namespace);
    objects.retain(|object| {
        object.namespace == namespace && object.kind != ObjectKind::Schema && object.materialized().is_none()
    });
    (tables, objects)
}

pub(crate) fn views_of(catalog: &StatementCatalog, namespace: &str, name: &str) -> Vec<Arc<SchemaObject>> {
    catalog.objects().into_iter().filter(|object| reads(object, namespace, name)).collect()
}

fn reads(object: &SchemaObject, namespace: &str, name: &str) -> bool {
    let ObjectKind::View(view) = &object.kind else { return false };
    relations_in(&view.query).is_ok_and(|names| names.iter().any(|read| is_relation(read, namespace, name)))
}

pub(crate) fn is_relation(read: &QualifiedName, namespace: &str, name: &str) -> bool {
    read.name == name && read.schema.as_deref().unwrap_or(PUBLIC) == namespace
}
