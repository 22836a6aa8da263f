//! `first(value, time)` and `last(value, time)`: the value of the row with the least or greatest time. Rows whose time
//! is NULL are ignored; a NULL value counts. Among rows with equal times, the first one that was read wins.
//!
//! The partial state is (value, time). States are merged by the same rule as rows.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, make_comparator};
use arrow::buffer::NullBuffer;
use arrow::compute::{SortOptions, cast, nullif};
use arrow::datatypes::{DataType, Field, FieldRef, Int64Type};
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};
use meridian_builtins::failures::function_error;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, UNDEFINED_FUNCTION};

/// One of these aggregates.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct EndValue {
    end: End,
    signature: Signature,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum End {
    First,
    Last,
    /// Like `First`, but the later of two rows with equal keys wins.
    Least,
    /// Like `Last`, but the later of two rows with equal keys wins.
    Greatest,
}

/// `min` or `max` of a window over values and their keys. Of equal values, PostgreSQL's returns the last one.
#[must_use]
pub fn extreme_by_key(is_min: bool) -> Arc<AggregateUDF> {
    let end = if is_min { End::Least } else { End::Greatest };
    Arc::new(AggregateUDF::from(EndValue { end, signature: Signature::any(2, Volatility::Immutable) }))
}

impl End {
    /// Whether a row replaces the current one, given how its time compares.
    fn replaces(self, candidate_to_current: Ordering) -> bool {
        match self {
            Self::First => candidate_to_current.is_lt(),
            Self::Last => candidate_to_current.is_gt(),
            Self::Least => candidate_to_current.is_le(),
            Self::Greatest => candidate_to_current.is_ge(),
        }
    }
}

impl EndValue {
    pub(crate) fn first() -> Self {
        Self { end: End::First, signature: Signature::any(2, Volatility::Immutable) }
    }

    pub(crate) fn last() -> Self {
        Self { end: End::Last, signature: Signature::any(2, Volatility::Immutable) }
    }
}

impl AggregateUDFImpl for EndValue {
    fn name(&self) -> &str {
        match self.end {
            End::First | End::Least => "first",
            End::Last | End::Greatest => "last",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        match arg_types {
            [value, _] => Ok(value.clone()),
            _ => plan_err!("{} takes a value and a time", self.name()),
        }
    }

    /// Keeps the metadata of the value's field, which has its SQL type.
    fn return_field(&self, arg_fields: &[FieldRef]) -> Result<FieldRef> {
        let [value, _] = arg_fields else {
            return plan_err!("{} takes a value and a time", self.name());
        };
        let field = Field::new(self.name(), value.data_type().clone(), true);
        Ok(Arc::new(field.with_metadata(value.metadata().clone())))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let [value, time] = args.input_fields else {
            return internal_err!("{} without its two arguments", self.name());
        };
        let field = |part: &str, field: &FieldRef| {
            Arc::new(Field::new(format!("{}[{part}]", args.name), field.data_type().clone(), true))
        };
        Ok(vec![field("value", value), field("time", time)])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        let (value_type, time_type) = argument_types(&args)?;
        if args.is_distinct {
            return Err(function_error(
                FEATURE_NOT_SUPPORTED,
                format!("DISTINCT is not supported for {}", self.name()),
            ));
        }
        Ok(Box::new(EndAccumulator {
            end: self.end,
            value: ScalarValue::try_from(&value_type)?,
            time: ScalarValue::try_from(&time_type)?,
        }))
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return self.accumulator(args);
        }
        let (value_type, _) = argument_types(&args)?;
        let no_value = ScalarValue::try_from(&value_type)?;
        Ok(Box::new(MovingEnd { end: self.end, no_value, candidates: VecDeque::new(), frame: 0..0, bytes: 0 }))
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        argument_types(&args).is_ok_and(|(_, time_type)| is_integer_like(&time_type)) && !args.is_distinct
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        let (value_type, time_type) = argument_types(&args)?;
        Ok(Box::new(GroupsEnd {
            end: self.end,
            no_value: ScalarValue::try_from(&value_type)?,
            value_type,
            time_type,
            times: Vec::new(),
            values: Vec::new(),
            winners: Vec::new(),
            touched: Vec::new(),
        }))
    }
}

fn argument_types(args: &AccumulatorArgs) -> Result<(DataType, DataType)> {
    match args.expr_fields {
        [value, time] => Ok((value.data_type().clone(), time.data_type().clone())),
        // The final aggregate reads the state's columns, but is created with the same two arguments.
        _ => internal_err!("{} without its two arguments", args.name),
    }
}

/// Types whose values compare like their i64.
fn is_integer_like(time_type: &DataType) -> bool {
    matches!(
        time_type,
        DataType::Int16
            | DataType::Int32
            | DataType::Int64
            | DataType::Date32
            | DataType::Timestamp(_, _)
            | DataType::Time64(_)
    )
}

fn compare_times(one: &ScalarValue, other: &ScalarValue) -> Result<Ordering> {
    one.partial_cmp(other)
        .ok_or_else(|| function_error(UNDEFINED_FUNCTION, format!("times of type {} have no order", one.data_type())))
}

fn integers(times: &ArrayRef) -> Result<Int64Array> {
    let times = match times.data_type() {
        DataType::Date32 => cast(&cast(times, &DataType::Int32)?, &DataType::Int64)?,
        _ => cast(times, &DataType::Int64)?,
    };
    Ok(times.as_primitive::<Int64Type>().clone())
}

fn from_integers(times: Int64Array, time_type: &DataType) -> Result<ArrayRef> {
    let times: ArrayRef = Arc::new(times);
    Ok(match time_type {
        DataType::Date32 => cast(&cast(&times, &DataType::Int32)?, time_type)?,
        _ => cast(&times, time_type)?,
    })
}

/// The first or last value of a single group.
#[derive(Debug)]
struct EndAccumulator {
    end: End,
    value: ScalarValue,
    /// Time of the current row; NULL before the first one.
    time: ScalarValue,
}

impl EndAccumulator {
    /// The first or last row of a batch by time.
    fn winner(&self, times: &ArrayRef) -> Result<Option<usize>> {
        let compare = make_comparator(times, times, SortOptions::default())?;
        let rows = (0..times.len()).filter(|row| times.is_valid(*row));
        Ok(rows.reduce(|best, row| if self.end.replaces(compare(row, best)) { row } else { best }))
    }
}

impl Accumulator for EndAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let [values, times] = values else { return internal_err!("two columns expected") };
        let Some(row) = self.winner(times)? else { return Ok(()) };
        let time = ScalarValue::try_from_array(times, row)?;
        if self.time.is_null() || self.end.replaces(compare_times(&time, &self.time)?) {
            self.value = ScalarValue::try_from_array(values, row)?;
            self.value.compact();
            self.time = time;
            self.time.compact();
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.value.clone())
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.value.size() + self.time.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.value.clone(), self.time.clone()])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }
}

/// Most recent rows whose arrays stay slices of their batch. Most rows are forgotten sooner, and need no copy. An older
/// slice would keep a batch in memory that the window has dropped.
const SHARING_ROWS_MAX: usize = 1024;

/// The first or last value of a moving frame. A row is forgotten once a later row replaces it, since it leaves earlier.
#[derive(Debug)]
struct MovingEnd {
    end: End,
    no_value: ScalarValue,
    /// The rows of the frame that no later row replaces. The oldest is the result.
    candidates: VecDeque<Candidate>,
    /// The numbers of the frame's rows, among all that have entered it.
    frame: Range<usize>,
    bytes: usize,
}

#[derive(Debug)]
struct Candidate {
    row: usize,
    value: ScalarValue,
    time: ScalarValue,
    /// Zero while the row shares the memory of its batch.
    bytes: usize,
}

impl MovingEnd {
    fn push(&mut self, row: usize, value: ScalarValue, time: ScalarValue) -> Result<()> {
        while let Some(last) = self.candidates.back()
            && self.end.replaces(compare_times(&time, &last.time)?)
        {
            self.bytes -= last.bytes;
            self.candidates.pop_back();
        }
        self.candidates.push_back(Candidate { row, value, time, bytes: 0 });
        Ok(())
    }

    /// Copies the candidates among these rows out of their batches.
    fn compact(&mut self, rows: Range<usize>) {
        let first = self.candidates.partition_point(|candidate| candidate.row < rows.start);
        for candidate in self.candidates.range_mut(first..).take_while(|candidate| candidate.row < rows.end) {
            candidate.value.compact();
            candidate.time.compact();
            candidate.bytes = candidate.value.size() + candidate.time.size();
            self.bytes += candidate.bytes;
        }
    }
}

impl Accumulator for MovingEnd {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        let [values, times] = columns else { return internal_err!("two columns expected") };
        for row in 0..times.len() {
            let time = ScalarValue::try_from_array(times, row)?;
            if !time.is_null() {
                self.push(self.frame.end + row, ScalarValue::try_from_array(values, row)?, time)?;
            }
        }

        let old_before = self.frame.end.saturating_sub(SHARING_ROWS_MAX);
        self.frame.end += times.len();
        self.compact(old_before..self.frame.end.saturating_sub(SHARING_ROWS_MAX));
        Ok(())
    }

    fn retract_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        self.frame.start += columns[0].len();
        while let Some(first) = self.candidates.front()
            && first.row < self.frame.start
        {
            self.bytes -= first.bytes;
            self.candidates.pop_front();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.candidates.front().map_or(&self.no_value, |first| &first.value).clone())
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.bytes
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window frame has no partial state")
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        internal_err!("a window frame has no partial state")
    }
}

const NO_ROW: u32 = u32::MAX;

/// The first or last values of many groups. For each batch, the winner of each group is first found by time alone. Only
/// the winners' values are copied.
struct GroupsEnd {
    end: End,
    value_type: DataType,
    time_type: DataType,
    no_value: ScalarValue,
    /// Time of each group's current row; `None` before the first one.
    times: Vec<Option<i64>>,
    values: Vec<ScalarValue>,
    /// Each group's winning row in the current batch. All are [`NO_ROW`] between batches.
    winners: Vec<u32>,
    touched: Vec<usize>,
}

impl GroupsEnd {
    fn grow(&mut self, groups: usize) {
        self.times.resize(groups, None);
        self.values.resize(groups, self.no_value.clone());
        self.winners.resize(groups, NO_ROW);
    }

    fn offer(&mut self, group: usize, time: i64, row: usize) {
        let better = self.times[group].is_none_or(|current| self.end.replaces(time.cmp(&current)));
        if better {
            self.times[group] = Some(time);
            if self.winners[group] == NO_ROW {
                self.touched.push(group);
            }
            self.winners[group] = row as u32;
        }
    }

    fn take_values(&mut self, values: &ArrayRef) -> Result<()> {
        for group in std::mem::take(&mut self.touched) {
            let row = std::mem::replace(&mut self.winners[group], NO_ROW) as usize;
            let mut value = ScalarValue::try_from_array(values, row)?;
            value.compact();
            self.values[group] = value;
        }
        Ok(())
    }

    fn emit_values(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let values = emit_to.take_needed(&mut self.values);
        let groups = values.len();
        let left = self.values.len();
        self.winners.truncate(left);
        if groups == 0 {
            return Ok(arrow::array::new_empty_array(&self.value_type));
        }
        ScalarValue::iter_to_array(values)
    }
}

impl GroupsAccumulator for GroupsEnd {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        let [values, times] = values else { return internal_err!("two columns expected") };
        self.grow(total_num_groups);
        let times = integers(times)?;
        for (row, (group, time)) in group_indices.iter().zip(&times).enumerate() {
            let passes = filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
            if let Some(time) = time.filter(|_| passes) {
                self.offer(*group, time, row);
            }
        }
        self.take_values(values)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let _ = emit_to.take_needed(&mut self.times);
        self.emit_values(emit_to)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let times = Int64Array::from(emit_to.take_needed(&mut self.times));
        Ok(vec![self.emit_values(emit_to)?, from_integers(times, &self.time_type)?])
    }

    fn merge_batch(&mut self, values: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.update_batch(values, group_indices, None, total_num_groups)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let [values, times] = values else { return internal_err!("two columns expected") };
        let times = match filter {
            // Rows that the filter excludes get a NULL time, and so are ignored.
            Some(filter) => {
                let passes = filter.values()
                    & &filter.nulls().map_or_else(
                        || arrow::buffer::BooleanBuffer::new_set(filter.len()),
                        |nulls: &NullBuffer| nulls.inner().clone(),
                    );
                nullif(times, &BooleanArray::from(!&passes))?
            }
            None => Arc::clone(times),
        };
        Ok(vec![Arc::clone(values), times])
    }

    fn size(&self) -> usize {
        let values: usize = self.values.iter().map(ScalarValue::size).sum();
        values + self.times.capacity() * size_of::<Option<i64>>() + self.winners.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{StringArray, TimestampMicrosecondArray};

    use super::*;

    fn columns(rows: &[(Option<&str>, Option<i64>)]) -> Vec<ArrayRef> {
        let values: StringArray = rows.iter().map(|(value, _)| *value).collect();
        let times: TimestampMicrosecondArray = rows.iter().map(|(_, time)| *time).collect();
        vec![Arc::new(values), Arc::new(times)]
    }

    fn groups(end: End) -> GroupsEnd {
        let time_type = DataType::Timestamp(arrow::datatypes::TimeUnit::Microsecond, None);
        GroupsEnd {
            end,
            no_value: ScalarValue::Utf8(None),
            value_type: DataType::Utf8,
            time_type,
            times: vec![],
            values: vec![],
            winners: vec![],
            touched: vec![],
        }
    }

    fn strings(array: &ArrayRef) -> Vec<Option<&str>> {
        array.as_string::<i32>().iter().collect()
    }

    #[test]
    fn last_can_return_null() {
        let rows = [(Some("a"), Some(5)), (Some("b"), None), (None, Some(9)), (Some("c"), Some(9))];
        let mut last = groups(End::Last);
        last.update_batch(&columns(&rows), &[0, 0, 0, 0], None, 1).unwrap();
        assert_eq!(strings(&last.evaluate(EmitTo::All).unwrap()), [None]);
        let mut first = EndAccumulator {
            end: End::First,
            value: ScalarValue::Utf8(None),
            time: ScalarValue::TimestampMicrosecond(None, None),
        };
        first.update_batch(&columns(&rows)).unwrap();
        assert_eq!(first.evaluate().unwrap(), ScalarValue::from("a"));
    }

    #[test]
    fn a_moving_frame_has_the_end_of_its_rows() {
        let times = [Some(5), Some(9), None, Some(9), Some(1), Some(1), None, None, None, Some(3), Some(2)];
        let names: Vec<_> = (0..times.len()).map(|row| row.to_string()).collect();
        let rows: Vec<_> = names.iter().map(|name| (name != "4").then_some(name.as_str())).zip(times).collect();
        for end in [End::First, End::Last] {
            let no_value = ScalarValue::Utf8(None);
            let mut moving = MovingEnd { end, no_value, candidates: VecDeque::new(), frame: 0..0, bytes: 0 };
            moving.update_batch(&columns(&rows[..2])).unwrap();
            for frame in rows.windows(3) {
                let time = ScalarValue::TimestampMicrosecond(None, None);
                let mut anew = EndAccumulator { end, value: ScalarValue::Utf8(None), time };
                anew.update_batch(&columns(frame)).unwrap();

                moving.update_batch(&columns(&frame[2..])).unwrap();
                assert_eq!(moving.evaluate().unwrap(), anew.evaluate().unwrap(), "{end:?} of {frame:?}");
                moving.retract_batch(&columns(&frame[..1])).unwrap();
            }
        }
    }

    #[test]
    fn states_merge_as_rows_do() {
        let (mut left, mut right) = (groups(End::Last), groups(End::Last));
        left.update_batch(&columns(&[(Some("a"), Some(1)), (Some("b"), Some(7))]), &[0, 1], None, 3).unwrap();
        right.update_batch(&columns(&[(Some("c"), Some(2)), (Some("d"), Some(6))]), &[0, 1], None, 2).unwrap();
        let state = right.state(EmitTo::All).unwrap();
        left.merge_batch(&state, &[0, 1], 3).unwrap();
        assert_eq!(strings(&left.evaluate(EmitTo::First(2)).unwrap()), [Some("c"), Some("b")]);
        assert_eq!(strings(&left.evaluate(EmitTo::All).unwrap()), [None]);
    }

    #[test]
    fn filtered_rows_are_ignored() {
        let filter = BooleanArray::from(vec![Some(true), Some(false), None]);
        let rows = columns(&[(Some("a"), Some(1)), (Some("b"), Some(2)), (Some("c"), Some(3))]);
        let mut last = groups(End::Last);
        last.update_batch(&rows, &[0, 0, 0], Some(&filter), 1).unwrap();
        assert_eq!(strings(&last.evaluate(EmitTo::All).unwrap()), [Some("a")]);
        let state = last.convert_to_state(&rows, Some(&filter)).unwrap();
        assert_eq!(state[1].null_count(), 2);
    }
}
