//! The trailer of an array that is not plain. It is a string of bits, one in each slot of the list: a NULL is 0, and a
//! value is 1. So it fits elements of every type, and survives every function that keeps NULLs apart from values.
//!
//! ```text
//! | elements | ... | lower bound | length | count of dimensions | MAGIC |      read from the end
//! ```
//!
//! A number has groups of four bits, the lowest first: three digits, and whether a group follows. A lower bound is its
//! distance from 1, in zigzag order. The format is stored, and never changes.
//!
//! The NULLs of a plain array can look like a trailer. Such an array is *escaped*: it gets a trailer of its own.

use std::ops::Range;

use arrow::array::{Array, AsArray, ListArray};
use arrow::buffer::NullBuffer;

use super::shape::{ArrayDimension, ArrayShape, DIMENSIONS_MAX};

/// Random bits, the lowest of which is the last slot. That one is NULL, so one look rules out most plain arrays.
const MAGIC: u64 = 0xa4d1_63b8_1c97_2e4a;
const MAGIC_SLOTS: usize = 64;
const GROUP_DIGITS: usize = 3;
/// The zigzag form of a lower bound has at most 33 digits.
const GROUPS_MAX: usize = 11;
pub const TRAILER_SLOTS_MIN: usize = MAGIC_SLOTS + 3 * (GROUP_DIGITS + 1);
pub const TRAILER_SLOTS_MAX: usize = MAGIC_SLOTS + (1 + 2 * DIMENSIONS_MAX) * GROUPS_MAX * (GROUP_DIGITS + 1);

/// One array within a column of lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArrayLayout {
    pub shape: ArrayShape,
    /// The slots of the elements, among the values of all lists.
    pub elements: Range<usize>,
}

impl ArrayLayout {
    /// A NULL has the layout of an empty array.
    #[must_use]
    pub fn of_row(lists: &ListArray, row: usize) -> Self {
        Self::of_slots(slots_of(lists, row), lists.values().nulls())
    }

    /// `nulls` are those of the values of all lists.
    #[must_use]
    pub fn of_slots(slots: Range<usize>, nulls: Option<&NullBuffer>) -> Self {
        let shape = read_shape(slots.clone(), nulls).unwrap_or_else(|| ArrayShape::plain(slots.len()));
        Self { elements: slots.start..slots.start + shape.element_count(), shape }
    }

    /// The elements of [`Self::of_row`], at less cost.
    #[must_use]
    pub fn elements_of(lists: &ListArray, row: usize) -> Range<usize> {
        let slots = slots_of(lists, row);
        match read_shape(slots.clone(), lists.values().nulls()) {
            Some(shape) => slots.start..slots.start + shape.element_count(),
            None => slots,
        }
    }
}

/// Whether a column has an array with a trailer.
#[must_use]
pub fn has_shapes(column: &dyn Array) -> bool {
    trailers(column).next().is_some()
}

#[must_use]
pub fn has_several_dimensions(column: &dyn Array) -> bool {
    trailers(column).any(|shape| shape.dimensions().len() > 1)
}

/// Whether elements would be read as an array with a trailer. `bits` tell from last to first which are not NULL.
pub(super) fn looks_like_trailer(mut bits: impl ExactSizeIterator<Item = bool>) -> bool {
    bits.len() > TRAILER_SLOTS_MIN && read_trailer(&mut bits).is_some()
}

/// The bits of a shape's trailer, from its last slot to its first.
pub(super) fn trailer_bits(shape: &ArrayShape) -> Vec<bool> {
    let mut bits: Vec<bool> = (0..MAGIC_SLOTS).map(|place| (MAGIC >> place) & 1 == 1).collect();
    push_number(&mut bits, shape.dimensions().len() as u64);
    for dimension in shape.dimensions() {
        let distance = dimension.lower - 1;
        push_number(&mut bits, dimension.length as u64);
        push_number(&mut bits, ((distance << 1) ^ (distance >> 63)).cast_unsigned());
    }
    bits
}

fn push_number(bits: &mut Vec<bool>, mut number: u64) {
    loop {
        bits.extend((0..GROUP_DIGITS).map(|place| (number >> place) & 1 == 1));
        number >>= GROUP_DIGITS;
        bits.push(number > 0);
        if number == 0 {
            return;
        }
    }
}

fn trailers(column: &dyn Array) -> impl Iterator<Item = ArrayShape> {
    let lists = column.as_list_opt::<i32>().filter(|lists| lists.values().null_count() > 0 && has_long_list(lists));
    lists.into_iter().flat_map(|lists| {
        (0..lists.len()).filter_map(move |row| read_shape(slots_of(lists, row), lists.values().nulls()))
    })
}

/// Whether a list has room for an element and a trailer.
fn has_long_list(lists: &ListArray) -> bool {
    lists.value_offsets().windows(2).any(|ends| (ends[1] - ends[0]) as usize > TRAILER_SLOTS_MIN)
}

/// Arrow may store values below a NULL list.
fn slots_of(lists: &ListArray, row: usize) -> Range<usize> {
    let offsets = lists.value_offsets();
    let start = offsets[row] as usize;
    if lists.is_null(row) { start..start } else { start..offsets[row + 1] as usize }
}

/// `None` for an array without a trailer.
#[inline]
fn read_shape(slots: Range<usize>, nulls: Option<&NullBuffer>) -> Option<ArrayShape> {
    let nulls = nulls?;
    if slots.len() <= TRAILER_SLOTS_MIN {
        return None;
    }
    read_trailer(&mut slots.rev().map(|slot| nulls.is_valid(slot)))
}

fn read_trailer(bits: &mut impl ExactSizeIterator<Item = bool>) -> Option<ArrayShape> {
    if !(0..MAGIC_SLOTS).all(|place| bits.next() == Some((MAGIC >> place) & 1 == 1)) {
        return None;
    }

    let mut dimensions = [ArrayDimension::default(); DIMENSIONS_MAX];
    let dimensions = dimensions.get_mut(..usize::try_from(read_number(bits)?).ok()?)?;
    for dimension in dimensions.iter_mut() {
        dimension.length = read_number(bits)?;
        let zigzag = read_number(bits)?;
        dimension.lower = ((zigzag >> 1) ^ -(zigzag & 1)) + 1;
    }

    let shape = ArrayShape::try_new(dimensions).ok()?;
    (!shape.is_empty() && shape.element_count() == bits.len()).then_some(shape)
}

fn read_number(bits: &mut impl Iterator<Item = bool>) -> Option<i64> {
    let mut number = 0;
    for group in 0..GROUPS_MAX {
        for digit in 0..GROUP_DIGITS {
            number |= i64::from(bits.next()?) << (group * GROUP_DIGITS + digit);
        }
        if !bits.next()? {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(dimensions: &[(i64, i64)]) -> ArrayShape {
        let dimensions: Vec<_> = dimensions.iter().map(|&(lower, length)| ArrayDimension { lower, length }).collect();
        ArrayShape::try_new(&dimensions).unwrap()
    }

    fn layout(element_count: usize, trailer: &[bool]) -> ArrayLayout {
        let elements = (0..element_count).map(|position| position % 3 > 0);
        let nulls: NullBuffer = elements.chain(trailer.iter().rev().copied()).collect();
        ArrayLayout::of_slots(0..nulls.len(), Some(&nulls))
    }

    #[test]
    fn the_stored_bits_never_change() {
        let bits = trailer_bits(&shape(&[(1, 2), (0, 9)]));
        let digits: String = bits.iter().map(|bit| if *bit { '1' } else { '0' }).collect();
        let magic = "0101001001110100111010010011100000011101110001101000101100100101";
        assert_eq!(digits, [magic, "0100", "0100", "0000", "10011000", "1000"].concat());
    }

    #[test]
    fn a_shape_is_read_from_its_trailer() {
        let (least, most) = (i64::from(i32::MIN), i64::from(i32::MAX) - 1);
        for shape in [shape(&[(0, 1)]), shape(&[(1, 70), (1, 3)]), shape(&[(least, 1); 6]), shape(&[(most, 1)])] {
            let (count, trailer) = (shape.element_count(), trailer_bits(&shape));
            assert!((TRAILER_SLOTS_MIN..=TRAILER_SLOTS_MAX).contains(&trailer.len()));
            assert_eq!(layout(count, &trailer), ArrayLayout { shape, elements: 0..count });
        }
    }

    #[test]
    fn anything_but_a_whole_trailer_is_elements() {
        let trailer = trailer_bits(&shape(&[(1, 2), (1, 3)]));
        for count in [0, 5, 7] {
            assert_eq!(layout(count, &trailer).shape, ArrayShape::plain(count + trailer.len()));
        }
        for place in 0..MAGIC_SLOTS {
            let mut changed = trailer.clone();
            changed[place] = !changed[place];
            assert!(layout(6, &changed).shape.is_plain(), "{place}");
        }
        for end in 0..trailer.len() {
            assert!(layout(0, &trailer[..end]).shape.is_plain(), "{end}");
        }
    }
}
