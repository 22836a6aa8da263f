//! The pace of the node's writes. A backup gives way to commits by it, and a bulk load hastens the choice of series.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use tokio::sync::Notify;

/// Time after a write for which further ones are expected.
const LULL_MS: u64 = 1000;
/// Bytes of rows after which a waiter is woken. A load is first flushed at twice as much, and a choice of series that
/// comes earlier than needed sees fewer rows.
const BULK_BYTES: u64 = 16 << 20;

pub struct WriteClock {
    started: Instant,
    /// Milliseconds from the start to the end of the lull.
    busy_until_ms: AtomicU64,
    /// Bytes of all rows that clients have written.
    row_bytes: AtomicU64,
    bulk: Notify,
}

impl WriteClock {
    pub fn start() -> Self {
        Self {
            started: Instant::now(),
            busy_until_ms: AtomicU64::new(0),
            row_bytes: AtomicU64::new(0),
            bulk: Notify::new(),
        }
    }

    pub fn note_write(&self) {
        self.busy_until_ms.store(self.now_ms() + LULL_MS, Ordering::Relaxed);
    }

    pub fn note_rows(&self, bytes: usize) {
        let before = self.row_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if before % BULK_BYTES + bytes as u64 >= BULK_BYTES {
            self.bulk.notify_one();
        }
    }

    /// Returns once some megabytes of rows have arrived since it last returned. Only one task may wait.
    pub async fn wait_for_bulk(&self) {
        self.bulk.notified().await;
    }

    pub fn is_busy(&self) -> bool {
        self.now_ms() < self.busy_until_ms.load(Ordering::Relaxed)
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_megabytes_of_rows_end_the_wait_for_a_bulk_load() {
        let writes = WriteClock::start();
        let ends_after = |write_count: usize| {
            (0..write_count).for_each(|_| writes.note_rows(100_000));
            writes.wait_for_bulk().now_or_never().is_some()
        };

        assert!(!ends_after(167));
        assert!(ends_after(1));
        assert!(!ends_after(0));
        assert!(ends_after(1000));
        assert!(!ends_after(0));
    }
}
