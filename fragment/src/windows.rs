//! Runs windows within the memory of statements. DataFusion's operators for them reserve none.
//!
//! The common functions, and all frames with a distance of time, are a [`FrameStream`]. A window that needs whole
//! partitions holds one of them at a time. Any other window is DataFusion's, which computes value by value, and
//! reserves what the allocator has charged to it.

use std::fmt;
use std::sync::Arc;
use std::task::{Poll, ready};

use arrow::array::{Array, ArrayData, RecordBatch};
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::utils::evaluate_partition_ranges;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, InputOrderMode, PlanProperties,
    ReplaceChildrenOptions, WindowExpr,
};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use meridian_proto::rows::batch_bytes;

use crate::frame_edges::FrameEdges;
use crate::frame_kernels::StreamedFunction;
use crate::frame_picks::FramePick;
use crate::frame_stream::FrameStream;
use crate::frames::FramedFunction;
use crate::operator_methods;
use crate::window_memory::{FRAME_ROWS, GROWING_ROWS, UNRESERVED_BYTES, compute_each, growing_aggregate, reserve};
use meridian_account::{MemoryAccount, charged};

/// Ratio of a window's memory to its next batch. DataFusion copies all rows of the frame for each batch, so with
/// batches of one size a long frame would take quadratic time.
const HELD_PER_BATCH: usize = 8;

#[must_use]
pub fn is_window(operator: &dyn ExecutionPlan) -> bool {
    operator.is::<WindowAggExec>() || operator.is::<BoundedWindowAggExec>()
}

/// The same operator, with its memory counted if it is a window.
#[must_use]
pub fn counted(operator: Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    if is_window(operator.as_ref()) { CountedExec::of(operator, CountedPart::Window) } else { operator }
}

/// [`counted`] for an operator of a fragment, whose input is sorted by the partitions.
pub(crate) fn by_series(operator: Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    if is_window(operator.as_ref()) { CountedExec::of(operator, CountedPart::Series) } else { operator }
}

/// Takes the place of an operator, under its name and its type.
#[derive(Debug)]
struct CountedExec {
    operator: Arc<dyn ExecutionPlan>,
    part: CountedPart,
    metrics: ExecutionPlanMetricsSet,
}

#[derive(Clone, Debug)]
enum CountedPart {
    Window,
    /// A window of a fragment.
    Series,
    /// The input of a window with a moving frame, which works under the statement's account.
    Input(Option<MemoryAccount>, InputBatches),
}

/// The size of the batches that a window with a moving frame takes.
#[derive(Clone, Debug)]
enum InputBatches {
    /// At most so many rows.
    Limited(usize),
    /// A share of the memory in the window's account.
    Growing(MemoryAccount),
}

impl CountedExec {
    fn of(operator: Arc<dyn ExecutionPlan>, part: CountedPart) -> Arc<dyn ExecutionPlan> {
        Arc::new(Self { operator, part, metrics: ExecutionPlanMetricsSet::new() })
    }

    fn rows(&self, partition: usize, context: Arc<TaskContext>) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        if let CountedPart::Input(statement, batches) = self.part.clone() {
            let rows = self.operator.execute(partition, context)?;
            let mut rows = match batches {
                InputBatches::Limited(rows_max) => {
                    rows.map_ok(move |batch| split_batch(batch, rows_max)).try_flatten().boxed()
                }
                InputBatches::Growing(window) => grow_batches(rows.boxed(), window),
            };
            return Ok(stream::poll_fn(move |task| charged(statement.as_ref(), || rows.poll_next_unpin(task))).boxed());
        }

        let memory = MemoryConsumer::new("window").register(context.memory_pool());
        let bounded = self.operator.downcast_ref::<BoundedWindowAggExec>();
        if let Some((input, keys, functions)) = sorted_window(self.operator.as_ref())?
            && let Some(functions) = StreamedFunction::all_of(functions, &input.schema(), bounded.is_some())
        {
            let input = input.execute(partition, context)?;
            return Ok(FrameStream::new(input, keys, functions, self.schema(), memory).into_rows());
        }

        if let Some(window) = self.operator.downcast_ref::<WindowAggExec>() {
            let (input, keys) = (window.input().execute(partition, context)?, window.partition_by_sort_keys()?);
            let functions = PartitionFunction::all_of(window.window_expr(), window.input());
            return Ok(Partitions::new(input, keys, functions, self, memory).into_rows());
        }

        let is_of_series = matches!(self.part, CountedPart::Series);
        let functions = bounded.map(BoundedWindowAggExec::window_expr);
        let grows = functions.into_iter().flatten().any(|function| growing_aggregate(function.as_ref()).is_some());
        let account = MemoryAccount::new(MemoryAccount::current());
        let batches = match (grows, is_of_series) {
            (true, _) => InputBatches::Limited(GROWING_ROWS),
            (false, true) => InputBatches::Limited(FRAME_ROWS),
            (false, false) => InputBatches::Growing(account.clone()),
        };
        let input = |input| Self::of(Arc::clone(input), CountedPart::Input(MemoryAccount::current(), batches.clone()));
        let inputs = self.operator.children().into_iter().map(input).collect();
        let window = Arc::clone(&self.operator)
            .replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))?;
        Ok(moving_frames(window.execute(partition, context)?, account, memory))
    }
}

/// The input of a window, the keys of its partitions, and its functions.
type WindowParts<'a> = (&'a Arc<dyn ExecutionPlan>, Vec<PhysicalSortExpr>, &'a [Arc<dyn WindowExpr>]);

/// `None` unless the input is sorted by the partitions.
fn sorted_window(operator: &dyn ExecutionPlan) -> Result<Option<WindowParts<'_>>> {
    if let Some(window) = operator.downcast_ref::<WindowAggExec>() {
        return Ok(Some((window.input(), window.partition_by_sort_keys()?, window.window_expr())));
    }
    match operator.downcast_ref::<BoundedWindowAggExec>() {
        Some(window) if window.input_order_mode == InputOrderMode::Sorted => {
            Ok(Some((window.input(), window.partition_by_sort_keys()?, window.window_expr())))
        }
        _ => Ok(None),
    }
}

/// Joins batches until they are a share of the window's memory. Rows before an error still reach the window.
fn grow_batches(
    rows: BoxStream<'static, Result<RecordBatch>>,
    window: MemoryAccount,
) -> BoxStream<'static, Result<RecordBatch>> {
    let next = |(mut rows, window): (stream::Fuse<BoxStream<'static, Result<RecordBatch>>>, MemoryAccount)| async move {
        let bytes_min = window.bytes().saturating_sub(UNRESERVED_BYTES) / HELD_PER_BATCH;
        let mut batches = Vec::new();
        let mut bytes = 0;
        let mut failure = None;
        while failure.is_none() && (batches.is_empty() || bytes < bytes_min) {
            match rows.next().await {
                Some(Ok(batch)) => {
                    bytes += batch_bytes(&batch);
                    batches.push(batch);
                }
                Some(Err(error)) => failure = Some(Err(error)),
                None if batches.is_empty() => return None,
                None => break,
            }
        }

        let joined = match &batches[..] {
            [] => None,
            [only] => Some(Ok(only.clone())),
            [first, ..] => Some(concat_batches(first.schema_ref(), &batches).map_err(Into::into)),
        };
        Some((stream::iter(joined.into_iter().chain(failure)), (rows, window)))
    };
    stream::unfold((rows.fuse(), window), next).flatten().boxed()
}

fn moving_frames(
    mut rows: SendableRecordBatchStream,
    account: MemoryAccount,
    memory: MemoryReservation,
) -> BoxStream<'static, Result<RecordBatch>> {
    let next = move |task: &mut std::task::Context<'_>| {
        let polled = charged(Some(&account), || rows.poll_next_unpin(task));
        if let Poll::Ready(Some(Ok(batch))) = &polled {
            batch.columns().iter().for_each(|column| hand_up(&account, &column.to_data()));
        }
        reserve(&memory, account.bytes())?;
        Poll::Ready(ready!(polled))
    };
    stream::poll_fn(next).boxed()
}

/// Stops charging a column of results to the window. The operator that keeps the column counts it.
fn hand_up(account: &MemoryAccount, column: &ArrayData) {
    let nulls = column.nulls().map(|nulls| nulls.buffer());
    column.buffers().iter().chain(nulls).for_each(|buffer| account.hand_up(buffer));
    column.child_data().iter().for_each(|child| hand_up(account, child));
}

/// Cuts a batch into slices of at most `rows_max` rows.
pub(crate) fn split_batch(batch: RecordBatch, rows_max: usize) -> impl Stream<Item = Result<RecordBatch>> {
    let count = batch.num_rows();
    stream::iter((0..count).step_by(rows_max).map(move |start| Ok(batch.slice(start, rows_max.min(count - start)))))
}

/// A window over whole partitions. Its input is sorted by their keys.
struct Partitions {
    input: BoxStream<'static, Result<RecordBatch>>,
    keys: Vec<PhysicalSortExpr>,
    functions: Vec<PartitionFunction>,
    schema: SchemaRef,
    /// Rows of the last partition, which the next batch may continue.
    open: Vec<RecordBatch>,
    open_bytes: usize,
    memory: MemoryReservation,
}

struct PartitionFunction {
    general: Arc<dyn WindowExpr>,
    framed: Option<FramedFunction>,
    picked: Option<(FrameEdges, FramePick)>,
}

impl PartitionFunction {
    fn all_of(functions: &[Arc<dyn WindowExpr>], input: &Arc<dyn ExecutionPlan>) -> Vec<Self> {
        let schema = input.schema();
        let function = |general: &Arc<dyn WindowExpr>| Self {
            general: Arc::clone(general),
            framed: FramedFunction::of(general.as_ref(), &schema),
            picked: FramePick::of(general.as_ref(), &schema),
        };
        functions.iter().map(function).collect()
    }
}

impl Partitions {
    fn new(
        input: SendableRecordBatchStream,
        keys: Vec<PhysicalSortExpr>,
        functions: Vec<PartitionFunction>,
        window: &CountedExec,
        memory: MemoryReservation,
    ) -> Self {
        Self {
            input: input.fuse().boxed(),
            keys,
            functions,
            schema: window.schema(),
            open: Vec::new(),
            open_bytes: 0,
            memory,
        }
    }

    fn into_rows(self) -> BoxStream<'static, Result<RecordBatch>> {
        let next = |mut rows: Self| async move { Ok(rows.next().await?.map(|batch| (batch, rows))) };
        stream::try_unfold(self, next).boxed()
    }

    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            reserve(&self.memory, self.open_bytes)?;
            let Some(batch) = self.input.try_next().await? else { return self.compute() };
            let Some(start) = self.start_of_last(&batch)? else {
                self.keep(batch);
                continue;
            };

            self.keep(batch.slice(0, start));
            let results = self.compute()?;
            self.keep(batch.slice(start, batch.num_rows() - start));
            return Ok(results);
        }
    }

    fn keep(&mut self, rows: RecordBatch) {
        if rows.num_rows() > 0 {
            self.open_bytes += batch_bytes(&rows);
            self.open.push(rows);
        }
    }

    /// The row at which the batch's last partition begins; `None` if that partition is the open one.
    fn start_of_last(&self, batch: &RecordBatch) -> Result<Option<usize>> {
        if self.keys.is_empty() || batch.num_rows() == 0 {
            return Ok(None);
        }
        if let [_, .., last] = self.ranges(batch)?.as_slice() {
            return Ok(Some(last.start));
        }
        let Some(before) = self.open.last() else { return Ok(None) };
        let border = concat_batches(batch.schema_ref(), &[before.slice(before.num_rows() - 1, 1), batch.slice(0, 1)])?;
        Ok((self.ranges(&border)?.len() > 1).then_some(0))
    }

    fn ranges(&self, rows: &RecordBatch) -> Result<Vec<std::ops::Range<usize>>> {
        let keys = self.keys.iter().map(|key| key.evaluate_to_sort_column(rows)).collect::<Result<Vec<_>>>()?;
        evaluate_partition_ranges(rows.num_rows(), &keys)
    }

    /// The open rows with their results. All their partitions must be complete.
    fn compute(&mut self) -> Result<Option<RecordBatch>> {
        let batches = std::mem::take(&mut self.open);
        let mut bytes = std::mem::take(&mut self.open_bytes);
        let Some(first) = batches.first() else { return Ok(None) };
        reserve(&self.memory, 2 * bytes)?;
        let rows = concat_batches(first.schema_ref(), &batches)?;
        drop(batches);

        let partitions = self.ranges(&rows)?;
        let mut columns = rows.columns().to_vec();
        for (function, field) in self.functions.iter().zip(&self.schema.fields()[rows.num_columns()..]) {
            reserve(&self.memory, bytes + rows.num_rows() * field.data_type().primitive_width().unwrap_or(8))?;
            let general = function.general.as_ref();
            let results = match (&function.framed, &function.picked) {
                (Some(framed), _) => framed.compute(general, &rows, &partitions)?,
                (None, Some((edges, pick))) => {
                    let frames = edges.locate(&general.order_by_columns(&rows)?, &partitions)?;
                    pick.compute(&general.evaluate_args(&rows)?[0], &frames)?
                }
                (None, None) => compute_each(general, &rows, &partitions, &|more| {
                    reserve(&self.memory, bytes.saturating_add(more))
                })?,
            };
            bytes += results.to_data().get_slice_memory_size()?;
            columns.push(results);
        }

        reserve(&self.memory, bytes)?;
        Ok(Some(RecordBatch::try_new(Arc::clone(&self.schema), columns)?))
    }
}

impl DisplayAs for CountedExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.operator.fmt_as(format, f)
    }
}

impl ExecutionPlan for CountedExec {
    operator_methods!(rebuilt);

    fn name(&self) -> &str {
        self.operator.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.operator.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.operator.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.operator.children()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.operator.apply_expressions(visit)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Self::of(Arc::clone(&self.operator).replace_children(children, options)?, self.part.clone()))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let rows = self.rows(partition, context)?.inspect_ok(move |batch| metrics.record_output(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use datafusion::common::Result;
    use datafusion::datasource::memory::MemorySourceConfig;
    use datafusion::execution::TaskContext;
    use datafusion::execution::runtime_env::RuntimeEnvBuilder;
    use datafusion::functions_aggregate::sum::sum_udaf;
    use datafusion::logical_expr::{WindowFrame, WindowFunctionDefinition};
    use datafusion::physical_expr::expressions::col;
    use datafusion::physical_plan::collect;
    use datafusion::physical_plan::windows::{WindowAggExec, create_window_expr};
    use futures::executor::block_on;

    #[test]
    fn datafusion_still_needs_memory_reserved_for_windows() -> Result<()> {
        let values: ArrayRef = Arc::new(Int64Array::from(vec![1; 100]));
        let rows = RecordBatch::try_from_iter([("v", values)])?;
        let schema = rows.schema();
        let input = MemorySourceConfig::try_new_exec(&[vec![rows]], Arc::clone(&schema), None)?;

        let function = WindowFunctionDefinition::AggregateUDF(sum_udaf());
        let arguments = [col("v", &schema)?];
        let frame = Arc::new(WindowFrame::new(None));
        let sum =
            create_window_expr(&function, "s".to_owned(), &arguments, &[], &[], frame, schema, false, false, None)?;
        let window = Arc::new(WindowAggExec::try_new(vec![sum], input, false)?);

        let one_byte = RuntimeEnvBuilder::new().with_memory_limit(1, 1.0).build_arc()?;
        let result = block_on(collect(window, Arc::new(TaskContext::default().with_runtime(one_byte))));
        assert!(result.is_ok(), "a window reserves its rows: delete our reservations for it ({result:?})");
        Ok(())
    }
}
