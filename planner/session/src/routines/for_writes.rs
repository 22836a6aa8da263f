//! Serves the triggers and functions of statements that write.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::array::RecordBatch;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_write::catalog::{RoutineEffects, RowRoutine};
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::object::Trigger;
use tokio_util::sync::CancellationToken;

use super::host::TransactionLoan;
use super::reach::{effects_of, may_reach, reads_table};
use crate::dml::routine_host::{RoutineContext, RoutineHost, TriggerCall, TriggerRows};
use crate::session::Session;
use crate::state::nesting::NestingLevel;
use crate::state::write_state::WriteState;

/// The role and the rules of a statement, while an action of a foreign key runs as another role.
pub(crate) struct ActionCaller {
    role: String,
    level: NestingLevel,
}

impl RoutineHost for Session {
    type Loan = TransactionLoan;
    type Caller = ActionCaller;

    fn write_state(&self) -> &WriteState {
        &self.routine_state.running.writes
    }

    fn write_state_mut(&mut self) -> &mut WriteState {
        &mut self.routine_state.running.writes
    }

    fn code_context(&self) -> RoutineContext<'_> {
        let code = &self.routine_state;
        RoutineContext {
            may_fire: code.running.may_fire,
            has_run_routine: code.running.has_run_routine,
            owns_transaction: code.running.owns_transaction,
            expects_writes: code.host.expects_writes.load(Ordering::Relaxed),
            is_nested: code.is_nested(),
            is_by_node: code.level.node.is_some(),
            pending: &code.level.pending,
        }
    }

    fn open_shared_transaction(&mut self) {
        self.share_transaction();
    }

    fn end_copy(&mut self, result: Result<u64, SqlError>) -> BoxFuture<'_, Result<u64, SqlError>> {
        Box::pin(self.end_statement(result))
    }

    fn run_plan<'a>(
        &'a mut self,
        plan: Arc<dyn ExecutionPlan>,
        changed: Option<TableId>,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<RowStream, SqlError>> {
        Box::pin(self.start_plan(plan, changed, cancel))
    }

    fn next_batch(&mut self, rows: RowStream) -> BoxFuture<'_, Result<Option<(RecordBatch, RowStream)>, SqlError>> {
        Box::pin(self.next_lent(rows))
    }

    fn lend_transaction(&mut self) -> Option<TransactionLoan> {
        self.lend(None)
    }

    fn reclaim_transaction(&mut self, loan: TransactionLoan) -> BoxFuture<'_, ()> {
        Box::pin(self.take_back(Some(loan)))
    }

    fn fork(&mut self) -> Self {
        let mut forked = self.split();
        forked.routine_state.running.may_fire = self.routine_state.running.may_fire;
        forked.routine_state.running.forked_from = Some(Arc::clone(&self.routine_state.host));
        forked
    }

    fn rejoin(&mut self, forked: Self) {
        self.join(forked);
    }

    fn enter_owner(&mut self, table: TableId, owner: String) -> ActionCaller {
        let level = self.routine_state.level.clone();
        self.routine_state.level.enter_scope(table.0, true);
        ActionCaller { role: self.switch_role(owner), level }
    }

    fn leave_owner(&mut self, caller: ActionCaller) {
        self.switch_role(caller.role);
        self.routine_state.level = caller.level;
        self.routine_state.publish();
    }

    fn call_triggers<'a>(&'a mut self, call: TriggerCall<'a>) -> BoxFuture<'a, Result<TriggerRows, SqlError>> {
        Box::pin(self.fire(call))
    }

    fn may_reach(&self, trigger: &Trigger, table: &Table, catalog: &StatementCatalog) -> bool {
        may_reach(trigger, table, catalog)
    }

    fn reads_table(&self, code: RowRoutine<'_>, table: &Table, catalog: &StatementCatalog) -> bool {
        // The rewrite of a table by DDL has no earlier rows to show.
        self.lends_to_routines() && reads_table(code, table, catalog)
    }

    fn effects_of(&self, code: RowRoutine<'_>, catalog: &StatementCatalog) -> RoutineEffects {
        let is_rewrite = self.write_state().rewrite.is_some() && self.routine_state.level.node.is_none();
        if is_rewrite || self.lends_to_routines() { effects_of(code, catalog) } else { RoutineEffects::None }
    }
}

impl Session {
    /// Whether the routines of the running write get its transaction. EXPLAIN plans a write as if it ran.
    fn lends_to_routines(&self) -> bool {
        let is_write = self.routine_state.running.may_fire || self.observed_plans.is_explained;
        is_write && self.routine_state.level.node.is_none()
    }
}
