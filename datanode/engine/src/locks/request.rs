//! The locks of one request, and sets of locks that a request can be tested against.

use std::collections::{HashMap, HashSet};

use meridian_proto::key_hash::PrehashedState;

pub type LockHashes = HashSet<u64, PrehashedState>;

/// The locks that a transaction asks for in one chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedLocks {
    /// Hashes that no other transaction may have locked in any way.
    pub exclusive: Vec<u64>,
    /// Hashes on which other transactions may have shared locks, too.
    pub shared: Vec<u64>,
    pub all: bool,
    /// The transaction's lock mark, by which it can release these locks early (R58). 0 is below every mark.
    pub mark: u64,
    /// Number of hashes for each row, of which the first is the row's own. 0 if the hashes have no such order.
    pub per_row: usize,
}

#[derive(Default)]
pub(super) struct LockSets {
    pub exclusive: LockHashes,
    pub shared: LockHashes,
    /// Shared locks on later versions of rows, each with the one in `shared` that it stems from and ends with (R60).
    pub inherited: HashMap<u64, u64, PrehashedState>,
    pub all: bool,
}

impl RequestedLocks {
    pub(super) fn count(&self) -> usize {
        self.exclusive.len() + self.shared.len()
    }

    /// The locks that belong to the `changed` ones among the request's `rows`.
    #[must_use]
    pub fn of_changed_rows(&self, rows: &[u128], changed: &[u128]) -> LockHashes {
        let changed: LockHashes = changed.iter().map(|row| *row as u64).collect();
        if self.per_row == 0 {
            // No key can be told from those of the changed rows.
            let unchanged: LockHashes =
                rows.iter().map(|row| *row as u64).filter(|row| !changed.contains(row)).collect();
            return self
                .exclusive
                .iter()
                .chain(&self.shared)
                .copied()
                .filter(|hash| !unchanged.contains(hash))
                .collect();
        }

        let by_row = self.exclusive.chunks(self.per_row).chain(self.shared.chunks(self.per_row));
        by_row.filter(|locks| changed.contains(&locks[0])).flatten().copied().collect()
    }
}

impl LockSets {
    pub fn of(locks: &RequestedLocks) -> Self {
        Self {
            exclusive: locks.exclusive.iter().copied().collect(),
            shared: locks.shared.iter().copied().collect(),
            inherited: HashMap::default(),
            all: locks.all,
        }
    }

    /// The granted lock by which a hash is shared: the hash itself, or the one that it was inherited from.
    pub fn source_of_share(&self, hash: u64) -> Option<u64> {
        if self.shared.contains(&hash) {
            return Some(hash);
        }
        self.inherited.get(&hash).copied().filter(|source| self.shared.contains(source))
    }

    pub fn blocks(&self, wanted: &RequestedLocks) -> bool {
        self.all
            || wanted
                .exclusive
                .iter()
                .any(|hash| self.exclusive.contains(hash) || self.source_of_share(*hash).is_some())
            || wanted.shared.iter().any(|hash| self.exclusive.contains(hash))
    }
}
