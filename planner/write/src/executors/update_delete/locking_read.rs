//! Reads and locks the row of an UPDATE by key in one call (R49).

use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_physical::keyed::KeyedExec;
use meridian_planner_physical::source::ClusterSource;
use tokio_util::sync::CancellationToken;

use super::SearchPlan;
use crate::executors::executor::WriteExecutor;
use crate::statement_snapshot::StatementSnapshot;
use meridian_planner_base::row_streams::cancellable;

impl WriteExecutor<'_> {
    /// Gives the search its locked row. Outside of a transaction the write takes the lock, which costs no call either.
    pub(super) async fn read_and_lock(
        &mut self,
        search: &mut SearchPlan,
        snapshot: &StatementSnapshot,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let is_open = self.host.transaction().is_some_and(|open| open.pinned().is_none());
        if !is_open {
            return Ok(());
        }
        let Some(keyed) = search.query.downcast_ref::<KeyedExec>() else { return Ok(()) };

        let source =
            ClusterSource { cluster: self.host.node().cluster().clone(), stamp: self.host.read_stamp(snapshot) };
        let priority = self.lock_priority();
        let mut own = None;
        let locked = {
            let read = pin!(keyed.with_locked_row(&source, self.writes(&mut own), priority));
            cancellable(cancel, read.map(Ok::<_, SqlError>)).await?
        };
        if let Some(locked) = locked {
            search.query = Arc::new(locked);
        }
        Ok(())
    }
}
