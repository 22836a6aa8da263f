//! Sums and averages of floats, with SQL's NaN where infinities cancel, and PostgreSQL's error where
//! finite values overflow. A state is checked before it leaves, so one that is not finite stands for such a value.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array, UInt64Array};
use arrow::datatypes::{Float64Type, UInt64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use meridian_types::nan::CanonicalNan;

use super::deviations::overflow;

/// Least mean number of rows in the new groups of a batch at which their runs are added up first.
const RUN_ROWS_MIN: usize = 8;

/// The sum or the average of all rows. It has the partial state of DataFusion's own.
#[derive(Debug)]
pub(crate) struct FloatSum {
    is_average: bool,
    /// The number of values. A sum needs to know only whether there is one, so its partial state lacks the number.
    count: u64,
    sum: f64,
}

impl FloatSum {
    pub(crate) fn new(is_average: bool) -> Self {
        Self { is_average, count: 0, sum: 0.0 }
    }

    fn add_up(&mut self, column: &ArrayRef) -> Result<()> {
        let values = column.as_primitive::<Float64Type>();
        let total = self.sum + arrow::compute::sum(values).unwrap_or_default();
        if total.is_finite() || self.sum.is_nan() {
            self.sum = total;
            return Ok(());
        }

        // Arrow adds in several lanes, and a lane can overflow where the sum in the order of the rows does not.
        for value in values.iter().flatten() {
            let sum = self.sum + value;
            if sum.is_infinite() && self.sum.is_finite() && value.is_finite() {
                return Err(overflow());
            }
            self.sum = sum;
        }
        Ok(())
    }
}

impl Accumulator for FloatSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.count += (values[0].len() - values[0].null_count()) as u64;
        self.add_up(&values[0])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let result = if self.is_average { self.sum / self.count as f64 } else { self.sum };
        Ok(ScalarValue::Float64((self.count > 0).then_some(result.with_one_nan())))
    }

    fn size(&self) -> usize {
        size_of::<Self>()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let has_values = self.count > 0;
        let count = ScalarValue::UInt64(has_values.then_some(self.count));
        let sum = ScalarValue::Float64(has_values.then_some(self.sum));
        Ok(if self.is_average { vec![count, sum] } else { vec![sum] })
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        match states {
            [_] => self.update_batch(states),
            [counts, sums] => {
                self.count += arrow::compute::sum(counts.as_primitive::<UInt64Type>()).unwrap_or_default();
                self.add_up(sums)
            }
            _ => internal_err!("a sum of {} states", states.len()),
        }
    }
}

/// DataFusion's sum or average of distinct values.
#[derive(Debug)]
pub(crate) struct DistinctFloatSum {
    inner: Box<dyn Accumulator>,
    /// Whether a value was NaN or infinite.
    has_special: bool,
}

impl DistinctFloatSum {
    pub(crate) fn new(inner: Box<dyn Accumulator>) -> Self {
        Self { inner, has_special: false }
    }

    /// The sum is the last of the columns.
    fn note_specials(&mut self, columns: &[ArrayRef]) {
        self.has_special = self.has_special || columns.last().is_some_and(|sums| !find_specials(sums).is_empty());
    }

    fn check(&self, sum: &ScalarValue) -> Result<()> {
        match sum {
            ScalarValue::Float64(Some(sum)) if !sum.is_finite() && !self.has_special => Err(overflow()),
            _ => Ok(()),
        }
    }
}

impl Accumulator for DistinctFloatSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.note_specials(values);
        self.inner.update_batch(values)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let result = self.inner.evaluate()?;
        self.check(&result)?;

        Ok(match result {
            ScalarValue::Float64(sum) => ScalarValue::Float64(sum.map(CanonicalNan::with_one_nan)),
            other => other,
        })
    }

    fn size(&self) -> usize {
        self.inner.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let state = self.inner.state()?;
        state.iter().try_for_each(|part| self.check(part))?;
        Ok(state)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.note_specials(states);
        self.inner.merge_batch(states)
    }
}

/// DataFusion's sums or averages of groups.
pub(crate) struct FloatSums {
    inner: Box<dyn GroupsAccumulator>,
    /// Whether a value of each group was NaN or infinite. It ends with the last such group.
    has_special: Vec<bool>,
    is_average: bool,
    /// The number of groups that `inner` holds.
    group_count: usize,
}

impl FloatSums {
    pub(crate) fn new(inner: Box<dyn GroupsAccumulator>, is_average: bool) -> Self {
        Self { inner, has_special: Vec::new(), is_average, group_count: 0 }
    }

    /// Adds sorted rows, in which each run but the first begins a group. Such a run is added up in a register, with the
    /// same digits as row by row. Returns false, and has added nothing, if the rows are not like that.
    fn add_runs(&mut self, column: &ArrayRef, groups: &[usize], group_count: usize) -> Result<bool> {
        let new_count = group_count.saturating_sub(self.group_count);
        let Some(floats) = column.as_primitive_opt::<Float64Type>() else { return Ok(false) };
        if floats.null_count() > 0 || new_count == 0 || new_count * RUN_ROWS_MIN > groups.len() {
            return Ok(false);
        }

        let first_rows = groups.iter().take_while(|group| **group == groups[0]).count();
        let first_count = self.group_count.max(groups[0] + 1);

        let mut rest = &floats.values()[first_rows..];
        let mut run_groups = Vec::new();
        let mut counts = Vec::new();
        let mut sums = Vec::new();
        let mut least_new = first_count;
        for run in groups[first_rows..].chunk_by(|group, next| group == next) {
            if run[0] < least_new {
                return Ok(false);
            }
            least_new = run[0] + 1;

            let (values, later) = rest.split_at(run.len());
            rest = later;
            run_groups.push(run[0]);
            counts.push(run.len() as u64);
            sums.push(values.iter().sum::<f64>());
        }

        // A call that announces groups without rows would make DataFusion track NULLs for all later rows.
        self.inner.update_batch(&[column.slice(0, first_rows)], &groups[..first_rows], None, first_count)?;

        let states: [ArrayRef; 2] = [Arc::new(UInt64Array::from(counts)), Arc::new(Float64Array::from(sums))];
        self.inner.merge_batch(if self.is_average { &states[..] } else { &states[1..] }, &run_groups, group_count)?;
        Ok(true)
    }

    /// The sum is the last of the columns.
    fn note_specials(&mut self, columns: &[ArrayRef], groups: &[usize], filter: Option<&BooleanArray>) {
        for row in columns.last().map_or_default(find_specials) {
            if filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row)) {
                self.has_special.resize(self.has_special.len().max(groups[row] + 1), false);
                self.has_special[groups[row]] = true;
            }
        }
    }

    /// Checks the sums of the first groups, and forgets these.
    fn check(&mut self, sums: &ArrayRef) -> Result<()> {
        if find_specials(sums).into_iter().any(|group| self.has_special.get(group) != Some(&true)) {
            return Err(overflow());
        }

        self.has_special.drain(..sums.len().min(self.has_special.len()));
        self.group_count = self.group_count.saturating_sub(sums.len());
        Ok(())
    }
}

impl GroupsAccumulator for FloatSums {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.note_specials(values, group_indices, filter);
        if filter.is_some() || !self.add_runs(&values[0], group_indices, total_num_groups)? {
            self.inner.update_batch(values, group_indices, filter, total_num_groups)?;
        }
        self.group_count = total_num_groups;
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let results = self.inner.evaluate(emit_to)?;
        self.check(&results)?;
        Ok(results.with_one_nan())
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let states = self.inner.state(emit_to)?;
        states.last().map_or(Ok(()), |sums| self.check(sums))?;
        Ok(states)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.note_specials(states, group_indices, None);
        self.group_count = total_num_groups;
        self.inner.merge_batch(states, group_indices, total_num_groups)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        self.inner.convert_to_state(values, filter)
    }

    fn size(&self) -> usize {
        self.inner.size() + self.has_special.capacity()
    }
}

/// The rows that are NaN or infinite. The state of an aggregate with DISTINCT has its values in lists.
fn find_specials(column: &ArrayRef) -> Vec<usize> {
    if let Some(lists) = column.as_list_opt::<i32>() {
        let has_special = |row: &usize| lists.is_valid(*row) && !find_specials(&lists.value(*row)).is_empty();
        return (0..lists.len()).filter(has_special).collect();
    }
    let Some(floats) = column.as_primitive_opt::<Float64Type>() else { return Vec::new() };

    // Only an exponent whose bits are all set carries into the sign. The compiler tests several values at once.
    let carry = |value: &f64| (value.to_bits() & f64::INFINITY.to_bits()) + f64::MIN_POSITIVE.to_bits();
    if floats.values().iter().fold(0, |bits, value| bits | carry(value)) >> 63 == 0 {
        return Vec::new();
    }
    (0..floats.len()).filter(|row| floats.is_valid(*row) && !floats.value(*row).is_finite()).collect()
}
