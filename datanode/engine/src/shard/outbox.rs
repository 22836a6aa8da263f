//! The shard's end of replication: messages from other replicas come in, and its own wait in an outbox. The owner
//! carries them between nodes and gives the ticks.

use std::cell::RefCell;
use std::collections::BTreeSet;

use meridian_proto::replicas::LogPosition;
use meridian_proto::{ChunkId, NodeId};

use super::Shard;
use crate::disk::Disk;
use crate::pace::Signal;
use crate::replica::{Message, Outgoing};

/// Most entries of an outbox that nobody empties. Further ones are dropped, as a network may drop them.
const OUTGOING_MAX: usize = 4096;

#[derive(Default)]
pub struct Outbox {
    waiting: RefCell<Vec<(ChunkId, Outgoing)>>,
    filled: Signal,
    /// Chunks that may lead peers, and so need ticks.
    pub leading: RefCell<BTreeSet<ChunkId>>,
}

impl Outbox {
    pub fn push(&self, chunk: ChunkId, outgoing: Outgoing) {
        let mut waiting = self.waiting.borrow_mut();
        if waiting.len() < OUTGOING_MAX {
            waiting.push((chunk, outgoing));
            self.filled.raise();
        }
    }
}

impl<D: Disk> Shard<D> {
    /// Waits until the outbox has entries, and takes them all.
    pub async fn outgoing(&self) -> Vec<(ChunkId, Outgoing)> {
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
    pub fn deliver(&self, id: ChunkId, from: NodeId, mut message: Message) {
        let inner = self.inner();
        let Ok(chunk) = inner.chunk(id) else {
            if matches!(message, Message::Append(_)) && !inner.removals.is_busy(id) {
                inner.outbox.push(id, Outgoing::Message { to: from, message: Message::Missing(message.epoch()) });
            }
            return;
        };
        if let Message::Append(append) = &mut message
            && inner.memory_bytes() > inner.options.memtable_bytes_max
        {
            // The primary sends the records again. Its acknowledged position still counts: it lets flushes go on.
            append.records.clear();
        }
        if inner.life.is_running() && !chunk.is_leaving() {
            inner.drive(&chunk, |state| state.replica.deliver(from, message));
        }
    }

    /// Gives one tick to all primaries that have peers.
    pub fn tick(&self) {
        let inner = self.inner();
        inner.outbox.leading.borrow_mut().retain(|id| {
            let Ok(chunk) = inner.chunk(*id) else { return false };
            inner.drive(&chunk, |state| {
                state.replica.tick();
                state.replica.has_peers()
            })
        });
    }

    /// The end of the chunk's log, by which the meta group picks a primary (R27).
    #[must_use]
    pub fn log_end(&self, chunk: ChunkId) -> Option<LogPosition> {
        self.inner().chunk(chunk).ok().map(|chunk| chunk.state.borrow().replica.end())
    }
}
