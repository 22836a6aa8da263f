//! Which transactions wait for the row locks of which others, on all data nodes (R21).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use meridian_proto::{TransactionId, wire};
use tokio::time::Instant;
use tracing::debug;

use crate::Cluster;

#[derive(Default)]
pub struct WaitForGraph(BTreeMap<TransactionId, BTreeSet<TransactionId>>);

impl WaitForGraph {
    /// Leaves out the nodes that do not answer in time, and does not wait for dead ones.
    pub async fn collect(cluster: &Cluster, deadline: Instant) -> Self {
        let (view, mut graph) = (cluster.catalog.current(), Self::default());
        for answer in join_all(view.live_data_nodes().map(|node| cluster.waits(node.id, deadline))).await {
            match answer {
                Ok(response) => response.waits.into_iter().for_each(|wait| graph.add(wait)),
                Err(error) => debug!(error = %error.rejection, "could not read a data node's lock waits"),
            }
        }
        graph
    }

    fn add(&mut self, wait: wire::Wait) {
        let id = |wire: wire::Transaction| TransactionId::try_from(wire).ok();
        if let Some(waiter) = wait.waiter.and_then(id) {
            self.0.entry(waiter).or_default().extend(wait.holders.into_iter().filter_map(id));
        }
    }

    /// The transactions that these wait for, directly or through others.
    #[must_use]
    pub fn blockers_of(&self, mut waiters: Vec<TransactionId>) -> BTreeSet<TransactionId> {
        let mut blockers = BTreeSet::new();
        while let Some(waiter) = waiters.pop() {
            waiters.extend(self.0.get(&waiter).into_iter().flatten().filter(|holder| blockers.insert(**holder)));
        }
        blockers
    }

    /// Whether this transaction is in a cycle of waits, and none in that cycle is younger. Sequences of different
    /// gateways say little about time, but every member of the cycle comes to the same answer.
    pub(crate) fn is_victim(&self, own: TransactionId) -> bool {
        let blockers = self.blockers_of(vec![own]);
        let mut cycle = blockers.iter().filter(|other| self.blockers_of(vec![**other]).contains(&own));
        let age = |id: &TransactionId| (id.sequence, id.producer);
        blockers.contains(&own) && cycle.all(|other| age(other) <= age(&own))
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::{ProducerId, Sequence};

    use super::*;

    fn id(sequence: u64) -> TransactionId {
        TransactionId { producer: ProducerId(1), sequence: Sequence(sequence) }
    }

    #[test]
    fn the_youngest_transaction_is_the_deadlock_victim() {
        let ring = [(1, vec![2]), (2, vec![3, 9]), (3, vec![1]), (4, vec![1])];
        let graph =
            WaitForGraph(ring.into_iter().map(|(from, to)| (id(from), to.into_iter().map(id).collect())).collect());
        let victims: Vec<u64> = (1..=9).filter(|one| graph.is_victim(id(*one))).collect();
        assert_eq!(victims, [3], "4 waits for the ring, 9 for nobody");
    }
}
