//! Collects rows into record batches.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{Schema, SchemaRef};
use meridian_proto::SqlType;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::sqlstate::INTERNAL_ERROR;

use super::options::CopyOptions;
use crate::builder::ColumnBuilder;
use crate::error::ValueError;
use crate::format::FormatSettings;

/// Most rows in a batch. Batches with long rows are limited by [`BATCH_BYTES_MAX`].
pub(super) const BATCH_ROWS_MAX: usize = 65_536;
/// Most bytes of data in a batch: 8192 rows of 512 bytes. Even with one row of [`ROW_BYTES_MAX`] more, this is far
/// below the limit of an array with `i32` offsets.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Longest row. A row is buffered until its end arrives, so a quote that is never closed takes up to twice this memory.
pub(super) const ROW_BYTES_MAX: usize = ROW_MIB_MAX << 20;
pub(super) const ROW_MIB_MAX: usize = 64;
/// Initial capacity of the first batch, in rows.
const FIRST_CAPACITY: usize = 1024;

/// Collects rows, column by column, into batches.
pub(super) struct CopyBatchBuilder {
    pub columns: Vec<CopyColumnBuilder>,
    pub format: FormatSettings,
    schema: SchemaRef,
    rows_max: usize,
    /// Rows and bytes in the unfinished batch.
    row_count: usize,
    byte_count: usize,
    /// Number of rows in all batches.
    total: u64,
    finished: VecDeque<RecordBatch>,
}

pub(super) struct CopyColumnBuilder {
    pub name: String,
    pub builder: ColumnBuilder,
    sql_type: SqlType,
    modifier: Option<TypeModifier>,
    pub force_null: bool,
    pub force_not_null: bool,
}

impl CopyBatchBuilder {
    pub(super) fn new(columns: &[(String, SqlType)], options: &CopyOptions, format: FormatSettings) -> Self {
        let fields: Vec<_> = columns.iter().map(|(name, sql_type)| sql_type.field(name, true)).collect();
        let column = |(name, sql_type): &(String, SqlType)| CopyColumnBuilder {
            name: name.clone(),
            builder: ColumnBuilder::new(sql_type, FIRST_CAPACITY),
            sql_type: sql_type.clone(),
            modifier: None,
            force_null: options.force_null.contains(name),
            force_not_null: options.force_not_null.contains(name),
        };
        Self {
            columns: columns.iter().map(column).collect(),
            format,
            schema: Arc::new(Schema::new(fields)),
            rows_max: BATCH_ROWS_MAX,
            row_count: 0,
            byte_count: 0,
            total: 0,
            finished: VecDeque::new(),
        }
    }

    pub(super) fn set_modifiers(&mut self, modifiers: &[Option<TypeModifier>]) {
        for (column, modifier) in self.columns.iter_mut().zip(modifiers) {
            column.modifier = *modifier;
            column.builder = ColumnBuilder::new(&column.sql_type, FIRST_CAPACITY).with_modifier(*modifier);
        }
    }

    pub(super) fn set_rows_max(&mut self, rows_max: usize) {
        self.rows_max = rows_max.max(1);
    }

    /// Size of the rows that were not taken yet.
    pub(super) fn held_bytes(&self) -> usize {
        self.byte_count + self.finished.iter().map(RecordBatch::get_array_memory_size).sum::<usize>()
    }

    pub(super) fn total(&self) -> u64 {
        self.total
    }

    /// Ends a row after all its columns were pushed. `bytes`: length of its data.
    #[inline]
    pub(super) fn finish_row(&mut self, bytes: usize) -> Result<(), ValueError> {
        self.row_count += 1;
        self.total += 1;
        self.byte_count += bytes;
        if self.row_count >= self.rows_max || self.byte_count >= BATCH_BYTES_MAX {
            return self.seal();
        }
        Ok(())
    }

    /// Turns the rows so far into a batch.
    fn seal(&mut self) -> Result<(), ValueError> {
        let capacity = self.row_count;
        let mut arrays = Vec::with_capacity(self.columns.len());
        for column in &mut self.columns {
            arrays.push(column.builder.finish());
            column.builder = ColumnBuilder::new(&column.sql_type, capacity).with_modifier(column.modifier);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(self.row_count));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), arrays, &options);
        // Builders and schema are made from the same types, so this fails only because of a bug.
        self.finished.push_back(batch.map_err(|error| ValueError::new(INTERNAL_ERROR, error.to_string()))?);
        self.row_count = 0;
        self.byte_count = 0;
        Ok(())
    }

    /// Returns the oldest full batch. If there is none, returns the rows so far, provided that there are at least
    /// `min_rows` and at least one.
    pub(super) fn take(&mut self, min_rows: usize) -> Result<Option<RecordBatch>, ValueError> {
        if self.finished.is_empty() && self.row_count >= min_rows.max(1) {
            self.seal()?;
        }
        Ok(self.finished.pop_front())
    }
}
