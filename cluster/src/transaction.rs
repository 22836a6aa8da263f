//! Runs transactions over the data nodes. Write batches are sent with bounded concurrency and retried under the same
//! identity, so that each is applied once (R10). Then the commit record is written (R11), and the intents are resolved.

mod blind;
mod allocation;
mod incoming;

mod change;
mod late_releases;
mod locks;

mod outcomes;
mod bundles;
mod early_answers;
mod placed_rows;
mod group_progress;

mod lock_rounds;
mod lock_marks;
mod range_deletes;
mod spreading;
mod held_rows;
mod held_writes;

mod ending;
mod last_call;
mod floor;
mod in_sync_min;
mod single;
mod lock_queue;
mod lost_locks;
mod replay;
mod pending_ddl;

mod commit;
mod last_rows;
mod taken_keys;
mod commit_queues;
mod group_commit;
mod inserts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arrow::array::RecordBatch;
pub use blind::BlindBasis;
pub use change::names_successors;
use futures::future::join_all;
pub use held_rows::{HeldPortion, HeldRows, PortionGuard};
pub use incoming::IncomingGuard;
pub use lock_marks::LockMark;
pub use locks::{ChunkLockSet, rows_to_lock};
use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::rows::encode_rows;
use meridian_proto::sqlstate::READ_ONLY_SQL_TRANSACTION;
use meridian_proto::{
    CatalogVersion, ChunkId, CommandId, DatabaseId, NodeId, ProducerId, Rejection, SchemaVersion, Sequence, TableId,
    TransactionId, Ts, WIRE_VERSION, wire,
};
pub use pending_ddl::PendingDdlGuard;
pub use placed_rows::TableRows;
pub use single::SingleChange;
pub(crate) use spreading::undivided_period;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::debug;

use self::ending::{abort_all, resolve_all};
use super::chunk_limit::NewCells;
use super::cleanup::CleanupGuard;
use super::coordinator::{BatchHeader, CommitCoordinator, DecisionRequest};
use super::data::SendError;
use super::open::OpenTransactions;
use super::period_loads::PeriodLoads;
use super::rounds::IncomingNumber;
use super::view::CatalogView;
use super::{Cluster, buffered_changes};

/// Longest time for which a write batch or a commit is retried before the client gets an error.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest time for which an abort or the resolution of an intent is retried. After that the participant looks up the
/// commit record itself.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(600);
/// Interval at which open transactions are renewed at their commit records' chunks, which abort after three misses.
const RENEW_EVERY: Duration = Duration::from_secs(2);
/// Longest time for which a participant that does not answer delays the release of the transaction's locks.
const UNLOCK_AFTER: Duration = Duration::from_secs(3);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(10);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Least time for the answer to an attempt, if all earlier ones were rejected.
const ANSWER_WAIT_MIN: Duration = Duration::from_secs(1);
/// Limit for a transaction's rows in flight, in KiB. 32 MiB are two decoded COPY batches of a wide table.
const IN_FLIGHT_KIB: usize = 32 << 10;
/// Limit for a transaction's write batches in flight. A statement with one batch for each of thousands of chunks would
/// fill the queues of their shards.
const BATCHES_MAX: usize = 128;

/// The result of a write batch, with its chunk.
type IntentResult = (ChunkId, Result<IntentAnswer, Rejection>);

#[derive(Clone, Copy)]
struct IntentAnswer {
    max_read: Ts,
    /// Whether the write batch may not be durable yet (R86).
    is_early: bool,
}

impl From<wire::WriteResponse> for IntentAnswer {
    fn from(response: wire::WriteResponse) -> Self {
        Self { max_read: Ts(response.max_read), is_early: response.is_early }
    }
}

impl From<&wire::WriteManyResponse> for IntentAnswer {
    fn from(response: &wire::WriteManyResponse) -> Self {
        Self { max_read: Ts(response.max_read), is_early: response.is_early }
    }
}

/// The transactions of one gateway. Cheap to clone.
#[derive(Clone)]
pub struct TransactionClient {
    inner: Arc<Inner>,
    /// The database of snapshots and pending DDL; `None` for the whole cluster.
    scope: Option<DatabaseId>,
}

struct Inner {
    cluster: Cluster,
    producer: ProducerId,
    cautious_writes: blind::CautiousWrites,
    open: OpenTransactions,
    late_releases: late_releases::LateReleases,
    queue_places: lock_queue::LockQueuePlaces,
    queues: commit_queues::CommitQueues<group_commit::Member>,
    outcomes: outcomes::WaitingOutcomes,
    loads: PeriodLoads,
}

/// Why a transaction is not known to be committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// The transaction was surely not applied.
    #[error("{0}")]
    Aborted(Rejection),
    /// The transaction may have been applied (R25).
    #[error("the outcome of the commit is unknown: {0}")]
    Unknown(Rejection),
}

impl From<CommitError> for Rejection {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Aborted(rejection) => rejection,
            CommitError::Unknown(rejection) => Self::OutcomeUnknown(rejection.to_string()),
        }
    }
}

/// Snapshot, catalog version and command number of a statement that writes.
#[derive(Clone, Copy, Debug)]
pub struct StatementStamp {
    pub snapshot: Ts,
    pub version: CatalogVersion,
    pub command: CommandId,
}

/// A transaction with its writes. If it is dropped before it ends, it is aborted in the background.
pub struct Transaction {
    inner: Arc<Inner>,
    id: TransactionId,
    core: CommitCoordinator,
    batches: JoinSet<Vec<IntentResult>>,
    in_flight: Arc<Semaphore>,
    /// Whether a write batch was sent after its statement was answered.
    has_buffered: bool,
    /// Whether new write batches may be answered before their sync (R86).
    allows_early_answers: bool,
    /// The chunks that have given such answers.
    unconfirmed: BTreeSet<ChunkId>,
    /// The last write batches, which the commit sends.
    unsent: Vec<bundles::EncodedWrite>,
    /// Whether the next change is among the last write batches.
    expects_commit: bool,
    /// The row that the last read has locked, and the snapshot since which that row is unchanged.
    locked_by_read: Option<(ChunkId, u64, Ts)>,
    /// The round of an insert that commits alone. Others form a group behind it.
    round: Option<commit_queues::RoundGuard<group_commit::Member>>,
    /// The announced batch that rounds wait for, as long as the transaction lacks its rows.
    incoming: Option<IncomingNumber>,
    /// Set if the transaction commits a group.
    progress: Option<Arc<group_progress::GroupProgress>>,
    /// The first rejection of a write batch. After it the transaction can only be aborted.
    failed: Option<Rejection>,
    /// The commit record's chunk, which gets renewals until it has decided.
    record_chunk: Option<ChunkId>,
    /// The newest command that has sent a write intent.
    last_command: Option<CommandId>,
    held: locks::AcquiredLocks,
    /// The cells for which the transaction has created chunks.
    new_cells: BTreeMap<TableId, NewCells>,
    /// Whether a request for the commit may have reached the commit record's chunk.
    may_be_committed: bool,
    blind: blind::BlindWrites,
    /// Whether every write is rejected.
    is_on_standby: bool,
    ended: bool,
    /// Makes a stopping node wait for a transaction that outlives its connection, as that of a canceled call does.
    _running: CleanupGuard,
}

impl TransactionClient {
    /// `producer` must be new, from `Command::AllocateProducer`: each start of a gateway needs its own.
    #[must_use]
    pub fn new(cluster: Cluster, producer: ProducerId) -> Self {
        let inner = Arc::new(Inner::new(cluster, producer));
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(renew(Arc::downgrade(&inner)));
            runtime.spawn(lost_locks::watch_locks(Arc::downgrade(&inner)));
        }
        Self { inner, scope: None }
    }

    #[must_use]
    pub fn of_database(&self, id: DatabaseId) -> Self {
        Self { inner: Arc::clone(&self.inner), scope: Some(id) }
    }

    /// On a standby, the transaction rejects every write.
    #[must_use]
    pub fn begin(&self) -> Transaction {
        let mut transaction = self.begin_replay();
        transaction.is_on_standby = self.inner.cluster.catalog.current().is_standby();
        transaction
    }

    /// Begins the transaction of an archived step.
    #[must_use]
    pub fn begin_replay(&self) -> Transaction {
        let sequence = self.inner.open.begin(Instant::now());
        Transaction {
            inner: Arc::clone(&self.inner),
            id: TransactionId { producer: self.inner.producer, sequence: Sequence(sequence) },
            core: CommitCoordinator::default(),
            batches: JoinSet::new(),
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_KIB)),
            has_buffered: false,
            allows_early_answers: false,
            unconfirmed: BTreeSet::new(),
            unsent: Vec::new(),
            expects_commit: false,
            locked_by_read: None,
            round: None,
            incoming: None,
            progress: None,
            failed: None,
            record_chunk: None,
            held: locks::AcquiredLocks::default(),
            new_cells: BTreeMap::new(),
            last_command: None,
            may_be_committed: false,
            blind: blind::BlindWrites::default(),
            is_on_standby: false,
            ended: false,
            _running: self.inner.cluster.cleanup.guard(),
        }
    }
}

/// Renews undecided transactions at their commit records' chunks, until the gateway shuts down (R13).
async fn renew(inner: Weak<Inner>) {
    let mut deadline = Instant::now() + RENEW_EVERY;
    loop {
        // The wait for a node that does not answer is part of the pause, so the other nodes' renewals stay on time.
        tokio::time::sleep_until(deadline).await;
        let Some(inner) = inner.upgrade() else { return };
        inner.queues.forget_idle();
        let view = inner.cluster.catalog.current();
        let mut by_node: BTreeMap<NodeId, Vec<wire::Transaction>> = BTreeMap::new();
        for (sequence, record_chunk) in inner.open.undecided() {
            if let Ok(route) = route(&view, record_chunk) {
                let transaction = wire::Transaction { producer: inner.producer.0, sequence };
                by_node.entry(route.node).or_default().push(transaction);
            }
        }
        deadline = Instant::now() + RENEW_EVERY;
        let renewals =
            by_node.into_iter().map(|(node, transactions)| inner.cluster.renew(node, transactions, deadline));
        for renewed in join_all(renewals).await {
            if let Err(error) = renewed {
                debug!(error = %error.rejection, "could not renew open transactions");
            }
        }
    }
}

impl Inner {
    fn new(cluster: Cluster, producer: ProducerId) -> Self {
        Self {
            cluster,
            producer,
            cautious_writes: blind::CautiousWrites::default(),
            open: OpenTransactions::default(),
            late_releases: late_releases::LateReleases::default(),
            queue_places: lock_queue::LockQueuePlaces::default(),
            queues: commit_queues::CommitQueues::default(),
            outcomes: outcomes::WaitingOutcomes::default(),
            loads: PeriodLoads::default(),
        }
    }

    fn note_resolved(&self, id: TransactionId) {
        self.open.note_resolved(id.sequence.0);
    }

    /// Ends a transaction that has no write intents.
    fn close(self: &Arc<Self>, id: TransactionId, held: locks::AcquiredLocks) {
        self.note_resolved(id);
        locks::unlock(self, id, Some(held));
    }
}

impl Transaction {
    #[must_use]
    pub fn id(&self) -> TransactionId {
        self.id
    }

    #[must_use]
    pub fn has_writes(&self) -> bool {
        self.core.has_writes()
    }

    /// Writes intents for rows of `table` (all columns, in table order) and waits for the answers.
    ///
    /// # Errors
    /// The first rejection. After it the transaction can only be aborted.
    pub async fn insert(
        &mut self,
        table: &Arc<Table>,
        batch: RecordBatch,
        stamp: StatementStamp,
    ) -> Result<u64, Rejection> {
        let rows = self.send(table, batch, stamp).await?;
        self.wait_for_answers().await?;
        Ok(rows)
    }

    /// Sends rows as write intents. Waits only while too many rows are in flight; [`Self::wait_for_answers`] must
    /// follow.
    pub async fn send(
        &mut self,
        table: &Arc<Table>,
        batch: RecordBatch,
        stamp: StatementStamp,
    ) -> Result<u64, Rejection> {
        self.check_failed()?;
        let rows = batch.num_rows() as u64;
        if rows > 0 {
            self.core.note_snapshot(stamp.snapshot);
            self.new_cells.entry(table.id).and_modify(|cells| cells.row_count += batch.num_rows());
            let parts = self.locate_new(table, &batch, stamp.version).await?;
            self.start_batches(change::ChunkWrite::inserts(parts), table.schema.version, stamp).await?;
            self.collect_finished()?;
        }
        Ok(rows)
    }

    /// Waits until the transaction can read all that it has sent. Without early answers that is durable, too (R86).
    pub async fn wait_for_answers(&mut self) -> Result<(), Rejection> {
        self.join_batches().await;
        self.check_failed()
    }

    async fn join_batches(&mut self) {
        if !self.unsent.is_empty() {
            let unsent = std::mem::take(&mut self.unsent);
            self.start_encoded(unsent);
        }
        if self.has_buffered {
            self.inner.cluster.buffered_changes.hurry(self.id);
        }
        while let Some(joined) = self.batches.join_next().await {
            self.note(joined);
        }
    }

    /// Aborts, and waits for the commit record's chunk while its node is up. The rest is done in the background.
    pub async fn abort(mut self) {
        self.batches.abort_all();
        while self.batches.join_next().await.is_some() {}
        let Some(decide) = self.core.abort() else { return self.finish().await };
        // If this call fails or is canceled, `Drop` repeats it.
        if let Ok(outcome) = self.inner.decide(self.id, &decide, false, RetryBudget::statement()).await {
            self.resolve_in_background(decide, outcome).await;
        }
    }

    /// Ends a decided transaction. If only the commit record's chunk has rows, the locks are released now.
    async fn resolve_in_background(&mut self, decide: DecisionRequest, commit: Ts) {
        if decide.participants == [decide.record_chunk] {
            return self.finish().await;
        }
        self.ended = true;
        self.inner.open.forget_record_chunk(self.id.sequence.0);
        let has_other_rows =
            decide.participants.iter().any(|chunk| *chunk != decide.record_chunk && !self.held.traced.contains(chunk));
        let held = if has_other_rows { std::mem::take(&mut self.held) } else { locks::AcquiredLocks::default() };
        let linger = self.progress.as_ref().and_then(|progress| progress.linger());
        // A group has only the keys of new rows, and may keep them for a whole round.
        if !held.is_empty() && linger.is_none() {
            self.inner.late_releases.note_end(self.id.sequence, Instant::now());
        }
        self.inner.cluster.cleanup.spawn(resolve_all(Arc::clone(&self.inner), self.id, decide, commit, held, linger));
        self.release_locks().await;
    }

    /// Ends a transaction without unresolved intents. The client's next statement finds the locks released.
    async fn finish(&mut self) {
        self.ended = true;
        self.inner.note_resolved(self.id);
        self.release_locks().await;
    }

    /// The locks are forgotten last, so that `Drop` releases them if this is canceled.
    async fn release_locks(&mut self) {
        if !self.held.is_empty() {
            Box::pin(locks::unlock_now(&self.inner, self.id, &self.held)).await;
        }
        self.held = locks::AcquiredLocks::default();
    }

    fn check_failed(&self) -> Result<(), Rejection> {
        if self.is_on_standby {
            return Err(Rejection::catalog(READ_ONLY_SQL_TRANSACTION, "cannot write during recovery"));
        }
        self.failed.clone().map_or_else(|| self.check_locks_kept(), Err)
    }

    /// Fails if the gateway has aborted the transaction for its lost locks (R21). This asks no node.
    pub fn check_locks_kept(&self) -> Result<(), Rejection> {
        if self.record_chunk.is_some() && self.inner.open.has_lost_locks(self.id.sequence.0) {
            return Err(Rejection::Aborted("its locks were lost in a failover or a restart".to_owned()));
        }
        Ok(())
    }

    fn note_batch(&mut self, header: BatchHeader, stamp: StatementStamp) {
        self.last_command = self.last_command.max(Some(stamp.command));
        if let Some(record_chunk) = header.record_chunk.filter(|record_chunk| self.record_chunk != Some(*record_chunk))
        {
            self.record_chunk = Some(record_chunk);
            self.inner.open.note_record_chunk(self.id.sequence.0, record_chunk);
        }
        if header.number == 0 {
            self.inner.open.note_participant(self.id.sequence.0, header.chunk);
        }
    }

    async fn room_for(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Rejection> {
        let kib = (bytes >> 10).clamp(IN_FLIGHT_KIB / BATCHES_MAX, IN_FLIGHT_KIB);
        let permit = Arc::clone(&self.in_flight).acquire_many_owned(kib as u32).await;
        permit.map_err(|_| Rejection::Unavailable("the transaction is over".to_owned()))
    }

    fn collect_finished(&mut self) -> Result<(), Rejection> {
        while let Some(joined) = self.batches.try_join_next() {
            self.note(joined);
        }
        self.check_failed()
    }

    fn note(&mut self, joined: Result<Vec<IntentResult>, tokio::task::JoinError>) {
        let ends = joined.unwrap_or_else(|error| {
            self.failed.get_or_insert(Rejection::Unavailable(error.to_string()));
            Vec::new()
        });
        if let Some(progress) = &self.progress {
            progress.note(&ends);
        }
        for (chunk, end) in ends {
            match end {
                Ok(answer) => {
                    self.core.note_acknowledged(answer.max_read);
                    if answer.is_early {
                        self.unconfirmed.insert(chunk);
                    }
                }
                Err(rejection) => {
                    if is_surely_not_there(&rejection) {
                        self.core.note_rejected(chunk);
                    }
                    self.failed.get_or_insert(rejection);
                }
            }
        }
    }

    /// Fails if the commit record's chunk has aborted the transaction (R13). A missing answer proves nothing.
    pub async fn check_not_aborted(&self) -> Result<(), Rejection> {
        self.check_locks_kept()?;
        let view = self.inner.cluster.catalog.current();
        let Some(Ok(to)) = self.record_chunk.map(|record_chunk| route(&view, record_chunk)) else { return Ok(()) };
        let request = wire::OutcomeRequest {
            wire_version: WIRE_VERSION,
            catalog_version: to.version.0,
            holder: Some(to.chunk),
            transaction: Some(wire_transaction(self.id)),
            snapshot: 0,
        };
        match self.inner.cluster.outcome(to.node, request, Instant::now() + RENEW_EVERY).await {
            Ok(answer) if answer.state() == wire::OutcomeState::Aborted => {
                Err(Rejection::Aborted("an abort was already logged for it".to_owned()))
            }
            _ => Ok(()),
        }
    }

    /// Rolls back to the state before a command: removes later write intents, and clears a later rejection.
    ///
    /// # Errors
    /// After an error the transaction can only be aborted.
    pub async fn undo(&mut self, from: CommandId) -> Result<(), Rejection> {
        // A statement that is repeated before it has written leaves the earlier changes in the buffer.
        if self.has_buffered
            && self.failed.is_none()
            && self.last_command < Some(from)
            && !self.inner.cluster.buffered_changes.has_lost(self.id)
        {
            return Ok(());
        }
        self.join_batches().await;
        if self.has_buffered && self.inner.cluster.buffered_changes.has_lost(self.id) {
            return Err(self.failed.insert(buffered_changes::lost()).clone());
        }
        if !self.core.is_known() || matches!(self.failed, Some(Rejection::Aborted(_))) {
            return Err(self.failed.clone().unwrap_or_else(|| Rejection::Aborted("an intent may be lost".to_owned())));
        }
        self.failed = None;
        if self.last_command.is_none_or(|last| last < from) {
            return Ok(());
        }
        let undone =
            self.core.participants().map(|chunk| self.inner.undo(self.id, chunk, from, self.core.batches_of(chunk)));
        let undone = join_all(undone).await.into_iter().find_map(Result::err);
        self.failed = undone.map(|error| error.rejection);
        self.check_failed()
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.drop_excess_chunks();
        if self.has_buffered {
            self.inner.cluster.buffered_changes.forget(self.id);
        }
        let held = std::mem::take(&mut self.held);
        if !held.is_empty() {
            self.inner.late_releases.note_end(self.id.sequence, Instant::now());
        }
        if self.ended {
            return locks::unlock(&self.inner, self.id, Some(held));
        }
        match self.core.abort() {
            Some(decide) => {
                let abort = abort_all(Arc::clone(&self.inner), self.id, decide, held, self.may_be_committed);
                self.inner.cluster.cleanup.spawn(abort);
            }
            None => self.inner.close(self.id, held),
        }
    }
}

impl Inner {
    fn batch_request(
        &self,
        id: TransactionId,
        header: BatchHeader,
        rows: &RecordBatch,
        schema_version: SchemaVersion,
        stamp: StatementStamp,
    ) -> Result<wire::WriteRequest, Rejection> {
        Ok(wire::WriteRequest {
            rows: encode_rows(rows)?,
            ..self.request_without_rows(id, header, schema_version, stamp)
        })
    }

    fn request_without_rows(
        &self,
        id: TransactionId,
        header: BatchHeader,
        schema_version: SchemaVersion,
        stamp: StatementStamp,
    ) -> wire::WriteRequest {
        let mode = match header.record_chunk {
            None => wire::write_request::Mode::OnePhase(wire::OnePhase::default()),
            Some(record_chunk) => wire::write_request::Mode::Stage(wire::Stage { holder: record_chunk.0 }),
        };
        let marks = self.open.open_sequences(Instant::now());
        wire::WriteRequest {
            wire_version: WIRE_VERSION,
            catalog_version: stamp.version.0,
            chunk: None,
            transaction: Some(wire_transaction(id)),
            low_water: marks.low_water,
            open: marks.open,
            piece: header.number,
            command: stamp.command.0,
            snapshot: stamp.snapshot.0,
            schema_version: schema_version.0,
            mode: Some(mode),
            ..wire::WriteRequest::default()
        }
    }

    /// Sends a write batch until it is applied. All attempts carry the same identity, so it is applied once (R10).
    async fn send_batch(
        &self,
        header: BatchHeader,
        request: wire::WriteRequest,
    ) -> Result<wire::WriteResponse, Rejection> {
        self.send_batch_with(RetryBudget::statement(), header, request).await
    }

    async fn send_batch_with(
        &self,
        patience: RetryBudget,
        header: BatchHeader,
        request: wire::WriteRequest,
    ) -> Result<wire::WriteResponse, Rejection> {
        let is_first = AtomicBool::new(true);
        let attempt = |route: Route, deadline| {
            let mut request = request.clone();
            // R86: a delayed earlier attempt could bring a lost write batch back, after reads that have missed it.
            request.allows_early_answer &= is_first.swap(false, Ordering::Relaxed);
            request.chunk = Some(route.chunk);
            request.catalog_version = request.catalog_version.max(route.version.0);
            async move { self.cluster.write(route.node, request, deadline).await }
        };
        let result = self.retry_at_primary(header.chunk, patience, attempt).await;
        result.map_err(|error| match header.record_chunk {
            // R25: a one-phase commit may have been applied.
            None if error.sent => Rejection::OutcomeUnknown(error.rejection.to_string()),
            // A write intent without a decision is never applied.
            _ => error.rejection,
        })
    }

    /// Asks the commit record's chunk for its decision: the commit timestamp, or 0 if it has aborted.
    async fn decide(
        &self,
        id: TransactionId,
        decide: &DecisionRequest,
        commit: bool,
        patience: RetryBudget,
    ) -> Result<Ts, CommitError> {
        let attempt = |route: Route, deadline| {
            let request = decide_request(id, route, decide, commit);
            async move { self.cluster.decide(route.node, request, deadline).await }
        };
        let result = self.retry_at_primary(decide.record_chunk, patience, attempt).await;
        match result {
            Ok(response) => Ok(Ts(response.commit)),
            Err(error) if error.sent => Err(CommitError::Unknown(error.rejection)),
            Err(error) => Err(CommitError::Aborted(error.rejection)),
        }
    }

    async fn resolve(&self, id: TransactionId, chunk: ChunkId, commit: Ts) -> Result<(), SendError> {
        let attempt = |route: Route, deadline| {
            let request = resolve_request(id, route, commit);
            async move { self.cluster.resolve(route.node, request, deadline).await }
        };
        self.retry_at_primary(chunk, RetryBudget::background(), attempt).await.map(|_| ())
    }

    async fn undo(
        &self,
        id: TransactionId,
        chunk: ChunkId,
        from: CommandId,
        batch_count: u32,
    ) -> Result<(), SendError> {
        let attempt = |route: Route, deadline| {
            let request = wire::UndoRequest {
                wire_version: WIRE_VERSION,
                catalog_version: route.version.0,
                chunk: Some(route.chunk),
                transaction: Some(wire_transaction(id)),
                from: from.0,
                pieces: batch_count,
            };
            async move { self.cluster.undo(route.node, request, deadline).await }
        };
        self.retry_at_primary(chunk, RetryBudget::statement(), attempt).await.map(|_| ())
    }

    /// Repeats a call to a chunk's primary while it is rejected because of an old route, or its answer is lost. Each
    /// attempt uses the newest route. `sent` of the error tells whether any attempt may have been applied.
    async fn retry_at_primary<T, F, Fut>(
        &self,
        chunk: ChunkId,
        patience: RetryBudget,
        attempt: F,
    ) -> Result<T, SendError>
    where
        F: Fn(Route, Instant) -> Fut,
        Fut: Future<Output = Result<T, SendError>>,
    {
        // The epoch of the last attempt that may have been applied.
        let mut sent_in = None;
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            let view = self.cluster.catalog.current();
            let to = route(&view, chunk).map_err(|rejection| SendError { rejection, sent: sent_in.is_some() })?;

            // A last attempt without time for its answer would turn a sure rejection into an unknown outcome.
            let deadline = match sent_in {
                None => patience.deadline.max(Instant::now() + ANSWER_WAIT_MIN),
                Some(_) => patience.deadline,
            };
            let error = match self.cluster.at_primary(to.node, chunk, attempt(to, deadline)).await {
                Ok(response) => return Ok(response),
                // R25: a primary was deposed with the record in its log. Its successor knows the outcome.
                Err(SendError { rejection: Rejection::OutcomeUnknown(reason), .. }) if to.is_replicated => {
                    SendError { rejection: Rejection::Unavailable(reason), sent: true }
                }
                Err(error) => error,
            };
            if error.sent {
                sent_in = Some(to.chunk.epoch);
            } else if matches!(error.rejection, Rejection::Aborted(_)) {
                // This primary has looked into its log, which no attempt of an earlier epoch can reach any more.
                sent_in.take_if(|epoch| *epoch < to.chunk.epoch);
            }
            if !patience.allows(&error.rejection) || Instant::now() + pause >= patience.deadline {
                return Err(SendError { rejection: error.rejection, sent: sent_in.is_some() });
            }
            debug!(%chunk, error = %error.rejection, "retrying request to chunk");
            self.newer_view_or_pause(&view, pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    /// Waits for a newer view, at most for `pause`.
    async fn newer_view_or_pause(&self, view: &CatalogView, pause: Duration) {
        let next = CatalogVersion(view.version().0 + 1);
        // Either a newer view has come or the pause is over. Both are a reason to retry.
        let _ = self.cluster.catalog.wait_for(next, Instant::now() + pause).await;
    }
}

/// How long a call is repeated.
#[derive(Clone, Copy)]
struct RetryBudget {
    deadline: Instant,
    /// Whether the call is also repeated while the node is down.
    outlasts_nodes: bool,
}

impl RetryBudget {
    /// For a call that a client waits for.
    fn statement() -> Self {
        Self { deadline: Instant::now() + WRITE_TIMEOUT, outlasts_nodes: false }
    }

    /// For a last question after a client has waited its time.
    fn brief() -> Self {
        Self { deadline: Instant::now() + RENEW_EVERY, outlasts_nodes: false }
    }

    /// For a call that no client waits for. Intents stay undecided until it succeeds, so it is retried for longer.
    fn background() -> Self {
        Self { deadline: Instant::now() + RESOLVE_TIMEOUT, outlasts_nodes: true }
    }

    fn allows(self, rejection: &Rejection) -> bool {
        rejection.is_routing() || (self.outlasts_nodes && matches!(rejection, Rejection::NodeDown(_)))
    }
}

/// The node that leads a chunk, with the chunk's epoch and the catalog version that says so.
#[derive(Clone, Copy)]
struct Route {
    node: NodeId,
    chunk: wire::ChunkRef,
    version: CatalogVersion,
    is_replicated: bool,
}

fn route(view: &CatalogView, chunk: ChunkId) -> Result<Route, Rejection> {
    // A chunk that is being dropped still answers for its decisions (R14).
    let known = view.chunk(chunk).or_else(|| view.dropping(chunk));
    let chunk: &Arc<Chunk> = known.ok_or_else(|| Rejection::Conflict(format!("chunk {chunk} was dropped")))?;
    Ok(Route {
        node: chunk.primary,
        chunk: wire::ChunkRef { chunk: chunk.id.0, epoch: chunk.epoch.0 },
        version: view.version(),
        is_replicated: chunk.is_replicated(),
    })
}

/// Whether the node itself rejected the write batch, so that no other attempt can have stored it.
fn is_surely_not_there(rejection: &Rejection) -> bool {
    matches!(
        rejection,
        Rejection::Conflict(_)
            | Rejection::SchemaVersion { .. }
            | Rejection::Memory(_)
            | Rejection::Overloaded(_)
            | Rejection::DiskFull(_)
            | Rejection::Statement { .. }
    )
}

fn decide_request(id: TransactionId, route: Route, decide: &DecisionRequest, commit: bool) -> wire::DecideRequest {
    wire::DecideRequest {
        wire_version: WIRE_VERSION,
        catalog_version: route.version.0,
        holder: Some(route.chunk),
        transaction: Some(wire_transaction(id)),
        commit,
        max_read: decide.floor.0,
        participants: decide.participants.iter().map(|chunk| chunk.0).collect(),
        pieces: decide.batches,
        releases_locks: decide.releases_locks,
    }
}

fn resolve_request(id: TransactionId, route: Route, commit: Ts) -> wire::ResolveRequest {
    wire::ResolveRequest {
        wire_version: WIRE_VERSION,
        catalog_version: route.version.0,
        chunk: Some(route.chunk),
        transaction: Some(wire_transaction(id)),
        commit: commit.0,
    }
}

fn wire_transaction(id: TransactionId) -> wire::Transaction {
    wire::Transaction { producer: id.producer.0, sequence: id.sequence.0 }
}
