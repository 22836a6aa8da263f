//! Sorts by functions that wait for other nodes, such as `pg_total_relation_size`. DataFusion awaits them in
//! projections but not in sorts, so their values become columns below the sort.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, Projection, Sort};

use super::names::HIDDEN;

pub(super) fn project_awaited_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    plan.transform_up(|plan| match plan {
        LogicalPlan::Sort(sort) if sort.expr.iter().any(|key| is_awaited(&key.expr)) => {
            project(sort).map(Transformed::yes)
        }
        plan => Ok(Transformed::no(plan)),
    })
    .data()
}

fn is_awaited(expr: &Expr) -> bool {
    expr.exists(|part| Ok(matches!(part, Expr::ScalarFunction(call) if call.func.as_async().is_some())))
        .unwrap_or(false)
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
