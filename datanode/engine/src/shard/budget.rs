//! Memory budget of all scans of a shard. A scan that finds too little free memory waits, and is rejected when that
//! takes too long. Scans whose results nobody reads are counted apart ([`super::unread`]), so that no scan waits for a
//! client that does not read.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use meridian_proto::Rejection;

use super::unread::UnreadScans;
use crate::pace::wait_at_most;
use crate::pace::{ShardSignal, executor};

/// Most scans that may wait for memory; further ones are rejected at once.
const WAITING_MAX: usize = 1024;

pub struct ScanBudget {
    bytes_max: usize,
    wait: Duration,
    taken: Cell<usize>,
    waiting: Cell<usize>,
    freed: ShardSignal,
    pub(super) unread: UnreadScans,
}

/// Memory of one scan.
pub struct ScanMemory {
    budget: Rc<ScanBudget>,
    bytes: Cell<usize>,
    /// Number of this scan among the unread ones, while it is unread.
    unread: Cell<Option<u64>>,
}

/// A part of a scan's memory; returned to the budget when dropped.
pub struct ScanPermit {
    memory: Rc<ScanMemory>,
    bytes: usize,
}

impl ScanBudget {
    pub fn new(bytes_max: usize, wait: Duration) -> Rc<Self> {
        let (taken, waiting, unread) = (Cell::new(0), Cell::new(0), UnreadScans::new(bytes_max));
        Rc::new(Self { bytes_max, wait, taken, waiting, freed: ShardSignal::default(), unread })
    }

    /// Bytes used by scans, unread ones included.
    pub fn bytes(&self) -> usize {
        self.taken.get() + self.unread.bytes()
    }

    /// Free bytes of the budget.
    pub fn bytes_left(&self) -> usize {
        self.bytes_max.saturating_sub(self.taken.get())
    }

    fn fits(&self, bytes: usize) -> bool {
        self.taken.get() == 0 || self.taken.get() + bytes <= self.bytes_max
    }

    /// Waits until `bytes` are free. A request larger than the whole budget is granted when no other scan holds any.
    async fn wait_for(&self, bytes: usize) -> Result<(), Rejection> {
        if self.fits(bytes) {
            return Ok(());
        }
        if self.waiting.get() >= WAITING_MAX {
            let reason = format!("{WAITING_MAX} scans wait for memory of the shard; run fewer queries at once");
            return Err(Rejection::Overloaded(reason));
        }
        self.waiting.set(self.waiting.get() + 1);
        let _waiting = ScanWaitGuard(&self.waiting);
        let deadline = executor::now() + self.wait;
        loop {
            let freed = self.freed.next();
            if self.fits(bytes) {
                return Ok(());
            }
            let left = deadline.saturating_duration_since(executor::now());
            if left.is_zero() || !wait_at_most(freed, left).await && !self.fits(bytes) {
                let reason =
                    "scans of the shard have no memory left; run fewer queries at once, or raise data.scan_memory";
                return Err(Rejection::Memory(reason.to_owned()));
            }
        }
    }

    fn change(&self, less: usize, more: usize) {
        self.taken.set(self.taken.get() - less + more);
        self.freed.raise();
    }
}

impl ScanMemory {
    pub(super) fn new(budget: &Rc<ScanBudget>) -> Rc<Self> {
        Rc::new(Self { budget: Rc::clone(budget), bytes: Cell::new(0), unread: Cell::new(None) })
    }

    /// Free bytes of the shard's budget.
    pub(super) fn bytes_left(&self) -> usize {
        self.budget.bytes_left()
    }

    /// Reserves `bytes`, and waits for them if needed.
    pub(super) async fn take(self: &Rc<Self>, bytes: usize) -> Result<ScanPermit, Rejection> {
        // An unread scan finishes what it has begun without a wait; its memory is not part of the common budget.
        if self.unread.get().is_none() {
            self.budget.wait_for(bytes).await?;
        }
        self.change(0, bytes);
        Ok(ScanPermit { memory: Rc::clone(self), bytes })
    }

    /// Reserves memory that the scan can do without, if that leaves most of the free memory to others.
    pub(super) fn take_spare(self: &Rc<Self>, bytes: usize) -> Option<ScanPermit> {
        (bytes <= self.bytes_left() / 4).then(|| {
            self.change(0, bytes);
            ScanPermit { memory: Rc::clone(self), bytes }
        })
    }

    /// Notes that nobody reads the results, of which `result_bytes` are buffered. Until the returned value is dropped,
    /// the scan's memory does not count against other scans.
    #[must_use]
    pub fn begin_unread(self: &Rc<Self>, result_bytes: usize) -> UnreadScan {
        let number = self.budget.unread.add(self.bytes.get() + result_bytes);
        self.unread.set(Some(number));
        self.budget.change(self.bytes.get(), 0);
        UnreadScan { memory: Rc::clone(self), number }
    }

    fn end_unread(&self, number: u64) {
        self.budget.unread.remove(number);
        self.unread.set(None);
        self.budget.change(0, self.bytes.get());
    }

    fn change(&self, less: usize, more: usize) {
        self.bytes.set(self.bytes.get() - less + more);
        match self.unread.get() {
            Some(number) => self.budget.unread.change(number, less, more),
            None => self.budget.change(less, more),
        }
    }
}

impl ScanPermit {
    /// Replaces an estimated size by the real one.
    pub fn set(&mut self, bytes: usize) {
        self.memory.change(self.bytes, bytes);
        self.bytes = bytes;
    }
}

impl Drop for ScanPermit {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Counts a waiting scan for as long as it lives.
struct ScanWaitGuard<'a>(&'a Cell<usize>);

impl Drop for ScanWaitGuard<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// One scan, for as long as nobody reads its results.
pub struct UnreadScan {
    memory: Rc<ScanMemory>,
    number: u64,
}

impl UnreadScan {
    /// Resolves when unread scans use too much memory and this one uses the most.
    pub async fn given_up(&self) {
        self.memory.budget.unread.given_up(self.number).await;
    }
}

impl Drop for UnreadScan {
    fn drop(&mut self) {
        self.memory.end_unread(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pace::executor::{TaskQueue, simulate};

    /// Memory for one more scan.
    async fn take(budget: &Rc<ScanBudget>, bytes: usize) -> Result<ScanPermit, Rejection> {
        ScanMemory::new(budget).take(bytes).await
    }

    #[test]
    fn scans_wait_for_released_memory() {
        simulate(1, async {
            let budget = ScanBudget::new(100, Duration::from_secs(5));
            let first = take(&budget, 80).await.unwrap();
            let (waiting, start) = (Rc::clone(&budget), executor::now());
            let second = TaskQueue::Simulated.spawn(async move {
                let permit = take(&waiting, 50).await.unwrap();
                (permit.bytes, executor::now() - start)
            });
            executor::sleep(Duration::from_secs(2)).await;
            drop(first);
            assert_eq!(second.await, (50, Duration::from_secs(2)));
            assert_eq!(budget.taken.get(), 0);
        });
    }

    #[test]
    fn timeouts_give_53200_and_too_many_waiters_53300() {
        simulate(2, async {
            let budget = ScanBudget::new(100, Duration::from_secs(5));
            let mut all = take(&budget, 1000).await.unwrap();
            let rejected = take(&budget, 1).await.err().unwrap();
            assert_eq!(rejected.sqlstate(), "53200");
            budget.waiting.set(WAITING_MAX);
            assert_eq!(take(&budget, 1).await.err().unwrap().sqlstate(), "53300");
            all.set(99);
            assert!(take(&budget, 1).await.is_ok());
        });
    }

    #[test]
    fn unread_scans_block_no_other_scan() {
        simulate(3, async {
            let budget = ScanBudget::new(100, Duration::from_secs(5));
            let memory = ScanMemory::new(&budget);
            let permit = memory.take(90).await.unwrap();
            let unread = memory.begin_unread(7);
            assert_eq!((budget.bytes(), budget.bytes_left()), (97, 100));
            let more = memory.take(20).await.unwrap();
            let other = take(&budget, 100).await.unwrap();
            assert_eq!((budget.bytes(), budget.bytes_left()), (217, 0));
            drop(more);
            drop(unread);
            assert_eq!(budget.taken.get(), 190, "it is read again, and waits for nobody");
            drop((permit, other));
            assert_eq!(budget.bytes(), 0);
        });
    }
}
