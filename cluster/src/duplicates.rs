//! Duplicates: rows that are equal in all columns. A tombstone names rows by value, so it hides all duplicates (R19). A
//! statement that picks only some of them must write the others again.

use std::collections::HashMap;

use arrow::array::BooleanArray;
use meridian_proto::key_hash::PrehashedState;

/// The number of rows that a statement has picked, by their hash.
#[derive(Default)]
pub struct DuplicateRows(HashMap<u128, u64, PrehashedState>);

impl DuplicateRows {
    pub fn note_picked(&mut self, hashes: &[u128]) {
        hashes.iter().for_each(|hash| *self.0.entry(*hash).or_default() += 1);
    }

    /// Marks the duplicates that were not picked. Each row of the statement's snapshot must pass here once.
    pub fn spared(&mut self, hashes: &[u128]) -> BooleanArray {
        let is_spared = |hash: &u128| match self.0.get_mut(hash) {
            None => false,
            Some(0) => true,
            Some(picked) => {
                *picked -= 1;
                false
            }
        };
        hashes.iter().map(is_spared).map(Some).collect()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.0.capacity() * size_of::<(u128, u64)>()
    }
}
