//! 64-bit hashes of keys and series. Values that are equal in SQL have one fingerprint, and so have all NULLs.
//! Fingerprints never leave a shard's memory. A collision only adds a candidate, which the gateway discards.

use std::collections::HashSet;

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::error::ArrowError;
use meridian_proto::SqlType;
use meridian_proto::key_hash::{PrehashedState, canonical, key_hashes};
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

/// The hashes of a chunk's space key share their top bits, which chose the slot. The product spreads them again.
pub fn combined(all: u64, hash: u64) -> u64 {
    all.wrapping_add(hash).wrapping_mul(SPREAD)
}

/// Half of a fingerprint as the key of a prehashed map, which also uses the top bits.
pub fn widened(half: u32) -> u64 {
    u64::from(half).wrapping_mul(SPREAD)
}

/// The locks for the keys of a batch; `None` if two rows need the same one.
#[must_use]
pub fn distinct_locks(hashes: &[Option<u128>]) -> Option<Vec<u64>> {
    let locks: Vec<u64> = hashes.iter().flatten().map(|hash| *hash as u64).collect();
    let mut seen = HashSet::with_capacity_and_hasher(locks.len(), PrehashedState::default());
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

#[cfg(test)]
mod tests {
    use arrow::array::Int64Array;
    use meridian_proto::slot::{cell_of, hash_array};

    use super::*;

    #[test]
    fn the_series_of_one_slot_spread_over_a_whole_hash_table() {
        let devices: ArrayRef = std::sync::Arc::new(Int64Array::from_iter_values(0..16_000));
        let slots = hash_array(devices.as_ref(), &SqlType::Int8).unwrap();
        let series = fingerprints([(&devices, &SqlType::Int8)], devices.len()).unwrap();
        let of_slot = slots.into_iter().zip(series).filter(|(hash, _)| cell_of(*hash, 16) == 3);
        assert_eq!(of_slot.map(|(_, series)| series >> 60).collect::<HashSet<_>>().len(), 16);
    }
}
