//! Run-end encoding of the strings in a result. Segments are sorted by series, so a tag repeats for thousands of rows.
//! Sending it once saves its copies through the socket, and the client's check of its UTF-8.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, RecordBatch, RunArray, StringArray};
use arrow::compute::concat;
use arrow::datatypes::{ArrowNativeType, Field, Int32Type, Schema};
use arrow::error::ArrowError;

/// Shortest average run that is encoded. Finding the end of a run takes some twenty comparisons.
const RUN_ROWS_MIN: usize = 64;

/// Encodes the text columns that have long runs and no NULL.
pub fn pack_runs(batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let packed = |column: &ArrayRef| column.as_string_opt().and_then(runs_of).unwrap_or_else(|| Arc::clone(column));
    with_columns(batch, batch.columns().iter().map(packed).collect())
}

/// Restores the batch that [`pack_runs`] was given.
pub(super) fn unpack_runs(batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let plain = |column: &ArrayRef| column.as_run_opt().map_or_else(|| Ok(Arc::clone(column)), strings_of);
    with_columns(batch, batch.columns().iter().map(plain).collect::<Result<_, _>>()?)
}

fn runs_of(texts: &StringArray) -> Option<ArrayRef> {
    if texts.len() < RUN_ROWS_MIN || texts.null_count() > 0 {
        return None;
    }
    let (mut values, mut ends, mut row) = (Vec::new(), Vec::new(), 0);
    while row < texts.len() {
        // The first run may be short, since the batch can begin anywhere in it.
        if ends.len() > 1 + row / RUN_ROWS_MIN {
            return None;
        }
        values.push(texts.value(row));
        row = end_of_run(texts, row);
        ends.push(i32::try_from(row).ok()?);
    }
    Some(Arc::new(RunArray::try_new(&Int32Array::from(ends), &StringArray::from(values)).ok()?))
}

fn end_of_run(texts: &StringArray, start: usize) -> usize {
    let (mut end, mut step) = (start + 1, texts.len() - start - 1);
    while step > 0 {
        if end + step <= texts.len() && are_equal(texts, end - 1..end + step) {
            end += step;
        } else {
            step /= 2;
        }
    }
    end
}

/// Strings of one width are equal if their bytes equal themselves, shifted by that width.
fn are_equal(texts: &StringArray, rows: Range<usize>) -> bool {
    let (offsets, width) = (&texts.value_offsets()[rows.start..=rows.end], texts.value_length(rows.start));
    let bytes = &texts.value_data()[offsets[0].as_usize()..offsets[rows.len()].as_usize()];
    texts.value(rows.start) == texts.value(rows.end - 1)
        && bytes[width.as_usize()..] == bytes[..bytes.len() - width.as_usize()]
        // Without an early exit, this loop is vectorized.
        && offsets.iter().zip(&offsets[1..]).fold(0, |bits, (start, end)| bits | ((end - start) ^ width)) == 0
}

fn strings_of(runs: &RunArray<Int32Type>) -> Result<ArrayRef, ArrowError> {
    let values = runs.values().as_string_opt::<i32>().filter(|values| values.null_count() == 0);
    let values = values.ok_or_else(|| ArrowError::IpcError("run-end encoded values must be strings".to_owned()))?;
    let (mut parts, mut start) = (Vec::new(), 0);
    for (value, end) in values.iter().flatten().zip(runs.run_ends().values()) {
        parts.push(StringArray::try_new_repeated(value, (end - start).as_usize())?);
        start = *end;
    }
    concat(&parts.iter().map(|part| part as &dyn Array).collect::<Vec<_>>())
}

fn with_columns(batch: &RecordBatch, columns: Vec<ArrayRef>) -> Result<RecordBatch, ArrowError> {
    let pairs = batch.schema_ref().fields().iter().zip(&columns);
    if pairs.clone().all(|(field, column)| field.data_type() == column.data_type()) {
        return Ok(batch.clone());
    }
    let fields: Vec<_> =
        pairs.map(|(field, column)| Field::clone(field).with_data_type(column.data_type().clone())).collect();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
}
