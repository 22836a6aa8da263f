//! `array_agg(value ORDER BY ...)` for all groups at once. The rows of all groups stay in their batches, and are sorted
//! when groups leave. The states are those of DataFusion's accumulator, which has one object for each group.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, ListArray, StructArray, UInt32Array, make_array, new_empty_array,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::{cast, concat, filter, take, take_arrays};
use arrow::datatypes::{DataType, Field, Fields};
use arrow::row::{RowConverter, SortField};
use datafusion::common::scalar::copy_array_data;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{EmitTo, GroupsAccumulator};
use datafusion_functions_aggregate_common::utils::ordering_fields;
use meridian_types::sqlstate::PROGRAM_LIMIT_EXCEEDED;

use crate::failures::function_error;

pub(crate) struct OrderedArrays {
    value_type: DataType,
    key_fields: Fields,
    sort_fields: Vec<SortField>,
    /// Whether the keys sort backwards, since the input has that order.
    is_reversed: bool,
    /// For the value and then for each key, its batches.
    columns: Vec<Vec<ArrayRef>>,
    column_bytes: usize,
    /// The group of each row.
    groups: Vec<u32>,
    group_count: usize,
}

/// The rows of some groups, in order.
struct SortedGroups {
    columns: Vec<ArrayRef>,
    order: UInt32Array,
    offsets: OffsetBuffer<i32>,
}

impl OrderedArrays {
    /// The rows of other types may hold on to more memory than they show, as the views of strings do.
    pub(crate) fn supports(args: &AccumulatorArgs) -> bool {
        let is_plain = |data_type: &DataType| {
            use DataType::{Binary, Boolean, FixedSizeBinary, LargeBinary, Utf8};
            data_type.is_primitive() || matches!(data_type, Boolean | Utf8 | Binary | LargeBinary | FixedSizeBinary(_))
        };
        !args.order_bys.is_empty()
            && !args.is_distinct
            && !args.ignore_nulls
            && args.expr_fields.iter().all(|field| is_plain(field.data_type()))
            && args.order_bys.iter().all(|key| key.expr.data_type(args.schema).is_ok_and(|found| is_plain(&found)))
    }

    pub(crate) fn try_new(args: &AccumulatorArgs) -> Result<Self> {
        let key_types = args.order_bys.iter().map(|key| key.expr.data_type(args.schema)).collect::<Result<Vec<_>>>()?;
        let keys = args.order_bys.iter().zip(&key_types);
        Ok(Self {
            value_type: args.expr_fields[0].data_type().clone(),
            key_fields: ordering_fields(args.order_bys, &key_types).into(),
            sort_fields: keys.map(|(key, found)| SortField::new_with_options(found.clone(), key.options)).collect(),
            is_reversed: args.is_reversed,
            columns: vec![Vec::new(); 1 + key_types.len()],
            column_bytes: 0,
            groups: Vec::new(),
            group_count: 0,
        })
    }

    /// Adds rows whose columns share no memory with other rows.
    fn add(&mut self, columns: Vec<ArrayRef>, groups: impl Iterator<Item = usize>) -> Result<()> {
        if columns.len() != self.columns.len() {
            return internal_err!("{} columns for an ordered array_agg of {}", columns.len(), self.columns.len());
        }

        for (batches, column) in self.columns.iter_mut().zip(columns) {
            self.column_bytes += column.get_array_memory_size();
            batches.push(column);
        }
        self.groups.extend(groups.map(|group| group as u32));

        if i32::try_from(self.groups.len().max(self.group_count)).is_err() {
            return Err(function_error(PROGRAM_LIMIT_EXCEEDED, "array size exceeds the maximum allowed"));
        }
        Ok(())
    }

    fn take_sorted(&mut self, emit_to: EmitTo) -> Result<SortedGroups> {
        let count = match emit_to {
            EmitTo::All => self.group_count,
            EmitTo::First(count) => count,
        };
        let columns = self.take_columns()?;
        let groups = std::mem::take(&mut self.groups);

        let (mut order, offsets) = order_by_group(&groups, count);
        let keys = RowConverter::new(self.sort_fields.clone())?.convert_columns(&columns[1..])?;
        for bounds in offsets.windows(2) {
            let rows = &mut order[bounds[0] as usize..bounds[1] as usize];
            rows.sort_by(|one, other| keys.row(*one as usize).cmp(&keys.row(*other as usize)));
            if self.is_reversed {
                rows.reverse();
            }
        }

        self.group_count -= count;
        if order.len() < groups.len() {
            let later = (0..groups.len() as u32).filter(|row| groups[*row as usize] as usize >= count);
            let later = UInt32Array::from_iter_values(later);
            let later_groups = later.values().iter().map(|row| groups[*row as usize] as usize - count);
            self.add(take_arrays(&columns, &later, None)?, later_groups)?;
        }
        Ok(SortedGroups { columns, order: order.into(), offsets })
    }

    /// Removes all rows, and returns each column in one array.
    fn take_columns(&mut self) -> Result<Vec<ArrayRef>> {
        self.column_bytes = 0;

        let types = [&self.value_type].into_iter().chain(self.key_fields.iter().map(|field| field.data_type()));
        let join = |(batches, data_type): (&mut Vec<ArrayRef>, &DataType)| -> Result<ArrayRef> {
            let batches = std::mem::take(batches);
            if batches.is_empty() {
                return Ok(new_empty_array(data_type));
            }
            let whole = concat(&batches.iter().map(|batch| &**batch).collect::<Vec<&dyn Array>>())?;
            Ok(cast(&whole, data_type)?)
        };
        self.columns.iter_mut().zip(types).map(join).collect()
    }

    fn make_states(&self, mut columns: Vec<ArrayRef>, offsets: &OffsetBuffer<i32>) -> Result<Vec<ArrayRef>> {
        let keys = StructArray::try_new(self.key_fields.clone(), columns.split_off(1), None)?;
        let values = make_lists(columns.remove(0), offsets, find_nulls(offsets))?;
        Ok(vec![values, make_lists(Arc::new(keys), offsets, None)?])
    }
}

impl GroupsAccumulator for OrderedArrays {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        wanted: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.group_count = total_num_groups;

        let groups = group_indices.iter().copied();
        match wanted {
            Some(wanted) => {
                let kept = groups.zip(wanted).filter(|(_, is_wanted)| *is_wanted == Some(true));
                self.add(filter_all(values, wanted)?.iter().map(copy).collect(), kept.map(|(group, _)| group))
            }
            None => self.add(values.iter().map(copy).collect(), groups),
        }
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.group_count = total_num_groups;
        let [values, keys] = states else { return internal_err!("an ordered array_agg of {} states", states.len()) };
        let (values, keys) = (values.as_list::<i32>(), keys.as_list::<i32>());

        let mut value_rows = Vec::new();
        let mut key_rows = Vec::new();
        let mut groups = Vec::new();
        for (row, group) in group_indices.iter().enumerate().filter(|(row, _)| values.is_valid(*row)) {
            let length = values.value_length(row);
            if keys.value_length(row) != length {
                return internal_err!("an ordered array_agg with other numbers of values and keys");
            }

            value_rows.extend(values.value_offsets()[row] as u32..values.value_offsets()[row + 1] as u32);
            key_rows.extend(keys.value_offsets()[row] as u32..keys.value_offsets()[row + 1] as u32);
            groups.extend(std::iter::repeat_n(*group, length as usize));
        }

        let mut columns = vec![take(values.values(), &UInt32Array::from(value_rows), None)?];
        columns.extend(take_arrays(keys.values().as_struct().columns(), &UInt32Array::from(key_rows), None)?);
        self.add(columns, groups.into_iter())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let SortedGroups { columns, order, offsets } = self.take_sorted(emit_to)?;
        make_lists(take(&columns[0], &order, None)?, &offsets, find_nulls(&offsets))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let SortedGroups { columns, order, offsets } = self.take_sorted(emit_to)?;
        self.make_states(take_arrays(&columns, &order, None)?, &offsets)
    }

    fn convert_to_state(&self, values: &[ArrayRef], wanted: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let Some(wanted) = wanted else {
            return self.make_states(values.to_vec(), &OffsetBuffer::from_repeated_length(1, values[0].len()));
        };
        let offsets = OffsetBuffer::from_lengths(wanted.iter().map(|is_wanted| usize::from(is_wanted == Some(true))));
        self.make_states(filter_all(values, wanted)?, &offsets)
    }

    fn size(&self) -> usize {
        self.column_bytes + self.groups.capacity() * size_of::<u32>()
    }
}

/// The rows of the first `count` groups, group by group, and where each group begins.
fn order_by_group(groups: &[u32], count: usize) -> (Vec<u32>, OffsetBuffer<i32>) {
    let mut lengths = vec![0; count];
    for group in groups {
        if let Some(length) = lengths.get_mut(*group as usize) {
            *length += 1;
        }
    }
    let offsets = OffsetBuffer::<i32>::from_lengths(lengths);

    let mut next = offsets[..count].to_vec();
    let mut order = vec![0; offsets[count] as usize];
    for (row, group) in (0..).zip(groups) {
        if let Some(place) = next.get_mut(*group as usize) {
            order[*place as usize] = row;
            *place += 1;
        }
    }
    (order, offsets)
}

/// The array of a group without rows is NULL.
fn find_nulls(offsets: &OffsetBuffer<i32>) -> Option<NullBuffer> {
    Some(offsets.lengths().map(|length| length > 0).collect::<NullBuffer>()).filter(|nulls| nulls.null_count() > 0)
}

fn make_lists(values: ArrayRef, offsets: &OffsetBuffer<i32>, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    let item = Arc::new(Field::new_list_field(values.data_type().clone(), true));
    Ok(Arc::new(ListArray::try_new(item, offsets.clone(), values, nulls)?))
}

fn filter_all(columns: &[ArrayRef], wanted: &BooleanArray) -> Result<Vec<ArrayRef>> {
    columns.iter().map(|column| Ok(filter(column, wanted)?)).collect()
}

/// A slice would keep the whole of its batch alive.
fn copy(column: &ArrayRef) -> ArrayRef {
    make_array(copy_array_data(&column.to_data()))
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int32Array, StringArray};
    use arrow::compute::SortOptions;
    use arrow::datatypes::Schema;
    use datafusion::common::ScalarValue;
    use datafusion::logical_expr::AggregateUDF;
    use datafusion::physical_expr::PhysicalSortExpr;
    use datafusion::physical_expr::aggregate::AggregateExprBuilder;
    use datafusion::physical_expr::expressions::col;
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::aggregate::gathered::ArrayAgg;

    const ROW_COUNT: usize = 60;
    const GROUP_COUNT: usize = 6;

    #[test]
    fn groups_get_the_arrays_and_states_of_datafusion() -> Result<()> {
        let fields = [("v", DataType::Utf8), ("k", DataType::Int32)].map(|(name, held)| Field::new(name, held, true));
        let schema = Arc::new(Schema::new(fields.to_vec()));
        let mut random = ChaCha8Rng::seed_from_u64(1);

        for case in 0..24 {
            let options = SortOptions::new(case % 2 == 0, case % 3 == 0);
            let call =
                AggregateExprBuilder::new(Arc::new(AggregateUDF::from(ArrayAgg::default())), vec![col("v", &schema)?])
                    .order_by(vec![PhysicalSortExpr::new(col("k", &schema)?, options)])
                    .with_reversed(case >= 12)
                    .schema(Arc::clone(&schema))
                    .alias("result")
                    .build()?;
            assert!(call.groups_accumulator_supported());

            let mut draw = |limit: u32| Some((random.next_u32() % (limit + 1)) as i32).filter(|value| *value > 0);
            let values: StringArray = (0..ROW_COUNT).map(|_| draw(50).map(|value| value.to_string())).collect();
            let keys: Int32Array = (0..ROW_COUNT).map(|_| draw(8)).collect();
            let wanted: BooleanArray = (0..ROW_COUNT).map(|_| draw(9).map(|value| value > 1)).collect();
            let groups: Vec<usize> = (0..ROW_COUNT).map(|_| draw(4).unwrap_or(0) as usize).collect();
            let columns: [ArrayRef; 2] = [Arc::new(values), Arc::new(keys)];

            let mut direct = call.create_groups_accumulator()?;
            let mut partial = call.create_groups_accumulator()?;
            let mut merged = call.create_groups_accumulator()?;
            direct.update_batch(&columns, &groups, Some(&wanted), GROUP_COUNT)?;
            partial.update_batch(&columns, &groups, Some(&wanted), GROUP_COUNT)?;
            merged.merge_batch(&partial.convert_to_state(&columns, Some(&wanted))?, &groups, GROUP_COUNT)?;
            let states = partial.state(EmitTo::All)?;
            let results = merged.evaluate(EmitTo::All)?;

            for group in 0..GROUP_COUNT {
                let is_own = |(own, is_wanted): (&usize, Option<bool>)| Some(*own == group && is_wanted == Some(true));
                let mut alone = call.create_accumulator()?;
                alone.update_batch(&filter_all(&columns, &groups.iter().zip(&wanted).map(is_own).collect())?)?;

                let expected = alone.evaluate()?;
                assert_eq!(ScalarValue::try_from_array(&direct.evaluate(EmitTo::First(1))?, 0)?, expected);
                assert_eq!(ScalarValue::try_from_array(&results, group)?, expected);
                for (state, expected) in states.iter().zip(alone.state()?) {
                    assert_eq!(ScalarValue::try_from_array(state, group)?, expected);
                }
            }
        }
        Ok(())
    }
}
