//! The refresh state of a continuous aggregate that is restored to a time before its backup (R37).

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use meridian_cluster::Cluster;
use meridian_hyperfunctions::BucketGrid;
use meridian_planner_base::error::SqlError;
use meridian_planner_physical::latest_time::latest_time;
use meridian_planner_physical::source::{ClusterSource, ReadStamp};
use meridian_proto::continuous::{ContinuousView, RefreshState};
use meridian_proto::{Rejection, TimeRange, TimeUs, Ts};
use tokio::time::Instant;

use crate::continuous::{range_of, time_column};

/// Longest wait for the meta group. It is longer than an election.
const META_WAIT: Duration = Duration::from_secs(15);

/// `aggregate` has the refresh state of the backup, and its tables have been loaded with the commits up to `mark`.
pub(crate) fn rewind_refresh_state<'a>(
    cluster: &'a Cluster,
    aggregate: &'a ContinuousView,
    mark: Ts,
) -> BoxFuture<'a, Result<RefreshState, Rejection>> {
    let rejection = |error: SqlError| Rejection::Statement { sqlstate: error.sqlstate, message: error.message };
    refresh_state_at(cluster, aggregate, mark).map_err(rejection).boxed()
}

/// A bucket is current if it was so in the backup, and neither its stored rows nor its source changed after `mark`.
async fn refresh_state_at(cluster: &Cluster, aggregate: &ContinuousView, mark: Ts) -> Result<RefreshState, SqlError> {
    let deadline = Instant::now() + META_WAIT;
    let (snapshot, version) = cluster.meta.timestamp(deadline).await?;
    let view = cluster.catalog.wait_for(version, deadline).await?;
    let table = view.table(aggregate.materialization);
    let table = table.ok_or_else(|| Rejection::Aborted("the restore has lost its tables".to_owned()))?;
    // Restored chunks list the changes that were cut away under the target timestamp.
    let before_mark = Ts(mark.0.saturating_sub(1));
    let chunks: Vec<_> = view.chunks_of(table.id).map(|chunk| chunk.id).collect();
    let undone = cluster.changes_of(&chunks, before_mark, snapshot).await?;
    let progress =
        RefreshState { snapshot: aggregate.refresh_state.snapshot.min(before_mark), ..aggregate.refresh_state.clone() };
    if undone.is_empty() {
        return Ok(progress);
    }
    let time = &time_column(table)?.sql_type;
    let grid = BucketGrid::try_new(&aggregate.bucketing, time)?;
    let source =
        ClusterSource { cluster: cluster.clone(), stamp: ReadStamp { snapshot, version, own: None, query: 0 } };
    let last = latest_time(&view, table, Arc::new(source)).await?;
    let end_of = |bucket: i64| grid.after(range_of(bucket, bucket, time).start);
    let stale = undone.iter().fold(progress.stale.clone(), |stale, change| {
        let buckets = TimeRange { end: end_of(change.max), ..range_of(change.min, change.max, time) };
        stale.with(grid.times_of(grid.around(buckets)).ranges()).bounded()
    });
    Ok(RefreshState { watermark: last.map_or(TimeUs::NEG_INFINITY, end_of), stale, ..progress })
}
