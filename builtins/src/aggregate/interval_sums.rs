//! `sum` and `avg` of intervals. Months, days and time are added separately.

use std::collections::HashMap;
use std::mem::size_of_val;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{
    DataType, Decimal128Type, Field, FieldRef, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
};
use datafusion::common::{DataFusionError, Result, ScalarValue, internal_err};
use datafusion::logical_expr::Accumulator;
use datafusion::logical_expr::function::StateFieldsArgs;
use datafusion::logical_expr::utils::format_state_name;
use meridian_types::sqlstate::DATETIME_FIELD_OVERFLOW;

use crate::failures::function_error;
use crate::time::dates::{interval_of, sum};
use crate::time::intervals::negate;
use crate::time::times::{divide_one, interval_key};

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

/// Whether an aggregate's first argument is an interval.
pub(crate) fn is_of_intervals(arguments: &[FieldRef]) -> bool {
    arguments.first().is_some_and(|argument| matches!(argument.data_type(), DataType::Interval(_)))
}

#[derive(Debug)]
pub(crate) struct IntervalSum {
    /// Sum of the months and the days.
    sum: IntervalMonthDayNano,
    /// Sum of the times, which may exceed the 292 years that an interval holds.
    time_ns: i128,
    count: i64,
    is_average: bool,
}

impl IntervalSum {
    fn new(is_average: bool) -> Self {
        Self { sum: IntervalMonthDayNano::ZERO, time_ns: 0, count: 0, is_average }
    }

    pub(crate) fn accumulator(is_average: bool, is_distinct: bool) -> Box<dyn Accumulator> {
        if is_distinct {
            Box::new(DistinctIntervals { values: HashMap::new(), is_average })
        } else {
            Box::new(Self::new(is_average))
        }
    }

    pub(crate) fn state_fields(args: &StateFieldsArgs) -> Vec<FieldRef> {
        let field = |name, data_type| Arc::new(Field::new(format_state_name(args.name, name), data_type, true));
        if args.is_distinct {
            return vec![field("values", DataType::new_list(INTERVAL, true))];
        }
        vec![field("sum", INTERVAL), field("time", DataType::Decimal128(38, 0)), field("count", DataType::Int64)]
    }

    fn add(&mut self, interval: Option<IntervalMonthDayNano>) -> Result<()> {
        let interval = interval.ok_or_else(out_of_range)?;
        self.sum = sum(self.sum, IntervalMonthDayNano { nanoseconds: 0, ..interval }).ok_or_else(out_of_range)?;
        self.time_ns += i128::from(interval.nanoseconds);
        Ok(())
    }

    fn result(&self) -> Option<IntervalMonthDayNano> {
        let with_time = |ns: i128| Some(IntervalMonthDayNano { nanoseconds: ns.try_into().ok()?, ..self.sum });
        match (with_time(self.time_ns), self.is_average) {
            (Some(total), false) => Some(total),
            (Some(total), true) => divide_one(total, self.count as f64),
            (None, false) => interval_of(self.sum.months, self.sum.days, self.time_ns),
            (None, true) => {
                let count = i128::from(self.count);
                let share_ns = self.time_ns / 1000 / count * 1000;
                let rest = divide_one(with_time(self.time_ns - share_ns * count)?, self.count as f64)?;
                sum(rest, IntervalMonthDayNano::new(0, 0, share_ns.try_into().ok()?))
            }
        }
    }
}

fn out_of_range() -> DataFusionError {
    function_error(DATETIME_FIELD_OVERFLOW, "interval out of range")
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
        let [sums, times, counts] = states else { return internal_err!("a sum of intervals has three states") };
        self.time_ns += times.as_primitive::<Decimal128Type>().iter().flatten().sum::<i128>();
        sums.as_primitive::<IntervalMonthDayNanoType>().iter().flatten().try_for_each(|sum| self.add(Some(sum)))?;
        self.count += counts.as_primitive::<Int64Type>().iter().flatten().sum::<i64>();
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![
            ScalarValue::IntervalMonthDayNano(Some(self.sum)),
            ScalarValue::Decimal128(Some(self.time_ns), 38, 0),
            ScalarValue::Int64(Some(self.count)),
        ])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.count == 0 {
            return Ok(ScalarValue::IntervalMonthDayNano(None));
        }
        self.result().map(|interval| ScalarValue::IntervalMonthDayNano(Some(interval))).ok_or_else(out_of_range)
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}

#[derive(Debug)]
struct DistinctIntervals {
    /// The values by their lengths, so that `1 day` and `24 hours` count once.
    values: HashMap<i128, IntervalMonthDayNano>,
    is_average: bool,
}

impl Accumulator for DistinctIntervals {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for interval in values[0].as_primitive::<IntervalMonthDayNanoType>().iter().flatten() {
            self.values.entry(interval_key(interval)).or_insert(interval);
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        states[0].as_list::<i32>().iter().flatten().try_for_each(|values| self.update_batch(&[values]))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values: Vec<_> =
            self.values.values().map(|value| ScalarValue::IntervalMonthDayNano(Some(*value))).collect();
        Ok(vec![ScalarValue::List(ScalarValue::new_list_nullable(&values, &INTERVAL))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut total = IntervalSum { count: self.values.len() as i64, ..IntervalSum::new(self.is_average) };
        self.values.values().try_for_each(|value| total.add(Some(*value)))?;
        total.evaluate()
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.capacity() * size_of::<(i128, IntervalMonthDayNano)>()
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
        let mut average = IntervalSum::new(true);
        assert!(average.evaluate().unwrap().is_null());
        average.update_batch(&column(vec![Some(IntervalMonthDayNano::new(0, 1, 0)), None, Some(hours(2))])).unwrap();
        assert_eq!(average.evaluate().unwrap(), ScalarValue::IntervalMonthDayNano(Some(hours(13))));
        average.retract_batch(&column(vec![Some(IntervalMonthDayNano::new(0, 1, 0))])).unwrap();
        assert_eq!(average.evaluate().unwrap(), ScalarValue::IntervalMonthDayNano(Some(hours(2))));
        let large = vec![Some(IntervalMonthDayNano::new(i32::MAX, 0, 0)); 2];
        assert!(average.update_batch(&column(large)).is_err());
    }
}
