//! The parsed and bound forms of repeated writes, shared by the sessions of a gateway.
//!
//! All entries belong to one state of the catalog's definitions, and any DDL empties the cache. An entry costs about
//! two bindings, so finer dependencies would not pay. New chunks change no definition.

use std::any::Any;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use meridian_cluster::CatalogView;

/// Estimated size of all entries: some thousand statements on narrow tables.
const BYTES_MAX: usize = 32 << 20;
/// Size of an entry's place in the map, with the head of its value.
const ENTRY_BYTES: usize = 128;

#[derive(Default)]
pub(crate) struct WriteCache(RwLock<Entries>);

#[derive(Default)]
struct Entries {
    definitions: Option<Arc<CatalogView>>,
    by_key: HashMap<Box<[u8]>, Entry>,
    bytes: usize,
}

struct Entry {
    /// The types of the values belong to the modules that run writes, so they are not named here.
    value: Arc<dyn Any + Send + Sync>,
    bytes: usize,
    /// Whether the entry was found since the last eviction.
    is_used: AtomicBool,
}

impl WriteCache {
    pub fn find<T: Any + Send + Sync>(&self, view: &CatalogView, key: &[u8]) -> Option<Arc<T>> {
        let entries = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.by_key.get(key).filter(|_| entries.belong_to(view))?;
        entry.is_used.store(true, Ordering::Relaxed);
        Arc::clone(&entry.value).downcast().ok()
    }

    /// Adds or replaces an entry that was derived from `view`, unless newer definitions are cached.
    pub fn insert(&self, view: &Arc<CatalogView>, key: Vec<u8>, value: Arc<dyn Any + Send + Sync>, bytes: usize) {
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if !entries.belong_to(view) {
            if entries.definitions.as_ref().is_some_and(|cached| cached.version() > view.version()) {
                return;
            }
            *entries = Entries { definitions: Some(Arc::clone(view)), ..Entries::default() };
        }
        let bytes = bytes + key.len() + ENTRY_BYTES;
        let replaced = entries.by_key.insert(key.into(), Entry { value, bytes, is_used: false.into() });
        entries.bytes = entries.bytes + bytes - replaced.map_or(0, |entry| entry.bytes);
        if entries.bytes > BYTES_MAX {
            entries.evict();
        }
    }
}

impl Entries {
    fn belong_to(&self, view: &CatalogView) -> bool {
        self.definitions.as_ref().is_some_and(|cached| cached.has_definitions_of(view))
    }

    /// Frees an eighth, of unused entries if there are enough. The order is that of the hashes: eviction by age would
    /// leave no hit at all for a cycle of statements that is a little larger than the cache.
    fn evict(&mut self) {
        for _ in 0..2 {
            self.by_key.retain(|_, entry| {
                let stays = std::mem::take(entry.is_used.get_mut()) || self.bytes <= BYTES_MAX / 8 * 7;
                self.bytes -= if stays { 0 } else { entry.bytes };
                stays
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_new_entries_stays_within_the_limit_and_spares_a_used_one() {
        let (cache, view) = (WriteCache::default(), Arc::new(CatalogView::default()));
        let find = |number: u8| cache.find::<u8>(&view, &[number]);
        for number in 0..=u8::MAX {
            cache.insert(&view, vec![number], Arc::new(number), BYTES_MAX / 32);
            assert_eq!(find(0).as_deref(), Some(&0));
        }
        assert!((24..32).contains(&(0..=u8::MAX).filter_map(find).count()));
    }
}
