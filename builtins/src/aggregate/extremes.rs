//! `max` and `min` of floats in groups. NaN is the greatest value, as in sort orders. DataFusion's own version takes
//! a NaN with a sign for the least value. Intervals are compared by their length, and a `char(n)` keeps its type.
//! Numerics without limits have quicker groups. All else is left to DataFusion.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, DynComparator, make_comparator};
use arrow::compute::SortOptions;
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, FieldRef, Float32Type, Float64Type, IntervalMonthDayNano, IntervalUnit,
};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions_aggregate::min_max;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, ReversedUDAF, Signature, StatisticsArgs,
};
use datafusion_functions_aggregate_common::aggregate::groups_accumulator::prim_op::PrimitiveGroupsAccumulator;
use meridian_types::SqlType;

use super::keyed_extremes::{KeyedExtreme, NumericBytes, compare};
use super::numeric_extremes::NumericExtremes;
use crate::number::numerics::{UNLIMITED, keys};
use crate::time::times::interval_keys;

#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct MaxAggregate(min_max::Max);

#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct MinAggregate(min_max::Min);

/// The accumulator of a window's `min` or `max`, if equal values of its type can be written differently.
pub(super) fn keyed_extreme(function: &AggregateUDF, result: &DataType, slides: bool) -> Option<Box<dyn Accumulator>> {
    let wanted = if function.inner().is::<MaxAggregate>() {
        Ordering::Greater
    } else if function.inner().is::<MinAggregate>() {
        Ordering::Less
    } else {
        return None;
    };

    Some(match result {
        DataType::Float32 => Box::new(KeyedExtreme::<f32>::new(wanted, slides)),
        DataType::Float64 => Box::new(KeyedExtreme::<f64>::new(wanted, slides)),
        &UNLIMITED => Box::new(KeyedExtreme::<NumericBytes>::new(wanted, slides)),
        _ => return None,
    })
}

/// Compares two rows, which must not be NULL, so that the more extreme one is less. Equal values tie however they are
/// written, as `1.0` and `1.00` do.
pub(super) fn rank_rows(values: &ArrayRef, is_greatest: bool) -> Result<DynComparator> {
    let ranks = match values.data_type() {
        DataType::Float32 => return Ok(rank_floats::<Float32Type>(values, is_greatest)),
        DataType::Float64 => return Ok(rank_floats::<Float64Type>(values, is_greatest)),
        DataType::Interval(IntervalUnit::MonthDayNano) => interval_keys(values)?,
        &UNLIMITED => keys(values)?,
        _ => Arc::clone(values),
    };
    Ok(make_comparator(&ranks, &ranks, SortOptions { descending: is_greatest, nulls_first: false })?)
}

fn rank_floats<T: ArrowPrimitiveType>(values: &ArrayRef, is_greatest: bool) -> DynComparator {
    let floats = values.as_primitive::<T>().values().clone();
    Box::new(move |one: usize, other: usize| {
        let order = compare(floats[one], floats[other]);
        if is_greatest { order.reverse() } else { order }
    })
}

/// An accumulator that replaces its value by each one that compares as `wanted`. Groups begin with `start`.
fn extremes<T>(data_type: &DataType, start: T::Native, wanted: Ordering) -> Box<dyn GroupsAccumulator>
where
    T: ArrowPrimitiveType + Send,
    T::Native: PartialOrd,
{
    let keep = move |kept: &mut T::Native, value: T::Native| {
        if compare(value, *kept) == wanted {
            *kept = value;
        }
    };
    Box::new(PrimitiveGroupsAccumulator::<T, _>::new(data_type, keep).with_starting_value(start))
}

fn greatest_of_floats(data_type: &DataType) -> Option<Box<dyn GroupsAccumulator>> {
    match data_type {
        DataType::Float32 => Some(extremes::<Float32Type>(data_type, f32::NEG_INFINITY, Ordering::Greater)),
        DataType::Float64 => Some(extremes::<Float64Type>(data_type, f64::NEG_INFINITY, Ordering::Greater)),
        _ => None,
    }
}

fn least_of_floats(data_type: &DataType) -> Option<Box<dyn GroupsAccumulator>> {
    match data_type {
        DataType::Float32 => Some(extremes::<Float32Type>(data_type, f32::NAN, Ordering::Less)),
        DataType::Float64 => Some(extremes::<Float64Type>(data_type, f64::NAN, Ordering::Less)),
        _ => None,
    }
}

fn is_interval(args: &AccumulatorArgs) -> bool {
    *args.return_field.data_type() == SqlType::Interval.arrow()
}

// `set_monotonicity` is left out. DataFusion would take a running extreme for sorted with its NULLs last, and they come
// first.
macro_rules! delegate {
    ($aggregate:ident, $of_floats:ident, $wanted:expr) => {
        impl AggregateUDFImpl for $aggregate {
            fn name(&self) -> &str {
                self.0.name()
            }

            fn signature(&self) -> &Signature {
                self.0.signature()
            }

            fn return_type(&self, types: &[DataType]) -> Result<DataType> {
                self.0.return_type(types)
            }

            fn return_field(&self, fields: &[FieldRef]) -> Result<FieldRef> {
                match fields.first().and_then(|field| SqlType::of_field(field)) {
                    Some(padded @ SqlType::Char(_)) => Ok(padded.field(self.name(), true).into()),
                    _ => self.0.return_field(fields),
                }
            }

            fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
                if is_interval(&args) {
                    return Ok(Box::new(KeyedExtreme::<IntervalMonthDayNano>::new($wanted, false)));
                }
                self.0.accumulator(args)
            }

            fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
                !is_interval(&args) && self.0.groups_accumulator_supported(args)
            }

            fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
                if *args.return_type() == UNLIMITED {
                    return Ok(Box::new(NumericExtremes::new($wanted)));
                }
                match $of_floats(args.return_field.data_type()) {
                    Some(groups) => Ok(groups),
                    None => self.0.create_groups_accumulator(args),
                }
            }

            fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
                if is_interval(&args) {
                    return Ok(Box::new(KeyedExtreme::<IntervalMonthDayNano>::new($wanted, true)));
                }
                if *args.return_type() == UNLIMITED {
                    return Ok(Box::new(KeyedExtreme::<NumericBytes>::new($wanted, true)));
                }
                self.0.create_sliding_accumulator(args)
            }

            fn is_descending(&self) -> Option<bool> {
                self.0.is_descending()
            }

            fn order_sensitivity(&self) -> AggregateOrderSensitivity {
                self.0.order_sensitivity()
            }

            fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
                self.0.coerce_types(types)
            }

            fn reverse_expr(&self) -> ReversedUDAF {
                self.0.reverse_expr()
            }

            fn value_from_stats(&self, statistics: &StatisticsArgs) -> Option<ScalarValue> {
                self.0.value_from_stats(statistics)
            }
        }
    };
}

delegate!(MaxAggregate, greatest_of_floats, Ordering::Greater);
delegate!(MinAggregate, least_of_floats, Ordering::Less);

#[cfg(test)]
mod tests {
    use arrow::array::Float64Array;
    use datafusion::logical_expr::EmitTo;

    use super::*;

    #[test]
    fn nan_is_the_maximum_in_any_position() {
        let check = |values: &[f64], greatest: f64, least: f64| {
            let groups = vec![0; values.len()];
            for (accumulator, expected) in
                [(greatest_of_floats(&DataType::Float64), greatest), (least_of_floats(&DataType::Float64), least)]
            {
                let mut accumulator = accumulator.unwrap();
                let array: ArrayRef = Arc::new(Float64Array::from(values.to_vec()));
                accumulator.update_batch(&[array], &groups, None, 1).unwrap();
                let found = accumulator.evaluate(EmitTo::All).unwrap();
                let found = found.as_primitive::<Float64Type>().value(0);
                assert_eq!(found.to_bits(), expected.to_bits(), "{values:?}");
            }
        };
        check(&[f64::NAN, 1.0, 2.0], f64::NAN, 1.0);
        check(&[1.0, f64::NAN, 2.0], f64::NAN, 1.0);
        check(&[2.0, 1.0, f64::NAN], f64::NAN, 1.0);
        check(&[f64::NAN], f64::NAN, f64::NAN);
        check(&[f64::NEG_INFINITY], f64::NEG_INFINITY, f64::NEG_INFINITY);
        check(&[f64::INFINITY], f64::INFINITY, f64::INFINITY);
    }
}
