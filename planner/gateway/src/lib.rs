//! The gateway of an access node, where clients connect. Its four front ends share sessions and authorization:
//! PostgreSQL's protocol (`pg`), `jobs`, `grpc` and `http`. The last two share a `port` with the `console`, and run
//! each request as a `call` on `ipc` data.
//!
//! A front end passes statement texts and parameters to a [`Session`], and turns its [`StatementOutcome`] into
//! messages. The crates beside this one parse, plan and run the statements. None of them opens a data file.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation, clippy::cast_sign_loss))]

pub mod counters;
mod recording;
mod period_cuts;
mod jobs;
pub mod pg;
pub mod sessions;
mod abandoned_ddl;

mod ipc;

mod call;

mod grpc;
mod http;
mod console;

mod port;

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::CleanupTasks;
use meridian_planner_base::notifications::NotificationBroker;
use meridian_planner_catalog::long_names::has_name;
use meridian_planner_syntax::tokens::IS_STORED_NAME;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{Instrument, info_span};

pub use meridian_fragment::{AccountingAllocator, MemoryAccount, end_largest};
pub use meridian_planner_base::error::SqlError;
pub use meridian_planner_base::outcome::{CopyIn, OutputColumn, RowStream, SqlNotice, StatementOutcome};
pub use meridian_planner_base::password::{default_verifier, random_password};
pub use meridian_planner_base::usage::SessionStatistics;
pub use meridian_planner_catalog::timescale::catalog_functions::archive_period;
pub use meridian_planner_session::context::{self, GatewayContext, StatementResources};
pub use meridian_planner_session::plan_cache::{PlanCache, PlanCacheFigures};
pub use meridian_planner_session::{AnalyzedStatement, Session, TransactionStatus};
pub use meridian_planner_syntax::statement::Statement;

pub use self::console::DemoFile;
pub use self::counters::GatewayCounters;
pub use self::http::line_file;
pub use self::pg::LoginChecks;

/// Default limit of connected clients.
pub const CONNECTIONS_MAX: usize = 1000;
/// Default limit of memory for long messages of all clients: 12 batches of 10 MB from bulk loaders at the same time.
pub const MESSAGE_BYTES_MAX: usize = 128 << 20;
/// Default time that statements and transactions get to end after a shutdown has begun.
pub const DRAIN: Duration = Duration::from_secs(10);

pub struct GatewayOptions {
    /// Listener for SQL clients. The caller binds it, so that a port in use is reported before anything else starts.
    pub sql_listener: TcpListener,
    pub context: Arc<GatewayContext>,
    pub connections_max: usize,
    /// Memory for messages of all clients, beyond the share that each connection has.
    pub message_bytes_max: usize,
    /// Memory for the parsed series of line protocol and remote write.
    pub series_cache_bytes: usize,
    pub admission: LoginChecks,
    pub drain: Duration,
    pub demo_files: Vec<DemoFile>,
}

impl GatewayOptions {
    #[must_use]
    pub fn new(sql_listener: TcpListener, context: Arc<GatewayContext>, admission: LoginChecks) -> Self {
        Self {
            sql_listener,
            context,
            connections_max: CONNECTIONS_MAX,
            message_bytes_max: MESSAGE_BYTES_MAX,
            series_cache_bytes: 0,
            admission,
            drain: DRAIN,
            demo_files: Vec::new(),
        }
    }
}

/// A running gateway. Dropping it stops accepting clients, and closes connections without waiting for them.
pub struct Gateway {
    counters: Arc<GatewayCounters>,
    plans: Arc<PlanCache>,
    usage: Arc<SessionStatistics>,
    notifications: Arc<NotificationBroker>,
    cleanup: CleanupTasks,
    closing: CancellationToken,
    accepting: Option<JoinHandle<()>>,
    jobs: Option<JoinHandle<()>>,
    calls: Option<JoinHandle<()>>,
    _lease: DropGuard,
}

/// Starts to serve SQL clients, and the `connections` of gRPC and HTTP. Must be called within a tokio runtime.
#[must_use]
pub fn start(options: GatewayOptions, connections: mpsc::Receiver<TcpStream>) -> Gateway {
    let counters = Arc::new(GatewayCounters::default());
    let closing = CancellationToken::new();
    let GatewayOptions {
        sql_listener,
        context,
        connections_max,
        message_bytes_max,
        series_cache_bytes,
        admission,
        drain,
        demo_files,
    } = options;
    let cleanup = context.cluster.cleanup.clone();
    let catalog = context.cluster.catalog.clone();
    IS_STORED_NAME.get_or_init(|| Box::new(move |name| has_name(&catalog.current(), name)));
    let (plans, usage) = (Arc::clone(&context.plans), Arc::clone(&context.activity.usage));
    let (locks, activity) = (Arc::clone(&context.locks), Arc::clone(&context.activity));
    // Transactions that go on after the front end has closed may hold advisory locks.
    let ended = CancellationToken::new();
    start_task("lock lease", &ended, async move { locks.keep_lease(&activity).await });
    let (notifications, broker) = (Arc::clone(&context.notifications), Arc::clone(&context.notifications));
    start_task("notifications", &ended, async move { broker.run().await });
    let (counted, stopped) = (Arc::clone(&counters), closing.clone());
    start_task("abandoned DDL", &closing, abandoned_ddl::end_abandoned(Arc::clone(&context)));
    start_task("history", &closing, recording::keep_history(Arc::clone(&context)));
    let jobs = tokio::spawn(jobs::run(Arc::clone(&context), closing.clone(), drain));
    let front_end =
        Arc::new(pg::FrontEndState::new(context, counted, connections_max, message_bytes_max, admission, stopped));
    let calls = tokio::spawn(port::serve(Arc::clone(&front_end), connections, series_cache_bytes, demo_files, drain));
    let accepting = tokio::spawn(pg::accept(front_end, sql_listener, drain));
    Gateway {
        counters,
        plans,
        usage,
        notifications,
        cleanup,
        closing,
        accepting: Some(accepting),
        jobs: Some(jobs),
        calls: Some(calls),
        _lease: ended.drop_guard(),
    }
}

/// Runs a task in the background until `end` fires. Its log lines carry its name.
fn start_task(name: &'static str, end: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
    let task = task.instrument(info_span!(parent: None, "task", name));
    tokio::spawn(end.clone().run_until_cancelled_owned(task));
}

impl Gateway {
    #[must_use]
    pub fn counters(&self) -> Arc<GatewayCounters> {
        Arc::clone(&self.counters)
    }

    /// The plan cache of its sessions.
    #[must_use]
    pub fn plans(&self) -> Arc<PlanCache> {
        Arc::clone(&self.plans)
    }

    #[must_use]
    pub fn usage(&self) -> Arc<SessionStatistics> {
        Arc::clone(&self.usage)
    }

    /// Stops accepting clients, disconnects idle ones, and gives open transactions the drain time to end.
    pub async fn shutdown(mut self) {
        self.closing.cancel();
        for task in [self.accepting.take(), self.jobs.take(), self.calls.take()].into_iter().flatten() {
            if let Err(error) = task.await {
                tracing::error!(error = %error, "the gateway did not stop cleanly");
            }
        }
        tokio::join!(self.notifications.close(), self.cleanup.drain());
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.closing.cancel();
    }
}
