//! `stats_agg(value)`: a summary from which the mean, the sum, the variance and the deviation are read.

use std::mem::size_of_val;
use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility};

use crate::aggregate::deviations::{Moments, moments_of, numbers};
use crate::aggregate::summaries::{Summary, one_number};

pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    vec![Arc::new(AggregateUDF::from(Statistics { signature: Signature::user_defined(Volatility::Immutable) }))]
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Statistics {
    signature: Signature,
}

impl AggregateUDFImpl for Statistics {
    fn name(&self) -> &'static str {
        "stats_agg"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        one_number(self.name(), types)
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(Summary::Statistics.data_type())
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let field = |name| Arc::new(Field::new(format_state_name(args.name, name), DataType::Float64, true));
        Ok(["count", "sum", "squares"].into_iter().map(field).collect())
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return not_impl_err!("DISTINCT in stats_agg");
        }
        Ok(Box::new(Gathered(Moments::default())))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

#[derive(Debug)]
struct Gathered(Moments);

impl Accumulator for Gathered {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        numbers(&values[0]).iter().flatten().try_for_each(|value| self.0.add(value))
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        moments_of(states)?.try_for_each(|moments| self.0.merge(moments))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let Moments { count, sum, squares } = self.0;
        Ok([count, sum, squares].map(|value| ScalarValue::Float64(Some(value))).into())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let Moments { count, sum, squares } = self.0;
        let numbers = [count, sum, squares];
        Summary::Statistics.of((count > 0.0).then_some(&numbers))
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}
