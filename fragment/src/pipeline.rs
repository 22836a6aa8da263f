//! Runs the filters, projections and aggregate above a leaf as one loop over vectors of rows. Columns are decoded when
//! an expression first reads them, and keep their compact forms up to the aggregate. Plans and their encoding know
//! nothing of pipelines: a data node forms them when it executes a fragment.

mod frame;
mod integers;
mod numerics;
mod like;
mod integer_list;
mod by_span;
mod expression;
mod conjunction;
mod numbering;
mod key_runs;
mod group_table;
mod sum_scales;
mod fused_sums;
mod aggregate;
mod step;

use std::fmt;
use std::future::ready;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::common::{Result, internal_err};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, AggregateOutputMode};
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use meridian_proto::rows::batch_bytes;

use self::aggregate::VectorAggregate;
use self::frame::VectorFrame;
use self::step::{PipelineStep, fusable};
use crate::join::{ExecPlanRef, JoinExprRef, is_volatile};
use crate::leaf::{ChunkScanExec, is_on_data_node, source_of};
use crate::once::plan_of;
use crate::operator_methods;
use crate::vector::{RowVector, SLICE_BYTES, split_long_rows};

/// Rows that a pipeline with a filter collects for a batch. A short batch costs its reader as much as a long one.
const COLLECTED_ROWS_MIN: usize = 512;

/// Vectors with at least one row each.
type FrameStream = BoxStream<'static, Result<VectorFrame>>;

/// The input of one of DataFusion's operators, which runs in pipelines.
#[derive(Debug)]
pub(crate) struct PipelineExec {
    pub plan: ExecPlanRef,
    /// The condition of a top-N directly above.
    pub cutoff: Option<JoinExprRef>,
}

/// The result of a fast path for the last step of an aggregate.
pub enum MergeOutcome {
    Finished(SendableRecordBatchStream),
    /// States that stand for the whole input, for an operator that can spill.
    Unfinished(SendableRecordBatchStream),
}

/// Executes a fragment, or a part of one, on a data node.
pub fn execute(plan: &ExecPlanRef, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
    execute_below(plan, None, context)
}

/// Executes the input of an operator that may also run on an access node, where aggregates must be able to spill.
pub(crate) fn execute_input(
    input: &ExecPlanRef,
    partition: usize,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    if is_on_data_node(&context) { execute(input, context) } else { input.execute(partition, context) }
}

fn execute_below(
    plan: &ExecPlanRef,
    cutoff: Option<JoinExprRef>,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let is_below_top = cutoff.is_some();
    let mut steps = Vec::from_iter(cutoff.map(PipelineStep::Cutoff));
    let source = add_steps(plan, &mut steps)?;
    if steps.is_empty() {
        return execute_operator(plan, context);
    }
    // A top-N needs each row at once, to tighten its cutoff.
    let collects = !is_below_top && steps.iter().any(|step| matches!(step, PipelineStep::Filter(_)));
    Ok(batches(frames(source, steps, context)?, plan.schema(), if collects { COLLECTED_ROWS_MIN } else { 1 }))
}

/// Executes an operator that is no step of a pipeline. Our own operators form the pipelines below them.
fn execute_operator(plan: &ExecPlanRef, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
    let (aggregate, sort) = (fusable::<AggregateExec>(plan), fusable::<SortExec>(plan));
    let is_limit = fusable::<LocalLimitExec>(plan).is_some() || fusable::<GlobalLimitExec>(plan).is_some();
    if let Some(node) = aggregate.filter(|node| VectorAggregate::supports(node)) {
        let mut steps = Vec::new();
        let input = frames(add_steps(node.input(), &mut steps)?, steps, Arc::clone(&context))?;
        return execute_aggregate(Arc::clone(plan), node, input, context);
    } else if aggregate.is_none() && sort.is_none() && !is_limit {
        return plan.execute(0, context);
    }
    let top = sort.filter(|sort| sort.fetch().is_some() && !sort.expr().iter().any(|key| is_volatile(&key.expr)));
    let cutoff = top.and_then(|sort| sort.dynamic_expressions_produced().pop());
    over(plan, Arc::new(PipelineExec { plan: Arc::clone(plan.children()[0]), cutoff }))?.execute(0, context)
}

/// A partial aggregate that gains nothing, or finds no memory, leaves the remaining rows to DataFusion's operator. That
/// emits its groups early, or passes rows on as states.
fn execute_aggregate(
    plan: ExecPlanRef,
    node: &AggregateExec,
    mut input: FrameStream,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let mut aggregate = VectorAggregate::try_new(node, &context)?;
    let (schema, output) = (node.schema(), node.mode().output_mode());
    let may_stop = output == AggregateOutputMode::Partial && !node.group_expr().is_empty();
    let run = async move {
        let mut rest = None;
        while let Some(mut frame) = input.try_next().await? {
            aggregate.add(&mut frame)?;
            let reserved = aggregate.reserve();
            if may_stop && (reserved.is_err() || aggregate.is_futile()) {
                let rows = plan_of(batches(input, frame.schema, COLLECTED_ROWS_MIN))?;
                rest = Some(over(&plan, rows)?.execute(0, Arc::clone(&context))?);
                break;
            }
            reserved?;
        }
        Result::<_>::Ok(slices(aggregate.finish(&plan.schema(), output)?, &context).chain(stream::iter(rest).flatten()))
    };
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(run).try_flatten())))
}

/// Whether [`aggregate_batches`] can stand in for an aggregate on an access node.
#[must_use]
pub fn can_aggregate_batches(plan: &ExecPlanRef) -> bool {
    fusable::<AggregateExec>(plan).is_some_and(|node| {
        let arguments = node.aggr_expr().iter().flat_map(|function| function.expressions());
        let mut values =
            arguments.chain(node.group_expr().input_exprs()).chain(node.filter_expr().iter().flatten().cloned());
        *node.mode() == AggregateMode::Partial
            && !node.group_expr().is_empty()
            && VectorAggregate::supports(node)
            && !values.any(|value| is_volatile(&value))
    })
}

/// The first step of an aggregate, over one partition of its input.
pub fn aggregate_batches(
    plan: &ExecPlanRef,
    rows: SendableRecordBatchStream,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let Some(node) = plan.downcast_ref() else { return internal_err!("{} is no aggregate", plan.name()) };
    let schema = rows.schema();
    let rows = rows.try_filter(|batch| ready(batch.num_rows() > 0));
    let input = rows.map_ok(move |batch| VectorFrame::new(RowVector::Decoded(batch), Arc::clone(&schema)));
    execute_aggregate(Arc::clone(plan), node, input.boxed(), context)
}

/// The last step of an aggregate on an access node, if it has one integer key whose values lie close together.
pub async fn merge_in_array(
    node: &AggregateExec,
    mut states: SendableRecordBatchStream,
    context: &TaskContext,
) -> Result<MergeOutcome> {
    let aggregate = (node.group_expr().expr().len() == 1 && VectorAggregate::supports(node))
        .then(|| VectorAggregate::try_new(node, context));
    let Some(mut aggregate) = aggregate.transpose()?.filter(VectorAggregate::may_use_array) else {
        return Ok(MergeOutcome::Unfinished(states));
    };
    let schema = states.schema();
    while let Some(batch) = states.try_next().await? {
        if batch.num_rows() > 0 {
            aggregate.add(&mut VectorFrame::new(RowVector::Decoded(batch), Arc::clone(&schema)))?;
        }
        if aggregate.reserve().is_err() || !aggregate.may_use_array() {
            let merged = aggregate.finish(&schema, AggregateOutputMode::Partial)?;
            return Ok(MergeOutcome::Unfinished(Box::pin(RecordBatchStreamAdapter::new(
                schema,
                slices(merged, context).chain(states),
            ))));
        }
    }
    let groups = slices(aggregate.finish(&node.schema(), AggregateOutputMode::Final)?, context);
    Ok(MergeOutcome::Finished(Box::pin(RecordBatchStreamAdapter::new(node.schema(), groups))))
}

/// Returns the operator below the steps.
fn add_steps<'a>(mut plan: &'a ExecPlanRef, steps: &mut Vec<PipelineStep>) -> Result<&'a ExecPlanRef> {
    while PipelineStep::add_reversed(plan, steps)? {
        plan = plan.children()[0];
    }
    Ok(plan)
}

fn frames(source: &ExecPlanRef, mut steps: Vec<PipelineStep>, context: Arc<TaskContext>) -> Result<FrameStream> {
    let vectors = match fusable::<ChunkScanExec>(source) {
        Some(leaf) => source_of(&context)?.open_vectors(leaf)?,
        None => execute_operator(source, context)?.map_ok(RowVector::Decoded).boxed(),
    };
    let schema = source.schema();
    let mut run = move |vector| {
        let mut frame = VectorFrame::new(vector, Arc::clone(&schema));
        for step in steps.iter_mut().rev() {
            if frame.row_count > 0 {
                step.apply(&mut frame)?;
            }
        }
        Ok((frame.row_count > 0).then_some(frame))
    };
    Ok(vectors.try_filter_map(move |vector| ready(run(vector))).boxed())
}

/// The first batches are short, since a limit may need no more.
fn batches(frames: FrameStream, schema: SchemaRef, rows_min: usize) -> SendableRecordBatchStream {
    let collected = stream::try_unfold((frames.fuse(), 1), move |(mut frames, wanted)| async move {
        let (mut parts, mut rows, mut bytes) = (Vec::new(), 0, 0);
        while rows < wanted
            && bytes < SLICE_BYTES
            && let Some(frame) = frames.try_next().await?
        {
            let part = frame.into_batch()?;
            (rows, bytes) = (rows + part.num_rows(), bytes + batch_bytes(&part));
            parts.push(part);
        }
        let batch = if parts.len() > 1 { Some(concat_batches(parts[0].schema_ref(), &parts)?) } else { parts.pop() };
        Result::<_>::Ok(batch.map(|batch| (stream::iter(split_long_rows(batch)), (frames, rows_min.min(2 * wanted)))))
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, collected.try_flatten()))
}

fn slices(
    (groups, memory): (RecordBatch, MemoryReservation),
    context: &TaskContext,
) -> impl Stream<Item = Result<RecordBatch>> + use<> {
    let (count, step) = (groups.num_rows(), context.session_config().batch_size());
    stream::iter((0..count).step_by(step).map(move |start| {
        let _held = &memory;
        Ok(groups.slice(start, step.min(count - start)))
    }))
}

pub(crate) fn over(operator: &ExecPlanRef, input: ExecPlanRef) -> Result<ExecPlanRef> {
    Arc::clone(operator).replace_children(vec![input], ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))
}

impl DisplayAs for PipelineExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for PipelineExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "Pipeline"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.plan.properties()
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        if is_on_data_node(&context) {
            execute_below(&self.plan, self.cutoff.clone(), context)
        } else {
            self.plan.execute(partition, context)
        }
    }
}
