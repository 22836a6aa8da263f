//! The answers that a group's transaction has got so far. They tell which chunks are late, and which members may be at
//! fault for a failure (R66).

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_proto::{ChunkId, Rejection};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::IntentResult;

/// Limits for the wait of an outcome for the next round. Readers ask for the outcome meanwhile, and keys stay locked.
const LINGER_MIN: Duration = Duration::from_millis(50);
const LINGER_MAX: Duration = Duration::from_millis(400);

pub(super) struct GroupProgress {
    started: Instant,
    member_count: usize,
    /// Longest time for which shards may hold back the group's write batches (R65).
    pub hold: Duration,
    /// The chunks that have answered, each with its rejection.
    answers: Mutex<BTreeMap<ChunkId, Option<Rejection>>>,
}

impl GroupProgress {
    pub fn start(member_count: usize, hold: Duration) -> Self {
        Self { started: Instant::now(), member_count, hold, answers: Mutex::default() }
    }

    pub fn note(&self, ends: &[IntentResult]) {
        let mut answers = self.answers();
        for (chunk, end) in ends {
            let rejection = answers.entry(*chunk).or_default();
            if let Err(error) = end {
                *rejection = Some(error.clone());
            }
        }
    }

    pub fn age(&self) -> Duration {
        self.started.elapsed()
    }

    /// The time for which the group's outcome waits for the next round (R65). After a single insert none is expected.
    pub fn linger(&self) -> Option<Duration> {
        (self.member_count > 1).then(|| (self.age() * 2).clamp(LINGER_MIN, LINGER_MAX))
    }

    /// The chunks that the group waits for. If all have answered, that is the first one, which has the commit record.
    pub fn awaited(&self, chunks: &[ChunkId]) -> Vec<ChunkId> {
        let answers = self.answers();
        let awaited: Vec<ChunkId> = chunks.iter().copied().filter(|chunk| !answers.contains_key(chunk)).collect();
        if awaited.is_empty() { vec![chunks[0]] } else { awaited }
    }

    pub fn rejections(&self) -> BTreeMap<ChunkId, Rejection> {
        self.answers().iter().filter_map(|(chunk, rejection)| Some((*chunk, rejection.clone()?))).collect()
    }

    fn answers(&self) -> MutexGuard<'_, BTreeMap<ChunkId, Option<Rejection>>> {
        self.answers.lock()
    }
}
