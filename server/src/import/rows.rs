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

use super::connection::Tried;
use super::ledger::{Entry, Ledger};
use super::plan::Table;
use super::progress::shown;
use super::source::{Source, release};
use super::sums::{evaluate, measures};
use crate::failure::Failure;
use crate::output::{print_line, table};

/// A hash of whole rows that does not depend on their order.
const FINGERPRINT: &str = "count(*) || ' ' || coalesce(sum(hashtextextended(ROW(r.*)::text COLLATE \"C\", 0)), 0)";
/// Size of one CopyData message to the target. The source sends one message a row.
const MESSAGE_BYTES: usize = 64 << 10;

/// A pair of connections that works on one import range at a time. All sources read the same snapshot.
pub struct Lane {
    pub source: Client,
    pub target: Client,
}

struct Piece<'a> {
    table: &'a Table,
    /// The range in the source, and in the target, as a table with a WHERE clause.
    source_rows: String,
    target_rows: String,
    row_count: u64,
    fingerprint: String,
    /// The values of the table's measures in the source.
    sums: Vec<String>,
}

/// Makes the target's tables equal to the source's snapshot.
pub async fn transfer(source: &Source, lanes: &[Lane], ledger: &Ledger, tables: &[Table]) -> Result<(), Failure> {
    let layout = source.layout(&lanes[0].source, tables.iter().map(|table| table.origin.clone()).collect()).await?;
    let summary = copy_and_check(lanes, ledger, tables).await;
    // Moved rows also explain a check that has failed.
    layout.check_kept().await?;
    print_line(&summary?)
}

/// Returns a summary for the user.
async fn copy_and_check(lanes: &[Lane], ledger: &Ledger, tables: &[Table]) -> Result<String, Failure> {
    let parts: Vec<_> =
        tables.iter().flat_map(|table| table.conditions.iter().map(move |condition| (table, condition))).collect();
    let surveyed = async |lane: &Lane, index: usize| survey(lane, parts[index].0, parts[index].1).await;
    let reading = async |bar: &ProgressBar| in_parallel(lanes, parts.len(), bar, surveyed).await;
    let pieces = shown("reading", parts.len() as u64, "ranges", reading).await?;
    remove_outdated(&lanes[0].target, ledger, tables, &pieces).await?;

    let due: Vec<&Piece> =
        pieces.iter().filter(|piece| ledger.value(&piece.entry()) != Some(piece.fingerprint.as_str())).collect();
    let copying = async |bar: &ProgressBar| {
        let copied = async |lane: &Lane, index: usize| {
            copy(lane, due[index], bar).await.tried(&format!("copy {}", due[index].target_rows))
        };
        in_parallel(lanes, due.len(), &ProgressBar::hidden(), copied).await
    };
    shown("copying", due.iter().map(|piece| piece.row_count).sum(), "rows", copying).await?;

    let checked = async |lane: &Lane, index: usize| check(lane, &pieces[index]).await;
    let checking = async |bar: &ProgressBar| in_parallel(lanes, pieces.len(), bar, checked).await;
    let differences = shown("checking", pieces.len() as u64, "ranges", checking).await?;
    if let Some(difference) = differences.iter().flatten().next() {
        return Err(Failure::failed(format!("the check failed: {difference}; another run copies such ranges again")));
    }
    Ok(format!("{}\nCounts and sums agree.", summary(tables, &pieces, &due)))
}

/// Streams the result of a query of the source into `table (columns)` of the target, and returns the number of rows.
async fn pipe(lane: &Lane, query: &str, into: &str, progress: &ProgressBar) -> Result<u64, Error> {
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

impl Piece<'_> {
    fn entry(&self) -> Entry {
        Entry::Piece(self.target_rows.clone())
    }
}

async fn survey<'a>(lane: &Lane, table: &'a Table, condition: &str) -> Result<Piece<'a>, Failure> {
    let measures = measures(&table.columns);
    let expressions: Vec<_> = measures.iter().map(|measure| measure.expression.as_str()).chain([FINGERPRINT]).collect();
    let source_rows = format!("{} r WHERE {condition}", table.scanned);
    let mut sums = evaluate(&lane.source, &expressions, &source_rows).await.tried(&format!("read {}", table.name))?;
    Ok(Piece {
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
    ledger: &Ledger,
    tables: &[Table],
    pieces: &[Piece<'_>],
) -> Result<(), Failure> {
    let current: BTreeSet<_> =
        pieces.iter().map(|piece| (piece.target_rows.as_str(), piece.fingerprint.as_str())).collect();
    for (rows, _) in tables.iter().flat_map(|table| ledger.pieces(table)).filter(|piece| !current.contains(piece)) {
        let statements = format!("DELETE FROM {rows}; {}", Entry::Piece(rows.to_owned()).delete());
        target.batch_execute(&statements).await.tried(&format!("delete the outdated rows of {rows}"))?;
    }
    Ok(())
}

async fn copy(lane: &Lane, piece: &Piece<'_>, progress: &ProgressBar) -> Result<(), Error> {
    let columns = piece.table.columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>().join(", ");
    lane.target.batch_execute("BEGIN").await?;
    let query = format!("SELECT {columns} FROM {}", piece.source_rows);
    pipe(lane, &query, &format!("{} ({columns})", piece.table.name), progress).await?;
    // The ledger's key rejects a second copy, should a killed run's commit have arrived late.
    lane.target.batch_execute(&format!("{}; COMMIT", piece.entry().insert(&piece.fingerprint))).await
}

/// Returns the first difference between source and target, and marks a range that has one as outdated.
async fn check(lane: &Lane, piece: &Piece<'_>) -> Result<Option<String>, Failure> {
    let (measures, rows) = (measures(&piece.table.columns), &piece.target_rows);
    let expressions: Vec<_> = measures.iter().map(|measure| measure.expression.as_str()).collect();
    let sums = evaluate(&lane.target, &expressions, rows).await.tried(&format!("check {rows}"))?;
    for ((measure, source), target) in measures.iter().zip(&piece.sums).zip(&sums) {
        if !measure.agrees(source, target) {
            let mark = format!("{}; {}", piece.entry().delete(), piece.entry().insert("differs"));
            lane.target.batch_execute(&mark).await.tried("record the progress")?;
            let expression = &measure.expression;
            return Ok(Some(format!("{expression} of {rows} is {source} in the source and {target} in the target")));
        }
    }
    Ok(None)
}

/// Calls `work` with each index below `count`, on whichever lane is free. The results are in no order.
async fn in_parallel<T>(
    lanes: &[Lane],
    count: usize,
    progress: &ProgressBar,
    work: impl AsyncFn(&Lane, usize) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let (next, work) = (&Cell::new(0), &work);
    let results = lanes.iter().map(|lane| async move {
        let mut results = Vec::new();
        while next.get() < count {
            results.push(work(lane, next.replace(next.get() + 1)).await?);
            release(&lane.source).await?;
            progress.inc(1);
        }
        Ok::<_, Failure>(results)
    });
    Ok(try_join_all(results).await?.into_iter().flatten().collect())
}

fn summary(tables: &[Table], pieces: &[Piece], copied: &[&Piece]) -> table::Table {
    let mut summary = table::Table::new(&["table", "ranges", "rows", "copied now"]);
    for Table { name, title, conditions, .. } in tables {
        let own_rows = |piece: &Piece| if piece.table.name == *name { piece.row_count } else { 0 };
        let rows: u64 = pieces.iter().map(own_rows).sum();
        let copied: u64 = copied.iter().copied().map(own_rows).sum();
        summary.push(vec![title.clone(), conditions.len().to_string(), rows.to_string(), copied.to_string()]);
    }
    summary
}
