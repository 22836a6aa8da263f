//! The cast of a text to an enum type. A value is stored and sent as its label, so the cast only checks it.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_hyperfunctions::properties::Properties;
use meridian_planner_base::errors::external;
use meridian_planner_binder::types::EnumType;

pub(crate) fn enum_in(enum_type: &Arc<EnumType>, text: Expr) -> Expr {
    let signature = Signature::exact(vec![DataType::Utf8], Volatility::Immutable);
    ScalarUDF::from(ToEnum { enum_type: Arc::clone(enum_type), signature }).call(vec![text])
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ToEnum {
    enum_type: Arc<EnumType>,
    signature: Signature,
}

impl Properties for ToEnum {
    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for ToEnum {
    fn name(&self) -> &'static str {
        "enum_in"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let texts = args.args.swap_remove(0);
        self.enum_type.check(&texts.to_array(1)?).map_err(external)?;
        Ok(texts)
    }
}
