//! State that all sessions of an access node share.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use datafusion::common::runtime::set_join_set_tracer;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::TrackConsumersPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SessionState, TaskContext};
use meridian_backup::BackupRunner;
use meridian_cluster::{Cluster, Transaction, TransactionClient};
use meridian_fragment::OperatorPool;
use meridian_hyperfunctions::string_budget::set_bytes_max;
use meridian_planner_base::activity::{ActivityRegistry, NodeDirectories};
use meridian_planner_base::advisory::AdvisoryLocks;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::notifications::NotificationBroker;
use meridian_planner_base::peers::GatewayPeers;
use meridian_planner_base::role_memory::{OPERATOR_BYTES_MIN, RolePool};
use meridian_planner_base::schedule::after_success;
use meridian_planner_base::sequences::SequenceCache;
use meridian_planner_base::supervision::InheritedAccounts;
use meridian_planner_base::table_locks::TableLocks;
use meridian_planner_catalog::timescale::catalog_functions::archive_period;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_logical::physical::MeridianQueryPlanner;
use meridian_planner_logical::state::base_state;
use meridian_planner_physical::heavy::HeavyThreads;
use meridian_planner_physical::operators::StringLength;
use meridian_planner_physical::shuffle::RoleLimit;
use meridian_planner_physical::statistics::StatisticsCache;
use meridian_planner_physical::strings::{TEXT_BATCH_ROWS, TURN_BYTES};
use meridian_proto::sqlstate::INSUFFICIENT_RESOURCES;
use meridian_proto::{DatabaseId, NodeId};
use meridian_store::StoreLocations;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::plan_cache::PlanCache;
use meridian_planner_generic::generic_scan::ORDER_JOINS;

/// Maximum size of strings that functions create. They may use a quarter of the statements' memory, but never more than
/// this.
const CREATED_STRING_BYTES_MAX: usize = 128 << 20;

/// Number of operators that the error for exhausted memory names, beginning with the largest.
const CONSUMERS_NAMED: NonZeroUsize = NonZeroUsize::new(5).unwrap();

/// Limits for all statements of a node together.
#[derive(Clone, Debug)]
pub struct StatementResources {
    pub memory_bytes: usize,
    /// Threads that compute one statement together.
    pub threads: usize,
    pub data_directory: PathBuf,
    /// Directory for spilled data; empty at the start.
    pub temporary_files: PathBuf,
    pub temporary_bytes_max: u64,
}

impl StatementResources {
    /// The memory pool and the spill files of the node's statements.
    pub fn runtime(&self) -> Result<Arc<RuntimeEnv>, SqlError> {
        // Fails if another node of the process has set the same before.
        let _ = set_join_set_tracer(&InheritedAccounts);

        let pool = TrackConsumersPool::new(OperatorPool::new(self.memory_bytes, OPERATOR_BYTES_MIN), CONSUMERS_NAMED);
        let files = DiskManagerBuilder::default()
            .with_mode(DiskManagerMode::Directories(vec![self.temporary_files.clone()]))
            .with_max_temp_directory_size(self.temporary_bytes_max);
        Ok(RuntimeEnvBuilder::new().with_memory_pool(Arc::new(pool)).with_disk_manager_builder(files).build_arc()?)
    }
}

/// State of an access node's gateway. Clones share all of it.
#[derive(Clone)]
pub struct GatewayContext {
    pub cluster: Cluster,
    pub transactions: TransactionClient,
    pub node: NodeId,
    pub backups: Arc<BackupRunner>,
    pub runtime: Arc<RuntimeEnv>,
    /// Functions, options and rules that all statements start with.
    pub(crate) base: Arc<SessionState>,
    /// Context for the execution of plans.
    tasks: Arc<TaskContext>,
    /// Context for plans that store strings, with smaller batches.
    text_tasks: Arc<TaskContext>,
    /// Permits for statements that store long strings.
    pub(crate) long_string_permits: Arc<Semaphore>,
    pub(crate) heavy: Arc<HeavyThreads>,
    pub plans: Arc<PlanCache>,
    pub(crate) statistics: Arc<StatisticsCache>,
    pub locks: Arc<AdvisoryLocks>,
    pub table_locks: Arc<TableLocks>,
    pub notifications: Arc<NotificationBroker>,
    pub(crate) sequences: Arc<SequenceCache>,
    pub activity: Arc<ActivityRegistry>,
    queries: Arc<AtomicU64>,
    limited: Arc<Mutex<LimitedContexts>>,
}

/// The budget for strings that functions create, beside `memory_bytes` for statements.
#[must_use]
pub fn string_bytes_max(memory_bytes: usize) -> usize {
    (memory_bytes / 4).min(CREATED_STRING_BYTES_MAX)
}

/// The contexts of open sessions with a memory limit, by role and limit.
type LimitedContexts = HashMap<(String, u64), Weak<GatewayContext>>;

impl GatewayContext {
    pub fn new(
        cluster: Cluster,
        transactions: TransactionClient,
        node: NodeId,
        resources: &StatementResources,
        locations: StoreLocations,
    ) -> Result<Arc<Self>, SqlError> {
        let memory_bytes = resources.memory_bytes;
        let runtime = resources.runtime()?;
        set_bytes_max(string_bytes_max(memory_bytes));
        // Each partition of an operator has buffers of its own, so little memory also limits their number.
        let partitions = resources.threads.min((memory_bytes / TURN_BYTES).max(2));
        let base = base_state(Arc::clone(&runtime), Arc::new(MeridianQueryPlanner), Arc::new(ORDER_JOINS), partitions);
        let tasks = base.task_ctx();
        let small = tasks.session_config().clone().with_batch_size(TEXT_BATCH_ROWS);
        let text_tasks = Arc::new(TaskContext::from(&base).with_session_config(small));
        let heavy = HeavyThreads::start(resources.threads.max(2)).map_err(|error| {
            SqlError::new(INSUFFICIENT_RESOURCES, format!("could not start the threads of queries: {error}"))
        })?;
        let sequences = Arc::new(SequenceCache::new(cluster.clone(), node));
        let peers = GatewayPeers { cluster: cluster.clone(), node };
        let directories =
            NodeDirectories { data: resources.data_directory.clone(), temporary: resources.temporary_files.clone() };
        let backups =
            BackupRunner::new(cluster.clone(), transactions.clone(), node, locations, archive_period, after_success);
        Ok(Arc::new(Self {
            cluster,
            transactions,
            node,
            backups: Arc::new(backups),
            runtime,
            base: Arc::new(base),
            tasks,
            text_tasks,
            long_string_permits: Arc::new(Semaphore::new((memory_bytes / TURN_BYTES).clamp(2, Semaphore::MAX_PERMITS))),
            heavy: Arc::new(heavy),
            plans: Arc::default(),
            statistics: Arc::default(),
            locks: Arc::new(AdvisoryLocks::new(peers.clone())),
            table_locks: Arc::new(TableLocks::new(peers.clone())),
            notifications: Arc::new(NotificationBroker::new(peers.clone(), memory_bytes)),
            sequences,
            activity: Arc::new(ActivityRegistry::new(peers, clock_us(), directories)),
            queries: Arc::new(AtomicU64::new(1)),
            limited: Arc::default(),
        }))
    }

    /// The context of one database. Its views of the catalog have only that database, and its commands name only that.
    #[must_use]
    pub fn of_database(&self, id: DatabaseId) -> Arc<Self> {
        Arc::new(Self {
            cluster: self.cluster.of_database(id),
            transactions: self.transactions.of_database(id),
            ..self.clone()
        })
    }

    /// The context that all sessions of a role share. A limit of 0 is none.
    pub(crate) fn of_role(self: Arc<Self>, role: &str, limit_kib: u64) -> Arc<Self> {
        if limit_kib == 0 {
            return self;
        }
        let mut limited = self.limited.lock();
        limited.retain(|_, context| context.strong_count() > 0);
        let known = limited.entry((role.to_owned(), limit_kib)).or_default();
        let limit = RoleLimit { role: role.to_owned(), kib: limit_kib };
        let context = known.upgrade().unwrap_or_else(|| Arc::new(self.within(limit)));
        *known = Arc::downgrade(&context);
        context
    }

    fn within(&self, limit: RoleLimit) -> Self {
        let runtime = RolePool::runtime_within(&self.runtime, limit.kib);
        let limit = Arc::new(limit);
        let [tasks, text_tasks] = [&self.tasks, &self.text_tasks].map(|model| {
            let config = model.session_config().clone().with_extension(Arc::clone(&limit));
            let tasks = TaskContext::from(self.base.as_ref()).with_session_config(config);
            Arc::new(tasks.with_runtime(Arc::clone(&runtime)))
        });
        Self { runtime, tasks, text_tasks, ..self.clone() }
    }

    /// Begins a session's transaction on the data nodes, and notes it for `pg_blocking_pids`.
    pub(crate) fn begin(&self, pid: i32) -> Transaction {
        let transaction = self.transactions.begin();
        self.activity.note(pid, |doing| doing.writes = Some(transaction.id()));
        self.table_locks.note_writes(pid, transaction.id());
        transaction
    }

    /// The execution context for a plan that stores such strings.
    pub(crate) fn tasks_for(&self, texts: StringLength) -> Arc<TaskContext> {
        Arc::clone(if texts == StringLength::None { &self.tasks } else { &self.text_tasks })
    }

    /// The next statement's number, which identifies it in the logs of all nodes.
    pub(crate) fn next_query(&self) -> u64 {
        self.queries.fetch_add(1, Ordering::Relaxed)
    }
}
