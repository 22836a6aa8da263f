//! A value with the SQL type that was declared for its query's column.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_hyperfunctions::properties::Properties;
use meridian_proto::SqlType;

/// Returns the value unchanged. Only its field changes: it has the type `sql_type` and is nullable.
pub(crate) fn typed(value: Expr, sql_type: SqlType) -> Expr {
    ScalarUDF::from(Typed { sql_type, signature: Signature::any(1, Volatility::Immutable) }).call(vec![value])
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Typed {
    sql_type: SqlType,
    signature: Signature,
}

impl Properties for Typed {
    fn is_total(&self) -> bool {
        true
    }

    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for Typed {
    fn name(&self) -> &'static str {
        "typed"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.sql_type.arrow())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(self.sql_type.field(self.name(), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match <[ColumnarValue; 1]>::try_from(args.args) {
            Ok([value]) => Ok(value),
            Err(_) => internal_err!("typed takes one value"),
        }
    }
}
