//! bit and bit varying (<https://www.postgresql.org/docs/15/functions-bitstring.html>). Each bit is a digit of ASCII.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BinaryBuilder, Int32Array, Int64Array};
use arrow::datatypes::{Int32Type, Int64Type};
use datafusion::common::Result;
use datafusion::error::DataFusionError;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{
    ARRAY_SUBSCRIPT_ERROR, INVALID_PARAMETER_VALUE, NUMERIC_VALUE_OUT_OF_RANGE, PROGRAM_LIMIT_EXCEEDED,
    STRING_DATA_LENGTH_MISMATCH, SUBSTRING_ERROR,
};

use super::each;
use crate::failures::function_error;
use crate::form::FormType::{BigInt, Bytes, Integer};
use crate::form::{FunctionForm, all_valid, functions as of_forms};
use crate::string_budget::check_bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum BitOperator {
    And,
    Or,
    Xor,
}

impl BitOperator {
    pub(crate) fn apply(self, left: &[u8], right: &[u8]) -> Result<Vec<u8>> {
        let (verb, is_set): (&str, fn(bool, bool) -> bool) = match self {
            Self::And => ("AND", |left, right| left && right),
            Self::Or => ("OR", |left, right| left || right),
            Self::Xor => ("XOR", |left, right| left != right),
        };
        if left.len() != right.len() {
            let message = format!("cannot {verb} bit strings of different sizes");
            return Err(function_error(STRING_DATA_LENGTH_MISMATCH, message));
        }
        Ok(left.iter().zip(right).map(|(left, right)| digit_of(is_set(*left == b'1', *right == b'1'))).collect())
    }
}

/// The forms of a function that computes a bit string from the arguments of each row.
macro_rules! of_rows {
    ($one:expr, $($takes:expr),+) => {
        const { &[$(FunctionForm::new(&$takes, Bytes, |columns| build(columns, $one))),+] }
    };
}

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static LENGTH: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Integer, lengths).total()];
    static COUNT: &[FunctionForm] = &[FunctionForm::new(&[Bytes], BigInt, counts).total()];
    static POSITION: &[FunctionForm] = &[FunctionForm::new(&[Bytes, Bytes], Integer, positions).total()];
    static GET: &[FunctionForm] = &[FunctionForm::new(&[Bytes, Integer], Integer, single_bits)];
    static TO_INTEGER: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Integer, to_integers)];
    static TO_BIGINT: &[FunctionForm] = &[FunctionForm::new(&[Bytes], BigInt, to_bigints)];
    of_forms(&[
        ("bits_and", of_rows!(|row| BitOperator::And.apply(row.bits(0), row.bits(1)), [Bytes, Bytes])),
        ("bits_or", of_rows!(|row| BitOperator::Or.apply(row.bits(0), row.bits(1)), [Bytes, Bytes])),
        ("bits_xor", of_rows!(|row| BitOperator::Xor.apply(row.bits(0), row.bits(1)), [Bytes, Bytes])),
        ("bits_not", of_rows!(complement, [Bytes])),
        ("bits_concat", of_rows!(|row| Ok([row.bits(0), row.bits(1)].concat()), [Bytes, Bytes])),
        ("bits_shift_left", of_rows!(|row| Ok(shift_left(row.bits(0), row.number(1))), [Bytes, Integer])),
        ("bits_shift_right", of_rows!(|row| Ok(shift_left(row.bits(0), -row.number(1))), [Bytes, Integer])),
        ("bits_substring", of_rows!(substring, [Bytes, Integer], [Bytes, Integer, Integer])),
        ("bits_overlay", of_rows!(overlay, [Bytes, Bytes, Integer], [Bytes, Bytes, Integer, Integer])),
        ("bits_set", of_rows!(set_bit, [Bytes, Integer, Integer])),
        ("bits_cut", of_rows!(|row| Ok(part(row.bits(0), 0, row.number(1)).to_vec()), [Bytes, Integer])),
        ("bits_resize", of_rows!(resize, [Bytes, Integer])),
        ("bits_of_integer", of_rows!(of_integer, [BigInt, Integer])),
        ("bits_length", LENGTH),
        ("bits_count", COUNT),
        ("bits_position", POSITION),
        ("bits_get", GET),
        ("bits_to_integer", TO_INTEGER),
        ("bits_to_bigint", TO_BIGINT),
    ])
}

/// The arguments of one row, none of which is NULL.
#[derive(Clone, Copy)]
struct Arguments<'a> {
    columns: &'a [ArrayRef],
    row: usize,
}

impl<'a> Arguments<'a> {
    fn bits(self, at: usize) -> &'a [u8] {
        self.columns[at].as_binary::<i32>().value(self.row)
    }

    /// An integer, widened so that sums of two cannot overflow.
    fn number(self, at: usize) -> i64 {
        self.columns[at].as_primitive::<Int32Type>().value(self.row).into()
    }

    fn optional_number(self, at: usize) -> Option<i64> {
        if at < self.columns.len() { Some(self.number(at)) } else { None }
    }

    /// The place of the bit that the second argument names in the first.
    fn place(self) -> Result<usize> {
        let (length, index) = (self.bits(0).len() as i64, self.number(1));
        if (0..length).contains(&index) {
            return Ok(index as usize);
        }
        Err(function_error(ARRAY_SUBSCRIPT_ERROR, format!("bit index {index} out of valid range (0..{})", length - 1)))
    }
}

/// A column of bit strings. A cast can make them far longer than its arguments, so their total length is limited.
fn build(columns: &[ArrayRef], one: fn(Arguments<'_>) -> Result<Vec<u8>>) -> Result<ArrayRef> {
    let rows = columns[0].len();
    let mut built = BinaryBuilder::with_capacity(rows, 0);
    for row in 0..rows {
        if !all_valid(columns, row) {
            built.append_null();
            continue;
        }

        let digits = one(Arguments { columns, row })?;
        let bytes = built.values_slice().len() + digits.len();
        check_bytes(bytes, rows)?;
        if i32::try_from(bytes).is_err() {
            return Err(function_error(PROGRAM_LIMIT_EXCEEDED, "requested length too large"));
        }
        built.append_value(digits);
    }
    Ok(Arc::new(built.finish()))
}

fn complement(row: Arguments<'_>) -> Result<Vec<u8>> {
    Ok(row.bits(0).iter().map(|digit| digit_of(*digit == b'0')).collect())
}

/// A negative distance shifts to the right.
fn shift_left(digits: &[u8], distance: i64) -> Vec<u8> {
    let digit_at = |place: i64| usize::try_from(place).ok().and_then(|place| digits.get(place)).copied();
    (0..digits.len() as i64).map(|place| digit_at(place + distance).unwrap_or(b'0')).collect()
}

fn substring(row: Arguments<'_>) -> Result<Vec<u8>> {
    let start = row.number(1) - 1;
    let end = match row.optional_number(2) {
        Some(..0) => return Err(negative_length()),
        Some(count) => start + count,
        None => i64::MAX,
    };
    Ok(part(row.bits(0), start, end).to_vec())
}

fn overlay(row: Arguments<'_>) -> Result<Vec<u8>> {
    let (digits, new) = (row.bits(0), row.bits(1));
    let start = row.number(2) - 1;
    let end = start + row.optional_number(3).unwrap_or(new.len() as i64);
    if start < 0 {
        return Err(negative_length());
    }
    if end >= i64::from(i32::MAX) {
        return Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range"));
    }
    Ok([part(digits, 0, start), new, part(digits, end, i64::MAX)].concat())
}

fn set_bit(row: Arguments<'_>) -> Result<Vec<u8>> {
    let place = row.place()?;
    let mut digits = row.bits(0).to_vec();
    digits[place] = match row.number(2) {
        0 => b'0',
        1 => b'1',
        _ => return Err(function_error(INVALID_PARAMETER_VALUE, "new bit must be 0 or 1")),
    };
    Ok(digits)
}

/// Cuts a bit string on the right, or fills it there with zeros.
fn resize(row: Arguments<'_>) -> Result<Vec<u8>> {
    let mut digits = row.bits(0).to_vec();
    digits.resize(row.number(1).max(0) as usize, b'0');
    Ok(digits)
}

/// The lowest bits of a number. Those beyond its width repeat its sign.
fn of_integer(row: Arguments<'_>) -> Result<Vec<u8>> {
    let number = row.columns[0].as_primitive::<Int64Type>().value(row.row);
    Ok((0..row.number(1)).rev().map(|place| digit_of((number >> place.min(63)) & 1 == 1)).collect())
}

fn lengths(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Int32Array, _>(columns, |row| Ok(Some(Arguments { columns, row }.bits(0).len() as i32)))
}

fn counts(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Int64Array, _>(columns, |row| {
        let digits = Arguments { columns, row }.bits(0);
        Ok(Some(digits.iter().map(|digit| i64::from(*digit == b'1')).sum::<i64>()))
    })
}

fn positions(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Int32Array, _>(columns, |row| {
        let row = Arguments { columns, row };
        let whole = String::from_utf8_lossy(row.bits(0));
        let sought = String::from_utf8_lossy(row.bits(1));

        // Unlike an empty text, an empty bit string does not even contain itself.
        let found = if whole.is_empty() { None } else { whole.find(&*sought) };
        Ok(Some(found.map_or(0, |place| place as i32 + 1)))
    })
}

fn single_bits(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Int32Array, _>(columns, |row| {
        let row = Arguments { columns, row };
        Ok(Some(i32::from(row.bits(0)[row.place()?] == b'1')))
    })
}

fn to_integers(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Int32Array, _>(columns, |row| {
        let number = number_of(Arguments { columns, row }.bits(0), 32, "integer")?;
        Ok(Some(number as i32))
    })
}

fn to_bigints(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Int64Array, _>(columns, |row| number_of(Arguments { columns, row }.bits(0), 64, "bigint").map(Some))
}

fn number_of(digits: &[u8], width: usize, type_name: &str) -> Result<i64> {
    if digits.len() > width {
        return Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, format!("{type_name} out of range")));
    }
    Ok(digits.iter().fold(0_i64, |high, digit| (high << 1) | i64::from(*digit == b'1')))
}

/// The digits from the place `start` up to `end`, as far as they exist.
fn part(digits: &[u8], start: i64, end: i64) -> &[u8] {
    let within = |place: i64| place.clamp(0, digits.len() as i64) as usize;
    digits.get(within(start)..within(end)).unwrap_or_default()
}

fn digit_of(is_set: bool) -> u8 {
    if is_set { b'1' } else { b'0' }
}

fn negative_length() -> DataFusionError {
    function_error(SUBSTRING_ERROR, "negative substring length not allowed")
}
