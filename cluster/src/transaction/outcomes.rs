//! Outcomes that wait for the next bundle to their node, and so need no call of their own (R65).

use std::collections::HashMap;
use std::time::Duration;

use meridian_proto::{ChunkId, NodeId, TransactionId, Ts, wire};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::{resolve_request, route};
use crate::view::CatalogView;

/// Bundles that may carry one outcome. If the first is answered before the outcome is durable, the second finds it so.
const CARRIERS_MAX: usize = 2;

#[derive(Default)]
pub(super) struct WaitingOutcomes(Mutex<HashMap<NodeId, Vec<WaitingOutcome>>>);

struct WaitingOutcome {
    transaction: TransactionId,
    commit: Ts,
    chunks: Vec<ChunkId>,
    /// Gets the chunks that have yet to log the outcome. It is dropped if the bundle has no answer.
    unlogged: oneshot::Sender<Vec<ChunkId>>,
}

/// The outcomes that one bundle carries.
pub(super) struct CarriedOutcomes(Vec<WaitingOutcome>);

impl WaitingOutcomes {
    /// Offers a commit to the next bundles for a node, for at most `linger` each. Returns the chunks that lack it.
    pub async fn offer(
        &self,
        node: NodeId,
        transaction: TransactionId,
        commit: Ts,
        mut chunks: Vec<ChunkId>,
        linger: Duration,
    ) -> Vec<ChunkId> {
        for _ in 0..CARRIERS_MAX {
            let (unlogged, mut answer) = oneshot::channel();
            let outcome = WaitingOutcome { transaction, commit, chunks: chunks.clone(), unlogged };
            self.lock().entry(node).or_default().push(outcome);

            let answered = match tokio::time::timeout(linger, &mut answer).await {
                Ok(answered) => answered,
                Err(_) => {
                    // This closes the channel, unless a bundle is on its way with the outcome.
                    self.withdraw(node, |outcome| outcome.transaction == transaction);
                    answer.await
                }
            };
            let Ok(left) = answered else { break };
            chunks = left;
            if chunks.is_empty() {
                break;
            }
        }
        chunks
    }

    pub fn has_any_for(&self, node: NodeId) -> bool {
        self.lock().contains_key(&node)
    }

    /// Takes the outcomes for a node, with their requests. One whose chunks have left the node needs its own calls.
    pub fn take(&self, node: NodeId, view: &CatalogView) -> (CarriedOutcomes, Vec<wire::ResolveRequest>) {
        let mut outcomes = self.lock().remove(&node).unwrap_or_default();
        let mut requests = Vec::new();
        outcomes.retain(|outcome| {
            let route_here = |chunk: &ChunkId| route(view, *chunk).ok().filter(|to| to.node == node);
            let Some(routes) = outcome.chunks.iter().map(route_here).collect::<Option<Vec<_>>>() else { return false };
            requests.extend(routes.into_iter().map(|to| resolve_request(outcome.transaction, to, outcome.commit)));
            true
        });
        (CarriedOutcomes(outcomes), requests)
    }

    /// Ends the wait of a chunk's outcomes, which then get their own calls. Their keys stay locked until they arrive.
    pub fn hasten(&self, node: NodeId, chunk: ChunkId) {
        self.withdraw(node, |outcome| outcome.chunks.contains(&chunk));
    }

    fn withdraw(&self, node: NodeId, is_withdrawn: impl Fn(&WaitingOutcome) -> bool) {
        let mut by_node = self.lock();
        let Some(outcomes) = by_node.get_mut(&node) else { return };
        outcomes.retain(|outcome| !is_withdrawn(outcome));
        if outcomes.is_empty() {
            by_node.remove(&node);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<NodeId, Vec<WaitingOutcome>>> {
        self.0.lock()
    }
}

impl CarriedOutcomes {
    /// `are_logged` follows the order of the requests. R11: an outcome that it omits is not logged.
    pub fn finish(self, are_logged: &[bool]) {
        let mut are_logged = are_logged.iter();
        for WaitingOutcome { mut chunks, unlogged, .. } in self.0 {
            chunks.retain(|_| are_logged.next() != Some(&true));
            // The send fails when the transaction has stopped waiting, and tells its participants itself.
            let _ = unlogged.send(chunks);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use meridian_proto::{ProducerId, Sequence};

    use super::*;

    #[tokio::test]
    async fn an_outcome_stops_waiting_when_a_lock_in_its_chunk_is_wanted() {
        let outcomes = WaitingOutcomes::default();
        let transaction = TransactionId { producer: ProducerId(1), sequence: Sequence(1) };
        let chunks = vec![ChunkId(1), ChunkId(2)];
        let mut offer = pin!(outcomes.offer(NodeId(1), transaction, Ts(5), chunks.clone(), Duration::from_hours(1)));
        assert_eq!(offer.as_mut().now_or_never(), None);

        outcomes.hasten(NodeId(1), ChunkId(3));
        assert_eq!(offer.as_mut().now_or_never(), None);

        outcomes.hasten(NodeId(1), ChunkId(2));
        assert_eq!(offer.now_or_never(), Some(chunks));
    }
}
