//! Tells which operators would bring many rows to the gateway. A shuffle has a fixed cost of some milliseconds, so
//! where the statistics leave a doubt, the smaller number counts.

use std::time::Duration;

use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::sorts::sort::SortExec;
use futures::future::join_all;
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef, columns_read, position_of};
use meridian_fragment::{FirstRowsExec, FirstRowsMode, ScanStrategy, is_window, leaf_of};

use super::nodes::ShuffleNodes;
use crate::estimate::{CardinalityEstimate, CardinalityEstimator, VALUES_PER_RESULT};
use crate::long_top::long_limit_of;
use crate::remote_scan::RemoteScanExec;
use crate::rules::push_down::TOP_ROWS_MAX;
use crate::rules::slot_keys::has_space_keys;
use crate::spilling_join::SpillingJoinExec;
use crate::statistics::{LARGE_TABLE_ROWS_MIN, span_of};

/// Longest wait of a statement for the first statistics of its tables.
const STATISTICS_WAIT: Duration = Duration::from_secs(1);
/// Factor by which the right side of a join must exceed a left side that has already reached the gateway.
const SIDES_RATIO_MIN: f64 = 2.0;
/// Rows among which the gateway selects a long top in the time that it takes to merge one sorted row, and a margin for
/// the sorts of the lanes. A limit that leaves fewer out gains nothing by stages.
const SELECTED_PER_MERGED: f64 = 4.0;

/// In a cluster, waits for the statistics of the tables below groups, windows and sorts, unless they are known to be
/// large. A small table is only counted, and at most once in some seconds.
pub async fn await_statistics(plan: &ExecPlanRef) {
    if ShuffleNodes::pick(plan).is_some() {
        await_statistics_below(plan, false).await;
    }
}

/// `is_collected`: whether the size of all the plan's rows matters.
pub(super) async fn await_statistics_below(plan: &ExecPlanRef, is_collected: bool) {
    let mut refreshes = Vec::new();
    let mut rest = vec![(plan, is_collected)];
    while let Some((operator, is_collected)) = rest.pop() {
        if let Some(scan) = operator.downcast_ref::<RemoteScanExec>()
            && is_collected
            && !scan.analyzed_tables().any(|(_, known)| known.rows >= LARGE_TABLE_ROWS_MIN)
        {
            refreshes.extend(scan.request_analyze());
        }
        let is_collected = is_collected || collects_rows(operator);
        rest.extend(operator.children().into_iter().map(|input| (input, is_collected)));
    }
    // A refresh that takes longer serves later statements.
    let _ = tokio::time::timeout(STATISTICS_WAIT, join_all(refreshes)).await;
}

/// Whether the operator brings rows together that a shuffle could bring together instead.
pub(super) fn collects_rows(plan: &ExecPlanRef) -> bool {
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        return *aggregate.mode() != AggregateMode::Partial && !aggregate.group_expr().is_empty();
    }
    if let Some(sort) = plan.downcast_ref::<SortExec>() {
        return sort.fetch().is_none_or(|rows| rows > TOP_ROWS_MAX);
    }
    plan.downcast_ref::<FirstRowsExec>().is_some_and(|first| first.mode() == FirstRowsMode::Whole)
        || is_window(plan.as_ref())
}

/// Whether the operator itself would handle more than `threshold` rows at the gateway.
pub(super) fn is_large(plan: &ExecPlanRef, threshold: usize) -> bool {
    if plan.is::<SpillingJoinExec>() {
        return true;
    }
    match plan.children()[..] {
        [left, right] if InMemoryJoin::of(plan).is_some() => {
            rows_of(right) > (threshold as f64).max(rows_of(left) * SIDES_RATIO_MIN)
        }
        [input] if collects_rows(plan) && (plan.is::<SortExec>() || !is_merged(input)) => {
            let merged_rows = long_limit_of(plan).unwrap_or(0);
            collected_rows(plan, input) > (threshold as f64).max(merged_rows as f64 * SELECTED_PER_MERGED)
        }
        _ => false,
    }
}

/// Whether it pays to run a plan on the data nodes up to its top. A small aggregate is better finished by the gateway
/// than by one more stage.
pub(super) fn is_worth_it(plan: &ExecPlanRef, threshold: usize) -> bool {
    let needs_shuffle = collects_rows(plan) && !plan.is::<SortExec>();
    is_large(plan, threshold) || !needs_shuffle && plan.children().iter().any(|input| is_worth_it(input, threshold))
}

pub(super) fn rows_of(plan: &ExecPlanRef) -> f64 {
    CardinalityEstimator::default().of(plan).rows
}

/// Whether shards return these rows sorted. The gateway then streams them, where a stage would have to sort.
fn is_merged(plan: &ExecPlanRef) -> bool {
    match plan.children()[..] {
        [] => plan.output_ordering().is_some(),
        [input] => !plan.is::<SortExec>() && is_merged(input),
        _ => false,
    }
}

fn collected_rows(plan: &ExecPlanRef, input: &ExecPlanRef) -> f64 {
    match plan.downcast_ref::<AggregateExec>() {
        Some(last) if matches!(last.mode(), AggregateMode::Final | AggregateMode::FinalPartitioned) => {
            first_step_rows(input, None)
        }
        Some(whole) => state_rows(whole, None),
        None => rows_with_groups(input, None),
    }
}

/// The estimated rows of a plan. Groups are counted with the caution of this file.
pub(super) fn rows_with_groups(plan: &ExecPlanRef, within: Option<&RemoteScanExec>) -> f64 {
    let estimate = estimator_within(within).of(plan).rows;
    estimate.min(groups_below(plan, within).unwrap_or(f64::INFINITY))
}

/// The groups of the aggregate that a plan's rows come from; `None` if they come from none.
fn groups_below(plan: &ExecPlanRef, within: Option<&RemoteScanExec>) -> Option<f64> {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        scan.request_analyze();
        return groups_below(scan.fragment(), Some(scan));
    }
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>()
        && !matches!(aggregate.mode(), AggregateMode::Final | AggregateMode::FinalPartitioned)
    {
        return Some(group_count(aggregate, &estimator_within(within).of(aggregate.input()), within));
    }
    let [input] = plan.children()[..] else { return None };
    groups_below(input, within)
}

/// The rows of the first step of an aggregate, which is `plan` or lies below it.
fn first_step_rows(plan: &ExecPlanRef, within: Option<&RemoteScanExec>) -> f64 {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        scan.request_analyze();
        return first_step_rows(scan.fragment(), Some(scan));
    }
    match (plan.downcast_ref::<AggregateExec>(), &plan.children()[..]) {
        (Some(first), _) => state_rows(first, within),
        (None, [input]) if plan.fetch().is_none() => first_step_rows(input, within),
        _ => 0.0,
    }
}

/// The rows that the states of an aggregate amount to. A state that is a list, as of a percentile, holds all its rows.
fn state_rows(aggregate: &AggregateExec, within: Option<&RemoteScanExec>) -> f64 {
    let input = estimator_within(within).of(aggregate.input());
    let mut states = aggregate.aggr_expr().iter().flat_map(|function| function.state_fields()).flatten();
    if states.any(|state| state.data_type().is_nested()) {
        return input.rows.min(groups_below(aggregate.input(), within).unwrap_or(f64::INFINITY));
    }

    // Each shard returns each group, unless a group lies in one slot.
    let keys = aggregate.group_expr().input_exprs();
    let copies = match within {
        Some(scan) if !has_space_keys(scan, aggregate.input(), &keys) => scan.targets().targets.len(),
        _ => 1,
    };
    input.rows.min(group_count(aggregate, &input, within) * copies as f64)
}

fn group_count(aggregate: &AggregateExec, input: &CardinalityEstimate, within: Option<&RemoteScanExec>) -> f64 {
    let schema = aggregate.input().schema();
    let values_of = |key: &JoinExprRef| {
        if position_of(key).is_some() {
            input.distinct_of(key)
        } else if columns_read(key).iter().any(|position| schema.field(*position).data_type().is_temporal()) {
            within.and_then(|scan| bucket_count(scan, input.rows)).unwrap_or(1.0)
        } else {
            input.distinct_of(key) / VALUES_PER_RESULT
        }
    };

    let groups: f64 = aggregate.group_expr().input_exprs().iter().map(|key| values_of(key).max(1.0)).product();
    groups.min(groups_below(aggregate.input(), within).unwrap_or(input.rows))
}

/// The buckets of time in which a bucket scan finds `rows` of its table.
fn bucket_count(scan: &RemoteScanExec, rows: f64) -> Option<f64> {
    let ScanStrategy::Buckets(buckets) = leaf_of(scan.fragment())?.strategy() else { return None };
    let (table, known) = scan.analyzed_tables().next()?;

    let (first, last) = span_of(known.sample.column(table.schema.position_of(table.hypertable()?.time_column)?))?;
    Some((last - first) * (rows / known.rows.max(1.0)) / buckets.grid?.width as f64)
}

fn estimator_within(scan: Option<&RemoteScanExec>) -> CardinalityEstimator<'_> {
    scan.map_or_else(CardinalityEstimator::default, |scan| CardinalityEstimator::default().within(scan))
}
