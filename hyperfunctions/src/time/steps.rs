//! Functions of one time that keep the order of times, such as `date_trunc`, taken apart into plain steps. A plan asks
//! the steps which times can satisfy a comparison with the result, and which times have equal results.

use std::cmp::Ordering;
use std::sync::{Arc, LazyLock};

use arrow::datatypes::{DataType, IntervalMonthDayNano, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::ScalarUDF;
use meridian_builtins::number::arithmetic::decimal_to_double;
use meridian_builtins::time::parts::{self, SqlTimeUnit};
use meridian_builtins::time::{dates, times, truncate};
use meridian_proto::calendar::{date_of, days_of};
use meridian_proto::time::{BUCKET_ORIGIN_US, US_PER_DAY, US_PER_SECOND, bucket_start};
use meridian_proto::zone::ZoneRules;
use parking_lot::Mutex;

use crate::time::bucket::TimeBucketWidth;
use crate::time::time_bucket::TimeBucket;

static KERNELS: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let bucket = Arc::new(ScalarUDF::from(TimeBucket::default()));
    [dates::functions(), parts::functions(), times::functions(), truncate::functions(), vec![bucket]].concat()
});

const US_PER_MINUTE: i64 = 60 * US_PER_SECOND;
const US_PER_HOUR: i64 = 60 * US_PER_MINUTE;
const SECONDS_PER_DAY: i64 = 86_400;
/// The start of the year 2000. A zone that has kept to whole hours since then is aggregated by hours.
const RECENT_US: i64 = 946_684_800 * US_PER_SECOND;

/// The steps from a column to the result of the functions that are applied to it, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeSteps {
    column: DataType,
    steps: Vec<Step>,
    result: Scale,
    /// Whether the result is a timestamptz.
    has_zone: bool,
}

/// The meaning of an `i64`. Except for integers, the least and the greatest are the infinities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scale {
    Integer,
    Days,
    Microseconds,
    /// A field of a time, with this many digits after the point.
    Field(i8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Shift(i64),
    Floor {
        width: i64,
        origin: i64,
    },
    IntegerFloor {
        width: i64,
        origin: i64,
    },
    /// The start of a run of months. `origin` counts months since the year 0.
    Months {
        width: i64,
        origin: i64,
    },
    Date,
    Midnight(ZoneRules),
    SecondsOfDays,
    YearOfDays,
    /// From UTC to local time, in a zone with clock changes. This step and the next may step back at a change.
    ToLocal(ZoneRules),
    ToUtc(ZoneRules),
}

/// The values of a comparison's left side that satisfy it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Side {
    Below,
    AtMost,
    AtLeast,
    Above,
}

/// Spans of equal length. All times of one span have the same result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grain {
    pub width: i64,
    pub origin: i64,
    /// Whether the result is the start of the span.
    pub is_start: bool,
    /// The times for which this holds, both ends included.
    pub times: (i64, i64),
}

impl Grain {
    /// The longest spans that lie within one span of each grain. `None` if odd ends would leave too short ones.
    #[must_use]
    pub fn intersect(self, other: Self) -> Option<Self> {
        let offset = self.origin.checked_sub(other.origin)?.rem_euclid(self.width);
        let width = [other.width, offset].into_iter().fold(self.width, greatest_divisor);
        if width < self.width.min(other.width).min(US_PER_MINUTE) {
            return None;
        }

        let times = (self.times.0.max(other.times.0), self.times.1.min(other.times.1));
        Some(Self { width, origin: self.origin, is_start: false, times })
    }
}

impl Side {
    #[must_use]
    pub fn is_lower_bound(self) -> bool {
        matches!(self, Self::AtLeast | Self::Above)
    }
}

impl TimeSteps {
    /// No steps yet; `None` for a type that holds no times.
    #[must_use]
    pub fn of(column: &DataType) -> Option<Self> {
        let result = match column {
            DataType::Int16 | DataType::Int32 | DataType::Int64 => Scale::Integer,
            DataType::Date32 => Scale::Days,
            DataType::Timestamp(TimeUnit::Microsecond, _) => Scale::Microseconds,
            _ => return None,
        };
        Some(Self {
            column: column.clone(),
            steps: Vec::new(),
            result,
            has_zone: matches!(column, DataType::Timestamp(_, Some(_))),
        })
    }

    #[must_use]
    pub fn column_type(&self) -> &DataType {
        &self.column
    }

    /// Whether the result is a timestamp, with a zone or without.
    #[must_use]
    pub fn is_timestamp(&self) -> bool {
        self.result == Scale::Microseconds
    }

    /// The steps with a rounding down after them. `None` unless the result is a timestamp or an integer.
    #[must_use]
    pub fn floored(&self, width: i64, origin: i64) -> Option<Self> {
        assert!(width > 0, "a span has a length");
        let mut next = self.clone();
        match self.result {
            Scale::Microseconds => next.push(Step::Floor { width, origin }),
            Scale::Integer => next.push(Step::IntegerFloor { width, origin }),
            Scale::Days | Scale::Field(_) => return None,
        }
        Some(next)
    }

    /// The steps with one more call. Its arguments are constants, and `None` for the result so far. The answer is
    /// `None` if the call does not keep the order, or rejects its constants.
    #[must_use]
    pub fn then(&self, kernel: &ScalarUDF, arguments: &[Option<&ScalarValue>]) -> Option<Self> {
        // A user's routine may have the name of a kernel.
        KERNELS.iter().find(|known| known.as_ref() == kernel)?;
        let mut next = self.clone();
        match (kernel.name(), arguments, self.result) {
            ("date_to_timestamp", [None], Scale::Days) => next.push(Step::Midnight(ZoneRules::UTC)),
            ("timestamp_to_date", [None], Scale::Microseconds) => next.push(Step::Date),
            ("timezone", [Some(zone), None], Scale::Microseconds) => {
                next.has_zone = !self.has_zone;
                if self.has_zone { next.push_local(zone_of(zone)?) } else { next.push_utc(zone_of(zone)?) }
            }
            (name @ ("time_add" | "time_subtract"), [None, Some(length), zone @ ..], Scale::Microseconds) => {
                // A local day has no fixed length.
                let length = interval_of(length).filter(|length| zone.is_empty() || length.days == 0)?;
                next.push(Step::Shift(fixed_us(length)?.checked_mul(if name == "time_add" { 1 } else { -1 })?));
            }
            ("date_trunc", [Some(unit), None, zone @ ..], Scale::Microseconds) => {
                let zone = zone.first().map_or(Some(ZoneRules::UTC), |zone| zone_of((*zone)?))?;
                next.push_rounding(truncation(unit_of(unit)?)?, zone, 0)?;
            }
            ("date_bin", [Some(stride), None, Some(origin)], Scale::Microseconds) => {
                let width = fixed_us(interval_of(stride)?).filter(|width| *width > 0)?;
                let origin = number_of(origin).filter(|origin| is_finite(*origin))?;
                next.push(Step::Floor { width, origin });
            }
            ("time_bucket", [Some(width), None, others @ ..], _) => {
                next.push_bucket(width, &others.iter().copied().collect::<Option<Vec<_>>>()?)?;
            }
            ("extract" | "date_part", [Some(unit), None], Scale::Days | Scale::Microseconds) => {
                next.push_field(unit_of(unit)?)?;
            }
            _ => return None,
        }
        Some(next)
    }

    fn push(&mut self, step: Step) {
        self.result = match step {
            Step::Shift(0) => return,
            Step::Date => Scale::Days,
            Step::Midnight(_) => Scale::Microseconds,
            Step::SecondsOfDays | Step::YearOfDays => Scale::Field(0),
            _ => self.result,
        };
        self.steps.push(step);
    }

    fn push_local(&mut self, zone: ZoneRules) {
        self.push(match zone {
            ZoneRules::Fixed(east_s) => Step::Shift(i64::from(east_s) * US_PER_SECOND),
            ZoneRules::Named(_) => Step::ToLocal(zone),
        });
    }

    fn push_utc(&mut self, zone: ZoneRules) {
        match (zone, self.steps.last_mut()) {
            (ZoneRules::Fixed(east_s), _) => self.push(Step::Shift(-i64::from(east_s) * US_PER_SECOND)),
            // No clock change exceeds a day, so midnights keep their order.
            (_, Some(Step::Midnight(midnight))) if midnight.is_utc() => *midnight = zone,
            _ => self.push(Step::ToUtc(zone)),
        }
    }

    fn push_rounding(&mut self, rounding: Step, zone: ZoneRules, offset_us: i64) -> Option<()> {
        self.push_local(zone);
        self.push(Step::Shift(offset_us.checked_neg()?));
        self.push(rounding);
        self.push(Step::Shift(offset_us));
        self.push_utc(zone);
        Some(())
    }

    fn push_bucket(&mut self, width: &ScalarValue, others: &[&ScalarValue]) -> Option<()> {
        if self.result == Scale::Integer {
            let origin = others.first().map_or(Some(0), |offset| number_of(offset))?;
            self.push(Step::IntegerFloor { width: number_of(width).filter(|width| *width > 0)?, origin });
            return Some(());
        }
        let (mut zone, mut origin, mut offset_us) = (ZoneRules::UTC, None, 0);
        for (index, other) in others.iter().enumerate() {
            match other {
                absent if absent.is_null() && index > 0 => {}
                ScalarValue::Utf8(_) => zone = zone_of(other)?,
                ScalarValue::IntervalMonthDayNano(offset) => offset_us = fixed_us((*offset)?)?,
                ScalarValue::Date32(days) => origin = Some(i64::from((*days)?).checked_mul(US_PER_DAY)?),
                _ => origin = Some(zone.to_local(number_of(other).filter(|us| is_finite(*us))?)?),
            }
        }
        let is_date = self.result == Scale::Days;
        let rounding = match TimeBucketWidth::try_new(interval_of(width)?).ok()? {
            TimeBucketWidth::Fixed { us } if is_date && us % US_PER_DAY != 0 => return None,
            TimeBucketWidth::Fixed { us } => Step::Floor { width: us, origin: origin.unwrap_or(BUCKET_ORIGIN_US) },
            TimeBucketWidth::Months(width) => {
                Step::Months { width: width.into(), origin: origin.map_or(2000 * 12, month_of) }
            }
        };
        if is_date {
            self.push(Step::Midnight(ZoneRules::UTC));
        }
        self.push_rounding(rounding, zone, offset_us)?;
        if is_date {
            self.push(Step::Date);
        }
        Some(())
    }

    fn push_field(&mut self, unit: SqlTimeUnit) -> Option<()> {
        match (unit, self.result) {
            (SqlTimeUnit::Epoch, Scale::Days) => self.push(Step::SecondsOfDays),
            (SqlTimeUnit::Epoch, _) => self.result = Scale::Field(6),
            (SqlTimeUnit::Year, Scale::Days) => self.push(Step::YearOfDays),
            (SqlTimeUnit::Year, _) => [Step::Date, Step::YearOfDays].into_iter().for_each(|step| self.push(step)),
            _ => return None,
        }
        Some(())
    }

    /// Whether all values within a [`Self::bound`] satisfy the comparison. Near a clock change some may not.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        !self.steps.iter().any(|step| matches!(step, Step::ToLocal(_) | Step::ToUtc(_)))
    }

    /// The least or the greatest value of the column whose result lies on this side of `value`. `value` has the
    /// result's type. The bound is NULL if there is no such value.
    #[must_use]
    pub fn bound(&self, side: Side, value: &ScalarValue) -> ScalarValue {
        let (least, greatest) = match self.column {
            DataType::Int16 => (i16::MIN.into(), i16::MAX.into()),
            DataType::Int32 | DataType::Date32 => (i32::MIN.into(), i32::MAX.into()),
            _ => (i64::MIN, i64::MAX),
        };
        let held = |number| if self.column == DataType::Date32 { days_as_number(number as i32) } else { number };
        let first = self.threshold(side, value).and_then(|from| first_with(least, greatest, |at| held(at) >= from));
        let end = match first {
            _ if value.is_null() => None,
            _ if side.is_lower_bound() => first,
            None => Some(greatest),
            Some(first) => (first > least).then(|| first - 1),
        };
        // The search has kept the end within the column's type.
        match &self.column {
            DataType::Int16 => ScalarValue::Int16(end.map(|end| end as i16)),
            DataType::Int32 => ScalarValue::Int32(end.map(|end| end as i32)),
            DataType::Date32 => ScalarValue::Date32(end.map(|end| end as i32)),
            DataType::Timestamp(_, zone) => ScalarValue::TimestampMicrosecond(end, zone.clone()),
            _ => ScalarValue::Int64(end),
        }
    }

    /// The first number at which the comparison changes its answer.
    fn threshold(&self, side: Side, value: &ScalarValue) -> Option<i64> {
        let order = if matches!(side, Side::Below | Side::AtLeast) { Ordering::Equal } else { Ordering::Greater };
        let result = first_with(i64::MIN, i64::MAX, |result| self.compared(result, value) >= order)?;
        self.steps.iter().rev().try_fold(result, |result, step| step.threshold(result, side.is_lower_bound()))
    }

    fn compared(&self, result: i64, value: &ScalarValue) -> Ordering {
        match (self.result, value) {
            (Scale::Field(scale), ScalarValue::Float64(Some(value))) => {
                let infinite = f64::INFINITY.copysign(result as f64);
                let result = if is_finite(result) { decimal_to_double(result.into(), scale) } else { infinite };
                // NaN is greater than all other values.
                result.partial_cmp(value).unwrap_or(Ordering::Less)
            }
            (Scale::Field(_), ScalarValue::Decimal128(Some(digits), ..)) if is_finite(result) => {
                i128::from(result).cmp(digits)
            }
            _ => result.cmp(&number_of(value).unwrap_or(0)),
        }
    }

    /// The spans within which the result does not change.
    #[must_use]
    pub fn grain(&self) -> Option<Grain> {
        let (mut shift, mut zone) = (0_i64, None);
        for (index, step) in self.steps.iter().enumerate() {
            let (width, origin) = match *step {
                Step::Shift(us) => {
                    shift = shift.checked_add(us)?;
                    continue;
                }
                Step::ToLocal(local) if zone.is_none() && shift == 0 => {
                    zone = Some(local);
                    continue;
                }
                Step::Floor { width, origin } | Step::IntegerFloor { width, origin } => (width, origin),
                Step::Months { .. } | Step::Date => (US_PER_DAY, 0),
                _ => return None,
            };
            let origin = origin.checked_sub(shift)?;
            if let Some(zone) = zone {
                return local_grain(zone, width, origin);
            }
            let add = |sum: i64, step: &Step| if let Step::Shift(us) = step { sum.checked_add(*us) } else { None };
            let is_start = matches!(step, Step::Floor { .. } | Step::IntegerFloor { .. })
                && !matches!(self.result, Scale::Field(_))
                && self.steps[index + 1..].iter().try_fold(shift, add) == Some(0);
            return Some(Grain { width, origin, is_start, times: (i64::MIN, i64::MAX) });
        }
        None
    }
}

impl Step {
    /// The first number that this step takes to `result` or beyond. Near a clock change, the answer errs on the early
    /// side or on the late one.
    fn threshold(self, result: i64, errs_early: bool) -> Option<i64> {
        let (zone, sign) = match self {
            Self::ToLocal(zone) => (zone, -1),
            Self::ToUtc(zone) => (zone, 1),
            _ => return first_with(i64::MIN, i64::MAX, |number| self.apply(number) >= result),
        };
        // Offsets are less than two days, and none holds for less than six hours.
        let offsets = (-8..=8).map(|quarter| zone.offset_s_at(result / US_PER_SECOND + quarter * SECONDS_PER_DAY / 4));
        let candidates = offsets.map(|east_s| Self::Shift(sign * i64::from(east_s) * US_PER_SECOND).apply(result));
        if errs_early { candidates.min() } else { candidates.max() }
    }

    /// A result that is out of range becomes the first or the last finite number, so that the order is kept.
    fn apply(self, number: i64) -> i64 {
        let result = match self {
            Self::IntegerFloor { width, origin } => return bucket_start(number, width, origin).unwrap_or(i64::MIN),
            _ if !is_finite(number) => return number,
            Self::Shift(us) => number.saturating_add(us),
            Self::Floor { width, origin } => bucket_start(number, width, origin).unwrap_or(i64::MIN),
            Self::Months { width, origin } => {
                let month = month_of(number) - (month_of(number) - origin).rem_euclid(width);
                days_of(month.div_euclid(12), month.rem_euclid(12) as u32 + 1, 1).saturating_mul(US_PER_DAY)
            }
            Self::Date => number.div_euclid(US_PER_DAY),
            Self::Midnight(zone) => Self::ToUtc(zone).apply(number.saturating_mul(US_PER_DAY)),
            Self::SecondsOfDays => number.saturating_mul(SECONDS_PER_DAY),
            Self::YearOfDays => {
                // The year before 1 is -1.
                let (year, ..) = date_of(number.clamp(i32::MIN.into(), i32::MAX.into()));
                year - i64::from(year <= 0)
            }
            Self::ToLocal(zone) => zone.to_local(number).unwrap_or(number),
            Self::ToUtc(zone) => zone.to_utc(number).unwrap_or(number),
        };
        result.clamp(i64::MIN + 1, i64::MAX - 1)
    }
}

/// The first number from `least` to `greatest` for which `holds` is true. It must stay true from there on.
fn first_with(mut least: i64, mut greatest: i64, holds: impl Fn(i64) -> bool) -> Option<i64> {
    while least < greatest {
        let middle = least.saturating_add_unsigned(greatest.abs_diff(least) / 2);
        if holds(middle) { greatest = middle } else { least = middle + 1 }
    }
    holds(least).then_some(least)
}

/// Spans of UTC that lie within one bucket of local time each.
fn local_grain(zone: ZoneRules, width: i64, origin: i64) -> Option<Grain> {
    let unit = if aligned_since(zone, US_PER_HOUR) <= RECENT_US { US_PER_HOUR } else { US_PER_HOUR / 4 };
    let since = aligned_since(zone, unit);
    if since == i64::MAX {
        return None;
    }

    let common = [width, origin.rem_euclid(unit)].into_iter().fold(unit, greatest_divisor);
    let grain = Grain { width: common, origin: 0, is_start: false, times: (since, i64::MAX) };
    // An odd origin would cut buckets into more spans than they have rows.
    (common >= width.min(US_PER_MINUTE)).then_some(grain)
}

fn greatest_divisor(one: i64, other: i64) -> i64 {
    if other == 0 { one } else { greatest_divisor(other, one % other) }
}

/// The time from which a zone's offsets, and the moments of their changes, are multiples of `unit` microseconds.
fn aligned_since(zone: ZoneRules, unit: i64) -> i64 {
    /// A day after the last listed clock change of any zone, in the year 2106. The rules repeat from there on.
    const LAST_DAY: i64 = 50_000;
    static KNOWN: Mutex<Vec<(ZoneRules, i64, i64)>> = Mutex::new(Vec::new());
    let mut known = KNOWN.lock();
    if let Some((.., since)) = known.iter().find(|known| (known.0, known.1) == (zone, unit)) {
        return *since;
    }
    let unit_s = unit / US_PER_SECOND;
    let is_aligned = |day: &i64| {
        let (start, end) = (day * SECONDS_PER_DAY, (day + 1) * SECONDS_PER_DAY);
        let offset = zone.offset_s_at(start);
        let change = || first_with(start, end, |second| zone.offset_s_at(second) != offset);
        i64::from(offset) % unit_s == 0
            && (zone.offset_s_at(end) == offset || change().is_some_and(|second| second % unit_s == 0))
    };
    let since = match (0..=LAST_DAY).rev().find(|day| !is_aligned(day)) {
        Some(day) if day > LAST_DAY - 366 => i64::MAX,
        Some(day) => (day + 1) * US_PER_DAY,
        None => 0,
    };
    known.push((zone, unit, since));
    since
}

fn truncation(unit: SqlTimeUnit) -> Option<Step> {
    let floor = |width| Step::Floor { width, origin: BUCKET_ORIGIN_US };
    let months = |width, year: i64| Step::Months { width, origin: year * 12 };
    Some(match unit {
        SqlTimeUnit::Microsecond => floor(1),
        SqlTimeUnit::Millisecond => floor(1000),
        SqlTimeUnit::Second => floor(US_PER_SECOND),
        SqlTimeUnit::Minute => floor(US_PER_MINUTE),
        SqlTimeUnit::Hour => floor(US_PER_HOUR),
        SqlTimeUnit::Day => floor(US_PER_DAY),
        SqlTimeUnit::Week => floor(7 * US_PER_DAY),
        SqlTimeUnit::Month => months(1, 2000),
        SqlTimeUnit::Quarter => months(3, 2000),
        SqlTimeUnit::Year => months(12, 2000),
        SqlTimeUnit::Decade => months(120, 2000),
        SqlTimeUnit::Century => months(1200, 2001),
        SqlTimeUnit::Millennium => months(12_000, 2001),
        _ => return None,
    })
}

/// Months since the year 0.
fn month_of(us: i64) -> i64 {
    let (year, month, _) = date_of(us.div_euclid(US_PER_DAY));
    year * 12 + i64::from(month) - 1
}

fn is_finite(number: i64) -> bool {
    number != i64::MIN && number != i64::MAX
}

fn days_as_number(days: i32) -> i64 {
    match days {
        i32::MIN => i64::MIN,
        i32::MAX => i64::MAX,
        days => days.into(),
    }
}

fn number_of(value: &ScalarValue) -> Option<i64> {
    match value {
        ScalarValue::Int16(value) => value.map(i64::from),
        ScalarValue::Int32(value) => value.map(i64::from),
        ScalarValue::Int64(value) | ScalarValue::TimestampMicrosecond(value, _) => *value,
        ScalarValue::Date32(days) => days.map(days_as_number),
        _ => None,
    }
}

fn interval_of(value: &ScalarValue) -> Option<IntervalMonthDayNano> {
    if let ScalarValue::IntervalMonthDayNano(interval) = value { *interval } else { None }
}

/// The interval in microseconds; `None` if its length depends on the calendar.
fn fixed_us(interval: IntervalMonthDayNano) -> Option<i64> {
    let IntervalMonthDayNano { months: 0, days, nanoseconds } = interval else { return None };
    i64::from(days).checked_mul(US_PER_DAY)?.checked_add(nanoseconds / 1000)
}

fn zone_of(name: &ScalarValue) -> Option<ZoneRules> {
    ZoneRules::parse(name.try_as_str()??)
}

fn unit_of(name: &ScalarValue) -> Option<SqlTimeUnit> {
    SqlTimeUnit::parse(name.try_as_str()??)
}
