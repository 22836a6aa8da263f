//! A plan parameter in a cached plan. Each statement that uses the plan binds its own value.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

/// The plan parameter with that number. Planning rules see only its `field`, not a value. The value is bound before the
/// plan runs.
pub(crate) fn plan_parameter(number: usize, field: FieldRef) -> Arc<ScalarUDF> {
    // Stable: the value is constant within a statement, but the planner does not evaluate it.
    let signature = Signature::nullary(Volatility::Stable);
    Arc::new(ScalarUDF::from(PlanParameter { number, name: format!("plan_parameter{number}"), field, signature }))
}

/// The number of a plan parameter; `None` for any other function.
pub fn number_of(function: &ScalarUDF) -> Option<usize> {
    function.inner().downcast_ref::<PlanParameter>().map(|plan_parameter| plan_parameter.number)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct PlanParameter {
    number: usize,
    name: String,
    field: FieldRef,
    signature: Signature,
}

impl ScalarUDFImpl for PlanParameter {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.field.data_type().clone())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::clone(&self.field))
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("a plan parameter was not bound")
    }
}
