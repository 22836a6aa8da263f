//! The bound of a column that follows from a comparison of a function of it with a value. A plan calls this function
//! where the value is not known yet, as that of a plan parameter.

use std::hash::{Hash, Hasher};

use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_hyperfunctions::properties::Properties;
use meridian_hyperfunctions::steps::{Side, TimeSteps};

/// [`TimeSteps::bound`] as a function of the value.
pub(crate) fn time_bound(steps: TimeSteps, side: Side) -> ScalarUDF {
    ScalarUDF::from(TimeBound { steps, side, signature: Signature::any(1, Volatility::Immutable) })
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct TimeBound {
    steps: TimeSteps,
    side: Side,
    signature: Signature,
}

impl Hash for TimeBound {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.side.hash(state);
    }
}

impl Properties for TimeBound {
    fn is_total(&self) -> bool {
        true
    }

    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for TimeBound {
    fn name(&self) -> &str {
        if self.side.is_lower_bound() { "first_time_of" } else { "last_time_of" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.steps.column_type().clone())
    }

    /// Both bounds of `=` have the same argument. As a common subexpression it would become a column.
    fn short_circuits(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        // The argument names no column and is not volatile, so all rows have the same one.
        let value = match &args.args[0] {
            ColumnarValue::Scalar(value) => value.clone(),
            ColumnarValue::Array(values) if values.is_empty() => ScalarValue::Null,
            ColumnarValue::Array(values) => ScalarValue::try_from_array(values, 0)?,
        };
        Ok(ColumnarValue::Scalar(self.steps.bound(self.side, &value)))
    }
}
