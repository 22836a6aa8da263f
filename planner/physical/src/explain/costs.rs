//! The costs that EXPLAIN shows. They follow from the estimated rows, in a unit close to PostgreSQL's, and tell which
//! part of a plan does the most work. No rule decides by them.

use std::sync::Arc;

use arrow::datatypes::{DataType, Schema};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, GroupClusteringMode};
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::sorts::sort::SortExec;
use meridian_fragment::BroadcastHashJoinExec;

use super::node::{CostEstimate, ExplainNode};
use crate::remote_scan::RemoteScanExec;
use crate::spilling_join::SpillingJoinExec;

/// The costs of a row that is read, hashed or written, and of one comparison. PostgreSQL's defaults are the same.
const ROW_COST: f64 = 0.01;
const OPERATOR_COST: f64 = 0.0025;
/// The cost of a byte that is read or sent. A page of 8 KiB costs 1 in PostgreSQL.
const BYTE_COST: f64 = 1.0 / 8192.0;
/// The cost of a call of a shard, which takes about as long as a few hundred rows.
const CALL_COST: f64 = 4.0;
/// The assumed length of a text, or of another value without a fixed one.
const VARYING_BYTES: usize = 32;

/// `inputs` are the nodes of the operator's children, in DataFusion's order.
pub(super) fn estimate(plan: &Arc<dyn ExecutionPlan>, rows: f64, inputs: &[ExplainNode]) -> CostEstimate {
    let inputs: Vec<CostEstimate> = inputs.iter().filter_map(|input| input.estimate).collect();
    let row_bytes = row_bytes(&plan.schema());
    let sum = |part: fn(&CostEstimate) -> f64| inputs.iter().map(part).fold(0.0, |sum, part| sum + part);
    let (rows_in, startup, below) =
        (sum(|estimate| estimate.rows), sum(|estimate| estimate.startup_cost), sum(|estimate| estimate.total_cost));
    let moved = rows * (ROW_COST + row_bytes as f64 * BYTE_COST);
    let at_once = |cost: f64| (below + cost, below + cost + rows * OPERATOR_COST);
    let (startup_cost, total_cost) = match inputs.as_slice() {
        [] => (0.0, moved),
        _ if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() => {
            let calls = scan.targets().targets.len() as f64 * CALL_COST;
            (startup + calls, below + calls + moved)
        }
        // A sort with a limit compares each row only with those that it keeps.
        _ if plan.is::<SortExec>() => at_once(rows_in * rows.max(2.0).log2() * 2.0 * OPERATOR_COST),
        _ if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() => {
            let keys = aggregate.group_expr().expr().len();
            let cost = rows_in * (keys + aggregate.aggr_expr().len()) as f64 * OPERATOR_COST;
            let streams = keys > 0 && matches!(aggregate.group_clustering_mode(), GroupClusteringMode::Full);
            if streams { (startup, at_once(cost).1) } else { at_once(cost) }
        }
        _ if plan.is::<GlobalLimitExec>() || plan.is::<LocalLimitExec>() => {
            (startup, startup + (below - startup) * (rows / rows_in.max(1.0)).min(1.0))
        }
        [kept, other]
            if plan.is::<HashJoinExec>() || plan.is::<BroadcastHashJoinExec>() || plan.is::<SpillingJoinExec>() =>
        {
            let built = kept.total_cost + kept.rows * ROW_COST;
            (built + other.startup_cost, built + other.total_cost + other.rows * OPERATOR_COST + rows * ROW_COST)
        }
        [kept, other] if plan.is::<NestedLoopJoinExec>() || plan.is::<CrossJoinExec>() => {
            (kept.total_cost + other.startup_cost, below + kept.rows * other.rows * OPERATOR_COST + rows * ROW_COST)
        }
        _ => (startup, below + rows_in.max(rows) * OPERATOR_COST),
    };
    CostEstimate { startup_cost, total_cost, rows, row_bytes }
}

pub(super) fn of_constants(rows: usize) -> CostEstimate {
    CostEstimate { total_cost: rows as f64 * ROW_COST, rows: rows as f64, ..CostEstimate::default() }
}

/// Rows that are broadcast count for the cost, but are not written.
pub(super) fn of_write(sources: &[ExplainNode]) -> CostEstimate {
    let estimates = || sources.iter().filter_map(|source| source.estimate);
    let written = sources.iter().filter(|source| source.title != "Broadcast").filter_map(|source| source.estimate);
    let rows = written.fold(0.0, |rows, estimate| rows + estimate.rows);
    let startup_cost = estimates().next().map_or(0.0, |first| first.startup_cost);
    let total_cost = estimates().fold(rows * ROW_COST, |cost, estimate| cost + estimate.total_cost);
    CostEstimate { startup_cost, total_cost, rows, row_bytes: 0 }
}

fn row_bytes(schema: &Schema) -> usize {
    let bytes = |data_type: &DataType| match data_type {
        DataType::Boolean => 1,
        DataType::FixedSizeBinary(bytes) => bytes.unsigned_abs() as usize,
        other => other.primitive_width().unwrap_or(VARYING_BYTES),
    };
    schema.fields().iter().map(|field| bytes(field.data_type())).sum()
}
