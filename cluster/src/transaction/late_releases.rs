//! The gateway's transactions whose locks are released after their clients were answered. NOWAIT and SKIP LOCKED
//! must not take such a lock for that of an open transaction, so they ask again until it is gone (R48).

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_proto::{Sequence, wire};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::{Inner, UNLOCK_AFTER};

/// Bounds of the pause before a request is repeated. A release takes a round trip, and a sync after a rollback.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The time at which each of these transactions has ended.
#[derive(Default)]
pub(super) struct LateReleases(Mutex<BTreeMap<Sequence, Instant>>);

impl LateReleases {
    pub fn note_end(&self, sequence: Sequence, now: Instant) {
        let mut ends = self.lock();
        while ends.first_key_value().is_some_and(|(_, ended_at)| *ended_at + UNLOCK_AFTER <= now) {
            ends.pop_first();
        }
        ends.insert(sequence, now);
    }

    /// Whether the transaction had ended when a request began, and its release is not yet overdue.
    fn is_on_its_way(&self, sequence: Sequence, asked_at: Instant, now: Instant) -> bool {
        self.lock().get(&sequence).is_some_and(|ended_at| *ended_at <= asked_at && now < *ended_at + UNLOCK_AFTER)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Sequence, Instant>> {
        self.0.lock()
    }
}

impl Inner {
    /// The pause after which a rejected request that does not wait is sent again. `None` if a holder may be open.
    pub(super) fn pick_release_pause(&self, holders: &[wire::Transaction], asked_at: Instant) -> Option<Duration> {
        let now = Instant::now();
        let has_ended = |holder: &wire::Transaction| {
            holder.producer == self.producer.0
                && self.late_releases.is_on_its_way(Sequence(holder.sequence), asked_at, now)
        };

        if holders.is_empty() || !holders.iter().all(has_ended) {
            return None;
        }
        Some((now - asked_at).clamp(PAUSE_MIN, PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_awaits_only_a_transaction_that_ended_before_it_and_not_for_ever() {
        let releases = LateReleases::default();
        let start = Instant::now();
        let end = start + PAUSE_MAX;
        releases.note_end(Sequence(1), end);

        assert!(releases.is_on_its_way(Sequence(1), end, end + PAUSE_MAX));
        assert!(!releases.is_on_its_way(Sequence(2), end, end));
        assert!(!releases.is_on_its_way(Sequence(1), start, end));
        assert!(!releases.is_on_its_way(Sequence(1), end, end + UNLOCK_AFTER));

        releases.note_end(Sequence(2), end + UNLOCK_AFTER);
        assert_eq!(releases.lock().len(), 1);
    }
}
