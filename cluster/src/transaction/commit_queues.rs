//! A gateway's queues of inserts, around the cores that pace them and that keep suspects apart (R50, R65, R66).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meridian_proto::{DatabaseId, NodeId, ShardId, TableId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::incoming::IncomingList;
use crate::rounds::{
    IncomingNumber, LateChunks, PATIENCE_MAX, QueueEntry, QueuedInsert, RoundNumber, RoundQueue, Suspects,
};

/// Time for which a sender writes alone after one of its keys was taken.
const ALONE_FOR: Duration = Duration::from_secs(5);

pub(super) struct CommitQueues<M> {
    queues: Mutex<HashMap<QueueKey, Arc<CommitQueue<M>>>>,
    pub incoming: IncomingList,
    late_chunks: Mutex<LateChunks>,
    /// Hashes of the first series of inserts whose keys were taken. A sender mostly begins with the same series.
    repeating_senders: Mutex<Suspects<u128>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum QueueKey {
    /// Inserts into single chunks of a shard. Each chunk has its own group, and all share the sync of their round.
    Shard { table: TableId, node: NodeId, shard: ShardId },
    /// Inserts into several chunks. `node` is their only primary, if they have one; otherwise the queue is paced.
    Chunks { database: DatabaseId, node: Option<NodeId>, is_late: bool },
}

pub(super) struct CommitQueue<M> {
    pub key: QueueKey,
    core: Mutex<RoundQueue<M>>,
    /// Wakes the task that starts the next round.
    changed: Notify,
}

/// A running round, which ends when this is dropped.
pub(super) struct RoundGuard<M> {
    queue: Arc<CommitQueue<M>>,
    number: RoundNumber,
}

pub(super) enum QueuePlace<M> {
    Alone(Option<RoundGuard<M>>),
    /// The round's first member gets the queue, and starts the round.
    Waiting(Option<Arc<CommitQueue<M>>>),
}

impl<M> Default for CommitQueues<M> {
    fn default() -> Self {
        Self {
            queues: Mutex::default(),
            incoming: IncomingList::default(),
            late_chunks: Mutex::default(),
            repeating_senders: Mutex::new(Suspects::new(ALONE_FOR)),
        }
    }
}

impl<M> CommitQueues<M> {
    pub fn enter(
        &self,
        key: QueueKey,
        bytes: usize,
        incoming: Option<IncomingNumber>,
        member: impl FnOnce() -> M,
    ) -> QueuePlace<M> {
        let queue = Arc::clone(self.queues.lock().entry(key).or_insert_with(|| Arc::new(CommitQueue::new(key))));
        let patience = self.patience_of(key);

        let mut core = queue.core.lock();
        let now = Instant::now();
        let has_followers = self.incoming.has_followers(incoming, core.incoming_age_max(), now);
        let entry = core.enter(member, QueuedInsert { bytes, patience, has_followers }, now);
        let is_due = entry == QueueEntry::Joined && core.wait_until(now).is_none();
        drop(core);

        if is_due {
            queue.changed.notify_waiters();
        }
        match entry {
            QueueEntry::Alone(number) => QueuePlace::Alone(number.map(|number| RoundGuard { queue, number })),
            QueueEntry::First => QueuePlace::Waiting(Some(queue)),
            QueueEntry::Joined => QueuePlace::Waiting(None),
        }
    }

    /// Waits until the queue's next round is due, and takes its members.
    pub async fn start_round(&self, queue: Arc<CommitQueue<M>>) -> (RoundGuard<M>, Vec<M>) {
        queue.wait_until_due().await;
        self.incoming.wait_for_present(|| queue.core.lock().incoming_age_max()).await;
        queue.let_ready_sessions_join().await;

        let patience = self.patience_of(queue.key);
        let (number, members) = queue.core.lock().start(patience, Instant::now());
        (RoundGuard { queue, number }, members)
    }

    pub fn late_chunks(&self) -> MutexGuard<'_, LateChunks> {
        self.late_chunks.lock()
    }

    pub fn repeating_senders(&self) -> MutexGuard<'_, Suspects<u128>> {
        self.repeating_senders.lock()
    }

    pub fn forget_idle(&self) {
        let now = Instant::now();
        self.queues.lock().retain(|_, queue| Arc::strong_count(queue) > 1 || !queue.core.lock().is_idle(now));
        self.late_chunks().forget_expired(now);
        self.repeating_senders().forget_expired(now);
    }

    fn patience_of(&self, key: QueueKey) -> Duration {
        match key {
            QueueKey::Chunks { is_late: false, .. } => self.late_chunks().patience(),
            QueueKey::Chunks { is_late: true, .. } | QueueKey::Shard { .. } => PATIENCE_MAX,
        }
    }
}

impl<M> CommitQueue<M> {
    fn new(key: QueueKey) -> Self {
        // A wait saves messages only where an insert needs several nodes.
        let may_pace = matches!(key, QueueKey::Chunks { node: None, .. });
        Self { key, core: Mutex::new(RoundQueue::new(may_pace)), changed: Notify::new() }
    }

    async fn wait_until_due(&self) {
        loop {
            let changed = self.changed.notified();
            let until = self.core.lock().wait_until(Instant::now());
            let Some(until) = until else { return };
            // The core tells whether the wait is over.
            let _ = tokio::time::timeout_at(until.into(), changed).await;
        }
    }

    /// On a busy gateway most writers wait for a thread, not for a round, and groups that are not paced would stay
    /// small. An idle gateway returns from the yield at once.
    async fn let_ready_sessions_join(&self) {
        let deadline = Instant::now() + PATIENCE_MAX;
        let mut counted = 0;
        while Instant::now() < deadline {
            {
                let core = self.core.lock();
                if core.waiting_count() == counted || core.is_full() {
                    return;
                }
                counted = core.waiting_count();
            }
            tokio::task::yield_now().await;
        }
    }
}

impl<M> RoundGuard<M> {
    /// The time for which shards may hold back the round's write batches (R65).
    pub fn hold(&self) -> Duration {
        self.queue.core.lock().hold()
    }
}

impl<M> Drop for RoundGuard<M> {
    fn drop(&mut self) {
        self.queue.core.lock().end(self.number, Instant::now());
        self.queue.changed.notify_waiters();
    }
}
