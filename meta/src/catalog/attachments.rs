//! The data nodes and the replication factor of one hypertable. A table that differs from its group gets a group of
//! its own with the same slots and shards. The leader's plan then moves its chunks.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_proto::catalog::{Chunk, PlacementGroup, Table};
use meridian_proto::continuous::ContinuousView;
use meridian_proto::placement::TableChange;
use meridian_proto::sqlstate::{HYPERTABLE_NOT_EXIST, INSUFFICIENT_NUM_DATA_NODES};
use meridian_proto::{GroupId, NodeId, Rejection, TableId};

use super::Catalog;
use super::data_nodes::with_hint;
use super::groups::{pinned_key, stays};
use super::hypertables::check_factor;

impl Catalog {
    pub(super) fn alter_placement(
        &mut self,
        tables: &[TableId],
        change: TableChange,
        force: bool,
    ) -> Result<(), Rejection> {
        let tables = self.with_aggregates(tables);
        let mut changed = Vec::new();
        for id in &tables {
            let table = self.tables.get(id).ok_or_else(|| Rejection::Conflict(format!("table {id} was dropped")))?;
            for former in table.groups().collect::<BTreeSet<_>>() {
                changed.push((*id, former, self.changed_group(table, former, change, force)?));
            }
        }
        changed.into_iter().for_each(|(table, former, group)| self.regroup(table, former, group));
        if let TableChange::ReplicationFactor(_) = change {
            // The new factor also holds for chunks that were moved or copied by hand.
            let by_hand =
                tables.iter().flat_map(|table| self.chunks_of(*table)).filter(|chunk| chunk.operation.is_some());
            for chunk in by_hand.cloned().collect::<Vec<_>>() {
                self.put_chunk(Chunk { operation: None, ..chunk });
            }
            let factor = self.plain_table_factor();
            self.replicate_plain_tables(|_| factor);
        }
        Ok(())
    }

    /// These tables and the materializations of all continuous aggregates above them.
    pub(super) fn with_aggregates(&self, tables: &[TableId]) -> Vec<TableId> {
        let mut all = tables.to_vec();
        let aggregates = || self.objects.values().filter_map(|object| object.continuous());
        while let Some(next) =
            aggregates().find(|aggregate| all.contains(&aggregate.source) && !all.contains(&aggregate.materialization))
        {
            all.push(next.materialization);
        }
        all
    }

    /// Gives a new continuous aggregate the replication factor and the nodes of its source.
    pub(super) fn follow_source(&mut self, aggregate: &ContinuousView) {
        let group_of = |table: TableId| Some(PlacementGroup::clone(&self.groups[&self.tables.get(&table)?.group]));
        let id = aggregate.materialization;
        let (Some(source), Some(own)) = (group_of(aggregate.source), group_of(id)) else { return };
        // A group's origin picks the shards, so a table with chunks must keep it.
        if source.key == own.key && self.chunks_of(id).next().is_none() {
            return self.regroup(id, own.id, source);
        }
        let key = source.pinned().map_or_else(|| own.key.clone(), |nodes| pinned_key(&own.key, nodes));
        let PlacementGroup { replication_factor, detached, blocked, .. } = source;
        self.regroup(id, own.id, PlacementGroup { key, replication_factor, detached, blocked, ..own });
    }

    /// Gives a table with new dimensions the detached and blocked nodes of its former group.
    pub(super) fn keep_attachments(&mut self, table: TableId, former: &PlacementGroup) {
        let group = PlacementGroup::clone(&self.groups[&self.tables[&table].group]);
        self.regroup(
            table,
            group.id,
            PlacementGroup { detached: former.detached.clone(), blocked: former.blocked.clone(), ..group },
        );
    }

    fn changed_group(
        &self,
        table: &Table,
        former: GroupId,
        change: TableChange,
        force: bool,
    ) -> Result<PlacementGroup, Rejection> {
        if table.hypertable().is_none() {
            return Err(Rejection::catalog(
                HYPERTABLE_NOT_EXIST,
                format!("table \"{}\" is not a hypertable", table.name),
            ));
        }
        let mut group = PlacementGroup::clone(&self.groups[&former]);
        match change {
            TableChange::ReplicationFactor(factor) => {
                check_factor(&table.name, factor, self.data_nodes().filter(|node| stays(&group, node)).count())?;
                table.check_in_sync_min(factor)?;
                group.replication_factor = factor;
            }
            TableChange::Attach(node) => {
                self.data_node(node)?;
                group.detached.retain(|other| *other != node);
                if let Some(pinned) = group.pinned() {
                    group.key = pinned_key(&group.key, [pinned, vec![node]].concat());
                }
            }
            TableChange::Detach(node) => {
                insert(&mut group.detached, node);
                group.blocked.retain(|other| *other != node);
                self.check_enough(table, &group, force)?;
                if !self.lives(node) {
                    self.check_other_replicas(self.data_node(node)?, self.chunks_of(table.id))?;
                }
            }
            TableChange::Block(node) => {
                insert(&mut group.blocked, node);
                self.check_enough(table, &group, force)?;
            }
            TableChange::Allow(node) => group.blocked.retain(|other| *other != node),
        }
        Ok(group)
    }

    /// Checks that new chunks can have all their replicas, or with `force` one.
    fn check_enough(&self, table: &Table, group: &PlacementGroup, force: bool) -> Result<(), Rejection> {
        let usable = self.data_nodes().filter(|node| stays(group, node) && !group.blocked.contains(&node.id)).count();
        if usable >= usize::from(group.replication_factor) || (force && usable > 0) {
            return Ok(());
        }
        let message = format!("insufficient number of data nodes for distributed hypertable \"{}\"", table.name);
        let hint = if usable > 0 { "force => true allows fewer replicas." } else { "Attach another data node first." };
        Err(with_hint(INSUFFICIENT_NUM_DATA_NODES, message, hint))
    }

    /// Replaces a group of a table by one like `wanted`. Tables that are changed alike come together again.
    fn regroup(&mut self, id: TableId, former: GroupId, mut wanted: PlacementGroup) {
        let (before, replication_factor) = (Arc::clone(&self.tables[&id]), wanted.replication_factor);
        let alike = self.groups.values().find(|group| {
            (group.origin, &group.key, group.replication_factor) == (wanted.origin, &wanted.key, replication_factor)
                && (&group.detached, &group.blocked) == (&wanted.detached, &wanted.blocked)
        });
        let group = match alike {
            Some(alike) if alike.id == former => return,
            Some(alike) => alike.id,
            None => {
                self.counters.group += 1;
                let id = GroupId(self.counters.group);
                wanted.slots = self.place_group(&wanted, false);
                self.put_group(PlacementGroup { id, ..wanted });
                id
            }
        };
        let mut table = Table { replication_factor, ..Table::clone(&before) };
        table.map_groups(|other| if other == former { group } else { other });
        self.put_table(table);
        self.drop_groups_if_unused(&before);
    }
}

fn insert(nodes: &mut Vec<NodeId>, node: NodeId) {
    if let Err(at) = nodes.binary_search(&node) {
        nodes.insert(at, node);
    }
}
