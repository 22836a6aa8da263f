//! The keys and indexes of a table, as a shard uses them, and the values that a scan seeks in their columns.
//!
//! Each replica builds its indexes by itself. No answer depends on them: a segment says in its footer which filters it
//! has. Values that a bound takes for equal have one hash, which is part of the segment format.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type,
    Int64Type, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use meridian_proto::schema::TableSchema;
use meridian_proto::{ColumnId, SqlType, numeric};
use xxhash_rust::xxh3::xxh3_64;

use crate::order::{OrderColumn, RowOrder};
use crate::scan::{ScanSpec, SortKey, ValueBound, ZoneValue};

/// The columns by which a table's rows are looked up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexedColumns {
    /// Columns by which segments are sorted instead of the chunk's sort key: the primary key of a plain table.
    pub key: Vec<ColumnId>,
    /// Columns of all keys, foreign keys and indexes.
    pub columns: Vec<ColumnId>,
    pub series: Option<SeriesColumns>,
}

/// The columns by which a hypertable's segments are sorted before the time, instead of the chunk's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesColumns {
    pub columns: Vec<ColumnId>,
    /// The time, in its column's unit, from which on older segments are rewritten into this order.
    pub since: i64,
}

/// The indexed columns that a scan restricts to single values. Each wanted row has one of these in each column.
#[derive(Debug)]
pub struct IndexLookup {
    pub columns: Vec<SoughtColumn>,
}

#[derive(Debug)]
pub struct SoughtColumn {
    /// Position in the table's schema.
    pub position: usize,
    /// The values with their hashes, sorted by hash.
    pub values: Vec<(u64, ValueBound)>,
}

impl IndexedColumns {
    /// The series and the time of a chunk's new segments.
    pub(crate) fn sort_key(&self, sort: &SortKey, schema: &TableSchema) -> SortKey {
        let Some(series) = &self.series else { return sort.clone() };
        let is_usable = |id: &ColumnId| schema.column(*id).is_some() && sort.time != Some(*id);
        SortKey { segment_by: series.columns.iter().copied().filter(is_usable).collect(), time: sort.time }
    }

    /// Whether an uncompressed segment with these times is rewritten if it has another order.
    pub(crate) fn reorders(&self, times: Option<(i64, i64)>) -> bool {
        !self.key.is_empty() || self.series.as_ref().zip(times).is_some_and(|(series, (_, max))| max >= series.since)
    }

    /// The order of the rows in a segment that is not compressed.
    pub(crate) fn order(&self, sort: &SortKey, schema: &TableSchema) -> RowOrder {
        let key = self.key.iter().copied().filter(|id| schema.column(*id).is_some());
        let order_by: Vec<_> = key.map(OrderColumn::ascending).collect();
        if order_by.is_empty() {
            RowOrder::from(&self.sort_key(sort, schema))
        } else {
            RowOrder { segment_by: Vec::new(), order_by }
        }
    }

    /// The columns that get filters in a segment of this order. Zone maps and directories find series and times.
    pub(crate) fn filtered(&self, sort: &SortKey, order: &RowOrder, schema: &TableSchema) -> Vec<ColumnId> {
        let is_filtered = |id: &ColumnId| {
            schema.column(*id).is_some_and(|column| has_hashes(&column.sql_type))
                && sort.time != Some(*id)
                && !order.segment_by.contains(id)
        };
        self.columns.iter().copied().filter(is_filtered).collect()
    }

    /// Whether the table is a plain one, of which applications read single rows.
    pub(crate) fn wants_small_row_groups(&self, sort: &SortKey) -> bool {
        !self.key.is_empty() || (sort.time.is_none() && !self.columns.is_empty())
    }

    /// `None` for a scan that names no value of an index, or only whole series or moments.
    pub(crate) fn sought(&self, scan: &ScanSpec, sort: &SortKey, schema: &TableSchema) -> Option<IndexLookup> {
        let of_column = |id: &ColumnId| {
            let position = schema.position_of(*id)?;
            let lists = scan.bounds.iter().map(std::slice::from_ref).chain(scan.any_of.iter().map(Vec::as_slice));
            let sql_type = &schema.columns[position].sql_type;
            lists.filter_map(|list| SoughtColumn::of(position, sql_type, list)).min_by_key(|sought| sought.values.len())
        };
        let columns: Vec<SoughtColumn> = self.columns.iter().filter_map(of_column).collect();
        let ids = || columns.iter().map(|column| schema.columns[column.position].id);
        let names_points = columns.len() > 1 && ids().any(|id| Some(id) == sort.time);
        (names_points || ids().any(|id| !sort.has(id))).then_some(IndexLookup { columns })
    }
}

impl IndexLookup {
    /// The column with the most values.
    ///
    /// # Panics
    /// Without columns.
    #[must_use]
    pub fn longest(&self) -> &SoughtColumn {
        self.columns.iter().max_by_key(|column| column.values.len()).expect("a column is sought")
    }
}

impl SoughtColumn {
    /// `None` unless each of the alternatives is one value of this column.
    fn of(position: usize, sql_type: &SqlType, alternatives: &[ValueBound]) -> Option<Self> {
        let hashed = |bound: &ValueBound| {
            (bound.column == position).then(|| hash_of(bound, sql_type))?.map(|hash| (hash, bound.clone()))
        };
        let mut values = alternatives.iter().map(hashed).collect::<Option<Vec<_>>>()?;
        values.sort_unstable_by_key(|(hash, _)| *hash);
        (!values.is_empty()).then_some(Self { position, values })
    }

    #[must_use]
    pub fn has(&self, hash: u64) -> bool {
        self.values.binary_search_by_key(&hash, |(hash, _)| *hash).is_ok()
    }
}

/// The form in which the values of a type are hashed.
#[derive(Clone, Copy)]
enum HashForm {
    Int,
    Float,
    Decimal,
    Bytes,
    /// The bytes of a numeric of any size, without the zeros that it shows.
    NumericKey,
}

fn form_of(data_type: &DataType) -> Option<HashForm> {
    use DataType::{Date32, Int16, Int32, Int64, Time64, Timestamp};
    Some(match data_type {
        Int16 | Int32 | Int64 | Date32 | Time64(TimeUnit::Microsecond) | Timestamp(TimeUnit::Microsecond, _) => {
            HashForm::Int
        }
        DataType::Float32 | DataType::Float64 => HashForm::Float,
        DataType::Decimal128(..) => HashForm::Decimal,
        DataType::Utf8 | DataType::Binary | DataType::FixedSizeBinary(_) => HashForm::Bytes,
        DataType::LargeBinary => HashForm::NumericKey,
        _ => return None,
    })
}

pub(crate) fn has_hashes(sql_type: &SqlType) -> bool {
    form_of(&sql_type.arrow()).is_some()
}

/// The hash of all values within a bound; `None` if they may have several, or the bound has another type.
pub(crate) fn hash_of(bound: &ValueBound, sql_type: &SqlType) -> Option<u64> {
    match (form_of(&sql_type.arrow())?, bound.min.as_ref()?, bound.max.as_ref()?) {
        (HashForm::Int, ZoneValue::Int(min), ZoneValue::Int(max)) => (min == max).then(|| hash_int(*min)),
        // The two zeros are equal, and NaN equals nothing.
        (HashForm::Float, ZoneValue::Float(min), ZoneValue::Float(max)) => (min == max).then(|| hash_float(*min)),
        (HashForm::Decimal, ZoneValue::Decimal(min), ZoneValue::Decimal(max)) => {
            (min == max).then(|| hash_decimal(*min))
        }
        (HashForm::Bytes, ZoneValue::Bytes(min), ZoneValue::Bytes(max)) => (min == max).then(|| xxh3_64(min)),
        // All byte strings between two that begin with a key begin with it, too.
        (HashForm::NumericKey, ZoneValue::Bytes(min), ZoneValue::Bytes(max)) => {
            let (key, _) = numeric::split_key(min)?;
            max.starts_with(key).then(|| xxh3_64(key))
        }
        _ => None,
    }
}

/// The hash of each row, and any number for NULL. `None` for a type without hashes.
pub(crate) fn hashes_of(column: &ArrayRef) -> Option<Vec<u64>> {
    fn numbers<T: ArrowPrimitiveType>(column: &ArrayRef, hash: impl Fn(T::Native) -> u64) -> Option<Vec<u64>> {
        Some(column.as_primitive_opt::<T>()?.values().iter().map(|value| hash(*value)).collect())
    }
    fn bytes<'a>(values: impl Iterator<Item = Option<&'a [u8]>>) -> Vec<u64> {
        values.map(|value| value.map_or(0, xxh3_64)).collect()
    }
    match column.data_type() {
        DataType::Int16 => numbers::<Int16Type>(column, |value| hash_int(value.into())),
        DataType::Int32 => numbers::<Int32Type>(column, |value| hash_int(value.into())),
        DataType::Date32 => numbers::<Date32Type>(column, |value| hash_int(value.into())),
        DataType::Int64 => numbers::<Int64Type>(column, hash_int),
        DataType::Time64(_) => numbers::<Time64MicrosecondType>(column, hash_int),
        DataType::Timestamp(..) => numbers::<TimestampMicrosecondType>(column, hash_int),
        DataType::Float32 => numbers::<Float32Type>(column, |value| hash_float(value.into())),
        DataType::Float64 => numbers::<Float64Type>(column, hash_float),
        DataType::Decimal128(..) => numbers::<Decimal128Type>(column, hash_decimal),
        DataType::Utf8 => Some(bytes(column.as_string::<i32>().iter().map(|text| text.map(str::as_bytes)))),
        DataType::Binary => Some(bytes(column.as_binary::<i32>().iter())),
        DataType::FixedSizeBinary(_) => Some(bytes(column.as_fixed_size_binary().iter())),
        DataType::LargeBinary => Some(bytes(column.as_binary::<i64>().iter().map(|value| value.map(numeric::key)))),
        _ => None,
    }
}

fn hash_int(value: i64) -> u64 {
    xxh3_64(&value.to_le_bytes())
}

fn hash_float(value: f64) -> u64 {
    // Adding zero turns minus zero into zero.
    xxh3_64(&(value + 0.0).to_le_bytes())
}

fn hash_decimal(value: i128) -> u64 {
    xxh3_64(&value.to_le_bytes())
}
