//! Copies rows in import ranges, several at a time, and checks them. A range is one transaction of the target. A later
//! run keeps the ranges that have not changed in the source, and replaces the others.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::pin::pin;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::{SinkExt, StreamExt};
use indicatif::ProgressBar;
use tokio_postgres::{Client, Error};

use super::connection::FailureContext;
use super::ledger::{ImportLedger, LedgerKey};
use super::plan::ImportTable;
use super::progress::shown;
use super::source::{ImportSource, release};
use super::sums::{evaluate, measures};
use crate::failure::CommandFailure;
use crate::output::{print_line, table};

/// A hash of whole rows that does not depend on their order.
const FINGERPRINT: &str = "count(*) || ' ' || coalesce(sum(hashtextextended(ROW(r.*)::text COLLATE \"C\", 0)), 0)";
/// Size of one CopyData message to the target. The source sends one message a row.
const MESSAGE_BYTES: usize = 64 << 10;

/// A pair of connections that works on one import range at a time. All sources read the same snapshot.
pub struct CopyLane {
    pub source: Client,
    pub target: Client,
}

struct ImportRange<'a> {
    table: &'a ImportTable,
    /// The range in the source, and in the target, as a table with a WHERE clause.
    source_rows: String,
    target_rows: String,
    row_count: u64,
    fingerprint: String,
    /// The values of the table's measures in the source.
    sums: Vec<String>,
}

/// Makes the target's tables equal to the source's snapshot.
pub async fn transfer(
    source: &ImportSource,
    lanes: &[CopyLane],
    ledger: &ImportLedger,
    tables: &[ImportTable],
) -> Result<(), CommandFailure> {
    let layout = source.layout(&lanes[0].source, tables.iter().map(|table| table.origin.clone()).collect()).await?;
    let summary = copy_and_check(lanes, ledger, tables).await;
    // Moved rows also explain a check that has failed.
    layout.check_unchanged().await?;
    print_line(&summary?)
}

/// Returns a summary for the user.
async fn copy_and_check(
    lanes: &[CopyLane],
    ledger: &ImportLedger,
    tables: &[ImportTable],
) -> Result<String, CommandFailure> {
    let parts: Vec<_> =
        tables.iter().flat_map(|table| table.conditions.iter().map(move |condition| (table, condition))).collect();
    let measured = async |lane: &CopyLane, index: usize| measure_range(lane, parts[index].0, parts[index].1).await;
    let reading = async |bar: &ProgressBar| in_parallel(lanes, parts.len(), bar, measured).await;
    let ranges = shown("reading", parts.len() as u64, "ranges", reading).await?;
    remove_outdated(&lanes[0].target, ledger, tables, &ranges).await?;

    let due: Vec<&ImportRange> =
        ranges.iter().filter(|range| ledger.value(&range.entry()) != Some(range.fingerprint.as_str())).collect();
    let copying = async |bar: &ProgressBar| {
        let copied = async |lane: &CopyLane, index: usize| {
            copy(lane, due[index], bar).await.tried(&format!("copy {}", due[index].target_rows))
        };
        in_parallel(lanes, due.len(), &ProgressBar::hidden(), copied).await
    };
    shown("copying", due.iter().map(|range| range.row_count).sum(), "rows", copying).await?;

    let checked = async |lane: &CopyLane, index: usize| check(lane, &ranges[index]).await;
    let checking = async |bar: &ProgressBar| in_parallel(lanes, ranges.len(), bar, checked).await;
    let differences = shown("checking", ranges.len() as u64, "ranges", checking).await?;
    if let Some(difference) = differences.iter().flatten().next() {
        return Err(CommandFailure::failed(format!(
            "the check failed: {difference}; another run copies such ranges again"
        )));
    }
    Ok(format!("{}\nCounts and sums agree.", summary(tables, &ranges, &due)))
}

/// Streams the result of a query of the source into `table (columns)` of the target, and returns the number of rows.
async fn pipe(lane: &CopyLane, query: &str, into: &str, progress: &ProgressBar) -> Result<u64, Error> {
    let mut sink = pin!(lane.target.copy_in::<_, Bytes>(&format!("COPY {into} FROM STDIN")).await?);
    let mut rows = pin!(lane.source.copy_out(&format!("COPY ({query}) TO STDOUT")).await?);
    let (mut message, mut row_count) = (Vec::new(), 0);
    while let Some(row) = rows.next().await {
        message.extend_from_slice(&row?);
        row_count += 1;
        if message.len() >= MESSAGE_BYTES {
            sink.send(std::mem::take(&mut message).into()).await?;
            progress.inc(std::mem::take(&mut row_count));
        }
    }
    sink.send(message.into()).await?;
    progress.inc(row_count);
    sink.finish().await
}

impl ImportRange<'_> {
    fn entry(&self) -> LedgerKey {
        LedgerKey::Range(self.target_rows.clone())
    }
}

async fn measure_range<'a>(
    lane: &CopyLane,
    table: &'a ImportTable,
    condition: &str,
) -> Result<ImportRange<'a>, CommandFailure> {
    let measures = measures(&table.columns);
    let expressions: Vec<_> = measures.iter().map(|measure| measure.expression.as_str()).chain([FINGERPRINT]).collect();
    let source_rows = format!("{} r WHERE {condition}", table.scanned);
    let mut sums = evaluate(&lane.source, &expressions, &source_rows).await.tried(&format!("read {}", table.name))?;
    Ok(ImportRange {
        table,
        source_rows,
        target_rows: format!("{} WHERE {condition}", table.name),
        row_count: sums.first().and_then(|count| count.parse().ok()).unwrap_or_default(),
        fingerprint: sums.pop().unwrap_or_default(),
        sums,
    })
}

/// All outdated ranges are deleted before any is copied, since old and new ranges may overlap.
async fn remove_outdated(
    target: &Client,
    ledger: &ImportLedger,
    tables: &[ImportTable],
    ranges: &[ImportRange<'_>],
) -> Result<(), CommandFailure> {
    let current: BTreeSet<_> =
        ranges.iter().map(|range| (range.target_rows.as_str(), range.fingerprint.as_str())).collect();
    for (rows, _) in tables.iter().flat_map(|table| ledger.ranges(table)).filter(|range| !current.contains(range)) {
        let statements = format!("DELETE FROM {rows}; {}", LedgerKey::Range(rows.to_owned()).delete());
        target.batch_execute(&statements).await.tried(&format!("delete the outdated rows of {rows}"))?;
    }
    Ok(())
}

async fn copy(lane: &CopyLane, range: &ImportRange<'_>, progress: &ProgressBar) -> Result<(), Error> {
    let columns = range.table.columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>().join(", ");
    lane.target.batch_execute("BEGIN").await?;
    let query = format!("SELECT {columns} FROM {}", range.source_rows);
    pipe(lane, &query, &format!("{} ({columns})", range.table.name), progress).await?;
    // The ledger's key rejects a second copy, should a killed run's commit have arrived late.
    lane.target.batch_execute(&format!("{}; COMMIT", range.entry().insert(&range.fingerprint))).await
}

/// Returns the first difference between source and target, and marks a range that has one as outdated.
async fn check(lane: &CopyLane, range: &ImportRange<'_>) -> Result<Option<String>, CommandFailure> {
    let (measures, rows) = (measures(&range.table.columns), &range.target_rows);
    let expressions: Vec<_> = measures.iter().map(|measure| measure.expression.as_str()).collect();
    let sums = evaluate(&lane.target, &expressions, rows).await.tried(&format!("check {rows}"))?;
    for ((measure, source), target) in measures.iter().zip(&range.sums).zip(&sums) {
        if !measure.agrees(source, target) {
            let mark = format!("{}; {}", range.entry().delete(), range.entry().insert("differs"));
            lane.target.batch_execute(&mark).await.tried("record the progress")?;
            let expression = &measure.expression;
            return Ok(Some(format!("{expression} of {rows} is {source} in the source and {target} in the target")));
        }
    }
    Ok(None)
}

/// Calls `work` with each index below `count`, on whichever lane is free. The results are in no order.
async fn in_parallel<T>(
    lanes: &[CopyLane],
    count: usize,
    progress: &ProgressBar,
    work: impl AsyncFn(&CopyLane, usize) -> Result<T, CommandFailure>,
) -> Result<Vec<T>, CommandFailure> {
    let (next, work) = (&Cell::new(0), &work);
    let results = lanes.iter().map(|lane| async move {
        let mut results = Vec::new();
        while next.get() < count {
            results.push(work(lane, next.replace(next.get() + 1)).await?);
            release(&lane.source).await?;
            progress.inc(1);
        }
        Ok::<_, CommandFailure>(results)
    });
    Ok(try_join_all(results).await?.into_iter().flatten().collect())
}

fn summary(tables: &[ImportTable], ranges: &[ImportRange], copied: &[&ImportRange]) -> table::TextTable {
    let mut summary = table::TextTable::new(&["table", "ranges", "rows", "copied now"]);
    for ImportTable { name, title, conditions, .. } in tables {
        let own_rows = |range: &ImportRange| if range.table.name == *name { range.row_count } else { 0 };
        let rows: u64 = ranges.iter().map(own_rows).sum();
        let copied: u64 = copied.iter().copied().map(own_rows).sum();
        summary.push(vec![title.clone(), conditions.len().to_string(), rows.to_string(), copied.to_string()]);
    }
    summary
}
