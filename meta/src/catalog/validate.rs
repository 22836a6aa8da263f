//! The invariants of a catalog.

use std::collections::BTreeSet;

use meridian_proto::FIRST_OID;
use meridian_proto::catalog::{Chunk, Hypertable, NodeRole, PastSlots, Table};
use meridian_proto::pending_ddl::pending_ddl_of;

use super::{Catalog, chunk_cell, name_of};

impl Catalog {
    /// Checks all invariants.
    ///
    /// # Errors
    /// The first one that is violated, with the ids concerned.
    pub fn validate(&self) -> Result<(), String> {
        self.tables.values().try_for_each(|table| self.validate_table(table))?;
        self.chunks.values().try_for_each(|chunk| self.validate_chunk(chunk))?;
        self.validate_indexes()?;
        self.validate_counters()?;
        self.validate_databases()?;
        let stray = self.start_nonces.keys().find(|node| !self.nodes.contains_key(node));
        check(stray.is_none(), || format!("there is a start nonce of unknown node {stray:?}"))?;
        for job in self.jobs.values() {
            let is_tended =
                job.action.is_some() || self.tables.get(&job.table).is_some_and(|table| table.hypertable().is_some());
            check(is_tended && job.id.0 <= self.counters.job, || format!("job {} has no hypertable or id", job.id))?;
        }
        let used: BTreeSet<_> = self.tables.values().flat_map(|table| table.groups()).collect();
        for group in self.groups.values() {
            check(used.contains(&group.id) && !group.slots.is_empty(), || {
                format!("group {} has no table or no slot", group.id)
            })?;
            for node in group.slots.iter().flatten() {
                let is_data = self.nodes.get(node).is_some_and(|node| node.role == NodeRole::Data);
                check(is_data, || format!("group {} is placed on {node}, which is no data node", group.id))?;
            }
        }
        Ok(())
    }

    fn validate_table(&self, table: &Table) -> Result<(), String> {
        let id = table.id;
        let Some(group) = self.groups.get(&table.group) else {
            return Err(format!("table {id} is in group {}, which is not there", table.group));
        };
        let slots = table.hypertable().map_or(1, Hypertable::slot_count) as usize;
        check(group.slots.len() == slots, || format!("table {id} has {slots} slots, its group {}", group.slots.len()))?;
        let ids: BTreeSet<_> = table.schema.columns.iter().map(|column| column.id).collect();
        let names: BTreeSet<_> = table.schema.columns.iter().map(|column| &column.name).collect();
        let count = table.schema.columns.len();
        check(count > 0 && ids.len() == count && names.len() == count, || format!("table {id} repeats a column"))?;
        let Some(hypertable) = table.hypertable() else { return Ok(()) };
        let time = table.schema.column(hypertable.time_column);
        check(time.is_some_and(|column| column.not_null), || format!("table {id} has times that may be null"))?;
        check(hypertable.chunk_interval_us > 0, || format!("table {id} has no chunk interval"))?;
        let known = hypertable.space.iter().all(|dimension| ids.contains(&dimension.column));
        check(known, || format!("table {id} has a dimension without column"))?;
        let is_placeable = |column| ids.contains(&column) && table.is_in_all_keys(column);
        check(table.hidden_columns().into_iter().all(is_placeable), || format!("table {id} has a wrong hidden key"))?;
        let fits = |past: &PastSlots| {
            let slots = past.slot_count() as usize;
            past.cells.len() == hypertable.space.len()
                && self.groups.get(&past.group).is_some_and(|group| group.slots.len() == slots)
        };
        let is_sorted = hypertable.past_slots.is_sorted_by(|one, next| one.range.end <= next.range.start);
        check(is_sorted && hypertable.past_slots.iter().all(fits), || format!("table {id} has wrong past slots"))?;
        let Some(compression) = &hypertable.compression else { return Ok(()) };
        let order = compression.order_by.iter().map(|by| by.column);
        let columns: Vec<_> = compression.segment_by.iter().copied().chain(order.clone()).collect();
        let unique: BTreeSet<_> = columns.iter().collect();
        let known = columns.iter().all(|column| ids.contains(column)) && unique.len() == columns.len();
        check(known, || format!("table {id} is compressed by a column twice, or by one that is not there"))?;
        let has_time = order.clone().any(|column| column == hypertable.time_column);
        check(has_time, || format!("table {id} is compressed without an order in time"))
    }

    fn validate_chunk(&self, chunk: &Chunk) -> Result<(), String> {
        let id = chunk.id;
        let Some(table) = self.tables.get(&chunk.table) else {
            return Err(format!("chunk {id} belongs to table {}, which is not there", chunk.table));
        };
        check(table.chunk_range(chunk.range.start) == chunk.range, || {
            format!("chunk {id} has a range that does not match its table's chunk interval")
        })?;
        let slots = self.groups.get(&table.group_at(chunk.range.start)).map_or(0, |group| group.slots.len());
        check((chunk.slot.0 as usize) < slots, || format!("chunk {id} is in slot {} of {slots}", chunk.slot))?;
        check(chunk.epoch.0 > 0, || format!("chunk {id} has no epoch"))?;
        check(chunk.in_sync.contains(&chunk.primary), || format!("the primary of chunk {id} is not in sync"))?;
        let replicas: Vec<_> = chunk.in_sync.iter().chain(&chunk.lagging).collect();
        let unique: BTreeSet<_> = replicas.iter().collect();
        check(unique.len() == replicas.len(), || format!("chunk {id} is on one node twice"))?;
        let is_followed = !chunk.wanted.is_empty() && chunk.wanted.iter().all(|node| chunk.lists(*node));
        check(is_followed, || format!("chunk {id} has no target node, or one without a replica"))?;
        let is_data = |id| self.nodes.get(id).is_some_and(|node| node.role == NodeRole::Data);
        check(replicas.iter().all(|id| is_data(*id)), || format!("chunk {id} is on no data node"))
    }

    /// A restore loads its tables before it creates their databases, so private tables are left out.
    fn validate_databases(&self) -> Result<(), String> {
        let tables =
            self.tables.values().filter(|table| pending_ddl_of(&table.namespace).is_none()).map(|table| table.database);
        let jobs = self.jobs.values().filter(|job| !job.is_backup_policy()).map(|job| job.database);
        let mut used = tables.chain(self.objects.values().map(|object| object.database)).chain(jobs);
        let missing = used.find(|id| self.database(*id).is_none());
        check(missing.is_none(), || format!("{missing:?} has contents, but is not there"))
    }

    fn validate_indexes(&self) -> Result<(), String> {
        let named = self.tables.values().all(|table| self.names.get(&name_of(table)) == Some(&table.id));
        check(named && self.names.len() == self.tables.len(), || "names and tables differ".to_owned())?;
        let placed = self.chunks.values().all(|chunk| self.cells.get(&chunk_cell(chunk)) == Some(&chunk.id));
        check(placed && self.cells.len() == self.chunks.len(), || "cells and chunks differ".to_owned())
    }

    fn validate_counters(&self) -> Result<(), String> {
        let counters = &self.counters;
        let table_oids = self.tables.keys().map(|id| id.0);
        let mut oids = BTreeSet::new();
        for oid in table_oids.chain(self.chunks.values().map(|chunk| chunk.oid)) {
            check((FIRST_OID..=counters.oid).contains(&oid), || format!("oid {oid} was never allocated"))?;
            check(oids.insert(oid), || format!("oid {oid} was allocated twice"))?;
        }
        let last_chunk = self.chunks.keys().next_back().map_or(0, |id| id.0);
        let last_node = self.nodes.keys().next_back().map_or(0, |id| id.0);
        let last_group = self.groups.keys().next_back().map_or(0, |id| id.0);
        check(last_chunk <= counters.chunk, || format!("chunk {last_chunk} was never allocated"))?;
        check(last_node <= counters.node, || format!("node {last_node} was never allocated"))?;
        check(last_group <= counters.group, || format!("group {last_group} was never allocated"))
    }
}

fn check(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}
