//! Constraints of tables. The columns, keys and tables that a constraint names must exist as long as the constraint
//! does.

use std::collections::BTreeSet;

use meridian_proto::catalog::{CatalogObjectKey, Table};
use meridian_proto::command::CommandReply;
use meridian_proto::constraint::{Constraint, ConstraintKind, ForeignKey};
use meridian_proto::role::EVERYBODY;
use meridian_proto::sqlstate::{
    DEPENDENT_OBJECTS_STILL_EXIST, DUPLICATE_OBJECT, DUPLICATE_TABLE, FEATURE_NOT_SUPPORTED, INVALID_FOREIGN_KEY,
    INVALID_SCHEMA_NAME, INVALID_TABLE_DEFINITION, UNDEFINED_TABLE,
};
use meridian_proto::{ColumnId, Rejection, SchemaVersion, TableId};

use super::chosen_slots::check_hidden_keys;
use super::tables::check_columns;
use super::{Catalog, CommandOutcome, name_of};

impl Catalog {
    /// Checks the constraints of a new or changed table, and gives new constraints their oids.
    pub(super) fn admit_constraints(&mut self, table: &mut Table) -> Result<(), Rejection> {
        let mut names = BTreeSet::new();
        let mut has_primary = false;
        for constraint in &mut table.constraints {
            if !names.insert(constraint.name.clone()) {
                let message =
                    format!("constraint \"{}\" for relation \"{}\" already exists", constraint.name, table.name);
                return Err(Rejection::catalog(DUPLICATE_OBJECT, message));
            }
            if constraint.key().is_some_and(|key| key.is_primary) && std::mem::replace(&mut has_primary, true) {
                let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
                return Err(Rejection::catalog(INVALID_TABLE_DEFINITION, message));
            }
            if let ConstraintKind::Foreign(foreign) = &mut constraint.kind
                && foreign.table == TableId(0)
            {
                foreign.table = table.id;
            }
        }
        let primary = table.primary_key().map(|key| key.columns.clone()).unwrap_or_default();
        for column in &mut table.schema.columns {
            column.not_null |= primary.contains(&column.id);
        }
        let known = |id: &ColumnId| table.schema.column(*id).is_some();
        for constraint in &table.constraints {
            if !constraint.columns.iter().all(known) {
                return Err(Rejection::Protocol(format!(
                    "constraint \"{}\" names a column that is not there",
                    constraint.name
                )));
            }
            if let Some(foreign) = constraint.foreign() {
                self.check_foreign(table, constraint, foreign)?;
            }
        }
        for constraint in &mut table.constraints {
            if constraint.oid == 0 {
                constraint.oid = self.next_oid();
            }
        }
        Ok(())
    }

    /// Checks the keys at the end of a batch. A table's earlier definitions may precede its dimensions.
    pub(super) fn check_changed_keys(&self) -> Result<(), Rejection> {
        let mut changed =
            self.tables.values().filter(|table| self.changed.contains(&CatalogObjectKey::Table(table.id)));
        changed.try_for_each(|table| table.check_keys())
    }

    fn check_foreign(&self, table: &Table, constraint: &Constraint, foreign: &ForeignKey) -> Result<(), Rejection> {
        let other =
            if foreign.table == table.id { Some(table) } else { self.tables.get(&foreign.table).map(AsRef::as_ref) };
        let Some(other) = other else {
            return Err(Rejection::Conflict(format!("the table that \"{}\" points to was dropped", constraint.name)));
        };
        if other.hypertable().is_some() {
            let message = format!("cannot have a foreign key to hypertable \"{}\"", other.name);
            return Err(Rejection::catalog(FEATURE_NOT_SUPPORTED, message));
        }
        if other.constraints.iter().any(|key| key.is_key_of(&foreign.columns)) {
            return Ok(());
        }
        let message =
            format!("there is no unique constraint matching given keys for referenced table \"{}\"", other.name);
        Err(Rejection::catalog(INVALID_FOREIGN_KEY, message))
    }

    /// Foreign keys of other tables that refer to this one.
    fn references_to(&self, table: TableId) -> impl Iterator<Item = (&Table, &Constraint)> {
        let points = move |constraint: &&Constraint| constraint.foreign().is_some_and(|foreign| foreign.table == table);
        let others = self.tables.values().filter(move |other| other.id != table);
        others.flat_map(move |other| {
            other.constraints.iter().filter(points).map(|constraint| (other.as_ref(), constraint))
        })
    }

    pub(super) fn check_not_referenced(&self, table: &Table) -> Result<(), Rejection> {
        let Some((other, constraint)) = self.references_to(table.id).next() else { return Ok(()) };
        let message = format!(
            "cannot drop table {} because other objects depend on it: constraint {} on table {}",
            table.name, constraint.name, other.name
        );
        let hint = Some("Use DROP ... CASCADE to drop the dependent objects too.".to_owned());
        Err(Rejection::Catalog { sqlstate: DEPENDENT_OBJECTS_STILL_EXIST.to_owned(), message, hint })
    }

    /// Rejects turning a referenced table into a hypertable. Its keys would be spread over chunks, so no single chunk
    /// could answer whether a key exists.
    pub(super) fn check_no_reference_to(&self, table: &Table) -> Result<(), Rejection> {
        let own = table.constraints.iter().filter_map(Constraint::foreign).any(|foreign| foreign.table == table.id);
        if !own && self.references_to(table.id).next().is_none() {
            return Ok(());
        }
        let message = format!("cannot have a foreign key to hypertable \"{}\"", table.name);
        Err(Rejection::catalog(FEATURE_NOT_SUPPORTED, message))
    }

    /// Replaces a table's definition: its columns, constraints or names.
    pub(super) fn alter_table(&mut self, mut table: Table, from: SchemaVersion) -> CommandOutcome {
        let Some(was) = self.tables.get(&table.id).cloned() else {
            return Err(Rejection::catalog(UNDEFINED_TABLE, format!("relation \"{}\" does not exist", table.name)));
        };
        if was.schema.version != from {
            return Err(Rejection::Conflict(format!("table \"{}\" was changed", was.name)));
        }
        let holder = self.table_id(&table.namespace, &table.name);
        if holder.is_some_and(|holder| holder != table.id)
            || self.object_by_name(&table.namespace, &table.name).is_some()
        {
            return Err(Rejection::catalog(DUPLICATE_TABLE, format!("relation \"{}\" already exists", table.name)));
        }
        if !self.has_schema(&table.namespace) {
            return Err(Rejection::catalog(
                INVALID_SCHEMA_NAME,
                format!("schema \"{}\" does not exist", table.namespace),
            ));
        }
        if let Some(role) = table.row_security.roles().find(|role| *role != EVERYBODY && !self.has_role(*role)) {
            return Err(Rejection::Conflict(format!("role {role} was dropped")));
        }
        check_columns(&table.schema.columns)?;
        let greatest = table.schema.columns.iter().map(|column| column.id).max().unwrap_or_default();
        table.last_column = greatest.max(was.last_column);
        table.schema.version = SchemaVersion(from.0 + 1);
        // This command does not change the table's placement.
        table.database = was.database;
        table.group = was.group;
        table.replication_factor = was.replication_factor;
        table.created = was.created;
        if was.hypertable().is_some() {
            table.check_in_sync_min(was.replication_factor)?;
        }
        // Nor does it change dimensions or compression, which have commands of their own.
        table.kind = was.kind.clone();
        check_hidden_keys(&table)?;
        let time = was.hypertable().map(|hypertable| hypertable.time_column);
        table.schema.columns.iter_mut().for_each(|column| column.not_null |= Some(column.id) == time);
        self.admit_constraints(&mut table)?;
        for (other, constraint) in self.references_to(table.id) {
            let is_kept = constraint
                .foreign()
                .is_some_and(|foreign| table.constraints.iter().any(|key| key.is_key_of(&foreign.columns)));
            if !is_kept {
                let message = format!(
                    "cannot drop a key of table {} because constraint {} on table {} depends on it",
                    table.name, constraint.name, other.name
                );
                return Err(Rejection::catalog(DEPENDENT_OBJECTS_STILL_EXIST, message));
            }
        }
        self.names.remove(&name_of(&was));
        self.put_table(table);
        Ok(CommandReply::Done)
    }
}
