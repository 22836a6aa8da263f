//! The running attempt of a statement, as far as it depends on the earlier ones (R20).

use std::time::Duration;

/// Attempts after which the change of a single row leaves its fast path. Each earlier writer of the row costs one.
const FAST_ATTEMPTS_MAX: u32 = 64;
/// First wait for a row while locks are held out of order. Most transactions end sooner.
const BRIEF_WAIT_MIN: Duration = Duration::from_millis(50);
/// Times that this wait doubles. The longest, 400 ms, ends well before others look for a deadlock.
const DOUBLINGS_MAX: u32 = 3;

#[derive(Clone, Copy, Default)]
pub struct AttemptState {
    pub failed_count: u32,
    /// Whether the statement still has row locks from an earlier attempt.
    pub has_kept_locks: bool,
}

impl AttemptState {
    /// Whether even a single row must be followed to its newest version, since repeating its statement does not end.
    pub(crate) fn is_contended(self) -> bool {
        self.failed_count >= FAST_ATTEMPTS_MAX
    }

    /// The wait for a row after which the statement gives up its kept locks; `None` without any.
    pub(crate) fn kept_locks_wait(self) -> Option<Duration> {
        if self.has_kept_locks { Some(brief_wait(self.failed_count)) } else { None }
    }
}

/// The longest wait for a row whose holder may be waiting for the statement's later rows.
pub(crate) fn brief_wait(failed_count: u32) -> Duration {
    BRIEF_WAIT_MIN * 2_u32.pow(failed_count.min(DOUBLINGS_MAX))
}
