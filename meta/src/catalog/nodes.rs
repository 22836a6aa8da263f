//! Nodes. A node joins under an id that is never reused, and the catalog counts its starts.

use meridian_proto::catalog::{CatalogObjectKey, ChunkState, Node, NodeRole, NodeState, PlacementFlags};
use meridian_proto::command::{CommandReply, JoinNode};
use meridian_proto::release::Release;
use meridian_proto::replicas::LogEnd;
use meridian_proto::sqlstate::{
    DUPLICATE_OBJECT, INVALID_PARAMETER_VALUE, OBJECT_IN_USE, OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_OBJECT,
};
use meridian_proto::start::{KnownStart, ProcessStart};
use meridian_proto::{Incarnation, NodeId, Rejection, timeline_segment};

use super::{Catalog, CommandOutcome};

/// The details that a process announces when it starts.
pub(super) struct StartAnnouncement {
    pub address: String,
    pub sql_address: Option<String>,
    pub shards: u16,
    pub log_end: LogEnd,
    pub release: Release,
}

impl Catalog {
    /// Adds a node to the cluster. It counts as dead until its first process has started.
    pub(super) fn join_node(&mut self, join: JoinNode) -> CommandOutcome {
        if join.address.is_empty() {
            return Err(Rejection::catalog(INVALID_PARAMETER_VALUE, "a node needs an address"));
        }
        if join.role == NodeRole::Data && join.shards == 0 {
            return Err(Rejection::catalog(INVALID_PARAMETER_VALUE, "a data node needs at least one shard"));
        }
        let Some(existing) = self.namesake(&join) else { return Ok(self.create_node(join)) };
        // The node may repeat its request because the answer was lost. After its first start, however, its identity is
        // on its disk and it no longer joins. A node that then joins under the same name has an empty directory, and
        // must not be taken for the one with the data.
        if existing.incarnation != Incarnation(0) {
            let mut message = format!("{} node \"{}\" already exists", existing.role.name(), existing.name);
            if existing.role == NodeRole::Access {
                message += &format!("; if it has lost its directory, run `meridian node remove {}` first", existing.id);
            }
            return Err(Rejection::catalog(DUPLICATE_OBJECT, message));
        }
        let node =
            Node { address: join.address, sql_address: join.sql_address, shards: join.shards, ..existing.clone() };
        let id = node.id;
        if node != *existing {
            self.put_node(node);
        }
        Ok(CommandReply::Node(id))
    }

    /// The node with the name of a joining one, or with its address if it has no name.
    #[must_use]
    pub fn namesake(&self, join: &JoinNode) -> Option<&Node> {
        let same = |node: &&Node| match join.name.is_empty() {
            true => node.address == join.address,
            false => node.name == join.name,
        };
        self.nodes.values().map(|node| &**node).filter(|node| node.role == join.role).find(same)
    }

    fn create_node(&mut self, join: JoinNode) -> CommandReply {
        self.counters.node += 1;
        let id = NodeId(self.counters.node);
        let name = if join.name.is_empty() { self.free_name(join.role) } else { join.name };
        self.put_node(Node {
            id,
            role: join.role,
            address: join.address,
            sql_address: join.sql_address,
            name,
            incarnation: Incarnation(0),
            shards: join.shards,
            state: NodeState::Dead,
            flags: PlacementFlags::default(),
            release: Release::default(),
        });
        CommandReply::Node(id)
    }

    fn free_name(&self, role: NodeRole) -> String {
        let prefix = match role {
            NodeRole::Access => "an",
            NodeRole::Data => "dn",
        };
        let taken = |name: &String| self.nodes.values().any(|node| node.role == role && node.name == *name);
        (1_u64..).map(|n| format!("{prefix}{n}")).find(|name| !taken(name)).unwrap_or_default()
    }

    pub(super) fn start_node(&mut self, start: &ProcessStart, announced: StartAnnouncement) -> CommandOutcome {
        let id = start.node;
        let node = self.known_node(id)?;
        if let Some(objection) = self.objection(start) {
            return Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, objection));
        }
        announced.release.check(self.cluster_version())?;
        let started = Node {
            incarnation: start.incarnation,
            address: announced.address,
            sql_address: announced.sql_address,
            shards: announced.shards,
            state: if node.state == NodeState::Draining { NodeState::Draining } else { NodeState::Live },
            flags: PlacementFlags { is_lost: false, is_stopping: false, ..node.flags.clone() },
            release: announced.release,
            ..node.clone()
        };
        if start.incarnation == node.incarnation {
            let same = started.address == node.address && started.shards == node.shards;
            let message = format!("incarnation {} of node {id} was registered by another process", start.incarnation);
            return if same {
                Ok(CommandReply::Done)
            } else {
                Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, message))
            };
        }
        if announced.log_end == LogEnd::Lost {
            return Err(Rejection::Protocol("a node with an empty disk joins under a new id".to_owned()));
        }
        let is_first = node.incarnation == Incarnation(0) && node.role == NodeRole::Data;
        self.put_node(started);
        if start.nonce.is_set() {
            self.start_nonces.insert(id, start.nonce);
        }
        // R3: no process may act in an epoch that was given to an earlier incarnation.
        self.restart_replicas(id, announced.log_end);
        if is_first {
            self.replace_groups();
        }
        Ok(CommandReply::Done)
    }

    /// Why the process of this start must not act, or `None`. An objection is final, even from a catalog that lags
    /// behind.
    #[must_use]
    pub fn objection(&self, start: &ProcessStart) -> Option<String> {
        let id = start.node;
        match self.nodes.get(&id) {
            // Ids are never reused, so a missing node was removed.
            None => self.gave_node_id(id).then(|| format!("node {id} was removed from the cluster")),
            Some(node) if self.is_given_up(id) => Some(format!(
                "data node \"{}\" was given up by `meridian cluster recover`, and cannot return; its files were kept",
                node.name
            )),
            Some(_) => self.known_start(id)?.objection(start),
        }
    }

    /// The last start of a node that the catalog knows.
    #[must_use]
    pub fn known_start(&self, id: NodeId) -> Option<KnownStart> {
        let incarnation = self.nodes.get(&id)?.incarnation;
        let nonce = self.start_nonces.get(&id).copied().unwrap_or_default();
        (incarnation > Incarnation(0)).then_some(KnownStart { incarnation, nonce })
    }

    pub(super) fn set_node_state(&mut self, id: NodeId, state: NodeState) -> CommandOutcome {
        let node = self.known_node(id)?;
        // A draining node stays so, whether it is alive or not.
        if node.state == state || node.state == NodeState::Draining {
            return Ok(CommandReply::Done);
        }
        let node = Node { state, flags: PlacementFlags { is_lost: false, ..node.flags.clone() }, ..node.clone() };
        self.put_node(node);
        Ok(CommandReply::Done)
    }

    pub(super) fn remove_node(&mut self, id: NodeId) -> CommandOutcome {
        let node = self.known_node(id)?;
        let name = node.name.clone();
        if let Some(chunk) = self.chunks_on(id).find(|chunk| chunk.state == ChunkState::Active) {
            let table = self.tables.get(&chunk.table).map_or("", |table| table.name.as_str());
            let message = format!("data node \"{name}\" still holds data for distributed hypertable \"{table}\"");
            return Err(Rejection::catalog(OBJECT_IN_USE, message));
        }
        self.forget_node(id)?;
        Ok(CommandReply::Done)
    }

    /// Removes a node with its replicas. Each of its active chunks must have another in-sync replica.
    pub(super) fn forget_node(&mut self, id: NodeId) -> Result<(), Rejection> {
        // The node may be lost for good. Then no process can tell the decisions of the dropped chunks that only it
        // had, so they are forgotten.
        let decided: Vec<_> = self.chunks_on(id).filter(|chunk| chunk.in_sync == [id]).map(|chunk| chunk.id).collect();
        decided.into_iter().for_each(|chunk| self.forget_dropped(chunk));
        self.evict_replicas(id);
        self.nodes.remove(&id);
        self.start_nonces.remove(&id);
        self.set_setting(timeline_segment::given_up(id), None)?;
        self.changed.insert(CatalogObjectKey::Node(id));
        self.replace_groups();
        Ok(())
    }

    pub(super) fn known_node(&self, id: NodeId) -> Result<&Node, Rejection> {
        let node = self.nodes.get(&id).map(|node| &**node);
        node.ok_or_else(|| Rejection::catalog(UNDEFINED_OBJECT, format!("node {id} does not exist")))
    }
}
