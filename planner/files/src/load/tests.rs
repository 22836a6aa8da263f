//! The fast paths for batches must agree with the code for single rows and values.

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_pgtypes::copy::{CopyDecoder, CopyFormat, CopyOptions};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::layout::TextLayout;
use super::numbers::{ShortNumber, is_code, split_plain};
use super::profile::ColumnProfile;
use super::*;

const USUAL: [&[&str]; 6] = [
    &["0", "7", "-12", "12345678", "-1234567", "123456789012"],
    &["1.5", "-0.25", "3", "1234.567", "0.1234567", "99999999.5"],
    &["2024-01-31 10:00:00+00", "2024-01-31 23:59:59.123456+00", "2024-01-31 10:00:00", "2024-02-01T00:00:00Z"],
    &["true", "false", "True", "FALSE"],
    &["north", "device_17", "a b", "x", "N14228", "a value of more than thirty-two bytes in all", "é"],
    &["\"a\"", "\"b,c\"", "\"d; e\"", "\"\""],
];
const ODD: &[&str] = &[
    "",
    " ",
    " 1",
    "1 ",
    "NA",
    "null",
    "-",
    "007",
    "-00",
    "1.",
    ".5",
    "1e3",
    "+4",
    "nan",
    "Infinity",
    "tRue",
    "Jan 5 2024",
    "a 08:00 - 09:00",
    "abcdefab-0000-0000-0000-000000000000",
    "2024-01-31 24:00:00+00",
    "2024-01-31 25:00:00+00",
    "2024-01-31 10:00:00.1234567+00",
    "2024-01-31 10:00:00+99",
    "\"\"",
    "\"1\"",
    "\" 1\"",
    "\"a\"\"b\"",
    "\"a\nb\"",
    " \"a\" ",
    "5\" nail",
    "back\\slash",
    "\\N",
    "\"\t\"",
    "\u{1}",
];

#[test]
fn batches_match_row_by_row_loading() {
    let directory = tempfile::tempdir().unwrap();
    let mut converted_count = 0;
    for seed in 0..150 {
        let mut random = StdRng::seed_from_u64(seed);
        let (path, options) = (directory.path().join("t.csv"), random_options(&mut random));
        std::fs::write(&path, random_file(&mut random, options.delimiter.unwrap(), seed % 4 == 0)).unwrap();
        let input = InputFile::open(&path, "t.csv".to_owned(), Arc::default()).unwrap();
        let Ok(layout) = TextLayout::detect(&input, &options) else { continue };
        let (mut profiles, mut row_count) = (Vec::<ColumnProfile>::new(), 0);
        let read = layout.for_rows(&input, &options, |record| {
            profiles.resize_with(profiles.len().max(record.cells.len()), ColumnProfile::default);
            for (column, profile) in profiles.iter_mut().enumerate() {
                let (value, kind) = record.cell(column);
                profile.add(value, kind, record.line, &options);
            }
            row_count += 1;
            true
        });
        let file = LoadFile::read(input, &options, Arc::new(|_| Ok(())));
        assert_eq!(file.is_ok(), read.is_ok(), "seed {seed}");
        let Ok(file) = file else { continue };
        assert_eq!(file.row_count, row_count, "seed {seed}");
        for column in &file.columns {
            assert_eq!(column.profile.outline(), profiles[column.position].outline(), "seed {seed}");
        }
        let Ok(plan) = TablePlan::try_new(vec![file], &[], None, &options) else { continue };
        let (mut by_batch, mut by_row) = (Vec::new(), Vec::new());
        let batches = plan.copies[0].write_converted(&options, |block| {
            by_batch.extend_from_slice(&block);
            true
        });
        let rows = plan.copies[0].write_rows(&options, |_, row| {
            by_row.extend_from_slice(row);
            true
        });
        assert_eq!(batches, rows, "seed {seed}");
        if rows.is_ok() {
            assert_eq!(String::from_utf8_lossy(&by_batch), String::from_utf8_lossy(&by_row), "seed {seed}");
            converted_count += 1;
        }
    }
    assert!(converted_count > 60, "{converted_count}");
}

#[test]
fn copy_reads_the_same_rows_from_a_file_that_is_sent_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let mut unconverted_count = 0;
    for seed in 0..1500 {
        let mut random = StdRng::seed_from_u64(seed);
        let (path, options) = (directory.path().join("t.csv"), random_options(&mut random));
        std::fs::write(&path, almost_standard_file(&mut random, options.delimiter.unwrap())).unwrap();
        let input = InputFile::open(&path, "t.csv".to_owned(), Arc::default()).unwrap();
        let Ok(file) = LoadFile::read(input, &options, Arc::new(|_| Ok(()))) else { continue };
        let Ok(plan) = TablePlan::try_new(vec![file], &[], None, &options) else { continue };
        let copy = &plan.copies[0];
        let Some(delimiter) = copy.csv_delimiter(&options) else { continue };
        let (mut csv, mut text) = (Vec::new(), Vec::new());
        let append = |data: &mut Vec<u8>, block: &[u8]| {
            data.extend_from_slice(block);
            true
        };
        copy.write(&options, |block| append(&mut csv, &block)).unwrap();
        copy.write_rows(&options, |_, row| append(&mut text, row)).unwrap();
        let decode = |format: CopyOptions, data: &[u8]| -> Option<RecordBatch> {
            let columns: Vec<_> = copy.columns().map(|column| (column.name.clone(), column.sql_type.clone())).collect();
            let mut decoder = CopyDecoder::new(format, &columns, options.format.clone());
            decoder.push(data).ok()?;
            decoder.finish().ok()?
        };
        let expected = decode(CopyOptions::of_format(CopyFormat::Text), &text);
        let found = decode(CopyOptions { delimiter, ..CopyOptions::of_format(CopyFormat::Csv) }, &csv);
        assert_eq!(found, expected, "seed {seed}");
        unconverted_count += usize::from(found.is_some());
    }
    assert!(unconverted_count > 200, "{unconverted_count}");
}

#[test]
fn short_numbers_are_read_as_long_ones_are() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..100_000 {
        let bytes: [u8; 8] = std::array::from_fn(|_| *b"0011234567899..-/:\xb1".choose(&mut random).unwrap());
        let value = &bytes[..random.random_range(0..=8)];
        let plain = split_plain(value).filter(|(whole, _)| !is_code(whole));
        let expected = plain.map(|(whole, fraction)| {
            let size: i64 = String::from_utf8_lossy(whole).parse().unwrap();
            ShortNumber { whole: if value[0] == b'-' { -size } else { size }, has_fraction: !fraction.is_empty() }
        });
        assert_eq!(ShortNumber::of(&bytes, value.len() as u32), expected, "{value:?}");
    }
}

fn random_options(random: &mut StdRng) -> LoadOptions {
    LoadOptions {
        delimiter: b",,;\t".choose(random).copied(),
        has_header: Some(true),
        lines_before_header: Some(0),
        has_no_quotes: random.random_ratio(1, 10),
        nulls: if random.random_ratio(1, 5) { vec!["7".to_owned(), "x".to_owned()] } else { Vec::new() },
        ..LoadOptions::default()
    }
}

/// Only a file of several batches reaches the fast paths of profiling.
fn random_file(random: &mut StdRng, delimiter: u8, is_long: bool) -> String {
    let columns: Vec<_> = (0..random.random_range(1..6)).map(|_| *USUAL.choose(random).unwrap()).collect();
    let (delimiter, end) = (char::from(delimiter).to_string(), *["\n", "\n", "\r\n", "\r"].choose(random).unwrap());
    let odd_share = *[0.0, 0.0, 0.05, 0.2].choose(random).unwrap();
    let mut lines = vec![(0..columns.len()).map(|column| format!("c{column}")).collect::<Vec<_>>().join(&delimiter)];
    for _ in 0..if is_long { 8000 } else { 100 } {
        let mut value =
            |usual: &&[&'static str]| *if random.random_bool(odd_share) { ODD } else { usual }.choose(random).unwrap();
        lines.push(columns.iter().map(&mut value).collect::<Vec<_>>().join(&delimiter));
        lines.extend(random.random_ratio(1, 50).then(String::new));
    }
    lines.join(end)
}

/// Has one odd value, row or line end, at any place.
fn almost_standard_file(random: &mut StdRng, delimiter: u8) -> String {
    let columns: Vec<_> = (0..random.random_range(1..5)).map(|_| *USUAL.choose(random).unwrap()).collect();
    let (delimiter, ends) = (char::from(delimiter).to_string(), ["\n", "\n", "\r\n", "\r"]);
    let mut rows: Vec<Vec<&str>> = vec![["a", "b", "c", "d"][..columns.len()].to_vec()];
    for _ in 0..random.random_range(1..20) {
        rows.push(columns.iter().map(|usual| *usual[..3].choose(random).unwrap()).collect());
    }
    let mut line_ends = vec![*ends.choose(random).unwrap(); rows.len()];
    let (row, column) = (random.random_range(1..rows.len()), random.random_range(0..columns.len()));
    match random.random_range(0..12) {
        0 => line_ends[row] = ends.choose(random).unwrap(),
        1 => line_ends[rows.len() - 1] = "",
        2 => rows[row].fill(""),
        3 => rows[row].push(""),
        4 => rows[row] = vec![["", "\\."].choose(random).unwrap()],
        5 => rows[row][column] = ["\"a\" ", " \"a\"", "a\u{c}", "\"a\r\nb\"", "a\"b\"c"].choose(random).unwrap(),
        _ => rows[row][column] = ODD.choose(random).unwrap(),
    }
    rows.iter().zip(line_ends).map(|(row, end)| row.join(&delimiter) + end).collect()
}
