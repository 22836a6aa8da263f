//! A session's state while routines run, and the bounds between a statement and those that its routines execute.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::NamedTables;
use meridian_planner_physical::source::FragmentSource;
use meridian_planner_plpgsql::cache::RoutineCache;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::writes::has_write;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, STATEMENT_TOO_COMPLEX};
use meridian_proto::{NodeId, TableId};
use tokio_util::sync::CancellationToken;

use crate::context::GatewayContext;
use crate::dml::routine_host::PendingRows;
use crate::dml::write_state::WriteState;
use crate::query::cursors::{SessionCursors, WeakCursors};
use crate::query::explain::ObservedPlans;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;
use crate::transaction::open::{OpenTransaction, TransactionExtent};

/// Deepest nesting of calls and triggers. Each level holds a plan and its stack.
const DEPTH_MAX: usize = 50;

pub(crate) struct RoutineState {
    pub(super) host: Arc<SessionHost>,
    /// The hosts that wait while the queries of cursors start.
    detached_hosts: Vec<Arc<SessionHost>>,
    pub(super) level: NestingLevel,
    pub(super) running: InnermostStatement,
    pub(super) cache: RoutineCaches,
    /// Source of the calling statement, in a session that only reads for a function.
    pub(super) source: Option<Arc<dyn FragmentSource>>,
}

/// The rules for the running routine, which nested routines inherit.
#[derive(Clone, Default)]
pub(super) struct NestingLevel {
    pub depth: usize,
    pub trigger_depth: i32,
    /// Whether COMMIT and ROLLBACK are allowed.
    pub may_commit: bool,
    /// OIDs of the running routines that have a role or settings of their own, and of the tables whose
    /// owners run actions of foreign keys, the innermost last.
    pub scope: Arc<[u32]>,
    pub is_in_definer: bool,
    /// Rows that enclosing statements have read and are about to replace; `None` for any row of the table.
    pub pending: Vec<PendingRows>,
    /// The tables of the writes whose expressions or triggers have called this routine.
    pub targets: Vec<TableId>,
    /// The data node to whose chunks `distributed_exec` limits the statement.
    pub node: Option<NodeId>,
    /// The scope of the running statement, as its environment holds it.
    pub variables: Option<Arc<dyn Any + Send + Sync>>,
}

/// State of the innermost running statement.
#[derive(Default)]
pub(super) struct InnermostStatement {
    /// Whether the statement fires triggers. The rewrite of a table by ALTER TABLE does not.
    pub may_fire: bool,
    /// Whether the transaction was opened for the statement's routines, and ends with the statement.
    pub owns_transaction: bool,
    pub has_run_routine: bool,
    pub writes: WriteState,
    /// For the host of a constraint checker: the host of the functions that its statement has compiled.
    pub forked_from: Option<Arc<SessionHost>>,
}

#[derive(Default)]
pub(super) struct RoutineCaches {
    /// The cache of each [`NestingLevel::scope`].
    pub by_scope: BTreeMap<Arc<[u32]>, RoutineCache>,
    pub set_config_count: u64,
}

/// A session that holds the transaction of another one, while that one waits for a plan.
pub(super) type BorrowingSession = tokio::sync::Mutex<Option<Session>>;

/// The part of a session that the functions in its plans can reach.
pub(super) struct SessionHost {
    pub gateway: Arc<GatewayContext>,
    pub expects_writes: AtomicBool,
    pub cursors: WeakCursors,
    caller: Mutex<RoutineCaller>,
}

#[derive(Clone, Default)]
pub(super) struct RoutineCaller {
    pub cancel: CancellationToken,
    pub level: NestingLevel,
    pub borrower: Weak<BorrowingSession>,
}

/// The state of a statement that waits for a routine.
pub(super) struct SuspendedStatement {
    level: NestingLevel,
    running: InnermostStatement,
    named: NamedTables,
    pinned: Option<StatementSnapshot>,
    observed_plans: ObservedPlans,
}

impl NestingLevel {
    /// A routine inherits the role and settings that it does not set, so its compiled form depends on its callers.
    pub fn enter_scope(&mut self, oid: u32, is_definer: bool) {
        self.scope = self.scope.iter().copied().filter(|outer| *outer != oid).chain([oid]).collect();
        self.is_in_definer |= is_definer;
    }
}

impl RoutineCaches {
    pub fn invalidate(&mut self) {
        self.by_scope.values_mut().for_each(RoutineCache::invalidate);
    }

    fn end_statement(&mut self) {
        if RoutineCache::are_small(self.by_scope.values()) { self.invalidate() } else { self.by_scope.clear() }
    }
}

impl SessionHost {
    pub fn caller(&self) -> MutexGuard<'_, RoutineCaller> {
        self.caller.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RoutineState {
    /// Whether an enclosing statement is about to write rows of a table.
    pub(crate) fn is_changing(&self, table: TableId) -> bool {
        self.level.targets.contains(&table) || self.level.pending.iter().any(|(changed, _)| *changed == table)
    }

    pub(crate) fn new(gateway: &Arc<GatewayContext>, cursors: &SessionCursors) -> Self {
        let host = SessionHost {
            gateway: Arc::clone(gateway),
            expects_writes: false.into(),
            cursors: cursors.downgrade(),
            caller: Mutex::default(),
        };
        Self {
            host: Arc::new(host),
            detached_hosts: Vec::new(),
            level: NestingLevel::default(),
            running: InnermostStatement::default(),
            cache: RoutineCaches::default(),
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
        let refusal = || {
            SqlError::new(
                INSUFFICIENT_PRIVILEGE,
                format!("cannot set parameter \"{name}\" within security-definer function"),
            )
        };
        if self.level.is_in_definer { Err(refusal()) } else { Ok(()) }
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
    pub(super) fn publish(&self) {
        self.host.caller().level.clone_from(&self.level);
    }
}

impl Session {
    /// Executes a statement once.
    pub(crate) async fn attempt(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        if self.hides_chunks() {
            Box::pin(self.empty_dropped_chunks(statement, cancel)).await?;
        }
        let may_fire = changes_rows(statement)
            || matches!(statement, Statement::CopyFrom(_) | Statement::Truncate { .. })
            || matches!(statement, Statement::CreateTableAs(create) if has_write(&create.query));
        self.routine_state.running = InnermostStatement { may_fire, ..InnermostStatement::default() };
        self.routine_state.host.expects_writes.store(false, Ordering::Relaxed);
        self.routine_state.host.caller().cancel = cancel.clone();
        self.routine_state.publish();
        match self.dispatch(statement, parameters, cancel).await {
            copy @ Ok(StatementOutcome::CopyIn(_)) => copy,
            result => self.end_statement(result).await,
        }
    }

    /// Ends the transaction that was opened for the statement's routines.
    pub(crate) async fn end_statement<T>(&mut self, result: Result<T, SqlError>) -> Result<T, SqlError> {
        if self.transaction.is_none() {
            self.gateway.table_locks.end(self.pid);
            // The rows of a query are still to come, and may fail.
            if result.is_err() || self.routine_state.running.may_fire {
                self.notifications.finish(result.as_ref().err());
            }
        }
        if !self.routine_state.running.has_run_routine {
            return result;
        }
        if self.routine_state.level.depth == 0 {
            self.routine_state.cache.end_statement();
        }
        if std::mem::take(&mut self.routine_state.running).owns_transaction {
            self.end_implicit(result.is_ok()).await?;
        }
        result
    }

    /// Gives the running statement a transaction, which its routines share.
    pub(super) fn share_transaction(&mut self) {
        self.routine_state.running.has_run_routine = true;
        self.evaluation.make_cautious();
        if self.transaction.is_none() {
            let named = self.named.clone();
            self.open(TransactionExtent::Message);
            self.named = named;
            self.routine_state.running.owns_transaction = true;
        }
        self.transaction.iter_mut().for_each(OpenTransaction::share);
    }

    /// Sets the running statement aside. The caller must pass the state to [`Self::resume`].
    pub(super) fn suspend(&mut self, may_commit: bool) -> Result<SuspendedStatement, SqlError> {
        if self.routine_state.level.depth >= DEPTH_MAX {
            return Err(SqlError::new(STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
                .with_hint(format!("Functions, procedures and triggers may nest at most {DEPTH_MAX} levels deep.")));
        }
        self.share_transaction();
        let level = self.routine_state.level.clone();
        self.routine_state.level = NestingLevel { depth: level.depth + 1, may_commit, ..level.clone() };
        self.routine_state.level.targets.extend(self.routine_state.running.writes.target);
        let pinned =
            self.transaction.as_mut().filter(|_| self.routine_state.source.is_none()).and_then(|open| open.pin(None));
        let running = std::mem::take(&mut self.routine_state.running);
        let observed_plans = std::mem::take(&mut self.observed_plans);
        Ok(SuspendedStatement { level, running, named: self.named.clone(), pinned, observed_plans })
    }

    pub(super) async fn resume<T>(
        &mut self,
        suspended: SuspendedStatement,
        mut result: Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        if result.is_ok() {
            result = Box::pin(self.dml().end_run(false)).await.and(result);
        }
        self.transaction.iter_mut().for_each(OpenTransaction::absorb_deferred);
        let SuspendedStatement { level, running, named, pinned, observed_plans } = suspended;
        self.observed_plans = observed_plans;
        (self.routine_state.level, self.routine_state.running, self.named) = (level, running, named);
        self.routine_state.publish();
        if let Some(open) = self.transaction.as_mut().filter(|_| pinned.is_some()) {
            open.pin(pinned);
        }
        result
    }
}

pub(super) fn changes_rows(statement: &Statement) -> bool {
    if let Statement::Explain { options, statement } = statement {
        return options.analyze && changes_rows(statement);
    }
    matches!(statement, Statement::Insert(_) | Statement::Change(_) | Statement::Merge(_) | Statement::Steps(_))
}
