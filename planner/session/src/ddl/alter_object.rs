//! ALTER VIEW, SEQUENCE, TYPE, DOMAIN and INDEX.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::print::LabelRename;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::{AlterObject, ObjectChange, SchemaObjectKind};
use meridian_planner_syntax::statements::roles::RoleSpec;
use meridian_planner_syntax::statements::views::changed_options;
use meridian_proto::ColumnId;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::{NEXT_UNCHANGED, ObjectComment, ObjectKind, SchemaObject, Sequence, View};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::role::{AccessChange, ObjectName};
use meridian_proto::sqlstate::{DUPLICATE_OBJECT, INSUFFICIENT_PRIVILEGE, WRONG_OBJECT_TYPE};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::alter_table::with_constraint_renamed;
use super::constraints::find_index;
use super::create_table::relation_name;
use super::enum_labels::position_of_label;
use super::objects::{no_object, owned_object, owning_column, storable_options};
use crate::results::done;

impl DdlExecutor<'_> {
    pub(super) async fn alter_object(
        &mut self,
        alter: &AlterObject,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let tag = format!("ALTER {}", alter.kind.word().to_uppercase());
        self.session.check_may_write(&tag)?;
        let catalog = self.session.catalog_now(cancel).await?;
        if let (SchemaObjectKind::Schema, ObjectChange::Rename(to)) = (alter.kind, &alter.change) {
            Box::pin(self.rename_schema(&alter.name.name, to, &catalog, cancel)).await?;
        } else if let (SchemaObjectKind::Index, ObjectChange::Rename(to), Some((table, _))) =
            (alter.kind, &alter.change, find_index(&catalog, &alter.name))
        {
            catalog.check_table_owner(&table)?;
            self.session.queue_table(with_constraint_renamed(Arc::unwrap_or_clone(table), &alter.name.name, to)?)?;
        } else if let (ObjectChange::Tune, Some((table, _))) = (&alter.change, find_index(&catalog, &alter.name)) {
            catalog.check_table_owner(&table)?;
        } else if let Some(object) = owned_object(&catalog, alter.kind, &alter.name)? {
            match &alter.change {
                ObjectChange::Domain(actions) => {
                    Box::pin(self.alter_domain(&object, actions, &catalog, cancel)).await?
                }
                ObjectChange::Attributes(actions) if matches!(object.kind, ObjectKind::Composite(_)) => {
                    self.alter_attributes(&object, actions, cancel).await?
                }
                ObjectChange::RenameLabel { from, to } if let ObjectKind::Enum(labels) = &object.kind => {
                    let rename = LabelRename { oid: object.oid, from, to };
                    Box::pin(self.rename_label(&object, labels.clone(), rename, &catalog, cancel)).await?
                }
                change => self.change_object(&object, change, &catalog).await?,
            }
        } else {
            self.session.skip_if(alter.if_exists, no_object(alter.kind, &alter.name))?;
        }
        Ok(done(&tag))
    }

    pub(super) async fn change_object(
        &mut self,
        object: &SchemaObject,
        change: &ObjectChange,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        match (change, &object.kind) {
            (ObjectChange::Rename(to), _) => self.move_object(object, &object.namespace, to, catalog).await,
            (ObjectChange::Move(_), ObjectKind::Sequence(Sequence { owner: Some(_), .. })) => {
                Err(SqlError::unsupported("cannot move an owned sequence into another schema"))
            }
            (ObjectChange::Move(schema), _) => {
                let namespace = catalog
                    .namespace_for_new(&QualifiedName { schema: Some(schema.clone()), name: object.name.clone() })?;
                if pending_ddl_of(&namespace) != pending_ddl_of(&object.namespace) {
                    Err(SqlError::unsupported("cannot move objects into or out of temporary schemas"))
                } else if namespace == object.namespace {
                    Ok(())
                } else {
                    self.move_object(object, &namespace, &object.name, catalog).await
                }
            }
            (ObjectChange::Own(owner), _) => {
                self.give_to(owner, relation_name(&object.namespace, &object.name), catalog)
            }
            (ObjectChange::ViewOptions(_), _) if object.continuous().is_some() => {
                Err(SqlError::unsupported("a continuous aggregate cannot have the options of a view")
                    .with_hint("Create a view of the aggregate."))
            }
            (ObjectChange::ViewOptions(changes), ObjectKind::View(view)) if view.materialized.is_none() => {
                let options = storable_options(changed_options(&view.options, changes), catalog)?;
                let view = View { options, ..view.clone() };
                self.check_view_clauses(&view, catalog)?;
                self.queue_altered(SchemaObject { kind: ObjectKind::View(view), ..object.clone() })
            }
            (ObjectChange::RenameColumn { .. }, _) if object.continuous().is_some() => {
                Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is a continuous aggregate", object.name))
                    .with_hint("Use ALTER MATERIALIZED VIEW."))
            }
            (ObjectChange::RenameColumn { from, to }, ObjectKind::View(view)) if view.materialized.is_none() => {
                Box::pin(self.rename_view_column(object, view, from, to, catalog)).await
            }
            (ObjectChange::Sequence(change), ObjectKind::Sequence(was)) => {
                let mut sequence = change.alter(was)?;
                self.session.lock_sequence(object).await?;
                if let Some(owner) = &change.owner {
                    sequence.owner = owning_column(owner.as_ref(), catalog)?;
                }
                if change.restart.is_some() {
                    return self.restart_sequence(object, sequence, catalog).await;
                }
                if let Some(next) = self.resumed_value(object.oid, &sequence) {
                    return self.restart_sequence(object, Sequence { next: Some(next), ..sequence }, catalog).await;
                }
                self.keep_cut_position(object.oid, &sequence).await?;
                self.queue_altered(SchemaObject { kind: ObjectKind::Sequence(sequence), ..object.clone() })
            }
            (ObjectChange::AddLabel { label, if_not_exists, .. }, ObjectKind::Enum(labels))
                if labels.contains(label) =>
            {
                self.session.skip_if(
                    *if_not_exists,
                    SqlError::new(DUPLICATE_OBJECT, format!("enum label \"{label}\" already exists")),
                )
            }
            (ObjectChange::AddLabel { label, beside, .. }, ObjectKind::Enum(labels)) => {
                let mut labels = labels.clone();
                labels.insert(place_of_label(&labels, beside.as_ref())?, label.clone());
                self.queue_altered(SchemaObject { kind: ObjectKind::Enum(labels), ..object.clone() })
            }
            _ => Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is another kind of object", object.name))),
        }
    }

    /// Keeps an object's new definition for the commit. A sequence goes on from where it is.
    pub(super) fn queue_altered(&mut self, mut object: SchemaObject) -> Result<(), SqlError> {
        if let ObjectKind::Sequence(sequence) = &mut object.kind {
            self.session.gateway.sequences.alter(object.oid, sequence);
            sequence.next = Some(NEXT_UNCHANGED);
        }
        self.session.queue_ddl(MetaCommand::AlterObject(object))
    }

    /// Gives an object another name. Views and defaults that name it follow.
    pub(super) async fn move_object(
        &mut self,
        object: &SchemaObject,
        namespace: &str,
        name: &str,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let is_collation = matches!(object.kind, ObjectKind::Collation(_));
        let kind = if is_collation { "collation" } else { "type" };
        catalog.check_free(namespace, name).map_err(|taken| match object.is_type() || is_collation {
            true => SqlError::new(DUPLICATE_OBJECT, format!("{kind} \"{name}\" already exists")),
            false => taken,
        })?;
        let moved = SchemaObject { namespace: namespace.to_owned(), name: name.to_owned(), ..object.clone() };
        let from = (object.namespace.as_str(), object.name.as_str());
        let text = format!("{}.{}", quote_identifier(namespace), quote_identifier(name));
        if object.is_type() || is_collation {
            self.follow_type(from, &text, catalog).await?;
            if is_collation {
                self.follow_collation(object, &moved).await?;
            }
            return self.queue_altered(moved);
        }
        self.redirect_views(catalog, from, &text)?;
        self.queue_altered(moved)?;
        if matches!(object.kind, ObjectKind::View(_)) {
            self.follow_type(from, &text, &self.session.current_catalog()).await?;
        }
        self.follow_relation(from, &text, catalog).await
    }

    /// Replaces a sequence by a new one. So a rollback undoes the restart, and no gateway goes on with reserved values.
    pub(super) async fn restart_sequence(
        &mut self,
        object: &SchemaObject,
        sequence: Sequence,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        self.session.lock_sequence(object).await?;
        self.session.queue_ddl(MetaCommand::DropObject { oid: object.oid })?;
        let oid = self
            .queue_new_object(SchemaObject { kind: ObjectKind::Sequence(sequence), ..object.clone() }, catalog)
            .await?;
        self.copy_comment((object.oid, ColumnId(0)), (oid, ColumnId(0)), catalog)?;
        let access = catalog.view.access(object.oid);
        let mut changes = std::iter::once(AccessChange::Own(access.owner))
            .chain(access.grants.iter().copied().map(AccessChange::Grant));
        changes.try_for_each(|change| {
            self.session
                .queue_ddl(MetaCommand::ChangeAccess { object: relation_name(&object.namespace, &object.name), change })
        })
    }

    pub(super) fn copy_comment(
        &mut self,
        from: (u32, ColumnId),
        (object, column): (u32, ColumnId),
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let Some(text) = catalog.comments().get(&from).map(|text| (*text).to_owned()) else { return Ok(()) };
        self.session.queue_ddl(MetaCommand::SetComment(ObjectComment { object, column, text }))
    }

    pub(super) fn give_to(
        &mut self,
        owner: &RoleSpec,
        object: ObjectName,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let owner = self.role_of(owner, catalog)?;
        if !catalog.actor.is_member(owner) {
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "must be member of the new owner"));
        }
        let command = MetaCommand::ChangeAccess { object, change: AccessChange::Own(owner) };
        Self::check_new_owners(std::slice::from_ref(&command), catalog)?;
        self.session.queue_ddl(command)
    }
}

fn place_of_label(labels: &[String], beside: Option<&(String, bool)>) -> Result<usize, SqlError> {
    let Some((neighbour, is_after)) = beside else { return Ok(labels.len()) };
    Ok(position_of_label(labels, neighbour)? + usize::from(*is_after))
}
