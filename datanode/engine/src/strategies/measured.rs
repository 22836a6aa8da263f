//! Input of the measures: values of rows, or of series blocks that stand for their rows. Every array has one entry for
//! each.

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, Float64Array, Int64Array};
use arrow::buffer::NullBuffer;
use arrow::compute::cast;
use arrow::datatypes::DataType;

use super::runs::integers;
use crate::error::{EngineError, flaw};
use crate::scan::BucketMeasure;

/// Rows or series blocks, in the order of the row group.
pub(super) struct MeasureInput {
    /// Time of the first and of the last row; for a single row both are its own time.
    firsts: Int64Array,
    lasts: Int64Array,
    /// Values for each measure.
    values: Vec<Option<MeasureValues>>,
}

/// A column's values as numbers.
pub(super) enum MeasureValues {
    Int(Int64Array),
    Float(Float64Array),
    Decimal(Decimal128Array),
    /// Number of rows, or of values that are not NULL, in each series block.
    Counts(Int64Array),
    /// Values of another type, of which only NULLs matter.
    Other(ArrayRef),
}

impl MeasureInput {
    /// `arrays`: one per measure. `None`: a row has no time.
    pub fn of_rows<'a>(
        times: &ArrayRef,
        arrays: impl Iterator<Item = Option<&'a ArrayRef>>,
    ) -> Result<Option<Self>, EngineError> {
        let Some(times) = integers(times) else { return Ok(None) };
        let values = arrays.map(|array| array.map(MeasureValues::of).transpose()).collect::<Result<_, _>>()?;
        Ok(Some(Self::of_times(&times, &times, values)))
    }

    /// Both arrays must come from [`integers`].
    pub fn of_times(firsts: &ArrayRef, lasts: &ArrayRef, values: Vec<Option<MeasureValues>>) -> Self {
        Self { firsts: firsts.as_primitive().clone(), lasts: lasts.as_primitive().clone(), values }
    }

    pub fn len(&self) -> usize {
        self.firsts.len()
    }

    pub fn firsts(&self) -> &[i64] {
        self.firsts.values()
    }

    pub fn lasts(&self) -> &[i64] {
        self.lasts.values()
    }

    /// Values for the measure at position `at`.
    pub fn values(&self, at: usize) -> Option<&MeasureValues> {
        self.values.get(at)?.as_ref()
    }
}

impl MeasureValues {
    pub fn of(array: &ArrayRef) -> Result<Self, EngineError> {
        Ok(match array.data_type() {
            DataType::Float64 => Self::Float(array.as_primitive().clone()),
            DataType::Float32 => Self::Float(cast(array, &DataType::Float64).map_err(flaw)?.as_primitive().clone()),
            DataType::Decimal128(..) => Self::Decimal(array.as_primitive().clone()),
            DataType::Int64 => Self::Int(array.as_primitive().clone()),
            DataType::Int16 | DataType::Int32 | DataType::Timestamp(..) | DataType::Time64(_) => {
                Self::Int(cast(array, &DataType::Int64).map_err(flaw)?.as_primitive().clone())
            }
            DataType::Date32 => {
                let days = cast(array, &DataType::Int32).map_err(flaw)?;
                Self::Int(cast(&days, &DataType::Int64).map_err(flaw)?.as_primitive().clone())
            }
            _ => Self::Other(ArrayRef::clone(array)),
        })
    }

    pub fn nulls(&self) -> Option<&NullBuffer> {
        let nulls = match self {
            Self::Int(array) => array.nulls(),
            Self::Float(array) => array.nulls(),
            Self::Decimal(array) => array.nulls(),
            Self::Other(array) => array.nulls(),

            Self::Counts(_) => None,
        };
        nulls.filter(|nulls| nulls.null_count() > 0)
    }

    pub fn ints(&self) -> &[i64] {
        if let Self::Int(array) = self { array.values() } else { &[] }
    }

    pub fn decimals(&self) -> &[i128] {
        if let Self::Decimal(array) = self { array.values() } else { &[] }
    }

    pub fn floats(&self) -> &[f64] {
        if let Self::Float(array) = self { array.values() } else { &[] }
    }
}

/// Whether the measure can be computed here for a column of this type.
pub(super) fn can_measure(measure: BucketMeasure, data_type: &DataType) -> bool {
    use DataType::{Decimal128, Float32, Float64, Int16, Int32, Int64};
    let is_number = matches!(data_type, Int16 | Int32 | Int64 | Float32 | Float64 | Decimal128(..));
    let is_time = matches!(data_type, DataType::Date32 | DataType::Timestamp(..) | DataType::Time64(_));
    match measure {
        BucketMeasure::Rows | BucketMeasure::FirstTime | BucketMeasure::LastTime | BucketMeasure::Count(_) => true,
        BucketMeasure::Sum(_) => is_number,
        BucketMeasure::Min(_) | BucketMeasure::Max(_) | BucketMeasure::First(_) | BucketMeasure::Last(_) => {
            is_number || is_time
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_of_numbers_and_extremes_of_what_is_held_as_one() {
        assert!(can_measure(BucketMeasure::Sum(0), &DataType::Float32));
        assert!(can_measure(BucketMeasure::Sum(0), &DataType::Int64));
        assert!(can_measure(BucketMeasure::Sum(0), &DataType::Decimal128(12, 2)));
        assert!(!can_measure(BucketMeasure::Sum(0), &DataType::Date32));
        assert!(can_measure(BucketMeasure::Last(0), &DataType::Date32));
        assert!(!can_measure(BucketMeasure::Max(0), &DataType::Utf8));
        assert!(can_measure(BucketMeasure::Count(0), &DataType::Utf8));
    }
}
