//! Assignments to an element or a slice. An array of one dimension grows at either end, and gaps are NULL. An array of
//! several dimensions keeps its shape.

use std::ops::Range;

use super::builder::ArraysBuilder;
use super::shape::{ArrayDimension, ArrayError, ArrayShape};
use super::trailer::ArrayLayout;

/// The subscripts that stand for the omitted bounds of a slice. No dimension can end at [`OPEN_END`].
pub const OPEN_START: i32 = i32::MIN;
pub const OPEN_END: i32 = i32::MAX;

/// An assignment whose subscripts were checked.
pub struct ArrayAssignment {
    /// The shape of the result.
    pub shape: ArrayShape,
    old: ArrayLayout,
    slice: ArrayShape,
}

impl ArrayAssignment {
    pub fn to_element(old: ArrayLayout, subscripts: &[i32]) -> Result<Self, ArrayError> {
        if !old.shape.is_empty() && old.shape.dimensions().len() != subscripts.len() {
            return Err(wrong_count());
        }
        let slice = subscripts.iter().map(|subscript| ArrayDimension { lower: i64::from(*subscript), length: 1 });
        Self::try_new(old, &slice.collect::<Vec<_>>())
    }

    /// `bounds` are the first and the last subscript in each of the outer dimensions.
    pub fn to_slice(old: ArrayLayout, bounds: &[[i32; 2]]) -> Result<Self, ArrayError> {
        let dimensions = old.shape.dimensions();
        if !dimensions.is_empty() && dimensions.len() < bounds.len() {
            return Err(wrong_count());
        }

        let mut slice = Vec::with_capacity(dimensions.len());
        for (position, [first, last]) in bounds.iter().enumerate() {
            let is_unbounded = || ArrayError::subscript("array slice subscript must provide both boundaries");
            let own = || dimensions.get(position).ok_or_else(is_unbounded);
            let lower = if *first == OPEN_START { own()?.lower } else { i64::from(*first) };
            let upper = if *last == OPEN_END { own()?.upper() } else { i64::from(*last) };
            if lower > upper && !dimensions.is_empty() {
                return Err(ArrayError::subscript("upper bound cannot be less than lower bound"));
            }
            slice.push(ArrayDimension { lower, length: upper - lower + 1 });
        }
        slice.extend(dimensions.iter().skip(bounds.len()));
        Self::try_new(old, &slice)
    }

    /// Adds the result to a builder, whose first source has the old elements, and whose second has the `new` ones.
    pub fn push_to(&self, builder: &mut ArraysBuilder<'_>, new: Range<usize>) -> Result<(), ArrayError> {
        if new.len() < self.slice.element_count() {
            return Err(ArrayError::subscript("source array too small"));
        }

        let lower = |shape: &ArrayShape| shape.dimensions()[0].lower;
        let gap = if self.old.shape.is_empty() { 0 } else { (lower(&self.old.shape) - lower(&self.shape)) as usize };
        builder.extend_with_nulls(gap);
        builder.extend(0, self.old.elements.clone());
        builder.extend_with_nulls(self.shape.element_count() - gap - self.old.elements.len());

        for (inner, position) in new.take(self.slice.element_count()).enumerate() {
            builder.replace(self.shape.position_in_slice(&self.slice, inner), 1, position);
        }
        builder.finish_array(&self.shape);
        Ok(())
    }

    fn try_new(old: ArrayLayout, slice: &[ArrayDimension]) -> Result<Self, ArrayError> {
        let shape = match (old.shape.dimensions(), slice) {
            ([], _) => ArrayShape::try_new(slice)?,
            ([own], [part]) => {
                let whole = ArrayDimension::between(own.lower.min(part.lower), own.upper().max(part.upper()));
                ArrayShape::try_new(&[whole])?
            }
            (own, _)
                if own.iter().zip(slice).all(|(own, part)| own.contains(part.lower) && own.contains(part.upper())) =>
            {
                old.shape
            }
            _ => return Err(ArrayError::subscript("array subscript out of range")),
        };
        Ok(Self { shape, old, slice: ArrayShape::try_new(slice)? })
    }
}

fn wrong_count() -> ArrayError {
    ArrayError::subscript("wrong number of array subscripts")
}
