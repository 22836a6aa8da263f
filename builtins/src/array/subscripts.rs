//! Subscripts, slices, `trim_array` and `generate_subscripts`. A subscript outside of an array gives NULL, and a slice
//! has the part that lies within it.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Builder, Int64Array, ListArray, ListBuilder, UInt32Array};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::compute::take;
use arrow::datatypes::Int64Type;
use datafusion::common::Result;
use meridian_types::arrays::{ArrayDimension, ArrayLayout, ArrayShape, ArraysBuilder, has_shapes};
use meridian_types::sqlstate::ARRAY_SUBSCRIPT_ERROR;

use crate::failures::{array_error, function_error};
use crate::form::all_valid;

/// `array[a][b]`
pub(super) fn elements(lists: &ListArray, subscripts: &[ArrayRef]) -> Result<ArrayRef> {
    let columns = integers(subscripts);
    if let [subscripts] = columns[..]
        && !has_shapes(lists)
    {
        return Ok(take(lists.values(), &plain_slots(lists, subscripts), None)?);
    }

    let slot = |row: usize| {
        let layout = all_valid(subscripts, row).then(|| ArrayLayout::of_row(lists, row))?;
        Some(layout.elements.start + layout.shape.position(columns.iter().map(|column| column.value(row)))?)
    };

    // Offsets are below 2^31, so a slot fits.
    let slots: UInt32Array = (0..lists.len()).map(|row| slot(row).map(|slot| slot as u32)).collect();
    Ok(take(lists.values(), &slots, None)?)
}

/// `array[a:b][c:d]`, with two columns of `bounds` for each dimension.
pub(super) fn slices(lists: &ListArray, bounds: &[ArrayRef]) -> Result<ArrayRef> {
    let columns = integers(bounds);
    let mut builder = ArraysBuilder::new(&[lists.values().as_ref()]);
    let mut wanted = Vec::with_capacity(columns.len() / 2);
    for row in 0..lists.len() {
        if lists.is_null(row) || !all_valid(bounds, row) {
            builder.push_null();
            continue;
        }

        wanted.clear();
        wanted.extend(
            columns
                .as_chunks::<2>()
                .0
                .iter()
                .map(|pair| ArrayDimension::between(pair[0].value(row), pair[1].value(row))),
        );
        push_slice(&mut builder, &ArrayLayout::of_row(lists, row), &mut wanted)?;
    }
    Ok(Arc::new(builder.finish()?))
}

/// The arrays without the end of their first dimension.
pub(super) fn trimmed(lists: &ListArray, counts: &ArrayRef) -> Result<ArrayRef> {
    let counts = counts.as_primitive::<Int64Type>();
    let mut builder = ArraysBuilder::new(&[lists.values().as_ref()]);
    for row in 0..lists.len() {
        if lists.is_null(row) || counts.is_null(row) {
            builder.push_null();
            continue;
        }

        let layout = ArrayLayout::of_row(lists, row);
        let ArrayDimension { lower, length } = layout.shape.dimension(1).unwrap_or_default();
        if !(0..=length).contains(&counts.value(row)) {
            let message = format!("number of elements to trim must be between 0 and {length}");
            return Err(function_error(ARRAY_SUBSCRIPT_ERROR, message));
        }
        push_slice(&mut builder, &layout, &mut vec![ArrayDimension { lower, length: length - counts.value(row) }])?;
    }
    Ok(Arc::new(builder.finish()?))
}

/// The subscripts of one dimension of each array.
pub(super) fn of_dimension(lists: &ListArray, numbers: &ArrayRef) -> ArrayRef {
    let mut all = ListBuilder::new(Int32Builder::new());
    for (row, number) in numbers.as_primitive::<Int64Type>().iter().enumerate() {
        if let Some(dimension) = number.and_then(|number| ArrayLayout::of_row(lists, row).shape.dimension(number)) {
            all.values().extend((dimension.lower..=dimension.upper()).map(|subscript| Some(subscript as i32)));
        }
        all.append(lists.is_valid(row));
    }
    Arc::new(all.finish())
}

/// The slot of one element in each array without a trailer.
fn plain_slots(lists: &ListArray, subscripts: &Int64Array) -> UInt32Array {
    let offsets = lists.value_offsets();
    let numbers: &[i64] = subscripts.values();
    let mut slots = vec![0; lists.len()];
    let is_within = BooleanBuffer::collect_bool(lists.len(), |row| {
        let is_within = numbers[row] >= 1 && numbers[row] <= i64::from(offsets[row + 1] - offsets[row]);
        if is_within {
            slots[row] = offsets[row] as u32 + numbers[row] as u32 - 1;
        }
        is_within
    });

    let given = NullBuffer::union(lists.nulls(), subscripts.nulls());
    let nulls = NullBuffer::union(given.as_ref(), Some(&NullBuffer::new(is_within)));
    UInt32Array::new(slots.into(), nulls.filter(|nulls| nulls.null_count() > 0))
}

/// `wanted` has the outer dimensions of the slice, and is overwritten.
fn push_slice(builder: &mut ArraysBuilder<'_>, layout: &ArrayLayout, wanted: &mut Vec<ArrayDimension>) -> Result<()> {
    let dimensions = layout.shape.dimensions();
    if wanted.len() > dimensions.len() {
        builder.finish_array(&ArrayShape::default());
        return Ok(());
    }

    for (part, own) in wanted.iter_mut().zip(dimensions) {
        *part = ArrayDimension::between(part.lower.max(own.lower), part.upper().min(own.upper()));
    }
    if wanted.iter().any(|part| part.length == 0) {
        builder.finish_array(&ArrayShape::default());
        return Ok(());
    }
    wanted.extend_from_slice(&dimensions[wanted.len()..]);

    // The elements of the last dimension lie side by side.
    let slice = ArrayShape::try_new(wanted).map_err(array_error)?;
    let run = wanted[wanted.len() - 1].length as usize;
    for inner in (0..slice.element_count()).step_by(run) {
        let start = layout.elements.start + layout.shape.position_in_slice(&slice, inner);
        builder.extend(0, start..start + run);
    }
    builder.finish_array(&slice.renumbered());
    Ok(())
}

fn integers(columns: &[ArrayRef]) -> Vec<&Int64Array> {
    columns.iter().map(|column| column.as_primitive::<Int64Type>()).collect()
}
