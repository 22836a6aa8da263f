//! Streams whose batches grow beyond the ordinary size, and return to it.

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take_record_batch};
use arrow::datatypes::SchemaRef;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use futures::stream::{self, BoxStream, Fuse};
use futures::{StreamExt, TryStreamExt};
use meridian_proto::rows::batch_bytes;

type BatchStream = BoxStream<'static, Result<RecordBatch>>;

/// Ratio between the rows of a batch and of the one before it. An early error or a LIMIT then wastes little work.
const GROWTH: usize = 4;
/// Most memory for one grown batch: about a million rows of a few numbers, with their overhead.
const BYTES_MAX: usize = 96 << 20;
/// Memory that the batch's reader needs for each row, to find the distinct ones in a hash table.
const ROW_OVERHEAD_BYTES: usize = 64;

struct BatchGrowth {
    input: Fuse<BatchStream>,
    schema: SchemaRef,
    /// Rows at which the next batch is complete. The first one waits for no others, since a cursor may need no more.
    rows_wanted: usize,
    rows_max: usize,
    memory: MemoryReservation,
    /// The error of the input, which follows the rows before it.
    failure: Option<DataFusionError>,
}

/// Joins ever more batches to one, up to `factor_max` ordinary ones. They stay smaller if memory is short.
pub(super) fn grow_batches(
    input: BatchStream,
    schema: SchemaRef,
    factor_max: usize,
    context: &TaskContext,
) -> BatchStream {
    let ordinary_rows = context.session_config().batch_size();
    let growth = BatchGrowth {
        input: input.fuse(),
        schema,
        rows_wanted: 1,
        rows_max: ordinary_rows * factor_max,
        memory: MemoryConsumer::new("arguments of a subquery").register(context.memory_pool()),
        failure: None,
    };
    let batches = stream::try_unfold(growth, |mut growth| async move {
        let batch = growth.next_batch().await?;
        Ok(batch.map(|batch| (batch, growth)))
    });
    batches.boxed()
}

/// Cuts grown batches into ordinary ones.
pub(super) fn split_batches(input: BatchStream, context: &TaskContext) -> BatchStream {
    let rows_max = context.session_config().batch_size();
    let split = move |batch: RecordBatch| {
        let starts = (0..batch.num_rows()).step_by(rows_max);
        stream::iter(starts.map(move |start| copy_rows(&batch, start, rows_max)))
    };
    input.map_ok(split).try_flatten().boxed()
}

impl BatchGrowth {
    async fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        self.memory.free();
        let mut held = Vec::new();
        let mut row_count = 0;
        while row_count < self.rows_wanted && self.failure.is_none() {
            match self.input.next().await {
                None => break,
                Some(Err(error)) => self.failure = Some(error),
                Some(Ok(batch)) => {
                    let has_room = self.reserve(&batch);
                    row_count += batch.num_rows();
                    held.push(batch);
                    if !has_room {
                        break;
                    }
                }
            }
        }
        if held.is_empty() {
            return self.failure.take().map_or(Ok(None), Err);
        }

        self.rows_wanted = self.rows_max.min(row_count.max(self.rows_wanted) * GROWTH);
        Ok(Some(concat_batches(&self.schema, &held)?))
    }

    /// Reserves memory for a batch and its copy. Returns whether there is room for further ones.
    fn reserve(&self, batch: &RecordBatch) -> bool {
        let bytes = 2 * batch_bytes(batch) + batch.num_rows() * ROW_OVERHEAD_BYTES;
        self.memory.try_grow(bytes).is_ok() && self.memory.size() < BYTES_MAX
    }
}

/// An operator that buffers rows would be charged the whole batch for each slice of it.
fn copy_rows(batch: &RecordBatch, start: usize, count_max: usize) -> Result<RecordBatch> {
    let count = count_max.min(batch.num_rows() - start);
    if count == batch.num_rows() {
        return Ok(batch.clone());
    }
    Ok(take_record_batch(batch, &UInt32Array::from_iter_values((start as u32..).take(count)))?)
}
