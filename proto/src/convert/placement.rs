//! Commands of placement.

use super::{ConvertError, into_all, narrow, required};
use crate::ids::{ChunkId, Epoch, GroupId, Incarnation, NodeId};
use crate::placement::{ChunkStep, HandOver, HandoverReason, MoveChunk, NodeChange, PlacementCommand, TableChange};
use crate::replicas::InSyncProposal;
use crate::wire::placement_command as message;
use crate::wire::placement_command::hand_over::Occasion as WireOccasion;
use crate::wire::{self, placement_command::Command as Wire};

impl From<PlacementCommand> for wire::PlacementCommand {
    fn from(command: PlacementCommand) -> Self {
        let command = match command {
            PlacementCommand::Propose { node, proposals } => {
                Wire::Propose(message::Propose { node: node.0, proposals: into_all(proposals) })
            }
            PlacementCommand::DiscardReplica { chunk, node } => {
                Wire::DiscardCopy(message::DiscardCopy { chunk: chunk.0, node: node.0 })
            }
            PlacementCommand::LoseNodes { nodes, doubtful } => {
                Wire::LoseNodes(message::LoseNodes { nodes: into_all(nodes), doubtful: into_all(doubtful) })
            }
            PlacementCommand::Steer(steps) => Wire::Steer(message::Steer { steps: into_all(steps) }),
            PlacementCommand::PlaceSlots { group, slots } => {
                let slots = slots.into_iter().map(|nodes| wire::NodeIds { ids: into_all(nodes) }).collect();
                Wire::PlaceSlots(message::PlaceSlots { group: group.0, slots })
            }
            PlacementCommand::AlterNode { node, change } => {
                Wire::AlterNode(message::AlterNode { node: node.0, change: Some(change.into()) })
            }
            PlacementCommand::ReplaceNode { node } => Wire::ReplaceNode(node.0),
            PlacementCommand::DeleteNode { node, force } => {
                Wire::DeleteNode(message::DeleteNode { node: node.0, force })
            }
            PlacementCommand::AlterTables { tables, change, force } => {
                Wire::AlterTables(message::AlterTables { tables: into_all(tables), change: Some(change.into()), force })
            }
            PlacementCommand::MoveChunk(request) => Wire::MoveChunk(message::MoveChunk {
                chunk: request.chunk.0,
                source: request.source.0,
                destination: request.destination.0,
                keeps_source: request.keeps_source,
                operation: request.operation,
            }),
            PlacementCommand::CancelMove { operation } => Wire::CancelMove(operation),
            PlacementCommand::PauseBalancing(is_paused) => Wire::PauseBalancing(is_paused),
            PlacementCommand::HandOver(request) => Wire::HandOver(message::HandOver {
                node: request.node.0,
                incarnation: request.incarnation.0,
                peers: into_all(request.peers),
                chunks: into_all(request.chunks),
                occasion: match request.occasion {
                    HandoverReason::Balance => WireOccasion::Balance,
                    HandoverReason::Stopping => WireOccasion::Stopping,
                    HandoverReason::Stopped => WireOccasion::Stopped,
                }
                .into(),
            }),
        };
        Self { command: Some(command) }
    }
}

impl TryFrom<wire::PlacementCommand> for PlacementCommand {
    type Error = ConvertError;

    fn try_from(wire: wire::PlacementCommand) -> Result<Self, ConvertError> {
        Ok(match required(wire.command, "placement command")? {
            Wire::Propose(request) => {
                Self::Propose { node: NodeId(request.node), proposals: into_all(request.proposals) }
            }
            Wire::DiscardCopy(copy) => Self::DiscardReplica { chunk: ChunkId(copy.chunk), node: NodeId(copy.node) },
            Wire::LoseNodes(lose) => Self::LoseNodes { nodes: into_all(lose.nodes), doubtful: into_all(lose.doubtful) },
            Wire::Steer(steer) => Self::Steer(into_all(steer.steps)),
            Wire::PlaceSlots(place) => Self::PlaceSlots {
                group: GroupId(place.group),
                slots: place.slots.into_iter().map(|nodes| into_all(nodes.ids)).collect(),
            },
            Wire::AlterNode(alter) => {
                Self::AlterNode { node: NodeId(alter.node), change: required(alter.change, "change of a node")?.into() }
            }
            Wire::ReplaceNode(node) => Self::ReplaceNode { node: NodeId(node) },
            Wire::DeleteNode(delete) => Self::DeleteNode { node: NodeId(delete.node), force: delete.force },
            Wire::AlterTables(alter) => Self::AlterTables {
                tables: into_all(alter.tables),
                change: required(alter.change, "change of a placement")?.try_into()?,
                force: alter.force,
            },
            Wire::MoveChunk(request) => Self::MoveChunk(MoveChunk {
                chunk: ChunkId(request.chunk),
                source: NodeId(request.source),
                destination: NodeId(request.destination),
                keeps_source: request.keeps_source,
                operation: request.operation,
            }),
            Wire::CancelMove(operation) => Self::CancelMove { operation },
            Wire::PauseBalancing(is_paused) => Self::PauseBalancing(is_paused),
            Wire::HandOver(request) => Self::HandOver(HandOver {
                occasion: match request.occasion() {
                    WireOccasion::Balance => HandoverReason::Balance,
                    WireOccasion::Stopping => HandoverReason::Stopping,
                    WireOccasion::Stopped => HandoverReason::Stopped,
                },
                node: NodeId(request.node),
                incarnation: Incarnation(request.incarnation),
                peers: into_all(request.peers),
                chunks: into_all(request.chunks),
            }),
        })
    }
}

impl From<(ChunkId, InSyncProposal)> for message::Proposal {
    fn from((chunk, InSyncProposal { epoch, in_sync, is_aligned }): (ChunkId, InSyncProposal)) -> Self {
        Self { chunk: chunk.0, epoch: epoch.0, in_sync: into_all(in_sync), is_aligned }
    }
}

impl From<message::Proposal> for (ChunkId, InSyncProposal) {
    fn from(message::Proposal { chunk, epoch, in_sync, is_aligned }: message::Proposal) -> Self {
        (ChunkId(chunk), InSyncProposal { epoch: Epoch(epoch), in_sync: into_all(in_sync), is_aligned })
    }
}

impl From<ChunkStep> for message::ChunkStep {
    fn from(step: ChunkStep) -> Self {
        Self { chunk: step.chunk.0, epoch: step.epoch.0, primary: step.primary.0, wanted: into_all(step.wanted) }
    }
}

impl From<message::ChunkStep> for ChunkStep {
    fn from(message::ChunkStep { chunk, epoch, primary, wanted }: message::ChunkStep) -> Self {
        Self { chunk: ChunkId(chunk), epoch: Epoch(epoch), primary: NodeId(primary), wanted: into_all(wanted) }
    }
}

impl From<NodeChange> for message::alter_node::Change {
    fn from(change: NodeChange) -> Self {
        match change {
            NodeChange::Address(address) => Self::Address(address),
            NodeChange::Zone(zone) => Self::Zone(zone),
            NodeChange::Draining(is) => Self::Draining(is),
            NodeChange::Unavailable(is) => Self::Unavailable(is),
            NodeChange::Full(is) => Self::Full(is),
            NodeChange::Lost(is) => Self::Lost(is),
            NodeChange::Slow(is) => Self::Slow(is),
        }
    }
}

impl From<message::alter_node::Change> for NodeChange {
    fn from(change: message::alter_node::Change) -> Self {
        use message::alter_node::Change;
        match change {
            Change::Address(address) => Self::Address(address),
            Change::Zone(zone) => Self::Zone(zone),
            Change::Draining(is) => Self::Draining(is),
            Change::Unavailable(is) => Self::Unavailable(is),
            Change::Full(is) => Self::Full(is),
            Change::Lost(is) => Self::Lost(is),
            Change::Slow(is) => Self::Slow(is),
        }
    }
}

impl From<TableChange> for message::alter_tables::Change {
    fn from(change: TableChange) -> Self {
        match change {
            TableChange::ReplicationFactor(factor) => Self::ReplicationFactor(factor.into()),
            TableChange::Attach(node) => Self::Attach(node.0),
            TableChange::Detach(node) => Self::Detach(node.0),
            TableChange::Block(node) => Self::Block(node.0),
            TableChange::Allow(node) => Self::Allow(node.0),
        }
    }
}

impl TryFrom<message::alter_tables::Change> for TableChange {
    type Error = ConvertError;

    fn try_from(change: message::alter_tables::Change) -> Result<Self, ConvertError> {
        use message::alter_tables::Change;
        Ok(match change {
            Change::ReplicationFactor(factor) => Self::ReplicationFactor(narrow(factor, "replication factor")?),
            Change::Attach(node) => Self::Attach(NodeId(node)),
            Change::Detach(node) => Self::Detach(NodeId(node)),
            Change::Block(node) => Self::Block(NodeId(node)),
            Change::Allow(node) => Self::Allow(NodeId(node)),
        })
    }
}
