//! Admits nodes with empty directories: new ones, and data nodes whose disks were lost.

use std::time::Duration;

use meridian_proto::catalog::{NodeRole, NodeState};
use meridian_proto::command::{CommandReply, JoinNode, MetaCommand};
use meridian_proto::placement::{NodeChange, PlacementCommand};
use meridian_proto::{Incarnation, NodeId, Rejection};
use tokio::time::Instant;

use super::RunningMember;

/// Longest wait to learn whether a node is alive. The joining node then asks again.
const VERDICT_WAIT: Duration = Duration::from_secs(4);
const LOOK: Duration = Duration::from_millis(50);

impl RunningMember {
    /// Answers the node's id. If another member leads, returns its address.
    pub(super) async fn admit(&self, join: JoinNode) -> Result<Result<CommandReply, String>, Rejection> {
        // A new group has a leader before its first entry, which gives the founder the id that it already uses.
        if !self.group.read(|state| state.catalog.gave_node_id(NodeId(1))) {
            return Err(Rejection::Unavailable("the cluster is still being created".to_owned()));
        }
        let namesake = self.group.read(|state| state.catalog.namesake(&join).cloned());
        let Some(old) = namesake.filter(|old| old.role == NodeRole::Data && old.incarnation > Incarnation(0)) else {
            return self.command(MetaCommand::JoinNode(join)).await;
        };
        // The old process may have died a moment ago. Its next heartbeat, or the lack of one, tells.
        let started = Instant::now();
        while self.lives(old.id) && self.observed.heartbeat(old.id).is_none_or(|heartbeat| heartbeat.at < started) {
            if started.elapsed() > VERDICT_WAIT {
                return Err(Rejection::Unavailable(format!("data node \"{}\" may still be alive", old.name)));
            }
            tokio::time::sleep(LOOK).await;
        }
        self.command(MetaCommand::Placement(PlacementCommand::ReplaceNode { node: old.id })).await
    }

    pub(super) async fn note_zone(
        &self,
        node: NodeId,
        zone: String,
    ) -> Result<Result<CommandReply, String>, Rejection> {
        if self.group.read(|state| state.catalog.node(node).is_none_or(|known| known.flags.zone == zone)) {
            return Ok(Ok(CommandReply::Done));
        }
        self.command(MetaCommand::Placement(PlacementCommand::AlterNode { node, change: NodeChange::Zone(zone) })).await
    }

    fn lives(&self, node: NodeId) -> bool {
        self.group.read(|state| state.catalog.node(node).is_some_and(|node| node.state == NodeState::Live))
    }
}
