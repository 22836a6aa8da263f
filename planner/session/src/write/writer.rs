//! The state of a write to one table, which lasts over its batches or over consecutive INSERTs.

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_cluster::Transaction;
use meridian_cluster::chunk_limit::SparseRowBuffer;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::CopyFrom;
use meridian_planner_write::plan::WritePlan;
use meridian_planner_write::properties::RowSource;
use meridian_proto::catalog::Table;
use tokio_util::sync::CancellationToken;

use super::policies::PolicyChecks;
use super::referenced_keys::ReferencedKeys;
use super::rows::RowMaker;
use super::unique::{KeyHashSet, UniqueKey};
use super::upsert::{CompiledUpsert, PointMerge};
use crate::statement_snapshot::StatementSnapshot;

/// Destination of a statement's rows, with its progress.
pub(crate) struct TableWriter {
    pub table: Arc<Table>,
    pub plan: WritePlan,
    pub snapshot: StatementSnapshot,
    pub catalog: StatementCatalog,
    pub cancel: CancellationToken,
    /// Rows that were inserted or updated.
    pub rows: u64,
    /// All written rows; `None` without RETURNING and CHECK OPTION.
    pub returned: Option<Vec<RecordBatch>>,
    /// Whether each returned row is followed by the flag from which RETURNING computes `xmax`.
    pub returns_xmax: bool,
    /// Positions among the written rows of the last guarded batch of those that DO UPDATE has changed.
    pub updated: Vec<usize>,
    /// Checked rows that are not sent yet. The last rows of a transaction may be written and committed in one phase.
    pub held: Vec<RecordBatch>,
    /// The first batch of a statement that is its whole transaction. If no other follows, its write checks its keys.
    pub unchecked: Option<RecordBatch>,
    /// Unchecked rows that wait until the number of their chunks is known.
    pub sparse: SparseRowBuffer,
    /// Transaction of this statement; `None` inside an open transaction, and before the first rows are sent.
    pub own: Option<Transaction>,
    /// For each row of the last guarded batch, whether it was inserted or has updated a row.
    pub is_written: Vec<bool>,
    /// The table's keys, from the first rows on.
    pub key_tracker: Option<KeyTracker>,
    pub upsert: Option<CompiledUpsert>,
    pub policies: PolicyChecks,
    /// `None` unless the rows are points, which are merged into known ones.
    pub merging: Option<PointMerge>,
    /// Referenced keys that exist; `None` for a table without foreign keys.
    pub referenced: Option<ReferencedKeys>,
}

/// The keys of a table, and the values that the current statement has written.
pub(crate) struct KeyTracker {
    pub keys: Vec<UniqueKey>,
    /// The written values of each key.
    pub seen: Vec<KeyHashSet>,
}

/// State of a COPY FROM STDIN between its batches.
pub(crate) struct CopyState {
    pub writer: TableWriter,
    pub maker: RowMaker,
    pub statement: Box<CopyFrom>,
    /// The kind of COPY, as far as its caller has told.
    pub source: RowSource,
}
