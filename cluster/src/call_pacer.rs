//! Paces calls that many callers share, such as those for timestamps (R1). No caller may join a call that is under way,
//! so with one call at a time most callers wait for two round trips. Calls that overlap avoid that.

use std::time::Duration;

use tokio::time::Instant;

/// Calls in flight at a time. A caller then waits for a quarter of a round trip at most.
const CALLS_MAX: u32 = 4;
/// Answers after which a slower network has mostly replaced the estimate of its round trip.
const ADAPTING_ANSWERS: u32 = 8;

/// Overlaps only the time that calls spend in the network. On busy processors, more calls would add to the load.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallPacer {
    in_flight: u32,
    last_sent: Option<Instant>,
    last_duration: Duration,
    /// The duration of a call that waits in no queue. It falls at once, and rises slowly.
    round_trip: Duration,
}

impl CallPacer {
    /// Returns when the next call may be sent, unless an answer comes first.
    pub async fn wait_for_turn(self) {
        match self.last_sent {
            _ if self.in_flight >= CALLS_MAX => std::future::pending().await,
            Some(sent) if self.in_flight > 0 => tokio::time::sleep_until(sent + self.pause()).await,
            _ => {}
        }
    }

    /// Notes that a call is sent now, and returns that time.
    pub fn note_sent(&mut self) -> Instant {
        self.in_flight += 1;
        *self.last_sent.insert(Instant::now())
    }

    pub fn note_answer(&mut self, duration: Duration) {
        self.in_flight -= 1;
        self.last_duration = duration;
        self.round_trip = duration.min(self.round_trip + duration.saturating_sub(self.round_trip) / ADAPTING_ANSWERS);
    }

    fn pause(&self) -> Duration {
        self.last_duration.saturating_sub(self.round_trip) + self.round_trip / CALLS_MAX
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn after(durations_ms: impl IntoIterator<Item = u64>) -> CallPacer {
        let mut pacer = CallPacer::default();
        for duration_ms in durations_ms {
            pacer.note_sent();
            pacer.note_answer(Duration::from_millis(duration_ms));
        }
        pacer
    }

    #[test]
    fn calls_overlap_on_a_slow_network_and_not_on_a_busy_machine() {
        assert_eq!(after([40; 60]).pause().as_millis(), 10);
        assert!(after([1, 40, 1, 40]).pause() > Duration::from_millis(35));
    }

    #[test]
    fn a_lone_call_never_waits_and_calls_in_flight_are_bounded() {
        let mut pacer = after([40; 60]);
        assert!(pacer.wait_for_turn().now_or_never().is_some());
        for _ in 0..CALLS_MAX {
            pacer.note_sent();
        }
        assert!(pacer.wait_for_turn().now_or_never().is_none());
    }
}
