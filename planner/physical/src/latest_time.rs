//! The latest time in a hypertable, without the cost of planning a query. It serves also a table that no statement can
//! name yet, such as one that is being restored.

use std::cmp::Reverse;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_expr::aggregate::AggregateExprBuilder;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion::physical_plan::{ChildrenPropertiesMode, ExecutionPlan, execute_stream};
use futures::TryStreamExt;
use meridian_cluster::CatalogView;
use meridian_fragment::join::{ExecPlanRef, column};
use meridian_fragment::{ChunkScanExec, find_aggregate};
use meridian_planner_base::errors::external;
use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::row_hash::numbers_of_times;

use crate::prune::{ScanTarget, ScanTargets, route};
use crate::remote_scan::RemoteScanExec;
use crate::rules::push_down::absorbed;
use crate::source::FragmentSource;

/// The greatest stored value of the time column; `None` without rows. Only the last interval with rows is read.
pub async fn latest_time(
    view: &CatalogView,
    table: &Arc<Table>,
    source: Arc<dyn FragmentSource>,
) -> Result<Option<i64>> {
    let column = table.hypertable().and_then(|hypertable| table.schema.position_of(hypertable.time_column));
    let Some(column) = column else { return Ok(None) };
    for targets in newest_first(view, table)? {
        let leaf = ChunkScanExec::try_new(table.id, table.schema.version, table.schema.arrow(), vec![column], vec![])?;
        let targets = Arc::new(ScanTargets { targets, ..ScanTargets::default() });
        let scan = RemoteScanExec::try_new(Arc::clone(table), targets, Arc::new(leaf), Arc::clone(&source))?;
        let mut batches = execute_stream(with_maximum(scan.with_scan_strategies(true))?, Arc::default())?;

        let mut latest = None;
        while let Some(batch) = batches.try_next().await? {
            latest = latest.max(arrow::compute::max(&numbers_of_times(batch.column(0))?));
        }
        if latest.is_some() {
            return Ok(latest);
        }
    }
    Ok(None)
}

/// A scan of one column whose shards return only their greatest value, which they mostly know from metadata.
fn with_maximum(scan: RemoteScanExec) -> Result<ExecPlanRef> {
    let schema = scan.schema();
    let function = find_aggregate("max").expect("shards know `max`");
    let maximum = AggregateExprBuilder::new(function, vec![column(&schema, 0)]).schema(Arc::clone(&schema));
    let maximum = vec![Arc::new(maximum.alias("latest").build()?)];

    let no_keys = PhysicalGroupBy::new_single(Vec::new());
    let times = Arc::clone(scan.fragment());
    let partial: ExecPlanRef =
        Arc::new(AggregateExec::try_new(AggregateMode::Partial, no_keys, maximum, vec![None], times, schema)?);
    Ok(absorbed(&partial, &scan, ChildrenPropertiesMode::Recompute)?.unwrap_or_else(|| Arc::new(scan)))
}

/// The targets of each chunk interval.
fn newest_first(view: &CatalogView, table: &Table) -> Result<Vec<Vec<ScanTarget>>> {
    let mut chunks: Vec<&Chunk> = view.chunks_of(table.id).map(AsRef::as_ref).collect();
    chunks.sort_by_key(|chunk| Reverse(chunk.range.start));
    let intervals = chunks.chunk_by(|left, right| left.range.start == right.range.start);
    intervals.map(|chunks| route(view, chunks.iter().copied()).map_err(external)).collect()
}
