//! How a request waits for the locks of other transactions, on rows, tables and advisory keys alike.

use std::time::Duration;

/// Least pause between later searches for a deadlock. Each asks every node, and a long wait is seldom a deadlock.
const SEARCH_PERIOD_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockWait {
    /// Not at all: NOWAIT and SKIP LOCKED.
    No,
    Within(WaitLimits),
}

/// The settings of the waiting session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitLimits {
    /// `None`: no limit.
    pub lock_timeout: Option<Duration>,
    /// Wait before the first search for a deadlock.
    pub deadlock_timeout: Duration,
}

impl LockWait {
    /// The rest of the wait; `None` if it has no limit.
    #[must_use]
    pub fn left_after(self, waited: Duration) -> Option<Duration> {
        match self {
            Self::No => Some(Duration::ZERO),
            Self::Within(limits) => Some(limits.lock_timeout?.saturating_sub(waited)),
        }
    }

    #[must_use]
    pub fn has_timed_out(self, waited: Duration) -> bool {
        self.left_after(waited) == Some(Duration::ZERO)
    }
}

impl WaitLimits {
    /// Pause after a search that has found no deadlock.
    #[must_use]
    pub fn search_period(self) -> Duration {
        self.deadlock_timeout.max(SEARCH_PERIOD_MIN)
    }
}
