//! The state of the way from one node to another, and the time that bytes take on a slow one.

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

/// The rate of a link that has only a delay. No run fills it.
const AMPLE_BYTES_PER_SECOND: u32 = 1_000_000_000;

#[derive(Clone, Copy)]
pub enum LinkCondition {
    Whole,
    Cut,
    Slow(SlowLinkSpec),
}

#[derive(Clone, Copy, Debug)]
pub struct SlowLinkSpec {
    pub delay: Duration,
    /// The most that is added to the delay at random.
    pub jitter: Duration,
    pub bytes_per_second: u32,
}

/// A slow link in use. It sends one piece after another, and never reorders them.
pub struct LinkPacer {
    slowness: SlowLinkSpec,
    random: ChaCha8Rng,
    /// The time at which the last piece has been sent.
    idle_at: Instant,
    last_arrival: Instant,
}

impl LinkCondition {
    /// A sound link between machines that are this far apart.
    pub fn with_delay(delay: Duration) -> Self {
        if delay.is_zero() {
            return Self::Whole;
        }
        Self::Slow(SlowLinkSpec { delay, jitter: delay / 2, bytes_per_second: AMPLE_BYTES_PER_SECOND })
    }
}

impl LinkPacer {
    pub fn new(slowness: SlowLinkSpec) -> Self {
        let (random, now) = (ChaCha8Rng::seed_from_u64(slowness.bytes_per_second.into()), Instant::now());
        Self { slowness, random, idle_at: now, last_arrival: now }
    }

    /// The time for which a new piece would wait before it is sent.
    pub fn backlog(&self) -> Duration {
        self.idle_at.saturating_duration_since(Instant::now())
    }

    /// Takes a piece, and returns the time of its arrival.
    pub fn send(&mut self, bytes: usize) -> Instant {
        let SlowLinkSpec { delay, jitter, bytes_per_second } = self.slowness;
        self.idle_at = self.idle_at.max(Instant::now()) + Duration::from_secs(bytes as u64) / bytes_per_second;
        self.last_arrival = self.last_arrival.max(self.idle_at + delay + jitter.mul_f64(self.random.random()));
        self.last_arrival
    }
}
