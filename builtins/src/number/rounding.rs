//! `round` and `trunc` as in PostgreSQL. Floats are rounded to the nearest whole number, with halves to the even one.
//! Numerics are rounded half away from zero, to the wanted number of digits. Reals and integers become double
//! precision.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, Float64Array};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Int64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_types::numeric::{self, RoundingMode};
use meridian_types::sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;

use crate::failures::{function_error, no_such_function};
use crate::number::numerics::{NumericColumn, UNLIMITED, compute, each, numeric_error};

const DIGITS_MAX: i64 = 38;

#[derive(Debug, PartialEq, Eq, Hash)]
struct Rounding {
    truncates: bool,
    signature: Signature,
}

/// `round` and `trunc`.
#[must_use]
pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let function = |truncates| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(ScalarUDF::from(Rounding { truncates, signature }))
    };
    vec![function(false), function(true)]
}

impl ScalarUDFImpl for Rounding {
    fn name(&self) -> &str {
        if self.truncates { "trunc" } else { "round" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match types {
            [number] if number.is_floating() || number.is_integer() || number.is_null() => {
                return Ok(vec![DataType::Float64]);
            }
            [DataType::Decimal128(..) | UNLIMITED] => return Ok(types.to_vec()),
            [UNLIMITED, digits] if digits.is_integer() || digits.is_null() => {
                return Ok(vec![UNLIMITED, DataType::Int64]);
            }
            [DataType::Decimal128(precision, scale), digits] if digits.is_integer() || digits.is_null() => {
                return Ok(vec![DataType::Decimal128(*precision, *scale), DataType::Int64]);
            }
            [number, digits]
                if (number.is_integer() || number.is_null()) && (digits.is_integer() || digits.is_null()) =>
            {
                return Ok(vec![DataType::Decimal128(20, 0), DataType::Int64]);
            }
            _ => {}
        }
        Err(no_such_function(self.name(), types))
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        internal_err!("the type of {} depends on its arguments", self.name())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let digits = args.scalar_arguments.get(1).copied().map(|value| match value {
            Some(ScalarValue::Int64(Some(digits))) => Some(*digits),
            _ => None,
        });
        let data_type = match args.arg_fields.first().map(|field| field.data_type()) {
            Some(DataType::Decimal128(precision, scale)) => decimal_type(*precision, *scale, digits),
            Some(&UNLIMITED) => UNLIMITED,
            _ => DataType::Float64,
        };
        Ok(Arc::new(Field::new(self.name(), data_type, true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let Some(values) = args.args.first() else { return internal_err!("{} without arguments", self.name()) };
        let values = values.to_array(rows)?;
        let result: ArrayRef = match args.return_field.data_type() {
            &UNLIMITED => {
                let digits = args.args.get(1).map(|digits| digits.to_array(rows)).transpose()?;
                self.unlimited(&values, digits.as_ref())?
            }
            DataType::Decimal128(precision, scale) => {
                let digits = args.args.get(1).map(|digits| digits.to_array(rows)).transpose()?;
                let rounded = self.decimals(values.as_primitive(), digits.as_ref(), *scale)?;
                Arc::new(rounded.with_precision_and_scale(*precision, *scale)?)
            }
            _ => {
                let round = if self.truncates { f64::trunc } else { f64::round_ties_even };
                let rounded: Float64Array = values.as_primitive::<Float64Type>().unary(round);
                Arc::new(rounded)
            }
        };
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

impl Rounding {
    fn unlimited(&self, values: &ArrayRef, digits: Option<&ArrayRef>) -> Result<ArrayRef> {
        let round = if self.truncates { numeric::truncate } else { numeric::round };
        let mode = if self.truncates { RoundingMode::TowardsZero } else { RoundingMode::Nearest };
        let Some(digits) = digits else {
            return each(values, |value| value.rounded(0, mode), |value| round(&value, 0));
        };

        let nulls = NullBuffer::union(values.nulls(), digits.nulls());
        let numbers = NumericColumn::of(values)?;
        let digits = digits.as_primitive::<Int64Type>().values();

        let general = |row: usize| round(&numbers.value(row)?, digits[row]).map_err(numeric_error);
        compute(values.len(), nulls, |row| numbers.short(row)?.rounded(digits[row], mode), &general)
    }

    fn decimals(&self, values: &Decimal128Array, digits: Option<&ArrayRef>, scale: i8) -> Result<Decimal128Array> {
        let from = i64::from(values.scale());
        let one = |value: i128, digits: i64| {
            let rounded = rounded(value, from, digits, i64::from(scale), self.truncates);
            rounded.ok_or_else(|| function_error(NUMERIC_VALUE_OUT_OF_RANGE, "numeric value out of range"))
        };
        let Some(digits) = digits else { return values.try_unary(|value| one(value, 0)) };
        let rows = values.iter().zip(digits.as_primitive::<Int64Type>());
        let rows = rows.map(|(value, digits)| value.zip(digits).map(|(value, digits)| one(value, digits)).transpose());
        rows.collect::<Result<Vec<_>>>().map(Decimal128Array::from)
    }
}

/// The type of the result. `digits`: `None` if the argument is missing, `Some(None)` if it is not a constant.
#[expect(clippy::option_option, reason = "an argument that is absent, unknown or known")]
fn decimal_type(precision: u8, scale: i8, digits: Option<Option<i64>>) -> DataType {
    let wanted = match digits {
        None => 0,
        Some(None) => i64::from(scale).max(0),
        Some(Some(digits)) => digits.clamp(0, DIGITS_MAX - 1),
    };
    // Rounding can add a digit: 9.9 becomes 10.
    let whole = i64::from(precision) - i64::from(scale) + 1;
    let precision = (whole + wanted).clamp(wanted.max(1), DIGITS_MAX);
    DataType::Decimal128(precision as u8, wanted as i8)
}

/// Rounds an unscaled value of scale `from` to `digits` digits after the point, and returns it with the scale `to`.
fn rounded(value: i128, from: i64, digits: i64, to: i64, truncates: bool) -> Option<i128> {
    let digits = digits.clamp(-DIGITS_MAX, to);
    let cut = from - digits;
    let power = |exponent: i64| u32::try_from(exponent).ok().and_then(|exponent| 10_i128.checked_pow(exponent));
    if cut <= 0 {
        return value.checked_mul(power(to - from)?);
    }
    // The unit exceeds 38 digits, so nothing of the value remains.
    let Some(unit) = power(cut) else { return Some(0) };
    let (mut quotient, rest) = (value / unit, value % unit);
    if !truncates && rest.unsigned_abs() >= unit.unsigned_abs().div_ceil(2) {
        quotient += value.signum();
    }
    quotient.checked_mul(power(to - digits)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numerics_are_rounded_half_away_from_zero() {
        let check =
            |value, from, digits, to, expected| assert_eq!(rounded(value, from, digits, to, false), Some(expected));
        check(2567, 3, 2, 2, 257);
        check(25, 1, 0, 0, 3);
        check(-25, 1, 0, 0, -3);
        check(25, 1, 3, 3, 2500);
        check(1250, 0, -2, 0, 1300);
        check(44, 0, -2, 0, 0);
        check(9, 0, -40, 0, 0);
        assert_eq!(rounded(27, 1, 0, 0, true), Some(2));
        assert_eq!(rounded(-27, 1, 0, 0, true), Some(-2));
        assert_eq!(rounded(i128::MAX, 0, 2, 2, false), None);
    }

    #[test]
    fn result_types_have_the_requested_scale() {
        assert_eq!(decimal_type(4, 3, Some(Some(2))), DataType::Decimal128(4, 2));
        assert_eq!(decimal_type(2, 1, None), DataType::Decimal128(2, 0));
        assert_eq!(decimal_type(38, 16, Some(Some(1))), DataType::Decimal128(24, 1));
        assert_eq!(decimal_type(1, -15, Some(Some(2))), DataType::Decimal128(19, 2));
        assert_eq!(decimal_type(5, 2, Some(None)), DataType::Decimal128(6, 2));
        // PostgreSQL has no round(double precision, integer).
        assert!(
            Rounding { truncates: false, signature: Signature::user_defined(Volatility::Immutable) }
                .coerce_types(&[DataType::Float64, DataType::Int64])
                .is_err()
        );
    }
}
