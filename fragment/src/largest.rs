//! The running statements and scans of the process. The largest of them is ended when the process runs out of memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use meridian_account::MemoryAccount;
use parking_lot::{Mutex, MutexGuard};

static RUNNING: Mutex<BTreeMap<u64, Arc<Entry>>> = Mutex::new(BTreeMap::new());

/// Work that [`end_largest`] may end, until this is dropped.
pub struct EndableWork {
    number: u64,
    entry: Arc<Entry>,
}

struct Entry {
    account: MemoryAccount,
    was_ended: AtomicBool,
    end: Box<dyn Fn() + Send + Sync>,
}

impl EndableWork {
    /// The message of the error 53200 for work that was ended.
    pub const REASON: &str = "out of memory: the node is at its limit, and has ended its largest statement";

    /// `end` tells the work to stop, and must not block.
    pub fn new(end: impl Fn() + Send + Sync + 'static) -> Self {
        static NUMBERS: AtomicU64 = AtomicU64::new(0);
        let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
        let entry = Arc::new(Entry { account: MemoryAccount::new(None), was_ended: false.into(), end: Box::new(end) });
        running().insert(number, Arc::clone(&entry));
        Self { number, entry }
    }

    /// The account by which the size of the work is judged.
    #[must_use]
    pub fn account(&self) -> &MemoryAccount {
        &self.entry.account
    }

    #[must_use]
    pub fn was_ended(&self) -> bool {
        self.entry.was_ended.load(Ordering::Acquire)
    }
}

impl Drop for EndableWork {
    fn drop(&mut self) {
        running().remove(&self.number);
    }
}

/// Ends the largest work that was not ended yet, if it holds at least `bytes_min`. Returns its account.
pub fn end_largest(bytes_min: usize) -> Option<MemoryAccount> {
    let may_end = |entry: &&Arc<Entry>| !entry.was_ended.load(Ordering::Acquire) && entry.account.bytes() >= bytes_min;
    let largest = running().values().filter(may_end).max_by_key(|entry| entry.account.bytes()).cloned()?;
    largest.was_ended.store(true, Ordering::Release);
    (largest.end)();
    Some(largest.account.clone())
}

fn running() -> MutexGuard<'static, BTreeMap<u64, Arc<Entry>>> {
    RUNNING.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_ended_from_the_largest_down_and_small_work_never() {
        let work = [50, 300, 200].map(|bytes| {
            let endable = EndableWork::new(|| {});
            endable.account().set_planning_bytes(bytes);
            endable
        });
        let ended: Vec<_> = std::iter::from_fn(|| end_largest(100)).map(|account| account.bytes()).collect();
        assert_eq!(ended, [300, 200]);
        assert_eq!(work.each_ref().map(EndableWork::was_ended), [false, true, true]);
    }
}
