//! The sum that a stream of increments must have, where some outcomes are unknown.

use std::time::Duration;

use tokio::time::Instant;

use super::calls::CallFailure;
use super::model::{LifeAnomaly, LifeFinding};

/// Time after which a write with an unknown outcome can no longer take effect. An access node tries one for 15 s.
const SETTLED_AFTER: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct IncrementTally {
    /// The sum at the last read, and the increments that were acknowledged since.
    known: u64,
    /// The times at which increments failed with an unknown outcome.
    unknown: Vec<Instant>,
}

impl IncrementTally {
    pub fn note(&mut self, result: &Result<(), CallFailure>) {
        match result {
            Ok(()) => self.known += 1,
            Err(failure) if failure.is_unknown => self.unknown.push(Instant::now()),
            Err(_) => {}
        }
    }

    /// Judges the sum that a read has found, and goes on from it. No increment may have run beside that read.
    pub fn judge(&mut self, what: &str, stored: u64, read_start: Instant) -> Option<LifeFinding> {
        let least = self.known;
        let most = least + self.unknown.len() as u64;

        self.known = stored;
        self.unknown.retain(|failed| read_start < *failed + SETTLED_AFTER);

        if (least..=most).contains(&stored) {
            return None;
        }
        let anomaly = if stored < least { LifeAnomaly::Lost } else { LifeAnomaly::Doubled };
        Some((anomaly, format!("{what} add up to {stored} instead of {least} to {most}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn anomaly_of(tally: &mut IncrementTally, stored: u64, read_start: Instant) -> Option<LifeAnomaly> {
        tally.judge("increments", stored, read_start).map(|(anomaly, _)| anomaly)
    }

    #[test]
    fn an_unknown_increment_may_count_until_it_has_settled() {
        let mut tally = IncrementTally::default();
        tally.note(&Ok(()));
        tally.note(&Err(CallFailure::new("40001", String::new())));
        tally.note(&Err(CallFailure { is_unknown: true, ..CallFailure::new("08007", String::new()) }));
        let now = Instant::now();

        assert_eq!(anomaly_of(&mut tally, 1, now), None);
        assert_eq!(anomaly_of(&mut tally, 2, now + SETTLED_AFTER), None);
        assert_eq!(anomaly_of(&mut tally, 3, now + SETTLED_AFTER), Some(LifeAnomaly::Doubled));
        assert_eq!(anomaly_of(&mut tally, 2, now + SETTLED_AFTER), Some(LifeAnomaly::Lost));
    }
}
