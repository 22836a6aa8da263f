//! `--check`: compares every value of the ranges that stand still, beside a running follower.

use std::hash::{DefaultHasher, Hasher};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use tokio_postgres::{Client, Error};

use super::chunks::ChunkMap;
use super::copy::SourceRange;
use super::ends::{FollowerEnds, LockWatch};
use super::records::{
    POSITION, REPAIR_REQUEST, follows, key, range_key, read_position, read_ranges, read_shapes, to_json,
};
use super::slot::mark_position;
use super::tables::FollowedTable;
use crate::failure::CommandFailure;
use crate::import::connection::FailureContext;
use crate::import::ledger::ImportLedger;
use crate::import::progress::shown;
use crate::import::target::connect_target;
use crate::output::print_line;
use crate::output::table::TextTable;

/// Comparisons that must fail before a range counts as different. A row may come and go between two readings.
const ATTEMPTS: usize = 3;
/// Time without progress after which the follower counts as stopped.
const FOLLOWER_PATIENCE: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
enum RangeVerdict {
    Equal {
        row_count: u64,
    },
    /// It is being written to, or waits for a copy.
    Unsettled,
    Differs,
}

/// A hash of rows that does not depend on their order.
#[derive(Clone, Copy, Default, PartialEq)]
struct RowDigest {
    row_count: u64,
    sum: u64,
}

struct CheckedRange {
    rows: SourceRange,
    start: i64,
    end: Option<i64>,
}

pub async fn check_ranges(
    ends: &FollowerEnds,
    source: &Client,
    target: &Client,
    lane_count: usize,
) -> Result<(), CommandFailure> {
    let _watch = LockWatch::start(ends).await?;
    await_follower(source, target).await?;
    let ranges = list_ranges(source, &ImportLedger::read(target).await?).await?;
    let verdicts: Vec<RangeVerdict> = shown("checking", ranges.len() as u64, "ranges", async |bar| {
        let comparisons = stream::iter(&ranges).map(|range| compare(ends, source, range)).buffered(lane_count);
        comparisons.inspect(|_| bar.inc(1)).try_collect().await
    })
    .await?;
    let judged: Vec<(&CheckedRange, RangeVerdict)> = ranges.iter().zip(verdicts).collect();
    print_line(&summarize(&judged).to_string())?;

    let mut repairs = Vec::new();
    for (CheckedRange { rows, start, end }, _) in judged.iter().filter(|(_, verdict)| *verdict == RangeVerdict::Differs)
    {
        print_line(&format!("differs: {} WHERE {}", rows.table.shape.name, rows.condition))?;
        repairs.push((&rows.table.shape.name, start, end));
    }
    if repairs.is_empty() {
        return print_line("All values of the settled ranges are equal.");
    }
    target.batch_execute(&key(REPAIR_REQUEST).replace(&to_json(&repairs))).await.tried("record the differences")?;
    Err(CommandFailure::failed(format!("ranges that differ: {}; the follower copies them again", repairs.len())))
}

async fn list_ranges(source: &Client, ledger: &ImportLedger) -> Result<Vec<CheckedRange>, CommandFailure> {
    let mut chunks = ChunkMap::default();
    chunks.learn_present(source).await.tried("read the source's chunks")?;
    let records = read_ranges(ledger)?;
    let mut ranges = Vec::new();
    for shape in read_shapes(ledger)? {
        let starts: Vec<i64> =
            records.iter().filter(|(name, ..)| *name == shape.name).map(|(_, start, _)| *start).collect();
        let table = Arc::new(FollowedTable::of_shape(shape));
        for (position, &start) in starts.iter().enumerate() {
            let end = starts.get(position + 1).copied();
            ranges.push(CheckedRange { rows: SourceRange::new(Arc::clone(&table), start, end, &chunks), start, end });
        }
    }
    Ok(ranges)
}

async fn compare(ends: &FollowerEnds, source: &Client, range: &CheckedRange) -> Result<RangeVerdict, CommandFailure> {
    let table = &range.rows.table;
    let target = connect_target(&ends.to).await?;
    let of_target = format!("{} WHERE {}", table.shape.name, range.rows.condition);
    let Some(expected) = read_source(ends, &range.rows).await? else { return Ok(RangeVerdict::Unsettled) };

    for attempt in 0..=ATTEMPTS {
        if attempt > 0 {
            await_follower(source, &target).await?;
        }
        let record = range_key(&table.shape.name, range.start).fetch(&target).await?;
        if digest(&target, table, &of_target).await.tried(&format!("read {of_target}"))? == expected {
            return Ok(RangeVerdict::Equal { row_count: expected.row_count });
        }
        let is_followed = table.shape.is_streamed && record.as_deref().map(follows).transpose()? == Some(true);
        if !is_followed || attempt > 0 && read_source(ends, &range.rows).await? != Some(expected) {
            return Ok(RangeVerdict::Unsettled);
        }
    }
    Ok(RangeVerdict::Differs)
}

/// `None` if the reader had to give way.
async fn read_source(ends: &FollowerEnds, range: &SourceRange) -> Result<Option<RowDigest>, CommandFailure> {
    let reader = ends.connect_reader().await?;
    let rows = format!("{} r WHERE {}", range.table.table.scanned, range.condition);
    let reading = async {
        let reading = range.begin_reading(&reader).await?;
        let digest = digest(&reader, &range.table, &rows).await.tried(&format!("read {rows}"))?;
        range.end_reading(&reader, &reading).await.map(|()| digest)
    };
    match reading.await {
        Err(failure) if failure.is_transient() => Ok(None),
        digest => digest.map(Some),
    }
}

async fn digest(client: &Client, table: &FollowedTable, rows: &str) -> Result<RowDigest, Error> {
    let query = format!("COPY (SELECT {} FROM {rows}) TO STDOUT", table.table.column_list());
    let mut messages = pin!(client.copy_out(&query).await?);
    let mut digest = RowDigest::default();
    let mut line = Vec::new();
    while let Some(message) = messages.try_next().await? {
        for part in message.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if line.ends_with(b"\n") {
                let mut hasher = DefaultHasher::new();
                hasher.write(&line);
                digest = RowDigest { row_count: digest.row_count + 1, sum: digest.sum.wrapping_add(hasher.finish()) };
                line.clear();
            }
        }
    }
    Ok(digest)
}

/// Waits until the target has every commit that the source has now.
async fn await_follower(source: &Client, target: &Client) -> Result<(), CommandFailure> {
    let mark = mark_position(source).await?;
    let (mut last, mut since) = (None, Instant::now());
    loop {
        let position = read_position(key(POSITION).fetch(target).await?.as_deref())?;
        if position >= Some(mark) {
            return Ok(());
        }
        if position != last {
            (last, since) = (position, Instant::now());
        }
        if since.elapsed() > FOLLOWER_PATIENCE {
            return Err(CommandFailure::failed("the target does not advance; --check needs a running --follow"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn summarize(judged: &[(&CheckedRange, RangeVerdict)]) -> TextTable {
    let mut summary = TextTable::new(&["table", "equal ranges", "their rows", "unsettled", "different"]);
    for ranges in judged.chunk_by(|(one, _), (other, _)| Arc::ptr_eq(&one.rows.table, &other.rows.table)) {
        let mut counts = [0_u64; 4];
        for (_, verdict) in ranges {
            match verdict {
                RangeVerdict::Equal { row_count } => {
                    counts = [counts[0] + 1, counts[1] + row_count, counts[2], counts[3]]
                }
                RangeVerdict::Unsettled => counts[2] += 1,
                RangeVerdict::Differs => counts[3] += 1,
            }
        }
        let name = ranges[0].0.rows.table.shape.name.clone();
        summary.push([name].into_iter().chain(counts.iter().map(u64::to_string)).collect());
    }
    summary
}
