//! Borders between buckets. No bucket has times on both sides of a border, so the buckets between two borders can be
//! computed from the rows between them. Both infinities are borders.

use std::iter::successors;

use datafusion::common::Result;
use meridian_proto::continuous::Bucketing;
use meridian_proto::time::{US_PER_DAY, bucket_start};
use meridian_proto::{SqlType, TimeRange, TimeUs};

use crate::failures::refusal;
use crate::time::bucket::{Buckets, Width, out_of_range};
use crate::time::zone::Zone;

const US_PER_HOUR: i64 = US_PER_DAY / 24;
/// Times with finite borders, about the years 50 to 9900. Borders must be written in SQL, and found in any zone.
const TIMES_US: (i64, i64) = (-700_000 * US_PER_DAY, 2_900_000 * US_PER_DAY);
/// Most times that a search tries. A clock change costs some ten of them.
const PROBES_MAX: usize = 100;

#[derive(Clone, Debug)]
pub struct BucketGrid {
    /// `None` for integers.
    buckets: Option<Buckets>,
    origin: i64,
    /// Width of the narrowest bucket, apart from clock changes.
    width: i64,
    /// Least and greatest finite border.
    limits: (i64, i64),
    /// Resolution of the time's type.
    unit: i64,
}

impl BucketGrid {
    /// # Errors
    /// The width is not positive, or the zone is unknown.
    pub fn try_new(bucketing: &Bucketing, time: &SqlType) -> Result<Self> {
        if bucketing.width <= 0 {
            return Err(refusal("22023", "period must be greater than 0"));
        }
        let (limits, buckets) = match time {
            SqlType::Int2 => ((i64::from(i16::MIN), i64::from(i16::MAX)), None),
            SqlType::Int4 => ((i64::from(i32::MIN), i64::from(i32::MAX)), None),
            SqlType::Int8 => ((i64::MIN + 2, i64::MAX - 2), None),
            _ => (TIMES_US, Some(buckets_of(bucketing)?)),
        };
        let width = bucketing.width.saturating_mul(if bucketing.is_monthly { 28 * US_PER_DAY } else { 1 });
        let unit = if *time == SqlType::Date { US_PER_DAY } else { 1 };
        Ok(Self { buckets, origin: bucketing.origin.unwrap_or_default().0, width, limits, unit })
    }

    /// The buckets that a range touches.
    #[must_use]
    pub fn around(&self, range: TimeRange) -> TimeRange {
        TimeRange { start: self.floor(range.start), end: self.ceil(range.end) }
    }

    /// The buckets that lie wholly in a range.
    #[must_use]
    pub fn inside(&self, range: TimeRange) -> TimeRange {
        TimeRange { start: self.ceil(range.start), end: self.floor(range.end) }
    }

    /// The border at or before a time.
    #[must_use]
    pub fn floor(&self, time: TimeUs) -> TimeUs {
        let found = || self.borders_from(time.0, -1).find(|border| *border <= time.0);
        if time.is_finite() { found().map_or(TimeUs::NEG_INFINITY, TimeUs) } else { time }
    }

    /// The border at or after a time.
    #[must_use]
    pub fn ceil(&self, time: TimeUs) -> TimeUs {
        let found = || self.borders_from(time.0, 1).find(|border| *border >= time.0);
        if time.is_finite() { found().map_or(TimeUs::INFINITY, TimeUs) } else { time }
    }

    /// Probes in half widths, which skip no bucket even on a day of 23 hours.
    fn borders_from(&self, time: i64, direction: i64) -> impl Iterator<Item = i64> {
        let step = move |at: i64| (self.width / 2).max(if self.is_disordered(at) { US_PER_HOUR } else { 1 });
        let first = time.clamp(self.limits.0, self.limits.1);
        let probes = successors(Some(first), move |at| at.checked_add(direction * step(*at)));
        probes.take(PROBES_MAX).filter_map(|at| self.start(at)).filter(|start| self.is_border(*start))
    }

    fn is_border(&self, start: i64) -> bool {
        (self.limits.0..=self.limits.1).contains(&start)
            && start % self.unit == 0
            && self.start(start) == Some(start)
            && self.start(start - 1) < Some(start)
            && !self.is_disordered(start)
    }

    /// Whether clocks change near a time. Short buckets are then out of order, or have rows of two separate ranges.
    fn is_disordered(&self, time: i64) -> bool {
        let zone = self.buckets.and_then(|buckets| buckets.zone).filter(|_| self.width < US_PER_DAY);
        let offset = |hours: i64| zone?.offset_seconds(time.checked_add(hours * US_PER_HOUR)?);
        offset(-2) != offset(2)
    }

    fn start(&self, time: i64) -> Option<i64> {
        match self.buckets {
            Some(buckets) => buckets.start(time).ok(),
            None => bucket_start(time, self.width, self.origin),
        }
    }
}

fn buckets_of(bucketing: &Bucketing) -> Result<Buckets> {
    let parse =
        |name: &str| Zone::parse(name).ok_or_else(|| refusal("22023", format!("time zone \"{name}\" not recognized")));
    let zone = bucketing.zone.as_deref().map(parse).transpose()?;
    let local = |origin: TimeUs| zone.map_or(Some(origin.0), |zone| zone.to_local(origin.0)).ok_or_else(out_of_range);
    let width = match bucketing.is_monthly {
        true => Width::Months(bucketing.width.try_into().map_err(|_| out_of_range())?),
        false => Width::Fixed { us: bucketing.width },
    };
    Ok(Buckets { width, origin_us: bucketing.origin.map(local).transpose()?, offset: bucketing.offset, zone })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = US_PER_HOUR / 60;

    #[test]
    fn no_bucket_crosses_a_border_when_clocks_change() {
        // 2024-03-31 and 2024-10-27.
        for (day, minutes) in [19_813, 20_023].into_iter().flat_map(|day| [15, 45, 60, 120, 1440].map(|of| (day, of))) {
            let bucketing =
                Bucketing { width: minutes * MINUTE, zone: Some("Europe/Berlin".into()), ..Bucketing::default() };
            let grid = BucketGrid::try_new(&bucketing, &SqlType::Timestamptz).unwrap();
            let times = || (-40..60).map(|step| day * US_PER_DAY + step * 5 * MINUTE);
            for time in times().map(TimeUs) {
                for border in [grid.floor(time).0, grid.ceil(time).0] {
                    assert!(border.abs_diff(time.0) < 2 * US_PER_DAY as u64, "{minutes} at {time}");
                    assert!(
                        times().all(|at| (at < border) == (grid.start(at).unwrap() < border)),
                        "{minutes} at {time}"
                    );
                }
            }
        }
    }

    #[test]
    fn borders_beyond_a_type_are_infinite() {
        let grid = BucketGrid::try_new(&Bucketing { width: 10, ..Bucketing::default() }, &SqlType::Int2).unwrap();
        let borders = |time| (grid.floor(TimeUs(time)).0, grid.ceil(TimeUs(time)).0);
        assert_eq!(
            [-32_765, -5, 10, 40_000].map(borders),
            [(i64::MIN, -32_760), (-10, 0), (10, 10), (32_760, i64::MAX)]
        );
    }
}
