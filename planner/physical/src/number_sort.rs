//! A sort of many rows by numbers and times. DataFusion sorts each batch through a comparator for each column, and then
//! merges all batches. Here large blocks are sorted as plain integers, key by key, and few blocks are left to merge.
//! Few rows, and more rows than fit into memory, go to DataFusion's operator.

use std::fmt;
use std::sync::Arc;
use std::task::Poll;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::compute::{SortOptions, cast, concat_batches, take_record_batch};
use arrow::datatypes::{DataType, Float64Type};
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, internal_err};
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::LexOrdering;
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::streaming_merge::StreamingMergeBuilder;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties,
    ReplaceChildrenOptions,
};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::join::{ExecPlanRef, is_volatile};
use meridian_fragment::{SORT_MERGE, TreeWalk, is_series_time, operator_methods, plan_of};
use meridian_proto::rows::batch_bytes;

use crate::order_numbers::order_numbers;

/// Fewest rows that are sorted here. DataFusion sorts fewer in one or two batches, and has little to merge.
const ROWS_MIN: usize = 16 << 10;
/// Rows and bytes at which a block is sorted. Nothing interrupts that, and it takes some 30 ms.
const BLOCK_ROWS: usize = 512 << 10;
const BLOCK_BYTES: usize = 32 << 20;
/// Most bytes of a row. Copying wider rows into a block costs more than their keys save.
const ROW_BYTES_MAX: usize = 256;

/// A row's number of the key that is being sorted by, and its position in the block.
type SortEntry = (i64, u32);

/// Takes the place of a sort, under its name and its type.
#[derive(Debug)]
struct NumberSortExec {
    sort: ExecPlanRef,
    order: LexOrdering,
}

/// One partition of the sort.
struct SortPartition {
    sort: ExecPlanRef,
    order: LexOrdering,
    context: Arc<TaskContext>,
}

struct SortedBlock {
    rows: RecordBatch,
    /// The positions of the rows, in their order.
    positions: UInt32Array,
}

/// Must run after the rules that move sorts.
pub(crate) fn with_number_sorts(plan: ExecPlanRef) -> Result<ExecPlanRef> {
    let rewritten = plan.transform_up(|plan| match plan.downcast_ref::<SortExec>() {
        Some(sort) if sorts_all_by_numbers(sort) => {
            let order = sort.expr().clone();
            Ok(Transformed::yes(Arc::new(NumberSortExec { sort: plan, order }) as ExecPlanRef))
        }
        _ => Ok(Transformed::no(plan)),
    });
    rewritten.data()
}

/// False also for rows that have an order already, since DataFusion's operator may then have nothing to do.
fn sorts_all_by_numbers(sort: &SortExec) -> bool {
    let schema = sort.input().schema();
    let is_number = |key_type: DataType| is_series_time(&key_type) || key_type.is_floating();
    sort.fetch().is_none()
        && sort.input().output_ordering().is_none()
        && sort.expr().iter().all(|key| key.expr.data_type(&schema).is_ok_and(is_number) && !is_volatile(&key.expr))
}

impl DisplayAs for NumberSortExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sort.fmt_as(format, f)
    }
}

impl ExecutionPlan for NumberSortExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &str {
        self.sort.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.sort.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.sort.properties()
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        self.sort.children()
    }

    fn metrics(&self) -> Option<MetricsSet> {
        self.sort.metrics()
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let sort = Arc::clone(&self.sort).replace_children(children, options)?;
        Ok(Arc::new(Self { sort, order: self.order.clone() }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let [input] = self.sort.children()[..] else { return internal_err!("a sort has one input") };
        let input = input.execute(partition, Arc::clone(&context))?;
        let work = SortPartition { sort: Arc::clone(&self.sort), order: self.order.clone(), context };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::once(work.run(input)).try_flatten())))
    }
}

impl SortPartition {
    async fn run(self, mut input: SendableRecordBatchStream) -> Result<SendableRecordBatchStream> {
        let consumer = MemoryConsumer::new("blocks of a sort").with_can_spill(true);
        let memory = consumer.register(self.context.memory_pool());
        let mut blocks = Vec::new();
        let mut batches = Vec::new();
        let mut row_count = 0;
        let mut bytes = 0;
        let mut sorted_bytes = 0;

        while let Some(batch) = input.try_next().await? {
            row_count += batch.num_rows();
            bytes += batch_bytes(&batch);
            batches.push(batch);
            let is_wide = bytes > row_count.max(ROWS_MIN) * ROW_BYTES_MAX;
            if is_wide || memory.try_resize(sorted_bytes + self.estimate_peak_bytes(row_count, bytes)).is_err() {
                return self.leave_to_datafusion(blocks, batches, Some(input));
            }

            if row_count >= BLOCK_ROWS || bytes >= BLOCK_BYTES {
                blocks.push(self.sort_block(std::mem::take(&mut batches))?);
                sorted_bytes += bytes + row_count * size_of::<u32>();
                row_count = 0;
                bytes = 0;
                // The statement must see a cancel, and other statements share this thread.
                tokio::task::yield_now().await;
            }
        }

        if blocks.is_empty() && row_count < ROWS_MIN {
            return self.leave_to_datafusion(blocks, batches, None);
        }
        if row_count > 0 {
            blocks.push(self.sort_block(batches)?);
        }
        memory.resize(sorted_bytes + bytes + row_count * size_of::<u32>());

        // An operator above may keep the stream beyond its end, and need the memory itself.
        let release = stream::poll_fn(move |_| {
            memory.free();
            Poll::Ready(None)
        });
        let rows = self.merge(blocks)?.chain(release);
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.sort.schema(), rows)))
    }

    /// A block's rows are there twice while they are joined, and each key has its numbers.
    fn estimate_peak_bytes(&self, row_count: usize, bytes: usize) -> usize {
        2 * bytes + row_count * (size_of::<SortEntry>() + self.order.len() * size_of::<i64>())
    }

    fn sort_block(&self, batches: Vec<RecordBatch>) -> Result<SortedBlock> {
        let rows = concat_batches(&self.sort.schema(), &batches)?;
        drop(batches);

        let mut keys = Vec::new();
        for key in self.order.iter() {
            let values = key.expr.evaluate(&rows)?.into_array(rows.num_rows())?;
            keys.extend(to_rising_numbers(&values, key.options)?);
        }

        let mut entries: Vec<SortEntry> = (0..rows.num_rows() as u32).map(|position| (0, position)).collect();
        sort_entries(&mut entries, &keys);
        let positions = UInt32Array::from_iter_values(entries.iter().map(|(_, position)| *position));
        Ok(SortedBlock { rows, positions })
    }

    fn merge(&self, blocks: Vec<SortedBlock>) -> Result<SendableRecordBatchStream> {
        let batch_rows = self.context.session_config().batch_size();
        let mut streams: Vec<_> = blocks.into_iter().map(|block| block.into_stream(batch_rows)).collect();
        if streams.len() == 1 {
            return Ok(streams.remove(0));
        }

        StreamingMergeBuilder::new()
            .with_streams(streams)
            .with_schema(self.sort.schema())
            .with_expressions(&self.order)
            .with_metrics(BaselineMetrics::new(&ExecutionPlanMetricsSet::new(), 0))
            .with_batch_size(batch_rows)
            .with_reservation(MemoryConsumer::new(SORT_MERGE).register(self.context.memory_pool()))
            .build()
    }

    /// DataFusion's operator can spill. It counts the memory of each batch anew.
    fn leave_to_datafusion(
        &self,
        blocks: Vec<SortedBlock>,
        batches: Vec<RecordBatch>,
        unread: Option<SendableRecordBatchStream>,
    ) -> Result<SendableRecordBatchStream> {
        let batch_rows = self.context.session_config().batch_size();
        let sorted = stream::iter(blocks).flat_map(move |block| block.into_stream(batch_rows));
        let rows = sorted.chain(stream::iter(batches).map(Ok)).chain(stream::iter(unread).flatten());
        let rows = plan_of(Box::pin(RecordBatchStreamAdapter::new(self.sort.schema(), rows)))?;

        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep);
        Arc::clone(&self.sort).replace_children(vec![rows], options)?.execute(0, Arc::clone(&self.context))
    }
}

impl SortedBlock {
    fn into_stream(self, batch_rows: usize) -> SendableRecordBatchStream {
        let Self { rows, positions } = self;
        let schema = rows.schema();
        let batches = (0..positions.len()).step_by(batch_rows).map(move |start| -> Result<RecordBatch> {
            Ok(take_record_batch(&rows, &positions.slice(start, batch_rows.min(positions.len() - start)))?)
        });
        make_cooperative(Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(batches))))
    }
}

/// One or two columns of numbers that rise as the rows do in the key's order, and differ wherever the values differ.
fn to_rising_numbers(values: &ArrayRef, options: SortOptions) -> Result<Vec<Vec<i64>>> {
    let numbers = if values.data_type().is_floating() {
        cast(values, &DataType::Float64)?.as_primitive::<Float64Type>().unary(number_in_total_order)
    } else {
        order_numbers(values)?
    };

    let flip = if options.descending { -1 } else { 0 };
    if numbers.null_count() == 0 {
        return Ok(vec![numbers.values().iter().map(|number| number ^ flip).collect()]);
    }

    // A bigint leaves no number for NULL.
    let places = numbers.iter().map(|number| i64::from(number.is_some() == options.nulls_first));
    Ok(vec![places.collect(), numbers.iter().map(|number| number.map_or(0, |number| number ^ flip)).collect()])
}

/// The order of IEEE 754, which DataFusion's merge expects.
fn number_in_total_order(value: f64) -> i64 {
    let bits = value.to_bits() as i64;
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

/// Sorts by the first key, and each run of equal numbers by the further keys.
fn sort_entries(entries: &mut [SortEntry], keys: &[Vec<i64>]) {
    let Some((first, further)) = keys.split_first() else { return };
    for (number, position) in entries.iter_mut() {
        *number = first[*position as usize];
    }
    entries.sort_unstable_by_key(|(number, _)| *number);

    if further.is_empty() {
        return;
    }
    for tied in entries.chunk_by_mut(|one, other| one.0 == other.0).filter(|tied| tied.len() > 1) {
        sort_entries(tied, further);
    }
}

#[cfg(test)]
mod tests {
    use std::any::Any;

    use arrow::array::{Float64Array, Int64Array};
    use datafusion::execution::runtime_env::RuntimeEnvBuilder;
    use datafusion::physical_expr::PhysicalSortExpr;
    use datafusion::physical_plan::collect;
    use meridian_fragment::join::column;

    use super::*;

    const BATCH_ROWS: usize = 8192;
    const INTEGERS: [Option<i64>; 5] = [Some(i64::MAX), None, Some(0), Some(i64::MIN), Some(-1)];
    const FLOATS: [f64; 7] = [f64::NAN, 0.0, -1.5, f64::INFINITY, -0.0, f64::NEG_INFINITY, 2.5];

    /// A sort by all columns, so that rows which tie are equal.
    fn make_sort(batch_count: usize) -> ExecPlanRef {
        let make_batch = |number: usize| {
            let rows = number * BATCH_ROWS..(number + 1) * BATCH_ROWS;
            let integers: Int64Array = rows.clone().map(|row| INTEGERS[row % INTEGERS.len()]).collect();
            let floats = Float64Array::from_iter_values(rows.map(|row| FLOATS[row % FLOATS.len()]));
            RecordBatch::try_from_iter([("n", Arc::new(integers) as ArrayRef), ("x", Arc::new(floats))]).unwrap()
        };
        let batches: Vec<_> = (0..batch_count).map(make_batch).collect();
        let schema = batches[0].schema();

        let keys = [
            PhysicalSortExpr::new(column(&schema, 0), SortOptions { descending: true, nulls_first: false }),
            PhysicalSortExpr::new(column(&schema, 1), SortOptions::default()),
        ];
        let rows = plan_of(Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(batches).map(Ok)))).unwrap();
        Arc::new(SortExec::new(LexOrdering::new(keys).unwrap(), rows))
    }

    async fn run(plan: ExecPlanRef, pool_bytes: usize) -> RecordBatch {
        let runtime = RuntimeEnvBuilder::new().with_memory_limit(pool_bytes, 1.0).build_arc().unwrap();
        let schema = plan.schema();
        let batches = collect(plan, Arc::new(TaskContext::default().with_runtime(runtime))).await.unwrap();
        concat_batches(&schema, &batches).unwrap()
    }

    async fn check(batch_count: usize, pool_bytes: usize) {
        let sort = with_number_sorts(make_sort(batch_count)).unwrap();
        assert!((sort.as_ref() as &dyn Any).is::<NumberSortExec>());

        let is_equal = run(sort, pool_bytes).await == run(make_sort(batch_count), 1 << 30).await;
        assert!(is_equal, "{batch_count} batches in {pool_bytes} bytes");
    }

    #[tokio::test]
    async fn few_rows_one_block_and_two_blocks_get_the_order_of_datafusion() {
        for batch_count in [1, 3, BLOCK_ROWS / BATCH_ROWS + 1] {
            check(batch_count, 1 << 30).await;
        }
    }

    #[tokio::test]
    async fn rows_beyond_the_memory_are_left_to_datafusion() {
        // A whole block needs 64 bytes for each row, which are 32 MiB.
        check(BLOCK_ROWS / BATCH_ROWS, 30 << 20).await;
    }
}
