//! Serves a write with the session's transaction, settings and cursors, and with the gateway's shared services.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::{MemoryPool, MemoryReservation};
use datafusion::execution::{SessionState, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use meridian_cluster::{Cluster, Transaction, TransactionClient};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{RowStream, StatementOutcome};
use meridian_planner_base::settings::SessionSettings;
use meridian_planner_base::table_locks::TableLocks;
use meridian_planner_base::usage::SessionStatistics;
use meridian_planner_binder::statement::BoundOperation;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_physical::operators::StringLength;
use meridian_planner_physical::source::ReadStamp;
use meridian_planner_write::access_node::{AccessNode, QueryEngine};
use meridian_planner_write::attempt::AttemptState;
use meridian_planner_write::host::{CursorHost, StatementHost, TransactionHost, WriteObserver};
use meridian_planner_write::parts::write_state::WriteState;
use meridian_planner_write::state::TransactionScope;
use meridian_planner_write::transaction::WriteTransaction;
use meridian_proto::catalog::Table;
use parking_lot::MutexGuard;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::context::GatewayContext;
use crate::query::uncut_plan_in;
use crate::session::Session;
use crate::state::cursor_locks::LockedRows;
use crate::state::open_transaction::TransactionExtent;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::{start, start_on_demand};

impl TransactionHost for Session {
    fn transaction(&self) -> Option<&WriteTransaction> {
        self.transaction.as_deref()
    }

    fn transaction_mut(&mut self) -> Option<&mut WriteTransaction> {
        self.transaction.as_deref_mut()
    }

    fn transaction_scope(&self) -> TransactionScope {
        let Some(open) = &self.transaction else { return TransactionScope::None };
        if open.extent() == TransactionExtent::Statement || self.routine_state.running.owns_transaction {
            return TransactionScope::Statement;
        }
        TransactionScope::Open
    }

    fn open_shared_transaction(&mut self) {
        self.share_transaction();
    }

    fn begin_writes(&self) -> Transaction {
        self.begin_statement_writes()
    }

    fn stop_blind_write(&mut self) -> Result<(), SqlError> {
        self.stop_blind()
    }

    fn take_snapshot<'a>(
        &'a mut self,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<StatementSnapshot, SqlError>> {
        Box::pin(self.statement_snapshot(cancel))
    }

    fn statement_catalog(&self, snapshot: &StatementSnapshot) -> StatementCatalog {
        Session::statement_catalog(self, snapshot)
    }

    fn read_stamp(&self, snapshot: &StatementSnapshot) -> ReadStamp {
        Session::read_stamp(self, snapshot)
    }

    fn keeps_snapshot(&self) -> bool {
        Session::keeps_snapshot(self)
    }

    fn follows_changed_rows(&self) -> bool {
        Session::follows_changed_rows(self)
    }

    fn attempt_state(&self) -> AttemptState {
        self.attempt
    }

    fn priority(&self) -> u64 {
        self.priority
    }

    fn keeps_locks_after(&self, error: &SqlError) -> bool {
        Session::keeps_locks_after(self, error)
    }
}

impl StatementHost for Session {
    fn node(&self) -> &dyn AccessNode {
        self.gateway.as_ref()
    }

    fn share_node(&self) -> Arc<dyn AccessNode> {
        Arc::clone(&self.gateway) as _
    }

    fn write_state(&self) -> &WriteState {
        &self.routine_state.running.writes
    }

    fn write_state_mut(&mut self) -> &mut WriteState {
        &mut self.routine_state.running.writes
    }

    fn environment(&self) -> Arc<StatementEnvironment> {
        Session::environment(self)
    }

    fn settings(&self) -> MutexGuard<'_, SessionSettings> {
        Session::settings(self)
    }

    fn format(&self) -> FormatSettings {
        Session::format(self)
    }

    fn commits_after_insert(&self) -> bool {
        self.commits_after_insert
    }

    fn had_free_keys(&self) -> bool {
        self.has_free_upsert_keys
    }

    fn note_free_keys(&mut self, are_free: bool) {
        self.has_free_upsert_keys = are_free;
    }

    fn check_deliverable(&self, outcome: StatementOutcome) -> BoxFuture<'_, Result<StatementOutcome, SqlError>> {
        Box::pin(Session::check_deliverable(self, outcome))
    }

    fn observer(&self) -> &dyn WriteObserver {
        &self.observed_plans
    }

    fn observer_mut(&mut self) -> &mut dyn WriteObserver {
        &mut self.observed_plans
    }

    fn measure_operation<'a>(
        &'a mut self,
        operation: &'a BoundOperation,
        outcome: StatementOutcome,
        started: Instant,
    ) -> BoxFuture<'a, Result<StatementOutcome, SqlError>> {
        Box::pin(self.note_operation(operation, outcome, started))
    }
}

impl CursorHost for Session {
    fn wants_locked_rows(&self) -> bool {
        self.cursor_locks.are_wanted
    }

    fn keep_locked_rows(&mut self, tables: Vec<(Arc<Table>, RecordBatch)>, memory: MemoryReservation) {
        self.cursor_locks.rows = Some(Arc::new(LockedRows { tables, _memory: memory }));
    }

    fn find_current_row<'a>(
        &'a self,
        cursor: &'a str,
        table: &'a Table,
    ) -> BoxFuture<'a, Result<RecordBatch, SqlError>> {
        Box::pin(self.cursors.current_row(cursor, table))
    }

    fn replace_current_row<'a>(
        &'a self,
        cursor: &'a str,
        table: &'a Table,
        row: RecordBatch,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(self.cursors.note_change(cursor, table, row))
    }
}

impl AccessNode for GatewayContext {
    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    fn transactions(&self) -> &TransactionClient {
        &self.transactions
    }

    fn table_locks(&self) -> &TableLocks {
        &self.table_locks
    }

    fn usage(&self) -> &SessionStatistics {
        &self.activity.usage
    }

    fn next_query(&self) -> u64 {
        GatewayContext::next_query(self)
    }
}

impl QueryEngine for GatewayContext {
    fn base_state(&self) -> &Arc<SessionState> {
        &self.base
    }

    fn memory_pool(&self) -> &Arc<dyn MemoryPool> {
        &self.runtime.memory_pool
    }

    fn tasks_for(&self, strings: StringLength) -> Arc<TaskContext> {
        GatewayContext::tasks_for(self, strings)
    }

    fn plan_uncut<'a>(
        &'a self,
        state: &'a SessionState,
        plan: &'a LogicalPlan,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Arc<dyn ExecutionPlan>, SqlError>> {
        Box::pin(uncut_plan_in(state, plan, cancel))
    }

    fn start(self: Arc<Self>, plan: Arc<dyn ExecutionPlan>, cancel: &CancellationToken) -> Result<RowStream, SqlError> {
        start(plan, &self, cancel)
    }

    fn start_on_demand(&self, plan: Arc<dyn ExecutionPlan>, cancel: &CancellationToken) -> Result<RowStream, SqlError> {
        start_on_demand(plan, self, cancel)
    }
}
