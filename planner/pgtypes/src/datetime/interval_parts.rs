//! Sums the units of an interval literal, and carries fractions into smaller units as PostgreSQL does.

use arrow::datatypes::IntervalMonthDayNano;
use meridian_proto::time::US_PER_DAY;

use super::DateTimeError;
use super::words::IntervalLiteralUnit;
use crate::calendar::{US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND, interval_of};

/// Length of a month for fractions of months.
const DAYS_PER_MONTH: f64 = 30.0;

/// The parts of an interval while it is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IntervalParts {
    years: i32,
    months: i32,
    days: i32,
    pub(super) us: i64,
}

impl IntervalParts {
    pub(super) fn finish(self) -> Option<IntervalMonthDayNano> {
        let months = self.years.checked_mul(12)?.checked_add(self.months)?;
        interval_of(months, self.days, self.us)
    }

    /// Adds a number of units, given as a whole part and a fraction.
    pub(super) fn add(&mut self, whole: i64, fraction: f64, unit: IntervalLiteralUnit) -> Result<(), DateTimeError> {
        self.try_add(whole, fraction, unit).ok_or(DateTimeError::Overflow)
    }

    fn try_add(&mut self, whole: i64, fraction: f64, unit: IntervalLiteralUnit) -> Option<()> {
        match unit {
            IntervalLiteralUnit::Microsecond => self.add_us(whole, fraction, 1),
            IntervalLiteralUnit::Millisecond => self.add_us(whole, fraction, 1000),
            IntervalLiteralUnit::Second => self.add_us(whole, fraction, US_PER_SECOND),
            IntervalLiteralUnit::Minute => self.add_us(whole, fraction, US_PER_MINUTE),
            IntervalLiteralUnit::Hour => self.add_us(whole, fraction, US_PER_HOUR),
            IntervalLiteralUnit::Day => self.add_days(whole, fraction, 1.0),
            IntervalLiteralUnit::Week => self.add_days(whole.checked_mul(7)?, fraction, 7.0),
            IntervalLiteralUnit::Month => {
                self.months = self.months.checked_add(i32::try_from(whole).ok()?)?;
                self.add_days(0, fraction, DAYS_PER_MONTH)
            }
            IntervalLiteralUnit::Year => self.add_years(whole, fraction, 1),
            IntervalLiteralUnit::Decade => self.add_years(whole, fraction, 10),
            IntervalLiteralUnit::Century => self.add_years(whole, fraction, 100),
            IntervalLiteralUnit::Millennium => self.add_years(whole, fraction, 1000),
        }
    }

    fn add_us(&mut self, whole: i64, fraction: f64, scale: i64) -> Option<()> {
        self.us = self.us.checked_add(whole.checked_mul(scale)?)?;
        self.add_fraction_us(fraction, scale as f64)
    }

    fn add_fraction_us(&mut self, fraction: f64, scale: f64) -> Option<()> {
        let scaled = fraction * scale;
        let mut us = scaled.trunc() as i64;
        let rest = scaled - us as f64;
        if rest > 0.5 {
            us += 1;
        } else if rest < -0.5 {
            us -= 1;
        }
        self.us = self.us.checked_add(us)?;
        Some(())
    }

    fn add_days(&mut self, whole: i64, fraction: f64, scale: f64) -> Option<()> {
        let scaled = fraction * scale;
        let days = scaled.trunc();
        self.days = self.days.checked_add(i32::try_from(whole).ok()?)?.checked_add(days as i32)?;
        self.add_fraction_us(scaled - days, US_PER_DAY as f64)
    }

    fn add_years(&mut self, whole: i64, fraction: f64, scale: i32) -> Option<()> {
        let years = i32::try_from(whole.checked_mul(scale.into())?).ok()?;
        self.years = self.years.checked_add(years)?;
        let months = (fraction * f64::from(scale) * 12.0).round_ties_even();
        self.months = self.months.checked_add(months as i32)?;
        Some(())
    }

    pub(super) fn negate(&mut self) -> Option<()> {
        self.years = self.years.checked_neg()?;
        self.months = self.months.checked_neg()?;
        self.days = self.days.checked_neg()?;
        self.us = self.us.checked_neg()?;
        Some(())
    }
}
