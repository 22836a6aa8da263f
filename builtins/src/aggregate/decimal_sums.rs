//! Sums and averages of decimals of 256 bits, which only products and sums of other decimals are. The result is a
//! numeric without limits, so only one value of each group becomes a byte string.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Decimal256Array, UInt64Array};
use arrow::datatypes::{DECIMAL256_MAX_PRECISION, DataType, Decimal256Type, Field, FieldRef, UInt64Type, i256};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF, Signature, Volatility,
};
use meridian_types::numeric::Numeric;

use crate::number::numerics::{NumericColumn, UNLIMITED, collect, numeric_error};

/// Most digits of the values. The sum has 76, which leaves room for 10^16 rows.
pub const SUMMED_DIGITS_MAX: u8 = 60;

#[derive(Debug, PartialEq, Eq, Hash)]
struct DecimalSum {
    is_average: bool,
    signature: Signature,
}

pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    let function = |is_average| DecimalSum { is_average, signature: Signature::any(1, Volatility::Immutable) };
    [false, true].map(|is_average| Arc::new(AggregateUDF::from(function(is_average)))).into()
}

fn sum_type(arguments: &[FieldRef]) -> Result<DataType> {
    match arguments.first().map(|field| field.data_type()) {
        Some(DataType::Decimal256(..=SUMMED_DIGITS_MAX, scale)) => {
            Ok(DataType::Decimal256(DECIMAL256_MAX_PRECISION, *scale))
        }
        other => internal_err!("a sum of wide decimals of {other:?}"),
    }
}

impl DecimalSum {
    fn sums(&self, args: &AccumulatorArgs) -> Result<Box<Sums>> {
        let data_type = sum_type(args.expr_fields)?;
        Ok(Box::new(Sums { is_average: self.is_average, data_type, groups: Vec::new() }))
    }
}

impl AggregateUDFImpl for DecimalSum {
    fn name(&self) -> &str {
        if self.is_average { "decimal_avg" } else { "decimal_sum" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(UNLIMITED)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let field = |name, data_type| Arc::new(Field::new(format_state_name(args.name, name), data_type, true));
        Ok(vec![field("count", DataType::UInt64), field("sum", sum_type(args.input_fields)?)])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(self.sums(&args)?)
    }

    fn groups_accumulator_supported(&self, _args: AccumulatorArgs) -> bool {
        true
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(self.sums(&args)?)
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

/// The count and the sum of each group. An aggregate without groups has one.
#[derive(Debug)]
struct Sums {
    is_average: bool,
    data_type: DataType,
    groups: Vec<(u64, i256)>,
}

impl Sums {
    /// Adds each row's value to its group. A value stands for one row, or for as many as `counts` says.
    fn add(
        &mut self,
        values: &ArrayRef,
        counts: Option<&ArrayRef>,
        filter: Option<&BooleanArray>,
        group_of: impl Fn(usize) -> usize,
    ) {
        let values = values.as_primitive::<Decimal256Type>();
        let counts = counts.map(AsArray::as_primitive::<UInt64Type>);
        let has_all = values.null_count() == 0 && filter.is_none();
        for (row, value) in
            values.values().iter().enumerate().filter(|(row, _)| has_all || is_counted(values, filter, *row))
        {
            let (count, sum) = &mut self.groups[group_of(row)];
            *count += counts.map_or(1, |counts| counts.value(row));
            *sum = sum.wrapping_add(*value);
        }
    }

    fn states(&self, groups: &[(u64, i256)]) -> Vec<ArrayRef> {
        let counts = UInt64Array::from_iter_values(groups.iter().map(|(count, _)| *count));
        let sums = Decimal256Array::from_iter_values(groups.iter().map(|(_, sum)| *sum));
        vec![Arc::new(counts), Arc::new(sums.with_data_type(self.data_type.clone()))]
    }

    fn results(&self, groups: &[(u64, i256)]) -> Result<ArrayRef> {
        let states = self.states(groups);
        let sums = NumericColumn::of(&states[1])?;
        collect(groups.iter().enumerate().map(|(row, (count, _))| match *count {
            0 => Ok(None),
            _ if !self.is_average => sums.value(row).map(Some),
            count => sums.value(row)?.divided_by(&Numeric::of_integer(count.into())).map(Some).map_err(numeric_error),
        }))
    }

    fn with_one_group(&mut self) -> &mut Self {
        self.groups.resize(1, (0, i256::ZERO));
        self
    }
}

fn is_counted(values: &Decimal256Array, filter: Option<&BooleanArray>, row: usize) -> bool {
    values.is_valid(row) && filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row))
}

impl Accumulator for Sums {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.with_one_group().add(&values[0], None, None, |_| 0);
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.with_one_group().add(&states[1], Some(&states[0]), None, |_| 0);
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.with_one_group();
        self.states(&self.groups).iter().map(|state| ScalarValue::try_from_array(state, 0)).collect()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.with_one_group();
        ScalarValue::try_from_array(&self.results(&self.groups)?, 0)
    }

    fn size(&self) -> usize {
        size_of::<Self>() + GroupsAccumulator::size(self)
    }
}

impl GroupsAccumulator for Sums {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.groups.resize(total_num_groups, (0, i256::ZERO));
        self.add(&values[0], None, filter, |row| group_indices[row]);
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.groups.resize(total_num_groups, (0, i256::ZERO));
        self.add(&states[1], Some(&states[0]), None, |row| group_indices[row]);
        Ok(())
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let groups = emit_to.take_needed(&mut self.groups);
        Ok(self.states(&groups))
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let groups = emit_to.take_needed(&mut self.groups);
        self.results(&groups)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let values = values[0].as_primitive::<Decimal256Type>();
        let group = |row| if is_counted(values, filter, row) { (1, values.value(row)) } else { (0, i256::ZERO) };
        Ok(self.states(&(0..values.len()).map(group).collect::<Vec<_>>()))
    }

    fn size(&self) -> usize {
        self.groups.capacity() * size_of::<(u64, i256)>()
    }
}
