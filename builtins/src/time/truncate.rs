//! `date_trunc(unit, time [, zone])`, for the whole range of timestamps. Infinities stay.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, IntervalMonthDayNanoArray, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, IntervalMonthDayNano, IntervalMonthDayNanoType, TimestampMicrosecondType};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::sort_properties::{ExprProperties, SortProperties};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_types::calendar::{date_of, days_of, weekday};
use meridian_types::sqlstate::{FEATURE_NOT_SUPPORTED, INVALID_PARAMETER_VALUE};
use meridian_types::time::US_PER_DAY;
use meridian_types::zone::ZoneRules;

use crate::failures::{function_error, no_such_function};
use crate::form::is_text;
use crate::time::intervals::out_of_range;
use crate::time::parts::{SqlTimeUnit, time_type};
use crate::time::times::{map_in_zones, timestamptz};
use crate::time::units::for_each_unit;

#[derive(Debug, PartialEq, Eq, Hash)]
struct Truncate {
    signature: Signature,
}

/// All functions of this module.
#[must_use]
pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Arc::new(ScalarUDF::from(Truncate { signature: Signature::user_defined(Volatility::Immutable) }))]
}

impl ScalarUDFImpl for Truncate {
    fn name(&self) -> &str {
        "date_trunc"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if let [unit, time] = types
            && (unit.is_string() || unit.is_null())
        {
            match time_type(time) {
                // A date is converted to its midnight as timestamptz, the preferred type of its category.
                Some(DataType::Date32) => return Ok(vec![DataType::Utf8, timestamptz()]),
                Some(time @ (DataType::Timestamp(..) | DataType::Interval(_))) => {
                    return Ok(vec![DataType::Utf8, time]);
                }
                _ => {}
            }
        }
        if let [unit, time, zone] = types
            && is_text(unit)
            && (is_text(time) || matches!(time, DataType::Timestamp(..) | DataType::Date32))
            && (is_text(zone) || matches!(zone, DataType::Interval(_)))
        {
            let zone = time_type(zone).unwrap_or(DataType::Utf8);
            return Ok(vec![DataType::Utf8, timestamptz(), zone]);
        }
        Err(no_such_function("date_trunc", types))
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [_, time, ..] => Ok(time.clone()),
            _ => internal_err!("date_trunc of {} arguments", types.len()),
        }
    }

    fn output_ordering(&self, inputs: &[ExprProperties]) -> Result<SortProperties> {
        match inputs {
            [unit, time] if unit.sort_properties == SortProperties::Singleton => Ok(time.sort_properties),
            _ => Ok(SortProperties::Unordered),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [ColumnarValue::Scalar(ScalarValue::Utf8(Some(name))), time, zone @ ..] = args.args.as_slice() else {
            return for_each_unit(self, &args);
        };
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let times = time.to_array(if whole { 1 } else { args.number_rows })?;
        if times.null_count() == times.len() {
            return Ok(ScalarValue::try_from(args.return_type())?.into());
        }
        let unit = SqlTimeUnit::parse(name).filter(|unit| truncate(*unit, 0).is_some());
        let Some(unit) = unit else {
            return Err(function_error(
                INVALID_PARAMETER_VALUE,
                format!("unit \"{name}\" not recognized for type of a time"),
            ));
        };
        let result: ArrayRef = match times.data_type() {
            DataType::Timestamp(_, type_zone) => {
                let times = times.as_primitive::<TimestampMicrosecondType>();
                let truncated: TimestampMicrosecondArray = match zone {
                    [zone] => map_in_zones(zone, times, |zone, us| truncate_in(zone, unit, us))?,
                    _ => times.try_unary(|us| truncate(unit, us).ok_or_else(out_of_range))?,
                };
                Arc::new(truncated.with_timezone_opt(type_zone.clone()))
            }
            _ if unit == SqlTimeUnit::Week => {
                return Err(function_error(
                    FEATURE_NOT_SUPPORTED,
                    format!("unit \"{name}\" not supported for type interval"),
                ));
            }
            _ => {
                let intervals = times.as_primitive::<IntervalMonthDayNanoType>();
                let truncated: IntervalMonthDayNanoArray =
                    intervals.unary(|interval| truncate_interval(unit, interval));
                Arc::new(truncated)
            }
        };
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

/// The length of a unit in microseconds, if it is constant.
fn width_us(unit: SqlTimeUnit) -> Option<i64> {
    Some(match unit {
        SqlTimeUnit::Microsecond => 1,
        SqlTimeUnit::Millisecond => 1000,
        SqlTimeUnit::Second => 1_000_000,
        SqlTimeUnit::Minute => 60_000_000,
        SqlTimeUnit::Hour => 3_600_000_000,
        _ => return None,
    })
}

/// Truncates a timestamp; `None` if the result is out of range, or the unit is not allowed.
fn truncate(unit: SqlTimeUnit, us: i64) -> Option<i64> {
    if us == i64::MIN || us == i64::MAX {
        return Some(us);
    }
    if let Some(width) = width_us(unit) {
        return us.checked_sub(us.rem_euclid(width));
    }
    let days = us.div_euclid(US_PER_DAY);
    let (year, month, _) = date_of(days);
    let first = |year: i64| days_of(year, 1, 1);
    let start = match unit {
        SqlTimeUnit::Day => days,
        SqlTimeUnit::Week => days - (weekday(days) + 6) % 7,
        SqlTimeUnit::Month => days_of(year, month, 1),
        SqlTimeUnit::Quarter => days_of(year, (month - 1) / 3 * 3 + 1, 1),
        SqlTimeUnit::Year => first(year),
        SqlTimeUnit::Decade => first(year - year.rem_euclid(10)),
        // Centuries and millennia begin with a year that ends in 1.
        SqlTimeUnit::Century => first(year - (year - 1).rem_euclid(100)),
        SqlTimeUnit::Millennium => first(year - (year - 1).rem_euclid(1000)),
        _ => return None,
    };
    start.checked_mul(US_PER_DAY)
}

/// Truncates in local time. Hours and smaller units keep the offset of the value, so the two occurrences of a repeated
/// hour stay distinct. Days and larger units take the offset of their start.
fn truncate_in(zone: ZoneRules, unit: SqlTimeUnit, us: i64) -> Option<i64> {
    let local = zone.to_local(us)?;
    let start = truncate(unit, local)?;
    if width_us(unit).is_some() { us.checked_sub(local - start) } else { zone.to_utc(start) }
}

fn truncate_interval(unit: SqlTimeUnit, interval: IntervalMonthDayNano) -> IntervalMonthDayNano {
    let IntervalMonthDayNano { months, days, nanoseconds } = interval;
    if let Some(width) = width_us(unit) {
        return IntervalMonthDayNano::new(months, days, nanoseconds - nanoseconds % (width * 1000));
    }
    let months_of = match unit {
        SqlTimeUnit::Day => return IntervalMonthDayNano::new(months, days, 0),
        SqlTimeUnit::Month => 1,
        SqlTimeUnit::Quarter => 3,
        SqlTimeUnit::Year => 12,
        SqlTimeUnit::Decade => 120,
        SqlTimeUnit::Century => 1200,
        _ => 12_000,
    };
    IntervalMonthDayNano::new(months - months % months_of, 0, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_truncate_to_their_unit() {
        let us = |year, month, day| days_of(year, month, day) * US_PER_DAY;
        let time = us(2024, 8, 15) + 45_296_789_012;
        let check = |unit, expected| assert_eq!(truncate(unit, time), Some(expected), "{unit:?}");
        check(SqlTimeUnit::Millisecond, us(2024, 8, 15) + 45_296_789_000);
        check(SqlTimeUnit::Hour, us(2024, 8, 15) + 12 * 3_600_000_000);
        check(SqlTimeUnit::Day, us(2024, 8, 15));
        check(SqlTimeUnit::Week, us(2024, 8, 12));
        check(SqlTimeUnit::Quarter, us(2024, 7, 1));
        check(SqlTimeUnit::Decade, us(2020, 1, 1));
        check(SqlTimeUnit::Century, us(2001, 1, 1));
        check(SqlTimeUnit::Millennium, us(2001, 1, 1));
        assert_eq!(truncate(SqlTimeUnit::Day, -1), Some(-US_PER_DAY));
        assert_eq!(truncate(SqlTimeUnit::Month, i64::MAX), Some(i64::MAX));
        assert_eq!(truncate(SqlTimeUnit::Epoch, 0), None);
    }

    #[test]
    fn intervals_truncate_towards_zero() {
        let interval = IntervalMonthDayNano::new(-14, 3, 3_661_000_000_000);
        assert_eq!(truncate_interval(SqlTimeUnit::Year, interval), IntervalMonthDayNano::new(-12, 0, 0));
        assert_eq!(
            truncate_interval(SqlTimeUnit::Minute, interval),
            IntervalMonthDayNano::new(-14, 3, 3_660_000_000_000)
        );
    }
}
