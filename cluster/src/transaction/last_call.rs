//! The call that commits a transaction also releases its locks on that node, which saves a call and a round trip (R65).

use std::collections::BTreeSet;

use meridian_proto::ChunkId;

use super::{Route, Transaction, route};
use crate::coordinator::DecisionRequest;

impl Transaction {
    /// The route to the chunk that commits, if its node may have locks of the transaction and can release them.
    pub(super) fn pick_release(&self, chunk: ChunkId) -> Option<Route> {
        if self.held.is_empty() || !self.releases_locks_early() {
            return None;
        }
        route(&self.inner.cluster.catalog.current(), chunk).ok()
    }

    /// Like [`Self::pick_release`], for a decision that also logs the outcome in `along`. Other rows on its node keep
    /// their locks until they have their outcome, or the next writer of these rows would have to ask for it.
    pub(super) fn release_with(&self, decide: &mut DecisionRequest, along: &BTreeSet<ChunkId>) -> Option<Route> {
        let to = self.pick_release(decide.record_chunk)?;
        let view = self.inner.cluster.catalog.current();
        let lacks_outcome = |chunk: &ChunkId| {
            *chunk != decide.record_chunk
                && !along.contains(chunk)
                && !self.held.traced.contains(chunk)
                && view.chunk(*chunk).is_some_and(|chunk| chunk.primary == to.node)
        };

        decide.releases_locks = !decide.participants.iter().any(lacks_outcome);
        decide.releases_locks.then_some(to)
    }

    /// Notes that the call by this route was answered. After a new epoch, another node may have given the answer.
    pub(super) fn note_released(&mut self, to: Option<Route>) {
        let Some(to) = to else { return };
        let view = self.inner.cluster.catalog.current();
        if route(&view, ChunkId(to.chunk.chunk)).is_ok_and(|now| now.chunk == to.chunk) {
            self.held.forget_node(to.node, &view);
        }
    }
}
