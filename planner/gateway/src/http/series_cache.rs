//! Caches the parsed form of a series by its bytes in a request. That form depends on nothing but those bytes, so one
//! cache serves all databases and roles, and DDL invalidates nothing.
//!
//! Senders repeat their series in a cycle. Entries lie in pages in the order of their arrival, so the next series is
//! mostly the next entry, which takes no hash, no lock and no random access to memory. Evicting the oldest entry would
//! evict the next one needed, so a full cache admits nothing, and starts anew after many misses.

use std::collections::HashMap;
use std::sync::Arc;

use meridian_proto::key_hash::PrehashedState;
use parking_lot::{Mutex, MutexGuard};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::points::IngestProtocol;

/// Partitions of the index, each with its own lock. Many more than cores, so that decoding threads seldom meet.
const PARTITION_COUNT: usize = 256;
/// Memory of an entry in the index: 33 bytes, at a load of at least 7/16.
const SLOT_BYTES: usize = 76;
/// Size from which a page is handed to the cache.
const PAGE_BYTES: usize = 16 << 10;
/// An entry begins with its protocol, and the lengths of its key and of its parsed form.
const HEADER_BYTES: usize = 5;
/// Misses for each entry after which a full cache is emptied. More would keep series that have ended for longer.
const MISSES_PER_ENTRY: usize = 8;

pub struct SeriesCache {
    index: Vec<Mutex<HashMap<u64, Position, PrehashedState>>>,
    usage: Mutex<Usage>,
    bytes_max: usize,
    /// A random seed, so that no sender can choose series that collide.
    seed: u64,
}

#[derive(Default)]
struct Usage {
    bytes: usize,
    entry_count: usize,
    rejected_count: usize,
}

#[derive(Clone, Default)]
struct Position {
    page: Arc<[u8]>,
    start: usize,
}

/// One request's use of the cache. Other requests get its new series page by page, the last ones when it is dropped.
pub struct SeriesCursor<'a> {
    cache: &'a SeriesCache,
    protocol: IngestProtocol,
    /// The entry behind the last hit.
    next: Position,
    new_page: Vec<u8>,
    new_starts: HashMap<u64, usize, PrehashedState>,
}

impl SeriesCache {
    pub fn new(bytes_max: usize) -> Self {
        let index = (0..PARTITION_COUNT).map(|_| Mutex::default()).collect();
        Self { index, usage: Mutex::default(), bytes_max, seed: rand::random() }
    }

    pub fn cursor(&self, protocol: IngestProtocol) -> SeriesCursor<'_> {
        let (next, new_page, new_starts) = Default::default();
        SeriesCursor { cache: self, protocol, next, new_page, new_starts }
    }

    /// The hash tables use the lowest and the highest bits of the hash.
    fn partition_of(&self, hash: u64) -> MutexGuard<'_, HashMap<u64, Position, PrehashedState>> {
        self.index[(hash >> 32) as usize % PARTITION_COUNT].lock()
    }

    /// Returns whether there is room for a page.
    fn reserve(&self, page_bytes: usize, entry_count: usize) -> bool {
        let (mut usage, bytes) = (self.usage.lock(), page_bytes + entry_count * SLOT_BYTES);
        if usage.bytes + bytes <= self.bytes_max {
            usage.bytes += bytes;
            usage.entry_count += entry_count;
            return true;
        }
        usage.rejected_count += entry_count;
        if usage.entry_count > 0 && usage.rejected_count > usage.entry_count * MISSES_PER_ENTRY {
            self.index.iter().for_each(|partition| *partition.lock() = HashMap::default());
            *usage = Usage::default();
        }
        false
    }
}

impl SeriesCursor<'_> {
    /// Replaces the contents of `parsed` if the series is cached.
    pub fn get(&mut self, key: &[u8], parsed: &mut Vec<u8>) -> bool {
        if self.take_next(key, parsed) {
            return true;
        }
        let hash = self.hash(key);
        if let Some(start) = self.new_starts.get(&hash) {
            return self.read_entry(&self.new_page[*start..], key, parsed).is_some();
        }
        let Some(found) = self.cache.partition_of(hash).get(&hash).cloned() else { return false };
        self.next = found;
        self.take_next(key, parsed)
    }

    /// Caches a series if there is room.
    pub fn insert(&mut self, key: &[u8], parsed: &[u8]) {
        let [Ok(key_bytes), Ok(parsed_bytes)] = [key.len(), parsed.len()].map(u16::try_from) else { return };
        self.new_starts.insert(self.hash(key), self.new_page.len());
        self.new_page.push(self.protocol as u8);
        for part in [&key_bytes.to_le_bytes(), &parsed_bytes.to_le_bytes(), key, parsed] {
            self.new_page.extend_from_slice(part);
        }
        if self.new_page.len() >= PAGE_BYTES {
            self.publish();
        }
    }

    fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.cache.seed)
    }

    fn take_next(&mut self, key: &[u8], parsed: &mut Vec<u8>) -> bool {
        let length = self.read_entry(&self.next.page[self.next.start..], key, parsed);
        self.next.start += length.unwrap_or(0);
        length.is_some()
    }

    /// Returns the length of the first of the entries, if it has this key.
    fn read_entry(&self, entries: &[u8], key: &[u8], parsed: &mut Vec<u8>) -> Option<usize> {
        let (header, rest) = entries.split_first_chunk::<HEADER_BYTES>()?;
        let [key_bytes, parsed_bytes] = [1, 3].map(|at| usize::from(u16::from_le_bytes([header[at], header[at + 1]])));
        let (stored_key, rest) = rest.split_at(key_bytes);
        (header[0] == self.protocol as u8 && stored_key == key).then(|| {
            rest[..parsed_bytes].clone_into(parsed);
            HEADER_BYTES + key_bytes + parsed_bytes
        })
    }

    fn publish(&mut self) {
        if !self.new_page.is_empty() && self.cache.reserve(self.new_page.len(), self.new_starts.len()) {
            let page: Arc<[u8]> = self.new_page.as_slice().into();
            for (&hash, &start) in &self.new_starts {
                self.cache.partition_of(hash).insert(hash, Position { page: Arc::clone(&page), start });
            }
        }
        self.new_page.clear();
        self.new_starts.clear();
    }
}

impl Drop for SeriesCursor<'_> {
    fn drop(&mut self) {
        self.publish();
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Room for about 4,000 of the series below.
    const BYTES_MAX: usize = 400_000;

    /// Sends the series in a cycle, and returns the hits of an average round.
    fn hits(cache: &SeriesCache, series: Range<u64>, rounds: usize) -> usize {
        let (mut cursor, mut parsed, mut count) = (cache.cursor(IngestProtocol::Lines), Vec::new(), 0);
        for number in (0..rounds).flat_map(|_| series.clone()) {
            if cursor.get(&number.to_le_bytes(), &mut parsed) {
                assert_eq!(parsed, number.to_be_bytes());
                count += 1;
            } else {
                cursor.insert(&number.to_le_bytes(), &number.to_be_bytes());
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
    fn series_are_found_in_another_order_and_before_their_page_is_full() {
        let cache = SeriesCache::new(BYTES_MAX);
        assert_eq!(hits(&cache, 0..100, 2), 50);
        assert!((0..100).rev().all(|number| hits(&cache, number..number + 1, 2) == 1));
    }

    #[test]
    fn protocols_share_no_entry() {
        let cache = SeriesCache::new(BYTES_MAX);
        cache.cursor(IngestProtocol::Lines).insert(b"m", b"parsed");
        let is_cached = |protocol| cache.cursor(protocol).get(b"m", &mut Vec::new());
        assert_eq!([IngestProtocol::Lines, IngestProtocol::RemoteWrite].map(is_cached), [true, false]);
    }
}
