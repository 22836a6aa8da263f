//! Applies the choices of slots that gateways and the leader make by load (R67, R68). A period with chunks keeps its
//! slots, unless a transaction has fenced its table.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_proto::catalog::{Chunk, Hypertable, PastSlots, Table, TableKind};
use meridian_proto::chosen_slots::{HiddenKey, SlotChoice};
use meridian_proto::command::CommandReply;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::{ColumnId, Rejection, TableId, TimeUs};

use super::hypertables::{INT16_MAX, hash_class};
use super::{Catalog, CommandOutcome};

impl Catalog {
    pub(super) fn choose_slots(&mut self, id: TableId, choice: SlotChoice) -> CommandOutcome {
        let table = self.tables.get(&id).cloned().ok_or_else(|| changed(id))?;
        let hypertable = table.hypertable().ok_or_else(|| changed(id))?;
        if pending_ddl_of(&table.namespace).is_some() {
            return Err(changed(id));
        }

        match choice {
            SlotChoice::HideKey(columns) => self.hide_key(&table, hypertable, columns)?,
            SlotChoice::Raise(slots) => self.raise_slots(&table, hypertable, slots.min(INT16_MAX)),
            SlotChoice::KeepWhole(starts) => self.keep_whole(&table, hypertable, &starts),
            SlotChoice::Cut(time) => self.cut_period(&table, hypertable, time)?,
            SlotChoice::Release(columns) => {
                let mut released = hypertable.clone();
                released.release_columns(&columns);
                self.put_with_new_version(&table, released);
            }
        }
        Ok(CommandReply::Done)
    }

    fn hide_key(&mut self, table: &Table, hypertable: &Hypertable, columns: Vec<ColumnId>) -> Result<(), Rejection> {
        let former = hypertable.chosen.hidden_key.as_ref();
        if former.is_some_and(HiddenKey::divides) {
            return Ok(());
        }

        // A user may have given the table a space key since the proposer's view.
        let is_users_choice = !hypertable.space.is_empty() && !hypertable.chosen.follows_cluster;
        let is_usable = |column: &ColumnId| may_be_hidden(table, *column);
        if is_users_choice || columns.is_empty() || !columns.iter().all(is_usable) || self.is_being_altered(table.id) {
            return Err(changed(table.id));
        }

        let nodes = self.nodes_for(table);
        if nodes.len() < 2 {
            return Err(Rejection::Conflict(format!("table \"{}\" has a single data node", table.name)));
        }

        let mut divided = hypertable.clone();
        let slots = Self::slots_for_cluster(&nodes).max(hypertable.slot_count());
        divided.chosen.hidden_key = Some(HiddenKey { columns, slots });
        self.divide_later_periods(table, divided);
        Ok(())
    }

    fn raise_slots(&mut self, table: &Table, hypertable: &Hypertable, slots: u32) {
        if slots <= hypertable.slot_count() {
            return;
        }

        let mut raised = hypertable.clone();
        if let Some(key) = &mut raised.chosen.hidden_key {
            key.slots = slots;
            self.divide_later_periods(table, raised);
        } else if hypertable.chosen.follows_cluster {
            for member in self.family_of(table) {
                let Some(mut raised) = member.hypertable().cloned() else { continue };
                raised.set_cells(&[slots]);
                self.divide_later_periods(&member, raised);
            }
        }
    }

    fn keep_whole(&mut self, table: &Table, hypertable: &Hypertable, starts: &[TimeUs]) {
        let Some(key) = &hypertable.chosen.hidden_key else { return };
        let taken: BTreeSet<TimeUs> = self.chunks_of(table.id).map(|chunk| chunk.range.start).collect();
        let periods: BTreeSet<TimeUs> = starts.iter().map(|start| hypertable.chunk_range(*start).start).collect();

        let whole = |start: &TimeUs| PastSlots {
            range: hypertable.chunk_range(*start),
            group: table.group,
            cells: table.space_cells(),
            hidden_key: Some(HiddenKey { columns: Vec::new(), slots: key.slots }),
        };
        let mut past_slots = self.past_slots_beside(table, table.group, Some(key));
        past_slots.extend(periods.difference(&taken).map(whole));
        past_slots.sort_by_key(|past| past.range.start);
        past_slots.dedup_by(|next, last| last.absorb(next));

        let kind = TableKind::Hypertable(Hypertable { past_slots, ..hypertable.clone() });
        self.put_table(Table { kind, ..table.clone() });
        self.drop_groups_if_unused(table);
    }

    /// Shortens the chunks of a period. The rest of their interval has no chunk then, and so gets the present slots.
    fn cut_period(&mut self, table: &Table, hypertable: &Hypertable, time: TimeUs) -> Result<(), Rejection> {
        let period = hypertable.chunk_range(time);
        let chunks: Vec<Chunk> = self.chunks_of(table.id).filter(|chunk| chunk.range == period).cloned().collect();
        if period.start == time || chunks.is_empty() {
            return Err(changed(table.id));
        }

        for mut chunk in chunks {
            chunk.range.end = time;
            self.put_chunk(chunk);
        }

        let ends = self.chunks_of(table.id).flat_map(|chunk| [chunk.range.start, chunk.range.end]);
        let ends: BTreeSet<TimeUs> = ends.collect();
        let mut cut = hypertable.clone();
        cut.chosen.cuts.retain(|earlier| ends.contains(earlier));
        cut.chosen.cuts.push(time);
        cut.chosen.cuts.sort_unstable();
        cut.past_slots = self.past_slots_beside(table, table.group, hypertable.chosen.hidden_key.as_ref());

        self.put_with_new_version(table, cut);
        self.drop_groups_if_unused(table);
        Ok(())
    }

    /// A writer with an earlier view would still find the changed chunks, so its schema version must reject it (R18).
    fn put_with_new_version(&mut self, table: &Table, hypertable: Hypertable) {
        let mut table = Table { kind: TableKind::Hypertable(hypertable), ..table.clone() };
        table.schema.version.0 += 1;
        self.put_table(table);
    }

    /// Gives the chunks of a replayed table the ranges that a cut of the source has left them.
    pub(super) fn fit_ranges(&mut self, table: &Table) {
        let is_outdated = |chunk: &&Chunk| chunk.range != table.chunk_range(chunk.range.start);
        let outdated: Vec<Chunk> = self.chunks_of(table.id).filter(is_outdated).cloned().collect();
        for chunk in outdated {
            self.put_chunk(Chunk { range: table.chunk_range(chunk.range.start), ..chunk });
        }
    }

    /// The table, and its aggregates with the same slots.
    pub(super) fn family_of(&self, table: &Table) -> Vec<Arc<Table>> {
        let family = self.with_aggregates(&[table.id]).into_iter().filter_map(|id| self.tables.get(&id));
        family.filter(|member| member.group == table.group).cloned().collect()
    }
}

/// Rejects a definition that a hidden key does not fit. Its transaction has missed that key, and must run again.
pub(super) fn check_hidden_keys(table: &Table) -> Result<(), Rejection> {
    if table.hidden_columns().into_iter().all(|column| may_be_hidden(table, column)) {
        Ok(())
    } else {
        Err(changed(table.id))
    }
}

fn may_be_hidden(table: &Table, id: ColumnId) -> bool {
    let has_hash = table.schema.column(id).is_some_and(|column| hash_class(&column.sql_type).is_some());
    has_hash && table.is_in_all_keys(id)
}

fn changed(table: TableId) -> Rejection {
    Rejection::Conflict(format!("table {table} was changed"))
}
