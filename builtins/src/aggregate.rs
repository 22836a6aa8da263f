//! PostgreSQL's aggregates.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod averages;
pub mod decimal_sums;
mod frame_queue;
mod moments;
pub mod deviations;
mod pairs;
pub(crate) mod numeric_sums;
pub(crate) mod distinct_sums;
mod keyed_extremes;
mod numeric_extremes;
pub(crate) mod extremes;
mod float_sums;
mod ordered_arrays;
pub(crate) mod gathered;
pub(crate) mod interval_sums;
mod frame_blocks;
pub mod moving;
mod value_lists;
pub mod ordered_sets;
pub(crate) mod wide_sums;
pub(crate) mod sums;
pub mod framed;
pub mod running;
mod bit_strings;

use std::sync::Arc;

use datafusion::logical_expr::AggregateUDF;

/// The aggregates without `WITHIN GROUP`. [`ordered_sets`] has the others.
pub fn functions() -> Vec<Arc<AggregateUDF>> {
    let mut functions = vec![
        Arc::new(AggregateUDF::from(extremes::MaxAggregate::default())),
        Arc::new(AggregateUDF::from(extremes::MinAggregate::default())),
        Arc::new(AggregateUDF::from(sums::SumAggregate::default())),
        Arc::new(AggregateUDF::from(sums::AvgAggregate::default())),
        Arc::new(AggregateUDF::from(gathered::ArrayAgg::default())),
    ];
    functions.extend(decimal_sums::functions());
    functions.extend(deviations::functions());
    functions.extend(pairs::functions());
    functions.extend(bit_strings::functions());
    functions
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, AsArray, Decimal128Array, Float64Array, IntervalMonthDayNanoArray};
    use arrow::datatypes::{DataType, Field, Float64Type, IntervalMonthDayNano, Schema};
    use datafusion::common::{Result, ScalarValue};
    use datafusion::functions_aggregate::array_agg::array_agg_udaf;
    use datafusion::functions_aggregate::min_max::max_udaf;
    use datafusion::functions_aggregate::sum::sum_udaf;
    use datafusion::logical_expr::EmitTo;
    use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
    use datafusion::physical_expr::expressions::col;
    use meridian_types::SqlType;

    use super::*;

    /// A call of one of DataFusion's own aggregates on a column of this type.
    fn plan_call(function: Arc<AggregateUDF>, data_type: &DataType) -> Result<AggregateFunctionExpr> {
        let schema = Arc::new(Schema::new(vec![Field::new("v", data_type.clone(), true)]));
        AggregateExprBuilder::new(function, vec![col("v", &schema)?]).schema(schema).alias("result").build()
    }

    fn aggregate(function: Arc<AggregateUDF>, values: ArrayRef) -> Result<ScalarValue> {
        let mut accumulator = plan_call(function, values.data_type())?.create_accumulator()?;
        accumulator.update_batch(&[values])?;
        accumulator.evaluate()
    }

    fn make_floats(values: &[f64]) -> [ArrayRef; 1] {
        [Arc::new(Float64Array::from(values.to_vec()))]
    }

    #[test]
    fn datafusion_still_needs_our_extremes_of_floats() -> Result<()> {
        let mut groups = plan_call(max_udaf(), &DataType::Float64)?.create_groups_accumulator()?;
        groups.update_batch(&make_floats(&[f64::NAN.copysign(-1.0), 1.0]), &[0, 0], None, 1)?;

        let greatest = groups.evaluate(EmitTo::All)?.as_primitive::<Float64Type>().value(0);
        assert!(!greatest.is_nan(), "every NaN is the greatest: delete `greatest_of_floats` and `least_of_floats`");
        Ok(())
    }

    #[test]
    fn datafusion_still_needs_running_extremes_left_unsorted() -> Result<()> {
        let order = plan_call(max_udaf(), &DataType::Int32)?.get_result_ordering(0);

        let has_nulls_last = order.is_some_and(|order| !order.options.nulls_first);
        assert!(has_nulls_last, "the order of a running maximum is right: delegate `set_monotonicity` in extremes.rs");
        Ok(())
    }

    #[test]
    fn datafusion_still_needs_our_extremes_of_intervals() -> Result<()> {
        let one_day = IntervalMonthDayNano::new(0, 1, 0);
        let thirty_hours = IntervalMonthDayNano::new(0, 0, 30 * 3_600_000_000_000);

        let greatest = aggregate(max_udaf(), Arc::new(IntervalMonthDayNanoArray::from(vec![one_day, thirty_hours])))?;
        let wrong = ScalarValue::IntervalMonthDayNano(Some(one_day));
        assert_eq!(greatest, wrong, "30 hours are right: delete keyed_extremes.rs");
        Ok(())
    }

    #[test]
    fn datafusion_still_needs_our_moving_sums() -> Result<()> {
        let mut frame = plan_call(sum_udaf(), &DataType::Float64)?.create_sliding_accumulator()?;
        frame.update_batch(&make_floats(&[1e20, 1.0]))?;
        frame.retract_batch(&make_floats(&[1e20]))?;

        assert_eq!(frame.evaluate()?, ScalarValue::from(0.0_f64), "1 is right: delete the sums of floats in moving.rs");
        Ok(())
    }

    #[test]
    fn datafusion_still_needs_our_wide_sums() -> Result<()> {
        let values = Decimal128Array::from(vec![9 * 10_i128.pow(37); 2]).with_precision_and_scale(38, 0)?;

        let sum = aggregate(sum_udaf(), Arc::new(values));
        let wraps = matches!(sum, Ok(ScalarValue::Decimal128(Some(sum), _, _)) if sum < 0);
        assert!(wraps, "an overflow is an error: delete wide_sums.rs");
        Ok(())
    }

    #[test]
    fn datafusion_still_needs_our_types_of_gathered_arrays() -> Result<()> {
        let gathered = array_agg_udaf().return_field(&[Arc::new(SqlType::Jsonb.field("v", true))])?;

        let right = SqlType::Array(Box::new(SqlType::Jsonb));
        assert_ne!(SqlType::of_field(&gathered), Some(right), "the elements keep their type: delete gathered.rs");
        Ok(())
    }
}
