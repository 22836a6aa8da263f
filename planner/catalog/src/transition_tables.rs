//! The rows that a statement has changed, under the names by which the function of an AFTER trigger reads them.

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{Field, Schema, SchemaRef};
use meridian_planner_base::error::SqlError;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;

/// The tables of one trigger; `None` if it has no REFERENCING.
pub type TransitionTables = Option<Arc<[TransitionTable]>>;

#[derive(Debug)]
pub struct TransitionTable {
    pub name: String,
    /// The table whose rows have changed.
    pub source: TableId,
    pub schema: SchemaRef,
    pub rows: Arc<[RecordBatch]>,
}

impl TransitionTable {
    /// `stored` has all stored columns of the table, also those that the transaction has dropped.
    pub fn try_new(name: &str, table: &Table, stored: &[RecordBatch]) -> Result<Self, SqlError> {
        let shown = table.schema.columns.iter().filter(|column| !column.is_hidden());
        // An old version may predate a NOT NULL.
        let fields: Vec<Field> = shown.map(|column| column.field().with_nullable(true)).collect();
        let width = fields.len();
        let schema = Arc::new(Schema::new(fields));

        let mut rows = Vec::with_capacity(stored.len());
        for batch in stored {
            let columns = batch.columns()[..width].to_vec();
            let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
            rows.push(RecordBatch::try_new_with_options(Arc::clone(&schema), columns, &options)?);
        }
        Ok(Self { name: name.to_owned(), source: table.id, schema, rows: rows.into() })
    }
}
