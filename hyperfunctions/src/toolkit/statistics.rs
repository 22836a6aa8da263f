//! `stats_agg` of one and of two values. Sums of powers of the distances from the mean are merged by the formulas of
//! Pébay ("Formulas for Robust, One-Pass Parallel Computation of Covariances and Arbitrary-Order Statistical Moments",
//! 2008).

use datafusion::common::Result;
use meridian_builtins::aggregate::deviations::VarianceMoments;
use prost::Message;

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
