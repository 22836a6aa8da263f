//! The time for which no quorum has confirmed a leader (R1). A confirmation must be answered within a heartbeat
//! interval, but entries may take longer. So a leader behind a slow link can keep its quorum, and give no timestamps.

use std::time::Duration;

use tokio::time::Instant;

/// Longest pause within a run of failures. Callers retry much sooner, so two failures further apart are unrelated.
const GAP_MAX: Duration = Duration::from_secs(2);

/// The confirmations that have failed since the last one succeeded. Pure.
#[derive(Default)]
pub struct FailedConfirmations {
    first_at: Option<Instant>,
    last_at: Option<Instant>,
}

impl FailedConfirmations {
    pub fn note_failure(&mut self, now: Instant) {
        if self.last_at.is_none_or(|last_at| now - last_at > GAP_MAX) {
            self.first_at = Some(now);
        }
        self.last_at = Some(now);
    }

    pub fn forget(&mut self) {
        *self = Self::default();
    }

    /// The time from the first to the last failure. It does not grow while nobody asks.
    pub fn duration(&self) -> Duration {
        self.first_at.zip(self.last_at).map_or(Duration::ZERO, |(first_at, last_at)| last_at - first_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unbroken_run_of_failures_counts() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut failed = FailedConfirmations::default();
        for at in 0..4 {
            failed.note_failure(start + second * at);
        }
        assert_eq!(failed.duration(), second * 3);

        failed.note_failure(start + second * 10);
        assert_eq!(failed.duration(), Duration::ZERO, "after a gap");

        failed.forget();
        failed.note_failure(start + second * 11);
        assert_eq!(failed.duration(), Duration::ZERO, "after a success");
    }
}
