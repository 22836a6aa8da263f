//! Blocks of objects on the local disk. The cache is disposable: it is never synced, a start empties it, and a block
//! that cannot be stored or read is fetched again. The least recently used block is evicted first.

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use meridian_engine::TieredSegment;
use meridian_proto::{ChunkId, Rejection, SegmentId};
use parking_lot::{Mutex, MutexGuard};
use tracing::debug;

/// Bytes of one request. At 30 ms a request, [`AHEAD_BLOCKS_MAX`] of them give a scan 500 MB/s.
pub const BLOCK_BYTES: u64 = 1 << 20;
const AHEAD_BLOCKS_MAX: u64 = 16;
/// Blocks that are read ahead for each one that was read in a row. A look-up thus fetches few that it does not need.
const AHEAD_PER_BLOCK: u64 = 4;
/// Requests of the node from which nothing is read ahead. Each has its block in memory.
const REQUESTS_MAX: u64 = 128;
/// Part of the cache that may be on its way. More would evict blocks before their scans reach them.
const REQUESTED_PART: u64 = 4;
/// Space that a file takes at least.
const FILE_BYTES_MIN: u64 = 4096;

/// An object and the number of a block in it.
pub type BlockKey = (ChunkId, SegmentId, u64);
pub type BlockFetch = Shared<BoxFuture<'static, Result<Bytes, Rejection>>>;

pub struct BlockCache {
    directory: PathBuf,
    bytes_max: u64,
    index: Mutex<Index>,
}

/// The place from which a block can be read.
pub enum BlockSource {
    /// The number of its file.
    Stored(u64),
    Requested(BlockFetch),
}

#[derive(Default)]
struct Index {
    stored: HashMap<BlockKey, Entry>,
    by_use: BTreeMap<u64, BlockKey>,
    requested: HashMap<BlockKey, BlockFetch>,
    bytes: u64,
    /// The last number of a use or a file.
    counter: u64,
}

struct Entry {
    file: u64,
    bytes: u64,
    last_use: u64,
}

impl BlockCache {
    pub fn new(directory: PathBuf, bytes_max: u64) -> Self {
        Self { directory, bytes_max, index: Mutex::default() }
    }

    /// Deletes the files of an earlier start. Blocks the thread.
    pub fn clear(&self) {
        if let Err(error) = std::fs::remove_dir_all(&self.directory) {
            debug!(%error, "could not clear the tier cache");
        }
    }

    /// Finds a block, or has it fetched. A reader that goes through the object gets the next blocks fetched too.
    pub fn find(&self, object: TieredSegment, number: u64, fetch: impl Fn(u64) -> BlockFetch) -> BlockSource {
        let (mut index, key) = (self.index(), |number| (object.chunk, object.segment, number));
        let block = index.touch(key(number)).map(BlockSource::Stored).unwrap_or_else(|| {
            BlockSource::Requested(index.requested.entry(key(number)).or_insert_with(|| fetch(number)).clone())
        });
        let behind = (0..number).rev().take((AHEAD_BLOCKS_MAX / AHEAD_PER_BLOCK) as usize);
        let ahead = behind.take_while(|earlier| index.has(key(*earlier))).count() as u64 * AHEAD_PER_BLOCK;
        self.request(&mut index, object, number + 1..=number + ahead, fetch);
        block
    }

    /// Has blocks fetched that will be read soon, as far as there is room.
    pub fn prefetch(
        &self,
        object: TieredSegment,
        numbers: impl Iterator<Item = u64>,
        fetch: impl Fn(u64) -> BlockFetch,
    ) {
        self.request(&mut self.index(), object, numbers, fetch);
    }

    fn request(
        &self,
        index: &mut Index,
        object: TieredSegment,
        numbers: impl Iterator<Item = u64>,
        fetch: impl Fn(u64) -> BlockFetch,
    ) {
        let requests_max = REQUESTS_MAX.min(self.bytes_max / BLOCK_BYTES / REQUESTED_PART);
        for number in numbers.filter(|number| number * BLOCK_BYTES < object.bytes) {
            let key = (object.chunk, object.segment, number);
            if (index.requested.len() as u64) < requests_max && !index.has(key) {
                index.requested.insert(key, fetch(number));
            }
        }
    }

    /// Ends a request, with the block if it came. Blocks the thread.
    pub fn finish(&self, key: BlockKey, block: Option<&[u8]>) {
        let file = self.index().next_number();
        let write = |block: &[u8]| {
            std::fs::create_dir_all(&self.directory).and_then(|()| std::fs::write(self.path(file), block))
        };
        let written =
            block.filter(|block| write(block).inspect_err(|error| debug!(%error, "could not cache block")).is_ok());
        let mut index = self.index();
        index.requested.remove(&key);
        let mut evicted = Vec::from_iter(index.remove(key));
        match written {
            Some(block) => {
                index.insert(key, Entry { file, bytes: FILE_BYTES_MIN.max(block.len() as u64), last_use: file })
            }
            None => evicted.push(file),
        }
        while index.bytes > self.bytes_max
            && let Some((_, oldest)) = index.by_use.pop_first()
        {
            evicted.extend(index.remove(oldest));
        }
        drop(index);
        self.delete(&evicted);
    }

    /// Reads a part of a stored block; `None` if it is gone. Blocks the thread.
    pub fn read(&self, file: u64, position: u64, length: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; length];
        std::fs::File::open(self.path(file)).and_then(|file| file.read_exact_at(&mut bytes, position)).ok()?;
        Some(bytes)
    }

    /// Evicts some blocks of an object. Returns their files, for [`Self::delete`].
    pub fn forget(&self, object: TieredSegment, numbers: impl Iterator<Item = u64>) -> Vec<u64> {
        let mut index = self.index();
        numbers.filter_map(|number| index.remove((object.chunk, object.segment, number))).collect()
    }

    /// Blocks the thread.
    pub fn delete(&self, files: &[u64]) {
        // A file that stays is deleted by the next start.
        files.iter().for_each(|file| drop(std::fs::remove_file(self.path(*file))));
    }

    fn path(&self, file: u64) -> PathBuf {
        self.directory.join(file.to_string())
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock()
    }
}

impl Index {
    fn has(&self, key: BlockKey) -> bool {
        self.stored.contains_key(&key) || self.requested.contains_key(&key)
    }

    fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// Notes a use of a stored block, and returns its file.
    fn touch(&mut self, key: BlockKey) -> Option<u64> {
        let now = self.next_number();
        let entry = self.stored.get_mut(&key)?;
        self.by_use.remove(&std::mem::replace(&mut entry.last_use, now));
        self.by_use.insert(now, key);
        Some(entry.file)
    }

    fn insert(&mut self, key: BlockKey, entry: Entry) {
        self.bytes += entry.bytes;
        self.by_use.insert(entry.last_use, key);
        self.stored.insert(key, entry);
    }

    /// Returns the block's file.
    fn remove(&mut self, key: BlockKey) -> Option<u64> {
        let entry = self.stored.remove(&key)?;
        self.by_use.remove(&entry.last_use);
        self.bytes -= entry.bytes;
        Some(entry.file)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures::FutureExt;

    use super::*;

    const OBJECT: TieredSegment = TieredSegment { chunk: ChunkId(1), segment: SegmentId(2), bytes: 100 * BLOCK_BYTES };

    /// The blocks that a read of one block asks the store for.
    fn asked_by(cache: &BlockCache, number: u64) -> Vec<u64> {
        let requested = RefCell::new(Vec::new());
        cache.find(OBJECT, number, |number| {
            requested.borrow_mut().push(number);
            std::future::pending().boxed().shared()
        });
        requested.take()
    }

    #[test]
    fn a_scan_is_read_ahead_and_a_look_up_is_not() {
        let cache = BlockCache::new(PathBuf::new(), 1 << 30);
        assert_eq!(
            [50, 0, 1, 2].map(|number| asked_by(&cache, number)),
            [vec![50], vec![0], (1..=5).collect(), (6..=10).collect()]
        );
        assert_eq!([98, 99].map(|number| asked_by(&cache, number)), [[98], [99]]);
    }

    #[test]
    fn eviction_keeps_the_limit_and_spares_used_blocks() {
        let directory = tempfile::tempdir().unwrap();
        let cache = BlockCache::new(directory.path().to_owned(), 2 * FILE_BYTES_MIN);
        for number in [0, 10, 20] {
            cache.finish((OBJECT.chunk, OBJECT.segment, number), Some(b"rows"));
            assert_eq!(asked_by(&cache, 0), [0; 0]);
        }
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 2);
        assert_eq!([10, 20].map(|number| asked_by(&cache, number).len()), [1, 0]);
    }
}
