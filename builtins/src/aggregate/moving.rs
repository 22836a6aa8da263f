//! Aggregates over a moving window frame. DataFusion subtracts the rows that leave the frame. Floats keep a trace of
//! such rows, as a NaN or as lost digits, and many aggregates cannot subtract at all.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, FieldRef, Float64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature};
use meridian_types::nan::CanonicalNan;

use super::deviations::overflow;
use super::extremes::keyed_extreme;
use super::frame_blocks::FrameAccumulator;
use super::frame_queue::{FrameQueue, FrameSummary, LANES};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FloatTotal {
    count: usize,
    sum: f64,
}

impl FloatTotal {
    pub(crate) fn result(self, is_average: bool) -> Option<f64> {
        let result = if is_average { self.sum / self.count as f64 } else { self.sum };
        (self.count > 0).then_some(result.with_one_nan())
    }
}

impl FrameSummary for FloatTotal {
    type Value = f64;

    fn add(&mut self, value: f64) -> Result<()> {
        self.merge(Self { count: 1, sum: value })
    }

    fn merge(&mut self, later: Self) -> Result<()> {
        let sum = self.sum + later.sum;
        if sum.is_infinite() && self.sum.is_finite() && later.sum.is_finite() {
            return Err(overflow());
        }

        *self = Self { count: self.count + later.count, sum };
        Ok(())
    }

    fn of_lanes(values: &[f64]) -> Option<[Self; LANES]> {
        let mut sums = [0.0; LANES];
        for step in values.windows(LANES) {
            for (sum, value) in sums.iter_mut().zip(step) {
                *sum += value;
            }
        }

        let count = values.len() + 1 - LANES;
        sums.iter().all(|sum: &f64| sum.is_finite()).then(|| sums.map(|sum| Self { count, sum }))
    }
}

/// The sum or average of the doubles in a frame.
#[derive(Debug)]
pub(crate) struct MovingSum {
    is_average: bool,
    values: FrameQueue<FloatTotal>,
}

impl MovingSum {
    pub(crate) fn new(is_average: bool) -> Self {
        Self { is_average, values: FrameQueue::new() }
    }
}

impl Accumulator for MovingSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.push(values[0].as_primitive::<Float64Type>().iter().flatten());
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.pop(values[0].len() - values[0].null_count())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::Float64(self.values.summarize()?.result(self.is_average)))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.values.heap_bytes()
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
        keyed_extreme(&self.0, args.return_type(), false).map_or_else(|| self.0.accumulator(args), Ok)
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if let Some(extreme) = keyed_extreme(&self.0, args.return_type(), true) {
            return Ok(extreme);
        }

        match self.0.create_sliding_accumulator(args.clone()) {
            Ok(own) if own.supports_retract_batch() => Ok(own),
            _ => Ok(Box::new(FrameAccumulator::try_new(Arc::clone(&self.0), args)?)),
        }
    }
}
