//! The gateway's part: it hands each stage to the data nodes, and reads the rows of the last one.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::LexOrdering;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, Partitioning};
use datafusion_distributed::{
    DistributedConfig, DistributedExec, DistributedExt, DistributedLeafExec, NetworkBoundary, NetworkCoalesceExec,
    NetworkShuffleExec, RouteTasksEvent, RouteTasksEventResponse, RouteTasksHandler,
};
use futures::future::{BoxFuture, select_all};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use meridian_cluster::Cluster;
use meridian_fragment::join::{ExecPlanRef, column};
use meridian_planner_base::errors::external;
use meridian_proto::{NodeId, Rejection};
use tokio::runtime::Handle;
use url::Url;
use uuid::Uuid;

use crate::channels::{NodeResolver, url_of};
use crate::codec::TaskCodec;
use crate::failure::unpack;
use crate::host::{RoleLimit, context_of};
use crate::relay::Batches;
use crate::report::ReportSink;
use crate::task::{CONNECTION_BUFFER_BYTES, TaskExec, TaskPlanExec, properties_of, relabel};

pub struct Stage {
    /// A number that no other stage of the run has.
    pub number: usize,
    pub schema: SchemaRef,
    /// The plan of each task, in the order of the run's nodes.
    pub plans: Vec<Bytes>,
    pub inputs: Vec<ShuffledInput>,
}

/// The rows of another stage. Those with equal keys reach the same lane of the same task.
pub struct ShuffledInput {
    /// Positions of the columns that are hashed.
    pub keys: Vec<usize>,
    pub stage: Stage,
}

pub struct StageRun {
    pub cluster: Cluster,
    pub nodes: Vec<NodeId>,
    pub lane_count: usize,
    /// The order in which each task of the last stage returns its rows, and in which the gateway merges them.
    pub order: Option<LexOrdering>,
    /// The number of rows that suffice.
    pub fetch: Option<usize>,
    /// Gets the reports of all tasks before the rows end.
    pub reports: ReportSink,
}

/// Gives task `n` of every stage to node `n`.
struct FixedRoutes(Vec<Url>);

/// Builds the library's plan of one run.
struct StageLinker<'a> {
    run: &'a StageRun,
    query: Uuid,
    role: Option<RoleLimit>,
}

/// Runs a stage with all that it reads. Dropping the stream ends the tasks on all nodes.
pub fn start(last: &Stage, run: &StageRun, context: &TaskContext) -> Result<SendableRecordBatchStream> {
    assert!(!run.nodes.is_empty() && run.lane_count > 0, "a stage needs a lane");
    let role = context.session_config().get_extension::<RoleLimit>().map(|role| RoleLimit::clone(&role));
    let linker = StageLinker { run, query: Uuid::new_v4(), role };

    // R74: each merged stream has a connection of its own, since each task of the last stage has a single output.
    let gathered = NetworkCoalesceExec::try_new(linker.task_of(last, 1)?, run.nodes.len(), 1)?;
    let gathered = linker.numbered(&gathered, last)?;
    let head: ExecPlanRef = match &run.order {
        Some(order) => Arc::new(SortPreservingMergeExec::new(order.clone(), gathered).with_fetch(run.fetch)),
        None => Arc::new(CoalescePartitionsExec::new(gathered).with_fetch(run.fetch)),
    };

    let rows = DistributedExec::new(head).execute(0, coordinating_context(run, context))?;
    let rows = until_node_is_down(rows.map_err(|error| external(unpack(&error))).boxed(), run);
    let schema = Arc::clone(&last.schema);
    Ok(Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&schema), relabel(rows, schema))))
}

impl StageLinker<'_> {
    fn task_of(&self, stage: &Stage, output_count: usize) -> Result<ExecPlanRef> {
        assert_eq!(stage.plans.len(), self.run.nodes.len(), "each node has one task of a stage");
        let plans = stage.plans.iter().cloned().map(TaskPlanExec::of);
        let plan = DistributedLeafExec::try_new(TaskPlanExec::of(Bytes::new()), plans)?;

        let mut children: Vec<ExecPlanRef> = vec![Arc::new(plan)];
        for input in &stage.inputs {
            children.push(self.shuffle_of(input)?);
        }
        Ok(Arc::new(TaskExec {
            children,
            lane_count: self.run.lane_count,
            role: self.role.clone(),
            properties: properties_of(Arc::clone(&stage.schema), output_count),
            hosted: None,
        }))
    }

    fn shuffle_of(&self, input: &ShuffledInput) -> Result<ExecPlanRef> {
        let keys = input.keys.iter().map(|position| column(&input.stage.schema, *position)).collect();
        let rows = self.task_of(&input.stage, self.run.lane_count)?;
        let hashed = RepartitionExec::try_new(rows, Partitioning::Hash(keys, self.run.lane_count))?;
        self.numbered(&NetworkShuffleExec::try_new(Arc::new(hashed), self.run.nodes.len())?, &input.stage)
    }

    /// The boundary with the identity by which data nodes find the tasks of its stage.
    fn numbered(&self, boundary: &dyn NetworkBoundary, stage: &Stage) -> Result<ExecPlanRef> {
        let datafusion_distributed::Stage::Local(mut local) = boundary.input_stage().clone() else {
            return internal_err!("a new stage has been sent already");
        };
        local.query_id = self.query;
        local.num = stage.number;
        Ok(boundary.with_input_stage(datafusion_distributed::Stage::Local(local))?)
    }
}

impl RouteTasksHandler for FixedRoutes {
    fn handle(&self, _event: RouteTasksEvent<'_>) -> Option<Result<RouteTasksEventResponse>> {
        Some(Ok(RouteTasksEventResponse::new(self.0.clone())))
    }
}

fn coordinating_context(run: &StageRun, context: &TaskContext) -> Arc<TaskContext> {
    let mut options = DistributedConfig::default();
    options.compression = "none".to_owned();
    options.shuffle_batch_size = context.session_config().batch_size();
    options.worker_connection_buffer_budget_bytes = CONNECTION_BUFFER_BYTES;
    // Without metrics, the call that brings a task would be answered at once, and that ends the task.
    options.collect_metrics = true;

    let reports = Some(Arc::clone(&run.reports));
    let resolver = NodeResolver { cluster: run.cluster.clone(), connections: Handle::current(), reports };

    let mut config = context.session_config().clone();
    config.set_distributed_option_extension(options);
    config.set_distributed_user_codec(TaskCodec { destination: None });
    config.set_distributed_channel_resolver(resolver);
    config.set_distributed_route_tasks_handler(FixedRoutes(run.nodes.iter().copied().map(url_of).collect()));
    context_of(config, context.runtime_env())
}

/// Ends the rows with 57P03 once a node of the run counts as dead. A node that hangs closes no connection.
fn until_node_is_down(rows: Batches, run: &StageRun) -> Batches {
    let cluster = run.cluster.clone();
    let nodes = run.nodes.clone();
    let down = async move { select_all(nodes.iter().map(|node| cluster.down(*node).boxed())).await.0 }.boxed();

    let next = |state: Option<(Batches, BoxFuture<'static, Rejection>)>| async move {
        let (mut rows, mut down) = state?;
        tokio::select! {
            biased;
            next = rows.next() => match next? {
                Ok(batch) => Some((Ok(batch), Some((rows, down)))),
                Err(error) => Some((Err(error), None)),
            },
            rejection = &mut down => Some((Err(external(rejection)), None)),
        }
    };
    stream::unfold(Some((rows, down)), next).fuse().boxed()
}
