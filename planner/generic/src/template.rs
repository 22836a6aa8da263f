//! A generic plan. It contains nothing of the statement for which it was made: no snapshot, no catalog view, no
//! locations of chunks, no cancellation token.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue};
use datafusion::datasource::source_as_provider;
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, LogicalPlan, Volatility};
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::evaluation::PlanHazards;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_binder::query_places::QueryPlace;
use meridian_planner_catalog::origins::traced_columns_by;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::functions::convert::reads_times;
use meridian_planner_logical::generic_plan::{
    GenericPlanBuilder, HeldValues, LiftedPlaces, PlanParameter, is_always_held, plan_parameters_as_functions,
};
use meridian_planner_logical::plan::{StatementPlanner, UnoptimizedPlan, variables_of};
use meridian_planner_logical::variants::make_variant;
use meridian_planner_physical::joins::has_joins;
use meridian_planner_physical::rules::first_rows::first_rows;
use meridian_planner_physical::rules::push_down::for_shards;
use meridian_planner_physical::statistics::StatisticsCache;
use meridian_planner_syntax::cacheable::CacheableStatement;
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use parking_lot::Mutex;
use sqlparser::ast;

use crate::bind::{bind, check_cacheable};
use crate::bound_expressions::StatementValues;
use crate::constant_calls::ConstantCalls;
use crate::generic_catalog::{CatalogFindings, GenericCatalog, LateKernel};
use crate::generic_rows::GivenRows;
use crate::generic_scan::{GenericScanExec, PlanBindings, table_of_scan};
use crate::lookups::CatalogLookups;
use crate::point_join::PointJoin;
use crate::point_plan::with_point_plans;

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
    /// Whether the statement is under EXPLAIN, which cannot show the fast path.
    pub is_explained: bool,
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

/// The parts of a text's statements that tell their plans apart. It covers the needs of all cached plans of the text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryShape {
    /// The constants that are plan parameters.
    constants: BTreeSet<usize>,
    /// The parameters that are not.
    held_parameters: BTreeSet<usize>,
    /// The tables with row-level security. The role's policies on them are a part of each plan's key.
    pub(crate) protected: BTreeSet<TableId>,
}

impl QueryShape {
    pub fn is_generic_constant(&self, index: usize) -> bool {
        self.constants.contains(&index)
    }

    pub fn is_generic_parameter(&self, index: usize) -> bool {
        !self.held_parameters.contains(&index)
    }

    /// A shape whose keys tell apart all statements that the keys of either shape do.
    #[must_use]
    pub fn merged_with(mut self, known: &Self, catalog: &StatementCatalog) -> Self {
        self.constants.retain(|index| known.constants.contains(index));
        self.held_parameters.extend(&known.held_parameters);
        if self.protected.is_subset(&known.protected) {
            self.protected.clone_from(&known.protected);
        } else {
            let all_databases = catalog.view.whole();
            self.protected.extend(known.protected.iter().filter(|id| all_databases.table(**id).is_some()));
        }
        self
    }
}

pub struct PlanTemplate {
    lookups: Arc<CatalogLookups>,
    columns: Vec<OutputColumn>,
    hazards: PlanHazards,
    /// Whether the plan has a call that no rollback undoes.
    is_irreversible: bool,
    hides_rows: bool,
    has_barrier_view: bool,
    plan_parameters: Vec<PlanParameter>,
    /// Whether a plan parameter stands elsewhere than as an operand of a column.
    has_other_places: bool,
    kernels: Vec<LateKernel>,
    /// Known once there is a physical plan.
    constant_calls: OnceLock<ConstantCalls>,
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

/// A template for the cache, with the plan of the statement for which it was made.
pub struct NewTemplate {
    pub shape: QueryShape,
    pub template: PlanTemplate,
    /// `None` if the statement's values do not fit, which says nothing against the template.
    pub plan: Option<Arc<dyn ExecutionPlan>>,
}

enum BindingOutcome {
    Bound(Arc<dyn ExecutionPlan>),
    /// The physical plan cannot be cached, whatever the values.
    Refused(SqlError),
}

impl PlanTemplate {
    /// Creates a generic plan. An error tells why the plan cannot be cached, not that the statement is wrong.
    pub fn make(request: &PlanRequest) -> Result<(QueryShape, Self), SqlError> {
        Self::make_at(request, LiftedPlaces::Anywhere)
    }

    /// Like [`Self::make`], and also checks that the physical plan can be cached.
    pub async fn make_and_plan(request: &PlanRequest<'_>) -> Result<NewTemplate, SqlError> {
        let (mut shape, mut template) = Self::make(request)?;
        let mut outcome = template.bind(request).await;
        if template.has_other_places && matches!(outcome, Ok(BindingOutcome::Refused(_))) {
            (shape, template) = Self::make_at(request, LiftedPlaces::Operands)?;
            outcome = template.bind(request).await;
        }

        let plan = match outcome {
            Ok(BindingOutcome::Bound(plan)) => Some(plan),
            Err(_) if template.lacks_session_value(request.environment) => None,
            Ok(BindingOutcome::Refused(error)) | Err(error) => return Err(error),
        };
        Ok(NewTemplate { shape, template, plan })
    }

    /// Each round holds more values than the one before, until the rest can stay unknown.
    fn make_at(request: &PlanRequest, mut places: LiftedPlaces) -> Result<(QueryShape, Self), SqlError> {
        let mut held = HeldValues::default();
        loop {
            let mut tree = request.statement.copy_tree()?;
            let variables = variables_of(request.environment, request.parameters);
            let lifted = GenericPlanBuilder::lift(
                &mut tree,
                request.fingerprint(),
                request.parameters,
                variables,
                &held,
                places,
            );
            let Some(generic) = lifted else {
                if places == LiftedPlaces::Operands {
                    return Err(SqlError::unsupported("a constant is too long, or is not written plainly"));
                }
                places = LiftedPlaces::Operands;
                continue;
            };

            let made = attempt(request, &tree, &generic);
            let unfit = generic.finish().unfit;
            if !unfit.is_empty() {
                held.constants.extend(unfit.constants);
                held.parameters.extend(unfit.parameters);
            } else if made.is_err() && generic.has_other_places() {
                places = LiftedPlaces::Operands;
            } else {
                return made;
            }
        }
    }

    /// The parts of the catalog that the plan was made from.
    pub fn lookups(&self) -> &Arc<CatalogLookups> {
        &self.lookups
    }

    /// Whether a setting that a policy reads is missing or invalid.
    fn lacks_session_value(&self, environment: &StatementEnvironment) -> bool {
        self.plan_parameters
            .iter()
            .any(|parameter| matches!(parameter, PlanParameter::Session(value) if value.value(environment).is_err()))
    }

    pub fn columns(&self) -> &[OutputColumn] {
        &self.columns
    }

    /// The plan for one statement.
    pub async fn plan(&self, request: &PlanRequest<'_>) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        match self.bind(request).await? {
            BindingOutcome::Bound(plan) => Ok(plan),
            BindingOutcome::Refused(error) => Err(error),
        }
    }

    async fn bind(&self, request: &PlanRequest<'_>) -> Result<BindingOutcome, SqlError> {
        self.lookups.note_tables_in(request.catalog);
        request.environment.evaluation.note(self.hazards);
        if self.is_irreversible {
            request.environment.evaluation.note_irreversible();
        }

        let bindings = self.make_bindings(request)?;
        if let Some(calls) = self.constant_calls.get() {
            calls.run(&bindings.values).await?;
        }
        if !self.joined.is_empty() {
            request.catalog.statistics_collector.refresh(&self.joined).await;
            self.drop_outdated(&bindings.reader.statistics_collector.statistics);
        }
        for (index, variant) in self.variants().into_iter().enumerate() {
            if let Some(plan) = bind(&variant, &bindings)? {
                if index > 0 {
                    self.put_first(variant);
                }
                return Ok(BindingOutcome::Bound(plan));
            }
        }

        let bindings = Arc::new(bindings);
        let variant = Box::pin(self.variant(request, &bindings)).await?;
        if let Err(refusal) = check_cacheable(&variant) {
            return Ok(BindingOutcome::Refused(refusal));
        }
        let calls = ConstantCalls::find(&variant)?;
        self.constant_calls.get_or_init(|| calls);

        let variant = compile_reads_by_key(variant, request.query.is_none())?;
        let plan = bind(&variant, &bindings)?.ok_or_else(|| SqlError::unsupported("the plan's chunks have changed"))?;
        self.put_first(variant);
        Ok(BindingOutcome::Bound(plan))
    }

    fn make_bindings(&self, request: &PlanRequest<'_>) -> Result<PlanBindings, SqlError> {
        let PlanRequest { catalog, environment, .. } = *request;
        let value = |parameter: &PlanParameter| parameter.value(request.fingerprint(), request.parameters, environment);
        let values = StatementValues {
            parameters: self.plan_parameters.iter().map(value).collect::<Result<_, _>>()?,
            kernels: self.kernels.iter().map(|kernel| kernel.find(catalog, environment)).collect::<Result<_, _>>()?,
            is_guarded: self.hides_rows || self.has_barrier_view,
            results: Mutex::default(),
        };

        // The fast path leaves the transaction's buffered changes unsent, and a volatile routine may meet them.
        let may_write = values.kernels.iter().any(|kernel| kernel.signature().volatility == Volatility::Volatile);
        let takes_fast_path = catalog.uses_scan_strategies && !request.is_explained && !may_write;
        let mut reader = catalog.reader();
        reader.hides_rows = self.hides_rows;

        let mut rows = request.query.as_ref().map_or_default(|query| query.rows.clone());
        if !catalog.transition_tables().is_empty() && self.lookups.have_transition_table() {
            for table in catalog.transition_tables() {
                rows.add_transition_table(table)?;
            }
        }
        Ok(PlanBindings { values, reader, rows, takes_fast_path })
    }

    /// Drops the physical plans if the statistics of a table were taken at another size since.
    fn drop_outdated(&self, statistics: &StatisticsCache) {
        let rows: Vec<_> = self.joined.iter().map(|table| statistics.of(table).map(|known| known.rows)).collect();
        let mut known = self.rows.lock();
        if *known != rows {
            *known = rows;
            self.variants.lock().clear();
        }
    }

    fn variants(&self) -> Vec<Arc<dyn ExecutionPlan>> {
        self.variants.lock().clone()
    }

    fn put_first(&self, variant: Arc<dyn ExecutionPlan>) {
        let mut variants = self.variants.lock();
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
        Ok(with_filters_for_shards(plan)?)
    }

    /// Estimated size of the template and all its physical plans.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }
}

/// A write needs the general plan of its joins, whose scans it changes and locks.
fn compile_reads_by_key(plan: Arc<dyn ExecutionPlan>, is_query: bool) -> Result<Arc<dyn ExecutionPlan>> {
    if !has_joins(&plan) {
        return with_point_plans(plan, is_query);
    }
    if is_query && let Some(point) = PointJoin::compile(&plan) {
        return Ok(Arc::new(point));
    }
    Ok(plan)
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

/// The result is of no use if `generic` has found values that must be held.
fn attempt(
    request: &PlanRequest,
    tree: &ast::Statement,
    generic: &GenericPlanBuilder<'_>,
) -> Result<(QueryShape, PlanTemplate), SqlError> {
    let evaluation = &request.environment.evaluation;
    let irreversible_count = evaluation.irreversible_count();
    let catalog = GenericCatalog::new(request.catalog);
    let planning =
        StatementPlanner::new(request.base, Arc::clone(request.environment), &catalog).with_plan_parameters(generic);
    let planned = plan_logically(request, tree, &planning, generic);
    let inlined = planning.inlined_variables();
    drop(planning);

    let CatalogFindings { lookups, kernels, refusal } = catalog.finish();
    let generic_plan = generic.finish();
    if let Some(reason) = refusal.as_deref().or(generic_plan.refusal) {
        return Err(SqlError::unsupported(reason));
    }
    let (logical, columns, hazards) = planned?;

    // The value of a variable that the plan does not read is no part of its key.
    let is_held = |index: &usize| match &inlined {
        _ if is_always_held(&request.parameters[*index]) => false,
        Some(inlined) => inlined.contains(index),
        None => !generic.generic_parameters().contains(index),
    };
    let shape = QueryShape {
        constants: generic.generic_constants().collect(),
        held_parameters: (0..request.parameters.len()).filter(is_held).collect(),
        protected: lookups.tables().filter(|table| table.row_security.is_enabled).map(|table| table.id).collect(),
    };
    let template = PlanTemplate {
        columns,
        hazards,
        is_irreversible: evaluation.irreversible_count() != irreversible_count,
        hides_rows: lookups.hide_rows(),
        has_barrier_view: lookups.have_barrier_view(),
        plan_parameters: generic_plan.plan_parameters,
        has_other_places: generic.has_other_places(),
        kernels,
        constant_calls: OnceLock::new(),
        joined: if has_join(&logical)? { scanned_tables(&logical, &lookups)? } else { Vec::new() },
        size_bytes: size_of_plan(request, &logical)?,
        logical,
        variants: Mutex::default(),
        rows: Mutex::default(),
        lookups: Arc::new(lookups),
    };
    Ok((shape, template))
}

fn plan_logically(
    request: &PlanRequest,
    tree: &ast::Statement,
    planning: &StatementPlanner,
    generic: &GenericPlanBuilder<'_>,
) -> Result<(LogicalPlan, Vec<OutputColumn>, PlanHazards), SqlError> {
    let planned = match (tree, &request.query) {
        (write, Some(query)) => plan_query_of_write(planning, write, query)?,
        (ast::Statement::Query(query), None) if !request.statement.is_write() => planning.query(query)?,
        _ => return Err(SqlError::unsupported("the statement has several queries")),
    };
    if planned.locks_rows && request.query.is_none() {
        return Err(SqlError::unsupported("a view or a function locks rows"));
    }
    if !generic.finish().unfit.is_empty() {
        return Err(SqlError::unsupported("the plan needs the value of a parameter"));
    }
    if reads_time_from_expression(&planned.plan)? {
        return Err(SqlError::unsupported("a string may be read as the present time or day"));
    }

    let columns = traced_columns_by(&planned.plan, planned.columns.clone(), table_of_scan);
    let hazards = planned.hazards;
    let optimized = planning.optimize(planned)?;
    generic.hold_unbindable_values(&optimized)?;
    Ok((plan_parameters_as_functions(optimized)?, columns, hazards))
}

fn scanned_tables(plan: &LogicalPlan, lookups: &CatalogLookups) -> Result<Vec<Arc<Table>>> {
    let mut ids = BTreeSet::new();
    plan.apply_nested(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            ids.extend(source_as_provider(&scan.source).ok().and_then(|provider| table_of_scan(provider.as_ref())));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(lookups.tables().filter(|table| ids.remove(&table.id)).cloned().collect())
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
    let rows = rows.ok_or_else(|| SqlError::unsupported("the statement's steps depend on its constants"))?;
    let planned = planning.output(&rows, &stored)?;

    // Such a change must spare the rows that equal those which it has picked.
    if !bound.leaves_choice_to_lock(query.place)
        && planned.plan.exists(|node| Ok(node.expressions().iter().any(Expr::is_volatile)))?
    {
        return Err(SqlError::unsupported("a write calls a volatile function"));
    }
    Ok(planned)
}

pub fn has_join(plan: &LogicalPlan) -> Result<bool> {
    plan.exists(|node| Ok(matches!(node, LogicalPlan::Join(_))))
}

/// A concatenated string or a column may contain a word such as `today`, which means another day tomorrow.
fn reads_time_from_expression(plan: &LogicalPlan) -> Result<bool> {
    let check = |expr: &Expr| match expr {
        Expr::ScalarFunction(ScalarFunction { func, args })
            if reads_times(func) && !matches!(args.as_slice(), [Expr::Literal(..)]) =>
        {
            Ok(TreeNodeRecursion::Stop)
        }
        _ => Ok(TreeNodeRecursion::Continue),
    };
    Ok(plan.apply_nested(|plan| plan.apply_exprs(|expr| expr.apply(check)))? == TreeNodeRecursion::Stop)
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
