//! Builds columns of arrays with their trailers. All values in a trailer are the zero of their Arrow type, so equal
//! arrays have equal bytes.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayData, ArrayRef, LargeBinaryArray, ListArray, make_array, new_null_array};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::interleave;
use arrow::datatypes::{DataType, Field};
use arrow::error::ArrowError;

use super::shape::ArrayShape;
use super::trailer::{ArrayLayout, has_shapes, looks_like_trailer, trailer_bits};
use crate::numeric::encode_digits;

/// Picks the elements of new arrays from columns of one type, which are named by their positions.
pub struct ArraysBuilder<'a> {
    sources: Vec<&'a dyn Array>,
    /// A source and a position in it. A column with a NULL and one with a zero follow the sources.
    slots: Vec<(usize, usize)>,
    lengths: Vec<usize>,
    is_valid: Vec<bool>,
    /// First slot of the unfinished array.
    start: usize,
    has_trailers: bool,
}

impl<'a> ArraysBuilder<'a> {
    /// Memory that each element needs while it is picked.
    pub const SLOT_BYTES: usize = size_of::<(usize, usize)>();

    #[must_use]
    pub fn new(sources: &[&'a dyn Array]) -> Self {
        assert!(!sources.is_empty(), "the first source gives the type of the elements");
        let sources = sources.to_vec();
        Self { sources, slots: Vec::new(), lengths: Vec::new(), is_valid: Vec::new(), start: 0, has_trailers: false }
    }

    #[must_use]
    pub fn slot_count(&self) -> usize {
        self.slots.len()
    }

    /// Adds elements to the unfinished array.
    pub fn extend(&mut self, source: usize, positions: impl IntoIterator<Item = usize>) {
        self.slots.extend(positions.into_iter().map(|position| (source, position)));
    }

    pub(super) fn extend_with_nulls(&mut self, count: usize) {
        self.slots.resize(self.slots.len() + count, (self.sources.len(), 0));
    }

    /// Replaces an element of the unfinished array.
    pub(super) fn replace(&mut self, element: usize, source: usize, position: usize) {
        self.slots[self.start + element] = (source, position);
    }

    pub fn finish_array(&mut self, shape: &ArrayShape) {
        assert_eq!(self.slots.len() - self.start, shape.element_count(), "elements for {shape}");
        if !shape.is_plain() || self.needs_escape() {
            let null = self.sources.len();
            self.slots.extend(trailer_bits(shape).into_iter().rev().map(|bit| (null + usize::from(bit), 0)));
            self.has_trailers = true;
        }
        self.finish_row(true);
    }

    /// Adds a whole array.
    pub fn push(&mut self, source: usize, elements: Range<usize>, shape: &ArrayShape) {
        self.extend(source, elements);
        self.finish_array(shape);
    }

    pub fn push_null(&mut self) {
        assert_eq!(self.slots.len(), self.start, "an array is unfinished");
        self.finish_row(false);
    }

    pub fn finish(self) -> Result<ListArray, ArrowError> {
        if i32::try_from(self.slots.len()).is_err() {
            return Err(ArrowError::OffsetOverflowError(self.slots.len()));
        }

        let data_type = self.sources[0].data_type();
        let null = new_null_array(data_type, 1);
        let zero = self.has_trailers.then(|| zero_of(data_type)).transpose()?;
        let mut sources: Vec<&dyn Array> = self.sources.clone();
        sources.push(null.as_ref());
        sources.extend(zero.as_deref());

        let item = Arc::new(Field::new_list_field(data_type.clone(), true));
        let nulls = self.is_valid.contains(&false).then(|| NullBuffer::from(self.is_valid));
        ListArray::try_new(item, OffsetBuffer::from_lengths(self.lengths), interleave(&sources, &self.slots)?, nulls)
    }

    fn needs_escape(&self) -> bool {
        let is_valid = |&(source, position): &(usize, usize)| {
            self.sources.get(source).is_some_and(|values| values.is_valid(position))
        };
        looks_like_trailer(self.slots[self.start..].iter().rev().map(is_valid))
    }

    fn finish_row(&mut self, is_valid: bool) {
        self.lengths.push(self.slots.len() - self.start);
        self.is_valid.push(is_valid);
        self.start = self.slots.len();
    }
}

/// Lists of the elements alone. They are not escaped, so all their slots must be read as elements.
pub fn flat(lists: &ListArray) -> Result<ListArray, ArrowError> {
    if !has_shapes(lists) {
        return Ok(lists.clone());
    }

    let mut builder = ArraysBuilder::new(&[lists.values().as_ref()]);
    for row in 0..lists.len() {
        builder.extend(0, ArrayLayout::elements_of(lists, row));
        builder.finish_row(lists.is_valid(row));
    }
    builder.finish()
}

/// Plain arrays whose elements are all slots of the lists.
pub fn escape(lists: ListArray) -> Result<ListArray, ArrowError> {
    if !has_shapes(&lists) {
        return Ok(lists);
    }
    with_shapes(&lists, |row| ArrayShape::plain(lists.value_length(row) as usize))
}

/// Gives each list of elements its shape.
pub fn with_shapes(lists: &ListArray, shape_of: impl Fn(usize) -> ArrayShape) -> Result<ListArray, ArrowError> {
    let offsets = lists.value_offsets();
    let mut builder = ArraysBuilder::new(&[lists.values().as_ref()]);
    for row in 0..lists.len() {
        if lists.is_null(row) {
            builder.push_null();
        } else {
            builder.push(0, offsets[row] as usize..offsets[row + 1] as usize, &shape_of(row));
        }
    }
    builder.finish()
}

/// The arrays with other elements in the same shapes. `map` gets no trailer, and no element from outside of a slice.
pub fn map_elements<E: From<ArrowError>>(
    lists: &ListArray,
    map: impl FnOnce(&ArrayRef) -> Result<ArrayRef, E>,
) -> Result<ListArray, E> {
    let plain = flat(lists)?;
    let offsets = plain.value_offsets();
    let (start, end) = (offsets[0] as usize, offsets[plain.len()] as usize);
    let elements = map(&plain.values().slice(start, end - start))?;

    let item = Arc::new(Field::new_list_field(elements.data_type().clone(), true));
    let offsets = OffsetBuffer::from_lengths(plain.offsets().lengths());
    let mapped = ListArray::try_new(item, offsets, elements, plain.nulls().cloned())?;
    if !has_shapes(lists) {
        return Ok(mapped);
    }
    Ok(with_shapes(&mapped, |row| ArrayLayout::of_row(lists, row).shape)?)
}

/// One value without digits, bytes or fields. A numeric without limits is 0, as a decimal is.
fn zero_of(data_type: &DataType) -> Result<ArrayRef, ArrowError> {
    match data_type {
        DataType::Null => Err(ArrowError::InvalidArgumentError("the elements of an array have no type".to_owned())),
        DataType::LargeBinary => {
            let mut bytes = Vec::new();
            encode_digits(false, Vec::new(), 0, &mut bytes);
            Ok(Arc::new(LargeBinaryArray::from_vec(vec![&bytes])))
        }
        _ => Ok(make_array(ArrayData::new_null(data_type, 1).into_builder().nulls(None).build()?)),
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, Int32Array};
    use arrow::compute::cast;
    use arrow::datatypes::Int32Type;

    use super::super::shape::ArrayDimension;
    use super::*;

    fn square() -> ArrayShape {
        ArrayShape::try_new(&[ArrayDimension::from_one(2); 2]).unwrap()
    }

    /// A square, a NULL and a plain array.
    fn mixed(values: &dyn Array) -> ListArray {
        let mut builder = ArraysBuilder::new(&[values]);
        builder.push(0, 0..4, &square());
        builder.push_null();
        builder.push(0, 1..3, &ArrayShape::plain(2));
        builder.finish().unwrap()
    }

    #[test]
    fn only_arrays_that_are_not_plain_have_trailers() {
        let lists = mixed(&Int32Array::from(vec![Some(1), None, Some(3), Some(4)]));
        assert_eq!(lists.offsets().lengths().collect::<Vec<_>>(), [4 + 84, 0, 2]);
        assert!(has_shapes(&lists) && !has_shapes(&lists.slice(1, 2)));

        let elements = [Some(vec![Some(1), None, Some(3), Some(4)]), None, Some(vec![None, Some(3)])];
        assert_eq!(flat(&lists).unwrap(), ListArray::from_iter_primitive::<Int32Type, _, _>(elements));
    }

    #[test]
    fn mapped_arrays_have_the_bytes_of_new_ones() {
        let numbers = Int32Array::from(vec![Some(1), None, Some(3), Some(4)]);
        let mapped = map_elements(&mixed(&numbers), |elements| {
            assert_eq!(elements.len(), 6);
            cast(elements, &DataType::Utf8)
        });
        let texts = cast(&numbers, &DataType::Utf8).unwrap();
        assert_eq!(mapped.unwrap(), mixed(texts.as_ref()));
    }

    #[test]
    fn elements_that_look_like_a_trailer_stay_elements() {
        let mut lists = mixed(&Int32Array::from(vec![1, 2, 3, 4]));
        // From the second round on, the elements look like an escaped array.
        for _ in 0..3 {
            let escaped = escape(lists.clone()).unwrap();
            assert_eq!(ArrayLayout::of_row(&escaped, 0).shape, ArrayShape::plain(lists.value_length(0) as usize));
            assert_eq!(flat(&escaped).unwrap(), lists);
            lists = escaped;
        }
    }

    #[test]
    fn the_zero_of_numerics_is_a_number() {
        assert_eq!(zero_of(&DataType::LargeBinary).unwrap().as_binary::<i64>().value(0), [0x80]);
    }
}
