//! Chooses the leaf of a fragment when an aggregate or first rows move into it. The leaves are: metadata of whole
//! pieces, ends of series, one row for each series, groups of series and time buckets, and rows sorted by groups.
//! `meridian.enable_leaves` turns this off.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};
use meridian_fragment::states_first;
use meridian_fragment::{BucketAggregateExec, FirstRowsExec, MetadataAggregateExec, SeriesOrder, check_allowed};
use meridian_proto::catalog::Table;

use crate::remote_scan::RemoteScanExec;

/// Moves `plan`, an operator above the scan, into a fragment with a better leaf; `None` if there is none. `mode` tells
/// whether the operator's properties are recomputed.
pub(super) fn choose_leaf(
    plan: &Arc<dyn ExecutionPlan>,
    scan: &RemoteScanExec,
    mode: ChildrenPropertiesMode,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let aggregate = plan.downcast_ref::<AggregateExec>();
    if !scan.leaves() || scan.has_barrier_join() || (aggregate.is_none() && !plan.is::<FirstRowsExec>()) {
        return Ok(None);
    }
    let order = order_of(scan.table());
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
    match states_first(&fragment, &order)?.or(meridian_fragment::choose_leaf(&fragment, &order)?) {
        Some(fragment) if check_allowed(&fragment).is_ok() => Ok(Some(Arc::new(scan.with_fragment(fragment)?))),
        _ => Ok(None),
    }
}

/// The fragment of a partial aggregate whose leaf returns states of its own.
fn with_states(partial: &Arc<dyn ExecutionPlan>, order: &SeriesOrder) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let has_states = |of: &Arc<dyn ExecutionPlan>| of.is::<MetadataAggregateExec>() || of.is::<BucketAggregateExec>();
    Ok(states_first(partial, order)?.or(meridian_fragment::choose_leaf(partial, order)?.filter(has_states)))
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

/// The order of rows in the table's segments: by the columns of the compression settings, else by space keys, and then
/// by time. Segments that are not sorted like this yet are read row by row.
pub(super) fn order_of(table: &Table) -> SeriesOrder {
    let position = |column| table.schema.position_of(column);
    table.hypertable().map_or_else(SeriesOrder::default, |hypertable| {
        let compressed = hypertable.compression.as_ref().map_or(&[][..], |compression| &compression.segment_by);
        let space: Vec<_> = hypertable.space.iter().map(|dimension| dimension.column).collect();
        let segment_by = if compressed.is_empty() { &space[..] } else { compressed };
        SeriesOrder {
            segment_by: segment_by.iter().copied().filter_map(position).collect(),
            flushed_by: space.iter().copied().filter_map(position).collect(),
            time: position(hypertable.time_column),
        }
    })
}
