//! The dimensions of an array, and the arithmetic of its subscripts.

use std::fmt;

use arrow::error::ArrowError;

use crate::sqlstate::{ARRAY_SUBSCRIPT_ERROR, INTERNAL_ERROR, PROGRAM_LIMIT_EXCEEDED};

/// PostgreSQL's limit for the dimensions of an array.
pub const DIMENSIONS_MAX: usize = 6;
/// PostgreSQL's limit for the elements of an array.
const ELEMENTS_MAX: i64 = 134_217_727;

/// The dimensions of an array, the outermost first. An array without elements has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArrayShape {
    count: usize,
    /// The first `count` are in use, and the others are zero.
    dimensions: [ArrayDimension; DIMENSIONS_MAX],
}

/// A range of subscripts. Those of an [`ArrayShape`] fit an `i32`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArrayDimension {
    pub lower: i64,
    pub length: i64,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ArrayError {
    pub sqlstate: &'static str,
    pub message: String,
}

impl ArrayShape {
    /// The shape of a plain array.
    #[must_use]
    pub fn plain(length: usize) -> Self {
        let mut shape = Self::default();
        if length > 0 {
            shape.count = 1;
            shape.dimensions[0] = ArrayDimension::from_one(length as i64);
        }
        shape
    }

    /// Fails with 54000 beyond PostgreSQL's limits.
    pub fn try_new(dimensions: &[ArrayDimension]) -> Result<Self, ArrayError> {
        Self::check_dimension_count(dimensions.len())?;

        let mut element_count = 1_i64;
        for dimension in dimensions {
            element_count = element_count.saturating_mul(dimension.length);
            if dimension.length < 0 || element_count > ELEMENTS_MAX {
                return Err(ArrayError::limit(format!("array size exceeds the maximum allowed ({ELEMENTS_MAX})")));
            }
        }
        for ArrayDimension { lower, length } in dimensions {
            if i32::try_from(*lower).is_err() || i32::try_from(lower.saturating_add(*length)).is_err() {
                return Err(ArrayError::limit(format!("array lower bound is too large: {lower}")));
            }
        }

        let mut shape = Self::default();
        if element_count > 0 {
            shape.count = dimensions.len();
            shape.dimensions[..dimensions.len()].copy_from_slice(dimensions);
        }
        Ok(shape)
    }

    pub fn check_dimension_count(count: usize) -> Result<(), ArrayError> {
        if count > DIMENSIONS_MAX {
            let message =
                format!("number of array dimensions ({count}) exceeds the maximum allowed ({DIMENSIONS_MAX})");
            return Err(ArrayError::limit(message));
        }
        Ok(())
    }

    #[must_use]
    pub fn dimensions(&self) -> &[ArrayDimension] {
        &self.dimensions[..self.count]
    }

    /// The dimension with this number, which counts from 1.
    #[must_use]
    pub fn dimension(&self, number: i64) -> Option<ArrayDimension> {
        self.dimensions().get(usize::try_from(number).ok()?.checked_sub(1)?).copied()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.count <= 1 && self.begins_at_one()
    }

    #[must_use]
    pub fn begins_at_one(&self) -> bool {
        self.dimensions().iter().all(|dimension| dimension.lower == 1)
    }

    #[must_use]
    pub fn element_count(&self) -> usize {
        self.dimensions().iter().map(|dimension| dimension.length as usize).reduce(|all, one| all * one).unwrap_or(0)
    }

    /// The position of an element among all; `None` unless each dimension has a subscript within its bounds.
    pub fn position(&self, subscripts: impl ExactSizeIterator<Item = i64>) -> Option<usize> {
        if subscripts.len() != self.count || self.is_empty() {
            return None;
        }

        let mut position = 0;
        for (subscript, dimension) in subscripts.zip(self.dimensions()) {
            if !dimension.contains(subscript) {
                return None;
            }
            position = position * dimension.length + (subscript - dimension.lower);
        }
        Some(position as usize)
    }

    /// The position among all elements of the element that has the position `inner` within a slice.
    #[must_use]
    pub fn position_in_slice(&self, slice: &Self, mut inner: usize) -> usize {
        debug_assert_eq!(self.count, slice.count);
        let (mut position, mut stride) = (0, 1);
        for (own, part) in self.dimensions().iter().zip(slice.dimensions()).rev() {
            position += ((part.lower - own.lower) as usize + inner % part.length as usize) * stride;
            inner /= part.length as usize;
            stride *= own.length as usize;
        }
        position
    }

    /// The number of inner brackets that end before the element at `position`, and begin again.
    #[must_use]
    pub fn brackets_before(&self, position: usize) -> usize {
        let mut stride = 1;
        let begins_again = |dimension: &&ArrayDimension| {
            stride *= dimension.length as usize;
            position.is_multiple_of(stride)
        };
        self.dimensions().iter().skip(1).rev().take_while(begins_again).count()
    }

    /// The number of brackets around the first element. An empty array has one pair, too.
    #[must_use]
    pub fn depth(&self) -> usize {
        self.count.max(1)
    }

    /// The same lengths, with subscripts that begin at 1.
    #[must_use]
    pub fn renumbered(mut self) -> Self {
        self.dimensions[..self.count].iter_mut().for_each(|dimension| dimension.lower = 1);
        self
    }
}

/// Writes the bounds as `array_dims` does: `[1:2][0:3]`.
impl fmt::Display for ArrayShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.dimensions().iter().try_for_each(|dimension| write!(f, "[{}:{}]", dimension.lower, dimension.upper()))
    }
}

impl ArrayDimension {
    #[must_use]
    pub fn from_one(length: i64) -> Self {
        Self { lower: 1, length }
    }

    /// The subscripts from `lower` up to `upper`; none if `upper` is less.
    #[must_use]
    pub fn between(lower: i64, upper: i64) -> Self {
        Self { lower, length: upper.saturating_sub(lower).saturating_add(1).max(0) }
    }

    #[must_use]
    pub fn upper(self) -> i64 {
        self.lower + self.length - 1
    }

    #[must_use]
    pub fn contains(self, subscript: i64) -> bool {
        (self.lower..=self.upper()).contains(&subscript)
    }
}

impl ArrayError {
    #[must_use]
    pub fn subscript(message: impl Into<String>) -> Self {
        Self { sqlstate: ARRAY_SUBSCRIPT_ERROR, message: message.into() }
    }

    pub(super) fn limit(message: String) -> Self {
        Self { sqlstate: PROGRAM_LIMIT_EXCEEDED, message }
    }
}

impl From<ArrowError> for ArrayError {
    fn from(error: ArrowError) -> Self {
        let is_too_large = matches!(error, ArrowError::OffsetOverflowError(_));
        let sqlstate = if is_too_large { PROGRAM_LIMIT_EXCEEDED } else { INTERNAL_ERROR };
        Self { sqlstate, message: format!("could not build arrays: {error}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(bounds: &[(i64, i64)]) -> Result<ArrayShape, ArrayError> {
        let dimensions: Vec<_> = bounds.iter().map(|(lower, upper)| ArrayDimension::between(*lower, *upper)).collect();
        ArrayShape::try_new(&dimensions)
    }

    #[test]
    fn the_last_subscript_varies_fastest() {
        let whole = shape(&[(0, 1), (5, 7)]).unwrap();
        let at = |subscripts: &[i64]| whole.position(subscripts.iter().copied());
        assert_eq!([at(&[0, 5]), at(&[0, 7]), at(&[1, 6])], [Some(0), Some(2), Some(4)]);
        assert_eq!([at(&[0]), at(&[2, 5]), at(&[0, 4]), at(&[0, 5, 1])], [None; 4]);

        let slice = shape(&[(0, 1), (6, 7)]).unwrap();
        assert_eq!([0, 1, 2, 3].map(|inner| whole.position_in_slice(&slice, inner)), [1, 2, 4, 5]);
    }

    #[test]
    fn shapes_have_postgresqls_limits() {
        assert!(shape(&[(1, 3), (1, 0)]).unwrap().is_empty());
        let last = i64::from(i32::MAX);
        for bounds in [&[(1, 1); 7][..], &[(1, 20_000), (1, 20_000)], &[(last, last)], &[(i64::MIN, i64::MAX)]] {
            assert_eq!(shape(bounds).unwrap_err().sqlstate, "54000", "{bounds:?}");
        }
    }
}
