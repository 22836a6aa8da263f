//! Sorts by functions that wait for other nodes, such as `pg_total_relation_size`. DataFusion awaits them in
//! projections but not in sorts, so their values become columns below the sort. A join condition with such a function
//! becomes a filter above the join.

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Expr, Filter, Join, JoinType, LogicalPlan, Projection, Sort};
use meridian_fragment::TreeWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_syntax::output_names::HIDDEN;

pub(crate) fn project_awaited_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    plan.transform_up(|plan| match plan {
        LogicalPlan::Sort(sort) if sort.expr.iter().any(|key| is_awaited(&key.expr)) => {
            project(sort).map(Transformed::yes)
        }
        LogicalPlan::Join(join) if join.filter.as_ref().is_some_and(is_awaited) => {
            filter_above(join).map(Transformed::yes)
        }
        plan => Ok(Transformed::no(plan)),
    })
    .data()
}

fn is_awaited(expr: &Expr) -> bool {
    expr.exists(|part| Ok(matches!(part, Expr::ScalarFunction(call) if call.func.as_async().is_some())))
        .unwrap_or(false)
}

fn filter_above(mut join: Join) -> Result<LogicalPlan> {
    let (JoinType::Inner, Some(condition)) = (join.join_type, join.filter.take()) else {
        let error =
            SqlError::unsupported("only inner joins can have a condition with a function that asks other nodes");
        return Err(external(error.with_hint("Call the function in the select list of a subquery.")));
    };
    Filter::try_new(condition, LogicalPlan::Join(join).into()).map(LogicalPlan::Filter)
}

fn project(mut sort: Sort) -> Result<LogicalPlan> {
    let shown: Vec<Expr> = sort.input.schema().columns().into_iter().map(Expr::Column).collect();
    let mut all = shown.clone();
    for (place, key) in sort.expr.iter_mut().enumerate() {
        let name = format!("{HIDDEN}key{place}");
        all.push(std::mem::replace(&mut key.expr, Expr::Column(Column::new_unqualified(&name))).alias(name));
    }
    sort.input = LogicalPlan::Projection(Projection::try_new(all, sort.input)?).into();
    Projection::try_new(shown, LogicalPlan::Sort(sort).into()).map(LogicalPlan::Projection)
}
