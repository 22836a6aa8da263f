//! `max` and `min` of numerics without limits, for many groups. The first eight bytes of a value, as an integer, tell
//! for nearly all rows that they are not the extreme.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, LargeBinaryArray};
use arrow::compute::nullif;
use datafusion::common::Result;
use datafusion::logical_expr::{EmitTo, GroupsAccumulator};
use meridian_types::numeric::leading_word;

use super::numeric_sums::is_counted;

pub(super) struct NumericExtremes {
    wanted: Ordering,
    /// For each group, the leading word of its extreme, inverted for a minimum. A row of a lower rank cannot beat it.
    ranks: Vec<u64>,
    /// For each group, the byte string of its extreme; empty until it has a value.
    extremes: Vec<Vec<u8>>,
    /// The sum of the capacities of `extremes`.
    heap_bytes: usize,
}

impl NumericExtremes {
    pub(super) fn new(wanted: Ordering) -> Self {
        Self { wanted, ranks: Vec::new(), extremes: Vec::new(), heap_bytes: 0 }
    }

    fn offer(&mut self, group: usize, rank: u64, value: &[u8]) {
        let extreme = &mut self.extremes[group];
        if !extreme.is_empty() && value.cmp(extreme) != self.wanted {
            return;
        }

        self.heap_bytes -= extreme.capacity();
        value.clone_into(extreme);
        self.heap_bytes += extreme.capacity();
        self.ranks[group] = rank;
    }
}

impl GroupsAccumulator for NumericExtremes {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.ranks.resize(total_num_groups, 0);
        self.extremes.resize_with(total_num_groups, Vec::new);

        let strings = values[0].as_binary::<i64>();
        let bytes = strings.value_data();
        let inversion = if self.wanted == Ordering::Less { u64::MAX } else { 0 };
        for (row, (group, ends)) in group_indices.iter().zip(strings.value_offsets().windows(2)).enumerate() {
            let rank = leading_word(bytes, ends[0] as usize..ends[1] as usize) ^ inversion;
            if rank >= self.ranks[*group] && is_counted(&values[0], filter, row) {
                self.offer(*group, rank, strings.value(row));
            }
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.update_batch(states, group_indices, None, total_num_groups)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        emit_to.take_needed(&mut self.ranks);
        let extremes = emit_to.take_needed(&mut self.extremes);
        self.heap_bytes -= extremes.iter().map(Vec::capacity).sum::<usize>();

        let values = extremes.iter().map(|extreme| if extreme.is_empty() { None } else { Some(extreme) });
        Ok(Arc::new(values.collect::<LargeBinaryArray>()))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(emit_to)?])
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let rows = 0..values[0].len();
        let is_missing: BooleanArray = rows.map(|row| Some(!is_counted(&values[0], filter, row))).collect();
        Ok(vec![nullif(&values[0], &is_missing)?])
    }

    fn size(&self) -> usize {
        self.ranks.capacity() * size_of::<u64>() + self.extremes.capacity() * size_of::<Vec<u8>>() + self.heap_bytes
    }
}
