//! The aggregates that make summaries. The state that data nodes send is itself a list of summaries.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::{Result, ScalarValue, internal_err, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility};
use meridian_proto::ColumnId;
use meridian_proto::row_hash::row_hashes;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, INVALID_PARAMETER_VALUE};

use super::candle::Candle;
use super::courses::{Counter, Weighted};
use super::distinct::{Distinct, PRECISION_DEFAULT, PRECISIONS};
use super::points::{Point, Points};
use super::sketch::{BUCKETS_DEFAULT, ERROR_DEFAULT, Sketch};
use super::summary::Summary;
use crate::aggregate::deviations::Moments;
use crate::failures::{no_such_function, refusal};
use crate::form::Kind::{self, Any, BigInt, Bytes, Double, Text, Timestamptz};
use crate::number::arithmetic::doubles;
use crate::number::numerics::UNLIMITED;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Maker {
    Counter,
    TimeWeight,
    Lttb,
    Candle,
    Statistics,
    Sketch,
    Distinct,
    Rollup,
}

const AGGREGATES: [(&str, Maker, &[Kind]); 11] = [
    ("counter_agg", Maker::Counter, &[Timestamptz, Double]),
    ("time_weight", Maker::TimeWeight, &[Text, Timestamptz, Double]),
    ("lttb", Maker::Lttb, &[Timestamptz, Double, BigInt]),
    ("candlestick_agg", Maker::Candle, &[Timestamptz, Double, Double]),
    ("stats_agg", Maker::Statistics, &[Double]),
    ("percentile_agg", Maker::Sketch, &[Double]),
    ("uddsketch", Maker::Sketch, &[BigInt, Double, Double]),
    ("approx_count_distinct", Maker::Distinct, &[Any]),
    ("hyperloglog", Maker::Distinct, &[BigInt, Any]),
    ("rollup", Maker::Rollup, &[Bytes]),
    ("rolling", Maker::Rollup, &[Bytes]),
];

pub(crate) fn aggregates() -> Vec<Arc<AggregateUDF>> {
    let function = |(name, maker, takes)| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(AggregateUDF::from(Summarize { name, maker, takes, signature }))
    };
    AGGREGATES.map(function).into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Summarize {
    name: &'static str,
    maker: Maker,
    takes: &'static [Kind],
    signature: Signature,
}

impl AggregateUDFImpl for Summarize {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        // Arrow cannot cast numerics without limits, so the accumulator converts them.
        let fit = |(kind, given): (&Kind, &DataType)| match (kind, given) {
            (Double, &UNLIMITED) => Some(UNLIMITED),
            _ => kind.fit(given, true),
        };
        let fitted: Option<Vec<_>> = self.takes.iter().zip(types).map(fit).collect();
        fitted.filter(|_| types.len() == self.takes.len()).ok_or_else(|| no_such_function(self.name, types))
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Binary)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        Ok(vec![Arc::new(Field::new(format_state_name(args.name, "summaries"), DataType::Binary, true))])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return not_impl_err!("DISTINCT in {}", self.name);
        }
        Ok(Box::new(Parts { maker: self.maker, parts: Vec::new() }))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

#[derive(Debug)]
struct Parts {
    maker: Maker,
    /// One summary, or several that wait to be joined in the order of time.
    parts: Vec<Summary>,
}

impl Parts {
    fn add(&mut self, summary: Summary) -> Result<()> {
        match self.parts.last_mut().filter(|_| summary.ends().is_none()) {
            Some(last) => last.join(summary)?,
            None => self.parts.push(summary),
        }
        Ok(())
    }
}

impl Accumulator for Parts {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        match self.maker {
            Maker::Rollup => self.merge_batch(columns),
            _ if columns.iter().any(|column| column.is_empty()) => Ok(()),
            maker => maker.summarize(columns)?.map_or(Ok(()), |summary| self.add(summary)),
        }
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for mut bytes in states[0].as_binary::<i32>().iter().flatten() {
            while !bytes.is_empty() {
                self.add(Summary::read(&mut bytes)?)?;
            }
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![encoded(&self.parts)])
    }

    /// Keeps the state, since a window evaluates it for each row.
    fn evaluate(&mut self) -> Result<ScalarValue> {
        if let [Summary::Points(points)] = self.parts.as_mut_slice() {
            return Ok(encoded(self.maker.finish(points).as_slice()));
        }
        self.parts.sort_by_key(|part| part.ends().map(|(first, _)| first.time));
        let mut parts = self.parts.iter().cloned();
        let Some(mut whole) = parts.next() else { return Ok(ScalarValue::Binary(None)) };
        parts.try_for_each(|part| whole.join(part))?;
        Ok(encoded(&[whole]))
    }

    fn size(&self) -> usize {
        size_of_val(self)
            + self.parts.capacity() * size_of::<Summary>()
            + self.parts.first().map_or(0, Summary::heap_bytes)
    }
}

impl Maker {
    /// The summary of some rows; `None` if they have only NULLs. Parameters are taken from the first row.
    fn summarize(self, columns: &[ArrayRef]) -> Result<Option<Summary>> {
        let converted = |column: &ArrayRef| match column.data_type() {
            &UNLIMITED if self != Self::Distinct => doubles(column),
            _ => Ok(Arc::clone(column)),
        };
        let columns = columns.iter().map(converted).collect::<Result<Vec<_>>>()?;
        Ok(match (self, columns.as_slice()) {
            (Self::Counter, [times, values]) => gathered(times, values, Points::default()),
            (Self::TimeWeight, [method, times, values]) => gathered(
                times,
                values,
                Points { is_linear: is_linear(method.as_string::<i32>().value(0))?, ..Points::default() },
            ),
            (Self::Lttb, [times, values, resolution]) => match integer(resolution) {
                resolution @ 3.. => gathered(times, values, Points { resolution, ..Points::default() }),
                _ => return Err(refusal(INVALID_PARAMETER_VALUE, "resolution must be greater than 2")),
            },
            (Self::Candle, [times, prices, volumes]) => {
                let trades = points(times, prices).zip(numbers(volumes));
                trades
                    .filter_map(|(price, volume)| Some(Candle::of(price?, volume)))
                    .reduce(Candle::merged)
                    .map(Summary::Candle)
            }
            (Self::Statistics, [values]) => {
                let mut moments = Moments::default();
                numbers(values).flatten().try_for_each(|value| moments.add(value))?;
                (moments.count > 0.0).then_some(Summary::Statistics(moments))
            }
            (Self::Sketch, [values]) => sketched(Sketch::try_new(BUCKETS_DEFAULT, ERROR_DEFAULT)?, values),
            (Self::Sketch, [size, error, values]) => {
                sketched(Sketch::try_new(integer(size), numbers(error).flatten().next().unwrap_or(0.0))?, values)
            }
            (Self::Distinct, [values]) => counted(PRECISION_DEFAULT, values)?,
            (Self::Distinct, [size, values]) => counted(integer(size).next_power_of_two().ilog2(), values)?,
            _ => return internal_err!("{self:?} of {} arguments", columns.len()),
        })
    }

    fn finish(self, all: &mut Points) -> Option<Summary> {
        all.sort();
        let points = all.points.iter().copied();
        match self {
            Self::Counter => points.map(Counter::of).reduce(Counter::followed_by).map(Summary::Counter),
            Self::TimeWeight => points
                .map(|point| Weighted::of(point, all.is_linear))
                .reduce(Weighted::followed_by)
                .map(Summary::Weighted),
            Self::Lttb => Some(Summary::Points(all.downsampled())),
            _ => Some(Summary::Points(all.clone())),
        }
    }
}

fn gathered(times: &ArrayRef, values: &ArrayRef, parameters: Points) -> Option<Summary> {
    let points: Vec<Point> = points(times, values).flatten().collect();
    (!points.is_empty()).then_some(Summary::Points(Points { points, ..parameters }))
}

fn sketched(mut sketch: Sketch, values: &ArrayRef) -> Option<Summary> {
    numbers(values).flatten().for_each(|value| sketch.add(value));
    (sketch.count() > 0).then_some(Summary::Sketch(sketch))
}

fn counted(precision: u32, values: &ArrayRef) -> Result<Option<Summary>> {
    if !PRECISIONS.contains(&precision) {
        return Err(refusal(INVALID_PARAMETER_VALUE, "the size of a hyperloglog must be between 16 and 262144"));
    }
    let values = if values.data_type().is_string() { cast(values, &DataType::Utf8)? } else { Arc::clone(values) };
    let hashes = row_hashes([(ColumnId(1), &values)], values.len())
        .map_err(|error| refusal(FEATURE_NOT_SUPPORTED, error.to_string()))?;
    let mut distinct = Distinct { precision, registers: Vec::new() };
    (0..values.len()).filter(|row| values.is_valid(*row)).for_each(|row| distinct.add(hashes[row] as u64));
    Ok((!distinct.registers.is_empty()).then_some(Summary::Distinct(distinct)))
}

fn is_linear(method: &str) -> Result<bool> {
    match method.to_ascii_lowercase().as_str() {
        "linear" | "trapezoidal" => Ok(true),
        "locf" => Ok(false),
        _ => Err(refusal(
            INVALID_PARAMETER_VALUE,
            format!("time_weight takes the method Linear or LOCF, not \"{method}\""),
        )),
    }
}

fn encoded(summaries: &[Summary]) -> ScalarValue {
    let mut bytes = Vec::new();
    summaries.iter().for_each(|summary| summary.write(&mut bytes));
    ScalarValue::Binary(Some(bytes))
}

fn points(times: &ArrayRef, values: &ArrayRef) -> impl Iterator<Item = Option<Point>> {
    let rows = times.as_primitive::<TimestampMicrosecondType>().iter().zip(numbers(values));
    rows.map(|(time, value)| Some(Point { time: time?, value: value? }))
}

fn numbers(column: &ArrayRef) -> impl Iterator<Item = Option<f64>> {
    column.as_primitive::<Float64Type>().iter()
}

/// A parameter; 0 for NULL and for a negative number.
fn integer(column: &ArrayRef) -> u64 {
    column.as_primitive::<Int64Type>().iter().flatten().next().and_then(|value| value.try_into().ok()).unwrap_or(0)
}
