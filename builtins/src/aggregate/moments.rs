//! The aggregates whose state is a few doubles, from which a statistic is computed. A statistic supplies the
//! arithmetic, and gets the accumulators for all rows, for groups, for distinct values and for moving frames.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array};
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};

use super::frame_queue::{FrameQueue, FrameSummary};
use crate::failures::no_such_function;

/// Most arguments of a statistic. That of a pair has two.
const ARGUMENTS_MAX: usize = 2;

/// The state of a statistic after some rows.
pub(super) trait Moments: FrameSummary + Send + Sync + 'static {
    const ARGUMENT_COUNT: usize;
    /// The columns of a partial state.
    const PART_NAMES: &'static [&'static str];

    fn part(&self, at: usize) -> f64;

    fn of_parts(part: impl Fn(usize) -> f64) -> Self;

    fn value_of(argument: impl Fn(usize) -> f64) -> Self::Value;

    /// The arguments of each row; `None` if one of them is NULL.
    fn values_of(arguments: &[ArrayRef]) -> impl Iterator<Item = Option<Self::Value>>;
}

pub(super) trait MomentStatistic: Copy + Debug + Eq + Hash + Send + Sync + 'static {
    type State: Moments;

    fn name(self) -> &'static str;

    /// One result for each state.
    fn compute_column(self, states: &[Self::State]) -> ArrayRef;

    fn compute_scalar(self, state: Self::State) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&self.compute_column(&[state]), 0)
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct MomentAggregate<S> {
    statistic: S,
    signature: Signature,
}

pub(super) fn aggregate_of<S: MomentStatistic>(statistic: S) -> Arc<AggregateUDF> {
    let signature = Signature::user_defined(Volatility::Immutable);
    Arc::new(AggregateUDF::from(MomentAggregate { statistic, signature }))
}

impl<S: MomentStatistic> AggregateUDFImpl for MomentAggregate<S> {
    fn name(&self) -> &str {
        self.statistic.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let are_numbers = types.iter().all(|argument| argument.is_numeric() || argument.is_null());
        if are_numbers && types.len() == S::State::ARGUMENT_COUNT {
            return Ok(vec![DataType::Float64; types.len()]);
        }
        Err(no_such_function(self.statistic.name(), types))
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.statistic.compute_column(&[]).data_type().clone())
    }

    fn default_value(&self, _data_type: &DataType) -> Result<ScalarValue> {
        self.statistic.compute_scalar(S::State::default())
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let field =
            |part: &str, data_type: DataType| Arc::new(Field::new(format_state_name(args.name, part), data_type, true));
        if args.is_distinct {
            return Ok(vec![field("distinct", DataType::new_list(DataType::Float64, true))]);
        }
        Ok(S::State::PART_NAMES.iter().map(|part| field(part, DataType::Float64)).collect())
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return Ok(Box::new(DistinctMoments { statistic: self.statistic, rows: BTreeSet::new() }));
        }
        Ok(Box::new(TotalMoments { statistic: self.statistic, state: S::State::default() }))
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        !args.is_distinct
    }

    fn create_groups_accumulator(&self, _args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(GroupedMoments { statistic: self.statistic, groups: Vec::new() }))
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return self.accumulator(args);
        }
        Ok(Box::new(SlidingMoments { statistic: self.statistic, values: FrameQueue::<S::State>::new() }))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

/// The accumulator for all rows.
#[derive(Debug)]
struct TotalMoments<S: MomentStatistic> {
    statistic: S,
    state: S::State,
}

impl<S: MomentStatistic> Accumulator for TotalMoments<S> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        S::State::values_of(values).flatten().try_for_each(|value| self.state.add(value))
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        read_states::<S::State>(states)?.into_iter().try_for_each(|state| self.state.merge(state))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok((0..S::State::PART_NAMES.len()).map(|at| ScalarValue::from(self.state.part(at))).collect())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.statistic.compute_scalar(self.state)
    }

    fn size(&self) -> usize {
        size_of::<Self>()
    }
}

/// The accumulator for groups.
struct GroupedMoments<S: MomentStatistic> {
    statistic: S,
    groups: Vec<S::State>,
}

impl<S: MomentStatistic> GroupsAccumulator for GroupedMoments<S> {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.groups.resize(total_num_groups, S::State::default());
        for (row, (value, group)) in S::State::values_of(values).zip(group_indices).enumerate() {
            if let Some(value) = value
                && is_wanted(filter, row)
            {
                self.groups[*group].add(value)?;
            }
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.groups.resize(total_num_groups, S::State::default());
        for (state, group) in read_states::<S::State>(states)?.into_iter().zip(group_indices) {
            self.groups[*group].merge(state)?;
        }
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        Ok(self.statistic.compute_column(&emit_to.take_needed(&mut self.groups)))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(write_states::<S::State>(&emit_to.take_needed(&mut self.groups)))
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let mut states = vec![S::State::default(); values[0].len()];
        for (row, value) in S::State::values_of(values).enumerate() {
            if let Some(value) = value
                && is_wanted(filter, row)
            {
                states[row].add(value)?;
            }
        }
        Ok(write_states::<S::State>(&states))
    }

    fn size(&self) -> usize {
        self.groups.capacity() * size_of::<S::State>()
    }
}

/// The accumulator for distinct rows. Its state is one list of all their arguments, row after row.
#[derive(Debug)]
struct DistinctMoments<S> {
    statistic: S,
    /// Bit patterns of the arguments, padded with zeros.
    rows: BTreeSet<[u64; ARGUMENTS_MAX]>,
}

impl<S: MomentStatistic> DistinctMoments<S> {
    fn insert(&mut self, argument: impl Fn(usize) -> f64) {
        let bits = |at: usize| if at < S::State::ARGUMENT_COUNT { argument(at).to_bits() } else { 0 };
        self.rows.insert(std::array::from_fn(bits));
    }
}

impl<S: MomentStatistic> Accumulator for DistinctMoments<S> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let columns: Vec<&Float64Array> = values.iter().map(doubles_of).collect();
        for row in 0..values[0].len() {
            if columns.iter().all(|column| column.is_valid(row)) {
                self.insert(|at| columns[at].value(row));
            }
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [lists] = states else { return internal_err!("distinct rows have one state") };
        for list in lists.as_list::<i32>().iter().flatten() {
            for row in doubles_of(&list).values().chunks_exact(S::State::ARGUMENT_COUNT) {
                self.insert(|at| row[at]);
            }
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let arguments = self.rows.iter().flat_map(|row| row.iter().take(S::State::ARGUMENT_COUNT));
        let values: Vec<ScalarValue> = arguments.map(|bits| ScalarValue::from(f64::from_bits(*bits))).collect();
        Ok(vec![ScalarValue::List(ScalarValue::new_list(&values, &DataType::Float64, true))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut state = S::State::default();
        for row in &self.rows {
            state.add(S::State::value_of(|at| f64::from_bits(row[at])))?;
        }
        self.statistic.compute_scalar(state)
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.rows.len() * size_of::<[u64; ARGUMENTS_MAX]>() * 2
    }
}

/// The accumulator for the frame of a window.
#[derive(Debug)]
struct SlidingMoments<S, M: Moments> {
    statistic: S,
    values: FrameQueue<M>,
}

impl<M: Moments, S: MomentStatistic<State = M>> Accumulator for SlidingMoments<S, M> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.push(M::values_of(values).flatten());
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.pop(M::values_of(values).flatten().count())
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
        self.statistic.compute_scalar(self.values.summarize()?)
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.values.heap_bytes()
    }
}

pub(super) fn doubles_of(column: &ArrayRef) -> &Float64Array {
    column.as_primitive::<Float64Type>()
}

fn is_wanted(filter: Option<&BooleanArray>, row: usize) -> bool {
    filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row))
}

fn read_states<M: Moments>(parts: &[ArrayRef]) -> Result<Vec<M>> {
    if parts.len() != M::PART_NAMES.len() {
        return internal_err!("a state has {} parts instead of {}", parts.len(), M::PART_NAMES.len());
    }

    let columns: Vec<&Float64Array> = parts.iter().map(doubles_of).collect();
    Ok((0..parts[0].len()).map(|row| M::of_parts(|at| columns[at].value(row))).collect())
}

fn write_states<M: Moments>(states: &[M]) -> Vec<ArrayRef> {
    let column =
        |at: usize| -> ArrayRef { Arc::new(Float64Array::from_iter_values(states.iter().map(|state| state.part(at)))) };
    (0..M::PART_NAMES.len()).map(column).collect()
}
