//! TimescaleDB's `histogram(value, min, max, nbuckets)`: the number of values in each of the buckets of equal width.
//! The first number counts values below `min`, the last one values from `max` on.

use std::mem::size_of_val;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Int32Type};
use datafusion::common::{Result, ScalarValue, internal_err, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility};
use meridian_builtins::failures::{function_error, no_such_function};
use meridian_builtins::number::width_bucket::double_bucket;
use meridian_builtins::string_budget::check_bytes;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, NUMERIC_VALUE_OUT_OF_RANGE};

#[derive(Debug, PartialEq, Eq, Hash)]
struct Histogram {
    signature: Signature,
}

pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    vec![Arc::new(AggregateUDF::from(Histogram { signature: Signature::user_defined(Volatility::Immutable) }))]
}

fn counts_type() -> DataType {
    SqlType::Array(Box::new(SqlType::Int4)).arrow()
}

impl AggregateUDFImpl for Histogram {
    fn name(&self) -> &'static str {
        "histogram"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if types.len() == 4 && types.iter().all(|given| given.is_numeric() || given.is_null()) {
            return Ok(vec![DataType::Float64, DataType::Float64, DataType::Float64, DataType::Int32]);
        }
        Err(no_such_function("histogram", types))
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(counts_type())
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        Ok(vec![Arc::new(Field::new(format_state_name(args.name, "counts"), counts_type(), true))])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return not_impl_err!("DISTINCT in histogram");
        }
        Ok(Box::new(Counts(Vec::new())))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

/// Counts per bucket; empty before the first value.
#[derive(Debug)]
struct Counts(Vec<i32>);

impl Counts {
    /// Creates the buckets, or checks that their number has not changed.
    fn prepare(&mut self, buckets: usize) -> Result<()> {
        if self.0.is_empty() {
            check_bytes(buckets.saturating_mul(size_of::<i32>()), 1)?;
            self.0 = vec![0; buckets];
        }
        if self.0.len() == buckets {
            return Ok(());
        }
        Err(function_error(INVALID_PARAMETER_VALUE, "number of buckets must not change between calls"))
    }

    fn add(&mut self, bucket: usize, count: i32) -> Result<()> {
        let Some(counted) = self.0.get_mut(bucket) else { return internal_err!("a histogram without bucket {bucket}") };
        *counted = counted
            .checked_add(count)
            .ok_or_else(|| function_error(NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range"))?;
        Ok(())
    }
}

impl Accumulator for Counts {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        let [values, lows, highs, counts] = columns else { return internal_err!("histogram takes four arguments") };
        let [values, lows, highs] = [values, lows, highs].map(|column| column.as_primitive::<Float64Type>());
        let counts = counts.as_primitive::<Int32Type>();
        for row in 0..values.len() {
            if columns.iter().any(|column| column.is_null(row)) {
                continue;
            }
            let (low, high, count) = (lows.value(row), highs.value(row), counts.value(row));
            if low > high {
                return Err(function_error(INVALID_PARAMETER_VALUE, "lower bound cannot exceed upper bound"));
            }
            let bucket = double_bucket(values.value(row), low, high, count)?;
            // The number of buckets was checked to be positive.
            self.prepare(count as usize + 2)?;
            self.add(bucket as usize, 1)?;
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [lists] = states else { return internal_err!("a histogram has one state") };
        for counts in lists.as_list::<i32>().iter().flatten() {
            self.prepare(counts.len())?;
            for (bucket, count) in counts.as_primitive::<Int32Type>().iter().flatten().enumerate() {
                self.add(bucket, count)?;
            }
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.0.is_empty() {
            return ScalarValue::try_from(&counts_type());
        }
        let counts: Vec<_> = self.0.iter().map(|count| ScalarValue::from(*count)).collect();
        Ok(ScalarValue::List(ScalarValue::new_list(&counts, &DataType::Int32, true)))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.capacity() * size_of::<i32>()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Float64Array, Int32Array};

    use super::*;

    fn columns(values: &[f64], buckets: i32) -> Vec<ArrayRef> {
        let column = |value: f64| -> ArrayRef { Arc::new(Float64Array::from(vec![value; values.len()])) };
        let buckets = Int32Array::from(vec![buckets; values.len()]);
        vec![Arc::new(Float64Array::from(values.to_vec())), column(0.0), column(10.0), Arc::new(buckets)]
    }

    #[test]
    fn values_are_counted_by_their_buckets() {
        let mut counts = Counts(Vec::new());
        assert!(counts.evaluate().unwrap().is_null());
        counts.update_batch(&columns(&[-1.0, 0.0, 4.9, 5.0, 10.0, 12.0], 2)).unwrap();
        assert_eq!(counts.0, [1, 2, 1, 2]);
        let mut merged = Counts(Vec::new());
        for _ in 0..2 {
            merged.merge_batch(&[counts.state().unwrap()[0].to_array().unwrap()]).unwrap();
        }
        assert_eq!(merged.0, [2, 4, 2, 4]);
        assert!(merged.update_batch(&columns(&[1.0], 3)).is_err());
        assert!(Counts(Vec::new()).update_batch(&columns(&[1.0], 0)).is_err());
    }
}
