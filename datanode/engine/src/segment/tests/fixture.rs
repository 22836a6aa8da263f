//! A file of each released version stays readable: `fixtures/segment-v<version>.seg.zst`, with its contents as text.
//!
//! `MERIDIAN_WRITE_FIXTURES=1` rewrites the files of the newest version, which is only right before its release.
//! `MERIDIAN_WRITE_TEXTS=1` rewrites only the texts, of all versions, which is right when their form changes, not when
//! other data is read.

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int16Array, TimestampMicrosecondArray};
use arrow::compute::concat_batches;
use arrow::datatypes::DataType;
use futures::executor::block_on;
use meridian_proto::schema::TableSchema;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::super::{SEGMENT_VERSION, SegmentRows, SegmentSpec};
use super::rows::{self, SHAPES, ValuePattern};
use super::{Contents, OneFile, file_path, limits, no_pause, open, read_all, schema, spec, write_to};
use crate::disk::SimulatedDisk;
use crate::scan::SortKey;

const ROWS: usize = 700;
/// Columns whose values are not random: smallint and timestamptz.
const SERIES: usize = 1;
const TIME: usize = 11;

fn fixture(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name)
}

fn stored(name: &str) -> Vec<u8> {
    zstd::bulk::decompress(&std::fs::read(fixture(name)).unwrap(), 16 << 20).unwrap()
}

fn store(name: &str, bytes: &[u8]) {
    std::fs::create_dir_all(fixture("")).unwrap();
    std::fs::write(fixture(name), zstd::bulk::compress(bytes, 19).unwrap()).unwrap();
}

/// Columns of every type in two shapes, which together use every encoding.
fn table() -> TableSchema {
    let types = rows::all_types();
    schema(&types.iter().chain(&types).cloned().collect::<Vec<_>>())
}

/// A file as this release writes it, with filters in version 6. Some encodings only pay for many rows.
fn file_of(version: u32, table: &TableSchema) -> Vec<u8> {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let count = table.columns.len();
    let columns = table.columns.iter().enumerate().map(|(at, column)| {
        let shape = if at * 2 < count { ValuePattern::Walk } else { SHAPES[at % SHAPES.len()] };
        rows::column(&mut random, &column.sql_type, shape, if at % 3 == 0 { 20 } else { 0 }, ROWS)
    });
    let mut columns: Vec<ArrayRef> = columns.collect();
    // A series every 350 rows, a row every 10 seconds: series blocks of an hour.
    columns[SERIES] = Arc::new(Int16Array::from_iter_values((0..ROWS as i16).map(|row| row / 350)));
    let times = (0..ROWS as i64).map(|row| 1_700_000_000_000_000 + row % 350 * 10_000_000);
    columns[TIME] = Arc::new(TimestampMicrosecondArray::from_iter_values(times).with_timezone("UTC"));
    let batch = arrow::array::RecordBatch::try_new(table.arrow(), columns).unwrap();
    let commits = (0..ROWS as u64).map(|row| if row < 400 { 1000 } else { 1000 + row % 4 }).collect();
    let sort = SortKey { segment_by: vec![table.columns[SERIES].id], time: Some(table.columns[TIME].id) };
    let disk = SimulatedDisk::new(1);
    let filtered = table.columns.iter().filter(|_| version > 5).map(|column| column.id).collect();
    write_to(
        &disk,
        &SegmentSpec { filtered, ..spec(table, sort) },
        vec![SegmentRows { batch, commits: Some(commits) }],
        limits(400),
    )
    .unwrap();
    disk.bytes(&file_path()).unwrap()
}

/// A value as in memory, numbers as integers: Arrow's text of values differs between its versions, and hides bits.
fn text_of_value(column: &dyn Array, row: usize) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    match column.data_type() {
        _ if column.is_null(row) => "NULL".to_owned(),
        DataType::Boolean => column.as_boolean().value(row).to_string(),
        DataType::Utf8 => column.as_string::<i32>().value(row).escape_default().to_string(),
        DataType::Binary => hex(column.as_binary::<i32>().value(row)),
        DataType::FixedSizeBinary(_) => hex(column.as_fixed_size_binary().value(row)),
        DataType::List(_) => {
            let items = column.as_list::<i32>().value(row);
            let strings: Vec<String> = (0..items.len()).map(|item| text_of_value(&items, item)).collect();
            format!("[{}]", strings.join(", "))
        }
        number => {
            let (data, width) = (column.to_data(), number.primitive_width().unwrap());
            let bytes = &data.buffers()[0][(data.offset() + row) * width..][..width];
            let mut wide = [if bytes[width - 1] < 0x80 { 0 } else { 0xff }; 16];
            wide[..width].copy_from_slice(bytes);
            i128::from_le_bytes(wide).to_string()
        }
    }
}

/// One line per value.
fn text_of(contents: &Contents) -> String {
    let mut text = String::new();
    for (number, (batch, commits)) in contents.iter().enumerate() {
        for (field, column) in batch.schema().fields().iter().zip(batch.columns()) {
            for row in 0..batch.num_rows() {
                writeln!(text, "{number} {} {row} {}", field.name(), text_of_value(column, row)).unwrap();
            }
        }
        for row in 0..batch.num_rows() {
            writeln!(text, "{number} commit {row} {}", commits.as_ref().unwrap().get(row)).unwrap();
        }
    }
    text
}

/// The series blocks of the file and their statistics, one line per block and value.
fn text_of_series_blocks(disk: &OneFile, table: &TableSchema) -> String {
    let reader = open(disk);
    let mut text = String::new();
    for number in 0..reader.row_groups().len() {
        let Some(blocks) = block_on(reader.series_blocks(number)).unwrap() else { continue };
        writeln!(text, "{number} pieces of {} us: {:?} {:?}", blocks.width_us, blocks.starts, blocks.buckets).unwrap();
        for column in &table.columns {
            let Some(known) = block_on(reader.series_block_statistics(number, column)).unwrap() else { continue };
            let counts: ArrayRef = Arc::new(known.counts.clone());
            let parts = [
                ("count", Some(&counts)),
                ("sum", known.sums.as_ref()),
                ("min", Some(&known.mins)),
                ("max", Some(&known.maxs)),
                ("first", Some(&known.firsts)),
                ("last", Some(&known.lasts)),
            ];
            for (name, array) in parts {
                let Some(array) = array else { continue };
                let values: Vec<String> = (0..array.len()).map(|block| text_of_value(array, block)).collect();
                writeln!(text, "{number} {name} {} {values:?}", column.name).unwrap();
            }
            let known: Vec<bool> = (0..blocks.len()).map(|block| known.is_known(block)).collect();
            writeln!(text, "{number} known {} {known:?}", column.name).unwrap();
        }
    }
    text
}

/// Shows the first line that differs: the whole text has tens of thousands.
#[track_caller]
fn assert_as_released(version: u32, now: &str) {
    let text = format!("segment-v{version}.txt.zst");
    if std::env::var_os("MERIDIAN_WRITE_TEXTS").is_some() {
        store(&text, now.as_bytes());
    }
    let released = String::from_utf8(stored(&text)).unwrap();
    let difference = now.lines().zip(released.lines()).find(|(now, released)| now != released);
    assert_eq!(difference, None, "version {version} reads differently (left) than when it was released (right)");
    assert_eq!(now.len(), released.len(), "version {version} reads as more or fewer lines than when it was released");
}

#[test]
fn partial_reads_match_full_reads_in_every_version() {
    let columns = table().columns;
    for version in 5..=SEGMENT_VERSION {
        let disk = OneFile::new(stored(&format!("segment-v{version}.seg.zst")));
        let reader = open(&disk);
        for (row_group, (whole, commits)) in read_all(&disk, &columns).unwrap().iter().enumerate() {
            let rows = whole.num_rows();
            let ranges = [rows / 9..rows / 4, rows / 2..rows / 2 + 1, rows - 3..rows];
            let part = block_on(reader.read_ranges(row_group, &columns, &ranges, &no_pause)).unwrap();
            let slices = ranges.clone().map(|range| whole.slice(range.start, range.len()));
            assert_eq!(part.batch, concat_batches(&whole.schema(), &slices).unwrap(), "version {version}");
            let picked = ranges.into_iter().flatten().map(|row| commits.as_ref().map(|commits| commits.get(row)));
            let found = (0..part.batch.num_rows()).map(|row| part.commits.as_ref().map(|commits| commits.get(row)));
            assert!(found.eq(picked), "version {version}");
        }
    }
}

/// The rows, and the statistics of their series blocks.
fn all_of(bytes: Vec<u8>) -> String {
    let table = table();
    let disk = OneFile::new(bytes);
    text_of(&read_all(&disk, &table.columns).unwrap()) + &text_of_series_blocks(&disk, &table)
}

#[test]
fn a_file_of_version_5_is_read_as_it_was_written() {
    let now = all_of(stored("segment-v5.seg.zst"));
    assert!(now.contains("pieces of 3600000000 us") && now.contains("max c4"));
    assert_as_released(5, &now);
}

#[test]
fn version_6_fixture_keeps_its_rows_and_filters() {
    let (file, text) = ("segment-v6.seg.zst", "segment-v6.txt.zst");
    if std::env::var_os("MERIDIAN_WRITE_FIXTURES").is_some() {
        let bytes = file_of(6, &table());
        store(text, all_of(bytes.clone()).as_bytes());
        store(file, &bytes);
    }
    assert_as_released(6, &all_of(stored(file)));
    let disk = OneFile::new(stored(file));
    assert!(open(&disk).filter_bytes().iter().all(|(_, bytes)| bytes.is_some()));
    assert!(super::filters::assert_all_pass(&disk, &table()) > 10 * ROWS);
}

#[test]
fn the_same_rows_make_the_same_header_as_in_the_fixture() {
    // Pages may be encoded better some day, but the header is part of the format.
    for version in 5..=SEGMENT_VERSION {
        assert_eq!(stored(&format!("segment-v{version}.seg.zst"))[..64], file_of(version, &table())[..64]);
    }
}
