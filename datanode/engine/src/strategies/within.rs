//! Tells which values of a column lie within a bound. Only rows that surely lie outside may be dropped.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{
    ArrowPrimitiveType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
    Time64MicrosecondType, TimestampMicrosecondType,
};
use meridian_proto::SqlType;
use meridian_proto::rows::bits_of;

use crate::scan::{ValueBound, ZoneValue};

/// Rows of a column that may lie within a bound.
pub struct RowsInBound {
    pub rows: BooleanBuffer,
    /// Whether these rows surely lie within it.
    pub is_exact: bool,
}

/// Compares a whole column. NULL lies in no range. If the column cannot be compared with the bound, every row may lie
/// within.
#[must_use]
pub fn within(array: &ArrayRef, sql_type: &SqlType, bound: &ValueBound) -> RowsInBound {
    let Some((rows, is_exact)) = compare(array, sql_type, bound) else {
        return RowsInBound { rows: BooleanBuffer::new_set(array.len()), is_exact: false };
    };
    let rows = match array.nulls() {
        Some(nulls) => &rows & nulls.inner(),
        None => rows,
    };
    RowsInBound { rows, is_exact }
}

fn compare(array: &ArrayRef, sql_type: &SqlType, bound: &ValueBound) -> Option<(BooleanBuffer, bool)> {
    Some(match sql_type {
        SqlType::Int2 => (integers::<Int16Type>(array, bound)?, true),
        SqlType::Int4 => (integers::<Int32Type>(array, bound)?, true),
        SqlType::Int8 => (integers::<Int64Type>(array, bound)?, true),
        SqlType::Date => (integers::<Date32Type>(array, bound)?, true),
        SqlType::Time => (integers::<Time64MicrosecondType>(array, bound)?, true),
        SqlType::Timestamp | SqlType::Timestamptz => (integers::<TimestampMicrosecondType>(array, bound)?, true),
        // Float bounds are loose around zeros and NaN.
        SqlType::Float4 => (floats::<Float32Type>(array, bound)?, false),
        SqlType::Float8 => (floats::<Float64Type>(array, bound)?, false),
        SqlType::Numeric(Some(_)) => {
            let (low, high) =
                ends(bound, |value| if let ZoneValue::Decimal(value) = value { Some(*value) } else { None })?;
            let (low, high) = (low.unwrap_or(i128::MIN), high.unwrap_or(i128::MAX));
            let values = array.as_primitive_opt::<Decimal128Type>()?.values();
            // A value below the range wraps around, so one comparison tests both ends.
            let span = high.abs_diff(low);
            (bits_of(values, |value| (low <= high) & (value.wrapping_sub(low) as u128 <= span)), true)
        }
        SqlType::Text | SqlType::Varchar(_) => {
            let strings = array.as_string_opt::<i32>()?;
            (bytes(strings.len(), |row| strings.value(row).as_bytes(), bound)?, true)
        }
        SqlType::Bytea | SqlType::Packed(_) => {
            let binary = array.as_binary_opt::<i32>()?;
            (bytes(binary.len(), |row| binary.value(row), bound)?, true)
        }
        SqlType::Numeric(None) => {
            let binary = array.as_binary_opt::<i64>()?;
            (bytes(binary.len(), |row| binary.value(row), bound)?, true)
        }
        SqlType::Uuid => {
            let binary = array.as_fixed_size_binary_opt()?;
            (bytes(binary.len(), |row| binary.value(row), bound)?, true)
        }
        // Padded strings, JSON and intervals are sorted in an order of their own.
        SqlType::Bool
        | SqlType::Char(_)
        | SqlType::Jsonb
        | SqlType::Json
        | SqlType::Interval
        | SqlType::Array(_)
        | SqlType::Record(_) => {
            return None;
        }
    })
}

/// Both ends, read by `convert`; `None` when one of them has another type.
fn ends<'a, T>(bound: &'a ValueBound, convert: impl Fn(&'a ZoneValue) -> Option<T>) -> Option<(Option<T>, Option<T>)> {
    let read = |end: &'a Option<ZoneValue>| match end {
        None => Some(None),
        Some(value) => convert(value).map(Some),
    };
    Some((read(&bound.min)?, read(&bound.max)?))
}

fn integers<T: ArrowPrimitiveType>(array: &ArrayRef, bound: &ValueBound) -> Option<BooleanBuffer>
where
    T::Native: Into<i64>,
{
    let (low, high) = ends(bound, |value| if let ZoneValue::Int(value) = value { Some(*value) } else { None })?;
    let (low, high) = (low.unwrap_or(i64::MIN), high.unwrap_or(i64::MAX));
    let values = array.as_primitive_opt::<T>()?.values();
    Some(bits_of(values, |value| {
        let value: i64 = value.into();
        (low <= value) & (value <= high)
    }))
}

/// NaN lies within every bound, as it does for zone maps.
fn floats<T: ArrowPrimitiveType>(array: &ArrayRef, bound: &ValueBound) -> Option<BooleanBuffer>
where
    T::Native: Into<f64>,
{
    let (low, high) = ends(bound, |value| if let ZoneValue::Float(value) = value { Some(*value) } else { None })?;
    let (low, high) = (low.unwrap_or(f64::NAN), high.unwrap_or(f64::NAN));
    let values = array.as_primitive_opt::<T>()?.values();
    Some(bits_of(values, |value| {
        let value: f64 = value.into();
        !((value < low) | (value > high))
    }))
}

fn bytes<'a>(rows: usize, value: impl Fn(usize) -> &'a [u8], bound: &ValueBound) -> Option<BooleanBuffer> {
    let (low, high) =
        ends(bound, |value| if let ZoneValue::Bytes(value) = value { Some(value.as_slice()) } else { None })?;
    Some(match (low, high) {
        (Some(low), Some(high)) if low == high => BooleanBuffer::collect_bool(rows, |row| value(row) == low),
        (low, high) => BooleanBuffer::collect_bool(rows, |row| {
            let value = value(row);
            low.is_none_or(|low| low <= value) && high.is_none_or(|high| value <= high)
        }),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Float64Array, Int32Array, StringArray};

    use super::*;

    fn check(
        array: ArrayRef,
        sql_type: &SqlType,
        min: Option<ZoneValue>,
        max: Option<ZoneValue>,
        expected: (&[bool], bool),
    ) {
        let found = within(&array, sql_type, &ValueBound { column: 0, min, max });
        assert_eq!((found.rows.iter().collect::<Vec<_>>().as_slice(), found.is_exact), expected);
    }

    #[test]
    fn both_ends_are_included_and_null_never_is() {
        let ints = || Arc::new(Int32Array::from(vec![Some(1), None, Some(5), Some(9)])) as ArrayRef;
        let int = |value| Some(ZoneValue::Int(value));
        check(ints(), &SqlType::Int4, int(1), int(5), (&[true, false, true, false], true));
        check(ints(), &SqlType::Int4, int(6), None, (&[false, false, false, true], true));
        check(ints(), &SqlType::Int4, None, Some(ZoneValue::Float(0.0)), (&[true; 4], false));
        let texts = || Arc::new(StringArray::from(vec![Some("a"), Some("b"), None])) as ArrayRef;
        let text = |text: &str| Some(ZoneValue::Bytes(text.into()));
        check(texts(), &SqlType::Text, text("b"), text("b"), (&[false, true, false], true));
        check(texts(), &SqlType::Text, text("a"), None, (&[true, true, false], true));
        check(texts(), &SqlType::Char(3), text("b"), None, (&[true; 3], false));
    }

    #[test]
    fn zeros_and_nan_are_never_left_out() {
        let floats = || Arc::new(Float64Array::from(vec![-0.0, 0.0, f64::NAN, 1.0])) as ArrayRef;
        let float = |value| Some(ZoneValue::Float(value));
        check(floats(), &SqlType::Float8, float(0.0), float(0.0), (&[true, true, true, false], false));
        check(floats(), &SqlType::Float8, float(0.5), None, (&[false, false, true, true], false));
        check(floats(), &SqlType::Float8, float(f64::NAN), None, (&[true; 4], false));
    }
}
