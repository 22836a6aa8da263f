//! Brings rows in memory to another version of their table's schema. Columns are found by their ids.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::compute::cast;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use meridian_proto::schema::{Column, TableSchema};

pub(super) struct SchemaConversion<'a> {
    target: &'a TableSchema,
    sources: Vec<Source>,
}

enum Source {
    Position(usize),
    /// The values of a new column. All batches share them, since no budget has room for a copy in each.
    Missing(ArrayRef),
}

impl<'a> SchemaConversion<'a> {
    /// A conversion for batches of up to `rows_max` rows.
    pub fn try_new(source: &TableSchema, target: &'a TableSchema, rows_max: usize) -> Result<Self, ArrowError> {
        let source_of = |column: &Column| match source.position_of(column.id) {
            Some(position) => Ok(Source::Position(position)),
            None => column.missing_values(rows_max).map(Source::Missing),
        };
        Ok(Self { target, sources: target.columns.iter().map(source_of).collect::<Result<_, _>>()? })
    }

    pub fn apply(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let (rows, mut fields, mut arrays) = (batch.num_rows(), Vec::new(), Vec::new());
        for (column, source) in self.target.columns.iter().zip(&self.sources) {
            let array = match source {
                Source::Position(position) => cast(batch.column(*position), &column.sql_type.arrow())?,
                Source::Missing(values) => values.slice(0, rows),
            };
            // Rows from before the column became NOT NULL may have NULLs in it.
            fields.push(column.sql_type.field(&column.name, !column.not_null || array.null_count() > 0));
            arrays.push(array);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options)
    }
}
