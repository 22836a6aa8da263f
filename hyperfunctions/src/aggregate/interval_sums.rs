//! `sum` and `avg` of intervals. Months, days and time are added separately.

use std::mem::size_of_val;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{
    DataType, Field, FieldRef, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
};
use datafusion::common::{DataFusionError, Result, ScalarValue, internal_err, not_impl_err};
use datafusion::logical_expr::Accumulator;
use datafusion::logical_expr::function::StateFieldsArgs;
use datafusion::logical_expr::utils::format_state_name;
use meridian_proto::sqlstate::DATETIME_FIELD_OVERFLOW;

use crate::failures::refusal;
use crate::time::bucket::negate;
use crate::time::dates::sum;
use crate::time::times::divide_one;

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

/// Whether an aggregate's first argument is an interval.
pub(crate) fn is_of_intervals(arguments: &[FieldRef]) -> bool {
    arguments.first().is_some_and(|argument| matches!(argument.data_type(), DataType::Interval(_)))
}

#[derive(Debug)]
pub(crate) struct IntervalSum {
    sum: IntervalMonthDayNano,
    count: i64,
    is_average: bool,
}

impl IntervalSum {
    pub(crate) fn try_new(is_average: bool, is_distinct: bool) -> Result<Self> {
        if is_distinct {
            return not_impl_err!("sums of DISTINCT intervals beside other aggregates");
        }
        Ok(Self { sum: IntervalMonthDayNano::ZERO, count: 0, is_average })
    }

    pub(crate) fn state_fields(args: &StateFieldsArgs) -> Vec<FieldRef> {
        let field = |name, data_type| Arc::new(Field::new(format_state_name(args.name, name), data_type, true));
        vec![field("sum", INTERVAL), field("count", DataType::Int64)]
    }

    fn add(&mut self, interval: Option<IntervalMonthDayNano>) -> Result<()> {
        self.sum = interval.and_then(|interval| sum(self.sum, interval)).ok_or_else(out_of_range)?;
        Ok(())
    }
}

fn out_of_range() -> DataFusionError {
    refusal(DATETIME_FIELD_OVERFLOW, "interval out of range")
}

impl Accumulator for IntervalSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for interval in values[0].as_primitive::<IntervalMonthDayNanoType>().iter().flatten() {
            self.add(Some(interval))?;
            self.count += 1;
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for interval in values[0].as_primitive::<IntervalMonthDayNanoType>().iter().flatten() {
            self.add(negate(interval))?;
            self.count -= 1;
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [sums, counts] = states else { return internal_err!("a sum of intervals has two states") };
        sums.as_primitive::<IntervalMonthDayNanoType>().iter().flatten().try_for_each(|sum| self.add(Some(sum)))?;
        self.count += counts.as_primitive::<Int64Type>().iter().flatten().sum::<i64>();
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::IntervalMonthDayNano(Some(self.sum)), ScalarValue::Int64(Some(self.count))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.count == 0 {
            return Ok(ScalarValue::IntervalMonthDayNano(None));
        }
        let result = if self.is_average { divide_one(self.sum, self.count as f64) } else { Some(self.sum) };
        result.map(|interval| ScalarValue::IntervalMonthDayNano(Some(interval))).ok_or_else(out_of_range)
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::IntervalMonthDayNanoArray;

    use super::*;

    #[test]
    fn intervals_are_added_up_and_divided() {
        let hours = |hours: i64| IntervalMonthDayNano::new(0, 0, hours * 3_600_000_000_000);
        let column = |values: Vec<Option<IntervalMonthDayNano>>| -> Vec<ArrayRef> {
            vec![Arc::new(IntervalMonthDayNanoArray::from(values))]
        };
        let mut average = IntervalSum::try_new(true, false).unwrap();
        assert!(average.evaluate().unwrap().is_null());
        average.update_batch(&column(vec![Some(IntervalMonthDayNano::new(0, 1, 0)), None, Some(hours(2))])).unwrap();
        assert_eq!(average.evaluate().unwrap(), ScalarValue::IntervalMonthDayNano(Some(hours(13))));
        average.retract_batch(&column(vec![Some(IntervalMonthDayNano::new(0, 1, 0))])).unwrap();
        assert_eq!(average.evaluate().unwrap(), ScalarValue::IntervalMonthDayNano(Some(hours(2))));
        let large = vec![Some(IntervalMonthDayNano::new(i32::MAX, 0, 0)); 2];
        assert!(average.update_batch(&column(large)).is_err());
    }
}
