//! A table of the catalog as DataFusion sees it.

use std::sync::{Arc, OnceLock};

use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DFSchema, Result};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::LogicalPlan;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::limit::LocalLimitExec;
use futures::future::join_all;
use meridian_cluster::CatalogView;
use meridian_fragment::ChunkScanExec;
use meridian_fragment::PlanWalk;
use meridian_planner_base::at_once::scan_at_once;
use meridian_planner_base::errors::external;
use meridian_proto::ChunkId;
use meridian_proto::catalog::Table;

use crate::analyze::StatisticsCollector;
use crate::prune::{ScanTargets, bounds, prune};
use crate::remote_scan::{ChunkSelection, RemoteScanExec};
use crate::source::FragmentSource;

/// Reads tables for one statement: the catalog view for planning, and the source of the rows.
#[derive(Clone, Debug)]
pub struct TableReader {
    pub view: Arc<CatalogView>,
    pub source: Arc<dyn FragmentSource>,
    /// Whether specialized leaves may replace the plain scan.
    pub uses_scan_strategies: bool,
    pub statistics_collector: Arc<StatisticsCollector>,
    /// Whether policies may hide rows from the role, which estimates must then not reveal.
    pub hides_rows: bool,
}

impl TableReader {
    /// Finds the chunks of a table that must be read. Returns them with `leaf`, completed by the bounds that follow
    /// from the predicates.
    pub fn targets(
        &self,
        table: &Table,
        leaf: &ChunkScanExec,
        predicates: &[Arc<dyn PhysicalExpr>],
    ) -> Result<(ChunkScanExec, ScanTargets)> {
        let leaf = leaf.with_bounds(bounds(predicates, leaf.table_schema()))?;
        let targets = prune(&self.view, table, leaf.bounds(), predicates).map_err(external)?;
        Ok((leaf, targets))
    }

    /// Scans the chunks. `fetch` is the number of rows that suffice from each target.
    pub fn scan(
        &self,
        table: &Arc<Table>,
        leaf: ChunkScanExec,
        targets: ScanTargets,
        predicates: Vec<Arc<dyn PhysicalExpr>>,
        fetch: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let leaf: Arc<dyn ExecutionPlan> = Arc::new(leaf);
        if targets.targets.is_empty() {
            return Ok(Arc::new(EmptyExec::new(leaf.schema())));
        }
        let fragment = match fetch {
            Some(rows) => Arc::new(LocalLimitExec::new(leaf, rows)),
            None => leaf,
        };
        let source = Arc::clone(&self.source);
        let scan = RemoteScanExec::try_new(Arc::clone(table), Arc::new(targets), fragment, source)?;
        let (view, statistics) = (Arc::clone(&self.view), Arc::clone(&self.statistics_collector.statistics));
        let statistics_collector = Arc::<StatisticsCollector>::clone(&self.statistics_collector);
        let selection = ChunkSelection {
            view,
            statistics,
            statistics_collector,
            predicates,
            estimate: OnceLock::new(),
            hides_rows: self.hides_rows,
        };
        Ok(Arc::new(scan.with_scan_strategies(self.uses_scan_strategies).with_selection(selection)))
    }
}

/// A table for the queries of one statement.
#[derive(Debug)]
pub struct MeridianTable {
    pub table: Arc<Table>,
    schema: SchemaRef,
    reader: TableReader,
    /// The only chunk to read; `None` for all.
    chunk: Option<ChunkId>,
}

impl MeridianTable {
    pub fn new(table: Arc<Table>, reader: TableReader) -> Self {
        let schema = table.schema.arrow();
        Self { table, schema, reader, chunk: None }
    }

    pub fn of_chunk(self, chunk: ChunkId) -> Self {
        Self { chunk: Some(chunk), ..self }
    }
}

/// Refreshes the statistics of the tables that a plan reads.
pub async fn analyze_tables(plan: &LogicalPlan) -> Result<()> {
    let mut tables = Vec::new();
    plan.apply_nested(|node| {
        if let LogicalPlan::TableScan(scan) = node
            && let Ok(provider) = source_as_provider(&scan.source)
            && let Some(stored) = provider.downcast_ref::<MeridianTable>()
        {
            tables.push((Arc::clone(&stored.reader.statistics_collector), Arc::clone(&stored.table)));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    join_all(tables.iter().map(|(analyzer, table)| analyzer.refresh_one(table))).await;
    Ok(())
}

/// The leaf for a scan by DataFusion, without bounds.
pub fn leaf_of(table: &Table, schema: &SchemaRef, projection: Option<&[usize]>) -> Result<ChunkScanExec> {
    let projection = projection.map_or_else(|| (0..schema.fields().len()).collect(), <[usize]>::to_vec);
    ChunkScanExec::try_new(table.id, table.schema.version, Arc::clone(schema), projection, vec![])
}

/// Converts the filters of a scan to predicates over all columns of its table.
pub fn predicates(state: &dyn Session, schema: &SchemaRef, filters: &[Expr]) -> Result<Vec<Arc<dyn PhysicalExpr>>> {
    let schema = DFSchema::try_from(Arc::clone(schema))?;
    let conjuncts = filters.iter().flat_map(split_conjunction);
    conjuncts.map(|filter| state.create_physical_expr(filter.clone(), &schema)).collect()
}

impl TableProvider for MeridianTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        // Inexact: the filters only prune chunks and segments. So they also stay in the plan, and move into the
        // fragment later.
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    scan_at_once!(plan_scan);
}

impl MeridianTable {
    fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let predicates = predicates(state, &self.schema, filters)?;
        let leaf = leaf_of(&self.table, &self.schema, projection)?;
        let (leaf, mut targets) = self.reader.targets(&self.table, &leaf, &predicates)?;
        if let Some(only) = self.chunk {
            targets.keep_only(only);
        }
        self.reader.scan(&self.table, leaf, targets, predicates, limit.filter(|_| filters.is_empty()))
    }
}
