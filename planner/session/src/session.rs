//! State of one connection: settings, prepared statements, the open transaction. Every protocol front end executes its
//! statements through a session, one at a time.
//!
//! [`RoutineState`] is mutually recursive with [`Session`]: a function in a plan runs its SQL in a borrowing session.
//!
//! Public methods return boxed futures. An `async fn` is compiled in the crate that awaits it, with all that it awaits.

use std::any::Any;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use datafusion::execution::memory_pool::MemoryPool;
use meridian_cluster::rounds::IncomingNumber;
use meridian_pgtypes::{FormatSettings, TextEncoding};
use meridian_planner_base::activity::{ClientRegistration, ConnectionLink, ListedStatement, ListedStatementKind};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::evaluation::SharedEvaluation;
use meridian_planner_base::notifications::SessionNotifications;
use meridian_planner_base::outcome::{OutputColumn, SharedNotices, SqlNotice};
use meridian_planner_base::role_memory::limit_kib;
use meridian_planner_base::settings::{DATA_DIRECTORY, ROLE_MEMORY, SessionSettings};
use meridian_planner_catalog::actor::EffectiveRole;
use meridian_planner_catalog::statement_catalog::NamedTables;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_physical::source::FragmentSource;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::database::Database;
use meridian_proto::sqlstate::{
    DUPLICATE_PREPARED_STATEMENT, INSUFFICIENT_PRIVILEGE, INVALID_SQL_STATEMENT_NAME, SUCCESSFUL_COMPLETION,
};
use meridian_proto::{CatalogVersion, DatabaseId, SqlType, TableId};
use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

use crate::context::GatewayContext;
use crate::state::blind_writes::{BlindStage, RepeatedInserts};
use crate::state::copy::CopyState;
use crate::state::cursor_locks::CursorLocks;
use crate::state::cursors::{SessionCursors, WeakCursors};
use crate::state::nesting::{ActionCaller, NestingLevel, ReaderCaches, RoutineCaches};
use crate::state::observed_plans::ObservedPlans;
use crate::state::open_transaction::OpenTransaction;
use crate::state::result_format::ResultFormat;
use crate::state::temporary::TemporaryTables;
pub use crate::statement_snapshot::meta_deadline;
use meridian_planner_write::attempt::AttemptState;
pub use meridian_planner_write::parts::bound_rows::{BatchValues, RawParameters};
pub use meridian_planner_write::parts::insert_buffer::ByteIntake;
pub use meridian_planner_write::parts::rejections::{RejectedPoint, is_about_row};
use meridian_planner_write::parts::write_state::WriteState;

/// Transaction status, as PostgreSQL's message ReadyForQuery reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// `I`
    Idle,
    /// `T`
    Open,
    /// `E`: everything but ROLLBACK and COMMIT is rejected with 25P02.
    Failed,
}

/// A statement after analysis. It is planned again for each execution, since the catalog may have changed.
#[derive(Clone)]
pub struct AnalyzedStatement {
    pub statement: Statement,
    /// Types of `$1`, `$2`, ...
    pub parameters: Vec<SqlType>,
    /// Columns of the result; `None` if the statement returns no rows.
    pub columns: Option<Vec<OutputColumn>>,
}

pub struct Session {
    /// The context of the session's database.
    pub(crate) gateway: Arc<GatewayContext>,
    /// The context of the session's role. Its limit on memory is shared as long as a session holds it.
    _shared: Option<Arc<GatewayContext>>,
    pub(crate) user: String,
    pub(crate) database: String,
    pub(crate) pid: i32,
    /// Entry in the list of sessions; `None` until the session has a process number.
    pub(crate) registration: Option<ClientRegistration>,
    pub(crate) settings: Arc<Mutex<SessionSettings>>,
    pub(crate) prepared: HashMap<String, (AnalyzedStatement, Option<Arc<ListedStatement>>)>,
    pub(crate) notices: SharedNotices,
    pub(crate) notifications: Arc<SessionNotifications>,
    pub(crate) transaction: Option<OpenTransaction>,
    pub(crate) copy: Option<CopyState>,
    /// The last batch that the front end has announced to the gateway's rounds (R65).
    pub incoming_batch: Option<IncomingNumber>,
    /// Tables that the statement has used; in REPEATABLE READ those of the whole transaction.
    pub(crate) named: NamedTables,
    pub(crate) temporary: Option<TemporaryTables>,
    /// Whether pending DDL of the session was aborted, after which it runs no statement.
    pub(crate) is_abandoned: bool,
    pub(crate) cursors: SessionCursors,
    pub(crate) cursor_locks: CursorLocks,
    pub(crate) observed_plans: ObservedPlans,
    /// For each column of the running query, whether it is a named OID that the client wants in binary.
    pub(crate) binary_columns: Vec<bool>,
    pub(crate) result_format: Option<ResultFormat>,
    /// Whether changes were committed since the client's last statement began.
    pub(crate) has_committed: bool,
    /// Whether the running statement has sent or queued a catalog command, or emptied a table.
    pub(crate) needs_audit: bool,
    /// Number of relations so far that the session could read only with the privileges of a view's owner.
    pub(crate) privileged_reads: Arc<AtomicU64>,
    /// Start of the running statement in microseconds. It lasts over all its attempts.
    pub(crate) priority: u64,
    pub(crate) attempt: AttemptState,
    pub(crate) evaluation: SharedEvaluation,
    /// Number of rows that a routine will read of its next query.
    pub(crate) rows_wanted: Option<usize>,
    /// Whether the last ON CONFLICT has met no stored row. The next one is then tried as a plain insert.
    pub(crate) has_free_upsert_keys: bool,
    pub(crate) repeated_inserts: RepeatedInserts,
    /// Whether the last COMMIT followed an INSERT. The rows of the next INSERT then wait for a COMMIT too.
    pub(crate) commits_after_insert: bool,
    /// Whether the statement adds the columns for new fields of points. They are empty, so no reader is waited for.
    pub is_adding_fields: bool,
    pub(crate) routine_state: RoutineState,
    /// The role that statements run as, and the catalog version for which its privileges were found.
    pub(crate) actor: Mutex<Option<(CatalogVersion, Arc<EffectiveRole>)>>,
}

impl Session {
    /// `startup` contains the client's start-up parameters, such as `application_name`, `TimeZone` and `options`.
    pub fn new(
        gateway: Arc<GatewayContext>,
        user: String,
        database: &Database,
        startup: Vec<(String, String)>,
    ) -> Result<Self, SqlError> {
        let ours = |(name, _): &(String, String)| {
            !matches!(name.as_str(), "user" | "database" | "replication") && !name.starts_with("_pq_.")
        };
        let startup: Vec<_> = startup.into_iter().filter(ours).collect();
        let mut settings = SessionSettings::new(&user, &startup)?;
        settings.describe(DATA_DIRECTORY, gateway.activity.directories.data.display().to_string());
        settings.inherit_replication_factor(&gateway.cluster.catalog.current());
        let memory_kib = gateway.cluster.catalog.current().role_by_name(&user).map_or(0, |role| limit_kib(&role));
        if settings.number(ROLE_MEMORY) != memory_kib {
            settings.describe(ROLE_MEMORY, memory_kib.to_string());
        }
        if let Some(collation) = &database.collation {
            settings.describe("lc_collate", collation.locale().collate.clone());
            settings.describe("lc_ctype", collation.locale().ctype.clone());
        }
        let shared = gateway.of_role(&user, memory_kib);
        let (gateway, settings) = (shared.of_database(database.id), Arc::new(Mutex::new(settings)));
        let pid = gateway.table_locks.unlisted_pid();
        Ok(Self { pid, _shared: Some(shared), ..Self::with_settings(gateway, user, database.name.clone(), settings) })
    }

    pub(crate) fn with_settings(
        gateway: Arc<GatewayContext>,
        user: String,
        database: String,
        settings: Arc<Mutex<SessionSettings>>,
    ) -> Self {
        let cursors = SessionCursors::default();
        let (broker, pool) = (Arc::clone(&gateway.notifications), Arc::clone(&gateway.runtime.memory_pool));
        Self {
            routine_state: RoutineState::new(&gateway, &cursors, ReaderCaches::default()),
            notifications: Arc::new(SessionNotifications::new(broker, pool, gateway.cluster.meta.database())),
            gateway,
            _shared: None,
            user,
            database,
            pid: 0,
            registration: None,
            settings,
            prepared: HashMap::new(),
            notices: SharedNotices::default(),
            transaction: None,
            copy: None,
            incoming_batch: None,
            named: NamedTables::default(),
            temporary: None,
            is_abandoned: false,

            cursors,
            cursor_locks: CursorLocks::default(),
            observed_plans: ObservedPlans::default(),
            binary_columns: Vec::new(),
            result_format: None,
            has_committed: false,
            needs_audit: false,
            privileged_reads: Arc::default(),
            priority: 0,
            attempt: AttemptState::default(),
            evaluation: SharedEvaluation::default(),
            rows_wanted: None,
            has_free_upsert_keys: false,
            repeated_inserts: RepeatedInserts::default(),
            commits_after_insert: false,
            is_adding_fields: false,
            actor: Mutex::default(),
        }
    }

    /// The client's role is no superuser, which the client is told. `stored` are the settings of its role and database.
    pub fn begin_limited(&mut self, stored: &[(String, String)]) -> Result<(), SqlError> {
        self.settings().begin_limited(stored)
    }

    /// Sets the session's process number, which `pg_backend_pid()` returns, and lists the session as active.
    pub fn identify(&mut self, pid: i32, peer: SocketAddr) {
        self.pid = pid;
        let activity = &self.gateway.activity;
        self.registration =
            Some(activity.enter(pid, &self.user, self.database_id(), Some(peer), &self.settings, clock_us()));
    }

    /// Lets other sessions signal this one.
    pub fn attach_link(&self, link: Box<dyn ConnectionLink>) {
        if let Some(present) = &self.registration {
            present.attach(link);
        }
    }

    /// Sets the parameters that describe the port at which the client came in.
    pub fn describe_server(&self, address: Option<SocketAddr>, has_tls: bool, connections_max: usize) {
        let mut settings = self.settings();
        if let Some(address) = address {
            settings.describe("listen_addresses", address.ip().to_canonical().to_string());
            settings.describe("port", address.port().to_string());
        }
        settings.describe("ssl", if has_tls { "on" } else { "off" }.to_owned());
        settings.describe("max_connections", connections_max.to_string());
    }

    /// Keeps decimals in results, for a client that gets Arrow.
    pub fn keep_decimals(&self) {
        self.settings().keeps_decimals = true;
    }

    /// Notes the start of a statement. `query` is its text; `None` if the text was noted before.
    pub fn begin_statement(&self, query: Option<&str>) {
        self.log_duration();
        if let Some(present) = &self.registration {
            present.begin(query, clock_us());
        }
    }

    /// Notes which statement of a message with several runs next, for the log.
    pub fn note_statement(&self, text: &str) {
        if let Some(present) = &self.registration {
            present.note_statement(text);
        }
    }

    /// Whether a transaction is open, be it an implicit one.
    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    #[must_use]
    pub fn database(&self) -> &str {
        &self.database
    }

    #[must_use]
    pub fn database_id(&self) -> DatabaseId {
        self.gateway.cluster.meta.database()
    }

    pub(crate) fn settings(&self) -> MutexGuard<'_, SessionSettings> {
        self.settings.lock()
    }

    /// The settings, with those that tell a standby brought up to date.
    pub(crate) fn current_settings(&self) -> MutexGuard<'_, SessionSettings> {
        let (is_standby, mut settings) = (self.gateway.cluster.catalog.current().is_standby(), self.settings());
        settings.note_standby(is_standby);
        settings
    }

    /// Saves a named prepared statement. Parse messages and SQL's PREPARE share one namespace. Fails with 42P05 if the
    /// name is taken.
    pub fn save_prepared(
        &mut self,
        name: &str,
        prepared: AnalyzedStatement,
        is_from_sql: bool,
    ) -> Result<(), SqlError> {
        if self.prepared.contains_key(name) {
            return Err(SqlError::new(
                DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{name}\" already exists"),
            ));
        }
        let kind = ListedStatementKind::Statement {
            types: prepared.parameters.iter().map(SqlType::oid).collect(),
            is_from_sql,
        };
        let listed = self.registration.as_ref().map(|present| present.list(name, kind));
        self.prepared.insert(name.to_owned(), (prepared, listed));
        Ok(())
    }

    /// Finds a named prepared statement; fails with 26000 if there is none.
    pub fn find_prepared(&self, name: &str) -> Result<AnalyzedStatement, SqlError> {
        let found = self.prepared.get(name).map(|(prepared, _)| prepared.clone());
        found.ok_or_else(|| {
            SqlError::new(INVALID_SQL_STATEMENT_NAME, format!("prepared statement \"{name}\" does not exist"))
                .with_routine("FetchPreparedStatement")
        })
    }

    pub fn drop_prepared(&mut self, name: &str) -> bool {
        self.prepared.remove(name).is_some()
    }

    pub fn take_notices(&mut self) -> Vec<SqlNotice> {
        let notices = self.notices.lock().take();
        if notices.is_empty() {
            return notices;
        }
        let settings = self.settings();
        notices.into_iter().filter(|notice| settings.sends_severity(notice.severity)).collect()
    }

    /// All parameters that are reported to a client when it connects.
    pub fn reported_parameters(&self) -> Vec<(String, String)> {
        self.current_settings().reported()
    }

    /// Parameters that changed since they were last reported to the client.
    pub fn take_changed_parameters(&mut self) -> Vec<(String, String)> {
        self.current_settings().take_changed()
    }

    #[must_use]
    pub fn format(&self) -> FormatSettings {
        self.settings().format(self.transaction.as_ref().map(OpenTransaction::started_us))
    }

    /// The character encoding of the client's strings.
    #[must_use]
    pub fn client_encoding(&self) -> TextEncoding {
        self.settings().client_encoding()
    }

    #[must_use]
    pub fn statement_timeout(&self) -> Option<Duration> {
        self.settings().statement_timeout()
    }

    /// The pool from which the session's statements reserve memory.
    pub fn memory_pool(&self) -> Arc<dyn MemoryPool> {
        Arc::clone(&self.gateway.runtime.memory_pool)
    }

    /// The value of an integer parameter in the parameter's own unit.
    #[must_use]
    pub fn number(&self, name: &str) -> u64 {
        self.settings().number(name)
    }

    pub(crate) fn notice(&self, severity: &'static str, sqlstate: &str, message: impl Into<String>) {
        let sqlstate = sqlstate.to_owned();
        let notice = SqlNotice { severity, sqlstate, message: message.into(), hint: None };
        self.notices.lock().push(notice);
    }

    /// Notes that the session waits for the client's next request. Outside of a transaction this releases everything
    /// that a transaction holds, such as its advisory locks and local settings.
    pub fn become_idle(&mut self) {
        self.settings().end_autocommit(true);
        self.log_duration();
        self.cursors.end_request(self.transaction.is_some());
        // A function may have notified while the rows of its query were sent.
        if self.transaction.is_none() {
            self.notifications.finish(None);
        }
        let open = self.transaction.as_ref().filter(|open| open.is_block());
        if let Some(present) = &self.registration {
            present.note_idle(
                open.map(OpenTransaction::started_us),
                open.is_some_and(OpenTransaction::has_failed),
                clock_us(),
            );
        }
        if open.is_none() {
            self.gateway.locks.end(self.pid, true);
        }
    }

    /// Fails with the error, or turns it into a notice for IF EXISTS and IF NOT EXISTS.
    pub(crate) fn skip_if(&mut self, is_allowed: bool, error: SqlError) -> Result<(), SqlError> {
        if !is_allowed {
            return Err(error);
        }
        let sqlstate = if error.message.ends_with("already exists") { &error.sqlstate } else { SUCCESSFUL_COMPLETION };
        self.notice("NOTICE", sqlstate, format!("{}, skipping", error.message));
        Ok(())
    }
}

pub(crate) struct RoutineState {
    pub(crate) host: Arc<SessionHost>,
    /// The hosts that wait while the queries of cursors start.
    detached_hosts: Vec<Arc<SessionHost>>,
    pub(crate) level: NestingLevel,
    pub(crate) running: InnermostStatement,
    pub(crate) cache: RoutineCaches,
    pub(crate) action_caller: Option<ActionCaller>,
    /// Source of the calling statement, in a session that only reads for a function.
    pub(crate) source: Option<Arc<dyn FragmentSource>>,
}

/// State of the innermost running statement.
#[derive(Default)]
pub(crate) struct InnermostStatement {
    /// Whether the statement fires triggers. The rewrite of a table by ALTER TABLE does not.
    pub may_fire: bool,
    /// Whether the transaction was opened for the statement's routines, and ends with the statement.
    pub owns_transaction: bool,
    pub has_run_routine: bool,
    pub writes: WriteState,
    pub blind: BlindStage,
    /// For the host of a constraint checker: the host of the functions that its statement has compiled.
    pub forked_from: Option<Arc<SessionHost>>,
}

/// A session that holds the transaction of another one, while that one waits for a plan.
pub(crate) type BorrowingSession = tokio::sync::Mutex<Option<Session>>;

/// The part of a session that the functions in its plans can reach.
pub(crate) struct SessionHost {
    pub gateway: Arc<GatewayContext>,
    pub expects_writes: AtomicBool,
    pub cursors: WeakCursors,
    /// The caches of earlier sessions that have only read for a function. Nested readers share them.
    pub reader_caches: ReaderCaches,
    caller: Mutex<RoutineCaller>,
}

#[derive(Clone, Default)]
pub(crate) struct RoutineCaller {
    pub cancel: CancellationToken,
    pub level: NestingLevel,
    pub borrower: Weak<BorrowingSession>,
}

impl SessionHost {
    pub fn caller(&self) -> MutexGuard<'_, RoutineCaller> {
        self.caller.lock()
    }
}

impl RoutineState {
    /// Whether an enclosing statement is about to write rows of a table.
    pub(crate) fn is_changing(&self, table: TableId) -> bool {
        self.level.targets.contains(&table) || self.level.pending.iter().any(|(changed, _)| *changed == table)
    }

    pub(crate) fn new(gateway: &Arc<GatewayContext>, cursors: &SessionCursors, reader_caches: ReaderCaches) -> Self {
        let host = SessionHost {
            gateway: Arc::clone(gateway),
            expects_writes: false.into(),
            cursors: cursors.downgrade(),
            reader_caches,
            caller: Mutex::default(),
        };
        Self {
            host: Arc::new(host),
            detached_hosts: Vec::new(),
            level: NestingLevel::default(),
            running: InnermostStatement::default(),
            cache: RoutineCaches::default(),
            action_caller: None,
            source: None,
        }
    }

    /// Whether the statement at hand changes rows.
    pub(crate) fn is_in_write(&self) -> bool {
        self.running.may_fire
    }

    /// Forgets routines that an error or a dropped future has left unfinished.
    pub(crate) fn reset(&mut self) {
        (self.level, self.running, self.cache) = Default::default();
        self.detached_hosts.truncate(1);
        self.attach_host();
        *self.host.caller() = RoutineCaller::default();
    }

    /// Whether the running statement is one of a routine or a DO block.
    pub(crate) fn is_nested(&self) -> bool {
        self.level.depth > 0
    }

    pub(crate) fn check_may_set_role(&self, name: &str) -> Result<(), SqlError> {
        let rejection = || {
            SqlError::new(
                INSUFFICIENT_PRIVILEGE,
                format!("cannot set parameter \"{name}\" within security-definer function"),
            )
        };
        if self.level.is_in_definer { Err(rejection()) } else { Ok(()) }
    }

    pub(crate) fn cancel(&self) -> CancellationToken {
        self.host.caller().cancel.clone()
    }

    pub(crate) fn variables(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        self.level.variables.clone()
    }

    /// Gives the next plans a host of their own. The functions in a cursor's query outlast its statement, and must not
    /// get the token or the transaction of a later one.
    pub(crate) fn detach_host(&mut self, stop: &CancellationToken) {
        let host = SessionHost {
            gateway: Arc::clone(&self.host.gateway),
            expects_writes: false.into(),
            cursors: WeakCursors::default(),
            reader_caches: self.host.reader_caches.clone(),
            caller: Mutex::new(RoutineCaller {
                cancel: stop.clone(),
                level: self.level.clone(),
                ..RoutineCaller::default()
            }),
        };
        self.detached_hosts.push(std::mem::replace(&mut self.host, Arc::new(host)));
    }

    pub(crate) fn attach_host(&mut self) {
        if let Some(host) = self.detached_hosts.pop() {
            self.host = host;
        }
    }

    /// Shows the current level to the functions in plans.
    pub(crate) fn publish(&self) {
        self.host.caller().level.clone_from(&self.level);
    }
}
