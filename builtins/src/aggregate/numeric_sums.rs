//! Exact sums and averages of numerics without limits, with PostgreSQL's number of digits.

use std::collections::BTreeMap;
use std::mem::size_of_val;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, UInt64Array};
use arrow::compute::nullif;
use arrow::datatypes::{UInt64Type, i256};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use meridian_types::numeric::{Numeric, ShortNumeric, encode, round};

use crate::number::numerics::{NumericColumn, collect, numeric_error, of_wide_decimal};

/// The sum of all rows.
#[derive(Clone, Debug)]
pub(crate) struct NumericSum {
    /// The sum of the short values since it last overflowed.
    short: ShortNumeric,
    /// All other values; `None` until there is one.
    long: Option<Box<LongSum>>,
    /// Number of values that are not NULL.
    count: u64,
    is_average: bool,
}

/// NaN and infinities are only counted, so that they can be removed again from the frame of a window.
#[derive(Clone, Debug)]
struct LongSum {
    finite: Numeric,
    /// The short sums that have overflowed at `wide_scale`. The squares of quotients do that every few rows.
    wide: i256,
    wide_scale: u32,
    nans: i64,
    infinities: i64,
    negative_infinities: i64,
}

impl NumericSum {
    pub(crate) fn new(is_average: bool) -> Self {
        Self { short: ShortNumeric::default(), long: None, count: 0, is_average }
    }

    #[inline(always)]
    fn add(&mut self, numbers: &NumericColumn, row: usize) -> Result<()> {
        match numbers.short(row).and_then(|value| self.short.plus(value)) {
            Some(sum) => {
                self.short = sum;
                Ok(())
            }
            None => self.add_long(numbers, row, 1),
        }
    }

    fn remove(&mut self, numbers: &NumericColumn, row: usize) -> Result<()> {
        match numbers.short(row).and_then(|value| self.short.minus(value)) {
            Some(sum) => {
                self.short = sum;
                Ok(())
            }
            None => self.add_long(numbers, row, -1),
        }
    }

    /// Adds a value with the sign 1 or -1. The short sum moves along with it, which makes room for further values.
    #[cold]
    fn add_long(&mut self, numbers: &NumericColumn, row: usize, sign: i64) -> Result<()> {
        let long = self.long.get_or_insert_with(|| Box::new(LongSum::new()));
        long.add_short(std::mem::take(&mut self.short))?;

        if let Some(value) = numbers.short(row) {
            self.short = if sign < 0 { value.negated() } else { value };
            return Ok(());
        }
        match numbers.value(row)? {
            Numeric::NaN => long.nans += sign,
            Numeric::Infinity => long.infinities += sign,
            Numeric::NegInfinity => long.negative_infinities += sign,
            value => {
                let value = if sign < 0 { value.negated() } else { value };
                long.finite = long.finite.plus(&value).map_err(numeric_error)?;
            }
        }
        Ok(())
    }

    /// `None` if there are no values.
    fn sum(&self) -> Result<Option<Numeric>> {
        if self.count == 0 {
            return Ok(None);
        }

        let Some(long) = &self.long else { return Ok(Some(self.short.into())) };
        Ok(Some(match (long.nans, long.infinities, long.negative_infinities) {
            (0, 0, 0) => long.total()?.plus(&self.short.into()).map_err(numeric_error)?,
            (0, _, 0) => Numeric::Infinity,
            (0, 0, _) => Numeric::NegInfinity,
            _ => Numeric::NaN,
        }))
    }

    /// The sum or average; `None` if there are no values.
    fn result(&self) -> Result<Option<Numeric>> {
        self.sum()?.map(|sum| self.finish(sum)).transpose()
    }

    fn finish(&self, sum: Numeric) -> Result<Numeric> {
        if !self.is_average {
            return Ok(sum);
        }

        if let Numeric::Finite(sum) = &sum
            && let Some((sum, count)) = ShortNumeric::of_decimal(sum).zip(ShortNumeric::new(self.count.into(), 0))
            && let Some(average) = sum.divided_by(count)
        {
            return Ok(average.into());
        }
        sum.divided_by(&Numeric::of_integer(self.count.into())).map_err(numeric_error)
    }

    fn add_all(&mut self, values: &ArrayRef) -> Result<()> {
        let numbers = NumericColumn::of(values)?;
        match values.nulls() {
            Some(nulls) => nulls.valid_indices().try_for_each(|row| self.add(&numbers, row)),
            None => (0..values.len()).try_for_each(|row| self.add(&numbers, row)),
        }
    }
}

impl LongSum {
    fn new() -> Self {
        let finite = Numeric::of_integer(0);
        Self { finite, wide: i256::ZERO, wide_scale: 0, nans: 0, infinities: 0, negative_infinities: 0 }
    }

    fn add_short(&mut self, value: ShortNumeric) -> Result<()> {
        if value.scale() < self.wide_scale {
            self.finite = self.finite.plus(&value.into()).map_err(numeric_error)?;
            return Ok(());
        }

        if value.scale() > self.wide_scale {
            self.finite = self.total()?;
            self.wide = i256::ZERO;
            self.wide_scale = value.scale();
        }
        // 2^64 values of 128 bits cannot overflow.
        self.wide = self.wide.wrapping_add(i256::from_i128(value.digits()));
        Ok(())
    }

    /// The sum of the finite values.
    fn total(&self) -> Result<Numeric> {
        self.finite.plus(&of_wide_decimal(self.wide, self.wide_scale as i8)).map_err(numeric_error)
    }
}

pub(crate) fn scalar(value: Option<&Numeric>) -> ScalarValue {
    ScalarValue::LargeBinary(value.map(|value| {
        let mut bytes = Vec::new();
        encode(value, &mut bytes);
        bytes
    }))
}

impl Accumulator for NumericSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.count += (values[0].len() - values[0].null_count()) as u64;
        self.add_all(&values[0])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(scalar(self.result()?.as_ref()))
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let sum = self.sum()?;
        Ok(vec![ScalarValue::UInt64(Some(self.count)), scalar(sum.as_ref())])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.count += states[0].as_primitive::<UInt64Type>().iter().flatten().sum::<u64>();
        self.add_all(&states[1])
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.count -= (values[0].len() - values[0].null_count()) as u64;
        let numbers = NumericColumn::of(&values[0])?;
        (0..values[0].len()).filter(|row| values[0].is_valid(*row)).try_for_each(|row| self.remove(&numbers, row))
    }
}

/// The sum of the rows in the frame of a window. Its scale is the greatest scale in the current frame, so scales of
/// removed rows must not count.
#[derive(Debug)]
pub(crate) struct SlidingSum {
    sum: NumericSum,
    /// Number of values with each scale.
    scales: BTreeMap<u32, u64>,
}

impl SlidingSum {
    pub(crate) fn new(is_average: bool) -> Self {
        Self { sum: NumericSum::new(is_average), scales: BTreeMap::new() }
    }

    fn each_scale(&mut self, values: &ArrayRef, change: fn(&mut BTreeMap<u32, u64>, u32)) -> Result<()> {
        let numbers = NumericColumn::of(values)?;
        for row in (0..values.len()).filter(|row| values.is_valid(*row)) {
            if let Numeric::Finite(value) = numbers.value(row)? {
                change(&mut self.scales, value.scale);
            }
        }
        Ok(())
    }
}

impl Accumulator for SlidingSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.each_scale(&values[0], |scales, scale| *scales.entry(scale).or_default() += 1)?;
        self.sum.update_batch(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.each_scale(&values[0], |scales, scale| {
            if let Some(count) = scales.get_mut(&scale) {
                *count -= 1;
            }
            scales.retain(|_, count| *count > 0);
        })?;
        self.sum.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let scale = self.scales.last_key_value().map_or(0, |(scale, _)| *scale);
        let Some(sum) = self.sum.sum()? else { return Ok(scalar(None)) };

        let sum = round(&sum, scale.into()).map_err(numeric_error)?;
        Ok(scalar(Some(&self.sum.finish(sum)?)))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window has no partial states")
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        internal_err!("a window has no partial states")
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.scales.len() * size_of::<(u32, u64)>()
    }
}

/// Sums of groups.
pub(crate) struct NumericSums {
    sums: Vec<NumericSum>,
    none: NumericSum,
}

impl NumericSums {
    pub(crate) fn new(is_average: bool) -> Self {
        Self { sums: Vec::new(), none: NumericSum::new(is_average) }
    }
}

impl GroupsAccumulator for NumericSums {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.sums.resize(total_num_groups, self.none.clone());
        let numbers = NumericColumn::of(&values[0])?;
        let has_all = values[0].null_count() == 0 && filter.is_none();

        for (row, group) in group_indices.iter().enumerate() {
            if has_all || is_counted(&values[0], filter, row) {
                let sum = &mut self.sums[*group];
                sum.count += 1;
                sum.add(&numbers, row)?;
            }
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.sums.resize(total_num_groups, self.none.clone());
        let [counts, sums] = states else { return internal_err!("a sum of {} states", states.len()) };
        let (counts, numbers) = (counts.as_primitive::<UInt64Type>(), NumericColumn::of(sums)?);
        for (row, group) in group_indices.iter().enumerate().filter(|(row, _)| sums.is_valid(*row)) {
            let sum = &mut self.sums[*group];
            sum.count += counts.value(row);
            sum.add(&numbers, row)?;
        }
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        collect(emit_to.take_needed(&mut self.sums).iter().map(NumericSum::result))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let sums = emit_to.take_needed(&mut self.sums);
        let counts = UInt64Array::from_iter_values(sums.iter().map(|sum| sum.count));
        Ok(vec![Arc::new(counts), collect(sums.iter().map(NumericSum::sum))?])
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let rows = 0..values[0].len();
        let is_missing: BooleanArray = rows.map(|row| Some(!is_counted(&values[0], filter, row))).collect();
        let counts = UInt64Array::from_iter_values(is_missing.values().iter().map(|missing| u64::from(!missing)));
        Ok(vec![Arc::new(counts), nullif(&values[0], &is_missing)?])
    }

    fn size(&self) -> usize {
        self.sums.capacity() * size_of::<NumericSum>()
    }
}

/// Whether the value of a row counts for a sum.
pub(super) fn is_counted(values: &ArrayRef, filter: Option<&BooleanArray>, row: usize) -> bool {
    values.is_valid(row) && filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row))
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    fn column(values: &[Numeric]) -> Vec<ArrayRef> {
        let rows = values.iter().map(|value| Ok(Some(value.clone()))).collect::<Vec<_>>();
        vec![crate::number::numerics::collect(rows.into_iter()).unwrap()]
    }

    #[test]
    fn sums_that_outgrow_128_bits_equal_those_of_any_length() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..200 {
            let scale_max = 1 + random.next_u32() % 70;
            let mut draw = |_| {
                let digits = (i128::from(random.next_u64() as i64) << 64) >> (random.next_u32() % 128);
                Numeric::of_decimal(digits, (random.next_u32() % scale_max) as i8)
            };
            let values: Vec<Numeric> = (0..40).map(&mut draw).collect();
            let total =
                |values: &[Numeric]| values.iter().fold(Numeric::of_integer(0), |sum, value| sum.plus(value).unwrap());

            let mut frame = SlidingSum::new(false);
            frame.update_batch(&column(&values)).unwrap();
            assert_eq!(frame.evaluate().unwrap(), scalar(Some(&total(&values))));

            frame.retract_batch(&column(&values[..30])).unwrap();
            assert_eq!(frame.evaluate().unwrap(), scalar(Some(&total(&values[30..]))));
        }
    }

    #[test]
    fn special_values_can_be_retracted() {
        let mut sum = NumericSum::new(false);
        assert!(sum.evaluate().unwrap().is_null());
        sum.update_batch(&column(&[Numeric::of_decimal(15, 1), Numeric::Infinity])).unwrap();
        assert_eq!(sum.evaluate().unwrap(), scalar(Some(&Numeric::Infinity)));
        sum.update_batch(&column(&[Numeric::NegInfinity])).unwrap();
        assert_eq!(sum.evaluate().unwrap(), scalar(Some(&Numeric::NaN)));
        sum.retract_batch(&column(&[Numeric::NegInfinity, Numeric::Infinity])).unwrap();
        assert_eq!(sum.evaluate().unwrap(), scalar(Some(&Numeric::of_decimal(15, 1))));
    }

    #[test]
    fn retracting_a_value_restores_the_scale() {
        let mut sum = SlidingSum::new(false);
        sum.update_batch(&column(&[Numeric::of_decimal(1234, 3), Numeric::of_decimal(15, 1)])).unwrap();
        sum.retract_batch(&column(&[Numeric::of_decimal(1234, 3)])).unwrap();
        assert_eq!(sum.evaluate().unwrap(), scalar(Some(&Numeric::of_decimal(15, 1))));
    }

    #[test]
    fn groups_are_summed_up_in_parts() {
        let values = column(&[Numeric::of_integer(1), Numeric::of_integer(2), Numeric::of_integer(4), Numeric::NaN]);
        let filter = BooleanArray::from(vec![true, true, true, false]);
        let mut part = NumericSums::new(true);
        part.update_batch(&values, &[0, 1, 0, 1], Some(&filter), 3).unwrap();
        let (states, rows) = (part.state(EmitTo::All).unwrap(), part.convert_to_state(&values, Some(&filter)).unwrap());
        let mut whole = NumericSums::new(true);
        whole.merge_batch(&states, &[0, 1, 2], 3).unwrap();
        whole.merge_batch(&rows, &[0, 0, 1, 2], 3).unwrap();
        let averages = whole.evaluate(EmitTo::All).unwrap();
        let numbers = NumericColumn::of(&averages).unwrap();
        let shown = [0, 1].map(|row| numbers.value(row).unwrap().to_string());
        assert_eq!((shown, averages.is_null(2)), (["2.0000000000000000".into(), "3.0000000000000000".into()], true));
    }

    #[test]
    fn partial_averages_are_merged() {
        let (mut part, mut whole) = (NumericSum::new(true), NumericSum::new(true));
        part.update_batch(&column(&[Numeric::of_integer(1), Numeric::of_integer(1)])).unwrap();
        let states: Vec<ArrayRef> = part.state().unwrap().iter().map(|state| state.to_array().unwrap()).collect();
        whole.update_batch(&column(&[Numeric::of_integer(3)])).unwrap();
        whole.merge_batch(&states).unwrap();
        let ScalarValue::LargeBinary(Some(bytes)) = whole.evaluate().unwrap() else { panic!("no average") };
        assert_eq!(meridian_types::numeric::decode(&bytes).unwrap().to_string(), "1.6666666666666667");
    }
}
