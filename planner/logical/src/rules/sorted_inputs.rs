//! `array_agg(v)` and `row_number() OVER ()` see the rows of a sorted subquery in its order in PostgreSQL. DataFusion
//! removes a sort that no operator requires, unless a limit follows it.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::{
    Distinct, DistinctOn, Expr, LogicalPlan, LogicalPlanBuilder, MaterializedCte, MaterializedCtePlan,
};
use meridian_fragment::TreeWalk;

use super::barrier::SecurityBarrier;

/// A limit that no input reaches.
const ALL_ROWS: usize = i64::MAX as usize;

pub(crate) fn keep_order(plan: LogicalPlan) -> Result<LogicalPlan> {
    let is_ordered = match &plan {
        LogicalPlan::Aggregate(aggregate) => aggregate.aggr_expr.iter().any(shows_order),
        LogicalPlan::Window(window) => window.window_expr.iter().any(shows_order),
        _ => false,
    };
    if is_ordered { plan.map_children(limit_sort).data() } else { Ok(plan) }
}

/// Keeps the sort at the top of a plan, whatever comes to read its rows.
pub(crate) fn keep_sort(plan: LogicalPlan) -> Result<LogicalPlan> {
    limit_sort(plan).data()
}

/// Whether the rows of a plan have the order of a sort.
pub(crate) fn is_sorted(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Sort(_) | LogicalPlan::Distinct(Distinct::On(DistinctOn { sort_expr: Some(_), .. })) => true,
        LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) => is_sorted(&cte.continuation),
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_) | LogicalPlan::Limit(_) => {
            plan.inputs().into_iter().all(is_sorted)
        }
        _ => SecurityBarrier::of(plan).is_some() && plan.inputs().into_iter().all(is_sorted),
    }
}

fn shows_order(expr: &Expr) -> bool {
    match expr {
        Expr::Alias(alias) => shows_order(&alias.expr),
        Expr::AggregateFunction(call) => {
            call.params.order_by.is_empty() && matches!(call.func.name(), "array_agg" | "string_agg")
        }
        Expr::WindowFunction(call) => call.params.order_by.is_empty(),
        _ => false,
    }
}

fn limit_sort(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match plan {
        LogicalPlan::Sort(_) | LogicalPlan::Distinct(Distinct::On(DistinctOn { sort_expr: Some(_), .. })) => {
            LogicalPlanBuilder::from(plan).limit(0, Some(ALL_ROWS))?.build().map(Transformed::yes)
        }
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_) => {
            plan.map_children(limit_sort)
        }
        _ if SecurityBarrier::of(&plan).is_some() => plan.map_children(limit_sort),
        LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) => {
            let continuation = Arc::new(keep_sort(Arc::unwrap_or_clone(cte.continuation))?);
            let cte = MaterializedCte { continuation, ..cte };
            Ok(Transformed::yes(LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte))))
        }
        _ => Ok(Transformed::no(plan)),
    }
}
