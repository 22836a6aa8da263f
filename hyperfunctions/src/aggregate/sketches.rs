//! `percentile_agg(value)` and `approx_percentile(fraction, sketch)`. The sketch counts values in buckets whose widths
//! grow with their values, so that each percentile has the same relative error. If there are too many buckets, each two
//! neighbours become one (Epicoco et al., "UDDSketch: Accurate Tracking of Quantiles in Data Streams", 2020).

use std::collections::BTreeMap;
use std::mem::size_of_val;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Float64Array, Int64Array, ListArray, StructArray};
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Float64Type, Int64Type};
use datafusion::common::{DataFusionError, Result, ScalarValue, internal_err, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility,
};

use crate::aggregate::summaries::one_number;
use crate::failures::refusal;

/// Number of buckets of a sketch, as TimescaleDB's toolkit has it.
const BUCKETS_MAX: usize = 200;
/// Relative error as long as no buckets were merged.
const ERROR: f64 = 0.001;
/// Added to the exponents of buckets, so that the number of a bucket with positive values is positive.
const MIDDLE: i64 = 1 << 40;
/// Buckets of the infinity and of NaN, which is greater.
const INFINITY: i64 = i64::MAX - 1;
const NAN: i64 = i64::MAX;

pub(crate) fn aggregates() -> Vec<Arc<AggregateUDF>> {
    vec![Arc::new(AggregateUDF::from(PercentileAgg { signature: Signature::user_defined(Volatility::Immutable) }))]
}

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Arc::new(ScalarUDF::from(ApproxPercentile { signature: Signature::user_defined(Volatility::Immutable) }))]
}

fn numbers() -> DataType {
    DataType::new_list(DataType::Int64, true)
}

fn sketch_fields() -> Fields {
    let field = |(name, data_type)| Field::new(name, data_type, true);
    [("sketch_merges", DataType::Int64), ("buckets", numbers()), ("counts", numbers())].into_iter().map(field).collect()
}

/// Counts of values by buckets. The order of the buckets' numbers is that of the values.
#[derive(Clone, Debug, Default, PartialEq)]
struct Sketch {
    /// How often neighbours became one bucket.
    merges: i64,
    counts: BTreeMap<i64, i64>,
}

impl Sketch {
    /// Ratio of the bounds of a bucket.
    fn growth(&self) -> f64 {
        ((1.0 + ERROR) / (1.0 - ERROR)).powf((self.merges as f64).exp2())
    }

    fn bucket(&self, value: f64) -> i64 {
        let bucket = match value.abs() {
            0.0 => 0,
            size if size.is_nan() => return NAN,
            size if size.is_infinite() => INFINITY,
            // Exponents of doubles lie far below `MIDDLE`.
            size => MIDDLE + (size.ln() / self.growth().ln()).ceil() as i64,
        };
        if value < 0.0 { -bucket } else { bucket }
    }

    fn value(&self, bucket: i64) -> f64 {
        let size = match bucket.abs() {
            0 => 0.0,
            NAN => return f64::NAN,
            INFINITY => f64::INFINITY,
            size => {
                let growth = self.growth();
                // The value with the same relative error to both bounds.
                2.0 * growth.powf((size - MIDDLE) as f64) / (1.0 + growth)
            }
        };
        if bucket < 0 { -size } else { size }
    }

    fn add(&mut self, bucket: i64, count: i64) {
        *self.counts.entry(bucket).or_default() += count;
    }

    fn limit(&mut self) {
        while self.counts.len() > BUCKETS_MAX {
            self.merge_neighbours();
        }
    }

    fn merge_neighbours(&mut self) {
        self.merges += 1;
        for (bucket, count) in std::mem::take(&mut self.counts) {
            let merged = match bucket.abs() {
                size @ (0 | INFINITY | NAN) => size,
                size => MIDDLE + (size - MIDDLE + 1).div_euclid(2),
            };
            self.add(if bucket < 0 { -merged } else { merged }, count);
        }
    }

    fn merge(&mut self, mut other: Self) {
        while self.merges < other.merges {
            self.merge_neighbours();
        }
        while other.merges < self.merges {
            other.merge_neighbours();
        }
        for (bucket, count) in other.counts {
            self.add(bucket, count);
        }
        self.limit();
    }

    fn percentile(&self, fraction: f64) -> Option<f64> {
        let count: i64 = self.counts.values().sum();
        let mut left = (fraction * (count - 1) as f64) as i64;
        for (bucket, count) in &self.counts {
            if left < *count {
                return Some(self.value(*bucket));
            }
            left -= count;
        }
        None
    }

    fn state(&self) -> Vec<ScalarValue> {
        let list = |numbers: Vec<i64>| {
            let numbers: Vec<_> = numbers.into_iter().map(ScalarValue::from).collect();
            ScalarValue::List(ScalarValue::new_list(&numbers, &DataType::Int64, true))
        };
        let buckets = list(self.counts.keys().copied().collect());
        vec![ScalarValue::from(self.merges), buckets, list(self.counts.values().copied().collect())]
    }

    /// Reads a row of the columns that `state` makes.
    fn read(merges: &Int64Array, buckets: &ListArray, counts: &ListArray, row: usize) -> Self {
        let (buckets, counts) = (buckets.value(row), counts.value(row));
        let buckets = buckets.as_primitive::<Int64Type>().values().iter().copied();
        let counts = buckets.zip(counts.as_primitive::<Int64Type>().values().iter().copied());
        Self { merges: merges.value(row), counts: counts.collect() }
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct PercentileAgg {
    signature: Signature,
}

impl AggregateUDFImpl for PercentileAgg {
    fn name(&self) -> &'static str {
        "percentile_agg"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        one_number(self.name(), types)
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Struct(sketch_fields()))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let field = |field: &FieldRef| {
            Arc::new(Field::new(format_state_name(args.name, field.name()), field.data_type().clone(), true))
        };
        Ok(sketch_fields().iter().map(field).collect())
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return not_impl_err!("DISTINCT in percentile_agg");
        }
        Ok(Box::new(Sketch::default()))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

impl Accumulator for Sketch {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for value in values[0].as_primitive::<Float64Type>().iter().flatten() {
            let bucket = self.bucket(value);
            self.add(bucket, 1);
            self.limit();
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [merges, buckets, counts] = states else { return internal_err!("a sketch has three states") };
        let (merges, buckets, counts) = (merges.as_primitive(), buckets.as_list(), counts.as_list());
        (0..merges.len()).for_each(|row| self.merge(Self::read(merges, buckets, counts, row)));
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(Self::state(self))
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.counts.is_empty() {
            return ScalarValue::try_from(&DataType::Struct(sketch_fields()));
        }
        let columns = Self::state(self).iter().map(ScalarValue::to_array).collect::<Result<Vec<_>>>()?;
        Ok(ScalarValue::Struct(Arc::new(StructArray::try_new(sketch_fields(), columns, None)?)))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.counts.len() * 2 * size_of::<(i64, i64)>()
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ApproxPercentile {
    signature: Signature,
}

impl ScalarUDFImpl for ApproxPercentile {
    fn name(&self) -> &'static str {
        "approx_percentile"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let sketch = DataType::Struct(sketch_fields());
        match types {
            [fraction, given] if (fraction.is_numeric() || fraction.is_null()) && *given == sketch => {
                Ok(vec![DataType::Float64, sketch])
            }
            _ => {
                let name = |given: &DataType| if given.is_nested() { "summary".to_owned() } else { given.to_string() };
                let types: Vec<_> = types.iter().map(name).collect();
                Err(DataFusionError::Plan(format!("function approx_percentile({}) does not exist", types.join(", "))))
            }
        }
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args.args.iter().map(|value| value.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
        let [fractions, sketches] = columns.as_slice() else {
            return internal_err!("approx_percentile takes a fraction and a sketch");
        };
        let (fractions, sketches) = (fractions.as_primitive::<Float64Type>(), sketches.as_struct());
        let [merges, buckets, counts] = sketches.columns() else { return internal_err!("a sketch has three columns") };
        let (merges, buckets, counts) = (merges.as_primitive(), buckets.as_list(), counts.as_list());
        let percentile = |row: usize| -> Result<Option<f64>> {
            if fractions.is_null(row) || sketches.is_null(row) {
                return Ok(None);
            }
            let fraction = fractions.value(row);
            if !(0.0..=1.0).contains(&fraction) {
                return Err(refusal("22003", format!("percentile value {fraction} is not between 0 and 1")));
            }
            Ok(Sketch::read(merges, buckets, counts, row).percentile(fraction))
        };
        let values = (0..sketches.len()).map(percentile).collect::<Result<Float64Array>>()?;
        Ok(ColumnarValue::Array(Arc::new(values)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sketch(values: impl IntoIterator<Item = f64>) -> Sketch {
        let mut sketch = Sketch::default();
        let values: ArrayRef = Arc::new(Float64Array::from_iter_values(values));
        sketch.update_batch(&[values]).unwrap();
        sketch
    }

    #[track_caller]
    fn near(found: Option<f64>, expected: f64, error: f64) {
        let found = found.unwrap();
        assert!((found - expected).abs() <= error * expected.abs(), "{found}, not {expected}");
    }

    #[test]
    fn percentiles_have_a_small_relative_error() {
        let few = sketch([5.0, 1.0, 100.0, -7.0, 0.0]);
        for (fraction, expected) in [(0.0, -7.0), (0.25, 0.0), (0.5, 1.0), (0.75, 5.0), (1.0, 100.0)] {
            near(few.percentile(fraction), expected, ERROR * 1.01);
        }
        let many = sketch((1..=100_000).map(f64::from));
        assert!(many.counts.len() <= BUCKETS_MAX && many.merges > 0);
        for fraction in [0.01, 0.5, 0.99] {
            near(many.percentile(fraction), fraction * 1e5, 0.04);
        }
        assert_eq!(Sketch::default().percentile(0.5), None);
    }

    #[test]
    fn infinities_are_the_ends() {
        let values = sketch([f64::NAN, f64::NEG_INFINITY, 3.0, f64::INFINITY]);
        assert_eq!(values.percentile(0.0), Some(f64::NEG_INFINITY));
        assert!(values.percentile(1.0).unwrap().is_nan());
        let mut merged = values.clone();
        merged.merge_neighbours();
        assert_eq!(merged.percentile(0.7), Some(f64::INFINITY));
    }

    #[test]
    fn parts_make_the_whole() {
        let (low, high) = (sketch((1..=300).map(f64::from)), sketch([1e6, 2e6]));
        let mut whole = Sketch::default();
        for part in [low, high] {
            let states: Vec<_> = part.state().iter().map(|state| state.to_array().unwrap()).collect();
            whole.merge_batch(&states).unwrap();
        }
        assert_eq!(whole, sketch((1..=300).map(f64::from).chain([1e6, 2e6])));
    }
}
