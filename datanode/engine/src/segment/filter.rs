//! The Bloom filter of one column in one row group. It may only prove that a value is absent.
//!
//! A value has all its bits in one block, so a test reads one cache line (Putze, Sanders and Singler, "Cache-, hash-
//! and space-efficient Bloom filters", 2007). Layout: "Filters" in `docs/internals/format/segment.md`.

use arrow::array::{Array, ArrayRef};

use crate::index::hashes_of;

/// A block has eight words of 64 bits.
pub const FILTER_BLOCK_BYTES: usize = 64;
/// Distinct values for each block. With these 16 bits a value, about one absent value in 1,000 passes.
const VALUES_PER_BLOCK: usize = 32;

/// Appends the filter of a column, whose type must have hashes.
pub fn encode(column: &ArrayRef, out: &mut Vec<u8>) {
    let hashes = hashes_of(column).expect("a column is filtered only if its type has hashes");
    let mut hashes: Vec<u64> =
        (0..).zip(hashes).filter(|(row, _)| column.is_valid(*row)).map(|(_, hash)| hash).collect();
    // Equal values are often neighbours, which need not be sorted.
    hashes.dedup();
    hashes.sort_unstable();
    hashes.dedup();
    let (start, blocks) = (out.len(), hashes.len().div_ceil(VALUES_PER_BLOCK).max(1));
    out.resize(start + blocks * FILTER_BLOCK_BYTES, 0);
    for bit in hashes.into_iter().flat_map(|hash| bits_of(hash, blocks)) {
        out[start + bit / 8] |= 1 << (bit % 8);
    }
}

/// Whether a value with this hash may be in the row group.
pub fn may_have(filter: &[u8], hash: u64) -> bool {
    let is_set = |bit: usize| filter.get(bit / 8).is_none_or(|byte| byte & 1 << (bit % 8) != 0);
    bits_of(hash, filter.len() / FILTER_BLOCK_BYTES).all(is_set)
}

/// The high half of a hash chooses the block, and the low half one bit in each of its words.
fn bits_of(hash: u64, blocks: usize) -> impl Iterator<Item = usize> {
    let block = (((hash >> 32) * blocks as u64) >> 32) as usize;
    let spread = (hash & 0xffff_ffff).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (0..8).map(move |word| (block * 8 + word) * 64 + (spread >> (58 - 6 * word)) as usize % 64)
}
