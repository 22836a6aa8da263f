//! The interface through which writes call triggers and functions.

use std::any::Any;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::object::{Trigger, TriggerEvent};
use tokio_util::sync::CancellationToken;

use crate::catalog::{RoutineEffects, RowRoutine};
use crate::parts::pending_rows::PendingRows;
use crate::parts::transitions::TransitionRows;

pub trait RoutineHost {
    fn routine_context(&self) -> RoutineContext<'_>;

    /// Starts a plan whose functions may write, but not to the table `changed`.
    fn run_plan<'a>(
        &'a mut self,
        plan: Arc<dyn ExecutionPlan>,
        changed: Option<TableId>,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<RowStream, SqlError>>;

    /// The next batch of a plan whose functions may write, and the rest of its rows.
    fn next_batch(&mut self, rows: RowStream) -> BoxFuture<'_, Result<Option<(RecordBatch, RowStream)>, SqlError>>;

    /// Lets the statement's functions write until [`Self::reclaim_transaction`].
    fn lend_transaction(&mut self) -> Option<RoutineLoan>;

    fn reclaim_transaction(&mut self, loan: RoutineLoan) -> BoxFuture<'_, ()>;

    /// Makes all routines run as the owner of a table until [`Self::leave_owner`]. They cannot change that role.
    fn enter_owner(&mut self, table: TableId, owner: String);

    fn leave_owner(&mut self);

    /// Returns the rows of BEFORE ROW triggers, and none for other triggers.
    fn call_triggers<'a>(&'a mut self, call: TriggerCall<'a>) -> BoxFuture<'a, Result<TriggerRows, SqlError>>;

    /// Whether a trigger or its condition may read or write a table.
    fn may_reach(&self, trigger: &Trigger, table: &Table, catalog: &StatementCatalog) -> bool;

    /// Whether a trigger or its condition may call `currval` or `lastval`.
    fn reads_sequences(&self, trigger: &Trigger, catalog: &StatementCatalog) -> bool;

    /// Whether a volatile routine names a table, also through other routines, views and triggers, or has dynamic SQL.
    fn reads_table(&self, code: RowRoutine<'_>, table: &Table, catalog: &StatementCatalog) -> bool;

    fn effects_of(&self, code: RowRoutine<'_>, catalog: &StatementCatalog) -> RoutineEffects;
}

/// The transaction while functions have it, in a form that only its host knows. Dropping it aborts the transaction.
pub struct RoutineLoan(pub Arc<dyn Any + Send + Sync>);

/// The routines around the running statement, and within it.
pub struct RoutineContext<'a> {
    /// Whether the statement fires triggers. The rewrite of a table by ALTER TABLE does not.
    pub may_fire: bool,
    pub has_run_routine: bool,
    /// Whether the statement's last plan calls a volatile function.
    pub expects_writes: bool,
    /// Whether `distributed_exec` runs the statement once for each data node, at one snapshot.
    pub is_by_node: bool,
    /// The rows of the enclosing statements.
    pub pending: &'a [PendingRows],
}

pub struct TriggerCall<'a> {
    pub catalog: &'a StatementCatalog,
    pub table: &'a Table,
    pub event: TriggerEvent,
    /// Triggers of one timing and level, in their order.
    pub triggers: &'a [Trigger],
    /// Old and new rows; `None` for statement triggers.
    pub rows: Option<(&'a RecordBatch, &'a RecordBatch)>,
    /// The rows for the transition tables of these triggers.
    pub transition: &'a TransitionRows,
    /// Rows that the statement is about to change.
    pub pending: Option<PendingRows>,
    /// Whether the action of a foreign key fires them. `pg_trigger_depth` counts it as a trigger.
    pub is_within_action: bool,
    /// Whether the triggers must see each new row that they have passed. They stop before the first row for which
    /// the earlier ones must be stored, so that the mask of the result may be shorter than the rows.
    pub sees_passed_rows: bool,
}

/// A mask of the passed rows, and all stored columns of their new versions. A DELETE has no columns.
pub type TriggerRows = (BooleanArray, Vec<ArrayRef>);
