//! Cache for the pages of a shard's segments, with one budget for all files. Pages are cached as they are stored, with
//! a verified checksum, or decoded where they are small. Reads bypass the kernel's own cache, so without this one every
//! query would wait for the disk.
//!
//! While there is room, every page that was read is cached. After that a page only replaces one that was requested less
//! often, so that one read of a large segment does not evict the others. This is the idea of TinyLFU (ACM ToS 2017),
//! with a clock to find the page to evict. Segments never change, so no entry is ever out of date.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::rc::{Rc, Weak};
use std::sync::{Arc, OnceLock};

use xxhash_rust::xxh3::xxh3_64;

use super::narrow_page::{NarrowPage, NarrowSlot};
use super::series_blocks::{SeriesBlockColumn, SeriesBlocks};

/// Bytes of an entry beside its contents.
const ENTRY_BYTES: usize = 160;
/// Pages larger than 1 / 8 of the cache are not cached.
const LARGE_PART: usize = 8;
/// Number of counters of uses: 64 Ki for the 8192 pages of 16 KiB that fit into 128 MiB.
const COUNTERS: usize = 1 << 16;
const COUNTERS_PER_PAGE: u64 = 4;
const COUNT_MAX: u8 = 15;
/// Number of uses after which all counts are halved, so that old requests count less than new ones.
const USES_MAX: usize = 4 * COUNTERS;
/// Uses of a narrow page that count as one use of a stored page, which is smaller and spares a read of the disk.
const NARROW_USES: u8 = 4;
/// Tells the key of a narrow page from the offset of its stored form. Pages are longer than this.
const NARROW_OFFSET: u64 = 1;

/// Cached form of a page.
#[derive(Clone)]
pub enum CachedPage {
    /// Stored bytes without their checksum.
    Stored(Arc<[u8]>),
    /// A page without its zstd. It only borrows spare room, and gives way to any other page.
    Decompressed(Arc<[u8]>),
    /// A page that is ready for scans, beside its stored form.
    Narrow(Arc<NarrowSlot>),
    SeriesBlocks(Rc<SeriesBlocks>),
    SeriesBlockColumn(Rc<SeriesBlockColumn>),
}

impl CachedPage {
    fn bytes(&self) -> usize {
        match self {
            Self::Stored(page) | Self::Decompressed(page) => page.len(),
            Self::Narrow(slot) => slot.page.get().map_or(slot.reserved_bytes, NarrowPage::memory_bytes),
            Self::SeriesBlocks(blocks) => blocks.memory_bytes(),
            Self::SeriesBlockColumn(column) => column.memory_bytes(),
        }
    }
}

/// The page cache of one shard.
pub struct PageCache {
    bytes_max: usize,
    bytes: Rc<Cell<usize>>,
    /// All entries in the order in which they are considered for eviction. Some may belong to closed files.
    clock: RefCell<VecDeque<Weak<Entry>>>,
    entries: Rc<Cell<usize>>,
    /// Narrow slots that still count with their reserved size.
    reservations: RefCell<Vec<Weak<Entry>>>,
    uses: RefCell<PageUseSketch>,
    file_next: Cell<u64>,
    hits: Cell<u64>,
    misses: Cell<u64>,
    read_ahead: Cell<u64>,
}

/// Counters of the requests for pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PageCacheFigures {
    pub bytes: u64,
    pub hits: u64,
    pub misses: u64,
    /// Pages that a scan had read before it needed them; neither hits nor misses.
    pub read_ahead: u64,
}

impl PageCache {
    #[must_use]
    pub fn new(bytes_max: usize) -> Rc<Self> {
        Rc::new(Self {
            bytes_max,
            bytes: Rc::default(),
            clock: RefCell::default(),
            entries: Rc::default(),
            reservations: RefCell::default(),
            uses: RefCell::new(PageUseSketch { counts: vec![0; COUNTERS], noted: 0 }),
            file_next: Cell::new(0),
            hits: Cell::new(0),
            misses: Cell::new(0),
            read_ahead: Cell::new(0),
        })
    }

    /// Adds a file, whose pages stay in the cache until the result is dropped.
    #[must_use]
    pub fn file(self: &Rc<Self>) -> Rc<FilePages> {
        let number = self.file_next.replace(self.file_next.get() + 1);
        Rc::new_cyclic(|me| FilePages {
            me: Weak::clone(me),
            cache: Rc::clone(self),
            number,
            entries: RefCell::default(),
            ahead: RefCell::default(),
        })
    }

    #[must_use]
    pub fn figures(&self) -> PageCacheFigures {
        self.settle_reservations();
        PageCacheFigures {
            bytes: self.bytes.get() as u64,
            hits: self.hits.get(),
            misses: self.misses.get(),
            read_ahead: self.read_ahead.get(),
        }
    }

    /// Shrinks the filled narrow slots to their pages, and drops the empty ones that no scan holds.
    fn settle_reservations(&self) {
        self.reservations.borrow_mut().retain(|entry| {
            let Some(entry) = entry.upgrade() else { return false };
            let CachedPage::Narrow(slot) = &entry.held else { return false };
            match (Arc::strong_count(slot), slot.page.get()) {
                (_, Some(page)) => entry.resize(page.memory_bytes() + ENTRY_BYTES),
                (1, None) => entry.evict(),
                (_, None) => return true,
            }
            false
        });
    }

    /// Whether so many bytes are free without an eviction.
    fn has_free(&self, bytes: usize) -> bool {
        let fits = || self.bytes.get() + bytes <= self.bytes_max;
        if !fits() {
            self.settle_reservations();
        }
        fits()
    }

    /// Whether there is room for a page. Evicts pages for it that were requested less often.
    fn makes_room(&self, worth: u8, bytes: usize) -> bool {
        if bytes > self.bytes_max / LARGE_PART {
            return false;
        }
        while !self.has_free(bytes) {
            let Some(oldest) = self.oldest() else { return false };
            if worth <= self.worth(oldest.key(), &oldest.held) && !matches!(oldest.held, CachedPage::Decompressed(_)) {
                self.clock.borrow_mut().push_back(Rc::downgrade(&oldest));
                return false;
            }
            oldest.evict();
        }
        true
    }

    fn worth(&self, key: u64, held: &CachedPage) -> u8 {
        self.uses.borrow().of(key) * if matches!(held, CachedPage::Narrow(_)) { 1 } else { NARROW_USES }
    }

    /// Takes the next entry out of the clock that was not used since the hand last passed it.
    fn oldest(&self) -> Option<Rc<Entry>> {
        let mut clock = self.clock.borrow_mut();
        loop {
            let Some(entry) = clock.pop_front()?.upgrade() else { continue };
            if !entry.is_used.replace(false) {
                return Some(entry);
            }
            clock.push_back(Rc::downgrade(&entry));
        }
    }

    fn remember(&self, entry: &Rc<Entry>) {
        let mut clock = self.clock.borrow_mut();
        clock.push_back(Rc::downgrade(entry));
        // The clock hand removes entries of deleted files, but stands still while the cache has room. So they are swept
        // here.
        if clock.len() > 2 * self.entries.get() + 64 {
            clock.retain(|entry| entry.strong_count() > 0);
        }
    }
}

/// Cached pages of one file, by their offset.
pub struct FilePages {
    me: Weak<Self>,
    cache: Rc<PageCache>,
    number: u64,
    entries: RefCell<ByOffset<Rc<Entry>>>,
    /// Stored pages that a scan will request next. The scan limits their size; the cache's budget does not include
    /// them.
    ahead: RefCell<ByOffset<Arc<[u8]>>>,
}

type ByOffset<T> = HashMap<u64, T, BuildHasherDefault<OffsetHasher>>;

/// Multiplies by the golden ratio. Nobody can choose offsets so that they collide.
#[derive(Default)]
struct OffsetHasher(u64);

impl Hasher for OffsetHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 ^= xxh3_64(bytes);
    }

    #[inline]
    fn write_u64(&mut self, offset: u64) {
        self.0 = offset.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl FilePages {
    pub fn get(&self, offset: u64) -> Option<CachedPage> {
        self.cache.uses.borrow_mut().note(self.key(offset));
        let ahead = self.ahead.borrow_mut().remove(&offset);
        if let Some(page) = ahead {
            self.cache.read_ahead.set(self.cache.read_ahead.get() + 1);
            let held = CachedPage::Stored(page);
            self.put(offset, &held);
            return Some(held);
        }
        let entries = self.entries.borrow();
        let found = entries.get(&offset);
        let count = if found.is_some() { &self.cache.hits } else { &self.cache.misses };
        count.set(count.get() + 1);
        found.map(|entry| {
            entry.is_used.set(true);
            entry.held.clone()
        })
    }

    /// Caches the page if it is worth its memory.
    pub fn put(&self, offset: u64, held: &CachedPage) {
        let (key, bytes) = (self.key(offset), held.bytes() + ENTRY_BYTES);
        let replaced = self.entries.borrow_mut().remove(&offset);
        drop(replaced);
        if !self.cache.makes_room(self.cache.worth(key, held), bytes) {
            return;
        }
        let (total, entries) = (Rc::clone(&self.cache.bytes), Rc::clone(&self.cache.entries));
        total.set(total.get() + bytes);
        entries.set(entries.get() + 1);
        let (file, held, is_used) = (Weak::clone(&self.me), held.clone(), Cell::new(false));
        let bytes = Cell::new(bytes);
        let entry = Rc::new(Entry { file, number: self.number, offset, held, bytes, is_used, total, entries });
        self.cache.remember(&entry);
        self.entries.borrow_mut().insert(offset, entry);
    }

    /// The slot for the narrow form of a stored page, if it has one or `reserved_bytes` are to be had. A first scan
    /// only gets spare room.
    pub fn narrow(&self, offset: u64, reserved_bytes: usize) -> Option<Arc<NarrowSlot>> {
        let key = self.key(offset + NARROW_OFFSET);
        let earlier_uses = self.cache.uses.borrow().of(key);
        self.cache.uses.borrow_mut().note(key);
        if let Some(entry) = self.entries.borrow().get(&(offset + NARROW_OFFSET))
            && let CachedPage::Narrow(slot) = &entry.held
        {
            entry.is_used.set(true);
            return Some(Arc::clone(slot));
        }
        // The pages of one scan differ by at most one use, and must not evict each other.
        let has_room = |bytes| match earlier_uses.checked_sub(1) {
            Some(worth) => self.cache.makes_room(worth, bytes),
            None => self.has_spare_room(bytes),
        };
        if !self.has_entry(offset) || !has_room(reserved_bytes + ENTRY_BYTES) {
            return None;
        }
        let slot = Arc::new(NarrowSlot { page: OnceLock::new(), reserved_bytes, is_hot: earlier_uses > 0 });
        self.put(offset + NARROW_OFFSET, &CachedPage::Narrow(Arc::clone(&slot)));
        let entry = Rc::downgrade(self.entries.borrow().get(&(offset + NARROW_OFFSET))?);
        self.cache.reservations.borrow_mut().push(entry);
        Some(slot)
    }

    /// Call this before [`Self::narrow`], so that the empty slots of an earlier scan are not found again.
    pub fn settle_reservations(&self) {
        self.cache.settle_reservations();
    }

    /// Whether a page of this size would be cached, and leave as much room as the largest page needs.
    pub fn has_spare_room(&self, bytes: usize) -> bool {
        let large = self.cache.bytes_max / LARGE_PART;
        bytes <= large / 2 && self.cache.has_free(bytes + large)
    }

    /// Whether the page is cached, and not only read ahead.
    pub fn has_entry(&self, offset: u64) -> bool {
        self.entries.borrow().contains_key(&offset)
    }

    /// Whether the page is cached, without counting this as a use.
    pub fn has(&self, offset: u64) -> bool {
        self.has_entry(offset) || self.ahead.borrow().contains_key(&offset)
    }

    /// Keeps pages with verified checksums until they are requested or the result is dropped.
    #[must_use]
    pub fn hold_ahead(&self, pages: Vec<(u64, Arc<[u8]>)>) -> ReadAhead {
        let offsets = pages.iter().map(|(offset, _)| *offset).collect();
        self.ahead.borrow_mut().extend(pages);
        ReadAhead { file: Weak::clone(&self.me), offsets }
    }

    fn key(&self, offset: u64) -> u64 {
        key(self.number, offset)
    }
}

/// Pages that were read ahead. Dropping this discards the pages that were not requested yet.
pub struct ReadAhead {
    file: Weak<FilePages>,
    offsets: Vec<u64>,
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        let Some(file) = self.file.upgrade() else { return };
        let mut ahead = file.ahead.borrow_mut();
        self.offsets.iter().for_each(|offset| _ = ahead.remove(offset));
    }
}

struct Entry {
    file: Weak<FilePages>,
    number: u64,
    offset: u64,
    held: CachedPage,
    bytes: Cell<usize>,
    /// Whether the entry was used since the clock hand last passed it.
    is_used: Cell<bool>,
    total: Rc<Cell<usize>>,
    entries: Rc<Cell<usize>>,
}

impl Entry {
    fn key(&self) -> u64 {
        key(self.number, self.offset)
    }

    fn resize(&self, bytes: usize) {
        self.total.set(self.total.get() - self.bytes.replace(bytes) + bytes);
    }

    fn evict(&self) {
        if let Some(file) = self.file.upgrade() {
            file.entries.borrow_mut().remove(&self.offset);
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.resize(0);
        self.entries.set(self.entries.get() - 1);
    }
}

/// File and page as one well mixed number.
fn key(number: u64, offset: u64) -> u64 {
    let mixed = (number << 40 ^ offset ^ 1 << 63).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

/// Estimated number of recent requests for each page. Pages share counters, so that a count may be too high, never too
/// low.
struct PageUseSketch {
    counts: Vec<u8>,
    noted: usize,
}

impl PageUseSketch {
    fn note(&mut self, key: u64) {
        // Only the least counters are raised: higher ones certainly include other pages.
        let count = self.of(key);
        for at in places(key) {
            if self.counts[at] == count {
                self.counts[at] = (count + 1).min(COUNT_MAX);
            }
        }
        self.noted += 1;
        if self.noted == USES_MAX {
            self.noted = 0;
            self.counts.iter_mut().for_each(|count| *count /= 2);
        }
    }

    fn of(&self, key: u64) -> u8 {
        places(key).map(|at| self.counts[at]).min().unwrap_or(0)
    }
}

fn places(key: u64) -> impl Iterator<Item = usize> {
    (0..COUNTERS_PER_PAGE).map(move |n| (key >> (16 * n)) as usize % COUNTERS)
}

#[cfg(test)]
mod tests {

    use super::*;

    const PAGE_BYTES: usize = 1000;

    fn page() -> CachedPage {
        CachedPage::Stored(vec![7; PAGE_BYTES].into())
    }

    /// Requests a page, and reads it if it is not cached; returns whether it was.
    fn ask(file: &FilePages, number: u64) -> bool {
        let is_there = file.get(number).is_some();
        if !is_there {
            file.put(number, &page());
        }
        is_there
    }

    fn cache_of(pages: usize) -> Rc<PageCache> {
        PageCache::new(pages * (PAGE_BYTES + ENTRY_BYTES))
    }

    #[test]
    fn hot_pages_survive_a_long_scan() {
        let cache = cache_of(100);
        let (hot, long) = (cache.file(), cache.file());
        for _ in 0..2 {
            (0..80).for_each(|number| _ = ask(&hot, number));
        }
        (0..10_000).for_each(|number| _ = ask(&long, number));
        assert!((0..80).all(|number| ask(&hot, number)), "a scan washed out a page in use");
        assert!(cache.figures().bytes <= 100 * (PAGE_BYTES + ENTRY_BYTES) as u64);
    }

    #[test]
    fn decompressed_pages_are_evicted_even_if_hot() {
        let cache = cache_of(100);
        let (spare, other) = (cache.file(), cache.file());
        for number in (0..).take_while(|_| spare.has_spare_room(PAGE_BYTES)) {
            spare.put(number, &CachedPage::Decompressed(vec![7; PAGE_BYTES].into()));
            assert!((0..5).all(|_| ask(&spare, number)));
        }
        assert!(spare.has(80) && !spare.has(90));
        (0..100).for_each(|number| _ = ask(&other, number));
        assert!((0..100).filter(|number| other.has(*number)).count() > 80);
    }

    #[test]
    fn narrow_pages_replace_cold_pages_but_not_those_of_their_scan() {
        let values: arrow::array::ArrayRef = Arc::new(arrow::array::Int64Array::from_iter_values(0..900));
        let cache = cache_of(100);
        let (cold, hot, builds) = (cache.file(), cache.file(), Cell::new(0));
        let build = || {
            builds.set(builds.get() + 1);
            NarrowPage::of(&values).unwrap()
        };
        let fill = |offset| hot.narrow(offset, 2000).map(|slot| _ = slot.page.get_or_init(build));
        let scan = || (0..60).filter(|page| ask(&hot, 10 * page) && fill(10 * page).is_some()).count();
        (0..100).for_each(|number| _ = ask(&cold, number));
        let counts: Vec<usize> = (0..30).map(|_| scan()).collect();
        assert!(counts[0] == 0 && counts[29] >= 15 && builds.get() == counts[29], "{counts:?} {builds:?}");
        assert!((0..60).all(|page| hot.has(10 * page)));
    }

    #[test]
    fn narrow_slots_keep_only_the_room_that_they_use() {
        let cache = cache_of(100);
        let file = cache.file();
        let [filled, abandoned, pending] = [0, 10, 20].map(|offset| {
            ask(&file, offset);
            file.narrow(offset, 5000).unwrap()
        });
        assert!(!filled.is_hot);
        let values: arrow::array::ArrayRef = Arc::new(arrow::array::Int64Array::from_iter_values(0..200));
        let used = filled.page.get_or_init(|| NarrowPage::of(&values).unwrap()).memory_bytes();
        drop((filled, abandoned));
        file.settle_reservations();
        assert_eq!(cache.bytes.get(), 3 * PAGE_BYTES + used + pending.reserved_bytes + 5 * ENTRY_BYTES);
        assert!(file.narrow(0, 5000).unwrap().page.get().is_some());
        assert!(file.narrow(10, 5000).unwrap().is_hot);
        drop(file);
        assert_eq!(cache.bytes.get(), 0);
    }

    #[test]
    fn reservations_of_an_ended_scan_cost_no_page_its_place() {
        let file = cache_of(100).file();
        let slots: Vec<_> =
            (0..100).step_by(10).map(|offset| (ask(&file, offset), file.narrow(offset, 5000).unwrap())).collect();
        drop(slots);
        (100..190).for_each(|offset| _ = ask(&file, offset));
        assert!((0..100).step_by(10).chain(100..190).all(|offset| file.has(offset)));
    }

    #[test]
    fn new_favourites_take_the_place_of_old_ones() {
        let cache = cache_of(100);
        let (old, new) = (cache.file(), cache.file());
        for _ in 0..5 {
            (0..100).for_each(|number| _ = ask(&old, number));
        }
        for _ in 0..10 {
            (0..100).for_each(|number| _ = ask(&new, number));
        }
        let found = (0..100).filter(|number| ask(&new, *number)).count();
        assert!(found > 90, "{found} of 100 pages that are asked for all the time");
    }

    #[test]
    fn a_file_that_is_gone_takes_its_pages_along() {
        let cache = cache_of(100);
        let kept = cache.file();
        ask(&kept, 1);
        for _ in 0..1000 {
            let file = cache.file();
            (0..50).for_each(|number| _ = ask(&file, number));
        }
        assert_eq!(cache.figures().bytes, (PAGE_BYTES + ENTRY_BYTES) as u64);
        assert!(cache.clock.borrow().len() < 300, "entries of files that are gone are forgotten");
        assert!(ask(&kept, 1));
    }

    #[test]
    fn prefetched_pages_stay_until_read_or_released() {
        // The cache itself has no room.
        let file = cache_of(0).file();
        let page: Arc<[u8]> = vec![7; PAGE_BYTES].into();
        let ahead = file.hold_ahead(vec![(1, Arc::clone(&page)), (2, Arc::clone(&page))]);
        assert!(file.has(1) && file.has(2));
        assert!(matches!(file.get(1), Some(CachedPage::Stored(held)) if held == page));
        assert!(file.get(1).is_none(), "asked for");
        drop(ahead);
        assert!(file.get(2).is_none(), "given up");
        let figures = file.cache.figures();
        assert_eq!((figures.read_ahead, figures.hits, figures.misses), (1, 0, 2));
    }

    #[test]
    fn oversized_and_duplicate_pages_are_not_cached() {
        let cache = cache_of(16);
        let file = cache.file();
        file.put(1, &CachedPage::Stored(vec![0; 4 * PAGE_BYTES].into()));
        assert!(file.get(1).is_none());
        file.put(2, &page());
        file.put(2, &page());
        let figures = cache.figures();
        assert_eq!((figures.bytes, figures.misses), ((PAGE_BYTES + ENTRY_BYTES) as u64, 1));
    }
}
