//! Converts between lists of arrays and arrays with further dimensions.

use arrow::array::{Array, AsArray, ListArray};

use super::builder::ArraysBuilder;
use super::shape::{ArrayError, ArrayShape};
use super::trailer::ArrayLayout;
use crate::sqlstate::NULL_VALUE_NOT_ALLOWED;

/// PostgreSQL's two ways to make one array of several. Both need equal shapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StackingRules {
    /// `ARRAY[a, b]` takes NULL for an empty array.
    Constructor,
    /// `array_agg` and `ARRAY(SELECT ...)` reject NULL and empty arrays.
    Aggregate,
}

/// One array for each list of arrays.
pub fn stack(outer: &ListArray, rules: StackingRules) -> Result<ListArray, ArrayError> {
    let inner = outer.values().as_list::<i32>();
    let mut builder = ArraysBuilder::new(&[inner.values().as_ref()]);
    for row in 0..outer.len() {
        if outer.is_null(row) {
            builder.push_null();
            continue;
        }

        let members = ArrayLayout::of_row(outer, row);
        let mut common = None;
        for member in members.elements {
            let layout = ArrayLayout::of_row(inner, member);
            rules.check(inner.is_null(member), &layout.shape, common.get_or_insert(layout.shape))?;
            builder.extend(0, layout.elements);
        }

        let shape = match common {
            Some(common) if !common.is_empty() => {
                ArrayShape::try_new(&[members.shape.dimensions(), common.dimensions()].concat())?
            }
            _ => ArrayShape::default(),
        };
        builder.finish_array(&shape);
    }
    Ok(builder.finish()?)
}

/// One of the parts of the first array that have its last `depth` dimensions; `None` after the last one.
pub fn unstack(lists: &ListArray, depth: usize, index: usize) -> Result<Option<ListArray>, ArrayError> {
    let ArrayLayout { shape, elements } = ArrayLayout::of_row(lists, 0);
    let count = shape.dimensions().len();
    if !(1..=count).contains(&depth) {
        return Err(ArrayError::subscript(format!("slice dimension ({depth}) is out of the valid range 0..{count}")));
    }

    let part = ArrayShape::try_new(&shape.dimensions()[count - depth..])?;
    let Some(start) = elements.step_by(part.element_count()).nth(index) else { return Ok(None) };
    let mut builder = ArraysBuilder::new(&[lists.values().as_ref()]);
    builder.push(0, start..start + part.element_count(), &part);
    Ok(Some(builder.finish()?))
}

impl StackingRules {
    fn check(self, is_null: bool, shape: &ArrayShape, first: &ArrayShape) -> Result<(), ArrayError> {
        let message = match self {
            Self::Aggregate if is_null => {
                let message = "cannot accumulate null arrays".to_owned();
                return Err(ArrayError { sqlstate: NULL_VALUE_NOT_ALLOWED, message });
            }
            Self::Aggregate if first.is_empty() => "cannot accumulate empty arrays",
            _ if shape == first => return Ok(()),
            Self::Aggregate => "cannot accumulate arrays of different dimensionality",
            Self::Constructor => "multidimensional arrays must have array expressions with matching dimensions",
        };
        Err(ArrayError::subscript(message))
    }
}
