//! Unique keys: new rows must differ from one another and from existing rows.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, filter, filter_record_batch, interleave_record_batch, take_record_batch};
use meridian_hyperfunctions::quote_identifier;
use meridian_pgtypes::{Format, to_text};
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, Key};
use meridian_proto::key_hash::key_hashes;

use super::upsert::twice;
use super::{Keeper, Now, Upsert};
use crate::error::SqlError;
use crate::session::transaction::Moment;

/// Maximum number of keys that a statement remembers of its own rows. Beyond that, its own rows are looked up like
/// others.
const REMEMBERED_MAX: usize = 1 << 20;

/// A set of keys by their hashes, which are not hashed again.
pub(in crate::session) type Hashes = HashSet<u128, std::hash::BuildHasherDefault<LowBits>>;

#[derive(Default)]
pub(in crate::session) struct LowBits(u64);

impl std::hash::Hasher for LowBits {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.first_chunk().map_or(0, |low| u64::from_le_bytes(*low));
    }
}

/// The fate of new rows, as far as the first one that is refused.
#[derive(Default)]
struct Verdict {
    is_new: Vec<bool>,
    /// New rows that update an existing one.
    offered: Vec<u32>,
    /// For each of those, the key and the row among its holders.
    held: Vec<(usize, usize)>,
    /// For each key, the values of the rows that are inserted.
    taken: Vec<Hashes>,
    error: Option<SqlError>,
}

/// The keys of a table, and the values that the current statement has written.
pub(in crate::session) struct Watch {
    keys: Vec<WatchedKey>,
}

struct WatchedKey {
    name: String,
    seed: u64,
    nulls_equal: bool,
    positions: Vec<usize>,
    seen: Hashes,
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
            seen: Hashes::default(),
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
        let detail =
            format!("{} already exists.", key_text(table, &self.positions, rows, row, format, quote_identifier));
        SqlError::new("23505", message).with_detail(detail).about(table, Some(&self.name))
    }
}

/// The text of a key in error messages: `Key (a, b)=(1, x)`. PostgreSQL quotes the names of unique keys only.
pub(in crate::session) fn key_text(
    table: &Table,
    positions: &[usize],
    rows: &RecordBatch,
    row: usize,
    format: &Format,
    shown: fn(&str) -> String,
) -> String {
    let columns = positions.iter().map(|position| &table.schema.columns[*position]);
    let names: Vec<String> = columns.clone().map(|column| shown(&column.name)).collect();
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

    /// Judges new rows in their order. `hashes` and `holders` have one entry for each key.
    fn judge(
        &self,
        hashes: &[Vec<Option<u128>>],
        holders: &[Holders],
        upsert: Option<&Upsert>,
        violated: impl Fn(&WatchedKey, usize) -> SqlError,
    ) -> Verdict {
        let is_arbiter: Vec<bool> =
            self.keys.iter().map(|key| upsert.is_some_and(|of| of.arbiters.contains(&key.name))).collect();
        let mut verdict = Verdict { taken: vec![Hashes::default(); self.keys.len()], ..Verdict::default() };
        for row in 0..hashes[0].len() {
            let conflict = |key: usize| {
                let hash = hashes[key][row]?;
                let is_own = self.keys[key].seen.contains(&hash) || verdict.taken[key].contains(&hash);
                if is_own {
                    Some((key, None))
                } else {
                    holders[key].by_hash.get(&hash).map(|holder| (key, Some(*holder)))
                }
            };
            let found = (0..self.keys.len()).filter_map(conflict).min_by_key(|(key, _)| !is_arbiter[*key]);
            verdict.is_new.push(found.is_none());
            match found {
                None => verdict.taken.iter_mut().zip(hashes).for_each(|(taken, of)| taken.extend(of[row])),
                Some((key, _)) if !is_arbiter[key] => {
                    return Verdict { error: Some(violated(&self.keys[key], row)), ..verdict };
                }
                Some(_) if !upsert.is_some_and(Upsert::changes_rows) => {}
                Some((_, None)) => return Verdict { error: Some(twice()), ..verdict },
                Some((key, Some(holder))) => {
                    verdict.offered.push(row as u32);
                    verdict.held.push((key, holder));
                }
            }
        }
        verdict
    }

    /// Notes the keys of updated rows, which must differ from those of the statement's other rows.
    fn remember(&mut self, table: &Table, rows: &RecordBatch, format: &Format) -> Result<(), SqlError> {
        for key in &mut self.keys {
            let hashes = key.hashes(table, rows)?;
            if let Some(row) = hashes.into_iter().position(|hash| hash.is_some_and(|hash| !key.seen.insert(hash))) {
                return Err(key.violated(table, rows, row, format));
            }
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
}

impl Keeper {
    /// Checks whether the keys of new rows are free. A row whose key exists is refused, skipped, or changes the
    /// existing row, depending on ON CONFLICT. Returns the rows to insert, and all written rows in the order of `rows`.
    pub(in crate::session) async fn admit(
        &mut self,
        watch: &mut Watch,
        table: &Arc<Table>,
        rows: &RecordBatch,
        upsert: Option<&Upsert>,
    ) -> Result<(RecordBatch, RecordBatch), SqlError> {
        self.lock_by_chunk(table, rows, |part| watch.all_hashes(table, part)).await?;
        let (mut new, mut written) = (Vec::new(), Vec::new());
        let mut parts = vec![rows.clone()];
        while let Some(part) = parts.pop() {
            if let Some((inserted, all)) = self.admit_together(watch, table, &part, upsert).await? {
                new.push(inserted);
                written.push(all);
            } else {
                let half = part.num_rows() / 2;
                parts.extend([part.slice(half, part.num_rows() - half), part.slice(0, half)]);
            }
        }
        Ok((concat_batches(rows.schema_ref(), &new)?, concat_batches(rows.schema_ref(), &written)?))
    }

    /// Admits rows by one lookup. `None` if the fate of a row may depend on the update by an earlier one.
    async fn admit_together(
        &mut self,
        watch: &mut Watch,
        table: &Arc<Table>,
        rows: &RecordBatch,
        upsert: Option<&Upsert>,
    ) -> Result<Option<(RecordBatch, RecordBatch)>, SqlError> {
        let (now, format) = (self.now().await?, Arc::clone(&self.environment.format));
        let (mut hashes, mut holders) = (Vec::new(), Vec::new());
        for key in &watch.keys {
            let of_key = key.hashes(table, rows)?;
            let there = self.holders_of(&now, table, key, rows, &of_key).await?;
            if upsert.is_some() {
                self.check_visible(&now, table, key, rows, &there).await?;
            }
            holders.push(there);
            hashes.push(of_key);
        }
        let verdict = watch.judge(&hashes, &holders, upsert, |key, row| key.violated(table, rows, row, &format));
        let mut updated = None;
        if let Some(upsert) = upsert.filter(|_| !verdict.held.is_empty()) {
            let held = interleave_record_batch(&holders.iter().map(|of| &of.rows).collect::<Vec<_>>(), &verdict.held)?;
            let (chosen, gone, changed) =
                upsert.apply(&held, &take_record_batch(rows, &UInt32Array::from(verdict.offered.clone()))?)?;
            let repeats = verdict.held.iter().collect::<HashSet<_>>().len() < verdict.held.len();
            if rows.num_rows() > 1
                && (repeats || watch.all_hashes(table, &gone)? != watch.all_hashes(table, &changed)?)
            {
                return Ok(None);
            }
            updated = Some((chosen, gone, changed));
        }
        verdict.error.map_or(Ok(()), Err)?;
        watch.keys.iter_mut().zip(verdict.taken).for_each(|(key, taken)| key.seen.extend(taken));
        let is_new = BooleanArray::from(verdict.is_new);
        let new = filter_record_batch(rows, &is_new)?;
        let Some((chosen, gone, changed)) = updated else { return Ok(Some((new.clone(), new))) };
        watch.remember(table, &changed, &format)?;
        Box::pin(self.apply(table, gone, changed.clone(), &now.moment)).await?;
        let mut order: BTreeMap<usize, _> = is_new.values().set_indices().map(|row| (row, (0, row))).collect();
        order.extend(
            chosen.values().set_indices().enumerate().map(|(at, row)| (verdict.offered[row] as usize, (1, at))),
        );
        Ok(Some((new, interleave_record_batch(&[rows, &changed], &order.into_values().collect::<Vec<_>>())?)))
    }

    /// Fails with 40001 if ON CONFLICT meets a row that a REPEATABLE READ transaction cannot see.
    async fn check_visible(
        &self,
        now: &Now,
        table: &Arc<Table>,
        key: &WatchedKey,
        rows: &RecordBatch,
        there: &Holders,
    ) -> Result<(), SqlError> {
        let Some(snapshot) = self.kept_snapshot.filter(|_| !there.by_hash.is_empty()) else { return Ok(()) };
        let hashes = key.hashes(table, rows)?;
        let then =
            self.holders_of(&self.at(Moment { snapshot, ..now.moment.clone() }), table, key, rows, &hashes).await?;
        let row = |of: &Holders, hash: &u128| of.by_hash.get(hash).map(|row| of.rows.slice(*row, 1));
        if hashes.iter().flatten().any(|hash| row(there, hash).is_some_and(|newest| Some(newest) != row(&then, hash))) {
            return Err(SqlError::new("40001", "could not serialize access due to concurrent update"));
        }
        Ok(())
    }

    /// The existing rows that have one of these keys.
    async fn holders_of(
        &self,
        now: &Now,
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
            self.rows_with(now, table, &[], &[]).await?
        } else {
            let values = columns().map(|column| filter(column, &has_key)).collect::<Result<Vec<_>, _>>()?;
            self.rows_with(now, table, &key.positions, &values).await?
        };
        let by_hash = key.hashes(table, &there)?.into_iter().enumerate();
        let by_hash = by_hash.filter_map(|(row, hash)| hash.map(|hash| (hash, row))).collect();
        Ok(Holders { rows: there, by_hash })
    }

    /// Checks the keys of changed rows. Keys that are new to the table must be free once the old rows are deleted.
    pub(in crate::session) async fn check_keys_of_change(
        &mut self,
        watch: &Watch,
        table: &Arc<Table>,
        gone: &RecordBatch,
        come: &RecordBatch,
    ) -> Result<(), SqlError> {
        let format = &Arc::clone(&self.environment.format);
        let coming: HashSet<u64> = watch.all_hashes(table, come)?.into_iter().collect();
        let going = watch.all_hashes(table, gone)?;
        let kept: HashSet<u64> = going.iter().copied().filter(|hash| coming.contains(hash)).collect();
        if kept.len() < coming.len() || kept.len() < going.len() {
            let moving = |part: &RecordBatch| -> Result<Vec<u64>, SqlError> {
                let mut hashes = watch.all_hashes(table, part)?;
                hashes.retain(|hash| !kept.contains(hash));
                Ok(hashes)
            };
            // Deleted keys are locked, too, so that transactions that want to reuse them wait.
            self.lock_by_chunk(table, gone, moving).await?;
            self.lock_by_chunk(table, come, moving).await?;
        }
        let mut now = None;
        for key in &watch.keys {
            let freed: HashSet<u128> = key.hashes(table, gone)?.into_iter().flatten().collect();
            let mut hashes = key.hashes(table, come)?;
            let mut own = HashSet::new();
            for (row, hash) in hashes.iter_mut().enumerate() {
                let Some(taken) = *hash else { continue };
                if !own.insert(taken) {
                    return Err(key.violated(table, come, row, format));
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
            let there = self.holders_of(now, table, key, come, &hashes).await?;
            let is_taken = |hash: &Option<u128>| hash.is_some_and(|hash| there.by_hash.contains_key(&hash));
            if let Some(row) = hashes.iter().position(is_taken) {
                return Err(key.violated(table, come, row, format));
            }
        }
        Ok(())
    }
}
