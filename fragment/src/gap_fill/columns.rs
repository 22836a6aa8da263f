//! Values of `locf` and `interpolate`.

use std::cmp::Ordering;
use std::marker::PhantomData;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, Int64Array, PrimitiveArray, PrimitiveBuilder, RecordBatch, StructArray, UInt32Array,
    new_null_array,
};
use arrow::compute::{CastOptions, cast, cast_with_options, interleave, take};
use arrow::datatypes::{ArrowPrimitiveType, DataType, Float64Type, Int64Type};
use datafusion::common::{DataFusionError, Result, internal_err};
use meridian_hyperfunctions::failures::function_error;
use meridian_proto::SqlType;
use meridian_proto::nan::CanonicalNan;
use meridian_proto::sqlstate::{DIVISION_BY_ZERO, NUMERIC_VALUE_OUT_OF_RANGE};

use super::filling::{FillLookup, FillMethod};
use super::steps::{FillStep, FillSteps};

/// A filled column, with what it remembers of the rows that have come out.
pub(super) enum FillColumn {
    Last(LocfState),
    Whole(InterpolationState<Int64Type>),
    Real(InterpolationState<Float64Type>),
}

impl FillColumn {
    pub(super) fn new(filled: &FillMethod, rows: &RecordBatch) -> Result<Self> {
        let data_type = rows.column(filled.value()).data_type().clone();
        Ok(match filled {
            FillMethod::Last { value, before, null_is_missing } => Self::Last(LocfState {
                value: *value,
                before: *before,
                null_is_missing: *null_is_missing,
                last: new_null_array(&data_type, 1),
            }),
            FillMethod::Line { value, before, after } if data_type.is_integer() => Self::Whole(InterpolationState {
                value: *value,
                before: *before,
                after: *after,
                last: None,
                kind: PhantomData,
            }),
            FillMethod::Line { value, before, after } if data_type.is_floating() => Self::Real(InterpolationState {
                value: *value,
                before: *before,
                after: *after,
                last: None,
                kind: PhantomData,
            }),
            FillMethod::Line { .. } => return internal_err!("interpolate of type {data_type}"),
        })
    }

    pub(super) fn fill(
        &mut self,
        steps: &[FillStep],
        all: &FillSteps,
        rows: &RecordBatch,
        settings: &RecordBatch,
    ) -> Result<ArrayRef> {
        match self {
            Self::Last(column) => column.fill(steps, all.start(), rows, settings),
            Self::Whole(column) => column.fill(steps, all, rows, settings),
            Self::Real(column) => column.fill(steps, all, rows, settings),
        }
    }
}

/// The looked-up values, and whether there is one for each row.
fn looked_up(lookup: Option<FillLookup>, rows: &RecordBatch, settings: &RecordBatch) -> Option<(ArrayRef, bool)> {
    lookup.map(|lookup| match lookup {
        FillLookup::Row(column) => (Arc::clone(rows.column(column)), true),
        FillLookup::Setting(column) => (Arc::clone(settings.column(column)), false),
    })
}

/// `locf`. A NULL of the input is a value like others, unless it counts as missing.
pub(super) struct LocfState {
    value: usize,
    before: Option<FillLookup>,
    null_is_missing: bool,
    /// The value that came out last.
    last: ArrayRef,
}

impl LocfState {
    fn fill(&mut self, steps: &[FillStep], start: i64, rows: &RecordBatch, settings: &RecordBatch) -> Result<ArrayRef> {
        let values = rows.column(self.value);
        let nothing = new_null_array(values.data_type(), 1);
        let before = looked_up(self.before, rows, settings).filter(|(values, _)| !values.is_empty());
        let (before, is_of_row) = before.unwrap_or_else(|| (Arc::clone(&nothing), false));
        let sources: [&dyn Array; 4] = [values, &self.last, &nothing, &before];
        let mut last = (1, 0);
        let mut places = Vec::with_capacity(steps.len());
        for step in steps {
            if step.is_first {
                last = (2, 0);
            }
            match step.row.filter(|row| !self.null_is_missing || values.is_valid(*row)) {
                Some(row) => last = (0, row),
                // Only the first bucket may continue what was before the range.
                None if step.time == start && sources[last.0].is_null(last.1) => {
                    last = (3, if is_of_row { step.member } else { 0 });
                }
                None => {}
            }
            places.push(last);
        }
        let filled = interleave(&sources, &places)?;
        self.last = at(&filled, filled.len() - 1)?;
        Ok(filled)
    }
}

/// A copy of a single value, which does not keep the others in memory.
fn at(array: &ArrayRef, row: usize) -> Result<ArrayRef> {
    Ok(take(array, &UInt32Array::from_iter(u32::try_from(row)), None)?)
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct FillPoint<T> {
    time: i64,
    value: T,
}

/// `interpolate`. A NULL of the input interrupts the line.
pub(super) struct InterpolationState<T: ArrowPrimitiveType> {
    value: usize,
    before: Option<FillLookup>,
    after: Option<FillLookup>,
    /// The last row of the group, or the point before the range.
    last: Option<FillPoint<T::Native>>,
    kind: PhantomData<T>,
}

impl<T: ArrowPrimitiveType> InterpolationState<T>
where
    T::Native: FillNumber,
{
    fn fill(
        &mut self,
        steps: &[FillStep],
        all: &FillSteps,
        rows: &RecordBatch,
        settings: &RecordBatch,
    ) -> Result<ArrayRef> {
        let column = rows.column(self.value);
        let values = cast(column, &T::DATA_TYPE)?;
        let values = values.as_primitive::<T>();
        let point = |row: usize| {
            let time = all.times()[row];
            values.is_valid(row).then(|| FillPoint { time, value: values.value(row) })
        };
        let before = Points::<T>::read(self.before, rows, settings)?;
        let after = Points::<T>::read(self.after, rows, settings)?;
        let mut filled = PrimitiveBuilder::<T>::with_capacity(steps.len());
        for step in steps {
            if step.is_first {
                self.last = None;
            }
            if let Some(row) = step.row {
                self.last = point(row);
                filled.append_option(self.last.map(|last| last.value));
                continue;
            }
            // Only the first bucket may continue what was before the range.
            if self.last.is_none() && step.time == all.start() {
                self.last = before.as_ref().and_then(|points| points.of(step));
            }
            let next = match step.next {
                Some(row) => point(row),
                None => after.as_ref().and_then(|points| points.of(step)),
            };
            let value = self.last.zip(next).map(|(last, next)| T::Native::between(step.time, last, next));
            filled.append_option(value.transpose()?);
        }
        let options = CastOptions { safe: false, ..CastOptions::default() };
        // Beyond the points from outside of the range, a line may leave the type.
        cast_with_options(&filled.finish(), column.data_type(), &options).map_err(|_| out_of_range(column.data_type()))
    }
}

fn out_of_range(data_type: &DataType) -> DataFusionError {
    let name = SqlType::of_arrow(data_type).map_or_else(|| "value".to_owned(), |sql_type| sql_type.to_string());
    function_error(NUMERIC_VALUE_OUT_OF_RANGE, format!("{name} out of range"))
}

/// A column of integers or times as numbers in the units of its type.
pub(super) fn numbers(column: &ArrayRef) -> Result<Int64Array> {
    let column =
        if *column.data_type() == DataType::Date32 { cast(column, &DataType::Int32)? } else { Arc::clone(column) };
    Ok(cast(&column, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
}

/// Records of times and values.
struct Points<T: ArrowPrimitiveType> {
    records: StructArray,
    times: Int64Array,
    values: PrimitiveArray<T>,
    /// Whether there is a record for each row, instead of a single one.
    is_of_row: bool,
}

impl<T: ArrowPrimitiveType> Points<T> {
    fn read(lookup: Option<FillLookup>, rows: &RecordBatch, settings: &RecordBatch) -> Result<Option<Self>> {
        let Some((records, is_of_row)) = looked_up(lookup, rows, settings) else { return Ok(None) };
        let Some(records) = records.as_struct_opt().filter(|records| records.num_columns() >= 2).cloned() else {
            return Ok(None);
        };
        let values = cast(records.column(1), &T::DATA_TYPE)?.as_primitive::<T>().clone();
        Ok(Some(Self { times: numbers(records.column(0))?, values, records, is_of_row }))
    }

    fn of(&self, step: &FillStep) -> Option<FillPoint<T::Native>> {
        let row = if self.is_of_row { step.member } else { 0 };
        let is_known = row < self.records.len()
            && self.records.is_valid(row)
            && self.times.is_valid(row)
            && self.values.is_valid(row);
        is_known.then(|| FillPoint { time: self.times.value(row), value: self.values.value(row) })
    }
}

pub(super) trait FillNumber: Copy {
    /// The value at `time` on the line through two points.
    fn between(time: i64, last: FillPoint<Self>, next: FillPoint<Self>) -> Result<Self>;
}

impl FillNumber for f64 {
    fn between(time: i64, last: FillPoint<Self>, next: FillPoint<Self>) -> Result<Self> {
        // Rounding must not change what is constant.
        if last.value == next.value {
            return Ok(last.value);
        }
        let distance = |from: i64, to: i64| (i128::from(to) - i128::from(from)) as Self;
        let sum = last.value * distance(time, next.time) + next.value * distance(last.time, time);
        Ok((sum / distance(last.time, next.time)).with_one_nan())
    }
}

impl FillNumber for i64 {
    /// Rounds halves away from zero, as numerics are rounded.
    fn between(time: i64, last: FillPoint<Self>, next: FillPoint<Self>) -> Result<Self> {
        let distance = |from: Self, to: Self| i128::from(to) - i128::from(from);
        let (rise, run, part) =
            (distance(last.value, next.value), distance(last.time, next.time), distance(last.time, time));
        if run == 0 {
            return Err(function_error(DIVISION_BY_ZERO, "division by zero"));
        }
        // Each factor has 64 bits and a sign, so only the product of their sizes fits.
        let is_negative = (rise < 0) ^ (part < 0) ^ (run < 0);
        let (product, run) = (rise.unsigned_abs() * part.unsigned_abs(), run.unsigned_abs());
        let (whole, rest) = (product / run, product % run);
        let too_large = || out_of_range(&DataType::Int64);
        let whole = i128::try_from(whole).map_err(|_| too_large())?;
        // The value is `floor` and `rest / run` more.
        let (floor, rest) = match (is_negative, rest) {
            (false, rest) => (whole, rest),
            (true, 0) => (-whole, 0),
            (true, rest) => (-whole - 1, run - rest),
        };
        let floor = floor + i128::from(last.value);
        let is_up = match rest.cmp(&(run - rest)) {
            Ordering::Less => false,
            Ordering::Equal => floor >= 0,
            Ordering::Greater => true,
        };
        Self::try_from(floor + i128::from(is_up)).map_err(|_| too_large())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn between<T: FillNumber>(time: i64, last: (i64, T), next: (i64, T)) -> Result<T> {
        let point = |(time, value)| FillPoint { time, value };
        T::between(time, point(last), point(next))
    }

    #[test]
    fn integers_on_a_line_are_rounded_as_numerics() {
        let whole = |time| between(time, (0, -3), (50, 3)).unwrap();
        assert_eq!([0, 10, 20, 30, 40, 50].map(whole), [-3, -2, -1, 1, 2, 3]);
        assert_eq!([1, 3].map(|time| between(time, (0, -1), (4, 1)).unwrap()), [-1, 1], "halves");
        assert_eq!([1, 3].map(|time| between(time, (0, 1), (4, -1)).unwrap()), [1, -1], "halves");
        assert_eq!(between(0, (i64::MIN, i64::MIN), (i64::MAX, i64::MAX)).unwrap(), 0);
        assert_eq!(between(-10, (0, 0), (-5, 7)).unwrap(), 14, "beyond the points");
        assert!(between(10, (0, 0), (1, i64::MAX)).is_err());
        assert!(between(1, (0, 1), (0, 2)).is_err());
    }

    #[test]
    fn floats_on_a_line_stay_what_they_are_if_constant() {
        assert_eq!(between(20, (0, -3.0), (50, 3.0)).unwrap(), -0.6);
        let constant = 20_266.959_547;
        assert_eq!(between(7, (3, constant), (13, constant)).unwrap(), constant);
    }
}
