//! Picks the columns to decode of a batch in which most have no value. Such columns of one type share an array, so that
//! a row of a wide table costs little more than its values.

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, SchemaRef};
use arrow::error::ArrowError;
use arrow::ipc;

/// Fewest columns of a batch whose empty ones are shared. A narrower one saves too little for the search.
const COLUMNS_MIN: usize = 16;
/// At most 1 / this part of the columns is picked, since Arrow compares each column with each picked one.
const PICKED_PART: usize = 4;

/// The columns that have a value, and the first empty column of each type.
pub(super) struct PickedColumns {
    pub positions: Vec<usize>,
    /// For each column of the batch, the index of its array among the picked ones.
    sources: Vec<usize>,
}

impl PickedColumns {
    /// `None` if it is as cheap to decode all columns.
    pub fn of(batch: ipc::RecordBatch<'_>, schema: &SchemaRef) -> Option<Self> {
        let fields = schema.fields();
        let nodes = batch.nodes()?;
        // Nested columns have further nodes.
        if fields.len() < COLUMNS_MIN || nodes.len() != fields.len() {
            return None;
        }

        let mut positions = Vec::new();
        let mut sources = Vec::with_capacity(fields.len());
        let mut empty_by_type: Vec<(&DataType, usize)> = Vec::new();
        for (position, (field, node)) in fields.iter().zip(nodes).enumerate() {
            if node.length() == batch.length() && node.null_count() == batch.length() {
                if let Some((_, source)) = empty_by_type.iter().find(|(known, _)| *known == field.data_type()) {
                    sources.push(*source);
                    continue;
                }
                empty_by_type.push((field.data_type(), positions.len()));
            }

            sources.push(positions.len());
            positions.push(position);
            if positions.len() * PICKED_PART > fields.len() {
                return None;
            }
        }
        Some(Self { positions, sources })
    }

    /// The batch with all columns, from that of the picked ones.
    pub fn complete(&self, picked: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, ArrowError> {
        let columns = self.sources.iter().map(|source| Arc::clone(picked.column(*source))).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(picked.num_rows()));
        RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)
    }
}
