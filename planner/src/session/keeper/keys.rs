//! Unique keys: new rows must differ from one another and from existing rows.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{filter, filter_record_batch, take_record_batch};
use meridian_pgtypes::{Format, to_text};
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, Key};
use meridian_proto::key_hash::key_hashes;

use super::upsert::twice;
use super::{Keeper, Now, TRIES_MAX, Upsert};
use crate::error::SqlError;
use crate::exec::catalog::Found;

/// Maximum number of keys that a statement remembers of its own rows. Beyond that, its own rows are looked up like
/// others.
const REMEMBERED_MAX: usize = 4 << 20;

/// The keys of a table, and the values that the current statement has written.
pub(in crate::session) struct Watch {
    keys: Vec<WatchedKey>,
}

struct WatchedKey {
    name: String,
    seed: u64,
    nulls_equal: bool,
    positions: Vec<usize>,
    seen: HashSet<u128>,
}

/// The result of checking new rows against existing keys.
pub(in crate::session) struct Admitted {
    /// Existing rows that are replaced because of ON CONFLICT.
    pub gone: RecordBatch,
    /// Replacements of those rows.
    pub changed: RecordBatch,
    /// New rows whose keys are free.
    pub new: RecordBatch,
    pub now: Now,
}

/// Existing rows, found by the hashes of their keys.
struct Holders {
    rows: RecordBatch,
    by_hash: HashMap<u128, usize>,
}

impl WatchedKey {
    fn new(table: &Table, constraint: &Constraint, key: &Key) -> Self {
        Self {
            name: constraint.name.clone(),
            seed: constraint.oid.into(),
            nulls_equal: key.nulls_equal,
            positions: constraint.columns.iter().filter_map(|id| table.schema.position_of(*id)).collect(),
            seen: HashSet::new(),
        }
    }

    fn hashes(&self, table: &Table, rows: &RecordBatch) -> Result<Vec<Option<u128>>, SqlError> {
        let column = |position: &usize| -> (ArrayRef, &SqlType) {
            (Arc::clone(rows.column(*position)), &table.schema.columns[*position].sql_type)
        };
        let columns: Vec<_> = self.positions.iter().map(column).collect();
        Ok(key_hashes(&columns, self.nulls_equal, self.seed)?)
    }

    fn violated(&self, table: &Table, rows: &RecordBatch, row: usize, format: &Format) -> SqlError {
        let message = format!("duplicate key value violates unique constraint \"{}\"", self.name);
        let detail = format!("{} already exists.", key_text(table, &self.positions, rows, row, format));
        SqlError::new("23505", message).with_detail(detail).about(table, Some(&self.name))
    }
}

/// The text of a key in error messages: `Key (a, b)=(1, x)`.
pub(super) fn key_text(table: &Table, positions: &[usize], rows: &RecordBatch, row: usize, format: &Format) -> String {
    let columns = positions.iter().map(|position| &table.schema.columns[*position]);
    let names: Vec<&str> = columns.clone().map(|column| column.name.as_str()).collect();
    let value = |(column, position): (&meridian_proto::schema::Column, &usize)| {
        to_text(&column.sql_type, rows.column(*position), row, format).unwrap_or_else(|| "null".to_owned())
    };
    let values: Vec<String> = columns.zip(positions).map(value).collect();
    format!("Key ({})=({})", names.join(", "), values.join(", "))
}

impl Watch {
    /// Starts to watch a table's keys; `None` if it has none.
    pub(in crate::session) fn new(table: &Table) -> Option<Self> {
        let keys = table.constraints.iter().filter_map(|of| of.key().map(|key| WatchedKey::new(table, of, key)));
        let keys: Vec<WatchedKey> = keys.collect();
        (!keys.is_empty()).then_some(Self { keys })
    }

    /// Whether the statement remembers too many keys, so that its rows must be looked up from now on.
    pub(in crate::session) fn is_full(&self) -> bool {
        self.keys.iter().any(|key| key.seen.len() > REMEMBERED_MAX)
    }

    pub(in crate::session) fn forget(&mut self) {
        self.keys.iter_mut().for_each(|key| key.seen.clear());
    }

    fn remember(&mut self, table: &Table, rows: &RecordBatch) -> Result<(), SqlError> {
        for key in &mut self.keys {
            key.seen.extend(key.hashes(table, rows)?.into_iter().flatten());
        }
        Ok(())
    }

    /// Hashes of all keys of these rows, which are what gets locked.
    fn all_hashes(&self, table: &Table, rows: &RecordBatch) -> Result<Vec<u64>, SqlError> {
        let mut all = Vec::new();
        for key in &self.keys {
            all.extend(key.hashes(table, rows)?.into_iter().flatten().map(|hash| hash as u64));
        }
        Ok(all)
    }

    /// Refuses a DO UPDATE that changes a key. The new key would have to be locked and looked up in its turn.
    fn check_same_keys(&self, table: &Table, gone: &RecordBatch, changed: &RecordBatch) -> Result<(), SqlError> {
        for key in &self.keys {
            if key.hashes(table, gone)? != key.hashes(table, changed)? {
                return Err(SqlError::unsupported("ON CONFLICT DO UPDATE of a key's columns is not supported")
                    .with_hint("UPDATE the row in a statement of its own."));
            }
        }
        Ok(())
    }
}

impl Keeper {
    /// Checks whether the keys of new rows are free. A row whose key exists is refused, skipped, or changes the
    /// existing row, depending on ON CONFLICT.
    pub(in crate::session) async fn admit(
        &mut self,
        watch: &mut Watch,
        found: &Found,
        rows: &RecordBatch,
        upsert: Option<&Upsert>,
        format: &Format,
    ) -> Result<Admitted, SqlError> {
        let table = self.catalog.table_of(found);
        let is_stored = matches!(found, Found::Stored(_));
        if is_stored {
            self.lock_by_chunk(&table, rows, |part| watch.all_hashes(&table, part)).await?;
        }
        let mut tries = 0;
        loop {
            let now = self.now().await?;
            let admitted = self.admit_at(now, watch, found, rows, upsert, format).await?;
            let locked = match is_stored {
                true => self.lock_rows(&table, &admitted.gone, &admitted.now.moment).await.map(drop),
                false => Ok(()),
            };
            match locked {
                Ok(()) => {
                    watch.remember(&table, &admitted.new)?;
                    watch.remember(&table, &admitted.changed)?;
                    return Ok(admitted);
                }
                // Another transaction changed a row that was to be updated. The next attempt reads its new version.
                Err(error) if error.sqlstate == "40001" && tries < TRIES_MAX => self.pause(tries).await?,
                Err(error) => return Err(error),
            }
            tries += 1;
        }
    }

    /// Checks new rows against the table's rows at one snapshot.
    async fn admit_at(
        &self,
        now: Now,
        watch: &Watch,
        found: &Found,
        rows: &RecordBatch,
        upsert: Option<&Upsert>,
        format: &Format,
    ) -> Result<Admitted, SqlError> {
        let table = self.catalog.table_of(found);
        let none = RecordBatch::new_empty(rows.schema());
        let (mut gone, mut changed) = (none.clone(), none);
        let mut is_new = vec![true; rows.num_rows()];
        for key in &watch.keys {
            let action = upsert.filter(|upsert| upsert.arbiters.contains(&key.name));
            let hashes = key.hashes(&table, rows)?;
            let there = self.holders_of(&now, found, &table, key, rows, &hashes).await?;
            let mut own = HashSet::new();
            // New rows with existing keys, and at the same position the row that has the key.
            let (mut offered, mut held) = (Vec::new(), Vec::new());
            for (row, hash) in hashes.iter().enumerate() {
                let Some(hash) = hash.filter(|_| is_new[row]) else { continue };
                let is_own = key.seen.contains(&hash) || !own.insert(hash);
                let holder = there.by_hash.get(&hash).filter(|_| !is_own);
                if holder.is_none() && !is_own {
                    continue;
                }
                let Some(action) = action else { return Err(key.violated(&table, rows, row, format)) };
                is_new[row] = false;
                match holder {
                    _ if !action.changes_rows() => {}
                    Some(holder) => {
                        offered.push(row as u32);
                        held.push(*holder as u32);
                    }
                    None => return Err(twice()),
                }
            }
            if let Some(action) = action.filter(|_| !held.is_empty()) {
                let held = take_record_batch(&there.rows, &UInt32Array::from(held))?;
                let offered = take_record_batch(rows, &UInt32Array::from(offered))?;
                (gone, changed) = action.apply(&held, &offered)?;
                watch.check_same_keys(&table, &gone, &changed)?;
            }
        }
        let new = filter_record_batch(rows, &BooleanArray::from(is_new))?;
        Ok(Admitted { gone, changed, new, now })
    }

    /// The existing rows that have one of these keys.
    async fn holders_of(
        &self,
        now: &Now,
        found: &Found,
        table: &Arc<Table>,
        key: &WatchedKey,
        rows: &RecordBatch,
        hashes: &[Option<u128>],
    ) -> Result<Holders, SqlError> {
        let has_key: BooleanArray = hashes.iter().map(|hash| Some(hash.is_some())).collect();
        let columns = || key.positions.iter().map(|position| rows.column(*position));
        let there = if has_key.true_count() == 0 {
            RecordBatch::new_empty(rows.schema())
        } else if columns().any(|column| column.null_count() > 0) && key.nulls_equal {
            // Comparisons never find a NULL, so all rows are read.
            self.rows_with(now, found, &[], &[]).await?
        } else {
            let values = columns().map(|column| filter(column, &has_key)).collect::<Result<Vec<_>, _>>()?;
            self.rows_with(now, found, &key.positions, &values).await?
        };
        let by_hash = key.hashes(table, &there)?.into_iter().enumerate();
        let by_hash = by_hash.filter_map(|(row, hash)| hash.map(|hash| (hash, row))).collect();
        Ok(Holders { rows: there, by_hash })
    }

    /// Checks the keys of changed rows. Keys that are new to the table must be free once the old rows are deleted.
    pub(in crate::session) async fn check_keys_of_change(
        &mut self,
        watch: &Watch,
        found: &Found,
        gone: &RecordBatch,
        come: &RecordBatch,
        format: &Format,
    ) -> Result<(), SqlError> {
        let table = self.catalog.table_of(found);
        let coming: HashSet<u64> = watch.all_hashes(&table, come)?.into_iter().collect();
        let going = watch.all_hashes(&table, gone)?;
        let kept: HashSet<u64> = going.iter().copied().filter(|hash| coming.contains(hash)).collect();
        if matches!(found, Found::Stored(_)) && (kept.len() < coming.len() || kept.len() < going.len()) {
            let moving = |part: &RecordBatch| -> Result<Vec<u64>, SqlError> {
                let mut hashes = watch.all_hashes(&table, part)?;
                hashes.retain(|hash| !kept.contains(hash));
                Ok(hashes)
            };
            // Deleted keys are locked, too, so that transactions that want to reuse them wait.
            self.lock_by_chunk(&table, gone, moving).await?;
            self.lock_by_chunk(&table, come, moving).await?;
        }
        let mut now = None;
        for key in &watch.keys {
            let freed: HashSet<u128> = key.hashes(&table, gone)?.into_iter().flatten().collect();
            let mut hashes = key.hashes(&table, come)?;
            let mut own = HashSet::new();
            for (row, hash) in hashes.iter_mut().enumerate() {
                let Some(taken) = *hash else { continue };
                if !own.insert(taken) {
                    return Err(key.violated(&table, come, row, format));
                }
                if freed.contains(&taken) {
                    *hash = None;
                }
            }
            if hashes.iter().all(Option::is_none) {
                continue;
            }
            let now = match &mut now {
                Some(now) => now,
                none => none.insert(self.now().await?),
            };
            let there = self.holders_of(now, found, &table, key, come, &hashes).await?;
            let is_taken = |hash: &Option<u128>| hash.is_some_and(|hash| there.by_hash.contains_key(&hash));
            if let Some(row) = hashes.iter().position(is_taken) {
                return Err(key.violated(&table, come, row, format));
            }
        }
        Ok(())
    }
}
