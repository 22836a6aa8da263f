//! The workload's rows as drivers send them: as parameters of a prepared INSERT, or as binary COPY data.

use std::time::Instant;

use bytes::{BufMut, Bytes, BytesMut};
use postgres_protocol::message::frontend;

use crate::error::BenchError;
use crate::reader::DiscardingClient;
use crate::tsbs::{METRICS, START_SECONDS, STEP_SECONDS, TAGS, TsbsGenerator};

const COLUMNS: usize = 1 + TAGS.len() + METRICS.len();
const STATEMENT: &str = "row";
/// Rows of a pipeline between two Syncs. Their answers fit a socket's buffer, so nothing is read while sending.
pub const PIPELINE_ROWS: usize = 1000;
/// The year 2000, from which binary timestamps count.
const EPOCH_SECONDS: u64 = 946_684_800;

/// The messages for `rows` executions of the prepared INSERT, with a Sync after every `per_sync` of them.
pub fn executions(generator: &mut TsbsGenerator, rows: usize, per_sync: usize) -> Vec<Bytes> {
    let rows = binary_rows(generator, rows);
    let exchange = |rows: &[Vec<u8>]| {
        let mut messages = BytesMut::new();
        for row in rows {
            // No portal name, the statement, one format for all parameters: binary. The values, no result formats.
            let bind = [b"\0", STATEMENT.as_bytes(), b"\0\0\x01\0\x01", row, b"\0\0"].concat();
            messages.put_u8(b'B');
            messages.put_u32(4 + bind.len() as u32);
            messages.put_slice(&bind);
            frontend::execute("", 0, &mut messages).expect("the name has no NUL");
        }
        frontend::sync(&mut messages);
        messages.freeze()
    };
    rows.chunks(per_sync).map(exchange).collect()
}

/// The data of one binary COPY.
pub fn binary_copy(generator: &mut TsbsGenerator, rows: usize) -> Vec<Bytes> {
    let rows = binary_rows(generator, rows).concat();
    if rows.is_empty() {
        return Vec::new();
    }
    vec![[b"PGCOPY\n\xff\r\n\0", &[0; 8][..], &rows, &[0xff; 2]].concat().into()]
}

/// Sends transactions of [`executions`]. Returns the latency of each in milliseconds.
pub fn send_executions(url: &str, transactions: &[Vec<Bytes>]) -> Result<Vec<f64>, BenchError> {
    let mut reader = prepared(url)?;
    let send = |exchanges: &Vec<Bytes>| {
        let started = Instant::now();
        reader.query("BEGIN")?;
        exchanges.iter().try_for_each(|messages| reader.exchange(messages))?;
        reader.query("COMMIT")?;
        Ok(started.elapsed().as_secs_f64() * 1e3)
    };
    transactions.iter().map(send).collect()
}

/// A connection that has prepared the INSERT.
pub fn prepared(url: &str) -> Result<DiscardingClient, BenchError> {
    let places: Vec<String> = (1..=COLUMNS).map(|number| format!("${number}")).collect();
    let mut messages = BytesMut::new();
    frontend::parse(STATEMENT, &format!("INSERT INTO cpu VALUES ({})", places.join(", ")), [], &mut messages)?;
    frontend::sync(&mut messages);
    let mut reader = DiscardingClient::connect(url)?;
    reader.exchange(&messages)?;
    Ok(reader)
}

/// Rows in the form that Bind and binary COPY share: the number of values, then each with its length.
fn binary_rows(generator: &mut TsbsGenerator, rows: usize) -> Vec<Vec<u8>> {
    let next = || {
        let time_us = (START_SECONDS - EPOCH_SECONDS + generator.step() * STEP_SECONDS) * 1_000_000;
        let mut csv = String::new();
        (generator.csv(1, &mut csv) == 1).then_some(())?;
        let mut row = (COLUMNS as u16).to_be_bytes().to_vec();
        for (column, text) in csv.trim_end().split(',').enumerate() {
            let value: &[u8] = match column {
                0 => &time_us.to_be_bytes(),
                _ if column <= TAGS.len() => text.as_bytes(),
                _ => &text.parse::<f64>().expect("a metric is a number").to_be_bytes(),
            };
            row.put_u32(value.len() as u32);
            row.put_slice(value);
        }
        Some(row)
    };
    std::iter::from_fn(next).take(rows).collect()
}
