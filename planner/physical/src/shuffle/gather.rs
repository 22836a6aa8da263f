//! The leaf that runs stages on the data nodes, and returns the rows of the last one. If the stages fail before their
//! first batch for any other reason than the statement's own values, the gateway runs the same work itself (R72).

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arrow::array::RecordBatch;
use datafusion::common::{DataFusionError, Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::LexOrdering;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::statistics::StatisticsArgs;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, execute_stream};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use meridian_cluster::scan::with_schema;
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::{encode_operator, is_data_exception, operator_methods};
use meridian_planner_base::errors::{external, translate};
use meridian_planner_exchange::{StageRun, start};
use meridian_proto::NodeId;
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use prost::Message;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::input::{one_partition, statistics_of};
use super::messages::{SinkStep, TaskPlan, TaskReport};
use super::nodes::ShuffleNodes;
use super::stages::{PlannedStage, cut};
use crate::heavy::stoppable;

type Rows = BoxStream<'static, Result<RecordBatch>>;

/// Size at which the first rows are returned, however few they are.
const HELD_BYTES_MAX: usize = 1 << 20;

#[derive(Clone)]
pub(crate) struct GatherExec(Arc<Gather>);

struct Gather {
    /// Each after those that it reads.
    stages: Vec<Arc<PlannedStage>>,
    nodes: ShuffleNodes,
    /// The order of each lane's rows, in which they are merged.
    order: Option<LexOrdering>,
    /// Set if the lanes insert their rows.
    sink: Option<SinkStep>,
    /// The same work as a plan of the gateway.
    replaced: ExecPlanRef,
    cancel: CancellationToken,
    properties: Arc<PlanProperties>,
    is_measured: AtomicBool,
    /// The error after which the gateway has taken the work back.
    failure: OnceLock<String>,
}

impl GatherExec {
    /// `lane` has the operators of one lane. They must have applied the order and the limit of `replaced`.
    pub(super) fn new(
        replaced: &ExecPlanRef,
        lane: &ExecPlanRef,
        order: Option<LexOrdering>,
        sink: Option<SinkStep>,
        nodes: ShuffleNodes,
        cancel: CancellationToken,
    ) -> Self {
        let mut known = replaced.properties().equivalence_properties().clone();
        known.clear_per_partition_constants();
        known.clear_orderings();
        known.add_orderings(order.clone());

        let mut stages = Vec::new();
        cut(lane, &mut stages);
        Self(Arc::new(Gather {
            stages,
            nodes,
            order,
            sink,
            replaced: Arc::clone(replaced),
            cancel,
            properties: one_partition(known),
            is_measured: AtomicBool::new(false),
            failure: OnceLock::new(),
        }))
    }

    pub fn stages(&self) -> &[Arc<PlannedStage>] {
        &self.0.stages
    }

    /// The last operator of the last stage.
    pub fn root(&self) -> &ExecPlanRef {
        self.0.last_stage().root()
    }

    pub fn replaced(&self) -> &ExecPlanRef {
        &self.0.replaced
    }

    /// The nodes in the order of the tasks.
    pub fn nodes(&self) -> &[NodeId] {
        &self.0.nodes.ids
    }

    pub fn lane_count(&self) -> usize {
        self.0.nodes.lane_count
    }

    pub fn is_merged(&self) -> bool {
        self.0.order.is_some()
    }

    pub fn has_sink(&self) -> bool {
        self.0.sink.is_some()
    }

    pub fn failure(&self) -> Option<&str> {
        self.0.failure.get().map(String::as_str)
    }

    /// Lets the operators of the stages measure themselves.
    pub fn measure(&self) {
        self.0.is_measured.store(true, Ordering::Relaxed);
    }
}

impl Gather {
    fn last_stage(&self) -> &PlannedStage {
        self.stages.last().expect("a gather has a stage")
    }

    async fn run(self: Arc<Self>, context: Arc<TaskContext>) -> Result<Rows> {
        match self.first_rows(&context).await {
            // A sink returns no further row until the gateway has acted on the last one.
            Ok(rows) if self.is_measured.load(Ordering::Relaxed) && self.sink.is_none() => Ok(one_behind(rows)),
            Ok(rows) => Ok(rows),
            Err(error) => self.take_back(error, context),
        }
    }

    /// Starts the stages, and returns their rows once the first batch is full. Until then the work can be taken back.
    /// One branch of a union may have a few rows before the tasks of another have got their memory.
    async fn first_rows(self: &Arc<Self>, context: &TaskContext) -> Result<Rows> {
        let mut scans = self.stages.iter().flat_map(|stage| stage.scans());
        if let Some((transaction, _)) = scans.find_map(|scan| scan.cluster_source()?.stamp.own) {
            self.nodes.cluster.store_buffered_changes(transaction).await.map_err(external)?;
        }

        let mut rows = self.start_stages(context)?;
        // A sink returns no further row until the gateway has acted on the last one.
        let mut awaited_rows = if self.sink.is_some() { 1 } else { context.session_config().batch_size() };
        let mut awaited_bytes = HELD_BYTES_MAX;
        let mut held = Vec::new();

        while awaited_rows > 0 && awaited_bytes > 0 {
            match rows.next().await {
                Some(Ok(batch)) if batch.num_rows() == 0 => {}
                Some(Ok(batch)) => {
                    awaited_rows = awaited_rows.saturating_sub(batch.num_rows());
                    awaited_bytes = awaited_bytes.saturating_sub(batch_bytes(&batch));
                    held.push(Ok(batch));
                }
                // A LIMIT may be content with the rows before this error.
                Some(Err(error)) if is_data_exception(&translate(&error).sqlstate) => {
                    held.push(Err(error));
                    return Ok(stream::iter(held).boxed());
                }
                Some(Err(error)) => return Err(error),
                None => return Ok(stream::iter(held).boxed()),
            }
        }
        Ok(stream::iter(held).chain(rows).boxed())
    }

    fn start_stages(self: &Arc<Self>, context: &TaskContext) -> Result<SendableRecordBatchStream> {
        debug!(stages = self.stages.len(), nodes = self.nodes.ids.len(), "starting a shuffle");
        let last = self.last_stage();
        let mut model =
            TaskPlan { is_last: true, is_measured: self.is_measured.load(Ordering::Relaxed), ..TaskPlan::default() };
        model.sink.clone_from(&self.sink);
        if let Some(order) = &self.order {
            let sort: ExecPlanRef = Arc::new(SortExec::new(order.clone(), Arc::clone(last.root())));
            model.merge = encode_operator(&sort)?.into();
        }

        let gather = Arc::clone(self);
        let run = StageRun {
            cluster: self.nodes.cluster.clone(),
            nodes: self.nodes.ids.clone(),
            lane_count: self.nodes.lane_count,
            order: self.order.clone(),
            fetch: self.replaced.fetch(),
            reports: Arc::new(move |task: usize, report: &[u8]| gather.note_report(task, report)),
        };
        start(&last.encode(model, &self.nodes)?, &run, context)
    }

    fn note_report(&self, task: usize, report: &[u8]) {
        if let Ok(report) = TaskReport::decode(report)
            && let Some(stage) = self.stages.iter().find(|stage| stage.number == report.stage as usize)
        {
            stage.note_report(task, report, &self.nodes);
        }
    }

    /// The gateway's scans follow failovers and changed tables, and its memory may hold what one task's does not.
    fn take_back(&self, error: DataFusionError, context: Arc<TaskContext>) -> Result<Rows> {
        let cause = translate(&error);
        if is_data_exception(&cause.sqlstate) || self.cancel.is_cancelled() {
            return Err(error);
        }
        if cause.sqlstate == INTERNAL_ERROR {
            warn!(error = %cause, "a shuffle has failed, and the access node runs its work");
        } else {
            info!(error = %cause, "a shuffle has failed, and the access node runs its work");
        }
        self.failure.get_or_init(|| cause.message);

        let mut plan = reset_plan_states(Arc::clone(&self.replaced))?;
        if let Some(order) = &self.order {
            plan = Arc::new(SortPreservingMergeExec::new(order.clone(), plan).with_fetch(self.replaced.fetch()));
        }
        Ok(execute_stream(stoppable(plan, &self.cancel)?, context)?.boxed())
    }
}

/// Returns a batch only once the next one, or the end, has come. A LIMIT stops reading at its last row, and the reports
/// of the tasks come after that row.
fn one_behind(rows: Rows) -> Rows {
    let next = |mut rows: std::pin::Pin<Box<stream::Peekable<Rows>>>| async move {
        let next = rows.next().await?;
        rows.as_mut().peek().await;
        Some((next, rows))
    };
    stream::unfold(Box::pin(rows.peekable()), next).boxed()
}

impl fmt::Debug for GatherExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for GatherExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for GatherExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "GatherExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.0.properties
    }

    fn statistics_from_inputs(&self, _inputs: &[Arc<Statistics>], _args: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(statistics_of(&self.0.replaced))
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let schema = self.schema();
        let rows = stream::once(Arc::clone(&self.0).run(context)).try_flatten();
        let rows = rows.map(move |batch| with_schema(&batch?, &schema).map_err(external));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
