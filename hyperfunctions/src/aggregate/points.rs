//! `counter_agg` and `time_weight`, whose results depend on the order of their points in time. They keep all points of
//! a group, and sort them at the end. Of several points at one time, one counts.

use std::mem::size_of_val;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Int64Type, TimeUnit, TimestampMicrosecondType};
use datafusion::common::{Result, ScalarValue, internal_err, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility};

use crate::aggregate::summaries::Summary;
use crate::failures::{no_such_function, refusal};
use crate::number::numerics::UNLIMITED;
use crate::time::time_bucket::is_text;

pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    let function = |summary| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(AggregateUDF::from(OfPoints { summary, signature }))
    };
    [Summary::Counter, Summary::TimeWeight].into_iter().map(function).collect()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OfPoints {
    summary: Summary,
    signature: Signature,
}

impl AggregateUDFImpl for OfPoints {
    fn name(&self) -> &'static str {
        if self.summary == Summary::Counter { "counter_agg" } else { "time_weight" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let is_time = |given: &DataType| is_text(given) || matches!(given, DataType::Timestamp(..) | DataType::Date32);
        let is_number = |given: &DataType| given.is_numeric() || given.is_null() || *given == UNLIMITED;
        let zoned = DataType::Timestamp(TimeUnit::Microsecond, Some(Arc::from("UTC")));
        match (self.summary, types) {
            (Summary::Counter, [time, value]) if is_time(time) && is_number(value) => {
                Ok(vec![zoned, DataType::Float64])
            }
            (Summary::TimeWeight, [method, time, value]) if is_text(method) && is_time(time) && is_number(value) => {
                Ok(vec![DataType::Utf8, zoned, DataType::Float64])
            }
            _ => Err(no_such_function(self.name(), types)),
        }
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.summary.data_type())
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let field = |name, data_type| Arc::new(Field::new(format_state_name(args.name, name), data_type, true));
        Ok(vec![
            field("times", DataType::new_list(DataType::Int64, true)),
            field("values", DataType::new_list(DataType::Float64, true)),
            field("is_linear", DataType::Boolean),
        ])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return not_impl_err!("DISTINCT in {}", self.name());
        }
        Ok(Box::new(Points { summary: self.summary, is_linear: None, points: Vec::new() }))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

#[derive(Debug)]
struct Points {
    summary: Summary,
    /// Whether a value changes evenly until the next one, instead of staying as it is. `None` before the first point.
    is_linear: Option<bool>,
    points: Vec<(i64, f64)>,
}

impl Points {
    fn sort(&mut self) {
        self.points.sort_unstable_by(|(a, x), (b, y)| a.cmp(b).then(x.total_cmp(y)));
        self.points.dedup_by_key(|(time, _)| *time);
    }

    fn counter(&self, first: (i64, f64), last: (i64, f64)) -> Vec<f64> {
        let (mut reset_sum, mut resets, mut changes) = (0.0, 0.0, 0.0);
        for pair in self.points.windows(2) {
            let (before, after) = (pair[0].1, pair[1].1);
            if after < before {
                reset_sum += before;
                resets += 1.0;
            }
            changes += f64::from(u8::from(after != before));
        }
        vec![span(first.0, last.0), first.1, last.1, reset_sum, resets, changes, self.points.len() as f64]
    }

    fn weighted(&self, first: (i64, f64), last: (i64, f64)) -> Vec<f64> {
        let is_linear = self.is_linear.unwrap_or(false);
        let weighted = |pair: &[(i64, f64)]| {
            let value = if is_linear { f64::midpoint(pair[0].1, pair[1].1) } else { pair[0].1 };
            value * span(pair[0].0, pair[1].0)
        };
        vec![span(first.0, last.0), self.points.windows(2).map(weighted).sum()]
    }
}

fn span(from: i64, to: i64) -> f64 {
    (i128::from(to) - i128::from(from)) as f64
}

/// Whether a method of `time_weight` is linear.
fn is_linear(method: &str) -> Result<bool> {
    match method.to_ascii_lowercase().as_str() {
        "linear" | "trapezoidal" => Ok(true),
        "locf" => Ok(false),
        _ => Err(refusal("22023", format!("time_weight takes the method Linear or LOCF, not \"{method}\""))),
    }
}

impl Accumulator for Points {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        let [methods @ .., times, values] = columns else { return internal_err!("points have a time and a value") };
        let times = times.as_primitive::<TimestampMicrosecondType>();
        let values = values.as_primitive::<Float64Type>();
        for row in 0..times.len() {
            if columns.iter().any(|column| column.is_null(row)) {
                continue;
            }
            if let ([methods], None) = (methods, self.is_linear) {
                self.is_linear = Some(is_linear(methods.as_string::<i32>().value(row))?);
            }
            self.points.push((times.value(row), values.value(row)));
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [times, values, linear] = states else { return internal_err!("points have three states") };
        let (times, values) = (times.as_list::<i32>(), values.as_list::<i32>());
        for row in 0..times.len() {
            if times.is_null(row) || values.is_null(row) {
                continue;
            }
            let (times, values) = (times.value(row), values.value(row));
            let times = times.as_primitive::<Int64Type>().values();
            self.points
                .extend(times.iter().copied().zip(values.as_primitive::<Float64Type>().values().iter().copied()));
            if linear.is_valid(row) {
                self.is_linear = Some(linear.as_boolean().value(row));
            }
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let times: Vec<_> = self.points.iter().map(|(time, _)| ScalarValue::from(*time)).collect();
        let values: Vec<_> = self.points.iter().map(|(_, value)| ScalarValue::from(*value)).collect();
        Ok(vec![
            ScalarValue::List(ScalarValue::new_list(&times, &DataType::Int64, true)),
            ScalarValue::List(ScalarValue::new_list(&values, &DataType::Float64, true)),
            ScalarValue::Boolean(self.is_linear),
        ])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.sort();
        let (Some(first), Some(last)) = (self.points.first().copied(), self.points.last().copied()) else {
            return self.summary.of(None);
        };
        let numbers =
            if self.summary == Summary::Counter { self.counter(first, last) } else { self.weighted(first, last) };
        self.summary.of(Some(&numbers))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.points.capacity() * size_of::<(i64, f64)>()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Float64Array, StringArray, TimestampMicrosecondArray};

    use super::*;

    const SECOND: i64 = 1_000_000;

    /// The numbers of the summary of points, which are given as seconds and values. Half of them come from another
    /// part of the rows.
    fn numbers(summary: Summary, method: Option<&str>, points: &[(i64, f64)]) -> Vec<f64> {
        let mut whole = Points { summary, is_linear: None, points: Vec::new() };
        for part in points.chunks(points.len().div_ceil(2).max(1)) {
            let times = TimestampMicrosecondArray::from_iter_values(part.iter().map(|(time, _)| time * SECOND));
            let values = Float64Array::from_iter_values(part.iter().map(|(_, value)| *value));
            let method = method.map(|method| Arc::new(StringArray::from(vec![method; part.len()])) as ArrayRef);
            let columns: Vec<ArrayRef> =
                method.into_iter().chain([Arc::new(times) as _, Arc::new(values) as _]).collect();
            let mut half = Points { summary, is_linear: None, points: Vec::new() };
            half.update_batch(&columns).unwrap();
            let states: Vec<_> = half.state().unwrap().iter().map(|state| state.to_array().unwrap()).collect();
            whole.merge_batch(&states).unwrap();
        }
        let ScalarValue::Struct(summary) = whole.evaluate().unwrap() else { panic!("no summary") };
        summary.columns().iter().map(|column| column.as_primitive::<Float64Type>().value(0)).collect()
    }

    #[test]
    fn counters_go_on_after_a_reset() {
        // In order: 10, 20, 5, 5, 8.
        let points = [(3, 5.0), (1, 10.0), (5, 8.0), (2, 20.0), (4, 5.0)];
        let expected = [4.0 * SECOND as f64, 10.0, 8.0, 20.0, 1.0, 3.0, 5.0];
        assert_eq!(numbers(Summary::Counter, None, &points), expected);
    }

    #[test]
    fn values_count_by_how_long_they_last() {
        let points = [(4, 30.0), (0, 10.0), (1, 20.0)];
        let average = |method| {
            let numbers = numbers(Summary::TimeWeight, Some(method), &points);
            numbers[1] / numbers[0]
        };
        assert_eq!(average("LOCF"), (10.0 + 3.0 * 20.0) / 4.0);
        assert_eq!(average("Linear"), (15.0 + 3.0 * 25.0) / 4.0);
        assert!(is_linear("cubic").is_err());
    }
}
