//! 64-bit hashes of keys and series. Values that are equal in SQL have one fingerprint, and so have all NULLs.
//! Fingerprints never leave a shard's memory. A collision only adds a candidate, which the gateway discards.

use std::collections::HashSet;

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::error::ArrowError;
use meridian_proto::SqlType;
use meridian_proto::key_hash::{Prehashed, canonical, key_hashes};
use meridian_proto::schema::TableSchema;

use crate::index::hashes_of;

/// 2^64 divided by the golden ratio, whose multiples spread over all bits.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
const NULL_HASH: u64 = 0xf39c_c060_5ced_c834;

/// The fingerprint of each row. Without columns, all rows have the same one.
pub fn fingerprints<'a>(
    columns: impl IntoIterator<Item = (&'a ArrayRef, &'a SqlType)>,
    row_count: usize,
) -> Result<Vec<u64>, ArrowError> {
    let mut all = vec![0; row_count];
    for (values, sql_type) in columns {
        all.iter_mut().zip(column_hashes(values, sql_type)?).for_each(|(all, hash)| *all = combined(*all, hash));
    }
    Ok(all)
}

/// The fingerprints of some columns of whole rows.
pub fn fingerprints_at(rows: &RecordBatch, schema: &TableSchema, positions: &[usize]) -> Result<Vec<u64>, ArrowError> {
    fingerprints(positions.iter().map(|at| (rows.column(*at), &schema.columns[*at].sql_type)), rows.num_rows())
}

pub fn combined(all: u64, hash: u64) -> u64 {
    all.wrapping_mul(SPREAD).wrapping_add(hash)
}

/// Half of a fingerprint as the key of a prehashed map, which also uses the top bits.
pub fn widened(half: u32) -> u64 {
    u64::from(half).wrapping_mul(SPREAD)
}

/// The locks for the keys of a batch; `None` if two rows need the same one.
#[must_use]
pub fn distinct_locks(hashes: &[Option<u128>]) -> Option<Vec<u64>> {
    let locks: Vec<u64> = hashes.iter().flatten().map(|hash| *hash as u64).collect();
    let mut seen = HashSet::with_capacity_and_hasher(locks.len(), Prehashed::default());
    locks.iter().all(|lock| seen.insert(*lock)).then_some(locks)
}

fn column_hashes(values: &ArrayRef, sql_type: &SqlType) -> Result<Vec<u64>, ArrowError> {
    let hashes = match sql_type {
        SqlType::Numeric(_) => hashes_of(values),
        _ => hashes_of(&canonical(values, sql_type)),
    };
    let Some(mut hashes) = hashes else {
        let hashes = key_hashes(&[(ArrayRef::clone(values), sql_type)], false, 0)?;
        return Ok(hashes.into_iter().map(|hash| hash.map_or(NULL_HASH, |hash| hash as u64)).collect());
    };
    if let Some(nulls) = values.nulls() {
        (!nulls.inner()).set_indices().for_each(|row| hashes[row] = NULL_HASH);
    }
    Ok(hashes)
}
