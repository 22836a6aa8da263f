//! Finds the stored rows that have the keys of new rows. The shards search in the call that locks the keys, and return
//! only the conflicts (R46). A scan remains for keys of expressions, and for data nodes of release 0.2.0.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, NullArray, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, filter, filter_record_batch, min, take, take_record_batch};
use arrow::datatypes::{SchemaRef, UInt32Type};
use futures::TryStreamExt;
use meridian_cluster::{ChunkLockSet, LockWait};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::cancellable;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::PrehashedState;
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::rows::{decode_rows, encode_rows};
use meridian_proto::schema::nullable_schema;
use meridian_proto::{ChunkId, Rejection, Ts, wire};

use super::ConstraintChecker;
use crate::parts::unique::{KeyHashSet, RowKeys, UniqueKey};
use crate::plan::KeySearch;
use crate::statement_snapshot::StatementSnapshot;

/// One key of some new rows.
#[derive(Clone, Copy)]
pub(super) struct KeyProbe<'a> {
    pub table: &'a Arc<Table>,
    pub key: &'a UniqueKey,
    pub rows: &'a RecordBatch,
    /// The hash of each row; `None` leaves the row out.
    pub hashes: &'a [Option<u128>],
    /// Whether the stored rows are needed, or only their existence.
    pub needs_rows: bool,
}

/// Stored rows, found by the hashes of one key.
pub(super) struct StoredMatches {
    /// The rows, if they were asked for.
    pub rows: RecordBatch,
    pub by_hash: HashMap<u128, usize, PrehashedState>,
}

pub(super) struct KeyConflicts {
    pub by_key: Vec<StoredMatches>,
    /// The snapshot that has seen the rows; `None` only if they were not asked for.
    pub snapshot: Option<StatementSnapshot>,
    /// Whether the search has locked all its rows for an UPDATE.
    pub has_locked_rows: bool,
}

/// The result of a request for keys.
pub(super) enum KeyLookup {
    /// The keys are locked, and no stored row has any of them.
    Free,
    Found(KeyConflicts),
    /// Another transaction has locked a key, and the request did not wait. Keys in other chunks may be locked.
    Busy,
}

/// Keeps those candidates of a search or a scan that have a sought key.
struct MatchCollector<'a> {
    probe: KeyProbe<'a>,
    /// The sought hashes without a match so far; `None` before the first candidate.
    wanted: Option<KeyHashSet>,
    found: Vec<RecordBatch>,
    by_hash: HashMap<u128, usize, PrehashedState>,
}

impl ConstraintChecker {
    /// Locks the hashes of rows, each in the chunk of its row.
    pub(super) async fn lock_keys(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        hashes: &[RowKeys],
    ) -> Result<(), SqlError> {
        let hashes: Vec<&[_]> = hashes.iter().map(Vec::as_slice).collect();
        let parts = self.keyed_rows_by_chunk(table, rows, &hashes).await?;
        let locks = parts.iter().map(|(chunk, numbers)| (*chunk, key_locks(&hashes, numbers))).collect();
        self.lock_chunks(locks, self.wait).await?.map(drop).ok_or_else(key_locked)
    }

    /// Locks the keys of a batch, and finds their stored rows. `None` if all keys are free.
    pub(super) async fn lock_and_find(&mut self, probes: &[KeyProbe<'_>]) -> Result<Option<KeyConflicts>, SqlError> {
        let parts = self.split_keys_by_chunk(probes).await?;
        self.look_up_keys(probes, &parts, self.wait, false).await?.into_conflicts()
    }

    /// Like [`Self::lock_and_find`], with the probes of several tables in one round. The shards must be able to search
    /// for all keys, and the probes must need whole rows.
    pub(super) async fn lock_and_find_in_tables(
        &mut self,
        tables: &[Vec<KeyProbe<'_>>],
    ) -> Result<Vec<KeyConflicts>, SqlError> {
        let snapshot = self.snapshot_for_search().await?;
        let mut locks = Vec::new();
        let mut table_by_chunk = BTreeMap::new();
        for (table, probes) in tables.iter().enumerate() {
            assert!(probes.iter().all(|probe| probe.key.is_searchable && probe.needs_rows));
            let hashes: Vec<_> = probes.iter().map(|probe| probe.hashes).collect();
            for (chunk, numbers) in self.split_keys_by_chunk(probes).await? {
                let search = Some(self.encode_search(probes, &numbers, Some(&snapshot))?);
                locks.push((chunk, ChunkLockSet { search, ..key_locks(&hashes, &numbers) }));
                table_by_chunk.insert(chunk, table);
            }
        }

        // The responses are in the order of their chunks.
        let responses = self.lock_chunks(locks, self.wait).await?.ok_or_else(key_locked)?;
        let mut by_table = vec![Vec::new(); tables.len()];
        for (table, response) in table_by_chunk.into_values().zip(responses) {
            by_table[table].push(response);
        }

        let mut found = Vec::with_capacity(tables.len());
        for (probes, responses) in tables.iter().zip(by_table) {
            found.push(match take_conclusive(responses, probes.len()) {
                Some(answers) => KeyConflicts {
                    by_key: collect_matches(probes, &answers)?,
                    snapshot: Some(snapshot.clone()),
                    has_locked_rows: false,
                },
                None => Box::pin(self.find_now(probes)).await?,
            });
        }
        Ok(found)
    }

    pub(super) async fn split_keys_by_chunk(
        &mut self,
        probes: &[KeyProbe<'_>],
    ) -> Result<Vec<(ChunkId, UInt32Array)>, SqlError> {
        let hashes: Vec<_> = probes.iter().map(|probe| probe.hashes).collect();
        self.keyed_rows_by_chunk(probes[0].table, probes[0].rows, &hashes).await
    }

    /// Like [`Self::lock_and_find`], for keys that are split by chunk. With `locks_rows`, each shard also tries to lock
    /// the rows that it finds for an UPDATE.
    pub(super) async fn look_up_keys(
        &mut self,
        probes: &[KeyProbe<'_>],
        parts: &[(ChunkId, UInt32Array)],
        wait: LockWait,
        locks_rows: bool,
    ) -> Result<KeyLookup, SqlError> {
        if parts.is_empty() {
            return Ok(KeyLookup::Free);
        }

        let KeyProbe { table, rows, needs_rows, .. } = probes[0];
        let is_searched = self.key_search == KeySearch::ByShards && self.writes.shards_search_keys();
        debug_assert!(!is_searched || probes.iter().all(|probe| probe.key.is_searchable));
        let snapshot = if is_searched && needs_rows { Some(self.snapshot_for_search().await?) } else { None };
        let hashes: Vec<_> = probes.iter().map(|probe| probe.hashes).collect();
        let mut locks = Vec::with_capacity(parts.len());
        for (chunk, numbers) in parts {
            let mut lock = key_locks(&hashes, numbers);
            if is_searched {
                let search = self.encode_search(probes, numbers, snapshot.as_ref())?;
                lock.search = Some(wire::KeySearch { locks_rows, ..search });
            } else {
                lock.wants_time_max = table.hypertable().is_some();
            }
            locks.push((*chunk, lock));
        }

        let Some(responses) = self.lock_chunks(locks, wait).await? else { return Ok(KeyLookup::Busy) };
        if !is_searched && are_newest(table, rows, parts, &responses) {
            return Ok(KeyLookup::Free);
        }

        let found = match take_conclusive(responses, probes.len()) {
            Some(answers) => {
                let is_locked = |answer: &wire::KeyMatches| answer.has_locked_rows || answer.rows[0].is_empty();
                let has_locked_rows = locks_rows && answers.iter().all(is_locked);
                KeyConflicts { by_key: collect_matches(probes, &answers)?, snapshot, has_locked_rows }
            }
            None => Box::pin(self.find_now(probes)).await?,
        };
        if found.by_key.iter().all(|matches| matches.by_hash.is_empty()) {
            return Ok(KeyLookup::Free);
        }
        self.has_conflicts = true;
        Ok(KeyLookup::Found(found))
    }

    /// Finds the stored rows of locked keys at a new snapshot.
    pub(super) async fn find_now(&mut self, probes: &[KeyProbe<'_>]) -> Result<KeyConflicts, SqlError> {
        let snapshot = self.new_snapshot().await?;
        let mut by_key = Vec::new();
        for probe in probes {
            by_key.push(self.find_at(&snapshot, *probe).await?);
        }
        Ok(KeyConflicts { by_key, snapshot: Some(snapshot), has_locked_rows: false })
    }

    /// The rows with these keys that a snapshot sees. Keys whose rows do not fit one answer are searched in halves.
    pub(super) async fn find_at(
        &mut self,
        snapshot: &StatementSnapshot,
        probe: KeyProbe<'_>,
    ) -> Result<StoredMatches, SqlError> {
        let mut collector = MatchCollector::new(probe);
        let mut ranges = vec![(0, probe.hashes.len())];
        let is_searched = probe.key.is_searchable && self.writes.shards_search_keys();
        while let Some((start, length)) = ranges.pop() {
            let rows = probe.rows.slice(start, length);
            let part = KeyProbe { rows: &rows, hashes: &probe.hashes[start..start + length], ..probe };
            let answers = if is_searched { Box::pin(self.read_keys(snapshot, part)).await? } else { None };
            match answers {
                Some(answers) => collector.add_answers(&answers, 0)?,
                None if is_searched && probe.key.is_plain && length > 1 => {
                    ranges.extend([(start + length / 2, length.div_ceil(2)), (start, length / 2)]);
                }
                None => Box::pin(self.scan_keys(snapshot, part, &mut collector)).await?,
            }
        }

        self.has_conflicts |= !collector.by_hash.is_empty();
        collector.finish()
    }

    /// Like [`Self::find_at`], by a scan.
    pub(super) async fn find_by_scan(
        &mut self,
        snapshot: &StatementSnapshot,
        probe: KeyProbe<'_>,
    ) -> Result<StoredMatches, SqlError> {
        let mut collector = MatchCollector::new(probe);
        self.scan_keys(snapshot, probe, &mut collector).await?;
        collector.finish()
    }

    async fn snapshot_for_search(&mut self) -> Result<StatementSnapshot, SqlError> {
        match self.recent_snapshot.take() {
            Some(recent) if self.transaction_snapshot.is_none() => {
                Ok(StatementSnapshot { command: self.command, unseen: self.command, ..recent })
            }
            _ => self.new_snapshot().await,
        }
    }

    async fn lock_chunks(
        &mut self,
        locks: Vec<(ChunkId, ChunkLockSet)>,
        wait: LockWait,
    ) -> Result<Option<Vec<wire::LockResponse>>, SqlError> {
        cancellable(&self.cancel, Box::pin(self.writes.lock_many(locks, Ts(0), wait))).await
    }

    async fn read_keys(
        &mut self,
        snapshot: &StatementSnapshot,
        probe: KeyProbe<'_>,
    ) -> Result<Option<Vec<wire::KeyMatches>>, SqlError> {
        let mut searches = Vec::new();
        for (chunk, numbers) in self.keyed_rows_by_chunk(probe.table, probe.rows, &[probe.hashes]).await? {
            searches.push((chunk, self.encode_search(&[probe], &numbers, Some(snapshot))?));
        }
        Ok(take_conclusive(cancellable(&self.cancel, self.writes.read_keys(searches)).await?, 1))
    }

    async fn scan_keys(
        &self,
        snapshot: &StatementSnapshot,
        probe: KeyProbe<'_>,
        collector: &mut MatchCollector<'_>,
    ) -> Result<(), SqlError> {
        let KeyProbe { table, key, rows, hashes, .. } = probe;
        let has_key: BooleanArray = hashes.iter().map(|hash| Some(hash.is_some())).collect();
        if has_key.true_count() == 0 {
            return Ok(());
        }

        let columns = key.positions.iter().map(|position| filter(rows.column(*position), &has_key));
        let mut values = columns.collect::<Result<Vec<_>, _>>()?;

        // No comparison finds a NULL, so a column with one gets no values, and does not narrow the scan.
        values.iter_mut().filter(|values| values.null_count() > 0).for_each(|values| *values = values.slice(0, 0));
        let mut batches =
            self.search(&self.read_at(snapshot.clone()), table, &key.positions, &values, probe.is_narrow())?;
        while let Some(batch) = batches.try_next().await? {
            collector.add(&batch)?;
        }
        Ok(())
    }

    fn encode_search(
        &self,
        probes: &[KeyProbe<'_>],
        numbers: &UInt32Array,
        snapshot: Option<&StatementSnapshot>,
    ) -> Result<wire::KeySearch, SqlError> {
        Ok(wire::KeySearch {
            schema_version: probes[0].table.schema.version.0,
            keys: probes.iter().map(|probe| probe.encode_sought(numbers)).collect::<Result<_, _>>()?,
            snapshot: snapshot.map(|snapshot| snapshot.ts.0),
            command: snapshot.map_or(self.command, |snapshot| snapshot.unseen).0,
            is_snapshot_read: false,
            locks_rows: false,
            time_min: keys_time_min(probes, numbers),
        })
    }

    /// The numbers of each chunk's rows, ordered by chunk id. Chunks without any of the hashes are left out.
    async fn keyed_rows_by_chunk(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        hashes: &[&[Option<u128>]],
    ) -> Result<Vec<(ChunkId, UInt32Array)>, SqlError> {
        if hashes.iter().copied().flatten().all(Option::is_none) {
            return Ok(Vec::new());
        }

        let version = self.catalog.view.version();
        let numbered = number_dimensions(table, rows)?;
        let parts = cancellable(&self.cancel, self.writes.by_chunk(table, &numbered, version)).await?;
        let numbers = |part: RecordBatch| part.column(rows.num_columns()).as_primitive::<UInt32Type>().clone();
        let mut parts: Vec<_> = parts.into_iter().map(|(chunk, part)| (chunk, numbers(part))).collect();
        parts.retain(|(_, numbers)| {
            numbers.values().iter().any(|row| hashes.iter().any(|key| key[*row as usize].is_some()))
        });
        parts.sort_by_key(|(chunk, _)| *chunk);
        Ok(parts)
    }
}

impl KeyLookup {
    /// The stored rows for a request that has waited; `None` if all keys are free.
    pub(super) fn into_conflicts(self) -> Result<Option<KeyConflicts>, SqlError> {
        match self {
            Self::Free => Ok(None),
            Self::Found(conflicts) => Ok(Some(conflicts)),
            Self::Busy => Err(key_locked()),
        }
    }
}

impl KeyConflicts {
    /// Adds the result of a later search for other keys. Its snapshot sees the earlier rows that are still locked.
    pub(super) fn append(&mut self, later: Self) -> Result<(), SqlError> {
        for (matches, more) in self.by_key.iter_mut().zip(later.by_key) {
            let offset = matches.by_hash.len();
            matches.by_hash.extend(more.by_hash.into_iter().map(|(hash, row)| (hash, offset + row)));
            matches.rows = concat_batches(matches.rows.schema_ref(), [&matches.rows, &more.rows])?;
        }
        self.snapshot = later.snapshot;
        Ok(())
    }
}

impl KeyProbe<'_> {
    /// Whether the key's own columns are all that is read of stored rows.
    fn is_narrow(&self) -> bool {
        self.key.is_plain && !self.needs_rows
    }

    fn answer_schema(&self) -> SchemaRef {
        let columns = &self.table.schema.columns;
        if self.is_narrow() {
            nullable_schema(self.key.positions.iter().map(|at| &columns[*at]))
        } else {
            nullable_schema(columns)
        }
    }

    fn encode_sought(&self, numbers: &UInt32Array) -> Result<wire::SoughtKeys, SqlError> {
        let mut numbers = numbers.values().to_vec();
        numbers.retain(|row| self.hashes[*row as usize].is_some());
        let mut values = self.rows.project(&self.key.positions)?;
        if numbers.len() < values.num_rows() {
            values = take_record_batch(&values, &UInt32Array::from(numbers))?;
        }
        Ok(wire::SoughtKeys {
            columns: self.key.positions.iter().map(|position| *position as u32).collect(),
            values: encode_rows(&values).map_err(Rejection::from)?,
            wants_whole_rows: !self.is_narrow(),
        })
    }
}

impl<'a> MatchCollector<'a> {
    fn new(probe: KeyProbe<'a>) -> Self {
        Self { probe, wanted: None, found: Vec::new(), by_hash: HashMap::default() }
    }

    /// `key` is the index of the probe within the searches.
    fn add_answers(&mut self, answers: &[wire::KeyMatches], key: usize) -> Result<(), SqlError> {
        for rows in answers.iter().map(|answer| &answer.rows[key]).filter(|rows| !rows.is_empty()) {
            self.add(&decode_rows(rows, &self.probe.answer_schema()).map_err(Rejection::from)?)?;
        }
        Ok(())
    }

    fn add(&mut self, candidates: &RecordBatch) -> Result<(), SqlError> {
        let KeyProbe { key, hashes, needs_rows, .. } = self.probe;
        let stored =
            if self.probe.is_narrow() { key.hashes_of_values(candidates.columns())? } else { key.hashes(candidates)? };
        let wanted = self.wanted.get_or_insert_with(|| hashes.iter().flatten().copied().collect());
        self.by_hash.reserve(stored.len().min(wanted.len()));
        let mut is_match = |hash: u128| wanted.remove(&hash) && self.by_hash.insert(hash, self.by_hash.len()).is_none();
        let kept: Vec<bool> = stored.into_iter().map(|hash| hash.is_some_and(&mut is_match)).collect();
        if needs_rows {
            self.found.push(filter_record_batch(candidates, &kept.into())?);
        }
        Ok(())
    }

    fn finish(self) -> Result<StoredMatches, SqlError> {
        Ok(StoredMatches { rows: concat_batches(self.probe.rows.schema_ref(), &self.found)?, by_hash: self.by_hash })
    }
}

pub(super) fn key_locked() -> SqlError {
    Rejection::Conflict("a key is locked by another transaction".to_owned()).into()
}

fn collect_matches(probes: &[KeyProbe<'_>], answers: &[wire::KeyMatches]) -> Result<Vec<StoredMatches>, SqlError> {
    let mut by_key = Vec::with_capacity(probes.len());
    for (key, probe) in probes.iter().enumerate() {
        let mut collector = MatchCollector::new(*probe);
        collector.add_answers(answers, key)?;
        by_key.push(collector.finish()?);
    }
    Ok(by_key)
}

/// Whether the rows are newer than their chunks, so that no key is taken.
fn are_newest(
    table: &Table,
    rows: &RecordBatch,
    parts: &[(ChunkId, UInt32Array)],
    responses: &[wire::LockResponse],
) -> bool {
    let time = table.hypertable().and_then(|hypertable| table.schema.position_of(hypertable.time_column));
    let time_min = |numbers| min(&numbers_of_times(&take(rows.column(time?), numbers, None).ok()?).ok()?);
    let mut ends = parts.iter().zip(responses).map(|((_, numbers), response)| time_min(numbers).zip(response.time_max));
    ends.all(|ends| ends.is_some_and(|(new, stored)| new > stored))
}

/// The least time of these rows; `None` unless each key compares the time column itself.
fn keys_time_min(probes: &[KeyProbe<'_>], numbers: &UInt32Array) -> Option<i64> {
    let KeyProbe { table, rows, .. } = probes[0];
    let time = table.schema.position_of(table.hypertable()?.time_column)?;
    if !probes.iter().all(|probe| probe.key.positions.contains(&time)) {
        return None;
    }

    let times = numbers_of_times(&take(rows.column(time), numbers, None).ok()?).ok()?;
    min(&times)
}

/// The answers of searches for so many keys; `None` if any is inconclusive.
fn take_conclusive(responses: Vec<wire::LockResponse>, key_count: usize) -> Option<Vec<wire::KeyMatches>> {
    let is_whole = |found: &wire::KeyMatches| found.is_conclusive && found.rows.len() == key_count;
    responses.into_iter().map(|response| response.found.filter(is_whole)).collect()
}

fn key_locks(hashes: &[&[Option<u128>]], numbers: &UInt32Array) -> ChunkLockSet {
    let mut exclusive = Vec::with_capacity(hashes.len() * numbers.len());
    for key in hashes {
        exclusive.extend(numbers.values().iter().filter_map(|row| Some(key[*row as usize]? as u64)));
    }
    ChunkLockSet { exclusive, ..ChunkLockSet::default() }
}

/// Rows that are cheap to split by chunk: only the columns of the dimensions, and then the rows' numbers.
fn number_dimensions(table: &Table, rows: &RecordBatch) -> Result<RecordBatch, SqlError> {
    // Every key contains the dimensions, and any hidden key that the table has or gets meanwhile (R67).
    let is_dimension = |id| table.hypertable().is_some() && table.is_in_all_keys(id);

    let nothing: ArrayRef = Arc::new(NullArray::new(rows.num_rows()));
    let numbers: ArrayRef = Arc::new(UInt32Array::from_iter_values(0..rows.num_rows() as u32));
    let columns = table.schema.columns.iter().zip(rows.columns());
    let columns = columns.map(|(column, values)| if is_dimension(column.id) { values } else { &nothing });
    Ok(RecordBatch::try_from_iter_with_nullable(
        columns.chain([&numbers]).map(|values| ("", Arc::clone(values), true)),
    )?)
}
