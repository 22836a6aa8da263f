//! Scans of cached plans. They know the table and their predicates with plan parameters, but nothing of a single
//! statement: no chunks, no nodes, no snapshot. Each statement adds these from its own catalog view.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, ScalarUDF, TableProviderFilterPushDown, TableType};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use meridian_fragment::{ChunkScanExec, operator_methods};
use meridian_planner_base::at_once::scan_at_once;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::FunctionOverload;
use meridian_planner_binder::tree::ResolvedCall;
use meridian_planner_binder::types::EnumTypes;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_logical::relations::{AppliedPolicies, RelationMetadata, RelationProvider};
use meridian_planner_physical::estimate::CardinalityEstimate;
use meridian_planner_physical::joins::OrderJoins;
use meridian_planner_physical::table::{TableReader, leaf_of, predicates};
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::object::View;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use sqlparser::ast;

use crate::bound_expressions::{bound, has_unfolded_constant};
use crate::generic_rows::{GenericRowsExec, GivenRows};

/// Values and table reader with which a statement binds a cached plan.
#[derive(Debug)]
pub(crate) struct PlanBindings {
    /// Values of the plan parameters, by number.
    pub values: Vec<ScalarValue>,
    pub reader: TableReader,
    pub rows: GivenRows,
    /// Whether a row whose key is named may be read by the fast path.
    pub takes_fast_path: bool,
}

/// A statement's catalog while it plans for the cache. It offers only tables, because everything else depends on the
/// statement.
pub struct GenericCatalog<'a> {
    catalog: Cow<'a, StatementCatalog>,
    found: Arc<Mutex<Vec<FoundTable>>>,
}

/// A table on which a cached plan depends.
#[derive(Clone, Debug)]
pub struct FoundTable {
    pub(crate) name: QualifiedName,
    pub(crate) table: Arc<Table>,
    /// OIDs of the policies that the plan applies; `None` for an exempt role.
    pub(crate) policies: Option<Vec<u32>>,
    pub(crate) usage: TableUsage,
}

/// The privileges on a target are not the plan's concern, since each write checks them before it looks for its plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableUsage {
    Read,
    ReadByPolicy,
    /// The table in which an UPDATE or DELETE looks for its rows.
    ScannedTarget,
    /// A written table. Its columns decide which values the plan computes, and their types.
    Target,
}

impl FoundTable {
    pub fn table_id(&self) -> TableId {
        self.table.id
    }

    /// Whether the name still means the same table, of which the statement's role may read the same rows.
    pub fn is_current(&self, catalog: &StatementCatalog) -> bool {
        let is_same = |now: &Arc<Table>| Arc::ptr_eq(now, &self.table) || *now == self.table;
        if self.usage == TableUsage::Target {
            return catalog.target(&self.name).is_ok_and(|now| is_same(&now));
        }

        let Some(now) = catalog.resolve(&self.name) else { return false };
        let is_allowed =
            self.usage == TableUsage::ScannedTarget || catalog.check_table(&now, Privileges::SELECT).is_ok();
        is_same(&now) && is_allowed && catalog.policy_oids(&now) == self.policies
    }
}

impl<'a> GenericCatalog<'a> {
    pub fn new(catalog: &'a StatementCatalog) -> Self {
        Self { catalog: Cow::Borrowed(catalog), found: Arc::default() }
    }

    /// All tables that the plan uses, by the names in the query.
    pub fn into_found(self) -> Vec<FoundTable> {
        std::mem::take(&mut *self.found.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn find_scanned(&self, name: &QualifiedName, usage: TableUsage) -> Option<Arc<dyn TableProvider>> {
        let table = self.catalog.resolve(name)?;
        if !self.catalog.is_populated(table.id) || has_user_type(&table) {
            return None;
        }

        let policies = self.catalog.policy_oids(&table);
        self.note(FoundTable { name: name.clone(), table: Arc::clone(&table), policies, usage });
        Some(Arc::new(GenericTable { schema: table.schema.arrow(), table }))
    }

    fn note(&self, table: FoundTable) {
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        if !found.iter().any(|known| known.name == table.name && known.usage == table.usage) {
            found.push(table);
        }
    }
}

impl RelationProvider for GenericCatalog<'_> {
    fn may_read(&self, schema: Option<&str>, name: &str) -> Result<(), SqlError> {
        self.catalog.check_read(schema, name)
    }

    fn check_relation_name(&self, text: &str) -> Result<(), SqlError> {
        self.catalog.check_relation_name(text)
    }

    fn policies(&self, name: &QualifiedName) -> Result<Option<AppliedPolicies>, SqlError> {
        let Some(applied) = self.catalog.policies(name)? else { return Ok(None) };
        if applied.aggregate.is_some() {
            return Err(SqlError::new(INTERNAL_ERROR, "a cached plan cannot look up inherited policies"));
        }
        let within =
            GenericCatalog { catalog: Cow::Owned(self.catalog.within_policy()), found: Arc::clone(&self.found) };
        Ok(Some(AppliedPolicies { relations: Box::new(within), ..applied }))
    }

    fn of_view(&self, _schema: Option<&str>, _name: &str) -> Option<Box<dyn RelationProvider>> {
        None
    }

    fn find(&self, schema: Option<&str>, name: &str) -> Option<Arc<dyn TableProvider>> {
        let name = QualifiedName { schema: schema.map(str::to_owned), name: name.to_owned() };
        self.find_scanned(&name, if self.catalog.is_in_view { TableUsage::ReadByPolicy } else { TableUsage::Read })
    }

    fn target(&self, name: &QualifiedName) -> Result<Arc<Table>, SqlError> {
        let table = self.catalog.target(name)?;
        if has_user_type(&table) {
            return Err(SqlError::new(INTERNAL_ERROR, "a cached plan cannot look up the types of its target"));
        }

        self.note(FoundTable {
            name: name.clone(),
            table: Arc::clone(&table),
            policies: None,
            usage: TableUsage::Target,
        });
        Ok(table)
    }

    fn target_rows(&self, name: &QualifiedName, _table: &Arc<Table>) -> Option<Arc<dyn TableProvider>> {
        self.find_scanned(name, TableUsage::ScannedTarget)
    }

    fn facts(&self, name: &QualifiedName) -> RelationMetadata {
        self.catalog.facts(name)
    }

    fn view(&self, _schema: Option<&str>, _name: &str) -> Result<Option<(View, Arc<ast::Query>)>, SqlError> {
        Ok(None)
    }

    fn function(&self, _name: &str, _environment: &Arc<StatementEnvironment>) -> Option<Arc<ScalarUDF>> {
        None
    }

    fn user_functions(&self, _name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>, SqlError> {
        Err(no_routines())
    }

    fn routine(&self, _: &ResolvedCall, _: &Arc<StatementEnvironment>) -> Result<Arc<ScalarUDF>, SqlError> {
        Err(no_routines())
    }

    fn objects(&self) -> Arc<dyn ObjectLookup> {
        Arc::new(NoObjectLookup)
    }

    fn enums(&self) -> EnumTypes {
        EnumTypes::default()
    }
}

/// A plan would contain the definition of a user's type, which may change without the table.
fn has_user_type(table: &Table) -> bool {
    table.schema.columns.iter().any(|column| column.modifier.and_then(TypeModifier::type_oid).is_some())
}

/// Routines come and go while a plan is cached, so no call may depend on which of them exist.
fn no_routines() -> SqlError {
    SqlError::new(INTERNAL_ERROR, "a cached plan cannot look up routines")
}

/// Rejects lookups of objects. Their OIDs and names may change while a plan is cached.
#[derive(Debug)]
struct NoObjectLookup;

impl ObjectLookup for NoObjectLookup {
    fn find(&self, catalog_type: CatalogType, name: &str) -> Result<u32, SqlError> {
        Err(SqlError::new(INTERNAL_ERROR, format!("a cached plan cannot look up {} {name}", catalog_type.name())))
    }

    fn name(&self, catalog_type: CatalogType, oid: u32) -> Result<Option<String>, SqlError> {
        Err(SqlError::new(INTERNAL_ERROR, format!("a cached plan cannot name {} {oid}", catalog_type.name())))
    }
}

#[derive(Debug)]
struct GenericTable {
    table: Arc<Table>,
    schema: SchemaRef,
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

    fn bound_predicates(&self, bindings: &PlanBindings) -> Result<Vec<Arc<dyn PhysicalExpr>>> {
        let schema = self.strategy.table_schema();
        self.predicates.iter().map(|predicate| bound(predicate, &bindings.values, schema)).collect()
    }

    fn partitions_for(&self, bindings: &PlanBindings) -> Result<usize> {
        let predicates = self.bound_predicates(bindings)?;
        let (_, targets) = bindings.reader.targets(&self.table, &self.strategy, &predicates)?;
        // A scan without chunks has one empty partition.
        Ok(targets.targets.len().max(1))
    }

    /// The scan for one statement. `None` if it has another number of partitions than the plan was made for.
    pub(crate) fn bind(&self, bindings: &PlanBindings) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let predicates = self.bound_predicates(bindings)?;
        // A value that fails only once a row reaches it would tell that a hidden row exists.
        if bindings.reader.hides_rows && predicates.iter().any(has_unfolded_constant) {
            return internal_err!("a value below a policy is not a constant");
        }
        let (leaf, targets) = bindings.reader.targets(&self.table, &self.strategy, &predicates)?;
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
