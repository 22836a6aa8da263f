//! Filters never deny a value that a row group has, rule out most others, and are covered by checksums.

use std::assert_matches;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Float64Array, Int64Array, LargeBinaryArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type};
use futures::executor::block_on;
use meridian_proto::schema::TableSchema;
use meridian_proto::{ChunkId, Epoch, SqlType, TableId, Ts, numeric};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::super::{SegmentExpectation, SegmentLabel, SegmentReader, SegmentRelabeler, SegmentRows, SegmentSpec};
use super::{CLUSTER, EXPECTED, OneFile, directory, file_path, limits, open, rows, schema, spec, write_to};
use crate::disk::SimulatedDisk;
use crate::error::EngineError;
use crate::index::{IndexLookup, IndexedColumns};
use crate::scan::{ScanSpec, SortKey, ValueBound, ZoneValue};

fn filtered_file(table: &TableSchema, batch: RecordBatch, group_rows: usize) -> Vec<u8> {
    let (disk, filtered) = (SimulatedDisk::new(1), table.columns.iter().map(|column| column.id).collect());
    let spec = SegmentSpec { filtered, ..spec(table, SortKey::default()) };
    write_to(&disk, &spec, vec![SegmentRows { batch, commits: None }], limits(group_rows)).unwrap();
    disk.bytes(&file_path()).unwrap()
}

fn file_of_column(sql_type: SqlType, values: ArrayRef, group_rows: usize) -> (TableSchema, Vec<u8>) {
    let table = schema(&[sql_type]);
    let bytes = filtered_file(&table, RecordBatch::try_new(table.arrow(), vec![values]).unwrap(), group_rows);
    (table, bytes)
}

fn sought(table: &TableSchema, column: usize, min: ZoneValue, max: ZoneValue) -> Option<IndexLookup> {
    let scan = ScanSpec {
        chunk: ChunkId(1),
        epoch: Epoch(1),
        snapshot: Ts(1),
        columns: Vec::new(),
        bounds: vec![ValueBound { column, min: Some(min), max: Some(max) }],
        any_of: Vec::new(),
        own: None,
        resolved: Vec::new(),
        batch_rows: 1,
    };
    IndexedColumns { key: Vec::new(), columns: vec![table.columns[column].id], series: None }.sought(
        &scan,
        &SortKey::default(),
        table,
    )
}

/// A value as a bound has it; `None` for NULL and for types without bounds.
fn value_at(column: &ArrayRef, row: usize) -> Option<ZoneValue> {
    let one = Some(column.slice(row, 1)).filter(|one| one.is_valid(0))?;
    let int =
        |one: &ArrayRef| ZoneValue::Int(cast(one, &DataType::Int64).unwrap().as_primitive::<Int64Type>().value(0));
    Some(match one.data_type() {
        DataType::Utf8 => ZoneValue::Bytes(one.as_string::<i32>().value(0).into()),
        DataType::Binary => ZoneValue::Bytes(one.as_binary::<i32>().value(0).into()),
        DataType::LargeBinary => ZoneValue::Bytes(one.as_binary::<i64>().value(0).into()),
        DataType::FixedSizeBinary(_) => ZoneValue::Bytes(one.as_fixed_size_binary().value(0).into()),
        DataType::Decimal128(..) => ZoneValue::Decimal(one.as_primitive::<Decimal128Type>().value(0)),
        DataType::Float32 | DataType::Float64 => {
            ZoneValue::Float(cast(&one, &DataType::Float64).unwrap().as_primitive::<Float64Type>().value(0))
        }
        DataType::Date32 => int(&cast(&one, &DataType::Int32).unwrap()),
        DataType::Boolean | DataType::Interval(_) | DataType::List(_) => return None,
        _ => int(&one),
    })
}

/// Asserts that each value of a file passes the filter of its row group. Returns the number of values.
pub(super) fn assert_all_pass(disk: &OneFile, table: &TableSchema) -> usize {
    let (reader, mut passed) = (open(disk), 0);
    for (row_group, (batch, _)) in super::read_all(disk, &table.columns).unwrap().iter().enumerate() {
        for (at, column) in batch.columns().iter().enumerate() {
            let values = (0..column.len()).filter_map(|row| value_at(column, row));
            for sought in values.filter_map(|value| sought(table, at, value.clone(), value)) {
                assert!(block_on(reader.may_have(row_group, table, &sought)).unwrap().0, "{sought:?}");
                passed += 1;
            }
        }
    }
    passed
}

#[test]
fn filters_have_no_false_negatives() {
    let table = schema(&rows::all_types());
    for seed in 0..4 {
        let batch = rows::batch(&mut ChaCha8Rng::seed_from_u64(seed), &table, 300);
        assert!(assert_all_pass(&OneFile::new(filtered_file(&table, batch, 100)), &table) > 1000);
    }
}

#[test]
fn equal_values_with_other_bytes_pass() {
    let passes = |(table, bytes): (TableSchema, Vec<u8>), min, max| {
        let sought = sought(&table, 0, min, max).unwrap();
        block_on(open(&OneFile::new(bytes)).may_have(0, &table, &sought)).unwrap().0
    };
    for (stored, bound) in [(0.0, -0.0), (-0.0, 0.0)] {
        let file = file_of_column(SqlType::Float8, Arc::new(Float64Array::from(vec![stored])), 10);
        assert!(passes(file, ZoneValue::Float(bound), ZoneValue::Float(bound)));
    }
    let (mut short, mut long) = (Vec::new(), Vec::new());
    numeric::encode_digits(false, vec![1, 5], 1, &mut short);
    numeric::encode_digits(false, vec![1, 5, 0, 0], 3, &mut long);
    let file = file_of_column(SqlType::Numeric(None), Arc::new(LargeBinaryArray::from(vec![long.as_slice()])), 10);
    assert!(passes(file, ZoneValue::Bytes(short.clone()), ZoneValue::Bytes([&short[..], &[u8::MAX; 3]].concat())));
}

#[test]
fn ranges_nans_and_other_types_bypass_filters() {
    let table = schema(&[SqlType::Float8, SqlType::Int8]);
    assert!(sought(&table, 0, ZoneValue::Float(f64::NAN), ZoneValue::Float(f64::NAN)).is_none());
    assert!(sought(&table, 1, ZoneValue::Int(1), ZoneValue::Int(2)).is_none());
    assert!(sought(&table, 1, ZoneValue::Float(1.0), ZoneValue::Float(1.0)).is_none());
}

fn even_numbers(count: i64, group_rows: usize) -> (TableSchema, Vec<u8>) {
    file_of_column(SqlType::Int8, Arc::new(Int64Array::from_iter_values((0..count).map(|half| 2 * half))), group_rows)
}

#[test]
fn few_absent_values_pass() {
    let (table, bytes) = even_numbers(20_000, 20_000);
    let reader = open(&OneFile::new(bytes));
    let odd =
        (0..20_000).map(|half| sought(&table, 0, ZoneValue::Int(2 * half + 1), ZoneValue::Int(2 * half + 1)).unwrap());
    let passed = odd.filter(|sought| block_on(reader.may_have(0, &table, sought)).unwrap().0).count();
    assert!(passed < 40, "{passed} of 20,000");
}

#[test]
fn reads_scrubs_and_backups_detect_a_corrupt_filter() {
    let (table, mut bytes) = even_numbers(100, 100);
    let offset = open(&OneFile::new(bytes.clone())).footer().filters_of(0).unwrap()[0].offset.to_native();
    bytes[offset as usize + 7] ^= 1;
    let (reader, sought) =
        (open(&OneFile::new(bytes.clone())), sought(&table, 0, ZoneValue::Int(4), ZoneValue::Int(4)));
    let error = block_on(reader.may_have(0, &table, &sought.unwrap())).unwrap_err();
    assert!(error.to_string().contains("row group 0, filter of column 1"), "{error}");
    assert_matches!(block_on(reader.verify_row_group(0)), Err(EngineError::Corruption { .. }));
    assert_matches!(relabeled(&bytes), Err(EngineError::Corruption { .. }));
}

fn relabeled(bytes: &[u8]) -> Result<Vec<u8>, EngineError> {
    let (length, label) = (
        bytes.len() as u64,
        SegmentLabel { cluster: CLUSTER, table: TableId(1), chunk: ChunkId(99), segment: EXPECTED.segment },
    );
    let tail = &bytes[SegmentRelabeler::footer_offset(&file_path(), EXPECTED, (bytes, length))? as usize..];
    SegmentRelabeler::try_new(file_path(), EXPECTED, Some(label), (tail, length))?.pass(bytes)
}

#[test]
fn filters_move_to_another_chunk_with_their_file() {
    let (table, bytes) = even_numbers(100, 50);
    let (disk, expected) =
        (OneFile::new(relabeled(&bytes).unwrap()), SegmentExpectation { chunk: ChunkId(99), ..EXPECTED });
    let reader = block_on(SegmentReader::open(&disk, &directory(), expected)).unwrap();
    let has = |value| {
        block_on(reader.may_have(1, &table, &sought(&table, 0, ZoneValue::Int(value), ZoneValue::Int(value)).unwrap()))
    };
    assert_eq!([has(120).unwrap().0, has(121).unwrap().0], [true, false]);
}
