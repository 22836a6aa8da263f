//! Draining, deleting and replacing data nodes. None of them takes a chunk's last replica.

use meridian_proto::catalog::{Chunk, ChunkState, Node, NodeRole, NodeState, PlacementFlags, PlacementGroup};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::placement::NodeChange;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{DATA_NODE_IN_USE, DUPLICATE_OBJECT, INSUFFICIENT_NUM_DATA_NODES, WRONG_OBJECT_TYPE};
use meridian_proto::{ChunkId, Incarnation, NodeId, Rejection};

use super::Catalog;
use super::groups::{is_plain_group, pinned_key, stays};

impl Catalog {
    pub(super) fn data_node(&self, id: NodeId) -> Result<&Node, Rejection> {
        match self.known_node(id)? {
            node if node.role == NodeRole::Data => Ok(node),
            node => Err(Rejection::catalog(WRONG_OBJECT_TYPE, format!("\"{}\" is not a data node", node.name))),
        }
    }

    pub(super) fn alter_node(&mut self, id: NodeId, change: NodeChange) -> Result<(), Rejection> {
        // R43: a member of the release before rejects the zone of an access node.
        let fits_any_role = matches!(change, NodeChange::Zone(_)) && self.cluster_version() >= ClusterVersion::SECOND;
        let mut node = match self.nodes.get(&id) {
            Some(node) if fits_any_role => Node::clone(node),
            _ => self.data_node(id)?.clone(),
        };
        match change {
            NodeChange::Address(address) => {
                if let Some(other) = self.data_nodes().find(|other| other.id != id && other.address == address) {
                    return Err(Rejection::catalog(
                        DUPLICATE_OBJECT,
                        format!("{address} is the address of data node \"{}\"", other.name),
                    ));
                }
                node.address = address;
            }
            NodeChange::Zone(zone) => node.flags.zone = zone,
            NodeChange::Draining(true) => {
                self.check_spare(&node)?;
                if node.state != NodeState::Live {
                    // A restore that has lost a chunk fails, and the drain then discards it (R51).
                    let is_spared = |chunk: &&Chunk| {
                        self.cluster_version() < ClusterVersion::SECOND
                            || !self.is_being_restored(&self.tables[&chunk.table])
                    };
                    self.check_other_replicas(&node, self.active_chunks_on(id).filter(is_spared))?;
                }
                node.flags.is_draining = true;
            }
            NodeChange::Draining(false) => node.flags.is_draining = false,
            NodeChange::Unavailable(is) => node.flags.is_unavailable = is,
            NodeChange::Full(is) => node.flags.is_full = is,
            NodeChange::Lost(is) => node.flags.is_lost = is && node.state == NodeState::Dead,
            NodeChange::Slow(is) => {
                self.set_slow(id, is);
                return Ok(());
            }
        }
        if node != *self.nodes[&id] {
            self.put_node(node);
        }
        Ok(())
    }

    pub(super) fn delete_node(&mut self, id: NodeId, force: bool) -> Result<(), Rejection> {
        let node = self.data_node(id)?;
        self.check_other_live_replicas(node)?;
        if !force {
            if let Some(chunk) = self.active_chunks_on(id).next() {
                let (name, table) = (&node.name, &self.tables[&chunk.table].name);
                let message = format!("data node \"{name}\" still holds data for distributed hypertable \"{table}\"");
                return Err(with_hint(
                    DATA_NODE_IN_USE,
                    message,
                    "Empty it with `meridian node drain`, or use force => true.",
                ));
            }
            self.check_spare(node)?;
        }
        self.forget_node(id)
    }

    /// Lets a node with an empty directory take a dead one's place. The new id fences the old directory, if it returns.
    pub(super) fn replace_node(&mut self, old: NodeId) -> Result<NodeId, Rejection> {
        let node = self.data_node(old)?.clone();
        if node.state == NodeState::Live {
            return Err(Rejection::catalog(DUPLICATE_OBJECT, format!("data node \"{}\" already exists", node.name)));
        }
        // Nobody has seen the rows of a running restore. It fails, and can be run again.
        let (restored, kept): (Vec<&Chunk>, Vec<&Chunk>) =
            self.active_chunks_on(old).partition(|chunk| self.is_being_restored(&self.tables[&chunk.table]));
        if let Some(chunk) = kept.iter().find(|chunk| chunk.in_sync == [old]) {
            let (name, table) = (&node.name, &self.tables[&chunk.table].name);
            let message = format!(
                "data node \"{name}\" already exists, and has the only replica of a chunk of \"{table}\"; if its disk \
                 is lost, CALL restore_lost_chunks() first"
            );
            return Err(Rejection::catalog(DUPLICATE_OBJECT, message));
        }
        // The other replicas may come back soon, as after a power cut.
        self.check_other_replicas(&node, kept.into_iter())
            .map_err(|rejection| Rejection::Unavailable(rejection.to_string()))?;
        let restores = restored.iter().filter_map(|chunk| pending_ddl_of(&self.tables[&chunk.table].namespace));
        for oid in restores.collect::<Vec<_>>() {
            if let Some(pending_ddl) = self.pending_ddls.get(&oid).cloned() {
                self.close_pending_ddl(&pending_ddl);
            }
        }
        self.counters.node += 1;
        let id = NodeId(self.counters.node);
        let flags = PlacementFlags { is_full: false, is_lost: false, is_slow: false, ..node.flags.clone() };
        self.put_node(Node { id, incarnation: Incarnation(0), flags, ..node });
        let changed = self
            .groups
            .values()
            .filter_map(|group| Some(with_successor(group, old, id)).filter(|next| *next != **group));
        for group in changed.collect::<Vec<_>>() {
            self.put_group(group);
        }
        self.forget_node(old)?;
        Ok(id)
    }

    /// Number of chunks on a node. A draining node is not empty while others may need the decisions of dropped ones.
    #[must_use]
    pub fn replica_count(&self, node: &Node) -> usize {
        let replicas = self.replicas.range((node.id, ChunkId(0))..=(node.id, ChunkId(u64::MAX)));
        let is_asked = node.flags.is_draining && node.state == NodeState::Live;
        replicas.filter(|(_, chunk)| is_asked || !self.dropping.contains_key(chunk)).count()
    }

    fn active_chunks_on(&self, node: NodeId) -> impl Iterator<Item = &Chunk> {
        self.chunks_on(node).map(|chunk| &**chunk).filter(|chunk| chunk.state == ChunkState::Active)
    }

    /// Checks that each chunk that is in sync on a node is also in sync on another live node.
    fn check_other_live_replicas(&self, node: &Node) -> Result<(), Rejection> {
        self.check_other_replicas(node, self.active_chunks_on(node.id))
    }

    pub(super) fn check_other_replicas<'a>(
        &self,
        node: &Node,
        mut chunks: impl Iterator<Item = &'a Chunk>,
    ) -> Result<(), Rejection> {
        let has_peer = |chunk: &Chunk| chunk.in_sync.iter().any(|other| *other != node.id && self.lives(*other));
        let last = chunks.find(|chunk| chunk.in_sync.contains(&node.id) && !has_peer(chunk));
        let Some(chunk) = last else { return Ok(()) };
        let (name, table) = (&node.name, &self.tables[&chunk.table].name);
        let message =
            format!("insufficient number of data nodes: \"{name}\" has the last replica of a chunk of \"{table}\"");
        Err(with_hint(
            INSUFFICIENT_NUM_DATA_NODES,
            message,
            "Drain the node while it runs. If it is lost, CALL restore_lost_chunks(), or drop those chunks.",
        ))
    }

    /// Checks that every table has enough nodes without this one. Plain tables make do with fewer replicas.
    fn check_spare(&self, node: &Node) -> Result<(), Rejection> {
        for table in self.tables.values() {
            let group = &self.groups[&table.group];
            let needed = usize::from(if is_plain_group(group) { table.in_sync_min } else { group.replication_factor });
            let others =
                self.data_nodes().filter(|other| other.id != node.id && stays(group, other) && !other.flags.is_lost);
            if stays(group, node) && others.take(needed).count() < needed {
                let message = format!(
                    "insufficient number of data nodes: \"{}\" needs {needed} other than \"{}\"",
                    table.name, node.name
                );
                return Err(with_hint(
                    INSUFFICIENT_NUM_DATA_NODES,
                    message,
                    "Add a data node, or lower the replication factor.",
                ));
            }
        }
        Ok(())
    }
}

/// A group in which `new` has the place of `old`.
fn with_successor(group: &PlacementGroup, old: NodeId, new: NodeId) -> PlacementGroup {
    let (mut next, mut pinned) = (group.clone(), group.pinned());
    let lists = next.slots.iter_mut().chain([&mut next.detached, &mut next.blocked]).chain(pinned.as_mut());
    lists.flatten().filter(|node| **node == old).for_each(|node| *node = new);
    if let Some(pinned) = pinned {
        next.key = pinned_key(&group.key, pinned);
    }
    next
}

pub(super) fn with_hint(sqlstate: &str, message: String, hint: &str) -> Rejection {
    Rejection::Catalog { sqlstate: sqlstate.to_owned(), message, hint: Some(hint.to_owned()) }
}
