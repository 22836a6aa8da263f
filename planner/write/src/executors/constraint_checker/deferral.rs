//! Deferred foreign keys. Each statement only notes the keys that may dangle. COMMIT looks for rows that still refer to
//! them, so a note whose rows were rolled back does no harm.

use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use tokio_util::sync::CancellationToken;

use crate::executors::executor::WriteExecutor;

impl WriteExecutor<'_> {
    /// Checks the noted keys: all at the commit, otherwise those whose constraints are immediate now. The notes
    /// stay, since a rollback to a savepoint can make their keys dangle again.
    pub fn check_deferred<'a>(
        &'a mut self,
        commits: bool,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(self.check_due_keys(commits, cancel))
    }

    async fn check_due_keys(&mut self, commits: bool, cancel: &CancellationToken) -> Result<(), SqlError> {
        let Some(deferral) = self.host.transaction().map(|open| open.deferral()) else { return Ok(()) };
        let due = deferral.find_due(commits)?;
        if due.is_empty() {
            return Ok(());
        }

        let snapshot = self.host.take_snapshot(cancel).await?;
        let catalog = self.host.statement_catalog(&snapshot);
        for keys in &due {
            let mut checker = self.start_checker(None, &catalog, snapshot.command, cancel);
            let checked = checker.check_dangling(keys).await;
            self.return_writes(checker);
            checked?;
        }
        Ok(())
    }
}
