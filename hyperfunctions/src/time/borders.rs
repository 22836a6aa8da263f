//! Borders between buckets in local time, which has no clock changes. No bucket has times on both sides of a border.
//! Both infinities are borders.

use std::iter::successors;

use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_builtins::time::intervals::out_of_range;
use meridian_proto::calendar::{date_of, month_days};
use meridian_proto::continuous::BucketSpec;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::time::{US_PER_DAY, bucket_start};
use meridian_proto::zone::ZoneRules;
use meridian_proto::{SqlType, TimeUs};

use crate::time::bucket::{BucketArguments, TimeBucketWidth};

/// Times with finite borders, about the years 50 to 9900. Borders must be written in SQL, and found in any zone.
const TIMES_US: (i64, i64) = (-700_000 * US_PER_DAY, 2_900_000 * US_PER_DAY);
/// Most times that a search tries. The folded end of a month costs up to 16 of them.
const PROBES_MAX: usize = 100;

#[derive(Clone, Debug)]
pub(super) struct BucketBorders {
    /// `None` for integers.
    buckets: Option<BucketArguments>,
    origin: i64,
    /// Width of the narrowest bucket.
    width: i64,
    /// Least and greatest finite border.
    limits: (i64, i64),
    /// Resolution of the time's type.
    unit: i64,
}

impl BucketBorders {
    /// Rejects a width that is not positive.
    pub(super) fn try_new(bucketing: &BucketSpec, time: &SqlType, zone: ZoneRules) -> Result<Self> {
        if bucketing.width <= 0 {
            return Err(function_error(INVALID_PARAMETER_VALUE, "period must be greater than 0"));
        }
        let (limits, buckets) = match time {
            SqlType::Int2 => ((i64::from(i16::MIN), i64::from(i16::MAX)), None),
            SqlType::Int4 => ((i64::from(i32::MIN), i64::from(i32::MAX)), None),
            SqlType::Int8 => ((i64::MIN + 2, i64::MAX - 2), None),
            _ => (TIMES_US, Some(buckets_of(bucketing, zone)?)),
        };
        let width = bucketing.width.saturating_mul(if bucketing.is_monthly { 28 * US_PER_DAY } else { 1 });
        let unit = if *time == SqlType::Date { US_PER_DAY } else { 1 };
        Ok(Self { buckets, origin: bucketing.origin.unwrap_or_default().0, width, limits, unit })
    }

    /// The border at or before a time.
    pub(super) fn floor(&self, time: i64) -> i64 {
        let found = || self.borders_from(time, -1).find(|border| *border <= time);
        if TimeUs(time).is_finite() { found().unwrap_or(i64::MIN) } else { time }
    }

    /// The border at or after a time.
    pub(super) fn ceil(&self, time: i64) -> i64 {
        let found = || self.borders_from(time, 1).find(|border| *border >= time);
        if TimeUs(time).is_finite() { found().unwrap_or(i64::MAX) } else { time }
    }

    /// Probes in half widths, which skip no bucket.
    fn borders_from(&self, time: i64, direction: i64) -> impl Iterator<Item = i64> {
        let step = move |at: i64| (self.width / 2).max(if self.is_folded(at) { US_PER_DAY / 4 } else { 1 });
        let first = time.clamp(self.limits.0, self.limits.1);
        let probes = successors(Some(first), move |at| at.checked_add(direction * step(*at)));
        probes.take(PROBES_MAX).filter_map(|at| self.start(at)).filter(|start| self.is_border(*start))
    }

    fn is_border(&self, start: i64) -> bool {
        (self.limits.0..=self.limits.1).contains(&start)
            && start % self.unit == 0
            && self.start(start) == Some(start)
            && self.start(start - 1) < Some(start)
            && !self.is_folded(start)
    }

    /// Whether an offset of months moves a time's day and its neighbour to the same last day of a shorter month.
    /// Buckets then have times of several days.
    fn is_folded(&self, time: i64) -> bool {
        let Some(BucketArguments { width: TimeBucketWidth::Fixed { .. }, offset: Some(offset), .. }) = self.buckets
        else {
            return false;
        };
        let (year, month, day) = date_of(time.div_euclid(US_PER_DAY));
        let target = year * 12 + i64::from(month) - 1 - i64::from(offset.months);
        let target_days = month_days(target.div_euclid(12), target.rem_euclid(12) as u32 + 1);
        target_days < month_days(year, month) && day >= target_days
    }

    fn start(&self, time: i64) -> Option<i64> {
        match self.buckets {
            Some(buckets) => buckets.start(time).ok(),
            None => bucket_start(time, self.width, self.origin),
        }
    }
}

fn buckets_of(bucketing: &BucketSpec, zone: ZoneRules) -> Result<BucketArguments> {
    let local = |origin: TimeUs| zone.to_local(origin.0).ok_or_else(out_of_range);
    let width = match bucketing.is_monthly {
        true => TimeBucketWidth::Months(bucketing.width.try_into().map_err(|_| out_of_range())?),
        false => TimeBucketWidth::Fixed { us: bucketing.width },
    };
    Ok(BucketArguments {
        width,
        origin_us: bucketing.origin.map(local).transpose()?,
        offset: bucketing.offset,
        zone: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn borders_beyond_a_type_are_infinite() {
        let bucketing = BucketSpec { width: 10, ..BucketSpec::default() };
        let grid = BucketBorders::try_new(&bucketing, &SqlType::Int2, ZoneRules::UTC).unwrap();
        assert_eq!(
            [-32_765, -5, 10, 40_000].map(|time| (grid.floor(time), grid.ceil(time))),
            [(i64::MIN, -32_760), (-10, 0), (10, 10), (32_760, i64::MAX)]
        );
    }
}
