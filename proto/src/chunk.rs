//! Chunks as the catalog describes them, and the groups by which they are placed.

use crate::ids::{ChunkId, Epoch, GroupId, NodeId, Slot, TableId, TransactionId};
use crate::replicas::ReplicaSet;
use crate::time::{TimeRange, TimeUs};

/// Tables whose equal slots lie on the same nodes: their space keys have the same types and numbers of cells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementGroup {
    pub id: GroupId,
    /// Types of the space keys with their numbers of cells. Hypertables with equal keys share a group.
    pub key: String,
    pub replication_factor: u16,
    /// Nodes for new chunks of each slot, the primary first. One entry per slot.
    pub slots: Vec<Vec<NodeId>>,
    /// The group whose id picks the shards: this one, or the one that it was split from.
    pub origin: GroupId,
    /// Nodes that keep no chunks of the group.
    pub detached: Vec<NodeId>,
    /// Nodes that keep their chunks and get no new ones.
    pub blocked: Vec<NodeId>,
}

impl PlacementGroup {
    /// Separator in a key between the dimensions and the nodes that the user chose.
    pub const PINNED: &str = " on ";

    /// The nodes that the user chose, or `None` for all.
    #[must_use]
    pub fn pinned(&self) -> Option<Vec<NodeId>> {
        let (_, nodes) = self.key.split_once(Self::PINNED)?;
        Some(nodes.split(',').filter_map(|node| node.parse().ok().map(NodeId)).collect())
    }

    /// Whether the group may use a data node.
    #[must_use]
    pub fn is_attached(&self, node: NodeId) -> bool {
        !self.detached.contains(&node) && self.pinned().is_none_or(|pinned| pinned.contains(&node))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    pub id: ChunkId,
    /// OID of the chunk, which is a relation to SQL clients.
    pub oid: u32,
    pub table: TableId,
    pub slot: Slot,
    pub range: TimeRange,
    /// Time of creation; `None` for a chunk of a release that did not record it.
    pub created: Option<TimeUs>,
    pub epoch: Epoch,
    pub primary: NodeId,
    /// Replicas in sync, including the primary.
    pub in_sync: Vec<NodeId>,
    pub lagging: Vec<NodeId>,
    /// In-sync replicas that may lack the end of their log (R27).
    pub suspects: Vec<NodeId>,
    /// The in-sync set that placement intends, the preferred primary first.
    pub wanted: Vec<NodeId>,
    /// Name of the last `move_chunk` or `copy_chunk`. Balancing leaves a chunk where such a call has put it.
    pub operation: Option<String>,
    pub state: ChunkState,
    /// Number of shards by which the chunk's shard on each node lies after the shard of its slot.
    pub shard_offset: u32,
}

impl Chunk {
    /// The replicas without the table's minimum and the spared one. Only the primary of an active chunk needs those.
    #[must_use]
    pub fn replicas(&self) -> ReplicaSet {
        ReplicaSet {
            epoch: self.epoch,
            primary: self.primary,
            in_sync: self.in_sync.clone(),
            lagging: self.lagging.clone(),
            suspects: self.suspects.clone(),
            wanted: self.wanted.clone(),
            in_sync_min: 1,
            spared: None,
        }
    }

    /// Nodes with a replica, in sync or not.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.in_sync.iter().chain(&self.lagging).copied()
    }

    #[must_use]
    pub fn lists(&self, node: NodeId) -> bool {
        self.nodes().any(|listed| listed == node)
    }

    /// Whether the primary has other replicas, in sync or lagging.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.in_sync.len() + self.lagging.len() > 1
    }

    /// Whether exactly the wanted nodes are in sync.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        self.wanted.len() == self.in_sync.len() && self.wanted.iter().all(|node| self.in_sync.contains(node))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkState {
    Active,
    /// Invisible to every statement of this version or a newer one (R14). The files are kept for older snapshots.
    Dropping,
}

/// A cell of a table. A writer needs a chunk for each cell of its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ChunkCell {
    pub table: TableId,
    pub slot: Slot,
    /// Start of the chunk interval; [`TimeUs::NEG_INFINITY`] for a plain table.
    pub start: TimeUs,
}

/// The chunks in which a transaction has write intents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntentChunks {
    pub transaction: TransactionId,
    pub record_chunk: ChunkId,
    pub participants: Vec<ChunkId>,
}
