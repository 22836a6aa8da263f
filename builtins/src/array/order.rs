//! The order of arrays: by their elements, with NULL after all values, then by the number of dimensions, their lengths
//! and their lower bounds.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryBuilder};
use arrow::compute::SortOptions;
use arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::arrays::{ArrayLayout, flat};

use crate::form::{FormType, FunctionForm, functions as of_forms};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static ORDER: &[FunctionForm] =
        &[FunctionForm::new(&[FormType::Array], FormType::Bytes, order_keys).with_shapes().total()];
    of_forms(&[("array_order", ORDER)])
}

/// Byte strings that sort as the arrays do, if their elements sort as they are held.
fn order_keys(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let lists = columns[0].as_list::<i32>();
    let elements: ArrayRef = Arc::new(flat(lists)?);
    let options = SortOptions { descending: false, nulls_first: false };
    let converter = RowConverter::new(vec![SortField::new_with_options(elements.data_type().clone(), options)])?;
    let rows = converter.convert_columns(&[elements])?;

    let mut keys = BinaryBuilder::new();
    let mut key = Vec::new();
    for row in 0..lists.len() {
        let shape = ArrayLayout::of_row(lists, row).shape;
        let dimensions = shape.dimensions();
        key.clear();
        key.extend_from_slice(rows.row(row).data());
        key.push(dimensions.len() as u8);
        key.extend(dimensions.iter().flat_map(|dimension| ordered_bytes(dimension.length)));
        key.extend(dimensions.iter().flat_map(|dimension| ordered_bytes(dimension.lower)));
        keys.append_option(lists.is_valid(row).then_some(key.as_slice()));
    }
    Ok(Arc::new(keys.finish()))
}

fn ordered_bytes(number: i64) -> [u8; 4] {
    (number as i32 ^ i32::MIN).to_be_bytes()
}
