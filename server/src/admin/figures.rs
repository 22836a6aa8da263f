//! The metric values of this process. They are collected on request: by the admin port, or by an access node through
//! the service `SessionStatistics`.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::OptionFuture;
use meridian_cluster::{CatalogView, Cluster};
use meridian_datanode::DataNode;
use meridian_meta::MetaMember;
use meridian_planner::GatewayCounters;
use meridian_planner::{PlanCache, PlanCacheFigures, SessionStatistics};
use meridian_proto::wire;
use meridian_proto::wire::usage_server::{self, UsageServer};
use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status};

use super::process::ProcessMonitor;
use crate::certificates::now_us;

/// Longest wait for the meta leader or for the disk. A scrape must succeed when they hang.
const WAIT: Duration = Duration::from_secs(1);

/// The components that provide metrics. They are added as the roles start.
#[derive(Clone)]
pub struct MetricSources(Arc<SourceCells>);

struct SourceCells {
    process: Arc<ProcessMonitor>,
    data: Arc<RwLock<Option<DataNode>>>,
    cluster: OnceLock<Cluster>,
    access: OnceLock<AccessSource>,
    /// The leader's latest placement status.
    placement: Mutex<Option<wire::PlacementStatus>>,
}

pub struct AccessSource {
    pub member: Arc<RwLock<Option<MetaMember>>>,
    pub counters: Arc<GatewayCounters>,
    pub plans: Arc<PlanCache>,
    pub usage: Arc<SessionStatistics>,
}

/// All values of `/metrics`, read at one moment.
#[derive(Default)]
pub struct MetricValues {
    pub usage: wire::UsageResponse,
    pub catalog: Option<Arc<CatalogView>>,
    pub access: Option<AccessMetricValues>,
    pub shards: Vec<wire::ShardStatus>,
}

pub struct AccessMetricValues {
    pub counters: Arc<GatewayCounters>,
    pub plans: PlanCacheFigures,
    pub member: wire::StatusResponse,
    pub is_short_of_space: bool,
    /// The health of all chunks. It stays as it was while there is no leader, so that its alerts do not fall silent.
    pub placement: Option<wire::PlacementStatus>,
}

impl MetricSources {
    pub fn new(process: ProcessMonitor, data: Arc<RwLock<Option<DataNode>>>) -> Self {
        let (cluster, access, placement) = Default::default();
        Self(Arc::new(SourceCells { process: Arc::new(process), data, cluster, access, placement }))
    }

    pub fn set_access(&self, access: AccessSource) {
        self.0.access.get_or_init(|| access);
    }

    pub fn set_cluster(&self, cluster: Cluster) {
        self.0.cluster.get_or_init(|| cluster);
    }

    pub fn cluster(&self) -> Option<&Cluster> {
        self.0.cluster.get()
    }

    pub fn has_access(&self) -> bool {
        self.0.access.get().is_some()
    }

    pub fn service(&self) -> UsageServer<Self> {
        UsageServer::new(self.clone())
    }

    pub async fn figures(&self) -> MetricValues {
        let shards = async {
            let data = self.0.data.read().await;
            OptionFuture::from(data.as_ref().map(DataNode::status)).await.unwrap_or_default().shards
        };
        let usage = self.usage(wire::UsageRequest { with_data: true, ..wire::UsageRequest::default() });
        let (usage, access, shards) = tokio::join!(usage, self.access_figures(), shards);
        MetricValues { usage, catalog: self.0.cluster.get().map(|cluster| cluster.catalog.current()), access, shards }
    }

    async fn usage(&self, request: wire::UsageRequest) -> wire::UsageResponse {
        let process = Arc::clone(&self.0.process);
        let process = timeout(WAIT, spawn_blocking(move || process.usage())).await.ok().and_then(Result::ok);
        let data = self.0.data.read().await;
        let data = OptionFuture::from(data.as_ref().filter(|_| request.with_data).map(DataNode::usage)).await;
        wire::UsageResponse { process, gateway: self.0.access.get().map(|access| access.usage.read(&request)), data }
    }

    async fn access_figures(&self) -> Option<AccessMetricValues> {
        let source = self.0.access.get()?;
        let (member, is_short_of_space, mut newest) = {
            let member = source.member.read().await;
            let member = member.as_ref()?;
            (member.status().await, member.is_short_of_space(), member.placement_status().await)
        };
        if newest.is_none() {
            let status = self.0.cluster.get()?.meta.placement_status(Instant::now() + WAIT).await;
            newest = status.ok().and_then(|status| status.placement);
        }
        let mut placement = self.0.placement.lock();
        *placement = newest.or(placement.take());
        let (counters, plans) = (Arc::clone(&source.counters), source.plans.figures());
        Some(AccessMetricValues { counters, plans, member, is_short_of_space, placement: placement.clone() })
    }
}

#[tonic::async_trait]
impl usage_server::Usage for MetricSources {
    async fn read_usage(&self, request: Request<wire::UsageRequest>) -> Result<Response<wire::UsageResponse>, Status> {
        Ok(Response::new(self.usage(request.into_inner()).await))
    }

    async fn reset_statements(
        &self,
        request: Request<wire::ResetStatementsRequest>,
    ) -> Result<Response<wire::ResetStatementsResponse>, Status> {
        if let Some(access) = self.0.access.get() {
            access.usage.reset_statements(request.get_ref(), now_us());
        }
        Ok(Response::new(wire::ResetStatementsResponse {}))
    }
}
