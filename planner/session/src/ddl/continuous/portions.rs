//! Cuts the stale buckets of a refresh into portions. Each portion is computed by queries of its own, whose planning
//! takes some milliseconds. So stale ranges with few rows share a portion.

use std::collections::{BTreeMap, BTreeSet};

use meridian_hyperfunctions::BucketGrid;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::continuous::ResolvedAggregate;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::continuous::TimeSet;
use meridian_proto::{TimeRange, TimeUs};

use crate::ddl::DdlExecutor;

/// Most ranges of a portion. Each row that is read is tested for all of them.
const SHARED_RANGES_MAX: usize = 64;
/// Most rows of the source in a portion with several ranges. Their tests take about as long as planning a portion.
const SHARED_ROWS_MAX: f64 = 100_000.0;

impl DdlExecutor<'_> {
    pub(super) async fn portions(
        &self,
        due: &TimeSet,
        aggregate: &ResolvedAggregate,
        grid: &BucketGrid,
        catalog: &StatementCatalog,
    ) -> Result<Vec<TimeSet>, SqlError> {
        let cuts = find_cuts(aggregate, grid, catalog, self.shuffle_threshold().is_some());
        let ranges = cut_ranges(due, &cuts);
        // Planning so few portions costs no more than asking for the sizes of chunks.
        if due.ranges().count() <= 2 {
            return Ok(ranges.into_iter().map(|range| TimeSet::from_iter([range])).collect());
        }

        let periods = self.count_source_rows(due, aggregate, catalog).await?;
        let mut portions: Vec<Vec<TimeRange>> = Vec::new();
        let mut portion_rows = f64::INFINITY;
        for range in ranges {
            let rows = estimate_rows(range, &periods);
            let has_room = |portion: &[TimeRange]| {
                let is_cut = cuts.range(portion[0].end..=range.start).next().is_some();
                !is_cut && portion.len() < SHARED_RANGES_MAX && portion_rows + rows <= SHARED_ROWS_MAX
            };
            match portions.last_mut() {
                Some(last) if has_room(last) => {
                    last.push(range);
                    portion_rows += rows;
                }
                _ => {
                    portions.push(vec![range]);
                    portion_rows = rows;
                }
            }
        }
        Ok(portions.into_iter().map(TimeSet::from_iter).collect())
    }

    /// The rows of the source in each period with stale buckets.
    async fn count_source_rows(
        &self,
        due: &TimeSet,
        aggregate: &ResolvedAggregate,
        catalog: &StatementCatalog,
    ) -> Result<BTreeMap<TimeRange, u64>, SqlError> {
        let chunks = catalog.view.chunks_of(aggregate.source.id);
        let stale: Vec<_> = chunks.filter(|chunk| due.ranges().any(|range| range.overlaps(chunk.range))).collect();
        let sizes = catalog.maintenance.sizes(stale.iter().map(|chunk| chunk.id).collect()).await?;

        let mut periods = BTreeMap::new();
        for chunk in stale {
            *periods.entry(chunk.range).or_default() += sizes.get(&chunk.id).map_or(0, |size| size.live_rows());
        }
        Ok(periods)
    }
}

/// The rows of the source in a range. An endless one counts as large: it may have any number of stored rows.
fn estimate_rows(range: TimeRange, periods: &BTreeMap<TimeRange, u64>) -> f64 {
    if !range.start.is_finite() || !range.end.is_finite() {
        return f64::INFINITY;
    }

    let length = |range: TimeRange| range.end.0.abs_diff(range.start.0) as f64;
    let touched = periods.iter().filter(|(period, _)| period.overlaps(range));
    touched.map(|(period, rows)| *rows as f64 * length(period.within(range)) / length(*period)).sum()
}

/// No portion spans the start of a chunk of the materialization, since a portion's stored rows take memory.
fn find_cuts(
    aggregate: &ResolvedAggregate,
    grid: &BucketGrid,
    catalog: &StatementCatalog,
    is_shuffling: bool,
) -> BTreeSet<TimeUs> {
    let chunks = catalog.view.chunks_of(aggregate.materialization.id);
    let mut cuts: BTreeSet<TimeUs> = chunks.map(|chunk| grid.ceil(chunk.range.start)).collect();

    // Data nodes insert the rows of a portion themselves only if it has no stored rows.
    let watermark = aggregate.continuous.refresh_state.watermark;
    if is_shuffling && watermark != TimeUs::NEG_INFINITY {
        cuts.insert(grid.ceil(watermark));
    }
    cuts
}

fn cut_ranges(due: &TimeSet, cuts: &BTreeSet<TimeUs>) -> Vec<TimeRange> {
    let mut ranges = Vec::new();
    for TimeRange { mut start, end } in due.ranges() {
        for cut in cuts.range(start..end).copied().chain([end]) {
            ranges.extend((start < cut).then_some(TimeRange { start, end: cut }));
            start = cut;
        }
    }
    ranges
}
