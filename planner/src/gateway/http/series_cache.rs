//! Caches the parsed form of a series by its bytes in a request. That form depends on nothing but those bytes, so one
//! cache serves all databases and roles, and DDL invalidates nothing.
//!
//! Senders repeat their series in a cycle, in which evicting the oldest entry would evict the next one needed. A full
//! partition therefore admits nothing, and starts anew after many misses.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use meridian_proto::key_hash::Prehashed;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::points::Protocol;

/// Partitions, each with its own lock. Many more than cores, so that decoding threads seldom meet.
const PARTITION_COUNT: usize = 256;
/// Memory of an entry in a hash table: 25 bytes, at a load of at least 7/16.
const SLOT_BYTES: usize = 58;
/// Misses for each entry after which a full partition is emptied. More would keep series that have ended for longer.
const MISSES_PER_ENTRY: usize = 8;

pub struct SeriesCache {
    partitions: Vec<Mutex<Partition>>,
    partition_bytes_max: usize,
    /// A random seed, so that no sender can choose series that collide.
    seed: u64,
}

#[derive(Default)]
#[repr(align(128))]
struct Partition {
    entries: HashMap<u64, Entry, Prehashed>,
    /// The key of each entry, followed by its parsed form.
    arena: Vec<u8>,
    rejected_count: usize,
}

struct Entry {
    start: u32,
    key_bytes: u16,
    parsed_bytes: u16,
    protocol: Protocol,
}

impl SeriesCache {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            partitions: (0..PARTITION_COUNT).map(|_| Mutex::default()).collect(),
            partition_bytes_max: bytes_max / PARTITION_COUNT,
            seed: rand::random(),
        }
    }

    /// Replaces the contents of `parsed` if the series is cached.
    pub fn get(&self, protocol: Protocol, key: &[u8], parsed: &mut Vec<u8>) -> bool {
        let (hash, partition) = self.partition_of(key);
        let partition = partition.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = partition.entries.get(&hash) else { return false };
        let (stored_key, rest) = partition.arena[entry.start as usize..].split_at(entry.key_bytes.into());
        let is_hit = entry.protocol == protocol && stored_key == key;
        if is_hit {
            rest[..entry.parsed_bytes.into()].clone_into(parsed);
        }
        is_hit
    }

    /// Caches a series if there is room.
    pub fn insert(&self, protocol: Protocol, key: &[u8], parsed: &[u8]) {
        let (Ok(key_bytes), Ok(parsed_bytes)) = (key.len().try_into(), parsed.len().try_into()) else { return };
        let (hash, partition) = self.partition_of(key);
        let mut partition = partition.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(start) = partition.reserve(key.len() + parsed.len(), self.partition_bytes_max) else {
            return partition.note_rejection();
        };
        partition.arena.extend_from_slice(key);
        partition.arena.extend_from_slice(parsed);
        partition.entries.insert(hash, Entry { start, key_bytes, parsed_bytes, protocol });
    }

    /// The hash tables use the lowest and the highest bits of the hash.
    fn partition_of(&self, key: &[u8]) -> (u64, &Mutex<Partition>) {
        let hash = xxh3_64_with_seed(key, self.seed);
        (hash, &self.partitions[(hash >> 32) as usize % PARTITION_COUNT])
    }
}

impl Partition {
    /// Makes room for an entry, and returns its position in the arena. Unused capacity counts as memory.
    fn reserve(&mut self, bytes: usize, bytes_max: usize) -> Option<u32> {
        let (used, capacity) = (self.arena.len(), self.arena.capacity());
        let wanted = if used + bytes <= capacity { capacity } else { used + bytes + used / 8 };
        if wanted + (self.entries.len() + 1) * SLOT_BYTES > bytes_max {
            return None;
        }
        self.arena.reserve_exact(wanted - used);
        used.try_into().ok()
    }

    fn note_rejection(&mut self) {
        self.rejected_count += 1;
        if self.rejected_count > self.entries.len() * MISSES_PER_ENTRY {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Room for about 4,000 of the series below.
    const BYTES_MAX: usize = 300_000;

    /// Sends the series in a cycle, and returns the hits of an average round.
    fn hits(cache: &SeriesCache, series: Range<u64>, rounds: usize) -> usize {
        let (mut parsed, mut count) = (Vec::new(), 0);
        for number in (0..rounds).flat_map(|_| series.clone()) {
            if cache.get(Protocol::Lines, &number.to_le_bytes(), &mut parsed) {
                assert_eq!(parsed, number.to_be_bytes());
                count += 1;
            } else {
                cache.insert(Protocol::Lines, &number.to_le_bytes(), &number.to_be_bytes());
            }
        }
        count / rounds
    }

    #[test]
    fn a_cycle_beyond_the_limit_still_hits_and_new_series_replace_ended_ones() {
        let cache = SeriesCache { seed: 1, ..SeriesCache::new(BYTES_MAX) };
        let hit_count = hits(&cache, 0..8000, 12);
        assert!((2500..BYTES_MAX / (16 + SLOT_BYTES)).contains(&hit_count), "{hit_count}");
        hits(&cache, 10_000..12_000, 40);
        assert!(hits(&cache, 10_000..12_000, 1) > 1800);
    }

    #[test]
    fn protocols_share_no_entry() {
        let cache = SeriesCache::new(BYTES_MAX);
        cache.insert(Protocol::Lines, b"m", b"parsed");
        let is_cached = |protocol| cache.get(protocol, b"m", &mut Vec::new());
        assert_eq!([Protocol::Lines, Protocol::RemoteWrite].map(is_cached), [true, false]);
    }
}
