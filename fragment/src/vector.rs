//! The rows that a leaf passes to its plan at once, decoded or not.
//!
//! A decoded column may have a *compact form*: `Int64` for decimals, or a dictionary without NULL keys for strings.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{take, take_record_batch};
use arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, Int64Type, SchemaRef, UInt32Type, i256};
use datafusion::common::Result;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::TryStreamExt;
use futures::stream::{self, BoxStream};

/// Approximate size of the strings and bytes in one batch between a leaf and the plan above it.
pub const SLICE_BYTES: usize = 512 << 10;

pub type VectorStream = BoxStream<'static, Result<RowVector>>;

pub enum RowVector {
    Decoded(RecordBatch),
    /// Some rows, and at least one, of a row group.
    Encoded(Arc<dyn EncodedColumns>, Range<usize>),
}

/// The columns of a leaf within one row group.
pub trait EncodedColumns: Send + Sync {
    /// Some rows of a column, perhaps in its compact form. `picked` has ascending positions among `rows`.
    fn decode(&self, column: usize, rows: Range<usize>, picked: Option<&UInt32Array>) -> Result<ArrayRef>;

    /// The rows whose integer or decimal lies in a range with both ends; `None` if they must be decoded for that.
    fn within(&self, column: usize, rows: Range<usize>, range: (i64, i64)) -> Option<BooleanBuffer>;

    /// A range with all values of a column of integers or decimals; `None` if one may be NULL.
    fn value_range(&self, column: usize) -> Option<(i64, i64)>;
}

/// The vectors as batches, for an operator that needs all their columns.
#[must_use]
pub fn decode_vectors(vectors: VectorStream, schema: SchemaRef) -> SendableRecordBatchStream {
    let fields = Arc::clone(&schema);
    let decode = move |vector| match vector {
        RowVector::Decoded(batch) => Ok(batch),
        RowVector::Encoded(source, rows) => {
            let column = |at| expand(source.decode(at, rows.clone(), None)?, fields.field(at).data_type());
            batch_of(&fields, (0..fields.fields().len()).map(column).collect::<Result<_>>()?, rows.len())
        }
    };
    let batches = vectors.and_then(move |vector| std::future::ready(decode(vector)));
    Box::pin(RecordBatchStreamAdapter::new(
        schema,
        batches.map_ok(|batch| stream::iter(split_long_rows(batch))).try_flatten(),
    ))
}

/// A column of this type, from its compact form.
pub(crate) fn expand(column: ArrayRef, data_type: &DataType) -> Result<ArrayRef> {
    Ok(match (column.data_type(), data_type) {
        (DataType::Int64, DataType::Decimal128(..)) => Arc::new(
            column.as_primitive::<Int64Type>().unary::<_, Decimal128Type>(i128::from).with_data_type(data_type.clone()),
        ),
        (DataType::Int64, DataType::Decimal256(..)) => Arc::new(
            column.as_primitive::<Int64Type>().unary::<_, Decimal256Type>(i256::from).with_data_type(data_type.clone()),
        ),
        (DataType::Dictionary(..), DataType::Utf8) => {
            let dictionary = column.as_dictionary::<UInt32Type>();
            take(dictionary.values(), dictionary.keys(), None)?
        }
        _ => column,
    })
}

pub(crate) fn batch_of(schema: &SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

/// The batch in parts of about [`SLICE_BYTES`]. They are copies: an operator counts the whole buffer of a slice.
pub fn split_long_rows(batch: RecordBatch) -> impl Iterator<Item = Result<RecordBatch>> {
    let (rows, slice_rows) = (batch.num_rows(), rows_per_slice(&batch));
    (0..rows).step_by(slice_rows).map(move |first| {
        if slice_rows >= rows {
            return Ok(batch.clone());
        }
        let wanted = UInt32Array::from_iter_values(first as u32..(first + slice_rows).min(rows) as u32);
        Ok(take_record_batch(&batch, &wanted)?)
    })
}

fn rows_per_slice(batch: &RecordBatch) -> usize {
    let bytes = |column: &ArrayRef| match column.data_type() {
        DataType::Utf8 => span(column.as_string::<i32>().value_offsets()),
        DataType::Binary => span(column.as_binary::<i32>().value_offsets()),
        _ => 0,
    };
    let rows = batch.num_rows().max(1);
    let bytes: usize = batch.columns().iter().map(bytes).sum();
    if bytes <= SLICE_BYTES { rows } else { (rows * SLICE_BYTES / bytes).max(1) }
}

fn span(offsets: &[i32]) -> usize {
    offsets.last().zip(offsets.first()).map_or(0, |(last, first)| (last - first) as usize)
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, StringArray};

    use super::*;

    #[test]
    fn only_batches_of_long_strings_are_split() {
        let batch = |text: &str| {
            let texts: ArrayRef = Arc::new(StringArray::from(vec![text; 8]));
            let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..8));
            RecordBatch::try_from_iter([("t", texts), ("n", numbers)]).unwrap()
        };
        assert_eq!(rows_per_slice(&batch("short")), 8);
        assert_eq!(rows_per_slice(&batch(&"x".repeat(SLICE_BYTES / 2))), 2);
        assert_eq!(rows_per_slice(&batch(&"x".repeat(SLICE_BYTES * 2))), 1);
        // For a slice, only its own bytes count.
        assert_eq!(rows_per_slice(&batch(&"x".repeat(SLICE_BYTES / 2)).slice(3, 2)), 2);
    }
}
