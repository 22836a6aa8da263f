//! Checks what a statement writes against the constraints of all affected tables. Keys are locked first, and then
//! looked up in the latest state. So earlier writes of a key are visible, and no other transaction can write it before
//! this one ends (R21).

mod deferral;
mod conversion;
mod tombstones;
mod rights;
mod conflicts;
mod row_locks;
mod successor_searches;
mod key_shares;
mod new_versions;
mod successors;
mod versions;
mod row_triggers;
mod change_sequence;
mod related_locks;
mod foreign;
mod upsert;
mod upsert_locks;
mod keys;
mod points;
mod point_rounds;
mod single;
mod joined_changes;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch};
use meridian_cluster::{LockWait, Transaction};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_base::row_streams::cancellable;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_physical::look_up::rows_like;
use meridian_planner_physical::query_source::QuerySource;
use meridian_planner_physical::source::{ClusterSource, ReadStamp};
use meridian_planner_physical::table::TableReader;
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;
use meridian_proto::{CommandId, TableId, Ts};
use tokio_util::sync::CancellationToken;

use self::rights::OwnerRights;
use super::executor::WriteExecutor;
use super::write_catalog::HostCatalog;
use super::write_context::WriteContext;
use crate::access_node::AccessNode;
use crate::host::WriteHost;
use crate::parts::after_events::{AfterEvent, enqueue};
use crate::parts::deferred::DeferredConstraints;
use crate::parts::pending_rows::PendingRows;
use crate::parts::referenced_keys::ReferencedKeys;
use crate::parts::replaced::ReplacedRows;
use crate::parts::unique::KeyHashSet;
use crate::plan::KeySearch;
use crate::statement_snapshot::{StatementSnapshot, meta_deadline};

pub(crate) use self::change_sequence::ChangeSequence;
pub use self::foreign::has_references;
pub(crate) use self::joined_changes::KeyedExecutions;
pub(crate) use self::keys::AdmittedRows;
pub(crate) use self::new_versions::{LockingPass, NewVersions, RowLocking};
pub(crate) use self::point_rounds::{MergingBatch, TablePoints};
pub(crate) use self::row_locks::lock_mode;
pub(crate) use self::row_triggers::{PassedRows, all_passed};
pub(crate) use self::successor_searches::HashesByChunk;
pub(crate) use self::tombstones::{may_have_duplicates, splits_duplicates};

pub(crate) struct ConstraintChecker {
    node: Arc<dyn AccessNode>,
    /// Catalog of the statement.
    pub catalog: StatementCatalog,
    /// The rights of the running action of a foreign key; `None` outside of one.
    owner: Option<OwnerRights>,
    pub writes: Transaction,
    /// Number with which the next rows are written. Lookups see all rows with lower ones.
    pub command: CommandId,
    pub wait: LockWait,
    /// The wait for a row after which the statement gives up the locks of its earlier attempts; `None` without any.
    kept_locks_wait: Option<Duration>,
    /// The statement's place among the writers of a row; 0 if it is not run again after a conflict.
    pub priority: u64,
    /// Whether a change may be answered before it is stored. A routine could not catch its error then.
    may_write_late: bool,
    pub cancel: CancellationToken,
    pub environment: Arc<StatementEnvironment>,
    /// Snapshot of a REPEATABLE READ transaction.
    transaction_snapshot: Option<Ts>,
    /// The snapshot of a statement that has just begun, which saves the first search for keys a round to the oracle.
    pub recent_snapshot: Option<StatementSnapshot>,
    /// The plan's way to find the keys of new rows. A scan suits any key.
    pub key_search: KeySearch,
    /// Whether a search has found a stored row with a new row's key.
    pub has_conflicts: bool,
    /// Referenced keys that were found, and are locked.
    pub referenced: ReferencedKeys,
    /// Hashes of the rows that an upsert has locked for its UPDATE, which saves that UPDATE a request.
    upserted_rows: BTreeMap<TableId, KeyHashSet>,
    /// Whether the statement has locked the rows of its next change, which saves that change a request.
    pub has_locked_rows: bool,
    /// Whether only the checked rows and the commit follow this check.
    pub precedes_commit: bool,
    /// Deferred foreign keys of the open transaction; `None` without one.
    pub deferral: Option<DeferredConstraints>,
    /// `None` unless the statement has several parts.
    pub replaced: Option<ReplacedRows>,
    /// The events of the checker's writes, which go to the statement's queue.
    events: VecDeque<AfterEvent>,
    /// These two are the statement's, as in [`crate::parts::write_state::WriteState`].
    queues_foreign_keys: bool,
    has_changing_parts: bool,
    /// The rows that enclosing statements are about to replace.
    pending: Vec<PendingRows>,
    /// The rest of the transaction, with the statement's triggers; `None` if none can fire and no function can write.
    host: Option<Box<dyn WriteHost>>,
}

/// A snapshot taken after locks were acquired. Its reader finds all rows, whatever the role may see.
pub(crate) struct LatestSnapshot {
    pub snapshot: StatementSnapshot,
    reader: TableReader,
}

/// The error for a row of the latest state that a REPEATABLE READ transaction cannot see.
fn concurrent_update() -> SqlError {
    SqlError::changed_rows()
}

impl WriteExecutor<'_> {
    /// Creates a checker with the writes of the open transaction, or with `own`. The caller must pass it to
    /// [`Self::return_writes`].
    pub(crate) fn start_checker(
        &mut self,
        own: Option<Transaction>,
        catalog: &StatementCatalog,
        command: CommandId,
        cancel: &CancellationToken,
    ) -> ConstraintChecker {
        let writes = match self.host.transaction_mut() {
            Some(open) => open.writes_mut().take(),
            None => own,
        };

        let wait = self.host.settings().lock_wait();
        ConstraintChecker {
            writes: writes.unwrap_or_else(|| self.host.begin_writes()),
            node: self.host.share_node(),
            catalog: catalog.clone(),
            owner: None,
            command,
            wait,
            kept_locks_wait: self.host.attempt_state().kept_locks_wait(),
            priority: self.lock_priority(),
            may_write_late: self.is_in_transaction() && !self.host.routine_context().is_by_node,
            cancel: cancel.clone(),
            environment: self.host.environment(),
            transaction_snapshot: self.host.transaction().and_then(|open| open.transaction_snapshot()),
            recent_snapshot: None,
            key_search: KeySearch::Scan,
            has_conflicts: false,
            has_locked_rows: false,
            precedes_commit: false,
            referenced: ReferencedKeys::default(),
            upserted_rows: BTreeMap::new(),
            replaced: self.host.transaction_mut().and_then(|open| open.replaced_mut().take()),
            deferral: self.host.transaction_mut().map(|open| std::mem::take(open.deferral_mut())),
            events: VecDeque::new(),
            queues_foreign_keys: self.host.write_state().queues_foreign_keys,
            has_changing_parts: self.host.write_state().has_changing_parts,
            pending: self.host.routine_context().pending.to_vec(),
            // Last, since it takes the rest of the transaction.
            host: self.host_for_checker(),
        }
    }

    /// Like [`Self::start_checker`], for a statement that keeps its own transaction in its state between the steps.
    /// [`Self::keep_writes`] must follow.
    pub(super) fn start_statement_checker(
        &mut self,
        command: CommandId,
        context: &WriteContext<'_>,
    ) -> ConstraintChecker {
        let own = self.host.write_state_mut().own_writes.take();
        self.start_checker(own.map(|own| *own), context.catalog, command, context.cancel)
    }

    pub(super) fn keep_writes(&mut self, checker: ConstraintChecker) {
        let own = self.return_writes(checker);
        self.host.write_state_mut().own_writes = own.map(Box::new);
    }

    fn host_for_checker(&mut self) -> Option<Box<dyn WriteHost>> {
        let state = self.host.write_state_mut();
        let calls_write = state.checker_calls_write;
        let triggers =
            state.triggers.take_if(|active| active.begun.iter().any(|(_, event)| *event != TriggerEvent::Insert));
        if triggers.is_none() && !calls_write {
            return None;
        }

        let mut host = self.host.fork();
        let state = host.write_state_mut();
        state.triggers = triggers;
        state.checker_calls_write = calls_write;
        Some(host)
    }

    /// Returns the writes to the open transaction. Without one they are returned to the caller.
    pub(crate) fn return_writes(&mut self, checker: ConstraintChecker) -> Option<Transaction> {
        if let Some(mut host) = checker.host {
            if let Some(triggers) = host.write_state_mut().triggers.take() {
                self.host.write_state_mut().triggers = Some(triggers);
            }
            self.host.rejoin(host);
        }

        enqueue(&mut self.host.write_state_mut().queue, checker.events);
        let Some(open) = self.host.transaction_mut() else { return Some(checker.writes) };
        *open.writes_mut() = Some(checker.writes);
        *open.replaced_mut() = checker.replaced;
        *open.deferral_mut() = checker.deferral.unwrap_or_default();
        open.continue_after(checker.command);
        None
    }
}

impl ConstraintChecker {
    /// `None` without a host, when no trigger can fire.
    fn write_catalog(&self) -> Option<HostCatalog<'_>> {
        Some(HostCatalog { host: self.host.as_deref()?, catalog: &self.catalog })
    }

    pub(crate) async fn take_latest(&self) -> Result<LatestSnapshot, SqlError> {
        Ok(self.read_at(self.new_snapshot().await?))
    }

    async fn new_snapshot(&self) -> Result<StatementSnapshot, SqlError> {
        let cluster = self.node.cluster();
        let (snapshot, version) = cancellable(&self.cancel, cluster.meta.timestamp(meta_deadline())).await?;
        let view = cancellable(&self.cancel, cluster.catalog.wait_for(version, meta_deadline())).await?;
        Ok(StatementSnapshot { ts: snapshot, version, view, command: self.command, unseen: self.command })
    }

    /// The transaction's snapshot with all its writes so far; `None` in READ COMMITTED.
    fn kept_snapshot(&self, now: &StatementSnapshot) -> Option<StatementSnapshot> {
        Some(StatementSnapshot { ts: self.transaction_snapshot?, ..now.clone() })
    }

    fn read_at(&self, snapshot: StatementSnapshot) -> LatestSnapshot {
        let cluster = self.node.cluster();
        let ts = snapshot.ts;
        let version = snapshot.version;
        let own = Some((self.writes.id(), snapshot.unseen));
        let stamp = ReadStamp { snapshot: ts, version, own, query: self.node.next_query() };
        let source = ClusterSource { cluster: cluster.clone(), stamp };
        // R18: a referenced table may be fenced for another table's new foreign key, which changes none of its rows.
        let source = Arc::new(QuerySource { source, view: Arc::clone(&snapshot.view), first_view: None });
        let view = self.catalog.overlay.apply_access(Arc::clone(&snapshot.view));
        LatestSnapshot { snapshot, reader: TableReader { view, source, ..self.catalog.reader() } }
    }

    /// Rows of a table that may have these values in the columns at `positions`. Without values, all rows. `is_narrow`:
    /// only those columns are read.
    fn search(
        &self,
        now: &LatestSnapshot,
        table: &Arc<Table>,
        positions: &[usize],
        values: &[ArrayRef],
        is_narrow: bool,
    ) -> Result<RowStream, SqlError> {
        match rows_like(&now.reader, &self.catalog.with_former_nulls(table), positions, values, is_narrow)? {
            Some(plan) => Arc::clone(&self.node).start(plan, &self.cancel),
            None => Ok(Box::pin(futures::stream::empty())),
        }
    }

    /// Creates the chunks of rows that are sent later. So their own statement gets the error of a row without a place.
    pub(crate) async fn create_chunks(&mut self, table: &Arc<Table>, rows: &RecordBatch) -> Result<(), SqlError> {
        cancellable(&self.cancel, self.writes.create_chunks(table, rows, self.catalog.view.version())).await
    }

    /// Makes schema changes wait for this transaction, as if it had write intents for these rows already.
    pub(crate) async fn announce(&mut self, table: &Arc<Table>, rows: &RecordBatch) -> Result<(), SqlError> {
        let first = rows.slice(0, 1);
        for (chunk, _) in
            cancellable(&self.cancel, self.writes.by_chunk(table, &first, self.catalog.view.version())).await?
        {
            cancellable(&self.cancel, self.writes.announce(chunk, self.wait)).await?;
        }
        Ok(())
    }
}
