//! `ntile` with a computed number of tiles. DataFusion's takes only a constant.

use std::iter::repeat_n;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int32Array};
use arrow::datatypes::{DataType, Field, FieldRef, Int32Type};
use datafusion::common::Result;
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{PartitionEvaluator, Signature, Volatility, WindowUDF, WindowUDFImpl};
use meridian_hyperfunctions::failures::function_error;
use meridian_proto::sqlstate::INVALID_ARGUMENT_FOR_NTILE_FUNCTION;

/// Takes an integer. As in PostgreSQL, the first one of a partition that is not NULL counts.
pub(crate) fn computed_ntile() -> Arc<WindowUDF> {
    Arc::new(WindowUDF::from(ComputedNtile(Signature::any(1, Volatility::Immutable))))
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ComputedNtile(Signature);

impl WindowUDFImpl for ComputedNtile {
    fn name(&self) -> &'static str {
        "computed_ntile"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn partition_evaluator(&self, _args: PartitionEvaluatorArgs) -> Result<Box<dyn PartitionEvaluator>> {
        Ok(Box::new(self.clone()))
    }

    fn field(&self, args: WindowUDFFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(args.name(), DataType::Int32, true)))
    }
}

impl PartitionEvaluator for ComputedNtile {
    fn evaluate_all(&mut self, columns: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        let mut counts = columns[0].as_primitive::<Int32Type>().iter().enumerate();
        let (nulls, count) = counts.find_map(|(row, count)| Some((row, count?))).unwrap_or((rows, 1));
        let Ok(tiles @ 1..) = usize::try_from(count) else {
            return Err(function_error(
                INVALID_ARGUMENT_FOR_NTILE_FUNCTION,
                "argument of ntile must be greater than zero",
            ));
        };
        let size = |tile: i32| rows / tiles + usize::from(tile as usize <= rows % tiles);
        let numbers = (1..=count).flat_map(|tile| repeat_n(Some(tile), size(tile)));
        Ok(Arc::new(repeat_n(None, nulls).chain(numbers).take(rows).collect::<Int32Array>()))
    }
}
