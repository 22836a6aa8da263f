//! Aggregates and window functions within each set of keys.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, DFSchema, ExprSchema, JoinType, Result};
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{Aggregate, Distinct, Expr, LogicalPlan, LogicalPlanBuilder, Window, lit, when};
use meridian_fragment::TreeWalk;

use super::{CorrelationDomain, DecorrelatedPlan, columns_of, key_columns, select, unsupported};
use crate::rules::decorrelate::plain::{AllowedCorrelation, is_plain};

impl CorrelationDomain<'_> {
    pub(super) fn aggregate(&self, aggregate: &Aggregate) -> Result<DecorrelatedPlan> {
        if aggregate.aggr_expr.iter().any(belongs_to_outer_query) {
            return Err(unsupported("an aggregate of outer columns"));
        }
        if aggregate.group_expr.is_empty() {
            let groups_first = self.is_partial && is_plain(&aggregate.input, AllowedCorrelation::Equalities)?;
            return if groups_first { self.one_group(aggregate) } else { self.one_row(aggregate) };
        }
        self.groups(aggregate)
    }

    fn groups(&self, aggregate: &Aggregate) -> Result<DecorrelatedPlan> {
        if aggregate.group_expr.iter().any(|expr| matches!(expr, Expr::GroupingSet(_))) {
            return Err(unsupported("grouping sets"));
        }
        let schema = aggregate.input.schema();
        let DecorrelatedPlan { plan: input, keys } =
            self.push_for(&aggregate.input, aggregate.group_expr.iter().chain(&aggregate.aggr_expr))?;
        let groups = self.all_resolved(&aggregate.group_expr, &keys, schema)?;
        let aggregates = self.all_resolved(&aggregate.aggr_expr, &keys, schema)?;
        self.within_keys(DecorrelatedPlan { plan: input, keys }, groups, aggregates, &aggregate.schema)
    }

    pub(super) fn distinct(&self, input: &LogicalPlan) -> Result<DecorrelatedPlan> {
        let rows = self.push(input)?;
        if rows.keys.iter().any(|key| self.is_carried(key, rows.plan.schema())) {
            return self.within_keys(rows, columns_of(input.schema()), Vec::new(), input.schema());
        }
        Ok(DecorrelatedPlan { plan: LogicalPlan::Distinct(Distinct::All(Arc::new(rows.plan))), keys: rows.keys })
    }

    /// Aggregates the rows of each set of keys. `schema` names the groups and the aggregates.
    fn within_keys(
        &self,
        DecorrelatedPlan { plan: input, keys }: DecorrelatedPlan,
        groups: Vec<Expr>,
        mut aggregates: Vec<Expr>,
        schema: &DFSchema,
    ) -> Result<DecorrelatedPlan> {
        let (carried, grouped): (Vec<_>, Vec<_>) =
            keys.iter().cloned().partition(|key| self.is_carried(key, input.schema()));
        aggregates.extend(carried.iter().map(|key| first_value(key.clone().into(), Vec::new()).alias(&key.name)));
        let groups = key_columns(&grouped).chain(groups).collect();
        let plan = LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(input), groups, aggregates)?);
        let columns = columns_of(plan.schema()).into_iter().skip(grouped.len()).collect();
        select(plan, columns, schema, keys)
    }

    /// Whether a key passes an aggregate as a value. Grouping would turn -0 into 0, and the row number implies the key.
    fn is_carried(&self, key: &Column, schema: &DFSchema) -> bool {
        let may_have_floats = |data_type: &DataType| data_type.is_floating() || data_type.is_nested();
        self.rows.number().is_some() && schema.data_type(key).is_ok_and(may_have_floats)
    }

    /// An aggregate without GROUP BY returns a row even for an empty input. So every set of keys is joined to its rows.
    /// Keys without rows get one marked row, which all aggregates ignore.
    fn one_row(&self, aggregate: &Aggregate) -> Result<DecorrelatedPlan> {
        let mark = self.rows.names.next("row");
        let DecorrelatedPlan { plan: joined, keys } = self.for_all_keys(self.push(&aggregate.input)?, &mark)?;
        let is_row = Expr::Column(Column::new_unqualified(mark)).is_not_null();
        let aggregates = self.all_resolved(&aggregate.aggr_expr, &keys, aggregate.input.schema())?;
        let aggregates = aggregates.into_iter().map(|expr| only_of(expr, &is_row)).collect::<Result<Vec<_>>>()?;
        self.within_keys(DecorrelatedPlan { plan: joined, keys }, Vec::new(), aggregates, &aggregate.schema)
    }

    /// Like [`Self::one_row`], but shards can aggregate before the join. Keys without rows get the results for no rows.
    fn one_group(&self, aggregate: &Aggregate) -> Result<DecorrelatedPlan> {
        let mark = self.rows.names.next("row");
        let DecorrelatedPlan { plan, keys } = self.for_all_keys(self.groups(aggregate)?, &mark)?;
        let is_empty = Expr::Column(Column::new_unqualified(mark)).is_null();
        let mut columns = columns_of(&aggregate.schema);
        for ((column, call), field) in columns.iter_mut().zip(&aggregate.aggr_expr).zip(aggregate.schema.fields()) {
            if let Expr::AggregateFunction(call) = call.clone().unalias()
                && let default = call.func.default_value(field.data_type())?
                && !default.is_null()
            {
                *column = when(is_empty.clone(), lit(default)).otherwise(column.clone())?;
            }
        }
        select(plan, columns, &aggregate.schema, keys)
    }

    /// Adds a row for each set of keys that has none. Only in those is the new column `mark` NULL.
    pub(super) fn for_all_keys(&self, input: DecorrelatedPlan, mark: &str) -> Result<DecorrelatedPlan> {
        let columns = columns_of(input.plan.schema()).into_iter().chain([lit(true).alias(mark)]);
        let DecorrelatedPlan { plan: all, keys } = self.keys()?;
        let matches = self.matches_rows(&keys, &input);
        let rows = LogicalPlanBuilder::from(input.plan).project(columns)?.build()?;
        Ok(DecorrelatedPlan {
            plan: LogicalPlanBuilder::from(all).join_on(rows, JoinType::Left, matches)?.build()?,
            keys,
        })
    }

    pub(super) fn window(&self, window: &Window) -> Result<DecorrelatedPlan> {
        let schema = window.input.schema();
        let DecorrelatedPlan { plan: input, keys } = self.push_for(&window.input, &window.window_expr)?;
        let within_keys = |expr: Expr| {
            expr.transform_up(|expr| match expr {
                Expr::WindowFunction(mut function) => {
                    function.params.partition_by.extend(key_columns(&keys));
                    Ok(Transformed::yes(Expr::WindowFunction(function)))
                }
                expr => Ok(Transformed::no(expr)),
            })
            .data()
        };
        let exprs = self.all_resolved(&window.window_expr, &keys, schema)?;
        let exprs = exprs.into_iter().map(within_keys).collect::<Result<Vec<_>>>()?;
        let plan = LogicalPlan::Window(Window::try_new(exprs, Arc::new(input))?);
        let mut columns = columns_of(plan.schema());
        let width = schema.fields().len();
        columns.drain(width..width + keys.len());
        select(plan, columns, &window.schema, keys)
    }
}

/// Adds a condition to the FILTER of an aggregate.
fn only_of(expr: Expr, condition: &Expr) -> Result<Expr> {
    let filtered = expr.transform_up(|expr| match expr {
        Expr::AggregateFunction(AggregateFunction { func, mut params }) => {
            let filter = match params.filter.take() {
                Some(filter) => condition.clone().and(*filter),
                None => condition.clone(),
            };
            params.filter = Some(Box::new(filter));
            Ok(Transformed::yes(Expr::AggregateFunction(AggregateFunction { func, params })))
        }
        expr => Ok(Transformed::no(expr)),
    });
    filtered.data()
}

/// Whether an aggregate names only outer columns. SQL computes it over the rows of the outer query.
fn belongs_to_outer_query(expr: &Expr) -> bool {
    match expr {
        Expr::Alias(alias) => belongs_to_outer_query(&alias.expr),
        // The planner adds these to show a value of each group.
        Expr::AggregateFunction(function) if function.func.name() == "first_value" => false,
        _ => expr.contains_outer() && !expr.any_column_refs(),
    }
}
