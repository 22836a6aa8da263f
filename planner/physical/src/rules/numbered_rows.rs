//! Lets the shards drop the rows that a condition such as `row_number() OVER (PARTITION BY ...) <= 10` rejects, or
//! the same for a rank. A LATERAL subquery with a LIMIT is planned like that, too. The window and its filter stay, and
//! get few rows.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Literal};
use datafusion::physical_expr::{PhysicalExpr, split_conjunction};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::windows::BoundedWindowAggExec;
use datafusion::physical_plan::{ChildrenPropertiesMode, ExecutionPlan, ExecutionPlanProperties, WindowExpr};
use meridian_fragment::join::substituted;
use meridian_fragment::{EachSlotExec, FirstRowsExec, FirstRowsMode, RankingKind, TreeWalk, ranking_kind_of};

use super::push_down::{TOP_ROWS_MAX, absorbed};
use super::scan_strategy::order_of;
use super::slot_keys::{over, place, source_of, unsorted};
use crate::operators::facts_of;
use crate::remote_scan::RemoteScanExec;

type Plan = Arc<dyn ExecutionPlan>;

/// Must run before sorts become merges, and before windows move to the shards.
pub(super) fn drop_late_rows(plan: Plan) -> Result<Plan> {
    let rewritten = plan.transform_up(|plan| {
        let Some(filter) = plan.downcast_ref::<FilterExec>() else { return Ok(Transformed::no(plan)) };
        match thin_window(filter.input(), filter.predicate())? {
            Some(input) => over(&plan, input).map(Transformed::yes),
            None => Ok(Transformed::no(plan)),
        }
    });
    rewritten.data()
}

/// The input of a filter, if it numbers the rows of a scan and the condition limits that number.
fn thin_window(plan: &Plan, condition: &Arc<dyn PhysicalExpr>) -> Result<Option<Plan>> {
    if let Some(input) = rearranged_input(plan) {
        return thin_window(input, condition)?.map(|input| over(plan, input)).transpose();
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        // Any other expression might have a side effect for each row.
        let outputs = projection.expr();
        if outputs.iter().any(|output| place(without_cast(&output.expr)).is_none()) {
            return Ok(None);
        }
        let condition = substituted(condition, &|position| Arc::clone(&outputs[position].expr))?;
        return thin_window(projection.input(), &condition)?.map(|input| over(plan, input)).transpose();
    }

    let Some(window) = plan.downcast_ref::<BoundedWindowAggExec>() else { return Ok(None) };
    let [function] = window.window_expr() else { return Ok(None) };
    let Some(ranking) = ranking_kind_of(function.as_ref()) else { return Ok(None) };

    let position = window.input().schema().fields().len();
    let limits = split_conjunction(condition).into_iter().filter_map(|term| limit_of(term, position));
    let Some(count) = limits.min().filter(|count| (1..=TOP_ROWS_MAX).contains(count)) else { return Ok(None) };
    thin_scan(window.input(), function.as_ref(), count, ranking)?.map(|input| over(plan, input)).transpose()
}

fn thin_scan(plan: &Plan, function: &dyn WindowExpr, count: usize, ranking: RankingKind) -> Result<Option<Plan>> {
    if let Some(input) = rearranged_input(plan) {
        return thin_scan(input, function, count, ranking)?.map(|input| over(plan, input)).transpose();
    }
    let Some(scan) = plan.downcast_ref::<RemoteScanExec>() else { return Ok(None) };
    if !scan.uses_scan_strategies() || is_partitioned_by_time(scan, function) {
        return Ok(None);
    }

    let rows = match plan.output_ordering() {
        Some(_) if scan.fragment().exists(|operator| Ok(operator.is::<EachSlotExec>()))? => None,
        Some(_) => unsorted(scan.fragment())?,
        None => Some(Arc::clone(scan.fragment())),
    };
    let Some(rows) = rows else { return Ok(None) };
    let scan = scan.with_fragment(Arc::clone(&rows))?;

    let (keys, order) = (function.partition_by().to_vec(), function.order_by().to_vec());
    let Ok(first) = FirstRowsExec::try_new(FirstRowsMode::Part, keys, order, rows) else { return Ok(None) };
    // Without an order, all rows of a partition have the first rank.
    if ranking != RankingKind::RowNumber && first.order().is_empty() {
        return Ok(None);
    }

    let first: Plan = Arc::new(first.keeping(count, ranking)?);
    let Some(thinned) = absorbed(&first, &scan, ChildrenPropertiesMode::Recompute)? else { return Ok(None) };

    Ok(Some(match plan.output_ordering() {
        Some(order) => Arc::new(SortExec::new(order.clone(), thinned).with_preserve_partitioning(true)),
        None => thinned,
    }))
}

/// Such partitions have hardly more than one row, as in a search for duplicates. So nothing would be dropped.
fn is_partitioned_by_time(scan: &RemoteScanExec, function: &dyn WindowExpr) -> bool {
    let time = order_of(scan.table(), scan.targets()).time;
    let mut sources = function.partition_by().iter().filter_map(|key| source_of(scan.fragment(), place(key)?));
    sources.any(|(_, column)| Some(column) == time)
}

/// The input of an operator that only sorts, spreads or gathers all its rows.
fn rearranged_input(plan: &Plan) -> Option<&Plan> {
    let is_sort = matches!(plan.name(), "SortExec" | "SortPreservingMergeExec");
    match plan.children()[..] {
        [input] if (is_sort || facts_of(plan.as_ref()).is_exchange) && plan.fetch().is_none() => Some(input),
        _ => None,
    }
}

/// The greatest number in the column at `position` that meets a term.
fn limit_of(term: &Arc<dyn PhysicalExpr>, position: usize) -> Option<usize> {
    let comparison = term.downcast_ref::<BinaryExpr>()?;
    let (number, operator, limit) = match comparison.right().downcast_ref::<Literal>() {
        Some(limit) => (comparison.left(), *comparison.op(), limit),
        None => (comparison.right(), comparison.op().swap()?, comparison.left().downcast_ref::<Literal>()?),
    };
    if place(without_cast(number)) != Some(position) {
        return None;
    }

    let limit = match limit.value() {
        ScalarValue::Int64(Some(limit)) => usize::try_from(*limit).ok()?,
        ScalarValue::UInt64(Some(limit)) => usize::try_from(*limit).ok()?,
        _ => return None,
    };
    match operator {
        Operator::Eq | Operator::LtEq => Some(limit),
        Operator::Lt => limit.checked_sub(1),
        _ => None,
    }
}

/// DataFusion's row numbers are unsigned, and SQL's are bigints.
fn without_cast(value: &Arc<dyn PhysicalExpr>) -> &Arc<dyn PhysicalExpr> {
    match value.downcast_ref::<CastExpr>() {
        Some(cast) if *cast.cast_type() == DataType::Int64 => cast.expr(),
        _ => value,
    }
}
