//! Parts of dates and times. `date_part` returns double precision. `extract` returns a numeric with PostgreSQL's number
//! of digits for each part (`timestamp_part_common` and `interval_part_common` in timestamp.c).
//!
//! For an infinite time only the parts that grow with time have a value, which is infinite, too. Our numerics with a
//! scale cannot be infinite.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Decimal128Array, Float64Array};
use arrow::datatypes::{
    DataType, Date32Type, Field, FieldRef, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
    Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_types::calendar::{date_of, days_of, weekday};
use meridian_types::sqlstate::{FEATURE_NOT_SUPPORTED, INVALID_PARAMETER_VALUE, NUMERIC_VALUE_OUT_OF_RANGE};
use meridian_types::time::US_PER_DAY;

use crate::failures::{function_error, no_such_function};
use crate::number::arithmetic::decimal_to_double;
use crate::time::units::for_each_unit;

/// Days from Julian day 0 to 1970-01-01.
const JULIAN_EPOCH: i64 = 2_440_588;
const PRECISION: u8 = 38;
/// Units that only values with a time zone have. The planner computes those.
const ZONE_UNITS: [&str; 5] = ["timezone", "timezone_h", "timezone_hour", "timezone_m", "timezone_minute"];

/// A unit of time in SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SqlTimeUnit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
    Century,
    Millennium,
    DayOfWeek,
    IsoDayOfWeek,
    DayOfYear,
    IsoYear,
    Julian,
    Epoch,
}

impl SqlTimeUnit {
    /// Parses PostgreSQL's names of units (`deltatktbl` and `datetktbl` in datetime.c).
    pub fn parse(name: &str) -> Option<Self> {
        Some(match name.trim().to_ascii_lowercase().as_str() {
            "microsecond" | "microseconds" | "us" | "usec" | "usecs" | "usecond" | "useconds" | "microsecon" => {
                Self::Microsecond
            }
            "millisecond" | "milliseconds" | "ms" | "msec" | "msecs" | "msecond" | "mseconds" | "millisecon" => {
                Self::Millisecond
            }
            "second" | "seconds" | "s" | "sec" | "secs" => Self::Second,
            "minute" | "minutes" | "m" | "min" | "mins" => Self::Minute,
            "hour" | "hours" | "h" | "hr" | "hrs" => Self::Hour,
            "day" | "days" | "d" => Self::Day,
            "week" | "weeks" | "w" => Self::Week,
            "month" | "months" | "mon" | "mons" => Self::Month,
            "quarter" | "qtr" => Self::Quarter,
            "year" | "years" | "y" | "yr" | "yrs" => Self::Year,
            "decade" | "decades" | "dec" | "decs" => Self::Decade,
            "century" | "centuries" | "c" | "cent" => Self::Century,
            "millennium" | "millennia" | "mil" | "mils" => Self::Millennium,
            "dow" => Self::DayOfWeek,
            "isodow" => Self::IsoDayOfWeek,
            "doy" => Self::DayOfYear,
            "isoyear" => Self::IsoYear,
            "julian" | "j" | "jd" => Self::Julian,
            "epoch" => Self::Epoch,
            _ => return None,
        })
    }

    fn grows(self) -> bool {
        matches!(
            self,
            Self::Year | Self::Decade | Self::Century | Self::Millennium | Self::IsoYear | Self::Julian | Self::Epoch
        )
    }

    /// Number of digits after the point for this part of a type.
    fn scale(self, data_type: &DataType) -> i8 {
        let is_date = *data_type == DataType::Date32;
        match self {
            Self::Second => 6,
            Self::Epoch if !is_date => 6,
            Self::Millisecond => 3,
            Self::Julian if !is_date => 20,
            _ => 0,
        }
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ExtractFunction {
    is_numeric: bool,
    signature: Signature,
}

impl ExtractFunction {
    fn new(is_numeric: bool) -> Self {
        Self { is_numeric, signature: Signature::user_defined(Volatility::Immutable) }
    }
}

/// `date_part` and `extract`.
#[must_use]
pub fn functions() -> Vec<Arc<ScalarUDF>> {
    [false, true].into_iter().map(|is_numeric| Arc::new(ScalarUDF::from(ExtractFunction::new(is_numeric)))).collect()
}

/// `EXTRACT(unit FROM time)`.
#[must_use]
pub fn extract(args: Vec<Expr>) -> Expr {
    Arc::new(ScalarUDF::from(ExtractFunction::new(true))).call(args)
}

/// The type in which functions of times calculate; `None` for a type that is no time.
pub(crate) fn time_type(data_type: &DataType) -> Option<DataType> {
    Some(match data_type {
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
        DataType::Date32 | DataType::Date64 => DataType::Date32,
        DataType::Time32(_) | DataType::Time64(_) => DataType::Time64(TimeUnit::Microsecond),
        DataType::Interval(_) | DataType::Duration(_) => DataType::Interval(IntervalUnit::MonthDayNano),
        _ => return None,
    })
}

impl ScalarUDFImpl for ExtractFunction {
    fn name(&self) -> &str {
        if self.is_numeric { "extract" } else { "date_part" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if let [unit, time] = types
            && (unit.is_string() || unit.is_null())
            && let Some(time) = time_type(time)
        {
            return Ok(vec![DataType::Utf8, time]);
        }
        Err(no_such_function(self.name(), types))
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        internal_err!("the type of {} depends on its arguments", self.name())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let data_type = match (self.is_numeric, args.arg_fields, args.scalar_arguments) {
            (true, [_, time], [Some(ScalarValue::Utf8(Some(unit))), ..]) => {
                let scale = SqlTimeUnit::parse(unit).map_or(0, |unit| unit.scale(time.data_type()));
                DataType::Decimal128(PRECISION, scale)
            }
            (true, ..) => DataType::Decimal128(PRECISION, 6),
            (false, ..) => DataType::Float64,
        };
        Ok(Arc::new(Field::new(self.name(), data_type, true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [ColumnarValue::Scalar(ScalarValue::Utf8(Some(name))), time] = args.args.as_slice() else {
            return for_each_unit(self, &args);
        };
        let whole = matches!(time, ColumnarValue::Scalar(_));
        let times = time.to_array(if whole { 1 } else { args.number_rows })?;
        if times.null_count() == times.len() {
            return Ok(ScalarValue::try_from(args.return_type())?.into());
        }
        let Some(unit) = SqlTimeUnit::parse(name) else {
            let is_of_zone = ZONE_UNITS.iter().any(|unit| name.eq_ignore_ascii_case(unit));
            let (sqlstate, what) =
                if is_of_zone { (FEATURE_NOT_SUPPORTED, "supported") } else { (INVALID_PARAMETER_VALUE, "recognized") };
            return Err(function_error(
                sqlstate,
                format!("unit \"{name}\" not {what} for type {}", shown_type(times.data_type())),
            ));
        };
        let scale = unit.scale(times.data_type());
        let parts = parts(unit, &times, scale, self.is_numeric)?;
        let result: ArrayRef = if self.is_numeric {
            let numeric = |part: Option<Value>| match part {
                Some(Value::Infinity { .. }) => {
                    Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "infinite numeric out of range"))
                }
                Some(Value::Finite(value)) => Ok(Some(value)),
                None => Ok(None),
            };
            let values = parts.into_iter().map(numeric).collect::<Result<Vec<_>>>()?;
            Arc::new(Decimal128Array::from(values).with_precision_and_scale(PRECISION, scale)?)
        } else {
            let double = |value: Value| match value {
                Value::Infinity { is_negative: true } => f64::NEG_INFINITY,
                Value::Infinity { is_negative: false } => f64::INFINITY,
                Value::Finite(value) => decimal_to_double(value, scale),
            };
            Arc::new(parts.into_iter().map(|part| part.map(double)).collect::<Float64Array>())
        };
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

enum Value {
    /// The value in units of the part's last digit.
    Finite(i128),
    Infinity {
        is_negative: bool,
    },
}

fn shown_type(data_type: &DataType) -> &'static str {
    match data_type {
        DataType::Timestamp(_, Some(_)) => "timestamp with time zone",
        DataType::Timestamp(_, None) => "timestamp without time zone",
        DataType::Date32 => "date",
        DataType::Time64(_) => "time without time zone",
        _ => "interval",
    }
}

fn parts(unit: SqlTimeUnit, times: &ArrayRef, scale: i8, is_numeric: bool) -> Result<Vec<Option<Value>>> {
    let data_type = times.data_type();
    let unsupported = || {
        Err(function_error(
            FEATURE_NOT_SUPPORTED,
            format!("unit \"{}\" not supported for type {}", format!("{unit:?}").to_lowercase(), shown_type(data_type)),
        ))
    };
    let infinite = |is_negative| unit.grows().then_some(Value::Infinity { is_negative });
    let finite = |value: i128| Some(Value::Finite(value));
    Ok(match data_type {
        DataType::Timestamp(..) => {
            let part = |us: i64| match us {
                i64::MIN | i64::MAX => infinite(us < 0),
                us => finite(timestamp_part(unit, us)),
            };
            times.as_primitive::<TimestampMicrosecondType>().iter().map(|us| us.and_then(part)).collect()
        }
        DataType::Date32 => {
            if is_numeric && clock_part(unit, 0).is_some() {
                return unsupported();
            }
            // Dates are calculated as timestamps, whose parts may have more digits after the point.
            let unit_scale = unit.scale(&DataType::Timestamp(TimeUnit::Microsecond, None));
            let divisor = 10_i128.pow(u32::from((unit_scale - scale).unsigned_abs()));
            let part = |days: i32| match days {
                i32::MIN | i32::MAX => infinite(days < 0),
                days => finite(date_time_part(unit, days.into(), 0) / divisor),
            };
            times.as_primitive::<Date32Type>().iter().map(|days| days.and_then(part)).collect()
        }
        DataType::Time64(_) => {
            let part = |us: i64| if unit == SqlTimeUnit::Epoch { Some(us.into()) } else { clock_part(unit, us) };
            if part(0).is_none() {
                return unsupported();
            }
            let times = times.as_primitive::<Time64MicrosecondType>().iter();
            times.map(|us| us.and_then(part).map(Value::Finite)).collect()
        }
        _ => {
            if interval_part(unit, IntervalMonthDayNano::ZERO).is_none() {
                return unsupported();
            }
            let intervals = times.as_primitive::<IntervalMonthDayNanoType>().iter();
            intervals.map(|i| i.and_then(|i| interval_part(unit, i)).map(Value::Finite)).collect()
        }
    })
}

fn timestamp_part(unit: SqlTimeUnit, us: i64) -> i128 {
    date_time_part(unit, us.div_euclid(US_PER_DAY), us.rem_euclid(US_PER_DAY))
}

/// A part of a time of day, or of an interval's time; `None` if there is no such part.
fn clock_part(unit: SqlTimeUnit, us: i64) -> Option<i128> {
    let part = match unit {
        // Seconds, milliseconds and microseconds include the fraction. They have 6, 3 and 0 digits after the point.
        SqlTimeUnit::Second | SqlTimeUnit::Millisecond | SqlTimeUnit::Microsecond => us % 60_000_000,
        SqlTimeUnit::Minute => us / 60_000_000 % 60,
        SqlTimeUnit::Hour => us / 3_600_000_000,
        _ => return None,
    };
    Some(part.into())
}

fn date_time_part(unit: SqlTimeUnit, days: i64, us: i64) -> i128 {
    if let Some(part) = clock_part(unit, us) {
        return part;
    }
    let (year, month, day) = date_of(days);
    // There is no year 0: the year before 1 is -1.
    let shown = |year: i64| if year > 0 { year } else { year - 1 };
    let part = match unit {
        SqlTimeUnit::Day => day.into(),
        SqlTimeUnit::Month => month.into(),
        SqlTimeUnit::Quarter => i64::from((month - 1) / 3 + 1),
        SqlTimeUnit::Year => shown(year),
        SqlTimeUnit::Decade => year.div_euclid(10),
        SqlTimeUnit::Century => count_of(year, 100),
        SqlTimeUnit::Millennium => count_of(year, 1000),
        SqlTimeUnit::DayOfWeek => weekday(days),
        SqlTimeUnit::IsoDayOfWeek => (weekday(days) + 6) % 7 + 1,
        SqlTimeUnit::DayOfYear => days - days_of(year, 1, 1) + 1,
        SqlTimeUnit::Week => iso_week(days).1,
        SqlTimeUnit::IsoYear => shown(iso_week(days).0),
        SqlTimeUnit::Epoch => return i128::from(days) * i128::from(US_PER_DAY) + i128::from(us),
        _ => {
            // The Julian day has 20 digits after the point.
            let unit = 10_i128.pow(20);
            let fraction = (i128::from(us) * unit + i128::from(US_PER_DAY / 2)) / i128::from(US_PER_DAY);
            return i128::from(days + JULIAN_EPOCH) * unit + fraction;
        }
    };
    part.into()
}

/// The century or millennium of a year. The first one begins with year 1, and the one before it is -1.
fn count_of(year: i64, years: i64) -> i64 {
    if year > 0 { (year + years - 1) / years } else { -((years - year) / years) }
}

/// Year and week by ISO 8601. The first week is the one with the year's first Thursday.
pub(crate) fn iso_week(days: i64) -> (i64, i64) {
    let thursday = days - (weekday(days) + 6) % 7 + 3;
    let (year, _, _) = date_of(thursday);
    (year, (thursday - days_of(year, 1, 1)) / 7 + 1)
}

fn interval_part(unit: SqlTimeUnit, interval: IntervalMonthDayNano) -> Option<i128> {
    let us = interval.nanoseconds / 1000;
    let (years, months) = (interval.months / 12, interval.months % 12);
    let part = match unit {
        SqlTimeUnit::Day => interval.days,
        SqlTimeUnit::Month => months,
        SqlTimeUnit::Quarter => months / 3 + 1,
        SqlTimeUnit::Year => years,
        SqlTimeUnit::Decade => years / 10,
        SqlTimeUnit::Century => years / 100,
        SqlTimeUnit::Millennium => years / 1000,
        SqlTimeUnit::Epoch => {
            // A year has 365.25 days, so quarters of a day are counted.
            let quarters = i128::from(years) * 1461 + (i128::from(months) * 30 + i128::from(interval.days)) * 4;
            return Some(quarters * i128::from(US_PER_DAY / 4) + i128::from(us));
        }
        unit => return clock_part(unit, us),
    };
    Some(part.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(year: i64, month: u32, day: u32) -> i64 {
        days_of(year, month, day)
    }

    #[test]
    fn parts_of_dates_are_postgresqls() {
        let check = |unit, days, expected| assert_eq!(date_time_part(unit, days, 0), expected, "{unit:?} of {days}");
        let day = at(2024, 2, 29);
        check(SqlTimeUnit::Year, day, 2024);
        check(SqlTimeUnit::Quarter, day, 1);
        check(SqlTimeUnit::Week, day, 9);
        check(SqlTimeUnit::DayOfYear, day, 60);
        check(SqlTimeUnit::DayOfWeek, day, 4);
        check(SqlTimeUnit::IsoDayOfWeek, at(2024, 3, 3), 7);
        check(SqlTimeUnit::Century, at(2000, 12, 31), 20);
        check(SqlTimeUnit::Century, at(2001, 1, 1), 21);
        check(SqlTimeUnit::Century, at(0, 1, 1), -1);
        check(SqlTimeUnit::Millennium, at(2001, 1, 1), 3);
        check(SqlTimeUnit::Year, at(0, 1, 1), -1);
        check(SqlTimeUnit::Decade, at(-1, 1, 1), -1);
        check(SqlTimeUnit::IsoYear, at(2021, 1, 3), 2020);
        check(SqlTimeUnit::Week, at(2021, 1, 3), 53);
        check(SqlTimeUnit::Julian, at(2006, 2, 3), 2_453_770 * 10_i128.pow(20));
        check(SqlTimeUnit::Epoch, 1, 86_400_000_000);
    }

    #[test]
    fn an_intervals_epoch_counts_years_of_365_and_a_quarter_days() {
        let interval = IntervalMonthDayNano::new(14, 3, 14_706_000_000_000);
        assert_eq!(interval_part(SqlTimeUnit::Epoch, interval), Some(37_015_506_000_000));
        assert_eq!(interval_part(SqlTimeUnit::Month, interval), Some(2));
        assert_eq!(interval_part(SqlTimeUnit::Second, interval), Some(6_000_000));
        assert_eq!(interval_part(SqlTimeUnit::Hour, interval), Some(4));
        assert_eq!(interval_part(SqlTimeUnit::DayOfWeek, interval), None);
    }

    #[test]
    fn extract_has_the_digits_of_its_unit() {
        let timestamp = DataType::Timestamp(TimeUnit::Microsecond, None);
        assert_eq!(SqlTimeUnit::Epoch.scale(&timestamp), 6);
        assert_eq!(SqlTimeUnit::Epoch.scale(&DataType::Date32), 0);
        assert_eq!(SqlTimeUnit::parse("MILLISECONDS").map(|unit| unit.scale(&timestamp)), Some(3));
        assert_eq!(SqlTimeUnit::parse("fortnight"), None);
    }
}
