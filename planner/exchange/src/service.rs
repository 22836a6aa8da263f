//! The service by which a data node runs tasks. They compute on threads of their own, which give way to the shards.

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use datafusion::common::{Result, plan_err};
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryLimit};
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion_distributed::{
    DistributedExt, NetworkShuffleExec, Worker, WorkerPlanRewriteEvent, WorkerPlanRewriteEventResponse,
    WorkerQueryContext,
};
use futures::future::{BoxFuture, ready};
use http_body_util::BodyExt;
use meridian_cluster::Cluster;
use meridian_fragment::TreeWalk;
use meridian_proto::Rejection;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use crate::channels::NodeResolver;
use crate::codec::TaskCodec;
use crate::host::{TaskHost, TaskRunner};
use crate::relay::TaskEnd;
use crate::task::{TaskExec, TaskPlanExec};

/// A thread with this niceness gets a tenth of the time of a busy shard, so a shuffle ends on a busy node too.
const NICENESS: i32 = 10;
/// Stack size of a thread, the same as for the node's other threads. Unused stack takes no memory.
const STACK_BYTES: usize = 128 << 20;
/// Rows that wait for a slower task take at most 1 / this part of the operators' memory again. Further ones spill.
const WAITING_ROWS_PART: usize = 4;

/// The threads start with the first task, and last as long as the process. If they ended before the server, the library
/// would close the streams of running tasks as if those were complete (R72).
static THREADS: OnceLock<io::Result<Runtime>> = OnceLock::new();

tokio::task_local! {
    /// Fires when the answer to the present call has ended.
    static CALL_END: CancellationToken;
}

#[derive(Clone)]
pub struct StageService {
    calls: BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>,
    thread_count: usize,
}

impl StageService {
    /// `runtime` has the memory and the spill files of all tasks. Must be called on the threads that serve the node.
    #[must_use]
    pub fn new(cluster: Cluster, runner: Arc<dyn TaskRunner>, runtime: Arc<RuntimeEnv>, thread_count: usize) -> Self {
        let network = network_runtime(&runtime);
        let host = Arc::new(TaskHost::new(runner, runtime));
        let resolver = NodeResolver { cluster, connections: Handle::current(), reports: None };

        let of_session = Arc::clone(&network);
        let open_session = move |query: WorkerQueryContext| ready(Ok(session_of(query, &host, &resolver, &of_session)));
        let server = Worker::from_session_builder(open_session).with_runtime_env(network).into_worker_server();
        Self { calls: BoxCloneSyncService::new(server), thread_count }
    }

    async fn answer(self, request: Request<Body>) -> std::result::Result<Response<Body>, String> {
        let threads = THREADS.get_or_init(|| start_threads(self.thread_count)).as_ref();
        let threads = threads.map_err(|error| format!("no threads for shuffles: {error}"))?;

        // The answer to the call that brings a task lasts until the statement ends, or its gateway is lost.
        let end = CancellationToken::new();
        let guard = end.clone().drop_guard();
        let call = threads.spawn(CALL_END.scope(end, self.calls.oneshot(request)));
        let Ok(response) = call.await.map_err(|error| error.to_string())?;

        Ok(response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _held = &guard;
                frame
            }))
        }))
    }
}

impl NamedService for StageService {
    const NAME: &'static str = "worker.WorkerService";
}

impl Service<Request<Body>> for StageService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, std::result::Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<std::result::Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let answer = self.clone().answer(request);
        let reject = |reason| Status::from(Rejection::Unavailable(reason)).into_http();
        Box::pin(async move { Ok(answer.await.unwrap_or_else(reject)) })
    }
}

fn start_threads(count: usize) -> io::Result<Runtime> {
    let give_way = || {
        // SAFETY: the call touches no memory. On Linux it concerns the calling thread alone.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS) };
    };
    Builder::new_multi_thread()
        .worker_threads(count)
        .thread_name("stage")
        .thread_stack_size(STACK_BYTES)
        .on_thread_start(give_way)
        .enable_all()
        .build()
}

/// The memory of the library's own operators. In the operators' pool, each of their many queues would get a share.
fn network_runtime(operators: &RuntimeEnv) -> Arc<RuntimeEnv> {
    let bytes = if let MemoryLimit::Finite(bytes) = operators.memory_pool.memory_limit() { bytes } else { usize::MAX };
    let memory_pool = Arc::new(GreedyMemoryPool::new(bytes / WAITING_ROWS_PART));
    Arc::new(RuntimeEnv { memory_pool, ..operators.clone() })
}

/// The session in which the library decodes a task and moves its rows. It has no functions.
fn session_of(
    mut query: WorkerQueryContext,
    host: &Arc<TaskHost>,
    resolver: &NodeResolver,
    network: &Arc<RuntimeEnv>,
) -> SessionState {
    let end = TaskEnd::new(CALL_END.with(CancellationToken::child_token));
    let config = query.builder.config().take().unwrap_or_default();

    let mut config = config.with_create_default_catalog_and_schema(false);
    config.set_distributed_user_codec(TaskCodec { destination: Some((Arc::clone(host), end)) });
    config.set_distributed_channel_resolver(resolver.clone());
    config.set_distributed_worker_plan_rewrite_handler(check_operators);
    SessionStateBuilder::new().with_config(config).with_runtime_env(Arc::clone(network)).build()
}

/// Rejects a stage that is more than one task between shuffles.
fn check_operators(event: WorkerPlanRewriteEvent<'_>) -> Result<WorkerPlanRewriteEventResponse> {
    let has_other = event.plan.exists(|node| {
        let moves_rows = node.is::<RepartitionExec>() || node.is::<NetworkShuffleExec>();
        Ok(!moves_rows && !node.is::<TaskExec>() && !node.is::<TaskPlanExec>())
    })?;
    if has_other {
        return plan_err!("a stage can hold only a task and its shuffles");
    }
    Ok(WorkerPlanRewriteEventResponse::new(event.plan))
}
