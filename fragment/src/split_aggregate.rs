//! Splits the aggregate of a fragment, so that several threads can each aggregate some of the leaf's rows.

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

use crate::once::plan_of;
use crate::timed::measured;
use crate::trace::trace;
use crate::want::Want;

type Plan = Arc<dyn ExecutionPlan>;

/// The partial aggregate that each thread runs; `None` unless the fragment aggregates plain rows in any order.
#[must_use]
pub fn partial_aggregate(fragment: &Plan) -> Option<Plan> {
    let Some(node) = fragment.downcast_ref::<AggregateExec>() else {
        let is_above = fragment.is::<ProjectionExec>() || fragment.is::<FilterExec>() || fragment.is::<SortExec>();
        return partial_aggregate(fragment.children().first().filter(|_| is_above)?);
    };
    let is_divisible = *trace(node.input())?.leaf.want() == Want::Rows
        && measured(fragment).is_none()
        && node.limit_options().is_none()
        && !node.group_expr().has_grouping_set()
        && node.aggr_expr().iter().all(|function| has_small_state(function));
    match node.mode() {
        AggregateMode::Partial if is_divisible => Some(Arc::clone(fragment)),
        AggregateMode::Single if is_divisible => step(node, AggregateMode::Partial, Arc::clone(node.input())).ok(),
        _ => None,
    }
}

/// The fragment over the states that all runs of its [`partial_aggregate`] return.
pub fn over_states(fragment: &Plan, states: SendableRecordBatchStream) -> Result<Plan> {
    match (fragment.downcast_ref::<AggregateExec>(), fragment.children().as_slice()) {
        (Some(node), _) if *node.mode() == AggregateMode::Partial => plan_of(states),
        (Some(node), _) => step(node, AggregateMode::Final, plan_of(states)?),
        (None, [input]) => Arc::clone(fragment).replace_children(
            vec![over_states(input, states)?],
            ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep),
        ),
        (None, _) => internal_err!("a fragment without an aggregate was split"),
    }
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
