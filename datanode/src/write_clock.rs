//! The time of the node's last write, by which a backup gives way to commits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Time after a write for which further ones are expected.
const LULL_MS: u64 = 1000;

pub struct WriteClock {
    started: Instant,
    /// Milliseconds from the start to the end of the lull.
    busy_until_ms: AtomicU64,
}

impl WriteClock {
    pub fn start() -> Self {
        Self { started: Instant::now(), busy_until_ms: AtomicU64::new(0) }
    }

    pub fn note_write(&self) {
        self.busy_until_ms.store(self.now_ms() + LULL_MS, Ordering::Relaxed);
    }

    pub fn is_busy(&self) -> bool {
        self.now_ms() < self.busy_until_ms.load(Ordering::Relaxed)
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}
