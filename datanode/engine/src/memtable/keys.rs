//! Finds the rows in memory that have sought keys. Batches are hashed only up to the last one with a sought time, so
//! rows in order and stragglers from before the last flush need no hash table.

use std::cell::RefCell;

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use meridian_proto::TransactionId;
use meridian_proto::schema::TableSchema;

use super::findings::{BatchFacts, MemtableRead};
use super::look_up::MemoryMatches;
use super::{CommittedRows, IntentRows, MemtableContents};
use crate::keys::SoughtKeys;
use crate::tombstone::RowOrigin;
use crate::visibility::{IntentOutcome, ReaderView};

impl MemtableContents {
    /// A bound of the time column at this position, write intents included.
    pub(crate) fn time_max(&self, position: usize) -> i64 {
        let committed = self.committed.iter().map(|rows| (&rows.batch, &rows.findings));
        let uncommitted = self.intents.values().flatten().map(|rows| (&rows.batch, &rows.findings));
        let filled = committed.chain(uncommitted).filter(|(batch, _)| batch.num_rows() > 0);
        let ranges = filled.map(|(batch, findings)| findings.borrow_mut().range(batch, position));
        ranges.map(|range| range.map_or(i64::MAX, |(_, max)| max)).fold(i64::MIN, i64::max)
    }

    /// Hashes the rows that a search needs, and stops after about `rows_max`. Returns the number of hashed rows.
    pub(crate) fn index_keys(
        &self,
        keys: &SoughtKeys,
        schema: &TableSchema,
        view: &ReaderView,
        rows_max: usize,
    ) -> Result<usize, ArrowError> {
        let is_in_time = |batch: &RecordBatch, findings: &RefCell<BatchFacts>| {
            keys.may_lie_in(keys.time_position().and_then(|time| findings.borrow_mut().range(batch, time)))
        };
        let is_needed = |rows: &CommittedRows| is_in_time(&rows.batch, &rows.findings);
        let mut added = self.look_ups.index_keys((None, &self.committed), (keys, schema), is_needed, rows_max)?;
        for (transaction, intent) in &self.intents {
            let is_needed = |rows: &IntentRows| {
                !view.is_own_later(*transaction, rows.command) && is_in_time(&rows.batch, &rows.findings)
            };
            let left = rows_max.saturating_sub(added);
            added += self.look_ups.index_keys((Some(*transaction), intent), (keys, schema), is_needed, left)?;
        }
        Ok(added)
    }

    /// Adds the visible rows with these keys. `outcome` gives the known outcome of a write intent.
    pub(crate) fn find_keys(
        &self,
        keys: &SoughtKeys,
        reading: &MemtableRead<'_>,
        outcome: impl Fn(TransactionId) -> IntentOutcome,
        matches: &mut MemoryMatches,
    ) -> Result<(), ArrowError> {
        let view = reading.view;
        self.index_keys(keys, reading.schema, view, usize::MAX)?;
        let origin = |rows: &CommittedRows, row| {
            Some(rows.commits.get(row)).filter(|commit| view.sees(*commit)).map(RowOrigin::Committed)
        };
        self.look_ups.find_keys((None, &self.committed), (keys, reading), origin, matches)?;
        for (transaction, intent) in &self.intents {
            let outcome = outcome(*transaction);
            let commit = match outcome {
                IntentOutcome::Committed(commit) => Some(commit),
                IntentOutcome::Undecided => view.resolved.get(transaction).copied(),
                IntentOutcome::Aborted => continue,
            };
            let origin = |rows: &IntentRows, _| {
                let is_seen = view.sees_intent(*transaction, rows.command, outcome);
                is_seen.then_some(RowOrigin::Intent(*transaction, rows.command, commit))
            };
            self.look_ups.find_keys((Some(*transaction), intent), (keys, reading), origin, matches)?;
        }
        Ok(())
    }
}
