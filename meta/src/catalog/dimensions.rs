//! Changes of how a hypertable is divided into chunks.

use std::sync::Arc;

use meridian_proto::catalog::{Dimension, DimensionDivision, Hypertable, PastInterval, Table, TableKind};
use meridian_proto::chosen_slots::ChosenSlots;
use meridian_proto::command::{ChangeDimensions, CommandReply, DimensionChange};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, HYPERTABLE_NOT_EXIST, UNDEFINED_TABLE};
use meridian_proto::{Rejection, SchemaVersion, TimeRange, TimeUs};

use super::hypertables::{check_keys, chunk_interval};
use super::{Catalog, CommandOutcome};

impl Catalog {
    pub(super) fn change_dimensions(&mut self, change: ChangeDimensions) -> CommandOutcome {
        let Some(id) = self.table_id(&change.namespace, &change.table) else {
            return Err(Rejection::catalog(UNDEFINED_TABLE, format!("relation \"{}\" does not exist", change.table)));
        };
        let table = Arc::clone(&self.tables[&id]);
        let Some(hypertable) = table.hypertable() else {
            return Err(Rejection::catalog(
                HYPERTABLE_NOT_EXIST,
                format!("table \"{}\" is not a hypertable", table.name),
            ));
        };
        match change.change {
            DimensionChange::ChunkInterval(interval) => self.set_chunk_interval(&table, hypertable, interval)?,
            DimensionChange::IntegerNow(name) => {
                let kind = TableKind::Hypertable(Hypertable { integer_now: Some(name), ..hypertable.clone() });
                self.put_table(Table { kind, ..Table::clone(&table) });
            }
            DimensionChange::Declare(dimensions) => self.declare_dimensions(&table, hypertable.clone(), &dimensions)?,
            DimensionChange::Slots(space) => self.change_slots(&table, hypertable, &space)?,
            DimensionChange::Space(space) => {
                let space = self.space_dimensions(&table, &space, hypertable.time_column)?;
                check_keys(&table, hypertable.time_column, &space)?;
                self.check_sealed(&table, &change.sealed)?;
                self.invalidate(id, &[TimeRange::ALL]);
                let group = Arc::clone(&self.groups[&table.group]);
                let pinned = group.pinned().unwrap_or_default();
                let chosen = ChosenSlots::default();
                let hypertable =
                    Hypertable { space, past_intervals: vec![], past_slots: vec![], chosen, ..hypertable.clone() };
                self.turn_into_hypertable(&table, hypertable, table.replication_factor, &pinned);
                self.keep_attachments(id, &group);
            }
        }
        Ok(CommandReply::Done)
    }

    /// Records dimensions. A dump creates its table from them, so they are checked like those of a new table.
    fn declare_dimensions(
        &mut self,
        table: &Table,
        mut hypertable: Hypertable,
        dimensions: &[Dimension],
    ) -> Result<(), Rejection> {
        hypertable.declare(dimensions);
        let changed = || Rejection::Conflict(format!("table \"{}\" was changed", table.name));
        let mut space = Vec::new();
        for dimension in hypertable.further_dimensions() {
            let column = table.schema.column(dimension.column).ok_or_else(changed)?;
            match dimension.division {
                DimensionDivision::Partitions(count) => space.push((column.name.clone(), Some(count))),
                DimensionDivision::Interval(width) => chunk_interval(column, Some(width)).map(drop)?,
            }
        }
        // Another transaction may have added a hash dimension that this one has not seen.
        if self.space_dimensions(table, &space, hypertable.time_column)?.len() != hypertable.space.len() {
            return Err(changed());
        }
        self.put_table(Table { kind: TableKind::Hypertable(hypertable), ..table.clone() });
        Ok(())
    }

    /// Sets the width of the chunks after the last one. Chunks that exist keep theirs.
    fn set_chunk_interval(&mut self, table: &Table, hypertable: &Hypertable, interval: i64) -> Result<(), Rejection> {
        let time = table.schema.column(hypertable.time_column);
        let time = time.ok_or_else(|| Rejection::Protocol(format!("table {} has no time column", table.id)))?;
        let chunk_interval_us = chunk_interval(time, Some(interval))?;
        let end = self.chunks_of(table.id).map(|chunk| hypertable.interval_range(chunk.range.start).end).max();
        if end == Some(TimeUs(i64::MAX)) {
            let message = format!("cannot change the chunk interval of \"{}\" after rows at infinity", table.name);
            return Err(Rejection::catalog(FEATURE_NOT_SUPPORTED, message));
        }
        let mut past_intervals = hypertable.past_intervals.clone();
        let place = past_intervals.partition_point(|past| end.is_some_and(|end| past.before < end));
        let last_width = past_intervals.get(place).map_or(hypertable.chunk_interval_us, |past| past.chunk_interval_us);
        past_intervals.truncate(place);
        if chunk_interval_us != last_width {
            past_intervals.extend(end.map(|before| PastInterval { before, chunk_interval_us: last_width }));
        }
        // R18: a writer of 0.3.0 would go on placing rows by the old width, so its schema version must reject it.
        let mut schema = table.schema.clone();
        if self.cluster_version() < ClusterVersion::THIRD {
            schema.version = SchemaVersion(schema.version.0 + 1);
        }
        let kind = TableKind::Hypertable(Hypertable { chunk_interval_us, past_intervals, ..hypertable.clone() });
        self.put_table(Table { schema, kind, ..table.clone() });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::command::MetaCommand;

    use super::super::tests::{TestCatalog, create_hypertable, create_table};
    use super::*;

    const DAY: i64 = 86_400_000_000;

    fn change(change: DimensionChange) -> MetaCommand {
        let (namespace, table) = ("public".to_owned(), "cpu".to_owned());
        MetaCommand::ChangeDimensions(ChangeDimensions { namespace, table, change, sealed: vec![] })
    }

    fn lab() -> TestCatalog {
        let mut lab = TestCatalog::new(2);
        lab.ok(create_table("cpu"));
        lab.ok(create_hypertable("cpu", &[]));
        lab
    }

    #[test]
    fn new_chunks_have_the_new_width_after_the_last_old_one() {
        let mut lab = lab();
        let first = lab.allocate(&[("cpu", 0, 7 * DAY)])[0];
        let was = lab.table("cpu").schema.version;
        lab.ok(change(DimensionChange::ChunkInterval(DAY)));
        assert_ne!(lab.table("cpu").schema.version, was);
        let chunks = lab.allocate(&[("cpu", 0, 7 * DAY), ("cpu", 0, 0), ("cpu", 0, 14 * DAY)]);
        assert_eq!(chunks[0], first);
        let range = |index: usize| lab.catalog.chunks[&chunks[index]].range;
        assert_eq!(range(1), TimeRange { start: TimeUs(0), end: TimeUs(7 * DAY) });
        assert_eq!(range(2), TimeRange { start: TimeUs(14 * DAY), end: TimeUs(15 * DAY) });
    }

    #[test]
    fn hash_dimensions_change_while_there_are_no_rows() {
        let mut lab = lab();
        let space = |cells| change(DimensionChange::Space(vec![("host".to_owned(), Some(cells))]));
        lab.ok(space(4));
        lab.ok(space(8));
        assert_eq!((lab.table("cpu").space_cells(), lab.group("cpu").slots.len()), (vec![8], 8));
        let chunk = lab.allocate(&[("cpu", 7, 0)])[0];
        let message = format!("could not serialize access: rows may have been written to chunk {chunk} of \"cpu\"");
        lab.rejected(space(4), "40001", &message);
    }
}
