//! The aggregates that make summaries. The state that data nodes send is itself a list of summaries.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility};
use meridian_builtins::failures::no_such_function;
use meridian_builtins::form::FormType::{self, Any, BigInt, Bytes, Double, Interval, Text, Timestamptz};
use meridian_builtins::number::numerics::UNLIMITED;

use super::makers::SummaryKind;
use super::states::StateTimeline;
use super::summary::ToolkitSummary;

/// The arguments of each form of an aggregate.
type Forms = &'static [&'static [FormType]];

/// The third argument is a `tstzrange`.
const BOUNDED: Forms = &[&[Timestamptz, Double], &[Timestamptz, Double, Bytes]];

const EXTREMES: Forms = &[&[BigInt, BigInt], &[Double, BigInt], &[Timestamptz, BigInt]];
/// The data is in text form.
const EXTREMES_BY: Forms = &[&[BigInt, Text, BigInt], &[Double, Text, BigInt], &[Timestamptz, Text, BigInt]];
/// A last text is the time zone.
const HEARTBEATS: Forms =
    &[&[Timestamptz, Timestamptz, Interval, Interval], &[Timestamptz, Timestamptz, Interval, Interval, Text]];
const FREQUENCIES: Forms = &[&[BigInt, BigInt], &[BigInt, Text], &[BigInt, Double, BigInt], &[BigInt, Double, Text]];

const AGGREGATES: [(&str, SummaryKind, Forms); 22] = [
    ("counter_agg", SummaryKind::Counter, BOUNDED),
    ("gauge_agg", SummaryKind::Gauge, BOUNDED),
    ("state_agg", SummaryKind::States, &[&[Timestamptz, Text], &[Timestamptz, BigInt]]),
    ("time_weight", SummaryKind::TimeWeight, &[&[Text, Timestamptz, Double]]),
    ("lttb", SummaryKind::Lttb, &[&[Timestamptz, Double, BigInt]]),
    ("timevector", SummaryKind::Series, &[&[Timestamptz, Double]]),
    ("asap_smooth", SummaryKind::Smooth, &[&[Timestamptz, Double, BigInt]]),
    ("heartbeat_agg", SummaryKind::Heartbeats, HEARTBEATS),
    ("min_n", SummaryKind::Least, EXTREMES),
    ("max_n", SummaryKind::Greatest, EXTREMES),
    ("min_n_by", SummaryKind::Least, EXTREMES_BY),
    ("max_n_by", SummaryKind::Greatest, EXTREMES_BY),
    ("mcv_agg", SummaryKind::Frequencies, FREQUENCIES),
    ("candlestick_agg", SummaryKind::Candle, &[&[Timestamptz, Double, Double]]),
    ("stats_agg", SummaryKind::Statistics, &[&[Double], &[Double, Double]]),
    ("percentile_agg", SummaryKind::Sketch, &[&[Double]]),
    ("uddsketch", SummaryKind::Sketch, &[&[BigInt, Double, Double]]),
    ("tdigest", SummaryKind::Digest, &[&[BigInt, Double]]),
    ("approx_count_distinct", SummaryKind::Distinct, &[&[Any]]),
    ("hyperloglog", SummaryKind::Distinct, &[&[BigInt, Any]]),
    ("rollup", SummaryKind::Rollup, &[&[Bytes]]),
    ("rolling", SummaryKind::Rollup, &[&[Bytes]]),
];

pub(crate) fn aggregates() -> Vec<Arc<AggregateUDF>> {
    let function = |(name, maker, takes)| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(AggregateUDF::from(ToolkitAggregate { name, maker, takes, signature }))
    };
    AGGREGATES.map(function).into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ToolkitAggregate {
    name: &'static str,
    maker: SummaryKind,
    takes: Forms,
    signature: Signature,
}

impl AggregateUDFImpl for ToolkitAggregate {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        // Arrow cannot cast numerics without limits, so the accumulator converts them.
        let fit = |(kind, given): (&FormType, &DataType)| match (kind, given) {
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
        Ok(Box::new(SummaryAccumulator { maker: self.maker, parts: Vec::new(), timeline_bytes: 0 }))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

#[derive(Debug)]
struct SummaryAccumulator {
    maker: SummaryKind,
    /// One summary, or several that wait to be joined in the order of time.
    parts: Vec<ToolkitSummary>,
    /// Memory of the periods in all parts.
    timeline_bytes: usize,
}

impl SummaryAccumulator {
    fn add(&mut self, summary: ToolkitSummary) -> Result<()> {
        if let ToolkitSummary::Timeline(timeline) | ToolkitSummary::StateRows(timeline) = &summary {
            self.timeline_bytes += timeline.heap_bytes();
        }
        match self.parts.last_mut().filter(|_| summary.ends().is_none()) {
            Some(last) => last.join(summary)?,
            None => self.parts.push(summary),
        }
        Ok(())
    }
}

impl Accumulator for SummaryAccumulator {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        match self.maker {
            SummaryKind::Rollup => self.merge_batch(columns),
            _ if columns.iter().any(|column| column.is_empty()) => Ok(()),
            maker => maker.summarize(columns)?.map_or(Ok(()), |summary| self.add(summary)),
        }
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for mut bytes in states[0].as_binary::<i32>().iter().flatten() {
            while !bytes.is_empty() {
                self.add(ToolkitSummary::read(&mut bytes)?)?;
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
            [ToolkitSummary::Points(points)] => return Ok(encoded(self.maker.finish(points)?.as_slice())),
            [ToolkitSummary::StateRows(rows)] => {
                return Ok(encoded(&[ToolkitSummary::Timeline(StateTimeline::of_rows(&mut rows.periods)?)]));
            }
            _ => self.parts.sort_by_key(ToolkitSummary::ends),
        }
        let mut parts = self.parts.iter().cloned();
        let Some(mut whole) = parts.next() else { return Ok(ScalarValue::Binary(None)) };
        parts.try_for_each(|part| whole.join(part))?;
        whole.compact();
        Ok(encoded(&[whole]))
    }

    fn size(&self) -> usize {
        size_of_val(self)
            + self.parts.capacity() * size_of::<ToolkitSummary>()
            + self.timeline_bytes
            + self.parts.first().map_or(0, ToolkitSummary::heap_bytes)
    }
}

fn encoded(summaries: &[ToolkitSummary]) -> ScalarValue {
    let mut bytes = Vec::new();
    summaries.iter().for_each(|summary| summary.write(&mut bytes));
    ScalarValue::Binary(Some(bytes))
}
