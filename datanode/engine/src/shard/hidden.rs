//! Rows of a chunk's segments that tombstones hit. The first reader that uses a row group after a tombstone finds these
//! rows, and the segment keeps them. A look-up of a few rows tests only those.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::BooleanArray;
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::schema::TableSchema;
use meridian_proto::{ColumnId, CommandId, Lsn, TransactionId, Ts};

use super::hits::TombstoneHit;
use super::live_segment::LiveSegment;
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};
use crate::pace::breathe;
use crate::replica::planted::{EngineBug, is_planted};
use crate::segment::{RowGroupRows, SegmentReader};
use crate::tombstone::{CandidateRow, CandidateRows, RowOrigin, RowTombstone};
use crate::tombstone_list::{ListedTombstone, LsnSpan, MatchStrategy, RowsHit, TombstoneList};
use crate::visibility::ReaderView;

/// Rows whose tombstones are searched without a pause: some 200 us.
const STEP_ROWS: usize = 2048;
/// Most tombstones whose time ranges choose the rows that are read. Each row's time is compared with all of them.
const TIME_RANGES_MAX: usize = 16;
/// Rows are chosen only if at most one in so many is left, since scattered rows take longer to decode.
const SELECTED_SHARE_INVERSE: usize = 4;

/// The tombstones of a chunk when a reader asked for them.
#[derive(Clone)]
pub struct ChunkTombstones {
    pub list: TombstoneList,
    /// LSN of the last tombstone at that time.
    pub upto: Lsn,
    /// The reader's own tombstones that were not acknowledged at that time (R86). No segment keeps their hits.
    pub early: Vec<ListedTombstone>,
    /// The commits that the reader knows, if it has early tombstones. Only those are read before the outcomes that
    /// they have seen are applied (R19).
    pub resolved: BTreeMap<TransactionId, Ts>,
    /// The columns that their hashes cover. A hash under another schema may miss its row.
    pub schema: Arc<TableSchema>,
    /// The column that their time ranges refer to.
    pub time: Option<ColumnId>,
}

impl ChunkTombstones {
    pub fn is_empty(&self) -> bool {
        self.upto == Lsn(0) && self.early.is_empty()
    }

    pub fn is_deleted_early(&self, row: &CandidateRow) -> bool {
        self.early.iter().any(|(_, tombstone)| tombstone.hits(row))
    }

    /// The schema with the time column alone, which is all that a tombstone without hashes needs.
    fn time_schema(&self) -> Option<TableSchema> {
        let position = self.schema.position_of(self.time?)?;
        Some(TableSchema { version: self.schema.version, columns: vec![self.schema.columns[position].clone()] })
    }
}

impl<F: DiskFile> LiveSegment<F> {
    /// Finds the rows that are hit by tombstones since the last call.
    pub async fn find_hits(&self, reader: &SegmentReader<F>, tombstones: &ChunkTombstones) -> Result<(), EngineError> {
        if self.may_be_hit(LsnSpan { after: self.hits.upto(), upto: tombstones.upto }, self.stored.time, tombstones) {
            for row_group in 0..reader.row_groups().len() {
                self.find_hits_in(reader, row_group, tombstones).await?;
            }
        }
        self.hits.finish(tombstones.upto);
        Ok(())
    }

    /// Like [`Self::find_hits`], for one row group. Returns the number of rows that were read.
    pub async fn find_hits_in(
        &self,
        reader: &SegmentReader<F>,
        row_group: usize,
        tombstones: &ChunkTombstones,
    ) -> Result<usize, EngineError> {
        let Some(span) = self.unmatched(reader, row_group, tombstones) else { return Ok(0) };
        let group = reader.row_group(row_group);
        let mut matching = tombstones.list.matching(span, group.rows);
        matching.singly.retain(|(_, tombstone)| self.may_hit(tombstone, group.time));

        let (hits, count) = self.match_rows(reader, row_group, tombstones, matching, span).await?;
        let hits =
            hits.iter().filter_map(|(lsn, (tombstone, rows))| TombstoneHit::new(*lsn, tombstone, row_group, rows));
        self.hits.add(row_group, span.upto, hits);
        Ok(count)
    }

    /// The sorted rows of a row group that the reader's early tombstones hit; `None` without any.
    pub async fn find_early_hits(
        &self,
        reader: &SegmentReader<F>,
        row_group: usize,
        tombstones: &ChunkTombstones,
    ) -> Result<Option<Rc<[u32]>>, EngineError> {
        let time = reader.row_group(row_group).time;
        let singly: Vec<ListedTombstone> =
            tombstones.early.iter().filter(|(_, tombstone)| self.may_hit(tombstone, time)).cloned().collect();
        if singly.is_empty() || is_planted(EngineBug::EarlyTombstonesMissed) {
            return Ok(None);
        }

        let matching = MatchStrategy { singly, is_by_row: false };
        let (hits, _) = self.match_rows(reader, row_group, tombstones, matching, LsnSpan::ALL).await?;
        let mut rows: Vec<u32> = hits.into_values().flat_map(|(_, rows)| rows).collect();
        rows.sort_unstable();
        rows.dedup();
        Ok(if rows.is_empty() { None } else { Some(rows.into()) })
    }

    /// Returns the hits of some tombstones in a row group, and the number of rows that were read.
    async fn match_rows(
        &self,
        reader: &SegmentReader<F>,
        row_group: usize,
        tombstones: &ChunkTombstones,
        matching: MatchStrategy,
        span: LsnSpan,
    ) -> Result<(RowsHit, usize), EngineError> {
        let has_only_ranges = matching.singly.iter().all(|(_, tombstone)| tombstone.rows.hashes.is_none());
        let schema = if has_only_ranges && !matching.is_by_row { tombstones.time_schema() } else { None };
        let schema = schema.as_ref().unwrap_or(&tombstones.schema);

        let columns = &schema.columns;
        let selected = if matching.is_by_row {
            None
        } else {
            select_by_time(reader, row_group, &matching.singly, tombstones).await?
        };
        let rows = match &selected {
            Some(selected) if selected.is_empty() => return Ok((RowsHit::new(), 0)),
            Some(selected) => reader.read_ranges(row_group, columns, &ranges_of(selected), &breathe).await?,
            None => reader.read(row_group, columns, &breathe).await?,
        };

        let count = rows.batch.num_rows();
        let origin = |row: usize| self.origin_for(tombstones, &rows, row);
        let mut candidates = CandidateRows::try_new(&rows.batch, schema, tombstones.time).map_err(flaw)?;
        let mut hits = RowsHit::new();
        for (lsn, tombstone) in matching.singly {
            let mut rows = candidates.hits(&tombstone, origin).map_err(flaw)?;
            if let Some(selected) = &selected {
                rows.iter_mut().for_each(|row| *row = selected[*row as usize]);
            }
            hits.insert(lsn, (tombstone, rows));
            breathe().await;
        }
        for start in (0..count).step_by(STEP_ROWS).filter(|_| matching.is_by_row) {
            let step = (&mut candidates, start..count.min(start + STEP_ROWS));
            tombstones.list.hits_by_row(span, step, origin, &mut hits).map_err(flaw)?;
            breathe().await;
        }
        Ok((hits, count))
    }

    /// The tombstones that were not matched with a row group yet; `None` if none of them can hit it.
    pub fn unmatched(
        &self,
        reader: &SegmentReader<F>,
        row_group: usize,
        tombstones: &ChunkTombstones,
    ) -> Option<LsnSpan> {
        let span = LsnSpan { after: self.hits.upto_in(row_group), upto: tombstones.upto };
        if span.after >= span.upto {
            return None;
        }
        if self.may_be_hit(span, reader.row_group(row_group).time, tombstones) {
            return Some(span);
        }
        self.hits.add(row_group, span.upto, []);
        None
    }

    /// Whether an early tombstone of the reader may hit a row group.
    pub fn may_be_hit_early(&self, reader: &SegmentReader<F>, row_group: usize, tombstones: &ChunkTombstones) -> bool {
        tombstones.early.iter().any(|(_, tombstone)| self.may_hit(tombstone, reader.row_group(row_group).time))
    }

    /// Which of a few whole rows neither a tombstone of the span nor an early one hides from the reader.
    pub fn left_of(
        &self,
        rows: &RowGroupRows,
        (tombstones, span): (&ChunkTombstones, LsnSpan),
        view: &ReaderView,
    ) -> Result<BooleanArray, EngineError> {
        let mut candidates = CandidateRows::try_new(&rows.batch, &tombstones.schema, tombstones.time).map_err(flaw)?;
        let is_left = |row: usize| {
            let row = candidates.row(row, self.origin_for(tombstones, rows, row)).map_err(flaw)?;
            let is_deleted = tombstones.list.hitting(&row, span).iter().any(|tombstone| tombstone.is_seen(view));
            Ok(Some(!is_deleted && !tombstones.is_deleted_early(&row)))
        };
        (0..rows.batch.num_rows()).map(is_left).collect()
    }

    /// Whether this is an object of the tier whose rows are all deleted for the reader. Such an object is not opened,
    /// so that TRUNCATE gets past one that is lost.
    pub fn is_object_emptied(&self, tombstones: &ChunkTombstones, view: &ReaderView) -> bool {
        let all = LsnSpan { after: Lsn(0), upto: tombstones.upto };
        self.stored.is_object()
            && tombstones.list.has_any(all, |tombstone| self.is_object_emptied_by(tombstone) && tombstone.is_seen(view))
    }

    /// Whether this is an object of the tier, and the manifest alone shows that the tombstone hits all its rows.
    pub fn is_object_emptied_by(&self, tombstone: &RowTombstone) -> bool {
        let names_all = tombstone.rows.hashes.is_none() && tombstone.rows.time.is_none();
        let saw_all = self.run.is_none() && self.stored.commits.is_some_and(|(_, max)| max <= tombstone.snapshot.0);
        self.stored.is_object() && names_all && saw_all
    }

    /// Like [`Self::origin`], with the commit of a run that only the reader knows so far.
    pub fn origin_for(&self, tombstones: &ChunkTombstones, rows: &RowGroupRows, row: usize) -> RowOrigin {
        match self.origin(rows, row) {
            RowOrigin::Intent(writer, command, None) => {
                RowOrigin::Intent(writer, command, tombstones.resolved.get(&writer).copied())
            }
            origin => origin,
        }
    }

    pub fn origin(&self, rows: &RowGroupRows, row: usize) -> RowOrigin {
        match (self.run, &rows.commits) {
            (Some((transaction, first)), commands) => {
                let command = commands.as_ref().map_or(first, |commands| CommandId(commands.get(row).0 as u32));
                RowOrigin::Intent(transaction, command, self.commit.get())
            }
            (None, Some(commits)) => RowOrigin::Committed(commits.get(row)),
            (None, None) => RowOrigin::Committed(0.into()),
        }
    }

    fn may_be_hit(&self, span: LsnSpan, time: Option<(i64, i64)>, tombstones: &ChunkTombstones) -> bool {
        tombstones.list.has_any(span, |tombstone| self.may_hit(tombstone, time))
    }

    /// Whether the statement of the tombstone may have seen a row of the segment with one of these times.
    fn may_hit(&self, tombstone: &RowTombstone, time: Option<(i64, i64)>) -> bool {
        tombstone.rows.overlaps(time)
            && (self.run.is_some() || self.stored.commits.is_none_or(|(min, _)| min <= tombstone.snapshot.0))
    }
}

/// The rows of a row group that lie in the time range of any of some tombstones. `None` if it is as cheap to read all.
async fn select_by_time<F: DiskFile>(
    reader: &SegmentReader<F>,
    row_group: usize,
    listed: &[ListedTombstone],
    tombstones: &ChunkTombstones,
) -> Result<Option<Vec<u32>>, EngineError> {
    let position = tombstones.time.and_then(|time| tombstones.schema.position_of(time));
    let spans: Option<Vec<_>> = listed.iter().map(|(_, tombstone)| tombstone.rows.time).collect();
    let (Some(position), Some(spans)) = (position, spans) else { return Ok(None) };
    if spans.len() > TIME_RANGES_MAX {
        return Ok(None);
    }

    let read = reader.read(row_group, &tombstones.schema.columns[position..=position], &breathe).await?;
    let times = numbers_of_times(read.batch.column(0)).map_err(flaw)?;
    let is_within = |time: i64| spans.iter().any(|(min, max)| (*min..=*max).contains(&time));
    let selected: Vec<u32> =
        (0..).zip(&times).filter(|(_, time)| time.is_some_and(is_within)).map(|(row, _)| row).collect();
    Ok(if selected.len() * SELECTED_SHARE_INVERSE <= times.len() { Some(selected) } else { None })
}

/// The runs of ascending rows.
fn ranges_of(rows: &[u32]) -> Vec<Range<usize>> {
    let runs = rows.chunk_by(|row, next| row + 1 == *next);
    runs.map(|run| run[0] as usize..run[0] as usize + run.len()).collect()
}
