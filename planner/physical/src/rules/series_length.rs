//! Decides by the statistics whether work series by series pays. Each series has a fixed cost, so a hash table is
//! faster for a key with few rows for each value. A small table, or one without statistics, is read by series.

use datafusion::common::JoinType;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::HashJoinExec;
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::{SeriesCondition, SeriesOrder};
use meridian_proto::catalog::Table;

use crate::estimate::CardinalityEstimator;
use crate::remote_scan::RemoteScanExec;
use crate::statistics::{LARGE_TABLE_ROWS_MIN, TableStatistics};

/// Mean number of rows below which a series is short.
const SERIES_ROWS_MIN: f64 = 8.0;
/// Most rows of a join's small side: half of what can be broadcast, since they are only estimated.
const SMALL_SIDE_ROWS_MAX: f64 = 50_000.0;
/// Factor by which the other side must be larger. Merging its chunks is then nearly all the work of a series join.
const SIDES_RATIO_MIN: f64 = 50.0;

/// The sort order for choosing the scan strategy of `plan`. It lacks the series columns if series are short.
pub(super) fn useful_order(mut order: SeriesOrder, plan: &ExecPlanRef, scan: &RemoteScanExec) -> SeriesOrder {
    let has_groups = plan.downcast_ref::<AggregateExec>().is_none_or(|aggregate| !aggregate.group_expr().is_empty());
    if has_groups && !order.segment_by.is_empty() {
        scan.request_analyze();
        if scan
            .analyzed_tables()
            .any(|(table, known)| table.id == scan.table().id && are_short(&known, &order.segment_by))
        {
            order.segment_by.clear();
        }
    }
    order
}

/// Whether a join on the space keys of these scans should stay a hash join.
pub(super) fn prefers_hash_join(join: &HashJoinExec, on: &SeriesCondition, scans: [&RemoteScanExec; 2]) -> bool {
    // A hash join would try all pairs of a series for a range of times, and some series may be long.
    if (on.from.is_some() || on.to.is_some()) && on.equal_time().is_none() {
        return false;
    }
    let tables = scans.into_iter().flat_map(RemoteScanExec::analyzed_tables);
    let largest = tables.max_by(|(_, one), (_, other)| one.rows.total_cmp(&other.rows));
    largest.is_some_and(|(table, known)| are_short(&known, &space_keys(table)))
        || (on.from.is_none() && on.to.is_none() && has_small_side(join))
}

/// The columns of a key often depend on each other, so only the one with the most values counts.
fn are_short(known: &TableStatistics, key: &[usize]) -> bool {
    known.rows >= LARGE_TABLE_ROWS_MIN
        && key.iter().any(|column| known.rows < known.distinct[*column] * SERIES_ROWS_MIN)
}

/// Whether the left side can be broadcast, and has few partners for each row of a far larger right side.
fn has_small_side(join: &HashJoinExec) -> bool {
    let [left, right] = [join.left(), join.right()].map(|side| CardinalityEstimator::default().of(side));
    matches!(join.join_type(), JoinType::Inner | JoinType::Right)
        && left.rows <= SMALL_SIDE_ROWS_MAX
        && right.rows >= LARGE_TABLE_ROWS_MIN.max(left.rows * SIDES_RATIO_MIN)
        && join.on().iter().any(|(key, _)| left.rows < left.distinct_of(key) * SERIES_ROWS_MIN)
}

fn space_keys(table: &Table) -> Vec<usize> {
    let dimensions = table.hypertable().into_iter().flat_map(|hypertable| &hypertable.space);
    dimensions.filter_map(|dimension| table.schema.position_of(dimension.column)).collect()
}
