//! Restores the commit timestamps that the purge of an older release has erased.
//!
//! The older release set the commit timestamp to 0 for all rows committed up to the GC horizon. A listed tombstone with
//! a snapshot below the GC horizon then hides equal rows that its statement never saw. The log tells which rows were
//! committed when, for as long as it has their records. Equal rows are interchangeable, so any of them may take such a
//! timestamp. No row is added, and a second run finds nothing to do.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use arrow::error::ArrowError;
use meridian_proto::schema::TableSchema;
use meridian_proto::{ColumnId, Lsn, SchemaVersion, TransactionId, Ts};
use tracing::warn;

use super::Inner;
use super::chunk::{ChunkState, ShardChunk};
use super::live_segment::LiveSegment;
use super::merge::RestampedRows;
use super::recovery::CoveredRecords;
use super::rewrite::{CompressionChange, RowEdit, SegmentRewrite};
use crate::disk::Disk;
use crate::error::EngineError;
use crate::pace::breathe;
use crate::record::{LogRecord, RecordBody, RowsBody};
use crate::replica::tombstone_of;
use crate::tombstone::{CandidateRows, RowOrigin, RowTombstone};
use crate::tombstone_list::TombstoneFilter;

/// The commit timestamps of rows, by the rows' hashes.
type Commits = BTreeMap<u128, Vec<Ts>>;

/// A stored row without its commit timestamp.
struct ErasedRow {
    segment: usize,
    row_group: usize,
    row: u32,
    hash: u128,
}

/// The rows in the log that tombstones name although their statements did not see them.
struct UnseenRows {
    suspects: Vec<Rc<RowTombstone>>,
    time: Option<ColumnId>,
    schemas: BTreeMap<SchemaVersion, Arc<TableSchema>>,
    commits: Commits,
}

impl<D: Disk> Inner<D> {
    /// Restores the timestamps that the chunk's tombstones need. Runs before the shard serves or releases its log.
    pub async fn restamp(&self, chunk: &Rc<ShardChunk<D>>, covered: &CoveredRecords) -> Result<(), EngineError> {
        let _rewriting = chunk.rewriting.lock().await;
        let mut unseen = UnseenRows::new(&chunk.state.borrow());
        unseen.read_log(&covered.records).map_err(EngineError::Rows)?;
        let segments = chunk.state.borrow().segments.clone();
        let mut erased = Vec::new();
        for (at, segment) in segments.iter().enumerate() {
            self.match_stored(chunk, (at, segment), &mut unseen, &mut erased).await?;
        }
        let mut by_segment: BTreeMap<usize, RestampedRows> = BTreeMap::new();
        let mut rows = 0_u64;
        for ErasedRow { segment, row_group, row, hash } in erased {
            // The newest commit first: an older version may have been purged.
            if let Some(commit) = unseen.commits.get_mut(&hash).and_then(Vec::pop) {
                by_segment.entry(segment).or_default().entry(row_group).or_default().push((row, commit));
                rows += 1;
            }
        }
        for (at, restamped) in by_segment {
            let rewrite = SegmentRewrite::of_one(chunk, Rc::clone(&segments[at]), RowEdit::Restamp(Rc::new(restamped)));
            self.rewrite(&rewrite, CompressionChange::Keep).await?;
        }
        if rows > 0 {
            let table = chunk.state.borrow().table;
            warn!(chunk = %chunk.id, %table, rows, "restored rows that an older release had hidden; check the table's keys");
        }
        Ok(())
    }

    /// Takes the rows that still have their timestamps out of `unseen`, and lists the equal rows that have none.
    async fn match_stored(
        &self,
        chunk: &ShardChunk<D>,
        (at, segment): (usize, &Rc<LiveSegment<D::File>>),
        unseen: &mut UnseenRows,
        erased: &mut Vec<ErasedRow>,
    ) -> Result<(), EngineError> {
        if unseen.commits.is_empty() || !unseen.overlaps(segment.stored.time) {
            return Ok(());
        }
        let schema = Arc::clone(&chunk.state.borrow().schema);
        let reader = segment.reader(&self.disk, chunk.id_and_directory(), self.options.cluster, &self.opened).await?;
        for row_group in 0..reader.row_groups().len() {
            if !unseen.overlaps(reader.row_group(row_group).time) {
                continue;
            }
            let rows = reader.read(row_group, &schema.columns, &breathe).await?;
            let flaw = |error: ArrowError| EngineError::Rows(error.to_string());
            let mut candidates = CandidateRows::try_new(&rows.batch, &schema, None).map_err(flaw)?;
            for (row, hash) in candidates.hashes().map_err(flaw)?.iter().enumerate() {
                let Some(commits) = unseen.commits.get_mut(hash) else { continue };
                let own = rows.commits.as_ref().map(|commits| commits.get(row));
                match if segment.run.is_some() { segment.commit.get() } else { own } {
                    Some(Ts(0)) => erased.push(ErasedRow { segment: at, row_group, row: row as u32, hash: *hash }),
                    Some(commit) => drop(commits.binary_search(&commit).map(|found| commits.remove(found))),
                    None => {}
                }
            }
        }
        Ok(())
    }
}

impl UnseenRows {
    fn new<D: Disk>(state: &ChunkState<D>) -> Self {
        Self {
            suspects: state.suspect_tombstones().collect(),
            time: state.sort.time,
            schemas: [(state.schema.version, Arc::clone(&state.schema))].into(),
            commits: Commits::new(),
        }
    }

    fn overlaps(&self, time: Option<(i64, i64)>) -> bool {
        self.suspects.iter().any(|tombstone| tombstone.rows.overlaps(time))
    }

    fn read_log(&mut self, records: &BTreeMap<Lsn, LogRecord>) -> Result<(), String> {
        let mut open: BTreeMap<TransactionId, Vec<&RowsBody>> = BTreeMap::new();
        for record in records.values() {
            match &record.body {
                RecordBody::Spec(spec) => drop(self.schemas.insert(spec.schema.version, Arc::new(spec.schema.clone()))),
                RecordBody::Rows(rows) => open.entry(rows.transaction).or_default().push(rows),
                RecordBody::Undo { transaction, from } => {
                    open.entry(*transaction).or_default().retain(|body| body.command < *from);
                }
                _ => {}
            }
            let Some((transaction, commit)) = record.body.outcome() else { continue };
            if let (Some(bodies), Some(commit)) = (open.remove(&transaction), commit) {
                self.note_commit(&bodies, commit)?;
            }
        }
        self.commits.values_mut().for_each(|commits| commits.sort_unstable());
        Ok(())
    }

    /// Notes the rows that a transaction has left, where a tombstone names them that did not see the commit.
    fn note_commit(&mut self, bodies: &[&RowsBody], commit: Ts) -> Result<(), String> {
        let blind: Vec<_> = self.suspects.iter().filter(|tombstone| tombstone.snapshot < commit).cloned().collect();
        let own: Vec<_> = bodies.iter().filter_map(|body| tombstone_of(body)).map(Rc::new).collect();
        for body in bodies.iter().filter(|body| body.added.count > 0 && !blind.is_empty()) {
            let Some(schema) = self.schemas.get(&body.schema_version) else { continue };
            let (batch, _) = body.added.decode(&schema.arrow())?;
            let left = |seen: &[Rc<RowTombstone>], origin: RowOrigin| {
                let tombstones = TombstoneFilter::new(seen.to_vec(), schema, self.time);
                tombstones.left(&batch, origin).map_err(|error| error.to_string())
            };
            let Some(spared) = left(&blind, RowOrigin::Committed(Ts(0)))? else { continue };
            let kept = left(&own, RowOrigin::Intent(body.transaction, body.command, None))?;
            let mut candidates = CandidateRows::try_new(&batch, schema, None).map_err(|error| error.to_string())?;
            for (row, hash) in candidates.hashes().map_err(|error| error.to_string())?.iter().enumerate() {
                if !spared.value(row) && kept.as_ref().is_none_or(|kept| kept.value(row)) {
                    self.commits.entry(*hash).or_default().push(commit);
                }
            }
        }
        Ok(())
    }
}
