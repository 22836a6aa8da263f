//! Columns without a value, which make up most of a wide and sparse table. Those of one batch and type share one array,
//! and are never copied row by row.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use arrow::compute::{concat, interleave, take};
use arrow::datatypes::{DataType, SchemaRef};
use arrow::error::ArrowError;

/// The arrays of NULLs for one batch.
pub struct NullColumns {
    rows: usize,
    arrays: Vec<ArrayRef>,
}

impl NullColumns {
    pub fn new(rows: usize) -> Self {
        Self { rows, arrays: Vec::new() }
    }

    pub fn of_type(&mut self, data_type: &DataType) -> ArrayRef {
        if let Some(known) = self.arrays.iter().find(|known| known.data_type() == data_type) {
            return Arc::clone(known);
        }

        let array = new_null_array(data_type, self.rows);
        self.arrays.push(Arc::clone(&array));
        array
    }

    /// A column of the batch that `copy` makes from the rows of `sources`, unless these have no value.
    pub fn combine(
        &mut self,
        sources: &[&dyn Array],
        copy: impl FnOnce(&[&dyn Array]) -> Result<ArrayRef, ArrowError>,
    ) -> Result<ArrayRef, ArrowError> {
        match sources.first() {
            Some(first) if sources.iter().all(|source| is_all_null(*source)) => Ok(self.of_type(first.data_type())),
            _ => copy(sources),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.arrays.iter().map(|array| array.get_array_memory_size()).sum()
    }
}

pub fn is_all_null(array: &dyn Array) -> bool {
    array.null_count() == array.len()
}

/// The rows of at least one batch, one after another, and their memory.
pub fn concat_rows(batches: &[&RecordBatch]) -> Result<(RecordBatch, usize), ArrowError> {
    let mut nulls = NullColumns::new(batches.iter().map(|batch| batch.num_rows()).sum());
    let mut bytes = 0;
    let batch = combine_batches(batches[0].schema_ref(), batches, &mut nulls, |sources| {
        concat(sources).inspect(|column| bytes += column.get_array_memory_size())
    })?;
    Ok((batch, bytes + nulls.memory_bytes() + size_of_val(batches[0].columns())))
}

/// The rows (number of the batch, row within it) as one batch.
pub fn interleave_rows(
    schema: &SchemaRef,
    batches: &[&RecordBatch],
    rows: &[(usize, usize)],
) -> Result<RecordBatch, ArrowError> {
    combine_batches(schema, batches, &mut NullColumns::new(rows.len()), |sources| interleave(sources, rows))
}

/// The rows with these numbers.
pub fn take_rows(batch: &RecordBatch, rows: &UInt32Array) -> Result<RecordBatch, ArrowError> {
    let mut nulls = NullColumns::new(rows.len());
    combine_batches(batch.schema_ref(), &[batch], &mut nulls, |sources| take(sources[0], rows, None))
}

fn combine_batches(
    schema: &SchemaRef,
    batches: &[&RecordBatch],
    nulls: &mut NullColumns,
    mut copy: impl FnMut(&[&dyn Array]) -> Result<ArrayRef, ArrowError>,
) -> Result<RecordBatch, ArrowError> {
    let mut columns = Vec::with_capacity(schema.fields().len());
    let mut sources: Vec<&dyn Array> = Vec::with_capacity(batches.len());
    for position in 0..schema.fields().len() {
        sources.clear();
        sources.extend(batches.iter().map(|batch| batch.column(position).as_ref()));
        columns.push(nulls.combine(&sources, &mut copy)?);
    }

    let options = RecordBatchOptions::new().with_row_count(Some(nulls.rows));
    RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, StringArray};
    use arrow::compute::concat_batches;

    use super::*;

    fn batch(rows: usize, number: Option<i64>) -> RecordBatch {
        let columns: [ArrayRef; 4] = [
            Arc::new(Int64Array::new_null(rows)),
            Arc::new(Int64Array::from(vec![number; rows])),
            Arc::new(StringArray::new_null(rows)),
            Arc::new(Int64Array::new_null(rows)),
        ];
        RecordBatch::try_from_iter_with_nullable(columns.map(|column| ("column", column, true))).unwrap()
    }

    #[test]
    fn empty_columns_of_one_type_share_an_array() {
        let batches = [&batch(300, None), &batch(0, None), &batch(200, Some(7))];
        let (together, bytes) = concat_rows(&batches).unwrap();
        assert_eq!(together, concat_batches(&together.schema(), batches).unwrap());
        assert!(Arc::ptr_eq(together.column(0), together.column(3)));
        assert!(bytes < together.get_array_memory_size() - 4000, "{bytes}");

        let picked = interleave_rows(together.schema_ref(), &batches, &[(0, 5), (2, 0)]).unwrap();
        assert_eq!(picked, together.slice(299, 2));
        assert_eq!(take_rows(&together, &UInt32Array::from(vec![0, 499])).unwrap(), picked);
    }
}
