//! DataFusion's functions that concatenate arrays, with a limit on the size of their results. An array that is repeated
//! for every row of a batch, or is concatenated with itself again and again, would soon exceed the memory. They know
//! only plain arrays.

use std::sync::Arc;

use arrow::array::AsArray;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::functions_nested::all_default_nested_functions;
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};
use meridian_types::arrays::{escape, has_shapes};
use meridian_types::slices::own_bytes;

use super::concatenation::{add_element, concatenate};
use crate::string_budget::{check_bytes, column_of};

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

        let is_plain = |argument: &ColumnarValue| match argument {
            ColumnarValue::Array(array) => !has_shapes(array),
            ColumnarValue::Scalar(ScalarValue::List(list)) => !has_shapes(list.as_ref()),
            ColumnarValue::Scalar(_) => true,
        };
        if args.args.iter().all(is_plain) {
            return escaped(self.inner.inner().invoke_with_args(args)?);
        }

        let [left, right] = args.args.as_slice() else { return internal_err!("{} takes two arguments", self.name()) };
        let (left, right) = (column_of(left, args.number_rows)?, column_of(right, args.number_rows)?);
        let result = match self.name() {
            "array_append" => add_element(&left, &right, false)?,
            "array_prepend" => add_element(&right, &left, true)?,
            _ => concatenate(&left, &right)?,
        };
        Ok(ColumnarValue::Array(result))
    }
}

fn escaped(result: ColumnarValue) -> Result<ColumnarValue> {
    Ok(match result {
        ColumnarValue::Array(lists) if has_shapes(&lists) => {
            ColumnarValue::Array(Arc::new(escape(lists.as_list::<i32>().clone())?))
        }
        ColumnarValue::Scalar(ScalarValue::List(list)) if has_shapes(list.as_ref()) => {
            ColumnarValue::Scalar(ScalarValue::List(Arc::new(escape(list.as_ref().clone())?)))
        }
        other => other,
    })
}
