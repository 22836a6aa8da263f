//! The memory that windows reserve, also for results that may be as large as their partition.

use std::ops::Range;

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::concat;
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_plan::WindowExpr;

use crate::frames::aggregate_of;

/// Memory that a window holds without a reservation, so that small partitions pass beside a sort that fills the pool.
pub(crate) const UNRESERVED_BYTES: usize = 4 << 20;

/// Rows whose results a growing aggregate computes between two reservations. Each result may hold the whole partition.
pub(crate) const GROWING_ROWS: usize = 32;

/// Rows for which a shard computes moving frames in one step. Each takes about a quarter of a microsecond.
pub(crate) const FRAME_ROWS: usize = 1024;

pub(crate) fn reserve(memory: &MemoryReservation, bytes: usize) -> Result<()> {
    memory.try_resize(bytes.saturating_sub(UNRESERVED_BYTES))
}

/// Lets DataFusion compute a function for one partition after the other. `reserve_more` gets the estimated bytes of all
/// results up to those that come next.
pub(crate) fn compute_each(
    function: &dyn WindowExpr,
    rows: &RecordBatch,
    partitions: &[Range<usize>],
    reserve_more: &dyn Fn(usize) -> Result<()>,
) -> Result<ArrayRef> {
    let mut parts = Vec::with_capacity(partitions.len());
    let mut result_bytes: usize = 0;
    for range in partitions {
        let partition = rows.slice(range.start, range.len());
        if let Some(more) = growing_result_bytes(function, &partition) {
            result_bytes = result_bytes.saturating_add(more);
            reserve_more(result_bytes)?;
        }
        parts.push(function.evaluate(&partition)?);
    }
    Ok(concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<_>>())?)
}

/// The aggregate of a window function whose result may be as large as its partition, such as a list of all values.
pub(crate) fn growing_aggregate(function: &dyn WindowExpr) -> Option<&AggregateFunctionExpr> {
    let frame = function.get_window_frame();
    let is_unbounded = frame.start_bound.is_unbounded() || frame.end_bound.is_unbounded();
    aggregate_of(function).filter(|aggregate| is_unbounded && has_any_size(aggregate.field().data_type()))
}

pub(crate) fn has_any_size(data_type: &DataType) -> bool {
    data_type.primitive_width().is_none() && *data_type != DataType::Boolean
}

/// Estimated bytes of the results of a growing aggregate, from its value over the whole partition. DataFusion makes
/// all of them in one step, which nothing could stop. An error is left to that step, which also knows the FILTER.
fn growing_result_bytes(function: &dyn WindowExpr, partition: &RecordBatch) -> Option<usize> {
    if partition.num_rows() <= GROWING_ROWS {
        return None;
    }

    let aggregate = growing_aggregate(function)?;
    let mut accumulator = aggregate.create_accumulator().ok()?;
    accumulator.update_batch(&function.evaluate_args(partition).ok()?).ok()?;
    let bytes = accumulator.evaluate().ok()?.to_array().ok()?.to_data().get_slice_memory_size().ok()?;
    Some(bytes.saturating_mul(partition.num_rows()))
}
