//! The aggregates that make summaries. The state that data nodes send is itself a list of summaries.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::{Result, ScalarValue, internal_err, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility};
use meridian_proto::row_hash::value_hashes;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, INVALID_PARAMETER_VALUE};

use super::candle::Candle;
use super::courses::{Counter, Weighted};
use super::digest::Digest;
use super::distinct::{Distinct, PRECISION_DEFAULT, PRECISIONS};
use super::points::{Bounds, Point, Points};
use super::sketch::{BUCKETS_DEFAULT, ERROR_DEFAULT, Sketch};
use super::states::{Period, Timeline};
use super::statistics::{Pairs, Statistics};
use super::summary::Summary;
use super::timelines::state_in;
use crate::failures::{no_such_function, refusal};
use crate::form::Kind::{self, Any, BigInt, Bytes, Double, Text, Timestamptz};
use crate::number::arithmetic::doubles;
use crate::number::numerics::UNLIMITED;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Maker {
    Counter,
    Gauge,
    States,
    Digest,
    TimeWeight,
    Lttb,
    Candle,
    Statistics,
    Sketch,
    Distinct,
    Rollup,
}

/// The arguments of each form of an aggregate.
type Forms = &'static [&'static [Kind]];

/// The third argument is a `tstzrange`.
const BOUNDED: Forms = &[&[Timestamptz, Double], &[Timestamptz, Double, Bytes]];

const AGGREGATES: [(&str, Maker, Forms); 14] = [
    ("counter_agg", Maker::Counter, BOUNDED),
    ("gauge_agg", Maker::Gauge, BOUNDED),
    ("state_agg", Maker::States, &[&[Timestamptz, Text], &[Timestamptz, BigInt]]),
    ("time_weight", Maker::TimeWeight, &[&[Text, Timestamptz, Double]]),
    ("lttb", Maker::Lttb, &[&[Timestamptz, Double, BigInt]]),
    ("candlestick_agg", Maker::Candle, &[&[Timestamptz, Double, Double]]),
    ("stats_agg", Maker::Statistics, &[&[Double], &[Double, Double]]),
    ("percentile_agg", Maker::Sketch, &[&[Double]]),
    ("uddsketch", Maker::Sketch, &[&[BigInt, Double, Double]]),
    ("tdigest", Maker::Digest, &[&[BigInt, Double]]),
    ("approx_count_distinct", Maker::Distinct, &[&[Any]]),
    ("hyperloglog", Maker::Distinct, &[&[BigInt, Any]]),
    ("rollup", Maker::Rollup, &[&[Bytes]]),
    ("rolling", Maker::Rollup, &[&[Bytes]]),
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
    takes: Forms,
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
        let mut forms = self.takes.iter().filter(|kinds| kinds.len() == types.len());
        forms
            .find_map(|kinds| kinds.iter().zip(types).map(fit).collect())
            .ok_or_else(|| no_such_function(self.name, types))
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
        Ok(Box::new(Parts { maker: self.maker, parts: Vec::new(), timeline_bytes: 0 }))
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
    /// Memory of the periods in all parts.
    timeline_bytes: usize,
}

impl Parts {
    fn add(&mut self, summary: Summary) -> Result<()> {
        if let Summary::Timeline(timeline) | Summary::StateRows(timeline) = &summary {
            self.timeline_bytes += timeline.heap_bytes();
        }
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
        match self.parts.as_mut_slice() {
            [Summary::Points(points)] => return Ok(encoded(self.maker.finish(points)?.as_slice())),
            [Summary::StateRows(rows)] => {
                return Ok(encoded(&[Summary::Timeline(Timeline::of_rows(&mut rows.periods)?)]));
            }
            _ => self.parts.sort_by_key(Summary::ends),
        }
        let mut parts = self.parts.iter().cloned();
        let Some(mut whole) = parts.next() else { return Ok(ScalarValue::Binary(None)) };
        parts.try_for_each(|part| whole.join(part))?;
        if let Summary::Digest(digest) = &mut whole {
            digest.compress();
        }
        Ok(encoded(&[whole]))
    }

    fn size(&self) -> usize {
        size_of_val(self)
            + self.parts.capacity() * size_of::<Summary>()
            + self.timeline_bytes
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
            (Self::Counter | Self::Gauge, [times, values]) => gathered(times, values, Points::default()),
            (Self::Counter | Self::Gauge, [times, values, ranges]) => {
                let range = ranges.as_binary::<i32>().iter().flatten().next();
                gathered(
                    times,
                    values,
                    Points { bounds: range.map_or(Ok(None), Bounds::of_range)?, ..Points::default() },
                )
            }
            (Self::States, [times, states]) => state_rows(times, states),
            (Self::Digest, [size, values]) => match integer(size) {
                0 => return Err(refusal(INVALID_PARAMETER_VALUE, "the size of a tdigest must be positive")),
                size => Digest::of(size, numbers(values).flatten()).map(Summary::Digest),
            },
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
                merged(numbers(values).flatten().map(Statistics::of), Statistics::merged)?.map(Summary::Statistics)
            }
            (Self::Statistics, [ys, xs]) => {
                let pair = |(y, x): (Option<f64>, Option<f64>)| Some(Pairs::of(Statistics::of(y?), Statistics::of(x?)));
                merged(numbers(ys).zip(numbers(xs)).filter_map(pair), Pairs::merged)?.map(Summary::Pairs)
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

    fn finish(self, all: &mut Points) -> Result<Option<Summary>> {
        all.sort();
        let points = all.points.iter().copied();
        Ok(match self {
            Self::Counter | Self::Gauge => {
                let counters = points.map(|point| Counter::of(point, self == Self::Gauge));
                let Some(mut counter) = counters.reduce(|own, later| own.followed_by(&later)) else { return Ok(None) };
                counter.bounds = all.bounds;
                counter.check_bounds()?;
                Some(Summary::Counter(counter))
            }
            Self::TimeWeight => points
                .map(|point| Weighted::of(point, all.is_linear))
                .reduce(Weighted::followed_by)
                .map(Summary::Weighted),
            Self::Lttb => Some(Summary::Points(all.downsampled())),
            _ => Some(Summary::Points(all.clone())),
        })
    }
}

fn merged<T>(mut parts: impl Iterator<Item = T>, merge: impl Fn(T, T) -> Result<T>) -> Result<Option<T>> {
    parts.next().map(|first| parts.try_fold(first, merge)).transpose()
}

fn state_rows(times: &ArrayRef, states: &ArrayRef) -> Option<Summary> {
    let times = times.as_primitive::<TimestampMicrosecondType>().iter().enumerate();
    let period = |(row, time): (usize, Option<i64>)| {
        time.filter(|_| states.is_valid(row)).map(|start| Period { start, end: start, state: state_in(states, row) })
    };
    let periods: Vec<Period> = times.filter_map(period).collect();
    (!periods.is_empty()).then_some(Summary::StateRows(Timeline { periods }))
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
    let hashes = value_hashes(&values, 1).map_err(|error| refusal(FEATURE_NOT_SUPPORTED, error.to_string()))?;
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
