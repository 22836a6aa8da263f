//! `lag` and `lead` with an offset that differs by row. DataFusion's take only a constant.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, UInt64Array};
use arrow::compute::take;
use arrow::datatypes::{Field, FieldRef, Int64Type};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{PartitionEvaluator, Signature, Volatility, WindowUDF, WindowUDFImpl};

/// Takes a value and a bigint. The result is NULL where the partition has no such row.
pub(crate) fn shift(is_lag: bool) -> Arc<WindowUDF> {
    Arc::new(WindowUDF::from(LagLead { is_lag, signature: Signature::any(2, Volatility::Immutable) }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct LagLead {
    is_lag: bool,
    signature: Signature,
}

impl WindowUDFImpl for LagLead {
    fn name(&self) -> &'static str {
        if self.is_lag { "lag_by_row" } else { "lead_by_row" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn partition_evaluator(&self, args: PartitionEvaluatorArgs) -> Result<Box<dyn PartitionEvaluator>> {
        Ok(Box::new(LagLeadEvaluator { is_lag: self.is_lag, ignores_nulls: args.ignore_nulls() }))
    }

    fn field(&self, args: WindowUDFFieldArgs) -> Result<FieldRef> {
        let Some(value) = args.get_input_field(0) else { return internal_err!("{} takes a value", self.name()) };
        Ok(Arc::new(Field::new(args.name(), value.data_type().clone(), true)))
    }
}

#[derive(Debug)]
struct LagLeadEvaluator {
    is_lag: bool,
    ignores_nulls: bool,
}

impl PartitionEvaluator for LagLeadEvaluator {
    fn evaluate_all(&mut self, columns: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        let [values, offsets] = columns else { return internal_err!("a shift takes a value and an offset") };
        let Some(offsets) = offsets.as_primitive_opt::<Int64Type>() else {
            return internal_err!("an offset is a bigint");
        };
        let skipped = values.logical_nulls().filter(|_| self.ignores_nulls);
        let is_counted = |row: &u64| skipped.as_ref().is_none_or(|nulls| nulls.is_valid(*row as usize));
        let counted: Vec<u64> = (0..rows as u64).filter(is_counted).collect();
        let source = |(row, offset): (u64, Option<i64>)| {
            let offset = offset?;
            let steps = usize::try_from(offset.unsigned_abs()).ok()?;
            let place = match offset {
                0 => return Some(row),
                _ if (offset > 0) == self.is_lag => counted.partition_point(|other| *other < row).checked_sub(steps),
                _ => counted.partition_point(|other| *other <= row).checked_add(steps - 1),
            };
            counted.get(place?).copied()
        };
        Ok(take(values, &(0_u64..).zip(offsets).map(source).collect::<UInt64Array>(), None)?)
    }
}
