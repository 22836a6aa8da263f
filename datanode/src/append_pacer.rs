//! Lets the rounds of several gateways share a shard's sync and its messages to other replicas (R65). The bundles that
//! a shard appends together form a *wave*. Their gateways are answered together, and so return together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use meridian_engine::pace::wait_at_most;
use meridian_proto::ProducerId;
use tokio::sync::Notify;

/// Longest wait of a bundle: half of the time after which its gateway may take a chunk for late (R66).
const HOLD_MAX: Duration = Duration::from_millis(50);
/// Multiple of a bundle's hold for which its gateway is expected again. That is the duration of a few rounds.
const EXPECTED_HOLDS: u32 = 8;
/// Longest time for which a gateway is expected. One round that has stalled must not delay all others for long.
const EXPECTED_MAX: Duration = Duration::from_secs(1);
/// Fewest gateways that wait for one another. Two would save less than they lose by not taking turns.
const GATEWAYS_MIN: usize = 3;
/// Size at which a wave starts. More rows cost far more than their sync and their messages.
const WAVE_BYTES_MAX: usize = 2 << 20;

#[derive(Default)]
pub(crate) struct AppendPacer {
    waves: Mutex<Waves>,
    started: Notify,
}

/// A shard's share of a bundle.
#[derive(Clone, Copy)]
pub(crate) struct HeldBundle {
    pub gateway: ProducerId,
    pub bytes: usize,
    /// The wait that its gateway allows; zero unless the bundle belongs to a paced round.
    pub hold: Duration,
}

#[derive(Default)]
struct Waves {
    /// The gateways that send paced rounds, each with the time until which its next one is expected.
    expected: BTreeMap<ProducerId, Instant>,
    /// The gateways with a bundle in the next wave.
    waiting: BTreeSet<ProducerId>,
    waiting_bytes: usize,
    /// Number of the next wave.
    number: u64,
}

impl AppendPacer {
    /// Runs on the shard, which thus resumes all waiting bundles before it syncs or sends the first.
    pub async fn wait_for_wave(&self, bundle: HeldBundle) {
        if bundle.hold.is_zero() {
            return;
        }

        let started = self.started.notified();
        let (number, is_complete) = {
            let mut waves = self.lock();
            (waves.number, waves.join(bundle, Instant::now()))
        };
        if !is_complete {
            wait_at_most(started, bundle.hold.min(HOLD_MAX)).await;
        }

        if self.lock().start(number) {
            self.started.notify_waiters();
        }
    }

    /// Holds back the outcomes that a bundle carries, which reach the shard just before its writes. Any sync would
    /// otherwise send them to the other replicas, and cause a sync there.
    pub async fn follow_wave(&self, hold: Duration) {
        let started = self.started.notified();
        if !hold.is_zero() && self.lock().has_enough_gateways(Instant::now()) {
            wait_at_most(started, hold.min(HOLD_MAX)).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waves> {
        self.waves.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waves {
    /// Adds a bundle to the next wave. Returns whether that wave should wait for no other.
    fn join(&mut self, bundle: HeldBundle, now: Instant) -> bool {
        self.expected.insert(bundle.gateway, now + EXPECTED_MAX.min(bundle.hold * EXPECTED_HOLDS));
        self.waiting.insert(bundle.gateway);
        self.waiting_bytes += bundle.bytes;

        if !self.has_enough_gateways(now) || self.waiting_bytes >= WAVE_BYTES_MAX {
            return true;
        }
        self.expected.keys().all(|gateway| self.waiting.contains(gateway))
    }

    /// Whether waves are worth a wait. Forgets the gateways that have stayed away.
    fn has_enough_gateways(&mut self, now: Instant) -> bool {
        self.expected.retain(|_, until| now < *until);
        self.expected.len() >= GATEWAYS_MIN
    }

    /// Starts a wave. Returns false if another of its bundles has done that.
    fn start(&mut self, number: u64) -> bool {
        if number != self.number {
            return false;
        }

        self.number += 1;
        self.waiting.clear();
        self.waiting_bytes = 0;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: Duration = Duration::from_millis(10);

    /// Joins a bundle of each gateway to one wave, and starts it. Returns after which of them it was complete.
    fn run_wave(waves: &mut Waves, gateways: &[u64], bytes: usize, now: Instant) -> Vec<bool> {
        let join = |gateway: &u64| waves.join(HeldBundle { gateway: ProducerId(*gateway), bytes, hold: HOLD }, now);
        let completions = gateways.iter().map(join).collect();

        let number = waves.number;
        assert!(waves.start(number));
        assert!(!waves.start(number), "a wave starts once");
        completions
    }

    #[test]
    fn a_wave_waits_for_each_of_three_gateways_but_not_for_two() {
        let (mut waves, now) = (Waves::default(), Instant::now());
        run_wave(&mut waves, &[1, 2], 100, now);
        assert_eq!(run_wave(&mut waves, &[1], 100, now), [true]);

        run_wave(&mut waves, &[3], 100, now);
        assert_eq!(run_wave(&mut waves, &[2, 2, 1, 3], 100, now), [false, false, false, true]);
    }

    #[test]
    fn a_gateway_that_has_stopped_is_soon_not_waited_for() {
        let (mut waves, start) = (Waves::default(), Instant::now());
        run_wave(&mut waves, &[1, 2, 3, 4], 100, start);
        assert_eq!(run_wave(&mut waves, &[1, 2, 3], 100, start + HOLD * 4), [false, false, false]);
        assert_eq!(run_wave(&mut waves, &[1, 2, 3], 100, start + HOLD * 8), [false, false, true]);
    }

    #[test]
    fn a_stalled_round_does_not_keep_its_gateway_expected() {
        let (mut waves, start) = (Waves::default(), Instant::now());
        waves.join(HeldBundle { gateway: ProducerId(4), bytes: 100, hold: Duration::from_secs(5) }, start);
        run_wave(&mut waves, &[], 0, start);
        assert_eq!(run_wave(&mut waves, &[1, 2, 3], 100, start + EXPECTED_MAX), [true, true, true]);
    }

    #[test]
    fn a_large_wave_waits_for_no_other_gateway() {
        let (mut waves, now) = (Waves::default(), Instant::now());
        run_wave(&mut waves, &[1, 2, 3], 100, now);
        assert_eq!(run_wave(&mut waves, &[1, 2], WAVE_BYTES_MAX / 2, now), [false, true]);
    }
}
