//! Serves the triggers and functions of statements that write.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::array::RecordBatch;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_write::catalog::{RoutineEffects, RowRoutine};
use meridian_planner_write::host::{RoutineContext, RoutineHost, RoutineLoan, TriggerCall, TriggerRows, WriteHost};
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::object::Trigger;
use tokio_util::sync::CancellationToken;

use super::host::TransactionLoan;
use super::reach::{effects_of, may_reach, reads_sequences, reads_table};
use crate::session::Session;
use crate::state::nesting::ActionCaller;

impl WriteHost for Session {
    fn fork(&mut self) -> Box<dyn WriteHost> {
        let mut forked = Box::new(self.split());
        forked.routine_state.running.may_fire = self.routine_state.running.may_fire;
        forked.routine_state.running.forked_from = Some(Arc::clone(&self.routine_state.host));
        forked
    }

    fn rejoin(&mut self, forked: Box<dyn WriteHost>) {
        let forked: Box<dyn Any> = forked;
        self.join(*forked.downcast().expect("a session forks only sessions"));
    }
}

impl RoutineHost for Session {
    fn routine_context(&self) -> RoutineContext<'_> {
        let code = &self.routine_state;
        RoutineContext {
            may_fire: code.running.may_fire,
            has_run_routine: code.running.has_run_routine,
            expects_writes: code.host.expects_writes.load(Ordering::Relaxed),
            is_by_node: code.level.node.is_some(),
            pending: &code.level.pending,
        }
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

    fn lend_transaction(&mut self) -> Option<RoutineLoan> {
        self.lend(None).map(|TransactionLoan(borrower)| RoutineLoan(borrower))
    }

    fn reclaim_transaction(&mut self, loan: RoutineLoan) -> BoxFuture<'_, ()> {
        let borrower = loan.0.downcast().expect("a loan returns to the session that gave it");
        Box::pin(self.take_back(Some(TransactionLoan(borrower))))
    }

    fn enter_owner(&mut self, table: TableId, owner: String) {
        assert!(self.routine_state.action_caller.is_none(), "a nested action runs on a host of its own");

        let level = self.routine_state.level.clone();
        self.routine_state.level.enter_scope(table.0, true);
        let role = self.switch_role(owner);
        self.routine_state.action_caller = Some(ActionCaller { role, level });
    }

    fn leave_owner(&mut self) {
        let Some(caller) = self.routine_state.action_caller.take() else { return };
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

    fn reads_sequences(&self, trigger: &Trigger, catalog: &StatementCatalog) -> bool {
        reads_sequences(trigger, catalog)
    }

    fn reads_table(&self, code: RowRoutine<'_>, table: &Table, catalog: &StatementCatalog) -> bool {
        // The rewrite of a table by DDL has no earlier rows to show.
        self.lends_to_routines() && reads_table(code, table, catalog)
    }

    fn effects_of(&self, code: RowRoutine<'_>, catalog: &StatementCatalog) -> RoutineEffects {
        let is_rewrite = self.routine_state.running.writes.rewrite.is_some() && self.routine_state.level.node.is_none();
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
