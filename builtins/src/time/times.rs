//! PostgreSQL's arithmetic of times: `timezone` (AT TIME ZONE), sums with intervals, differences in days, the order of
//! intervals, and conversions between dates and timestamps. Infinite times stay infinite.

use std::sync::{Arc, LazyLock};

use arrow::array::{
    Array, ArrayRef, AsArray, Date32Array, Decimal128Array, IntervalMonthDayNanoArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{
    DataType, Date32Type, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
    TimestampMicrosecondType,
};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_types::sqlstate::{
    DATETIME_FIELD_OVERFLOW, DIVISION_BY_ZERO, INVALID_PARAMETER_VALUE, INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
};
use meridian_types::time::US_PER_DAY;
use meridian_types::zone::ZoneRules;

use crate::failures::{function_error, no_such_function};
use crate::properties::Properties;
use crate::time::dates::interval_of;
use crate::time::intervals::{add_interval, add_interval_in, negate, out_of_range};

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum TimeOperation {
    /// `timezone(zone, timestamptz)` returns the zone's local time; `timezone(zone, timestamp)` does the reverse.
    Zone,
    /// `time_difference(a, b)`: days and time between two timestamps.
    Difference,
    /// `interval_multiply(i, factor)`.
    Multiply,
    /// `interval_divide(i, divisor)`.
    Divide,
    /// `interval_order(i)`: a number by which intervals are compared. A month counts as 30 days, a day as 24 hours.
    Order,
    /// `time_add(timestamp, interval)`. With a time zone, days and months are added in its local time.
    Add,
    /// `time_subtract(timestamp, interval)`, with the same rules.
    Subtract,
    /// `timestamp_to_date(timestamp)`
    ToDate,
    /// `date_to_timestamp(date)`
    FromDate,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct TimeFunction {
    kind: TimeOperation,
    signature: Signature,
}

static FUNCTIONS: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let function = |kind| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(ScalarUDF::from(TimeFunction { kind, signature }))
    };
    [
        TimeOperation::Zone,
        TimeOperation::Difference,
        TimeOperation::Multiply,
        TimeOperation::Divide,
        TimeOperation::Order,
        TimeOperation::Add,
        TimeOperation::Subtract,
        TimeOperation::ToDate,
        TimeOperation::FromDate,
    ]
    .into_iter()
    .map(function)
    .collect()
});

/// All functions of this module.
#[must_use]
pub fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.clone()
}

fn function(kind: TimeOperation) -> Arc<ScalarUDF> {
    Arc::clone(&FUNCTIONS[kind as usize])
}

/// AT TIME ZONE.
#[must_use]
pub fn timezone() -> Arc<ScalarUDF> {
    function(TimeOperation::Zone)
}

/// Difference of two timestamps.
#[must_use]
pub fn time_difference() -> Arc<ScalarUDF> {
    function(TimeOperation::Difference)
}

/// The number by which intervals are compared.
#[must_use]
pub fn interval_order() -> Arc<ScalarUDF> {
    function(TimeOperation::Order)
}

/// An interval times a double precision number.
#[must_use]
pub fn interval_multiply() -> Arc<ScalarUDF> {
    function(TimeOperation::Multiply)
}

/// An interval divided by a double precision number.
#[must_use]
pub fn interval_divide() -> Arc<ScalarUDF> {
    function(TimeOperation::Divide)
}

/// A timestamp plus an interval.
#[must_use]
pub fn time_add() -> Arc<ScalarUDF> {
    function(TimeOperation::Add)
}

/// A timestamp minus an interval.
#[must_use]
pub fn time_subtract() -> Arc<ScalarUDF> {
    function(TimeOperation::Subtract)
}

/// The date of a timestamp.
#[must_use]
pub fn timestamp_to_date() -> Arc<ScalarUDF> {
    function(TimeOperation::ToDate)
}

/// Midnight of a date.
#[must_use]
pub fn date_to_timestamp() -> Arc<ScalarUDF> {
    function(TimeOperation::FromDate)
}

pub(crate) fn timestamptz() -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some(Arc::from("UTC")))
}

fn is_text(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Null)
}

impl Properties for TimeFunction {
    fn is_total(&self) -> bool {
        matches!(self.kind, TimeOperation::Order | TimeOperation::ToDate)
    }
}

impl ScalarUDFImpl for TimeFunction {
    fn name(&self) -> &str {
        match self.kind {
            TimeOperation::Zone => "timezone",
            TimeOperation::Difference => "time_difference",
            TimeOperation::Order => "interval_order",
            TimeOperation::Multiply => "interval_multiply",
            TimeOperation::Divide => "interval_divide",
            TimeOperation::Add => "time_add",
            TimeOperation::Subtract => "time_subtract",
            TimeOperation::ToDate => "timestamp_to_date",
            TimeOperation::FromDate => "date_to_timestamp",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match (self.kind, types) {
            (TimeOperation::Zone, [zone, time]) if is_text(zone) || matches!(zone, DataType::Interval(_)) => {
                let zone = if is_text(zone) { DataType::Utf8 } else { INTERVAL };
                if matches!(time, DataType::Timestamp(_, None)) {
                    return Ok(vec![zone, TIMESTAMP]);
                }
                if matches!(time, DataType::Timestamp(_, Some(_)) | DataType::Date32) || is_text(time) {
                    return Ok(vec![zone, timestamptz()]);
                }
            }
            (TimeOperation::Difference, [DataType::Timestamp(_, a), DataType::Timestamp(_, b)])
                if a.is_some() == b.is_some() =>
            {
                let data_type = if a.is_some() { timestamptz() } else { TIMESTAMP };
                return Ok(vec![data_type.clone(), data_type]);
            }
            (TimeOperation::Order, [DataType::Interval(_)]) => return Ok(vec![INTERVAL]),
            (TimeOperation::Multiply | TimeOperation::Divide, [DataType::Interval(_), factor])
                if factor.is_numeric() =>
            {
                return Ok(vec![INTERVAL, DataType::Float64]);
            }
            (TimeOperation::Add | TimeOperation::Subtract, [DataType::Timestamp(_, zone), DataType::Interval(_)]) => {
                return Ok(vec![if zone.is_some() { timestamptz() } else { TIMESTAMP }, INTERVAL]);
            }
            (
                TimeOperation::Add | TimeOperation::Subtract,
                [DataType::Timestamp(_, Some(_)), DataType::Interval(_), zone],
            ) if is_text(zone) => {
                return Ok(vec![timestamptz(), INTERVAL, DataType::Utf8]);
            }
            (TimeOperation::ToDate, [DataType::Timestamp(_, None)]) => return Ok(vec![TIMESTAMP]),
            (TimeOperation::FromDate, [DataType::Date32]) => return Ok(types.to_vec()),
            _ => {}
        }
        Err(no_such_function(self.name(), types))
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(match (self.kind, types) {
            (TimeOperation::Zone, [_, DataType::Timestamp(_, None)]) => timestamptz(),
            (TimeOperation::Zone, _) => TIMESTAMP,
            (TimeOperation::Difference | TimeOperation::Multiply | TimeOperation::Divide, _) => INTERVAL,
            (TimeOperation::Order, _) => DataType::Decimal128(38, 0),
            (TimeOperation::Add | TimeOperation::Subtract, [time, ..]) => time.clone(),
            (TimeOperation::ToDate, _) => DataType::Date32,
            (TimeOperation::FromDate | TimeOperation::Add | TimeOperation::Subtract, _) => TIMESTAMP,
        })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let result = match (self.kind, args.args.as_slice()) {
            (TimeOperation::Zone, [zone, time]) => shift(zone, &time.to_array(rows)?)?,
            (TimeOperation::Difference, [left, right]) => difference(&left.to_array(rows)?, &right.to_array(rows)?)?,
            (TimeOperation::Order, [interval]) => interval_keys(&interval.to_array(rows)?)?,
            (TimeOperation::Add | TimeOperation::Subtract, [time, interval, zone @ ..]) => {
                let zone = match zone {
                    [] => None,
                    [ColumnarValue::Scalar(ScalarValue::Utf8(Some(name)))] => Some(parse_zone(name)?),
                    _ => return internal_err!("{} with a zone that is not a constant", self.name()),
                };
                let subtracts = self.kind == TimeOperation::Subtract;
                add(&time.to_array(rows)?, &interval.to_array(rows)?, zone, subtracts)?
            }
            (TimeOperation::ToDate, [time]) => to_date(&time.to_array(rows)?)?,
            (TimeOperation::FromDate, [date]) => from_date(&date.to_array(rows)?)?,
            (TimeOperation::Multiply, [interval, factor]) => {
                scaled(&interval.to_array(rows)?, &factor.to_array(rows)?, multiply_one)?
            }
            (TimeOperation::Divide, [interval, divisor]) => {
                let divisor = divisor.to_array(rows)?;
                if divisor.as_primitive::<Float64Type>().iter().any(|divisor| divisor == Some(0.0)) {
                    return Err(function_error(DIVISION_BY_ZERO, "division by zero"));
                }
                scaled(&interval.to_array(rows)?, &divisor, divide_one)?
            }
            _ => return internal_err!("{} with {} arguments", self.name(), args.args.len()),
        };
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

pub fn parse_zone(name: &str) -> Result<ZoneRules> {
    let unknown = || function_error(INVALID_PARAMETER_VALUE, format!("time zone \"{name}\" not recognized"));
    ZoneRules::parse(name).ok_or_else(unknown)
}

/// A time zone with this offset from Greenwich.
fn zone_at(distance: IntervalMonthDayNano) -> Result<ZoneRules> {
    if distance.months != 0 || distance.days != 0 {
        return Err(function_error(INVALID_PARAMETER_VALUE, "interval time zone must not include months or days"));
    }
    let east = i32::try_from(distance.nanoseconds / 1_000_000_000).ok().filter(|east_s| east_s.unsigned_abs() < 86_400);
    east.map(ZoneRules::Fixed)
        .ok_or_else(|| function_error(INVALID_TIME_ZONE_DISPLACEMENT_VALUE, "time zone displacement out of range"))
}

fn shift(zone: &ColumnarValue, times: &ArrayRef) -> Result<ArrayRef> {
    let DataType::Timestamp(TimeUnit::Microsecond, from) = times.data_type() else {
        return internal_err!("timezone of {}", times.data_type());
    };
    let times = times.as_primitive::<TimestampMicrosecondType>();
    Ok(Arc::new(match from {
        Some(_) => map_in_zones(zone, times, ZoneRules::to_local)?,
        None => map_in_zones(zone, times, ZoneRules::to_utc)?.with_timezone("UTC"),
    }))
}

/// Maps each time with the zone of its row, which is a name or an interval. `None` of `map` means out of range.
pub(crate) fn map_in_zones(
    zone: &ColumnarValue,
    times: &TimestampMicrosecondArray,
    map: impl Fn(ZoneRules, i64) -> Option<i64>,
) -> Result<TimestampMicrosecondArray> {
    let move_one = |zone: ZoneRules, time: i64| map(zone, time).ok_or_else(out_of_range);
    Ok(match zone {
        ColumnarValue::Scalar(ScalarValue::Utf8(Some(name))) => {
            let zone = parse_zone(name)?;
            times.try_unary(|time| move_one(zone, time))?
        }
        ColumnarValue::Scalar(ScalarValue::IntervalMonthDayNano(Some(distance))) => {
            let zone = zone_at(*distance)?;
            times.try_unary(|time| move_one(zone, time))?
        }
        ColumnarValue::Scalar(value) if value.is_null() => TimestampMicrosecondArray::new_null(times.len()),
        ColumnarValue::Scalar(other) => return internal_err!("a zone of type {}", other.data_type()),
        ColumnarValue::Array(distances) if matches!(distances.data_type(), DataType::Interval(_)) => {
            let rows = distances.as_primitive::<IntervalMonthDayNanoType>().iter().zip(times);
            let moved = rows.map(|(distance, time)| match (distance, time) {
                (Some(distance), Some(time)) => move_one(zone_at(distance)?, time).map(Some),
                _ => Ok(None),
            });
            moved.collect::<Result<Vec<_>>>()?.into()
        }
        ColumnarValue::Array(zones) => {
            let rows = zones.as_string::<i32>().iter().zip(times);
            let moved = rows.map(|(zone, time)| match (zone, time) {
                (Some(zone), Some(time)) => move_one(parse_zone(zone)?, time).map(Some),
                _ => Ok(None),
            });
            moved.collect::<Result<Vec<_>>>()?.into()
        }
    })
}

fn add(times: &ArrayRef, intervals: &ArrayRef, zone: Option<ZoneRules>, subtracts: bool) -> Result<ArrayRef> {
    let DataType::Timestamp(_, type_zone) = times.data_type() else {
        return internal_err!("time_add of {}", times.data_type());
    };
    let move_one = |us: i64, interval: IntervalMonthDayNano| {
        let interval = if subtracts { negate(interval)? } else { interval };
        zone.map_or_else(|| add_interval(us, interval), |zone| add_interval_in(zone, us, interval))
    };
    let times = times.as_primitive::<TimestampMicrosecondType>();
    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let one = |(time, interval): (Option<i64>, Option<IntervalMonthDayNano>)| {
        let both = time.zip(interval);
        both.map(|(time, interval)| move_one(time, interval).ok_or_else(out_of_range)).transpose()
    };
    let moved = times.iter().zip(intervals.iter()).map(one).collect::<Result<Vec<_>>>()?;
    Ok(Arc::new(TimestampMicrosecondArray::from(moved).with_timezone_opt(type_zone.clone())))
}

fn to_date(times: &ArrayRef) -> Result<ArrayRef> {
    let date = |us: i64| match us {
        i64::MIN => i32::MIN,
        i64::MAX => i32::MAX,
        // The days of any timestamp fit an i32.
        us => us.div_euclid(US_PER_DAY) as i32,
    };
    let dates: Date32Array = times.as_primitive::<TimestampMicrosecondType>().unary(date);
    Ok(Arc::new(dates))
}

fn from_date(dates: &ArrayRef) -> Result<ArrayRef> {
    let midnight = |days: i32| match days {
        i32::MIN => Ok(i64::MIN),
        i32::MAX => Ok(i64::MAX),
        days => {
            let out_of_range = || function_error(DATETIME_FIELD_OVERFLOW, "date out of range for timestamp");
            i64::from(days).checked_mul(US_PER_DAY).ok_or_else(out_of_range)
        }
    };
    let times: TimestampMicrosecondArray = dates.as_primitive::<Date32Type>().try_unary(midnight)?;
    Ok(Arc::new(times))
}

fn difference(left: &ArrayRef, right: &ArrayRef) -> Result<ArrayRef> {
    let left = left.as_primitive::<TimestampMicrosecondType>();
    let right = right.as_primitive::<TimestampMicrosecondType>();
    let subtract = |(a, b): (Option<i64>, Option<i64>)| -> Result<Option<IntervalMonthDayNano>> {
        let (Some(a), Some(b)) = (a, b) else { return Ok(None) };
        let infinite = |time: i64| time == i64::MAX || time == i64::MIN;
        if infinite(a) || infinite(b) {
            return Err(function_error(DATETIME_FIELD_OVERFLOW, "cannot subtract infinite timestamps"));
        }
        let out_of_range = || function_error(DATETIME_FIELD_OVERFLOW, "interval out of range");
        let us = a.checked_sub(b).ok_or_else(out_of_range)?;
        // Days and time have the sign of the whole difference, as after justify_hours.
        let days = i32::try_from(us / US_PER_DAY).map_err(|_| out_of_range())?;
        Ok(Some(IntervalMonthDayNano { months: 0, days, nanoseconds: us % US_PER_DAY * 1000 }))
    };
    let values: Vec<_> = left.iter().zip(right.iter()).map(subtract).collect::<Result<_>>()?;
    Ok(Arc::new(IntervalMonthDayNanoArray::from(values)))
}

fn scaled(
    intervals: &ArrayRef,
    factors: &ArrayRef,
    one: fn(IntervalMonthDayNano, f64) -> Option<IntervalMonthDayNano>,
) -> Result<ArrayRef> {
    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let factors = factors.as_primitive::<Float64Type>();
    let scale = |(interval, factor): (Option<IntervalMonthDayNano>, Option<f64>)| match (interval, factor) {
        (Some(interval), Some(factor)) => {
            let scaled = one(interval, factor);
            scaled.map(Some).ok_or_else(|| function_error(DATETIME_FIELD_OVERFLOW, "interval out of range"))
        }
        _ => Ok(None),
    };
    let values: Vec<_> = intervals.iter().zip(factors.iter()).map(scale).collect::<Result<_>>()?;
    Ok(Arc::new(IntervalMonthDayNanoArray::from(values)))
}

/// An interval times a factor; `None` if it is out of range.
pub(crate) fn multiply_one(interval: IntervalMonthDayNano, factor: f64) -> Option<IntervalMonthDayNano> {
    scale_parts(interval, |part| part * factor)
}

/// An interval divided by a number; `None` if it is out of range.
pub(crate) fn divide_one(interval: IntervalMonthDayNano, divisor: f64) -> Option<IntervalMonthDayNano> {
    scale_parts(interval, |part| part / divisor)
}

/// Scales the parts of an interval. Fractions of months become days, with 30 days per month, and fractions of days
/// become time (`interval_mul` in timestamp.c).
fn scale_parts(interval: IntervalMonthDayNano, scale: impl Fn(f64) -> f64) -> Option<IntervalMonthDayNano> {
    const SECONDS_PER_DAY: f64 = 86_400.0;
    // Digits beyond microseconds are only rounding errors of floats.
    let tidy = |value: f64| (value * 1e6).round_ties_even() / 1e6;
    let whole = |value: f64| (value.abs() <= f64::from(i32::MAX)).then_some(value as i32);
    let months = scale(f64::from(interval.months));
    let days = scale(f64::from(interval.days));
    let (months_whole, mut days_whole) = (whole(months)?, whole(days)?);
    let month_days = tidy((months - f64::from(months_whole)) * 30.0);
    let month_days_whole = month_days.trunc();
    let mut seconds = tidy((days - f64::from(days_whole) + month_days - month_days_whole) * SECONDS_PER_DAY);
    if seconds.abs() >= SECONDS_PER_DAY {
        days_whole = days_whole.checked_add((seconds / SECONDS_PER_DAY) as i32)?;
        seconds %= SECONDS_PER_DAY;
    }
    let days_whole = days_whole.checked_add(month_days_whole as i32)?;
    let us = (scale((interval.nanoseconds / 1000) as f64) + seconds * 1e6).round_ties_even();
    interval_of(months_whole, days_whole, us.is_finite().then_some(us as i128)?.checked_mul(1000)?)
}

/// The length of an interval in nanoseconds, with months of 30 days.
pub(crate) fn interval_key(interval: IntervalMonthDayNano) -> i128 {
    let days = i128::from(interval.months) * 30 + i128::from(interval.days);
    days * i128::from(US_PER_DAY) * 1000 + i128::from(interval.nanoseconds)
}

/// The numbers by which intervals are compared.
pub(crate) fn interval_keys(intervals: &ArrayRef) -> Result<ArrayRef> {
    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let values: Decimal128Array = intervals.iter().map(|interval| interval.map(interval_key)).collect();
    Ok(Arc::new(values.with_precision_and_scale(38, 0)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(values: &[i64]) -> ArrayRef {
        Arc::new(TimestampMicrosecondArray::from(values.to_vec()))
    }

    #[test]
    fn at_time_zone_goes_both_ways() {
        let zone = ColumnarValue::Scalar(ScalarValue::from("Europe/Berlin"));
        let utc = shift(&zone, &times(&[0])).unwrap();
        assert_eq!(*utc.data_type(), timestamptz());
        assert_eq!(utc.as_primitive::<TimestampMicrosecondType>().value(0), -3_600_000_000);
        let local = shift(&zone, &utc).unwrap();
        assert_eq!(*local.data_type(), TIMESTAMP);
        assert_eq!(local.as_primitive::<TimestampMicrosecondType>().value(0), 0);
        let unknown = ColumnarValue::Scalar(ScalarValue::from("Mars"));
        assert!(shift(&unknown, &utc).is_err());
    }

    #[test]
    fn differences_count_days() {
        let result = difference(&times(&[US_PER_DAY + 1, 0]), &times(&[0, US_PER_DAY + 1])).unwrap();
        let result = result.as_primitive::<IntervalMonthDayNanoType>();
        let expect = |days, nanoseconds| IntervalMonthDayNano { months: 0, days, nanoseconds };
        assert_eq!((result.value(0), result.value(1)), (expect(1, 1000), expect(-1, -1000)));
        assert!(difference(&times(&[i64::MAX]), &times(&[0])).is_err());
    }

    #[test]
    fn sums_keep_infinities_and_the_ends_of_months() {
        let months = |months| -> ArrayRef {
            Arc::new(IntervalMonthDayNanoArray::from(vec![IntervalMonthDayNano { months, days: 0, nanoseconds: 0 }; 2]))
        };
        // 2024-03-31 00:00
        let result = add(&times(&[i64::MAX, 1_711_843_200_000_000]), &months(1), None, true).unwrap();
        // 2024-02-29 00:00
        assert_eq!(result.as_primitive::<TimestampMicrosecondType>().values(), &[i64::MAX, 1_709_164_800_000_000]);
        assert!(add(&times(&[i64::MAX - 1, 0]), &months(1), None, false).is_err());
        // The day of the clock change has only 23 hours.
        let berlin = ZoneRules::parse("Europe/Berlin");
        let day: ArrayRef = Arc::new(IntervalMonthDayNanoArray::from(vec![IntervalMonthDayNano::new(0, 1, 0)]));
        let result = add(&times(&[1_711_839_600_000_000]), &day, berlin, false).unwrap();
        assert_eq!(
            result.as_primitive::<TimestampMicrosecondType>().value(0),
            1_711_839_600_000_000 + 23 * 3_600_000_000
        );
    }

    #[test]
    fn dates_and_timestamps_keep_infinities() {
        let dates = to_date(&times(&[i64::MIN, -1, i64::MAX])).unwrap();
        assert_eq!(dates.as_primitive::<Date32Type>().values(), &[i32::MIN, -1, i32::MAX]);
        let back = from_date(&dates).unwrap();
        assert_eq!(back.as_primitive::<TimestampMicrosecondType>().values(), &[i64::MIN, -US_PER_DAY, i64::MAX]);
    }

    #[test]
    fn parts_of_months_become_days() {
        let interval =
            |months, days, hours: i64| IntervalMonthDayNano { months, days, nanoseconds: hours * 3_600_000_000_000 };
        assert_eq!(multiply_one(interval(0, 1, 0), 2.5), Some(interval(0, 2, 12)));
        assert_eq!(multiply_one(interval(1, 0, 0), 1.5), Some(interval(1, 15, 0)));
        assert_eq!(multiply_one(interval(0, 0, 1), 0.5).map(|i| i.nanoseconds), Some(1_800_000_000_000));
        assert_eq!(multiply_one(interval(1, 0, 0), 1e12), None);
    }

    #[test]
    fn a_day_is_less_than_25_hours() {
        let interval =
            |days, hours: i64| IntervalMonthDayNano { months: 0, days, nanoseconds: hours * 3_600_000_000_000 };
        let values: ArrayRef = Arc::new(IntervalMonthDayNanoArray::from(vec![interval(1, 0), interval(0, 25)]));
        let keys = interval_keys(&values).unwrap();
        let keys = keys.as_primitive::<arrow::datatypes::Decimal128Type>();
        assert!(keys.value(0) < keys.value(1));
    }
}
