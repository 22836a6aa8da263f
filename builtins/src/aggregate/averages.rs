//! Averages of integers and of numerics with a scale. DataFusion collects sums and counts. The quotient is calculated
//! here, with PostgreSQL's digits.

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::datatypes::UInt64Type;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use meridian_types::numeric::{Numeric, ShortNumeric, encode};

use crate::number::numerics::{NumericColumn, encode_column, numeric_error};

/// Averages from the states of DataFusion's aggregate: counts and sums.
pub(crate) fn averages(state: &[ArrayRef]) -> Result<ArrayRef> {
    let [counts, sums] = state else { return internal_err!("an average of {} states", state.len()) };
    let (counts, numbers) = (counts.as_primitive::<UInt64Type>(), NumericColumn::of(sums)?);
    let has_values = BooleanBuffer::collect_bool(counts.len(), |row| counts.value(row) > 0);
    let nulls = NullBuffer::union(counts.nulls(), sums.nulls());
    let nulls = NullBuffer::union(nulls.as_ref(), Some(&NullBuffer::new(has_values)));

    encode_column(sums.len(), nulls, |row, bytes| {
        let count = counts.value(row);
        let sum = numbers.short(row);

        // Where groups are very many, most have one row. Its average only shows further zeros.
        if count == 1
            && let Some(value) = sum
        {
            value.encode_at(value.quotient_scale(ShortNumeric::of_integer(1)), bytes);
            return Ok(());
        }

        match sum.and_then(|sum| sum.divided_by(ShortNumeric::new(count.into(), 0)?)) {
            Some(average) => average.encode(bytes),
            None => {
                let average = numbers.value(row)?.divided_by(&Numeric::of_integer(count.into()));
                encode(&average.map_err(numeric_error)?, bytes);
            }
        }
        Ok(())
    })
}

/// The average of all rows.
#[derive(Debug)]
pub(crate) struct AverageAccumulator(pub Box<dyn Accumulator>);

impl Accumulator for AverageAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(values)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let state = self.0.state()?;
        let state: Vec<ArrayRef> = state.iter().map(ScalarValue::to_array).collect::<Result<_>>()?;
        ScalarValue::try_from_array(&averages(&state)?, 0)
    }

    fn size(&self) -> usize {
        self.0.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.0.supports_retract_batch()
    }
}

/// Averages of groups.
pub(crate) struct GroupedAverages(pub Box<dyn GroupsAccumulator>);

impl GroupsAccumulator for GroupedAverages {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.0.update_batch(values, group_indices, filter, total_num_groups)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let state = self.0.state(emit_to)?;
        averages(&state)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.0.state(emit_to)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.0.merge_batch(states, group_indices, total_num_groups)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        self.0.convert_to_state(values, filter)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Decimal128Array, UInt64Array};

    use super::*;

    #[test]
    fn averages_have_postgresqls_digits() {
        let sums = Decimal128Array::from(vec![Some(80), Some(-80), Some(1000), None]).with_precision_and_scale(38, 1);
        let state: [ArrayRef; 2] = [Arc::new(UInt64Array::from(vec![3, 3, 8, 0])), Arc::new(sums.unwrap())];
        let averages = averages(&state).unwrap();
        let numbers = NumericColumn::of(&averages).unwrap();
        let shown = [0, 1, 2].map(|row| numbers.value(row).unwrap().to_string());
        assert_eq!(shown, ["2.6666666666666667", "-2.6666666666666667", "12.5000000000000000"]);
        assert!(averages.is_null(3));
    }

    #[test]
    fn the_average_of_one_row_is_its_quotient_by_one() {
        let values = [0, 1, -1, 7, 10, 9_999, 10_000, -123_456_789, 10_i128.pow(20) + 1, 10_i128.pow(37)];
        for scale in [0, 1, 2, 5, 17, 38] {
            let sums = Decimal128Array::from(values.to_vec()).with_precision_and_scale(38, scale).unwrap();
            let state: [ArrayRef; 2] = [Arc::new(UInt64Array::from(vec![1; values.len()])), Arc::new(sums)];
            let averages = averages(&state).unwrap();

            for (row, value) in values.iter().enumerate() {
                let quotient = Numeric::of_decimal(*value, scale).divided_by(&Numeric::of_integer(1)).unwrap();
                let mut expected = Vec::new();
                encode(&quotient, &mut expected);
                assert_eq!(averages.as_binary::<i64>().value(row), expected, "{quotient}");
            }
        }
    }
}
