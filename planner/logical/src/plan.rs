//! Plans a statement's queries and expressions: binds them, lowers them, and runs the rules in order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::evaluation::PlanHazards;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_base::supervision::interruptible;
use meridian_planner_binder::binder::{
    Binder, ClauseKind, QueryParameter, QueryParameters, QueryPurpose, SuppliedRelation,
};
use meridian_planner_binder::catalog::TargetCatalog;
use meridian_planner_binder::registry::{self, FunctionImpl, Volatility};
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::tree::{self, BoundDistinct, BoundQuery, ConditionalKind, ExprKind, OrderKey};
use meridian_planner_binder::types::DomainTypes;
use meridian_planner_binder::types::{BoundField, EnumTypes, ExprType};
use meridian_planner_binder::variables::{StatementVariables, VariableScope};
use meridian_proto::SqlType;
use meridian_proto::modifier::{ARRAY_OID_BIT, TypeModifier};
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::Column;
use parking_lot::Mutex;
use sqlparser::ast;

use crate::expansion::check_size;
use crate::functions::{session, simplified};
use crate::generic_plan::GenericPlanBuilder;
use crate::generic_values::{check_reusable, with_compilable_parameters};
use crate::lower::{LoweringContext, QueryLowering, calls_routine};
use crate::names::NameResolver;
use crate::parameters::parameter_uses;
use crate::passes::{SpecialCalls, join_subqueries, optimize};
use crate::relations::RelationProvider;
use crate::rules::denied_calls::{DeniedCall, check_calls};
use crate::rules::effects::blocking;
use crate::rules::guards::guard;
use crate::rules::nested_cases::split_cases;
use crate::rules::sorted_inputs::with_deferred_errors;
use crate::subplan::with_growing_batches;

/// The planner of one statement.
pub struct StatementPlanner<'a> {
    pub(crate) base: &'a SessionState,
    environment: Arc<StatementEnvironment>,
    relations: &'a dyn RelationProvider,
    generic: Option<&'a GenericPlanBuilder<'a>>,
    parameters: Mutex<QueryParameters>,
    is_described: bool,
    is_tied_to_statement: AtomicBool,
}

/// A query's plan before the optimizer.
pub struct UnoptimizedPlan {
    pub plan: LogicalPlan,
    pub columns: Vec<OutputColumn>,
    /// Whether the query has row locks, which only the plans of a bound statement take.
    pub locks_rows: bool,
    pub hazards: PlanHazards,
    calls: SpecialCalls,
    denied_calls: Vec<DeniedCall>,
}

/// An expression over single rows, ready to be compiled.
pub struct PlannedExpr {
    pub expr: Expr,
    pub data_type: DataType,
    pub column: OutputColumn,
    pub accesses: Vec<StateAccess>,
}

/// The clause that values stand in, and the columns to which they are assigned.
#[derive(Clone, Copy, Default)]
pub struct AssignmentContext<'a> {
    pub clause: ClauseKind,
    pub columns: &'a [&'a Column],
}

impl<'a> AssignmentContext<'a> {
    pub fn to(clause: ClauseKind, columns: &'a [&'a Column]) -> Self {
        Self { clause, columns }
    }
}

impl<'a> StatementPlanner<'a> {
    pub fn new(
        base: &'a SessionState,
        environment: Arc<StatementEnvironment>,
        relations: &'a dyn RelationProvider,
    ) -> Self {
        Self {
            base,
            environment,
            relations,
            generic: None,
            parameters: Mutex::default(),
            is_described: false,
            is_tied_to_statement: false.into(),
        }
    }

    #[must_use]
    pub fn with_parameters(self, values: &[ScalarValue]) -> Self {
        let variables = variables_of(&self.environment, values);
        self.with(values.iter().cloned().map(QueryParameter::Value).collect(), false).with_variables(variables)
    }

    #[must_use]
    pub fn with_variables(mut self, variables: Option<StatementVariables>) -> Self {
        self.parameters.get_mut().variables = variables;
        self
    }

    /// The parameters of the variables whose values have become a part of the plan; `None` outside of routines.
    pub fn inlined_variables(&self) -> Option<BTreeSet<usize>> {
        Some(self.parameters.lock().variables.as_ref()?.inlined.clone())
    }

    /// For a statement that is only described. A parameter that is declared a text is as open as its value will be.
    #[must_use]
    pub fn with_types(self, known: &[Option<SqlType>]) -> Self {
        let parameter = |known: &Option<SqlType>| known.as_ref().map_or(QueryParameter::Open, QueryParameter::declared);
        self.with(known.iter().map(parameter).collect(), true)
    }

    /// For a plan that is to be cached.
    #[must_use]
    pub fn with_plan_parameters(self, generic: &'a GenericPlanBuilder<'a>) -> Self {
        let mut planner = self.with(generic.parameters(), false).with_variables(generic.variables.clone());
        let parameters = planner.parameters.get_mut();
        parameters.lifted_count = generic.generic_constants().count();
        Self { generic: Some(generic), ..planner }
    }

    fn with(self, all: Vec<QueryParameter>, is_described: bool) -> Self {
        Self {
            parameters: Mutex::new(QueryParameters { all, may_grow: is_described, ..QueryParameters::default() }),
            is_described,
            ..self
        }
    }

    pub fn environment(&self) -> &Arc<StatementEnvironment> {
        &self.environment
    }

    pub fn cluster_version(&self) -> ClusterVersion {
        self.relations.cluster_version()
    }

    pub fn enums(&self) -> EnumTypes {
        self.relations.enums()
    }

    pub fn domains(&self) -> DomainTypes {
        self.relations.objects().domains()
    }

    /// The type by which a column's values are read from clients. The catalog has text for a composite type.
    pub fn type_of(&self, column: &Column) -> SqlType {
        let oid = column.modifier.and_then(TypeModifier::type_oid);
        let composite = oid.and_then(|oid| self.relations.objects().composite(oid & !ARRAY_OID_BIT));
        composite.map_or_else(|| column.sql_type.clone(), |record| column.sql_type.with_record(record))
    }

    /// The types that the parameters have got so far.
    pub fn parameter_types(&self) -> Vec<Option<ExprType>> {
        let known = |parameter: &QueryParameter| {
            if let QueryParameter::Typed(parameter_type) = parameter { Some(parameter_type.clone()) } else { None }
        };
        self.parameters.lock().all.iter().map(known).collect()
    }

    /// The value of a name, an OID or an enum arrives as a string or a bigint, and each of its uses converts it alone.
    /// Lets such parameters of a described query be bound in that way, and returns whether any has several uses.
    pub fn retype_shared_parameters(&self, query: &ast::Query) -> bool {
        let as_sent = |parameter: &QueryParameter| match parameter {
            QueryParameter::Typed(own @ (ExprType::Catalog(_) | ExprType::Enum(_))) => Some(match own.sql_type(None) {
                SqlType::Text => QueryParameter::Value(ScalarValue::Utf8(None)),
                other => QueryParameter::declared(&other),
            }),
            _ => None,
        };
        let mut parameters = self.parameters.lock();
        if !parameters.all.iter().any(|parameter| as_sent(parameter).is_some()) {
            return false;
        }

        let uses = parameter_uses(query);
        let mut has_changed = false;
        for (number, parameter) in (1_usize..).zip(&mut parameters.all) {
            if uses.get(&number).is_some_and(|count| *count > 1)
                && let Some(sent) = as_sent(parameter)
            {
                *parameter = sent;
                has_changed = true;
            }
        }
        has_changed
    }

    pub(crate) fn statement(&self) -> LoweringContext<'_> {
        let Self { base, ref environment, relations, generic, is_described, .. } = *self;
        LoweringContext { base, environment, relations, generic, is_described, with_binder }
    }

    pub(crate) fn bound(
        &self,
        bind: impl Fn(Binder<'_>) -> Result<BoundQuery, SqlError>,
    ) -> Result<BoundQuery, SqlError> {
        self.run_binder(|binder, _| bind(binder))
    }

    /// Runs the binder. If that has given a parameter its type, it runs again for the uses before the deciding one.
    pub(crate) fn run_binder<T>(
        &self,
        bind: impl for<'b> Fn(Binder<'b>, &'b dyn TargetCatalog) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let names = NameResolver::new(self.statement());
        let mut parameters = self.parameters.lock();
        let before = if parameters.may_grow { Some(parameters.all.clone()) } else { None };
        let text_count = parameters.texts.len();
        parameters.string_places.clear();

        let format = &self.environment.format;
        let bind_once = |parameters: &mut QueryParameters| bind(Binder::new(&names, format, parameters), &names);
        let bound = parameters.bind_in_either_reading(bind_once)?;
        if before.is_none_or(|before| before == parameters.all) && parameters.texts.len() == text_count {
            return Ok(bound);
        }
        parameters.bind_in_either_reading(bind_once)
    }

    /// Resolves a query without planning it.
    pub fn bind(&self, query: &ast::Query) -> Result<BoundQuery, SqlError> {
        interruptible(|| self.bound(|binder| binder.bind_query(query, QueryPurpose::default())))
    }

    pub fn query(&self, query: &ast::Query) -> Result<UnoptimizedPlan, SqlError> {
        self.assigned(query, AssignmentContext::default())
    }

    /// Plans a query whose values are converted to the types of a table's columns.
    pub fn assigned(&self, query: &ast::Query, assignment: AssignmentContext<'_>) -> Result<UnoptimizedPlan, SqlError> {
        let columns = self.fields_of(assignment);
        let purpose = QueryPurpose { clause: assignment.clause, columns: &columns };
        interruptible(|| self.lowered(&self.bound(|binder| binder.bind_query(query, purpose))?, purpose))
    }

    pub(crate) fn fields_of(&self, assignment: AssignmentContext<'_>) -> Vec<BoundField> {
        let names = NameResolver::new(self.statement());
        assignment.columns.iter().map(|column| names.field(&column.field())).collect()
    }

    fn lowered(&self, query: &BoundQuery, purpose: QueryPurpose<'_>) -> Result<UnoptimizedPlan, SqlError> {
        let mut lowering = QueryLowering::new(self.statement());
        let sorted = with_order_of_keys(query);
        let query = sorted.as_ref().unwrap_or(query);
        let limited = self.environment.evaluation.get().rows_max.and_then(|count| with_limit_on_calls(query, count));

        let (plan, columns) = lowering.statement(limited.as_ref().unwrap_or(query), purpose)?;
        Ok(UnoptimizedPlan { locks_rows: query.locks_rows, ..self.analyzed(plan, columns, &lowering)? })
    }

    pub(crate) fn analyzed(
        &self,
        mut plan: LogicalPlan,
        columns: Vec<OutputColumn>,
        lowering: &QueryLowering<'_>,
    ) -> Result<UnoptimizedPlan, SqlError> {
        check_size(&plan)?;
        let hazards = lowering.hazards(&plan)?;
        self.environment.evaluation.note(hazards);

        if lowering.has_subqueries {
            plan = join_subqueries(plan, self.base, &self.environment)?;
        }

        Ok(UnoptimizedPlan {
            plan,
            columns,
            locks_rows: false,
            hazards,
            calls: SpecialCalls { stream_rows: lowering.streams_rows, ..lowering.special_calls() },
            denied_calls: lowering.denied_calls.clone(),
        })
    }

    pub fn optimize(&self, planned: UnoptimizedPlan) -> Result<LogicalPlan, SqlError> {
        check_calls(&planned.plan, &planned.denied_calls, self.base)?;

        let mut plan = optimize(planned.plan, self.base, planned.calls)?;
        let evaluation = self.environment.evaluation.get();
        if planned.calls.grow_batches {
            plan = with_growing_batches(plan, evaluation.stops_early || evaluation.rows_max.is_some())?;
        }

        let defers_errors = planned.hazards.fails_in_batches && evaluation.stops_early;
        Ok(if defers_errors { with_deferred_errors(plan)? } else { plan })
    }

    /// Plans an expression over single rows of `schema`. It is not simplified, so all its calls can still be seen.
    pub fn value(
        &self,
        value: &ast::Expr,
        schema: &DFSchema,
        to: AssignmentContext<'_>,
    ) -> Result<PlannedExpr, SqlError> {
        let names = NameResolver::new(self.statement());
        let mut rows = Vec::<SuppliedRelation>::new();
        for (qualifier, field) in schema.iter() {
            let name = qualifier.map_or("", |qualifier| qualifier.table());
            match rows.last_mut().filter(|last| last.name == name) {
                Some(last) => last.columns.push(names.field(field)),
                None => rows.push(SuppliedRelation { name: name.to_owned(), columns: vec![names.field(field)] }),
            }
        }

        let columns = self.fields_of(to);
        let purpose = QueryPurpose { clause: to.clause, columns: &columns };
        interruptible(|| {
            let query = self.bound(|binder| binder.bind_values(&[value], &rows, purpose))?;
            // A generated column is immutable.
            if to.clause != ClauseKind::Generation && is_tied_to_statement(&query) {
                self.is_tied_to_statement.store(true, Ordering::Relaxed);
            }

            let mut lowering = QueryLowering::new(self.statement());
            let lowered = lowering.over_rows(&query, schema, purpose)?.pop();
            let (value, column) = match lowered {
                Some(lowered) if !lowering.has_subqueries => lowered,
                _ => return Err(SqlError::unsupported(format!("{value} needs a query"))),
            };
            Ok(PlannedExpr {
                expr: value.expr,
                data_type: value.data_type,
                column,
                accesses: StateAccess::within(&query.targets[0]),
            })
        })
    }

    /// Whether an expression of [`Self::value`] has captured the snapshot or the start time of this statement.
    pub fn is_tied_to_statement(&self) -> bool {
        self.is_tied_to_statement.load(Ordering::Relaxed)
    }

    /// Compiles an expression of [`Self::value`].
    pub fn compile(&self, expr: Expr, schema: &Arc<DFSchema>) -> Result<Arc<dyn PhysicalExpr>, SqlError> {
        if self.generic.is_some() {
            check_reusable(&expr)?;
        }

        let expr = simplified(self.base, blocking(expr)?, schema)?;
        let expr = split_cases(guard(expr, schema)?.data, schema, self.base)?;
        let expr = if self.generic.is_some() { with_compilable_parameters(expr)? } else { expr };
        Ok(self.base.create_physical_expr(expr, schema)?)
    }

    /// The value of an expression without columns; `None` if it may differ each time.
    pub fn folded(&self, expr: Expr) -> Result<Option<ScalarValue>, SqlError> {
        Ok(simplified(self.base, expr, &Arc::new(DFSchema::empty()))?.as_literal().cloned())
    }
}

fn with_binder(statement: LoweringContext<'_>, bind: &mut dyn FnMut(Binder<'_>)) {
    let names = NameResolver::new(statement);
    bind(Binder::new(&names, &statement.environment.format, &mut QueryParameters::default()));
}

/// The variables of a routine's statement. The queries that a session makes for itself meanwhile have no parameters.
pub fn variables_of(environment: &StatementEnvironment, parameters: &[ScalarValue]) -> Option<StatementVariables> {
    let scope = environment.variables.as_ref()?.downcast_ref::<Arc<dyn VariableScope>>()?;
    if parameters.is_empty() {
        return None;
    }
    Some(StatementVariables::new(Arc::clone(scope), parameters.len()))
}

/// PostgreSQL sorts for DISTINCT ON, and programs count on that order also without ORDER BY. With an ORDER BY,
/// sets in the select list would be computed after DISTINCT ON, so such a query stays as it is.
pub(crate) fn with_order_of_keys(query: &BoundQuery) -> Option<BoundQuery> {
    let Some(BoundDistinct::On(keys)) = &query.distinct else { return None };
    if !query.order.is_empty() || !query.sets.is_empty() {
        return None;
    }

    let order = keys.iter().map(|key| OrderKey { by: *key, is_descending: false, nulls_first: false }).collect();
    Some(BoundQuery { order, ..query.clone() })
}

/// A query that makes no calls for the rows after the first `count`; `None` if the difference is unobservable.
fn with_limit_on_calls(query: &BoundQuery, count: usize) -> Option<BoundQuery> {
    let has_one_row = query.relations.is_empty() && query.sets.is_empty();
    if has_one_row || query.volatility != Volatility::Effects && !calls_routine(query) {
        return None;
    }
    with_limit(query, count)
}

/// A query that ends after `count` rows, if its own limit allows that.
#[must_use]
pub fn with_limit(query: &BoundQuery, count: usize) -> Option<BoundQuery> {
    if query.with_ties {
        return None;
    }

    let count =
        tree::BoundExpr::new(ExprKind::Constant(ScalarValue::Int64(Some(count.try_into().ok()?))), ExprType::Int8);
    let limit = match query.limit.clone() {
        Some(own) => tree::BoundExpr::new(ExprKind::Choice(ConditionalKind::Least, vec![own, count]), ExprType::Int8),
        None => count,
    };
    Some(BoundQuery { limit: Some(limit), ..query.clone() })
}

fn is_tied_to_statement(query: &BoundQuery) -> bool {
    query.any(&mut |part, _| {
        let ExprKind::Call(call) = &part.node else { return false };
        matches!(call.function.implementation, FunctionImpl::Routine(_))
            || session::is_tied_to_statement(&call.function.name)
            || call.body.as_deref().is_some_and(is_tied_to_statement)
    })
}

/// Whether a built-in function has this name.
pub fn is_built_in(name: &str) -> bool {
    !registry::find(name).is_empty()
}
