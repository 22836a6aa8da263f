//! Ends a member whose group a recovery has replaced (R29). Such a group reaches no rows, but it would still answer
//! from its old catalog alone. Only the data nodes can tell it: the new group may be at other addresses.

use std::time::Duration;

use futures::future::join_all;
use meridian_cluster::ChannelPool;
use meridian_proto::catalog::{Node, NodeRole, NodeState};
use meridian_proto::wire::recovery_client::RecoveryClient;
use meridian_proto::{ClusterId, wire};

use crate::catalog::Catalog;
use crate::raft::RaftGroup;

/// Pause between two rounds of questions.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// Longest wait for an answer, and the silence of the leader after which the states of nodes are not trusted.
const PATIENCE: Duration = Duration::from_secs(1);

/// Most data nodes that are asked in one round. Any one of those that took part in the recovery knows.
const WITNESSES_MAX: usize = 8;

/// Some data nodes, and the generation of the catalog that lists them.
#[derive(Clone, Default)]
pub(super) struct RecoveryWitnesses {
    generation: u64,
    addresses: Vec<String>,
}

impl RecoveryWitnesses {
    /// Picks among the data nodes that `is_asked` accepts. Each round picks others.
    pub fn pick(catalog: &Catalog, round: usize, is_asked: impl Fn(&Node) -> bool) -> Self {
        let nodes: Vec<_> = catalog.nodes().filter(|node| node.role == NodeRole::Data && is_asked(node)).collect();
        let first = round.wrapping_mul(WITNESSES_MAX) % nodes.len().max(1);
        let picked = nodes[first..].iter().chain(&nodes[..first]).take(WITNESSES_MAX);
        Self {
            generation: catalog.recovered().generation,
            addresses: picked.map(|node| node.address.clone()).collect(),
        }
    }

    /// The reason to end, if one of the nodes belongs to a later group.
    pub async fn ask(&self, cluster: ClusterId, channels: &ChannelPool) -> Option<String> {
        let calls = self.addresses.iter().map(|address| async move {
            let mut client = RecoveryClient::new(channels.channel(address));
            let answer = tokio::time::timeout(PATIENCE, client.read_fence(wire::ReadFenceRequest {})).await;
            let fence = answer.ok()?.ok()?.into_inner();
            fence.group.filter(|_| fence.cluster_id == cluster.to_string())
        });
        let mut groups = join_all(calls).await.into_iter().flatten();
        let later =
            groups.find(|group| group.generation.is_some_and(|generation| generation.number > self.generation))?;
        Some(format!(
            "`meridian cluster recover` has replaced this node's meta group; start it with an empty directory and \
             --join {}",
            later.address
        ))
    }
}

/// Asks the data nodes that count as dead, or all while no leader is heard, for as long as the member runs. A member
/// applies its log only under a leader, so without one it also asks the nodes that are `logged`.
pub(super) async fn run(group: RaftGroup, logged: RecoveryWitnesses, channels: ChannelPool) {
    for round in 0.. {
        tokio::time::sleep(ASK_AGAIN).await;
        let is_current = group.is_current(PATIENCE);
        let is_asked = |node: &Node| !is_current || node.state == NodeState::Dead;
        let witnesses = group.read(|state| RecoveryWitnesses::pick(&state.catalog, round, is_asked));
        let mut reason = witnesses.ask(group.cluster(), &channels).await;
        if reason.is_none() && !is_current {
            reason = logged.ask(group.cluster(), &channels).await;
        }
        if let Some(reason) = reason {
            return group.expel(reason);
        }
    }
}
