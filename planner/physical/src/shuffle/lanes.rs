//! Runs a task on a data node. Each lane builds the task's steps anew, over its own share of the inputs.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use datafusion::common::{DataFusionError, Result, internal_datafusion_err, internal_err};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::joins::PartitionMode;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_cluster::{Cluster, HeldRows};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin};
use meridian_fragment::{
    BroadcastHashJoinExec, OperatorTiming, decode, decode_operator, decode_schema, measured, operator_methods, plan_of,
    timed,
};
use meridian_planner_base::errors::external;
use meridian_planner_exchange::{StageService, StartedTask, TaskRunner, TaskStart};
use meridian_proto::Rejection;
use meridian_proto::rows::{batch_bytes, decode_rows};
use prost::Message;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::input::unite;
use super::messages::{RowsStep, ScanStep, StepKind, StepReport, TaskPlan, TaskReport, TrafficMessage};
use super::sink::open_sink;
use crate::heavy::stoppable;
use crate::long_top::with_long_tops;
use crate::source::{ClusterSource, PartitionTraffic, PlannedFragment, ReadStamp};
use crate::spilling_join::SpillingJoinExec;
use crate::yielding::time_sliced;

/// Longest wait for the catalog version that the gateway has planned with.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);

struct LaneRunner {
    cluster: Cluster,
    held: HeldRows,
}

/// The parts of a task that its lanes share.
struct Task<'a> {
    cluster: &'a Cluster,
    plan: TaskPlan,
    lane_count: usize,
    context: Arc<TaskContext>,
    cancel: CancellationToken,
    /// One for each step.
    work: Vec<StepWork>,
}

/// The sources of a step's report.
#[derive(Default)]
struct StepWork {
    /// The step's operator in each lane.
    operators: Vec<ExecPlanRef>,
    traffic: Vec<Arc<PartitionTraffic>>,
}

#[derive(Default)]
struct SentCounts {
    rows: AtomicU64,
    bytes: AtomicU64,
}

/// A step that is ready to run, as a leaf. The preparation of the next step then leaves it alone.
#[derive(Debug)]
struct SealedExec(ExecPlanRef);

/// The service by which a data node takes part in shuffles. `runtime` has the memory and the spill files for them.
#[must_use]
pub fn stage_service(cluster: Cluster, held: HeldRows, runtime: Arc<RuntimeEnv>, thread_count: usize) -> StageService {
    StageService::new(cluster.clone(), Arc::new(LaneRunner { cluster, held }), runtime, thread_count)
}

impl TaskRunner for LaneRunner {
    fn start(&self, TaskStart { plan, lanes, context, cancel }: TaskStart) -> Result<StartedTask> {
        let plan = TaskPlan::decode(plan).map_err(|error| internal_datafusion_err!("invalid task: {error}"))?;
        let work = plan.steps.iter().map(|_| StepWork::default()).collect();
        let mut task = Task { cluster: &self.cluster, plan, lane_count: lanes.len(), context, cancel, work };

        let mut outputs = Vec::new();
        for (lane, inputs) in lanes.into_iter().enumerate() {
            let mut rows = task.build_lane(lane, inputs)?;
            if let Some(sink) = &task.plan.sink {
                rows = open_sink(sink, &rows, &self.held, &task.context)?;
            }
            outputs.push(rows);
        }
        if task.plan.is_last {
            outputs = vec![task.unite_lanes(outputs)?];
        }

        let sent = Arc::new(SentCounts::default());
        let open = |output: &ExecPlanRef| Ok(sent.count(output.execute(0, Arc::clone(&task.context))?));
        let outputs = outputs.iter().map(open).collect::<Result<_>>()?;

        let Task { plan: TaskPlan { stage, .. }, work, .. } = task;
        let report = move || {
            let report = TaskReport {
                stage,
                rows_sent: sent.rows.load(Ordering::Relaxed),
                bytes_sent: sent.bytes.load(Ordering::Relaxed),
                steps: work.iter().map(StepWork::report).collect(),
            };
            report.encode_to_vec()
        };
        Ok(StartedTask { outputs, report: Box::new(report) })
    }
}

impl Task<'_> {
    fn build_lane(&mut self, lane: usize, inputs: Vec<SendableRecordBatchStream>) -> Result<ExecPlanRef> {
        let inputs = inputs.into_iter().map(plan_of).collect::<Result<Vec<_>>>()?;
        let mut built: Vec<ExecPlanRef> = Vec::new();

        for (step, work) in self.plan.steps.iter().zip(&mut self.work) {
            let operator = match &step.kind {
                Some(StepKind::Scan(scan)) => {
                    work.traffic.resize_with(scan.targets.len(), || new_traffic(self.plan.is_measured));
                    let positions = (lane..scan.targets.len()).step_by(self.lane_count);
                    open_scan(self.cluster, scan, positions, &work.traffic, &self.context)?
                }
                Some(StepKind::Rows(rows)) => open_rows(rows, lane)?,
                Some(StepKind::Shuffled(position)) => {
                    let input = inputs.get(*position as usize).cloned();
                    input.ok_or_else(|| internal_datafusion_err!("a stage has no input {position}"))?
                }
                Some(StepKind::Operator(bytes)) => for_lane(decode_operator(bytes, &pop(&mut built, 1)?)?)?,
                Some(StepKind::Join(bytes)) => decode_join(bytes, pop(&mut built, 2)?)?,
                Some(StepKind::Union(count)) => unite(pop(&mut built, *count as usize)?)?,
                None => return internal_err!("a task has an empty step"),
            };

            let mut operator = stoppable(operator, &self.cancel)?;
            if self.plan.is_measured {
                operator = timed(&operator, &|_| true)?;
                work.operators.push(Arc::clone(&operator));
            }
            built.push(Arc::new(SealedExec(operator)));
        }

        let [root] = &built[..] else { return internal_err!("the steps of a task are no tree") };
        Ok(Arc::clone(root))
    }

    fn unite_lanes(&self, lanes: Vec<ExecPlanRef>) -> Result<ExecPlanRef> {
        if self.plan.merge.is_empty() {
            return unite(lanes);
        }
        let sort = decode_operator(&self.plan.merge, &lanes[..1])?;
        let Some(sort) = sort.downcast_ref::<SortExec>() else { return internal_err!("a merge has no order") };
        Ok(Arc::new(SortPreservingMergeExec::new(sort.expr().clone(), UnionExec::try_new(lanes)?)))
    }
}

fn pop(built: &mut Vec<ExecPlanRef>, count: usize) -> Result<Vec<ExecPlanRef>> {
    let Some(start) = built.len().checked_sub(count) else { return internal_err!("a step lacks an input") };
    Ok(built.split_off(start))
}

fn new_traffic(is_measured: bool) -> Arc<PartitionTraffic> {
    Arc::new(PartitionTraffic { is_measured: is_measured.into(), ..PartitionTraffic::default() })
}

/// The rows of the scan's targets at these positions. The node reads its own shards through memory.
fn open_scan(
    cluster: &Cluster,
    scan: &ScanStep,
    positions: impl Iterator<Item = usize>,
    traffic: &[Arc<PartitionTraffic>],
    context: &Arc<TaskContext>,
) -> Result<ExecPlanRef> {
    let schema = decode_schema(&scan.schema)?;
    let source = ClusterSource { cluster: cluster.clone(), stamp: ReadStamp::from(scan.stamp) };

    let mut shards = Vec::new();
    for position in positions {
        let fragment = Arc::new(PlannedFragment::new(decode(&scan.fragment)?));
        let target = (&scan.targets[position]).into();
        let traffic = Arc::clone(&traffic[position]);
        shards.push((target, fragment, traffic));
    }

    let shard_schema = Arc::clone(&schema);
    let context = Arc::clone(context);
    let rows = stream::once(async move {
        // An older view would take new chunks for dropped ones.
        let deadline = Instant::now() + CATALOG_TIMEOUT;
        let view = source.cluster.catalog.wait_for(source.stamp.version, deadline).await.map_err(external)?;

        // If the view has the planned schema, the scan follows later ones (R18).
        let streams = shards.into_iter().map(|(target, fragment, traffic)| {
            let planned = Some(Arc::clone(&view));
            source.run(target, fragment, Arc::clone(&shard_schema), traffic, Arc::clone(&context), planned)
        });
        Ok::<_, DataFusionError>(time_sliced(stream::select_all(streams)))
    });
    plan_of(Box::pin(RecordBatchStreamAdapter::new(schema, rows.try_flatten())))
}

fn open_rows(step: &RowsStep, lane: usize) -> Result<ExecPlanRef> {
    let schema = decode_schema(&step.schema)?;
    if lane > 0 || step.rows.is_empty() {
        return Ok(Arc::new(EmptyExec::new(schema)));
    }
    let rows = decode_rows(&step.rows, &schema).map_err(|error| external(Rejection::from(error)))?;
    Ok(MemorySourceConfig::try_new_exec(&[vec![rows]], schema, None)?)
}

/// The operator as a lane runs it. A broadcast join needs none of the pauses that it makes on a shard.
fn for_lane(operator: ExecPlanRef) -> Result<ExecPlanRef> {
    let Some(broadcast) = operator.downcast_ref::<BroadcastHashJoinExec>() else { return with_long_tops(operator) };
    let rows = &broadcast.side().rows;
    let left = MemorySourceConfig::try_new_exec(&[vec![rows.clone()]], rows.schema(), None)?;
    broadcast.join().over(left, Arc::clone(broadcast.input()), PartitionMode::CollectLeft)
}

fn decode_join(bytes: &[u8], sides: Vec<ExecPlanRef>) -> Result<ExecPlanRef> {
    let (Some(join), [left, right]) = (InMemoryJoin::of(&decode_operator(bytes, &sides)?), &sides[..]) else {
        return internal_err!("a step with two inputs is no join");
    };
    Ok(Arc::new(SpillingJoinExec::try_new(join, Arc::clone(left), Arc::clone(right))?))
}

impl StepWork {
    fn report(&self) -> StepReport {
        StepReport {
            timing: OperatorTiming::together(self.operators.iter().filter_map(measured)).into(),
            bytes_spilled: self.operators.iter().map(bytes_spilled).sum(),
            traffic: self.traffic.iter().map(|traffic| TrafficMessage::of(traffic)).collect(),
        }
    }
}

fn bytes_spilled(operator: &ExecPlanRef) -> u64 {
    let own = operator.metrics().and_then(|metrics| metrics.spilled_bytes()).unwrap_or(0);
    own as u64 + operator.children().into_iter().map(bytes_spilled).sum::<u64>()
}

impl SentCounts {
    fn count(self: &Arc<Self>, rows: SendableRecordBatchStream) -> SendableRecordBatchStream {
        let schema = rows.schema();
        let sent = Arc::clone(self);
        let rows = rows.inspect_ok(move |batch| {
            sent.rows.fetch_add(batch.num_rows() as u64, Ordering::Relaxed);
            sent.bytes.fetch_add(batch_bytes(batch) as u64, Ordering::Relaxed);
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, rows.boxed()))
    }
}

impl DisplayAs for SealedExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for SealedExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "SealedExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.0.execute(partition, context)
    }
}
