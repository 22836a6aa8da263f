//! Rows of a chunk's segments that deletions hit. The first reader that uses a segment after a deletion finds these
//! rows, and the segment keeps them.

use std::rc::Rc;
use std::sync::Arc;

use meridian_proto::schema::TableSchema;
use meridian_proto::{ColumnId, Lsn};

use super::hits::Hit;
use super::live_segment::LiveSegment;
use crate::deletion::{Candidates, Deletion, Origin};
use crate::disk::DiskFile;
use crate::error::EngineError;
use crate::pace::breathe_reading;
use crate::segment::SegmentReader;

/// The deletions of a chunk when a reader asked for them.
#[derive(Clone)]
pub struct ChunkDeletions {
    /// Deletions by the LSN of their records.
    pub all: Rc<[(Lsn, Rc<Deletion>)]>,
    /// The columns that their hashes cover. A hash under another schema may miss its row.
    pub schema: Arc<TableSchema>,
    /// The column that their time ranges refer to.
    pub time: Option<ColumnId>,
}

impl<F: DiskFile> LiveSegment<F> {
    /// Finds the rows that are hit by deletions since the last call.
    pub async fn find_hits(&self, reader: &SegmentReader<F>, deletions: &ChunkDeletions) -> Result<(), EngineError> {
        let Some((newest, _)) = deletions.all.last() else { return Ok(()) };
        let known = self.hits.upto();
        if *newest <= known {
            return Ok(());
        }
        let is_new = |(lsn, deletion): &&(Lsn, Rc<Deletion>)| {
            *lsn > known && deletion.rows.overlaps(self.stored.time) && self.may_have_been_seen(deletion)
        };
        let fresh: Vec<_> = deletions.all.iter().filter(is_new).collect();
        let mut found = Vec::new();
        for row_group in 0..reader.row_groups().len() {
            let time = reader.row_group(row_group).time;
            let fresh: Vec<_> = fresh.iter().copied().filter(|(_, deletion)| deletion.rows.overlaps(time)).collect();
            if !fresh.is_empty() {
                found.extend(self.hits_in(reader, row_group, &deletions.schema, deletions.time, &fresh).await?);
            }
        }
        self.hits.add(*newest, found);
        Ok(())
    }

    async fn hits_in(
        &self,
        reader: &SegmentReader<F>,
        row_group: usize,
        schema: &TableSchema,
        time: Option<ColumnId>,
        deletions: &[&(Lsn, Rc<Deletion>)],
    ) -> Result<Vec<Hit>, EngineError> {
        let rows = reader.read(row_group, &schema.columns, &breathe_reading).await?;
        let origin = |row: usize| match (self.run, &rows.commits) {
            (Some((transaction, command)), _) => Origin::Stage(transaction, command, self.commit.get()),
            (None, Some(commits)) => Origin::Committed(commits.get(row)),
            (None, None) => Origin::Committed(0.into()),
        };
        let flaw = |error: arrow::error::ArrowError| EngineError::Rows(error.to_string());
        let mut candidates = Candidates::try_new(&rows.batch, schema, time).map_err(flaw)?;
        let mut hits = Vec::new();
        for (lsn, deletion) in deletions {
            let rows = candidates.hits(deletion, origin).map_err(flaw)?;
            hits.extend(Hit::new(*lsn, deletion, row_group, &rows));
            breathe_reading().await;
        }
        Ok(hits)
    }

    /// Whether the statement of the deletion may have seen a row of the segment.
    fn may_have_been_seen(&self, deletion: &Deletion) -> bool {
        self.run.is_some() || self.stored.commits.is_none_or(|(min, _)| min <= deletion.snapshot.0)
    }
}
