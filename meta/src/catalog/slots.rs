//! Changes of a hypertable's slots: other numbers, or further space keys (R41). Times that have chunks keep their slots
//! and their group, so no row is rewritten and no chunk changes its shard.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_proto::catalog::{Hypertable, PastSlots, SpaceDimension, Table, TableKind};
use meridian_proto::chosen_slots::HiddenKey;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::{ChunkId, ColumnId, GroupId, Rejection, SchemaVersion, SqlType, TableId, TimeRange, wire};

use super::Catalog;
use super::hypertables::{check_keys, hash_class};
use super::slot_counts::slots_for_load;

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
        let cells: Vec<u32> = space.iter().map(|dimension| dimension.cells).collect();
        if space == hypertable.space && !hypertable.chosen.follows_cluster {
            return Ok(());
        }
        if adds_key {
            check_keys(table, hypertable.time_column, &space)?;
            // An aggregate need not have the new key's column, so aggregates keep their slots.
            self.give_cells(table, &space[known.len()..], &cells);
            return Ok(());
        }
        for member in self.family_of(table) {
            self.give_cells(&member, &[], &cells);
        }
        Ok(())
    }

    /// A user's keys and numbers end Meridian's own choices for later periods.
    fn give_cells(&mut self, table: &Table, added: &[SpaceDimension], cells: &[u32]) {
        let Some(mut hypertable) = table.hypertable().cloned() else { return };
        hypertable.space.extend_from_slice(added);
        hypertable.set_cells(cells);
        hypertable.chosen.hidden_key = None;
        hypertable.chosen.follows_cluster = false;

        // A writer that places rows by the old keys is rejected by its schema version (R18).
        let mut table = table.clone();
        table.schema.version = SchemaVersion(table.schema.version.0 + 1);
        self.divide_later_periods(&table, hypertable);
    }

    /// Gives the periods without chunks the slots of `hypertable`, in a group with the table's nodes.
    pub(super) fn divide_later_periods(&mut self, table: &Table, mut hypertable: Hypertable) {
        let former = Arc::clone(&self.groups[&table.group]);
        let group =
            self.hypertable_group(table, &hypertable, table.replication_factor, &former.pinned().unwrap_or_default());
        hypertable.past_slots = self.past_slots_beside(table, group, hypertable.chosen.hidden_key.as_ref());
        // A last dimension of one cell leaves every row in its slot.
        hypertable.past_slots.iter_mut().for_each(|past| past.cells.resize(hypertable.space.len(), 1));

        self.put_table(Table { kind: TableKind::Hypertable(hypertable), group, ..table.clone() });
        self.keep_attachments(table.id, &former);
        self.drop_groups_if_unused(table);
    }

    /// The slots of the times that have chunks, unless they are the present ones. One boundary would not do: a stray
    /// row in 2099 would push it away.
    pub(super) fn past_slots_beside(&self, table: &Table, group: GroupId, key: Option<&HiddenKey>) -> Vec<PastSlots> {
        let ranges: BTreeMap<_, _> = self.chunks_of(table.id).map(|chunk| (chunk.range.start, chunk.range)).collect();
        let slots_of = |range: TimeRange| PastSlots {
            range,
            group: table.group_at(range.start),
            cells: table.space_cells_at(range.start),
            hidden_key: table.hidden_key_at(range.start).cloned(),
        };

        let mut in_use: Vec<PastSlots> = ranges.into_values().map(slots_of).collect();
        in_use.retain(|past| past.group != group || past.hidden_key.as_ref() != key);
        in_use.dedup_by(|next, last| last.absorb(next));
        in_use
    }

    /// Gives the past slots of a restored table groups of this cluster.
    pub(super) fn regroup_past(&mut self, table: &mut Table) {
        let restored = table.clone();
        let TableKind::Hypertable(hypertable) = &mut table.kind else { return };
        let mut then = Hypertable { past_slots: Vec::new(), ..hypertable.clone() };
        for past in &mut hypertable.past_slots {
            then.chosen.hidden_key.clone_from(&past.hidden_key);
            then.space.clone_from(&hypertable.space);
            then.space.iter_mut().zip(&past.cells).for_each(|(dimension, cells)| dimension.cells = *cells);
            // Chunks from before the first space key rotate over the nodes. In one slot they would fill one shard.
            if self.cluster_version() >= ClusterVersion::SECOND && past.cells.iter().all(|cells| *cells == 1) {
                then.space.clear();
            }
            past.group = self.hypertable_group(&restored, &then, restored.replication_factor, &[]);
        }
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
        let hypertable = table
            .hypertable()
            .filter(|hypertable| hypertable.space.is_empty() && hypertable.chosen.hidden_key.is_none())?;
        let keys = || table.constraints.iter().filter(|constraint| constraint.key().is_some());
        let is_allowed = |id: &ColumnId| *id != hypertable.time_column && keys().all(|key| key.columns.contains(id));
        // Series columns usually go from few values to many, and a space key needs many.
        let candidates =
            hypertable.series_columns().into_iter().rev().chain(keys().flat_map(|key| key.columns.clone()));
        let mut columns = candidates.filter(is_allowed).filter_map(|id| table.schema.column(id));
        let column =
            columns.find(|column| column.sql_type != SqlType::Jsonb && hash_class(&column.sql_type).is_some())?;
        (self.cluster_version() >= ClusterVersion::SECOND).then_some(wire::NarrowTable {
            database: self.database(table.database)?.name.clone(),
            namespace: table.namespace.clone(),
            name: table.name.clone(),
            slots: 1,
            shards: self.data_nodes().map(|node| u64::from(node.shards)).sum(),
            column: column.name.clone(),
            partitions: slots_for_load(&self.live_data_nodes().collect::<Vec<_>>()),
        })
    }
}
