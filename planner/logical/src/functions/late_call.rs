//! A call in a cached plan whose kernel belongs to a statement: a user's routine, or a function of the session. Each
//! statement that uses the plan puts its own kernel in.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};

/// The stand-in for a kernel whose result type does not depend on its arguments. It keeps nothing of the kernel's
/// statement. Its calls fail, so the optimizer leaves them in the plan.
pub fn late_call(number: usize, kernel: &ScalarUDF) -> Result<Arc<ScalarUDF>> {
    let arguments = vec![TypeSignature::Nullary, TypeSignature::VariadicAny];
    let call = LateCall {
        number,
        name: kernel.name().to_owned(),
        result: kernel.return_type(&[])?,
        signature: Signature::one_of(arguments, kernel.signature().volatility),
    };
    Ok(Arc::new(call.into()))
}

/// The number of a late call; `None` for any other function.
pub fn late_call_number(function: &ScalarUDF) -> Option<usize> {
    function.inner().downcast_ref::<LateCall>().map(|call| call.number)
}

/// Whether an expression is a late call that gets its value when the plan is bound, if its arguments have theirs.
pub(crate) fn is_foldable_late_call(expr: &Expr) -> bool {
    let Expr::ScalarFunction(call) = expr else { return false };
    late_call_number(&call.func).is_some() && call.func.signature().volatility != Volatility::Volatile
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct LateCall {
    number: usize,
    name: String,
    result: DataType,
    signature: Signature,
}

impl ScalarUDFImpl for LateCall {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("a call of {} was not bound", self.name)
    }
}
