//! Nodes that answer late, and the catalog's mark of the slow one (R61). No promise may depend on that mark being
//! right, so random runs set it at any time.

use meridian_proto::NodeId;
use meridian_proto::replicas::ReplicaSet;

use super::history::EventCounts;
use super::meta::replicas;
use super::network::{LinkFault, pass};
use super::plant::{ClusterBug, SparingBug};
use super::workload::run_beside;
use super::{NODES, SimCluster};

/// Changes of the slow node in a random run. They last about as long as its other faults.
const TURNS: usize = 5;

/// Runs one seed in which nodes become slow and return, among all other faults.
pub fn run_beside_slow_nodes(seed: u64, plant: Option<ClusterBug>) -> Result<EventCounts, String> {
    run_beside(seed, plant, async |cluster| {
        let network = &cluster.network;
        // No node has lost its disk yet.
        cluster.create_chunk(ReplicaSet { in_sync_min: network.pick(&[1, 2]), ..replicas(&NODES[1..]) });
        for _ in 0..TURNS {
            let node = network.pick(&NODES);
            cluster.delay_replication(node, network.pick(&[0, 10, 25]));
            pass(network.below(100)).await;
            cluster.mark_slow(network.pick(&[Some(node), Some(node), Some(network.pick(&NODES)), None]));
            pass(network.below(500)).await;
            cluster.delay_replication(node, 0);
        }
        cluster.mark_slow(None);
    })
}

impl SimCluster {
    /// Delays the messages between a node and the other data nodes, in each direction.
    pub fn delay_replication(&self, node: NodeId, ms: u64) {
        for other in NODES.into_iter().filter(|other| *other != node) {
            self.network.set(node, other, LinkFault::Slow(ms));
            self.network.set(other, node, LinkFault::Slow(ms));
        }
    }

    pub fn mark_slow(&self, node: Option<NodeId>) {
        let former = self.change(|catalog| std::mem::replace(&mut catalog.slow_node, node));
        let catalog = self.catalog();
        if catalog.sparing_bug == Some(SparingBug::EpochsKept) {
            return;
        }

        let is_concerned = |set: &ReplicaSet| set.peers().any(|peer| [former, node].contains(&Some(peer)));
        for chunk in catalog.chunks.keys() {
            self.change_set(*chunk, |set| {
                is_concerned(set).then(|| ReplicaSet { epoch: set.epoch.next(), ..set.clone() })
            });
        }
    }

    pub fn set_zones(&self, zones: &[(NodeId, &'static str)]) {
        self.change(|catalog| catalog.zones = zones.iter().copied().collect());
    }

    pub fn plant_sparing_bug(&self, bug: SparingBug) {
        self.change(|catalog| catalog.sparing_bug = Some(bug));
    }
}
