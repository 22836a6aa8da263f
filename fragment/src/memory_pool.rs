//! The memory pool that the operators of a process share.
//!
//! Operators that can spill, or can emit early, are each guaranteed a fair share, so none fails because another one
//! came first. An operator gets more while a quarter of the pool is free. Otherwise it is rejected above its share, and
//! spills. The pool is therefore exceeded only slightly and briefly.
//!
//! Other operators get the free memory, and a quarter of the pool in any case. Among them are merges of spilled data,
//! and small statements beside large ones whose clients do not read. A share is never less than an operator needs to
//! continue by spilling after each batch. With very many operators the pool is then exceeded, rather than any of them
//! failing.
//!
//! Spilled rows are of no use without memory to merge them. So the merge of each sort, and each side of a join of
//! series, is guaranteed two of those least shares. Merges may take all free memory, so they do not count against the
//! quarter of the operators that read their rows.
//!
//! The memory of hash aggregates counts twice. They report memory only after they have used it, their buffers double
//! when they grow, and they copy groups in order to spill or emit them.

use std::fmt;

use datafusion::common::{DataFusionError, Result};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation};
use parking_lot::{Mutex, MutexGuard};

/// Part of the name that identifies a consumer as a hash aggregate.
pub(crate) const HASH_AGGREGATE: &str = "HashAggregateStream";
/// Starts of the names of the consumers that merge sorted rows.
const MERGES: [&str; 2] = [SORT_MERGE, SERIES_JOIN];
pub const SORT_MERGE: &str = "ExternalSorterMerge";
pub(crate) const SERIES_JOIN: &str = "join of series";
/// Operators that cannot spill are guaranteed 1 / this part of the pool.
const OTHERS_PART: usize = 4;

#[derive(Debug)]
pub struct OperatorPool {
    bytes_max: usize,
    share_min: usize,
    held: Mutex<PoolUsage>,
}

/// Bytes in use, as counted by [`counted`].
#[derive(Debug, Default)]
struct PoolUsage {
    spillers: usize,
    by_spillers: usize,
    by_merges: usize,
    by_others: usize,
}

impl OperatorPool {
    #[must_use]
    pub fn new(bytes_max: usize, share_min: usize) -> Self {
        Self { bytes_max, share_min, held: Mutex::default() }
    }

    fn held(&self) -> MutexGuard<'_, PoolUsage> {
        self.held.lock()
    }
}

impl PoolUsage {
    fn of(&mut self, consumer: &MemoryConsumer) -> &mut usize {
        if consumer.can_spill() {
            &mut self.by_spillers
        } else if is_merge(consumer) {
            &mut self.by_merges
        } else {
            &mut self.by_others
        }
    }

    fn unspillable(&self) -> usize {
        self.by_merges + self.by_others
    }

    fn free(&self, bytes_max: usize) -> usize {
        bytes_max.saturating_sub(self.by_spillers + self.unspillable())
    }

    /// The share of each operator that can spill.
    fn share(&self, bytes_max: usize) -> usize {
        bytes_max.saturating_sub(self.unspillable().max(bytes_max / OTHERS_PART)) / self.spillers.max(1)
    }
}

fn is_merge(consumer: &MemoryConsumer) -> bool {
    MERGES.iter().any(|name| consumer.name().starts_with(name))
}

/// The bytes that count for a consumer: twice the real ones for a hash aggregate.
fn counted(consumer: &MemoryConsumer, bytes: usize) -> usize {
    if consumer.name().contains(HASH_AGGREGATE) { bytes.saturating_mul(2) } else { bytes }
}

impl MemoryPool for OperatorPool {
    fn name(&self) -> &str {
        "operators"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.held().spillers += usize::from(consumer.can_spill());
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.held().spillers -= usize::from(consumer.can_spill());
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        let consumer = reservation.consumer();
        *self.held().of(consumer) += counted(consumer, additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        let consumer = reservation.consumer();
        *self.held().of(consumer) -= counted(consumer, shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let consumer = reservation.consumer();
        let wanted = counted(consumer, additional);
        let mut held = self.held();
        let free = held.free(self.bytes_max);
        let is_given = if consumer.can_spill() {
            let whole = counted(consumer, reservation.size().saturating_add(additional));
            whole <= held.share(self.bytes_max).max(self.share_min)
                || wanted <= free.saturating_sub(self.bytes_max / OTHERS_PART)
        } else if is_merge(consumer) {
            wanted <= free
                || held.unspillable() + wanted <= self.bytes_max / OTHERS_PART
                || reservation.size() + wanted <= 2 * self.share_min
        } else {
            wanted <= free || held.by_others + wanted <= self.bytes_max / OTHERS_PART
        };
        if !is_given {
            return Err(DataFusionError::ResourcesExhausted(format!(
                "{} holds {} bytes and finds no room for {additional} more: {free} of {} are free",
                consumer.name(),
                reservation.size(),
                self.bytes_max
            )));
        }
        *held.of(consumer) += wanted;
        Ok(())
    }

    fn reserved(&self) -> usize {
        let held = self.held();
        held.by_spillers + held.unspillable()
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.bytes_max)
    }
}

impl fmt::Display for OperatorPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "operators(used: {}, most: {})", self.reserved(), self.bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn hash_aggregates_count_twice_and_give_back_what_was_counted() {
        let pool: Arc<dyn MemoryPool> = Arc::new(OperatorPool::new(100, 0));
        let join = MemoryConsumer::new("HashJoinInput").register(&pool);
        let groups = MemoryConsumer::new("FinalHashAggregateStream[1]").register(&pool);
        join.try_grow(40).unwrap();
        groups.try_grow(30).unwrap();
        assert!(groups.try_grow(1).is_err() && join.try_grow(1).is_err());
        assert_eq!(pool.reserved(), 100);
        groups.shrink(10);
        assert_eq!(pool.reserved(), 80);
        drop((join, groups));
        assert_eq!(pool.reserved(), 0);
    }

    #[test]
    fn a_merge_that_takes_all_free_memory_leaves_room_for_its_reader() {
        let pool: Arc<dyn MemoryPool> = Arc::new(OperatorPool::new(100, 0));
        let merge = MemoryConsumer::new("ExternalSorterMerge[0]").register(&pool);
        let window = MemoryConsumer::new("window").register(&pool);
        merge.try_grow(100).unwrap();
        window.try_grow(25).unwrap();
        assert!(window.try_grow(1).is_err() && merge.try_grow(1).is_err());
    }

    #[test]
    fn spilling_operators_always_get_their_share() {
        let pool: Arc<dyn MemoryPool> = Arc::new(OperatorPool::new(100, 30));
        let spiller = |name: &str| MemoryConsumer::new(name).with_can_spill(true).register(&pool);
        let (first, second) = (spiller("ExternalSorter[0]"), spiller("ExternalSorter[1]"));
        // A quarter is kept free for others. Until then, an operator can exceed its fair share of 37.
        first.try_grow(75).unwrap();
        assert!(first.try_grow(1).is_err());
        second.try_grow(37).unwrap();
        assert!(second.try_grow(1).is_err());
        let merge = MemoryConsumer::new("SortPreservingMergeExec[0]").register(&pool);
        merge.try_grow(25).unwrap();
        assert!(merge.try_grow(1).is_err());
        // The first operator spills.
        first.shrink(75);
        first.try_grow(25).unwrap();
        drop(second);
        first.try_grow(50).unwrap();
        // With eleven operators the fair share is too small, so each gets the minimum.
        let many: Vec<_> = (0..10).map(|_| spiller("ExternalSorter[2]")).collect();
        assert!(many.iter().all(|one| one.try_grow(30).is_ok() && one.try_grow(1).is_err()));
    }
}
