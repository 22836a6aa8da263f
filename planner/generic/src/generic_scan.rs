//! Scans of cached plans. They know the table and their predicates with plan parameters, but nothing of a single
//! statement: no chunks, no nodes, no snapshot. Each statement adds these from its own catalog view.

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use meridian_fragment::{ChunkScanExec, operator_methods};
use meridian_planner_base::at_once::scan_at_once;
use meridian_planner_catalog::origins::stored_table_of;
use meridian_planner_physical::estimate::CardinalityEstimate;
use meridian_planner_physical::joins::OrderJoins;
use meridian_planner_physical::prune::ScanTargets;
use meridian_planner_physical::table::{TableReader, leaf_of, predicates};
use meridian_proto::TableId;
use meridian_proto::catalog::Table;

use crate::bound_expressions::{StatementValues, has_unfolded_constant};
use crate::generic_rows::{GenericRowsExec, GivenRows};

type Predicates = Vec<Arc<dyn PhysicalExpr>>;

/// Values and table reader with which a statement binds a cached plan.
#[derive(Debug)]
pub(crate) struct PlanBindings {
    pub values: StatementValues,
    pub reader: TableReader,
    pub rows: GivenRows,
    /// Whether a read by key may take the fast path.
    pub takes_fast_path: bool,
}

#[derive(Debug)]
pub(crate) struct GenericTable {
    table: Arc<Table>,
    schema: SchemaRef,
}

/// The table that a scan reads, in a generic plan or in a statement's own.
pub fn table_of_scan(provider: &dyn TableProvider) -> Option<TableId> {
    provider.downcast_ref::<GenericTable>().map(|generic| generic.table.id).or_else(|| stored_table_of(provider))
}

impl TableProvider for GenericTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    scan_at_once!(plan_scan);
}

impl GenericTable {
    pub(crate) fn new(table: Arc<Table>) -> Self {
        Self { schema: table.schema.arrow(), table }
    }

    fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        // Plans for one partition differ from plans for several. The first statement determines the number.
        let Some(bindings) = state.config().get_extension::<PlanBindings>() else {
            return internal_err!("a generic scan was planned without bindings");
        };
        let predicates = predicates(state, &self.schema, filters)?;
        let leaf = leaf_of(&self.table, &self.schema, projection)?;
        let table = Arc::clone(&self.table);
        let scan = GenericScanExec::new(table, leaf, predicates, limit.filter(|_| filters.is_empty()));
        let partitions = scan.partitions_for(&bindings)?;
        let estimate = bindings.reader.statistics_collector.statistics.estimate(
            &self.table,
            &scan.bound_predicates(&bindings)?,
            bindings.reader.hides_rows,
        );
        let estimate = Some(CardinalityEstimate::of_scan(&estimate, scan.strategy.projection()));
        Ok(Arc::new(GenericScanExec { estimate, ..scan.with_partitions(partitions) }))
    }
}

/// The leaf of a cached plan. It must be bound before the plan can run.
#[derive(Clone, Debug)]
pub(crate) struct GenericScanExec {
    table: Arc<Table>,
    strategy: Arc<ChunkScanExec>,
    /// Filters over all columns of the table.
    predicates: Vec<Arc<dyn PhysicalExpr>>,
    /// Number of rows that suffice from each partition.
    fetch: Option<usize>,
    /// Rows of the statement for which the plan was made.
    estimate: Option<CardinalityEstimate>,
    properties: Arc<PlanProperties>,
}

/// The rule that orders joins, also those of cached plans.
pub const ORDER_JOINS: OrderJoins = OrderJoins(|plan| match plan.downcast_ref::<GenericRowsExec>() {
    Some(rows) => Some(rows.estimate()),
    None => plan.downcast_ref::<GenericScanExec>()?.estimate.clone(),
});

impl GenericScanExec {
    fn new(
        table: Arc<Table>,
        leaf: ChunkScanExec,
        predicates: Vec<Arc<dyn PhysicalExpr>>,
        fetch: Option<usize>,
    ) -> Self {
        let properties = Arc::clone(leaf.properties());
        Self { table, strategy: Arc::new(leaf), predicates, fetch, estimate: None, properties }
    }

    fn with_partitions(self, partitions: usize) -> Self {
        let properties = PlanProperties::new(
            self.strategy.properties().equivalence_properties().clone(),
            Partitioning::UnknownPartitioning(partitions),
            EmissionType::Incremental,
            Boundedness::Bounded,
        )
        .with_scheduling_type(SchedulingType::Cooperative);
        Self { properties: Arc::new(properties), ..self }
    }

    fn partitions(&self) -> usize {
        self.properties.output_partitioning().partition_count()
    }

    pub(crate) fn bound_predicates(&self, bindings: &PlanBindings) -> Result<Vec<Arc<dyn PhysicalExpr>>> {
        let schema = self.strategy.table_schema();
        self.predicates.iter().map(|predicate| bindings.values.bind(predicate, schema)).collect()
    }

    /// A condition without columns may turn out to be false. A plan that knew its value would have no scan.
    fn targets(
        &self,
        predicates: &[Arc<dyn PhysicalExpr>],
        reader: &TableReader,
    ) -> Result<(ChunkScanExec, ScanTargets)> {
        let is_never_true = |predicate: &Arc<dyn PhysicalExpr>| {
            predicate.downcast_ref::<Literal>().is_some_and(|known| *known.value() != ScalarValue::Boolean(Some(true)))
        };
        if predicates.iter().any(is_never_true) {
            return Ok((self.strategy.with_bounds(Vec::new())?, ScanTargets::default()));
        }
        reader.targets(&self.table, &self.strategy, predicates)
    }

    fn partitions_for(&self, bindings: &PlanBindings) -> Result<usize> {
        let predicates = self.bound_predicates(bindings)?;
        let (_, targets) = self.targets(&predicates, &bindings.reader)?;
        // A scan without chunks has one empty partition.
        Ok(targets.targets.len().max(1))
    }

    pub(crate) fn table(&self) -> &Arc<Table> {
        &self.table
    }

    /// Filters over all columns of the table.
    pub(crate) fn predicates(&self) -> &[Arc<dyn PhysicalExpr>] {
        &self.predicates
    }

    /// The leaf without bounds.
    pub(crate) fn leaf(&self) -> &Arc<ChunkScanExec> {
        &self.strategy
    }

    /// The bounded leaf of one statement, its chunks, and the predicates that chose them.
    pub(crate) fn choose_chunks(&self, bindings: &PlanBindings) -> Result<(ChunkScanExec, ScanTargets, Predicates)> {
        let predicates = self.bound_predicates(bindings)?;
        // A value that fails only once a row reaches it would tell that a hidden row exists.
        if bindings.values.is_guarded && predicates.iter().any(has_unfolded_constant) {
            return internal_err!("a value below a barrier is not a constant");
        }
        let (leaf, targets) = self.targets(&predicates, &bindings.reader)?;
        Ok((leaf, targets, predicates))
    }

    /// The scan for one statement. `None` if it has another number of partitions than the plan was made for.
    pub(crate) fn bind(&self, bindings: &PlanBindings) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let (leaf, targets, predicates) = self.choose_chunks(bindings)?;
        if targets.targets.len().max(1) != self.partitions() {
            return Ok(None);
        }
        bindings.reader.scan(&self.table, leaf, targets, predicates, self.fetch).map(Some)
    }
}

impl DisplayAs for GenericScanExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OpenScanExec: table={}, partitions={}", self.table.name, self.partitions())
    }
}

impl ExecutionPlan for GenericScanExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "GenericScanExec"
    }

    fn schema(&self) -> SchemaRef {
        self.strategy.schema()
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        internal_err!("a cached plan was executed before it was bound")
    }

    fn supports_limit_pushdown(&self) -> bool {
        false
    }

    fn with_fetch(&self, limit: Option<usize>) -> Option<Arc<dyn ExecutionPlan>> {
        let limit = limit?;
        let fetch = Some(self.fetch.map_or(limit, |fetch| fetch.min(limit)));
        Some(Arc::new(Self { fetch, ..self.clone() }))
    }

    fn fetch(&self) -> Option<usize> {
        self.fetch
    }
}
