//! Takes the statistics of tables from their data nodes, when a statement needs them. The work does not grow with the
//! table: ANALYZE reads some row groups of some chunks. A failure leaves the old statistics in place.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::concat_batches;
use datafusion::common::Result;
use datafusion::execution::TaskContext;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::future::join_all;
use futures::{FutureExt, TryStreamExt};
use meridian_cluster::{CatalogView, ChunkSizes};
use meridian_fragment::ChunkScanExec;
use meridian_fragment::statistics::{ColumnSketches, SAMPLE_BYTES_MAX, SampleSteps, StatisticsExec};
use meridian_planner_base::errors::external;
use meridian_proto::catalog::{Chunk, ChunkState, Table};
use meridian_proto::rows::batch_bytes;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use crate::maintenance::ChunkMaintenance;
use crate::prune::{ScanTargets, route};
use crate::remote_scan::RemoteScanExec;
use crate::source::FragmentSource;
use crate::statistics::span_of;
use crate::statistics::{BackgroundAnalyze, LARGE_TABLE_ROWS_MIN, StatisticsCache, StatisticsEntry, TableStatistics};

/// Tables that one statement analyzes at a time.
const TABLES_MAX: usize = 16;
/// Chunks of a table that are counted and read.
const CHUNKS_MAX: usize = 64;
/// Values that ANALYZE decodes: 16 row groups of 64 Ki rows with 8 columns, some 50 ms.
const VALUES_MAX: u64 = 8 << 20;
/// Rows that are read however wide the table is, so that several row groups are among them.
const ROWS_MIN: u64 = 256 << 10;
const SAMPLE_ROWS: u64 = 2048;
/// How long after its start statements wait for a refresh. Later ones are planned without it.
const WAIT_MAX: Duration = Duration::from_secs(2);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(30);
/// Rows from which old statistics serve while new ones are taken. A smaller table may have changed beyond recognition.
const STEADY_ROWS_MIN: f64 = 100_000.0;

#[derive(Clone, Debug)]
pub struct StatisticsCollector {
    pub view: Arc<CatalogView>,
    /// A source that sees no uncommitted rows, since all sessions share the result.
    pub source: Arc<dyn FragmentSource>,
    pub sizes: Arc<dyn ChunkMaintenance>,
    pub context: Arc<TaskContext>,
    pub statistics: Arc<StatisticsCache>,
    /// Whether the source reads at a snapshot that was taken for this statement.
    pub has_fresh_snapshot: bool,
}

/// The chunks that ANALYZE would read.
struct CountedChunks<'a> {
    chosen: Vec<&'a Chunk>,
    /// Rows of the chosen chunks.
    counted: u64,
    /// Estimated rows of the whole table.
    rows: f64,
    has_tiered_rows: bool,
}

impl StatisticsCollector {
    /// Refreshes the statistics that are due, and waits for those that are worth it.
    pub async fn refresh(&self, tables: &[Arc<Table>]) {
        for some in tables.chunks(TABLES_MAX) {
            join_all(some.iter().map(|table| self.refresh_one(table))).await;
        }
    }

    /// Takes new statistics, and waits until they are complete.
    pub async fn analyze(&self, tables: &[Arc<Table>]) {
        for some in tables.chunks(TABLES_MAX) {
            let restart = |table: &Arc<Table>| {
                let mut entries = self.statistics.lock();
                entries.entry(table.id).insert_entry(self.start(table, None, Instant::now())).get().refresh.clone()
            };
            join_all(some.iter().map(restart)).await;
        }
    }

    pub(crate) async fn refresh_one(&self, table: &Arc<Table>) {
        let (refresh, started) = {
            let (mut tables, now) = (self.statistics.lock(), Instant::now());
            let entry = match tables.remove(&table.id) {
                Some(entry) if !entry.is_due(table, now) => entry,
                old => self.start(table, old.and_then(|old| old.known), now),
            };
            let entry = tables.entry(table.id).or_insert(entry);
            (entry.refresh.clone(), entry.started)
        };
        let is_steady = self.statistics.of(table).is_some_and(|known| known.rows >= STEADY_ROWS_MIN);
        if refresh.clone().now_or_never().is_none() && !is_steady {
            _ = timeout_at(started + WAIT_MAX, refresh).await;
        }
    }

    fn start(&self, table: &Arc<Table>, known: Option<Arc<TableStatistics>>, started: Instant) -> StatisticsEntry {
        let (analyzer, version, table) = (self.clone(), table.schema.version, Arc::clone(table));
        // A task of its own, so that it outlives a statement that stops waiting.
        let task = tokio::spawn(async move {
            if let Ok(Err(error)) = timeout(REFRESH_TIMEOUT, analyzer.take(&table)).await {
                debug!(table = %table.id, %error, "could not analyze table");
            }
        });
        StatisticsEntry { known, refresh: task.map(drop).boxed().shared(), started, version }
    }

    async fn count(&self, table: &Table) -> Result<CountedChunks<'_>> {
        let all: Vec<_> = self.view.chunks_of(table.id).filter(|chunk| chunk.state == ChunkState::Active).collect();
        let chosen: Vec<&Chunk> = spread(all.len()).map(|at| all[at].as_ref()).collect();
        let sizes = self.sizes.sizes(chosen.iter().map(|chunk| chunk.id).collect()).await.map_err(external)?;
        let counted: u64 = sizes.values().map(ChunkSizes::live_rows).sum();
        let rows = counted as f64 * all.len() as f64 / chosen.len().max(1) as f64;
        Ok(CountedChunks { chosen, counted, rows, has_tiered_rows: sizes.values().any(|size| size.tiered_rows > 0) })
    }

    async fn take(&self, table: &Arc<Table>) -> Result<()> {
        let Self { view, statistics, .. } = self;
        let CountedChunks { chosen, counted, rows, .. } = self.count(table).await?;
        if !statistics.of(table).is_some_and(|known| known.holds(rows, Instant::now())) {
            let known = self.analyze_chunks(table, &chosen, counted, rows).await?;
            statistics.keep(table.id, known, |id| view.table(id).is_some());
        }
        Ok(())
    }

    /// `counted`: the rows of the chosen chunks. `rows`: those of the table.
    async fn analyze_chunks(
        &self,
        table: &Arc<Table>,
        chosen: &[&Chunk],
        counted: u64,
        rows: f64,
    ) -> Result<TableStatistics> {
        let (schema, width) = (table.schema.arrow(), table.schema.columns.len());
        let row_groups = counted.div_ceil((VALUES_MAX / width.max(1) as u64).max(ROWS_MIN)).max(1);
        let steps = SampleSteps { row_groups, rows: (counted / row_groups).div_ceil(SAMPLE_ROWS).max(1) };
        let leaf = ChunkScanExec::try_new(table.id, table.schema.version, schema, (0..width).collect(), Vec::new())?;
        let sampling = Arc::new(StatisticsExec::new(Arc::new(leaf), steps));
        let mut sample = RecordBatch::new_empty(sampling.schema()).project(&(0..width).collect::<Vec<_>>())?;
        let mut sketches = ColumnSketches::new(width);
        let targets = route(&self.view, chosen.iter().copied()).map_err(external)?;
        if counted > 0 {
            let (targets, source) =
                (Arc::new(ScanTargets { targets, ..ScanTargets::default() }), Arc::clone(&self.source));
            let scan = RemoteScanExec::try_new(Arc::clone(table), targets, sampling, source)?;
            let (mut batches, mut parts, mut bytes) =
                (execute_stream(Arc::new(scan), Arc::clone(&self.context))?, vec![], 0);
            while let Some(mut batch) = batches.try_next().await? {
                let last = batch.remove_column(width);
                last.as_binary::<i32>().iter().flatten().for_each(|registers| sketches.merge(registers));
                let taken = batch.slice(0, last.null_count());
                parts.extend((bytes <= SAMPLE_BYTES_MAX).then(|| taken.clone()));
                bytes += batch_bytes(&taken);
            }
            sample = concat_batches(sample.schema_ref(), &parts)?;
        }
        let scale = rows / sketches.rows.max(1) as f64;
        // Keys of series are often dense numbers, and each row group has others, so that their sketch seems to grow on.
        let room = |column| span_of(sample.column(column)).map_or(rows, |(first, last)| last - first + 1.0);
        let distinct = |column| sketches.distinct(column, scale).min(room(column).max(sketches.distinct(column, 1.0)));
        let distinct = (0..width).map(|column| distinct(column).min(rows).max(1.0)).collect();
        Ok(TableStatistics { rows, distinct, sample, version: table.schema.version, analyzed_at: Instant::now() })
    }
}

impl BackgroundAnalyze for StatisticsCollector {
    fn request(&self, table: &Arc<Table>) -> Option<JoinHandle<()>> {
        let runtime = Handle::try_current().ok()?;
        // An old snapshot would pair today's row count with the values of its time, for all sessions.
        if !self.has_fresh_snapshot || !self.statistics.admit_request(table.id, Instant::now()) {
            return None;
        }
        let (analyzer, table) = (self.clone(), Arc::clone(table));
        Some(runtime.spawn(async move {
            let counted = timeout(REFRESH_TIMEOUT, analyzer.count(&table)).await;
            // Reads from the tier are slow and billed, and a sample without its rows would mislead joins.
            if matches!(counted, Ok(Ok(chunks)) if chunks.rows >= LARGE_TABLE_ROWS_MIN && !chunks.has_tiered_rows) {
                analyzer.refresh_one(&table).await;
            }
        }))
    }
}

/// Positions among `count` chunks. Their distances vary, since chunks repeat their slots at a fixed distance.
fn spread(count: usize) -> impl Iterator<Item = usize> {
    let chosen = count.min(CHUNKS_MAX);
    (0..chosen).map(move |at| at * count / chosen + at * 7 % (count / chosen))
}
