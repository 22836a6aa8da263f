//! Powers, exponentials and logarithms of numerics, with the scales and errors of PostgreSQL 15.

use std::f64::consts::{LN_10, LOG10_E};

use arrow::array::{Array, ArrayRef};
use arrow::buffer::NullBuffer;
use datafusion::common::Result;
use meridian_types::numeric::{BigNatural, Decimal, Numeric, NumericError, ShortNumeric, WHOLE_DIGITS_MAX, round};
use meridian_types::sqlstate::{INVALID_ARGUMENT_FOR_LOGARITHM, INVALID_ARGUMENT_FOR_POWER_FUNCTION};

use crate::failures::function_error;
use crate::number::approximations::{self, ApproximateDecimal};
use crate::number::numerics::{NumericColumn, compute, numeric_error};
use crate::number::short_logarithms;

/// Fewest significant digits of a result.
const DIGITS_MIN: i64 = 16;
/// Most digits after the point of a result.
const SCALE_MAX: u32 = 1000;
/// The least argument of the exponential that PostgreSQL rejects.
const EXPONENT_MAX: f64 = 6000.0;

/// Applies a function to each row of `N` columns of exact numbers.
pub(crate) fn rows<const N: usize>(
    columns: &[ArrayRef],
    function: fn([&Numeric; N]) -> Result<Numeric>,
) -> Result<ArrayRef> {
    let numbers = columns.iter().map(NumericColumn::of).collect::<Result<Vec<_>>>()?;
    let nulls = columns
        .iter()
        .fold(None, |nulls: Option<NullBuffer>, column| NullBuffer::union(nulls.as_ref(), column.nulls()));

    let general = |row: usize| {
        let mut values = [const { Numeric::NaN }; N];
        for (value, column) in values.iter_mut().zip(&numbers) {
            *value = column.value(row)?;
        }
        function(values.each_ref())
    };
    compute(columns[0].len(), nulls, |_| None, &general)
}

pub(crate) fn exponential([value]: [&Numeric; 1]) -> Result<Numeric> {
    match value {
        Numeric::Finite(value) => exponential_of(value, value.scale, false),
        Numeric::NegInfinity => Ok(Numeric::of_integer(0)),
        other => Ok(other.clone()),
    }
}

pub(crate) fn natural_logarithm([value]: [&Numeric; 1]) -> Result<Numeric> {
    check_logarithms(&[value])?;
    let Numeric::Finite(value) = value else { return Ok(value.clone()) };
    let scale = result_scale(logarithm_weight(value), value.scale);
    if let Some(short) = ShortNumeric::of_decimal(value).and_then(|value| short_logarithms::natural(value, scale)) {
        return Ok(short.into());
    }
    finished(approximations::logarithm(value, scale), scale)
}

pub(crate) fn common_logarithm([value]: [&Numeric; 1]) -> Result<Numeric> {
    logarithm([&Numeric::of_integer(10), value])
}

pub(crate) fn logarithm([base, value]: [&Numeric; 2]) -> Result<Numeric> {
    if [base, value].contains(&&Numeric::NaN) {
        return Ok(Numeric::NaN);
    }
    check_logarithms(&[base, value])?;
    let (base, value) = match (base, value) {
        (Numeric::Finite(base), Numeric::Finite(value)) => (base, value),
        (Numeric::Finite(_), _) => return Ok(Numeric::Infinity),
        (_, Numeric::Finite(_)) => return Ok(Numeric::of_integer(0)),
        _ => return Ok(Numeric::NaN),
    };
    let base_weight = logarithm_weight(base);
    let weight = logarithm_weight(value) - base_weight;
    let scale = result_scale(weight, base.scale.max(value.scale));
    if ShortNumeric::of_decimal(base) == Some(ShortNumeric::of_integer(10))
        && let Some(short) = ShortNumeric::of_decimal(value).and_then(|value| short_logarithms::common(value, scale))
    {
        return Ok(short.into());
    }

    // A small divisor magnifies the errors of both logarithms.
    let places = scale + (weight.max(0) - base_weight.min(0)) as u32;
    let [dividend, divisor] = [value, base].map(|number| approximations::logarithm(number, places));
    if divisor.digits.is_zero() {
        return Err(numeric_error(NumericError::DivisionByZero));
    }
    let digits = dividend.digits.times_power(scale).divided_to_nearest(&divisor.digits);
    finished(Decimal::new(dividend.is_negative != divisor.is_negative, digits, scale), scale)
}

pub(crate) fn power([base, exponent]: [&Numeric; 2]) -> Result<Numeric> {
    if [base, exponent].contains(&&Numeric::NaN) {
        let is_one = matches!(base, Numeric::Finite(base) if !base.is_negative && base.digits == unit_of(base));
        let is_zeroth = *exponent != Numeric::NaN && exponent.sign() == 0;
        return Ok(if is_one || is_zeroth { Numeric::of_integer(1) } else { Numeric::NaN });
    }
    if base.sign() == 0 && exponent.sign() < 0 {
        return Err(function_error(
            INVALID_ARGUMENT_FOR_POWER_FUNCTION,
            "zero raised to a negative power is undefined",
        ));
    }
    let whole = match exponent {
        Numeric::Finite(exponent) => whole_of(exponent),
        // An infinite exponent counts as even.
        _ => Some(BigNatural::from(2)),
    };
    if base.sign() < 0 && whole.is_none() {
        let message = "a negative number raised to a non-integer power yields a complex result";
        return Err(function_error(INVALID_ARGUMENT_FOR_POWER_FUNCTION, message));
    }
    let is_odd = whole.as_ref().is_some_and(|whole| !whole.divided_by(&BigNatural::from(2)).1.is_zero());
    let is_negative = base.sign() < 0 && is_odd;
    let (Numeric::Finite(base), Numeric::Finite(exponent)) = (base, exponent) else {
        return Ok(infinite_power(base, exponent.sign(), is_negative));
    };
    let small = whole.and_then(|whole| Decimal::new(exponent.is_negative, whole, 0).to_i128());
    match small.and_then(|small| i32::try_from(small).ok()) {
        Some(exponent) => whole_power(base, exponent, is_negative),
        None if base.digits.is_zero() => Ok(zero(DIGITS_MIN as u32)),
        None => real_power(base, exponent, is_negative),
    }
}

/// A power whose base or exponent is infinite.
fn infinite_power(base: &Numeric, exponent_sign: i8, is_negative: bool) -> Numeric {
    let growth = match base {
        Numeric::Finite(base) => base.digits.cmp(&unit_of(base)) as i8,
        _ => 1,
    };
    match growth * exponent_sign {
        0 => Numeric::of_integer(1),
        ..0 => Numeric::of_integer(0),
        _ if is_negative => Numeric::NegInfinity,
        _ => Numeric::Infinity,
    }
}

fn whole_power(base: &Decimal, exponent: i32, is_negative: bool) -> Result<Numeric> {
    let scale = result_scale(0, base.scale);
    if base.digits.is_zero() {
        return finished(Decimal::new(false, BigNatural::from(u128::from(exponent == 0)), 0), scale);
    }
    if let Some(exact) = exact_power(base, exponent) {
        return round(&exact.into(), scale.into()).map_err(numeric_error);
    }

    // The estimate decides the extremes, which would take billions of digits to calculate.
    let weight = f64::from(exponent) * magnitude(base);
    if weight > WHOLE_DIGITS_MAX as f64 + 1.0 {
        return Err(numeric_error(NumericError::Overflow));
    }
    if weight + 2.0 < -f64::from(scale) {
        return Ok(zero(scale));
    }
    finished(ApproximateDecimal::power(base, exponent, scale + weight as u32).rounded(is_negative, scale), scale)
}

/// A power with all its digits, if they are few.
fn exact_power(base: &Decimal, exponent: i32) -> Option<ShortNumeric> {
    let exponent = u32::try_from(exponent).ok()?;
    ShortNumeric::new(base.to_i128()?.checked_pow(exponent)?, base.scale.checked_mul(exponent)?)
}

fn real_power(base: &Decimal, exponent: &Decimal, is_negative: bool) -> Result<Numeric> {
    let product = |places: u32| {
        let factor = approximations::logarithm(base, places);
        let digits = factor.digits.times(&exponent.digits);
        Decimal::new(factor.is_negative != exponent.is_negative, digits, factor.scale + exponent.scale)
    };
    let estimate = estimated(&product((-logarithm_weight(base)).max(0) as u32));
    if estimate.abs() > EXPONENT_MAX {
        return if estimate > 0.0 { Err(numeric_error(NumericError::Overflow)) } else { Ok(zero(SCALE_MAX)) };
    }
    let (weight, given) = (estimate * LOG10_E, base.scale.max(exponent.scale));
    // The exponent magnifies the error of the logarithm, unless that is exactly 0.
    let magnified = if base.digits == unit_of(base) { 0 } else { magnitude(exponent) as u32 };
    let places = result_scale(weight as i64, given) + weight as u32 + magnified;
    exponential_of(&product(places), given, is_negative)
}

/// e^`value` with a sign. `given` is the greatest scale of the arguments.
fn exponential_of(value: &Decimal, given: u32, is_negative: bool) -> Result<Numeric> {
    let estimate = estimated(value);
    if estimate.abs() >= EXPONENT_MAX {
        return if estimate > 0.0 { Err(numeric_error(NumericError::Overflow)) } else { Ok(zero(SCALE_MAX)) };
    }
    let weight = estimate * LOG10_E;
    let scale = result_scale(weight as i64, given);
    finished(ApproximateDecimal::exponential(value, scale + weight as u32).rounded(is_negative, scale), scale)
}

fn check_logarithms(values: &[&Numeric]) -> Result<()> {
    match values.iter().filter(|value| ***value != Numeric::NaN).map(|value| value.sign()).min() {
        Some(..0) => Err(function_error(INVALID_ARGUMENT_FOR_LOGARITHM, "cannot take logarithm of a negative number")),
        Some(0) => Err(function_error(INVALID_ARGUMENT_FOR_LOGARITHM, "cannot take logarithm of zero")),
        _ => Ok(()),
    }
}

/// The scale of a result whose first digit is near 10^`weight`.
fn result_scale(weight: i64, given: u32) -> u32 {
    (DIGITS_MIN - weight).max(given.into()).min(SCALE_MAX.into()) as u32
}

/// The place of the first digit of ln |`value`|, as PostgreSQL estimates it.
fn logarithm_weight(value: &Decimal) -> i64 {
    let unit = unit_of(value);
    let distance = if value.digits < unit { unit.minus(&value.digits) } else { value.digits.minus(&unit) };
    if distance.is_zero() {
        0
    } else if distance.times_power(1) <= unit {
        // Near 1, the logarithm is close to the distance from 1.
        distance.digit_count() as i64 - 1 - i64::from(value.scale)
    } else {
        (magnitude(value) * LN_10).abs().log10() as i64
    }
}

/// The first 17 digits as a double, and the power of ten that they are multiplied by.
fn leading(value: &Decimal) -> (f64, i32) {
    let dropped = value.digits.digit_count().saturating_sub(17) as u32;
    let first = value.digits.divided_by(&BigNatural::power_of_ten(dropped)).0.to_u128().unwrap_or(0);
    (first as u64 as f64, dropped as i32 - value.scale as i32)
}

/// Approximately log10 |`value`|.
fn magnitude(value: &Decimal) -> f64 {
    let (first, exponent) = leading(value);
    first.log10() + f64::from(exponent)
}

fn estimated(value: &Decimal) -> f64 {
    let (first, exponent) = leading(value);
    let size = if exponent < 0 { first / 10_f64.powi(-exponent) } else { first * 10_f64.powi(exponent) };
    if value.is_negative { -size } else { size }
}

/// The absolute value of a whole number; `None` for a number with a fraction.
fn whole_of(value: &Decimal) -> Option<BigNatural> {
    let (whole, fraction) = value.digits.divided_by(&unit_of(value));
    fraction.is_zero().then_some(whole)
}

/// The digits of 1 at the scale of a value.
fn unit_of(value: &Decimal) -> BigNatural {
    BigNatural::power_of_ten(value.scale)
}

fn zero(scale: u32) -> Numeric {
    Numeric::Finite(Decimal::new(false, BigNatural::zero(), scale))
}

fn finished(value: Decimal, scale: u32) -> Result<Numeric> {
    round(&Numeric::Finite(value), scale.into()).map_err(numeric_error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failures::failure_of;

    fn number(text: &str) -> Numeric {
        let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        Numeric::of_decimal(text.replace('.', "").parse().unwrap(), scale as i8)
    }

    /// `expected` is PostgreSQL's result or SQLSTATE.
    fn check<const N: usize>(function: fn([&Numeric; N]) -> Result<Numeric>, arguments: [&str; N], expected: &str) {
        let shown = match function(arguments.map(number).each_ref()) {
            Ok(value) => value.to_string(),
            Err(error) => failure_of(&error).unwrap().sqlstate.to_owned(),
        };
        assert_eq!(shown, expected, "{arguments:?}");
    }

    #[test]
    fn results_have_the_digits_of_postgresql() {
        check(exponential, ["0"], "1.0000000000000000");
        check(exponential, ["1.0"], "2.7182818284590452");
        check(exponential, ["-20.5"], "0.000000001250152866386743");
        check(exponential, ["100"], "26881171418161354484126255515800135873611119");
        check(exponential, ["6000"], "22003");
        check(natural_logarithm, ["1"], "0.0000000000000000");
        check(natural_logarithm, ["2.0"], "0.6931471805599453");
        check(natural_logarithm, ["0.00001234"], "-11.302664539487032");
        check(natural_logarithm, ["1.0001"], "0.00009999500033330834");
        check(natural_logarithm, ["123456789012"], "25.539157045247355");
        check(natural_logarithm, ["0"], "2201E");
        check(common_logarithm, ["1000"], "3.0000000000000000");
        check(common_logarithm, ["0.5"], "-0.3010299956639812");
        check(common_logarithm, ["-1"], "2201E");
        check(logarithm, ["2", "64"], "6.0000000000000000");
        check(logarithm, ["1.0001", "5"], "16095.183829885909");
        check(logarithm, ["1", "5"], "22012");
        check(power, ["2", "10"], "1024.0000000000000000");
        check(power, ["-1.5", "3"], "-3.3750000000000000");
        check(power, ["2", "-17"], "0.0000076293945313");
        check(power, ["0", "0"], "1.0000000000000000");
        check(power, ["10.0", "-2000000000"], "0.0000000000000000");
        check(power, ["10.0", "2000000000"], "22003");
        check(power, ["1.000000001", "2000000000"], "7.3890560915415941");
        check(power, ["2", "0.5"], "1.4142135623730950");
        check(power, ["12.3", "-4.5"], "0.00001245738820799509");
        check(power, ["-1", "3000000001"], "-1.0000000000000000");
        check(power, ["0", "-1"], "2201F");
        check(power, ["-8", "0.5"], "2201F");
    }
}
