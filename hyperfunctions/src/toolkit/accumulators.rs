//! Collects the summaries of one group or of many. The state that data nodes send is a list of summaries.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, BooleanArray, NullBufferBuilder};
use arrow::buffer::OffsetBuffer;
use arrow::compute::filter;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use meridian_builtins::failures::function_error;
use meridian_proto::sqlstate::PROGRAM_LIMIT_EXCEEDED;

use super::makers::SummaryKind;
use super::summary::ToolkitSummary;

#[derive(Debug)]
pub(super) struct SummaryAccumulator {
    maker: SummaryKind,
    group: SummaryParts,
}

pub(super) struct GroupedSummaries {
    maker: SummaryKind,
    groups: Vec<SummaryParts>,
    /// The sum of the groups' [`SummaryParts::heap_bytes`].
    heap_bytes: usize,
}

/// The summaries of one group.
#[derive(Clone, Debug, Default)]
struct SummaryParts {
    /// One summary, or several that wait to be joined in the order of time.
    parts: Vec<ToolkitSummary>,
    /// Memory of the periods in all parts.
    timeline_bytes: usize,
}

impl SummaryParts {
    fn add(&mut self, summary: ToolkitSummary) -> Result<()> {
        if let ToolkitSummary::Timeline(timeline) = &summary {
            self.timeline_bytes += timeline.heap_bytes();
        }

        match self.parts.last_mut() {
            Some(last) if summary.ends().is_none() => last.join(summary)?,
            Some(_) => self.parts.push(summary),
            // A push would reserve room for four.
            None => self.parts = vec![summary],
        }
        Ok(())
    }

    fn add_encoded(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            self.add(ToolkitSummary::read(&mut bytes)?)?;
        }
        Ok(())
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        self.parts.iter().for_each(|part| part.write(bytes));
    }

    /// Appends the aggregate's result. False: it is NULL. The rows of an unfinished summary stay, and other parts go.
    fn finish(&mut self, maker: SummaryKind, bytes: &mut Vec<u8>) -> Result<bool> {
        match self.parts.as_mut_slice() {
            [] => return Ok(false),
            [ToolkitSummary::Points(points)] => maker.finish(points)?.iter().for_each(|whole| whole.write(bytes)),
            [ToolkitSummary::StateRows(rows)] => ToolkitSummary::Timeline(rows.sort_into_timeline()?).write(bytes),
            _ => {
                self.parts.sort_by_key(ToolkitSummary::ends);
                let mut parts = self.parts.drain(..);
                let Some(mut whole) = parts.next() else { return Ok(false) };

                parts.try_for_each(|part| whole.join(part))?;
                whole.compact();
                whole.write(bytes);
            }
        }
        Ok(true)
    }

    fn has_rows(&self) -> bool {
        matches!(self.parts[..], [ToolkitSummary::Points(_) | ToolkitSummary::StateRows(_)])
    }

    fn heap_bytes(&self) -> usize {
        let of_first = self.parts.first().map_or(0, ToolkitSummary::heap_bytes);
        self.parts.capacity() * size_of::<ToolkitSummary>() + self.timeline_bytes + of_first
    }
}

impl SummaryAccumulator {
    pub(super) fn new(maker: SummaryKind) -> Self {
        Self { maker, group: SummaryParts::default() }
    }
}

impl Accumulator for SummaryAccumulator {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        match self.maker {
            SummaryKind::Rollup => self.merge_batch(columns),
            _ if columns.iter().any(|column| column.is_empty()) => Ok(()),
            maker => maker.summarize(columns)?.map_or(Ok(()), |summary| self.group.add(summary)),
        }
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        states[0].as_binary::<i32>().iter().flatten().try_for_each(|bytes| self.group.add_encoded(bytes))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let mut bytes = Vec::new();
        self.group.write(&mut bytes);
        Ok(vec![ScalarValue::Binary(Some(bytes))])
    }

    /// Keeps the state, since a window evaluates it for each row.
    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut bytes = Vec::new();
        let has_result = if self.group.has_rows() {
            self.group.finish(self.maker, &mut bytes)?
        } else {
            self.group.clone().finish(self.maker, &mut bytes)?
        };
        Ok(ScalarValue::Binary(has_result.then_some(bytes)))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.group.heap_bytes()
    }
}

impl GroupedSummaries {
    pub(super) fn new(maker: SummaryKind) -> Self {
        Self { maker, groups: Vec::new(), heap_bytes: 0 }
    }

    /// Neighbouring rows of one group are added at once. Compressed rows lie in such runs.
    fn add_rows(&mut self, columns: &[ArrayRef], groups: &[usize]) -> Result<()> {
        let maker = self.maker;
        let columns = maker.convert(columns)?;
        let Some(batch) = maker.read_batch(&columns) else { return internal_err!("groups of {maker:?}") };

        let mut end = 0;
        for run in groups.chunk_by(|one, next| one == next) {
            let rows = end..end + run.len();
            end = rows.end;
            self.change(run[0], |group| match group.parts.first_mut() {
                Some(summary) => batch.add_to(summary, rows),
                None => maker.begin(&columns, &batch, rows)?.map_or(Ok(()), |summary| group.add(summary)),
            })?;
        }
        Ok(())
    }

    fn add_states(&mut self, states: &ArrayRef, groups: &[usize]) -> Result<()> {
        for (bytes, group) in states.as_binary::<i32>().iter().zip(groups) {
            self.change(*group, |group| group.add_encoded(bytes.unwrap_or_default()))?;
        }
        Ok(())
    }

    #[inline(always)]
    fn change(&mut self, group: usize, change: impl FnOnce(&mut SummaryParts) -> Result<()>) -> Result<()> {
        let group = &mut self.groups[group];
        self.heap_bytes -= group.heap_bytes();
        let outcome = change(group);
        self.heap_bytes += group.heap_bytes();
        outcome
    }

    /// Removes groups, and returns the bytes that `write` appends for each. It returns false for a NULL.
    fn emit(
        &mut self,
        emit_to: EmitTo,
        write: impl Fn(&mut SummaryParts, &mut Vec<u8>) -> Result<bool>,
    ) -> Result<ArrayRef> {
        let groups = emit_to.take_needed(&mut self.groups);
        self.heap_bytes -= groups.iter().map(SummaryParts::heap_bytes).sum::<usize>();

        // A sketch's bytes are a little fewer than its memory. Growing a buffer of that size would copy it often.
        let sketches = groups.iter().filter(|group| matches!(group.parts[..], [ToolkitSummary::Sketch(_)]));
        let mut bytes = Vec::with_capacity(sketches.map(|group| group.parts[0].heap_bytes()).sum());
        let mut offsets = vec![0];
        let mut nulls = NullBufferBuilder::new(groups.len());
        for mut group in groups {
            nulls.append(write(&mut group, &mut bytes)?);
            let Ok(end) = i32::try_from(bytes.len()) else {
                return Err(function_error(PROGRAM_LIMIT_EXCEEDED, "the summaries of these groups exceed 2 GB"));
            };
            offsets.push(end);
        }

        bytes.shrink_to_fit();
        Ok(Arc::new(BinaryArray::try_new(OffsetBuffer::new(offsets.into()), bytes.into(), nulls.finish())?))
    }
}

impl GroupsAccumulator for GroupedSummaries {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        wanted: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        if let Some(wanted) = wanted {
            let values = values.iter().map(|column| Ok(filter(column, wanted)?)).collect::<Result<Vec<_>>>()?;
            let kept = group_indices.iter().zip(wanted).filter(|(_, is_wanted)| *is_wanted == Some(true));
            let groups: Vec<usize> = kept.map(|(group, _)| *group).collect();
            return self.update_batch(&values, &groups, None, total_num_groups);
        }

        self.groups.resize_with(total_num_groups, SummaryParts::default);
        match self.maker {
            SummaryKind::Rollup => self.add_states(&values[0], group_indices),
            _ => self.add_rows(values, group_indices),
        }
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.groups.resize_with(total_num_groups, SummaryParts::default);
        self.add_states(&states[0], group_indices)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let states = self.emit(emit_to, |group, bytes| {
            group.write(bytes);
            Ok(true)
        });
        Ok(vec![states?])
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let maker = self.maker;
        self.emit(emit_to, |group, bytes| group.finish(maker, bytes))
    }

    fn convert_to_state(&self, values: &[ArrayRef], wanted: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let row_count = values[0].len();
        let mut single_rows = Self::new(self.maker);
        single_rows.update_batch(values, &Vec::from_iter(0..row_count), wanted, row_count)?;
        single_rows.state(EmitTo::All)
    }

    fn size(&self) -> usize {
        self.groups.capacity() * size_of::<SummaryParts>() + self.heap_bytes
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Float64Array, StringArray, TimestampMicrosecondArray};
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    const ROW_COUNT: usize = 90;
    const GROUP_COUNT: usize = 7;

    /// The result of one group's rows, added one by one.
    fn summarize_alone(maker: SummaryKind, columns: &[ArrayRef], rows: impl Iterator<Item = usize>) -> ScalarValue {
        let mut alone = SummaryAccumulator::new(maker);
        for row in rows {
            alone.update_batch(&columns.iter().map(|column| column.slice(row, 1)).collect::<Vec<_>>()).unwrap();
        }
        alone.evaluate().unwrap()
    }

    #[test]
    fn groups_get_the_summaries_of_their_own_rows() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for case in 0..20 {
            let mut draw = |limit: u32| -> Vec<Option<u32>> {
                let value = |_| Some(random.next_u32() % (limit + 1)).filter(|value| *value < limit);
                (0..ROW_COUNT).map(value).collect()
            };
            let time_of = |(row, known): (i64, Option<u32>)| known.map(|_| row * 37 % 97);
            let times: ArrayRef = Arc::new((0..).zip(draw(9)).map(time_of).collect::<TimestampMicrosecondArray>());
            let [ys, xs] = [draw(6), draw(20)].map(|values| {
                Arc::new(values.into_iter().map(|value| value.map(f64::from)).collect::<Float64Array>()) as ArrayRef
            });
            let states = draw(3).into_iter().map(|state| state.map(|state| state.to_string()));
            let states: ArrayRef = Arc::new(states.collect::<StringArray>());
            let method: ArrayRef = Arc::new(StringArray::from(vec!["linear"; ROW_COUNT]));
            let wanted: BooleanArray = draw(8).into_iter().map(|value| value.map(|value| value > 0)).collect();
            let groups: Vec<usize> = (0..ROW_COUNT).map(|row| row / (1 + case % 5) % (GROUP_COUNT - 1)).collect();

            for (maker, columns) in [
                (SummaryKind::Counter, vec![&times, &ys]),
                (SummaryKind::TimeWeight, vec![&method, &times, &ys]),
                (SummaryKind::States, vec![&times, &states]),
                (SummaryKind::Candle, vec![&times, &ys, &xs]),
                (SummaryKind::Statistics, vec![&ys]),
                (SummaryKind::Statistics, vec![&ys, &xs]),
                (SummaryKind::Sketch, vec![&ys]),
            ] {
                let columns: Vec<ArrayRef> = columns.into_iter().cloned().collect();
                let mut first = GroupedSummaries::new(maker);
                let mut last = GroupedSummaries::new(maker);
                if case % 2 == 0 {
                    first.update_batch(&columns, &groups, Some(&wanted), GROUP_COUNT).unwrap();
                    let states = first.state(EmitTo::All).unwrap();
                    last.merge_batch(&states, &Vec::from_iter(0..GROUP_COUNT), GROUP_COUNT).unwrap();
                } else {
                    let states = first.convert_to_state(&columns, Some(&wanted)).unwrap();
                    last.merge_batch(&states, &groups, GROUP_COUNT).unwrap();
                }

                for group in 0..GROUP_COUNT {
                    let is_own = |row: &usize| groups[*row] == group && wanted.is_valid(*row) && wanted.value(*row);
                    let expected = summarize_alone(maker, &columns, (0..ROW_COUNT).filter(is_own));
                    let found = ScalarValue::try_from_array(&last.evaluate(EmitTo::First(1)).unwrap(), 0).unwrap();
                    assert_eq!(found, expected, "{maker:?} of group {group} in case {case}");
                }
                assert_eq!(last.heap_bytes, 0);
            }
        }
    }
}
