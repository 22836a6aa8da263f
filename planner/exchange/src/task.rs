//! A task as the library sees it: one operator, whose children are its plan as bytes and then its shuffled inputs.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use bytes::Bytes;
use datafusion::common::{Result, internal_datafusion_err, internal_err};
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::metrics::MetricsSet;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, ReplaceChildrenOptions,
};
use datafusion_distributed::DistributedTaskContext;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_cluster::channel::SHUFFLE_WINDOW_BYTES;
use meridian_cluster::scan::with_schema;
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::{EndableWork, charged, operator_methods};
use meridian_planner_base::errors::{external, translate};
use parking_lot::{Mutex, MutexGuard};

use crate::failure::{pack, unpack};
use crate::host::{RoleLimit, StartedTask, TaskHost, TaskStart};
use crate::relay::{Batches, TaskEnd, UnreadRows};
use crate::report::to_metrics;

/// Unread rows that the library holds for each connection, beside those in its window. Its default is 64 MiB.
pub(crate) const CONNECTION_BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone)]
pub(crate) struct TaskExec {
    pub children: Vec<ExecPlanRef>,
    pub lane_count: usize,
    pub role: Option<RoleLimit>,
    pub properties: Arc<PlanProperties>,
    /// Set on the data node.
    pub hosted: Option<HostedTask>,
}

#[derive(Clone)]
pub(crate) struct HostedTask {
    host: Arc<TaskHost>,
    end: TaskEnd,
    state: Arc<Mutex<TaskState>>,
}

#[derive(Default)]
struct TaskState {
    /// The outputs that were not asked for yet; `None` before the start.
    outputs: Option<Vec<Option<Batches>>>,
    report: Option<Box<dyn Fn() -> Vec<u8> + Send + Sync>>,
}

/// The plan of one task. Only a leaf can differ between the tasks of a stage.
#[derive(Debug)]
pub(crate) struct TaskPlanExec {
    pub plan: Bytes,
    properties: Arc<PlanProperties>,
}

impl HostedTask {
    pub fn new(host: Arc<TaskHost>, end: TaskEnd) -> Self {
        Self { host, end, state: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, TaskState> {
        self.state.lock()
    }
}

impl TaskExec {
    /// Starts all lanes at once. Returns their outputs.
    fn start(&self, hosted: &HostedTask, state: &mut TaskState, network: &Arc<TaskContext>) -> Result<Vec<Batches>> {
        let [plan, inputs @ ..] = &self.children[..] else { return internal_err!("a task has no children") };
        let Some(plan) = plan.downcast_ref::<TaskPlanExec>() else { return internal_err!("a task has no plan") };
        let context = hosted.host.context(self.role.as_ref(), self.lane_count, network.session_config().batch_size());

        // The library's own reservations cannot fail, so nothing else would limit the number of tasks.
        let connection_count = inputs.len() * DistributedTaskContext::from_ctx(network).task_count;
        let buffers = MemoryConsumer::new("shuffled rows").register(context.memory_pool());
        buffers.try_grow(connection_count * (CONNECTION_BUFFER_BYTES + SHUFFLE_WINDOW_BYTES as usize))?;

        let end = hosted.end.clone();
        let work = EndableWork::new(move || end.end_for_memory());
        let outputs = charged(Some(work.account()), || -> Result<Vec<Batches>> {
            let open_lane = |lane| inputs.iter().map(|input| open_input(input, lane, network, &hosted.end)).collect();
            let lanes = (0..self.lane_count).map(open_lane).collect::<Result<_>>()?;
            let task = TaskStart { plan: plan.plan.clone(), lanes, context, cancel: hosted.end.cancel.clone() };

            let StartedTask { outputs, report } = hosted.host.runner.start(task)?;
            state.report = Some(report);
            Ok(outputs.into_iter().map(|rows| hosted.end.relay(rows.boxed(), UnreadRows::Dropped)).collect())
        })?;

        let hosted = hosted.clone();
        tokio::spawn(async move {
            hosted.end.cancel.cancelled().await;
            hosted.state().report = None;
            drop((work, buffers));
        });
        Ok(outputs)
    }

    fn take_output(&self, hosted: &HostedTask, partition: usize, network: &Arc<TaskContext>) -> Option<Batches> {
        let mut state = hosted.state();
        if state.outputs.is_none() {
            let outputs = self.start(hosted, &mut state, network).unwrap_or_else(|error| {
                let failed = |_| stream::iter([Err(external(translate(&error)))]).boxed();
                (0..self.properties.partitioning.partition_count()).map(failed).collect()
            });
            state.outputs = Some(outputs.into_iter().map(Some).collect());
        }
        state.outputs.as_mut()?.get_mut(partition)?.take()
    }
}

/// A lane's rows of an input. They are asked for at once: the library forgets a task that is idle for ten minutes.
fn open_input(
    input: &ExecPlanRef,
    lane: usize,
    network: &Arc<TaskContext>,
    end: &TaskEnd,
) -> Result<SendableRecordBatchStream> {
    let rows = input.execute(lane, Arc::clone(network))?.map_err(|error| external(unpack(&error)));
    let rows = end.relay(relabel(rows.boxed(), input.schema()), UnreadRows::Drained);
    Ok(Box::pin(RecordBatchStreamAdapter::new(input.schema(), rows)))
}

/// Gives the rows the names and the metadata that the gateway has planned with.
pub(crate) fn relabel(rows: Batches, schema: SchemaRef) -> Batches {
    rows.map(move |batch: Result<RecordBatch>| with_schema(&batch?, &schema).map_err(external)).boxed()
}

pub(crate) fn properties_of(schema: SchemaRef, partition_count: usize) -> Arc<PlanProperties> {
    Arc::new(PlanProperties::new(
        EquivalenceProperties::new(schema),
        Partitioning::UnknownPartitioning(partition_count),
        EmissionType::Incremental,
        Boundedness::Bounded,
    ))
}

impl fmt::Debug for TaskExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for TaskExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for TaskExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "TaskExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        self.children.iter().collect()
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        Ok(Arc::new(Self { children, ..Self::clone(&self) }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        let state = self.hosted.as_ref()?.state();
        state.report.as_ref().map(|report| to_metrics(&report()))
    }

    fn execute(&self, partition: usize, network: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let Some(hosted) = &self.hosted else { return internal_err!("a task runs only on a data node") };
        let rows = self.take_output(hosted, partition, &network);
        let rows = rows.ok_or_else(|| internal_datafusion_err!("a task has no output {partition} left"))?;

        let rows = relabel(rows, self.schema()).map_err(|error| pack(&translate(&error)));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

impl TaskPlanExec {
    pub fn of(plan: Bytes) -> ExecPlanRef {
        Arc::new(Self { plan, properties: properties_of(Arc::new(Schema::empty()), 1) })
    }
}

impl DisplayAs for TaskPlanExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for TaskPlanExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "TaskPlanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        internal_err!("the plan of a task has no rows")
    }
}
