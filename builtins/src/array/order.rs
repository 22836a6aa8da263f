//! The order of arrays: by their elements, with NULL after all values, then by the number of dimensions, their lengths
//! and their lower bounds.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray};
use arrow::buffer::OffsetBuffer;
use arrow::compute::SortOptions;
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::arrays::{ArrayLayout, ArrayShape, flat, has_shapes};

use crate::form::{FormType, FunctionForm, functions as of_forms};

/// The bytes that follow the elements in a key. No element begins with a zero, so fewer elements sort first. The second
/// byte places the shape relative to a plain array, whose key then needs no dimensions.
const BEFORE_PLAIN: [u8; 2] = [0, 0];
const PLAIN: [u8; 2] = [0, 1];
const AFTER_PLAIN: [u8; 2] = [0, 2];

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static ORDER: &[FunctionForm] =
        &[FunctionForm::new(&[FormType::Array], FormType::Bytes, order_keys).with_shapes().total()];
    of_forms(&[("array_order", ORDER)])
}

/// Byte strings that sort as the arrays do, if their elements sort as they are held.
pub(crate) fn order_keys(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let lists = columns[0].as_list::<i32>();
    let elements = flat(lists)?;
    let offsets = elements.value_offsets();
    let first = offsets[0] as usize;
    let values = elements.values().slice(first, offsets[lists.len()] as usize - first);

    let options = SortOptions { descending: false, nulls_first: false };
    let converter = RowConverter::new(vec![SortField::new_with_options(values.data_type().clone(), options)])?;
    let encoded = converter.convert_columns(&[values])?.try_into_binary()?;
    let (starts, bytes) = (encoded.value_offsets(), encoded.value_data());

    let is_plain = !has_shapes(lists);
    let mut keys = Vec::with_capacity(bytes.len() + PLAIN.len() * lists.len());
    let mut ends = Vec::with_capacity(lists.len() + 1);
    ends.push(0);
    for row in 0..lists.len() {
        let start = starts[offsets[row] as usize - first] as usize;
        let end = starts[offsets[row + 1] as usize - first] as usize;
        keys.extend_from_slice(&bytes[start..end]);
        if is_plain {
            keys.extend_from_slice(&PLAIN);
        } else {
            push_shape(&mut keys, &ArrayLayout::of_row(lists, row).shape);
        }
        ends.push(i32::try_from(keys.len()).map_err(|_| ArrowError::OffsetOverflowError(keys.len()))?);
    }
    Ok(Arc::new(BinaryArray::try_new(OffsetBuffer::new(ends.into()), keys.into(), lists.nulls().cloned())?))
}

fn push_shape(key: &mut Vec<u8>, shape: &ArrayShape) {
    let dimensions = shape.dimensions();
    if shape.is_plain() {
        key.extend_from_slice(&PLAIN);
        return;
    }

    let is_before = matches!(dimensions, [only] if only.lower < 1);
    key.extend_from_slice(if is_before { &BEFORE_PLAIN } else { &AFTER_PLAIN });
    key.push(dimensions.len() as u8);
    key.extend(dimensions.iter().flat_map(|dimension| ordered_bytes(dimension.length)));
    key.extend(dimensions.iter().flat_map(|dimension| ordered_bytes(dimension.lower)));
}

fn ordered_bytes(number: i64) -> [u8; 4] {
    (number as i32 ^ i32::MIN).to_be_bytes()
}
