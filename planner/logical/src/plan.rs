//! Plans a query: from its syntax tree to a logical plan, for one statement's environment and view of the catalog.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::catalog::{MemTable, TableProvider};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DFSchema, ParamValues, Result, ScalarValue, TableReference, plan_err};
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::execution::context::QueryPlanner;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::session_state::SessionStateBuilder;
use datafusion::execution::{SessionState, SessionStateDefaults};
use datafusion::logical_expr::planner::{ContextProvider, ExprPlanner, RelationPlanner, TypePlanner};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{
    AggregateUDF, EmptyRelation, Expr, ExprSchemable, HigherOrderUDF, LogicalPlan, LogicalPlanBuilder, ScalarUDF,
    TableSource, Volatility, WindowUDF, lit,
};
use datafusion::optimizer::analyzer::resolve_grouping_function::ResolveGroupingFunction;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercion;
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::optimizer::{Analyzer, AnalyzerRule};
use datafusion::prelude::SessionConfig;
use datafusion::sql::planner::{NullOrdering, ParserOptions, PlannerContext, SqlToRel};
use datafusion::sql::sqlparser::ast;
use meridian_fragment::TreeWalk;
use meridian_hyperfunctions::scalar_function;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::Environment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::{external, is_field_access};
use meridian_planner_base::missing::{is_rewritten, unknown_function};
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_base::supervision::{checkpoint, interruptible};
use meridian_planner_syntax::calls::Callable;
use meridian_planner_syntax::name::{Name, no_such_table};
use meridian_planner_syntax::output_names::{HIDDEN, shown};
use meridian_planner_syntax::routines::calls::{Binding, Bound, CallName, Place, calls_any};
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::SqlType;
use meridian_proto::modifier::Modifier;
use meridian_proto::object::View;
use meridian_proto::sqlstate::{
    AMBIGUOUS_COLUMN, FEATURE_NOT_SUPPORTED, GROUPING_ERROR, INTERNAL_ERROR, UNDEFINED_FUNCTION, UNDEFINED_PARAMETER,
    WINDOWING_ERROR,
};
use meridian_proto::types::SQL_TYPE_KEY;

use crate::expansion::{check_casts, check_size};
use crate::functions::coalesce::coalesce;
use crate::functions::expand_array::expand_array;
use crate::functions::like_escape::like_escape;
use crate::functions::or_empty::or_empty;
use crate::functions::series::{argument_types, generate_series};
use crate::functions::series_list::series_list;
use crate::functions::session::Clock;
use crate::functions::{advisory, record, session, untyped};
use crate::gap_filling::{GapFilling, bound_parameters};
use crate::generic_plan::{GenericPlanBuilder, PlanParameterTypes};
use crate::rewrite::aliases::set_apart;
use crate::rewrite::from::PlannedColumns;
use crate::rewrite::only::exclude_chunks;
use crate::rewrite::select_lists::{carry_sort_keys, hide_repeated_names, lacks_sort_keys};
use crate::rewrite::summaries::prefer_accessors;
use crate::rewrite::value_types::unify_values;
use crate::rewrite::{from, rewrite_expression, rewrite_query};
use crate::rules::awaited_sorts::project_awaited_keys;
use crate::rules::decorrelate::Decorrelate;
use crate::rules::dependencies::IndependentRelations;
use crate::rules::effects::{Effects, obey_conditions};
use crate::rules::guards::guard_plan;
use crate::rules::lateral_sets::LateralSets;
use crate::rules::long_lists::halve_long_lists;
use crate::rules::multisets::Multisets;
use crate::rules::null_keys::with_null_keys;
use crate::rules::optimizer::{optimizer_rules, physical_rules};
use crate::rules::subqueries::SingleRows;
use crate::set_function::{SetCall, SetFunction};
use crate::types::comparisons::Comparisons;
use crate::types::enums::Enums;
use crate::types::floats::Floats;
use crate::types::identifiers::{Identifiers, Objects, write_out};
use crate::types::numeric_plans::Numerics;
use crate::types::numerics::narrow_value;
use crate::types::operators::{Operators, Types};
use crate::types::recursion::RecursiveTerms;
use crate::types::semantics::Semantics;
use crate::types::untyped::Untyped;

/// Number of partitions in which a gateway executes a query in parallel.
const PARTITIONS: usize = 2;
pub(crate) const BATCH_ROWS: usize = 8192;

/// Looks up tables and functions for a statement.
pub trait Relations: Send + Sync {
    /// Fails with 42501 if the statement's role may not read the relation.
    fn may_read(&self, schema: Option<&str>, name: &str) -> Result<(), SqlError>;

    /// The relations as the owner of a view may read them.
    fn of_owner(&self, schema: Option<&str>, name: &str) -> Option<Box<dyn Relations>>;

    fn find(&self, schema: Option<&str>, name: &str) -> Option<Arc<dyn TableProvider>>;

    fn is_hypertable(&self, name: &Name) -> bool;

    fn view(&self, schema: Option<&str>, name: &str) -> Result<Option<View>, SqlError>;

    /// A function about tables or chunks.
    fn function(&self, name: &str, environment: &Arc<Environment>) -> Option<Arc<ScalarUDF>>;

    /// Whether a user's routine has this name.
    fn has_routine(&self, _name: &str) -> bool {
        false
    }

    /// The call of a user's function; `None` if there is no such function.
    fn bind_call(
        &self,
        _call: &CallName,
        _place: Place,
        _environment: &Arc<Environment>,
    ) -> Result<Option<Binding>, SqlError> {
        Ok(None)
    }

    /// The rows of a catalog function without arguments.
    fn table_function(&self, name: &str) -> Option<Arc<dyn TableProvider>>;

    /// The objects by whose names `regclass` and similar types are read and written.
    fn objects(&self) -> Arc<dyn Objects>;

    fn enums(&self) -> Enums {
        Enums::default()
    }

    /// The type of a hypertable's time column.
    fn time_type(&self, relation: &str) -> Result<SqlType, SqlError>;

    /// The result of a set-returning function, computed when it is read.
    fn rows_of(&self, call: SetCall) -> Result<Arc<dyn TableProvider>, SqlError>;
}

/// Functions that only plans may call. These are our functions behind casts and operators, and DataFusion's functions
/// for types that clients cannot read.
const HIDDEN_FUNCTIONS: [&str; 74] = [
    "array_contains",
    "array_overlaps",
    "array_places",
    "array_range",
    "array_subscript",
    "array_subscripts",
    "array_zip",
    "arrays_zip",
    "arrow_cast",
    "arrow_field",
    "arrow_metadata",
    "arrow_try_cast",
    "cast_char",
    "cast_varchar",
    "date_add",
    "date_difference",
    "date_subtract",
    "date_to_timestamp",
    "datepart",
    "datetrunc",
    "double_of",
    "double_to_real",
    "file_row_index",
    "from_unixtime",
    "get_field",
    "input_file_name",
    "interval_add",
    "interval_divide",
    "interval_multiply",
    "interval_order",
    "interval_subtract",
    "json_element_texts",
    "json_elements",
    "json_get",
    "json_get_text",
    "json_keys",
    "json_value_texts",
    "json_values",
    "jsonb_object_of",
    "jsonb_order",
    "list_zip",
    "named_struct",
    "numeric_absolute",
    "numeric_add",
    "numeric_divide",
    "numeric_key",
    "numeric_keys",
    "numeric_modulo",
    "numeric_multiply",
    "numeric_negate",
    "numeric_subtract",
    "numeric_to_double",
    "numeric_value",
    "pad_char",
    "regexp_all_matches",
    "round_half_even",
    "round_time",
    "row",
    "stats_stddev",
    "stats_sum",
    "stats_variance",
    "struct",
    "text_concat",
    "time_add",
    "time_difference",
    "time_subtract",
    "timestamp_to_date",
    "to_timestamp_micros",
    "to_timestamp_nanos",
    "to_timestamp_seconds",
    "to_unixtime",
    "union_extract",
    "union_tag",
    "with_metadata",
];

/// Functions of DataFusion that PostgreSQL does not have, removed because a single number makes them build arrays of
/// any size.
const UNBOUNDED: [&str; 4] = ["array_repeat", "array_resize", "generate_series", "range"];

/// Second names of DataFusion's aggregates that PostgreSQL does not have.
const HIDDEN_AGGREGATES: [&str; 1] = ["mean"];

/// The state that all statements share: functions, options and rules. `planner` makes physical plans.
pub fn base_state(runtime: Arc<RuntimeEnv>, planner: Arc<dyn QueryPlanner + Send + Sync>) -> SessionState {
    let mut scalar = SessionStateDefaults::default_scalar_functions();
    scalar.retain(|function| !UNBOUNDED.contains(&function.name()));
    scalar.extend(meridian_hyperfunctions::scalar_functions());
    scalar.push(Arc::new(coalesce()));
    scalar.push(Arc::new(or_empty()));
    scalar.push(Arc::new(expand_array()));
    scalar.push(Arc::new(like_escape()));
    scalar.push(Arc::new(series_list(&Arc::default())));
    let mut aggregate = SessionStateDefaults::default_aggregate_functions();
    aggregate.extend(meridian_hyperfunctions::aggregate_functions());
    SessionStateBuilder::new()
        .with_config(config())
        .with_runtime_env(runtime)
        .with_query_planner(planner)
        .with_scalar_functions(scalar)
        .with_higher_order_functions(SessionStateDefaults::default_higher_order_functions())
        .with_aggregate_functions(aggregate)
        .with_window_functions(SessionStateDefaults::default_window_functions())
        .with_table_function_list(SessionStateDefaults::default_table_functions())
        .with_optimizer_rules(optimizer_rules())
        .with_physical_optimizer_rules(physical_rules())
        .build()
}

fn config() -> SessionConfig {
    let mut config = SessionConfig::new()
        .with_target_partitions(PARTITIONS)
        .with_batch_size(BATCH_ROWS)
        .with_create_default_catalog_and_schema(false)
        .with_round_robin_repartition(false);
    let options = config.options_mut();
    options.sql_parser.parse_float_as_decimal = true;
    options.sql_parser.map_string_types_to_utf8view = false;
    // Tools put a LIMIT around a sorted query, and expect its first rows.
    options.sql_parser.enable_subquery_sort_elimination = false;
    options.sql_parser.default_null_ordering = "nulls_max".to_owned();
    // Every timestamptz array is in UTC. The session's time zone matters only where values are read or written as text.
    options.execution.time_zone = "UTC".parse().ok();
    // The check also compares field metadata, which a UNION of a column with a constant loses.
    options.execution.skip_physical_aggregate_schema_check = true;
    // Dynamic filters get their values only while the query runs. Fragments are sent to shards as bytes before that.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    options.optimizer.enable_join_dynamic_filter_pushdown = false;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    options.optimizer.enable_physical_uncorrelated_scalar_subquery = false;
    config
}

/// The planner of one statement.
pub struct Planning<'a> {
    base: &'a SessionState,
    environment: Arc<Environment>,
    relations: &'a dyn Relations,
    planners: Vec<Arc<dyn ExprPlanner>>,
    relation_planners: [Arc<dyn RelationPlanner>; 1],
    /// Values of the parameters; `None` while the statement is only described.
    values: Option<&'a [ScalarValue]>,
    /// The plan parameters, if the plan is to be cached. Then the plan must not contain anything that is valid for this
    /// statement only.
    generic: Option<&'a GenericPlanBuilder<'a>>,
    /// Numbers of the parameters that are arguments of set-returning functions, with their types where the function
    /// determines them. Those parameters do not appear in the plan.
    arguments: Mutex<BTreeMap<usize, Option<SqlType>>>,
    bound: Bound,
}

impl<'a> Planning<'a> {
    pub fn new(base: &'a SessionState, environment: Arc<Environment>, relations: &'a dyn Relations) -> Self {
        static PLANNERS: LazyLock<Vec<Arc<dyn ExprPlanner>>> =
            LazyLock::new(SessionStateDefaults::default_expr_planners);
        let mut planners: Vec<Arc<dyn ExprPlanner>> = vec![Arc::new(Operators(Arc::clone(&environment)))];
        planners.extend(PLANNERS.iter().cloned());
        Self {
            base,
            environment,
            relations,
            planners,
            relation_planners: [Arc::new(IndependentRelations::default())],
            values: None,
            generic: None,
            arguments: Mutex::default(),
            bound: Bound::default(),
        }
    }

    /// Sets the parameters for a statement that is to be executed.
    pub fn with_parameters(mut self, values: &'a [ScalarValue]) -> Self {
        self.values = Some(values);
        self
    }

    /// Plans a query with plan parameters. Its tree has `parameters` placeholders of the client; all further ones are
    /// replaced constants.
    pub fn with_plan_parameters(mut self, generic: &'a GenericPlanBuilder<'a>, parameters: usize) -> Self {
        self.generic = Some(generic);
        // First, since it sets types on which the other planners depend.
        self.planners.insert(0, Arc::new(PlanParameterTypes { parameters }));
        self
    }

    /// The value of a parameter such as `$1`; `None` while the statement is only described.
    pub(crate) fn value_of(&self, id: &str) -> Result<Option<ScalarValue>, SqlError> {
        let missing = || SqlError::new(UNDEFINED_PARAMETER, format!("there is no parameter {id}"));
        let number: usize = id.strip_prefix('$').and_then(|digits| digits.parse().ok()).ok_or_else(missing)?;
        let Some(values) = self.values else {
            self.arguments.lock().unwrap_or_else(PoisonError::into_inner).entry(number).or_default();
            return Ok(None);
        };
        number.checked_sub(1).and_then(|index| values.get(index)).cloned().map(Some).ok_or_else(missing)
    }

    pub(crate) fn relations(&self) -> &dyn Relations {
        self.relations
    }

    pub fn environment(&self) -> &Arc<Environment> {
        &self.environment
    }

    pub fn enums(&self) -> Enums {
        self.relations.enums()
    }

    fn planner_context(types: &[Option<SqlType>]) -> PlannerContext {
        let field = |(index, sql_type): (usize, &Option<SqlType>)| -> Option<FieldRef> {
            sql_type.as_ref().map(|sql_type| Arc::new(sql_type.field(&format!("${}", index + 1), true)))
        };
        PlannerContext::new().with_prepare_param_data_types(types.iter().enumerate().map(field).collect())
    }

    fn options() -> ParserOptions {
        ParserOptions {
            parse_float_as_decimal: true,
            enable_ident_normalization: true,
            support_varchar_with_length: true,
            enable_options_value_normalization: false,
            collect_spans: false,
            map_string_types_to_utf8view: false,
            default_null_ordering: NullOrdering::NullsMax,
        }
    }

    /// Plans a query, without analyzer rules. `types` are the types of the parameters, as far as they are known.
    pub fn query(&self, query: &ast::Query, types: &[Option<SqlType>]) -> Result<LogicalPlan, SqlError> {
        interruptible(|| self.unchecked_query(query, types).and_then(|plan| Ok(check_size(&plan).map(|()| plan)?)))
    }

    fn unchecked_query(&self, query: &ast::Query, types: &[Option<SqlType>]) -> Result<LogicalPlan, SqlError> {
        let bound = self.with_user_calls(query)?;
        let query = bound.as_ref().unwrap_or(query);
        let settled = from::settle(query, &PlannedColumns { planning: self, types })?;
        let rewritten = || rewrite_query(settled.as_ref().unwrap_or(query));
        match self.rewritten_query(rewritten()?, types) {
            Err(error) if is_field_access(&error) && self.generic.is_none() => {
                let mut query = rewritten()?;
                set_apart(&mut query);
                Ok(self.rewritten_query(query, types).map_err(|_| error)?)
            }
            Err(error) => match SqlError::from(error) {
                error if error.sqlstate == UNDEFINED_FUNCTION && error.message.contains("(bytea)") => {
                    let mut query = settled.as_ref().unwrap_or(query).clone();
                    prefer_accessors(&mut query);
                    self.rewritten_query(rewrite_query(&query)?, types).map_err(|_| error)
                }
                error if error.sqlstate == AMBIGUOUS_COLUMN && self.generic.is_none() => {
                    let mut query = rewritten()?;
                    if !hide_repeated_names(&mut query) {
                        return Err(error);
                    }
                    carry_sort_keys(&mut query)?;
                    self.rewritten_query(query, types).map_err(|_| error)
                }
                error => Err(error),
            },
            Ok(plan) if self.generic.is_none() && lacks_sort_keys(&plan)? => {
                let mut query = rewritten()?;
                carry_sort_keys(&mut query)?;
                Ok(self.rewritten_query(query, types)?)
            }
            Ok(plan) => Ok(plan),
        }
    }

    /// A copy of a tree with the calls of users' functions bound; `None` if it has none.
    fn with_user_calls<T: ast::Visit + ast::VisitMut + Clone>(&self, tree: &T) -> Result<Option<T>, SqlError> {
        if !calls_any(tree, &|name| self.relations.has_routine(name)) {
            return Ok(None);
        }
        let bind = |call: &CallName, place| match call.name.schema.is_none() && self.is_built_in(&call.name.name) {
            true => Ok(None),
            false => self.relations.bind_call(call, place, &self.environment),
        };
        let mut tree = tree.clone();
        for (number, sql_type) in self.bound.rewrite(&mut tree, &bind)? {
            self.tell_argument(&format!("${number}"), &sql_type);
        }
        Ok(Some(tree))
    }

    /// Whether a built-in function has this name. No user's function can take its place in the statements of others.
    pub fn is_built_in(&self, name: &str) -> bool {
        self.get_function_meta(name).is_some()
            || self.get_aggregate_meta(name).is_some()
            || self.get_window_meta(name).is_some()
            || Callable::find(name).is_some()
            || is_rewritten(name)
    }

    pub(crate) fn rewritten_query(&self, mut query: ast::Query, types: &[Option<SqlType>]) -> Result<LogicalPlan> {
        let planner = SqlToRel::new_with_options(self, Self::options());
        let cell = |expr: &ast::Expr| {
            planner.sql_to_expr(expr.clone(), &DFSchema::empty(), &mut Self::planner_context(types)).ok()
        };
        exclude_chunks(&mut query, &|name| self.relations.is_hypertable(name)).map_err(external)?;
        unify_values(&mut query, &cell).map_err(external)?;
        let statement = ast::Statement::Query(Box::new(query));
        let mut context = Self::planner_context(types);
        planner.sql_statement_to_plan_with_context(statement, &mut context)
    }

    /// Plans an expression over the columns of `schema`.
    pub fn expression(&self, expr: &ast::Expr, schema: &DFSchema, types: &[Option<SqlType>]) -> Result<Expr, SqlError> {
        let bound = self.with_user_calls(expr)?;
        let expr = bound.as_ref().unwrap_or(expr);
        let settled = from::settle_expression(expr, &PlannedColumns { planning: self, types })?;
        let mut expr = rewrite_expression(settled.as_ref().unwrap_or(expr))?;
        exclude_chunks(&mut expr, &|name| self.relations.is_hypertable(name))?;
        let planner = SqlToRel::new_with_options(self, Self::options());
        Ok(planner.sql_to_expr(expr, schema, &mut Self::planner_context(types))?)
    }

    /// Coerces types, and gives the plan PostgreSQL's semantics.
    pub fn analyze(&self, plan: LogicalPlan) -> Result<LogicalPlan, SqlError> {
        let objects = self.relations.objects();
        let plan = interruptible(|| self.analyzed(plan, &objects))?;
        Ok(write_out(plan, &objects)?)
    }

    fn analyzed(&self, plan: LogicalPlan, objects: &Arc<dyn Objects>) -> Result<LogicalPlan, SqlError> {
        let rules: Vec<Arc<dyn AnalyzerRule + Send + Sync>> = vec![
            Arc::new(ResolveGroupingFunction::new()),
            Arc::new(Identifiers(Arc::clone(objects))),
            Arc::new(self.enums()),
            Arc::new(LateralSets),
            Arc::new(Untyped(Arc::clone(&self.environment))),
            Arc::new(Comparisons),
            Arc::new(Numerics),
            Arc::new(Floats),
            Arc::new(TypeCoercion::new()),
            Arc::new(GapFilling),
            Arc::new(Semantics(Arc::clone(&self.environment))),
            Arc::new(Multisets),
            Arc::new(RecursiveTerms),
            Arc::new(SingleRows),
            Arc::new(Decorrelate),
        ];
        let analyzer = Analyzer::with_rules(rules);
        Ok(analyzer.execute_and_check(plan, self.base.config_options(), |_, _| checkpoint())?)
    }

    pub fn optimize(&self, plan: LogicalPlan) -> Result<LogicalPlan, SqlError> {
        match Effects::of(&plan, self.bound.volatile())? {
            Some(effects) => Ok(obey_conditions(self.optimized(effects.protect(plan)?)?)?),
            None => self.optimized(plan),
        }
    }

    fn optimized(&self, plan: LogicalPlan) -> Result<LogicalPlan, SqlError> {
        let plan = interruptible(|| Ok(self.base.optimizer().optimize(plan, self.base, |_, _| {})?))?;
        check_casts(&plan)?;
        Ok(halve_long_lists(guard_plan(project_awaited_keys(with_null_keys(plan, self.base)?)?)?)?)
    }

    /// Coerces the types of an expression without columns.
    pub fn coerced(&self, expr: Expr) -> Result<Expr, SqlError> {
        let plan = self.analyzed(one_row(vec![expr.alias("value")])?, &self.relations.objects())?;
        let expr = plan.expressions().into_iter().next();
        expr.map(Expr::unalias).ok_or_else(|| SqlError::new(INTERNAL_ERROR, "an expression was lost"))
    }

    /// The query of a view, as a table.
    fn view_source(&self, view: &View, name: &TableReference) -> Result<Arc<dyn TableSource>, SqlError> {
        if self.generic.is_some() {
            return Err(SqlError::unsupported("a view may stand for another query when the plan is used again"));
        }
        let query = parse_query_text(&view.query)?;
        let plan = match self.relations.of_owner(name.schema(), name.table()) {
            Some(relations) => {
                Planning::new(self.base, Arc::clone(&self.environment), relations.as_ref()).query(&query, &[])?
            }
            None => self.query(&query, &[])?,
        };
        let named = plan.schema().columns().into_iter().zip(&view.columns);
        let named: Vec<Expr> = named.map(|(column, name)| Expr::Column(column).alias(name)).collect();
        let plan = LogicalPlanBuilder::from(plan).project(named)?.build()?;
        Ok(provider_as_source(Arc::new(ViewTable::new(plan, None))))
    }

    /// Plans a condition on single rows of `schema`. `place` names the condition in errors.
    pub fn condition(&self, condition: &ast::Expr, schema: &Arc<DFSchema>, place: &str) -> Result<Expr, SqlError> {
        let condition = self.expression(condition, schema, &[])?;
        check_row_condition(&condition, place)?;
        let rows = EmptyRelation { produce_one_row: false, schema: Arc::clone(schema) };
        let plan = LogicalPlanBuilder::from(LogicalPlan::EmptyRelation(rows)).filter(condition)?.build()?;
        match guard_plan(self.analyze(plan)?)? {
            LogicalPlan::Filter(filter) => Ok(filter.predicate),
            _ => Err(SqlError::new(INTERNAL_ERROR, "a condition was lost")),
        }
    }

    /// Plans the value of a generated column over rows of `schema`. `assigned` adds the cast to the column's type.
    pub fn value(
        &self,
        expr: &ast::Expr,
        schema: &Arc<DFSchema>,
        assigned: impl FnOnce(Expr) -> Result<Expr, SqlError>,
    ) -> Result<Expr, SqlError> {
        let value = assigned(self.expression(expr, schema, &[])?)?;
        check_row_condition(&value, "column generation expression")?;
        let rows = EmptyRelation { produce_one_row: false, schema: Arc::clone(schema) };
        let plan = LogicalPlanBuilder::from(LogicalPlan::EmptyRelation(rows)).project([value.alias("value")])?;
        let value = guard_plan(self.analyze(plan.build()?)?)?.expressions().into_iter().next();
        value.map(Expr::unalias).ok_or_else(|| SqlError::new(INTERNAL_ERROR, "an expression was lost"))
    }

    /// Evaluates an expression without columns.
    pub(crate) fn constant(&self, expr: Expr) -> Result<ScalarValue, SqlError> {
        match self.simplify(self.coerced(expr)?)? {
            Expr::Literal(value @ ScalarValue::LargeBinary(_), _) => Ok(narrow_value(&value).unwrap_or(value)),
            Expr::Literal(value, _) => Ok(value),
            other => Err(SqlError::unsupported(format!("argument {other} must be a constant"))),
        }
    }

    /// Replaces parameters in the arguments of a series by their values. While the statement is only described, the
    /// values are NULL, and the types of the parameters are noted.
    fn with_series_values(&self, args: Vec<Expr>) -> Result<Vec<Expr>> {
        let types = argument_types(&args);
        let mut valued = Vec::with_capacity(args.len());
        for (index, arg) in args.into_iter().enumerate() {
            let wanted = types.as_ref().map(|(column, step)| if index == 2 { step } else { column });
            if let (Expr::Placeholder(placeholder), Some(wanted)) = (&arg, wanted) {
                self.tell_argument(&placeholder.id, wanted);
            }
            let value = self.with_values(arg).map_err(external)?;
            let null = || ScalarValue::try_from(&wanted.map_or(DataType::Null, SqlType::arrow));
            valued.push(match value {
                Some(value) => value,
                None => Expr::Literal(null()?, None),
            });
        }
        Ok(valued)
    }

    fn tell_argument(&self, id: &str, sql_type: &SqlType) {
        if let Some(number) = id.strip_prefix('$').and_then(|digits| digits.parse().ok()) {
            let mut arguments = self.arguments.lock().unwrap_or_else(PoisonError::into_inner);
            arguments.insert(number, Some(sql_type.clone()));
        }
    }

    /// Evaluates a scalar function in FROM, as a table with one row.
    fn value_in_from(&self, name: &str, args: Vec<Expr>) -> Result<Arc<dyn TableProvider>> {
        let missing = || external(unknown_function(name));
        let call = self.get_function_meta(name).ok_or_else(missing)?.call(args);
        let (_, field) = call.to_field(&DFSchema::empty())?;
        let value = self.constant(call).map_err(external)?;
        let field = Arc::unwrap_or_clone(field).with_name(name).with_nullable(true).with_data_type(value.data_type());
        let schema = Arc::new(Schema::new(vec![field]));
        let row = RecordBatch::try_new(Arc::clone(&schema), vec![value.to_array()?])?;
        Ok(Arc::new(MemTable::try_new(schema, vec![vec![row]])?))
    }

    /// Types of all parameters of a plan, in order: the known type, else the inferred one, else text.
    pub fn parameter_types(&self, plan: &LogicalPlan, known: &[Option<SqlType>]) -> Result<Vec<SqlType>, SqlError> {
        let mut types = parameter_types(plan, known)?;
        let arguments = self.arguments.lock().unwrap_or_else(PoisonError::into_inner);
        let highest = arguments.keys().last().copied().unwrap_or(0);
        if types.len() < highest {
            types.resize(highest, SqlType::Text);
        }
        for (number, told) in arguments.iter() {
            let index = number.saturating_sub(1);
            if let (Some(told), None) = (told, known.get(index).cloned().flatten()) {
                types[index] = told.clone();
            }
        }
        Ok(types)
    }

    /// Simplifies an expression. One without columns and volatile functions becomes a literal.
    pub fn simplify(&self, expr: Expr) -> Result<Expr> {
        self.simplify_over(expr, Arc::new(DFSchema::empty()))
    }

    /// Simplifies an expression over the columns of `schema`.
    pub fn simplify_over(&self, expr: Expr, schema: Arc<DFSchema>) -> Result<Expr> {
        let context = SimplifyContext::builder()
            .with_config_options(Arc::clone(self.base.config_options()))
            .with_schema(schema)
            .build();
        ExprSimplifier::new(context).simplify(expr)
    }
}

/// Refuses subqueries, aggregates and window functions in a condition on single rows.
pub fn check_row_condition(condition: &Expr, place: &str) -> Result<(), SqlError> {
    let refusal = |expr: &Expr| match expr {
        Expr::ScalarSubquery(_) | Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_) => {
            Some((FEATURE_NOT_SUPPORTED, format!("cannot use subquery in {place}")))
        }
        Expr::AggregateFunction(_) => {
            Some((GROUPING_ERROR, format!("aggregate functions are not allowed in {place}s")))
        }
        Expr::WindowFunction(_) => Some((WINDOWING_ERROR, format!("window functions are not allowed in {place}s"))),
        _ => None,
    };
    let mut found = None;
    condition.apply(|expr| {
        found = refusal(expr);
        Ok(if found.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    found.map_or(Ok(()), |(sqlstate, message)| Err(SqlError::new(sqlstate, message)))
}

/// A plan for a single row with these expressions.
pub fn one_row(exprs: Vec<Expr>) -> Result<LogicalPlan, SqlError> {
    let empty = EmptyRelation { produce_one_row: true, schema: Arc::new(DFSchema::empty()) };
    Ok(LogicalPlanBuilder::from(LogicalPlan::EmptyRelation(empty)).project(exprs)?.build()?)
}

/// Types of all parameters that appear in a plan.
pub fn parameter_types(plan: &LogicalPlan, known: &[Option<SqlType>]) -> Result<Vec<SqlType>, SqlError> {
    let mut inferred: HashMap<String, Option<FieldRef>> = plan.get_parameter_fields()?;
    for (parameter, sql_type) in bound_parameters(plan)? {
        inferred.entry(parameter).or_default().get_or_insert_with(|| Arc::new(sql_type.field("bound", true)));
    }
    let number = |name: &String| name.strip_prefix('$').and_then(|digits| digits.parse::<usize>().ok());
    let highest = inferred.keys().filter_map(number).max().unwrap_or(0);
    let of = |index: usize| {
        let said = known.get(index).cloned().flatten();
        let found = || inferred.get(&format!("${}", index + 1)).cloned().flatten().and_then(|f| SqlType::of_field(&f));
        let sql_type = said.or_else(found).unwrap_or(SqlType::Text);
        // A client may send a numeric of any precision.
        if matches!(sql_type, SqlType::Numeric(_)) { SqlType::Numeric(None) } else { sql_type }
    };
    Ok((0..highest.max(known.len())).map(of).collect())
}

/// Replaces the parameters of a plan by their values.
pub fn bind(plan: LogicalPlan, values: &[ScalarValue]) -> Result<LogicalPlan, SqlError> {
    if values.is_empty() {
        return Ok(plan);
    }
    let values = ParamValues::List(values.iter().cloned().map(Into::into).collect());
    Ok(plan.replace_params_with_values(&values)?)
}

/// The output columns of a plan, with the names and types that clients see.
pub fn output_columns(plan: &LogicalPlan) -> Result<Vec<OutputColumn>, SqlError> {
    let column = |field: &FieldRef| {
        let sql_type = SqlType::of_field(field).ok_or_else(|| {
            let message = format!("column \"{}\" has a type that clients cannot read", shown(field.name()));
            SqlError::unsupported(message).with_detail(format!("Its type is {}.", field.data_type()))
        })?;
        let sql_type = match sql_type {
            // DataFusion nests arrays, whereas PostgreSQL's arrays have dimensions.
            SqlType::Array(element) if matches!(*element, SqlType::Array(_)) => {
                return Err(SqlError::unsupported("arrays of several dimensions are not supported"));
            }
            other => other,
        };
        let is_declared = field.metadata().get(SQL_TYPE_KEY).is_some_and(|name| *name == sql_type.to_string());
        let is_numeric = matches!(sql_type, SqlType::Numeric(_));
        let typmod = match Modifier::of_field(field) {
            Some(Modifier::Enum(_)) => -1,
            Some(modifier) => modifier.typmod(),
            None if is_numeric && !is_declared => -1,
            None => sql_type.typmod(),
        };
        let catalog_type = CatalogType::of_field(field);
        let name = shown(field.name()).to_owned();
        let enum_oid = Modifier::of_field(field).and_then(Modifier::enum_oid).filter(|_| sql_type == SqlType::Text);
        Ok(OutputColumn { name, sql_type, catalog_type, enum_oid, typmod, table_oid: 0, attnum: 0 })
    };
    plan.schema().fields().iter().map(column).collect()
}

impl ContextProvider for Planning<'_> {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>> {
        self.relations.may_read(name.schema(), name.table()).map_err(external)?;
        if let Some(view) = self.relations.view(name.schema(), name.table()).map_err(external)? {
            return self.view_source(&view, &name).map_err(external);
        }
        let provider = self.relations.find(name.schema(), name.table());
        let provider = provider.ok_or_else(|| external(no_such_table(name.schema(), name.table())))?;
        Ok(provider_as_source(provider))
    }

    fn get_table_function_source(&self, name: &str, args: Vec<Expr>) -> Result<Arc<dyn TableSource>> {
        if self.generic.is_some() {
            return plan_err!("the rows of {name} are made for one statement");
        }
        if let Some(function) = SetFunction::find(name) {
            let rows = self.set_function(function, args).map_err(external)?;
            return Ok(provider_as_source(rows));
        }
        if name == "generate_series" {
            let format = Arc::clone(&self.environment.format);
            let args = self.with_series_values(args)?;
            return Ok(provider_as_source(generate_series(args, &format, |arg| self.constant(arg).map_err(external))?));
        }
        if let Some(rows) = self.relations.table_function(name).filter(|_| args.is_empty()) {
            return Ok(provider_as_source(rows));
        }
        let Some(function) = self.base.table_functions().get(name) else {
            return self.value_in_from(name, args).map(provider_as_source);
        };
        let value = |arg: Expr| -> Result<Expr> {
            Ok(match self.constant(arg).map_err(external)? {
                // DataFusion's table functions accept bigint as their only integer type.
                ScalarValue::Int32(value) => lit(ScalarValue::Int64(value.map(Into::into))),
                value => lit(value),
            })
        };
        let args = args.into_iter().map(value).collect::<Result<Vec<_>>>()?;
        let args = datafusion::catalog::TableFunctionArgs::new(&args, self.base);
        Ok(provider_as_source(function.create_table_provider_with_args(args)?))
    }

    fn create_cte_work_table(&self, name: &str, schema: SchemaRef) -> Result<Arc<dyn TableSource>> {
        Ok(provider_as_source(Arc::new(CteWorkTable::new(name, schema))))
    }

    fn get_relation_planners(&self) -> &[Arc<dyn RelationPlanner>] {
        &self.relation_planners
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        &self.planners
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(Arc::new(Types(self.enums())))
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        if let Some(function) = self.bound.find(name) {
            return Some(function);
        }
        if let Some(name) = name.strip_prefix(HIDDEN)
            && let Some(function) = untyped::find(name).or_else(|| record::find(name)).or_else(|| scalar_function(name))
        {
            return Some(function);
        }
        if HIDDEN_FUNCTIONS.contains(&name) {
            return None;
        }
        if let Some(generic) = self.generic
            && session::is_known(name)
        {
            // Only clocks have plan parameters. The values of other session functions would become part of the cached
            // plan.
            return Clock::find(name).map(|clock| generic.clock(clock));
        }
        if self.generic.is_some() {
            // Stable functions may return the start time of a statement, which a cached plan would repeat later.
            let function = self.base.scalar_functions().get(name);
            return function.filter(|function| function.signature().volatility != Volatility::Stable).cloned();
        }
        session::find(name, &self.environment)
            .or_else(|| advisory::find(name, &self.environment))
            .or_else(|| self.relations.function(name, &self.environment))
            .or_else(|| self.base.scalar_functions().get(name).cloned())
    }

    fn get_higher_order_meta(&self, name: &str) -> Option<Arc<HigherOrderUDF>> {
        self.base.higher_order_functions().get(name).cloned()
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        if HIDDEN_AGGREGATES.contains(&name) {
            return None;
        }
        self.base.aggregate_functions().get(name).cloned()
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        self.base.window_functions().get(name).cloned()
    }

    fn get_variable_type(&self, _names: &[String]) -> Option<DataType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        self.base.config_options()
    }

    // Names that DataFusion suggests for misspelt functions. Its real list contains functions that PostgreSQL does not
    // have. An empty list would make it report an internal error instead of the missing function.
    fn udf_names(&self) -> Vec<String> {
        vec!["?".to_owned()]
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        Vec::new()
    }

    fn udaf_names(&self) -> Vec<String> {
        vec!["?".to_owned()]
    }

    fn udwf_names(&self) -> Vec<String> {
        Vec::new()
    }
}
