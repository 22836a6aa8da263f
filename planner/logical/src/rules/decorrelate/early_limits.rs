//! Moves ORDER BY and LIMIT below a select list whose subqueries may fail or are many. They then run for few rows.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::{Expr, Limit, LogicalPlan, Projection, Sort};
use meridian_fragment::PlanWalk;

use super::early_filters::has_partial_subquery;
use super::nearest::below;
use super::scope::{has_many_subqueries, has_subquery};

pub(super) fn limit_early(plan: LogicalPlan) -> Result<LogicalPlan> {
    let moved = plan.transform_up_nested(|node| {
        let moved = if let LogicalPlan::Limit(limit) = &node { below_list(limit)? } else { None };
        Ok(moved.map_or(Transformed::no(node), Transformed::yes))
    });
    moved.data()
}

fn below_list(limit: &Limit) -> Result<Option<LogicalPlan>> {
    let (order, list) = match limit.input.as_ref() {
        LogicalPlan::Sort(Sort { expr, input, fetch: None }) => (expr.as_slice(), input.as_ref()),
        other => (&[][..], other),
    };
    let is_wide = has_many_subqueries(list)?;
    let LogicalPlan::Projection(list) = list else { return Ok(None) };
    if !(is_wide || list.expr.iter().any(has_partial_subquery)) || !limit.input.all_out_ref_exprs().is_empty() {
        return Ok(None);
    }
    let items: Vec<Expr> = list.expr.iter().cloned().map(Expr::unalias).collect();
    let mut keys = Vec::with_capacity(order.len());
    for key in order {
        match below(&key.expr, &list.schema, &items)? {
            Some(expr) if !has_subquery(&expr) && !expr.is_volatile() => keys.push(key.with_expr(expr)),
            _ => return Ok(None),
        }
    }
    let sorted = |input: Arc<LogicalPlan>, expr: Vec<_>| {
        if expr.is_empty() { input } else { Arc::new(LogicalPlan::Sort(Sort { expr, input, fetch: None })) }
    };
    let first = LogicalPlan::Limit(Limit { input: sorted(Arc::clone(&list.input), keys), ..limit.clone() });
    let list = LogicalPlan::Projection(Projection::try_new(list.expr.clone(), Arc::new(first))?);
    // The joins of the subqueries keep no order. The second limit keeps the optimizer from dropping the sort.
    let input = sorted(Arc::new(list), order.to_vec());
    Ok(Some(LogicalPlan::Limit(Limit { input, skip: None, fetch: limit.fetch.clone() })))
}
