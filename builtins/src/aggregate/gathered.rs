//! DataFusion's `array_agg`, with the SQL type of its elements kept in the result. Otherwise an array of jsonb would
//! become one of text. The result is escaped, since the rows decide where its NULLs are.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF, Signature,
};
use meridian_types::SqlType;
use meridian_types::arrays::{escape, has_shapes};

use super::ordered_arrays::OrderedArrays;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct ArrayAgg {
    inner: AggregateUDF,
}

impl Default for ArrayAgg {
    fn default() -> Self {
        Self { inner: array_agg_udaf().as_ref().clone() }
    }
}

impl AggregateUDFImpl for ArrayAgg {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.inner.return_type(types)
    }

    fn return_field(&self, fields: &[FieldRef]) -> Result<FieldRef> {
        let field = self.inner.return_field(fields)?;
        let element = fields.first().and_then(|field| SqlType::of_field(field));
        let array = element.map(|element| SqlType::Array(Box::new(element)));
        Ok(match array.filter(|array| array.arrow() == *field.data_type()) {
            Some(array) => Arc::new(array.field(field.name(), true)),
            None => field,
        })
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(EscapedArray(self.inner.accumulator(args)?)))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        OrderedArrays::supports(&args) || self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        if OrderedArrays::supports(&args) {
            return Ok(Box::new(EscapedArrays(Box::new(OrderedArrays::try_new(&args)?))));
        }
        Ok(Box::new(EscapedArrays(self.inner.create_groups_accumulator(args)?)))
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(EscapedArray(self.inner.create_sliding_accumulator(args)?)))
    }

    fn with_beneficial_ordering(
        self: Arc<Self>,
        beneficial_ordering: bool,
    ) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        let inner = self.inner.clone().with_beneficial_ordering(beneficial_ordering)?;
        Ok(inner.map(|inner| Arc::new(Self { inner }) as Arc<dyn AggregateUDFImpl>))
    }

    /// Sorting each group is cheaper than sorting the input, and lets the shards gather their own rows.
    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Beneficial
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Reversed(Arc::new(AggregateUDF::from(Self::default())))
    }

    fn supports_null_handling_clause(&self) -> bool {
        self.inner.supports_null_handling_clause()
    }
}

/// Escapes the result of an accumulator, but not its state.
#[derive(Debug)]
struct EscapedArray(Box<dyn Accumulator>);

impl Accumulator for EscapedArray {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.0.supports_retract_batch()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(match self.0.evaluate()? {
            ScalarValue::List(list) if has_shapes(list.as_ref()) => {
                ScalarValue::List(Arc::new(escape(list.as_ref().clone())?))
            }
            other => other,
        })
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.0.size()
    }
}

/// Like [`EscapedArray`], for many groups.
struct EscapedArrays(Box<dyn GroupsAccumulator>);

impl GroupsAccumulator for EscapedArrays {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        wanted: Option<&BooleanArray>,
        group_count: usize,
    ) -> Result<()> {
        self.0.update_batch(values, groups, wanted, group_count)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], group_count: usize) -> Result<()> {
        self.0.merge_batch(states, groups, group_count)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let lists = self.0.evaluate(emit_to)?;
        Ok(Arc::new(escape(lists.as_list::<i32>().clone())?))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.0.state(emit_to)
    }

    fn convert_to_state(&self, values: &[ArrayRef], wanted: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        self.0.convert_to_state(values, wanted)
    }

    fn size(&self) -> usize {
        self.0.size()
    }

    fn shrink_to_fit(&mut self) {
        self.0.shrink_to_fit();
    }
}
