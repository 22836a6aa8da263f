//! Splits a fragment, so that several threads can each filter, join and aggregate some of the leaf's rows.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::{Result, internal_err};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};

use crate::broadcast_hash::BroadcastHashJoinExec;
use crate::leaf::ChunkScanExec;
use crate::once::plan_of;
use crate::scan_strategy::ScanStrategy;
use crate::timed::measured;
use crate::walk::TreeWalk;

type Plan = Arc<dyn ExecutionPlan>;

/// The part that each thread runs; `None` unless the fragment filters or aggregates plain rows in any order.
/// With `keeps_order`, rows that are not aggregated must come chunk by chunk.
#[must_use]
pub fn thread_part(fragment: &Plan, keeps_order: bool) -> Option<Plan> {
    if measured(fragment).is_some() {
        return None;
    } else if is_row_wise(fragment) && !keeps_order {
        let selects = |node: &Plan| Ok(node.is::<FilterExec>() || node.is::<BroadcastHashJoinExec>());
        return fragment.exists(selects).ok()?.then(|| Arc::clone(fragment));
    }
    partial_aggregate(fragment)
}

/// The fragment over the results of all runs of its [`thread_part`].
pub fn over_threads(fragment: &Plan, results: SendableRecordBatchStream) -> Result<Plan> {
    match (fragment.downcast_ref::<AggregateExec>(), fragment.children().as_slice()) {
        (Some(node), _) if *node.mode() == AggregateMode::Partial => plan_of(results),
        (Some(node), _) => step(node, AggregateMode::Final, plan_of(results)?),
        _ if is_row_wise(fragment) => plan_of(results),
        (None, [input]) => Arc::clone(fragment).replace_children(
            vec![over_threads(input, results)?],
            ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep),
        ),
        (None, _) => internal_err!("a fragment without a part for threads was split"),
    }
}

fn partial_aggregate(fragment: &Plan) -> Option<Plan> {
    let Some(node) = fragment.downcast_ref::<AggregateExec>() else {
        let is_above = fragment.is::<ProjectionExec>() || fragment.is::<FilterExec>() || fragment.is::<SortExec>();
        return partial_aggregate(fragment.children().first().filter(|_| is_above)?);
    };
    let is_divisible = is_row_wise(node.input())
        && node.limit_options().is_none()
        && !node.group_expr().has_grouping_set()
        && node.aggr_expr().iter().all(|function| has_small_state(function));
    match node.mode() {
        AggregateMode::Partial if is_divisible => Some(Arc::clone(fragment)),
        AggregateMode::Single if is_divisible => step(node, AggregateMode::Partial, Arc::clone(node.input())).ok(),
        _ => None,
    }
}

/// Whether each result follows from one plain row of the leaf.
fn is_row_wise(plan: &Plan) -> bool {
    if let Some(leaf) = plan.downcast_ref::<ChunkScanExec>() {
        return *leaf.strategy() == ScanStrategy::Rows;
    }
    let is_step = plan.is::<FilterExec>() || plan.is::<ProjectionExec>() || plan.is::<BroadcastHashJoinExec>();
    is_step && plan.fetch().is_none() && is_row_wise(plan.children()[0])
}

fn step(node: &AggregateExec, mode: AggregateMode, input: Plan) -> Result<Plan> {
    let groups = if mode == AggregateMode::Final { node.group_expr().as_final() } else { node.group_expr().clone() };
    let (functions, filters) = (node.aggr_expr().to_vec(), node.filter_expr().to_vec());
    Ok(Arc::new(AggregateExec::try_new(mode, groups, functions, filters, input, node.input_schema())?))
}

/// States that collect their values gain nothing from a second step, and would show another order in each run.
fn has_small_state(function: &AggregateFunctionExpr) -> bool {
    let is_scalar =
        |state: &DataType| state.is_primitive() || matches!(state, DataType::Boolean | DataType::LargeBinary);
    function.order_bys().is_empty()
        && function.state_fields().is_ok_and(|states| states.iter().all(|state| is_scalar(state.data_type())))
}
