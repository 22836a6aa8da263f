//! `sum(DISTINCT ...)` and `avg(DISTINCT ...)` with a numeric without limits as the result.

use std::collections::HashMap;
use std::mem::size_of;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Accumulator;
use meridian_types::numeric::{Numeric, encode, key};

use crate::aggregate::numeric_sums::{NumericSum, scalar};
use crate::number::numerics::{NumericColumn, UNLIMITED};

/// The type of the state: a list of all distinct values.
pub(crate) fn state_type() -> DataType {
    DataType::List(Arc::new(Field::new_list_field(UNLIMITED, true)))
}

#[derive(Debug)]
pub(crate) struct DistinctSum {
    /// The values by their keys, so that 1.0 and 1.00 count once.
    values: HashMap<Vec<u8>, Numeric>,
    key_bytes: usize,
    is_average: bool,
}

impl DistinctSum {
    pub(crate) fn new(is_average: bool) -> Self {
        Self { values: HashMap::new(), key_bytes: 0, is_average }
    }

    fn add(&mut self, values: &ArrayRef) -> Result<()> {
        let numbers = NumericColumn::of(values)?;
        let mut bytes = Vec::new();
        for row in (0..values.len()).filter(|row| values.is_valid(*row)) {
            let value = numbers.value(row)?;
            bytes.clear();
            encode(&value, &mut bytes);
            let key = key(&bytes);
            if !self.values.contains_key(key) {
                self.key_bytes += key.len();
                self.values.insert(key.to_vec(), value);
            }
        }
        Ok(())
    }
}

impl Accumulator for DistinctSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let values: Vec<ScalarValue> = self.values.values().map(|value| scalar(Some(value))).collect();
        let mut sum = NumericSum::new(self.is_average);
        if !values.is_empty() {
            sum.update_batch(&[ScalarValue::iter_to_array(values)?])?;
        }
        sum.evaluate()
    }

    fn size(&self) -> usize {
        // The digits of a value take about as much memory as its key.
        size_of::<Self>() + self.values.capacity() * size_of::<(Vec<u8>, Numeric)>() + 2 * self.key_bytes
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values: Vec<ScalarValue> = self.values.values().map(|value| scalar(Some(value))).collect();
        Ok(vec![ScalarValue::List(ScalarValue::new_list_nullable(&values, &UNLIMITED))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        states[0].as_list::<i32>().iter().flatten().try_for_each(|values| self.add(&values))
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Decimal128Array, Int64Array};

    use super::*;

    #[test]
    fn distinct_ignores_trailing_zeros() {
        let one = Decimal128Array::from(vec![100, 250]).with_precision_and_scale(5, 2).unwrap();
        let (mut part, mut whole) = (DistinctSum::new(false), DistinctSum::new(false));
        part.update_batch(&[Arc::new(one)]).unwrap();
        whole.update_batch(&[Arc::new(Int64Array::from(vec![Some(1), None, Some(1)]))]).unwrap();
        let state = part.state().unwrap()[0].to_array().unwrap();
        assert_eq!(*state.data_type(), state_type());
        whole.merge_batch(&[state]).unwrap();
        assert_eq!(whole.evaluate().unwrap(), scalar(Some(&Numeric::of_decimal(350, 2))));
    }
}
