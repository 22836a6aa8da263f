//! Tests queries over tables in memory. They are planned as by a session. Their fragments are encoded, decoded and
//! executed as on a shard.

mod catalogs;
mod chunks;
mod dialect;
mod first_rows;
mod gaps;
mod jobs;
mod plans;
mod sorted;
mod summaries;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use arrow::compute::{concat_batches, lexsort_to_indices, take_record_batch};
use arrow::datatypes::SchemaRef;
use bytes::BytesMut;
use datafusion::common::Result;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, SessionState};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, collect};
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use meridian_cluster::split::split;
use meridian_cluster::{CatalogView, ChunkSizes, MaintenanceKind, MaintenanceOutcome, SendableFragment};
use meridian_fragment::{ChunkScanExec, ChunkSource, ScanStrategy, SortColumn, decode, leaf_of, task_context};
use meridian_pgtypes::ValueEncoder;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::fixtures::{environment, view};
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_catalog::origins::traced_columns;
use meridian_planner_catalog::statement_catalog::{CatalogOverlay, NamedTables, StatementCatalog};
use meridian_planner_catalog::system::is_system_name;
use meridian_planner_logical::physical::MeridianQueryPlanner;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::state::base_state;
use meridian_planner_physical::analyze::StatisticsCollector;
use meridian_planner_physical::explain::{ExplainBuilder, ExplainDocument, ExplainSections};
use meridian_planner_physical::maintenance::ChunkMaintenance;
use meridian_planner_physical::prune::ScanTarget;
use meridian_planner_physical::rules::distribute;
use meridian_planner_physical::source::{FragmentSource, PartitionTraffic, PlannedFragment};
use meridian_planner_syntax::parse::parse;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{ChunkId, JobId, Rejection, TableId};
use parking_lot::Mutex;

use crate::plan_cache::tests::check_cached;
use meridian_planner_generic::generic_scan::ORDER_JOINS;

/// Shards in memory, which record the number of rows that each fragment returned.
#[derive(Debug)]
struct MemorySource {
    view: Arc<CatalogView>,
    tables: HashMap<TableId, RecordBatch>,
    returned: Mutex<Vec<usize>>,
    compressed: Arc<Mutex<BTreeSet<ChunkId>>>,
}

struct Rows(RecordBatch);

impl ChunkSource for Rows {
    fn open(&self, leaf: &ChunkScanExec) -> Result<SendableRecordBatchStream> {
        let rows = match leaf.strategy() {
            ScanStrategy::Sorted(order) => sorted(&self.0, order)?,
            _ => self.0.clone(),
        };
        let batch = rows.project(leaf.projection())?;
        let schema = batch.schema();
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(async move { Ok(batch) }))))
    }
}

fn sorted(rows: &RecordBatch, order: &[SortColumn]) -> Result<RecordBatch> {
    let column = |by: &SortColumn| arrow::compute::SortColumn {
        values: rows.column(by.column).clone(),
        options: Some(by.options()),
    };
    let order = lexsort_to_indices(&order.iter().map(column).collect::<Vec<_>>(), None)?;
    Ok(take_record_batch(rows, &order)?)
}

impl FragmentSource for MemorySource {
    fn open(
        &self,
        target: ScanTarget,
        fragment: Arc<PlannedFragment>,
        _schema: SchemaRef,
        traffic: Arc<PartitionTraffic>,
        _context: Arc<datafusion::execution::TaskContext>,
    ) -> BoxStream<'static, Result<RecordBatch>> {
        let plan = decode(&fragment.encoded().unwrap()).unwrap();
        let leaf = leaf_of(&plan).unwrap();
        let table = Arc::clone(self.view.table(leaf.table()).unwrap());
        let parts = split(&table, &self.tables[&table.id]).unwrap();
        let here = parts.into_iter().filter(|part| {
            let chunk = self.view.chunk_at(part.cell).map(|chunk| chunk.id);
            target.chunks.iter().any(|(id, _)| Some(*id) == chunk)
        });
        let here: Vec<_> = here.map(|part| part.rows).collect();
        let rows = Rows(concat_batches(&table.schema.arrow(), &here).unwrap());
        let context = task_context(Arc::new(rows), Arc::new(RuntimeEnv::default()), 8192);
        let batches = futures::executor::block_on(collect(plan, context));
        if let Ok(batches) = &batches {
            let rows = batches.iter().map(RecordBatch::num_rows).sum();
            self.returned.lock().push(rows);
            traffic.rows.fetch_add(rows as u64, std::sync::atomic::Ordering::Relaxed);
        }
        match batches {
            Ok(batches) => stream::iter(batches.into_iter().map(Ok)).boxed(),
            Err(error) => stream::once(async move { Err(error) }).boxed(),
        }
    }
}

/// All chunks have 40 rows and 1000 bytes, or 250 bytes when they are compressed.
impl ChunkMaintenance for MemorySource {
    fn cluster(&self) -> std::result::Result<&meridian_cluster::Cluster, Rejection> {
        Err(Rejection::Unavailable("there is no cluster".to_owned()))
    }

    fn maintain(
        &self,
        chunk: ChunkId,
        maintenance: MaintenanceKind,
        _uncommitted: Option<meridian_proto::compression::Compression>,
    ) -> BoxFuture<'static, Result<Option<MaintenanceOutcome>, Rejection>> {
        let compressed = Arc::clone(&self.compressed);
        async move {
            let mut compressed = compressed.lock();
            let was_compressed = compressed.contains(&chunk);
            let changed = match maintenance {
                MaintenanceKind::Compress => compressed.insert(chunk),
                MaintenanceKind::Recompress | MaintenanceKind::Tier | MaintenanceKind::Purge => false,
                MaintenanceKind::Decompress => compressed.remove(&chunk),
            };
            Ok(Some(MaintenanceOutcome { changed, was_compressed }))
        }
        .boxed()
    }

    fn propose(&self, command: MetaCommand) -> BoxFuture<'static, Result<CommandReply, Rejection>> {
        let reply = match command {
            MetaCommand::DropChunks { chunks, .. } => CommandReply::Chunks(chunks),
            MetaCommand::AllocateJob => CommandReply::Job(JobId(1000)),
            _ => CommandReply::Done,
        };
        async move { Ok(reply) }.boxed()
    }

    fn sizes(&self, chunks: Vec<ChunkId>) -> BoxFuture<'static, Result<BTreeMap<ChunkId, ChunkSizes>, Rejection>> {
        let compressed = self.compressed.lock().clone();
        let sizes_of = move |chunk: ChunkId| {
            let is_compressed = compressed.contains(&chunk);
            let mut sizes = ChunkSizes { rows: 40, bytes: 1000, segments: 1, is_compressed, ..ChunkSizes::default() };
            if is_compressed {
                (sizes.bytes, sizes.bytes_before, sizes.bytes_after) = (250, 1000, 250);
            }
            (chunk, sizes)
        };
        async move { Ok(chunks.into_iter().map(sizes_of).collect()) }.boxed()
    }
}

/// A session over `metrics` (8 hosts, hourly over 3 days) and `hosts`.
pub(crate) struct QueryHarness {
    pub(crate) base: SessionState,
    pub(crate) catalog: StatementCatalog,
    source: Arc<MemorySource>,
    zone: String,
    pub(crate) environment: Arc<StatementEnvironment>,
}

/// The columns of a result, and its rows as strings.
pub(crate) type TextResult = (Vec<OutputColumn>, Vec<Vec<String>>);

impl QueryHarness {
    pub(crate) fn new() -> Self {
        Self::in_zone("UTC")
    }

    pub(crate) fn in_zone(zone: &str) -> Self {
        let view = Arc::new(view());
        let tables = HashMap::from([
            (view.table_by_name("public", "metrics").unwrap().id, metrics(&view)),
            (view.table_by_name("public", "hosts").unwrap().id, hosts(&view)),
        ]);
        let (returned, compressed) = (Mutex::default(), Arc::default());
        let source = Arc::new(MemorySource { view: Arc::clone(&view), tables, returned, compressed });
        let environment = environment(zone);
        let collector = StatisticsCollector {
            view: Arc::clone(&view),
            source: Arc::clone(&source) as Arc<dyn FragmentSource>,
            sizes: Arc::clone(&source) as Arc<dyn ChunkMaintenance>,
            context: Arc::default(),
            statistics: Arc::default(),
            has_fresh_snapshot: true,
        };
        let catalog = StatementCatalog {
            statistics_collector: Arc::new(collector),
            actor: Arc::new(meridian_planner_catalog::actor::EffectiveRole::superuser()),
            view,
            overlay: Arc::new(CatalogOverlay::default()),
            source: Arc::clone(&source) as Arc<dyn FragmentSource>,
            is_system_name,
            maintenance: Arc::clone(&source) as Arc<dyn ChunkMaintenance>,
            backups: None,
            database: "meridian".to_owned(),
            search_path: vec!["public".to_owned()],
            is_in_view: false,
            view_owner: None,
            policy_subject: Default::default(),
            privileged_reads: Arc::default(),
            uses_scan_strategies: true,
            settings: Arc::clone(&environment.settings),
            activity: Arc::default(),
            named: NamedTables::default(),
            deferred: None,
            is_in_block: false,
        };
        let base =
            base_state(Arc::new(RuntimeEnv::default()), Arc::new(MeridianQueryPlanner), Arc::new(ORDER_JOINS), 2);
        Self { base, catalog, source, zone: zone.to_owned(), environment }
    }

    fn plan(&self, sql: &str) -> Result<(Vec<OutputColumn>, Arc<dyn ExecutionPlan>), SqlError> {
        self.plan_with(sql, &[])
    }

    pub(crate) fn plan_with(
        &self,
        sql: &str,
        parameters: &[ScalarValue],
    ) -> Result<(Vec<OutputColumn>, Arc<dyn ExecutionPlan>), SqlError> {
        let query = match parse(sql)?.remove(0) {
            Statement::Query(query) => query.tree()?,
            Statement::Call(query, _) => query,
            Statement::Rejected(error) => return Err(error),
            other => panic!("{sql}: {other:?}"),
        };
        let planning =
            StatementPlanner::new(&self.base, Arc::clone(&self.environment), &self.catalog).with_parameters(parameters);
        let planned = planning.query(&query)?;
        let columns = traced_columns(&planned.plan, planned.columns.clone());
        let plan = planning.optimize(planned)?;
        let physical = self.base.query_planner().create_physical_plan(&plan, &self.base);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        Ok((columns, distribute(runtime.block_on(physical)?, self.catalog.uses_scan_strategies)?))
    }

    /// The result of a new plan. Checks that a cached plan returns the same.
    /// The answer of `EXPLAIN (COSTS OFF)`.
    fn explain(&self, sql: &str) -> ExplainDocument {
        let (_, plan) = self.plan(sql).unwrap();
        let text_of = |value: &_, sql_type: &_| crate::explain::text_of(value, sql_type, &self.environment.format);
        let root = ExplainBuilder::new(&self.catalog.view, ExplainSections::default(), &text_of, &[&plan]).query(&plan);
        ExplainDocument { root, ..ExplainDocument::default() }
    }

    pub(crate) fn rows(&self, sql: &str) -> Result<TextResult, SqlError> {
        let answer = self.rows_by_new_plan(sql);
        check_cached(self, sql, &answer);
        answer
    }

    pub(crate) fn rows_by_new_plan(&self, sql: &str) -> Result<TextResult, SqlError> {
        let (columns, plan) = self.plan(sql)?;
        self.run(columns, plan)
    }

    pub(crate) fn run(&self, columns: Vec<OutputColumn>, plan: Arc<dyn ExecutionPlan>) -> Result<TextResult, SqlError> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let batches = runtime.block_on(collect(plan, self.base.task_ctx()))?;
        let format = environment(&self.zone).format.clone();
        let mut rows = Vec::new();
        for batch in &batches {
            let encoders: Vec<_> = columns
                .iter()
                .zip(batch.columns())
                .map(|(c, array)| ValueEncoder::new(&c.sql_type, array, &format))
                .collect();
            for row in 0..batch.num_rows() {
                let cell = |encoder: &ValueEncoder| {
                    let mut text = BytesMut::new();
                    if encoder.is_null(row) {
                        return "NULL".to_owned();
                    }
                    encoder.text(row, &mut text);
                    String::from_utf8(text.to_vec()).unwrap()
                };
                rows.push(encoders.iter().map(cell).collect());
            }
        }
        Ok((columns, rows))
    }

    /// Rows in the format `a|b`, as psql prints them with -At.
    fn strings(&self, sql: &str) -> Vec<String> {
        match self.rows(sql) {
            Ok((_, rows)) => rows.into_iter().map(|row| row.join("|")).collect(),
            Err(error) => panic!("{sql}: {error:?}"),
        }
    }

    fn error(&self, sql: &str) -> SqlError {
        match self.rows(sql) {
            Ok((_, rows)) => panic!("{sql}: {rows:?}"),
            Err(error) => error,
        }
    }
}

/// One row for each hour and host. `v` is the hour plus the host's number.
fn metrics(view: &CatalogView) -> RecordBatch {
    let table = view.table_by_name("public", "metrics").unwrap();
    let (mut times, mut hosts, mut values) = (vec![], vec![], vec![]);
    for hour in 0..72 {
        for host in 0..8 {
            times.push(hour * US_PER_DAY / 24);
            hosts.push(format!("host_{host}"));
            values.push(if host == 7 { None } else { Some((hour + host) as f64) });
        }
    }
    let columns: Vec<ArrayRef> = vec![
        Arc::new(TimestampMicrosecondArray::from(times).with_timezone("UTC")),
        Arc::new(StringArray::from(hosts)),
        Arc::new(Float64Array::from(values)),
    ];
    RecordBatch::try_new(table.schema.arrow(), columns).unwrap()
}

fn hosts(view: &CatalogView) -> RecordBatch {
    let table = view.table_by_name("public", "hosts").unwrap();
    let names: Vec<_> = (0..8).map(|host| format!("host_{host}")).collect();
    let racks: Vec<_> = (0..8).map(|host| host % 2).collect();
    let columns: Vec<ArrayRef> = vec![Arc::new(StringArray::from(names)), Arc::new(Int64Array::from(racks))];
    RecordBatch::try_new(table.schema.arrow(), columns).unwrap()
}
