//! Group commit at the gateway: concurrent inserts into a table share one transaction, and so its calls, write
//! intents and commit record (R50). An insert that finds a free slot waits for no other.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_proto::catalog::Table;
use meridian_proto::rows::batch_bytes;
use meridian_proto::{CatalogVersion, ChunkId, NodeId, Rejection, SchemaVersion, ShardId, TableId, Ts, wire};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use super::{StatementStamp, Transaction, TransactionClient};
use crate::split::RowsByCell;

/// Rounds of one queue that run at a time: one is being synced while the next one travels.
const SLOTS: usize = 2;
/// Longest wait of a round for a slot and for further members, so that commits that hang hold back no others.
/// With a shorter one, groups would shrink just when an overloaded cluster needs them most.
const SLOT_WAIT: Duration = Duration::from_secs(2);
/// Size of an insert that may join a group, for each chunk that it writes. More rows cost more than their commit. So
/// the more nodes a batch is spread over, the larger it may be.
const MEMBER_BYTES_PER_CHUNK: usize = 256 << 10;
/// Size of a round: a quarter of the longest write.
const GROUP_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
pub(super) struct CommitGroups(Mutex<HashMap<QueueKey, CommitQueue>>);

struct CommitQueue {
    slots: Arc<Semaphore>,
    waiting: Vec<Member>,
    waiting_bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct QueueKey {
    table: TableId,
    versions: (CatalogVersion, SchemaVersion),
    checks_keys: bool,
    destination: Destination,
}

/// A group needs no node and no second phase that any of its members could do without.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Destination {
    /// Inserts into single chunks of a shard. Each chunk has its own group, and all share the sync of their round.
    Shard(NodeId, ShardId),
    Primaries(BTreeSet<NodeId>),
}

struct Member {
    /// The only chunk of the rows; `None` if they have several.
    chunk: Option<ChunkId>,
    rows: RecordBatch,
    snapshot: Ts,
    answer: oneshot::Sender<GroupAnswer>,
}

/// The group's commit timestamp; `None` if it was surely not applied, so that each member tries alone.
type GroupAnswer = Result<Option<Ts>, Rejection>;

enum Place {
    Alone(Option<OwnedSemaphorePermit>),
    /// The round's first member gets the slots, and starts the round.
    InGroup(oneshot::Receiver<GroupAnswer>, Option<Arc<Semaphore>>),
}

impl Transaction {
    /// Commits the rows together with others, if the transaction has done nothing else and would have to queue.
    pub(super) async fn commit_in_group(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        parts: &RowsByCell,
        stamp: StatementStamp,
    ) -> GroupAnswer {
        let bytes = batch_bytes(rows);
        let Some((key, chunk)) = self.queue_key(table, parts, bytes, stamp) else { return Ok(None) };
        let (answer, slots) = match self.inner.groups.enter(key.clone(), chunk, rows, bytes, stamp.snapshot) {
            Place::InGroup(answer, slots) => (answer, slots),
            Place::Alone(slot) => {
                self.commit_slot = slot;
                return Ok(None);
            }
        };
        if let Some(slots) = slots {
            let (all, keys) =
                (TransactionClient { inner: Arc::clone(&self.inner), scope: None }, self.held.unique_keys.clone());
            // The round goes on if this session ends.
            self.inner.cluster.cleanup.spawn(all.run_round(key, slots, Arc::clone(table), keys, stamp));
        }
        answer.await.unwrap_or_else(|_| Err(Rejection::OutcomeUnknown("the node is stopping".to_owned())))
    }

    fn queue_key(
        &self,
        table: &Table,
        parts: &RowsByCell,
        bytes: usize,
        stamp: StatementStamp,
    ) -> Option<(QueueKey, Option<ChunkId>)> {
        let bytes_max = (parts.cells(table).count() * MEMBER_BYTES_PER_CHUNK).min(GROUP_BYTES_MAX / 4);
        if self.core.has_writes() || !self.held.is_empty() || bytes > bytes_max {
            return None;
        }
        let view = self.inner.cluster.catalog.current();
        // New chunks count against the limit of their own statement.
        let chunks: Vec<_> = parts.cells(table).map(|cell| view.chunk_at(cell)).collect::<Option<_>>()?;
        let (destination, chunk) = match &chunks[..] {
            [chunk] => (view.shard_of(chunk).map(|(node, shard)| Destination::Shard(node, shard))?, Some(chunk.id)),
            chunks => (Destination::Primaries(chunks.iter().map(|chunk| chunk.primary).collect()), None),
        };
        let checks_keys = !self.held.unique_keys.is_empty();
        let versions = (stamp.version, table.schema.version);
        Some((QueueKey { table: table.id, versions, checks_keys, destination }, chunk))
    }

    async fn run_group(self, members: Vec<Member>, table: &Arc<Table>, stamp: StatementStamp) {
        let answer = match self.commit_members(&members, table, stamp).await {
            // A member would meet the same nodes again, after the same wait.
            Err(rejection @ (Rejection::OutcomeUnknown(_) | Rejection::NodeDown(_))) => Err(rejection),
            Err(rejection) if members.len() == 1 => Err(rejection),
            committed => Ok(committed.ok().flatten()),
        };
        for member in members {
            // The send fails when the session is gone.
            let _ = member.answer.send(answer.clone());
        }
    }

    async fn commit_members(mut self, members: &[Member], table: &Arc<Table>, stamp: StatementStamp) -> GroupAnswer {
        let Some(snapshot) = members.iter().map(|member| member.snapshot).max() else { return Ok(None) };
        let Ok(rows) = concat_batches(members[0].rows.schema_ref(), members.iter().map(|member| &member.rows)) else {
            return Ok(None);
        };
        self.write_last(table, &rows, RowsByCell::try_new(table, &rows)?, StatementStamp { snapshot, ..stamp }).await?;
        Ok(self.commit().await?)
    }
}

impl TransactionClient {
    /// Commits all inserts that wait in a queue.
    async fn run_round(
        self,
        key: QueueKey,
        slots: Arc<Semaphore>,
        table: Arc<Table>,
        unique_keys: Vec<wire::LockedKey>,
        stamp: StatementStamp,
    ) {
        let deadline = Instant::now() + SLOT_WAIT;
        let _slot = timeout_at(deadline, slots.acquire_owned()).await;
        self.inner.groups.gather(&key, deadline).await;
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for member in self.inner.groups.take(&key).into_iter().filter(|member| !member.answer.is_closed()) {
            groups.entry(member.chunk).or_default().push(member);
        }
        let commit = |members| {
            let mut group = self.begin();
            group.held.unique_keys.clone_from(&unique_keys);
            group.run_group(members, &table, stamp)
        };
        groups.into_values().map(commit).collect::<FuturesUnordered<_>>().collect::<()>().await;
    }
}

impl CommitGroups {
    /// Lets the sessions that are ready to run join first. On a busy gateway most writers wait for a thread, not for a
    /// slot, and groups would stay small. An idle gateway returns from the yield at once.
    async fn gather(&self, key: &QueueKey, deadline: Instant) {
        let waiting_bytes = || self.lock().get(key).map_or(0, |queue| queue.waiting_bytes);
        let mut counted = 0;
        while Instant::now() < deadline {
            let bytes = waiting_bytes();
            // Inserts that find the round full commit alone, so it starts well before that.
            if bytes == counted || bytes >= GROUP_BYTES_MAX / 2 {
                return;
            }
            counted = bytes;
            tokio::task::yield_now().await;
        }
    }

    fn enter(&self, key: QueueKey, chunk: Option<ChunkId>, rows: &RecordBatch, bytes: usize, snapshot: Ts) -> Place {
        let mut queues = self.lock();
        let new = || CommitQueue { slots: Arc::new(Semaphore::new(SLOTS)), waiting: Vec::new(), waiting_bytes: 0 };
        let queue = queues.entry(key).or_insert_with(new);
        let is_first = queue.waiting.is_empty();
        let slot = is_first.then(|| Arc::clone(&queue.slots).try_acquire_owned().ok()).flatten();
        let waiting_bytes = if is_first { bytes } else { queue.waiting_bytes + bytes };
        if slot.is_some() || waiting_bytes > GROUP_BYTES_MAX {
            return Place::Alone(slot);
        }
        let (answer, receiver) = oneshot::channel();
        queue.waiting_bytes = waiting_bytes;
        queue.waiting.push(Member { chunk, rows: rows.clone(), snapshot, answer });
        Place::InGroup(receiver, is_first.then(|| Arc::clone(&queue.slots)))
    }

    fn take(&self, key: &QueueKey) -> Vec<Member> {
        self.lock().get_mut(key).map(|queue| std::mem::take(&mut queue.waiting)).unwrap_or_default()
    }

    pub fn forget_idle(&self) {
        self.lock().retain(|_, queue| !queue.waiting.is_empty() || Arc::strong_count(&queue.slots) > 1);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<QueueKey, CommitQueue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
