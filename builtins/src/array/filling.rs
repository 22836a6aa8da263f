//! Arrays with given elements at given places: `array_fill`, and the assignments `SET a[2] = ...` and
//! `SET a[2:3] = ...`.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, Int32Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_types::arrays::{ArrayAssignment, ArrayDimension, ArrayLayout, ArrayShape, ArraysBuilder, OPEN_END};
use meridian_types::slices::own_bytes;
use meridian_types::sqlstate::{ARRAY_SUBSCRIPT_ERROR, NULL_VALUE_NOT_ALLOWED};

use crate::failures::{array_error, function_error};
use crate::form::all_valid;
use crate::string_budget::{check_bytes, column_of};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ArrayFillKind {
    /// `array_fill(value, lengths, lower bounds)`
    Fill,
    /// `array_assign(array, value, subscripts...)`
    Element,
    /// `array_assign_slice(array, values, first, last, ...)`, with two bounds for each dimension.
    Slice,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ArrayFillFunction {
    kind: ArrayFillKind,
    signature: Signature,
}

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let function = |kind| ArrayFillFunction { kind, signature: Signature::variadic_any(Volatility::Immutable) };
    [ArrayFillKind::Fill, ArrayFillKind::Element, ArrayFillKind::Slice]
        .map(|kind| Arc::new(ScalarUDF::from(function(kind))))
        .into()
}

impl ScalarUDFImpl for ArrayFillFunction {
    fn name(&self) -> &str {
        match self.kind {
            ArrayFillKind::Fill => "array_fill",
            ArrayFillKind::Element => "array_assign",
            ArrayFillKind::Slice => "array_assign_slice",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let element = match (self.kind, &types[0]) {
            (ArrayFillKind::Element | ArrayFillKind::Slice, DataType::List(item)) => item.data_type(),
            (_, value) => value,
        };
        Ok(DataType::new_list(element.clone(), true))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let columns = args.args.iter().map(|arg| column_of(arg, rows)).collect::<Result<Vec<_>>>()?;
        let result = match self.kind {
            ArrayFillKind::Fill => fill(&columns[0], &columns[1..])?,
            ArrayFillKind::Element => assign_elements(&columns[0], &columns[1], &columns[2..])?,
            ArrayFillKind::Slice => assign_slices(&columns[0], &columns[1], &columns[2..])?,
        };
        Ok(if whole { ScalarValue::try_from_array(&result, 0)?.into() } else { result.into() })
    }
}

fn fill(values: &ArrayRef, dimensions: &[ArrayRef]) -> Result<ArrayRef> {
    let value_bytes = own_bytes(values) / values.len().max(1);
    let mut builder = ArraysBuilder::new(&[values.as_ref()]);
    for row in 0..values.len() {
        let shape = shape_of(dimensions, row)?;
        check_room(&builder, &shape, value_bytes)?;
        builder.extend(0, std::iter::repeat_n(row, shape.element_count()));
        builder.finish_array(&shape);
    }
    Ok(Arc::new(builder.finish()?))
}

fn assign_elements(arrays: &ArrayRef, values: &ArrayRef, subscripts: &[ArrayRef]) -> Result<ArrayRef> {
    let lists = arrays.as_list::<i32>();
    let mut builder = ArraysBuilder::new(&[lists.values().as_ref(), values.as_ref()]);
    for row in 0..lists.len() {
        let assignment = ArrayAssignment::to_element(ArrayLayout::of_row(lists, row), &subscripts_of(subscripts, row)?);
        let assignment = assignment.map_err(array_error)?;
        check_room(&builder, &assignment.shape, 0)?;
        assignment.push_to(&mut builder, row..row + 1).map_err(array_error)?;
    }
    Ok(Arc::new(builder.finish()?))
}

fn assign_slices(arrays: &ArrayRef, values: &ArrayRef, bounds: &[ArrayRef]) -> Result<ArrayRef> {
    let (lists, values) = (arrays.as_list::<i32>(), values.as_list::<i32>());
    let mut builder = ArraysBuilder::new(&[lists.values().as_ref(), values.values().as_ref()]);
    for row in 0..lists.len() {
        let bounds = subscripts_of(bounds, row)?;
        let old = ArrayLayout::of_row(lists, row);
        // To assign NULL to a slice changes nothing.
        if values.is_null(row) {
            if lists.is_null(row) {
                builder.push_null()
            } else {
                builder.push(0, old.elements, &old.shape)
            }
            continue;
        }

        let pairs: Vec<_> = bounds.chunks(2).map(|pair| [pair[0], pair.get(1).copied().unwrap_or(OPEN_END)]).collect();
        let assignment = ArrayAssignment::to_slice(old, &pairs).map_err(array_error)?;
        check_room(&builder, &assignment.shape, 0)?;
        assignment.push_to(&mut builder, ArrayLayout::elements_of(values, row)).map_err(array_error)?;
    }
    Ok(Arc::new(builder.finish()?))
}

/// Checks the memory for one more array, in which each element is a new copy of `value_bytes`.
fn check_room(builder: &ArraysBuilder<'_>, shape: &ArrayShape, value_bytes: usize) -> Result<()> {
    let slot_count = builder.slot_count() + shape.element_count();
    check_bytes(slot_count.saturating_mul(ArraysBuilder::SLOT_BYTES + value_bytes), 1)
}

fn subscripts_of(columns: &[ArrayRef], row: usize) -> Result<Vec<i32>> {
    if !all_valid(columns, row) {
        return Err(function_error(NULL_VALUE_NOT_ALLOWED, "array subscript in assignment must not be null"));
    }
    Ok(columns.iter().map(|column| column.as_primitive::<Int32Type>().value(row)).collect())
}

/// The shape that the lengths and lower bounds of `array_fill` ask for.
fn shape_of(columns: &[ArrayRef], row: usize) -> Result<ArrayShape> {
    let lengths = numbers_of(&columns[0], row)?;
    let lowers = columns.get(1).map_or_else(|| Ok(vec![1; lengths.len()]), |lowers| numbers_of(lowers, row))?;
    if lowers.len() != lengths.len() {
        return Err(function_error(ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts"));
    }

    let dimensions = lowers.into_iter().zip(lengths).map(|(lower, length)| ArrayDimension { lower, length });
    ArrayShape::try_new(&dimensions.collect::<Vec<_>>()).map_err(array_error)
}

fn numbers_of(arrays: &ArrayRef, row: usize) -> Result<Vec<i64>> {
    let lists = arrays.as_list::<i32>();
    let layout = ArrayLayout::of_row(lists, row);
    if layout.shape.dimensions().len() > 1 {
        return Err(function_error(ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts"));
    }

    let numbers = lists.values().as_primitive::<Int32Type>();
    if lists.is_null(row) || layout.elements.clone().any(|slot| numbers.is_null(slot)) {
        return Err(function_error(NULL_VALUE_NOT_ALLOWED, "dimensions and lower bounds cannot be null"));
    }
    Ok(layout.elements.map(|slot| i64::from(numbers.value(slot))).collect())
}
