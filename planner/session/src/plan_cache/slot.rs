//! The entries of one kind that a shape has. Their keys hold whatever else tells the shape's statements apart.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_planner_catalog::statement_catalog::StatementCatalog;

use super::dependencies::EntryDependencies;

/// Estimated size of an entry's place in its map, with its dependencies.
const ENTRY_BYTES: usize = 256;

pub(super) struct Slot<T> {
    entries: HashMap<Box<[u8]>, (EntryHead, T)>,
    bytes: usize,
}

/// The part of an entry that decides whether it is found and kept.
pub(super) struct EntryHead {
    pub dependencies: EntryDependencies,
    pub bytes: usize,
    /// Whether the entry was found since the last eviction.
    is_used: AtomicBool,
}

/// The result of a lookup.
pub(crate) enum CacheAnswer<T> {
    Hit(T),
    /// The statement recurs, but has no valid entry. It should get one.
    Recurring,
    /// The statement is not worth an entry. Most that occur once never recur.
    New,
}

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self { entries: HashMap::new(), bytes: 0 }
    }
}

impl<T: Clone> Slot<T> {
    /// `None` if the key has no entry, valid or not.
    pub fn find(&self, key: &[u8], catalog: &StatementCatalog) -> Option<CacheAnswer<T>> {
        let (head, value) = self.entries.get(key)?;
        if !head.dependencies.hold_in(catalog) {
            return Some(CacheAnswer::Recurring);
        }
        head.note_use();
        Some(CacheAnswer::Hit(value.clone()))
    }

    /// Like [`Self::find`], for entries that depend on nothing.
    pub fn find_independent(&self, key: &[u8]) -> Option<T> {
        let (head, value) = self.entries.get(key)?;
        head.note_use();
        Some(value.clone())
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, key: Vec<u8>, head: EntryHead, value: T) {
        self.bytes += head.bytes;
        if let Some((replaced, _)) = self.entries.insert(key.into(), (head, value)) {
            self.bytes -= replaced.bytes;
        }
    }

    /// Evicts entries until at most `count` are left, unused ones first.
    pub fn limit_to(&mut self, count: usize) {
        let mut excess = self.len().saturating_sub(count);
        while excess > 0 {
            self.retain(&mut |head| {
                if excess == 0 || head.take_use() {
                    return true;
                }
                excess -= 1;
                false
            });
        }
    }

    pub fn retain(&mut self, stays: &mut impl FnMut(&mut EntryHead) -> bool) {
        self.entries.retain(|_, (head, _)| {
            if stays(head) {
                return true;
            }
            self.bytes -= head.bytes;
            false
        });
        self.entries.shrink_to(2 * self.entries.len());
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl EntryHead {
    /// `bytes` is the estimated size of the key and the value.
    pub fn new(dependencies: EntryDependencies, bytes: usize) -> Self {
        Self { dependencies, bytes: bytes + ENTRY_BYTES, is_used: AtomicBool::new(false) }
    }

    pub fn note_use(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Whether the entry was used since the last call.
    pub fn take_use(&mut self) -> bool {
        std::mem::take(self.is_used.get_mut())
    }
}
