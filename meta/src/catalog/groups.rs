//! Placement groups. Hypertables with the same hash dimensions, replication factor and nodes share a group. A table
//! without hash dimensions has its own, so that small tables are spread over nodes and shards.

use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::catalog::{CatalogObjectKey, Hypertable, Node, NodeRole, NodeState, PlacementGroup, Table};
use meridian_proto::command::MetaCommand;
use meridian_proto::slot::shard_of;
use meridian_proto::{GroupId, NodeId, Slot, TableId};

use super::Catalog;
use super::hypertables::hash_class;
use crate::placement::{CandidateNode, Placement, PlacementProblem, by_node, place};

/// Prefix of the key of a rotating group. Such a group has one slot, which lists every node; its chunks start on the
/// nodes in turn.
const ROTATING: &str = "time";
/// Prefix of the key of a plain table's group.
const PLAIN: &str = "reference";
/// The setting that names the rule by which log entries place slots and chunks. Without it they follow [`by_node`].
const RULE: &str = "meridian.placement";
/// The value of [`RULE`] for [`place`].
const BY_SHARD: &str = "by shard";

/// Number of slots that each shard of each node leads.
pub(super) struct ShardLoads(BTreeMap<NodeId, Vec<u64>>);

impl Catalog {
    /// The command after which log entries place by shard. Earlier entries keep their results in every replay.
    #[must_use]
    pub fn place_by_shard() -> MetaCommand {
        MetaCommand::SetSetting { name: RULE.to_owned(), value: Some(BY_SHARD.to_owned()) }
    }

    #[must_use]
    pub fn places_by_shard(&self) -> bool {
        self.setting(RULE) == Some(BY_SHARD)
    }

    pub(super) fn create_plain_group(&mut self, table: TableId) -> GroupId {
        self.create_group(format!("{PLAIN}({table})"), self.plain_table_factor(), 1)
    }

    /// Replicas of plain tables: as many as any hypertable has, since its writes and joins may need them. The number is
    /// never below a table's minimum of in-sync replicas.
    pub(super) fn plain_table_factor(&self) -> u16 {
        let factors = self.groups.values().filter(|group| !is_plain_group(group)).map(|group| group.replication_factor);
        factors.chain(self.tables.values().map(|table| table.in_sync_min)).fold(self.default_factor(), Ord::max)
    }

    /// Changes the number of replicas of each plain table.
    pub(super) fn replicate_plain_tables(&mut self, factor: impl Fn(u16) -> u16) {
        let differing = self
            .groups
            .values()
            .filter(|group| is_plain_group(group) && factor(group.replication_factor) != group.replication_factor);
        for mut group in differing.map(|group| PlacementGroup::clone(group)).collect::<Vec<_>>() {
            group.replication_factor = factor(group.replication_factor);
            group.slots = self.place_group(&group, false);
            self.put_group(group);
        }
    }

    /// The group of a new hypertable: an existing one with the same key, or its own.
    pub(super) fn hypertable_group(
        &mut self,
        table: &Table,
        hypertable: &Hypertable,
        replication_factor: u16,
        pinned: &[NodeId],
    ) -> GroupId {
        let key = group_key(table, hypertable, pinned);
        self.replicate_plain_tables(|factor| factor.max(replication_factor));
        let existing = self
            .groups
            .values()
            .filter(|g| g.detached.is_empty() && g.blocked.is_empty())
            .find(|g| g.key == key && g.replication_factor == replication_factor);
        if let Some(group) = existing {
            return group.id;
        }
        self.create_group(key, replication_factor, hypertable.slot_count() as usize)
    }

    fn create_group(&mut self, key: String, replication_factor: u16, slot_count: usize) -> GroupId {
        self.counters.group += 1;
        let id = GroupId(self.counters.group);
        let mut group = PlacementGroup {
            id,
            key,
            replication_factor,
            slots: vec![Vec::new(); slot_count],
            origin: id,
            detached: Vec::new(),
            blocked: Vec::new(),
        };
        group.slots = self.place_group(&group, true);
        self.put_group(group);
        id
    }

    /// Removes the groups that a table had, unless some table still has them.
    pub(super) fn drop_groups_if_unused(&mut self, former: &Table) {
        for id in former.groups().collect::<BTreeSet<_>>() {
            if self.tables.values().flat_map(|table| table.groups()).all(|used| used != id) {
                self.remove_group(id);
            }
        }
    }

    pub(super) fn remove_group(&mut self, id: GroupId) {
        if self.groups.remove(&id).is_some() {
            self.changed.insert(CatalogObjectKey::Group(id));
        }
    }

    /// Places groups again after data nodes were added or removed. Groups without chunks are placed from scratch,
    /// others only where they lost a node.
    pub(super) fn replace_groups(&mut self) {
        let groups: Vec<GroupId> = self.groups.keys().copied().collect();
        let with_chunks = self.tables.values().filter(|table| self.chunks_of(table.id).next().is_some());
        let in_use: BTreeSet<GroupId> = with_chunks.flat_map(|table| table.groups()).collect();
        for id in groups {
            let group = &self.groups[&id];
            let slots = self.place_group(group, !in_use.contains(&id));
            if slots != group.slots {
                let group = PlacementGroup { slots, ..PlacementGroup::clone(group) };
                self.put_group(group);
            }
        }
    }

    /// Takes the leader's placement of a group, unless the group or one of its nodes is gone.
    pub(super) fn place_slots(&mut self, id: GroupId, slots: Placement) {
        let Some(group) = self.groups.get(&id) else { return };
        if slots.len() == group.slots.len() && slots.iter().flatten().all(|node| self.data_node(*node).is_ok()) {
            self.put_group(PlacementGroup { slots, ..PlacementGroup::clone(group) });
        }
    }

    /// Logs of earlier releases are replayed through this function. Its result under a rule must never change.
    pub(super) fn place_group(&self, group: &PlacementGroup, may_move: bool) -> Placement {
        let eligible: Vec<&Node> = self.data_nodes().filter(|node| stays(group, node)).collect();
        if is_rotating(group) {
            return vec![eligible.iter().map(|node| node.id).collect()];
        }
        // A node that is down keeps its slots. It gets no new ones while other nodes are alive.
        let holds = |node: &Node| group.slots.iter().any(|slot| slot.contains(&node.id));
        let nobody_lives = eligible.iter().all(|node| node.state != NodeState::Live);
        let loads = self.loads(Some(group.id));
        let nodes = eligible
            .into_iter()
            .filter(|node| nobody_lives || node.state == NodeState::Live || (!may_move && holds(node)));
        let candidates = candidates(group, nodes, &loads, |node| is_willing(group, node));
        let replicas = usize::from(group.replication_factor);
        let rule = if self.places_by_shard() { place } else { by_node::place };
        rule(&PlacementProblem { candidates, slot_count: group.slots.len(), replicas, may_move }, &group.slots)
    }

    /// The loads from groups other than `except`.
    pub(super) fn loads(&self, except: Option<GroupId>) -> ShardLoads {
        let mut loads =
            ShardLoads(self.data_nodes().map(|node| (node.id, vec![0; node.shards.max(1).into()])).collect());
        for group in self.groups.values().filter(|group| Some(group.id) != except && !is_rotating(group)) {
            loads.add(group, &group.slots);
        }
        loads
    }

    /// Adds the first of the `offered` nodes that accept chunks until there are `replicas`. Other zones go first.
    pub(super) fn add_replicas(
        &self,
        group: &PlacementGroup,
        nodes: &mut Vec<NodeId>,
        replicas: usize,
        offered: &[NodeId],
    ) {
        while nodes.len() < replicas {
            let is_apart = |node: &&Node| {
                let zone = &node.flags.zone;
                zone.is_empty() || nodes.iter().all(|other| self.nodes[other].flags.zone != *zone)
            };
            let free = offered.iter().filter(|id| !nodes.contains(id)).map(|id| &*self.nodes[id]);
            let mut free = free.filter(|node| accepts(group, node));
            let Some(node) = free.clone().find(is_apart).or_else(|| free.next()) else { return };
            nodes.push(node.id);
        }
    }

    /// Adds any nodes until there are `replicas`. The chunks of a slot get the same ones.
    pub(super) fn add_spare_replicas(
        &self,
        group: &PlacementGroup,
        nodes: &mut Vec<NodeId>,
        replicas: usize,
        slot: Slot,
    ) {
        if nodes.len() < replicas {
            self.add_replicas(group, nodes, replicas, &self.spare_nodes(group, slot));
        }
    }

    /// All live data nodes, in the order in which they stand in for the nodes of a slot.
    pub(super) fn spare_nodes(&self, group: &PlacementGroup, slot: Slot) -> Vec<NodeId> {
        let mut all: Vec<NodeId> = self.live_data_nodes().map(|node| node.id).collect();
        let rotation = (group.id.0 as usize + slot.0 as usize) % all.len().max(1);
        all.rotate_left(rotation);
        all
    }

    pub(super) fn data_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(|node| &**node).filter(|node| node.role == NodeRole::Data)
    }

    pub(super) fn live_data_nodes(&self) -> impl Iterator<Item = &Node> {
        self.data_nodes().filter(|node| node.state == NodeState::Live)
    }
}

impl ShardLoads {
    pub(super) fn add(&mut self, group: &PlacementGroup, slots: &Placement) {
        for (nodes, slot) in slots.iter().zip(0..) {
            if let Some(shards) = nodes.first().and_then(|primary| self.0.get_mut(primary)) {
                let shard = shard_of(group.origin, Slot(slot), 0, shards.len() as u16);
                shards[usize::from(shard.0)] += 1;
            }
        }
    }

    /// The loads of a node's shards in the order of the group's slots.
    fn of(&self, group: &PlacementGroup, node: NodeId) -> Vec<u64> {
        let mut shards = self.0[&node].clone();
        let first = shard_of(group.origin, Slot(0), 0, shards.len() as u16);
        shards.rotate_left(first.0.into());
        shards
    }
}

/// Whether the group's chunks may stay on a node.
pub(super) fn stays(group: &PlacementGroup, node: &Node) -> bool {
    node.state != NodeState::Draining && !node.flags.is_draining && group.is_attached(node.id)
}

/// Whether neither an operator nor a full disk keeps new chunks of the group from a node.
pub(super) fn is_willing(group: &PlacementGroup, node: &Node) -> bool {
    let is_barred = group.blocked.contains(&node.id) || group.detached.contains(&node.id);
    !(is_barred || node.flags.is_draining || node.flags.is_unavailable || node.flags.is_full)
}

/// Whether a node can take a new replica now.
pub(super) fn accepts(group: &PlacementGroup, node: &Node) -> bool {
    node.state == NodeState::Live && !node.flags.is_stopping && is_willing(group, node) && group.is_attached(node.id)
}

pub(super) fn candidates<'a>(
    group: &PlacementGroup,
    nodes: impl Iterator<Item = &'a Node>,
    loads: &ShardLoads,
    is_open: impl Fn(&Node) -> bool,
) -> Vec<CandidateNode> {
    let mut zones = BTreeMap::new();
    let candidate = |node: &'a Node| {
        let (zone, next) = (node.flags.zone.as_str(), zones.len());
        let shard_loads = loads.of(group, node.id);
        CandidateNode {
            node: node.id,
            weight: u32::from(node.shards),
            load: shard_loads.iter().sum(),
            shard_loads,
            zone: (!zone.is_empty()).then(|| *zones.entry(zone).or_insert(next)),
            is_open: is_open(node),
        }
    };
    nodes.map(candidate).collect()
}

pub(super) fn is_plain_group(group: &PlacementGroup) -> bool {
    group.key.starts_with(PLAIN)
}

/// Whether the group has a single slot with all its nodes, over which its intervals rotate.
pub(super) fn is_rotating(group: &PlacementGroup) -> bool {
    group.key.starts_with(ROTATING)
}

/// The key of a group. Example: `hash(text:4, int:16) on 3,4` has two dimensions and lies on nodes 3 and 4.
fn group_key(table: &Table, hypertable: &Hypertable, pinned: &[NodeId]) -> String {
    let dimension = |column, cells| {
        let class = table.schema.column(column).and_then(|column| hash_class(&column.sql_type)).unwrap_or("none");
        format!("{class}:{cells}")
    };
    let dimensions: Vec<String> = hypertable.space.iter().map(|d| dimension(d.column, d.cells)).collect();
    let key = if let Some(hidden) = &hypertable.chosen.hidden_key {
        format!("hash(hidden:{})", hidden.slots)
    } else if dimensions.is_empty() {
        format!("{ROTATING}({})", table.id)
    } else {
        format!("hash({})", dimensions.join(", "))
    };
    if pinned.is_empty() { key } else { pinned_key(&key, pinned.to_vec()) }
}

/// A key with other chosen nodes.
pub(super) fn pinned_key(key: &str, mut pinned: Vec<NodeId>) -> String {
    pinned.sort_unstable();
    pinned.dedup();
    let dimensions = key.split_once(PlacementGroup::PINNED).map_or(key, |(dimensions, _)| dimensions);
    let nodes: Vec<String> = pinned.iter().map(NodeId::to_string).collect();
    format!("{dimensions}{}{}", PlacementGroup::PINNED, nodes.join(","))
}
