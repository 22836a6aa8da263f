//! The type that runs writes, and the steps that all its executors share.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::MemoryPool;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use meridian_cluster::Transaction;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::collect_rows;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_physical::joins::{JoinStageOptions, prepare};
use tokio_util::sync::CancellationToken;

use crate::host::{RoutineLoan, WriteHost};
use crate::statement_snapshot::StatementSnapshot;
use crate::transaction::WriteTransaction;

/// Writes and locks rows within the transaction of its host.
pub struct WriteExecutor<'h> {
    pub(super) host: &'h mut dyn WriteHost,
}

impl<'h> WriteExecutor<'h> {
    pub fn new(host: &'h mut dyn WriteHost) -> Self {
        Self { host }
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.host.transaction().is_some()
    }

    pub(super) fn is_firing(&self) -> bool {
        self.host.write_state().triggers.is_some()
    }

    /// Whether a row that has changed since the snapshot gives way to its newest version (R20).
    pub(super) fn follows_versions(&self) -> bool {
        self.host.follows_changed_rows() && !self.host.routine_context().is_by_node
    }

    /// The statement's place among the writers of a row; 0 if it is not run again after a conflict.
    pub(super) fn lock_priority(&self) -> u64 {
        if self.host.keeps_snapshot() { 0 } else { self.host.priority() }
    }

    /// Lets foreign keys act and be checked at the statement's end, until which it needs a transaction.
    pub(super) fn queue_foreign_keys(&mut self) {
        if !self.is_in_transaction() {
            self.host.open_shared_transaction();
        }
        self.host.write_state_mut().queues_foreign_keys = true;
    }

    /// Gives a statement a new number after its routines have run, so that its checks see their rows.
    pub(super) fn renew_command(&mut self, snapshot: &mut StatementSnapshot) {
        if self.host.routine_context().has_run_routine
            && let Some(open) = self.host.transaction_mut()
        {
            open.continue_after(snapshot.command);
            snapshot.command = open.next_command();
        }
    }

    /// The writes of the open transaction, or else `own`. They begin with the first call.
    pub(super) fn writes<'a>(&'a mut self, own: &'a mut Option<Transaction>) -> &'a mut Transaction {
        let has_begun = self.host.transaction().map_or(own.is_some(), |open| open.writes.is_some());
        let begun = if has_begun { None } else { Some(self.host.begin_writes()) };

        let writes = self.host.transaction_mut().map_or(own, WriteTransaction::writes_mut);
        writes.get_or_insert_with(|| begun.expect("missing writes have just begun"))
    }

    /// Lends the transaction to the functions that `compute` calls.
    pub(super) async fn with_writes<T>(&mut self, compute: impl FnOnce(&Self) -> T) -> T {
        let loan = self.host.lend_transaction();
        let computed = compute(self);
        self.reclaim_transaction(loan).await;
        computed
    }

    /// [`Self::reclaim_transaction`] must follow, also after an error.
    pub(super) fn lend_transaction_if(&mut self, is_needed: bool) -> Option<RoutineLoan> {
        if is_needed { self.host.lend_transaction() } else { None }
    }

    pub(super) async fn reclaim_transaction(&mut self, loan: Option<RoutineLoan>) {
        if let Some(loan) = loan {
            self.host.reclaim_transaction(loan).await;
        }
    }

    /// A planner with the environment of this moment.
    pub(super) fn planning<'a>(&'a self, catalog: &'a StatementCatalog) -> StatementPlanner<'a> {
        StatementPlanner::new(self.host.node().base_state(), self.host.environment(), catalog)
    }

    pub(super) async fn plan_physically(
        &self,
        plan: &LogicalPlan,
        cancel: &CancellationToken,
    ) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        let node = self.host.node();
        let plan = node.plan_uncut(node.base_state(), plan, cancel).await?;
        self.cut_into_fragments(plan, cancel)
    }

    pub(super) fn cut_into_fragments(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        cancel: &CancellationToken,
    ) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        Ok(prepare(plan, self.join_options(cancel))?)
    }

    pub(super) fn join_options(&self, cancel: &CancellationToken) -> JoinStageOptions {
        JoinStageOptions::new(&self.host.settings(), cancel)
    }

    /// Runs a plan to its end. Its functions get no transaction.
    pub(super) async fn read_all_rows(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        cancel: &CancellationToken,
    ) -> Result<RecordBatch, SqlError> {
        let schema = plan.schema();
        let rows = self.host.share_node().start(plan, cancel)?;
        let (rows, _memory) = collect_rows(rows, &schema, self.memory_pool()).await?;
        Ok(rows)
    }

    pub(super) fn memory_pool(&self) -> &Arc<dyn MemoryPool> {
        self.host.node().memory_pool()
    }
}
