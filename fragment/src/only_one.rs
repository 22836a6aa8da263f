//! The value of a scalar subquery, from the list of its first two values. A shard needs it above a broadcast join.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, AsArray, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_hyperfunctions::failures::function_error;
use meridian_hyperfunctions::properties::Properties;
use meridian_proto::sqlstate::CARDINALITY_VIOLATION;

pub(crate) static ONLY_ONE: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Arc::new(ScalarUDF::from(ScalarSubqueryValue { signature: Signature::any(1, Volatility::Immutable) }))
});

/// The single value of a list; NULL for a NULL list. Fails with 21000 if there are two values.
#[must_use]
pub fn only_one(values: Expr) -> Expr {
    ONLY_ONE.call(vec![values])
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct ScalarSubqueryValue {
    signature: Signature,
}

impl Properties for ScalarSubqueryValue {
    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for ScalarSubqueryValue {
    fn name(&self) -> &'static str {
        "only_one"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [DataType::List(element)] => Ok(element.data_type().clone()),
            _ => internal_err!("only_one takes a list"),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let [list] = args.arg_fields else { return internal_err!("only_one takes a list") };
        let value = self.return_type(&[list.data_type().clone()])?;
        Ok(Arc::new(Field::new(self.name(), value, true).with_metadata(list.metadata().clone())))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [lists] = args.args.as_slice() else { return internal_err!("only_one takes a list") };
        let is_scalar = matches!(lists, ColumnarValue::Scalar(_));
        let lists = lists.to_array(if is_scalar { 1 } else { args.number_rows })?;
        let values = only_values(&lists)?;
        if is_scalar {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&values, 0)?));
        }
        Ok(ColumnarValue::Array(values))
    }
}

/// [`only_one`] over an array of lists.
pub fn only_values(lists: &ArrayRef) -> Result<ArrayRef> {
    let Some(lists) = lists.as_list_opt::<i32>() else { return internal_err!("only_one takes a list") };
    let index = |row: usize| match lists.value_length(row) {
        _ if lists.is_null(row) => Ok(None),
        0 => Ok(None),
        1 => Ok(u32::try_from(lists.value_offsets()[row]).ok()),
        _ => {
            Err(function_error(CARDINALITY_VIOLATION, "more than one row returned by a subquery used as an expression"))
        }
    };
    let indices = (0..lists.len()).map(index).collect::<Result<UInt32Array>>()?;
    Ok(take(lists.values(), &indices, None)?)
}
