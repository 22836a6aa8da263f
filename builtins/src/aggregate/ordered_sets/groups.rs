//! The ordered sets of many groups. Neighbouring rows of one group are copied at once, and a group gets an accumulator
//! only to compute its result. The states are those of that accumulator.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, ListArray, new_empty_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{and, filter, is_not_null};
use arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};

use super::OrderedSetAccumulator;
use crate::aggregate::value_lists::{ValueList, ValueSource, join_lists, too_many_values};

pub(super) struct GroupedOrderedSets {
    /// The accumulator of a group without rows.
    empty: OrderedSetAccumulator,
    result_type: DataType,
    lists: Vec<ValueList>,
    /// The fraction of each group; empty for the mode.
    fractions: Vec<ScalarValue>,
    /// The memory of the lists and the fractions, outside of their vectors.
    heap_bytes: usize,
}

impl GroupedOrderedSets {
    pub(super) fn new(empty: OrderedSetAccumulator, result_type: DataType) -> Self {
        Self { empty, result_type, lists: Vec::new(), fractions: Vec::new(), heap_bytes: 0 }
    }

    fn resize(&mut self, group_count: usize) {
        self.lists.resize_with(group_count, ValueList::default);
        if let Some(unknown) = &self.empty.fraction {
            self.heap_bytes += (group_count - self.fractions.len()) * heap_bytes_of(unknown);
            self.fractions.resize(group_count, unknown.clone());
        }
    }

    /// Adds values, of which none is NULL.
    fn add_values(&mut self, values: &ArrayRef, groups: &[usize]) -> Result<()> {
        let source = ValueSource::try_new(values)?;
        let mut start = 0;
        for run in groups.chunk_by(|one, next| one == next) {
            self.change_list(run[0], |list| list.extend(&source, start..start + run.len()));
            start += run.len();
        }
        Ok(())
    }

    #[inline(always)]
    fn change_list(&mut self, group: usize, change: impl FnOnce(&mut ValueList)) {
        let list = &mut self.lists[group];
        self.heap_bytes -= list.heap_bytes();
        change(list);
        self.heap_bytes += list.heap_bytes();
    }

    /// Gives each group that lacks its fraction that of its first wanted row. All rows of a group have the same one.
    fn take_fractions(&mut self, columns: &[ArrayRef], groups: &[usize], wanted: Option<&BooleanArray>) -> Result<()> {
        let (Some(_), Some(column)) = (&self.empty.fraction, columns.get(1)) else { return Ok(()) };
        let is_known = |row: &usize| {
            column.is_valid(*row) && wanted.is_none_or(|wanted| wanted.is_valid(*row) && wanted.value(*row))
        };

        let mut end = 0;
        for run in groups.chunk_by(|one, next| one == next) {
            let mut rows = end..end + run.len();
            end = rows.end;

            let fraction = &mut self.fractions[run[0]];
            if fraction.is_null()
                && let Some(row) = rows.find(is_known)
            {
                let mut found = ScalarValue::try_from_array(column, row)?;
                found.compact();
                self.heap_bytes = self.heap_bytes - heap_bytes_of(fraction) + heap_bytes_of(&found);
                *fraction = found;
            }
        }
        Ok(())
    }

    fn take_groups(&mut self, emit_to: EmitTo) -> (Vec<ValueList>, Vec<ScalarValue>) {
        let lists = emit_to.take_needed(&mut self.lists);
        let fractions = if self.fractions.is_empty() { Vec::new() } else { emit_to.take_needed(&mut self.fractions) };

        self.heap_bytes -= lists.iter().map(ValueList::heap_bytes).sum::<usize>();
        self.heap_bytes -= fractions.iter().map(heap_bytes_of).sum::<usize>();
        (lists, fractions)
    }
}

impl GroupsAccumulator for GroupedOrderedSets {
    fn update_batch(
        &mut self,
        columns: &[ArrayRef],
        group_indices: &[usize],
        wanted: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        let [values, ..] = columns else { return internal_err!("an ordered set has values") };
        self.resize(total_num_groups);
        self.take_fractions(columns, group_indices, wanted)?;

        let counted = match wanted {
            Some(wanted) => and(wanted, &is_not_null(values)?)?,
            None if values.null_count() > 0 => is_not_null(values)?,
            None => return self.add_values(values, group_indices),
        };
        let kept = group_indices.iter().zip(&counted).filter(|(_, is_counted)| *is_counted == Some(true));
        let groups: Vec<usize> = kept.map(|(group, _)| *group).collect();
        self.add_values(&filter(values, &counted)?, &groups)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        let [lists, ..] = states else { return internal_err!("an ordered set has values") };
        self.resize(total_num_groups);
        self.take_fractions(states, group_indices, None)?;

        let lists = lists.as_list::<i32>();
        let source = ValueSource::try_new(lists.values())?;
        for (row, (group, ends)) in group_indices.iter().zip(lists.value_offsets().windows(2)).enumerate() {
            if lists.is_valid(row) {
                self.change_list(*group, |list| list.extend(&source, ends[0] as usize..ends[1] as usize));
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let (lists, fractions) = self.take_groups(emit_to);
        let mut fractions = fractions.into_iter();

        let mut set = self.empty.clone();
        let mut results = Vec::with_capacity(lists.len());
        for list in lists {
            set.values = vec![join_lists(vec![list], &set.value_type)?];
            set.fraction = fractions.next();
            results.push(set.evaluate()?);
        }
        make_column(results, &self.result_type)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let (lists, fractions) = self.take_groups(emit_to);
        if i32::try_from(lists.iter().map(ValueList::count).sum::<usize>()).is_err() {
            return Err(too_many_values());
        }

        let item = Arc::new(Field::new_list_field(self.empty.value_type.clone(), true));
        let offsets = OffsetBuffer::from_lengths(lists.iter().map(ValueList::count));
        let values = join_lists(lists, &self.empty.value_type)?;
        let mut states: Vec<ArrayRef> = vec![Arc::new(ListArray::try_new(item, offsets, values, None)?)];
        if let Some(unknown) = &self.empty.fraction {
            states.push(make_column(fractions, &unknown.data_type())?);
        }
        Ok(states)
    }

    fn convert_to_state(&self, columns: &[ArrayRef], wanted: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let row_count = columns[0].len();
        let mut single_rows = Self::new(self.empty.clone(), self.result_type.clone());
        single_rows.update_batch(columns, &Vec::from_iter(0..row_count), wanted, row_count)?;
        single_rows.state(EmitTo::All)
    }

    fn size(&self) -> usize {
        let fraction_bytes = self.fractions.capacity() * size_of::<ScalarValue>();
        self.lists.capacity() * size_of::<ValueList>() + fraction_bytes + self.heap_bytes
    }
}

fn heap_bytes_of(fraction: &ScalarValue) -> usize {
    fraction.size() - size_of::<ScalarValue>()
}

fn make_column(values: Vec<ScalarValue>, data_type: &DataType) -> Result<ArrayRef> {
    if values.is_empty() { Ok(new_empty_array(data_type)) } else { ScalarValue::iter_to_array(values) }
}
