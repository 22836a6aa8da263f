//! `array_length`, `array_upper`, `array_lower` and `cardinality` with PostgreSQL's result type, integer, and with NULL
//! for the length of an empty array. Also `array_dims` and `array_ndims`.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, StringArray};
use arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_types::arrays::{ArrayLayout, ArrayShape};

use crate::failures::no_such_function;
use crate::form::{FormType as Type, FunctionForm, functions as of_forms};
use crate::properties::Properties;
use crate::string_budget::column_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ArrayProperty {
    Length,
    Upper,
    Lower,
    Cardinality,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct ArrayFunction {
    kind: ArrayProperty,
    signature: Signature,
}

/// All functions of this module.
#[must_use]
pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let function = |kind| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(ScalarUDF::from(ArrayFunction { kind, signature }))
    };
    static DIMENSIONS: &[FunctionForm] = &[FunctionForm::new(&[Type::Array], Type::Text, dimensions).with_shapes()];
    let mut functions: Vec<_> =
        [ArrayProperty::Length, ArrayProperty::Upper, ArrayProperty::Lower, ArrayProperty::Cardinality]
            .into_iter()
            .map(function)
            .collect();
    static COUNT: &[FunctionForm] =
        &[FunctionForm::new(&[Type::Array], Type::Integer, dimension_counts).with_shapes().total()];
    functions.extend(of_forms(&[("array_dims", DIMENSIONS), ("array_ndims", COUNT)]));
    functions
}

/// The dimensions as text, such as `[1:3]`.
fn dimensions(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let one = |shape: Option<ArrayShape>| shape.filter(|shape| !shape.is_empty()).map(|shape| shape.to_string());
    Ok(Arc::new(shapes(&columns[0]).map(one).collect::<StringArray>()))
}

fn dimension_counts(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let one = |shape: Option<ArrayShape>| i32::try_from(shape?.dimensions().len()).ok().filter(|count| *count > 0);
    Ok(Arc::new(shapes(&columns[0]).map(one).collect::<Int32Array>()))
}

impl Properties for ArrayFunction {
    fn is_total(&self) -> bool {
        matches!(self.kind, ArrayProperty::Cardinality)
    }
}

impl ScalarUDFImpl for ArrayFunction {
    fn name(&self) -> &str {
        match self.kind {
            ArrayProperty::Length => "array_length",
            ArrayProperty::Upper => "array_upper",
            ArrayProperty::Lower => "array_lower",
            ArrayProperty::Cardinality => "cardinality",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match (self.kind, types) {
            (
                ArrayProperty::Length | ArrayProperty::Upper | ArrayProperty::Lower,
                [DataType::List(item), dimension],
            ) if dimension.is_integer() => {
                return Ok(vec![DataType::List(Arc::clone(item)), DataType::Int64]);
            }
            (ArrayProperty::Cardinality, [DataType::List(_)]) => return Ok(types.to_vec()),
            _ => {}
        }
        Err(no_such_function(self.name(), types))
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Int32)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let lengths = match (self.kind, args.args.as_slice()) {
            (ArrayProperty::Cardinality, [array]) => {
                let arrays = column_of(array, rows)?;
                shapes(&arrays).map(|shape| Some(shape?.element_count() as i32)).collect::<Int32Array>()
            }
            (_, [array, dimension]) => {
                let (arrays, dimensions) = (column_of(array, rows)?, dimension.to_array(rows)?);
                let dimensions = dimensions.as_primitive::<Int64Type>().iter();
                let length = |(shape, number): (Option<ArrayShape>, Option<i64>)| {
                    let dimension = shape?.dimension(number?)?;
                    Some(match self.kind {
                        ArrayProperty::Lower => dimension.lower as i32,
                        ArrayProperty::Upper => dimension.upper() as i32,
                        ArrayProperty::Length | ArrayProperty::Cardinality => dimension.length as i32,
                    })
                };
                shapes(&arrays).zip(dimensions).map(length).collect()
            }
            _ => return internal_err!("{} with {} arguments", self.name(), args.args.len()),
        };
        let lengths: ArrayRef = Arc::new(lengths);
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&lengths, 0)?));
        }
        Ok(ColumnarValue::Array(lengths))
    }
}

/// The shape of each array that is not NULL.
fn shapes(arrays: &ArrayRef) -> impl Iterator<Item = Option<ArrayShape>> {
    let lists = arrays.as_list::<i32>();
    (0..lists.len()).map(move |row| lists.is_valid(row).then(|| ArrayLayout::of_row(lists, row).shape))
}
