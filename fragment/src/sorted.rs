//! Decides when a shard's leaf can return sorted rows: by columns that identify series, then by time, as segments are
//! sorted. This is promised only for types whose order in segments is exactly that of SQL.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use meridian_proto::SqlType;

use crate::bound::exact_bound_of;
use crate::scan_strategy::{ScanStrategy, SeriesOrder, SortColumn, is_exact};
use crate::trace::{ScanTrace, source_of, trace, with_sorted_leaf};

/// Nulls last, as SQL sorts by default. An ORDER BY above then needs no further sort.
const ASCENDING: arrow::compute::SortOptions = arrow::compute::SortOptions { descending: false, nulls_first: false };

/// The same plan with sorted rows, from a leaf that reads them in that order. `None` if the leaf cannot.
pub fn sorted_rows(
    plan: &Arc<dyn ExecutionPlan>,
    sorts: &[PhysicalSortExpr],
    order: &SeriesOrder,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(trace) = trace(plan).filter(|trace| *trace.leaf.strategy() == ScanStrategy::Rows) else { return Ok(None) };
    let Some(columns) = leaf_order(&trace, sorts, order) else { return Ok(None) };
    let leaf = trace.leaf.with_strategy(ScanStrategy::Sorted(columns))?;
    with_sorted_leaf(plan, leaf).map(Some)
}

/// Sorts the input of an aggregate whose groups need more memory the more rows they have. Other aggregates are faster
/// with unsorted rows: merging 4000 series of 1000 rows takes half as long again as a hash table of all groups.
pub(crate) fn over_sorted(node: &AggregateExec, order: &SeriesOrder) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let holds_rows = |function: &Arc<AggregateFunctionExpr>| {
        function.is_distinct()
            || matches!(function.fun().name(), "array_agg" | "string_agg" | "median" | "percentile_cont")
    };
    if node.aggr_expr().iter().any(holds_rows) { sorted_groups(node, order) } else { Ok(None) }
}

/// The aggregate over rows that are sorted by its groups, if groups consist of series. It then keeps one group at a
/// time, and returns the groups sorted.
pub fn sorted_groups(node: &AggregateExec, order: &SeriesOrder) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let groups = node.group_expr();
    if groups.is_empty() || groups.has_grouping_set() || node.limit_options().is_some() {
        return Ok(None);
    }
    let sort =
        |(expr, _): &(Arc<dyn PhysicalExpr>, String)| PhysicalSortExpr { expr: Arc::clone(expr), options: ASCENDING };
    let sorts: Vec<_> = groups.expr().iter().map(sort).collect();
    let Some(trace) = trace(node.input()) else { return Ok(None) };
    let is_of_series = |sort: &PhysicalSortExpr| {
        source_of(&sort.expr, &trace.columns).is_some_and(|column| order.tells_series(column))
    };
    if !sorts.iter().all(is_of_series) {
        return Ok(None);
    }
    let Some(input) = sorted_rows(node.input(), &sorts, order)? else { return Ok(None) };
    let sorted = AggregateExec::try_new(
        *node.mode(),
        groups.clone(),
        node.aggr_expr().to_vec(),
        node.filter_expr().to_vec(),
        input,
        node.input_schema(),
    )?;
    Ok(Some(Arc::new(sorted)))
}

/// The columns by which the leaf must sort. Columns with a single value are left out.
fn leaf_order(trace: &ScanTrace<'_>, sorts: &[PhysicalSortExpr], order: &SeriesOrder) -> Option<Vec<SortColumn>> {
    let pinned = pinned(trace);
    let mut columns: Vec<SortColumn> = Vec::new();
    let mut is_by_time = false;
    for sort in sorts {
        let column = source_of(&sort.expr, &trace.columns)?;
        if pinned.contains(&column) || columns.iter().any(|by| by.column == column) {
            continue;
        }
        // Rows with the same time are in no order, so no column can follow the time.
        if is_by_time || !trace.leaf.projection().contains(&column) {
            return None;
        }
        is_by_time = order.time == Some(column) && !trace.leaf.table_schema().field(column).is_nullable();
        let is_promised = is_by_time || order.tells_series(column) && is_sorted_as_sql(trace, column);
        if !is_promised {
            return None;
        }
        columns.push(SortColumn { column, descending: sort.options.descending, nulls_first: sort.options.nulls_first });
    }
    // To sort by time alone, a leaf merges the rows of the selected series. With all series at once this would take
    // too much memory.
    let is_of_series = |column: &usize| pinned.contains(column) || columns.iter().any(|by| by.column == *column);
    let is_narrow = order.all_series().is_empty() || order.all_series().iter().any(is_of_series);
    (!columns.is_empty() && is_narrow).then_some(columns)
}

/// Columns for which a predicate leaves a single value.
fn pinned(trace: &ScanTrace<'_>) -> Vec<usize> {
    let bounds = trace.predicates.iter().filter_map(|(predicate, columns)| exact_bound_of(predicate, columns));
    bounds.filter(|bound| bound.min.is_some() && bound.min == bound.max).map(|bound| bound.column).collect()
}

/// Whether segments and SQL order the column's values in the same way. They differ for floats (zeros, NaN), numerics
/// and padded strings.
fn is_sorted_as_sql(trace: &ScanTrace<'_>, column: usize) -> bool {
    let field = trace.leaf.table_schema().field(column);
    is_exact(field.data_type()) && !matches!(SqlType::of_field(field), None | Some(SqlType::Char(_)))
}
