//! Values of parameters whose Arrow type would be taken for text or bytea. Each travels as a struct of one field, whose
//! name is that of its SQL type.

use std::sync::Arc;

use arrow::array::StructArray;
use arrow::datatypes::Field;
use datafusion::common::{Result, ScalarValue};
use meridian_pgtypes::{FormatSettings, to_text};
use meridian_proto::SqlType;

/// Whether a parameter of this type must name it.
#[must_use]
pub fn needs_type(sql_type: &SqlType) -> bool {
    matches!(sql_type.innermost(), SqlType::Json | SqlType::Packed(_))
}

/// A value of a type as a parameter.
pub fn with_type(value: ScalarValue, sql_type: &SqlType) -> Result<ScalarValue> {
    if sql_type.record().is_some() {
        // A text is read as the type that its context wants, also as an array.
        return Ok(ScalarValue::Utf8(to_text(sql_type, &value.to_array()?, 0, &FormatSettings::default())));
    }
    if !needs_type(sql_type) {
        return Ok(value);
    }
    let field = Field::new(sql_type.to_string(), value.data_type(), true);
    Ok(ScalarValue::Struct(Arc::new(StructArray::try_new(vec![field].into(), vec![value.to_array()?], None)?)))
}

/// The value and the type of a parameter that names its type.
#[must_use]
pub fn without_type(parameter: &ScalarValue) -> Option<(ScalarValue, SqlType)> {
    let ScalarValue::Struct(typed) = parameter else { return None };
    Some((ScalarValue::try_from_array(typed.columns().first()?, 0).ok()?, SqlType::parse(typed.fields()[0].name())?))
}
