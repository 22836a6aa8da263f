//! Summaries of a value's course in time: `counter_agg` and `time_weight`. Each grows by appending a later summary.

use prost::Message;

use super::points::Point;

/// A counter, which begins at zero again whenever it falls.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Counter {
    #[prost(message, required, tag = "1")]
    pub first: Point,
    #[prost(message, required, tag = "2")]
    pub second: Point,
    #[prost(message, required, tag = "3")]
    pub penultimate: Point,
    #[prost(message, required, tag = "4")]
    pub last: Point,
    /// Sum of the values before resets.
    #[prost(double, tag = "5")]
    reset_sum: f64,
    #[prost(int64, tag = "6")]
    pub resets: i64,
    #[prost(int64, tag = "7")]
    pub changes: i64,
    #[prost(int64, tag = "8")]
    pub elements: i64,
}

/// The area under a value.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Weighted {
    #[prost(message, required, tag = "1")]
    pub first: Point,
    #[prost(message, required, tag = "2")]
    pub last: Point,
    /// Value times seconds.
    #[prost(double, tag = "3")]
    pub area: f64,
    /// Whether a value changes evenly until the next one, instead of staying as it is.
    #[prost(bool, tag = "4")]
    pub is_linear: bool,
}

impl Counter {
    pub(super) fn of(point: Point) -> Self {
        Self { first: point, second: point, penultimate: point, last: point, elements: 1, ..Self::default() }
    }

    pub(super) fn followed_by(self, later: Self) -> Self {
        let (before, after) = (self.last.value, later.first.value);
        Self {
            first: self.first,
            second: if self.elements == 1 { later.first } else { self.second },
            penultimate: if later.elements == 1 { self.last } else { later.penultimate },
            last: later.last,
            reset_sum: self.reset_sum + later.reset_sum + if after < before { before } else { 0.0 },
            resets: self.resets.saturating_add(later.resets).saturating_add((after < before).into()),
            changes: self.changes.saturating_add(later.changes).saturating_add((after != before).into()),
            elements: self.elements.saturating_add(later.elements),
        }
    }

    /// The counter over its first two points.
    pub(super) fn left(self) -> Self {
        Self::of(self.first).followed_by(Self::of(self.second))
    }

    /// The counter over its last two points.
    pub(super) fn right(self) -> Self {
        Self::of(self.penultimate).followed_by(Self::of(self.last))
    }

    pub(super) fn delta(self) -> f64 {
        self.last.value + self.reset_sum - self.first.value
    }

    pub(super) fn rate(self) -> Option<f64> {
        per_second(self.delta(), self.first, self.last)
    }
}

impl Weighted {
    pub(super) fn of(point: Point, is_linear: bool) -> Self {
        Self { first: point, last: point, area: 0.0, is_linear }
    }

    pub(super) fn followed_by(self, later: Self) -> Self {
        let between = if self.is_linear { self.last.value.midpoint(later.first.value) } else { self.last.value };
        Self { last: later.last, area: self.area + between * self.last.seconds_to(later.first) + later.area, ..self }
    }

    pub(super) fn average(self) -> Option<f64> {
        per_second(self.area, self.first, self.last)
    }
}

fn per_second(amount: f64, first: Point, last: Point) -> Option<f64> {
    (first.time < last.time).then(|| amount / first.seconds_to(last))
}
