//! Lets the library call data nodes through our channels, with their certificates and their check of the node (R52).

use std::sync::Arc;

use arrow::array::RecordBatch;
use async_trait::async_trait;
use datafusion::common::{DataFusionError, Result, internal_datafusion_err};
use datafusion::execution::TaskContext;
use datafusion::physical_plan::metrics::ExecutionPlanMetricsSet;
use datafusion_distributed::grpc::{BoxCloneSyncChannel, create_worker_client};
use datafusion_distributed::{
    ChannelResolver, CoordinatorToWorkerMsg, ExecuteTaskRequest, GetWorkerInfoRequest, GetWorkerInfoResponse,
    SetPlanRequest, WorkerChannel, WorkerToCoordinatorMsg,
};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use meridian_cluster::channel::TrafficClass;
use meridian_cluster::{Cluster, NodeChannel};
use meridian_proto::{NodeId, Rejection};
use tokio::runtime::Handle;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request};
use tower::{ServiceExt, service_fn};
use url::Url;

use crate::failure::pack;
use crate::report::{ReportSink, from_metrics};

#[derive(Clone)]
pub(crate) struct NodeResolver {
    pub cluster: Cluster,
    /// The threads that serve new connections. Those of tasks may compute for so long that a ping would time out.
    pub connections: Handle,
    /// Set at the gateway only.
    pub reports: Option<ReportSink>,
}

/// The library's client for one node. Its errors name the node.
struct NodeClient {
    client: Box<dyn WorkerChannel>,
    description: Arc<str>,
    reports: Option<ReportSink>,
}

/// The name by which the library knows a node. Addresses change, so it has the node's id.
pub(crate) fn url_of(node: NodeId) -> Url {
    Url::parse(&format!("node://{}", node.0)).expect("a number is a host")
}

#[async_trait]
impl ChannelResolver for NodeResolver {
    async fn get_worker_client_for_url(&self, url: &Url) -> Result<Box<dyn WorkerChannel>> {
        let node = url.host_str().and_then(|id| id.parse().ok()).map(NodeId);
        let node = node.ok_or_else(|| internal_datafusion_err!("{url} names no node"))?;
        let address = self.cluster.address_of(node).map_err(|rejection| pack(&rejection.into()))?;

        let channel = {
            let _entered = self.connections.enter();
            self.cluster.channels.open(node, &address, TrafficClass::Shuffles)
        };
        Ok(Box::new(NodeClient {
            client: create_worker_client(answer_failures(channel)),
            description: self.cluster.describe_node(node).into(),
            reports: self.reports.clone(),
        }))
    }
}

/// The library accepts only tonic's own error from a channel, which nobody else can make. So a failure is answered.
fn answer_failures(channel: NodeChannel) -> BoxCloneSyncChannel {
    BoxCloneSyncChannel::new(service_fn(move |request: Request<Body>| {
        let answer = channel.clone().oneshot(request);
        async move {
            let unavailable = |status: Status| Status::unavailable(status.message()).into_http::<Body>();
            Ok::<_, tonic::transport::Error>(answer.await.unwrap_or_else(unavailable))
        }
    }))
}

#[async_trait]
impl WorkerChannel for NodeClient {
    async fn coordinator_channel(
        &mut self,
        headers: HeaderMap,
        request: SetPlanRequest,
        messages: BoxStream<'static, CoordinatorToWorkerMsg>,
        metrics: ExecutionPlanMetricsSet,
        context: &Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<WorkerToCoordinatorMsg>>> {
        let task = request.task_key.task_number;
        let answers = self.client.coordinator_channel(headers, request, messages, metrics, context).await;
        let answers = answers.map_err(|error| name_node(error, &self.description))?;

        let reports = self.reports.clone();
        let note_report = move |answer: &WorkerToCoordinatorMsg| {
            if let (WorkerToCoordinatorMsg::TaskMetrics(metrics), Some(reports)) = (answer, &reports)
                && let Some(report) = from_metrics(metrics)
            {
                reports(task, &report);
            }
        };
        let description = Arc::clone(&self.description);
        Ok(answers.inspect_ok(note_report).map_err(move |error| name_node(error, &description)).boxed())
    }

    async fn execute_task(
        &mut self,
        headers: HeaderMap,
        request: ExecuteTaskRequest,
        metrics: ExecutionPlanMetricsSet,
        context: &Arc<TaskContext>,
    ) -> Result<Vec<BoxStream<'static, Result<RecordBatch>>>> {
        let mut lanes = Vec::new();
        for rows in self.client.execute_task(headers, request, metrics, context).await? {
            let description = Arc::clone(&self.description);
            lanes.push(rows.map_err(move |error| name_node(error, &description)).boxed());
        }
        Ok(lanes)
    }

    async fn get_worker_info(&mut self, request: GetWorkerInfoRequest) -> Result<GetWorkerInfoResponse> {
        self.client.get_worker_info(request).await
    }
}

/// Turns the failure of a call into 57P03. An error that the task itself has sent stays as it is.
fn name_node(error: DataFusionError, description: &str) -> DataFusionError {
    if let DataFusionError::External(cause) = error.find_root()
        && let Some(status) = cause.downcast_ref::<Status>()
    {
        return pack(&Rejection::Unavailable(format!("{description} cannot be reached: {}", status.message())).into());
    }
    error
}
