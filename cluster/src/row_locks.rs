//! The locks of a row in each mode (R57). They are hashes: of the row's values, of each plain key, and of each such key
//! as referenced. In a table without a plain key, the values take the place of the referenced key (R60). One request
//! takes all of them or none.

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_proto::Rejection;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::{as_referenced, key_hashes};
use meridian_proto::release::ClusterVersion;

/// The four locking clauses, and the two kinds of write. A write also keeps out new rows with its row's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowLockMode {
    ForKeyShare,
    ForShare,
    ForNoKeyUpdate,
    ForUpdate,
    /// An UPDATE that keeps all plain keys.
    Update,
    /// A DELETE, or an UPDATE that changes a plain key.
    Delete,
}

/// The locks of some rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowLocks {
    pub hashes: Vec<u64>,
    /// Number of hashes for each row, of which the first is the row's own. 0 for FOR KEY SHARE, which locks only keys.
    pub per_row: usize,
}

/// The hash of one key in each row; `None` where the key has a NULL.
pub type KeyColumn = Vec<Option<u128>>;

impl RowLockMode {
    /// The mode to take while nodes of release 0.3.0 may run (R43).
    #[must_use]
    pub fn in_cluster(self, version: ClusterVersion) -> Self {
        if version >= ClusterVersion::THIRD {
            return self;
        }
        match self {
            // Their FOR UPDATE locks no key.
            Self::ForKeyShare => Self::ForShare,
            // Their upserts hold a key while they wait for its row.
            Self::Update => Self::ForNoKeyUpdate,
            other => other,
        }
    }

    #[must_use]
    pub fn is_shared(self) -> bool {
        matches!(self, Self::ForKeyShare | Self::ForShare)
    }

    fn locks_keys(self) -> bool {
        matches!(self, Self::Update | Self::Delete)
    }

    fn locks_references(self) -> bool {
        matches!(self, Self::ForKeyShare | Self::ForUpdate | Self::Delete)
    }

    /// The locks of rows whose first columns are the table's.
    pub fn locks_of_rows(self, table: &Table, rows: &RecordBatch, row_hashes: &[u128]) -> Result<RowLocks, Rejection> {
        let needs_keys = self.locks_keys() || self.locks_references();
        let keys = if needs_keys { hash_plain_keys(table, rows)? } else { Vec::new() };
        Ok(self.locks(row_hashes, &keys))
    }

    /// The locks of rows with these hashes and keys.
    ///
    /// # Panics
    /// For FOR KEY SHARE of a row with a NULL in each key. Nothing ties its versions together, so it needs FOR SHARE.
    #[must_use]
    pub fn locks(self, rows: &[u128], keys: &[KeyColumn]) -> RowLocks {
        if keys.is_empty() {
            return self.locks_without_keys(rows);
        }
        if self == Self::ForKeyShare {
            assert!((0..rows.len()).all(|row| has_key(keys, row)), "FOR KEY SHARE would leave a row unlocked");
            let hashes = keys.iter().flatten().flatten().map(|key| as_referenced(*key) as u64).collect();
            return RowLocks { hashes, per_row: 0 };
        }

        let per_key = usize::from(self.locks_keys()) + usize::from(self.locks_references());
        let per_row = 1 + per_key * keys.len();
        let mut hashes = Vec::with_capacity(per_row * rows.len());
        for (index, row) in rows.iter().enumerate() {
            hashes.push(*row as u64);
            // The row's own hash fills the places of a key with a NULL.
            for key in keys.iter().map(|column| column[index]) {
                if self.locks_keys() {
                    hashes.push(key.unwrap_or(*row) as u64);
                }
                if self.locks_references() {
                    hashes.push(key.map_or(*row, as_referenced) as u64);
                }
            }
        }
        RowLocks { hashes, per_row }
    }

    fn locks_without_keys(self, rows: &[u128]) -> RowLocks {
        if self == Self::ForKeyShare {
            return RowLocks { hashes: rows.iter().copied().map(key_share_lock).collect(), per_row: 0 };
        }
        if !self.locks_references() {
            return RowLocks { hashes: rows.iter().map(|row| *row as u64).collect(), per_row: 1 };
        }
        RowLocks { hashes: rows.iter().flat_map(|row| [*row as u64, key_share_lock(*row)]).collect(), per_row: 2 }
    }
}

impl RowLocks {
    /// The locks of several batches of one table's rows, in one mode.
    #[must_use]
    pub fn concat(parts: &[Self]) -> Self {
        let per_row = parts.first().map_or(0, |part| part.per_row);
        let mut hashes = Vec::with_capacity(parts.iter().map(|part| part.hashes.len()).sum());
        for part in parts {
            assert_eq!(part.per_row, per_row, "all rows have as many locks");
            hashes.extend_from_slice(&part.hashes);
        }
        Self { hashes, per_row }
    }
}

/// The hashes of the keys that consist of columns and cover all rows. No other key counts for a row's lock.
pub fn hash_plain_keys(table: &Table, rows: &RecordBatch) -> Result<Vec<KeyColumn>, Rejection> {
    let mut keys = Vec::new();
    for constraint in &table.constraints {
        let Some(key) = constraint.key().filter(|key| key.is_plain()) else { continue };

        let positions = constraint.columns.iter().filter_map(|id| table.schema.position_of(*id));
        let columns: Vec<_> =
            positions.map(|at| (Arc::clone(rows.column(at)), &table.schema.columns[at].sql_type)).collect();
        let hashes = key_hashes(&columns, key.nulls_equal, constraint.oid.into());
        keys.push(hashes.map_err(|error| Rejection::Protocol(format!("could not hash a key: {error}")))?);
    }
    Ok(keys)
}

/// The lock of FOR KEY SHARE on one version of a row, in a table without a plain key.
#[must_use]
pub fn key_share_lock(row: u128) -> u64 {
    as_referenced(row) as u64
}

#[must_use]
pub fn has_plain_key(table: &Table) -> bool {
    table.constraints.iter().any(|constraint| constraint.key().is_some_and(|key| key.is_plain()))
}

#[must_use]
pub fn has_key(keys: &[KeyColumn], row: usize) -> bool {
    keys.iter().any(|column| column[row].is_some())
}
