//! `sum` and `avg` with PostgreSQL's types: `sum(bigint)` and `avg` of integers are numeric, so that no sum can
//! overflow silently and no average loses digits.
//!
//! | argument | sum | avg |
//! |---|---|---|
//! | smallint, integer | bigint | numeric |
//! | bigint | numeric | numeric |
//! | numeric | numeric of its scale | numeric |
//! | real, double precision | double precision | double precision |
//! | interval | interval | interval |
//!
//! The average of a numeric has the digits that PostgreSQL's quotient of sum and count has: it is a numeric without
//! limits. The planner makes a real of the sum of reals.

use arrow::datatypes::{DataType, Field, FieldRef, IntervalUnit};
use datafusion::common::Result;
use datafusion::functions_aggregate::{average, sum};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDFImpl, GroupsAccumulator, ReversedUDAF, Signature, Volatility};

use crate::aggregate::averages::{AverageAccumulator, GroupedAverages};
use crate::aggregate::distinct_sums::{DistinctSum, state_type};
use crate::aggregate::float_sums::{DistinctFloatSum, FloatSum, FloatSums};
use crate::aggregate::interval_sums::{IntervalSum, is_of_intervals};
use crate::aggregate::moving::MovingSum;
use crate::aggregate::numeric_sums::{NumericSum, NumericSums, SlidingSum};
use crate::aggregate::wide_sums::{WideSum, WideSums, wide_type};
use crate::failures::no_such_function;
use crate::number::numerics::UNLIMITED;

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

/// DataFusion's `sum` with PostgreSQL's coercions.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct SumAggregate {
    inner: sum::Sum,
    signature: Signature,
}

impl Default for SumAggregate {
    fn default() -> Self {
        Self { inner: sum::Sum::new(), signature: Signature::user_defined(Volatility::Immutable) }
    }
}

/// DataFusion's `avg` with PostgreSQL's coercions.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct AvgAggregate {
    inner: average::Avg,
    signature: Signature,
}

impl Default for AvgAggregate {
    fn default() -> Self {
        Self { inner: average::Avg::new(), signature: Signature::user_defined(Volatility::Immutable) }
    }
}

fn coerce_sum(argument: &DataType) -> Option<DataType> {
    Some(match argument {
        DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::UInt8 | DataType::UInt16 => DataType::Int64,
        // A bigint has already become a numeric here, so this is an integer that was coerced before.
        DataType::Int64 => DataType::Int64,
        DataType::UInt32 | DataType::UInt64 => DataType::Decimal128(28, 0),
        DataType::Float16 | DataType::Float32 | DataType::Float64 => DataType::Float64,
        DataType::Decimal128(..) | &UNLIMITED => argument.clone(),
        DataType::Interval(_) | DataType::Duration(_) => INTERVAL,
        DataType::Null => DataType::Float64,
        _ => return None,
    })
}

fn coerce_avg(argument: &DataType) -> Option<DataType> {
    Some(match argument {
        DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::UInt8 | DataType::UInt16 => {
            DataType::Decimal128(10, 0)
        }
        DataType::Int64 | DataType::UInt32 | DataType::UInt64 => DataType::Decimal128(20, 0),
        DataType::Float16 | DataType::Float32 | DataType::Float64 | DataType::Null => DataType::Float64,
        DataType::Interval(_) | DataType::Duration(_) => INTERVAL,
        DataType::Decimal128(..) | &UNLIMITED => argument.clone(),
        _ => return None,
    })
}

fn coerce_one(name: &str, types: &[DataType], coerce: fn(&DataType) -> Option<DataType>) -> Result<Vec<DataType>> {
    if let [argument] = types
        && let Some(coerced) = coerce(argument)
    {
        return Ok(vec![coerced]);
    }
    Err(no_such_function(name, types))
}

/// How an aggregate is calculated.
enum SumStrategy {
    Intervals,
    /// Distinct values, stored as numerics without limits.
    Distinct,
    /// Numerics without limits.
    Unlimited,
    /// A sum whose intermediate values may not fit: the type of the result, and the wider type of the state.
    Wide {
        narrow: DataType,
        wide: DataType,
    },
    /// An average as the quotient of the sum and count that DataFusion collects.
    Divided,
    DataFusion,
}

impl SumStrategy {
    fn of(result: &FieldRef, fields: &[FieldRef], is_distinct: bool) -> Self {
        let is_unlimited = *result.data_type() == UNLIMITED;
        let Some(argument) = fields.first().map(|field| field.data_type()) else { return Self::DataFusion };
        match wide_type(argument).filter(|_| !is_distinct) {
            _ if is_of_intervals(fields) => Self::Intervals,
            _ if is_unlimited && is_distinct => Self::Distinct,
            _ if is_unlimited && *argument == UNLIMITED => Self::Unlimited,
            _ if is_unlimited => Self::Divided,
            Some(wide) => Self::Wide { narrow: result.data_type().clone(), wide },
            None => Self::DataFusion,
        }
    }

    fn of_args(args: &AccumulatorArgs) -> Self {
        Self::of(&args.return_field, args.expr_fields, args.is_distinct)
    }
}

/// The type of an average, given the type that DataFusion would return.
fn average_type(inner: DataType) -> DataType {
    if inner.is_decimal() { UNLIMITED } else { inner }
}

macro_rules! delegate {
    ($aggregate:ident, $name:literal, $coerce:ident, $returns:expr, $is_average:literal) => {
        impl $aggregate {
            /// Replaces the result type by DataFusion's own, since its accumulators accept no other.
            fn with_inner_type<'a>(&self, args: AccumulatorArgs<'a>) -> Result<AccumulatorArgs<'a>> {
                let types: Vec<DataType> = args.expr_fields.iter().map(|field| field.data_type().clone()).collect();
                let field = Field::new(args.return_field.name(), self.inner.return_type(&types)?, true);
                Ok(AccumulatorArgs { return_field: field.into(), ..args })
            }
        }

        impl AggregateUDFImpl for $aggregate {
            fn name(&self) -> &str {
                $name
            }

            fn signature(&self) -> &Signature {
                &self.signature
            }

            fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
                coerce_one($name, types, $coerce)
            }

            fn return_type(&self, types: &[DataType]) -> Result<DataType> {
                match types.first() {
                    Some(&INTERVAL) => Ok(INTERVAL),
                    Some(&UNLIMITED) => Ok(UNLIMITED),
                    _ => Ok(($returns)(self.inner.return_type(types)?)),
                }
            }

            fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
                Ok(match SumStrategy::of_args(&args) {
                    SumStrategy::Intervals => IntervalSum::accumulator($is_average, args.is_distinct),
                    SumStrategy::Distinct => Box::new(DistinctSum::new($is_average)),
                    SumStrategy::Unlimited => Box::new(NumericSum::new($is_average)),
                    SumStrategy::Wide { narrow, wide } => Box::new(WideSum::new(narrow, wide)),
                    SumStrategy::Divided => {
                        Box::new(AverageAccumulator(self.inner.accumulator(self.with_inner_type(args)?)?))
                    }
                    SumStrategy::DataFusion if args.return_type().is_floating() && args.is_distinct => {
                        Box::new(DistinctFloatSum::new(self.inner.accumulator(args)?))
                    }
                    SumStrategy::DataFusion if args.return_type().is_floating() => Box::new(FloatSum::new($is_average)),
                    SumStrategy::DataFusion => self.inner.accumulator(args)?,
                })
            }

            fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
                let field =
                    |name: &str, data_type| Field::new(format_state_name(args.name, name), data_type, true).into();
                Ok(match SumStrategy::of(&args.return_field, args.input_fields, args.is_distinct) {
                    SumStrategy::Intervals => IntervalSum::state_fields(&args),
                    SumStrategy::Distinct => vec![field($name, state_type())],
                    SumStrategy::Unlimited => vec![field("count", DataType::UInt64), field($name, UNLIMITED)],
                    SumStrategy::Wide { wide, .. } => vec![field($name, wide)],
                    SumStrategy::Divided | SumStrategy::DataFusion => self.inner.state_fields(args)?,
                })
            }

            fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
                match SumStrategy::of_args(&args) {
                    SumStrategy::Intervals | SumStrategy::Distinct => false,
                    SumStrategy::Unlimited | SumStrategy::Wide { .. } => true,
                    SumStrategy::Divided => {
                        self.with_inner_type(args).is_ok_and(|args| self.inner.groups_accumulator_supported(args))
                    }
                    SumStrategy::DataFusion => self.inner.groups_accumulator_supported(args),
                }
            }

            fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
                Ok(match SumStrategy::of_args(&args) {
                    SumStrategy::Unlimited => Box::new(NumericSums::new($is_average)),
                    SumStrategy::Wide { narrow, wide } => Box::new(WideSums::new(narrow, wide)),
                    SumStrategy::Divided => {
                        Box::new(GroupedAverages(self.inner.create_groups_accumulator(self.with_inner_type(args)?)?))
                    }
                    _ if args.return_type().is_floating() => {
                        Box::new(FloatSums::new(self.inner.create_groups_accumulator(args)?, $is_average))
                    }
                    _ => self.inner.create_groups_accumulator(args)?,
                })
            }

            fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
                Ok(match SumStrategy::of_args(&args) {
                    SumStrategy::Unlimited => Box::new(SlidingSum::new($is_average)),
                    SumStrategy::Divided => Box::new(AverageAccumulator(
                        self.inner.create_sliding_accumulator(self.with_inner_type(args)?)?,
                    )),
                    SumStrategy::DataFusion if args.return_type().is_floating() && !args.is_distinct => {
                        Box::new(MovingSum::new($is_average))
                    }
                    SumStrategy::DataFusion => self.inner.create_sliding_accumulator(args)?,
                    _ => self.accumulator(args)?,
                })
            }

            fn reverse_expr(&self) -> ReversedUDAF {
                ReversedUDAF::Identical
            }

            fn order_sensitivity(&self) -> AggregateOrderSensitivity {
                AggregateOrderSensitivity::Insensitive
            }
        }
    };
}

delegate!(SumAggregate, "sum", coerce_sum, std::convert::identity, false);
delegate!(AvgAggregate, "avg", coerce_avg, average_type, true);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_and_averages_of_integers_are_exact() {
        let sum = |argument: DataType| {
            let types = SumAggregate::default().coerce_types(&[argument]).unwrap();
            SumAggregate::default().return_type(&types).unwrap()
        };
        let avg = |argument: DataType| {
            let types = AvgAggregate::default().coerce_types(&[argument]).unwrap();
            AvgAggregate::default().return_type(&types).unwrap()
        };
        assert_eq!(sum(DataType::Int32), DataType::Int64);
        assert_eq!(sum(DataType::Int64), DataType::Int64, "of an int8 the planner makes a numeric before");
        for argument in [DataType::Int32, DataType::Int64, DataType::Decimal128(12, 2), UNLIMITED] {
            assert_eq!(avg(argument), UNLIMITED);
        }
        assert_eq!(avg(DataType::Float32), DataType::Float64);
        assert!(SumAggregate::default().coerce_types(&[DataType::Utf8]).is_err());
    }
}
