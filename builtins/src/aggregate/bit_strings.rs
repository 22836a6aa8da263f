//! `bit_and`, `bit_or` and `bit_xor` of bit strings.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility};

use crate::packed::bits::BitOperator;

pub(super) fn functions() -> [Arc<AggregateUDF>; 3] {
    [BitOperator::And, BitOperator::Or, BitOperator::Xor].map(|operator| {
        let signature = Signature::exact(vec![DataType::Binary], Volatility::Immutable);
        Arc::new(AggregateUDF::from(BitAggregate { operator, signature }))
    })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct BitAggregate {
    operator: BitOperator,
    signature: Signature,
}

impl AggregateUDFImpl for BitAggregate {
    fn name(&self) -> &'static str {
        match self.operator {
            BitOperator::And => "bits_and_agg",
            BitOperator::Or => "bits_or_agg",
            BitOperator::Xor => "bits_xor_agg",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Binary)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let list = DataType::new_list(DataType::Binary, true);
        Ok(vec![Arc::new(Field::new(format!("{}[operands]", args.name), list, true))])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        // Only XOR gives another result if a value is repeated.
        let is_distinct = args.is_distinct && self.operator == BitOperator::Xor;
        Ok(Box::new(Operands { operator: self.operator, is_distinct, values: BTreeSet::new(), bytes: 0 }))
    }
}

/// The values that remain to be combined. Without DISTINCT there is at most one, the result so far.
#[derive(Debug)]
struct Operands {
    operator: BitOperator,
    is_distinct: bool,
    values: BTreeSet<Vec<u8>>,
    /// Memory of the values.
    bytes: usize,
}

impl Operands {
    fn add(&mut self, column: &ArrayRef) -> Result<()> {
        for digits in column.as_binary::<i32>().iter().flatten() {
            if !self.is_distinct
                && let Some(earlier) = self.values.pop_first()
            {
                self.values.insert(self.operator.apply(&earlier, digits)?);
            } else if self.values.insert(digits.to_vec()) {
                self.bytes += size_of::<Vec<u8>>() + digits.len();
            }
        }
        Ok(())
    }
}

impl Accumulator for Operands {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        states[0].as_list::<i32>().iter().flatten().try_for_each(|values| self.add(&values))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values: Vec<_> = self.values.iter().map(|digits| ScalarValue::Binary(Some(digits.clone()))).collect();
        Ok(vec![ScalarValue::List(ScalarValue::new_list(&values, &DataType::Binary, true))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut values = self.values.iter();
        let Some(first) = values.next() else { return Ok(ScalarValue::Binary(None)) };
        let combined = values.try_fold(first.clone(), |earlier, digits| self.operator.apply(&earlier, digits))?;
        Ok(ScalarValue::Binary(Some(combined)))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.bytes
    }
}
