//! The aggregates that make summaries.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, Signature, Volatility};
use meridian_builtins::failures::no_such_function;
use meridian_builtins::form::FormType::{self, Any, BigInt, Bytes, Double, Interval, Text, Timestamptz};
use meridian_builtins::number::numerics::UNLIMITED;

use super::accumulators::{GroupedSummaries, SummaryAccumulator};
use super::makers::SummaryKind;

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
        Ok(Box::new(SummaryAccumulator::new(self.maker)))
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        !args.is_distinct && (self.maker == SummaryKind::Rollup || self.maker.grows_in_place(args.exprs.len()))
    }

    fn create_groups_accumulator(&self, _args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(GroupedSummaries::new(self.maker)))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}
