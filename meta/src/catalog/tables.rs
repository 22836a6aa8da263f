//! Tables: created as plain tables, dropped with all their chunks.

use std::collections::BTreeSet;

use meridian_proto::catalog::{
    CatalogObjectKey, Chunk, ChunkCell, ChunkState, Table, TableKind, filled_column_setting,
};
use meridian_proto::command::{CommandReply, CreateTable};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::sqlstate::{
    DUPLICATE_COLUMN, DUPLICATE_TABLE, FEATURE_NOT_SUPPORTED, INVALID_SCHEMA_NAME, SYNTAX_ERROR, TOO_MANY_COLUMNS,
    UNDEFINED_TABLE,
};
use meridian_proto::{CatalogVersion, ColumnId, GroupId, Rejection, SchemaVersion, Slot, TableId, TimeUs};

use super::{Catalog, CommandOutcome, name_of};

/// PostgreSQL's limit (`MaxHeapAttributeNumber`).
const COLUMNS_MAX: usize = 1600;
/// The SQL schema that always exists.
pub(super) const PUBLIC: &str = "public";
/// System columns, which every relation of PostgreSQL has.
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "ctid", "xmin", "xmax", "cmin", "cmax"];

impl Catalog {
    pub(super) fn create_table(&mut self, version: CatalogVersion, create: CreateTable) -> CommandOutcome {
        if !self.has_schema(&create.namespace) {
            let message = format!("schema \"{}\" does not exist", create.namespace);
            return Err(Rejection::catalog(INVALID_SCHEMA_NAME, message));
        }
        let object = self.object_by_name(&create.namespace, &create.name);
        if self.table_id(&create.namespace, &create.name).is_some() || object.is_some() {
            let message = format!("relation \"{}\" already exists", create.name);
            if create.if_not_exists {
                return Ok(CommandReply::Skipped(format!("{message}, skipping")));
            }
            return Err(Rejection::catalog(DUPLICATE_TABLE, message));
        }
        if create.name.is_empty() {
            return Err(Rejection::catalog(SYNTAX_ERROR, "zero-length delimited identifier"));
        }
        check_columns(&create.columns)?;
        let counters = self.counters;
        let id = TableId(self.next_oid());
        let last_column = ColumnId(create.columns.len() as u16);
        let mut table = Table {
            id,
            database: self.scope,
            skips_foreign_keys: false,
            row_security: Box::default(),
            namespace: create.namespace,
            name: create.name,
            schema: TableSchema { version: SchemaVersion(1), columns: numbered(create.columns) },
            kind: TableKind::Reference,
            group: GroupId(0),
            replication_factor: 1,
            in_sync_min: 1,
            created: version,
            constraints: create.constraints,
            last_column,
            generated: create.generated,
        };
        self.admit_constraints(&mut table).inspect_err(|_| self.counters = counters)?;
        table.group = self.create_plain_group(id);
        let group = table.group;
        self.put_table(table);
        Ok(CommandReply::Table { id, group })
    }

    pub(super) fn drop_table(&mut self, namespace: &str, name: &str, if_exists: bool) -> CommandOutcome {
        let Some(id) = self.table_id(namespace, name) else {
            let message = format!("table \"{name}\" does not exist");
            if if_exists {
                return Ok(CommandReply::Skipped(format!("{message}, skipping")));
            }
            return Err(Rejection::catalog(UNDEFINED_TABLE, message));
        };
        self.check_not_referenced(&self.tables[&id])?;
        self.remove_table(id);
        Ok(CommandReply::Done)
    }

    pub(super) fn remove_table(&mut self, id: TableId) {
        self.drop_chunks_of(id);
        self.drop_owned_objects(id);
        self.drop_jobs_of(id);
        self.forget_access(id.0);
        self.forget_bucket(id.0);
        // No setting is rejected when it is removed.
        _ = self.set_setting(filled_column_setting(id), None);
        if let Some(table) = self.tables.remove(&id) {
            self.names.remove(&name_of(&table));
            self.changed.insert(CatalogObjectKey::Table(id));
            self.drop_groups_if_unused(&table);
        }
    }

    pub(super) fn table_id(&self, namespace: &str, name: &str) -> Option<TableId> {
        self.names.get(&(self.scope, namespace.to_owned(), name.to_owned())).copied()
    }

    /// Marks the table's chunks as dropped. Their primaries tell all participants their decisions, then have the chunks
    /// removed from the catalog (R14).
    pub(super) fn drop_chunks_of(&mut self, table: TableId) {
        let first = ChunkCell { table, slot: Slot(0), start: TimeUs::NEG_INFINITY };
        let cells: Vec<ChunkCell> =
            self.cells.range(first..).map(|(cell, _)| *cell).take_while(|cell| cell.table == table).collect();
        for cell in cells {
            if let Some(chunk) = self.cells.remove(&cell).and_then(|id| self.chunks.remove(&id)) {
                self.put_chunk(Chunk { state: ChunkState::Dropping, ..Chunk::clone(&chunk) });
            }
        }
    }
}

pub(super) fn check_columns(columns: &[Column]) -> Result<(), Rejection> {
    if columns.is_empty() {
        return Err(Rejection::catalog(FEATURE_NOT_SUPPORTED, "a table without columns is not supported"));
    }
    if columns.len() > COLUMNS_MAX {
        return Err(Rejection::catalog(TOO_MANY_COLUMNS, format!("tables can have at most {COLUMNS_MAX} columns")));
    }
    let mut names = BTreeSet::new();
    for column in columns {
        let name = column.name.as_str();
        if name.is_empty() {
            return Err(Rejection::catalog(SYNTAX_ERROR, "zero-length delimited identifier"));
        }
        if SYSTEM_COLUMNS.contains(&name) {
            let message = format!("column name \"{name}\" conflicts with a system column name");
            return Err(Rejection::catalog(DUPLICATE_COLUMN, message));
        }
        if !names.insert(name) {
            return Err(Rejection::catalog(DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once")));
        }
    }
    Ok(())
}

/// The columns with ids from 1, in their order.
fn numbered(columns: Vec<Column>) -> Vec<Column> {
    (1..).zip(columns).map(|(id, column)| Column { id: ColumnId(id), ..column }).collect()
}
