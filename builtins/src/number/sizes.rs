//! `pg_size_pretty` and `pg_size_bytes`: numbers of bytes with units of 1024.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, StringArray};
use arrow::datatypes::{Int64Type, i256};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::numeric::{Numeric, truncate};
use meridian_types::sqlstate::{INVALID_PARAMETER_VALUE, NUMERIC_VALUE_OUT_OF_RANGE};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};
use crate::number::numerics::{NumericColumn, numeric_error};

/// The units of sizes. The first is 1, each further one is 1024 times the one before.
const UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];
/// Count from which the next unit is used.
const COUNT_MAX: i128 = 10 * 1024;

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    static PRETTY: &[FunctionForm] = &[
        FunctionForm::new(&[FormType::BigInt], FormType::Text, pretty_integers),
        FunctionForm::new(&[FormType::Exact], FormType::Text, pretty_numerics),
    ];
    static BYTES: &[FunctionForm] = &[FunctionForm::new(&[FormType::Text], FormType::BigInt, bytes)];
    of_forms(&[("pg_size_pretty", PRETTY), ("pg_size_bytes", BYTES)])
}

fn pretty_integers(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let sizes = columns[0].as_primitive::<Int64Type>().iter();
    Ok(Arc::new(sizes.map(|size| size.map(|size| pretty(size.into()))).collect::<StringArray>()))
}

fn pretty_numerics(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let sizes = NumericColumn::of(&columns[0])?;
    let one = |row: usize| -> Result<Option<String>> {
        if columns[0].is_null(row) {
            return Ok(None);
        }
        let size = sizes.value(row)?;
        // NaN and infinities exceed every unit, so they are shown in the last one.
        let Numeric::Finite(whole) = truncate(&size, 0).map_err(numeric_error)? else {
            return Ok(Some(format!("{size} PB")));
        };
        let Some(whole) = whole.to_i128() else {
            return Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "numeric value out of range"));
        };
        Ok(Some(if whole.abs() >= COUNT_MAX { pretty(whole) } else { format!("{size} bytes") }))
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<StringArray>>()?))
}

/// The size in the smallest unit with a count below the limit, rounded to the nearest.
fn pretty(size: i128) -> String {
    if size.abs() < COUNT_MAX {
        return format!("{size} bytes");
    }
    // The size is counted in half units, for rounding.
    let mut halves = size / 512;
    let mut unit = 1;
    while halves.abs() >= 2 * COUNT_MAX - 1 && unit + 1 < UNITS.len() {
        halves /= 1024;
        unit += 1;
    }
    format!("{} {}", (halves + halves.signum()) / 2, UNITS[unit])
}

fn bytes(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let one = |text: Option<&str>| text.map(parse).transpose();
    Ok(Arc::new(strings_of(&columns[0]).iter().map(one).collect::<Result<Int64Array>>()?))
}

/// Parses a number, perhaps with an exponent, and a unit in any case.
fn parse(text: &str) -> Result<i64> {
    let invalid = || function_error(INVALID_PARAMETER_VALUE, format!("invalid size: \"{text}\""));
    let trimmed = text.trim();
    let end = number_end(trimmed).ok_or_else(invalid)?;
    let (number, unit) = (&trimmed[..end], trimmed[end..].trim());
    let power = match unit {
        "" => 0,
        unit => UNITS.iter().position(|known| known.eq_ignore_ascii_case(unit)).ok_or_else(invalid)?,
    };
    let (digits, exponent) = digits_of(number).ok_or_else(invalid)?;
    let bytes = i256::from_i128(digits).checked_mul(i256::from_i128(1_i128 << (10 * power)));
    let bytes = bytes.and_then(|bytes| scaled(bytes, exponent));
    let bytes = bytes.and_then(i256::to_i128).and_then(|bytes| i64::try_from(bytes).ok());
    bytes.ok_or_else(|| function_error(NUMERIC_VALUE_OUT_OF_RANGE, "bigint out of range"))
}

/// The end of the number at the start of a text; `None` if there is no number.
fn number_end(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let digits = |from: usize| bytes.get(from..).unwrap_or_default().iter().take_while(|b| b.is_ascii_digit()).count();
    let start = usize::from(text.starts_with(['-', '+']));
    let whole = digits(start);
    let mut end = start + whole;
    let mut fraction = 0;
    if bytes.get(end) == Some(&b'.') {
        fraction = digits(end + 1);
        end += 1 + fraction;
    }
    if whole + fraction == 0 {
        return None;
    }
    if matches!(bytes.get(end), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(end + 1), Some(b'-' | b'+')));
        let exponent = digits(end + 1 + sign);
        end += if exponent > 0 { 1 + sign + exponent } else { 0 };
    }
    Some(end)
}

/// The digits as a whole number, and the exponent of ten that belongs to it.
fn digits_of(number: &str) -> Option<(i128, i64)> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}").parse().ok()?;
    Some((digits, exponent.parse::<i64>().ok()? - fraction.len() as i64))
}

/// Multiplies by a power of ten and rounds to a whole number; `None` if the result is too large.
fn scaled(value: i256, exponent: i64) -> Option<i256> {
    let ten = i256::from_i128(10);
    if value == i256::ZERO {
        return Some(value);
    }
    let power = u32::try_from(exponent.unsigned_abs()).ok().and_then(|power| ten.checked_pow(power));
    if exponent >= 0 {
        return value.checked_mul(power?);
    }
    // The value is smaller than any fraction that could be rounded up.
    let Some(power) = power else { return Some(i256::ZERO) };
    let half = power.wrapping_div(i256::from_i128(2));
    let half = if value < i256::ZERO { half.wrapping_neg() } else { half };
    value.checked_add(half)?.checked_div(power)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_shown_in_the_unit_that_suits_them() {
        let check = |size, expected: &str| assert_eq!(pretty(size), expected, "{size}");
        check(0, "0 bytes");
        check(10_239, "10239 bytes");
        check(10_240, "10 kB");
        check(-20_479, "-20 kB");
        check(10_485_247, "10239 kB");
        check(10_485_248, "10 MB");
        check(10_737_418_239, "10 GB");
        check(1_000_000_000_000_000_000, "888 PB");
        check(i64::MAX.into(), "8192 PB");
    }

    #[test]
    fn sizes_are_read_with_their_unit() {
        let check = |text: &str, expected: i64| assert_eq!(parse(text).unwrap(), expected, "{text}");
        check("123bytes", 123);
        check(" 1 GB", 1 << 30);
        check("1.5 kb", 1536);
        check("1e6 MB", 1_048_576_000_000);
        check("-1tb", -(1 << 40));
        check(".5kB", 512);
        check("1.5", 2);
        check("1e-60", 0);
        for text in ["", "a", "1 AB", "1kB x", "1.5.2 kB", "1e100"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
