//! Rows of a chunk's segments that tombstones hit. The first reader that uses a row group after a tombstone finds these
//! rows, and the segment keeps them. A look-up of a few rows tests only those.

use std::sync::Arc;

use arrow::array::BooleanArray;
use meridian_proto::schema::TableSchema;
use meridian_proto::{ColumnId, CommandId, Lsn};

use super::hits::Hit;
use super::live_segment::LiveSegment;
use crate::deletion::{Candidates, Deletion, Origin};
use crate::deletion_list::{DeletionList, RowsHit, Span};
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};
use crate::pace::breathe;
use crate::segment::{RowGroupRows, SegmentReader};
use crate::visibility::View;

/// Rows whose tombstones are searched without a pause: some 200 us.
const STEP_ROWS: usize = 2048;

/// The tombstones of a chunk when a reader asked for them.
#[derive(Clone)]
pub struct ChunkDeletions {
    pub list: DeletionList,
    /// LSN of the last tombstone at that time.
    pub upto: Lsn,
    /// The columns that their hashes cover. A hash under another schema may miss its row.
    pub schema: Arc<TableSchema>,
    /// The column that their time ranges refer to.
    pub time: Option<ColumnId>,
}

impl<F: DiskFile> LiveSegment<F> {
    /// Finds the rows that are hit by tombstones since the last call.
    pub async fn find_hits(&self, reader: &SegmentReader<F>, deletions: &ChunkDeletions) -> Result<(), EngineError> {
        if self.may_be_hit(Span { after: self.hits.upto(), upto: deletions.upto }, self.stored.time, deletions) {
            for row_group in 0..reader.row_groups().len() {
                self.find_hits_in(reader, row_group, deletions).await?;
            }
        }
        self.hits.finish(deletions.upto);
        Ok(())
    }

    /// Like [`Self::find_hits`], for one row group. Returns the number of rows that were read.
    pub async fn find_hits_in(
        &self,
        reader: &SegmentReader<F>,
        row_group: usize,
        deletions: &ChunkDeletions,
    ) -> Result<usize, EngineError> {
        let Some(span) = self.unmatched(reader, row_group, deletions) else { return Ok(0) };
        let rows = reader.read(row_group, &deletions.schema.columns, &breathe).await?;
        let (count, time) = (rows.batch.num_rows(), reader.row_group(row_group).time);
        let origin = |row: usize| self.origin(&rows, row);
        let mut candidates = Candidates::try_new(&rows.batch, &deletions.schema, deletions.time).map_err(flaw)?;
        let (matching, mut hits) = (deletions.list.matching(span, count), RowsHit::new());
        for (lsn, deletion) in matching.singly.into_iter().filter(|(_, deletion)| self.may_hit(deletion, time)) {
            let rows = candidates.hits(&deletion, origin).map_err(flaw)?;
            hits.insert(lsn, (deletion, rows));
            breathe().await;
        }
        for start in (0..count).step_by(STEP_ROWS).filter(|_| matching.is_by_row) {
            let step = (&mut candidates, start..count.min(start + STEP_ROWS));
            deletions.list.hits_by_row(span, step, origin, &mut hits).map_err(flaw)?;
            breathe().await;
        }
        let hits = hits.iter().filter_map(|(lsn, (deletion, rows))| Hit::new(*lsn, deletion, row_group, rows));
        self.hits.add(row_group, span.upto, hits);
        Ok(count)
    }

    /// The tombstones that were not matched with a row group yet; `None` if none of them can hit it.
    pub fn unmatched(&self, reader: &SegmentReader<F>, row_group: usize, deletions: &ChunkDeletions) -> Option<Span> {
        let span = Span { after: self.hits.upto_in(row_group), upto: deletions.upto };
        if span.after >= span.upto {
            return None;
        }
        if self.may_be_hit(span, reader.row_group(row_group).time, deletions) {
            return Some(span);
        }
        self.hits.add(row_group, span.upto, []);
        None
    }

    /// Which of a few whole rows no tombstone of the span hides from the reader.
    pub fn left_of(
        &self,
        rows: &RowGroupRows,
        (deletions, span): (&ChunkDeletions, Span),
        view: &View,
    ) -> Result<BooleanArray, EngineError> {
        let mut candidates = Candidates::try_new(&rows.batch, &deletions.schema, deletions.time).map_err(flaw)?;
        let is_left = |row: usize| {
            let row = candidates.row(row, self.origin(rows, row)).map_err(flaw)?;
            Ok(Some(!deletions.list.hitting(&row, span).iter().any(|deletion| deletion.is_seen(view))))
        };
        (0..rows.batch.num_rows()).map(is_left).collect()
    }

    pub fn origin(&self, rows: &RowGroupRows, row: usize) -> Origin {
        match (self.run, &rows.commits) {
            (Some((transaction, first)), commands) => {
                let command = commands.as_ref().map_or(first, |commands| CommandId(commands.get(row).0 as u32));
                Origin::Stage(transaction, command, self.commit.get())
            }
            (None, Some(commits)) => Origin::Committed(commits.get(row)),
            (None, None) => Origin::Committed(0.into()),
        }
    }

    fn may_be_hit(&self, span: Span, time: Option<(i64, i64)>, deletions: &ChunkDeletions) -> bool {
        deletions.list.has_any(span, |deletion| self.may_hit(deletion, time))
    }

    /// Whether the statement of the tombstone may have seen a row of the segment with one of these times.
    fn may_hit(&self, deletion: &Deletion, time: Option<(i64, i64)>) -> bool {
        deletion.rows.overlaps(time)
            && (self.run.is_some() || self.stored.commits.is_none_or(|(min, _)| min <= deletion.snapshot.0))
    }
}
