//! The cast of a numeric without limits to `numeric(p, s)` or to an integer. A gateway casts to the former by way of
//! text, which shards cannot read.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, Decimal128Array, LargeBinaryArray, PrimitiveArray};
use arrow::datatypes::{ArrowPrimitiveType, DataType, Int16Type, Int32Type, Int64Type};
use datafusion::common::cast::as_large_binary_array;
use datafusion::common::{DataFusionError, Result, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_hyperfunctions::failures::function_error;
use meridian_proto::numeric::{Numeric, RoundingMode, ShortNumeric, decode, round};
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, NUMERIC_VALUE_OUT_OF_RANGE};

/// Rounds its first argument to the type of its second, whose scale must not be negative.
pub static FIT_NUMERIC: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Arc::new(ScalarUDF::from(FitNumeric(Signature::any(2, Volatility::Immutable)))));

#[derive(Debug, PartialEq, Eq, Hash)]
struct FitNumeric(Signature);

impl ScalarUDFImpl for FitNumeric {
    fn name(&self) -> &'static str {
        "fit_numeric"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [
                DataType::LargeBinary,
                wanted @ (DataType::Decimal128(_, 0..) | DataType::Int16 | DataType::Int32 | DataType::Int64),
            ] => Ok(wanted.clone()),
            _ => plan_err!("fit_numeric takes a numeric, and a decimal or an integer"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [values, _] = args.args.as_slice() else { return internal_err!("fit_numeric takes two arguments") };
        let values = values.to_array(args.number_rows)?;
        let values = as_large_binary_array(&values)?;

        Ok(ColumnarValue::Array(match args.return_type() {
            DataType::Decimal128(precision, scale) => fit_decimals(values, *precision, *scale)?,
            DataType::Int16 => fit_integers::<Int16Type>(values, "smallint")?,
            DataType::Int32 => fit_integers::<Int32Type>(values, "integer")?,
            DataType::Int64 => fit_integers::<Int64Type>(values, "bigint")?,
            other => return internal_err!("fit_numeric cannot return {other}"),
        }))
    }
}

fn fit_decimals(values: &LargeBinaryArray, precision: u8, scale: i8) -> Result<ArrayRef> {
    let limit = 10_u128.saturating_pow(precision.into());
    let fit = |bytes: &[u8]| {
        let digits = round_digits(bytes, scale).filter(|digits| digits.unsigned_abs() < limit);
        digits.ok_or_else(|| function_error(NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow"))
    };

    let decimals = values.iter().map(|value| value.map(fit).transpose()).collect::<Result<Decimal128Array>>()?;
    Ok(Arc::new(decimals.with_precision_and_scale(precision, scale)?))
}

fn fit_integers<T>(values: &LargeBinaryArray, type_name: &str) -> Result<ArrayRef>
where
    T: ArrowPrimitiveType,
    T::Native: TryFrom<i128>,
{
    let mut integers = PrimitiveArray::<T>::builder(values.len());
    for value in values {
        let Some(bytes) = value else {
            integers.append_null();
            continue;
        };
        let integer = round_digits(bytes, 0).and_then(|digits| T::Native::try_from(digits).ok());
        integers.append_value(integer.ok_or_else(|| reject_integer(bytes, type_name))?);
    }
    Ok(Arc::new(integers.finish()))
}

fn reject_integer(bytes: &[u8], type_name: &str) -> DataFusionError {
    let special = match decode(bytes) {
        Some(Numeric::NaN) => "NaN",
        Some(Numeric::Infinity | Numeric::NegInfinity) => "infinity",
        _ => return function_error(NUMERIC_VALUE_OUT_OF_RANGE, format!("{type_name} out of range")),
    };
    function_error(FEATURE_NOT_SUPPORTED, format!("cannot convert {special} to {type_name}"))
}

/// The digits of the number at a scale; `None` if it is not finite, or if they do not fit 128 bits.
fn round_digits(bytes: &[u8], scale: i8) -> Option<i128> {
    let short = ShortNumeric::decode(bytes).and_then(|value| value.rounded(scale.into(), RoundingMode::Nearest));
    if let Some(rounded) = short {
        return Some(rounded.digits());
    }

    match round(&decode(bytes)?, scale.into()).ok()? {
        Numeric::Finite(rounded) => rounded.to_i128(),
        _ => None,
    }
}
