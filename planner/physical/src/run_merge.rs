//! A merge of sorted partitions whose rows come in long runs, as those of a series do from chunk after chunk.
//! DataFusion compares and copies each row by itself. Here the end of a run is searched, and its rows are copied at
//! once. Rows that turn out to alternate go to DataFusion's merge. Equal rows come in the order of their partitions.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, make_comparator};
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, internal_err};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::LexOrdering;
use datafusion::physical_plan::common::spawn_buffered;
use datafusion::physical_plan::metrics::{BaselineMetrics, Count, ExecutionPlanMetricsSet, MetricBuilder, MetricsSet};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::sorts::streaming_merge::StreamingMergeBuilder;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties, ReplaceChildrenOptions,
};
use futures::future::try_join_all;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::join::{ExecPlanRef, is_volatile};
use meridian_fragment::{TreeWalk, is_series_time, operator_methods};
use meridian_proto::rows::batch_bytes;

/// Rows that DataFusion merges in the time that one run takes here.
const ROWS_PER_RUN: usize = 32;
/// Rows by which short runs may fall behind that cost, after long ones. A few short series then end nothing.
const CREDIT_ROWS_MAX: usize = 256 * ROWS_PER_RUN;
/// The same before any long run. It is small, since a short query whose rows alternate pays for each attempt.
const FIRST_CREDIT_ROWS: usize = 32 * ROWS_PER_RUN;
/// Name of the metric that counts the rows which were not left to DataFusion.
const ROWS_IN_RUNS: &str = "rows_in_runs";

/// Takes the place of a merge, under its name and its type.
#[derive(Debug)]
struct RunMergeExec {
    merge: ExecPlanRef,
    order: LexOrdering,
    metrics: ExecutionPlanMetricsSet,
}

struct RunMerge {
    schema: SchemaRef,
    order: LexOrdering,
    batch_rows: usize,
    /// The partitions that have rows left, in the order of their next rows. Only the first may lack its next batch.
    cursors: VecDeque<PartitionCursor>,
    credit_rows: usize,
    rows_in_runs: Count,
    memory: MemoryReservation,
}

struct PartitionCursor {
    partition: usize,
    input: SendableRecordBatchStream,
    batch: RecordBatch,
    keys: Vec<ArrayRef>,
    /// The first row of the batch that is not merged yet.
    row: usize,
}

/// Must run after the rules that move merges.
pub(crate) fn with_run_merges(plan: ExecPlanRef) -> Result<ExecPlanRef> {
    let rewritten = plan.transform_up(|plan| match plan.downcast_ref::<SortPreservingMergeExec>() {
        Some(merge) if can_merge_runs(merge)? => {
            let order = merge.expr().clone();
            Ok(Transformed::yes(
                Arc::new(RunMergeExec { merge: plan, order, metrics: ExecutionPlanMetricsSet::new() }) as ExecPlanRef
            ))
        }
        _ => Ok(Transformed::no(plan)),
    });
    rewritten.data()
}

/// The rows that a merge has taken in whole runs; `None` for any other operator.
pub(crate) fn count_rows_in_runs(plan: &dyn ExecutionPlan) -> Option<usize> {
    Some(plan.metrics()?.sum_by_name(ROWS_IN_RUNS)?.as_usize())
}

fn can_merge_runs(merge: &SortPreservingMergeExec) -> Result<bool> {
    if merge.fetch().is_some() || merge.input().output_partitioning().partition_count() < 2 {
        return Ok(false);
    }

    let schema = merge.schema();
    for key in merge.expr() {
        let key_type = key.expr.data_type(&schema)?;
        let is_plain = is_series_time(&key_type)
            || matches!(key_type, DataType::Utf8 | DataType::Binary | DataType::FixedSizeBinary(_));
        if !is_plain || is_volatile(&key.expr) {
            return Ok(false);
        }
    }

    // An exchange holds the rows of all other partitions while a long run of one is taken.
    Ok(!merge.input().exists(|node| Ok(node.is::<RepartitionExec>()))?)
}

impl DisplayAs for RunMergeExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.merge.fmt_as(format, f)
    }
}

impl ExecutionPlan for RunMergeExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &str {
        self.merge.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.merge.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.merge.properties()
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        self.merge.children()
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let merge = Arc::clone(&self.merge).replace_children(children, options)?;
        Ok(Arc::new(Self { merge, order: self.order.clone(), metrics: ExecutionPlanMetricsSet::new() }))
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let [input] = self.merge.children()[..] else { return internal_err!("a merge has one input") };
        let mut partitions = Vec::new();
        for partition in 0..input.output_partitioning().partition_count() {
            partitions.push(spawn_buffered(input.execute(partition, Arc::clone(&context))?, 1));
        }

        let merge = RunMerge {
            schema: self.schema(),
            order: self.order.clone(),
            batch_rows: context.session_config().batch_size(),
            cursors: VecDeque::new(),
            credit_rows: FIRST_CREDIT_ROWS,
            rows_in_runs: MetricBuilder::new(&self.metrics).global_counter(ROWS_IN_RUNS),
            memory: MemoryConsumer::new("merge of runs").register(context.memory_pool()),
        };
        let rows = stream::once(merge.start(partitions)).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

impl RunMerge {
    async fn start(
        mut self,
        partitions: Vec<SendableRecordBatchStream>,
    ) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        // The first batches say nothing about the rows behind them: a sorted scan sends its first row at once.
        let mut first_batches = Vec::new();
        for (partition, input) in partitions.into_iter().enumerate() {
            first_batches.push(PartitionCursor::read(partition, input, &self.order));
        }
        let cursors: Vec<_> = try_join_all(first_batches).await?.into_iter().flatten().collect();

        for cursor in cursors {
            self.memory.try_grow(batch_bytes(&cursor.batch))?;
            self.insert(cursor)?;
        }

        let parts = stream::try_unfold(Some(self), |merge| async move {
            let Some(mut merge) = merge else { return Ok(None) };
            merge.refill().await?;
            if merge.credit_rows == 0 || merge.cursors.len() < 2 {
                return merge.leave_to_datafusion().map(|rest| Some((rest, None)));
            }

            let batch = merge.take_runs();
            Ok(Some((stream::iter([batch]).boxed(), Some(merge))))
        });
        Ok(parts.try_flatten().boxed())
    }

    /// Reads the next batch of a partition whose last one is used up.
    async fn refill(&mut self) -> Result<()> {
        let Some(used) = self.cursors.pop_front_if(|cursor| cursor.is_used_up()) else { return Ok(()) };
        self.memory.shrink(batch_bytes(&used.batch));

        if let Some(cursor) = PartitionCursor::read(used.partition, used.input, &self.order).await? {
            self.memory.try_grow(batch_bytes(&cursor.batch))?;
            self.insert(cursor)?;
        }
        Ok(())
    }

    /// Takes runs until they fill a batch, or until a partition must be read.
    fn take_runs(&mut self) -> Result<RecordBatch> {
        let mut runs = Vec::new();
        let mut row_count = 0;
        while row_count < self.batch_rows && self.credit_rows > 0 {
            let mut first = self.cursors.pop_front().expect("two partitions are left");
            let run_rows = first.count_rows_up_to(&self.cursors[0], &self.order)?.min(self.batch_rows - row_count);
            runs.push(first.batch.slice(first.row, run_rows));
            first.row += run_rows;
            row_count += run_rows;
            self.credit_rows = (self.credit_rows + run_rows).saturating_sub(ROWS_PER_RUN).min(CREDIT_ROWS_MAX);

            if first.is_used_up() {
                self.cursors.push_front(first);
                break;
            }
            self.insert(first)?;
        }

        self.rows_in_runs.add(row_count);
        Ok(concat_batches(&self.schema, &runs)?)
    }

    /// Puts a partition behind all whose next rows are not greater than its own.
    fn insert(&mut self, cursor: PartitionCursor) -> Result<()> {
        let mut places = 0..self.cursors.len();
        while !places.is_empty() {
            let middle = places.start.midpoint(places.end);
            let compare = self.cursors[middle].comparator(&cursor, &self.order)?;
            if compare(self.cursors[middle].row).is_le() {
                places.start = middle + 1;
            } else {
                places.end = middle;
            }
        }
        self.cursors.insert(places.start, cursor);
        Ok(())
    }

    fn leave_to_datafusion(mut self) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        self.cursors.make_contiguous().sort_by_key(|cursor| cursor.partition);
        let mut partitions: Vec<_> = self.cursors.into_iter().map(PartitionCursor::into_rest).collect();
        if partitions.len() < 2 {
            return Ok(stream::iter(partitions.pop()).flatten().boxed());
        }

        let merged = StreamingMergeBuilder::new()
            .with_streams(partitions)
            .with_schema(self.schema)
            .with_expressions(&self.order)
            .with_metrics(BaselineMetrics::new(&ExecutionPlanMetricsSet::new(), 0))
            .with_batch_size(self.batch_rows)
            .with_reservation(self.memory.new_empty())
            .build()?;
        Ok(merged.boxed())
    }
}

impl PartitionCursor {
    /// A cursor at the next row of a partition; `None` at its end.
    async fn read(partition: usize, mut input: SendableRecordBatchStream, order: &LexOrdering) -> Result<Option<Self>> {
        while let Some(batch) = input.try_next().await? {
            if batch.num_rows() > 0 {
                let keys = order.iter().map(|key| key.expr.evaluate(&batch)?.into_array(batch.num_rows()));
                let keys = keys.collect::<Result<_>>()?;
                return Ok(Some(Self { partition, input, batch, keys, row: 0 }));
            }
        }
        Ok(None)
    }

    fn is_used_up(&self) -> bool {
        self.row == self.batch.num_rows()
    }

    /// The number of next rows in the batch that are not greater than the next row of another partition. The first of
    /// them is known not to be.
    fn count_rows_up_to(&self, other: &Self, order: &LexOrdering) -> Result<usize> {
        let compare = self.comparator(other, order)?;
        let mut ends = self.row + 1..self.batch.num_rows();
        while !ends.is_empty() {
            let middle = ends.start.midpoint(ends.end);
            if compare(middle).is_le() {
                ends.start = middle + 1;
            } else {
                ends.end = middle;
            }
        }
        Ok(ends.start - self.row)
    }

    /// Compares a row of the batch with the next row of another partition.
    fn comparator(&self, other: &Self, order: &LexOrdering) -> Result<impl Fn(usize) -> Ordering + use<>> {
        let mut of_keys = Vec::with_capacity(order.len());
        for ((own, others), key) in self.keys.iter().zip(&other.keys).zip(order) {
            of_keys.push(make_comparator(own, others, key.options)?);
        }

        let other_row = other.row;
        let of_partitions = self.partition.cmp(&other.partition);
        Ok(move |row| {
            let mut orders = of_keys.iter().map(|compare| compare(row, other_row));
            orders.find(|order| order.is_ne()).unwrap_or(of_partitions)
        })
    }

    fn into_rest(self) -> SendableRecordBatchStream {
        let schema = self.input.schema();
        let held = self.batch.slice(self.row, self.batch.num_rows() - self.row);
        Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter([Ok(held)]).chain(self.input)))
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, Int64Array, StringArray};
    use arrow::compute::SortOptions;
    use arrow::datatypes::Int64Type;
    use datafusion::datasource::memory::MemorySourceConfig;
    use datafusion::physical_expr::PhysicalSortExpr;
    use datafusion::physical_expr::expressions::Column;
    use datafusion::physical_plan::collect;

    use super::*;

    const ROW_COUNT: i64 = 20_000;

    /// Rows in descending order of a string and a time, with NULLs first and with ties. The last column numbers them.
    fn make_batch(numbers: &[i64]) -> RecordBatch {
        let series = |number: &i64| if *number < 700 { None } else { Some((99 - number / 700).to_string()) };
        let columns: [(_, ArrayRef, _); 3] = [
            ("series", Arc::new(numbers.iter().map(series).collect::<StringArray>()), true),
            ("time", Arc::new(Int64Array::from_iter_values(numbers.iter().map(|number| -(number / 2)))), false),
            ("number", Arc::new(Int64Array::from(numbers.to_vec())), false),
        ];
        RecordBatch::try_from_iter_with_nullable(columns).unwrap()
    }

    /// Returns the number of rows that were merged in runs.
    async fn check(batch_rows: usize, partition_of: impl Fn(i64) -> i64) -> usize {
        let batches_of = |partition| {
            let numbers: Vec<i64> = (0..ROW_COUNT).filter(|number| partition_of(*number) == partition).collect();
            numbers.chunks(batch_rows).flat_map(|numbers| [make_batch(&[]), make_batch(numbers)]).collect()
        };
        let partitions: Vec<Vec<RecordBatch>> = (0..5).map(batches_of).collect();
        let input = MemorySourceConfig::try_new_exec(&partitions, make_batch(&[]).schema(), None).unwrap();

        let options = SortOptions { descending: true, nulls_first: true };
        let key = |name, at| PhysicalSortExpr::new(Arc::new(Column::new(name, at)), options);
        let merge = SortPreservingMergeExec::new([key("series", 0), key("time", 1)].into(), input);
        assert!(can_merge_runs(&merge).unwrap());

        let merge = with_run_merges(Arc::new(merge)).unwrap();
        let batches = collect(Arc::clone(&merge), Arc::default()).await.unwrap();
        let numbers = batches.iter().flat_map(|batch| batch.column(2).as_primitive::<Int64Type>().values());
        let mut numbers: Vec<i64> = numbers.copied().collect();
        assert!(numbers.is_sorted_by_key(|number| number / 2));
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..ROW_COUNT));
        count_rows_in_runs(merge.as_ref()).unwrap()
    }

    #[tokio::test]
    async fn only_long_runs_are_merged_here() {
        assert!(check(100, |number| number / 500 % 4).await > 19_000);
        assert!(check(100, |number| number % 4).await < 100);
    }

    #[tokio::test]
    async fn each_row_comes_once_and_in_order_however_long_the_runs_are() {
        for batch_rows in [100, 777, 8192] {
            for run_rows in [1, 31, 33, 501, 9001, ROW_COUNT] {
                check(batch_rows, |number| number / run_rows * 3 % 4).await;
            }
            check(batch_rows, |number| if number < ROW_COUNT / 2 { number / 501 % 3 } else { number % 3 }).await;
        }
    }
}
