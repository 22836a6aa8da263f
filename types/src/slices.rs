//! Slices of arrays, such as single rows. Arrow's slice of a list keeps the elements of all other rows. Work on it, and
//! its reported size, would then grow with the whole array.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::DataType;

/// The bytes of an array's own values. Its buffers may be larger, or shared with other arrays.
#[must_use]
pub fn own_bytes(array: &dyn Array) -> usize {
    let null_bytes = array.nulls().map_or(0, |nulls| nulls.len().div_ceil(8));
    match array.data_type() {
        DataType::List(_) => null_bytes + array.len() * size_of::<i32>() + own_bytes(&own_elements(array.as_list())),
        DataType::Struct(_) => {
            null_bytes + array.as_struct().columns().iter().map(|field| own_bytes(field)).sum::<usize>()
        }
        // Most columns need no `ArrayData`, whose making costs a small write more than its rows do.
        DataType::Utf8 => {
            let offsets = array.as_string::<i32>().value_offsets();
            null_bytes + size_of_val(offsets) + offsets[offsets.len() - 1].abs_diff(offsets[0]) as usize
        }
        other => match other.primitive_width() {
            Some(width) => null_bytes + array.len() * width,
            None => array.to_data().get_slice_memory_size().unwrap_or(0),
        },
    }
}

/// One row of an array, without the elements of other rows. No value is copied.
#[must_use]
pub fn single_row(array: &dyn Array, row: usize) -> ArrayRef {
    trimmed(array.slice(row, 1))
}

fn trimmed(array: ArrayRef) -> ArrayRef {
    match array.data_type() {
        DataType::List(item) => {
            let lists = array.as_list::<i32>();
            let offsets = OffsetBuffer::from_lengths(lists.offsets().lengths());
            let elements = trimmed(own_elements(lists));
            Arc::new(ListArray::new(Arc::clone(item), offsets, elements, lists.nulls().cloned()))
        }
        DataType::Struct(fields) if !fields.is_empty() => {
            let columns = array.as_struct().columns().iter().cloned().map(trimmed).collect();
            Arc::new(StructArray::new(fields.clone(), columns, array.nulls().cloned()))
        }
        _ => array,
    }
}

fn own_elements(lists: &ListArray) -> ArrayRef {
    let offsets = lists.value_offsets();
    let start = offsets[0] as usize;
    let end = offsets[lists.len()] as usize;
    lists.values().slice(start, end - start)
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int32Array, StringArray};
    use arrow::datatypes::{Field, Int32Type};

    use super::*;

    fn pairs(count: i32) -> ArrayRef {
        let pair = |number: i32| Some([Some(number), Some(-number)]);
        Arc::new(ListArray::from_iter_primitive::<Int32Type, _, _>((0..count).map(pair)))
    }

    #[test]
    fn a_row_is_as_large_in_a_long_array_as_alone() {
        assert_eq!(own_bytes(&pairs(1000).slice(7, 1)), own_bytes(&pairs(1)));
        assert_eq!(own_bytes(&pairs(1000)), 1000 * own_bytes(&pairs(1)));
    }

    #[test]
    fn numbers_and_strings_have_the_size_that_arrow_reports() {
        let numbers: ArrayRef = Arc::new(Int32Array::from(vec![Some(1), None, Some(3), Some(4)]));
        let strings: ArrayRef = Arc::new(StringArray::from(vec![Some("a"), None, Some("bcd"), Some("ef")]));
        for array in [numbers, strings] {
            for part in [array.slice(0, 4), array.slice(1, 2)] {
                assert_eq!(own_bytes(&part), part.to_data().get_slice_memory_size().unwrap(), "{part:?}");
            }
        }
    }

    #[test]
    fn a_single_row_has_only_its_own_elements() {
        let lists = pairs(1000);
        let field = Arc::new(Field::new("pair", lists.data_type().clone(), true));
        let records = StructArray::from(vec![(field, Arc::clone(&lists))]);

        let row = single_row(&records, 7);
        let pair = row.as_struct().column(0);
        assert_eq!(pair, &lists.slice(7, 1));
        assert_eq!(pair.as_list::<i32>().values().len(), 2);
    }
}
