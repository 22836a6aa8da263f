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

use super::connection::{FailureContext, SqlEndpoint};
use super::ledger::{ImportLedger, LedgerKey};
use super::plan::ImportTable;
use super::progress::shown;
use super::source::{ImportSource, release};
use super::stamps::SourceStamps;
use super::sums::{evaluate, measures};
use super::target::connect_target;
use crate::failure::CommandFailure;
use crate::output::{print_line, table};

/// A hash of whole rows that does not depend on their order.
const FINGERPRINT: &str = "count(*) || ' ' || coalesce(sum(hashtextextended(ROW(r.*)::text COLLATE \"C\", 0)), 0)";
/// Size of one CopyData message to the target. The source sends one message a row.
const MESSAGE_BYTES: usize = 64 << 10;

/// A pair of connections that works on one import range at a time.
pub struct CopyLane {
    pub source: Client,
    pub target: Client,
}

/// The lanes of a run. All read the same snapshot, except that each has snapshots of its own on data nodes.
pub struct RowCopier<'a> {
    pub source: &'a ImportSource,
    pub lanes: Vec<CopyLane>,
    /// `None` unless the source has data nodes.
    stamps: Option<SourceStamps>,
}

/// An import range as the source has it.
pub struct ImportRange<'a> {
    table: &'a ImportTable,
    /// The range in the source, and in the target, as a table with a WHERE clause.
    source_rows: String,
    pub target_rows: String,
    pub row_count: u64,
    pub fingerprint: String,
    /// The values of the table's measures; none if its stamp shows that an earlier run has copied and checked it.
    sums: Vec<String>,
}

impl<'a> RowCopier<'a> {
    pub async fn open(
        source: &'a ImportSource,
        readers: Vec<Client>,
        to: &SqlEndpoint,
        stamps: Option<SourceStamps>,
    ) -> Result<Self, CommandFailure> {
        let mut lanes = Vec::new();
        for reader in readers {
            lanes.push(CopyLane { source: reader, target: connect_target(to).await? });
        }
        Ok(Self { source, lanes, stamps })
    }

    pub fn has_data_nodes(&self) -> bool {
        self.stamps.is_some()
    }

    /// Makes the target's tables equal to the source's snapshot.
    pub async fn transfer(&self, ledger: &ImportLedger, tables: &[ImportTable]) -> Result<(), CommandFailure> {
        let origins = tables.iter().map(|table| table.origin.clone()).collect();
        let layout = self.source.layout(&self.lanes[0].source, origins).await?;
        let ranges = self.copy_and_check(ledger, tables).await;
        // Moved rows also explain a check that has failed.
        layout.check_unchanged().await?;

        let ranges = ranges?;
        self.record_stamps(tables, &ranges).await?;
        print_line(&summarize(ledger, tables, &ranges))
    }

    /// Returns the ranges in the order of their tables and conditions.
    async fn copy_and_check<'t>(
        &self,
        ledger: &ImportLedger,
        tables: &'t [ImportTable],
    ) -> Result<Vec<ImportRange<'t>>, CommandFailure> {
        let (readers, ranges): (Vec<usize>, Vec<ImportRange>) = self.read(ledger, tables).await?.into_iter().unzip();
        remove_outdated(&self.lanes[0].target, ledger, tables, &ranges).await?;

        let due: Vec<usize> = (0..ranges.len()).filter(|&index| ranges[index].is_due(ledger)).collect();
        // A fingerprint from one snapshot must never stand for the rows of another.
        let pins: Option<Vec<usize>> = self.has_data_nodes().then(|| due.iter().map(|&index| readers[index]).collect());
        let copying = async |bar: &ProgressBar| {
            let copied = async |lane: &CopyLane, index: usize| {
                let range = &ranges[due[index]];
                copy(lane, range, bar).await.tried(&format!("copy {}", range.target_rows))
            };
            self.in_parallel(due.len(), pins.as_deref(), &ProgressBar::hidden(), copied).await
        };
        shown("copying", due.iter().map(|&index| ranges[index].row_count).sum(), "rows", copying).await?;

        let read: Vec<&ImportRange> = ranges.iter().filter(|range| !range.sums.is_empty()).collect();
        let checked = async |lane: &CopyLane, index: usize| check(lane, read[index]).await;
        let checking = async |bar: &ProgressBar| self.in_parallel(read.len(), None, bar, checked).await;
        let differences = shown("checking", read.len() as u64, "ranges", checking).await?;
        match differences.into_iter().find_map(|(_, difference)| difference) {
            Some(difference) => Err(CommandFailure::failed(format!(
                "the check failed: {difference}; another run copies such ranges again"
            ))),
            None => Ok(ranges),
        }
    }

    /// Returns each range with the lane that has read it.
    async fn read<'t>(
        &self,
        ledger: &ImportLedger,
        tables: &'t [ImportTable],
    ) -> Result<Vec<(usize, ImportRange<'t>)>, CommandFailure> {
        let no_stamps = SourceStamps::default();
        let mut parts = Vec::new();
        for table in tables {
            let stamps = self.stamps.as_ref().unwrap_or(&no_stamps).of_ranges(table, None);
            parts.extend(table.conditions.iter().zip(stamps).map(|(condition, stamp)| (table, condition, stamp)));
        }

        let measured = async |lane: &CopyLane, index: usize| {
            let (table, condition, stamp) = &parts[index];
            match stamp.as_ref().and_then(|stamp| ImportRange::unchanged(ledger, table, condition, stamp)) {
                Some(range) => Ok(range),
                None => {
                    ImportRange::measure(&lane.source, table, condition).await.tried(&format!("read {}", table.name))
                }
            }
        };
        let reading = async |bar: &ProgressBar| self.in_parallel(parts.len(), None, bar, measured).await;
        shown("reading", parts.len() as u64, "ranges", reading).await
    }

    async fn record_stamps(&self, tables: &[ImportTable], ranges: &[ImportRange<'_>]) -> Result<(), CommandFailure> {
        let Some(stamps) = self.stamps.as_ref().filter(|stamps| stamps.are_kept) else { return Ok(()) };
        let (stable, mut entries) = stamps.find_stable().await?;
        let of_ranges = tables.iter().flat_map(|table| stamps.of_ranges(table, Some(&stable)));
        for (range, stamp) in ranges.iter().zip(of_ranges) {
            if let Some(stamp) = stamp {
                entries.push((LedgerKey::Stamp(range.target_rows.clone()), format!("{}{stamp}", range.fingerprint)));
            }
        }
        ImportLedger::write(&self.lanes[0].target, &entries).await
    }

    /// Calls `work` with each index below `count`, on its lane in `pins` or else on whichever is free. Returns each
    /// result with its lane.
    async fn in_parallel<T>(
        &self,
        count: usize,
        pins: Option<&[usize]>,
        progress: &ProgressBar,
        work: impl AsyncFn(&CopyLane, usize) -> Result<T, CommandFailure>,
    ) -> Result<Vec<(usize, T)>, CommandFailure> {
        let (shared, work) = (&Cell::new(0), &work);
        let results = self.lanes.iter().enumerate().map(|(number, lane)| async move {
            let own = Cell::new(0);
            let next = if pins.is_some() { &own } else { shared };
            let mut results = Vec::new();
            while next.get() < count {
                let index = next.replace(next.get() + 1);
                if pins.is_none_or(|pins| pins[index] == number) {
                    results.push((index, number, work(lane, index).await?));
                    release(&lane.source).await?;
                    progress.inc(1);
                }
            }
            Ok::<_, CommandFailure>(results)
        });
        let mut results: Vec<_> = try_join_all(results).await?.into_iter().flatten().collect();
        results.sort_by_key(|(index, ..)| *index);
        Ok(results.into_iter().map(|(_, number, result)| (number, result)).collect())
    }
}

impl<'a> ImportRange<'a> {
    pub async fn measure(source: &Client, table: &'a ImportTable, condition: &str) -> Result<Self, Error> {
        let measures = measures(&table.columns);
        let mut expressions: Vec<&str> = measures.iter().map(|measure| measure.expression.as_str()).collect();
        expressions.push(FINGERPRINT);
        let mut sums = evaluate(source, &expressions, &source_rows(table, condition)).await?;
        let fingerprint = sums.pop().unwrap_or_default();
        Ok(Self::new(table, condition, fingerprint, sums))
    }

    fn unchanged(ledger: &ImportLedger, table: &'a ImportTable, condition: &str, stamp: &str) -> Option<Self> {
        let rows = format!("{} WHERE {condition}", table.name);
        let fingerprint = ledger.value(&LedgerKey::Range(rows.clone()))?;
        let is_unchanged = ledger.value(&LedgerKey::Stamp(rows))?.strip_prefix(fingerprint)? == stamp;
        is_unchanged.then(|| Self::new(table, condition, fingerprint.to_owned(), Vec::new()))
    }

    fn new(table: &'a ImportTable, condition: &str, fingerprint: String, sums: Vec<String>) -> Self {
        Self {
            table,
            source_rows: source_rows(table, condition),
            target_rows: format!("{} WHERE {condition}", table.name),
            row_count: fingerprint.split(' ').next().and_then(|count| count.parse().ok()).unwrap_or_default(),
            fingerprint,
            sums,
        }
    }

    /// Streams the rows from the source into the target.
    pub async fn pipe(&self, lane: &CopyLane, progress: &ProgressBar) -> Result<(), Error> {
        let columns = self.table.column_list();
        let into = format!("COPY {} ({columns}) FROM STDIN", self.table.name);
        let out = format!("COPY (SELECT {columns} FROM {}) TO STDOUT", self.source_rows);
        let mut sink = pin!(lane.target.copy_in::<_, Bytes>(&into).await?);
        let mut rows = pin!(lane.source.copy_out(&out).await?);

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
        sink.finish().await.map(drop)
    }

    /// Describes the first measure in which the target differs.
    pub async fn find_difference(&self, target: &Client) -> Result<Option<String>, CommandFailure> {
        let (measures, rows) = (measures(&self.table.columns), &self.target_rows);
        let expressions: Vec<&str> = measures.iter().map(|measure| measure.expression.as_str()).collect();
        let sums = evaluate(target, &expressions, rows).await.tried(&format!("check {rows}"))?;
        for ((measure, source), target) in measures.iter().zip(&self.sums).zip(&sums) {
            if !measure.agrees(source, target) {
                let expression = &measure.expression;
                return Ok(Some(format!(
                    "{expression} of {rows} is {source} in the source and {target} in the target"
                )));
            }
        }
        Ok(None)
    }

    fn is_due(&self, ledger: &ImportLedger) -> bool {
        ledger.value(&self.entry()) != Some(self.fingerprint.as_str())
    }

    fn entry(&self) -> LedgerKey {
        LedgerKey::Range(self.target_rows.clone())
    }
}

fn source_rows(table: &ImportTable, condition: &str) -> String {
    format!("{} r WHERE {condition}", table.scanned)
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
    for (rows, fingerprint) in tables.iter().flat_map(|table| ledger.ranges(table)) {
        if !current.contains(&(rows.as_str(), fingerprint)) {
            let statements = format!("DELETE FROM {rows}; {}", LedgerKey::Range(rows.clone()).delete());
            target.batch_execute(&statements).await.tried(&format!("delete the outdated rows of {rows}"))?;
        }
    }
    Ok(())
}

async fn copy(lane: &CopyLane, range: &ImportRange<'_>, progress: &ProgressBar) -> Result<(), Error> {
    lane.target.batch_execute("BEGIN").await?;
    range.pipe(lane, progress).await?;
    // The ledger's key rejects a second copy, should a killed run's commit have arrived late.
    lane.target.batch_execute(&format!("{}; COMMIT", range.entry().insert(&range.fingerprint))).await
}

/// Returns the first difference between source and target, and marks a range that has one as outdated.
async fn check(lane: &CopyLane, range: &ImportRange<'_>) -> Result<Option<String>, CommandFailure> {
    let difference = range.find_difference(&lane.target).await?;
    if difference.is_some() {
        lane.target.batch_execute(&range.entry().replace("differs")).await.tried("record the progress")?;
    }
    Ok(difference)
}

fn summarize(ledger: &ImportLedger, tables: &[ImportTable], ranges: &[ImportRange]) -> String {
    let mut summary = table::TextTable::new(&["table", "ranges", "rows", "copied now"]);
    for ImportTable { name, title, conditions, .. } in tables {
        let own = ranges.iter().filter(|range| range.table.name == *name);
        let rows: u64 = own.clone().map(|range| range.row_count).sum();
        let copied: u64 = own.filter(|range| range.is_due(ledger)).map(|range| range.row_count).sum();
        summary.push(vec![title.clone(), conditions.len().to_string(), rows.to_string(), copied.to_string()]);
    }
    match ranges.iter().filter(|range| range.sums.is_empty()).count() {
        0 => format!("{summary}\nCounts and sums agree."),
        count => {
            format!("{summary}\nCounts and sums agree. Unchanged, and not read: {count} of {} ranges.", ranges.len())
        }
    }
}
