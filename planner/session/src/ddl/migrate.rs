//! `create_hypertable(..., migrate_data => true)`. The chunks of a table cannot change their dimensions. So the rows
//! are copied into a new hypertable, which takes the table's place in the same commit.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::{CreateTable, HypertableCall, Statement};
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::database::bucket_setting;
use meridian_proto::object::{ObjectKind, SchemaObject, Sequence};
use meridian_proto::role::{AccessChange, Grant, ObjectClass, WHOLE_OBJECT};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::SUCCESSFUL_COMPLETION;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::create_table::{defined, relation_name};
use crate::transaction::pending_ddl::path;
use meridian_planner_write::parts::table_rewrite::TableRewrite;

impl DdlExecutor<'_> {
    /// Returns the id of the hypertable.
    pub(super) async fn migrate(
        &mut self,
        call: &HypertableCall,
        old: &Table,
        cancel: &CancellationToken,
    ) -> Result<u32, SqlError> {
        if call.migrate_data {
            self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, "migrating data to chunks");
        }
        // R17: the fence keeps out rows that the copy would miss.
        self.session.lock_for_drop(&[Arc::new(old.clone())], cancel).await?;
        self.session.lock_table(old.id, None, cancel).await?;
        self.session.store_columns(old.id, cancel).await?;
        let (mut old, catalog) = self.session.definition(old.id).await?;
        let indexes = self.default_indexes(call, &old, &catalog).await?;
        old.constraints.extend(indexes);
        let table = QualifiedName { schema: Some(INTERNAL.to_owned()), name: old.name.clone() };
        let create =
            CreateTable { table: table.clone(), columns: old.schema.columns.clone(), ..CreateTable::default() };
        let id = self.create_private(defined(&create, INTERNAL.to_owned(), &catalog)?.0, &catalog).await?;
        self.partition(&HypertableCall { table: table.clone(), create_default_indexes: false, ..call.clone() }, cancel)
            .await?;
        let rewrite = TableRewrite::new(old.id, &*self.session.current_catalog().target(&table)?, Vec::new());
        let copy = InsertStatement::of_query(table, parse_query_text(&format!("SELECT * FROM {}", path(&old)))?);
        Box::pin(self.session.dml().rewrite(rewrite, &Statement::Insert(Arc::new(copy)), cancel)).await?;
        let (new, _) = self.session.definition(id).await?;
        let number = new.hypertable().map_or(0, |hypertable| hypertable.id);
        self.replace_table(&old, new, &catalog).map(|()| number)
    }

    /// Gives a table the name of another one, and everything that belongs to that one.
    fn replace_table(&mut self, old: &Table, new: Table, catalog: &StatementCatalog) -> Result<(), SqlError> {
        // Dropped columns have left gaps in the old ids.
        let renumbered = |id: ColumnId| old.schema.position_of(id).map_or(id, |at| new.schema.columns[at].id);
        for object in catalog.objects() {
            let mut object = SchemaObject::clone(&object);
            match &mut object.kind {
                ObjectKind::Sequence(Sequence { owner: Some(owner), .. }) if owner.0 == old.id => {
                    *owner = (new.id, renumbered(owner.1));
                }
                ObjectKind::Trigger(trigger) if trigger.table == old.id => {
                    trigger.table = new.id;
                    object.name = trigger.object_name();
                }
                _ => continue,
            }
            self.queue_altered(object)?;
        }
        for column in old.schema.columns.iter().map(|Column { id, .. }| *id).chain([ColumnId(0)]) {
            self.copy_comment((old.id.0, column), (new.id.0, renumbered(column)), catalog)?;
        }
        if let Some(bucket) = catalog.view.setting(&bucket_setting(old.id.0)) {
            self.session.queue_ddl(MetaCommand::SetSetting {
                name: bucket_setting(new.id.0),
                value: Some(bucket.to_owned()),
            })?;
        }
        let Table { namespace, name, mut constraints, mut generated, row_security, .. } = old.clone();
        constraints.iter_mut().flat_map(|constraint| &mut constraint.columns).for_each(|id| *id = renumbered(*id));
        generated.iter_mut().for_each(|generated| generated.column = renumbered(generated.column));
        self.session.queue_ddl(MetaCommand::DropTable {
            namespace: namespace.clone(),
            name: name.clone(),
            if_exists: false,
        })?;
        let new_ids: Vec<_> = old.schema.columns.iter().map(|column| (column.id, renumbered(column.id))).collect();
        self.session.queue_table(Table {
            namespace,
            name,
            constraints,
            generated,
            row_security,
            in_sync_min: old.in_sync_min,
            ..new
        })?;
        self.copy_access(old, &new_ids, catalog)
    }

    /// Takes back the default privileges of a new table, and repeats the old table's, with the transaction's changes.
    fn copy_access(
        &mut self,
        old: &Table,
        new_ids: &[(ColumnId, ColumnId)],
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let (object, access) = (relation_name(&old.namespace, &old.name), catalog.view.access(old.id.0));
        let change_of = |command: &MetaCommand| match command {
            MetaCommand::ChangeAccess { object: named, change } if *named == object => Some(*change),
            _ => None,
        };
        let revoke = |grant: Grant| AccessChange::Revoke { grant, options_only: false };
        let defaults = Self::ownership(catalog, &object, ObjectClass::Relation);
        let mut changes = Vec::new();
        for default in defaults.iter().filter_map(change_of) {
            changes.extend(if let AccessChange::Grant(grant) = default { Some(revoke(grant)) } else { None });
        }
        changes.push(AccessChange::Own(access.owner));
        changes.extend(access.grants.iter().copied().map(AccessChange::Grant));
        changes.extend(self.session.open_mut()?.ddl().iter().filter_map(change_of));

        // The id of a dropped column may now be that of another one, so its grants go to no column.
        let new_id = |id: ColumnId| match new_ids.iter().find(|(old_id, _)| *old_id == id) {
            Some((_, new_id)) => *new_id,
            None if id == WHOLE_OBJECT => id,
            None => ColumnId(u16::MAX),
        };
        changes
            .into_iter()
            .map(|change| change.renumbered(new_id))
            .try_for_each(|change| self.session.queue_ddl(MetaCommand::ChangeAccess { object: object.clone(), change }))
    }
}
