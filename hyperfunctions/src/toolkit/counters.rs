//! Summaries of a value's course in time: `counter_agg`, `gauge_agg` and `time_weight`. Each grows by appending a later
//! summary.

use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use prost::Message;

use super::points::{SummaryBounds, TimePoint, US_PER_SECOND};
use super::statistics::{BivariateStats, TWO_PASS_VALUES_MIN, UnivariateStats};

/// The time from which a trend counts its seconds: the year 2000, as in the toolkit.
pub(super) const TREND_ORIGIN: TimePoint = TimePoint { time: 946_684_800_000_000, value: 0.0 };

/// A counter, which begins at zero again whenever it falls, or a gauge, which just falls.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct CounterAgg {
    #[prost(message, required, tag = "1")]
    pub first: TimePoint,
    #[prost(message, required, tag = "2")]
    pub second: TimePoint,
    #[prost(message, required, tag = "3")]
    pub penultimate: TimePoint,
    #[prost(message, required, tag = "4")]
    pub last: TimePoint,
    /// Sum of the values before resets.
    #[prost(double, tag = "5")]
    reset_sum: f64,
    #[prost(int64, tag = "6")]
    pub resets: i64,
    #[prost(int64, tag = "7")]
    pub changes: i64,
    #[prost(int64, tag = "8")]
    pub elements: i64,
    /// Values without their resets, over seconds. `None` after an overflow, and in the summaries of earlier versions.
    #[prost(message, optional, tag = "9")]
    pub trend: Option<BivariateStats>,
    #[prost(message, optional, tag = "10")]
    pub bounds: Option<SummaryBounds>,
    #[prost(bool, tag = "11")]
    pub is_gauge: bool,
}

/// The area under a value.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct TimeWeightAgg {
    #[prost(message, required, tag = "1")]
    pub first: TimePoint,
    #[prost(message, required, tag = "2")]
    pub last: TimePoint,
    /// Value times seconds.
    #[prost(double, tag = "3")]
    pub area: f64,
    /// Whether a value changes evenly until the next one, instead of staying as it is.
    #[prost(bool, tag = "4")]
    pub is_linear: bool,
}

impl CounterAgg {
    pub(super) fn of(point: TimePoint, is_gauge: bool) -> Self {
        let [y, x] = [point.value, TREND_ORIGIN.seconds_to(point)].map(UnivariateStats::without_shape);
        let (first, trend) = (point, Some(BivariateStats::of(y, x)));
        Self { first, second: point, penultimate: point, last: point, elements: 1, trend, is_gauge, ..Self::default() }
    }

    /// The summary of points with ascending times; `None` if there are none.
    pub(super) fn of_points(points: &[TimePoint], is_gauge: bool) -> Option<Self> {
        Self::in_two_passes(points, is_gauge).or_else(|| Self::point_by_point(points, is_gauge))
    }

    fn point_by_point(points: &[TimePoint], is_gauge: bool) -> Option<Self> {
        points.iter().map(|point| Self::of(*point, is_gauge)).reduce(|own, later| own.followed_by(&later))
    }

    /// `None` for few points, and if a sum of the trend is not finite.
    fn in_two_passes(points: &[TimePoint], is_gauge: bool) -> Option<Self> {
        let (&[first, second, .., penultimate, last], true) = (points, points.len() >= TWO_PASS_VALUES_MIN) else {
            return None;
        };
        let elements = points.len() as i64;
        let mut counter = Self { first, second, penultimate, last, elements, is_gauge, ..Self::default() };

        let mut raised = Vec::with_capacity(points.len());
        raised.push(first.value);
        for (before, point) in points.iter().zip(&points[1..]) {
            if counter.is_reset(*before, *point) {
                counter.reset_sum += before.value;
                counter.resets += 1;
            }
            counter.changes += i64::from(point.value != before.value);
            raised.push(point.value + counter.reset_sum);
        }

        let seconds: Vec<f64> = points.iter().map(|point| TREND_ORIGIN.seconds_to(*point)).collect();
        let mut trend = BivariateStats::in_two_passes(&raised, &seconds)?;
        trend.x.shape = None;
        trend.y.shape = None;
        Some(Self { trend: Some(trend), ..counter })
    }

    pub(super) fn followed_by(&self, later: &Self) -> Self {
        let is_reset = self.is_reset(self.last, later.first);
        let lost = if is_reset { self.last.value } else { 0.0 };
        let has_changed = later.first.value != self.last.value;
        let trends = self.trend.zip(later.trend);
        Self {
            first: self.first,
            second: if self.elements == 1 { later.first } else { self.second },
            penultimate: if later.elements == 1 { self.last } else { later.penultimate },
            last: later.last,
            reset_sum: self.reset_sum + later.reset_sum + lost,
            resets: self.resets.saturating_add(later.resets).saturating_add(is_reset.into()),
            changes: self.changes.saturating_add(later.changes).saturating_add(has_changed.into()),
            elements: self.elements.saturating_add(later.elements),
            trend: trends.and_then(|(own, more)| own.merged(more.raised(self.reset_sum + lost)).ok()),
            bounds: SummaryBounds::around(self.bounds, later.bounds),
            is_gauge: self.is_gauge,
        }
    }

    pub(super) fn is_reset(&self, from: TimePoint, to: TimePoint) -> bool {
        !self.is_gauge && to.value < from.value
    }

    pub(super) fn check_bounds(&self) -> Result<()> {
        if self.bounds.is_none_or(|bounds| bounds.contains(self.first.time) && bounds.contains(self.last.time)) {
            return Ok(());
        }
        Err(function_error(INVALID_PARAMETER_VALUE, "the summary has points outside of its bounds"))
    }

    /// The counter over its first two points.
    pub(super) fn left(&self) -> Self {
        Self::of(self.first, self.is_gauge).followed_by(&Self::of(self.second, self.is_gauge))
    }

    /// The counter over its last two points.
    pub(super) fn right(&self) -> Self {
        Self::of(self.penultimate, self.is_gauge).followed_by(&Self::of(self.last, self.is_gauge))
    }

    pub(super) fn delta(&self) -> f64 {
        self.last.value + self.reset_sum - self.first.value
    }

    pub(super) fn rate(&self) -> Option<f64> {
        per_second(self.delta(), self.first, self.last)
    }
}

impl TimeWeightAgg {
    pub(super) fn of(point: TimePoint, is_linear: bool) -> Self {
        Self { first: point, last: point, area: 0.0, is_linear }
    }

    pub(super) fn followed_by(self, later: Self) -> Self {
        let between = if self.is_linear { self.last.value.midpoint(later.first.value) } else { self.last.value };
        Self { last: later.last, area: self.area + between * self.last.seconds_to(later.first) + later.area, ..self }
    }

    /// The area in a unit of time, or else in seconds.
    pub(super) fn integral(self, unit: Option<&str>) -> Result<f64> {
        let unit_us = match unit {
            Some("us" | "usec" | "usecs" | "usecond" | "useconds" | "microsecond" | "microseconds") => 1.0,
            Some("ms" | "msec" | "msecs" | "msecond" | "mseconds" | "millisecond" | "milliseconds") => 1e3,
            None | Some("s" | "sec" | "secs" | "second" | "seconds") => 1e6,
            Some("m" | "min" | "mins" | "minute" | "minutes") => 60e6,
            Some("h" | "hr" | "hrs" | "hour" | "hours") => 3600e6,
            Some(other) => {
                return Err(function_error(INVALID_PARAMETER_VALUE, format!("unit \"{other}\" not recognized")));
            }
        };
        Ok(self.area * US_PER_SECOND / unit_us)
    }

    pub(super) fn average(self) -> Option<f64> {
        per_second(self.area, self.first, self.last)
    }
}

fn per_second(amount: f64, first: TimePoint, last: TimePoint) -> Option<f64> {
    (first.time < last.time).then(|| amount / first.seconds_to(last))
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn two_passes_give_the_counter_of_single_points() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for count in TWO_PASS_VALUES_MIN as i64..150 {
            let point =
                |at: i64| TimePoint { time: at * 60_000_000, value: (at + i64::from(random.next_u32() % 4)) as f64 };
            let points: Vec<TimePoint> = (0..count).map(point).collect();

            let is_gauge = count % 2 == 0;
            let mut found = CounterAgg::in_two_passes(&points, is_gauge).unwrap();
            let mut expected = CounterAgg::point_by_point(&points, is_gauge).unwrap();
            let slopes = [&mut found, &mut expected].map(|counter| counter.trend.take().unwrap().slope().unwrap());
            assert_eq!(found, expected);
            assert!((slopes[0] / slopes[1] - 1.0).abs() < 1e-6, "{slopes:?}");
        }
    }
}
