//! A generic plan. It contains nothing of the statement for which it was made: no snapshot, no catalog view, no
//! locations of chunks, no cancellation token.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::evaluation::PlanHazards;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_binder::query_places::QueryPlace;
use meridian_planner_catalog::origins::traced_columns;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::functions::convert::reads_times;
use meridian_planner_logical::generic_plan::{GenericPlanBuilder, PlanParameter, plan_parameters_as_functions};
use meridian_planner_logical::plan::{StatementPlanner, UnoptimizedPlan, variables_of};
use meridian_planner_logical::variants::make_variant;
use meridian_planner_physical::rules::first_rows::first_rows;
use meridian_planner_physical::rules::push_down::for_shards;
use meridian_planner_physical::statistics::StatisticsCache;
use meridian_planner_syntax::cacheable::CacheableStatement;
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use sqlparser::ast;

use crate::bind::{bind, check_cacheable};
use crate::generic_rows::GivenRows;
use crate::generic_scan::{FoundTable, GenericCatalog, GenericScanExec, PlanBindings, TableUsage};

/// Maximum number of physical plans of one template. They differ by the numbers of partitions of their scans.
const VARIANTS_MAX: usize = 8;
/// Estimated sizes of an operator and an expression, with schema and properties, in the logical or a physical plan.
const OPERATOR_BYTES: usize = 4 << 10;
const EXPRESSION_BYTES: usize = 256;

/// A statement that looks for its plan.
pub struct PlanRequest<'a> {
    pub statement: CacheableStatement<'a>,
    /// `None` for a plain query, which has only one plan.
    pub query: Option<StatementQuery>,
    pub parameters: &'a [ScalarValue],
    pub environment: &'a Arc<StatementEnvironment>,
    pub catalog: &'a StatementCatalog,
    pub base: &'a SessionState,
    /// Whether a row whose key is named may be read by the fast path, which EXPLAIN cannot show.
    pub takes_fast_path: bool,
}

/// One query of a statement that writes or locks rows.
pub struct StatementQuery {
    pub place: QueryPlace,
    /// The rows that the statement has stored so far.
    pub rows: GivenRows,
}

impl<'a> PlanRequest<'a> {
    pub fn fingerprint(&self) -> &'a Fingerprint {
        self.statement.fingerprint()
    }

    /// The name under which the plans of this query are cached.
    pub fn shape(&self) -> Cow<'a, str> {
        match &self.query {
            Some(query) => shape_of(self.statement, query.place),
            None => Cow::Borrowed(self.fingerprint().shape()),
        }
    }
}

/// The shape of a statement, with the place of one of its queries in front. No text has a shape that begins with NUL.
pub fn shape_of(statement: CacheableStatement<'_>, place: QueryPlace) -> Cow<'_, str> {
    let shape = statement.fingerprint().shape();
    if place.is_main_query() { Cow::Borrowed(shape) } else { Cow::Owned(format!("\0{place}\0{shape}")) }
}

/// The constants and parameters of a text that become plan parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryShape {
    constants: BTreeSet<usize>,
    parameters: BTreeSet<usize>,
    /// The tables that the text names. Their policies are a part of each plan's key.
    pub(crate) tables: Vec<QualifiedName>,
}

impl QueryShape {
    pub fn is_generic_constant(&self, index: usize) -> bool {
        self.constants.contains(&index)
    }

    pub fn is_generic_parameter(&self, index: usize) -> bool {
        self.parameters.contains(&index)
    }
}

pub struct PlanTemplate {
    tables: Vec<FoundTable>,
    columns: Vec<OutputColumn>,
    hazards: PlanHazards,
    plan_parameters: Vec<PlanParameter>,
    /// Optimized logical plan.
    logical: LogicalPlan,
    /// Physical plans, the most recently used one first.
    variants: Mutex<Vec<Arc<dyn ExecutionPlan>>>,
    /// The tables whose statistics order the joins.
    joined: Vec<Arc<Table>>,
    /// Their rows when the variants were made.
    rows: Mutex<Vec<Option<f64>>>,
    size_bytes: usize,
}

impl PlanTemplate {
    /// Creates a generic plan. An error means that the plan cannot be cached, not that the statement is wrong.
    pub fn make(request: &PlanRequest) -> Result<(QueryShape, Self), SqlError> {
        let mut held = BTreeSet::new();
        // The second attempt keeps constants whose types cannot be found from their texts alone.
        for _ in 0..2 {
            match attempt(request, &held)? {
                Attempt::Made(made) => return Ok(*made),
                Attempt::Unfit(unfit) => held.extend(unfit),
            }
        }
        Err(not_cacheable("constants without a type"))
    }

    /// The tables that the plan reads or writes, as they were when it was made, with their names in the statement.
    pub fn tables(&self) -> &[FoundTable] {
        &self.tables
    }

    /// Whether a setting that a policy reads is missing or invalid. That says nothing against the plan.
    pub fn lacks_session_value(&self, environment: &StatementEnvironment) -> bool {
        self.plan_parameters
            .iter()
            .any(|parameter| matches!(parameter, PlanParameter::Session(value) if value.value(environment).is_err()))
    }

    pub fn columns(&self) -> &[OutputColumn] {
        &self.columns
    }

    /// The plan for one statement.
    pub async fn plan(&self, request: &PlanRequest<'_>) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        request.environment.evaluation.note(self.hazards);
        if self.hazards.has_effects {
            request.environment.evaluation.note_irreversible();
        }
        let value = |plan_parameter: &PlanParameter| {
            plan_parameter.value(request.fingerprint(), request.parameters, request.environment)
        };
        let values = self.plan_parameters.iter().map(value).collect::<Result<_, _>>()?;
        let mut reader = request.catalog.reader();
        reader.hides_rows = self.tables.iter().any(|found| found.policies.is_some());
        let rows = request.query.as_ref().map(|query| query.rows.clone()).unwrap_or_default();
        let bindings = PlanBindings { values, reader, rows, takes_fast_path: request.takes_fast_path };
        if !self.joined.is_empty() {
            request.catalog.statistics_collector.refresh(&self.joined).await;
            self.drop_outdated(&bindings.reader.statistics_collector.statistics);
        }
        for (index, variant) in self.variants().into_iter().enumerate() {
            if let Some(plan) = bind(&variant, &bindings)? {
                if index > 0 {
                    self.put_first(variant);
                }
                return Ok(plan);
            }
        }
        let bindings = Arc::new(bindings);
        let variant = self.variant(request, &bindings).await?;
        let plan = bind(&variant, &bindings)?.ok_or_else(|| not_cacheable("partitions that change"))?;
        self.put_first(variant);
        Ok(plan)
    }

    /// Drops the physical plans if the statistics of a table were taken at another size since.
    fn drop_outdated(&self, statistics: &StatisticsCache) {
        let rows: Vec<_> = self.joined.iter().map(|table| statistics.of(table).map(|known| known.rows)).collect();
        let mut known = self.rows.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != rows {
            *known = rows;
            self.variants.lock().unwrap_or_else(PoisonError::into_inner).clear();
        }
    }

    fn variants(&self) -> Vec<Arc<dyn ExecutionPlan>> {
        self.variants.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn put_first(&self, variant: Arc<dyn ExecutionPlan>) {
        let mut variants = self.variants.lock().unwrap_or_else(PoisonError::into_inner);
        variants.retain(|known| !Arc::ptr_eq(known, &variant));
        variants.insert(0, variant);
        variants.truncate(VARIANTS_MAX);
    }

    /// Creates a physical plan for the numbers of partitions that this statement has.
    async fn variant(
        &self,
        request: &PlanRequest<'_>,
        bindings: &Arc<PlanBindings>,
    ) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        let base = request.base;
        let mut state = base.clone();
        state.config_mut().set_extension(Arc::clone(bindings));
        let mut plan = base.query_planner().create_physical_plan(&self.logical, &state).await?;
        // If all rows come from one shard, distributing them over partitions only to merge them again is useless.
        let partitions = partitions_of_scans(&plan)?;
        if partitions == [1] || partitions.is_empty() && !bindings.rows.is_empty() {
            state.config_mut().options_mut().execution.target_partitions = 1;
            plan = base.query_planner().create_physical_plan(&self.logical, &state).await?;
        }
        if request.catalog.uses_scan_strategies {
            plan = first_rows(plan)?;
        }
        check_cacheable(&plan)?;
        Ok(with_filters_for_shards(plan)?)
    }

    /// Estimated size of the template and all its physical plans.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }
}

/// Prepares filters directly above scans for shards, since they will move into fragments unchanged.
fn with_filters_for_shards(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let changed = plan.transform_up(|plan| {
        let is_above_scan = matches!(&plan.children()[..], [child] if child.is::<GenericScanExec>());
        if is_above_scan { for_shards(&plan).map(Transformed::yes) } else { Ok(Transformed::no(plan)) }
    });
    changed.data()
}

fn partitions_of_scans(plan: &Arc<dyn ExecutionPlan>) -> Result<Vec<usize>> {
    let mut partitions = Vec::new();
    plan.apply(|plan| {
        if plan.is::<GenericScanExec>() {
            partitions.push(plan.output_partitioning().partition_count());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(partitions)
}

enum Attempt {
    Made(Box<(QueryShape, PlanTemplate)>),
    /// Constants that must be part of the plan.
    Unfit(BTreeSet<usize>),
}

fn attempt(request: &PlanRequest, held: &BTreeSet<usize>) -> Result<Attempt, SqlError> {
    let mut tree = request.statement.copy_tree()?;
    let variables = variables_of(request.environment, request.parameters);
    let generic = GenericPlanBuilder::lift(&mut tree, request.fingerprint(), request.parameters, variables, held)
        .ok_or_else(|| not_cacheable("constants that are not found again"))?;
    let mut shape = QueryShape {
        constants: generic.generic_constants().collect(),
        parameters: generic.generic_parameters().iter().copied().collect(),
        tables: Vec::new(),
    };
    let catalog = GenericCatalog::new(request.catalog);
    let planning =
        StatementPlanner::new(request.base, Arc::clone(request.environment), &catalog).with_plan_parameters(&generic);
    let planned = match (&tree, &request.query) {
        (write, Some(query)) => plan_query_of_write(&planning, write, query),
        (ast::Statement::Query(query), None) if !request.statement.is_write() => planning.query(query),
        _ => Err(not_cacheable("several queries")),
    };
    let generic_plan = generic.finish();
    if !generic_plan.unfit.is_empty() {
        return Ok(Attempt::Unfit(generic_plan.unfit));
    }
    let planned = planned?;
    // The value of a variable that the plan does not read is no part of its key.
    if let Some(inlined) = planning.inlined_variables() {
        let is_generic = |index: &usize| !inlined.contains(index) && !request.parameters[*index].is_null();
        shape.parameters = (0..request.parameters.len()).filter(is_generic).collect();
    }
    check_clock_words(request, &shape)?;
    check_times(&planned.plan)?;
    let columns = traced_columns(&planned.plan, planned.columns.clone());
    let hazards = planned.hazards;
    let logical = plan_parameters_as_functions(planning.optimize(planned)?)?;
    drop(planning);
    let size_bytes = size_of_plan(request, &logical)?;
    let tables = catalog.into_found();
    let named = tables.iter().filter(|found| matches!(found.usage, TableUsage::Read | TableUsage::ScannedTarget));
    shape.tables = named.map(|found| found.name.clone()).collect();
    let scanned = tables.iter().filter(|found| found.usage != TableUsage::Target);
    let joined = if has_join(&logical)? { scanned.map(|found| Arc::clone(&found.table)).collect() } else { Vec::new() };
    let template = PlanTemplate {
        tables,
        joined,
        rows: Mutex::default(),
        hazards,
        columns,
        plan_parameters: generic_plan.plan_parameters,
        logical,
        variants: Mutex::default(),
        size_bytes,
    };
    Ok(Attempt::Made(Box::new((shape, template))))
}

/// Binds the whole statement, and plans one of its queries.
fn plan_query_of_write(
    planning: &StatementPlanner,
    tree: &ast::Statement,
    query: &StatementQuery,
) -> Result<UnoptimizedPlan, SqlError> {
    let bound = planning.bind_statement(tree)?;
    let stored = query.rows.without_rows();
    let rows = bound.query_at(query.place).and_then(|rows| make_variant(rows, query.place.variant, &stored));
    let rows = rows.ok_or_else(|| not_cacheable("a query that depends on its constants"))?;
    let planned = planning.output(&rows, &stored)?;

    // Such a change must spare the rows that equal those which it has picked.
    if !bound.leaves_choice_to_lock(query.place)
        && planned.plan.exists(|node| Ok(node.expressions().iter().any(Expr::is_volatile)))?
    {
        return Err(not_cacheable("a volatile function"));
    }
    Ok(planned)
}

pub fn has_join(plan: &LogicalPlan) -> Result<bool> {
    plan.exists(|node| Ok(matches!(node, LogicalPlan::Join(_))))
}

fn not_cacheable(why: &str) -> SqlError {
    SqlError::new(INTERNAL_ERROR, format!("a plan with {why} is not cached"))
}

/// Rejects strings that are part of the plan and may be read as a time while planning: `today` means another day
/// tomorrow.
fn check_clock_words(request: &PlanRequest, shape: &QueryShape) -> Result<(), SqlError> {
    let tells_time = |text: &str| {
        let text = text.to_ascii_lowercase();
        ["now", "today", "tomorrow", "yesterday"].iter().any(|word| text.contains(word))
    };
    let constants = request.fingerprint().constants().iter().enumerate();
    let mut held = constants.filter(|(index, constant)| constant.is_text && !shape.is_generic_constant(*index));
    let parameters = request.parameters.iter().enumerate().filter(|(index, _)| !shape.is_generic_parameter(*index));
    let mut texts = parameters.filter_map(|(_, value)| value.try_as_str().flatten().map(str::to_owned));
    if held.any(|(index, _)| tells_time(request.fingerprint().written(index))) || texts.any(|text| tells_time(&text)) {
        return Err(not_cacheable("the name of a day"));
    }
    Ok(())
}

/// Rejects times that are read from expressions. A concatenated string or a column may contain such a word, too.
fn check_times(plan: &LogicalPlan) -> Result<()> {
    let check = |expr: &Expr| match expr {
        Expr::ScalarFunction(ScalarFunction { func, args })
            if reads_times(func) && !matches!(args.as_slice(), [Expr::Literal(..)]) =>
        {
            plan_err!("a time that is read from an expression is not cached")
        }
        _ => Ok(TreeNodeRecursion::Continue),
    };
    plan.apply_nested(|plan| plan.apply_exprs(|expr| expr.apply(check)))?;
    Ok(())
}

fn size_of_plan(request: &PlanRequest, plan: &LogicalPlan) -> Result<usize> {
    let (mut operators, mut expressions) = (0, 0);
    plan.apply_nested(|plan| {
        operators += 1;
        plan.apply_exprs(|expr| {
            expr.apply(|_| {
                expressions += 1;
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    let plans = VARIANTS_MAX + 1;
    Ok(request.fingerprint().shape().len() * 2 + (operators * OPERATOR_BYTES + expressions * EXPRESSION_BYTES) * plans)
}
