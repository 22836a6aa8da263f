//! Converts values between the columns of a foreign key and those of its key. Their types are of one family, or an
//! integer and a numeric. They may differ in range and precision. Arrow's cast alone would round a value, or make it
//! NULL.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef};
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{cast, nullif};
use meridian_pgtypes::{ColumnBuilder, FormatSettings, to_text};
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::key_hash::canonical;

use crate::parts::rows::has_length;

/// The equal values of another type; NULL where that type has none.
pub(super) fn equal_values(values: &ArrayRef, from: &SqlType, to: &SqlType) -> Result<ArrayRef, SqlError> {
    if may_differ_in_padding(to, from) {
        return Ok(canonical(values, to));
    }
    if *values.data_type() == to.arrow() {
        return Ok(Arc::clone(values));
    }

    if ![from, to].iter().any(|sql_type| matches!(sql_type, SqlType::Numeric(_))) {
        let converted = cast(values, &to.arrow())?;
        return Ok(nullif(&converted, &distinct(&cast(&converted, values.data_type())?, values)?)?);
    }

    let format = FormatSettings::default();
    let mut builder = ColumnBuilder::new(to, values.len());
    let digits_max = match to {
        SqlType::Numeric(Some((_, scale))) => i64::from(*scale),
        SqlType::Numeric(None) => i64::MAX,
        _ => 0,
    };

    for row in 0..values.len() {
        let text = to_text(from, values, row, &format).filter(|text| last_digit(text) <= digits_max);
        if text.is_none_or(|text| builder.push_text(spelled_for(&text, to).as_bytes(), &format).is_err()) {
            builder.push_null();
        }
    }
    Ok(builder.finish())
}

/// Whether a value of type `other` equals one of type `padded` with any number of spaces at its end. A `char` is stored
/// without them.
pub(super) fn may_differ_in_padding(padded: &SqlType, other: &SqlType) -> bool {
    matches!(padded, SqlType::Char(_)) && !matches!(other, SqlType::Char(_))
}

/// The values as an assignment stores them: rounded, and rejected if they are out of range or too long.
pub(super) fn assigned_values(values: &ArrayRef, from: &SqlType, to: &SqlType) -> Result<ArrayRef, SqlError> {
    if *values.data_type() == to.arrow() && !has_length(to) {
        return Ok(Arc::clone(values));
    }

    // A `char` is assigned without its padding.
    let from = if has_length(to) && !to.has_bits() { &SqlType::Text } else { from };
    let format = FormatSettings::default();
    let mut builder = ColumnBuilder::new(to, values.len());
    // Reading the digits checks the range.
    for row in 0..values.len() {
        match to_text(from, values, row, &format) {
            Some(text) => builder.push_text(spelled_for(&text, to).as_bytes(), &format)?,
            None => builder.push_null(),
        }
    }
    // The shortest digits of a real are another double than the real itself.
    Ok(if values.data_type().is_floating() { cast(values, &to.arrow())? } else { builder.finish() })
}

/// A number without the zeros after its point, if it is to be read as an integer.
fn spelled_for<'a>(text: &'a str, to: &SqlType) -> &'a str {
    let is_integer = matches!(to, SqlType::Int2 | SqlType::Int4 | SqlType::Int8);
    match text.split_once('.') {
        Some((whole, _)) if is_integer && last_digit(text) <= 0 => whole,
        _ => text,
    }
}

/// The smallest scale that holds a number without rounding: 2 for 1.250, and -2 for 300.
fn last_digit(text: &str) -> i64 {
    let point = text.find('.').unwrap_or(text.len());
    match text.rfind(|digit| ('1'..='9').contains(&digit)) {
        Some(last) => last as i64 - point as i64 + i64::from(last < point),
        None => i64::MIN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_digit_counts_from_the_point() {
        assert_eq!(["1.250", "-0.5", "7", "7.00", "300", "300.0"].map(last_digit), [2, 1, 0, 0, -2, -2]);
        assert_eq!(last_digit("0.00"), i64::MIN);
    }
}
