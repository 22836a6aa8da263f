//! Chooses the scan strategy for an aggregate or for first rows. A scan can answer from metadata, read the ends of
//! series, skip from series to series, aggregate groups of series and time, or read rows sorted by the groups.
//! Otherwise it reads plain rows.
//!
//! Only the plan decides, so that EXPLAIN shows the choice. Where the data does not fit (new rows, segments with
//! another sort order), the scan falls back to plain rows.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use meridian_proto::SqlType;

use crate::bound::{ScanBound, exact_bound_of};
use crate::buckets::over_buckets;
use crate::first_rows::{FirstRowsExec, RankingKind};
use crate::metadata::{MetadataAggregateExec, fact_of};
use crate::scan_strategy::{ScanStrategy, SeriesEndSelection, SeriesEndsQuery, SeriesOrder};
use crate::sorted::over_sorted;
use crate::trace::{ScanTrace, columns_of, source_of, trace, with_leaf};
use crate::walk::TreeWalk;

/// The operator over a better scan strategy, if there is one. `plan` is the top of a fragment.
pub fn choose_scan_strategy(
    plan: &Arc<dyn ExecutionPlan>,
    order: &SeriesOrder,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    if let Some(node) = plan.downcast_ref::<FirstRowsExec>() {
        let Some(trace) = trace_of_rows(node.input()) else { return Ok(None) };
        return match series_of_first_rows(node, &trace, order) {
            Some(series) => over_series(plan, &trace, series).map(Some),
            None => Ok(None),
        };
    }

    let Some(node) = plan.downcast_ref::<AggregateExec>() else { return Ok(None) };
    let Some(trace) = trace_of_rows(node.input()) else { return Ok(None) };
    let group = node.group_expr();
    if group.has_grouping_set() || node.filter_expr().iter().any(Option::is_some) {
        return over_sorted(node, order);
    }

    if *node.mode() == AggregateMode::Partial
        && group.is_empty()
        && let Some((facts, bounds)) = facts_of(node, &trace)
    {
        let leaf = trace.leaf.with_bounds(bounds)?.with_strategy(ScanStrategy::Facts(facts))?;
        let partial = with_leaf(plan, leaf)?;
        return Ok(Some(Arc::new(MetadataAggregateExec::try_new(partial)?)));
    }

    if let Some(series) = series_of(node, &trace, order) {
        return over_series(plan, &trace, series).map(Some);
    }

    // A bucket scan takes the time column for a number, which a uuid is not.
    let is_number = |time: &usize| *trace.leaf.table_schema().field(*time).data_type() != SqlType::Uuid.arrow();
    if let Some(time) = order.time.filter(is_number)
        && let Some(buckets) = over_buckets(plan, time, |column| order.segment_by.contains(&column))?
    {
        return Ok(Some(buckets));
    }

    over_sorted(node, order)
}

/// The trace to a leaf for which no scan strategy was chosen yet.
fn trace_of_rows(input: &Arc<dyn ExecutionPlan>) -> Option<ScanTrace<'_>> {
    trace(input).filter(|trace| *trace.leaf.strategy() == ScanStrategy::Rows)
}

fn over_series(
    plan: &Arc<dyn ExecutionPlan>,
    trace: &ScanTrace<'_>,
    (series, bounds): (SeriesEndsQuery, Vec<ScanBound>),
) -> Result<Arc<dyn ExecutionPlan>> {
    let leaf = trace.leaf.with_bounds(bounds)?.with_strategy(ScanStrategy::Series(series))?;
    with_leaf(plan, leaf)
}

/// The facts that all aggregates need, and the predicate as bounds.
fn facts_of(
    node: &AggregateExec,
    trace: &ScanTrace<'_>,
) -> Option<(Vec<crate::scan_strategy::SummaryAggregate>, Vec<ScanBound>)> {
    let exact = |(predicate, columns): &(&Arc<dyn PhysicalExpr>, Vec<Option<usize>>)| {
        exact_bound_of(predicate, columns).filter(|bound| trace.leaf.fits(bound))
    };
    let bounds = trace.predicates.iter().map(exact).collect::<Option<Vec<_>>>()?;
    let facts: Vec<_> =
        node.aggr_expr().iter().map(|function| fact_of(function, &trace.columns)).collect::<Option<_>>()?;
    if facts.is_empty() { None } else { Some((facts, bounds)) }
}

/// The row of each series that a function needs, in addition to the key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NeededRow {
    AnyRow,
    First,
    Last,
}

/// The rows that determine the groups, if groups consist of whole series.
fn series_of(
    node: &AggregateExec,
    trace: &ScanTrace<'_>,
    order: &SeriesOrder,
) -> Option<(SeriesEndsQuery, Vec<ScanBound>)> {
    let time = time_of(trace, order)?;
    let keys: Vec<_> = node.group_expr().expr().iter().map(|(expr, _)| expr).collect();
    let group = group_of(keys, trace)?;
    let needs = node.aggr_expr().iter().map(|function| needs_of(function, trace, &group, time));
    let needs: Vec<_> = needs.collect::<Option<_>>()?;
    series_for(group, needs, trace, order, time)
}

/// The same for first rows.
fn series_of_first_rows(
    node: &FirstRowsExec,
    trace: &ScanTrace<'_>,
    order: &SeriesOrder,
) -> Option<(SeriesEndsQuery, Vec<ScanBound>)> {
    let time = time_of(trace, order)?;
    let group = group_of(node.keys(), trace)?;
    let needs = needs_of_first(node.order(), false, trace, &group, time)?;
    // A search counts rows, and adds only those that share a time with them. Without an order, all rows are peers.
    let finds_all = match node.ranking() {
        RankingKind::RowNumber => true,
        RankingKind::Rank => needs != NeededRow::AnyRow,
        RankingKind::DenseRank => false,
    };
    if !finds_all || node.count() > SeriesEndSelection::ROWS_MAX {
        return None;
    }

    // Without an order, the newest rows are as good as any.
    let needs = if needs == NeededRow::AnyRow && node.count() > 1 { NeededRow::Last } else { needs };
    let (mut series, bounds) = series_for(group, vec![(needs, Vec::new())], trace, order, time)?;
    series.ends.rows = node.count();
    Some((series, bounds))
}

fn time_of(trace: &ScanTrace<'_>, order: &SeriesOrder) -> Option<usize> {
    order.time.filter(|time| !trace.leaf.table_schema().field(*time).is_nullable())
}

/// The table's columns that determine the group of a row.
fn group_of<'a>(
    keys: impl IntoIterator<Item = &'a Arc<dyn PhysicalExpr>>,
    trace: &ScanTrace<'_>,
) -> Option<Vec<usize>> {
    let columns: Vec<_> = keys.into_iter().map(|expr| columns_of(expr, &trace.columns)).collect::<Option<_>>()?;
    Some(columns.concat())
}

fn series_for(
    group: Vec<usize>,
    needs: Vec<(NeededRow, Vec<usize>)>,
    trace: &ScanTrace<'_>,
    order: &SeriesOrder,
    time: usize,
) -> Option<(SeriesEndsQuery, Vec<ScanBound>)> {
    let mut key = group;
    let mut first = false;
    let mut last = false;
    for needed in needs {
        match needed {
            (NeededRow::First, _) => first = true,
            (NeededRow::Last, _) => last = true,
            (NeededRow::AnyRow, columns) => key.extend(columns),
        }
    }

    let mut bounds = Vec::new();
    for (predicate, columns) in &trace.predicates {
        match exact_bound_of(predicate, columns).filter(|bound| trace.leaf.fits(bound)) {
            Some(bound) => bounds.push(bound),
            // The predicate selects whole series if its columns are part of the key.
            None => key.extend(columns_of(predicate, columns)?),
        }
    }

    key.sort_unstable();
    key.dedup();
    let is_sorted = key.iter().all(|column| order.segment_by.contains(column));
    // Without a key there are no series to skip to. Then only a first or last row is worth a search.
    let is_worth_it = !key.is_empty() || first || last;
    if !is_sorted || !is_worth_it {
        return None;
    }

    let ends = SeriesEndSelection { first, last, rows: 1 };
    Some((SeriesEndsQuery { key, time, ends }, bounds))
}

/// The row that a function needs. For [`NeededRow::AnyRow`], also the columns that must be constant within a series.
fn needs_of(
    function: &AggregateFunctionExpr,
    trace: &ScanTrace<'_>,
    group: &[usize],
    time: usize,
) -> Option<(NeededRow, Vec<usize>)> {
    if function.is_distinct() || function.ignore_nulls() {
        return None;
    }

    let arguments = function.expressions();
    let is_volatile = |expr: &Arc<dyn PhysicalExpr>| expr.exists(|node| Ok(node.is_volatile_node())).unwrap_or(true);
    if arguments.iter().any(is_volatile) {
        return None;
    }

    let source = |expr: &Arc<dyn PhysicalExpr>| source_of(expr, &trace.columns);
    let ordered = !function.order_bys().is_empty();
    match (function.fun().name(), arguments.as_slice()) {
        ("first", [_, at]) if !ordered && source(at) == Some(time) => Some((NeededRow::First, vec![])),
        ("last", [_, at]) if !ordered && source(at) == Some(time) => Some((NeededRow::Last, vec![])),
        ("min", [argument]) if source(argument) == Some(time) => Some((NeededRow::First, vec![])),
        ("max", [argument]) if source(argument) == Some(time) => Some((NeededRow::Last, vec![])),
        ("min" | "max", [argument]) => Some((NeededRow::AnyRow, columns_of(argument, &trace.columns)?)),
        (name @ ("first_value" | "last_value"), [_]) => {
            let needs = needs_of_first(function.order_bys(), name == "last_value", trace, group, time)?;
            Some((needs, vec![]))
        }
        _ => None,
    }
}

/// The row that determines the first row in an order, or the last one.
fn needs_of_first(
    order: &[PhysicalSortExpr],
    is_last: bool,
    trace: &ScanTrace<'_>,
    group: &[usize],
    time: usize,
) -> Option<NeededRow> {
    let source = |sort: &PhysicalSortExpr| source_of(&sort.expr, &trace.columns);
    // Columns of the group have one value within it, so they do not affect the order.
    let mut deciding = order.iter().filter(|sort| source(sort).is_none_or(|column| !group.contains(&column)));
    let Some(sort) = deciding.next() else { return Some(NeededRow::AnyRow) };
    if source(sort) != Some(time) {
        return None;
    }
    // All rows with the series' first or last time are read. So further sort columns can still decide among them.
    Some(if sort.options.descending == is_last { NeededRow::First } else { NeededRow::Last })
}
