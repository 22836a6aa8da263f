//! Moves gap filling to the shards, with the final aggregate, HAVING and the sort below it. That is right if each group
//! lies on one shard: the groups contain the space keys, and no slot is spread over shards.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, GroupClusteringMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, ReplaceChildrenOptions};
use meridian_fragment::gap_fill::GapFillExec;
use meridian_fragment::{BucketAggregateExec, ChunkScanExec, TreeWalk, encode};
use tracing::debug;

use super::push_down::absorbed;
use crate::aggregates::rebuilt;
use crate::remote_scan::RemoteScanExec;

type Plan = Arc<dyn ExecutionPlan>;

pub(super) fn fill_on_shards(plan: Plan) -> Result<Plan> {
    rewrite(plan, true).data()
}

/// `is_ordered`: the operators above may rely on the order of the plan's rows.
fn rewrite(plan: Plan, is_ordered: bool) -> Result<Transformed<Plan>> {
    if let Some(scan) = filling_scan(&plan)? {
        return Ok(Transformed::yes(in_one_partition(Arc::new(scan), is_ordered)));
    }
    // A merge needs the keys. Without one, the shards send only the selected columns.
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>().filter(|_| !is_ordered)
        && let Some(scan) = filling_scan(projection.input())?
        && let Some(projected) = absorbed(&plan, &scan, ChildrenPropertiesMode::Recompute)?
    {
        return Ok(Transformed::yes(in_one_partition(projected, false)));
    }
    let is_ordered = needs_order(&plan, is_ordered);
    plan.map_children(|child| rewrite(child, is_ordered))
}

/// Whether an operator may rely on the order of its input. A merge of filled rows costs more than their filling.
fn needs_order(plan: &Plan, is_ordered: bool) -> bool {
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let mut names = aggregate.aggr_expr().iter().map(|function| function.fun().name());
        return !matches!(aggregate.group_clustering_mode(), GroupClusteringMode::None)
            || !names.all(|name| matches!(name, "count" | "sum" | "avg" | "min" | "max"));
    }
    match plan.name() {
        _ if plan.fetch().is_some() => true,
        "SortExec" => false,
        "ProjectionExec" | "FilterExec" | "RepartitionExec" | "CooperativeExec" => is_ordered,
        _ => true,
    }
}

fn in_one_partition(scan: Plan, is_ordered: bool) -> Plan {
    match scan.output_ordering().filter(|_| is_ordered).cloned() {
        _ if scan.output_partitioning().partition_count() == 1 => scan,
        Some(order) => Arc::new(SortPreservingMergeExec::new(order, scan)),
        None => Arc::new(CoalescePartitionsExec::new(scan)),
    }
}

/// The scan whose shards do all the work of `plan`; `None` unless that fills the gaps of groups on single shards.
fn filling_scan(plan: &Plan) -> Result<Option<RemoteScanExec>> {
    let Some(gaps) = plan.downcast_ref::<GapFillExec>() else { return Ok(None) };
    let [rows] = plan.children()[..] else { return Ok(None) };
    let Some((scan, rows)) = on_one_shard(rows, false)? else { return Ok(None) };
    if !has_whole_groups(scan, &rows, &gaps.filling().keys) {
        return Ok(None);
    }
    let fragment = over(plan, Arc::new(SortExec::new(gaps.order().clone(), rows)))?;
    if let Err(error) = encode(&fragment) {
        debug!(%error, "gaps are filled at the gateway");
        return Ok(None);
    }
    scan.with_fragment(fragment).map(Some)
}

/// The scan below a plan, and the plan as a fragment, without its exchanges and the sort for gap filling.
fn on_one_shard(plan: &Plan, is_below_aggregate: bool) -> Result<Option<(&RemoteScanExec, Plan)>> {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        return Ok(Some((scan, Arc::clone(scan.fragment()))));
    }
    let [child] = plan.children()[..] else { return Ok(None) };
    let aggregate = plan.downcast_ref::<AggregateExec>();
    let Some((scan, input)) = on_one_shard(child, is_below_aggregate || aggregate.is_some())? else { return Ok(None) };
    let fragment = match (aggregate, plan.name()) {
        _ if plan.fetch().is_some() => return Ok(None),
        (Some(aggregate), _) => match *aggregate.mode() {
            AggregateMode::FinalPartitioned => rebuilt(aggregate, AggregateMode::Final, input)?,
            mode => rebuilt(aggregate, mode, input)?,
        },
        (_, "ProjectionExec" | "FilterExec") => over(plan, input)?,
        (_, "RepartitionExec" | "CoalescePartitionsExec" | "CooperativeExec") => input,
        (_, "SortExec" | "SortPreservingMergeExec") if !is_below_aggregate => input,
        _ => return Ok(None),
    };
    Ok(Some((scan, fragment)))
}

fn has_whole_groups(scan: &RemoteScanExec, rows: &Plan, keys: &[usize]) -> bool {
    let table = scan.table();
    let grouped: Vec<usize> = keys.iter().filter_map(|key| source_of(rows, *key)).collect();
    let is_grouped = |column| table.schema.position_of(column).is_some_and(|position| grouped.contains(&position));
    let space = table.hypertable().map_or(&[][..], |hypertable| &hypertable.space);
    scan.targets().has_whole_keys && !space.is_empty() && space.iter().all(|dimension| is_grouped(dimension.column))
}

/// The table's column behind a column of a fragment. Every aggregate on the way must group by it.
fn source_of(plan: &Plan, column: usize) -> Option<usize> {
    if let Some(leaf) = plan.downcast_ref::<ChunkScanExec>() {
        return leaf.projection().get(column).copied();
    }
    let place = |expr: &Arc<dyn PhysicalExpr>| expr.downcast_ref::<Column>().map(Column::index);
    let below = if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let groups = aggregate.group_expr();
        place(&groups.expr().get(column).filter(|_| !groups.has_grouping_set())?.0)?
    } else if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        place(&projection.expr().get(column)?.expr)?
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        filter.projection().as_ref().map_or(Some(column), |projection| projection.get(column).copied())?
    } else {
        plan.is::<BucketAggregateExec>().then_some(column)?
    };
    source_of(plan.children().first()?, below)
}

fn over(plan: &Plan, input: Plan) -> Result<Plan> {
    Arc::clone(plan).replace_children(vec![input], ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
}
