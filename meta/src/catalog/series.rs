//! The series layouts of hypertables. A layout follows its table's definition, and never rejects a change of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use meridian_proto::catalog::{CatalogObjectKey, Hypertable, Table, TableKind};
use meridian_proto::command::CommandReply;
use meridian_proto::release::{CLUSTER_VERSION, ClusterVersion};
use meridian_proto::series::{SeriesLayout, SeriesReason};
use meridian_proto::{ColumnId, Rejection, SchemaVersion, TableId, TimeUs};

use super::{Catalog, CommandOutcome};

/// Newest chunk intervals that are rewritten into a new order. The newest one may have only just begun.
const REWRITTEN_INTERVALS: usize = 2;
/// Most intervals that are rewritten: room for some stray times, but not for the years after a backfilled chunk.
const REWRITTEN_INTERVALS_MAX: usize = 8;

impl Catalog {
    /// Stores the choice of a data node. The first one wins.
    pub(super) fn choose_series(
        &mut self,
        id: TableId,
        schema_version: SchemaVersion,
        columns: Vec<ColumnId>,
        reason: SeriesReason,
    ) -> CommandOutcome {
        let changed = || Rejection::Conflict(format!("table {id} was changed"));
        let table = self.tables.get(&id).cloned().ok_or_else(changed)?;
        let hypertable = table.hypertable().ok_or_else(changed)?;
        if hypertable.series.is_some() {
            return Ok(CommandReply::Done);
        }
        if table.schema.version != schema_version || self.is_being_restored(&table) {
            return Err(changed());
        }
        let is_usable = |id: &&ColumnId| **id != hypertable.time_column && table.schema.column(**id).is_some();
        let usable: BTreeSet<_> = columns.iter().filter(is_usable).collect();
        if !reason.is_automatic() || columns.is_empty() || usable.len() != columns.len() {
            return Err(Rejection::Protocol(format!("invalid series columns for table {id}")));
        }
        let series = SeriesLayout { columns, reason, since: self.rewritten_since(id) };
        self.put_series(&table, hypertable, Some(series));
        Ok(CommandReply::Done)
    }

    /// Updates the layouts of the tables that the last command has changed, or of all after a new cluster version.
    pub(super) fn update_series(&mut self, before: &OrdMap<TableId, Arc<Table>>) {
        let mut tables = Vec::new();
        for key in &self.changed {
            match key {
                CatalogObjectKey::Table(id) => tables.extend(self.tables.get(id).cloned()),
                CatalogObjectKey::Setting(name) if name == CLUSTER_VERSION => {
                    tables.extend(self.tables.values().cloned())
                }
                _ => {}
            }
        }
        for table in tables {
            let Some(hypertable) = table.hypertable() else { continue };
            let series = self.series_after(before.get(&table.id).map(AsRef::as_ref), &table);
            if series != hypertable.series {
                self.put_series(&table, hypertable, series);
            }
        }
    }

    fn series_after(&self, before: Option<&Table>, table: &Table) -> Option<SeriesLayout> {
        // A member of the last release drops the field, also from a restored table (R43).
        let hypertable = table.hypertable().filter(|_| self.cluster_version() >= ClusterVersion::SECOND)?;
        // The chunks that decide `since` are known only when a restore publishes its table.
        if self.is_being_restored(table) {
            return hypertable.series.clone();
        }
        let (columns, reason) = match (declared_series(hypertable), kept_choice(before.unwrap_or(table), table)) {
            (Some((keys, SeriesReason::SpaceKey)), Some(choice)) if keys.iter().all(|key| choice.0.contains(key)) => {
                choice
            }
            (declared, choice) => declared.or(choice)?,
        };
        let adds_key =
            before.and_then(Table::hypertable).is_some_and(|before| before.space.len() < hypertable.space.len());
        let since = match before.and_then(Table::hypertable).filter(|before| before.series_columns() == columns) {
            Some(before) => before.series.as_ref().map_or(TimeUs::NEG_INFINITY, |series| series.since),
            // Compressed chunks keep their order, and only data nodes know which chunks those are.
            None if adds_key && hypertable.compression.is_some() => self.end_of_recent_chunks(table.id),
            None => self.rewritten_since(table.id),
        };
        Some(SeriesLayout { columns, reason, since })
    }

    fn rewritten_since(&self, table: TableId) -> TimeUs {
        let starts: BTreeSet<TimeUs> = self.chunks_of(table).map(|chunk| chunk.range.start).collect();
        // Stray rows in the far future have the newest intervals, while writers are at the last created chunk.
        let last_created = self.chunks_of(table).max_by_key(|chunk| chunk.id);
        let intervals = last_created.map_or(0, |chunk| starts.range(chunk.range.start..).count());
        let is_backfill = intervals > REWRITTEN_INTERVALS_MAX;
        let intervals = if is_backfill { REWRITTEN_INTERVALS } else { intervals.max(REWRITTEN_INTERVALS) };
        let has_older = starts.len() > intervals;
        starts.into_iter().nth_back(intervals - 1).filter(|_| has_older).unwrap_or(TimeUs::NEG_INFINITY)
    }

    /// The end of the recent intervals that follow each other. Stray times after a gap do not count.
    fn end_of_recent_chunks(&self, table: TableId) -> TimeUs {
        let since = self.rewritten_since(table);
        let ends: BTreeMap<_, _> = self.chunks_of(table).map(|chunk| (chunk.range.start, chunk.range.end)).collect();
        let mut recent = ends.range(since..);
        let first = recent.next().map_or(since, |(_, end)| *end);
        recent.fold(first, |reached, (start, end)| if *start == reached { *end } else { reached })
    }

    fn put_series(&mut self, table: &Table, hypertable: &Hypertable, series: Option<SeriesLayout>) {
        self.put_table(Table {
            kind: TableKind::Hypertable(Hypertable { series, ..hypertable.clone() }),
            ..table.clone()
        });
    }
}

/// The series columns that follow from a user's settings.
fn declared_series(hypertable: &Hypertable) -> Option<(Vec<ColumnId>, SeriesReason)> {
    match hypertable.compression.as_ref().filter(|compression| !compression.segment_by.is_empty()) {
        Some(compression) => Some((compression.segment_by.clone(), SeriesReason::SegmentBy)),
        None if !hypertable.space.is_empty() => Some((hypertable.space_columns(), SeriesReason::SpaceKey)),
        None => hypertable.is_by_time_alone().then_some((Vec::new(), SeriesReason::SegmentBy)),
    }
}

/// The choice of a data node, unless one of its columns was dropped or has another type.
fn kept_choice(before: &Table, table: &Table) -> Option<(Vec<ColumnId>, SeriesReason)> {
    let series = table.hypertable()?.series.as_ref().filter(|series| series.reason.is_automatic())?;
    let is_kept = |id: &ColumnId| {
        before.schema.column(*id).zip(table.schema.column(*id)).is_some_and(|(was, now)| was.sql_type == now.sql_type)
    };
    series.columns.iter().all(is_kept).then(|| (series.columns.clone(), series.reason))
}

#[cfg(test)]
mod tests {
    use meridian_proto::SqlType;
    use meridian_proto::command::{ChangeDimensions, DimensionChange, MetaCommand};
    use meridian_proto::schema::Column;

    use super::super::tests::{TestCatalog, WEEK, compress, create_hypertable, create_table};
    use super::*;

    const HOST: ColumnId = ColumnId(2);
    const RACK: ColumnId = ColumnId(3);

    fn lab(version: ClusterVersion, space: &[(&str, Option<u32>)], weeks: i64) -> TestCatalog {
        let mut lab = TestCatalog::new(2);
        lab.ok(MetaCommand::RaiseVersion(version));
        lab.ok(create_table("cpu"));
        lab.ok(create_hypertable("cpu", space));
        lab.allocate(&(0..weeks).map(|week| ("cpu", 0, week * WEEK)).collect::<Vec<_>>());
        lab
    }

    fn choose(lab: &mut TestCatalog, columns: &[ColumnId]) -> CommandOutcome {
        let (table, schema_version) = (lab.table("cpu").id, lab.table("cpu").schema.version);
        lab.apply(MetaCommand::ChooseSeries {
            table,
            schema_version,
            columns: columns.to_vec(),
            reason: SeriesReason::Size,
        })
    }

    fn series(lab: &TestCatalog) -> Option<(Vec<ColumnId>, SeriesReason, TimeUs)> {
        lab.table("cpu").hypertable()?.series.clone().map(|series| (series.columns, series.reason, series.since))
    }

    fn alter(lab: &mut TestCatalog, change: fn(&mut Vec<Column>)) {
        let mut table = lab.table("cpu").clone();
        change(&mut table.schema.columns);
        lab.ok(MetaCommand::AlterTable { from: table.schema.version, table: Box::new(table) });
    }

    #[test]
    fn the_first_choice_wins_and_is_no_ddl() {
        let mut lab = lab(ClusterVersion::SECOND, &[], 4);
        let before = (lab.table("cpu").definition(), lab.catalog.last_altered());
        for invalid in [&[][..], &[ColumnId(1)], &[ColumnId(9)], &[HOST, HOST]] {
            assert!(choose(&mut lab, invalid).is_err(), "{invalid:?}");
        }
        choose(&mut lab, &[HOST]).unwrap();
        choose(&mut lab, &[RACK]).unwrap();
        assert_eq!(series(&lab), Some((vec![HOST], SeriesReason::Size, TimeUs(2 * WEEK))));
        assert_eq!((lab.table("cpu").definition(), lab.catalog.last_altered()), before);
    }

    #[test]
    fn a_choice_ends_with_its_column_or_its_type() {
        let mut lab = lab(ClusterVersion::SECOND, &[], 2);
        choose(&mut lab, &[HOST, RACK]).unwrap();
        alter(&mut lab, |columns| columns[1].name = "server".into());
        lab.ok(compress("cpu", &[]));
        assert_eq!(series(&lab), Some((vec![HOST, RACK], SeriesReason::Size, TimeUs::NEG_INFINITY)));
        alter(&mut lab, |columns| columns[2].sql_type = SqlType::Int8);
        assert_eq!(series(&lab), None);
        choose(&mut lab, &[HOST]).unwrap();
        alter(&mut lab, |columns| columns.retain(|column| column.id != HOST));
        assert_eq!(series(&lab), None);
    }

    #[test]
    fn existing_tables_get_their_layouts_with_the_second_version() {
        for (segment_by, expected) in [
            (&[][..], (vec![HOST], SeriesReason::SpaceKey, TimeUs::NEG_INFINITY)),
            (&["host"], (vec![HOST], SeriesReason::SegmentBy, TimeUs::NEG_INFINITY)),
            (&["rack"], (vec![RACK], SeriesReason::SegmentBy, TimeUs(WEEK))),
        ] {
            let mut lab = lab(ClusterVersion::FIRST, &[("host", Some(2))], 3);
            lab.ok(compress("cpu", segment_by));
            assert!(choose(&mut lab, &[HOST]).is_err());
            assert_eq!(series(&lab), None);
            lab.ok(MetaCommand::RaiseVersion(ClusterVersion::SECOND));
            assert_eq!(series(&lab), Some(expected));
        }
    }

    #[test]
    fn a_late_key_keeps_a_choice_that_contains_it_and_promises_no_order_of_compressed_chunks() {
        for (choice, has_compression, expected) in [
            (&[RACK, HOST][..], true, (vec![RACK, HOST], SeriesReason::Size, TimeUs(WEEK))),
            (&[RACK], false, (vec![HOST], SeriesReason::SpaceKey, TimeUs(WEEK))),
            (&[RACK], true, (vec![HOST], SeriesReason::SpaceKey, TimeUs(3 * WEEK))),
        ] {
            let mut lab = lab(ClusterVersion::SECOND, &[], 3);
            choose(&mut lab, choice).unwrap();
            if has_compression {
                lab.ok(compress("cpu", &[]));
            }
            lab.ok(MetaCommand::ChangeDimensions(ChangeDimensions {
                namespace: "public".into(),
                table: "cpu".into(),
                change: DimensionChange::Slots(vec![("host".into(), Some(2))]),
                sealed: vec![],
            }));
            assert_eq!(series(&lab), Some(expected));
        }
    }

    #[test]
    fn the_written_interval_is_rewritten_despite_stray_times_unless_it_is_a_backfill() {
        for (weeks, since) in [(&[5000, 5050, 20][..], 20), (&[-1], 18)] {
            let mut lab = lab(ClusterVersion::SECOND, &[], 20);
            for week in weeks {
                lab.allocate(&[("cpu", 0, week * WEEK)]);
            }
            choose(&mut lab, &[HOST]).unwrap();
            assert_eq!(series(&lab).unwrap().2, TimeUs(since * WEEK));
        }
    }

    #[test]
    fn last_hashable_series_column_is_advised_as_space_key() {
        let mut lab = lab(ClusterVersion::SECOND, &[], 0);
        let large = lab.allocate(&[("cpu", 0, 0), ("cpu", 0, WEEK)]);
        choose(&mut lab, &[HOST, RACK, ColumnId(5)]).unwrap();
        assert!(lab.catalog.unkeyed_tables(&[]).is_empty());
        let advice = lab.catalog.unkeyed_tables(&large);
        assert_eq!(advice.iter().map(|table| (&*table.column, table.partitions)).collect::<Vec<_>>(), [("rack", 16)]);
    }
}
