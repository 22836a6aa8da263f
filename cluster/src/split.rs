//! Splits a batch of a table's rows by the cell (slot x chunk interval) that each belongs to.

use std::collections::HashMap;
use std::ops::Range;

use arrow::array::{Array, AsArray, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::{DataType, Date32Type, Int16Type, Int32Type, Int64Type, TimeUnit, TimestampMicrosecondType};
use meridian_proto::catalog::{ChunkCell, Table};
use meridian_proto::chosen_slots::HiddenKey;
use meridian_proto::key_hash::PrehashedState;
use meridian_proto::slot::{hash_array, slot_of};
use meridian_proto::sqlstate::NOT_NULL_VIOLATION;
use meridian_proto::time::US_PER_DAY;
use meridian_proto::uuidv7::Uuid;
use meridian_proto::{ColumnId, Rejection, Slot, TimeRange, TimeUs};

use super::view::CatalogView;

/// 2^64 divided by the golden ratio, whose multiples spread over all bits.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Rows of one cell, in their order within the batch.
#[derive(Debug)]
pub struct CellRows {
    pub cell: ChunkCell,
    pub rows: RecordBatch,
}

/// The rows by cell, in order of first appearance.
///
/// # Errors
/// 23502 for a NULL time; 22023 for a uuid without one; `Protocol` when the batch is not of the table's schema.
pub fn split(table: &Table, batch: &RecordBatch) -> Result<Vec<CellRows>, Rejection> {
    RowsByCell::try_new(table, batch)?.take(table, batch)
}

/// Like [`split`], with the numbers of the rows. It reads only the partitioning columns.
///
/// # Errors
/// As [`split`].
pub fn cells_of_rows(table: &Table, batch: &RecordBatch) -> Result<Vec<(ChunkCell, Vec<u32>)>, Rejection> {
    Ok(RowsByCell::try_new(table, batch)?.into_numbers(table, batch.num_rows()))
}

/// Row numbers by cell. Rows mostly come in time order, so they are added in runs of one interval.
#[derive(Default)]
pub(super) struct RowsByCell {
    cells: Vec<(Slot, TimeRange, Vec<u32>)>,
    intervals: Vec<Interval>,
    by_start: HashMap<TimeUs, usize>,
    last: usize,
    /// The hidden keys that the rows have met, each with the slot of every row.
    hidden_slots: Vec<(HiddenKey, Vec<Slot>)>,
}

/// A chunk interval that has rows. Its time decides its slots (R41).
struct Interval {
    range: TimeRange,
    division: Division,
    /// Positions in [`RowsByCell::cells`], by the slot's product with [`SPREAD`].
    by_slot: HashMap<u64, usize, PrehashedState>,
}

/// The way in which the rows of an interval find their slots.
enum Division {
    /// By the space keys, with these numbers of cells.
    Space(Vec<u32>),
    /// By the key at this position of [`RowsByCell::hidden_slots`].
    Hidden(usize),
    Whole(Slot),
}

/// The cells of one interval, among those of all.
struct IntervalCells<'a> {
    range: TimeRange,
    by_slot: &'a mut HashMap<u64, usize, PrehashedState>,
    all: &'a mut Vec<(Slot, TimeRange, Vec<u32>)>,
}

impl RowsByCell {
    pub(super) fn try_new(table: &Table, batch: &RecordBatch) -> Result<Self, Rejection> {
        if table.hypertable().is_none() {
            return Ok(Self { cells: vec![(Slot(0), TimeRange::ALL, Vec::new())], ..Self::default() });
        }

        let times = times_of(table, batch)?;
        let hashes = hashes(table, batch)?;
        let mut parts = Self::default();
        let mut start = 0;
        while let Some(time) = times.get(start) {
            parts.enter_interval(table, batch, *time)?;

            let range = parts.intervals[parts.last].range;
            let further = times[start + 1..].iter().take_while(|time| range.contains(**time)).count();
            let end = start + 1 + further;
            parts.add(start..end, &hashes);
            start = end;
        }
        Ok(parts)
    }

    /// The cells that have no chunk yet.
    pub(super) fn missing_cells(&self, table: &Table, view: &CatalogView) -> Vec<ChunkCell> {
        self.cells(table).filter(|cell| view.chunk_at(*cell).is_none()).collect()
    }

    pub(super) fn cells(&self, table: &Table) -> impl Iterator<Item = ChunkCell> {
        self.cells.iter().map(|(slot, range, _)| ChunkCell { table: table.id, slot: *slot, start: range.start })
    }

    /// Each cell with the numbers of its rows, of which the batch has `row_count`.
    pub(super) fn into_numbers(mut self, table: &Table, row_count: usize) -> Vec<(ChunkCell, Vec<u32>)> {
        if table.hypertable().is_none() {
            self.cells[0].2.extend(0..row_count as u32);
        }
        let cells: Vec<ChunkCell> = self.cells(table).collect();
        cells.into_iter().zip(self.cells).map(|(cell, (.., numbers))| (cell, numbers)).collect()
    }

    fn enter_interval(&mut self, table: &Table, batch: &RecordBatch, time: TimeUs) -> Result<(), Rejection> {
        let range = table.chunk_range(time);
        if let Some(known) = self.by_start.get(&range.start) {
            self.last = *known;
            return Ok(());
        }

        let division = match table.hidden_key_at(range.start) {
            None => Division::Space(table.space_cells_at(range.start)),
            Some(key) if key.divides() => Division::Hidden(self.hash_hidden_key(table, batch, key)?),
            Some(key) => Division::Whole(key.whole_slot(range.start)),
        };
        self.last = self.intervals.len();
        self.by_start.insert(range.start, self.last);
        self.intervals.push(Interval { range, division, by_slot: HashMap::default() });
        Ok(())
    }

    /// Returns the key's position in [`Self::hidden_slots`].
    fn hash_hidden_key(&mut self, table: &Table, batch: &RecordBatch, key: &HiddenKey) -> Result<usize, Rejection> {
        if let Some(known) = self.hidden_slots.iter().position(|(known, _)| known == key) {
            return Ok(known);
        }

        let mut hashes = hashes_of(table, batch, key.columns[0])?;
        for column in &key.columns[1..] {
            for (hash, next) in hashes.iter_mut().zip(hashes_of(table, batch, *column)?) {
                *hash = HiddenKey::combine(*hash, next);
            }
        }

        self.hidden_slots.push((key.clone(), hashes.into_iter().map(|hash| key.slot_of(hash)).collect()));
        Ok(self.hidden_slots.len() - 1)
    }

    /// Adds rows of the interval that was entered last. `hashes` has those of each space dimension.
    fn add(&mut self, rows: Range<usize>, hashes: &[Vec<u64>]) {
        let Interval { range, division, by_slot } = &mut self.intervals[self.last];
        let mut cells = IntervalCells { range: *range, by_slot, all: &mut self.cells };

        let numbers = rows.start as u32..rows.end as u32;
        match division {
            Division::Whole(slot) => cells.rows_of(*slot).extend(numbers),
            Division::Space(counts) if counts.is_empty() => cells.rows_of(Slot(0)).extend(numbers),
            Division::Space(counts) => {
                for row in rows {
                    let slot = slot_of(hashes.iter().map(|column| column[row]), counts);
                    cells.rows_of(slot).push(row as u32);
                }
            }
            Division::Hidden(key) => {
                let (_, slots) = &self.hidden_slots[*key];
                for row in rows {
                    cells.rows_of(slots[row]).push(row as u32);
                }
            }
        }
    }

    pub(super) fn take(self, table: &Table, batch: &RecordBatch) -> Result<Vec<CellRows>, Rejection> {
        let is_one_cell = self.cells.len() == 1;
        let part = |(slot, range, rows): (Slot, TimeRange, Vec<u32>)| {
            let cell = ChunkCell { table: table.id, slot, start: range.start };
            let rows = if is_one_cell { Ok(batch.clone()) } else { take_record_batch(batch, &UInt32Array::from(rows)) };
            rows.map(|rows| CellRows { cell, rows }).map_err(|error| Rejection::Protocol(error.to_string()))
        };
        self.cells.into_iter().map(part).collect()
    }
}

impl IntervalCells<'_> {
    #[inline(always)]
    fn rows_of(&mut self, slot: Slot) -> &mut Vec<u32> {
        let index = *self.by_slot.entry(u64::from(slot.0).wrapping_mul(SPREAD)).or_insert_with(|| {
            self.all.push((slot, self.range, Vec::new()));
            self.all.len() - 1
        });
        &mut self.all[index].2
    }
}

fn position(table: &Table, column: ColumnId) -> Result<usize, Rejection> {
    table
        .schema
        .position_of(column)
        .ok_or_else(|| Rejection::Protocol(format!("table {} has no column {column}", table.name)))
}

/// The hashes of each space dimension.
fn hashes(table: &Table, batch: &RecordBatch) -> Result<Vec<Vec<u64>>, Rejection> {
    let space = table.hypertable().into_iter().flat_map(|hypertable| &hypertable.space);
    space.map(|dimension| hashes_of(table, batch, dimension.column)).collect()
}

fn hashes_of(table: &Table, batch: &RecordBatch, column: ColumnId) -> Result<Vec<u64>, Rejection> {
    let position = position(table, column)?;
    let hashes = hash_array(batch.column(position).as_ref(), &table.schema.columns[position].sql_type);
    hashes.ok_or_else(|| Rejection::Protocol("a space key of a type without hash".to_owned()))
}

/// The times of a hypertable's rows.
pub(super) fn times_of(table: &Table, batch: &RecordBatch) -> Result<Vec<TimeUs>, Rejection> {
    let no_time = || Rejection::Protocol(format!("table {} has no time column", table.name));
    let position = position(table, table.hypertable().ok_or_else(no_time)?.time_column)?;
    times(batch.column(position).as_ref(), &table.schema.columns[position].name)
}

/// Values of a time column as [`TimeUs`].
fn times(array: &dyn Array, name: &str) -> Result<Vec<TimeUs>, Rejection> {
    if array.null_count() > 0 {
        let message = format!("null value in column \"{name}\" violates not-null constraint");
        return Err(Rejection::Statement { sqlstate: NOT_NULL_VIOLATION.to_owned(), message });
    }
    let times = match array.data_type() {
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            array.as_primitive::<TimestampMicrosecondType>().values().iter().map(|v| TimeUs(*v)).collect()
        }
        DataType::Int64 => array.as_primitive::<Int64Type>().values().iter().map(|v| TimeUs(*v)).collect(),
        DataType::Int32 => array.as_primitive::<Int32Type>().values().iter().map(|v| TimeUs((*v).into())).collect(),
        DataType::Int16 => array.as_primitive::<Int16Type>().values().iter().map(|v| TimeUs((*v).into())).collect(),
        DataType::Date32 => array.as_primitive::<Date32Type>().values().iter().map(|v| date_time(*v)).collect(),
        DataType::FixedSizeBinary(16) => {
            let uuids = array.as_fixed_size_binary().iter().flatten().filter_map(Uuid::of_bytes);
            uuids.map(|uuid| uuid.checked_time(name)).collect::<Result<_, _>>()?
        }
        other => return Err(Rejection::Protocol(format!("a time column of type {other}"))),
    };

    Ok(times)
}

/// Midnight of a date. An infinite date, or one beyond all times, gives the infinite time of the same sign.
#[must_use]
pub fn date_time(days: i32) -> TimeUs {
    match days {
        i32::MIN => TimeUs::NEG_INFINITY,
        i32::MAX => TimeUs::INFINITY,
        days => TimeUs(i64::from(days).saturating_mul(US_PER_DAY)),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use arrow::array::{Int64Array, StringArray};
    use meridian_proto::catalog::{Hypertable, SpaceDimension, TableKind};
    use meridian_proto::schema::{Column, TableSchema};
    use meridian_proto::{CatalogVersion, GroupId, SchemaVersion, SqlType, TableId};

    use super::*;

    pub(crate) fn table(space: Vec<SpaceDimension>) -> Table {
        let column = |id: u16, name: &str, sql_type| Column {
            id: ColumnId(id),
            name: name.to_owned(),
            sql_type,
            not_null: false,
            default: None,
            modifier: None,
            missing: None,
            collation: None,
        };
        Table {
            database: meridian_proto::DatabaseId::MAIN,
            skips_foreign_keys: false,
            row_security: Box::default(),
            id: TableId(20_000),
            namespace: "public".to_owned(),
            name: "t".to_owned(),
            schema: TableSchema {
                version: SchemaVersion(1),
                columns: vec![column(1, "time", SqlType::Int8), column(2, "host", SqlType::Text)],
            },
            kind: TableKind::Hypertable(Hypertable {
                id: 1,
                time_column: ColumnId(1),
                chunk_interval_us: 10,
                past_intervals: vec![],
                past_slots: vec![],
                chosen: meridian_proto::chosen_slots::ChosenSlots::default(),
                series: None,
                integer_now: None,
                space,
                declared: vec![],
                compression: None,
            }),
            group: GroupId(1),
            replication_factor: 1,
            in_sync_min: 1,
            created: CatalogVersion(1),
            constraints: vec![],
            last_column: ColumnId(9),
            generated: vec![],
        }
    }

    pub(crate) fn table_with_hidden_key() -> Table {
        let mut table = table(vec![]);
        if let TableKind::Hypertable(hypertable) = &mut table.kind {
            hypertable.chosen.hidden_key = Some(HiddenKey { columns: vec![ColumnId(2)], slots: 16 });
        }
        table
    }

    pub(crate) fn batch(times: Vec<Option<i64>>, hosts: Vec<&str>, table: &Table) -> RecordBatch {
        let columns: Vec<arrow::array::ArrayRef> =
            vec![Arc::new(Int64Array::from(times)), Arc::new(StringArray::from(hosts))];
        RecordBatch::try_new(table.schema.arrow(), columns).unwrap()
    }

    #[test]
    fn rows_go_to_the_interval_that_holds_their_time() {
        let table = table(vec![]);
        let parts = split(&table, &batch(vec![Some(1), Some(11), Some(-1), Some(9)], vec!["a"; 4], &table)).unwrap();
        let found: Vec<_> = parts.iter().map(|part| (part.cell.start.0, part.rows.num_rows())).collect();
        assert_eq!(found, [(0, 2), (10, 1), (-10, 1)]);
    }

    #[test]
    fn rows_of_one_space_key_go_to_one_slot() {
        let table = table(vec![SpaceDimension { column: ColumnId(2), cells: 16 }]);
        let hosts: Vec<String> = (0..64).map(|host| format!("host_{}", host % 8)).collect();
        let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
        let parts = split(&table, &batch(vec![Some(1); 64], hosts, &table)).unwrap();
        let rows: usize = parts.iter().map(|part| part.rows.num_rows()).sum();
        assert_eq!(rows, 64);
        assert!(parts.iter().all(|part| part.rows.num_rows() % 8 == 0 && part.cell.slot.0 < 16));
    }

    #[test]
    fn a_null_time_is_rejected() {
        let table = table(vec![]);
        let rejection = split(&table, &batch(vec![None], vec!["a"], &table)).unwrap_err();
        assert_eq!(rejection.sqlstate(), NOT_NULL_VIOLATION);
    }
}
