//! Aggregates over a moving window frame. DataFusion subtracts the rows that leave the frame. Floats keep a trace of
//! such rows, as a NaN or as lost digits, and many aggregates cannot subtract at all.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::compute::concat;
use arrow::datatypes::{DataType, FieldRef, Float64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature};
use meridian_types::nan::CanonicalNan;

/// Longest frame that is added up from its first row, which gives PostgreSQL's last digits.
const SHORT_FRAME_ROWS: usize = 256;

/// The sum or average of the doubles in a frame, as a queue of two stacks: a row of a long frame is added twice.
#[derive(Debug, Default)]
pub(crate) struct MovingSum {
    is_average: bool,
    /// For each older value, the oldest last, the sum from that value to the start of `newer`.
    older: Vec<f64>,
    newer: VecDeque<f64>,
    newer_sum: f64,
}

impl MovingSum {
    pub(crate) fn new(is_average: bool) -> Self {
        Self { is_average, ..Self::default() }
    }

    fn remove_oldest(&mut self) {
        if self.older.pop().is_some() {
            return;
        }
        self.newer.pop_front();
        if self.newer.len() > SHORT_FRAME_ROWS {
            for value in self.newer.drain(..).rev() {
                self.older.push(value + self.older.last().unwrap_or(&0.0));
            }
        }
        self.newer_sum = self.newer.iter().sum();
    }
}

impl Accumulator for MovingSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for value in values[0].as_primitive::<Float64Type>().iter().flatten() {
            self.newer.push_back(value);
            self.newer_sum += value;
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        (values[0].null_count()..values[0].len()).for_each(|_| self.remove_oldest());
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let count = self.older.len() + self.newer.len();
        let sum = self.older.last().unwrap_or(&0.0) + self.newer_sum;
        Ok(ScalarValue::Float64(
            (count > 0).then(|| if self.is_average { sum / count as f64 } else { sum }.with_one_nan()),
        ))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + (self.older.capacity() + self.newer.capacity()) * size_of::<f64>()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window frame has no partial state")
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        internal_err!("a window frame has no partial state")
    }
}

/// The form of an aggregate for a frame whose start moves.
#[must_use]
pub fn over_moving_frame(function: &Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::from(MovingAggregate(Arc::clone(function))))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct MovingAggregate(Arc<AggregateUDF>);

impl AggregateUDFImpl for MovingAggregate {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn return_field(&self, fields: &[FieldRef]) -> Result<FieldRef> {
        self.0.return_field(fields)
    }

    fn default_value(&self, data_type: &DataType) -> Result<ScalarValue> {
        self.0.default_value(data_type)
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        self.0.accumulator(args)
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        let subtracts_floats = ["corr", "covar", "regr_"].iter().any(|start| self.name().starts_with(start));
        match self.0.create_sliding_accumulator(args.clone()) {
            Ok(own) if own.supports_retract_batch() && !subtracts_floats => Ok(own),
            _ => Ok(Box::new(FrameAccumulator::new(Arc::clone(&self.0), args))),
        }
    }
}

/// Keeps the rows of the frame, and reaggregates them for each result.
struct FrameAccumulator {
    fresh: Box<dyn Fn() -> Result<Box<dyn Accumulator>> + Send + Sync>,
    frame: Vec<ArrayRef>,
}

impl FrameAccumulator {
    fn new(function: Arc<AggregateUDF>, args: AccumulatorArgs) -> Self {
        let (schema, name) = (args.schema.clone(), args.name.to_owned());
        let (exprs, fields) = (args.exprs.to_vec(), args.expr_fields.to_vec());
        let AccumulatorArgs { return_field, ignore_nulls, is_reversed, is_distinct, .. } = args;
        let fresh = move || {
            function.accumulator(AccumulatorArgs {
                return_field: Arc::clone(&return_field),
                schema: &schema,
                ignore_nulls,
                order_bys: &[],
                is_reversed,
                name: &name,
                is_distinct,
                exprs: &exprs,
                expr_fields: &fields,
            })
        };
        Self { fresh: Box::new(fresh), frame: Vec::new() }
    }
}

impl std::fmt::Debug for FrameAccumulator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recomputed").field("frame", &self.frame).finish_non_exhaustive()
    }
}

impl Accumulator for FrameAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        if self.frame.is_empty() {
            self.frame = values.to_vec();
            return Ok(());
        }
        for (column, more) in self.frame.iter_mut().zip(values) {
            *column = concat(&[column.as_ref(), more.as_ref()])?;
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for (column, retracted) in self.frame.iter_mut().zip(values) {
            *column = column.slice(retracted.len(), column.len() - retracted.len());
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut accumulator = (self.fresh)()?;
        accumulator.update_batch(&self.frame)?;
        accumulator.evaluate()
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.frame.iter().map(|column| column.get_array_memory_size()).sum::<usize>()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window frame has no partial state")
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        internal_err!("a window frame has no partial state")
    }
}
