//! Follows the space keys through a fragment, and sorts its rows. Rows that agree in all space keys are in one slot.

use std::sync::Arc;

use datafusion::common::JoinSide;
use datafusion::common::{JoinType, Result};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{LexOrdering, PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, ExecutionPlan, ExecutionPlanProperties, ReplaceChildrenOptions,
};
use meridian_fragment::gap_fill::GapFillExec;
use meridian_fragment::{BroadcastHashJoinExec, EachSlotExec, ScanStrategy};
use meridian_fragment::{BucketAggregateExec, ChunkScanExec, SeriesJoinExec, is_window, leaf_of, sorted_rows};
use meridian_proto::catalog::{SpaceDimension, Table};

use super::scan_strategy::order_of;
use crate::remote_scan::RemoteScanExec;

type Plan = Arc<dyn ExecutionPlan>;
type Expression = Arc<dyn PhysicalExpr>;
/// Finds the input column that an expression stands for.
type ColumnFinder = fn(&Expression) -> Option<usize>;

pub(super) fn space_of(table: &Table) -> &[SpaceDimension] {
    table.hypertable().map_or(&[], |hypertable| &hypertable.space)
}

/// Whether rows of a fragment of `scan` that agree in these expressions are in one slot.
pub(crate) fn has_space_keys(scan: &RemoteScanExec, fragment: &Plan, keys: &[Expression]) -> bool {
    let found: Vec<_> = keys.iter().filter_map(|key| find_dimension(scan, fragment, key, place_of_key)).collect();
    (0..space_of(scan.table()).len()).all(|dimension| found.contains(&dimension))
}

/// The number of the space dimension whose key an expression is.
pub(super) fn dimension_of(scan: &RemoteScanExec, fragment: &Plan, key: &Expression) -> Option<usize> {
    find_dimension(scan, fragment, key, place)
}

fn find_dimension(scan: &RemoteScanExec, fragment: &Plan, key: &Expression, place: ColumnFinder) -> Option<usize> {
    let (leaf, column) = trace(fragment, place(key)?, place)?;
    let table = scan.table_of(leaf)?;
    space_of(table).iter().position(|dimension| table.schema.position_of(dimension.column) == Some(column))
}

/// The rows of a fragment in any order; `None` unless it only selects and projects the rows of a table or a join.
pub(super) fn unsorted(fragment: &Plan) -> Result<Option<Plan>> {
    if let Some(leaf) = fragment.downcast_ref::<ChunkScanExec>() {
        let has_all_rows = matches!(leaf.strategy(), ScanStrategy::Rows | ScanStrategy::Sorted(_));
        return Ok(has_all_rows.then_some(Arc::new(leaf.unsorted()?)));
    }
    if let Some(each) = fragment.downcast_ref::<EachSlotExec>() {
        return Ok(Some(Arc::clone(each.input())));
    }
    match (&fragment.children()[..], fragment.name(), fragment.fetch()) {
        ([input], "FilterExec" | "ProjectionExec", None) => {
            unsorted(input)?.map(|rows| over(fragment, rows)).transpose()
        }
        _ => Ok(None),
    }
}

pub(super) fn place(expr: &Expression) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}

/// Like [`place`], also for the form in which jsonb is grouped. Values that agree in it have one slot hash (R22).
fn place_of_key(expr: &Expression) -> Option<usize> {
    match expr.downcast_ref::<ScalarFunctionExpr>() {
        Some(call) if call.name() == "jsonb_order" => place(call.args().first()?),
        _ => place(expr),
    }
}

/// The leaf and the table's column behind a column of a fragment. Every aggregate on the way must group by it.
pub(super) fn source_of(plan: &Plan, column: usize) -> Option<(&ChunkScanExec, usize)> {
    trace(plan, column, place)
}

fn trace(plan: &Plan, column: usize, place: ColumnFinder) -> Option<(&ChunkScanExec, usize)> {
    if let Some(leaf) = plan.downcast_ref::<ChunkScanExec>() {
        return Some((leaf, *leaf.projection().get(column)?));
    }
    let input = *plan.children().first()?;
    let width = input.schema().fields().len();
    let below = if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let groups = aggregate.group_expr();
        place(&groups.expr().get(column).filter(|_| !groups.has_grouping_set())?.0)?
    } else if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        place(&projection.expr().get(column)?.expr)?
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        filter.projection().as_ref().map_or(Some(column), |projection| projection.get(column).copied())?
    } else if let Some(join) = plan.downcast_ref::<SeriesJoinExec>() {
        let column = *join.condition().output.get(column)?;
        // Outer rows without a partner have NULL for the inner keys, in every slot.
        if column >= width && join.condition().kind == JoinType::Inner {
            return trace(join.inner(), column - width, place);
        }
        (column < width).then_some(column)?
    } else if let Some(join) = plan.downcast_ref::<BroadcastHashJoinExec>() {
        behind_join(join, column)?
    } else if let Some(gaps) = plan.downcast_ref::<GapFillExec>() {
        (column < gaps.filling().columns && gaps.filling().keys.contains(&column)).then_some(column)?
    } else {
        let keeps_columns = plan.is::<BucketAggregateExec>() || plan.is::<SortExec>() || is_window(plan.as_ref());
        (keeps_columns && column < width).then_some(column)?
    };
    trace(input, below, place)
}

/// The input's column that a column of a join equals in every row. That may be the key of the other side.
fn behind_join(node: &BroadcastHashJoinExec, column: usize) -> Option<usize> {
    let (join, input) = (node.join(), node.input().schema());
    let source = join.columns(node.side().rows.schema_ref(), &input).get(column)?.clone();
    match source.side {
        JoinSide::Right => Some(source.index),
        JoinSide::Left if join.kind == JoinType::Inner => {
            join.on.iter().filter(|(key, _)| place(key) == Some(source.index)).find_map(|(_, key)| place(key))
        }
        _ => None,
    }
}

/// A fragment of `scan` with its rows in an order, if that needs no sort.
pub(super) fn read_in_order(scan: &RemoteScanExec, fragment: &Plan, order: &LexOrdering) -> Result<Option<Plan>> {
    if fragment.equivalence_properties().ordering_satisfy(order.iter().cloned())? {
        return Ok(Some(Arc::clone(fragment)));
    }
    match leaf_of(fragment).and_then(|leaf| scan.table_of(leaf)).filter(|_| scan.uses_scan_strategies()) {
        Some(table) => sorted_rows(fragment, order, &order_of(table, scan.targets())),
        None => Ok(None),
    }
}

/// A fragment of `scan` with its rows in an order.
pub(super) fn in_order(scan: &RemoteScanExec, fragment: Plan, order: &LexOrdering) -> Result<Plan> {
    Ok(read_in_order(scan, &fragment, order)?.unwrap_or_else(|| Arc::new(SortExec::new(order.clone(), fragment))))
}

/// The operator over another input.
pub(crate) fn over(plan: &Plan, input: Plan) -> Result<Plan> {
    if plan.children().first().is_some_and(|child| Arc::ptr_eq(child, &input)) {
        return Ok(Arc::clone(plan));
    }
    Arc::clone(plan).replace_children(vec![input], ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
}
