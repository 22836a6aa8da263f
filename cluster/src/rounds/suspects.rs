//! The chunks and senders that have lately held up a round, and whose inserts are kept apart for a while (R66).

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use meridian_proto::ChunkId;

/// Most suspects of one kind. Further ones only go on costing their rounds time.
const SUSPECTS_MAX: usize = 1 << 16;
/// Time for which an overdue answer makes its chunk late. Each further one renews it.
const LATE_FOR: Duration = Duration::from_secs(2);
/// Least age of a group at which its answers are overdue. Pauses of a healthy node are shorter.
const OVERDUE_AFTER_MIN: Duration = Duration::from_millis(100);
/// Multiple of the usual duration at which answers are overdue. So an overload of all nodes makes no chunk late.
const OVERDUE_FACTOR: u32 = 4;

/// A set whose entries expire.
pub struct Suspects<K> {
    lifetime: Duration,
    until: HashMap<K, Instant>,
}

/// The chunks whose answers were overdue.
pub struct LateChunks {
    chunks: Suspects<ChunkId>,
    /// Moving average of the durations of groups without late chunks.
    usual_duration: Duration,
}

impl<K: Eq + Hash> Suspects<K> {
    #[must_use]
    pub fn new(lifetime: Duration) -> Self {
        Self { lifetime, until: HashMap::new() }
    }

    pub fn add(&mut self, key: K, now: Instant) {
        if self.until.len() < SUSPECTS_MAX {
            self.until.insert(key, now + self.lifetime);
        }
    }

    pub fn contains(&self, key: &K, now: Instant) -> bool {
        self.until.get(key).is_some_and(|until| now < *until)
    }

    /// Expired entries count until they are forgotten.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.until.is_empty()
    }

    pub fn forget_expired(&mut self, now: Instant) {
        self.until.retain(|_, until| now < *until);
    }
}

impl Default for LateChunks {
    fn default() -> Self {
        Self { chunks: Suspects::new(LATE_FOR), usual_duration: Duration::ZERO }
    }
}

impl LateChunks {
    /// The age of a group at which its missing answers are overdue.
    #[must_use]
    pub fn overdue_after(&self) -> Duration {
        (self.usual_duration * OVERDUE_FACTOR).max(OVERDUE_AFTER_MIN)
    }

    /// The time for which a round without late chunks holds back the next. Its own late chunks are known by then.
    #[must_use]
    pub fn patience(&self) -> Duration {
        self.overdue_after() * 2
    }

    /// Notes the duration of a group that began without late chunks. A single stall raises the average only a little.
    pub fn note_duration(&mut self, duration: Duration) {
        self.usual_duration = (self.usual_duration * 3 + duration.min(self.overdue_after())) / 4;
    }

    pub fn note_overdue(&mut self, chunks: impl IntoIterator<Item = ChunkId>, now: Instant) {
        for chunk in chunks {
            self.chunks.add(chunk, now);
        }
    }

    pub fn has_any(&self, mut chunks: impl Iterator<Item = ChunkId>, now: Instant) -> bool {
        !self.chunks.is_empty() && chunks.any(|chunk| self.chunks.contains(&chunk, now))
    }

    pub fn forget_expired(&mut self, now: Instant) {
        self.chunks.forget_expired(now);
    }
}
