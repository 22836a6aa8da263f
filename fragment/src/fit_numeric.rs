//! The cast of a numeric without limits to `numeric(p, s)`. A gateway casts by way of text, which shards cannot read.

use std::sync::{Arc, LazyLock};

use arrow::array::Decimal128Array;
use arrow::datatypes::DataType;
use datafusion::common::cast::as_large_binary_array;
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_hyperfunctions::failures::function_error;
use meridian_proto::numeric::{Numeric, RoundingMode, ShortNumeric, decode, round};
use meridian_proto::sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;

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
            [DataType::LargeBinary, wanted @ DataType::Decimal128(_, 0..)] => Ok(wanted.clone()),
            _ => plan_err!("fit_numeric takes a numeric and a decimal"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let ([values, _], &DataType::Decimal128(precision, scale)) = (args.args.as_slice(), args.return_type()) else {
            return internal_err!("fit_numeric takes a numeric and a decimal");
        };
        let values = values.to_array(args.number_rows)?;
        let fitted = |bytes| {
            fit(bytes, precision, scale)
                .ok_or_else(|| function_error(NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow"))
        };
        let decimals = as_large_binary_array(&values)?.iter().map(|value| value.map(fitted).transpose());
        let decimals = decimals.collect::<Result<Decimal128Array>>()?;
        Ok(ColumnarValue::Array(Arc::new(decimals.with_precision_and_scale(precision, scale)?)))
    }
}

fn fit(bytes: &[u8], precision: u8, scale: i8) -> Option<i128> {
    let digits = match ShortNumeric::decode(bytes).and_then(|value| value.rounded(scale.into(), RoundingMode::Nearest))
    {
        Some(rounded) => rounded.digits(),
        None => match round(&decode(bytes)?, scale.into()).ok()? {
            Numeric::Finite(rounded) => rounded.to_i128()?,
            _ => return None,
        },
    };
    (digits.unsigned_abs() < 10_u128.checked_pow(precision.into())?).then_some(digits)
}
