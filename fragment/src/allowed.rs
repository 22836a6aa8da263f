//! The operators that a shard may run. They work on one partition, as streams, without tokio and without spilling. Any
//! other operator is rejected by name, at the gateway and at the data node.

use std::sync::Arc;

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result, plan_err};
use datafusion::physical_expr::expressions::{BinaryExpr, CaseExpr};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};

use crate::broadcast::BroadcastJoinExec;
use crate::broadcast_hash::BroadcastHashJoinExec;
use crate::buckets::BucketAggregateExec;
use crate::each_slot::EachSlotExec;
use crate::first_rows::{FirstRowsExec, FirstRowsMode};
use crate::functions::{is_known_aggregate, is_known_scalar};
use crate::gap_fill::GapFillExec;
use crate::leaf::ChunkScanExec;
use crate::metadata::MetadataAggregateExec;
use crate::portable_windows::is_portable_window;
use crate::series_join::SeriesJoinExec;
use crate::statistics::StatisticsExec;
use crate::walk::TreeWalk;
use crate::windows::is_window;

/// Most messages that an expression may nest on its way to a shard. A decoder follows 100 levels, and each operator of
/// a fragment takes two of them.
const NESTING_MAX: usize = 70;

/// Whether a shard may run this plan: allowed operators over [`ChunkScanExec`]s, with functions that it knows.
pub fn check_allowed(plan: &Arc<dyn ExecutionPlan>) -> Result<()> {
    let mut node = plan;
    loop {
        check_operator(node.as_ref())?;
        check_functions(node.as_ref())?;
        match node.children().as_slice() {
            [] => return Ok(()),
            [child] => node = child,
            [outer, inner] if node.is::<SeriesJoinExec>() => return check_allowed(outer).and(check_allowed(inner)),
            _ => return plan_err!("a fragment cannot hold {}", node.name()),
        }
    }
}

/// Whether a stage of a shuffle may run this operator, whatever its inputs are.
pub fn check_stage_operator(node: &dyn ExecutionPlan) -> Result<()> {
    let is_allowed = node.is::<AggregateExec>()
        || node.is::<FilterExec>()
        || node.is::<ProjectionExec>()
        || node.is::<SortExec>()
        || node.is::<FirstRowsExec>()
        || node.is::<HashJoinExec>()
        || node.is::<BroadcastHashJoinExec>()
        || is_portable_window(node);
    if !is_allowed {
        return plan_err!("a stage cannot hold {}", node.name());
    }
    check_functions(node)
}

/// Whether each partition of the leaf can run this operator by itself, with a result that the operator's parent can
/// use. The operator stands right above the leaf, or above operators that were pushed down before.
///
/// An operator that needs its whole input in one partition can be pushed down only when its input has just one.
#[must_use]
pub fn is_pushable(node: &dyn ExecutionPlan) -> bool {
    // A final aggregate cannot spill on a shard. It moves only with whole slots, which can fall back to the gateway.
    let is_final = node.downcast_ref::<AggregateExec>().is_some_and(|node| *node.mode() == AggregateMode::Final);
    if is_final || node.is::<GapFillExec>() || is_window(node) {
        return false;
    }
    !node.is::<ChunkScanExec>() && check_operator(node).is_ok() && check_functions(node).is_ok() && {
        let one_partition = node.children().iter().all(|child| child.output_partitioning().partition_count() == 1);
        one_partition || works_per_partition(node)
    }
}

fn works_per_partition(node: &dyn ExecutionPlan) -> bool {
    if let Some(aggregate) = node.downcast_ref::<AggregateExec>() {
        return *aggregate.mode() == AggregateMode::Partial;
    }
    if let Some(first) = node.downcast_ref::<FirstRowsExec>() {
        return first.mode() == FirstRowsMode::Part;
    }
    if let Some(sort) = node.downcast_ref::<SortExec>() {
        return sort.preserve_partitioning();
    }
    !node.is::<GlobalLimitExec>()
}

fn check_operator(node: &dyn ExecutionPlan) -> Result<()> {
    let allowed = match node.downcast_ref::<AggregateExec>() {
        Some(aggregate) => {
            use AggregateMode::{Final, Partial, PartialReduce, Single, SinglePartitioned};
            matches!(aggregate.mode(), Partial | PartialReduce | Final | Single | SinglePartitioned)
        }
        None => {
            node.is::<ChunkScanExec>()
                || node.is::<MetadataAggregateExec>()
                || node.is::<BucketAggregateExec>()
                || node.is::<FirstRowsExec>()
                || node.is::<GapFillExec>()
                || node.is::<EachSlotExec>()
                || node.is::<SeriesJoinExec>()
                || is_portable_window(node)
                || node.is::<FilterExec>()
                || node.is::<BroadcastJoinExec>()
                || node.is::<BroadcastHashJoinExec>()
                || node.is::<StatisticsExec>()
                || node.is::<ProjectionExec>()
                || node.is::<SortExec>()
                || node.is::<LocalLimitExec>()
                || node.is::<GlobalLimitExec>()
        }
    };
    if allowed {
        return Ok(());
    }
    match node.downcast_ref::<AggregateExec>() {
        Some(aggregate) => plan_err!("a fragment cannot hold a {:?} aggregate", aggregate.mode()),
        None => plan_err!("a fragment cannot hold {}", node.name()),
    }
}

/// Rejects functions that the shard does not know in the same form. It would fail there, or compute something else.
fn check_functions(node: &dyn ExecutionPlan) -> Result<()> {
    if let Some(aggregate) = node.downcast_ref::<AggregateExec>() {
        let unknown = aggregate.aggr_expr().iter().find(|expr| !is_known_aggregate(expr.fun()));
        if let Some(expr) = unknown {
            return unknown_function(expr.fun().name());
        }
    }
    let mut check = |root: &Arc<dyn PhysicalExpr>| {
        check_nesting(root)?;
        root.apply(check_expression)
    };
    node.apply_expressions(&mut check)?;
    Ok(())
}

fn check_nesting(root: &Arc<dyn PhysicalExpr>) -> Result<()> {
    let mut rest = vec![(root, 0)];
    while let Some((expr, nesting)) = rest.pop() {
        if nesting > NESTING_MAX {
            return plan_err!("a fragment cannot hold an expression that nests so deep");
        }
        let chained = chained(expr);
        let inner = nesting + if expr.is::<CaseExpr>() { 3 } else { 2 };
        let nesting_of = |child| if chained.is_some_and(|left| Arc::ptr_eq(left, child)) { nesting } else { inner };
        rest.extend(expr.children().into_iter().map(|child| (child, nesting_of(child))));
    }
    Ok(())
}

/// The left side of a chain of one operator, such as `a AND b` in `a AND b AND c`. The whole chain travels in one
/// message, so the left side adds no nesting.
fn chained(expr: &Arc<dyn PhysicalExpr>) -> Option<&Arc<dyn PhysicalExpr>> {
    let binary = expr.downcast_ref::<BinaryExpr>()?;
    let left = binary.left().downcast_ref::<BinaryExpr>()?;
    (left.op() == binary.op()).then(|| binary.left())
}

fn check_expression(expr: &Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion> {
    match expr.downcast_ref::<ScalarFunctionExpr>() {
        Some(function) if !is_known_scalar(function.fun()) => {
            unknown_function(function.fun().name()).map(|()| TreeNodeRecursion::Stop)
        }
        _ => Ok(TreeNodeRecursion::Continue),
    }
}

fn unknown_function(name: &str) -> Result<()> {
    Err(DataFusionError::Plan(format!("a fragment cannot hold the function {name}")))
}
