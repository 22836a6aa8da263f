//! `add_dimension` and `set_number_partitions`. The slots of existing chunks cannot change, so only an empty
//! hypertable gets other ones.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int32Array, RecordBatch, StringArray};
use meridian_proto::catalog::{Hypertable, Table};
use meridian_proto::command::{ChangeDimensions, Command, DimensionChange};
use tokio_util::sync::CancellationToken;

use super::Session;
use super::columns::schema_of;
use super::transaction::Moment;
use super::workspace::path;
use crate::error::SqlError;
use crate::outcome::{Outcome, record_field};
use crate::sql::statement::SpaceCall;
use crate::stream::ready;

impl Session {
    pub(super) async fn change_space(
        &mut self,
        call: &SpaceCall,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write(call.function)?;
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let table = catalog.target(&call.table)?;
        catalog.check_table_owner(&table)?;
        let Some(hypertable) = table.hypertable() else {
            return Err(SqlError::new("TS001", format!("table \"{}\" is not a hypertable", table.name)));
        };
        if let Some(column) = call.added.as_ref().filter(|column| is_dimension(&table, hypertable, column)) {
            let message = format!("column \"{column}\" is already a dimension");
            if !call.if_not_exists {
                return Err(SqlError::new("TS160", message));
            }
            self.notice("NOTICE", "TS160", format!("{message}, skipping"));
            return answer(call, &table, hypertable, false);
        }
        let (namespace, name) = (table.namespace.clone(), table.name.clone());
        let change = DimensionChange::Space(changed_space(call, &table, hypertable)?);
        let change = ChangeDimensions { namespace, table: name, change, sealed: vec![] };
        let not_empty = || {
            let message = format!("hypertable \"{}\" has tuples or empty chunks", table.name);
            SqlError::unsupported(message).with_detail(
                "It is not possible to change the hash dimensions of a hypertable that has rows. Please truncate the \
                 table.",
            )
        };
        if self.has_rows(&table, &moment, cancel).await? {
            if call.added.is_some() {
                return Err(not_empty());
            }
            let message = format!(
                "hypertable \"{}\" keeps its partitions, which move between data nodes as they are",
                table.name
            );
            self.notice("NOTICE", "00000", message);
            return answer(call, &table, hypertable, false);
        }
        if let Some(open) = self.transaction.as_mut().filter(|open| !open.overlay.created.contains(&table.id)) {
            open.push(&catalog.view, Command::ChangeDimensions(change));
        } else {
            let command = |stored: &Table, sealed| {
                Command::ChangeDimensions(ChangeDimensions {
                    namespace: stored.namespace.clone(),
                    table: stored.name.clone(),
                    sealed,
                    ..change.clone()
                })
            };
            self.propose_sealed(&table, command, not_empty, moment.version, cancel).await?;
        }
        answer(call, &table, hypertable, true)
    }

    /// Whether a table has a row that the statement sees.
    pub(super) async fn has_rows(
        &mut self,
        table: &Table,
        moment: &Moment,
        cancel: &CancellationToken,
    ) -> Result<bool, SqlError> {
        if moment.view.chunks_of(table.id).next().is_none() {
            return Ok(false);
        }
        Ok(self.rows_of(&format!("SELECT 1 FROM {} LIMIT 1", path(table)), cancel).await?.num_rows() > 0)
    }
}

fn column_name(table: &Table, column: meridian_proto::ColumnId) -> String {
    table.schema.column(column).map(|column| column.name.clone()).unwrap_or_default()
}

fn is_dimension(table: &Table, hypertable: &Hypertable, name: &str) -> bool {
    let column = table.schema.columns.iter().find(|column| column.name == name).map(|column| column.id);
    column.is_some_and(|id| id == hypertable.time_column || hypertable.space.iter().any(|space| space.column == id))
}

/// All hash dimensions after the call.
fn changed_space(
    call: &SpaceCall,
    table: &Table,
    hypertable: &Hypertable,
) -> Result<Vec<(String, Option<u32>)>, SqlError> {
    let mut space: Vec<(String, Option<u32>)> =
        hypertable.space.iter().map(|space| (column_name(table, space.column), Some(space.cells))).collect();
    if let Some(column) = &call.added {
        if table.schema.position(column).is_none() {
            return Err(SqlError::new("42703", format!("column \"{column}\" does not exist")));
        }
        space.push((column.clone(), Some(call.partitions)));
        return Ok(space);
    }
    if call.dimension.is_none() && space.len() > 1 {
        let message = format!("hypertable \"{}\" has multiple space dimensions", table.name);
        return Err(SqlError::new("22023", message).with_hint("An explicit dimension name must be specified."));
    }
    let is_it = |(name, _): &&mut (String, _)| call.dimension.as_ref().is_none_or(|dimension| dimension == name);
    match space.iter_mut().find(is_it) {
        Some((_, cells)) => *cells = Some(call.partitions),
        None => {
            let message = format!("hypertable \"{}\" does not have a matching dimension", table.name);
            return Err(SqlError::new("TS002", message));
        }
    }
    Ok(space)
}

/// The row that TimescaleDB's function returns. A dimension's id is its number within the table.
fn answer(call: &SpaceCall, table: &Table, hypertable: &Hypertable, created: bool) -> Result<Outcome, SqlError> {
    let columns = call.columns();
    let schema = Arc::new(schema_of(&columns));
    let text = |text: &str| -> ArrayRef { Arc::new(StringArray::from(vec![text])) };
    let Some(column) = &call.added else {
        let batch = RecordBatch::try_new(Arc::clone(&schema), vec![text("")])?;
        return Ok(Outcome::Rows { columns, schema, rows: ready(batch), tag: "SELECT" });
    };
    let place = hypertable.space.iter().position(|space| column_name(table, space.column) == *column);
    let id = 2 + place.unwrap_or(hypertable.space.len()) as i32;
    let arrays: Vec<ArrayRef> = if call.as_table {
        let id: ArrayRef = Arc::new(Int32Array::from(vec![id]));
        let created: ArrayRef = Arc::new(BooleanArray::from(vec![created]));
        if call.generalized {
            vec![id, created]
        } else {
            vec![id, text(&table.namespace), text(&table.name), text(column), created]
        }
    } else {
        let flag = if created { "t" } else { "f" };
        let names = [&table.namespace, &table.name, column].map(|name| record_field(name)).join(",");
        vec![text(&if call.generalized { format!("({id},{flag})") } else { format!("({id},{names},{flag})") })]
    };
    let batch = RecordBatch::try_new(Arc::clone(&schema), arrays)?;
    Ok(Outcome::Rows { columns, schema, rows: ready(batch), tag: "SELECT" })
}
