//! Rows of a chunk's segments that deletions hit. The first reader that uses a segment after a deletion finds these
//! rows, and the segment keeps them.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

use meridian_proto::schema::TableSchema;
use meridian_proto::{ColumnId, TransactionId};

use super::chunk::LiveSegment;
use crate::deletion::{Candidates, Deletion, Origin};
use crate::disk::DiskFile;
use crate::error::EngineError;
use crate::pace::breathe_reading;
use crate::segment::SegmentReader;
use crate::visibility::View;

/// The deletions of a chunk when a reader asked for them.
#[derive(Clone, Default)]
pub struct ChunkDeletions {
    /// Deletions in order of arrival, with numbers that the chunk never reuses within a process.
    pub all: Rc<[(u64, Rc<Deletion>)]>,
    /// The column that their time ranges refer to.
    pub time: Option<ColumnId>,
}

/// Rows of a segment that deletions hit.
#[derive(Default)]
pub struct Hits(RefCell<Found>);

#[derive(Default)]
struct Found {
    /// Number of the last deletion that was examined.
    upto: u64,
    by_row_group: BTreeMap<usize, Vec<(u32, Rc<Deletion>)>>,
}

impl Hits {
    /// Rows that a rewrite leaves out, sorted, by row group: the rows of purged deletions, and rows that the
    /// transaction of a run both wrote and deleted, which no other reader ever sees.
    pub fn to_leave_out(&self, own: Option<TransactionId>, purged: &[Rc<Deletion>]) -> BTreeMap<usize, Vec<u32>> {
        let purged: HashSet<*const Deletion> = purged.iter().map(Rc::as_ptr).collect();
        let goes =
            |deletion: &Rc<Deletion>| Some(deletion.transaction) == own || purged.contains(&Rc::as_ptr(deletion));
        let found = self.0.borrow();
        let rows = |hits: &Vec<(u32, Rc<Deletion>)>| {
            let mut rows: Vec<u32> = hits.iter().filter(|(_, deletion)| goes(deletion)).map(|(row, _)| *row).collect();
            rows.sort_unstable();
            rows.dedup();
            rows
        };
        let found = found.by_row_group.iter().map(|(row_group, hits)| (*row_group, rows(hits)));
        found.filter(|(_, rows)| !rows.is_empty()).collect()
    }

    /// Rows that these deletions hit, by row group.
    pub fn of(&self, deletions: &[Rc<Deletion>]) -> BTreeMap<usize, Vec<u32>> {
        self.to_leave_out(None, deletions)
    }

    /// Deleted rows of a row group that a reader must not see, sorted; `None`: no such row.
    pub fn hidden(&self, row_group: usize, view: &View) -> Option<Rc<[u32]>> {
        let found = self.0.borrow();
        let hits = found.by_row_group.get(&row_group)?;
        let mut rows: Vec<u32> =
            hits.iter().filter(|(_, deletion)| deletion.is_seen(view)).map(|(row, _)| *row).collect();
        rows.sort_unstable();
        rows.dedup();
        (!rows.is_empty()).then(|| rows.into())
    }
}

impl<F: DiskFile> LiveSegment<F> {
    /// Finds the rows that are hit by deletions since the last call.
    pub async fn find_hits(
        &self,
        reader: &SegmentReader<F>,
        schema: &TableSchema,
        deletions: &ChunkDeletions,
    ) -> Result<(), EngineError> {
        let Some((newest, _)) = deletions.all.last() else { return Ok(()) };
        let known = self.hits.0.borrow().upto;
        if *newest <= known {
            return Ok(());
        }
        let is_new = |(number, deletion): &&(u64, Rc<Deletion>)| {
            *number > known && deletion.rows.overlaps(self.stored.time) && self.may_have_been_seen(deletion)
        };
        let fresh: Vec<Rc<Deletion>> = deletions.all.iter().filter(is_new).map(|(_, of)| Rc::clone(of)).collect();
        let mut found = BTreeMap::new();
        for row_group in 0..reader.row_groups().len() {
            let time = reader.row_group(row_group).time;
            let fresh: Vec<_> = fresh.iter().filter(|deletion| deletion.rows.overlaps(time)).collect();
            if !fresh.is_empty() {
                let hits = self.hits_in(reader, row_group, schema, deletions.time, &fresh).await?;
                if !hits.is_empty() {
                    found.insert(row_group, hits);
                }
            }
        }
        let mut hits = self.hits.0.borrow_mut();
        // Another reader may have added these rows meanwhile.
        if hits.upto == known {
            hits.upto = *newest;
            for (row_group, rows) in found {
                hits.by_row_group.entry(row_group).or_default().extend(rows);
            }
        }
        Ok(())
    }

    async fn hits_in(
        &self,
        reader: &SegmentReader<F>,
        row_group: usize,
        schema: &TableSchema,
        time: Option<ColumnId>,
        deletions: &[&Rc<Deletion>],
    ) -> Result<Vec<(u32, Rc<Deletion>)>, EngineError> {
        let rows = reader.read(row_group, &schema.columns, &breathe_reading).await?;
        let origin = |row: usize| match (self.run, &rows.commits) {
            (Some((transaction, command)), _) => Origin::Stage(transaction, command, self.commit.get()),
            (None, Some(commits)) => Origin::Committed(commits.get(row)),
            (None, None) => Origin::Committed(0.into()),
        };
        let flaw = |error: arrow::error::ArrowError| EngineError::Rows(error.to_string());
        let mut candidates = Candidates::try_new(&rows.batch, schema, time).map_err(flaw)?;
        let mut hits = Vec::new();
        for deletion in deletions {
            let rows = candidates.hits(deletion, origin).map_err(flaw)?;
            hits.extend(rows.into_iter().map(|row| (row, Rc::clone(deletion))));
            breathe_reading().await;
        }
        Ok(hits)
    }

    /// Whether the statement of the deletion may have seen a row of the segment.
    fn may_have_been_seen(&self, deletion: &Deletion) -> bool {
        self.run.is_some() || self.stored.commits.is_none_or(|(min, _)| min <= deletion.snapshot.0)
    }
}
