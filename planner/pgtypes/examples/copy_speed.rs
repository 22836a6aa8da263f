//! Measures how fast one core decodes and encodes COPY data of the TSBS "cpu-only" shape: a time, ten tags, ten
//! metrics.
//!
//! ```text
//! cargo run --release -p meridian-pgtypes --example copy_speed -- [rows]
//! ```

use std::time::Instant;

use bytes::Bytes;
use meridian_pgtypes::copy::{CopyDecoder, CopyEncoder, CopyFormat, CopyOptions};
use meridian_pgtypes::{FormatSettings, TimeZone};
use meridian_proto::SqlType;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Size of the slices, similar to clients' CopyData messages.
const SLICE_BYTES: usize = 64 << 10;
const TAGS: [&str; 10] =
    ["hostname", "region", "datacenter", "rack", "os", "arch", "team", "service", "service_version", "environment"];
const METRICS: [&str; 10] = [
    "usage_user",
    "usage_system",
    "usage_idle",
    "usage_nice",
    "usage_iowait",
    "usage_irq",
    "usage_softirq",
    "usage_steal",
    "usage_guest",
    "usage_guest_nice",
];

fn main() {
    let rows = std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(1_000_000);
    let utc = FormatSettings::default();
    let berlin = TimeZone::parse("Europe/Berlin").unwrap_or_else(TimeZone::utc);
    let berlin = FormatSettings { time_zone: berlin, ..FormatSettings::default() };
    for (name, metric, zone, format, null_share) in [
        ("csv, integers", SqlType::Int8, "+00", &utc, 0.0),
        ("csv, floats of 2 decimals", SqlType::Float8, "+00", &utc, 0.0),
        ("csv, floats, times of the session's zone", SqlType::Float8, "", &berlin, 0.0),
        ("csv, numeric(6,2)", SqlType::Numeric(Some((6, 2))), "+00", &utc, 0.0),
        ("csv, floats, every fifth NULL", SqlType::Float8, "+00", &utc, 0.2),
    ] {
        let columns = columns(&metric);
        let has_decimals = metric != SqlType::Int8;
        let data = generate(rows, has_decimals, zone, null_share);
        run(name, rows, &data, CopyFormat::Csv, &columns, format);
        if has_decimals && null_share == 0.0 && zone == "+00" {
            continue;
        }
        let name = name.replace("csv", "text");
        let text = translate(&data, CopyFormat::Text, &columns, format);
        run(&name, rows, &text, CopyFormat::Text, &columns, format);
        let name = name.replace("text", "binary");
        let binary = translate(&data, CopyFormat::Binary, &columns, format);
        run(&name, rows, &binary, CopyFormat::Binary, &columns, format);
    }
}

fn columns(metric: &SqlType) -> Vec<(String, SqlType)> {
    let time = [("time".to_owned(), SqlType::Timestamptz)];
    let tags = TAGS.map(|name| (name.to_owned(), SqlType::Text));
    let metrics = METRICS.map(|name| (name.to_owned(), metric.clone()));
    time.into_iter().chain(tags).chain(metrics).collect()
}

fn generate(rows: usize, has_decimals: bool, zone: &str, null_share: f64) -> Vec<u8> {
    use std::fmt::Write as _;
    let mut random = StdRng::seed_from_u64(1);
    let mut data = String::new();
    for row in 0..rows {
        let (host, step) = (row % 1000, row / 1000);
        let (day, second) = (1 + step / 8640, step % 8640 * 10);
        let (hour, minute) = (second / 3600, second / 60 % 60);
        // Writing to a string cannot fail.
        let _ = write!(data, "2024-01-{day:02} {hour:02}:{minute:02}:{:02}{zone},host_{host}", second % 60);
        data.push_str(",eu-central-1,eu-central-1a,6,Ubuntu15.10,x86,SF,19,1,test");
        for _ in 0..METRICS.len() {
            let value: u32 = random.random_range(0..10_000);
            let _ = match (random.random_bool(null_share), has_decimals) {
                (true, _) => write!(data, ","),
                (false, true) => write!(data, ",{}.{:02}", value / 100, value % 100),
                (false, false) => write!(data, ",{}", value / 100),
            };
        }
        data.push('\n');
    }
    data.into_bytes()
}

/// Converts the rows to another format.
fn translate(csv: &[u8], format: CopyFormat, columns: &[(String, SqlType)], session: &FormatSettings) -> Vec<u8> {
    let mut decoder = CopyDecoder::new(CopyOptions::of_format(CopyFormat::Csv), columns, session.clone());
    let mut encoder = CopyEncoder::new(CopyOptions::of_format(format), columns, session.clone());
    let mut messages: Vec<Bytes> = Vec::new();
    for slice in csv.chunks(SLICE_BYTES) {
        decoder.push(slice).expect("rows are valid");
        while let Some(batch) = decoder.take_batch(8192) {
            encoder.encode(&batch, &mut messages);
        }
    }
    while let Some(batch) = decoder.finish().expect("rows are valid") {
        encoder.encode(&batch, &mut messages);
    }
    encoder.finish(&mut messages);
    messages.concat()
}

fn run(
    name: &str,
    rows: usize,
    data: &[u8],
    format: CopyFormat,
    columns: &[(String, SqlType)],
    session: &FormatSettings,
) {
    let options = CopyOptions::of_format(format);
    let (mut decode_s, mut encode_s) = (f64::MAX, f64::MAX);
    // The fastest of three runs counts, since other processes can only slow it down.
    for _ in 0..3 {
        let mut decoder = CopyDecoder::new(options.clone(), columns, session.clone());
        let mut batches = Vec::new();
        let start = Instant::now();
        for slice in data.chunks(SLICE_BYTES) {
            decoder.push(slice).expect("rows are valid");
            while let Some(batch) = decoder.take_batch(8192) {
                batches.push(batch);
            }
        }
        while let Some(batch) = decoder.finish().expect("rows are valid") {
            batches.push(batch);
        }
        decode_s = decode_s.min(start.elapsed().as_secs_f64());
        assert_eq!(batches.iter().map(|batch| batch.num_rows()).sum::<usize>(), rows);

        let mut encoder = CopyEncoder::new(options.clone(), columns, session.clone());
        let start = Instant::now();
        let mut bytes = 0;
        for batch in &batches {
            let mut messages = Vec::new();
            encoder.encode(batch, &mut messages);
            bytes += messages.iter().map(Bytes::len).sum::<usize>();
        }
        encode_s = encode_s.min(start.elapsed().as_secs_f64());
        assert!(bytes > 0);
    }
    let per_row = data.len() / rows;
    let (decoded, encoded) = (rows as f64 / decode_s / 1e6, rows as f64 / encode_s / 1e6);
    println!("{name:50} {per_row:4} B/row   in {decoded:5.2} M rows/s   out {encoded:5.2} M rows/s");
}
