//! The bundles of several gateways that a shard appends together, as a *wave* (R65). Their gateways are answered
//! together, and so return together.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use meridian_proto::ProducerId;

/// Longest wait of a bundle, whatever its gateway allows: half of the longest round that sets a pace.
pub const HOLD_MAX: Duration = Duration::from_secs(1);
/// Multiple of a bundle's hold for which its gateway is expected again. That is the duration of a few rounds.
const EXPECTED_HOLDS: u32 = 8;
/// Longest time for which a gateway is expected. One round that has stalled must not delay all others for long.
const EXPECTED_MAX: Duration = Duration::from_secs(3);
/// Fewest gateways that wait for one another. Two would save less than they lose by not taking turns.
const GATEWAYS_MIN: usize = 3;
/// Size at which a wave starts. More rows cost far more than their sync and their messages.
const WAVE_BYTES_MAX: usize = 2 << 20;

/// A shard's share of a bundle.
#[derive(Clone, Copy)]
pub struct HeldBundle {
    pub gateway: ProducerId,
    pub bytes: usize,
    /// The wait that its gateway allows; zero unless the bundle belongs to a paced round.
    pub hold: Duration,
}

#[derive(Default)]
pub struct Waves {
    /// The gateways that send paced rounds, each with the time until which its next one is expected.
    expected: BTreeMap<ProducerId, Instant>,
    /// The gateways with a bundle in the next wave.
    waiting: BTreeSet<ProducerId>,
    waiting_bytes: usize,
    /// Number of the next wave.
    number: u64,
}

impl Waves {
    /// The number of the next wave.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Adds a bundle to the next wave. Returns whether that wave should wait for no other.
    pub fn join(&mut self, bundle: HeldBundle, now: Instant) -> bool {
        self.expected.insert(bundle.gateway, now + EXPECTED_MAX.min(bundle.hold * EXPECTED_HOLDS));
        self.waiting.insert(bundle.gateway);
        self.waiting_bytes += bundle.bytes;

        if !self.has_enough_gateways(now) || self.waiting_bytes >= WAVE_BYTES_MAX {
            return true;
        }
        self.expected.keys().all(|gateway| self.waiting.contains(gateway))
    }

    /// Whether waves are worth a wait. Forgets the gateways that have stayed away.
    pub fn has_enough_gateways(&mut self, now: Instant) -> bool {
        self.expected.retain(|_, until| now < *until);
        self.expected.len() >= GATEWAYS_MIN
    }

    /// Starts a wave. Returns false if another of its bundles has done that.
    pub fn start(&mut self, number: u64) -> bool {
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
        let mut waves = Waves::default();
        let now = Instant::now();
        run_wave(&mut waves, &[1, 2], 100, now);
        assert_eq!(run_wave(&mut waves, &[1], 100, now), [true]);

        run_wave(&mut waves, &[3], 100, now);
        assert_eq!(run_wave(&mut waves, &[2, 2, 1, 3], 100, now), [false, false, false, true]);
    }

    #[test]
    fn a_gateway_that_has_stopped_is_soon_not_waited_for() {
        let mut waves = Waves::default();
        let start = Instant::now();
        run_wave(&mut waves, &[1, 2, 3, 4], 100, start);
        assert_eq!(run_wave(&mut waves, &[1, 2, 3], 100, start + HOLD * 4), [false, false, false]);
        assert_eq!(run_wave(&mut waves, &[1, 2, 3], 100, start + HOLD * 8), [false, false, true]);
    }

    #[test]
    fn a_stalled_round_does_not_keep_its_gateway_expected() {
        let mut waves = Waves::default();
        let start = Instant::now();
        waves.join(HeldBundle { gateway: ProducerId(4), bytes: 100, hold: Duration::from_secs(5) }, start);
        run_wave(&mut waves, &[], 0, start);
        assert_eq!(run_wave(&mut waves, &[1, 2, 3], 100, start + EXPECTED_MAX), [true, true, true]);
    }

    #[test]
    fn a_large_wave_waits_for_no_other_gateway() {
        let mut waves = Waves::default();
        let now = Instant::now();
        run_wave(&mut waves, &[1, 2, 3], 100, now);
        assert_eq!(run_wave(&mut waves, &[1, 2], WAVE_BYTES_MAX / 2, now), [false, true]);
    }
}
