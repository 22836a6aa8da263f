//! Finds the hypertables whose next period is about to begin (R64). Single rows would create its chunks one by one,
//! each by an entry that every data node syncs.

use meridian_proto::catalog::{Chunk, ChunkCell, Table};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::time::US_PER_SECOND;
use meridian_proto::{Slot, TableId, TimeUs};

use super::Catalog;

/// Time before a period at which its chunks are created. Until then, new slots or a new interval still apply to it.
const LEAD_US: i64 = 60 * US_PER_SECOND;
/// The lead of a short period is at most this part of it.
const LEAD_DIVISOR: i64 = 4;
/// Shortest period that is prepared. Its lead spans two of the leader's checks.
const PERIOD_MIN_US: i64 = 10 * US_PER_SECOND;

/// The missing chunks of a period whose predecessor has all of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextPeriod {
    pub table: TableId,
    pub start: TimeUs,
    pub cells: Vec<ChunkCell>,
    /// The predecessor's chunks that no writer has asked for. They count only if they have rows, or else a table that
    /// nobody writes would get chunks for ever.
    pub unproven: Vec<Chunk>,
}

impl Catalog {
    #[must_use]
    pub fn pick_next_periods(&self, now: TimeUs) -> Vec<NextPeriod> {
        if self.cluster_version() < ClusterVersion::THIRD || self.is_standby() {
            return Vec::new();
        }
        self.tables.values().filter_map(|table| self.pick_next_period(table, now)).collect()
    }

    fn pick_next_period(&self, table: &Table, now: TimeUs) -> Option<NextPeriod> {
        let hypertable = table.hypertable()?;
        let current = table.chunk_range(now);
        let length_us = current.end.0.saturating_sub(current.start.0);
        let lead_us = LEAD_US.min(length_us / LEAD_DIVISOR);
        if length_us < PERIOD_MIN_US || current.end.0.saturating_sub(now.0) > lead_us {
            return None;
        }

        let has_clock = !table.schema.column(hypertable.time_column)?.sql_type.arrow().is_integer();
        if !has_clock || pending_ddl_of(&table.namespace).is_some() || self.is_being_changed(table.id) {
            return None;
        }

        // A single chunk takes one entry, whoever asks for it.
        if table.hidden_key_at(current.end).is_some_and(|key| !key.divides()) {
            return None;
        }
        let mut cells = self.cells_at(table, current.end);
        cells.retain(|cell| !self.cells.contains_key(cell));
        if cells.len() < 2 {
            return None;
        }

        let mut unproven = Vec::new();
        for cell in self.cells_at(table, current.start) {
            let chunk = &self.chunks[self.cells.get(&cell)?];
            match chunk.created {
                // A table that has only just got its rows, as by a load, may get no further ones.
                Some(created) if created.0 > now.0 - lead_us => return None,
                Some(created) if created < current.start => unproven.push(Chunk::clone(chunk)),
                _ => {}
            }
        }
        Some(NextPeriod { table: table.id, start: current.end, cells, unproven })
    }

    fn cells_at(&self, table: &Table, start: TimeUs) -> Vec<ChunkCell> {
        let slot_count = self.groups[&table.group_at(start)].slots.len();
        (0..slot_count).map(|slot| ChunkCell { table: table.id, slot: Slot(slot as u32), start }).collect()
    }

    /// DDL that has looked at a table's chunks would have to run again after a new one (R17).
    fn is_being_changed(&self, table: TableId) -> bool {
        let mut entries = self.pending_ddls.values();
        entries.any(|entry| entry.fence(table).is_some() || entry.locks.iter().any(|lock| lock.table == table))
    }
}
