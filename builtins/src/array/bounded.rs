//! DataFusion's functions that concatenate arrays, with a limit on the size of their results. An array that is repeated
//! for every row of a batch, or is concatenated with itself again and again, would soon exceed the memory.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::Result;
use datafusion::functions_nested::all_default_nested_functions;
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};
use meridian_types::slices::own_bytes;

use crate::string_budget::check_bytes;

/// Whether a function of DataFusion is called with this limit.
#[must_use]
pub fn is_bounded(name: &str) -> bool {
    ["array_append", "array_concat", "array_prepend"].contains(&name)
}

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let all = all_default_nested_functions().into_iter().filter(|function| is_bounded(function.name()));
    all.map(|inner| Arc::new(ScalarUDF::from(BoundedFunction { inner }))).collect()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct BoundedFunction {
    inner: Arc<ScalarUDF>,
}

impl ScalarUDFImpl for BoundedFunction {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn aliases(&self) -> &[String] {
        self.inner.aliases()
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        self.inner.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.inner.return_type(types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        self.inner.return_field_from_args(args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let bytes = |argument: &ColumnarValue| match argument {
            ColumnarValue::Array(array) => own_bytes(array),
            ColumnarValue::Scalar(value) => value.size().saturating_mul(args.number_rows),
        };
        // The result is at most as large as all arguments together.
        check_bytes(args.args.iter().map(bytes).fold(0, usize::saturating_add), args.number_rows)?;
        self.inner.inner().invoke_with_args(args)
    }
}
