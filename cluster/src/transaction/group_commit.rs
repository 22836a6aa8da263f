//! Group commit at the gateway: concurrent inserts share one transaction, and so its calls, write intents and commit
//! record (R50). A group begins after its last member has joined, and answers its members after its commit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use meridian_proto::catalog::Chunk;
use meridian_proto::{ChunkId, NodeId, Rejection, Ts};
use tokio::sync::oneshot;

use super::blind::BlindBasis;
use super::bundles::TableBatch;
use super::commit_queues::{CommitQueue, QueueKey, QueuePlace, RoundGuard};
use super::group_progress::GroupProgress;
use super::placed_rows::{PlacedRows, UnitedBatch, unite};
use super::{Inner, StatementStamp, Transaction, TransactionClient};
use crate::data::is_dead;
use crate::rounds::{GroupFailure, RecordNodes, Verdict};
use crate::view::CatalogView;

/// Size of an insert that may join a group, for each chunk that it writes. More rows cost more than their commit. So
/// the more nodes a batch is spread over, the larger it may be.
const MEMBER_BYTES_PER_CHUNK: usize = 256 << 10;
/// Size of any insert that may join a group: a quarter of a round.
const MEMBER_BYTES_MAX: usize = 4 << 20;
/// Transactions of one group. The members that are left after the last one run alone.
const ATTEMPTS_MAX: usize = 3;
/// Longest wait for the participants of an aborted group to release its keys, which its members need again.
const RELEASE_WAIT: Duration = Duration::from_secs(1);

/// An insert that waits for its group.
pub(super) struct Member {
    parts: Arc<[PlacedRows]>,
    bytes: usize,
    stamp: StatementStamp,
    basis: Option<BlindBasis>,
    answer: oneshot::Sender<GroupAnswer>,
}

/// The group's commit timestamp; `None` if the insert was surely not applied, and is to try alone.
type GroupAnswer = Result<Option<Ts>, Rejection>;

/// The members of a round that share a transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum GroupKind {
    /// Inserts into one chunk, which commits them in one phase.
    OfChunk(ChunkId),
    OfChunks {
        /// Whether the inserts need a late chunk (R66).
        is_late: bool,
        /// The node of the commit record, if the inserts have no chunk with several replicas.
        record_node: Option<NodeId>,
    },
}

impl Transaction {
    /// Commits the rows together with others, if they would have to queue. The transaction must have done nothing else.
    pub(super) async fn commit_in_group(
        &mut self,
        parts: &Arc<[PlacedRows]>,
        bytes: usize,
        view: &CatalogView,
        stamp: StatementStamp,
    ) -> GroupAnswer {
        assert!(!self.core.has_writes() && self.held.is_empty(), "a group commits only the rows of its members");
        let Some(key) = self.inner.pick_queue(parts, bytes, view) else { return Ok(None) };

        let (answer, answered) = oneshot::channel();
        let member = || Member { parts: Arc::clone(parts), bytes, stamp, basis: self.blind_basis().cloned(), answer };
        let place = self.inner.queues.enter(key, bytes, self.incoming, member);
        self.end_incoming();

        match place {
            QueuePlace::Alone(round) => {
                self.round = round;
                return Ok(None);
            }
            QueuePlace::Waiting(Some(queue)) => {
                let client = TransactionClient { inner: Arc::clone(&self.inner), scope: None };
                // The round goes on if this session ends.
                self.inner.cluster.cleanup.spawn(client.run_round(queue));
            }
            QueuePlace::Waiting(None) => {}
        }
        answered.await.unwrap_or_else(|_| Err(Rejection::OutcomeUnknown("the node is stopping".to_owned())))
    }

    async fn commit_batches(
        mut self,
        batches: Vec<TableBatch>,
        bytes: usize,
        stamp: StatementStamp,
    ) -> Result<Ts, Rejection> {
        self.check_failed()?;
        self.write_last(batches, bytes, stamp).await?;
        Ok(self.commit().await?.expect("a group has rows"))
    }
}

impl Inner {
    /// `None` if the insert is too large, or would hold up its group.
    fn pick_queue(&self, parts: &[PlacedRows], bytes: usize, view: &CatalogView) -> Option<QueueKey> {
        let chunk_count: usize = parts.iter().map(|part| part.chunks.len()).sum();
        if bytes > (chunk_count * MEMBER_BYTES_PER_CHUNK).min(MEMBER_BYTES_MAX) {
            return None;
        }

        let table = &parts[0].table;
        if chunk_count == 1 {
            let (node, shard) = view.shard_of(&parts[0].chunks[0].0)?;
            return Some(QueueKey::Shard { table: table.id, node, shard });
        }

        let primaries: BTreeSet<_> = chunks_of(parts).map(|chunk| chunk.primary).collect();
        if primaries.iter().any(|node| is_dead(view, *node)) || parts.iter().any(lacks_replicas) {
            return None;
        }
        let node = if primaries.len() == 1 { primaries.first().copied() } else { None };
        Some(QueueKey::Chunks { database: table.database, node, is_late: self.needs_late_chunk(parts) })
    }

    fn pick_group(&self, key: QueueKey, member: &Member, record_nodes: &mut RecordNodes) -> GroupKind {
        let QueueKey::Chunks { is_late, .. } = key else { return GroupKind::OfChunk(member.parts[0].chunks[0].0.id) };

        let mut record_node = None;
        if chunks_of(&member.parts).all(|chunk| chunk.in_sync.len() < 2) {
            let primaries: Vec<NodeId> = chunks_of(&member.parts).map(|chunk| chunk.primary).collect();
            record_node = Some(record_nodes.pick(&primaries));
        }

        // A chunk may have become late while the member waited.
        GroupKind::OfChunks { is_late: is_late || self.needs_late_chunk(&member.parts), record_node }
    }

    fn needs_late_chunk(&self, parts: &[PlacedRows]) -> bool {
        self.queues.late_chunks().has_any(chunks_of(parts).map(|chunk| chunk.id), Instant::now())
    }

    /// Awaits a group's commit, and notes the chunks whose answers are overdue.
    async fn watch_answers<T>(
        &self,
        commit: impl Future<Output = T>,
        kind: GroupKind,
        chunks: &[ChunkId],
        progress: &GroupProgress,
    ) -> T {
        let mut commit = pin!(commit);
        if matches!(kind, GroupKind::OfChunk(_)) {
            return commit.await;
        }

        let overdue_after = self.queues.late_chunks().overdue_after();
        let ended = loop {
            match tokio::time::timeout(overdue_after, &mut commit).await {
                Ok(ended) => break ended,
                Err(_) => self.queues.late_chunks().note_overdue(progress.awaited(chunks), Instant::now()),
            }
        };
        if matches!(kind, GroupKind::OfChunks { is_late: false, .. }) {
            self.queues.late_chunks().note_duration(progress.age());
        }
        ended
    }
}

impl TransactionClient {
    /// Commits all inserts that wait in a queue.
    async fn run_round(self, queue: Arc<CommitQueue<Member>>) {
        let key = queue.key;
        let (round, members) = self.inner.queues.start_round(queue).await;

        let mut groups = BTreeMap::<GroupKind, Vec<Member>>::new();
        let mut record_nodes = RecordNodes::default();
        for member in members.into_iter().filter(|member| !member.answer.is_closed()) {
            groups.entry(self.inner.pick_group(key, &member, &mut record_nodes)).or_default().push(member);
        }

        let round = Arc::new(round);
        let mut running = Vec::with_capacity(groups.len());
        for (kind, members) in groups {
            // The round's next members do not wait for chunks that they do not need.
            let is_awaited = !matches!(
                (key, kind),
                (QueueKey::Chunks { is_late: false, .. }, GroupKind::OfChunks { is_late: true, .. })
            );
            running.push(self.run_group(kind, members, is_awaited.then(|| Arc::clone(&round))));
        }
        drop(round);
        join_all(running).await;
    }

    async fn run_group(&self, kind: GroupKind, mut members: Vec<Member>, round: Option<Arc<RoundGuard<Member>>>) {
        let mut hold = round.as_ref().map_or(Duration::ZERO, |round| round.hold());
        if matches!(kind, GroupKind::OfChunks { is_late: false, .. }) {
            // The wait for a wave must not make a chunk late.
            hold = hold.min(self.inner.queues.late_chunks().overdue_after() / 2);
        }

        for _ in 0..ATTEMPTS_MAX {
            let failure = match self.commit_members(kind, &members, hold).await {
                Ok(commit) => {
                    drop(round);
                    return tell_all(members, Some(commit));
                }
                Err(failure) => failure,
            };

            for (position, member) in std::mem::take(&mut members).into_iter().enumerate() {
                let verdict = failure.judge(position, chunks_of(&member.parts).map(|chunk| chunk.id));
                match verdict {
                    Verdict::Fails(rejection) => member.tell(Err(rejection)),
                    Verdict::RunsAlone => member.tell(Ok(None)),
                    Verdict::Stays if member.answer.is_closed() => {}
                    Verdict::Stays => members.push(member),
                }
            }
            if members.is_empty() {
                return;
            }
        }
        tell_all(members, None);
    }

    async fn commit_members(
        &self,
        kind: GroupKind,
        members: &[Member],
        hold: Duration,
    ) -> Result<Ts, Box<GroupFailure>> {
        let fail = |rejection, rejected_chunks| {
            let with_taken_keys = BTreeSet::new();
            Box::new(GroupFailure { rejection, member_count: members.len(), rejected_chunks, with_taken_keys })
        };
        let united = unite_members(members).map_err(|rejection| fail(rejection, BTreeMap::new()))?;
        let mut batches: Vec<TableBatch> = united.into_iter().map(|united| united.batch).collect();
        put_record_chunk_first(&mut batches, kind, &self.inner.cluster.catalog.current());
        let chunks: Vec<ChunkId> = batches.iter().map(|batch| batch.write.chunk).collect();
        let has_keys = batches.iter().any(|batch| !batch.unique_keys.is_empty());

        let progress = Arc::new(GroupProgress::start(members.len(), hold));
        let mut group = self.begin();
        group.progress = Some(Arc::clone(&progress));
        for basis in members.iter().filter_map(|member| member.basis.clone()) {
            group.add_member_basis(basis);
        }

        let id = group.id;
        let resolved = self.inner.open.watch_resolution(id.sequence.0);
        let stamp = newest_stamp(members);
        let commit = group.commit_batches(batches, members.iter().map(|member| member.bytes).sum(), stamp);
        let rejection = match self.inner.watch_answers(commit, kind, &chunks, &progress).await {
            Ok(commit) => return Ok(commit),
            Err(rejection) => rejection,
        };

        let rejected_chunks = match kind {
            GroupKind::OfChunk(chunk) => BTreeMap::from([(chunk, rejection.clone())]),
            GroupKind::OfChunks { .. } => progress.rejections(),
        };
        let mut failure = fail(rejection, rejected_chunks);
        if has_keys && members.len() > 1 {
            // After a timeout a member may meet the group's locks, and then takes the path that waits for them.
            let _ = tokio::time::timeout(RELEASE_WAIT, resolved).await;
        }
        if has_keys && failure.may_be_of_keys() {
            let mut rejected = unite_members(members).unwrap_or_default();
            rejected.retain(|united| failure.rejected_chunks.contains_key(&united.batch.write.chunk));
            failure.with_taken_keys = self.inner.find_taken_keys(id, rejected, stamp).await;
        }
        Err(failure)
    }
}

impl Member {
    fn tell(self, answer: GroupAnswer) {
        // The send fails when the session is gone.
        let _ = self.answer.send(answer);
    }
}

fn tell_all(members: Vec<Member>, commit: Option<Ts>) {
    for member in members {
        member.tell(Ok(commit));
    }
}

fn unite_members(members: &[Member]) -> Result<Vec<UnitedBatch>, Rejection> {
    unite(members.iter().map(|member| &*member.parts), true)
}

/// The first chunk gets the commit record. No member's outcome may depend on fewer replicas than its own rows have.
fn put_record_chunk_first(batches: &mut [TableBatch], kind: GroupKind, view: &CatalogView) {
    let GroupKind::OfChunks { record_node, .. } = kind else { return };
    let safety = |batch: &TableBatch| {
        view.chunk(batch.write.chunk).map(|chunk| (chunk.in_sync.len(), Some(chunk.primary) == record_node))
    };
    if let Some(safest) = (0..batches.len()).min_by_key(|position| Reverse(safety(&batches[*position]))) {
        batches.swap(0, safest);
    }
}

/// The commit lies above the snapshots of all members (R4), and their keys are searched at the newest (R46).
fn newest_stamp(members: &[Member]) -> StatementStamp {
    let mut newest = members[0].stamp;
    for member in members {
        newest.snapshot = newest.snapshot.max(member.stamp.snapshot);
        newest.version = newest.version.max(member.stamp.version);
    }
    newest
}

fn chunks_of(parts: &[PlacedRows]) -> impl Iterator<Item = &Chunk> {
    parts.iter().flat_map(|part| &part.chunks).map(|(chunk, _)| &**chunk)
}

/// Whether the rows must wait until one of their chunks has enough replicas again (R26).
fn lacks_replicas(part: &PlacedRows) -> bool {
    part.chunks.iter().any(|(chunk, _)| chunk.in_sync.len() < usize::from(part.table.in_sync_min))
}
