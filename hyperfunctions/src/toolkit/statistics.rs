//! `stats_agg` of one and of two values. Sums of powers of the distances from the mean are merged by the formulas of
//! Pébay ("Formulas for Robust, One-Pass Parallel Computation of Covariances and Arbitrary-Order Statistical Moments",
//! 2008).

use datafusion::common::Result;
use meridian_builtins::aggregate::deviations::VarianceMoments;
use prost::Message;

/// Fewest values that are summarized in two passes. Fewer are added one by one, which gives the toolkit's last digits.
pub(super) const TWO_PASS_VALUES_MIN: usize = 32;
/// Sums that are computed side by side, so that the compiler uses vector instructions.
const LANES: usize = 4;

/// The moments of some values. The default is that of only NULLs.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct UnivariateStats {
    #[prost(double, tag = "1")]
    pub count: f64,
    #[prost(double, tag = "2")]
    pub sum: f64,
    #[prost(double, tag = "3")]
    pub squares: f64,
    /// `None` in a counter's trend, and in the stored summaries of versions without `skewness`.
    #[prost(message, optional, tag = "4")]
    pub shape: Option<HigherMoments>,
}

/// Sums of the third and fourth powers of the distances from the mean.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct HigherMoments {
    #[prost(double, tag = "1")]
    pub cubes: f64,
    #[prost(double, tag = "2")]
    pub fourths: f64,
}

/// The moments of some pairs.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct BivariateStats {
    #[prost(message, required, tag = "1")]
    pub x: UnivariateStats,
    #[prost(message, required, tag = "2")]
    pub y: UnivariateStats,
    /// Sum of the products of both distances from the means.
    #[prost(double, tag = "3")]
    pub products: f64,
}

impl UnivariateStats {
    pub(super) fn of(value: f64) -> Self {
        Self { shape: Some(HigherMoments::default()), ..Self::without_shape(value) }
    }

    pub(super) fn without_shape(value: f64) -> Self {
        Self { count: 1.0, sum: value, squares: if value.is_finite() { 0.0 } else { f64::NAN }, shape: None }
    }

    /// The moments with some more values.
    pub(super) fn with_values(self, values: &[f64]) -> Result<Self> {
        match Self::in_two_passes(values) {
            Some((more, _)) => self.merged(more),
            None => values.iter().copied().map(Self::of).try_fold(self, Self::merged),
        }
    }

    /// Finds the mean, and then sums the powers of the distances from it, without a division for each value. Also
    /// returns the mean's distance from the first value. `None` for few values, and if a sum is not finite.
    fn in_two_passes(values: &[f64]) -> Option<(Self, f64)> {
        if values.len() < TWO_PASS_VALUES_MIN {
            return None;
        }

        // Distances from the first value are exact for equal values, whose variance must be 0.
        let count = values.len() as f64;
        let first = values[0];
        let [sum, shifted] = add_up(values, values, |value, _| [value, value - first]);
        let offset = shifted / count;

        let [squares, cubes, fourths] = add_up(values, values, |value, _| {
            let distance = value - first - offset;
            let square = distance * distance;
            [square, square * distance, square * square]
        });
        let moments = Self { count, sum, squares, shape: Some(HigherMoments { cubes, fourths }) };
        (sum.is_finite() && fourths.is_finite()).then_some((moments, offset))
    }

    pub(super) fn merged(self, other: Self) -> Result<Self> {
        if self.count == 0.0 || other.count == 0.0 {
            return Ok(if self.count == 0.0 { other } else { self });
        }
        let mut moments = self.moments();
        if other.count == 1.0 { moments.add(other.sum) } else { moments.merge(other.moments()) }?;
        Ok(Self { count: moments.count, sum: moments.sum, squares: moments.squares, shape: self.shape_with(other) })
    }

    fn moments(self) -> VarianceMoments {
        VarianceMoments { count: self.count, sum: self.sum, squares: self.squares }
    }

    fn shape_with(self, other: Self) -> Option<HigherMoments> {
        let (own, more) = self.shape.zip(other.shape)?;
        let (left, right) = (self.count, other.count);
        let step = (other.mean() - self.mean()) / (left + right);
        let weight = left * right * (left + right);
        let cubes = step.powi(3) * weight * (left - right) + 3.0 * step * (left * other.squares - right * self.squares);
        let fourths = step.powi(4) * weight * (left * left - left * right + right * right)
            + 6.0 * step * step * (left * left * other.squares + right * right * self.squares)
            + 4.0 * step * (left * more.cubes - right * own.cubes);
        Some(HigherMoments { cubes: own.cubes + more.cubes + cubes, fourths: own.fourths + more.fourths + fourths })
    }

    pub(super) fn mean(self) -> f64 {
        self.sum / self.count
    }
}

impl BivariateStats {
    pub(super) fn of(y: UnivariateStats, x: UnivariateStats) -> Self {
        Self { x, y, products: x.squares * y.squares }
    }

    /// The moments with some more pairs.
    pub(super) fn with_values(self, ys: &[f64], xs: &[f64]) -> Result<Self> {
        let pair = |(y, x): (&f64, &f64)| Self::of(UnivariateStats::of(*y), UnivariateStats::of(*x));
        match Self::in_two_passes(ys, xs) {
            Some(more) => self.merged(more),
            None => ys.iter().zip(xs).map(pair).try_fold(self, Self::merged),
        }
    }

    /// `None` for few pairs, and if a sum is not finite.
    pub(super) fn in_two_passes(ys: &[f64], xs: &[f64]) -> Option<Self> {
        let (y, y_offset) = UnivariateStats::in_two_passes(ys)?;
        let (x, x_offset) = UnivariateStats::in_two_passes(xs)?;

        let (y_first, x_first) = (ys[0], xs[0]);
        let [products] = add_up(ys, xs, |y, x| [(y - y_first - y_offset) * (x - x_first - x_offset)]);
        Some(Self { x, y, products })
    }

    pub(super) fn merged(self, other: Self) -> Result<Self> {
        if self.x.count == 0.0 || other.x.count == 0.0 {
            return Ok(if self.x.count == 0.0 { other } else { self });
        }
        let weight = self.x.count * other.x.count / (self.x.count + other.x.count);
        let between = (other.x.mean() - self.x.mean()) * (other.y.mean() - self.y.mean()) * weight;
        let products = self.products + other.products + between;
        Ok(Self { x: self.x.merged(other.x)?, y: self.y.merged(other.y)?, products })
    }

    /// The pairs with an amount added to each y.
    pub(super) fn raised(mut self, amount: f64) -> Self {
        self.y.sum += amount * self.y.count;
        self
    }

    pub(super) fn slope(self) -> Option<f64> {
        (self.x.squares != 0.0).then(|| self.products / self.x.squares)
    }

    pub(super) fn intercept(self) -> Option<f64> {
        Some(self.y.mean() - self.slope()? * self.x.mean())
    }

    /// The x at which the fitted line is zero. An upright line has one, and a level line has none.
    pub(super) fn x_intercept(self) -> Option<f64> {
        match self.slope() {
            None => (self.x.count > 1.0).then(|| self.x.mean()),
            Some(slope) => (self.y.squares != 0.0).then(|| self.x.mean() - self.y.mean() / slope),
        }
    }

    pub(super) fn correlation(self) -> Option<f64> {
        let varies = self.x.squares != 0.0 && self.y.squares != 0.0;
        varies.then(|| self.products / (self.x.squares * self.y.squares).sqrt())
    }

    pub(super) fn determination(self) -> Option<f64> {
        let slope = self.slope()?;
        Some(if self.y.squares == 0.0 { 1.0 } else { slope * self.products / self.y.squares })
    }
}

/// The sums of `N` terms over the pairs of two equally long columns.
#[inline(always)]
fn add_up<const N: usize>(left: &[f64], right: &[f64], terms: impl Fn(f64, f64) -> [f64; N]) -> [f64; N] {
    let mut sums = [[0.0; LANES]; N];
    let mut add = |lane: usize, left: f64, right: f64| {
        for (sums, term) in sums.iter_mut().zip(terms(left, right)) {
            sums[lane] += term;
        }
    };

    let (left_chunks, left_rest) = left.as_chunks::<LANES>();
    let (right_chunks, right_rest) = right.as_chunks::<LANES>();
    for (left, right) in left_chunks.iter().zip(right_chunks) {
        (0..LANES).for_each(|lane| add(lane, left[lane], right[lane]));
    }
    left_rest.iter().zip(right_rest).for_each(|(left, right)| add(0, *left, *right));
    sums.map(|lanes| lanes.iter().sum())
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    fn moments(pairs: BivariateStats) -> Vec<f64> {
        let of_one = |one: UnivariateStats| {
            let shape = one.shape.unwrap();
            [one.count, one.sum, one.squares, shape.cubes, shape.fourths]
        };
        [&of_one(pairs.x)[..], &of_one(pairs.y)[..], &[pairs.products][..]].concat()
    }

    #[test]
    fn two_passes_give_the_moments_of_single_values() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for count in TWO_PASS_VALUES_MIN..200 {
            let mut draw = |_| 1000.0 + f64::from(random.next_u32() % 100).powi(2) / 7.0;
            let xs: Vec<f64> = (0..count).map(&mut draw).collect();
            let ys: Vec<f64> = (0..count).map(|at| draw(at) - 3.0 * xs[at]).collect();

            let add = |pairs: BivariateStats, at: usize| pairs.with_values(&ys[at..=at], &xs[at..=at]).unwrap();
            let one_by_one = (0..count).fold(BivariateStats::default(), add);
            let at_once = BivariateStats::in_two_passes(&ys, &xs).unwrap();
            for (found, expected) in moments(at_once).into_iter().zip(moments(one_by_one)) {
                assert!((found - expected).abs() <= 1e-9 * expected.abs(), "{found}, not {expected}");
            }
        }
    }

    #[test]
    fn many_values_keep_exact_zeros_and_overflows() {
        let of = |values: &[f64]| UnivariateStats::default().with_values(values);
        assert_eq!(of(&[0.1; 77]).unwrap().squares, 0.0);
        assert!(of(&[f64::INFINITY; 77]).unwrap().squares.is_nan());
        assert!(of(&[1e308; 77]).is_err());
    }
}
