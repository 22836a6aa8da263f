//! The statistics of pairs of doubles: `corr`, the covariances and the linear regression. Each takes `y` before `x`.
//!
//! The state is that of [`super::deviations`] for both values, and the sum of the products of their distances from the
//! means. It has sums in place of means, so a whole number that never changes has no variance after any merge.

use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, Int64Array};
use datafusion::common::Result;
use datafusion::logical_expr::AggregateUDF;
use meridian_types::nan::CanonicalNan;

use super::deviations::overflow;
use super::frame_queue::{FrameSummary, LANES};
use super::moments::{MomentStatistic, Moments, aggregate_of, doubles_of};

const STATISTICS: [(&str, PairStatistic); 12] = [
    ("corr", PairStatistic::Correlation),
    ("covar_pop", PairStatistic::PopulationCovariance),
    ("covar_samp", PairStatistic::SampleCovariance),
    ("regr_avgx", PairStatistic::MeanOfX),
    ("regr_avgy", PairStatistic::MeanOfY),
    ("regr_count", PairStatistic::Count),
    ("regr_intercept", PairStatistic::Intercept),
    ("regr_r2", PairStatistic::Determination),
    ("regr_slope", PairStatistic::Slope),
    ("regr_sxx", PairStatistic::SquaresOfX),
    ("regr_sxy", PairStatistic::Products),
    ("regr_syy", PairStatistic::SquaresOfY),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum PairStatistic {
    Correlation,
    PopulationCovariance,
    SampleCovariance,
    MeanOfX,
    MeanOfY,
    Count,
    Intercept,
    Determination,
    Slope,
    SquaresOfX,
    Products,
    SquaresOfY,
}

/// The state after some pairs. Squares and products are those of the distances from the means.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PairMoments {
    count: f64,
    sum_x: f64,
    sum_y: f64,
    squares_x: f64,
    squares_y: f64,
    products: f64,
}

pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    STATISTICS.into_iter().map(|(_, statistic)| aggregate_of(statistic)).collect()
}

impl PairStatistic {
    pub(super) fn named(name: &str) -> Option<Self> {
        STATISTICS.into_iter().find(|(known, _)| *known == name).map(|(_, statistic)| statistic)
    }

    fn compute(self, moments: PairMoments) -> Option<f64> {
        let PairMoments { count, sum_x, sum_y, squares_x, squares_y, products } = moments;
        let result = match self {
            Self::Count => count,
            _ if count == 0.0 => return None,
            Self::SampleCovariance if count == 1.0 => return None,
            Self::Correlation | Self::Determination | Self::Intercept | Self::Slope if squares_x == 0.0 => return None,
            Self::Correlation if squares_y == 0.0 => return None,
            // A horizontal line fits perfectly.
            Self::Determination if squares_y == 0.0 => 1.0,
            Self::Correlation => products / (squares_x * squares_y).sqrt(),
            Self::PopulationCovariance => products / count,
            Self::SampleCovariance => products / (count - 1.0),
            Self::MeanOfX => sum_x / count,
            Self::MeanOfY => sum_y / count,
            Self::Intercept => (sum_y - sum_x * products / squares_x) / count,
            Self::Determination => products * products / (squares_x * squares_y),
            Self::Slope => products / squares_x,
            Self::SquaresOfX => squares_x,
            Self::Products => products,
            Self::SquaresOfY => squares_y,
        };
        Some(result.with_one_nan())
    }
}

impl MomentStatistic for PairStatistic {
    type State = PairMoments;

    fn name(self) -> &'static str {
        let (name, statistic) = STATISTICS[self as usize];
        assert_eq!(statistic, self, "the names have the order of the variants");
        name
    }

    fn compute_column(self, groups: &[PairMoments]) -> ArrayRef {
        if self == Self::Count {
            return Arc::new(Int64Array::from_iter_values(groups.iter().map(|moments| moments.count as i64)));
        }
        Arc::new(groups.iter().map(|moments| self.compute(*moments)).collect::<Float64Array>())
    }
}

impl PairMoments {
    fn of_pair((y, x): (f64, f64)) -> Self {
        // Only a finite value has a distance from itself.
        let distance = |value: f64| if value.is_finite() { 0.0 } else { f64::NAN };
        let (squares_x, squares_y) = (distance(x), distance(y));
        Self { count: 1.0, sum_x: x, sum_y: y, squares_x, squares_y, products: squares_x + squares_y }
    }

    fn parts(self) -> [f64; 6] {
        [self.count, self.sum_x, self.sum_y, self.squares_x, self.squares_y, self.products]
    }

    /// Rounds as PostgreSQL does, which a merge with one pair would not.
    fn add(&mut self, (y, x): (f64, f64)) -> Result<()> {
        let pair = Self::of_pair((y, x));
        let count = self.count + 1.0;
        let distance_x = x * count - (self.sum_x + x);
        let distance_y = y * count - (self.sum_y + y);
        self.extend(pair, (distance_y, distance_x), 1.0 / (count * self.count))
    }

    fn merge(&mut self, other: Self) -> Result<()> {
        if other.count == 0.0 {
            return Ok(());
        }

        let distance_x = self.sum_x / self.count - other.sum_x / other.count;
        let distance_y = self.sum_y / self.count - other.sum_y / other.count;
        self.extend(other, (distance_y, distance_x), self.count * other.count / (self.count + other.count))
    }

    /// Takes in further pairs. The squares and products also grow by the weighted distances between the two parts.
    fn extend(&mut self, other: Self, (distance_y, distance_x): (f64, f64), weight: f64) -> Result<()> {
        if self.count == 0.0 {
            *self = other;
            return Ok(());
        }

        let whole = Self {
            count: self.count + other.count,
            sum_x: self.sum_x + other.sum_x,
            sum_y: self.sum_y + other.sum_y,
            squares_x: self.squares_x + other.squares_x + distance_x * distance_x * weight,
            squares_y: self.squares_y + other.squares_y + distance_y * distance_y * weight,
            products: self.products + other.products + distance_x * distance_y * weight,
        };

        // An infinite value leaves NaN in its squares, so an infinite number here comes from finite values.
        let has_overflown = |sum: f64, one: f64, other: f64| sum.is_infinite() && one.is_finite() && other.is_finite();
        if has_overflown(whole.sum_x, self.sum_x, other.sum_x)
            || has_overflown(whole.sum_y, self.sum_y, other.sum_y)
            || [whole.squares_x, whole.squares_y, whole.products].into_iter().any(f64::is_infinite)
        {
            return Err(overflow());
        }

        *self = whole;
        Ok(())
    }
}

impl FrameSummary for PairMoments {
    type Value = (f64, f64);

    fn add(&mut self, pair: (f64, f64)) -> Result<()> {
        PairMoments::add(self, pair)
    }

    fn merge(&mut self, later: Self) -> Result<()> {
        PairMoments::merge(self, later)
    }

    fn of_lanes(pairs: &[(f64, f64)]) -> Option<[Self; LANES]> {
        let mut lanes = pairs.first_chunk::<LANES>()?.map(Self::of_pair);
        let mut count: f64 = 1.0;
        for step in pairs.windows(LANES).skip(1) {
            let weight = 1.0 / ((count + 1.0) * count);
            count += 1.0;
            for (lane, (y, x)) in lanes.iter_mut().zip(step) {
                lane.count = count;
                lane.sum_x += x;
                lane.sum_y += y;
                let distance_x = x * count - lane.sum_x;
                let distance_y = y * count - lane.sum_y;
                lane.squares_x += distance_x * distance_x * weight;
                lane.squares_y += distance_y * distance_y * weight;
                lane.products += distance_x * distance_y * weight;
            }
        }

        // Only single steps tell an overflow from an infinite value.
        lanes.iter().flat_map(|lane| lane.parts()).all(f64::is_finite).then_some(lanes)
    }
}

impl Moments for PairMoments {
    const ARGUMENT_COUNT: usize = 2;
    const PART_NAMES: &'static [&'static str] = &["count", "sum_x", "sum_y", "squares_x", "squares_y", "products"];

    fn part(&self, at: usize) -> f64 {
        self.parts()[at]
    }

    fn of_parts(part: impl Fn(usize) -> f64) -> Self {
        let [count, sum_x, sum_y, squares_x, squares_y, products]: [f64; 6] = std::array::from_fn(part);
        Self { count, sum_x, sum_y, squares_x, squares_y, products }
    }

    fn value_of(argument: impl Fn(usize) -> f64) -> (f64, f64) {
        (argument(0), argument(1))
    }

    fn values_of(arguments: &[ArrayRef]) -> impl Iterator<Item = Option<(f64, f64)>> {
        doubles_of(&arguments[0]).iter().zip(doubles_of(&arguments[1]).iter()).map(|(y, x)| y.zip(x))
    }
}
