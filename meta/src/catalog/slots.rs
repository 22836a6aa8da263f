//! Changes of a hypertable's number of slots (R41). Times that have chunks keep their slots and their group, so no row
//! is rewritten and no chunk changes its shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_proto::catalog::{Division, Hypertable, PastSlots, Table, TableKind};
use meridian_proto::workspace::workspace_of;
use meridian_proto::{Refusal, SchemaVersion, wire};

use super::Catalog;
use super::groups::stays;
use super::hypertables::{INT16_MAX, SLOTS_MAX, SLOTS_PER_SHARD};

impl Catalog {
    /// The aggregates that share the table's group follow it, so that their joins with it stay on the shards.
    pub(super) fn change_slots(
        &mut self,
        table: &Table,
        hypertable: &Hypertable,
        space: &[(String, Option<u32>)],
    ) -> Result<(), Refusal> {
        let space = self.space_dimensions(table, space, hypertable.time_column)?;
        if space.iter().map(|of| of.column).ne(hypertable.space.iter().map(|of| of.column)) {
            return Err(Refusal::Conflict(format!("table \"{}\" was changed", table.name)));
        }
        if space == hypertable.space {
            return Ok(());
        }
        let cells: Vec<u32> = space.iter().map(|dimension| dimension.cells).collect();
        let family = self.with_aggregates(&[table.id]).into_iter().filter_map(|id| self.tables.get(&id));
        for follower in family.filter(|other| other.group == table.group).cloned().collect::<Vec<_>>() {
            self.give_cells(&follower, &cells);
        }
        Ok(())
    }

    fn give_cells(&mut self, table: &Table, cells: &[u32]) {
        let Some(mut hypertable) = table.hypertable().cloned() else { return };
        for (dimension, cells) in hypertable.space.iter_mut().zip(cells) {
            dimension.cells = *cells;
            let declared = hypertable.declared.iter_mut().filter(|declared| declared.column == dimension.column);
            declared.for_each(|declared| declared.division = Division::Partitions(*cells));
        }
        let former = Arc::clone(&self.groups[&table.group]);
        let group =
            self.hypertable_group(table, &hypertable, table.replication_factor, &former.pinned().unwrap_or_default());
        hypertable.past_slots = self.slots_in_use(table);
        hypertable.past_slots.retain(|past| past.group != group);
        // A writer that places rows by the old slots is refused by its schema version (R18).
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
            then.space.iter_mut().zip(&past.cells).for_each(|(dimension, cells)| dimension.cells = *cells);
            past.group = self.hypertable_group(&restored, &then, restored.replication_factor, &[]);
        }
    }

    /// The hypertables whose new chunks cannot reach all shards. Aggregates are left out, since they follow.
    #[must_use]
    pub fn narrow_tables(&self) -> Vec<wire::NarrowTable> {
        let aggregates = self.objects.values().filter_map(|object| object.continuous());
        let materializations: Vec<_> = aggregates.map(|aggregate| aggregate.materialization).collect();
        let is_named =
            |table: &&Arc<Table>| workspace_of(&table.namespace).is_none() && !materializations.contains(&table.id);
        self.tables.values().filter(is_named).filter_map(|table| self.narrow_table(table)).collect()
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
