//! Changes of a hypertable's slots: other numbers, or further space keys (R41). Times that have chunks keep their slots
//! and their group, so no row is rewritten and no chunk changes its shard.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_proto::catalog::{DimensionDivision, Hypertable, PastSlots, SpaceDimension, Table, TableKind};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::{ChunkId, ColumnId, Rejection, SchemaVersion, TableId, wire};

use super::Catalog;
use super::groups::stays;
use super::hypertables::{INT16_MAX, SLOTS_MAX, SLOTS_PER_SHARD, check_keys, hash_class};

impl Catalog {
    /// The aggregates that share the table's group follow it, so that their joins with it stay on the shards.
    pub(super) fn change_slots(
        &mut self,
        table: &Table,
        hypertable: &Hypertable,
        space: &[(String, Option<u32>)],
    ) -> Result<(), Rejection> {
        let space = self.space_dimensions(table, space, hypertable.time_column)?;
        let adds_key = space.len() > hypertable.space.len() && self.cluster_version() >= ClusterVersion::SECOND;
        let known = if adds_key { &space[..hypertable.space.len()] } else { &space[..] };
        if known.iter().map(|dimension| dimension.column).ne(hypertable.space_columns()) {
            return Err(Rejection::Conflict(format!("table \"{}\" was changed", table.name)));
        }
        if space == hypertable.space {
            return Ok(());
        }
        let cells: Vec<u32> = space.iter().map(|dimension| dimension.cells).collect();
        if adds_key {
            check_keys(table, hypertable.time_column, &space)?;
            // An aggregate need not have the new key's column, so aggregates keep their slots.
            self.give_cells(table, &space[known.len()..], &cells);
            return Ok(());
        }
        let family = self.with_aggregates(&[table.id]).into_iter().filter_map(|id| self.tables.get(&id));
        for follower in family.filter(|other| other.group == table.group).cloned().collect::<Vec<_>>() {
            self.give_cells(&follower, &[], &cells);
        }
        Ok(())
    }

    fn give_cells(&mut self, table: &Table, added: &[SpaceDimension], cells: &[u32]) {
        let Some(mut hypertable) = table.hypertable().cloned() else { return };
        hypertable.space.extend_from_slice(added);
        for (dimension, cells) in hypertable.space.iter_mut().zip(cells) {
            dimension.cells = *cells;
            let declared = hypertable.declared.iter_mut().filter(|declared| declared.column == dimension.column);
            declared.for_each(|declared| declared.division = DimensionDivision::Partitions(*cells));
        }
        let former = Arc::clone(&self.groups[&table.group]);
        let group =
            self.hypertable_group(table, &hypertable, table.replication_factor, &former.pinned().unwrap_or_default());
        hypertable.past_slots = self.slots_in_use(table);
        hypertable.past_slots.retain(|past| past.group != group);
        // A last dimension of one cell leaves every row in its slot.
        hypertable.past_slots.iter_mut().for_each(|past| past.cells.resize(hypertable.space.len(), 1));
        // A writer that places rows by the old slots is rejected by its schema version (R18).
        let mut schema = table.schema.clone();
        schema.version = SchemaVersion(schema.version.0 + 1);
        self.put_table(Table { schema, kind: TableKind::Hypertable(hypertable), group, ..table.clone() });
        self.keep_attachments(table.id, &former);
        self.drop_groups_if_unused(table);
    }

    /// The slots of the times that have chunks. One boundary would not do: a stray row in 2099 would push it away.
    fn slots_in_use(&self, table: &Table) -> Vec<PastSlots> {
        let ranges: BTreeMap<_, _> = self.chunks_of(table.id).map(|chunk| (chunk.range.start, chunk.range)).collect();
        let mut in_use: Vec<PastSlots> = Vec::new();
        for (start, range) in ranges {
            let group = table.group_at(start);
            match in_use.last_mut() {
                Some(last) if last.group == group && last.range.end == start => last.range.end = range.end,
                _ => in_use.push(PastSlots { range, group, cells: table.space_cells_at(start) }),
            }
        }
        in_use
    }

    /// Gives the past slots of a restored table groups of this cluster.
    pub(super) fn regroup_past(&mut self, table: &mut Table) {
        let restored = table.clone();
        let TableKind::Hypertable(hypertable) = &mut table.kind else { return };
        let mut then = Hypertable { past_slots: Vec::new(), ..hypertable.clone() };
        for past in &mut hypertable.past_slots {
            then.space.clone_from(&hypertable.space);
            then.space.iter_mut().zip(&past.cells).for_each(|(dimension, cells)| dimension.cells = *cells);
            // Chunks from before the first space key rotate over the nodes. In one slot they would fill one shard.
            if self.cluster_version() >= ClusterVersion::SECOND && past.cells.iter().all(|cells| *cells == 1) {
                then.space.clear();
            }
            past.group = self.hypertable_group(&restored, &then, restored.replication_factor, &[]);
        }
    }

    /// The hypertables whose new chunks cannot reach all shards. Aggregates are left out, since they follow.
    #[must_use]
    pub fn narrow_tables(&self) -> Vec<wire::NarrowTable> {
        self.named_tables().filter_map(|table| self.narrow_table(table)).collect()
    }

    /// The hypertables of these chunks that lack a space key, each with a column that could be one.
    #[must_use]
    pub fn unkeyed_tables(&self, large_chunks: &[ChunkId]) -> Vec<wire::NarrowTable> {
        let large: BTreeSet<TableId> = large_chunks.iter().filter_map(|id| Some(self.chunks.get(id)?.table)).collect();
        self.named_tables()
            .filter(|table| large.contains(&table.id))
            .filter_map(|table| self.unkeyed_table(table))
            .collect()
    }

    fn named_tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        let aggregates = self.objects.values().filter_map(|object| object.continuous());
        let materializations: Vec<_> = aggregates.map(|aggregate| aggregate.materialization).collect();
        let is_named = move |table: &&Arc<Table>| {
            pending_ddl_of(&table.namespace).is_none() && !materializations.contains(&table.id)
        };
        self.tables.values().filter(is_named)
    }

    fn unkeyed_table(&self, table: &Table) -> Option<wire::NarrowTable> {
        let hypertable = table.hypertable().filter(|hypertable| hypertable.space.is_empty())?;
        let keys = || table.constraints.iter().filter(|constraint| constraint.key().is_some());
        let is_allowed = |id: &ColumnId| *id != hypertable.time_column && keys().all(|key| key.columns.contains(id));
        // Series columns usually go from few values to many, and a space key needs many.
        let candidates =
            hypertable.series_columns().into_iter().rev().chain(keys().flat_map(|key| key.columns.clone()));
        let mut columns = candidates.filter(is_allowed).filter_map(|id| table.schema.column(id));
        let column = columns.find(|column| hash_class(&column.sql_type).is_some())?;
        (self.cluster_version() >= ClusterVersion::SECOND).then_some(wire::NarrowTable {
            database: self.database(table.database)?.name.clone(),
            namespace: table.namespace.clone(),
            name: table.name.clone(),
            slots: 1,
            shards: self.data_nodes().map(|node| u64::from(node.shards)).sum(),
            column: column.name.clone(),
            partitions: self.default_cells(),
        })
    }

    fn narrow_table(&self, table: &Table) -> Option<wire::NarrowTable> {
        let (first, group) = (table.hypertable()?.space.first()?, &self.groups[&table.group]);
        let shards: u32 = self.data_nodes().filter(|node| stays(group, node)).map(|node| u32::from(node.shards)).sum();
        let slots = group.slots.len() as u32;
        let others = slots / first.cells;
        let wanted = shards.saturating_mul(SLOTS_PER_SHARD).div_ceil(others).next_power_of_two();
        let partitions = wanted.min(SLOTS_MAX / others).min(INT16_MAX);
        (slots < shards && partitions > first.cells).then_some(wire::NarrowTable {
            database: self.database(table.database)?.name.clone(),
            namespace: table.namespace.clone(),
            name: table.name.clone(),
            slots: slots.into(),
            shards: shards.into(),
            column: table.schema.column(first.column)?.name.clone(),
            partitions,
        })
    }
}
