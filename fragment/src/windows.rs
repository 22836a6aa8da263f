//! Runs windows within the memory of statements. DataFusion's operators for them reserve none.
//!
//! A window that needs whole partitions holds one of them at a time. A window with a moving frame is DataFusion's, and
//! reserves what the allocator has charged to it. On a shard, functions without a frame also take whole partitions
//! while these are short, since DataFusion computes a stream value by value.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, ready};

use arrow::array::{Array, ArrayData, ArrayRef, RecordBatch};
use arrow::compute::{concat, concat_batches};
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::utils::evaluate_partition_ranges;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::window::{PlainAggregateWindowExpr, SlidingAggregateWindowExpr, StandardWindowExpr};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
    WindowExpr,
};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use meridian_proto::rows::batch_bytes;

use crate::operator_methods;
use meridian_account::{MemoryAccount, charged};

/// Memory that a window holds without a reservation, so that small partitions pass beside a sort that fills the pool.
const UNRESERVED_BYTES: usize = 4 << 20;

/// Rows whose results a growing aggregate computes between two reservations. Each result may hold the whole partition.
const GROWING_ROWS: usize = 32;

/// Rows for which a shard computes moving frames in one step. Each takes about a quarter of a microsecond.
const FRAME_ROWS: usize = 1024;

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
    /// The input of a window, of which the first partitions were taken already.
    Rest(Arc<Rest>),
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

struct Rest(Mutex<Option<BoxStream<'static, Result<RecordBatch>>>>);

impl fmt::Debug for Rest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Rest")
    }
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
        if let CountedPart::Rest(rest) = &self.part {
            let rows = rest.0.lock().unwrap_or_else(PoisonError::into_inner).take();
            return rows.ok_or_else(|| internal_datafusion_err!("the rest of a window was executed twice"));
        }
        let memory = MemoryConsumer::new("window").register(context.memory_pool());
        let is_of_series = matches!(self.part, CountedPart::Series);
        let bounded = self.operator.downcast_ref::<BoundedWindowAggExec>();
        if let Some(window) = bounded.filter(|window| is_of_series && window.window_expr().iter().all(has_no_frame)) {
            let input = window.input().execute(partition, Arc::clone(&context))?;
            let whole = Partitions::new(input, window.partition_by_sort_keys()?, window.window_expr(), self, memory);
            return Ok(Partitions { streaming: Some((Arc::clone(&self.operator), context)), ..whole }.into_rows());
        }
        if let Some(window) = self.operator.downcast_ref::<WindowAggExec>() {
            let (input, keys) = (window.input().execute(partition, context)?, window.partition_by_sort_keys()?);
            return Ok(Partitions::new(input, keys, window.window_expr(), self, memory).into_rows());
        }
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

fn reserve(memory: &MemoryReservation, bytes: usize) -> Result<()> {
    memory.try_resize(bytes.saturating_sub(UNRESERVED_BYTES))
}

/// The aggregate of a window function whose result may be as large as its partition, such as a list of all values.
pub(crate) fn growing_aggregate(function: &dyn WindowExpr) -> Option<&AggregateFunctionExpr> {
    let (any, frame) = (function.as_any(), function.get_window_frame());
    let plain = any.downcast_ref::<PlainAggregateWindowExpr>().map(PlainAggregateWindowExpr::get_aggregate_expr);
    let sliding = any.downcast_ref::<SlidingAggregateWindowExpr>().map(SlidingAggregateWindowExpr::get_aggregate_expr);
    let is_unbounded = frame.start_bound.is_unbounded() || frame.end_bound.is_unbounded();
    let has_any_size = |data_type: &DataType| data_type.primitive_width().is_none() && *data_type != DataType::Boolean;
    plain.or(sliding).filter(|aggregate| is_unbounded && has_any_size(aggregate.field().data_type()))
}

/// Estimated bytes of the results of a growing aggregate, from its value over the whole partition. DataFusion makes
/// all of them in one step, which nothing could stop. An error is left to that step, which also knows the FILTER.
fn growing_result_bytes(function: &dyn WindowExpr, partition: &RecordBatch) -> Option<usize> {
    let aggregate = growing_aggregate(function).filter(|_| partition.num_rows() > GROWING_ROWS)?;
    let mut accumulator = aggregate.create_accumulator().ok()?;
    accumulator.update_batch(&function.evaluate_args(partition).ok()?).ok()?;
    let bytes = accumulator.evaluate().ok()?.to_array().ok()?.to_data().get_slice_memory_size().ok()?;
    Some(bytes.saturating_mul(partition.num_rows()))
}

fn has_no_frame(function: &Arc<dyn WindowExpr>) -> bool {
    let Some(standard) = function.as_any().downcast_ref::<StandardWindowExpr>() else { return false };
    standard.get_standard_func_expr().create_evaluator().is_ok_and(|evaluator| !evaluator.uses_window_frame())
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
    functions: Vec<Arc<dyn WindowExpr>>,
    schema: SchemaRef,
    /// Rows of the last partition, which the next batch may continue.
    open: Vec<RecordBatch>,
    open_bytes: usize,
    memory: MemoryReservation,
    /// DataFusion's operator, if it can take over at a long partition without holding that.
    streaming: Option<(Arc<dyn ExecutionPlan>, Arc<TaskContext>)>,
    /// The results of that operator, once it has taken over.
    streamed: Option<BoxStream<'static, Result<RecordBatch>>>,
}

impl Partitions {
    fn new(
        input: SendableRecordBatchStream,
        keys: Vec<PhysicalSortExpr>,
        functions: &[Arc<dyn WindowExpr>],
        window: &CountedExec,
        memory: MemoryReservation,
    ) -> Self {
        let (input, functions, schema) = (input.fuse().boxed(), functions.to_vec(), window.schema());
        Self {
            input,
            keys,
            functions,
            schema,
            open: Vec::new(),
            open_bytes: 0,
            memory,
            streaming: None,
            streamed: None,
        }
    }

    fn into_rows(self) -> BoxStream<'static, Result<RecordBatch>> {
        let next = |mut rows: Self| async move { Ok(rows.next().await?.map(|batch| (batch, rows))) };
        stream::try_unfold(self, next).boxed()
    }

    /// The results for the open rows and all later ones.
    fn stream_rest(
        &mut self,
        window: Arc<dyn ExecutionPlan>,
        context: Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        let later = std::mem::replace(&mut self.input, stream::empty().boxed());
        let rest = stream::iter(std::mem::take(&mut self.open)).map(Ok).chain(later);
        let rest = rest.map_ok(|batch| split_batch(batch, FRAME_ROWS)).try_flatten().boxed();
        let rest = CountedPart::Rest(Arc::new(Rest(Mutex::new(Some(rest)))));
        let inputs = window.children().into_iter().map(|input| CountedExec::of(Arc::clone(input), rest.clone()));
        let inputs = inputs.collect();
        let window = window.replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))?;
        self.memory.free();
        Ok(counted(window).execute(0, context)?.boxed())
    }

    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        if let Some(results) = &mut self.streamed {
            return results.try_next().await;
        }
        reserve(&self.memory, self.open_bytes)?;
        while let Some(batch) = self.input.try_next().await? {
            let Some(start) = self.start_of_last(&batch)? else {
                self.keep(batch)?;
                if let Some((window, context)) = self.streaming.take_if(|_| self.open_bytes > UNRESERVED_BYTES / 2) {
                    let results = self.stream_rest(window, context)?;
                    return self.streamed.insert(results).try_next().await;
                }
                continue;
            };
            self.keep(batch.slice(0, start))?;
            let results = self.compute()?;
            let rest = batch.slice(start, batch.num_rows() - start);
            (self.open_bytes, self.open) = (batch_bytes(&rest), vec![rest]);
            return Ok(results);
        }
        self.compute()
    }

    fn keep(&mut self, rows: RecordBatch) -> Result<()> {
        if rows.num_rows() > 0 {
            self.open_bytes += batch_bytes(&rows);
            self.open.push(rows);
        }
        reserve(&self.memory, self.open_bytes)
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
        let (batches, mut bytes) = (std::mem::take(&mut self.open), std::mem::take(&mut self.open_bytes));
        let Some(first) = batches.first() else { return Ok(None) };
        reserve(&self.memory, 2 * bytes)?;
        let rows = concat_batches(first.schema_ref(), &batches)?;
        drop(batches);
        let (ranges, mut columns) = (self.ranges(&rows)?, rows.columns().to_vec());
        for (function, field) in self.functions.iter().zip(&self.schema.fields()[rows.num_columns()..]) {
            reserve(&self.memory, bytes + rows.num_rows() * field.data_type().primitive_width().unwrap_or(8))?;
            let mut growing_bytes = 0_usize;
            let of_partition = |range: &std::ops::Range<usize>| {
                let partition = rows.slice(range.start, range.len());
                if let Some(more) = growing_result_bytes(function.as_ref(), &partition) {
                    growing_bytes = growing_bytes.saturating_add(more);
                    reserve(&self.memory, bytes.saturating_add(growing_bytes))?;
                }
                function.evaluate(&partition)
            };
            let parts = ranges.iter().map(of_partition).collect::<Result<Vec<ArrayRef>>>()?;
            let results = concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<_>>())?;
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
