//! The background work of the continuous archive: a step in each period, and a backup for a chain that has none.

use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::Rejection;
use meridian_proto::archive::{ARCHIVE_FAILURES, ARCHIVE_START, ArchiveFailures};
use meridian_proto::transfer::LAST_BACKUP;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::archive::{StepReason, is_backup_running};
use crate::head::needs_base;
use crate::runner::{BackupRunner, now, set};
use crate::take::BackupOptions;

/// The shortest pause after a step is the period divided by this.
const PAUSE_DIVISOR: u32 = 20;
/// Time from one failed step to the next attempt, whatever the period. Each failure is a write to the catalog.
const STEP_RETRY_PERIOD: Duration = Duration::from_secs(2);
/// Pause after a failed backup.
const BACKUP_RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Time by which another node's clock may be ahead, so that a new policy's first start seems to lie in the future.
const SKEW_US_MAX: i64 = 10_000_000;

impl BackupRunner {
    pub async fn archive_for_ever(&self) {
        tokio::join!(self.write_steps(), self.take_first_backups());
    }

    async fn write_steps(&self) {
        let (mut views, mut is_failing) = (self.cluster.catalog.subscribe(), false);
        let own_period = |view: &CatalogView| {
            self.step_period(view).filter(|_| self.is_first_access_node(view) && view.setting(ARCHIVE_START).is_some())
        };
        loop {
            let Ok(Some(period)) =
                views.wait_for(|view| own_period(view).is_some()).await.map(|view| own_period(&view))
            else {
                return;
            };
            let started = Instant::now();
            let failure = self.write_step(StepReason::Period).await.err();
            match (&failure, std::mem::replace(&mut is_failing, failure.is_some())) {
                (Some(error), false) => warn!(%error, "could not archive the latest commits"),
                (None, true) => info!("the archive has caught up"),
                _ => {}
            }
            if let Some(error) = failure {
                self.note_failure(&error).await;
            }
            let pause = pause_after(started.elapsed(), if is_failing { STEP_RETRY_PERIOD } else { period });
            let has_changed = async { views.wait_for(|view| own_period(view) != Some(period)).await.is_ok() };
            // The timeout is the usual end of the pause.
            let _ = timeout(pause, has_changed).await;
        }
    }

    async fn take_first_backups(&self) {
        let mut views = self.cluster.catalog.subscribe();
        while views.wait_for(|view| self.lacks_backup(view)).await.is_ok() {
            if let Err(error) = self.backup(&BackupOptions::default()).await {
                warn!(%error, "could not take the first backup of the policy or its archive");
                self.note_failure(&error).await;
                sleep(BACKUP_RETRY_PAUSE).await;
            }
        }
    }

    /// Whether the archive's chain has no sound base, or a cluster that has taken over a policy has no backup. That
    /// policy keeps its next start, which may be far away.
    fn lacks_backup(&self, view: &CatalogView) -> bool {
        let Some(policy) = view.jobs().find(|job| job.is_backup_policy() && job.is_scheduled) else { return false };
        let history = &policy.history;
        let is_due = history.next_start.is_none_or(|start| start.0 <= now().0 + SKEW_US_MAX);
        let is_policy_running = history.lease.is_some() || (history.runs == 0 && is_due);
        let is_lacking = if self.has_archive(view) {
            needs_base(view)
        } else {
            history.runs == 0 && view.setting(LAST_BACKUP).is_none() && !view.is_standby()
        };
        is_lacking && self.is_first_access_node(view) && !is_policy_running && !is_backup_running(view)
    }

    async fn note_failure(&self, error: &Rejection) {
        let earlier = self.cluster.catalog.current().setting(ARCHIVE_FAILURES).and_then(ArchiveFailures::parse);
        let failures = ArchiveFailures {
            count: earlier.map_or(0, |earlier| earlier.count) + 1,
            time: now(),
            error: error.to_string(),
        };
        if let Err(error) = self.change_catalog(vec![set(ARCHIVE_FAILURES, failures)]).await {
            debug!(%error, "could not record archive failure");
        }
    }
}

/// The next step should end one period after this one's cut, if it takes as long. Under a heavy load steps then follow
/// closely, and find their rows still in memory.
fn pause_after(step: Duration, period: Duration) -> Duration {
    period.saturating_sub(2 * step).max(period / PAUSE_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_steps_begin_earlier_but_never_at_once() {
        let pause_ms = |step_ms| pause_after(Duration::from_millis(step_ms), Duration::from_secs(5)).as_millis();
        assert_eq!([0, 2000, 9000].map(pause_ms), [5000, 1000, 250]);
    }
}
