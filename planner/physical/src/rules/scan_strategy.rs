//! Chooses the leaf of a fragment when an aggregate or first rows move into it. The leaves are: metadata of whole
//! series blocks, ends of series, one row for each series, groups of series and time buckets, and rows sorted by
//! groups. `meridian.enable_leaves` turns this off.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};
use meridian_fragment::states_first;
use meridian_fragment::{BucketAggregateExec, FirstRowsExec, MetadataAggregateExec, SeriesOrder, check_allowed};
use meridian_proto::ColumnId;
use meridian_proto::catalog::{Hypertable, Table};

use super::series_length::useful_order;
use crate::prune::ScanTargets;
use crate::remote_scan::RemoteScanExec;

/// Moves `plan`, an operator above the scan, into a fragment with a better leaf; `None` if there is none. `mode` tells
/// whether the operator's properties are recomputed.
pub(super) fn choose_scan_strategy(
    plan: &Arc<dyn ExecutionPlan>,
    scan: &RemoteScanExec,
    mode: ChildrenPropertiesMode,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let aggregate = plan.downcast_ref::<AggregateExec>();
    if !scan.uses_scan_strategies() || scan.has_barrier_join() || (aggregate.is_none() && !plan.is::<FirstRowsExec>()) {
        return Ok(None);
    }
    let order = useful_order(order_of(scan.table(), scan.targets()), plan, scan);
    if let Some(aggregate) = aggregate
        && let Some(partial) = partial_of(aggregate, scan)?
        && let Some(fragment) = with_states(&partial, &order)?
        && check_allowed(&fragment).is_ok()
    {
        // These leaves return partial states, so a final aggregate is added above.
        let remote: Arc<dyn ExecutionPlan> = Arc::new(scan.with_fragment(fragment)?);
        let last = AggregateExec::try_new(
            AggregateMode::Final,
            aggregate.group_expr().as_final(),
            aggregate.aggr_expr().to_vec(),
            aggregate.filter_expr().to_vec(),
            remote,
            aggregate.input_schema(),
        )?;
        return Ok(Some(Arc::new(last)));
    }
    let options = ReplaceChildrenOptions::new(mode);
    let fragment = Arc::clone(plan).replace_children(vec![Arc::clone(scan.fragment())], options)?;
    match states_first(&fragment, &order)?.or(meridian_fragment::choose_scan_strategy(&fragment, &order)?) {
        Some(fragment) if check_allowed(&fragment).is_ok() => Ok(Some(Arc::new(scan.with_fragment(fragment)?))),
        _ => Ok(None),
    }
}

/// The fragment of a partial aggregate whose leaf returns states of its own.
fn with_states(partial: &Arc<dyn ExecutionPlan>, order: &SeriesOrder) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let has_states =
        |node: &Arc<dyn ExecutionPlan>| node.is::<MetadataAggregateExec>() || node.is::<BucketAggregateExec>();
    Ok(states_first(partial, order)?.or(meridian_fragment::choose_scan_strategy(partial, order)?.filter(has_states)))
}

/// The partial aggregate over the scan's fragment, for an aggregate that would run in one step.
fn partial_of(aggregate: &AggregateExec, scan: &RemoteScanExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let is_whole = matches!(aggregate.mode(), AggregateMode::Single | AggregateMode::SinglePartitioned);
    if !is_whole || aggregate.group_expr().has_grouping_set() {
        return Ok(None);
    }
    let partial = AggregateExec::try_new(
        AggregateMode::Partial,
        aggregate.group_expr().clone(),
        aggregate.aggr_expr().to_vec(),
        aggregate.filter_expr().to_vec(),
        Arc::clone(scan.fragment()),
        aggregate.input_schema(),
    )?;
    Ok(Some(Arc::new(partial)))
}

/// The order of rows in the segments of these chunks: by the series columns, and then by time. Segments that are not
/// sorted like this yet are read row by row.
pub(super) fn order_of(table: &Table, chunks: &ScanTargets) -> SeriesOrder {
    let Some(hypertable) = table.hypertable() else { return SeriesOrder::default() };
    let position = |column| table.schema.position_of(column);
    // Before cluster version 2 there is no layout, and `segmentby` holds for compressed chunks alone.
    let compression = hypertable.compression.as_ref().filter(|compression| !compression.segment_by.is_empty());
    let segment_by =
        compression.map_or_else(|| hypertable.series_columns(), |compression| compression.segment_by.clone());
    let flushed_by = if chunks.has_older_order { original_keys(hypertable) } else { hypertable.series_columns() };
    SeriesOrder {
        segment_by: segment_by.into_iter().filter_map(position).collect(),
        flushed_by: flushed_by.into_iter().filter_map(position).collect(),
        time: position(hypertable.time_column),
    }
}

/// The space keys by which chunks older than the layout were flushed. A key that came later has one cell there.
fn original_keys(hypertable: &Hypertable) -> Vec<ColumnId> {
    let is_original = |at: usize| hypertable.past_slots.iter().all(|past| past.cells.get(at) != Some(&1));
    hypertable.space.iter().enumerate().filter(|(at, _)| is_original(*at)).map(|(_, key)| key.column).collect()
}

#[cfg(test)]
mod tests {
    use meridian_planner_base::fixtures::{metrics, view};
    use meridian_proto::TimeUs;
    use meridian_proto::catalog::{CatalogDelta, CatalogObject, TableKind};
    use meridian_proto::series::{SeriesLayout, SeriesReason};
    use meridian_proto::time::US_PER_DAY;

    use super::*;
    use crate::prune::prune;

    #[test]
    fn an_order_is_promised_only_for_the_chunks_that_get_it() {
        for (since, flushed_by) in [(TimeUs(0), vec![1, 2]), (TimeUs(US_PER_DAY), vec![1])] {
            let (mut table, view) = (metrics(), view());
            let TableKind::Hypertable(hypertable) = &mut table.kind else { panic!() };
            hypertable.series =
                Some(SeriesLayout { columns: vec![ColumnId(2), ColumnId(3)], reason: SeriesReason::SegmentBy, since });
            let changed = vec![CatalogObject::Table(table.clone())];
            let delta = CatalogDelta { from: view.version(), to: view.version(), changed, removed: vec![] };
            let order = order_of(&table, &prune(&view.apply(&delta).unwrap(), &table, &[], &[]).unwrap());
            assert_eq!((order.segment_by, order.flushed_by), (vec![1, 2], flushed_by));
        }
    }
}
