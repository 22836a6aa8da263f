//! The state of a write to one table, which lasts over its batches or over consecutive INSERTs.

use std::sync::Arc;

use crate::plan::{KeyCheck, WritePlan};
use crate::properties::RowSource;
use arrow::array::RecordBatch;
use meridian_cluster::Transaction;
use meridian_cluster::chunk_limit::SparseRowBuffer;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;
use tokio_util::sync::CancellationToken;

use super::policies::PolicyChecks;
use super::referenced_keys::ReferencedKeys;
use super::rows::RowMaker;
use super::table_keys::refers_to_itself;
use super::unique::{KeyHashSet, UniqueKey};
use super::upsert::{CompiledUpsert, PointMerge};
use crate::statement_snapshot::StatementSnapshot;

/// Destination of new rows, with their progress. `table_writer.rs` moves them through its stages.
pub struct TableWriter {
    pub table: Arc<Table>,
    pub plan: WritePlan,
    pub snapshot: StatementSnapshot,
    pub catalog: StatementCatalog,
    pub cancel: CancellationToken,
    pub checks: RowChecks,
    /// Number of rows that were inserted or updated.
    pub row_count: u64,
    /// Whether no rows follow the first batch.
    pub has_one_batch: bool,
    /// `None` without RETURNING and CHECK OPTION.
    pub results: Option<WrittenRows>,
    /// Transaction of this statement; `None` inside an open transaction, and before the first rows are checked or sent.
    pub own: Option<Transaction>,
    state: WriterState,
}

/// The rows that a writer has taken, and not yet sent.
enum WriterState {
    /// No row has come yet.
    Fresh,
    /// The first batch. If no other follows, its write checks its keys (R46).
    Unchecked(RecordBatch),
    /// Rows that have passed all checks. The last ones wait for the end, since they may commit in one phase.
    Checked(Vec<RecordBatch>),
    Finished,
}

/// The checks of whole rows, and the knowledge that they keep from batch to batch.
#[derive(Default)]
pub struct RowChecks {
    pub policies: PolicyChecks,
    /// The table's keys, from the first rows on.
    pub key_tracker: Option<KeyTracker>,
    pub upsert: Option<CompiledUpsert>,
    /// `None` unless the rows are points, which are merged into known ones.
    pub merging: Option<PointMerge>,
    /// Referenced keys that exist.
    pub referenced: ReferencedKeys,
}

/// The input of RETURNING and CHECK OPTION.
pub struct WrittenRows {
    pub batches: Vec<RecordBatch>,
    /// Whether each row is followed by the flag from which RETURNING computes `xmax`.
    pub has_update_flags: bool,
}

/// The keys of a table, and the values that the current statement has written.
pub struct KeyTracker {
    pub keys: Vec<UniqueKey>,
    /// The written values of each key.
    pub seen: Vec<KeyHashSet>,
}

/// The writer of a COPY FROM, which lasts over its batches.
pub struct CopyWriter {
    pub writer: TableWriter,
    pub maker: RowMaker,
    /// The kind of COPY, as far as its caller has told.
    pub source: RowSource,
    /// Whole rows that wait until the number of their chunks is known.
    pub sparse: SparseRowBuffer,
}

impl TableWriter {
    pub fn new(
        table: Arc<Table>,
        plan: WritePlan,
        snapshot: StatementSnapshot,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Self {
        Self {
            table,
            plan,
            snapshot,
            catalog: catalog.clone(),
            cancel: cancel.clone(),
            checks: RowChecks::default(),
            row_count: 0,
            has_one_batch: false,
            results: None,
            own: None,
            state: WriterState::Fresh,
        }
    }

    pub fn is_fresh(&self) -> bool {
        matches!(self.state, WriterState::Fresh)
    }

    /// Whether the next check must find the earlier rows on their data nodes.
    pub fn needs_own_rows(&self) -> bool {
        refers_to_itself(&self.table) || self.checks.key_tracker.as_ref().is_some_and(KeyTracker::is_full)
    }

    /// Keeps the first batch without checking its keys.
    pub fn postpone_check(&mut self, rows: RecordBatch) {
        assert_eq!(self.plan.key_check, KeyCheck::InWrite);
        assert!(self.is_fresh() && self.own.is_none(), "R46: a wrong guess would abort earlier work");
        self.state = WriterState::Unchecked(rows);
    }

    /// The batch of [`Self::postpone_check`], which the caller must check.
    pub fn take_unchecked(&mut self) -> Option<RecordBatch> {
        match std::mem::replace(&mut self.state, WriterState::Checked(Vec::new())) {
            WriterState::Unchecked(rows) => Some(rows),
            other => {
                self.state = other;
                None
            }
        }
    }

    pub fn push_checked(&mut self, rows: RecordBatch) {
        let batches = self.checked_mut();
        if rows.num_rows() > 0 {
            batches.push(rows);
        }
    }

    /// The checked rows, which the caller must send.
    pub fn take_checked(&mut self) -> Vec<RecordBatch> {
        std::mem::take(self.checked_mut())
    }

    pub fn checked(&self) -> &[RecordBatch] {
        if let WriterState::Checked(batches) = &self.state { batches } else { &[] }
    }

    /// Notes that all rows are sent, and that no other will come.
    pub fn close(&mut self) {
        assert!(self.checked_mut().is_empty(), "checked rows would be lost");
        self.state = WriterState::Finished;
    }

    fn checked_mut(&mut self) -> &mut Vec<RecordBatch> {
        if self.is_fresh() {
            self.state = WriterState::Checked(Vec::new());
        }
        match &mut self.state {
            WriterState::Checked(batches) => batches,
            WriterState::Unchecked(_) => panic!("the first batch must be checked before later rows"),
            WriterState::Fresh | WriterState::Finished => panic!("the writer has finished"),
        }
    }
}
