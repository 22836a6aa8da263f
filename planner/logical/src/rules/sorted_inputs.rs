//! `array_agg(v)` and `row_number() OVER ()` see the rows of a sorted subquery in its order in PostgreSQL. DataFusion
//! removes a sort that no operator requires, unless a limit follows it.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::functions::math::expr_fn::random;
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, Limit, LogicalPlan, LogicalPlanBuilder, MaterializedCte,
    MaterializedCtePlan, Window, WindowFunctionDefinition, lit,
};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::limit::LocalLimitExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use meridian_fragment::TreeWalk;
use meridian_fragment::join::ExecPlanRef;

use super::barrier::SecurityBarrier;
use super::decorrelate::{outer_columns, subquery_of};
use super::inherited_order::{BranchRows, KeyedRows, is_union};

/// A limit that no input reaches.
pub(crate) const ALL_ROWS: usize = i64::MAX as usize;

pub(crate) fn keep_order(plan: LogicalPlan) -> Result<LogicalPlan> {
    let is_ordered = match &plan {
        LogicalPlan::Aggregate(aggregate) => aggregate.aggr_expr.iter().any(shows_order),
        LogicalPlan::Window(window) => window.window_expr.iter().any(shows_order),
        _ => false,
    };
    if !is_ordered {
        return Ok(plan);
    }
    // A correlated plan becomes a join, which keeps no order.
    let is_joined = !plan.all_out_ref_exprs().is_empty() || joins_after_sort(&plan);
    let explicit = match &plan {
        LogicalPlan::Aggregate(aggregate) if is_joined || is_union(&aggregate.input) => ordered_aggregate(aggregate)?,
        LogicalPlan::Window(window) if is_joined => ordered_window(window)?,
        _ => None,
    };
    explicit.map_or_else(|| plan.map_children(limit_sort).data(), Ok)
}

/// Sorts a statement's rows again, if the join of a subquery has mixed them since the sort of their input.
pub(crate) fn restore_order(plan: LogicalPlan) -> Result<LogicalPlan> {
    if !matches!(plan, LogicalPlan::Projection(_)) || !joins_after_sort(&plan) {
        return Ok(plan);
    }
    let Some(rows) = KeyedRows::of(&plan, BranchRows::None)? else { return Ok(plan) };
    LogicalPlanBuilder::from(rows.sorted(None).plan)
        .project(plan.schema().columns().into_iter().map(Expr::Column))?
        .build()
}

/// Whether an operator, or one between it and the source of its rows, has a subquery that reads these rows.
fn joins_after_sort(mut plan: &LogicalPlan) -> bool {
    let is_join = |part: &Expr| {
        let is_value = matches!(part, Expr::ScalarSubquery(_));
        subquery_of(part).map_or(Ok(false), |inner| Ok(!is_value || !outer_columns(&inner.subquery)?.is_empty()))
    };
    loop {
        if plan.expressions().iter().any(|expr| expr.exists(is_join).unwrap_or(true)) {
            return true;
        }
        plan = plan.inputs()[0];
        let keeps_order =
            matches!(plan, LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_));
        if !keeps_order && SecurityBarrier::of(plan).is_none() {
            return false;
        }
    }
}

/// The aggregate with the order of its input as the ORDER BY of its calls.
fn ordered_aggregate(aggregate: &Aggregate) -> Result<Option<LogicalPlan>> {
    let Some(rows) = KeyedRows::of(&aggregate.input, BranchRows::All)? else { return Ok(None) };
    let mut calls = aggregate.aggr_expr.clone();
    // DataFusion sorts the input for one order, and `string_agg` cannot sort by itself.
    let is_text = |item: &Expr| matches!(item.clone().unalias(), Expr::AggregateFunction(call) if call.func.name() == "string_agg");
    let has_one_order = calls.iter().any(is_text);
    for item in &mut calls {
        let Expr::AggregateFunction(mut call) = item.clone().unalias() else { continue };
        if has_one_order && !call.params.order_by.is_empty() {
            return Ok(None);
        }
        if shows_order(item) && !call.params.distinct {
            call.params.order_by.clone_from(&rows.order);
            let name = item.schema_name().to_string();
            *item = Expr::AggregateFunction(call).alias(name);
        }
    }
    Ok(Some(LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(rows.plan), aggregate.group_expr.clone(), calls)?)))
}

/// The window with the order of its input as its ORDER BY, unless a function asks which rows are peers.
fn ordered_window(window: &Window) -> Result<Option<LogicalPlan>> {
    const BY_POSITION: [&str; 7] = ["row_number", "lag", "lead", "ntile", "first_value", "last_value", "nth_value"];
    let Some(rows) = KeyedRows::of(&window.input, BranchRows::All)? else { return Ok(None) };
    let mut calls = Vec::with_capacity(window.window_expr.len());
    for item in &window.window_expr {
        let Expr::WindowFunction(mut call) = item.clone().unalias() else { return Ok(None) };
        let is_aggregate = matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_));
        if !(shows_order(item) && (is_aggregate || BY_POSITION.contains(&call.fun.name()))) {
            return Ok(None);
        }
        call.params.order_by.clone_from(&rows.order);
        calls.push(Expr::WindowFunction(call).alias(item.schema_name().to_string()));
    }
    Ok(Some(LogicalPlan::Window(Window::try_new(calls, Arc::new(rows.plan))?)))
}

/// Lets an optimized plan return the rows before a failing one, as any plan below a limit does.
pub(crate) fn with_deferred_errors(plan: LogicalPlan) -> Result<LogicalPlan> {
    // A limit would move below a select list, but it moves below no filter.
    let is_filter = matches!(plan, LogicalPlan::Filter(_));
    let rows = LogicalPlanBuilder::from(plan);
    let rows = if is_filter { rows } else { rows.filter(random().lt(lit(2.0)))? };
    rows.limit(0, Some(ALL_ROWS))?.build()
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
        // DataFusion removes OFFSET 0, which therefore keeps no sort.
        LogicalPlan::Limit(Limit { skip: None, fetch: None, .. }) => plan.map_children(limit_sort),
        _ if SecurityBarrier::of(&plan).is_some() => plan.map_children(limit_sort),
        LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) => {
            let continuation = Arc::new(keep_sort(Arc::unwrap_or_clone(cte.continuation))?);
            let cte = MaterializedCte { continuation, ..cte };
            Ok(Transformed::yes(LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte))))
        }
        _ => Ok(Transformed::no(plan)),
    }
}

/// Takes [`ALL_ROWS`] out of sorts again. With any limit a sort is a heap, which cannot spill.
#[derive(Debug)]
pub(super) struct SpillingSorts;

impl PhysicalOptimizerRule for SpillingSorts {
    fn name(&self) -> &'static str {
        "spilling_sorts"
    }

    fn schema_check(&self) -> bool {
        false
    }

    fn optimize(&self, plan: ExecPlanRef, _config: &ConfigOptions) -> Result<ExecPlanRef> {
        let spilling = plan.transform_up(|node| {
            let Some(heap) = node.downcast_ref::<SortExec>().filter(|sort| sort.fetch() >= Some(ALL_ROWS)) else {
                return Ok(Transformed::no(node));
            };
            let sort = SortExec::new(heap.expr().clone(), Arc::clone(heap.input()))
                .with_preserve_partitioning(heap.preserve_partitioning());
            Ok(Transformed::yes(Arc::new(LocalLimitExec::new(Arc::new(sort), ALL_ROWS)) as ExecPlanRef))
        });
        spilling.data()
    }
}

#[cfg(test)]
mod tests {
    use datafusion::functions_aggregate::expr_fn::array_agg;
    use datafusion::prelude::{col, dataframe};

    use super::*;

    #[tokio::test]
    async fn datafusion_still_needs_limits_above_sorts() -> Result<()> {
        let sorted = dataframe!("k" => [2, 1])?.sort_by(vec![col("k")])?;
        let plan = sorted.aggregate(vec![], vec![array_agg(col("k"))])?.create_physical_plan().await?;

        assert!(!plan.exists(|node| Ok(node.is::<SortExec>()))?, "the sort stays: delete `limit_sort`");
        Ok(())
    }
}
