//! Points in time. Summaries that depend on their order keep all points of a group, and sort them at the end.

use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_proto::packed::range::{self, BoundSide, RangeBound, RangeValue};
use meridian_proto::sqlstate::{INVALID_BINARY_REPRESENTATION, INVALID_PARAMETER_VALUE};
use prost::Message;

pub(super) const US_PER_SECOND: f64 = 1e6;
pub(super) const LTTB_POINTS_MIN: u64 = 3;

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct TimePoint {
    #[prost(sfixed64, tag = "1")]
    pub time: i64,
    #[prost(double, tag = "2")]
    pub value: f64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PointSeries {
    pub points: Vec<TimePoint>,
    /// Method of `time_weight`.
    pub is_linear: bool,
    /// Number of points that `lttb` or `asap_smooth` aims at.
    pub resolution: u64,
    /// Bounds of `counter_agg` and `gauge_agg`.
    pub bounds: Option<SummaryBounds>,
}

/// The times that a summary stands for: from the start to before the end. `None` is an open side.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct SummaryBounds {
    #[prost(sfixed64, optional, tag = "1")]
    pub start: Option<i64>,
    #[prost(sfixed64, optional, tag = "2")]
    pub end: Option<i64>,
}

impl SummaryBounds {
    /// Reads a `tstzrange`; `None` for the empty one.
    pub(super) fn of_range(bytes: &[u8]) -> Result<Option<Self>> {
        let range = RangeValue::decode(bytes)
            .ok_or_else(|| function_error(INVALID_BINARY_REPRESENTATION, "bounds are no range"))?;
        let time = |bound: &RangeBound, is_past: fn(BoundSide) -> bool| match bound {
            RangeBound::Finite(range::RangePoint::Whole(time), side) if ![i64::MIN, i64::MAX].contains(time) => {
                Some(time + i64::from(is_past(*side)))
            }
            _ => None,
        };
        Ok(range.0.map(|(lower, upper)| Self {
            start: time(&lower, |side| side != BoundSide::At),
            end: time(&upper, |side| side == BoundSide::At),
        }))
    }

    /// The narrowest bounds around those that are given.
    pub(super) fn around(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let both = |(one, other): (Self, Self)| Self {
            start: one.start.min(other.start),
            end: one.end.zip(other.end).map(|(one, other)| one.max(other)),
        };
        one.zip(other).map(both).or(one).or(other)
    }

    pub(super) fn contains(self, time: i64) -> bool {
        self.start.is_none_or(|start| start <= time) && self.end.is_none_or(|end| time < end)
    }
}

impl TimePoint {
    pub(super) fn seconds_to(self, later: Self) -> f64 {
        let seconds = later.time.abs_diff(self.time) as f64 / US_PER_SECOND;
        if later.time < self.time { -seconds } else { seconds }
    }

    /// The point at a time on the straight line to a later point.
    pub(super) fn towards(self, later: Self, time: i64) -> Self {
        let way = (later.value - self.value) * self.seconds_to(Self { time, ..self });
        Self { time, value: self.value + way / self.seconds_to(later) }
    }
}

impl PointSeries {
    /// The parameters of `lttb` or `asap_smooth`, which need at least `least` points.
    pub(super) fn with_resolution(resolution: u64, least: u64) -> Result<Self> {
        if resolution < least {
            return Err(function_error(
                INVALID_PARAMETER_VALUE,
                format!("resolution must be greater than {}", least - 1),
            ));
        }
        Ok(Self { resolution, ..Self::default() })
    }

    /// Points of one time stay in the order of their rows.
    pub(super) fn sort(&mut self) {
        self.points.sort_by_key(|point| point.time);
    }

    /// Sorts by time, and keeps the least value of each time. A value's course cannot have two.
    pub(super) fn sort_distinct(&mut self) {
        // The stable sort only merges the ascending runs of chunks.
        self.points.sort_by(|a, b| a.time.cmp(&b.time).then(a.value.total_cmp(&b.value)));
        self.points.dedup_by_key(|point| point.time);
    }

    /// Keeps both ends, and of each run of points between them the one that spans the largest triangle with its
    /// neighbours (Steinarsson, "Downsampling Time Series for Visual Representation", 2013).
    pub(super) fn downsampled(&self) -> Self {
        let (all, wanted) = (&self.points, self.resolution as usize);
        if all.len() <= wanted || wanted < 3 {
            return Self { points: all.clone(), ..Self::default() };
        }
        let border = |run: usize| (1 + run * (all.len() - 2) / (wanted - 2)).min(all.len());
        let mut points = vec![all[0]];
        for run in 0..wanted - 2 {
            let (kept, next) = (points[run], &all[border(run + 1)..border(run + 2)]);
            // Sums stand for the mean of the next run, which scales all areas alike.
            let across: f64 = next.iter().map(|point| kept.seconds_to(*point)).sum();
            let up: f64 = next.iter().map(|point| point.value - kept.value).sum();
            let area = |point: &TimePoint| (kept.seconds_to(*point) * up - (point.value - kept.value) * across).abs();
            points.extend(all[border(run)..border(run + 1)].iter().min_by(|a, b| area(b).total_cmp(&area(a))));
        }
        points.extend(all.last());
        Self { points, ..Self::default() }
    }
}
