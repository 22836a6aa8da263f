//! Finds the spans of time within which an expression of one time column has one value, as
//! `floor(extract(epoch FROM time) / 600) * 600` has for ten minutes. Such an expression is computed once for each
//! span.
//!
//! The expression itself always computes its values. Only the places where they may change are derived here.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Operator, ScalarUDF};
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Column, Literal};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use meridian_hyperfunctions::numerics::narrowed;
use meridian_hyperfunctions::parts::SqlTimeUnit;
use meridian_hyperfunctions::steps::{Grain, Side, TimeSteps};
use meridian_hyperfunctions::{finest_unit_of_template, scalar_function};
use meridian_proto::time::{US_PER_DAY, US_PER_SECOND};

use crate::fit_numeric::FIT_NUMERIC;

/// Greatest dividend whose quotient is never rounded up to the next whole number, as a double or as a numeric. In
/// microseconds it lies in the year 2106.
const DIVIDEND_MAX: i64 = (1 << 32) * US_PER_SECOND;
/// More than any zone's offset. Bounds on a local time are exact only up to that.
const ZONE_MARGIN_US: i64 = 2 * US_PER_DAY;
const US_PER_MINUTE: i64 = 60 * US_PER_SECOND;
/// Depth of the expressions that are examined. A time's buckets are never written with more levels.
const DEPTH_MAX: usize = 32;

/// The way in which a value depends on the time.
#[derive(Clone, PartialEq)]
enum Dependence {
    /// It has none. The value is known if it is a literal.
    Constant(Option<ScalarValue>),
    Time(TimeSteps),
    /// The steps from a time that was first moved by local days.
    Moved(TimeSteps, LocalMove),
    Number(TimeNumber),
    /// The remainder of a number after a division by a whole one.
    Remainder(TimeNumber, i64),
    Spans(Grain),
}

/// The addition of days in a time zone, as in `date_trunc('week', time + interval '1 day')` for weeks from Sunday.
#[derive(Clone, Copy, PartialEq)]
struct LocalMove {
    /// Spans that no clock change cuts. Each moves as a whole onto another one.
    spans: Grain,
    /// A bound of the distance.
    reach_us: i64,
}

/// The number `floor((clock + shift) / step) * step / unit`, such as the seconds since 1970.
#[derive(Clone, PartialEq)]
struct TimeNumber {
    clock: TimeSteps,
    shift: i64,
    step: i64,
    unit: i64,
    /// The values of the clock for which the formula holds, both ends included.
    valid: (i64, i64),
    is_float: bool,
    /// Whether the last digit may be rounded. Only a rounding to a whole number may follow then.
    is_quotient: bool,
    /// Whether a double of seconds was multiplied. It is then exact only at whole seconds, where its spans must begin.
    is_rounded_product: bool,
    /// Whether the clock starts anew with each minute. No span may then reach into the next minute.
    is_of_minute: bool,
}

/// The spans of an expression whose only column has this type. `None` if its value may change at any moment.
pub(crate) fn grain_of(expr: &Arc<dyn PhysicalExpr>, column: &DataType) -> Option<Grain> {
    dependence_of(expr, column, 0)?.grain()
}

fn dependence_of(expr: &Arc<dyn PhysicalExpr>, column: &DataType, depth: usize) -> Option<Dependence> {
    if let Some(literal) = expr.downcast_ref::<Literal>() {
        return Some(Dependence::Constant(Some(literal.value().clone())));
    }
    if expr.is::<Column>() {
        return TimeSteps::of(column).map(Dependence::Time);
    }

    let children = expr.children();
    if children.is_empty() || expr.is_volatile_node() || depth == DEPTH_MAX {
        return None;
    }
    let arguments: Vec<Dependence> =
        children.into_iter().map(|child| dependence_of(child, column, depth + 1)).collect::<Option<_>>()?;
    follow_operation(expr, &arguments).or_else(|| common_spans(&arguments))
}

/// Any operation has one result where each of its arguments has one value.
fn common_spans(arguments: &[Dependence]) -> Option<Dependence> {
    let mut common: Option<Grain> = None;
    for argument in arguments.iter().filter(|argument| !matches!(argument, Dependence::Constant(_))) {
        let grain = Grain { is_start: false, ..argument.grain()? };
        common = Some(common.map_or(Some(grain), |common| common.intersect(grain))?);
    }
    Some(common.map_or(Dependence::Constant(None), Dependence::Spans))
}

/// The result of an operation whose meaning is known here.
fn follow_operation(expr: &Arc<dyn PhysicalExpr>, arguments: &[Dependence]) -> Option<Dependence> {
    if let Some(cast) = expr.downcast_ref::<CastExpr>() {
        return arguments.first()?.number()?.cast_to(cast.cast_type()).map(Dependence::Number);
    }
    if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
        let name = match binary.op() {
            Operator::Plus => "add",
            Operator::Minus => "subtract",
            Operator::Modulo => "modulo",
            Operator::Divide if is_integer_literal(binary.right()) => "div",
            _ => return None,
        };
        return follow_arithmetic(name, arguments);
    }

    let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
    if call.fun() == FIT_NUMERIC.as_ref() && call.return_type().is_integer() {
        let number = arguments.first()?.number()?;
        return number.cast_to(call.return_type()).or_else(|| number.round_half_up()).map(Dependence::Number);
    }

    // A user's routine may have the name of a kernel.
    let kernel = call.fun();
    if scalar_function(kernel.name())?.as_ref() != kernel {
        return None;
    }
    follow_time(kernel, arguments).or_else(|| follow_moved(kernel, arguments)).or_else(|| {
        let name = kernel.name();
        let operation = ["int_", "float_", "decimal_", "numeric_"].iter().find_map(|kind| name.strip_prefix(kind));
        follow_arithmetic(operation.unwrap_or(name), arguments)
    })
}

fn is_integer_literal(expr: &Arc<dyn PhysicalExpr>) -> bool {
    expr.downcast_ref::<Literal>().is_some_and(|literal| literal.value().data_type().is_integer())
}

/// The result of a function of a time and of literals.
fn follow_time(kernel: &ScalarUDF, arguments: &[Dependence]) -> Option<Dependence> {
    let mut times = Vec::new();
    let mut constants = Vec::new();
    for argument in arguments {
        match argument {
            Dependence::Time(steps) => {
                times.push(steps);
                constants.push(None);
            }
            Dependence::Constant(Some(value)) => constants.push(Some(value)),
            _ => return None,
        }
    }
    let [time] = times[..] else { return None };

    match (kernel.name(), constants.as_slice()) {
        (name @ ("extract" | "date_part"), [Some(unit), None]) => match SqlTimeUnit::parse(unit.try_as_str()??)? {
            unit @ (SqlTimeUnit::Epoch | SqlTimeUnit::Second) if time.is_timestamp() && time.grain().is_none() => {
                let is_of_minute = matches!(unit, SqlTimeUnit::Second);
                let seconds = TimeNumber { is_of_minute, ..TimeNumber::count_in(time, US_PER_SECOND) };
                Some(Dependence::Number(if name == "date_part" { seconds.to_float()? } else { seconds }))
            }
            // These have fractions.
            SqlTimeUnit::Second | SqlTimeUnit::Julian => None,
            unit => spans_of_unit(time, unit),
        },
        ("to_char", [None, Some(template), zone @ ..]) => {
            let unit = finest_unit_of_template(template.try_as_str()??)?;
            let [zone] = zone else { return spans_of_unit(time, unit) };
            let local = time.then(scalar_function("timezone")?.as_ref(), &[*zone, None])?;
            spans_of_unit(&local, unit)
        }
        ("time_add" | "time_subtract", [None, Some(length), Some(zone)]) => match LocalMove::of(time, length, zone) {
            Some(local_move) => Some(Dependence::Moved(time.clone(), local_move)),
            None => time.then(kernel, &constants).map(Dependence::Time),
        },
        _ => time.then(kernel, &constants).map(Dependence::Time),
    }
}

/// The result of a function of a moved time and of literals.
fn follow_moved(kernel: &ScalarUDF, arguments: &[Dependence]) -> Option<Dependence> {
    let mut unmoved = arguments.to_vec();
    let argument = unmoved.iter_mut().find(|argument| matches!(argument, Dependence::Moved(..)))?;
    let Dependence::Moved(steps, local_move) = argument.clone() else { return None };
    *argument = Dependence::Time(steps);

    Some(match follow_time(kernel, &unmoved)? {
        Dependence::Time(steps) if steps.grain().is_none() => Dependence::Moved(steps, local_move),
        result => Dependence::Spans(local_move.narrow(result.grain()?)?),
    })
}

fn spans_of_unit(time: &TimeSteps, unit: SqlTimeUnit) -> Option<Dependence> {
    let width = match unit {
        SqlTimeUnit::Microsecond | SqlTimeUnit::Millisecond | SqlTimeUnit::Epoch => return None,
        SqlTimeUnit::Second => US_PER_SECOND,
        SqlTimeUnit::Minute => US_PER_MINUTE,
        SqlTimeUnit::Hour => 3600 * US_PER_SECOND,
        _ => US_PER_DAY,
    };
    if !time.is_timestamp() {
        return None;
    }

    let grain = time.floored(width, 0)?.grain()?;
    Some(Dependence::Spans(Grain { is_start: false, ..grain }))
}

fn follow_arithmetic(operation: &str, arguments: &[Dependence]) -> Option<Dependence> {
    let (first, others) = match (operation, arguments) {
        ("multiply", [factor @ Dependence::Constant(_), number]) => (number, std::slice::from_ref(factor)),
        _ => arguments.split_first()?,
    };
    let number = first.number()?;
    let result = match (operation, others) {
        ("value", []) => number,
        ("to_double" | "double_of", []) => number.to_float()?,
        ("floor", []) => number.round_with(0)?,
        ("trunc", []) => number.without_negatives()?.round_with(0)?,
        // A double between -1 and 0 becomes minus zero, unlike the 0 at the end of its span.
        ("ceil" | "ceiling", []) if number.is_float => {
            number.without_negatives()?.round_with(number.unit - number.step)?
        }
        ("ceil" | "ceiling", []) => number.round_with(number.unit - number.step)?,
        ("round", []) => number.round_half_up()?,
        ("add", [addend]) => number.add(addend.whole_number()?)?,
        ("subtract", [Dependence::Remainder(dividend, divisor)]) if *dividend == number => {
            return number.divide_whole(*divisor)?.grain().map(Dependence::Spans);
        }
        ("subtract", [subtrahend]) => number.add(subtrahend.whole_number()?.checked_neg()?)?,
        ("multiply", [factor]) => number.multiply(factor.whole_number()?)?,
        ("divide", [divisor]) => match divisor.whole_number() {
            Some(divisor) => number.divide(divisor)?,
            None => number.divide_by_fraction(divisor.fraction()?)?,
        },
        ("div", [divisor]) => number.divide_whole(divisor.whole_number()?)?,
        ("modulo", [divisor]) => return Some(Dependence::Remainder(number, divisor.whole_number()?)),
        _ => return None,
    };
    Some(Dependence::Number(result))
}

impl Dependence {
    fn grain(&self) -> Option<Grain> {
        match self {
            Self::Constant(_) | Self::Moved(..) => None,
            Self::Time(steps) => steps.grain(),
            Self::Number(number) | Self::Remainder(number, _) => number.grain(),
            Self::Spans(grain) => Some(*grain),
        }
    }

    /// A time column of integers is a number too.
    fn number(&self) -> Option<TimeNumber> {
        match self {
            Self::Number(number) => Some(number.clone()),
            Self::Time(steps) if steps.column_type().is_integer() && steps.grain().is_none() => {
                // The span of a negative time might begin below the column's type.
                TimeNumber::count_in(steps, 1).without_negatives()
            }
            _ => None,
        }
    }

    fn whole_number(&self) -> Option<i64> {
        let Self::Constant(Some(value)) = self else { return None };
        if let ScalarValue::Float64(Some(double)) = value {
            let is_whole = double.fract() == 0.0 && double.abs() <= DIVIDEND_MAX as f64;
            return is_whole.then_some(*double as i64);
        }

        let (digits, one) = self.fraction()?;
        if digits % one == 0 { (digits / one).try_into().ok() } else { None }
    }

    /// The numerator and the denominator of an exact constant.
    fn fraction(&self) -> Option<(i128, i128)> {
        let Self::Constant(Some(value)) = self else { return None };
        let ScalarValue::Decimal128(Some(digits), _, scale) = narrowed(value)? else { return None };
        Some((digits, 10_i128.checked_pow(scale.try_into().ok()?)?))
    }
}

impl LocalMove {
    /// `None` unless `time` is the bare column, and `length` has only days.
    fn of(time: &TimeSteps, length: &ScalarValue, zone: &ScalarValue) -> Option<Self> {
        let ScalarValue::IntervalMonthDayNano(Some(length)) = length else { return None };
        let is_bare = TimeSteps::of(time.column_type())? == *time;
        if !is_bare || length.days == 0 || length.months != 0 || length.nanoseconds != 0 {
            return None;
        }

        let local = time.then(scalar_function("timezone")?.as_ref(), &[Some(zone), None])?;
        let spans = local.floored(US_PER_DAY, 0)?.grain()?;
        let reach_us = i64::from(length.days).abs().checked_mul(US_PER_DAY)?.checked_add(ZONE_MARGIN_US)?;
        Some(Self { spans, reach_us })
    }

    /// The spans before the move, each of which ends up within one span of `grain`.
    fn narrow(self, grain: Grain) -> Option<Grain> {
        let common = grain.intersect(self.spans)?;
        let times = (common.times.0.checked_add(self.reach_us)?, common.times.1.checked_sub(self.reach_us)?);
        (times.0 <= times.1).then_some(Grain { times, ..common })
    }
}

impl TimeNumber {
    fn count_in(clock: &TimeSteps, unit: i64) -> Self {
        let valid = (i64::MIN, i64::MAX);
        Self {
            clock: clock.clone(),
            shift: 0,
            step: 1,
            unit,
            valid,
            is_float: false,
            is_quotient: false,
            is_rounded_product: false,
            is_of_minute: false,
        }
    }

    fn grain(&self) -> Option<Grain> {
        if self.step == 1 {
            return None;
        }

        let grain = self.clock.floored(self.step, self.shift.checked_neg()?)?.grain()?;
        let (least, greatest) = self.valid_in_column()?;
        let times = (least.max(grain.times.0), greatest.min(grain.times.1));
        Some(Grain { is_start: false, times, ..grain })
    }

    fn valid_in_column(&self) -> Option<(i64, i64)> {
        if !self.clock.is_timestamp() {
            return Some(self.valid);
        }

        let bound = |side, us| match self.clock.bound(side, &ScalarValue::TimestampMicrosecond(Some(us), None)) {
            ScalarValue::TimestampMicrosecond(bound, _) => bound,
            _ => None,
        };
        let least = bound(Side::AtLeast, self.valid.0.saturating_add(ZONE_MARGIN_US))?;
        let greatest = bound(Side::AtMost, self.valid.1.saturating_sub(ZONE_MARGIN_US))?;
        Some((least, greatest))
    }

    fn cast_to(&self, target: &DataType) -> Option<Self> {
        let is_whole = self.step % self.unit == 0;
        match target {
            DataType::Float64 if is_whole => self.to_float(),
            _ if self.is_float || self.is_quotient => None,
            DataType::Int32 | DataType::Int64 | DataType::Decimal128(_, 0..) if is_whole => Some(self.clone()),
            DataType::Decimal128(_, 0) => self.round_half_up(),
            // A time has six digits after the point.
            DataType::Decimal128(_, 6..) => Some(self.clone()),
            _ => None,
        }
    }

    fn to_float(&self) -> Option<Self> {
        Some(Self { is_float: true, ..self.without_long_values()? })
    }

    fn add(&self, addend: i64) -> Option<Self> {
        let amount = addend.checked_mul(self.unit)?;
        if self.is_of_minute || self.is_rounded_product || amount % self.step != 0 {
            return None;
        }

        let operand = if self.is_float || self.is_quotient { self.without_long_values()? } else { self.clone() };
        let sum = Self { shift: amount.checked_add(self.shift)?, ..operand };
        if self.is_float { sum.without_long_values() } else { Some(sum) }
    }

    /// Changes to a finer unit, as from seconds to milliseconds.
    fn multiply(&self, factor: i64) -> Option<Self> {
        if !self.clock.is_timestamp() || self.is_quotient || factor < 2 || self.unit % factor != 0 {
            return None;
        }

        // Only a double of seconds has the spare digits for a product and a quotient.
        if self.is_float && self.unit != US_PER_SECOND {
            return None;
        }
        Some(Self { unit: self.unit / factor, is_rounded_product: self.is_float, ..self.clone() })
    }

    fn divide(&self, divisor: i64) -> Option<Self> {
        let dividend = self.without_long_values()?;
        let unit = self.unit.checked_mul(divisor).filter(|unit| *unit > 0)?;
        Some(Self { unit, is_quotient: true, ..dividend })
    }

    /// Divides by a number such as 0.2, which a double does not hold exactly.
    fn divide_by_fraction(&self, (digits, one): (i128, i128)) -> Option<Self> {
        let scaled = i128::from(self.unit).checked_mul(digits)?;
        let unit = i64::try_from(scaled / one).ok()?;
        if self.is_float || scaled % one != 0 || unit <= 0 || unit % self.step != 0 {
            return None;
        }
        Some(Self { unit, is_quotient: true, ..self.without_long_values()? })
    }

    /// Divides and drops the fraction, as integers do.
    fn divide_whole(&self, divisor: i64) -> Option<Self> {
        if self.is_quotient {
            return None;
        }

        let unit = self.unit.checked_mul(divisor).filter(|unit| *unit > 0)?;
        Self { unit, ..self.without_negatives()? }.round_with(0)
    }

    /// A double's halves go to the even number, so its spans would not all include the same end.
    fn round_half_up(&self) -> Option<Self> {
        let half = self.unit / 2;
        if self.is_float || self.unit % 2 != 0 || half % self.step != 0 {
            return None;
        }
        self.without_negatives()?.round_with(half)
    }

    /// Rounds down to a whole number, after this amount was added to the clock.
    fn round_with(&self, amount: i64) -> Option<Self> {
        if self.is_of_minute && (amount != 0 || US_PER_MINUTE % self.unit != 0) {
            return None;
        }
        if self.unit % self.step != 0 || self.is_rounded_product && self.unit % US_PER_SECOND != 0 {
            return None;
        }

        let rounded = Self { shift: self.shift.checked_add(amount)?, step: self.unit, ..self.clone() };
        Some(Self { is_quotient: false, is_rounded_product: false, ..rounded })
    }

    /// Keeps the times for which the number is not negative. Below zero, a dropped fraction rounds up.
    fn without_negatives(&self) -> Option<Self> {
        let least = self.valid.0.max(self.shift.checked_neg()?);
        Some(Self { valid: (least, self.valid.1), ..self.clone() })
    }

    /// Keeps the times whose last digit survives an operation that rounds. `None` if it has been rounded already.
    fn without_long_values(&self) -> Option<Self> {
        if self.is_quotient {
            return None;
        }

        let least = self.valid.0.max((-DIVIDEND_MAX).checked_sub(self.shift)?);
        let greatest = self.valid.1.min(DIVIDEND_MAX.checked_sub(self.shift)?);
        Some(Self { valid: (least, greatest), ..self.clone() })
    }
}
