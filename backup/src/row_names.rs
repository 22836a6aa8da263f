//! The words that tell a user which rows a chunk has.

use std::collections::HashMap;

use meridian_cluster::CatalogView;
use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::database::Database;
use meridian_proto::object::SchemaObject;
use meridian_proto::wire::StaleChunk;
use meridian_proto::{SqlType, TableId, TimeUs};

use crate::runner::format_time;

/// The tables of a catalog, each with the name of its relation and its database.
pub(crate) struct RowNames<'a>(HashMap<TableId, (&'a Table, String)>);

impl<'a> RowNames<'a> {
    pub fn new<'d>(
        tables: impl Iterator<Item = &'a Table>,
        objects: impl Iterator<Item = &'a SchemaObject>,
        databases: impl Iterator<Item = &'d Database>,
    ) -> Self {
        let aggregates: HashMap<_, _> =
            objects.filter_map(|view| Some((view.continuous()?.materialization, view))).collect();
        let databases: HashMap<_, _> = databases.map(|database| (database.id, database.name.as_str())).collect();
        let named = tables.map(|table| {
            let relation = match aggregates.get(&table.id) {
                Some(view) => format!("continuous aggregate \"{}.{}\"", view.namespace, view.name),
                None => format!("table \"{}.{}\"", table.namespace, table.name),
            };
            let database = databases.get(&table.database).copied().unwrap_or_default();
            (table.id, (table, format!("{relation} in database \"{database}\"")))
        });
        Self(named.collect())
    }

    pub fn of_view(view: &'a CatalogView) -> Self {
        Self::new(
            view.tables().map(AsRef::as_ref),
            view.objects().map(AsRef::as_ref),
            view.databases().map(AsRef::as_ref),
        )
    }

    /// The table and the times of a chunk.
    pub fn describe(&self, chunk: &Chunk) -> String {
        match self.0.get(&chunk.table) {
            Some((table, relation)) => format!("the rows of {relation}{}", bounds(table, chunk).unwrap_or_default()),
            None => format!("the rows of chunk {}", chunk.id),
        }
    }

    /// Says what a backup or a step lacks of a chunk (R80).
    pub fn describe_stale(&self, chunk: &Chunk, stale: &StaleChunk) -> String {
        let rows = self.describe(chunk);
        if stale.is_in_doubt {
            format!("{rows} may lack a transaction whose commit record was on a lost data node")
        } else if stale.time == 0 {
            format!("{rows} are missing, since their data node was lost")
        } else {
            format!("{rows} lack the commits after {}, since their data node was lost", format_time(TimeUs(stale.time)))
        }
    }
}

/// `None` for a plain table, whose one chunk has all rows.
fn bounds(table: &Table, chunk: &Chunk) -> Option<String> {
    let time = table.schema.column(table.hypertable()?.time_column)?;
    let tell = |at: TimeUs| match time.sql_type {
        SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => at.0.to_string(),
        _ if at.is_finite() => format!("'{}'", format_time(at)),
        _ => format!("'{}infinity'", if at.0 < 0 { "-" } else { "" }),
    };
    let slot = match table.slot_count_at(chunk.range.start) {
        0 | 1 => String::new(),
        slots => format!(", in slot {} of {slots}", chunk.slot.0),
    };
    Some(format!(" with {0} >= {1} and {0} < {2}{slot}", time.name, tell(chunk.range.start), tell(chunk.range.end)))
}
