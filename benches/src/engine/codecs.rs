//! Measures every encoding on columns of time series, in bytes per value and gigabytes per second. For comparison,
//! plain values under zstd, Gorilla and pco are measured, too. Each column is split into row groups as in a segment.
//! Decoded values are compared with the original ones. `page` is the form in which a segment stores a column: the
//! encoding that it chooses, with its frame and checksum.

use std::hint::black_box;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Float64Array, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{Float64Type, Int64Type};
use futures::executor::block_on;
use meridian_engine::segment::encoding::huffman::RecentCodes;
use meridian_engine::segment::encoding::selection::PageSelection;
use meridian_engine::segment::encoding::{
    DecodeInput, EncoderState, binned, bytes, decimal, dictionary, integers, packed, plain, runs, split,
};
use meridian_engine::segment::{
    ROW_GROUP_ROWS_MAX, SegmentExpectation, SegmentLimits, SegmentReader, SegmentRows, SegmentSpec, write,
};
use meridian_engine::{Disk, SimulatedDisk, SortKey};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{ChunkId, ClusterId, ColumnId, SchemaVersion, SegmentId, SqlType, TableId};
#[cfg(feature = "pco")]
use pco::ChunkConfig;

use super::data::{SampleStrings, SampleValues, columns};
use super::gorilla;
use super::memory::best_of;
use crate::error::BenchError;
use crate::report::BenchFigure;
use crate::tsbs::TsbsWorkload;

const DIRECTORY: &str = "/chunk";
/// Commit timestamp of all rows, as in a chunk that one statement has loaded.
const COMMIT: u64 = 7;
/// Compression level of pco: its default, and the lowest level that is worthwhile.
#[cfg(feature = "pco")]
const PCO_LEVEL: usize = 8;

/// An encoding, for the values that it supports.
struct Codec {
    name: &'static str,
    /// Encodes the values; `None` if the codec does not support them.
    encode: fn(&SampleValues, &mut EncoderState) -> Option<Vec<u8>>,
    /// Decodes the given number of rows.
    decode: fn(&[u8], usize) -> SampleValues,
}

const INTEGER_CODECS: [Codec; 7] = [
    Codec {
        name: "packed",
        encode: |values, _| encoded(integers_of(values), |v, out| packed::encode(v, &packed::estimate(v), out)),
        decode: |bytes, rows| {
            SampleValues::Integers(whole(rows, |all| packed::decode(&mut DecodeInput::new(bytes), all, |v| v)))
        },
    },
    Codec {
        name: "binned",
        encode: |values, _| {
            let plan = binned::estimate(integers_of(values))?;
            encoded(integers_of(values), |v, out| binned::encode(v, &plan, &mut RecentCodes::default(), out))
        },
        decode: |bytes, rows| {
            SampleValues::Integers(whole(rows, |all| binned::decode(&mut DecodeInput::new(bytes), all, |v| v)))
        },
    },
    Codec {
        name: "runs",
        encode: |values, _| {
            let plan = runs::estimate(integers_of(values))?;
            encoded(integers_of(values), |_, out| runs::encode(&plan, out))
        },
        decode: |bytes, rows| {
            SampleValues::Integers(whole(rows, |all| runs::decode(&mut DecodeInput::new(bytes), all, |v| v)))
        },
    },
    Codec {
        name: "plain",
        encode: |values, _| encoded(integers_of(values), plain::encode),
        decode: |bytes, rows| {
            SampleValues::Integers(whole(rows, |all| plain::decode(&mut DecodeInput::new(bytes), all)))
        },
    },
    Codec {
        name: "plain + zstd-1",
        encode: |values, _| zstd_of(&encoded(integers_of(values), plain::encode)?, 1),
        decode: |bytes, rows| {
            SampleValues::Integers(whole(rows, |all| plain::decode(&mut DecodeInput::new(&unzstd(bytes, rows)), all)))
        },
    },
    Codec {
        name: "plain + zstd-3",
        encode: |values, _| zstd_of(&encoded(integers_of(values), plain::encode)?, 3),
        decode: |bytes, rows| {
            SampleValues::Integers(whole(rows, |all| plain::decode(&mut DecodeInput::new(&unzstd(bytes, rows)), all)))
        },
    },
    Codec {
        name: "Gorilla",
        encode: |values, _| Some(gorilla::encode_deltas(integers_of(values).iter().copied())),
        decode: |bytes, rows| SampleValues::Integers(gorilla::decode_deltas(bytes, rows)),
    },
];

const DOUBLE_CODECS: [Codec; 7] = [
    Codec {
        name: "scaled",
        encode: |values, _| {
            let values = doubles_of(values);
            let plan = decimal::estimate(values)?;
            encoded(values, |v, out| decimal::encode(v, &plan, &mut RecentCodes::default(), out))
        },
        decode: |bytes, rows| {
            SampleValues::Doubles(whole(rows, |all| decimal::decode(&mut DecodeInput::new(bytes), all)))
        },
    },
    Codec {
        name: "split",
        encode: |values, _| {
            let values = doubles_of(values);
            let plan = split::estimate(values)?;
            encoded(values, |v, out| split::encode(v, &plan, &mut RecentCodes::default(), out))
        },
        decode: |bytes, rows| {
            SampleValues::Doubles(whole(rows, |all| split::decode(&mut DecodeInput::new(bytes), all)))
        },
    },
    Codec {
        name: "ordered",
        encode: |values, _| {
            let ordered: Vec<i64> = doubles_of(values).iter().map(|v| decimal::ScalableFloat::to_ordered(*v)).collect();
            let plan = integers::estimate(&ordered);
            encoded(&ordered, |v, out| integers::encode_nested(v, &plan, &mut RecentCodes::default(), out))
        },
        decode: |bytes, rows| {
            let back = <f64 as decimal::ScalableFloat>::of_ordered;
            SampleValues::Doubles(whole(rows, |all| integers::decode_nested(&mut DecodeInput::new(bytes), all, back)))
        },
    },
    Codec {
        name: "plain",
        encode: |values, _| encoded(doubles_of(values), plain::encode),
        decode: |bytes, rows| {
            SampleValues::Doubles(whole(rows, |all| plain::decode(&mut DecodeInput::new(bytes), all)))
        },
    },
    Codec {
        name: "plain + zstd-1",
        encode: |values, _| zstd_of(&encoded(doubles_of(values), plain::encode)?, 1),
        decode: |bytes, rows| {
            SampleValues::Doubles(whole(rows, |all| plain::decode(&mut DecodeInput::new(&unzstd(bytes, rows)), all)))
        },
    },
    Codec {
        name: "plain + zstd-3",
        encode: |values, _| zstd_of(&encoded(doubles_of(values), plain::encode)?, 3),
        decode: |bytes, rows| {
            SampleValues::Doubles(whole(rows, |all| plain::decode(&mut DecodeInput::new(&unzstd(bytes, rows)), all)))
        },
    },
    Codec {
        name: "Gorilla",
        encode: |values, _| Some(gorilla::encode_xor(doubles_of(values).iter().map(|value| value.to_bits()))),
        decode: |bytes, rows| SampleValues::Doubles(gorilla::decode_xor(bytes, rows, f64::from_bits)),
    },
];

const TEXT_CODECS: [Codec; 3] = [
    Codec {
        name: "terms",
        encode: |values, coders| {
            let texts = strings_of(values);
            let plan = dictionary::estimate(texts.len(), |row| Some(texts.get(row)))?;
            encoded(texts, |_, out| dictionary::encode(&plan, coders, out))
        },
        decode: |bytes, rows| {
            string_values(whole(rows, |all| {
                let codes = dictionary::decode_codes(&mut DecodeInput::new(bytes), all)?;
                dictionary::spell(codes, None)
            }))
        },
    },
    Codec {
        name: "bytes",
        encode: |values, _| encode_bytes(strings_of(values)),
        decode: |bytes, rows| string_values(right(bytes::decode_all(&mut DecodeInput::new(bytes), rows))),
    },
    Codec {
        name: "bytes + zstd-1",
        encode: |values, _| {
            let whole = encode_bytes(strings_of(values))?;
            let mut out = (whole.len() as u32).to_le_bytes().to_vec();
            out.extend(zstd_of(&whole, 1)?);
            Some(out)
        },
        decode: |bytes, rows| {
            let (length, frame) = bytes.split_first_chunk::<4>().expect("as written above");
            let whole = zstd::bulk::decompress(frame, u32::from_le_bytes(*length) as usize).expect("as written above");
            string_values(right(bytes::decode_all(&mut DecodeInput::new(&whole), rows)))
        },
    },
];

#[cfg(feature = "pco")]
const PCO: Codec = Codec {
    name: "pco",
    encode: |values, _| match values {
        SampleValues::Integers(values) => pco::standalone::simple_compress(values, &pco_config()).ok(),
        SampleValues::Doubles(values) => pco::standalone::simple_compress(values, &pco_config()).ok(),
        SampleValues::Strings(_) => None,
    },
    decode: |bytes, _| {
        // The first byte of a chunk says whether it has doubles or integers. Decoding it as the other type is an error.
        let integers = pco::standalone::simple_decompress(bytes).map(SampleValues::Integers);
        integers
            .or_else(|_| pco::standalone::simple_decompress(bytes).map(SampleValues::Doubles))
            .expect("pco reads its own")
    },
};

/// Measures every column with every codec. The fastest of `rounds` counts.
pub fn run(workload: TsbsWorkload, rounds: usize) -> Result<Vec<BenchFigure>, BenchError> {
    let mut figures = super::memory::MemoryBandwidth::measure().figures();
    let rounds = rounds.max(1);
    for (name, values) in columns(workload) {
        let codecs: &[Codec] = match values {
            SampleValues::Integers(_) => &INTEGER_CODECS,
            SampleValues::Doubles(_) => &DOUBLE_CODECS,
            SampleValues::Strings(_) => &TEXT_CODECS,
        };
        let groups = row_groups(&values);
        #[cfg(feature = "pco")]
        let codecs = codecs.iter().chain([&PCO]);
        for codec in codecs {
            if let Some(measured) = measure(codec, &groups, rounds)? {
                figures.extend(measured.figures(name, codec.name));
            }
        }
        figures.extend(page(&groups, rounds)?.figures(name, "page"));
    }
    Ok(figures)
}

fn row_groups(values: &SampleValues) -> Vec<SampleValues> {
    let starts = (0..values.len()).step_by(ROW_GROUP_ROWS_MAX);
    starts.map(|start| values.slice(start, (start + ROW_GROUP_ROWS_MAX).min(values.len()))).collect()
}

struct CodecMeasurement {
    bytes_a_value: f64,
    /// Gigabytes of values per second.
    encode: f64,
    decode: f64,
}

impl CodecMeasurement {
    fn new(groups: &[SampleValues], bytes: usize, encode_seconds: f64, decode_seconds: f64) -> Self {
        let rows: usize = groups.iter().map(SampleValues::len).sum();
        let raw: usize = groups.iter().map(SampleValues::raw_bytes).sum();
        let rate = |seconds: f64| raw as f64 / seconds / 1e9;
        Self { bytes_a_value: bytes as f64 / rows as f64, encode: rate(encode_seconds), decode: rate(decode_seconds) }
    }

    fn figures(&self, column: &str, codec: &str) -> [BenchFigure; 3] {
        let name = |what| format!("{column}: {codec}, {what}");
        [
            BenchFigure::new(name("size"), self.bytes_a_value, "bytes/value"),
            BenchFigure::new(name("encode"), self.encode, "GB/s"),
            BenchFigure::new(name("decode"), self.decode, "GB/s"),
        ]
    }
}

/// Measures a codec; `None` if it does not support all of the values.
fn measure(codec: &Codec, groups: &[SampleValues], rounds: usize) -> Result<Option<CodecMeasurement>, BenchError> {
    let mut coders = EncoderState::new()?;
    let encoded: Option<Vec<_>> = groups.iter().map(|group| (codec.encode)(group, &mut coders)).collect();
    let Some(encoded) = encoded else { return Ok(None) };
    for (group, bytes) in groups.iter().zip(&encoded) {
        if !(codec.decode)(bytes, group.len()).is_same(group) {
            return Err(format!("{} gives other values back", codec.name).into());
        }
    }
    let encode_seconds = best_of(rounds, || {
        for group in groups {
            black_box((codec.encode)(black_box(group), &mut coders));
        }
    });
    let decode_seconds = best_of(rounds, || {
        for (group, bytes) in groups.iter().zip(&encoded) {
            black_box((codec.decode)(black_box(bytes), group.len()));
        }
    });
    let bytes = encoded.iter().map(Vec::len).sum();
    Ok(Some(CodecMeasurement::new(groups, bytes, encode_seconds, decode_seconds)))
}

/// Measures a segment with only this column, on a disk in memory.
fn page(groups: &[SampleValues], rounds: usize) -> Result<CodecMeasurement, BenchError> {
    let sql_type = match groups[0] {
        SampleValues::Integers(_) => SqlType::Int8,
        SampleValues::Doubles(_) => SqlType::Float8,
        SampleValues::Strings(_) => SqlType::Text,
    };
    let column = Column {
        id: ColumnId(1),
        name: "value".to_owned(),
        sql_type,
        not_null: true,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    };
    let schema = TableSchema { version: SchemaVersion(1), columns: vec![column] };
    let (chunk, segment, cluster) = (ChunkId(1), SegmentId(1), ClusterId(1));
    let spec = SegmentSpec {
        cluster,
        table: TableId(16_384),
        chunk,
        segment,
        schema,
        sort: SortKey::default(),
        filtered: Vec::new(),
    };
    let batches = groups.iter().map(|group| RecordBatch::try_new(spec.schema.arrow(), vec![array(group)]));
    let batches = batches.collect::<Result<Vec<_>, _>>()?;

    let (disk, directory) = (SimulatedDisk::new(1), Path::new(DIRECTORY));
    block_on(disk.create_directory(directory))?;
    let write_once = || {
        let rows = |batch: &RecordBatch| {
            Ok(SegmentRows { batch: batch.clone(), commits: Some(vec![COMMIT; batch.num_rows()]) })
        };
        let rows = futures::stream::iter(batches.iter().map(rows).collect::<Vec<_>>());
        block_on(write(&disk, directory, &spec, rows, SegmentLimits::default(), &no_pause))
    };
    write_once()?;
    let encode_seconds = best_of(rounds, || drop(black_box(write_once())));
    let reader = block_on(SegmentReader::open(&disk, directory, SegmentExpectation { cluster, chunk, segment }))?;
    let read = |group: usize| block_on(reader.read(group, &spec.schema.columns, &no_pause));
    let mut bytes = 0;
    let mut back = Vec::new();
    for group in 0..reader.row_groups().len() {
        let rows = read(group)?;
        bytes += rows.bytes_read as usize;
        back.push(rows.batch.column(0).clone());
    }
    compare(groups, &back)?;
    let decode_seconds = best_of(rounds, || (0..back.len()).for_each(|group| drop(black_box(read(group)))));
    Ok(CodecMeasurement::new(groups, bytes, encode_seconds, decode_seconds))
}

/// Compares the values. The row groups may be split differently.
fn compare(groups: &[SampleValues], back: &[ArrayRef]) -> Result<(), BenchError> {
    let same = match &groups[0] {
        SampleValues::Integers(_) => {
            let expected = groups.iter().flat_map(integers_of).copied();
            expected.eq(back.iter().flat_map(|array| array.as_primitive::<Int64Type>().values()).copied())
        }
        SampleValues::Doubles(_) => {
            let expected = groups.iter().flat_map(doubles_of).map(|v| v.to_bits());
            expected.eq(back.iter().flat_map(|array| array.as_primitive::<Float64Type>().values()).map(|v| v.to_bits()))
        }
        SampleValues::Strings(_) => {
            let expected = groups.iter().flat_map(|group| strings_of(group).iter()).map(Some);
            expected.eq(back.iter().flat_map(|array| array.as_string::<i32>()))
        }
    };
    if same { Ok(()) } else { Err("a segment gives other values back".into()) }
}

async fn no_pause() {}

fn array(values: &SampleValues) -> ArrayRef {
    match values {
        SampleValues::Integers(values) => Arc::new(Int64Array::from(values.clone())),
        SampleValues::Doubles(values) => Arc::new(Float64Array::from(values.clone())),
        SampleValues::Strings(texts) => Arc::new(StringArray::from_iter_values(texts.iter())),
    }
}

fn integers_of(values: &SampleValues) -> &[i64] {
    match values {
        SampleValues::Integers(values) => values,
        _ => &[],
    }
}

/// # Panics
/// When the values are not strings. Text codecs are only used for strings.
fn strings_of(values: &SampleValues) -> &SampleStrings {
    match values {
        SampleValues::Strings(texts) => texts,
        _ => panic!("no strings"),
    }
}

fn doubles_of(values: &SampleValues) -> &[f64] {
    match values {
        SampleValues::Doubles(values) => values,
        _ => &[],
    }
}

fn string_values(decoded: bytes::DecodedBytes) -> SampleValues {
    SampleValues::Strings(SampleStrings { offsets: decoded.offsets, bytes: decoded.bytes })
}

fn encoded<T: ?Sized>(values: &T, encode: impl FnOnce(&T, &mut Vec<u8>)) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    encode(values, &mut out);
    Some(out)
}

fn encode_bytes(texts: &SampleStrings) -> Option<Vec<u8>> {
    let value = |row: usize| texts.get(row);
    encoded(texts, |_, out| bytes::encode(&bytes::estimate(texts.len(), value), value, out))
}

/// The result of decoding an encoder's own output, which must succeed.
fn right<T>(decoded: Result<T, meridian_engine::segment::encoding::DecodeFailure>) -> T {
    decoded.expect("an encoder's own bytes")
}

/// Decodes all rows.
fn whole<T>(
    rows: usize,
    decode: impl FnOnce(&PageSelection<'_>) -> Result<T, meridian_engine::segment::encoding::DecodeFailure>,
) -> T {
    let all = Range { start: 0, end: rows };
    right(decode(&PageSelection::new(rows, std::slice::from_ref(&all))))
}

fn zstd_of(bytes: &[u8], level: i32) -> Option<Vec<u8>> {
    zstd::bulk::compress(bytes, level).ok()
}

fn unzstd(frame: &[u8], rows: usize) -> Vec<u8> {
    zstd::bulk::decompress(frame, rows * 8).expect("a frame of plain values")
}

#[cfg(feature = "pco")]
fn pco_config() -> ChunkConfig {
    ChunkConfig::default().with_compression_level(PCO_LEVEL)
}
