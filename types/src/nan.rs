//! SQL has one NaN, which is greater than every number. Arrow compares floats by their bits: NaNs differ, and the one
//! that a processor makes of `inf - inf` is less than every number. So whatever reads or computes floats hands on
//! [`f64::NAN`] alone.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray};
use arrow::datatypes::{ArrowPrimitiveType, DataType, Float32Type, Float64Type};

pub trait CanonicalNan: Sized {
    #[must_use]
    fn with_one_nan(self) -> Self;
}

impl CanonicalNan for f64 {
    fn with_one_nan(self) -> Self {
        if self.is_nan() { Self::NAN } else { self }
    }
}

impl CanonicalNan for f32 {
    fn with_one_nan(self) -> Self {
        if self.is_nan() { Self::NAN } else { self }
    }
}

impl CanonicalNan for ArrayRef {
    fn with_one_nan(self) -> Self {
        changed(&self).unwrap_or(self)
    }
}

/// `None` if the values hold no NaN.
fn changed(values: &ArrayRef) -> Option<ArrayRef> {
    match values.data_type() {
        DataType::Float64 => changed_floats::<Float64Type>(values, f64::is_nan),
        DataType::Float32 => changed_floats::<Float32Type>(values, f32::is_nan),
        DataType::List(item) => {
            let lists = values.as_list::<i32>();
            let elements = changed(lists.values())?;
            Some(Arc::new(ListArray::new(Arc::clone(item), lists.offsets().clone(), elements, lists.nulls().cloned())))
        }
        _ => None,
    }
}

fn changed_floats<T: ArrowPrimitiveType<Native: CanonicalNan>>(
    values: &ArrayRef,
    is_nan: impl Fn(T::Native) -> bool,
) -> Option<ArrayRef> {
    let floats = values.as_primitive::<T>();
    // Without an early exit the search is vectorised.
    let has_nan = floats.values().iter().fold(false, |found, value| found | is_nan(*value));
    has_nan.then(|| Arc::new(floats.unary::<_, T>(CanonicalNan::with_one_nan)) as ArrayRef)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_normalize_nans_but_not_zeros() {
        let values = [-f64::NAN, f64::from_bits(f64::NAN.to_bits() + 1), -0.0].map(Some);
        let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Float64Type, _, _>([Some(values)]));
        let elements = lists.with_one_nan().as_list::<i32>().value(0);
        let bits: Vec<u64> =
            elements.as_primitive::<Float64Type>().values().iter().map(|value| value.to_bits()).collect();
        assert_eq!(bits, [f64::NAN, f64::NAN, -0.0].map(f64::to_bits));
    }
}
