//! The shard's end of replication: messages from other replicas come in, and its own wait in an outbox. The owner
//! carries them between nodes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use meridian_proto::replicas::LogPosition;
use meridian_proto::{ChunkId, Epoch, Lsn, NodeId};

use super::Shard;
use crate::disk::Disk;
use crate::pace::{ShardSignal, executor};
use crate::record::RecordBody;
use crate::replica::{OutboxEntry, PeerMessage};

/// Most entries of an outbox that nobody empties. Further ones are dropped, as a network may drop them.
const OUTGOING_MAX: usize = 1 << 16;
/// Length of the tick that [`crate::replica::ReplicaLimits`] counts in.
const TICK: Duration = Duration::from_millis(100);
/// Time after a copy in which its receiver may still ask for the log's tail.
const COPY_GRACE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct ShardOutbox {
    waiting: RefCell<Vec<(ChunkId, OutboxEntry)>>,
    filled: ShardSignal,
    /// Chunks that may need ticks.
    pub ticking: RefCell<BTreeSet<ChunkId>>,
    pub ticks_wanted: ShardSignal,
}

impl ShardOutbox {
    pub fn want_ticks(&self, chunk: ChunkId) {
        if self.ticking.borrow_mut().insert(chunk) {
            self.ticks_wanted.raise();
        }
    }

    pub fn push(&self, chunk: ChunkId, outgoing: OutboxEntry) {
        self.defer(chunk, outgoing);
        self.hurry();
    }

    /// Adds an entry that leaves with the next one, so that its receiver syncs both at once.
    pub fn defer(&self, chunk: ChunkId, outgoing: OutboxEntry) {
        let mut waiting = self.waiting.borrow_mut();
        if waiting.len() < OUTGOING_MAX {
            waiting.push((chunk, outgoing));
        }
    }

    pub fn hurry(&self) {
        if !self.waiting.borrow().is_empty() {
            self.filled.raise();
        }
    }
}

impl<D: Disk> Shard<D> {
    /// Waits until the outbox has entries, and takes them all.
    pub async fn outgoing(&self) -> Vec<(ChunkId, OutboxEntry)> {
        let outbox = &self.inner().outbox;
        loop {
            let filled = outbox.filled.next();
            let waiting = outbox.waiting.take();
            if !waiting.is_empty() {
                return waiting;
            }
            filled.await;
        }
    }

    /// Takes a message of another replica. The chunk must have been opened in the message's epoch.
    pub fn deliver(&self, id: ChunkId, from: NodeId, mut message: PeerMessage) {
        let inner = self.inner();
        let Ok(chunk) = inner.chunk(id) else {
            if matches!(message, PeerMessage::Append(_)) && !inner.removals.is_busy(id) {
                inner
                    .outbox
                    .push(id, OutboxEntry::Message { to: from, message: PeerMessage::Missing(message.epoch()) });
            }
            return;
        };
        if let PeerMessage::Append(append) = &mut message {
            let state = chunk.state.borrow();
            let has_rows = || append.records.iter().any(|record| matches!(record.body, RecordBody::Rows(_)));
            if inner.is_read_only() && (has_rows() || append.previous > state.replica.appended()) {
                // An in-sync replica without space stays silent, so that its primary goes on without it.
                return;
            }
            if !inner.has_room_for_replica(&state) {
                // The gap is reported once there is room. The acknowledged position still counts: flushes need it.
                (append.records, append.previous) = (Vec::new(), Lsn(0));
            }
        }
        if inner.life.is_running() && !chunk.is_leaving() {
            inner.drive(&chunk, |state| state.replica.deliver(from, message));
        }
    }

    /// Gives ticks until the shard closes. No timer runs while all replicas are idle.
    pub async fn tick_until_closed(&self) {
        let inner = self.inner();
        while inner.life.is_running() {
            let wanted = inner.outbox.ticks_wanted.next();
            self.tick();
            let is_idle = inner.outbox.ticking.borrow().is_empty();
            if is_idle {
                wanted.await;
            }
            executor::sleep(TICK).await;
        }
    }

    /// Gives one tick to the replicas that need it. Chunks that are not being copied share one budget for retained
    /// records, since a dead lagging replica would otherwise cost that budget for each of its chunks.
    pub fn tick(&self) {
        let (inner, now) = (self.inner(), executor::now());
        let mut budget = inner.options.replication.retained_bytes_max;
        let mut ticking = inner.outbox.ticking.take();
        ticking.retain(|id| {
            let Ok(chunk) = inner.chunk(*id) else { return false };
            let is_copied = chunk.copied_at.get().is_some_and(|at| now - at < COPY_GRACE);
            inner.drive(&chunk, |state| {
                match budget.checked_sub(state.replica.retained_bytes()) {
                    _ if is_copied => {}
                    Some(left) => budget = left,
                    None => state.replica.forget_retained(),
                }
                state.replica.tick();
                state.replica.needs_ticks()
            })
        });
        inner.outbox.ticking.borrow_mut().append(&mut ticking);
    }

    /// The replica's epoch and the end of its log, by which the meta group picks a primary (R27).
    #[must_use]
    pub fn log_end(&self, chunk: ChunkId) -> Option<(Epoch, LogPosition)> {
        let chunk = self.inner().chunk(chunk).ok()?;
        let state = chunk.state.borrow();
        Some((state.replica.epoch(), state.replica.end()))
    }

    #[must_use]
    pub fn table_of(&self, chunk: ChunkId) -> Option<meridian_proto::TableId> {
        Some(self.inner().chunk(chunk).ok()?.state.borrow().table)
    }

    /// Chunks with pending records. After a start they pin the log until a primary is promoted.
    #[must_use]
    pub fn chunks_with_pending(&self) -> Vec<ChunkId> {
        let chunks = self.inner().chunks.borrow();
        let pending = chunks.values().filter(|chunk| {
            let state = chunk.state.borrow();
            state.replica.appended() > state.replica.acknowledged()
        });
        pending.map(|chunk| chunk.id).collect()
    }
}
