//! Tables and hypertables as the catalog describes them, with their dimensions.

use crate::chosen_slots::{ChosenSlots, HiddenKey};
use crate::compression::Compression;
use crate::constraint::{Constraint, GeneratedColumn, GeneratedKind};
use crate::ids::{CatalogVersion, ColumnId, DatabaseId, GroupId, TableId};
use crate::rejection::Rejection;
use crate::row_security::RowSecurity;
use crate::schema::TableSchema;
use crate::series::{SeriesLayout, SeriesReason};
use crate::sqlstate::{BAD_HYPERTABLE_INDEX_DEFINITION, INVALID_PARAMETER_VALUE};
use crate::time::{TimeRange, TimeUs};
use crate::types::SqlType;

/// The setting with the number of replicas of a new hypertable's chunks.
pub const REPLICATION_FACTOR_DEFAULT: &str = "timescaledb.hypertable_replication_factor_default";

/// The table option that sets [`Table::in_sync_min`].
pub const IN_SYNC_MIN_OPTION: &str = "min_in_sync_replicas";

/// Default chunk interval of a timestamp or date dimension: 7 days, as TimescaleDB's.
pub const CHUNK_INTERVAL_US_DEFAULT: i64 = 7 * crate::time::US_PER_DAY;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub id: TableId,
    /// Assigned by the catalog: that of the command which creates the table.
    pub database: DatabaseId,
    /// SQL schema, `public` by default.
    pub namespace: String,
    pub name: String,
    pub schema: TableSchema,
    pub kind: TableKind,
    /// The group of new times; see [`Self::group_at`].
    pub group: GroupId,
    /// Wanted number of replicas of each chunk.
    pub replication_factor: u16,
    /// Least number of in-sync replicas with which a chunk accepts writes (R26).
    pub in_sync_min: u16,
    /// Catalog version at which the table was created.
    pub created: CatalogVersion,
    pub constraints: Vec<Constraint>,
    /// Greatest id that a column has ever had. It is not reused, since files still contain dropped columns under their
    /// ids.
    pub last_column: ColumnId,
    pub generated: Vec<GeneratedColumn>,
    /// Set by DISABLE TRIGGER ALL: writes to the table neither check nor follow foreign keys.
    pub skips_foreign_keys: bool,
    pub row_security: Box<RowSecurity>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "each table has one kind, and tables are shared")]
pub enum TableKind {
    /// A plain table: one chunk for all of time, kept whole.
    Reference,
    Hypertable(Hypertable),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hypertable {
    /// TimescaleDB's hypertable_id, a small number that only hypertables have.
    pub id: u32,
    pub time_column: ColumnId,
    /// Width of a chunk, in [`TimeUs`] units of the time column.
    pub chunk_interval_us: i64,
    /// Widths of the chunks of earlier times, in the order of time.
    pub past_intervals: Vec<PastInterval>,
    /// Qualified name of the function that returns the current time of an integer time column.
    pub integer_now: Option<String>,
    /// Hash dimensions, in order.
    pub space: Vec<SpaceDimension>,
    /// The slots of times that had chunks when their number was changed, in the order of time (R41).
    pub past_slots: Vec<PastSlots>,
    /// Dimensions as `add_dimension` and `set_number_partitions` declared them. Views and dumps show these, but only
    /// `time_column`, `space` and `chosen` decide a row's chunk.
    pub declared: Vec<Dimension>,
    /// Compression settings; `None` when compression is not enabled.
    pub compression: Option<Compression>,
    /// The order of new segments; `None` while undecided, and before cluster version 2.
    pub series: Option<SeriesLayout>,
    pub chosen: ChosenSlots,
}

/// The width that chunks had before it was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastInterval {
    /// End of the last chunk that could have this width.
    pub before: TimeUs,
    pub chunk_interval_us: i64,
}

/// The slots of the chunks that start within a range of times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastSlots {
    pub range: TimeRange,
    pub group: GroupId,
    /// Number of cells of each space dimension.
    pub cells: Vec<u32>,
    /// The key that takes the place of the space dimensions.
    pub hidden_key: Option<HiddenKey>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpaceDimension {
    pub column: ColumnId,
    /// Number of cells into which the hash is divided. The product over all dimensions is the group's number of slots.
    pub cells: u32,
}

/// A dimension after the first, as the user declared it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dimension {
    pub column: ColumnId,
    pub division: DimensionDivision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DimensionDivision {
    /// Number of hash partitions.
    Partitions(u32),
    /// Width of a range, in [`TimeUs`] units of the column.
    Interval(i64),
}

impl Table {
    /// The table without its series layout, which changes without DDL.
    #[must_use]
    pub fn definition(&self) -> Self {
        Self { kind: self.kind.definition(), ..self.clone() }
    }

    /// How the table generates a column's values, if it does.
    #[must_use]
    pub fn generated(&self, column: ColumnId) -> Option<&GeneratedKind> {
        self.generated.iter().find(|generated| generated.column == column).map(|generated| &generated.kind)
    }

    /// The OIDs of the table's constraints and policies.
    pub fn part_oids(&self) -> impl Iterator<Item = u32> {
        let policies = self.row_security.policies.iter().map(|policy| policy.oid);
        self.constraints.iter().map(|constraint| constraint.oid).chain(policies)
    }

    /// Rejects a replication factor with which the table could never be written.
    pub fn check_in_sync_min(&self, replication_factor: u16) -> Result<(), Rejection> {
        let Self { name, in_sync_min, .. } = self;
        if *in_sync_min <= replication_factor {
            return Ok(());
        }
        let message = format!(
            "{IN_SYNC_MIN_OPTION} of table \"{name}\" ({in_sync_min}) must not exceed its replication factor \
             ({replication_factor})"
        );
        Err(Rejection::catalog(INVALID_PARAMETER_VALUE, message))
    }

    /// The table's primary key.
    #[must_use]
    pub fn primary_key(&self) -> Option<&Constraint> {
        self.constraints.iter().find(|constraint| constraint.key().is_some_and(|key| key.is_primary))
    }

    /// Checks that every unique key includes all dimensions. Keys are checked within a chunk, so rows with equal keys
    /// must be in the same one.
    pub fn check_keys(&self) -> Result<(), Rejection> {
        let Some(hypertable) = self.hypertable() else { return Ok(()) };
        let space = hypertable.space.iter().map(|dimension| dimension.column);
        let missing = std::iter::once(hypertable.time_column).chain(space).find(|id| !self.is_in_all_keys(*id));
        let Some(column) = missing.and_then(|id| self.schema.column(id)) else { return Ok(()) };
        let message =
            format!("cannot create a unique index without the column \"{}\" (used in partitioning)", column.name);
        let hint = format!("Add \"{}\" to the primary key and to each unique index of the table.", column.name);
        Err(Rejection::Catalog { sqlstate: BAD_HYPERTABLE_INDEX_DEFINITION.to_owned(), message, hint: Some(hint) })
    }

    #[must_use]
    pub fn hypertable(&self) -> Option<&Hypertable> {
        match &self.kind {
            TableKind::Hypertable(hypertable) => Some(hypertable),
            TableKind::Reference => None,
        }
    }

    /// Number of cells of each space dimension. Empty for a table without any.
    #[must_use]
    pub fn space_cells(&self) -> Vec<u32> {
        self.hypertable().map_or_else(Vec::new, |h| h.space.iter().map(|d| d.cells).collect())
    }

    /// Like [`Self::space_cells`], for the chunks that start at this time.
    #[must_use]
    pub fn space_cells_at(&self, start: TimeUs) -> Vec<u32> {
        self.past_slots_at(start).map_or_else(|| self.space_cells(), |past| past.cells.clone())
    }

    /// The hidden key of the chunks that start at this time.
    #[must_use]
    pub fn hidden_key_at(&self, start: TimeUs) -> Option<&HiddenKey> {
        match self.past_slots_at(start) {
            Some(past) => past.hidden_key.as_ref(),
            None => self.hypertable()?.chosen.hidden_key.as_ref(),
        }
    }

    /// Number of slots of the chunks that start at this time.
    #[must_use]
    pub fn slot_count_at(&self, start: TimeUs) -> u32 {
        match self.past_slots_at(start) {
            Some(past) => past.slot_count(),
            None => self.hypertable().map_or(1, Hypertable::slot_count),
        }
    }

    /// The columns of the hidden keys of all times. A column may be repeated.
    #[must_use]
    pub fn hidden_columns(&self) -> Vec<ColumnId> {
        let keys = self.hypertable().into_iter().flat_map(Hypertable::hidden_keys);
        keys.flat_map(|key| key.columns.iter().copied()).collect()
    }

    /// Whether the table has a part that only cluster version 3 knows.
    #[must_use]
    pub fn has_chosen_slots(&self) -> bool {
        self.hypertable().is_some_and(|hypertable| {
            let is_jsonb = |id| self.schema.column(id).is_some_and(|column| column.sql_type == SqlType::Jsonb);
            hypertable.chosen != ChosenSlots::default()
                || hypertable.hidden_keys().next().is_some()
                || hypertable.space_columns().into_iter().any(is_jsonb)
        })
    }

    /// Whether no unique key lacks this column.
    #[must_use]
    pub fn is_in_all_keys(&self, column: ColumnId) -> bool {
        self.constraints.iter().all(|constraint| constraint.key().is_none() || constraint.columns.contains(&column))
    }

    /// The group of the chunks that start at this time.
    #[must_use]
    pub fn group_at(&self, start: TimeUs) -> GroupId {
        self.past_slots_at(start).map_or(self.group, |past| past.group)
    }

    /// The groups of all times, that of new ones first. A group may be repeated.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        std::iter::once(self.group).chain(self.past_slots().iter().map(|past| past.group))
    }

    #[must_use]
    pub fn past_slots(&self) -> &[PastSlots] {
        self.hypertable().map_or(&[], |hypertable| &hypertable.past_slots)
    }

    /// The slots of the chunks that start at this time; `None` for the present ones.
    #[must_use]
    pub fn past_slots_at(&self, start: TimeUs) -> Option<&PastSlots> {
        let begun = self.past_slots().partition_point(|past| past.range.start <= start);
        self.past_slots()[..begun].last().filter(|past| start < past.range.end || past.range.end == TimeUs::INFINITY)
    }

    /// Replaces each of the table's groups.
    pub fn map_groups(&mut self, map: impl Fn(GroupId) -> GroupId) {
        self.group = map(self.group);
        if let TableKind::Hypertable(hypertable) = &mut self.kind {
            hypertable.past_slots.iter_mut().for_each(|past| past.group = map(past.group));
        }
    }

    /// This definition with the chunk intervals and slots of a later one, which change beside writers (R18, R67).
    /// `None` if they are the same.
    #[must_use]
    pub fn with_intervals_of(&self, later: &Self) -> Option<Self> {
        let own = self.hypertable()?;
        let newest = later.hypertable()?;
        let has_intervals =
            own.chunk_interval_us == newest.chunk_interval_us && own.past_intervals == newest.past_intervals;
        if has_intervals
            && own.space == newest.space
            && own.past_slots == newest.past_slots
            && own.chosen == newest.chosen
        {
            return None;
        }

        let mut followed = own.clone();
        followed.chunk_interval_us = newest.chunk_interval_us;
        followed.past_intervals.clone_from(&newest.past_intervals);

        // Other keys come with another schema version, which rejects the writer in any case.
        let has_columns = later
            .hidden_columns()
            .into_iter()
            .all(|id| self.schema.column(id).is_some() || own.chosen.released.contains(&id));
        if has_columns && own.space_columns() == newest.space_columns() {
            followed.space.clone_from(&newest.space);
            followed.past_slots.clone_from(&newest.past_slots);
            followed.chosen = ChosenSlots { released: own.chosen.released.clone(), ..newest.chosen.clone() };
            followed.release_columns(&own.chosen.released);
        }
        (followed != *own).then(|| Self { kind: TableKind::Hypertable(followed), ..self.clone() })
    }

    /// The time range of the chunk that contains `time`.
    #[must_use]
    pub fn chunk_range(&self, time: TimeUs) -> TimeRange {
        self.hypertable().map_or(TimeRange::ALL, |h| h.chunk_range(time))
    }
}

impl TableKind {
    /// The kind without its series layout, which changes without DDL.
    #[must_use]
    pub fn definition(&self) -> Self {
        match self {
            Self::Hypertable(hypertable) => Self::Hypertable(Hypertable { series: None, ..hypertable.clone() }),
            Self::Reference => Self::Reference,
        }
    }
}

impl PastSlots {
    #[must_use]
    pub fn slot_count(&self) -> u32 {
        let product = || self.cells.iter().fold(1, |slots: u32, cells| slots.saturating_mul(*cells));
        self.hidden_key.as_ref().map_or_else(product, |key| key.slots)
    }

    /// Extends the range by that of `next`, if that follows at once with the same slots. Returns whether it does.
    pub fn absorb(&mut self, next: &Self) -> bool {
        let continues =
            self.range.end == next.range.start && self.group == next.group && self.hidden_key == next.hidden_key;
        if continues {
            self.range.end = next.range.end;
        }
        continues
    }
}

impl Hypertable {
    /// Number of slots of the periods that have no chunk yet.
    #[must_use]
    pub fn slot_count(&self) -> u32 {
        let product = || self.space.iter().fold(1, |slots: u32, dimension| slots.saturating_mul(dimension.cells));
        self.chosen.hidden_key.as_ref().map_or_else(product, |key| key.slots)
    }

    /// The hidden keys of all times.
    pub fn hidden_keys(&self) -> impl Iterator<Item = &HiddenKey> {
        self.chosen.hidden_key.iter().chain(self.past_slots.iter().filter_map(|past| past.hidden_key.as_ref()))
    }

    /// Empties the hidden keys that contain one of these columns (R68).
    pub fn release_columns(&mut self, columns: &[ColumnId]) {
        let past = self.past_slots.iter_mut().filter_map(|past| past.hidden_key.as_mut());
        for key in self.chosen.hidden_key.iter_mut().chain(past).filter(|key| key.has_any(columns)) {
            key.columns.clear();
        }
    }

    /// Sets the number of cells of each space dimension, also in its declaration.
    pub fn set_cells(&mut self, cells: &[u32]) {
        for (dimension, cells) in self.space.iter_mut().zip(cells) {
            dimension.cells = *cells;
            for declared in self.declared.iter_mut().filter(|declared| declared.column == dimension.column) {
                declared.division = DimensionDivision::Partitions(*cells);
            }
        }
    }

    /// The columns by which data nodes sort flushed rows, before the time.
    #[must_use]
    pub fn series_columns(&self) -> Vec<ColumnId> {
        self.series.as_ref().map_or_else(|| self.space_columns(), |series| series.columns.clone())
    }

    #[must_use]
    pub fn space_columns(&self) -> Vec<ColumnId> {
        self.space.iter().map(|dimension| dimension.column).collect()
    }

    /// Whether a user has ruled out series columns with `segmentby = ''`.
    #[must_use]
    pub fn is_by_time_alone(&self) -> bool {
        self.series.as_ref().is_some_and(|series| series.reason == SeriesReason::SegmentBy && series.columns.is_empty())
    }

    /// Records `segmentby = ''`, or its end.
    pub fn set_by_time_alone(&mut self, is_by_time_alone: bool) {
        if is_by_time_alone != self.is_by_time_alone() {
            self.series = is_by_time_alone.then_some(SeriesLayout::BY_TIME_ALONE);
        }
    }

    /// The dimensions after the first, as users see them.
    #[must_use]
    pub fn further_dimensions(&self) -> Vec<Dimension> {
        let undeclared =
            self.space.iter().filter(|space| self.declared.iter().all(|dimension| dimension.column != space.column));
        let undeclared = undeclared.map(|dimension| Dimension {
            column: dimension.column,
            division: DimensionDivision::Partitions(dimension.cells),
        });
        self.declared.iter().copied().chain(undeclared).collect()
    }

    /// Replaces the declarations of these columns, or appends them.
    pub fn declare(&mut self, dimensions: &[Dimension]) {
        for dimension in dimensions {
            match self.declared.iter_mut().find(|known| known.column == dimension.column) {
                Some(known) => *known = *dimension,
                None => self.declared.push(*dimension),
            }
        }
    }

    /// The time range of the chunk that contains `time`: its interval, or the part of that beside a cut (R68).
    #[must_use]
    pub fn chunk_range(&self, time: TimeUs) -> TimeRange {
        let TimeRange { start, end } = self.interval_range(time);
        let (earlier, later) = self.chosen.cuts.split_at(self.chosen.cuts.partition_point(|cut| *cut <= time));
        TimeRange {
            start: earlier.last().map_or(start, |cut| start.max(*cut)),
            end: later.first().map_or(end, |cut| end.min(*cut)),
        }
    }

    /// The chunk interval that contains `time`. Where the width of chunks was changed, the ranges of both widths end.
    #[must_use]
    pub fn interval_range(&self, time: TimeUs) -> TimeRange {
        let place = self.past_intervals.partition_point(|past| past.before <= time);
        let (earlier, later) = self.past_intervals.split_at(place);
        let width = later.first().map_or(self.chunk_interval_us, |past| past.chunk_interval_us);
        let TimeRange { start, end } = crate::time::chunk_range(time, width);
        TimeRange {
            start: earlier.last().map_or(start, |past| start.max(past.before)),
            end: later.first().map_or(end, |past| end.min(past.before)),
        }
    }
}

/// The columns that data nodes store for a table while a transaction changes it. The table itself has another schema
/// version, so data nodes reject the statements of everybody else (R17).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableFence {
    pub table: TableId,
    pub schema: TableSchema,
}

/// The cluster's setting with the id of the last column that ALTER TABLE has filled row by row. The rows of an older
/// snapshot lack its values (R18).
#[must_use]
pub fn filled_column_setting(table: TableId) -> String {
    format!("table.filled.{table}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_of_two_widths_meet_where_the_width_was_changed() {
        let past_intervals = vec![
            PastInterval { before: TimeUs(20), chunk_interval_us: 10 },
            PastInterval { before: TimeUs(32), chunk_interval_us: 4 },
        ];
        let hypertable = Hypertable {
            id: 1,
            time_column: ColumnId(1),
            chunk_interval_us: 7,
            past_intervals,
            past_slots: vec![],
            chosen: ChosenSlots::default(),
            series: None,
            integer_now: None,
            space: vec![],
            declared: vec![],
            compression: None,
        };
        let check = |time, start, end| {
            let range = hypertable.chunk_range(TimeUs(time));
            assert_eq!(range, TimeRange { start: TimeUs(start), end: TimeUs(end) }, "{time}");
            assert_eq!(hypertable.chunk_range(range.start), range);
        };
        check(-1, -10, 0);
        check(19, 10, 20);
        check(20, 20, 24);
        check(31, 28, 32);
        check(32, 32, 35);
        check(35, 35, 42);
    }
}
