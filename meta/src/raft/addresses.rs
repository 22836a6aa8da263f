//! Where the members of the meta group can be reached.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::RwLock;

/// Most addresses that are kept per member.
const ADDRESSES_MAX: usize = 4;

/// Addresses of the members, the most likely first. They come from the members themselves and from the catalog, whose
/// old entries may be applied again. So an address that fails is moved to the end, not deleted.
#[derive(Clone, Default)]
pub(super) struct AddressBook(Arc<RwLock<BTreeMap<u64, VecDeque<String>>>>);

impl AddressBook {
    pub(super) fn get(&self, node: u64) -> Option<String> {
        self.0.read().get(&node)?.front().cloned()
    }

    pub(super) fn set(&self, node: u64, address: &str) {
        if self.get(node).as_deref() == Some(address) {
            return;
        }
        let mut book = self.0.write();
        let known = book.entry(node).or_default();
        known.retain(|other| other != address);
        known.push_front(address.to_owned());
        known.truncate(ADDRESSES_MAX);
    }

    /// Notes that a member did not answer at this address. The next attempt uses another one, if there is any.
    pub(super) fn note_failure(&self, node: u64, address: &str) {
        let mut book = self.0.write();
        if let Some(known) = book.get_mut(&node)
            && known.front().is_some_and(|first| first == address)
        {
            known.rotate_left(1);
        }
    }
}
