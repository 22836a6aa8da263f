//! The accessors of `min_n`, `max_n` and `mcv_agg`. A set of rows has one function for each column, which returns an
//! array. Values of any type are strings here, which the planner converts.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, ListBuilder, StringBuilder};
use arrow::datatypes::{ArrowPrimitiveType, Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_builtins::form::FormType::{BigInt, BigInts, Bytes, Double, Doubles, Text, Texts, Timestamptzs};
use meridian_builtins::form::{self, FunctionForm, strings_of};

use super::extremes::{ExtremeValues, ValueType, float_of};
use super::frequencies::{FrequencySketch, ValueCount};
use super::reading::{each, lists, rows, typed};
use super::summary::ToolkitSummary;

static ACCESSORS: &[(&str, &[FunctionForm])] = &[
    (
        "extreme_floats",
        &[FunctionForm::new(&[Bytes], Doubles, |columns| values::<Float64Type>(columns, ValueType::Float, float_of))],
    ),
    (
        "extreme_ints",
        &[FunctionForm::new(&[Bytes], BigInts, |columns| values::<Int64Type>(columns, ValueType::Integer, |key| key))],
    ),
    ("extreme_times", &[FunctionForm::new(&[Bytes], Timestamptzs, times)]),
    ("extreme_data", &[FunctionForm::new(&[Bytes], Texts, data)]),
    (
        "frequent_values",
        &[FunctionForm::new(&[Bytes], Texts, |columns| value_strings(columns, |extremes, _| Ok(extremes.ranked())))],
    ),
    ("frequent_minima", &[FunctionForm::new(&[Bytes], Doubles, |columns| shares(columns, |counter| counter.least))]),
    ("frequent_maxima", &[FunctionForm::new(&[Bytes], Doubles, |columns| shares(columns, |counter| counter.most))]),
    ("frequent_top", &[FunctionForm::new(&[Bytes], Texts, top), FunctionForm::new(&[Bytes, BigInt], Texts, top)]),
    ("min_frequency", &[FunctionForm::new(&[Bytes, Text], Double, |columns| share(columns, |counter| counter.least))]),
    ("max_frequency", &[FunctionForm::new(&[Bytes, Text], Double, |columns| share(columns, |counter| counter.most))]),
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
        ToolkitSummary::Extremes(extremes) if extremes.value_type == wanted as i32 => {
            Ok(extremes.entries.iter().map(|entry| Some(value_of(entry.key))).collect())
        }
        other => Err(other.lacks("into_array")),
    })
}

fn times(columns: &[ArrayRef]) -> Result<ArrayRef> {
    typed(Timestamptzs, &values::<TimestampMicrosecondType>(columns, ValueType::Time, |key| key)?)
}

fn data(columns: &[ArrayRef]) -> Result<ArrayRef> {
    text_lists(rows(columns, 0, |summary, _| match summary {
        ToolkitSummary::Extremes(ExtremeValues { has_data: true, entries, .. }) => {
            Ok(Some(entries.into_iter().map(|entry| entry.data).collect()))
        }
        other => Err(other.lacks("into_values")),
    })?)
}

fn frequencies(summary: ToolkitSummary) -> Result<FrequencySketch> {
    match summary {
        ToolkitSummary::Frequencies(frequencies) => Ok(frequencies),
        other => Err(other.lacks("topn")),
    }
}

fn top(columns: &[ArrayRef]) -> Result<ArrayRef> {
    value_strings(columns, |ranking, row| {
        let given = columns.get(1).map(|counts| counts.as_primitive::<Int64Type>().value(row));
        let count = given.map_or(ranking.wanted, |count| count.max(0).cast_unsigned());
        ranking.top(count)
    })
}

fn value_strings(
    columns: &[ArrayRef],
    choose: impl Fn(FrequencySketch, usize) -> Result<Vec<ValueCount>>,
) -> Result<ArrayRef> {
    text_lists(rows(columns, 0, |summary, row| {
        Ok(Some(choose(frequencies(summary)?, row)?.into_iter().map(|counter| Some(counter.value)).collect()))
    })?)
}

fn shares(columns: &[ArrayRef], count: fn(&ValueCount) -> u64) -> Result<ArrayRef> {
    lists::<Float64Type>(columns, |summary| {
        let ranking = frequencies(summary)?;
        let total = ranking.total as f64;
        Ok(ranking.ranked().iter().map(|counter| Some(count(counter) as f64 / total)).collect())
    })
}

fn share(columns: &[ArrayRef], count: fn(&ValueCount) -> u64) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 0, |summary, row| {
        let ranking = frequencies(summary)?;
        Ok(Some(ranking.find(strings_of(&columns[1]).value(row)).map_or(0, count) as f64 / ranking.total as f64))
    })
}

fn text_lists(rows: Vec<Option<Vec<Option<String>>>>) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    lists.extend(rows);
    Ok(Arc::new(lists.finish()))
}
