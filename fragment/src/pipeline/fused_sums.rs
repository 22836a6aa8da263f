//! Counts and exact sums of all groups, updated in one pass over a vector. `sum` and `avg` of one expression share
//! their sum, and all share one count of rows. So do `sum(x + 1)` and `sum(2 * x)`, which follow from the sum and
//! the count of `x`. A sum of 2^64 values of 64 bits fits its 128 bits. Numerics without limits are added as
//! decimals while they are short.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, Decimal128Array, Int64Array};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Schema};
use datafusion::common::Result;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::Literal;
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_proto::rows::bits_of;

use super::expression::VectorExpr;
use super::frame::VectorFrame;
use super::integers::{IntegerExpr, digits_of, magnitude};
use super::numerics::NumericExpr;
use super::sum_scales::SumScales;
use crate::states::state_column;

/// Sums of one pass. Their additions overlap in the processor, and their pointers fit its registers.
const SUMS_PER_PASS: usize = 4;

/// Sums that each of few groups has within a vector. Neighbouring rows then need not wait for each other's additions.
const LANES: usize = 4;
const FEW_GROUPS_MAX: usize = 256 / LANES;

#[derive(Default)]
pub(super) struct FusedSums {
    is_used: bool,
    row_counts: Vec<i64>,
    columns: Vec<SumColumn>,
}

/// The share of one aggregate function.
#[derive(Clone, Copy)]
pub(super) enum FusedState {
    RowCount,
    /// The sum of `value * factor + addend` over the values of a column.
    Sum {
        column: usize,
        scale: i8,
        factor: i64,
        addend: i64,
    },
}

#[derive(PartialEq)]
enum SumArgument {
    Integers(IntegerExpr),
    Numerics(NumericExpr),
}

struct SumColumn {
    argument: SumArgument,
    /// The greatest magnitude at which no expression of the argument overflows; `None` if it is summed as it is.
    magnitude_max: Option<i64>,
    sums: Vec<i128>,
    /// The scales of the sums, if the argument is a numeric without limits.
    scales: SumScales,
    /// The rows of each group that the sum lacks; empty until there is one.
    missing: Vec<i64>,
    /// Whether the last vector had too large a value, and is left to the functions' own accumulators.
    is_too_wide: bool,
}

impl FusedSums {
    /// `None` for a function that is not computed here.
    pub fn register(
        &mut self,
        function: &AggregateFunctionExpr,
        arguments: &[VectorExpr],
        schema: &Schema,
    ) -> Option<FusedState> {
        let ([argument], false) = (arguments, function.is_distinct()) else { return None };
        let state = match function.fun().name() {
            "count" if !argument.expr.downcast_ref::<Literal>()?.value().is_null() => FusedState::RowCount,
            "sum" | "avg" if argument.data_type == UNLIMITED => {
                let numerics = SumArgument::Numerics(NumericExpr::compile(&argument.expr, schema)?);
                FusedState::Sum { column: self.column_of(numerics, None), scale: 0, factor: 1, addend: 0 }
            }
            "sum" | "avg" | "decimal_sum" | "decimal_avg" => {
                let scale = Some(digits_of(&argument.data_type)?.1)
                    .filter(|scale| scale.unsigned_abs() <= DECIMAL128_MAX_PRECISION)?;
                let integers = argument.integers.as_ref()?;
                let (input, factor, addend, magnitude_max) = match integers.split_linear() {
                    Some((input, factor, addend, max)) => (input, factor, addend, Some(max)),
                    None => (integers, 1, 0, None),
                };
                let column = self.column_of(SumArgument::Integers(input.clone()), magnitude_max);
                FusedState::Sum { column, scale, factor, addend }
            }
            _ => return None,
        };
        self.is_used = true;
        Some(state)
    }

    /// Adds a vector. Without `groups`, all its rows belong to the only group.
    pub fn add(&mut self, frame: &mut VectorFrame, groups: Option<&[usize]>, group_count: usize) -> Result<()> {
        if !self.is_used {
            return Ok(());
        }
        self.row_counts.resize(group_count, 0);
        let mut whole = Vec::new();
        for column in &mut self.columns {
            column.sums.resize(group_count, 0);
            let values = column.evaluate(frame, groups)?;
            column.is_too_wide = values.is_none();
            match values {
                Some(values) if values.null_count() == 0 => whole.push((&mut column.sums[..], values)),
                values => column.add_some(&values.unwrap_or_else(|| Int64Array::new_null(frame.row_count)), groups),
            }
        }
        let Some(groups) = groups else {
            self.row_counts[0] += frame.row_count as i64;
            whole.into_iter().for_each(|(sums, values)| sums[0] += total(values.values()));
            return Ok(());
        };
        let (passes, rest) = whole.as_chunks_mut::<SUMS_PER_PASS>();
        passes.iter_mut().for_each(|pass| add_all(pass.each_mut(), groups, None));
        let count = Some(&mut self.row_counts[..]);
        match rest {
            [a, b, c] => add_all([a, b, c], groups, count),
            [a, b] => add_all([a, b], groups, count),
            [a] => add_all([a], groups, count),
            _ => add_all([], groups, count),
        }
        Ok(())
    }

    /// Whether the last vector is part of this state.
    pub fn has_last_vector(&self, state: FusedState) -> bool {
        !matches!(state, FusedState::Sum { column, .. } if self.columns[column].is_too_wide)
    }

    pub fn memory_bytes(&self) -> usize {
        let bytes = |column: &SumColumn| {
            16 * column.sums.capacity() + 8 * column.missing.capacity() + column.scales.memory_bytes()
        };
        8 * self.row_counts.capacity() + self.columns.iter().map(bytes).sum::<usize>()
    }

    /// The state columns of a function: a count, a sum, or both. They are NULL for a sum without values.
    pub fn states(&self, state: FusedState, function: &AggregateFunctionExpr) -> Result<Vec<ArrayRef>> {
        let mut counts = self.row_counts.clone();
        let FusedState::Sum { column, scale, factor, addend } = state else {
            return Ok(vec![Arc::new(Int64Array::from(counts))]);
        };
        let column = &self.columns[column];
        counts.iter_mut().zip(&column.missing).for_each(|(count, missing)| *count -= missing);
        if let SumArgument::Numerics(_) = column.argument {
            return column.scales.states(&column.sums, &counts);
        }

        let nulls = Some(NullBuffer::new(bits_of(&counts, |count| count > 0))).filter(|nulls| nulls.null_count() > 0);
        let sum = |(sum, count): (&i128, &i64)| sum * i128::from(factor) + i128::from(*count) * i128::from(addend);
        let sums = Decimal128Array::new(column.sums.iter().zip(&counts).map(sum).collect(), nulls.clone());
        let sums = sums.with_data_type(DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale));
        let (states, fields): ([ArrayRef; 2], _) =
            ([Arc::new(Int64Array::new(counts.into(), nulls)), Arc::new(sums)], function.state_fields()?);
        let wanted = states.into_iter().skip(2 - fields.len());
        wanted.zip(&fields).map(|(state, field)| state_column(state, field.data_type())).collect()
    }

    fn column_of(&mut self, argument: SumArgument, magnitude_max: Option<i64>) -> usize {
        let is_shared = |column: &SumColumn| {
            column.argument == argument && column.magnitude_max.is_some() == magnitude_max.is_some()
        };
        if let Some(at) = self.columns.iter().position(is_shared) {
            self.columns[at].magnitude_max = self.columns[at].magnitude_max.min(magnitude_max);
            return at;
        }

        self.columns.push(SumColumn {
            argument,
            magnitude_max,
            sums: Vec::new(),
            scales: SumScales::default(),
            missing: Vec::new(),
            is_too_wide: false,
        });
        self.columns.len() - 1
    }
}

impl SumColumn {
    /// The values to add; `None` if one of them is too large.
    fn evaluate(&mut self, frame: &mut VectorFrame, groups: Option<&[usize]>) -> Result<Option<Int64Array>> {
        Ok(match &self.argument {
            SumArgument::Integers(integers) => integers.evaluate(frame)?.filter(|values| self.can_add(values)),
            SumArgument::Numerics(numerics) => {
                numerics.evaluate(frame)?.and_then(|vector| self.scales.admit(&vector, groups, &mut self.sums))
            }
        })
    }

    fn can_add(&self, values: &Int64Array) -> bool {
        self.magnitude_max.is_none_or(|max| magnitude(values.values()).is_some_and(|bound| bound <= max))
    }

    fn add_some(&mut self, values: &Int64Array, groups: Option<&[usize]>) {
        self.missing.resize(self.sums.len(), 0);
        for (row, value) in values.iter().enumerate() {
            let group = groups.map_or(0, |groups| groups[row]);
            self.sums[group] += i128::from(value.unwrap_or(0));
            self.missing[group] += i64::from(value.is_none());
        }
    }
}

/// The sums of all groups, and the values to add.
type Addends<'a> = (&'a mut [i128], Int64Array);

fn add_all<const N: usize>(columns: [&mut Addends<'_>; N], groups: &[usize], mut counts: Option<&mut [i64]>) {
    let mut columns = columns.map(|(sums, values)| (&mut **sums, &values.values()[..groups.len()]));
    let group_count = counts.as_ref().map_or_else(|| columns[0].0.len(), |counts| counts.len());
    if group_count <= FEW_GROUPS_MAX && columns.iter().all(|(_, values)| sum_fits(values)) {
        let lanes = lane_sums(columns.each_ref().map(|(_, values)| *values), groups);
        for (lane, (count, partial)) in lanes.into_iter().enumerate().take(group_count * LANES) {
            counts.iter_mut().for_each(|counts| counts[lane / LANES] += count);
            columns.iter_mut().zip(partial).for_each(|((sums, _), sum)| sums[lane / LANES] += i128::from(sum));
        }
        return;
    }
    for (row, group) in groups.iter().enumerate() {
        counts.iter_mut().for_each(|counts| counts[*group] += 1);
        for (sums, values) in &mut columns {
            sums[*group] += i128::from(values[row]);
        }
    }
}

fn lane_sums<const N: usize>(columns: [&[i64]; N], groups: &[usize]) -> [(i64, [i64; N]); FEW_GROUPS_MAX * LANES] {
    assert!(columns.iter().all(|values| values.len() == groups.len()), "each row has a group");
    let mut lanes = [(0, [0; N]); FEW_GROUPS_MAX * LANES];
    for (row, group) in groups.iter().enumerate() {
        let (count, sums) = &mut lanes[group % FEW_GROUPS_MAX * LANES + row % LANES];
        *count += 1;
        for (sum, values) in sums.iter_mut().zip(&columns) {
            *sum += values[row];
        }
    }
    lanes
}

/// Whether each sum of some of the values fits 64 bits.
fn sum_fits(values: &[i64]) -> bool {
    magnitude(values).and_then(|bound| bound.checked_mul(values.len() as i64)).is_some()
}

fn total(values: &[i64]) -> i128 {
    if sum_fits(values) { values.iter().sum::<i64>().into() } else { values.iter().copied().map(i128::from).sum() }
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, Int32Array, RecordBatch};
    use arrow::datatypes::Int64Type;
    use datafusion::functions_aggregate::sum::sum_udaf;
    use datafusion::physical_expr::ScalarFunctionExpr;
    use datafusion::physical_expr::aggregate::AggregateExprBuilder;
    use datafusion::physical_expr::expressions::{cast, col, lit};
    use meridian_hyperfunctions::arithmetic::{int_add, int_multiply, int_subtract};
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::join::JoinExprRef;
    use crate::vector::RowVector;

    fn draw(random: &mut ChaCha8Rng) -> i32 {
        (random.next_u32() as i32) >> (random.next_u32() % 32)
    }

    #[test]
    fn sums_of_expressions_are_those_of_their_rows() -> Result<()> {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut fused_count = 0;
        for case in 0..1000 {
            let shift = random.next_u32() % 32;
            let values: Int32Array =
                (0..20).map(|row| (row != case % 40).then(|| draw(&mut random) >> shift)).collect();
            let batch = RecordBatch::try_from_iter([("v", Arc::new(values) as ArrayRef)])?;
            let schema = batch.schema();

            let mut expr = col("v", &schema)?;
            for _ in 0..1 + case % 3 {
                let operator = [int_add, int_subtract, int_multiply][random.next_u32() as usize % 3]();
                let other =
                    if random.next_u32().is_multiple_of(4) { col("v", &schema)? } else { lit(draw(&mut random)) };
                let operands = if random.next_u32().is_multiple_of(2) { vec![expr, other] } else { vec![other, expr] };
                expr =
                    Arc::new(ScalarFunctionExpr::try_new(operator, operands, &schema, Arc::default())?) as JoinExprRef;
            }
            let expr = cast(expr, &schema, DataType::Int64)?;
            let call = AggregateExprBuilder::new(sum_udaf(), vec![Arc::clone(&expr)]);
            let call = call.schema(Arc::clone(&schema)).alias("sum").build()?;

            let mut sums = FusedSums::default();
            let Some(state) = sums.register(&call, &[VectorExpr::try_new(&expr, &schema)?], &schema) else { continue };
            sums.add(&mut VectorFrame::new(RowVector::Decoded(batch.clone()), schema), None, 1)?;
            if !sums.has_last_vector(state) {
                continue;
            }

            // No row may fail where the sum was fused.
            let rows = expr.evaluate(&batch)?.into_array(batch.num_rows())?;
            let expected: i64 = rows.as_primitive::<Int64Type>().iter().flatten().sum();
            assert_eq!(sums.states(state, &call)?[0].as_primitive::<Int64Type>().value(0), expected, "{expr}");
            fused_count += 1;
        }
        assert!((500..1000).contains(&fused_count), "{fused_count} sums were fused");
        Ok(())
    }
}
