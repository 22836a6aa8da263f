//! Locks of a transaction, held until its end: on keys before rows are inserted with them, on rows before they are
//! changed (R21). Before its commit a transaction leaves a trace, an empty write intent, wherever it has only locks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use futures::future::join_all;
use meridian_proto::catalog::Table;
use meridian_proto::release::ClusterVersion;
use meridian_proto::row_hash::unpack_hashes;
use meridian_proto::sqlstate::{DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE};
use meridian_proto::{
    CatalogVersion, ChunkId, CommandId, Epoch, NodeId, Rejection, TableId, TransactionId, Ts, WIRE_VERSION, wire,
};
use tokio::time::Instant;
use tracing::debug;

use super::{Inner, RetryBudget, Route, StatementStamp, Transaction, WRITE_TIMEOUT, change, wire_transaction};
use crate::coordinator::CommitAction;
use crate::data::is_dead;
use crate::lock_wait::LockWait;
use crate::row_locks::{RowLockMode, RowLocks};
use crate::view::CatalogView;
use crate::wait_for_graph::WaitForGraph;

/// Longest time for which a data node waits for a lock before it answers. The gateway then asks again.
const WAIT_AT_NODE: Duration = Duration::from_secs(5);
/// Longest wait for the data nodes' lists of waits.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// Searches in a row that find a deadlock, after which a member ends that is not the youngest. With equal settings the
/// youngest has ended after two. Its `deadlock_timeout` may be much longer, though.
const SEARCHES_MAX: u32 = 4;
/// Age from which a lock is confirmed before the commit. A node cannot restart and give the lock to another transaction
/// within this time.
const CONFIRM_AFTER: Duration = Duration::from_millis(200);

/// The locks wanted in one chunk.
#[derive(Clone, Debug, Default)]
pub struct ChunkLockSet {
    /// Hashes of keys or rows that no other transaction may have locked.
    pub exclusive: Vec<u64>,
    pub shared: Vec<u64>,
    /// Rows that must be unchanged since the statement's snapshot.
    pub unchanged: Option<wire::DeletedRows>,
    /// Number of hashes for each of those rows, as in [`RowLocks`].
    pub per_row: usize,
    /// Whether changed rows are listed in the answer, and stay unlocked. Below cluster version 3 they are a conflict.
    pub reports_changed: bool,
    /// A portion at the chunk's primary, whose rows and keys are locked instead.
    pub portion: Option<u64>,
    /// Whether the answer is to have a bound of the chunk's times.
    pub wants_time_max: bool,
    /// Priority in a row's lock queue: the start of the statement in microseconds. 0 does not queue.
    pub priority: u64,
    /// Hash of the row's key; 0 if it is not known.
    pub row_key: u64,
    /// Keys whose rows the answer is to have. Only for [`Transaction::lock_many`].
    pub search: Option<wire::KeySearch>,
    /// Rows whose later versions the answer is to have (R60). Only from cluster version 3 on.
    pub successor_search: Option<wire::SuccessorSearch>,
}

/// Chunks and nodes at which the transaction holds locks.
#[derive(Debug, Default)]
pub(super) struct AcquiredLocks {
    /// Time of the last grant in each chunk, and the catalog version then.
    chunks: BTreeMap<ChunkId, (Instant, CatalogVersion)>,
    /// Chunks with a lock that only makes schema changes wait. Its loss is harmless: rows name their schema (R18).
    announced: BTreeSet<ChunkId>,
    /// Chunks with locks on keys or rows, on which the transaction's writes rely.
    relied_on: BTreeSet<ChunkId>,
    /// Chunks whose only write intent is a trace.
    pub traced: BTreeSet<ChunkId>,
    /// Chunks that have stored the transaction's last change. Their primaries have checked its locks as for a trace.
    pub changed_last: BTreeSet<ChunkId>,
    /// Chunks in which locks were asked for, with whatever answer.
    requested: BTreeSet<ChunkId>,
    nodes: BTreeSet<NodeId>,
    /// Number of the last parallel round.
    pub round: u64,
    /// Number of the lock marks that were set.
    pub mark_count: u64,
    /// For each chunk, the value of `mark_count` at the last request that was not rolled back.
    pub last_marks: BTreeMap<ChunkId, u64>,
    /// For each of `chunks`, the value of `mark_count` at the first grant. A chunk that is locked whole has none.
    first_marks: BTreeMap<ChunkId, u64>,
}

impl AcquiredLocks {
    /// Whatever locks these chunks have granted, for their release.
    pub fn in_chunks(requested: BTreeSet<ChunkId>) -> Self {
        Self { requested, ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.requested.is_empty() && self.nodes.is_empty()
    }

    /// Stops relying on a chunk if all its locks were granted since this mark. Returns whether they were.
    pub fn forget_since(&mut self, chunk: ChunkId, mark: u64) -> bool {
        if self.first_marks.get(&chunk).is_none_or(|first| *first < mark) {
            return false;
        }

        self.first_marks.remove(&chunk);
        self.chunks.remove(&chunk);
        self.relied_on.remove(&chunk);
        // The primary still lists the transaction, so a schema change waits for it.
        self.announced.insert(chunk);
        true
    }

    /// Notes that a node has released its locks. Only the release of the others may follow.
    pub fn forget_node(&mut self, node: NodeId, view: &CatalogView) {
        *self = Self { traced: std::mem::take(&mut self.traced), ..self.outside_of(&BTreeSet::from([node]), view) };
    }

    /// The locks on all other nodes than these, for their release.
    pub fn outside_of(&self, nodes: &BTreeSet<NodeId>, view: &CatalogView) -> Self {
        let primaries = self.requested.iter().filter_map(|chunk| view.chunk(*chunk)).map(|chunk| chunk.primary);
        let others = self.nodes.iter().copied().chain(primaries).filter(|node| !nodes.contains(node));
        Self { nodes: others.collect(), ..Self::default() }
    }
}

impl Transaction {
    /// Splits the rows by the chunks that hold them or will hold them.
    pub async fn by_chunk(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        version: CatalogVersion,
    ) -> Result<Vec<(ChunkId, RecordBatch)>, Rejection> {
        let parts = self.locate(table, rows, version).await?;
        Ok(parts.into_iter().map(|(chunk, part)| (chunk, part.rows)).collect())
    }

    /// Locks hashes of a chunk, all or none. `false`: another transaction holds some of them, and `wait` is `No`.
    ///
    /// # Errors
    /// `Conflict`: a row of `unchanged` was changed since the snapshot, or the chunk's node has restarted. 55P03 and
    /// 40P01 as in PostgreSQL.
    pub async fn lock(
        &mut self,
        chunk: ChunkId,
        lock: ChunkLockSet,
        snapshot: Ts,
        wait: LockWait,
    ) -> Result<bool, Rejection> {
        self.check_failed()?;
        Ok(self.wait_for_lock(chunk, self.lock_request(chunk, lock, snapshot), wait).await?.is_locked)
    }

    /// A request that fails or is canceled may have taken its locks all the same.
    pub(super) fn note_lock_request(&mut self, chunk: ChunkId) {
        self.inner.open.note_locks(self.id.sequence.0, chunk);
        self.held.requested.insert(chunk);
        self.held.last_marks.insert(chunk, self.held.mark_count);
        self.held.nodes.extend(self.inner.cluster.catalog.current().chunk(chunk).map(|chunk| chunk.primary));
    }

    pub(super) fn note_granted(&mut self, chunk: ChunkId, request: &wire::LockRequest, route: Route) {
        self.held.nodes.insert(route.node);
        if !request.exclusive.is_empty() || !request.shared.is_empty() || request.portion.is_some() || request.all {
            let is_first = self.held.chunks.insert(chunk, (Instant::now(), route.version)).is_none();
            if request.all {
                self.held.first_marks.remove(&chunk);
            } else if is_first {
                self.held.first_marks.insert(chunk, self.held.mark_count);
            }
            self.inner.open.watch_locks(self.id.sequence.0, chunk, Some(Epoch(route.chunk.epoch)));
            if !request.all {
                self.held.relied_on.insert(chunk);
            }
        }
        // The request was in flight when the transaction was aborted, so the abort has not released these locks.
        if self.check_locks_kept().is_err() {
            unlock(&self.inner, self.id, Some(AcquiredLocks::in_chunks([chunk].into())));
        }
    }

    pub(super) async fn wait_for_lock(
        &mut self,
        chunk: ChunkId,
        request: wire::LockRequest,
        wait: LockWait,
    ) -> Result<wire::LockResponse, Rejection> {
        let started = Instant::now();
        self.note_lock_request(chunk);
        let inner = Arc::clone(&self.inner);
        let mut deadlock = std::pin::pin!(inner.deadlock(self.id, wait));
        loop {
            let left = wait.left_after(started.elapsed()).map_or(WAIT_AT_NODE, |left| left.min(WAIT_AT_NODE));
            let outcome = self
                .inner
                .ask_for_lock(chunk, wire::LockRequest { wait_ms: left.as_millis() as u32, ..request.clone() });
            let answer = tokio::select! {
                response = outcome => response,
                () = &mut deadlock => return Err(rejection(DEADLOCK_DETECTED, "deadlock detected")),
            };
            if let Err(lost @ Rejection::Aborted(_)) = &answer {
                self.failed = Some(lost.clone());
            }
            let has_changed_rows = match &answer {
                Ok((response, _)) => !response.changed.is_empty(),
                Err(rejection) => matches!(rejection, Rejection::Conflict(_)),
            };
            self.inner.queue_places.note(request.ticket, chunk, has_changed_rows);
            let (response, route) = answer?;
            if response.is_locked {
                self.note_granted(chunk, &request, route);
                return self.check_locks_kept().map(|()| response);
            }
            if wait == LockWait::No {
                let Some(pause) = inner.pick_release_pause(&response.holders, started) else { return Ok(response) };
                tokio::time::sleep(pause).await;
            } else if wait.has_timed_out(started.elapsed()) {
                return Err(rejection(LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout"));
            }
        }
    }

    pub(super) fn lock_request(&self, chunk: ChunkId, lock: ChunkLockSet, snapshot: Ts) -> wire::LockRequest {
        let mut request = wire::LockRequest {
            wire_version: WIRE_VERSION,
            catalog_version: 0,
            chunk: None,
            transaction: Some(wire_transaction(self.id)),
            exclusive: packed(&lock.exclusive),
            shared: packed(&lock.shared),
            all: lock.unchanged.as_ref().is_some_and(|rows| rows.all),
            has_locks: self.has_locks_in(chunk),
            wait_ms: 0,
            rows: lock.unchanged,
            snapshot: snapshot.0,
            portion: lock.portion,
            wants_time_max: lock.wants_time_max,
            ticket: lock.priority,
            row_key: lock.row_key,
            search: lock.search,
            ..wire::LockRequest::default()
        };
        if self.releases_locks_early() {
            request.mark = self.held.mark_count + 1;
            request.locks_per_row = lock.per_row as u32;
            request.reports_changed = lock.reports_changed;
            request.successor_search = lock.successor_search;
        }
        request
    }

    /// Whether all data nodes release locks before their transaction ends, and report changed rows (R43).
    #[must_use]
    pub fn releases_locks_early(&self) -> bool {
        self.cluster_version() >= ClusterVersion::THIRD
    }

    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        self.inner.cluster.catalog.current().cluster_version()
    }

    /// Makes schema changes wait for this transaction, as if it had write intents in the chunk.
    pub async fn announce(&mut self, chunk: ChunkId, wait: LockWait) -> Result<(), Rejection> {
        let had_locks = self.has_locks_in(chunk);
        let relied = self.held.relied_on.contains(&chunk);

        // No key has this hash in practice, so only a lock on the whole chunk conflicts.
        self.lock(chunk, ChunkLockSet { shared: vec![0], ..ChunkLockSet::default() }, Ts(0), wait).await?;
        if !had_locks && self.held.chunks.remove(&chunk).is_some() {
            self.held.announced.insert(chunk);
            self.inner.open.watch_locks(self.id.sequence.0, chunk, None);
        }
        if !relied {
            self.held.relied_on.remove(&chunk);
        }
        Ok(())
    }

    pub(super) fn has_locks_in(&self, chunk: ChunkId) -> bool {
        self.held.chunks.contains_key(&chunk)
    }

    /// Whether the transaction has locks or write intents in the chunk.
    #[must_use]
    pub fn has_used(&self, chunk: ChunkId) -> bool {
        self.has_locks_in(chunk)
            || self.held.announced.contains(&chunk)
            || self.core.participants().any(|participant| participant == chunk)
    }

    /// Whether the transaction may have locks or write intents in a chunk of the table.
    #[must_use]
    pub fn has_used_table(&self, table: TableId) -> bool {
        let view = self.inner.cluster.catalog.current();
        let mut used = self.held.requested.iter().copied().chain(self.core.participants());
        used.any(|chunk| view.chunk(chunk).is_some_and(|chunk| chunk.table == table))
    }

    /// Waits until no other transaction has locked the whole chunk. Nothing is locked.
    pub async fn wait_for_chunk(&mut self, chunk: ChunkId, wait: LockWait) -> Result<(), Rejection> {
        self.lock(chunk, ChunkLockSet::default(), Ts(0), wait).await.map(drop)
    }

    /// Like [`Self::lock_whole_chunks`], for one chunk.
    pub async fn lock_all(
        &mut self,
        chunk: ChunkId,
        unchanged_since: Option<Ts>,
        wait: LockWait,
    ) -> Result<(), Rejection> {
        self.lock_whole_chunks(&[chunk], unchanged_since, wait).await
    }

    /// Whether the transaction has locked keys or rows.
    #[must_use]
    pub fn relies_on_locks(&self) -> bool {
        !self.held.relied_on.is_empty()
    }

    /// Makes sure that the locks last until the decision. Without a decision they must have lasted until now.
    pub(super) async fn confirm_locks(&mut self) -> Result<(), Rejection> {
        match self.core.end() {
            CommitAction::Decide(_) => {}
            CommitAction::Nothing if self.relies_on_locks() => return self.confirm_old_locks().await,
            CommitAction::Nothing | CommitAction::Committed(_) => return Ok(()),
        }
        self.start_traces().await?;
        let confirmed = self.confirm_old_locks().await;
        self.wait_for_answers().await.and(confirmed)
    }

    /// Whether a write to this chunk relies on no lock elsewhere. Only then can the chunk commit it in one phase.
    pub(super) fn relies_only_on(&self, chunk: ChunkId) -> bool {
        self.held.relied_on.iter().all(|locked| *locked == chunk)
    }

    /// Sends a trace to each chunk that has locks of the transaction and no intent. A primary rejects the trace if it
    /// lacks the locks. Afterwards every primary of the chunk keeps others out until it has the decision (R21).
    pub(super) async fn start_traces(&mut self) -> Result<(), Rejection> {
        self.inner.open.unwatch_locks(self.id.sequence.0);
        let view = self.inner.cluster.catalog.current();
        let mut by_table = BTreeMap::<TableId, Vec<ChunkId>>::new();
        for chunk in
            self.held.relied_on.iter().filter(|id| !self.core.has_intent(**id)).filter_map(|id| view.chunk(*id))
        {
            by_table.entry(chunk.table).or_default().push(chunk.id);
        }

        let command = self.last_command.unwrap_or(CommandId(0));
        let stamp = StatementStamp { snapshot: Ts(0), version: view.version(), command };
        for (table, chunks) in by_table {
            let Some(table) = view.stored_table(table) else { continue };
            let no_rows = RecordBatch::new_empty(table.schema.arrow());
            self.held.traced.extend(&chunks);

            let trace = |chunk| change::ChunkWrite { chunk, rows: no_rows.clone(), deleted: None };
            self.start_batches(chunks.into_iter().map(trace).collect(), table.schema.version, stamp).await?;
        }
        Ok(())
    }

    /// Checks that the locks still exist. A new primary does not have them, and others may have changed the rows
    /// that the transaction relies on (R21).
    pub(super) async fn confirm_old_locks(&self) -> Result<(), Rejection> {
        self.inner.open.unwatch_locks(self.id.sequence.0);
        let view = self.inner.cluster.catalog.current();
        // Every new primary changes the catalog.
        let is_old = |(since, version): &(Instant, _)| since.elapsed() >= CONFIRM_AFTER || *version != view.version();
        let is_checked = |chunk: &ChunkId| self.held.traced.contains(chunk) || self.held.changed_last.contains(chunk);
        let unchecked = self.held.chunks.iter().filter(|(chunk, _)| !is_checked(chunk));
        let due = unchecked.filter(|(chunk, granted)| is_old(granted) && view.chunk(**chunk).is_some());
        join_all(due.map(|(chunk, _)| self.inner.confirm_locks_in(self.id, *chunk))).await.into_iter().collect()
    }
}

impl Inner {
    /// Fails with `Aborted` if the chunk's primary has no lock of the transaction.
    pub(super) async fn confirm_locks_in(&self, id: TransactionId, chunk: ChunkId) -> Result<(), Rejection> {
        let request = wire::LockRequest {
            wire_version: WIRE_VERSION,
            transaction: Some(wire_transaction(id)),
            has_locks: true,
            ..wire::LockRequest::default()
        };
        self.ask_for_lock(chunk, request).await.map(drop)
    }

    pub(super) async fn ask_for_lock(
        &self,
        chunk: ChunkId,
        request: wire::LockRequest,
    ) -> Result<(wire::LockResponse, Route), Rejection> {
        let waited = Duration::from_millis(request.wait_ms.into());
        let patience = RetryBudget { deadline: Instant::now() + WRITE_TIMEOUT + waited, outlasts_nodes: false };
        let attempt = |route: Route, deadline| {
            // The holder may be a group of this gateway that has committed (R65).
            if !waited.is_zero() {
                self.outcomes.hasten(route.node, chunk);
            }

            let mut request = request.clone();
            request.chunk = Some(route.chunk);
            request.catalog_version = route.version.0;
            async move { self.cluster.lock(route.node, request, deadline).await.map(|response| (response, route)) }
        };
        self.retry_at_primary(chunk, patience, attempt).await.map_err(|error| error.rejection)
    }

    /// Returns when the transaction is part of a deadlock, and is the one to end (R21).
    async fn deadlock(&self, own: TransactionId, wait: LockWait) {
        let LockWait::Within(limits) = wait else { return std::future::pending().await };
        let mut pause = limits.deadlock_timeout;
        let mut found_count = 0;
        loop {
            tokio::time::sleep(pause).await;
            let graph = WaitForGraph::collect(&self.cluster, Instant::now() + SEARCH_TIMEOUT).await;

            let is_deadlocked = graph.blockers_of(vec![own]).contains(&own);
            found_count = if is_deadlocked { found_count + 1 } else { 0 };
            if graph.is_victim(own) || found_count == SEARCHES_MAX {
                return;
            }
            pause = if is_deadlocked { limits.deadlock_timeout } else { limits.search_period() };
        }
    }
}

/// Releases the locks in the background.
pub(super) fn unlock(inner: &Arc<Inner>, id: TransactionId, held: Option<AcquiredLocks>) {
    let Some(held) = held.filter(|held| !held.is_empty()) else { return };
    let client = Arc::clone(inner);
    inner.cluster.cleanup.spawn(async move { unlock_now(&client, id, &held).await });
}

/// Releases the locks. A node that does not get the message releases them when the gateway's renewals stop.
pub(super) async fn unlock_now(inner: &Inner, id: TransactionId, held: &AcquiredLocks) {
    let deadline = Instant::now() + super::UNLOCK_AFTER;
    let view = inner.cluster.catalog.current();

    let mut nodes = held.nodes.clone();
    // A request may have followed a failover, taken its locks there, and then failed.
    nodes.extend(held.requested.iter().filter_map(|chunk| view.chunk(*chunk)).map(|chunk| chunk.primary));
    nodes.retain(|node| !is_dead(&view, *node));
    let told = nodes.iter().map(|node| inner.cluster.unlock(*node, vec![wire_transaction(id)], deadline));
    for error in join_all(told).await.into_iter().filter_map(Result::err) {
        debug!(transaction = %id, error = %error.rejection, "could not release locks");
    }
}

/// The locks of whole rows that must be unchanged since they were read. FOR KEY SHARE lets other columns change, so
/// its caller must look for the keys instead.
pub fn rows_to_lock(table: &Table, rows: &RecordBatch, mode: RowLockMode) -> Result<ChunkLockSet, Rejection> {
    let unchanged = change::deleted_rows(table, rows)?;
    let row_hashes: Vec<u128> = unpack_hashes(&unchanged.hashes).collect();
    let RowLocks { hashes, per_row } = mode.locks_of_rows(table, rows, &row_hashes)?;

    let mut locks = ChunkLockSet { per_row, ..ChunkLockSet::default() };
    if mode.is_shared() {
        locks.shared = hashes;
    } else {
        locks.exclusive = hashes;
    }
    if mode != RowLockMode::ForKeyShare {
        locks.unchanged = Some(unchanged);
    }
    Ok(locks)
}

pub(super) fn packed(hashes: &[u64]) -> Vec<u8> {
    hashes.iter().map(|hash| hash.to_le_bytes()).collect::<Vec<_>>().into_flattened()
}

fn rejection(sqlstate: &str, message: &str) -> Rejection {
    Rejection::Statement { sqlstate: sqlstate.to_owned(), message: message.to_owned() }
}
