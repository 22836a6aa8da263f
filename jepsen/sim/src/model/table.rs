//! The table of the model test. Its fourth column is dropped and replaced now and then, and constant columns are added.
//! Most new columns have a missing value.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::Int64Type;
use meridian_engine::{DeletedRows, SortKey, ValueBound, ZoneValue};
use meridian_proto::missing::MissingValue;
use meridian_proto::row_hash::row_hashes;
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{ColumnId, SchemaVersion, SqlType};

const TIME: ColumnId = ColumnId(1);
const DEVICE: ColumnId = ColumnId(2);

/// Id of the first added column, above those of all fourth columns.
const ADDED_FIRST: u16 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModelSchema {
    /// Number of the fourth column, from 1.
    pub extra: u16,
    /// Number of the columns after the fourth, which hold only their missing values.
    pub added: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CountedRow {
    pub time: i64,
    pub device: u8,
    pub value: i64,
    /// The number and the value of the fourth column; `None` for its missing value.
    pub extra: Option<(u16, Option<i64>)>,
}

/// For some of the first four columns by position, the values of which a row must have one.
#[derive(Clone, Debug, Default)]
pub struct ModelFilter(pub Vec<(usize, Vec<i64>)>);

impl ModelFilter {
    pub fn takes(&self, row: &CountedRow, definition: ModelSchema) -> bool {
        let values = [Some(row.time), Some(row.device.into()), Some(row.value), definition.value_of_extra(row)];
        self.0.iter().all(|(column, wanted)| values[*column].is_some_and(|value| wanted.contains(&value)))
    }

    /// The bounds of the single values, and the alternatives of the others.
    pub fn bounds(&self) -> (Vec<ValueBound>, Vec<Vec<ValueBound>>) {
        let point = |column: usize, value: i64| {
            let value =
                if column == 1 { ZoneValue::Bytes(value.to_string().into_bytes()) } else { ZoneValue::Int(value) };
            ValueBound { column, min: Some(value.clone()), max: Some(value) }
        };
        let lists = self.0.iter().map(|(column, values)| values.iter().map(|value| point(*column, *value)).collect());
        let (single, several): (Vec<Vec<ValueBound>>, _) = lists.partition(|list: &Vec<ValueBound>| list.len() == 1);
        (single.concat(), several)
    }
}

impl CountedRow {
    /// The values of the three columns that are never replaced.
    pub fn lasting_values(&self) -> [i64; 3] {
        [self.time, self.device.into(), self.value]
    }

    /// The row as a reader of this definition sees it.
    pub fn under(self, definition: ModelSchema) -> Self {
        Self { extra: self.extra.filter(|(extra, _)| *extra == definition.extra), ..self }
    }
}

impl ModelSchema {
    pub fn schema(self) -> TableSchema {
        let column = |id, name: String, sql_type| Column {
            id,
            name,
            sql_type,
            not_null: false,
            default: None,
            modifier: None,
            missing: None,
            collation: None,
        };
        let mut columns = vec![
            column(TIME, "time".to_owned(), SqlType::Int8),
            column(DEVICE, "device".to_owned(), SqlType::Text),
            column(ColumnId(3), "value".to_owned(), SqlType::Int8),
            column(self.extra_id(), self.extra.to_string(), SqlType::Int8),
        ];
        let added = ADDED_FIRST..ADDED_FIRST + self.added;
        columns.extend(added.map(|id| column(ColumnId(id), id.to_string(), SqlType::Int8)));
        for column in &mut columns[3..] {
            let stored =
                |value| MissingValue::of_array(&(Arc::new(Int64Array::from(vec![value])) as _), &SqlType::Int8);
            column.missing = missing_value(column.id).and_then(stored);
        }
        TableSchema { version: SchemaVersion((self.extra + self.added).into()), columns }
    }

    /// Every other definition sorts by the column that the next one drops.
    pub fn sort(self) -> SortKey {
        SortKey {
            segment_by: vec![if self.extra.is_multiple_of(2) { self.extra_id() } else { DEVICE }],
            time: Some(TIME),
        }
    }

    /// A definition whose fourth column has this name.
    pub fn named(name: &str) -> Self {
        Self { extra: name.parse().expect("the fourth column is named by its number"), added: 0 }
    }

    pub fn batch(self, rows: &[CountedRow]) -> RecordBatch {
        let mut columns: Vec<ArrayRef> = vec![
            Arc::new(rows.iter().map(|row| row.time).collect::<Int64Array>()),
            Arc::new(rows.iter().map(|row| Some(row.device.to_string())).collect::<StringArray>()),
            Arc::new(rows.iter().map(|row| row.value).collect::<Int64Array>()),
            Arc::new(rows.iter().map(|row| self.value_of_extra(row)).collect::<Int64Array>()),
        ];
        let constant = |id| Arc::new(Int64Array::from(vec![missing_value(ColumnId(id)); rows.len()])) as ArrayRef;
        columns.extend((ADDED_FIRST..ADDED_FIRST + self.added).map(constant));
        RecordBatch::try_new(self.schema().arrow(), columns).expect("the columns are those of the schema")
    }

    pub fn rows(self, batch: &RecordBatch) -> Vec<CountedRow> {
        let numbers = |column: usize| batch.column(column).as_primitive::<Int64Type>();
        let row = |(at, extra): (usize, Option<i64>)| CountedRow {
            time: numbers(0).value(at),
            device: batch.column(1).as_string::<i32>().value(at).parse().expect("a device is a number"),
            value: numbers(2).value(at),
            extra: self.extra_of(extra),
        };
        numbers(3).iter().enumerate().map(row).collect()
    }

    pub fn hashes(self, rows: &[CountedRow]) -> Vec<u128> {
        row_hashes(&self.schema().columns, self.batch(rows).columns(), rows.len()).expect("these types have hashes")
    }

    /// The tombstone of these rows, as a data node names them (R19).
    pub fn tombstone(self, rows: &[CountedRow]) -> DeletedRows {
        let mut hashes = self.hashes(rows);
        hashes.sort_unstable();
        hashes.dedup();
        let times = || rows.iter().map(|row| row.time);
        DeletedRows { time: times().min().zip(times().max()), hashes: Some(hashes), ..Default::default() }
    }

    /// [`CountedRow::extra`] for a value of the fourth column.
    pub fn extra_of(self, value: Option<i64>) -> Option<(u16, Option<i64>)> {
        (value != missing_value(self.extra_id())).then_some((self.extra, value))
    }

    fn value_of_extra(self, row: &CountedRow) -> Option<i64> {
        row.extra.map_or(missing_value(self.extra_id()), |(_, value)| value)
    }

    fn extra_id(self) -> ColumnId {
        ColumnId(3 + self.extra)
    }
}

/// Clients write and seek these values too. The first added column has one, and the table's first columns have none.
fn missing_value(column: ColumnId) -> Option<i64> {
    [Some(1), None, Some(0)][usize::from(column.0 % ADDED_FIRST % 3)]
}
