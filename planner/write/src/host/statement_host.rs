//! The interfaces through which a write reaches the surroundings of its statement: settings, the client and cursors.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::MemoryReservation;
use futures::future::BoxFuture;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::settings::SessionSettings;
use meridian_planner_binder::statement::BoundOperation;
use meridian_proto::catalog::Table;
use parking_lot::MutexGuard;
use tokio::time::Instant;

use super::observer::WriteObserver;
use crate::access_node::AccessNode;
use crate::parts::write_state::WriteState;

pub trait StatementHost {
    fn node(&self) -> &dyn AccessNode;

    /// The node, for a part of the write that outlives this borrow.
    fn share_node(&self) -> Arc<dyn AccessNode>;

    /// The state of the running statement. The statements of its triggers and functions have their own.
    fn write_state(&self) -> &WriteState;

    fn write_state_mut(&mut self) -> &mut WriteState;

    /// The role, the settings and the clocks as they are now. A trigger may have changed them.
    fn environment(&self) -> Arc<StatementEnvironment>;

    fn settings(&self) -> MutexGuard<'_, SessionSettings>;

    fn format(&self) -> FormatSettings;

    /// Whether the client's last ON CONFLICT has met no stored row.
    fn had_free_keys(&self) -> bool;

    fn note_free_keys(&mut self, are_free: bool);

    /// Whether the client's last COMMIT followed an INSERT.
    fn commits_after_insert(&self) -> bool;

    /// Fails if the client could not receive a result. After the commit that would be too late.
    fn check_deliverable(&self, outcome: StatementOutcome) -> BoxFuture<'_, Result<StatementOutcome, SqlError>>;

    fn observer(&self) -> &dyn WriteObserver;

    fn observer_mut(&mut self) -> &mut dyn WriteObserver;

    /// Counts the rows and the time of an operation that has run under EXPLAIN ANALYZE.
    fn measure_operation<'a>(
        &'a mut self,
        operation: &'a BoundOperation,
        outcome: StatementOutcome,
        started: Instant,
    ) -> BoxFuture<'a, Result<StatementOutcome, SqlError>>;
}

/// The cursors whose rows WHERE CURRENT OF changes.
pub trait CursorHost {
    /// Whether the running query opens a cursor, which then needs the stored rows behind its result.
    fn wants_locked_rows(&self) -> bool;

    /// Takes each locked table, with one row for each row of the result.
    fn keep_locked_rows(&mut self, tables: Vec<(Arc<Table>, RecordBatch)>, memory: MemoryReservation);

    /// The table's row at which a cursor stands; no row if the cursor has deleted it.
    fn find_current_row<'a>(
        &'a self,
        cursor: &'a str,
        table: &'a Table,
    ) -> BoxFuture<'a, Result<RecordBatch, SqlError>>;

    /// Notes the new version of that row.
    fn replace_current_row<'a>(
        &'a self,
        cursor: &'a str,
        table: &'a Table,
        row: RecordBatch,
    ) -> BoxFuture<'a, Result<(), SqlError>>;
}
