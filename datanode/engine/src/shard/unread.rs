//! Scans whose results nobody reads at the moment. Unread scans keep their memory, up to a limit for all of them
//! together. Beyond the limit the scan with the most memory is given up. So a client that does not read harms only
//! itself.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::pace::{ShardSignal, executor};

/// Memory limit of unread scans, as a multiple of the limit for scans that are read.
const PARTS_MAX: usize = 4;
/// Least time for which a scan is unread before it is given up: its client may only be slow.
const UNREAD_MIN: Duration = Duration::from_secs(1);

/// The unread scans of one shard.
pub struct UnreadScans {
    bytes_max: usize,
    bytes: Cell<usize>,
    held: RefCell<BTreeMap<u64, UnreadMemory>>,
    next: Cell<u64>,
    /// Raised when unread scans use too much memory.
    exceeded: ShardSignal,
}

#[derive(Clone, Copy)]
struct UnreadMemory {
    bytes: usize,
    since: Instant,
}

impl UnreadScans {
    /// `scan_bytes_max`: memory limit of scans that are read.
    pub fn new(scan_bytes_max: usize) -> Self {
        Self {
            bytes_max: scan_bytes_max.saturating_mul(PARTS_MAX),
            bytes: Cell::new(0),
            held: RefCell::default(),
            next: Cell::new(0),
            exceeded: ShardSignal::default(),
        }
    }

    /// Memory of all unread scans.
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub fn add(&self, bytes: usize) -> u64 {
        let number = self.next.get();
        self.next.set(number + 1);
        self.held.borrow_mut().insert(number, UnreadMemory { bytes, since: executor::now() });
        self.count(0, bytes);
        number
    }

    pub fn change(&self, number: u64, less: usize, more: usize) {
        if let Some(held) = self.held.borrow_mut().get_mut(&number) {
            held.bytes = held.bytes - less + more;
        }
        self.count(less, more);
    }

    pub fn remove(&self, number: u64) {
        let removed = self.held.borrow_mut().remove(&number);
        self.count(removed.map_or(0, |held| held.bytes), 0);
    }

    /// Resolves when unread scans use too much memory and the one with the number `scan` uses the most.
    pub async fn given_up(&self, scan: u64) {
        loop {
            let exceeded = self.exceeded.next();
            match self.excess() {
                Some((number, unread_for)) if number == scan => {
                    if unread_for >= UNREAD_MIN {
                        return;
                    }
                    executor::sleep(UNREAD_MIN - unread_for).await;
                }
                _ => exceeded.await,
            }
        }
    }

    fn count(&self, less: usize, more: usize) {
        self.bytes.set(self.bytes.get() - less + more);
        if self.bytes.get() > self.bytes_max {
            self.exceeded.raise();
        }
    }

    /// The scan to give up, with the time for which it has been unread: the largest one, the oldest among equals.
    fn excess(&self) -> Option<(u64, Duration)> {
        if self.bytes() <= self.bytes_max {
            return None;
        }
        let held = self.held.borrow();
        let (number, largest) = held.iter().rev().max_by_key(|(_, held)| held.bytes)?;
        Some((*number, executor::now().saturating_duration_since(largest.since)))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::super::budget::{ScanBudget, ScanMemory};
    use super::*;
    use crate::pace::executor::simulate;

    #[test]
    fn the_largest_unread_scan_is_canceled_over_the_limit() {
        simulate(1, async {
            let budget = ScanBudget::new(100, Duration::from_secs(5));
            let unread = |bytes| ScanMemory::new(&budget).begin_unread(bytes);
            let (small, large) = (unread(150), unread(250));
            executor::sleep(Duration::from_secs(9)).await;
            assert!(large.given_up().now_or_never().is_none(), "there is room for both");
            let late = unread(200);
            assert!(small.given_up().now_or_never().is_none() && late.given_up().now_or_never().is_none());
            assert!(large.given_up().now_or_never().is_some());
            drop(large);
            assert!(late.given_up().now_or_never().is_none());
        });
    }

    #[test]
    fn a_scan_whose_client_is_only_slow_is_kept() {
        simulate(2, async {
            let budget = ScanBudget::new(100, Duration::from_secs(5));
            let start = executor::now();
            let unread = ScanMemory::new(&budget).begin_unread(1000);
            unread.given_up().await;
            assert_eq!(executor::now() - start, UNREAD_MIN);
        });
    }
}
