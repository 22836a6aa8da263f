//! Cuts the engine's encoded row groups into the vectors that a fragment reads.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, UInt32Array};
use arrow::buffer::BooleanBuffer;
use datafusion::common::{DataFusionError, Result};
use meridian_engine::scan::paced_batch_rows;
use meridian_engine::strategies::EncodedRows;
use meridian_fragment::{EncodedColumns, RowVector, SLICE_BYTES};
use meridian_proto::Rejection;

struct EncodedRowGroup(EncodedRows);

/// Vectors get shorter for long strings, and while a write waits for this thread.
pub(crate) fn vectors_of(rows: EncodedRows) -> impl Iterator<Item = RowVector> {
    let (count, rows_max) = (rows.row_count(), (SLICE_BYTES / rows.string_bytes().max(1)).max(1));
    let (source, mut start): (Arc<dyn EncodedColumns>, _) = (Arc::new(EncodedRowGroup(rows)), 0);
    std::iter::from_fn(move || {
        let rows = start..count.min(start + rows_max.min(paced_batch_rows()));
        start = rows.end;
        (!rows.is_empty()).then(|| RowVector::Encoded(Arc::clone(&source), rows))
    })
}

impl EncodedColumns for EncodedRowGroup {
    fn decode(&self, column: usize, rows: Range<usize>, picked: Option<&UInt32Array>) -> Result<ArrayRef> {
        self.0.decode(column, rows, picked).map_err(|error| DataFusionError::External(Box::new(Rejection::from(error))))
    }

    fn within(&self, column: usize, rows: Range<usize>, range: (i64, i64)) -> Option<BooleanBuffer> {
        self.0.within(column, rows, range)
    }

    fn value_range(&self, column: usize) -> Option<(i64, i64)> {
        self.0.value_range(column)
    }
}
