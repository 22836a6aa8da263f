//! Work that goes on after a client has its answer: resolving write intents, releasing locks, and ending DDL.
//!
//! A node that stops waits for this work (R42). Otherwise other writers would wait until the locks expire (R13).

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::warn;

/// Longest wait of a stopping node. Calls to a node that is down are retried for minutes, so some tasks do not end.
/// A rollback gives such a node four seconds before it releases the locks on the others.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The running tasks, each of which holds a receiver of the channel.
#[derive(Clone, Default)]
pub struct CleanupTasks(watch::Sender<()>);

/// Counts as a running task until it is dropped.
pub(crate) type CleanupGuard = watch::Receiver<()>;

impl CleanupTasks {
    pub(crate) fn guard(&self) -> CleanupGuard {
        self.0.subscribe()
    }

    /// Without a runtime, as at the end of the process, the task is dropped.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let Ok(runtime) = Handle::try_current() else { return };
        let running = self.guard();
        // Unboxed, the future would take its size twice: as the block's capture, and as the value that it awaits.
        let task = Box::pin(task);
        runtime.spawn(async move {
            task.await;
            drop(running);
        });
    }

    /// Waits for all tasks, including those that they start.
    pub async fn drain(&self) {
        if tokio::time::timeout(DRAIN_TIMEOUT, self.0.closed()).await.is_err() {
            warn!(tasks = self.0.receiver_count(), "could not finish all transactions; their locks will expire");
        }
    }
}
