//! Rows in memory with their commit timestamps, for the difference between two snapshots (R53).

use arrow::array::RecordBatch;
use arrow::buffer::BooleanBuffer;
use arrow::error::ArrowError;
use meridian_proto::{TransactionId, Ts};

use super::findings::MemtableRead;
use super::{BatchCommits, MemtableContents};
use crate::tombstone::RowOrigin;
use crate::visibility::IntentOutcome;

/// A batch with all columns. Some commits may lie above the reader's snapshot.
pub struct VersionedRows {
    pub batch: RecordBatch,
    pub commits: BatchCommits,
    /// The rows that no tombstone hides from the reader; `None` for all.
    pub undeleted: Option<BooleanBuffer>,
}

impl MemtableContents {
    /// The batches with a visible commit above `floor`.
    pub fn committed_above(
        &self,
        floor: Option<Ts>,
        reading: &MemtableRead<'_>,
        outcome: impl Fn(TransactionId) -> IntentOutcome,
    ) -> Result<Vec<VersionedRows>, ArrowError> {
        let is_wanted = |commit: Ts| Some(commit) > floor && reading.view.sees(commit);
        let mut found = Vec::new();
        for rows in self.committed.iter().filter(|rows| rows.each_commit().map(Ts).any(is_wanted)) {
            let origin = |row| RowOrigin::Committed(rows.commits.get(row));
            let undeleted = rows.findings.borrow_mut().left(&rows.batch, reading, origin)?;
            found.push(VersionedRows { batch: rows.batch.clone(), commits: rows.commits.clone(), undeleted });
        }
        for (transaction, intents) in &self.intents {
            let commit = match outcome(*transaction) {
                IntentOutcome::Committed(commit) => Some(commit),
                IntentOutcome::Undecided => reading.view.resolved.get(transaction).copied(),
                IntentOutcome::Aborted => None,
            };
            let Some(commit) = commit.filter(|commit| is_wanted(*commit)) else { continue };
            for rows in intents {
                let origin = RowOrigin::Intent(*transaction, rows.command, Some(commit));
                let undeleted = rows.findings.borrow_mut().left(&rows.batch, reading, |_| origin)?;
                found.push(VersionedRows { batch: rows.batch.clone(), commits: BatchCommits::All(commit), undeleted });
            }
        }
        Ok(found)
    }
}
