//! Gives growing batches to the operators of a lazy plan or a cursor that call a subplan. A call plans and runs its
//! subquery once for each batch, so ordinary batches would read the subquery's tables hundreds of times.
//!
//! Below a LIMIT, volatile calls then run ahead by a few times the rows so far, where they otherwise do by one batch.
//! Calls that could tell are made for single rows, and their statements do not come here.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Expr, ExprSchemable, Filter, LogicalPlan};
use meridian_fragment::TreeWalk;
use meridian_planner_binder::deeper;

use super::call::SubplanCall;
use crate::rules::partial_functions::is_fallible;
use crate::rules::sorted_inputs::with_deferred_errors;
use crate::serial::{SerialBatching, SerialNode};

/// Most ordinary batches in a grown one. With 8192 rows each, a million rows share one run of the subquery.
const FACTOR_MAX: usize = 128;
/// The same for an operator that computes strings or arrays, whose size is not known in advance.
const UNSIZED_FACTOR_MAX: usize = 16;

/// `is_limited`: whether a cursor or a LIMIT above the plan may leave rows unread, which then must not fail.
pub(crate) fn with_growing_batches(plan: LogicalPlan, is_limited: bool) -> Result<LogicalPlan> {
    let is_input_limited = match plan {
        LogicalPlan::Limit(_) => true,
        LogicalPlan::Aggregate(_) | LogicalPlan::Sort(_) => false,
        _ => is_limited,
    };
    let grow = |input| deeper(|| with_growing_batches(input, is_input_limited)).map(Transformed::yes);
    let plan = plan.map_children(grow).data()?;
    if !plan.expressions().iter().any(SubplanCall::reads_rows_within) {
        return Ok(plan);
    }
    if is_input_limited && may_be_endless(&plan)? {
        return Ok(plan);
    }

    let grown = match plan {
        LogicalPlan::Filter(filter) => grow_input(with_early_terms_apart(filter))?,
        LogicalPlan::Projection(_) => grow_input(plan)?,
        LogicalPlan::Aggregate(_) => return grow_input(plan),
        other => return Ok(other),
    };
    let grown = if is_limited { with_deferred_errors(grown)? } else { grown };
    Ok(SerialNode::rebatch(grown, SerialBatching::Split))
}

/// A recursion may rely on its reader to end it, and never fill a batch.
fn may_be_endless(plan: &LogicalPlan) -> Result<bool> {
    plan.exists(|node| Ok(matches!(node, LogicalPlan::RecursiveQuery(_))))
}

/// Terms that need not wait for a call stay next to the scan, so that the shards still apply them.
fn with_early_terms_apart(filter: Filter) -> LogicalPlan {
    let mut is_after_call = false;
    let (late, early): (Vec<_>, Vec<_>) = split_conjunction_owned(filter.predicate).into_iter().partition(|term| {
        let has_call = SubplanCall::is_within(term);
        is_after_call |= has_call;
        has_call || is_after_call && is_fallible(term)
    });

    let mut plan = Arc::unwrap_or_clone(filter.input);
    for predicate in [early, late].into_iter().filter_map(conjunction) {
        plan = LogicalPlan::Filter(Filter::new(predicate, Arc::new(plan)));
    }
    plan
}

fn grow_input(plan: LogicalPlan) -> Result<LogicalPlan> {
    let columns = plan.inputs()[0].schema();
    let is_unsized = plan.expressions().iter().any(|expr| computes_unsized_value(expr, columns));
    let batching = SerialBatching::Growing { factor_max: if is_unsized { UNSIZED_FACTOR_MAX } else { FACTOR_MAX } };
    plan.map_children(|input| Ok(Transformed::yes(SerialNode::rebatch(input, batching)))).data()
}

fn computes_unsized_value(expr: &Expr, columns: &DFSchema) -> bool {
    let is_unsized_call = |part: &Expr| {
        if !matches!(part, Expr::ScalarFunction(_)) {
            return Ok(false);
        }
        let value_type = part.get_type(columns)?;
        Ok(!value_type.is_primitive() && value_type != DataType::Boolean)
    };
    expr.exists(is_unsized_call).unwrap_or(true)
}
