//! The accessors of `min_n`, `max_n` and `mcv_agg`. A set of rows has one function for each column, which returns an
//! array. Values of any type are strings here, which the planner converts.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, ListBuilder, StringBuilder};
use arrow::datatypes::{ArrowPrimitiveType, Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_builtins::form::Kind::{BigInt, BigInts, Bytes, Double, Doubles, Text, Texts, Timestamptzs};
use meridian_builtins::form::{self, Form, texts_of};

use super::extremes::{ExtremeValues, ValueType, float_of};
use super::frequencies::{FrequencySketch, ValueCount};
use super::reading::{each, lists, rows, typed};
use super::summary::Summary;

static ACCESSORS: &[(&str, &[Form])] = &[
    ("extreme_floats", &[Form::new(&[Bytes], Doubles, |of| values::<Float64Type>(of, ValueType::Float, float_of))]),
    ("extreme_ints", &[Form::new(&[Bytes], BigInts, |of| values::<Int64Type>(of, ValueType::Integer, |key| key))]),
    ("extreme_times", &[Form::new(&[Bytes], Timestamptzs, times)]),
    ("extreme_data", &[Form::new(&[Bytes], Texts, data)]),
    ("frequent_values", &[Form::new(&[Bytes], Texts, |columns| texts(columns, |of, _| Ok(of.ranked())))]),
    ("frequent_minima", &[Form::new(&[Bytes], Doubles, |columns| shares(columns, |of| of.least))]),
    ("frequent_maxima", &[Form::new(&[Bytes], Doubles, |columns| shares(columns, |of| of.most))]),
    ("frequent_top", &[Form::new(&[Bytes], Texts, top), Form::new(&[Bytes, BigInt], Texts, top)]),
    ("min_frequency", &[Form::new(&[Bytes, Text], Double, |columns| share(columns, |of| of.least))]),
    ("max_frequency", &[Form::new(&[Bytes, Text], Double, |columns| share(columns, |of| of.most))]),
];

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    form::functions(ACCESSORS)
}

fn values<T: ArrowPrimitiveType>(
    columns: &[ArrayRef],
    wanted: ValueType,
    value_of: fn(i64) -> T::Native,
) -> Result<ArrayRef> {
    lists::<T>(columns, |summary| match summary {
        Summary::Extremes(of) if of.value_type == wanted as i32 => {
            Ok(of.entries.iter().map(|entry| Some(value_of(entry.key))).collect())
        }
        other => Err(other.lacks("into_array")),
    })
}

fn times(columns: &[ArrayRef]) -> Result<ArrayRef> {
    typed(Timestamptzs, &values::<TimestampMicrosecondType>(columns, ValueType::Time, |key| key)?)
}

fn data(columns: &[ArrayRef]) -> Result<ArrayRef> {
    text_lists(rows(columns, 0, |summary, _| match summary {
        Summary::Extremes(ExtremeValues { has_data: true, entries, .. }) => {
            Ok(Some(entries.into_iter().map(|entry| entry.data).collect()))
        }
        other => Err(other.lacks("into_values")),
    })?)
}

fn frequencies(summary: Summary) -> Result<FrequencySketch> {
    match summary {
        Summary::Frequencies(frequencies) => Ok(frequencies),
        other => Err(other.lacks("topn")),
    }
}

fn top(columns: &[ArrayRef]) -> Result<ArrayRef> {
    texts(columns, |of, row| {
        let given = columns.get(1).map(|counts| counts.as_primitive::<Int64Type>().value(row));
        let count = given.map_or(of.wanted, |count| count.max(0).cast_unsigned());
        of.top(count)
    })
}

fn texts(columns: &[ArrayRef], choose: impl Fn(FrequencySketch, usize) -> Result<Vec<ValueCount>>) -> Result<ArrayRef> {
    text_lists(rows(columns, 0, |summary, row| {
        Ok(Some(choose(frequencies(summary)?, row)?.into_iter().map(|counter| Some(counter.value)).collect()))
    })?)
}

fn shares(columns: &[ArrayRef], count: fn(&ValueCount) -> u64) -> Result<ArrayRef> {
    lists::<Float64Type>(columns, |summary| {
        let of = frequencies(summary)?;
        let total = of.total as f64;
        Ok(of.ranked().iter().map(|counter| Some(count(counter) as f64 / total)).collect())
    })
}

fn share(columns: &[ArrayRef], count: fn(&ValueCount) -> u64) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 0, |summary, row| {
        let of = frequencies(summary)?;
        Ok(Some(of.find(texts_of(&columns[1]).value(row)).map_or(0, count) as f64 / of.total as f64))
    })
}

fn text_lists(rows: Vec<Option<Vec<Option<String>>>>) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    lists.extend(rows);
    Ok(Arc::new(lists.finish()))
}
