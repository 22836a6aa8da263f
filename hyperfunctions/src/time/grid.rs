//! The buckets of an aggregate, and the times that belong to them.
//!
//! A range of buckets is a range of their starts, as `time_bucket` returns them. Near a clock change that is not the
//! range of their times. A repeated local time belongs to one bucket both times, and a start that is skipped or
//! repeated lies after the bucket's first times. So all borders are found in local time, and converted afterwards.

use datafusion::common::Result;
use meridian_builtins::time::times::parse_zone;
use meridian_proto::continuous::{BucketSpec, TimeSet};
use meridian_proto::zone::ZoneRules;
use meridian_proto::{SqlType, TimeRange, TimeUs};

use crate::time::borders::BucketBorders;

const US_PER_SECOND: i64 = 1_000_000;
/// Distance within which a clock change matters. None moves the clocks by more than a day.
const NEAR_S: i64 = 25 * 3600;

#[derive(Clone, Debug)]
pub struct BucketGrid {
    borders: BucketBorders,
    zone: ZoneRules,
}

/// At the time `at`, the clocks jump from the local time `from` to the local time `to`.
#[derive(Clone, Copy, Debug)]
struct ClockChange {
    at: i64,
    from: i64,
    to: i64,
}

/// A bucket whose local `start` is skipped, so that `time_bucket` returns the local time `moved`. Buckets that start
/// between the two are out of order with it, and no range of buckets ends among them.
#[derive(Clone, Copy, Debug)]
struct ShiftedBucket {
    start: i64,
    moved: i64,
}

impl BucketGrid {
    /// # Errors
    /// The width is not positive, or the zone is unknown.
    pub fn try_new(bucketing: &BucketSpec, time: &SqlType) -> Result<Self> {
        let zone = bucketing.zone.as_deref().map_or(Ok(ZoneRules::UTC), parse_zone)?;
        Ok(Self { borders: BucketBorders::try_new(bucketing, time, zone)?, zone })
    }

    /// The buckets that have one of these times.
    #[must_use]
    pub fn around(&self, times: TimeRange) -> TimeRange {
        let (start, end) = (times.start.0, times.end.0);
        let within = |near: i64| self.change_near(near).filter(|change| start < change.at && change.at < end);
        let first = self.local(start).min(within(start).map_or(i64::MAX, |change| change.to));
        let last = self.local_end(end).max(within(end).map_or(i64::MIN, |change| change.from));
        self.between(self.down(self.borders.floor(first)), self.up(self.borders.ceil(last)))
    }

    /// The buckets that start in a window, and have no time after it. Windows that follow one another so leave out no
    /// bucket that has times before its start.
    #[must_use]
    pub fn inside(&self, window: TimeRange) -> TimeRange {
        let [first, last] = [window.start, window.end].map(|time| self.least_local_from(time.0));
        self.between(self.borders.ceil(self.down(first)), self.up(self.borders.floor(last)))
    }

    /// Whether a window covers no bucket, not even the first occurrence of one that a clock change repeats.
    #[must_use]
    pub fn is_too_small(&self, window: TimeRange) -> bool {
        let inside = self.inside(window);
        inside.start >= inside.end
            && self.borders.ceil(self.local(window.start.0)) >= self.borders.floor(self.local_end(window.end.0))
    }

    /// The times that belong to a range of buckets.
    #[must_use]
    pub fn times_of(&self, buckets: TimeRange) -> TimeSet {
        self.times_from(buckets.end).ranges().fold(self.times_from(buckets.start), |times, later| times.without(later))
    }

    /// A place near a time where a range of buckets can be cut.
    #[must_use]
    pub fn ceil(&self, time: TimeUs) -> TimeUs {
        self.bound(self.up(self.borders.ceil(self.local(time.0))))
    }

    /// Start of the range of buckets that holds all times after this bucket.
    #[must_use]
    pub fn after(&self, bucket: TimeUs) -> TimeUs {
        let local = self.local(bucket.0);
        let shared = self.overtaken(local).filter(|bucket| self.borders.ceil(bucket.start + 1) <= bucket.moved);
        self.bound(shared.map_or_else(|| self.borders.ceil(local.saturating_add(1)), |bucket| bucket.start))
    }

    fn between(&self, start: i64, end: i64) -> TimeRange {
        TimeRange { start: self.bound(start), end: self.bound(end) }
    }

    /// The time that separates the starts of the buckets before a local border from those after it.
    fn bound(&self, border: i64) -> TimeUs {
        let time = self.utc(border);
        let skipping = self.change_near(time).filter(|change| (change.from..change.to).contains(&border));
        TimeUs(skipping.map_or(time, |change| change.at))
    }

    /// The times of all buckets from a bound on.
    fn times_from(&self, bound: TimeUs) -> TimeSet {
        let border = self.down(self.local(bound.0));
        let repeating = self.change_near(bound.0).filter(|change| (change.to..change.from).contains(&border));
        let first_pass = repeating
            .map(|change| TimeRange { start: TimeUs(change.at - (change.from - border)), end: TimeUs(change.at) });
        first_pass.into_iter().chain([TimeRange { start: self.bound(border), ..TimeRange::ALL }]).collect()
    }

    /// The earliest local time that the clocks show from a time on.
    fn least_local_from(&self, time: i64) -> i64 {
        let coming = self.change_near(time).filter(|change| time < change.at);
        self.local(time).min(coming.map_or(i64::MAX, |change| change.to))
    }

    /// Moves a local time before the buckets that are out of order, if it lies among them.
    fn down(&self, local: i64) -> i64 {
        self.overtaken(local).map_or(local, |bucket| bucket.start)
    }

    /// Moves a border past the buckets that are out of order, if it lies among them.
    fn up(&self, border: i64) -> i64 {
        self.overtaken(border).map_or(border, |bucket| self.borders.ceil(bucket.moved + 1))
    }

    /// The bucket that starts before a local time, and whose start is moved to that time or beyond.
    fn overtaken(&self, local: i64) -> Option<ShiftedBucket> {
        let change = self.change_near(self.utc(local))?;
        let start = Some(self.borders.floor(change.to)).filter(|start| (change.from..change.to).contains(start))?;
        let moved = start + (change.to - change.from);
        (start < local && local <= moved).then_some(ShiftedBucket { start, moved })
    }

    /// Like PostgreSQL, this takes clock changes to be more than two days apart.
    fn change_near(&self, time: i64) -> Option<ClockChange> {
        let second = time.div_euclid(US_PER_SECOND);
        let (mut before, mut after) = (second - NEAR_S, second + NEAR_S);
        let (old, new) = (self.zone.offset_s_at(before), self.zone.offset_s_at(after));
        if old == new || !TimeUs(time).is_finite() {
            return None;
        }
        while after - before > 1 {
            let middle = before.midpoint(after);
            *(if self.zone.offset_s_at(middle) == old { &mut before } else { &mut after }) = middle;
        }
        let us = |offset_s: i32| (after + i64::from(offset_s)).checked_mul(US_PER_SECOND);
        Some(ClockChange { at: us(0)?, from: us(old)?, to: us(new)? })
    }

    /// The local time with which the times before `end` end.
    fn local_end(&self, end: i64) -> i64 {
        if TimeUs(end).is_finite() { self.local(end - 1).saturating_add(1) } else { end }
    }

    /// A time that is out of range lies beyond all finite borders, with or without its offset.
    fn local(&self, time: i64) -> i64 {
        self.zone.to_local(time).unwrap_or(time)
    }

    fn utc(&self, local: i64) -> i64 {
        self.zone.to_utc(local).unwrap_or(local)
    }
}

#[cfg(test)]
mod tests;
