//! Aggregates with `WITHIN GROUP (ORDER BY ...)`: `percentile_cont`, `percentile_disc` and `mode`. They keep all values
//! of a group and sort them at the end.

mod groups;

use std::mem::size_of_val;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Float64Array, IntervalMonthDayNanoArray, UInt32Array, new_empty_array};
use arrow::compute::{SortOptions, concat, filter, is_not_null, sort_to_indices, take};
use arrow::datatypes::{
    DataType, Field, FieldRef, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
};
use datafusion::common::{HashMap, Result, ScalarValue, internal_err, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, Signature, Volatility};
use meridian_types::SqlType;
use meridian_types::arrays::map_elements;
use meridian_types::nan::CanonicalNan;
use meridian_types::sqlstate::{DATETIME_FIELD_OVERFLOW, NUMERIC_VALUE_OUT_OF_RANGE};

use self::groups::GroupedOrderedSets;
use super::value_lists::ValueSource;
use crate::array::order::order_keys;
use crate::failures::{function_error, no_such_function};
use crate::json::order::orders;
use crate::number::numerics::{UNLIMITED, keys};
use crate::time::dates::sum;
use crate::time::intervals::negate;
use crate::time::times::{interval_keys, multiply_one};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum OrderedSetKind {
    /// `percentile_cont`, which interpolates between two values.
    Continuous,
    Discrete,
    Mode,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OrderedSet {
    kind: OrderedSetKind,
    /// Whether the values are of jsonb, which Arrow holds as text.
    is_json: bool,
    signature: Signature,
}

pub fn functions() -> Vec<Arc<AggregateUDF>> {
    let function = |(kind, is_json)| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(AggregateUDF::from(OrderedSet { kind, is_json, signature }))
    };
    let plain = [OrderedSetKind::Continuous, OrderedSetKind::Discrete, OrderedSetKind::Mode].map(|kind| (kind, false));
    plain.into_iter().chain([(OrderedSetKind::Discrete, true), (OrderedSetKind::Mode, true)]).map(function).collect()
}

/// The type in which values are stored.
fn value_type(kind: OrderedSetKind, given: &DataType) -> Option<DataType> {
    match given {
        DataType::Interval(_) => Some(DataType::Interval(IntervalUnit::MonthDayNano)),
        given if kind != OrderedSetKind::Continuous => Some(given.clone()),
        given => (given.is_numeric() || given.is_null()).then_some(DataType::Float64),
    }
}

impl OrderedSet {
    fn make_accumulator(&self, args: &AccumulatorArgs) -> Result<OrderedSetAccumulator> {
        let Some(value) = args.expr_fields.first() else { return internal_err!("{} has no input", self.name()) };
        if args.is_distinct {
            return not_impl_err!("DISTINCT in {}", self.name());
        }
        let fraction = match args.expr_fields.get(1) {
            Some(fraction) => Some(ScalarValue::try_from(fraction.data_type())?),
            None => None,
        };
        let is_descending = args.order_bys.first().is_some_and(|order| order.options.descending);
        let value_type = value.data_type().clone();
        let Self { kind, is_json, .. } = *self;
        Ok(OrderedSetAccumulator { kind, is_json, is_descending, value_type, values: Vec::new(), fraction })
    }
}

impl AggregateUDFImpl for OrderedSet {
    fn name(&self) -> &str {
        match self.kind {
            OrderedSetKind::Continuous => "percentile_cont",
            OrderedSetKind::Discrete if self.is_json => "jsonb_percentile_disc",
            OrderedSetKind::Mode if self.is_json => "jsonb_mode",
            OrderedSetKind::Discrete => "percentile_disc",
            OrderedSetKind::Mode => "mode",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn supports_within_group_clause(&self) -> bool {
        true
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let value = types.first().and_then(|value| value_type(self.kind, value));
        match (self.kind, value, types.get(1..)) {
            (OrderedSetKind::Mode, Some(value), Some([])) => return Ok(vec![value]),
            (OrderedSetKind::Continuous | OrderedSetKind::Discrete, Some(value), Some([DataType::List(fractions)]))
                if fractions.data_type().is_numeric() =>
            {
                return Ok(vec![value, DataType::new_list(DataType::Float64, true)]);
            }
            (OrderedSetKind::Continuous | OrderedSetKind::Discrete, Some(value), Some([fraction]))
                if fraction.is_numeric() || fraction.is_null() =>
            {
                return Ok(vec![value, DataType::Float64]);
            }
            _ => {}
        }
        Err(no_such_function(self.name(), types))
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [value, DataType::List(_)] => Ok(DataType::new_list(value.clone(), true)),
            [value, ..] => Ok(value.clone()),
            [] => internal_err!("{} has no input", self.name()),
        }
    }

    /// The result keeps the SQL type of the values.
    fn return_field(&self, fields: &[FieldRef]) -> Result<FieldRef> {
        let types: Vec<_> = fields.iter().map(|field| field.data_type().clone()).collect();
        let data_type = self.return_type(&types)?;
        let value = fields.first().and_then(|field| SqlType::of_field(field));
        let is_list = matches!(types.get(1), Some(DataType::List(_)));
        let sql_type = value.map(|value| if is_list { SqlType::Array(Box::new(value)) } else { value });
        Ok(Arc::new(match sql_type.filter(|sql_type| sql_type.arrow() == data_type) {
            Some(sql_type) => sql_type.field(self.name(), true),
            None => Field::new(self.name(), data_type, true),
        }))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let field = |name, data_type| Arc::new(Field::new(format_state_name(args.name, name), data_type, true));
        let Some(value) = args.input_fields.first() else { return internal_err!("{} has no input", self.name()) };
        let mut fields = vec![field("values", DataType::new_list(value.data_type().clone(), true))];
        fields.extend(args.input_fields.get(1).map(|fraction| field("fraction", fraction.data_type().clone())));
        Ok(fields)
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(self.make_accumulator(&args)?))
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        !args.is_distinct && args.expr_fields.first().is_some_and(|value| ValueSource::supports(value.data_type()))
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(GroupedOrderedSets::new(self.make_accumulator(&args)?, args.return_type().clone())))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        // DataFusion passes on the sort order only to aggregates that are sensitive to it.
        AggregateOrderSensitivity::Beneficial
    }

    fn with_beneficial_ordering(self: Arc<Self>, _is_ordered: bool) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        Ok(Some(self))
    }
}

/// Size up to which a part of a group's values takes in later ones. Each part has some 200 bytes of overhead.
const PART_BYTES_MIN: usize = 2 << 10;

#[derive(Clone, Debug)]
struct OrderedSetAccumulator {
    kind: OrderedSetKind,
    is_json: bool,
    is_descending: bool,
    value_type: DataType,
    /// The values without NULLs.
    values: Vec<ArrayRef>,
    /// The fraction for all rows, or a list of fractions; `None` for the mode.
    fraction: Option<ScalarValue>,
}

impl OrderedSetAccumulator {
    fn gather(&mut self, values: &ArrayRef) -> Result<()> {
        let values = filter(values, &is_not_null(values)?)?;
        if !values.is_empty() {
            // The values may be a slice, which holds its whole batch in memory. `concat` of two arrays copies them.
            let last = self.values.pop_if(|last| last.get_buffer_memory_size() < PART_BYTES_MIN);
            self.values.push(concat(&[&last.unwrap_or_else(|| values.slice(0, 0)), &values])?);
        }
        Ok(())
    }

    fn take_fraction(&mut self, column: Option<&ArrayRef>) -> Result<()> {
        if let Some(column) = column
            && let Some(fraction) = &mut self.fraction
            && !column.is_empty()
            && fraction.is_null()
        {
            *fraction = ScalarValue::try_from_array(column, 0)?;
            fraction.compact();
        }
        Ok(())
    }

    fn all(&self) -> Result<ArrayRef> {
        let values: Vec<&dyn Array> = self.values.iter().map(AsRef::as_ref).collect();
        Ok(if values.is_empty() { new_empty_array(&self.value_type) } else { concat(&values)? })
    }

    /// Floats, partially sorted: only the values around the quantile `fraction` are in place. Takes linear time.
    fn near(&self, fraction: f64) -> ArrayRef {
        let parts: Vec<&[f64]> =
            self.values.iter().map(|array| &array.as_primitive::<Float64Type>().values()[..]).collect();
        let mut values = parts.concat();
        let order = |a: &f64, b: &f64| if self.is_descending { b.total_cmp(a) } else { a.total_cmp(b) };
        // Both kinds of percentile read only the value at this place and the next one.
        let place = (fraction * values.len().saturating_sub(1) as f64) as usize;
        if !values.is_empty()
            && let (_, _, later @ [_, ..]) = values.select_nth_unstable_by(place, order)
        {
            later.select_nth_unstable_by(0, order);
        }
        Arc::new(Float64Array::from(values))
    }

    fn sorted(&self) -> Result<ArrayRef> {
        let values = self.all()?;
        let options = SortOptions { descending: self.is_descending, nulls_first: false };
        Ok(take(&values, &sort_to_indices(&self.compared(&values)?, Some(options), None)?, None)?)
    }

    /// The values in the form in which they can be compared.
    fn compared(&self, values: &ArrayRef) -> Result<ArrayRef> {
        match values.data_type() {
            _ if self.is_json => orders(&[Arc::clone(values)]),
            DataType::Interval(_) => interval_keys(values),
            &UNLIMITED => keys(values),
            DataType::List(_) => order_keys(&[Arc::clone(values)]),
            _ => Ok(Arc::clone(values)),
        }
    }

    /// The most frequent value. Among equally frequent ones, the first in order.
    fn mode(&self, sorted: &ArrayRef) -> Result<ScalarValue> {
        if sorted.is_empty() {
            return ScalarValue::try_from(&self.value_type);
        }
        let mut runs = arrow::compute::partition(&[self.compared(sorted)?])?.ranges();
        // `max_by_key` returns the last of equal items, so the runs are reversed.
        runs.reverse();
        let longest = runs.into_iter().max_by_key(ExactSizeIterator::len).unwrap_or_default();
        ScalarValue::try_from_array(sorted, longest.start)
    }

    /// Like [`Self::mode`], for unsorted strings. Counting them is quicker than sorting them.
    fn count_strings(&self) -> ScalarValue {
        let mut counts: HashMap<&str, usize> = HashMap::default();
        let mut strings = self.values.iter().flat_map(|part| part.as_string::<i32>()).flatten().peekable();
        while let Some(text) = strings.next() {
            let mut run = 1;
            while strings.next_if_eq(&text).is_some() {
                run += 1;
            }
            *counts.entry(text).or_default() += run;
        }

        let first = counts.into_iter().min_by(|(one, one_count), (other, other_count)| {
            let order = if self.is_descending { other.cmp(one) } else { one.cmp(other) };
            other_count.cmp(one_count).then(order)
        });
        ScalarValue::Utf8(first.map(|(text, _)| text.to_owned()))
    }
}

impl Accumulator for OrderedSetAccumulator {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        let [values, fraction @ ..] = columns else { return internal_err!("an ordered set has values") };
        self.gather(values)?;
        self.take_fraction(fraction.first())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [lists, fraction @ ..] = states else { return internal_err!("an ordered set has values") };
        lists.as_list::<i32>().iter().flatten().try_for_each(|values| self.gather(&values))?;
        // The state of a part without rows has no fraction.
        let known = fraction.first().map(|fractions| filter(fractions, &is_not_null(fractions)?)).transpose()?;
        self.take_fraction(known.as_ref())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values = self.all()?;
        let item = Arc::new(Field::new_list_field(self.value_type.clone(), true));
        let offsets = arrow::buffer::OffsetBuffer::from_lengths([values.len()]);
        let list = arrow::array::ListArray::try_new(item, offsets, values, None)?;
        let mut state = vec![ScalarValue::List(Arc::new(list))];
        state.extend(self.fraction.clone());
        Ok(state)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if let (Some(ScalarValue::Float64(Some(fraction @ 0.0..=1.0))), DataType::Float64) =
            (&self.fraction, &self.value_type)
        {
            return ScalarValue::try_from_array(&percentiles(self.kind, &self.near(*fraction), &[Some(*fraction)])?, 0);
        }
        if self.kind == OrderedSetKind::Mode && self.value_type == DataType::Utf8 && !self.is_json {
            return Ok(self.count_strings());
        }

        let sorted = self.sorted()?;
        let Some(fraction) = &self.fraction else { return self.mode(&sorted) };
        match fraction {
            ScalarValue::Float64(fraction) => {
                ScalarValue::try_from_array(&percentiles(self.kind, &sorted, &[*fraction])?, 0)
            }
            ScalarValue::List(fractions) if sorted.is_empty() || fractions.is_null(0) => {
                ScalarValue::try_from(&DataType::new_list(self.value_type.clone(), true))
            }
            ScalarValue::List(fractions) => {
                let found = map_elements(fractions, |fractions| {
                    let fractions: Vec<_> = fractions.as_primitive::<Float64Type>().iter().collect();
                    percentiles(self.kind, &sorted, &fractions)
                });
                Ok(ScalarValue::List(Arc::new(found?)))
            }
            other => internal_err!("a fraction of type {}", other.data_type()),
        }
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.iter().map(|values| values.get_array_memory_size()).sum::<usize>()
    }
}

/// The values at the given quantiles.
fn percentiles(kind: OrderedSetKind, sorted: &ArrayRef, fractions: &[Option<f64>]) -> Result<ArrayRef> {
    for fraction in fractions.iter().flatten() {
        if !(0.0..=1.0).contains(fraction) {
            return Err(function_error(
                NUMERIC_VALUE_OUT_OF_RANGE,
                format!("percentile value {fraction} is not between 0 and 1"),
            ));
        }
    }
    if kind == OrderedSetKind::Continuous {
        return between(sorted, fractions);
    }
    let index = |fraction: &Option<f64>| {
        let place = (fraction.as_ref()? * sorted.len() as f64).ceil().max(1.0);
        (!sorted.is_empty()).then_some(place as u32 - 1)
    };
    Ok(take(sorted, &fractions.iter().map(index).collect::<UInt32Array>(), None)?)
}

fn between(sorted: &ArrayRef, fractions: &[Option<f64>]) -> Result<ArrayRef> {
    // For each fraction: the value before it, the value after it, and the position between them.
    let places = fractions.iter().map(|fraction| {
        let place = (*fraction)? * sorted.len().checked_sub(1)? as f64;
        Some((place.floor() as usize, place.ceil() as usize, place.fract()))
    });
    if let Some(values) = sorted.as_primitive_opt::<Float64Type>() {
        let value = |(before, behind, part): (usize, usize, f64)| {
            let (before, behind): (f64, f64) = (values.value(before), values.value(behind));
            if before == behind { before } else { (before + part * (behind - before)).with_one_nan() }
        };
        return Ok(Arc::new(places.map(|place| place.map(value)).collect::<Float64Array>()));
    }
    let values = sorted.as_primitive::<IntervalMonthDayNanoType>();
    let value = |(before, behind, part): (usize, usize, f64)| {
        let (before, behind): (IntervalMonthDayNano, IntervalMonthDayNano) =
            (values.value(before), values.value(behind));
        let distance = negate(before).and_then(|before| sum(behind, before));
        let found = distance.and_then(|distance| multiply_one(distance, part)).and_then(|part| sum(before, part));
        found.ok_or_else(|| function_error(DATETIME_FIELD_OVERFLOW, "interval out of range"))
    };
    let found = places.map(|place| place.map(value).transpose()).collect::<Result<IntervalMonthDayNanoArray>>()?;
    Ok(Arc::new(found))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gathered(kind: OrderedSetKind, is_descending: bool, values: &[f64], fraction: Option<f64>) -> ScalarValue {
        let fraction = fraction.map(ScalarValue::from);
        let value_type = DataType::Float64;
        let mut set =
            OrderedSetAccumulator { kind, is_json: false, is_descending, value_type, values: Vec::new(), fraction };
        for value in values {
            set.update_batch(&[Arc::new(Float64Array::from(vec![Some(*value), None]))]).unwrap();
        }
        set.evaluate().unwrap()
    }

    #[test]
    fn percentiles_count_from_the_first_value() {
        let values = [4.0, 1.0, 3.0, 2.0];
        let check = |kind, is_descending, fraction, expected: f64| {
            let found = gathered(kind, is_descending, &values, Some(fraction));
            assert_eq!(found, ScalarValue::from(expected), "{kind:?} {fraction}");
        };
        check(OrderedSetKind::Discrete, false, 0.5, 2.0);
        check(OrderedSetKind::Discrete, false, 0.0, 1.0);
        check(OrderedSetKind::Discrete, true, 0.25, 4.0);
        check(OrderedSetKind::Continuous, false, 0.5, 2.5);
        check(OrderedSetKind::Continuous, false, 1.0, 4.0);
        assert!(gathered(OrderedSetKind::Discrete, false, &[], Some(0.5)).is_null());
    }

    #[test]
    fn the_mode_is_the_first_of_the_most_frequent() {
        assert_eq!(gathered(OrderedSetKind::Mode, false, &[3.0, 1.0, 2.0, 3.0, 2.0], None), ScalarValue::from(2.0));
        assert_eq!(gathered(OrderedSetKind::Mode, true, &[3.0, 1.0, 2.0, 3.0, 2.0], None), ScalarValue::from(3.0));
        assert!(gathered(OrderedSetKind::Mode, false, &[], None).is_null());
    }

    #[test]
    fn a_group_holds_only_its_own_rows_of_a_batch() {
        let batch: ArrayRef = Arc::new(Float64Array::from_iter_values((0..8192).map(f64::from)));
        let (kind, value_type, fraction) =
            (OrderedSetKind::Continuous, DataType::Float64, Some(ScalarValue::from(0.5)));
        let mut set = OrderedSetAccumulator {
            kind,
            is_json: false,
            is_descending: false,
            value_type,
            values: Vec::new(),
            fraction,
        };
        (0..=1000).for_each(|row| set.update_batch(&[batch.slice(row, 1)]).unwrap());
        assert!(set.size() < 2 * 8 * 1000, "{}", set.size());
        assert_eq!(set.evaluate().unwrap(), ScalarValue::from(500.0));
    }

    #[test]
    fn parts_are_merged() {
        let set = |values: &[f64]| {
            let values: Vec<ArrayRef> = vec![Arc::new(Float64Array::from(values.to_vec()))];
            let fraction = Some(ScalarValue::Float64(None));
            OrderedSetAccumulator {
                kind: OrderedSetKind::Discrete,
                is_json: false,
                is_descending: false,
                value_type: DataType::Float64,
                values,
                fraction,
            }
        };
        let mut merged = set(&[5.0]);
        for mut part in [set(&[]), set(&[1.0, 2.0])] {
            part.take_fraction(Some(&(Arc::new(Float64Array::from(vec![0.5])) as ArrayRef))).unwrap();
            let state = part.state().unwrap();
            let state: Vec<_> = state.iter().map(|value| value.to_array().unwrap()).collect();
            merged.merge_batch(&state).unwrap();
        }
        assert_eq!(merged.evaluate().unwrap(), ScalarValue::from(2.0));
    }
}
