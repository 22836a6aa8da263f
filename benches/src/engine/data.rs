//! Columns and batches of the workload, and columns with other distributions.

use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{ColumnId, SchemaVersion, SqlType};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::tsbs::{HostRows, METRICS, STEP_SECONDS, TAGS, TsbsWorkload};

/// Positions of columns in the schema.
pub const TIME: usize = 0;
pub const HOSTNAME: usize = 1;
pub const USAGE_USER: usize = 1 + TAGS.len();
/// Greatest jitter of a time.
const JITTER_MS: i64 = 2000;

/// The values of one column, in the order of the table's series.
#[derive(Clone, Debug)]
pub enum SampleValues {
    Integers(Vec<i64>),
    Doubles(Vec<f64>),
    Strings(SampleStrings),
}

/// Strings in one buffer. Each one ends at the next offset.
#[derive(Clone, Debug, PartialEq)]
pub struct SampleStrings {
    pub offsets: Vec<i32>,
    pub bytes: Vec<u8>,
}

impl SampleStrings {
    fn of<'a>(values: impl Iterator<Item = &'a str>) -> Self {
        let mut texts = Self { offsets: vec![0], bytes: Vec::new() };
        for value in values {
            texts.bytes.extend_from_slice(value.as_bytes());
            texts.offsets.push(texts.bytes.len() as i32);
        }
        texts
    }

    pub fn len(&self) -> usize {
        self.offsets.len() - 1
    }

    pub fn get(&self, row: usize) -> &[u8] {
        &self.bytes[self.offsets[row] as usize..self.offsets[row + 1] as usize]
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|row| std::str::from_utf8(self.get(row)).expect("made of strings"))
    }
}

impl SampleValues {
    pub fn len(&self) -> usize {
        match self {
            Self::Integers(values) => values.len(),
            Self::Doubles(values) => values.len(),
            Self::Strings(texts) => texts.len(),
        }
    }

    /// Size of the values in memory.
    pub fn raw_bytes(&self) -> usize {
        match self {
            Self::Integers(_) | Self::Doubles(_) => self.len() * 8,
            Self::Strings(texts) => texts.bytes.len(),
        }
    }

    pub fn slice(&self, start: usize, end: usize) -> Self {
        match self {
            Self::Integers(values) => Self::Integers(values[start..end].to_vec()),
            Self::Doubles(values) => Self::Doubles(values[start..end].to_vec()),
            Self::Strings(texts) => Self::Strings(SampleStrings::of(texts.iter().skip(start).take(end - start))),
        }
    }

    /// Whether all values are equal, bit by bit.
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Integers(a), Self::Integers(b)) => a == b,
            (Self::Doubles(a), Self::Doubles(b)) => a.iter().map(|v| v.to_bits()).eq(b.iter().map(|v| v.to_bits())),
            (Self::Strings(a), Self::Strings(b)) => a == b,
            _ => false,
        }
    }
}

/// The columns on which codecs are measured, with their names.
pub fn columns(workload: TsbsWorkload) -> Vec<(&'static str, SampleValues)> {
    let whole = hosts(TsbsWorkload { decimals: 0, ..workload });
    let decimals = hosts(TsbsWorkload { decimals: 2, ..workload });
    let mut random = ChaCha8Rng::seed_from_u64(workload.seed);
    let rows = workload.rows();
    let times = || whole.iter().flat_map(|host| host.times.iter().copied());
    let jittered = times().map(|time| time + random.random_range(-JITTER_MS..=JITTER_MS) * 1000).collect();
    let metric =
        |hosts: &[HostRows]| SampleValues::Doubles(hosts.iter().flat_map(|host| &host.metrics[0]).copied().collect());
    let tags = whole.iter().flat_map(|host| std::iter::repeat_n(host.tags[0].as_str(), host.times.len()));
    vec![
        ("metric, whole numbers", metric(&whole)),
        ("metric, two decimals", metric(&decimals)),
        ("time, every 10 s", SampleValues::Integers(times().collect())),
        ("time, jittered", SampleValues::Integers(jittered)),
        ("counter", SampleValues::Integers(counter(&mut random, workload))),
        ("tag", SampleValues::Strings(SampleStrings::of(tags))),
        ("random doubles", SampleValues::Doubles((0..rows).map(|_| random.random::<f64>()).collect())),
    ]
}

/// A counter of bytes sent over an interface: bursts with quiet periods in between.
fn counter(random: &mut ChaCha8Rng, workload: TsbsWorkload) -> Vec<i64> {
    let mut values = Vec::new();
    for _ in 0..workload.hosts {
        let mut value = random.random_range(0..1_000_000_000);
        for _ in 0..workload.steps {
            value += random.random_range(0..1500) * random.random_range(0..4);
            values.push(value);
        }
    }
    values
}

fn hosts(workload: TsbsWorkload) -> Vec<HostRows> {
    let mut hosts: Vec<_> = (0..workload.hosts).map(|number| HostRows::new(workload, number)).collect();
    hosts.sort_by(|a, b| a.tags[0].cmp(&b.tags[0]));
    hosts
}

/// Schema of the workload's table.
pub fn schema() -> TableSchema {
    let names = std::iter::once("time").chain(TAGS).chain(METRICS);
    let types = std::iter::once(SqlType::Timestamptz)
        .chain(std::iter::repeat_n(SqlType::Text, TAGS.len()))
        .chain(std::iter::repeat_n(SqlType::Float8, METRICS.len()));
    let columns = (1..).zip(names).zip(types).map(|((number, name), sql_type)| Column {
        id: ColumnId(number),
        name: name.to_owned(),
        sql_type,
        not_null: number == 1,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    });
    TableSchema { version: SchemaVersion(1), columns: columns.collect() }
}

/// Rows by time and host, as they arrive, in batches of about `batch_rows` rows.
pub fn batches(workload: TsbsWorkload, batch_rows: usize) -> impl Iterator<Item = RecordBatch> {
    let hosts: Vec<_> = (0..workload.hosts).map(|number| HostRows::new(workload, number)).collect();
    let steps = (batch_rows / hosts.len()).max(1);
    let schema = schema().arrow();
    (0..workload.steps as usize).step_by(steps).map(move |start| {
        let end = (start + steps).min(workload.steps as usize);
        let each = || (start..end).flat_map(|step| hosts.iter().map(move |host| (host, step)));
        let times = each().map(|(host, step)| host.times[step]).collect::<Vec<_>>();
        let mut columns: Vec<ArrayRef> = vec![Arc::new(TimestampMicrosecondArray::from(times).with_timezone("UTC"))];
        for tag in 0..TAGS.len() {
            let values = each().map(|(host, _)| Some(host.tags[tag].as_str()));
            columns.push(Arc::new(values.collect::<StringArray>()));
        }
        for metric in 0..METRICS.len() {
            let values = each().map(|(host, step)| host.metrics[metric][step]);
            columns.push(Arc::new(Float64Array::from_iter_values(values)));
        }
        RecordBatch::try_new(schema.clone(), columns).expect("columns of the schema")
    })
}

/// Time at the start of a step, in microseconds since 1970.
pub fn time_of(step: u64) -> i64 {
    ((crate::tsbs::START_SECONDS + step * STEP_SECONDS) * 1_000_000) as i64
}
