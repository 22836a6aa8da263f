//! Estimates the rows of operators from the statistics of the tables below them.

use datafusion::common::{JoinSide, JoinType};
use datafusion::physical_expr::utils::split_conjunction;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::union::{InterleaveExec, UnionExec};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef, columns_read, position_of};
use meridian_fragment::{BroadcastHashJoinExec, ChunkScanExec, FirstRowsExec};
use meridian_fragment::{PartnerChoice, SeriesJoinExec};

use crate::range_join::RangeJoinExec;
use crate::remote_scan::RemoteScanExec;
use crate::side::JoinLeftInputExec;
use crate::spilling_join::SpillingJoinExec;
use crate::statistics::{ScanEstimate, UNKNOWN_ROWS, UNKNOWN_SHARE, compared_column};

/// Rows for which one value of an expression, such as a bucket of time, is assumed to stand.
pub(crate) const VALUES_PER_RESULT: f64 = 10.0;

#[derive(Clone, Debug)]
pub struct CardinalityEstimate {
    pub rows: f64,
    /// Distinct values of each column.
    pub distinct: Vec<f64>,
}

/// Finds the estimate of a scan that this crate does not know, such as that of a cached plan.
pub type ScanEstimator = fn(&ExecPlanRef) -> Option<CardinalityEstimate>;

#[derive(Clone, Copy)]
pub struct CardinalityEstimator<'a> {
    others: ScanEstimator,
    /// The scan in whose fragment the operators stand.
    scan: Option<&'a RemoteScanExec>,
}

impl Default for CardinalityEstimator<'_> {
    fn default() -> Self {
        Self::with(|_| None)
    }
}

impl<'a> CardinalityEstimator<'a> {
    #[must_use]
    pub fn with(others: ScanEstimator) -> Self {
        Self { others, scan: None }
    }

    /// For the operators of a fragment. Their rows are those of all shards together.
    #[must_use]
    pub fn within(self, scan: &'a RemoteScanExec) -> Self {
        Self { scan: Some(scan), ..self }
    }

    #[must_use]
    pub fn of(self, plan: &ExecPlanRef) -> CardinalityEstimate {
        let estimate = self.unlimited(plan);
        plan.fetch().map_or(estimate.clone(), |rows| estimate.at_most(rows as f64))
    }

    /// Whether the plan reads a table on data nodes.
    #[must_use]
    pub fn reads_table(self, plan: &ExecPlanRef) -> bool {
        plan.is::<RemoteScanExec>()
            || (self.others)(plan).is_some()
            || plan.children().into_iter().any(|child| self.reads_table(child))
    }

    fn unlimited(self, plan: &ExecPlanRef) -> CardinalityEstimate {
        if let Some(join) = plan.downcast_ref::<BroadcastHashJoinExec>() {
            let side = join.side();
            let left = side.plan.as_ref().map(|plan| Self { scan: None, ..self }.of(plan));
            let left = left
                .unwrap_or_else(|| CardinalityEstimate::unique(side.rows.num_rows() as f64, side.rows.num_columns()));
            let columns = join.join().columns(side.rows.schema_ref(), &join.input().schema());
            return joined(join.join(), &left, &self.of(join.input()), &columns);
        }
        if let Some(join) = plan.downcast_ref::<SeriesJoinExec>() {
            return self.of_series(join);
        }
        let spilling = plan.downcast_ref::<SpillingJoinExec>().map(|join| join.join().clone());
        let indexed = plan.downcast_ref::<RangeJoinExec>().map(|join| join.join().clone());
        match (spilling.or(indexed).or_else(|| InMemoryJoin::of(plan)), &plan.children()[..]) {
            (Some(join), [left, right]) => {
                joined(&join, &self.of(left), &self.of(right), &join.columns(&left.schema(), &right.schema()))
            }
            (_, []) => self.leaf(plan),
            (_, [input]) => self.above(plan, input),
            (_, inputs) => {
                let rows = inputs.iter().map(|input| self.of(input).rows);
                let is_union = plan.is::<UnionExec>() || plan.is::<InterleaveExec>();
                CardinalityEstimate::unique(if is_union { rows.sum() } else { rows.fold(1.0, f64::max) }, width(plan))
            }
        }
    }

    fn of_series(self, join: &SeriesJoinExec) -> CardinalityEstimate {
        let (outer, inner, on) = (self.of(join.outer()), self.of(join.inner()), join.condition());
        let keys: Vec<_> =
            on.keys.iter().map(|(one, other)| (outer.distinct_of(one), inner.distinct_of(other))).collect();
        let has_pairs = matches!(on.kind, JoinType::Inner | JoinType::Left);
        let rows = match has_pairs && on.partners == PartnerChoice::All && on.equal_time().is_none() {
            true => {
                inner_rows(outer.rows, inner.rows, &keys, usize::from(on.from.is_some()) + usize::from(on.to.is_some()))
            }
            false => outer.rows * (on.count.rows as f64).min(inner.rows.max(1.0)),
        };
        let distinct = [outer.distinct, inner.distinct].concat();
        CardinalityEstimate::new(rows, on.output.iter().map(|at| distinct[*at]))
    }

    fn leaf(self, plan: &ExecPlanRef) -> CardinalityEstimate {
        if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
            return CardinalityEstimator { scan: Some(scan), others: self.others }.of(scan.fragment());
        }
        if let Some(leaf) = plan.downcast_ref::<ChunkScanExec>()
            && let Some(scan) = self.scan.and_then(|scan| scan.estimate(leaf))
        {
            return CardinalityEstimate::of_scan(scan, leaf.projection());
        }
        if let Some(side) = plan.downcast_ref::<JoinLeftInputExec>() {
            return side
                .plan()
                .map_or_else(|| CardinalityEstimate::unique(side.rows() as f64, width(plan)), |plan| self.of(plan));
        }
        (self.others)(plan).unwrap_or_else(|| {
            let known = StatisticsContext::new().compute(plan.as_ref(), &StatisticsArgs::new()).ok();
            let rows = known.and_then(|known| known.num_rows.get_value().copied());
            CardinalityEstimate::unique(rows.map_or(UNKNOWN_ROWS, |rows| rows as f64), width(plan))
        })
    }

    fn above(self, plan: &ExecPlanRef, input: &ExecPlanRef) -> CardinalityEstimate {
        let below = self.of(input);
        if let Some(filter) = plan.downcast_ref::<FilterExec>() {
            let share = |expr| compared_column(expr).map_or(UNKNOWN_SHARE, |at| 1.0 / below.distinct[at]);
            let shares = split_conjunction(filter.predicate()).into_iter().map(share);
            let rows = below.rows * if self.is_scan(input) { 1.0 } else { shares.product() };
            let columns = filter.projection().as_deref().map_or_else(|| (0..width(plan)).collect(), <[usize]>::to_vec);
            return CardinalityEstimate::new(rows, columns.into_iter().map(|at| below.distinct[at]));
        }
        if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
            return CardinalityEstimate::new(
                below.rows,
                projection.expr().iter().map(|projected| below.distinct_of(&projected.expr)),
            );
        }
        if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
            let coarser = |key: &JoinExprRef| if position_of(key).is_some() { 1.0 } else { VALUES_PER_RESULT };
            let keys =
                aggregate.group_expr().expr().iter().map(|(key, _)| (below.distinct_of(key) / coarser(key)).max(1.0));
            let rows = keys.clone().product::<f64>().min(below.rows);
            return CardinalityEstimate::new(rows, keys.chain(std::iter::repeat(rows)).take(width(plan)));
        }
        if let Some(first) = plan.downcast_ref::<FirstRowsExec>() {
            let keys: f64 = first.keys().iter().map(|key| below.distinct_of(key)).product();
            return below.at_most(keys * first.count() as f64);
        }
        CardinalityEstimate::new(
            below.rows,
            below.distinct.iter().copied().chain(std::iter::repeat(below.rows)).take(width(plan)),
        )
    }

    /// Whether the plan is a scan, whose estimate includes the filters directly above it.
    fn is_scan(self, plan: &ExecPlanRef) -> bool {
        let is_bare = |scan: &RemoteScanExec| self.is_scan(scan.fragment());
        plan.is::<ChunkScanExec>()
            || plan.downcast_ref::<RemoteScanExec>().is_some_and(is_bare)
            || plan.downcast_ref::<FilterExec>().is_some_and(|filter| self.is_scan(filter.input()))
            || (self.others)(plan).is_some()
    }
}

impl CardinalityEstimate {
    pub(crate) fn new(rows: f64, distinct: impl Iterator<Item = f64>) -> Self {
        let rows = rows.clamp(1.0, 1e100);
        Self { rows, distinct: distinct.map(|values| values.min(rows).max(1.0)).collect() }
    }

    #[must_use]
    pub fn of_scan(scan: &ScanEstimate, projection: &[usize]) -> Self {
        Self::new(scan.rows, projection.iter().map(|at| scan.distinct[*at]))
    }

    fn unique(rows: f64, columns: usize) -> Self {
        Self::new(rows, std::iter::repeat_n(rows, columns))
    }

    fn at_most(&self, rows: f64) -> Self {
        Self::new(self.rows.min(rows), self.distinct.iter().copied())
    }

    pub(crate) fn distinct_of(&self, expr: &JoinExprRef) -> f64 {
        columns_read(expr).iter().filter_map(|at| self.distinct.get(*at)).product::<f64>().min(self.rows)
    }
}

/// The rows of an inner join. `keys`: the distinct values on both sides of each pair of keys.
pub(crate) fn inner_rows(left: f64, right: f64, keys: &[(f64, f64)], filters: usize) -> f64 {
    let values = || keys.iter().map(|(left, right)| left.max(*right));
    // Several keys are rarely independent. Together they are taken for a key of the smaller side at best.
    let together = values().product::<f64>().min(left.min(right)).max(values().fold(1.0, f64::max));
    // A filter on the smaller side has removed values of that key, which the larger side still has.
    let sides = || keys.iter().map(|(one, other)| if left <= right { (*one, *other) } else { (*other, *one) });
    let kept = sides().map(|(smaller, _)| smaller).product::<f64>().min(left.min(right));
    let unfiltered = kept * sides().map(|(smaller, larger)| larger / smaller).fold(1.0, f64::max);
    left * right / together.max(unfiltered) * UNKNOWN_SHARE.powi(filters.min(2) as i32)
}

/// The share of the left rows that have a partner.
pub(crate) fn matched_share(keys: &[(f64, f64)], has_filter: bool) -> f64 {
    keys.iter().map(|(left, right)| right / left).fold(1.0, f64::min) * if has_filter { 0.5 } else { 1.0 }
}

fn joined(
    join: &InMemoryJoin,
    left: &CardinalityEstimate,
    right: &CardinalityEstimate,
    columns: &[datafusion::physical_plan::joins::utils::ColumnIndex],
) -> CardinalityEstimate {
    let keys: Vec<_> = join.on.iter().map(|(one, other)| (left.distinct_of(one), right.distinct_of(other))).collect();
    let swapped: Vec<_> = keys.iter().map(|(left, right)| (*right, *left)).collect();
    let inner = inner_rows(left.rows, right.rows, &keys, usize::from(join.filter.is_some()));
    let matched = |keys| matched_share(keys, join.filter.is_some());
    // Counts of distinct values cannot tell that few rows have no partner from none having one.
    let unmatched = |keys| (1.0 - matched(keys)).max(0.1);
    let rows = match join.kind {
        JoinType::Inner => inner,
        JoinType::Left => inner.max(left.rows),
        JoinType::Right => inner.max(right.rows),
        JoinType::Full => inner.max(left.rows).max(right.rows),
        JoinType::LeftSemi => left.rows * matched(&keys),
        JoinType::RightSemi => right.rows * matched(&swapped),
        JoinType::LeftAnti => left.rows * unmatched(&keys),
        JoinType::RightAnti => right.rows * unmatched(&swapped),
        JoinType::LeftMark => left.rows,
        JoinType::RightMark => right.rows,
    };
    let distinct = columns.iter().map(|column| match column.side {
        JoinSide::Left => left.distinct[column.index],
        JoinSide::Right => right.distinct[column.index],
        JoinSide::None => 2.0,
    });
    CardinalityEstimate::new(rows, distinct)
}

fn width(plan: &ExecPlanRef) -> usize {
    plan.schema().fields().len()
}
