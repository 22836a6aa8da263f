//! `var_pop`, `var_samp`, `stddev_pop` and `stddev_samp` of double precision numbers.
//!
//! As in PostgreSQL, an accumulator keeps the sum of squared distances from the mean. Each value updates it by the
//! method of Youngs and Cramer ("Some results relevant to choice of sum and sum-of-product algorithms", 1971). With
//! plain sums of squares, the digits that matter would be lost.

use std::collections::BTreeSet;
use std::mem::size_of_val;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array};
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF, Signature, Volatility,
};
use meridian_types::nan::CanonicalNan;
use meridian_types::sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;

use super::frame_queue::{FrameQueue, FrameSummary, LANES};
use crate::failures::{function_error, no_such_function};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DeviationKind {
    /// Whether the values are a sample. Then the divisor is one less than the count.
    is_sample: bool,
    /// Whether the result is the square root of the variance.
    is_deviation: bool,
}

impl DeviationKind {
    const ALL: [Self; 4] = [
        Self { is_sample: false, is_deviation: false },
        Self { is_sample: true, is_deviation: false },
        Self { is_sample: false, is_deviation: true },
        Self { is_sample: true, is_deviation: true },
    ];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    fn name(self) -> &'static str {
        match (self.is_sample, self.is_deviation) {
            (false, false) => "var_pop",
            (true, false) => "var_samp",
            (false, true) => "stddev_pop",
            (true, true) => "stddev_samp",
        }
    }

    pub(crate) fn of(self, moments: VarianceMoments) -> Option<f64> {
        let divisor = moments.count - f64::from(u8::from(self.is_sample));
        let variance = (divisor > 0.0).then(|| moments.squares / divisor)?;
        Some(if self.is_deviation { variance.sqrt() } else { variance }.with_one_nan())
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Deviation {
    kind: DeviationKind,
    signature: Signature,
}

pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    let function = |kind| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(AggregateUDF::from(Deviation { kind, signature }))
    };
    DeviationKind::ALL.into_iter().map(function).collect()
}

/// The state of the calculation after some values.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct VarianceMoments {
    #[prost(double, tag = "1")]
    pub count: f64,
    #[prost(double, tag = "2")]
    pub sum: f64,
    /// Sum of the squared distances from the mean.
    #[prost(double, tag = "3")]
    pub squares: f64,
}

impl VarianceMoments {
    pub fn add(&mut self, value: f64) -> Result<()> {
        let before = *self;
        self.count += 1.0;
        self.sum += value;
        if before.count == 0.0 {
            // A single finite value has the distance 0 from the mean.
            self.squares = if value.is_finite() { 0.0 } else { f64::NAN };
            return Ok(());
        }
        let distance = value * self.count - self.sum;
        self.squares += distance * distance / (self.count * before.count);
        if self.sum.is_infinite() || self.squares.is_infinite() {
            if before.sum.is_finite() && value.is_finite() {
                return Err(overflow());
            }
            self.squares = f64::NAN;
        }
        Ok(())
    }

    pub fn merge(&mut self, other: Self) -> Result<()> {
        if other.count == 0.0 {
            return Ok(());
        }
        if self.count == 0.0 {
            *self = other;
            return Ok(());
        }
        let count = self.count + other.count;
        let squares = self.squares + other.squares + self.squares_between(other);
        let sum = self.sum + other.sum;
        if (sum.is_infinite() && self.sum.is_finite() && other.sum.is_finite())
            || (squares.is_infinite() && self.squares.is_finite() && other.squares.is_finite())
        {
            return Err(overflow());
        }
        *self = Self { count, sum, squares };
        Ok(())
    }

    /// The part of the combined sum of squares that comes from the distance between the two means.
    fn squares_between(self, other: Self) -> f64 {
        // Means would be rounded, while products of whole numbers are exact.
        let distance = self.sum * other.count - other.sum * self.count;
        let counts = self.count * other.count;
        let count = self.count + other.count;
        if distance.is_finite() {
            return distance / (counts * count) * distance;
        }
        let distance = self.sum / self.count - other.sum / other.count;
        counts * distance * distance / count
    }
}

impl FrameSummary for VarianceMoments {
    type Value = f64;

    fn add(&mut self, value: f64) -> Result<()> {
        VarianceMoments::add(self, value)
    }

    fn merge(&mut self, later: Self) -> Result<()> {
        VarianceMoments::merge(self, later)
    }

    fn of_lanes(values: &[f64]) -> Option<[Self; LANES]> {
        let mut sums: [f64; LANES] = *values.first_chunk()?;
        let mut squares = [0.0; LANES];
        let mut count = 1.0;
        for step in values.windows(LANES).skip(1) {
            let divisor = (count + 1.0) * count;
            count += 1.0;
            for ((sum, squares), value) in sums.iter_mut().zip(&mut squares).zip(step) {
                *sum += value;
                let distance = value * count - *sum;
                *squares += distance * distance / divisor;
            }
        }

        // Only single steps tell an overflow from an infinite value.
        let is_finite = sums.iter().chain(&squares).all(|number| number.is_finite());
        is_finite.then(|| std::array::from_fn(|lane| Self { count, sum: sums[lane], squares: squares[lane] }))
    }
}

pub(super) fn overflow() -> datafusion::common::DataFusionError {
    function_error(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow")
}

impl AggregateUDFImpl for Deviation {
    fn name(&self) -> &str {
        self.kind.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if let [argument] = types
            && (argument.is_numeric() || argument.is_null())
        {
            return Ok(vec![DataType::Float64]);
        }
        Err(no_such_function(self.name(), types))
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        if args.is_distinct {
            let list = DataType::new_list(DataType::Float64, true);
            return Ok(vec![Arc::new(Field::new(format_state_name(args.name, "distinct"), list, true))]);
        }
        let field = |name| Arc::new(Field::new(format_state_name(args.name, name), DataType::Float64, true));
        Ok(["count", "sum", "squares"].into_iter().map(field).collect())
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(if args.is_distinct {
            Box::new(DistinctDeviation { kind: self.kind, values: BTreeSet::new() })
        } else {
            Box::new(DeviationAccumulator { kind: self.kind, moments: VarianceMoments::default() })
        })
    }

    fn create_sliding_accumulator(&self, _args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(SlidingDeviation { kind: self.kind, values: FrameQueue::new() }))
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        !args.is_distinct
    }

    fn create_groups_accumulator(&self, _args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(GroupedDeviations { kind: self.kind, moments: Vec::new() }))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

fn numbers(column: &ArrayRef) -> &Float64Array {
    column.as_primitive::<Float64Type>()
}

/// The moments of each row of a state.
fn moments_of(states: &[ArrayRef]) -> Result<impl Iterator<Item = VarianceMoments> + '_> {
    let [counts, sums, squares] = states else { return internal_err!("a deviation has three states") };
    let (counts, sums, squares) = (numbers(counts).values(), numbers(sums).values(), numbers(squares).values());
    let moments = counts.iter().zip(sums.iter()).zip(squares.iter());
    Ok(moments.map(|((count, sum), squares)| VarianceMoments { count: *count, sum: *sum, squares: *squares }))
}

/// The accumulator for all rows.
#[derive(Debug)]
struct DeviationAccumulator {
    kind: DeviationKind,
    moments: VarianceMoments,
}

impl Accumulator for DeviationAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        numbers(&values[0]).iter().flatten().try_for_each(|value| self.moments.add(value))
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        moments_of(states)?.try_for_each(|moments| self.moments.merge(moments))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let VarianceMoments { count, sum, squares } = self.moments;
        Ok([count, sum, squares].map(|value| ScalarValue::Float64(Some(value))).into())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::Float64(self.kind.of(self.moments)))
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}

/// The accumulator for the frame of a window.
#[derive(Debug)]
struct SlidingDeviation {
    kind: DeviationKind,
    values: FrameQueue<VarianceMoments>,
}

impl Accumulator for SlidingDeviation {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.push(numbers(&values[0]).iter().flatten());
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.pop(values[0].len() - values[0].null_count())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        internal_err!("a window has no partial states")
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window has no partial states")
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::Float64(self.kind.of(self.values.summarize()?)))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.heap_bytes()
    }
}

/// The accumulator for distinct values. Its state is a list of them.
#[derive(Debug)]
struct DistinctDeviation {
    kind: DeviationKind,
    /// Bit patterns of the values.
    values: BTreeSet<u64>,
}

impl Accumulator for DistinctDeviation {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.extend(numbers(&values[0]).iter().flatten().map(f64::to_bits));
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [lists] = states else { return internal_err!("distinct values have one state") };
        lists.as_list::<i32>().iter().flatten().try_for_each(|values| self.update_batch(&[values]))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values: Vec<_> = self.values.iter().map(|bits| ScalarValue::from(f64::from_bits(*bits))).collect();
        Ok(vec![ScalarValue::List(ScalarValue::new_list(&values, &DataType::Float64, true))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut moments = VarianceMoments::default();
        self.values.iter().try_for_each(|bits| moments.add(f64::from_bits(*bits)))?;
        Ok(ScalarValue::Float64(self.kind.of(moments)))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.len() * size_of::<u64>() * 2
    }
}

/// The accumulator for groups.
struct GroupedDeviations {
    kind: DeviationKind,
    moments: Vec<VarianceMoments>,
}

impl GroupsAccumulator for GroupedDeviations {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.moments.resize(total_num_groups, VarianceMoments::default());
        let is_wanted = |row: usize| filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
        for (row, (value, group)) in numbers(&values[0]).iter().zip(group_indices).enumerate() {
            if let Some(value) = value.filter(|_| is_wanted(row)) {
                self.moments[*group].add(value)?;
            }
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.moments.resize(total_num_groups, VarianceMoments::default());
        let mut rows = moments_of(states)?.zip(group_indices);
        rows.try_for_each(|(moments, group)| self.moments[*group].merge(moments))
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let moments = emit_to.take_needed(&mut self.moments);
        Ok(Arc::new(moments.into_iter().map(|moments| self.kind.of(moments)).collect::<Float64Array>()))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(columns_of(&emit_to.take_needed(&mut self.moments)))
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let one = |(row, value): (usize, Option<f64>)| {
            let mut moments = VarianceMoments::default();
            let is_wanted = filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
            value.filter(|_| is_wanted).map_or(Ok(()), |value| moments.add(value)).map(|()| moments)
        };
        let moments = numbers(&values[0]).iter().enumerate().map(one).collect::<Result<Vec<_>>>()?;
        Ok(columns_of(&moments))
    }

    fn size(&self) -> usize {
        self.moments.capacity() * size_of::<VarianceMoments>()
    }
}

fn columns_of(moments: &[VarianceMoments]) -> Vec<ArrayRef> {
    let column = |part: fn(&VarianceMoments) -> f64| -> ArrayRef {
        Arc::new(Float64Array::from_iter_values(moments.iter().map(part)))
    };
    vec![column(|moments| moments.count), column(|moments| moments.sum), column(|moments| moments.squares)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moments(values: &[f64]) -> VarianceMoments {
        let mut moments = VarianceMoments::default();
        values.iter().for_each(|value| moments.add(*value).unwrap());
        moments
    }

    const POPULATION: DeviationKind = DeviationKind { is_sample: false, is_deviation: false };
    const SAMPLE: DeviationKind = DeviationKind { is_sample: true, is_deviation: false };

    #[test]
    fn small_variance_of_large_values_is_precise() {
        let values = [100_000_003.0, 100_000_004.0, 100_000_006.0, 100_000_007.0];
        assert_eq!(POPULATION.of(moments(&values)), Some(2.5));
        let mut merged = moments(&values[..1]);
        merged.merge(moments(&values[1..])).unwrap();
        let error = POPULATION.of(merged).unwrap() - 2.5;
        assert!(error.abs() < 1e-12, "{error}");
    }

    #[test]
    fn non_finite_values_have_no_deviation() {
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            assert!(POPULATION.of(moments(&[value])).unwrap().is_nan());
            assert!(POPULATION.of(moments(&[1.0, value])).unwrap().is_nan());
        }
        assert_eq!((POPULATION.of(moments(&[5.0])), SAMPLE.of(moments(&[5.0]))), (Some(0.0), None));
        assert_eq!(POPULATION.of(VarianceMoments::default()), None);
        let mut large = moments(&[1e200]);
        assert!(large.add(-1e200).is_err());
    }
}
