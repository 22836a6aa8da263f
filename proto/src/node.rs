//! The catalog's entry of a node: its role, address and liveness.

use crate::ids::{Incarnation, NodeId};
use crate::release::Release;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum NodeRole {
    Access,
    Data,
}

impl NodeRole {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Access => "access",
            Self::Data => "data",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: NodeId,
    pub role: NodeRole,
    /// `host:port` of the node-to-node service.
    pub address: String,
    /// `host:port` for SQL clients; access nodes only.
    pub sql_address: Option<String>,
    /// The name that the user gave the node, such as `dn1`. Unique per role.
    pub name: String,
    pub incarnation: Incarnation,
    /// Shards of a data node, 0 for an access node.
    pub shards: u16,
    pub state: NodeState,
    pub flags: PlacementFlags,
    /// The binary of the last start.
    pub release: Release,
}

/// The properties of a data node that guide placement, apart from whether it is alive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementFlags {
    /// Label of the nodes that may fail together; empty if there is none.
    pub zone: String,
    /// Its replicas are moved to other nodes.
    pub is_draining: bool,
    /// Set by `alter_data_node`: it gets no new chunks, and leads only those that no other node can.
    pub is_unavailable: bool,
    /// It has no space for writes, and is treated like an unavailable node.
    pub is_full: bool,
    /// It has been dead for so long that its replicas are replaced.
    pub is_lost: bool,
    /// Its process is in an orderly stop, or has ended by one (R42).
    pub is_stopping: bool,
    /// It answers far later than the others, so writes avoid it (R69). At most one node is slow.
    pub is_slow: bool,
}

impl Node {
    /// The state as views and commands show it.
    #[must_use]
    pub fn condition(&self) -> &'static str {
        match self.state {
            NodeState::Dead if self.incarnation == Incarnation(0) => "joining",
            NodeState::Dead => "down",
            NodeState::Draining => "draining",
            NodeState::Live if self.flags.is_stopping => "stopping",
            NodeState::Live if self.flags.is_draining => "draining",
            NodeState::Live if self.flags.is_full => "read-only",
            NodeState::Live if self.flags.is_unavailable => "unavailable",
            NodeState::Live if self.flags.is_slow => "slow",
            NodeState::Live => "active",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    Live,
    /// No heartbeat for longer than allowed.
    Dead,
    /// An access node that is leaving the meta group.
    Draining,
}

impl NodeState {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Dead => "dead",
            Self::Draining => "draining",
        }
    }
}
