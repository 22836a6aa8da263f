//! Sums the units of an interval literal, and carries fractions into smaller units as PostgreSQL does.

use arrow::datatypes::IntervalMonthDayNano;
use meridian_proto::time::US_PER_DAY;

use super::Fault;
use super::words::Unit;
use crate::calendar::{US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND, interval_of};

/// Length of a month for fractions of months.
const DAYS_PER_MONTH: f64 = 30.0;

/// The parts of an interval while it is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Parts {
    years: i32,
    months: i32,
    days: i32,
    pub(super) us: i64,
}

impl Parts {
    pub(super) fn finish(self) -> Option<IntervalMonthDayNano> {
        let months = self.years.checked_mul(12)?.checked_add(self.months)?;
        interval_of(months, self.days, self.us)
    }

    /// Adds a number of units, given as a whole part and a fraction.
    pub(super) fn add(&mut self, whole: i64, fraction: f64, unit: Unit) -> Result<(), Fault> {
        self.try_add(whole, fraction, unit).ok_or(Fault::Overflow)
    }

    fn try_add(&mut self, whole: i64, fraction: f64, unit: Unit) -> Option<()> {
        match unit {
            Unit::Microsecond => self.add_us(whole, fraction, 1),
            Unit::Millisecond => self.add_us(whole, fraction, 1000),
            Unit::Second => self.add_us(whole, fraction, US_PER_SECOND),
            Unit::Minute => self.add_us(whole, fraction, US_PER_MINUTE),
            Unit::Hour => self.add_us(whole, fraction, US_PER_HOUR),
            Unit::Day => self.add_days(whole, fraction, 1.0),
            Unit::Week => self.add_days(whole.checked_mul(7)?, fraction, 7.0),
            Unit::Month => {
                self.months = self.months.checked_add(i32::try_from(whole).ok()?)?;
                self.add_days(0, fraction, DAYS_PER_MONTH)
            }
            Unit::Year => self.add_years(whole, fraction, 1),
            Unit::Decade => self.add_years(whole, fraction, 10),
            Unit::Century => self.add_years(whole, fraction, 100),
            Unit::Millennium => self.add_years(whole, fraction, 1000),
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
