//! Lets a leader step down when it should not lead: it has lost its quorum, that quorum answers too late for
//! timestamps, or its disk is full. It then pauses: it sends the other members nothing until they have elected another
//! leader. A leader that may have been replaced is doubted, and sends the nodes away to look for its successor.

use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};
use tracing::warn;

use super::TICK;
use crate::raft::RaftGroup;

/// Pause after a handover that no other member took. During a handover there are no timestamps.
const HANDOVER_AGAIN: Duration = Duration::from_secs(60);

/// Runs as long as the member does. `is_unfit`: this member leads, and another one could do it better.
pub async fn hold(group: &RaftGroup, is_unfit: impl Fn() -> bool) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let lease_length = group.intervals().election_max * 2;
    let mut lease = Lease::new(lease_length, Instant::now());
    let mut handover = Handover::new(lease_length * 3);
    let mut logged = (true, false);
    let doubt_after = group.intervals().election_max + group.intervals().election_min;
    let (mut has_run, mut ran_at) = (group.pulse(), Instant::now());
    loop {
        ticks.tick().await;
        let now = Instant::now();
        if has_run() {
            ran_at = now;
        }
        let silence = group.quorum_silence();
        group.set_doubted(silence.is_some_and(|silence| silence > doubt_after));
        // Raft asks nobody while it stands still, so that time says nothing about the quorum.
        let silence = silence.map(|silence| silence.saturating_sub(now - ran_at));
        let has_lease = lease.step(silence, now);

        // The lease deals with a quorum that does not answer at all.
        if silence.is_none() || (!has_lease && !handover.is_paused()) {
            group.failed_confirmations().forget();
        }
        let is_unconfirmed = group.failed_confirmations().duration() > lease_length * 2;
        let hands_over = handover.step(is_unconfirmed || is_unfit(), now);

        let is_resting = !has_lease || hands_over;
        // A leader without a quorum pauses and resumes in turns, which is one state.
        let has_quorum = silence.is_none_or(|silence| silence <= lease_length);
        if std::mem::replace(&mut logged, (has_quorum, hands_over)) != (has_quorum, hands_over) {
            let change = match (has_quorum, hands_over) {
                (false, _) => "lost its quorum; pausing heartbeats",
                (true, true) => "is stepping down; pausing heartbeats",
                (true, false) => "resumed its heartbeats",
            };
            warn!(has_quorum, hands_over, "the meta leader {change}");
        }
        group.set_paused(is_resting);
    }
}

/// The leader's lease. Without it, a leader that reaches its followers but does not receive their answers would keep
/// them from electing another one for ever.
struct Lease {
    length: Duration,
    is_sending: bool,
    /// When heartbeats were last stopped or resumed.
    since: Instant,
}

impl Lease {
    fn new(length: Duration, now: Instant) -> Self {
        Self { length, is_sending: true, since: now }
    }

    /// Whether the leader may send from now on. `silence`: time since a quorum last answered.
    fn step(&mut self, silence: Option<Duration>, now: Instant) -> bool {
        let is_lost = silence.is_some_and(|silence| silence > self.length);
        let elapsed = now.duration_since(self.since);
        let changes = match self.is_sending {
            // Resumed heartbeats need time to be answered.
            true => is_lost && elapsed > self.length,
            // After the time of an election the leader tries again: there may have been no quorum to elect another
            // one.
            false => !is_lost || elapsed > self.length * 3,
        };
        if changes {
            *self = Self { length: self.length, is_sending: !self.is_sending, since: now };
        }
        self.is_sending
    }
}

/// Handover of a leader that is unfit. It pauses, so that the others elect a better one.
struct Handover {
    /// Length of one pause: the time of an election.
    length: Duration,
    paused_since: Option<Instant>,
    not_before: Option<Instant>,
}

impl Handover {
    fn new(length: Duration) -> Self {
        Self { length, paused_since: None, not_before: None }
    }

    fn is_paused(&self) -> bool {
        self.paused_since.is_some()
    }

    /// Whether the leader pauses from now on. `is_unfit`: this member leads, and another one could do it better.
    fn step(&mut self, is_unfit: bool, now: Instant) -> bool {
        let Some(since) = self.paused_since else {
            let may_rest = self.not_before.is_none_or(|not_before| now >= not_before);
            self.paused_since = (is_unfit && may_rest).then_some(now);
            return self.is_paused();
        };
        if !is_unfit {
            self.paused_since = None;
        } else if now.duration_since(since) > self.length {
            // No other member was elected. A leader that accepts little is better than none.
            self.paused_since = None;
            self.not_before = Some(now + HANDOVER_AGAIN);
        }
        self.is_paused()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_without_quorum_pauses_heartbeats() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut lease = Lease::new(second, start);
        assert!(lease.step(None, start + 9 * second), "it leads nobody");
        assert!(lease.step(Some(second), start + 9 * second));
        assert!(!lease.step(Some(2 * second), start + 10 * second));
        assert!(!lease.step(Some(3 * second), start + 11 * second));
        assert!(lease.step(Some(6 * second), start + 14 * second));
        assert!(lease.step(Some(7 * second), start + 15 * second), "the answer is on its way");
        assert!(!lease.step(Some(8 * second), start + 16 * second));
        assert!(lease.step(Some(second), start + 17 * second), "it is heard again");
    }

    #[test]
    fn a_leader_with_a_full_disk_steps_down() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut handover = Handover::new(4 * second);
        assert!(!handover.step(false, start));
        assert!(handover.step(true, start + second));
        assert!(handover.step(true, start + 5 * second), "there is an election");
        assert!(!handover.step(false, start + 6 * second), "it follows");
        assert!(handover.step(true, start + 7 * second), "it leads again");
    }

    #[test]
    fn a_leader_without_a_successor_resumes() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut handover = Handover::new(4 * second);
        assert!(handover.step(true, start));
        assert!(!handover.step(true, start + 5 * second));
        assert!(!handover.step(true, start + 4 * second + HANDOVER_AGAIN));
        assert!(handover.step(true, start + 5 * second + HANDOVER_AGAIN));
    }
}
