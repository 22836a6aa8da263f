//! `width_bucket` of doubles and numerics, and with an array of limits.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, make_comparator};
use arrow::compute::{SortOptions, cast};
use arrow::datatypes::{Float64Type, Int32Type};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use meridian_types::numeric::Numeric;
use meridian_types::sqlstate::{
    INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, NULL_VALUE_NOT_ALLOWED, NUMERIC_VALUE_OUT_OF_RANGE,
};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms};
use crate::number::numerics::{NumericColumn, UNLIMITED, keys, numeric_error};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    static FORMS: &[FunctionForm] = &[
        FunctionForm::new(
            &[FormType::Exact, FormType::Exact, FormType::Exact, FormType::Integer],
            FormType::Integer,
            numeric_buckets,
        ),
        FunctionForm::new(
            &[FormType::Double, FormType::Double, FormType::Double, FormType::Integer],
            FormType::Integer,
            double_buckets,
        ),
        FunctionForm::new(&[FormType::Any, FormType::Array], FormType::Integer, listed_buckets).with_one_dimension(),
    ];
    of_forms(&[("width_bucket", FORMS)])
}

fn double_buckets(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let [value, low, high] = [0, 1, 2].map(|column: usize| columns[column].as_primitive::<Float64Type>());
    let counts = columns[3].as_primitive::<Int32Type>();
    let one = |row: usize| -> Result<Option<i32>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        double_bucket(value.value(row), low.value(row), high.value(row), counts.value(row)).map(Some)
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<Int32Array>>()?))
}

/// The number of a value's bucket, among `count` buckets of equal width. Values before the first bucket give 0, values
/// after the last one `count` + 1.
pub fn double_bucket(value: f64, low: f64, high: f64, count: i32) -> Result<i32> {
    check_count(count)?;
    if value.is_nan() || low.is_nan() || high.is_nan() {
        return Err(function_error(
            INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
            "operand, lower bound, and upper bound cannot be NaN",
        ));
    }
    if low.is_infinite() || high.is_infinite() {
        return Err(function_error(
            INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
            "lower and upper bounds must be finite",
        ));
    }
    let (value, low, high) = if low < high { (value, low, high) } else { (-value, -low, -high) };
    if low == high {
        return Err(function_error(INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, "lower bound cannot equal upper bound"));
    }
    if value < low {
        return Ok(0);
    }
    if value >= high {
        return behind(count);
    }
    // The difference of two finite bounds may be infinite, so all terms are halved.
    let share = if (high - low).is_finite() {
        (value - low) / (high - low)
    } else {
        (value / 2.0 - low / 2.0) / (high / 2.0 - low / 2.0)
    };
    Ok(((share * f64::from(count)) as i32).min(count - 1) + 1)
}

fn check_count(count: i32) -> Result<()> {
    if count <= 0 {
        Err(function_error(INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, "count must be greater than zero"))
    } else {
        Ok(())
    }
}

fn behind(count: i32) -> Result<i32> {
    match count.checked_add(1) {
        Some(bucket) => Ok(bucket),
        None => Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range")),
    }
}

fn numeric_buckets(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let counts = columns[3].as_primitive::<Int32Type>();
    let (value, low, high) =
        (NumericColumn::of(&columns[0])?, NumericColumn::of(&columns[1])?, NumericColumn::of(&columns[2])?);
    let one = |row: usize| -> Result<Option<i32>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        numeric_bucket(&value.value(row)?, &low.value(row)?, &high.value(row)?, counts.value(row)).map(Some)
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<Int32Array>>()?))
}

fn numeric_bucket(value: &Numeric, low: &Numeric, high: &Numeric, count: i32) -> Result<i32> {
    check_count(count)?;
    if [value, low, high].contains(&&Numeric::NaN) {
        return Err(function_error(
            INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
            "operand, lower bound, and upper bound cannot be NaN",
        ));
    }
    if !matches!((low, high), (Numeric::Finite(_), Numeric::Finite(_))) {
        return Err(function_error(
            INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
            "lower and upper bounds must be finite",
        ));
    }
    let width = high.minus(low).map_err(numeric_error)?;
    let distance = value.minus(low).map_err(numeric_error)?;
    let (width, distance) = match width.sign() {
        0 => {
            return Err(function_error(
                INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
                "lower bound cannot equal upper bound",
            ));
        }
        1.. => (width, distance),
        _ => (width.negated(), distance.negated()),
    };
    if distance.sign() < 0 {
        return Ok(0);
    }
    if distance.minus(&width).map_err(numeric_error)?.sign() >= 0 {
        return behind(count);
    }
    let share = distance.times(&Numeric::of_integer(count.into())).and_then(|share| share.whole_quotient(&width));
    // The share is below the count, so the bucket fits.
    let Numeric::Finite(bucket) = share.map_err(numeric_error)? else { return behind(count) };
    let bucket = bucket.to_i128().and_then(|bucket| i32::try_from(bucket).ok());
    Ok(bucket.map_or(count, |bucket| bucket + 1))
}

/// The number of limits that are not above the value. The limits must be sorted.
fn listed_buckets(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let lists = columns[1].as_list::<i32>();
    let (value_type, limit_type) = (columns[0].data_type(), lists.value_type());
    let (values, limits) = if [value_type, &limit_type].contains(&&UNLIMITED) {
        (keys(&columns[0])?, keys(lists.values())?)
    } else {
        let common = comparison_coercion(value_type, &limit_type).unwrap_or(limit_type);
        (cast(&columns[0], &common)?, cast(lists.values(), &common)?)
    };
    let compare = make_comparator(&values, &limits, SortOptions::default())?;
    let offsets = lists.value_offsets();
    let one = |row: usize| -> Result<Option<i32>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        let places = offsets[row] as usize..offsets[row + 1] as usize;
        if places.clone().any(|place| limits.is_null(place)) {
            return Err(function_error(NULL_VALUE_NOT_ALLOWED, "thresholds array must not contain NULLs"));
        }
        Ok(Some(places.take_while(|place| compare(row, *place).is_ge()).count() as i32))
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<Int32Array>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_find_their_buckets() {
        let check = |value, expected| assert_eq!(double_bucket(value, 0.0, 10.0, 5).unwrap(), expected, "{value}");
        check(-1.0, 0);
        check(0.0, 1);
        check(9.99, 5);
        check(10.0, 6);
        assert_eq!(double_bucket(3.0, 10.0, 0.0, 5).unwrap(), 4);
        assert!(double_bucket(1.0, 1.0, 1.0, 5).is_err() && double_bucket(1.0, 0.0, 1.0, 0).is_err());
        let bucket = |value: i128, low: i128, high: i128| {
            let [value, low, high] = [value, low, high].map(|tenths| Numeric::of_decimal(tenths, 1));
            numeric_bucket(&value, &low, &high, 5)
        };
        assert_eq!([bucket(535, 2, 1000), bucket(1000, 2, 1000), bucket(1, 2, 1000)].map(Result::unwrap), [3, 6, 0]);
        assert_eq!((bucket(9, 10, 0).unwrap(), bucket(1, 10, 0).unwrap(), bucket(11, 10, 0).unwrap()), (1, 5, 0));
        assert!(bucket(1, 5, 5).is_err());
        let infinite = numeric_bucket(&Numeric::Infinity, &Numeric::of_integer(0), &Numeric::of_integer(1), 5);
        assert_eq!(infinite.unwrap(), 6);
    }
}
