//! A partial aggregate by texts with few values, such as a status or a region. DataFusion hashes and compares each
//! row's texts. Here each batch numbers its values by their first bytes, and only one row of each group is looked up.
//! The first batch with many groups hands the rest of the rows to DataFusion's operator.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray, UInt32Array};
use arrow::compute::take_arrays;
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::Result;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{EmitTo, GroupsAccumulator};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::ReplaceChildrenOptions;
use datafusion::physical_plan::aggregates::group_values::{GroupValues, new_group_values};
use datafusion::physical_plan::aggregates::order::GroupClustering;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, GroupClusteringMode};
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use crate::once::plan_of;

/// Places in the table of one column's values. A quarter of them may be used, so that most values meet no other.
const PLACES: usize = 256;
/// Combinations of the values of a batch, and groups in all.
const GROUPS_MAX: usize = 4096;

/// Executes a fragment on a shard.
pub fn execute(fragment: Arc<dyn ExecutionPlan>, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
    let Some(node) = fragment.downcast_ref::<AggregateExec>().filter(|node| fits(node)) else {
        return fragment.execute(0, context);
    };
    let (mut groups, schema) = (Groups::try_new(node, &context)?, node.schema());
    let mut input = node.input().execute(0, Arc::clone(&context))?;
    let run = async move {
        let mut rest: BoxStream<'static, Result<RecordBatch>> = stream::empty().boxed();
        while let Some(batch) = input.try_next().await? {
            if !groups.add(&batch)? {
                let rows = RecordBatchStreamAdapter::new(input.schema(), stream::iter([Ok(batch)]).chain(input));
                let plan = plan_of(Box::pin(rows))?;
                rest = fragment
                    .replace_children(vec![plan], ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))?
                    .execute(0, context)?
                    .boxed();
                break;
            }
        }
        Result::<_>::Ok(stream::iter(groups.finish().transpose()).chain(rest))
    };
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(run).try_flatten())))
}

fn fits(node: &AggregateExec) -> bool {
    let (schema, group) = (node.schema(), node.group_expr());
    let mut types = schema.fields().iter().take(group.expr().len()).map(|field| field.data_type());
    let is_numbered =
        |of: &DataType| *of == DataType::Utf8 || !of.is_floating() && matches!(of.primitive_width(), Some(2 | 4 | 8));
    *node.mode() == AggregateMode::Partial
        && !group.has_grouping_set()
        && node.limit_options().is_none()
        && *node.group_clustering_mode() == GroupClusteringMode::None
        && types.clone().any(|of| *of == DataType::Utf8)
        && types.all(is_numbered)
        && node.aggr_expr().iter().all(|of| of.groups_accumulator_supported() && of.order_bys().is_empty())
}

struct Function {
    arguments: Vec<Arc<dyn PhysicalExpr>>,
    filter: Option<Arc<dyn PhysicalExpr>>,
    states: Box<dyn GroupsAccumulator>,
}

struct Groups {
    schema: SchemaRef,
    keys: Vec<Arc<dyn PhysicalExpr>>,
    values: Box<dyn GroupValues>,
    functions: Vec<Function>,
    memory: MemoryReservation,
}

impl Groups {
    fn try_new(node: &AggregateExec, context: &TaskContext) -> Result<Self> {
        let mut functions = Vec::new();
        for (function, filter) in node.aggr_expr().iter().zip(node.filter_expr()) {
            let states = function.create_groups_accumulator()?;
            functions.push(Function { arguments: function.expressions(), filter: filter.clone(), states });
        }
        let values = new_group_values(node.group_expr().group_schema(&node.input().schema())?, &GroupClustering::None)?;
        let memory = MemoryConsumer::new("groups").with_can_spill(true).register(context.memory_pool());
        Ok(Self { schema: node.schema(), keys: node.group_expr().input_exprs(), values, functions, memory })
    }

    /// Returns false, and adds no row, if the groups are too many or too large.
    fn add(&mut self, batch: &RecordBatch) -> Result<bool> {
        let bytes = self.values.size() + self.functions.iter().map(|of| of.states.size()).sum::<usize>();
        if self.values.len() > GROUPS_MAX || self.memory.try_resize(bytes).is_err() {
            return Ok(false);
        }
        let column = |expr: &Arc<dyn PhysicalExpr>| expr.evaluate(batch)?.into_array(batch.num_rows());
        let keys = self.keys.iter().map(column).collect::<Result<Vec<_>>>()?;
        let Some((mut groups, count)) = combinations(&keys) else { return Ok(false) };
        let mut firsts = vec![u32::MAX; count];
        groups.iter().enumerate().rev().for_each(|(row, combination)| firsts[*combination] = row as u32);
        firsts.retain(|row| *row != u32::MAX);
        // DataFusion's accumulators note each row in a bitmap, unless new groups come in the order of their numbers.
        firsts.sort_unstable();
        let (firsts, mut found, mut group_of) = (UInt32Array::from(firsts), Vec::new(), vec![0; count]);
        self.values.intern(&take_arrays(&keys, &firsts, None)?, &mut found)?;
        firsts.values().iter().zip(found).for_each(|(row, group)| group_of[groups[*row as usize]] = group);
        groups.iter_mut().for_each(|group| *group = group_of[*group]);
        for function in &mut self.functions {
            let filter = function.filter.as_ref().map(column).transpose()?;
            // An argument may fail for the rows that its filter leaves out.
            let argument = |expr: &Arc<dyn PhysicalExpr>| match &filter {
                Some(filter) => expr.evaluate_selection(batch, filter.as_boolean())?.into_array(batch.num_rows()),
                None => column(expr),
            };
            let arguments = function.arguments.iter().map(argument).collect::<Result<Vec<_>>>()?;
            let filter = filter.as_ref().map(AsArray::as_boolean);
            function.states.update_batch(&arguments, &groups, filter, self.values.len())?;
        }
        Ok(true)
    }

    fn finish(mut self) -> Result<Option<RecordBatch>> {
        if self.values.is_empty() {
            return Ok(None);
        }
        let mut columns = self.values.emit(EmitTo::All)?;
        for function in &mut self.functions {
            columns.extend(function.states.state(EmitTo::All)?);
        }
        Ok(Some(RecordBatch::try_new(self.schema, columns)?))
    }
}

/// A number for each row that tells its keys from all others, and the bound of those numbers.
fn combinations(keys: &[ArrayRef]) -> Option<(Vec<usize>, usize)> {
    let (mut combined, mut count) = (vec![0; keys.first()?.len()], 1);
    for key in keys {
        let values = match key.as_string_opt() {
            Some(texts) => number_texts(texts, &mut combined, count),
            None => number_words(key, &mut combined, count),
        };
        count = Some(count * values?).filter(|count| *count <= GROUPS_MAX)?;
    }
    Some((combined, count))
}

fn number_texts(texts: &StringArray, combined: &mut [usize], step: usize) -> Option<usize> {
    let (offsets, bytes) = (texts.value_offsets(), texts.value_data());
    if let Some(length) = common_length(texts) {
        let bytes = &bytes[offsets[0] as usize..][..length * texts.len()];
        // Each text equals the one before it, as the columns of a series do.
        if bytes[length..] == bytes[..bytes.len() - length] {
            return Some(1);
        } else if length == 1 {
            return Some(number_bytes(bytes, combined, step));
        }
    }
    let text = |row: usize| &bytes[offsets[row] as usize..offsets[row + 1] as usize];
    // A word has a text of up to seven bytes whole, below its length. Longer texts give their ends.
    let word = |row: usize| {
        let (start, length) = (offsets[row] as usize, (offsets[row + 1] - offsets[row]) as usize);
        let eight = |at: usize| bytes.get(at..).and_then(<[u8]>::first_chunk).copied().map(u64::from_le_bytes);
        if length >= 8 {
            return (eight(start).unwrap_or(0).rotate_left(29) ^ eight(start + length - 8).unwrap_or(0)) | 1 << 63;
        }
        let first =
            eight(start).unwrap_or_else(|| text(row).iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
        first & ((1 << (8 * length)) - 1) | (length as u64) << 56
    };
    number(texts, combined, step, word, |word, one, other| word >> 63 == 0 || text(one) == text(other))
}

/// The length that all texts have, if there are any and none is NULL.
fn common_length(texts: &StringArray) -> Option<usize> {
    let offsets = texts.value_offsets();
    let length = offsets.get(1)? - offsets[0];
    // A loop without an early end compares several lengths at once.
    let differences = offsets.iter().zip(&offsets[1..]).fold(0, |found, (start, end)| found | (end - start) ^ length);
    (differences == 0 && texts.null_count() == 0).then_some(length as usize)
}

fn number_bytes(bytes: &[u8], combined: &mut [usize], step: usize) -> usize {
    let (mut is_used, mut count) = ([false; 256], 0);
    bytes.iter().for_each(|byte| is_used[usize::from(*byte)] = true);
    let steps = is_used.map(|is_used| {
        let number = count;
        count += usize::from(is_used);
        number * step
    });
    combined.iter_mut().zip(bytes).for_each(|(combined, byte)| *combined += steps[usize::from(*byte)]);
    count
}

fn number_words(column: &ArrayRef, combined: &mut [usize], step: usize) -> Option<usize> {
    fn of<const WIDTH: usize>(column: &ArrayRef, combined: &mut [usize], step: usize) -> Option<usize> {
        let data = column.to_data();
        let values = &data.buffers().first()?.as_chunks::<WIDTH>().0[data.offset()..];
        let word = |row: usize| {
            let mut word = [0; 8];
            word[..WIDTH].copy_from_slice(&values[row]);
            u64::from_le_bytes(word)
        };
        number(column, combined, step, word, |_, _, _| true)
    }
    match column.data_type().primitive_width()? {
        2 => of::<2>(column, combined, step),
        4 => of::<4>(column, combined, step),
        8 => of::<8>(column, combined, step),
        _ => None,
    }
}

/// Adds `step` times the number of each row's value to `combined`, and returns the bound of the numbers. NULL is 0.
/// `is_same` compares two rows that have one word.
fn number(
    column: &dyn Array,
    combined: &mut [usize],
    step: usize,
    word_of: impl Fn(usize) -> u64,
    is_same: impl Fn(u64, usize, usize) -> bool,
) -> Option<usize> {
    // The word, the first row and the number of each value.
    let (mut table, mut count, nulls) = ([(0_u64, 0_u32, 0_u32); PLACES], 1, column.nulls());
    for (row, combined) in combined.iter_mut().enumerate() {
        if nulls.is_some_and(|nulls| nulls.is_null(row)) {
            continue;
        }
        let word = word_of(row);
        let mut place = (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - PLACES.ilog2())) as usize;
        let number = loop {
            match table[place] {
                (_, _, 0) if count > PLACES / 4 => return None,
                (_, _, 0) => {
                    table[place] = (word, row as u32, count as u32);
                    count += 1;
                }
                (known, first, number) if known == word && is_same(word, first as usize, row) => break number,
                _ => place = (place + 1) % PLACES,
            }
        };
        *combined += step * number as usize;
    }
    Some(count)
}

#[cfg(test)]
mod tests {
    use arrow::array::Int16Array;

    use super::*;

    #[test]
    fn rows_have_one_number_exactly_if_their_keys_are_equal() {
        let ends_alike = ["12345678-a-12345678", "12345678-b-12345678"];
        let texts = [&["", "a", "a\0", "ab", "1234567", "12345678", "12345679", "é"][..], &ends_alike].concat();
        let text = |row: usize| texts.get(row * 7 % 11).copied();
        let small = |row: usize| [None, Some(0), Some(-1)][row % 3];
        let keys: [ArrayRef; 2] = [
            Arc::new((0..200).map(text).collect::<StringArray>().slice(5, 195)),
            Arc::new((0..200).map(small).collect::<Int16Array>().slice(5, 195)),
        ];
        let (numbers, _) = combinations(&keys).unwrap();
        for (one, other) in (5..200).flat_map(|one| (5..200).map(move |other| (one, other))) {
            let is_equal = (text(one), small(one)) == (text(other), small(other));
            assert_eq!(numbers[one - 5] == numbers[other - 5], is_equal, "{one} {other}");
        }
    }

    #[test]
    fn texts_of_one_length_are_numbered_alike() {
        let column = |text: fn(usize) -> &'static str| -> ArrayRef {
            Arc::new(StringArray::from_iter_values((0..40).map(text)).slice(3, 36))
        };
        let (flags, same) = (column(|row| ["A", "N", "R"][row % 3]), column(|_| "north"));
        let pairs = column(|row| ["aa", "ab"][row % 2]);
        let (numbers, _) = combinations(&[pairs, same, column(|_| ""), flags]).unwrap();
        for (one, other) in (0..36).flat_map(|one| (0..36).map(move |other| (one, other))) {
            assert_eq!(numbers[one] == numbers[other], one % 6 == other % 6, "{one} {other}");
        }
    }

    #[test]
    fn many_values_are_not_numbered() {
        let texts: ArrayRef = Arc::new(StringArray::from_iter_values((0..PLACES).map(|row| row.to_string())));
        assert!(combinations(&[texts]).is_none());
    }
}
