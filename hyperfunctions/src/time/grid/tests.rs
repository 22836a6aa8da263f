//! A seeded sweep of zones, widths, offsets, origins and windows, judged by the bucket of each single time.

use std::collections::{BTreeMap, BTreeSet};

use arrow::datatypes::IntervalMonthDayNano;
use meridian_proto::calendar::days_of;
use meridian_proto::time::US_PER_DAY;

use super::*;
use crate::time::bucket::{BucketArguments, TimeBucketWidth};
use crate::time::bucket_range::BucketRange;

const MINUTE: i64 = 60 * US_PER_SECOND;
/// Every width, offset and clock change of the sweep is a multiple of this, so one time stands for each such step.
const STEP: i64 = 5 * MINUTE;

/// Zones, and days on which their clocks change.
const CHANGES: &[(&str, i64, u32, u32)] = &[
    ("Europe/Berlin", 2024, 3, 31),
    ("Europe/Berlin", 2024, 10, 27),
    ("Europe/Berlin", 2150, 10, 25),
    ("Australia/Lord_Howe", 2024, 4, 6),
    ("Australia/Lord_Howe", 2024, 10, 5),
    ("America/Havana", 2024, 3, 10),
    ("America/Havana", 2024, 11, 3),
    ("America/Sao_Paulo", 2017, 10, 15),
    ("America/Sao_Paulo", 2018, 2, 18),
    ("America/Asuncion", 2023, 10, 1),
    ("Atlantic/Azores", 2024, 10, 27),
    ("Antarctica/Troll", 2024, 3, 31),
    ("Antarctica/Troll", 2024, 10, 27),
    ("Pacific/Apia", 2011, 12, 30),
    ("Pacific/Kwajalein", 1969, 9, 30),
    ("Asia/Kathmandu", 1985, 12, 31),
];
/// In minutes; 0 stands for a month.
const WIDTHS: &[i64] = &[5, 15, 20, 35, 40, 45, 60, 90, 120, 180, 420, 720, 1440, 1500, 2880, 10_080, 0];

struct Random(u64);

impl Random {
    fn below(&mut self, limit: i64) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as i64 % limit
    }
}

struct Case {
    bucketing: BucketSpec,
    grid: BucketGrid,
    buckets: BucketArguments,
    /// The bucket of each time within four days of `middle`.
    starts: BTreeMap<i64, i64>,
    middle: i64,
}

impl Case {
    fn new(bucketing: BucketSpec, middle: i64) -> Self {
        let grid = BucketGrid::try_new(&bucketing, &SqlType::Timestamptz).unwrap();
        let width = if bucketing.is_monthly {
            TimeBucketWidth::Months(1)
        } else {
            TimeBucketWidth::Fixed { us: bucketing.width }
        };
        let origin_us = bucketing.origin.map(|origin| grid.local(origin.0));
        let buckets = BucketArguments { width, origin_us, offset: bucketing.offset, zone: Some(grid.zone) };
        let times = (middle - 4 * US_PER_DAY..middle + 4 * US_PER_DAY).step_by(STEP as usize);
        let starts = times.map(|time| (time, buckets.start(time).unwrap())).collect();
        Self { bucketing, grid, buckets, starts, middle }
    }

    fn window(&self, random: &mut Random) -> TimeRange {
        let reach = [30, 30, 100, 600][random.below(4) as usize];
        let start = self.middle + (random.below(2 * reach) - reach) * STEP;
        TimeRange { start: TimeUs(start), end: TimeUs(start + (1 + random.below(reach.min(400))) * STEP) }
    }

    /// The times of a range of buckets are exactly those for which `time_bucket` returns one of them.
    fn check_times(&self, buckets: TimeRange) {
        let times = self.grid.times_of(buckets);
        for (time, start) in &self.starts {
            let is_read = times.ranges().any(|range| range.contains(TimeUs(*time)));
            assert_eq!(is_read, buckets.contains(TimeUs(*start)), "{time} in {buckets:?} of {:?}", self.bucketing);
        }
    }

    fn check_changes(&self, changed: TimeRange) {
        let (stale, about) = (self.grid.around(changed), &self.bucketing);
        self.check_times(stale);
        let mut starts = self.starts.range(changed.start.0..changed.end.0);
        assert!(starts.all(|(_, start)| stale.contains(TimeUs(*start))), "{changed:?} of {about:?}");
        let cut = self.grid.ceil(changed.start);
        self.check_times(TimeRange { start: cut, ..TimeRange::ALL });
    }

    fn check_window(&self, window: TimeRange) {
        let (inside, about) = (self.grid.inside(window), &self.bucketing);
        self.check_times(inside);
        let starts_of = |times: std::ops::Range<i64>| self.starts.range(times).map(|(_, start)| *start);
        let later: BTreeSet<i64> = starts_of(window.end.0..i64::MAX).collect();
        let earlier: BTreeSet<i64> = starts_of(i64::MIN..window.start.0).collect();
        for start in starts_of(window.start.0..window.end.0).filter(|start| !later.contains(start)) {
            if !earlier.contains(&start) || start >= window.start.0 {
                assert!(inside.contains(TimeUs(start)), "{start} is left out of {window:?} of {about:?}");
                assert!(!self.grid.is_too_small(window), "{window:?} of {about:?}");
            }
        }
        // Stale times that are kept for later do not grow back into the window.
        for rest in
            [TimeRange { end: inside.start, ..TimeRange::ALL }, TimeRange { start: inside.end, ..TimeRange::ALL }]
        {
            let is_kept = |times| TimeSet::from_iter([rest]).covers(self.grid.around(times));
            assert!(self.grid.times_of(rest).ranges().all(is_kept), "{window:?} of {about:?}");
        }
        // The window ends at the present, and all later rows must show in real time.
        let stored = starts_of(i64::MIN..window.end.0).filter(|start| inside.contains(TimeUs(*start))).max();
        let Some(last) = stored else { return };
        let live = TimeRange { start: self.grid.after(TimeUs(last)), ..TimeRange::ALL };
        self.check_times(live);
        assert!(later.iter().all(|start| live.contains(TimeUs(*start))), "{window:?} of {about:?}");
        let is_in_order = self.grid.overtaken(self.grid.local(last)).is_none();
        assert!(!is_in_order || (last < live.start.0 && !later.contains(&last)), "{window:?} of {about:?}");
    }

    /// Gap filling makes the buckets that times can have, in order.
    fn check_gaps(&self) {
        let TimeBucketWidth::Fixed { us } = self.buckets.width else { return };
        let (start, finish) = (self.middle - 2 * US_PER_DAY, self.middle + 2 * US_PER_DAY);
        let width = IntervalMonthDayNano::new(0, 0, us * 1000);
        let mut range = BucketRange::of_times(width, self.buckets.zone, false, start, finish).unwrap();
        let expected: BTreeSet<i64> =
            self.starts.range(start..).map(|(_, time)| *time).filter(|time| *time < finish).collect();
        for start in expected {
            assert_eq!(range.current(), Some(start), "{:?}", self.bucketing);
            range.advance();
        }
        assert_eq!(range.current(), None);
    }
}

#[test]
fn ranges_of_buckets_agree_with_time_bucket_when_clocks_change() {
    let mut random = Random(1);
    for (name, year, month, day) in CHANGES {
        let plain = BucketSpec { width: STEP, zone: Some((*name).to_owned()), ..BucketSpec::default() };
        let grid = BucketGrid::try_new(&plain, &SqlType::Timestamptz).unwrap();
        let change = grid.change_near(days_of(*year, *month, *day) * US_PER_DAY + US_PER_DAY / 2).expect(name);
        for (minutes, variant) in WIDTHS.iter().flat_map(|minutes| (0..3).map(move |variant| (minutes, variant))) {
            // Offsets and origins put a border close to the change.
            let near = (random.below(37) - 18) * STEP;
            let offset = IntervalMonthDayNano::new(0, 0, (change.from.rem_euclid(US_PER_DAY) + near) * 1000);
            let bucketing = BucketSpec {
                width: (minutes * MINUTE).max(1),
                is_monthly: *minutes == 0,
                offset: (variant == 1).then_some(offset),
                origin: (variant == 2).then_some(TimeUs(change.at + near)),
                ..plain.clone()
            };
            let case = Case::new(bucketing, change.at);
            for _ in 0..6 {
                case.check_changes(case.window(&mut random));
                case.check_window(case.window(&mut random));
            }
            if variant == 0 {
                case.check_gaps();
            }
        }
    }
}

#[test]
fn no_range_ends_among_the_days_that_an_offset_of_months_folds() {
    let mut random = Random(2);
    for (minutes, hours) in [(60, 0), (420, 0), (1440, 0), (1440, 6)] {
        let offset = Some(IntervalMonthDayNano::new(1, 0, hours * 60 * MINUTE * 1000));
        let bucketing = BucketSpec { width: minutes * MINUTE, offset, ..BucketSpec::default() };
        let case = Case::new(bucketing, days_of(2024, 3, 30) * US_PER_DAY);
        (0..20).for_each(|_| case.check_changes(case.window(&mut random)));
    }
}

#[test]
fn infinite_times_have_buckets_in_every_zone() {
    for zone in ["Asia/Tokyo", "America/Havana"] {
        let bucketing = BucketSpec { width: US_PER_DAY, zone: Some(zone.to_owned()), ..BucketSpec::default() };
        let grid = BucketGrid::try_new(&bucketing, &SqlType::Timestamptz).unwrap();
        assert_eq!([grid.around(TimeRange::ALL), grid.inside(TimeRange::ALL)], [TimeRange::ALL; 2]);
        assert!(grid.times_of(TimeRange::ALL).covers(TimeRange::ALL));
        let last = grid.around(TimeRange { start: TimeUs(i64::MAX - 1), ..TimeRange::ALL });
        let first = grid.around(TimeRange { end: TimeUs(i64::MIN + 1), ..TimeRange::ALL });
        assert!(last.start.is_finite() && first.end.is_finite(), "{zone}");
        assert_eq!(grid.after(TimeUs(i64::MAX - 1)), TimeUs::INFINITY);
    }
}
