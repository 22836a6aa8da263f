//! Commands that change where the replicas of chunks lie.

use crate::ids::{ChunkId, Epoch, GroupId, Incarnation, NodeId, TableId};
use crate::replicas::InSyncProposal;
use crate::wire;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementCommand {
    /// A primary's requests for other in-sync sets (R7). Stale ones are skipped.
    Propose {
        node: NodeId,
        proposals: Vec<(ChunkId, InSyncProposal)>,
    },
    /// Marks a damaged replica as lagging. Rejected unless a sound replica remains.
    DiscardReplica {
        chunk: ChunkId,
        node: NodeId,
    },
    /// Marks nodes as dead and fails over all their chunks.
    LoseNodes {
        nodes: Vec<NodeId>,
        /// Nodes whose last heartbeat is late. They may be dead too, so no chunk is left to them alone.
        doubtful: Vec<NodeId>,
    },
    /// Steps of the leader's plan. Stale ones are skipped.
    Steer(Vec<ChunkStep>),
    PlaceSlots {
        group: GroupId,
        slots: Vec<Vec<NodeId>>,
    },
    AlterNode {
        node: NodeId,
        change: NodeChange,
    },
    /// Gives the name and the slots of a dead data node to a new, empty one, and answers its id.
    ReplaceNode {
        node: NodeId,
    },
    /// Removes a data node. With `force` it may have replicas, as long as each chunk keeps another one.
    DeleteNode {
        node: NodeId,
        force: bool,
    },
    /// Changes the placement of all of these hypertables, or of none.
    AlterTables {
        tables: Vec<TableId>,
        change: TableChange,
        force: bool,
    },
    MoveChunk(MoveChunk),
    /// Ends a move or copy where it stands.
    CancelMove {
        operation: String,
    },
    /// Stops or resumes moves that only even out the nodes.
    PauseBalancing(bool),
    HandOver(HandOver),
}

/// A node's request that others lead its chunks (R42). One of an earlier process is skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandOver {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// Data nodes that have just answered a call. No other node takes over, since it may have died unnoticed.
    pub peers: Vec<NodeId>,
    pub chunks: Vec<ChunkId>,
    pub occasion: HandoverReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverReason {
    /// The leader has asked for it, and the node stays.
    Balance,
    /// The node is marked as stopping.
    Stopping,
    /// The node also hands over all other chunks, and leaves their in-sync sets.
    Stopped,
}

/// The next primary and wanted nodes of a chunk that is still in `epoch`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkStep {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub primary: NodeId,
    pub wanted: Vec<NodeId>,
}

/// A change of a data node's address or [`PlacementFlags`](crate::catalog::PlacementFlags).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeChange {
    Address(String),
    Zone(String),
    Draining(bool),
    Unavailable(bool),
    Full(bool),
    Lost(bool),
    /// A node that becomes slow takes the place of any other slow node.
    Slow(bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableChange {
    ReplicationFactor(u16),
    Attach(NodeId),
    Detach(NodeId),
    Block(NodeId),
    Allow(NodeId),
}

/// `move_chunk` or `copy_chunk`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveChunk {
    pub chunk: ChunkId,
    pub source: NodeId,
    pub destination: NodeId,
    pub keeps_source: bool,
    pub operation: String,
}

impl wire::MoveState {
    /// The state as views and commands show it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Blocked => "blocked",
        }
    }
}
