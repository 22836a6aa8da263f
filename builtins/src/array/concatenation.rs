//! `array_cat`, `array_append` and `array_prepend` for arrays that are not plain. The first dimension grows, and keeps
//! its lower bound.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use datafusion::common::Result;
use meridian_types::arrays::{ArrayDimension, ArrayLayout, ArrayShape, ArraysBuilder};
use meridian_types::sqlstate::{ARRAY_SUBSCRIPT_ERROR, DATA_EXCEPTION};

use crate::failures::{array_error, function_error};

pub(super) fn concatenate(left: &ArrayRef, right: &ArrayRef) -> Result<ArrayRef> {
    let (left, right) = (left.as_list::<i32>(), right.as_list::<i32>());
    let mut builder = ArraysBuilder::new(&[left.values().as_ref(), right.values().as_ref()]);
    for row in 0..left.len() {
        if left.is_null(row) && right.is_null(row) {
            builder.push_null();
            continue;
        }

        let (first, second) = (ArrayLayout::of_row(left, row), ArrayLayout::of_row(right, row));
        builder.extend(0, first.elements);
        builder.extend(1, second.elements);
        builder.finish_array(&joined_shape(&first.shape, &second.shape)?);
    }
    Ok(Arc::new(builder.finish()?))
}

pub(super) fn add_element(arrays: &ArrayRef, elements: &ArrayRef, is_in_front: bool) -> Result<ArrayRef> {
    let lists = arrays.as_list::<i32>();
    let mut builder = ArraysBuilder::new(&[lists.values().as_ref(), elements.as_ref()]);
    for row in 0..lists.len() {
        let old = ArrayLayout::of_row(lists, row);
        let shape = match old.shape.dimensions() {
            [] => ArrayShape::plain(1),
            [_] => grown(&old.shape, 1)?,
            _ => return Err(function_error(DATA_EXCEPTION, "argument must be empty or one-dimensional array")),
        };

        builder.extend(1, is_in_front.then_some(row));
        builder.extend(0, old.elements);
        builder.extend(1, (!is_in_front).then_some(row));
        builder.finish_array(&shape);
    }
    Ok(Arc::new(builder.finish()?))
}

/// An array with one dimension less becomes one member of the other.
fn joined_shape(first: &ArrayShape, second: &ArrayShape) -> Result<ArrayShape> {
    match (first.dimensions(), second.dimensions()) {
        ([], _) => Ok(*second),
        (_, []) => Ok(*first),
        ([_, inner @ ..], [added, others @ ..]) if inner == others => grown(first, added.length),
        ([_, inner @ ..], member) if inner == member => grown(first, 1),
        (member, [_, inner @ ..]) if inner == member => grown(second, 1),
        _ => Err(function_error(ARRAY_SUBSCRIPT_ERROR, "cannot concatenate incompatible arrays")),
    }
}

fn grown(shape: &ArrayShape, added: i64) -> Result<ArrayShape> {
    let mut dimensions: Vec<ArrayDimension> = shape.dimensions().to_vec();
    dimensions[0].length += added;
    ArrayShape::try_new(&dimensions).map_err(array_error)
}
