//! Runs the functions in a plan. A plan may run on other threads, so a function never gets the session itself.
//!
//! A volatile function runs in a session that has borrowed the transaction, while the lender waits for the plan. Any
//! other function runs in a session that reads the calling statement's snapshot, and cannot write.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::inherit_account;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::canceled;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_base::panics::caught;
use meridian_planner_base::supervision::PlanningLimits;
use meridian_planner_catalog::routines::function::{FunctionHost, RoutineCallBatch, RoutineResults};
use meridian_planner_catalog::statement_catalog::{CatalogOverlay, DeferredCommands, PolicySubject, StatementCatalog};
use meridian_planner_write::catalog::{RoutineEffects, RowRoutine};
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::{INSUFFICIENT_RESOURCES, INTERNAL_ERROR};
use meridian_proto::{CommandId, TableId, Ts};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, block_in_place};
use tokio_util::sync::CancellationToken;

use super::executor::RoutineExecutor;
use super::lone_call::LoneCall;
use super::reach::effects_of;
use crate::session::{BorrowingSession, RoutineCaller, RoutineState, Session, SessionHost};
use crate::state::cursors::{SessionCursors, WeakCursors};
use crate::state::open_transaction::OpenTransaction;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::{check, ready_within, start};
use meridian_planner_write::parts::table_rewrite::TableRewrite;

/// Limits the calls that block a thread at once. Tokio has 512 spare threads, and stalls without one.
pub(super) static BLOCKING_CALLS: Semaphore = Semaphore::const_new(400);

/// A transaction that is lent to the functions of a plan. Dropping the loan aborts the transaction.
pub(crate) struct TransactionLoan(pub(super) Arc<BorrowingSession>);

impl fmt::Debug for SessionHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionHost").finish_non_exhaustive()
    }
}

impl FunctionHost for SessionHost {
    fn expect_writes(&self) {
        self.expects_writes.store(true, Ordering::Relaxed);
    }

    fn deferred_commands(&self) -> BoxFuture<'static, Option<DeferredCommands>> {
        let borrower = self.caller().borrower.upgrade();
        Box::pin(async move { Some(borrower?.lock().await.as_ref()?.transaction.as_ref()?.deferred()) })
    }

    fn has_visible_effects(&self, routine: &str, catalog: &StatementCatalog) -> bool {
        effects_of(RowRoutine::Routine(routine), catalog) != RoutineEffects::None
    }

    fn call(
        &self,
        calls: RoutineCallBatch<'_>,
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Result<RoutineResults, SqlError> {
        let borrower = self.borrower_for(&calls);
        self.block_on_calls(calls, borrower, &self.cursors, catalog, environment)
    }

    fn start_calls<'a>(
        &'a self,
        calls: RoutineCallBatch<'a>,
        catalog: &'a StatementCatalog,
        environment: &'a StatementEnvironment,
    ) -> BoxFuture<'a, Result<RoutineResults, SqlError>> {
        let borrower = self.borrower_for(&calls);
        Box::pin(self.run_calls(calls, borrower, &self.cursors, catalog, environment))
    }

    fn call_apart(
        &self,
        calls: RoutineCallBatch<'_>,
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Result<RoutineResults, SqlError> {
        self.block_on_calls(calls, None, &WeakCursors::default(), catalog, environment)
    }
}

impl SessionHost {
    fn borrower_for(&self, calls: &RoutineCallBatch<'_>) -> Option<Arc<BorrowingSession>> {
        let is_volatile = calls.candidate.callee.routine.stability.is_none();
        if is_volatile { self.caller().borrower.upgrade() } else { None }
    }

    fn block_on_calls(
        &self,
        calls: RoutineCallBatch<'_>,
        borrower: Option<Arc<BorrowingSession>>,
        cursors: &WeakCursors,
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Result<RoutineResults, SqlError> {
        let crowded = |_| SqlError::new(INSUFFICIENT_RESOURCES, "too many functions are running at once");
        let _permit = BLOCKING_CALLS.try_acquire().map_err(crowded)?;
        block_in_place(|| Handle::current().block_on(self.run_calls(calls, borrower, cursors, catalog, environment)))
    }

    /// Without a `borrower`, the calls run in a session that only reads, and that can use `cursors`.
    async fn run_calls(
        &self,
        calls: RoutineCallBatch<'_>,
        borrower: Option<Arc<BorrowingSession>>,
        cursors: &WeakCursors,
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Result<RoutineResults, SqlError> {
        let (caller, timeout) = (self.caller().clone(), environment.settings().statement_timeout());
        // The calls may block the task that watches the statement's time.
        let mut timer = JoinSet::new();
        if let Some(timeout) = timeout {
            let cancel = caller.cancel.clone();
            timer.spawn(async move {
                tokio::time::sleep(timeout).await;
                cancel.cancel();
            });
        }
        let pool = Arc::clone(&self.gateway.runtime.memory_pool);
        let limits = PlanningLimits { cancel: caller.cancel.clone(), deadline: None, pool };
        let work = async {
            match borrower {
                Some(borrower) => {
                    RoutineExecutor::new(borrower.lock().await.as_mut().ok_or_else(canceled)?)
                        .call_all(calls, false)
                        .await
                }
                None => {
                    let mut reader = self.reader(caller, cursors.nested(), catalog, environment);
                    reader.routine_state.cache = self.reader_caches.take();
                    let results = RoutineExecutor::new(&mut reader).call_all(calls, false).await?;
                    self.reader_caches.put_back(std::mem::take(&mut reader.routine_state.cache));
                    reader.cursors.pass_outward();
                    environment.notifications.iter().try_for_each(|outer| outer.absorb(&reader.notifications))?;
                    Ok(results)
                }
            }
        };
        limits.run(pin!(work)).await
    }

    fn reader(
        &self,
        mut caller: RoutineCaller,
        cursors: SessionCursors,
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Session {
        // The action of a foreign key fixes the role of its expressions, but not that of the statement around it.
        caller.level.is_in_definer |= environment.roles.is_none();
        // A copy, since several readers may run at once with different roles.
        let mut settings = environment.settings().clone();
        settings.assign("role", Some(environment.user.clone()), true);
        settings.assign("transaction_read_only", Some("on".to_owned()), true);
        let mut session = self.session(
            caller,
            cursors,
            &StatementEnvironment { settings: Arc::new(Mutex::new(settings)), ..environment.clone() },
        );
        let (view, command) = (Arc::clone(&catalog.view), CommandId(0));
        // The source has the snapshot and the transaction's own rows.
        let snapshot = StatementSnapshot { ts: Ts(0), version: view.version(), view, command, unseen: command };
        let has_writing_caller = catalog.overlay.has_writing_caller || !environment.read_only;
        let overlay = CatalogOverlay { has_writing_caller, ..CatalogOverlay::clone(&catalog.overlay) };
        session.transaction = Some(OpenTransaction::of_reader(environment.transaction_us, overlay, snapshot));
        session.routine_state.source = Some(Arc::clone(&catalog.source));
        session
    }

    fn session(&self, caller: RoutineCaller, cursors: SessionCursors, environment: &StatementEnvironment) -> Session {
        let (user, database) = (environment.session_user.clone(), environment.database.clone());
        let mut session =
            Session::with_settings(Arc::clone(&self.gateway), user, database, Arc::clone(&environment.settings));
        session.routine_state = RoutineState::new(&self.gateway, &cursors, self.reader_caches.clone());
        (session.cursors, session.evaluation) = (cursors, environment.evaluation.nested());
        (session.pid, session.notices, session.routine_state.level) =
            (environment.pid, Arc::clone(&environment.notices), caller.level);
        session.routine_state.level.statement_us = Some(environment.statement_us);
        session.routine_state.host.caller().cancel = caller.cancel;
        session
    }
}

impl Session {
    /// Adds the needs and restrictions of running routines to a statement's catalog.
    pub(crate) fn with_routine_state(&self, mut catalog: StatementCatalog) -> StatementCatalog {
        if let Some(rewrite) = &self.routine_state.running.writes.rewrite {
            catalog.policy_subject = PolicySubject::ExemptOn(rewrite.source);
        }
        let overlay = Arc::make_mut(&mut catalog.overlay);
        if let Some(TableRewrite { target, .. }) = &self.routine_state.running.writes.rewrite {
            overlay.altered.insert(target.id, Arc::clone(target));
        }
        overlay.is_nested = self.routine_state.is_nested();
        overlay.host = Some(Arc::new(Arc::clone(&self.routine_state.host) as Arc<dyn FunctionHost>));
        (overlay.trigger_depth, overlay.node) = (self.routine_state.level.trigger_depth, self.routine_state.level.node);
        overlay.transition_tables.clone_from(&self.routine_state.level.transition_tables);
        if let (Some(source), Some(open)) = (&self.routine_state.source, &self.transaction) {
            overlay.temporary.clone_from(&open.overlay().temporary);
            catalog.source = Arc::clone(source);
        }
        catalog
    }

    /// Whether the session only reads for a function. The calling statement has passed all fences then.
    pub(crate) fn is_reader(&self) -> bool {
        self.routine_state.source.is_some()
    }

    /// Starts a plan. One with volatile functions runs to its end at once, since they need the transaction.
    /// `changed` is the table whose rows the plan finds for an UPDATE or DELETE.
    pub(crate) async fn start_plan(
        &mut self,
        plan: Arc<dyn ExecutionPlan>,
        changed: Option<TableId>,
        cancel: &CancellationToken,
    ) -> Result<RowStream, SqlError> {
        let Some(loan) = self.lend_if_needed(changed) else { return start(plan, &self.gateway, cancel) };
        if let Some(call) = LoneCall::of(&plan) {
            return self.run_lone_call(&call, loan, cancel).await;
        }

        let (gateway, cancel, memory) = (Arc::clone(&self.gateway), cancel.clone(), self.routine_memory());
        // A task of its own, so that this one still notices a client that leaves.
        let mut task = JoinSet::new();
        task.spawn(inherit_account(async move {
            Ok::<_, SqlError>((collect(start(plan, &gateway, &cancel)?, &memory).await?, memory))
        }));
        let collected = task.join_next().await.and_then(Result::ok);
        self.take_back(Some(loan)).await;
        let (batches, memory) = collected.ok_or_else(task_ended)??;
        let release = move |batch: RecordBatch| {
            memory.shrink(batch_bytes(&batch));
            Ok(batch)
        };
        Ok(stream::iter(batches).map(release).boxed())
    }

    async fn run_lone_call(
        &mut self,
        call: &LoneCall<'_>,
        loan: TransactionLoan,
        cancel: &CancellationToken,
    ) -> Result<RowStream, SqlError> {
        let work = async {
            check(cancel)?;
            call.run().await
        };
        let row = caught(work).await;
        self.take_back(Some(loan)).await;

        let row = row?;
        check(cancel)?;
        let memory = self.routine_memory();
        memory.try_grow(batch_bytes(&row))?;
        Ok(ready_within(row, memory))
    }

    /// The next batch of a plan, whose functions get the transaction meanwhile, and the rest of its rows.
    pub(super) async fn next_lent(
        &mut self,
        mut rows: RowStream,
    ) -> Result<Option<(RecordBatch, RowStream)>, SqlError> {
        let (loan, mut task) = (self.lend(None), JoinSet::new());
        task.spawn(inherit_account(async move { Ok(rows.try_next().await?.map(|batch| (batch, rows))) }));
        let next = task.join_next().await.and_then(Result::ok);
        self.take_back(loan).await;
        next.ok_or_else(task_ended)?
    }

    pub(crate) fn lend_if_needed(&mut self, changed: Option<TableId>) -> Option<TransactionLoan> {
        if self.routine_state.host.expects_writes.swap(false, Ordering::Relaxed) { self.lend(changed) } else { None }
    }

    /// Lends the transaction to the statement's functions, until [`Self::take_back`].
    pub(crate) fn lend(&mut self, changed: Option<TableId>) -> Option<TransactionLoan> {
        if self.is_reader() {
            return None;
        }
        let mut session = self.split();
        let known = self.routine_state.running.writes.pending.clone().map(|(table, rows)| (table, Some(rows)));
        session.routine_state.level.pending.extend(known.or(changed.map(|table| (table, None))));
        session.routine_state.level.targets.extend(self.routine_state.running.writes.target);
        let borrower = Arc::new(BorrowingSession::new(Some(session)));
        for host in self.routine_state.running.forked_from.iter().chain([&self.routine_state.host]) {
            host.caller().borrower = Arc::downgrade(&borrower);
        }
        Some(TransactionLoan(borrower))
    }

    pub(crate) async fn take_back(&mut self, loan: Option<TransactionLoan>) {
        let Some(TransactionLoan(borrower)) = loan else { return };
        if let Some(session) = borrower.lock().await.take() {
            self.join(session);
        }
    }

    /// Moves the transaction to a new session.
    pub(super) fn split(&mut self) -> Session {
        self.share_transaction();
        let caller = RoutineCaller {
            cancel: self.routine_state.cancel(),
            level: self.routine_state.level.clone(),
            ..RoutineCaller::default()
        };
        let mut other = self.routine_state.host.session(caller, self.cursors.clone(), &self.environment());
        other.transaction = self.transaction.as_ref().map(OpenTransaction::placeholder);
        std::mem::swap(&mut self.transaction, &mut other.transaction);
        (other.temporary, other.named) = (self.temporary.clone(), self.named.clone());
        other.notifications = Arc::clone(&self.notifications);
        other.routine_state.cache = std::mem::take(&mut self.routine_state.cache);
        other
    }

    pub(super) fn join(&mut self, other: Session) {
        self.is_abandoned |= other.is_abandoned;
        (self.transaction, self.temporary, self.routine_state.cache) =
            (other.transaction, other.temporary, other.routine_state.cache);
    }

    pub(super) fn routine_memory(&self) -> MemoryReservation {
        MemoryConsumer::new("rows of a routine").register(&self.gateway.runtime.memory_pool)
    }
}

fn task_ended() -> SqlError {
    SqlError::new(INTERNAL_ERROR, "the task of a statement ended")
}

/// Reads all rows, within the memory of statements.
async fn collect(mut rows: RowStream, memory: &MemoryReservation) -> Result<Vec<RecordBatch>, SqlError> {
    let mut batches = Vec::new();
    while let Some(batch) = rows.try_next().await? {
        memory.try_grow(batch_bytes(&batch))?;
        batches.push(batch);
    }
    Ok(batches)
}
