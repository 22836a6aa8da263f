//! `to_char`, `to_date`, `to_timestamp` and `to_number`: convert values to strings and back by a template
//! (<https://www.postgresql.org/docs/15/functions-formatting.html>). Names of months and days are English, as with
//! PostgreSQL's `lc_time = 'C'`.
//!
//! Modules in order; each uses only those above it.

mod time_template;

mod time_writing;
mod time_reading;
pub(crate) mod standard_times;

mod number_template;

mod number_reading;
mod number_writing;

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Date32Array, StringArray, TimestampMicrosecondArray};
use arrow::datatypes::{
    Float32Type, Float64Type, Int32Type, IntervalMonthDayNanoType, Time64MicrosecondType, TimestampMicrosecondType,
};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::numeric::Numeric;
use meridian_types::sqlstate::INVALID_PARAMETER_VALUE;

use self::number_template::NumberTemplate;
use self::number_writing::write_numeric;
use self::time_template::{TemplateNode, TemplatePart, parse};
use self::time_writing::BrokenDownTime;
use meridian_types::zone::ZoneRules;

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};
use crate::number::numerics::{NumericColumn, collect};
use crate::time::ages::of_seconds;
use crate::time::parts::SqlTimeUnit;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Date, Double, Exact, Integer, Interval, Real, Text, Time, Timestamp, Timestamptz, Unlimited};
    static TO_CHAR: &[FunctionForm] = &[
        // The planner adds the session's time zone as the last argument.
        FunctionForm::new(&[Timestamptz, Text], Text, timestamps_with_zone),
        FunctionForm::new(&[Timestamptz, Text, Text], Text, timestamps_with_zone),
        FunctionForm::new(&[Timestamp, Text], Text, timestamps),
        FunctionForm::new(&[Interval, Text], Text, intervals),
        FunctionForm::new(&[Time, Text], Text, times),
        FunctionForm::new(&[Integer, Text], Text, integers),
        FunctionForm::new(&[Exact, Text], Text, numerics),
        FunctionForm::new(&[Real, Text], Text, reals),
        FunctionForm::new(&[Double, Text], Text, doubles),
    ];
    static TO_TIMESTAMP: &[FunctionForm] = &[
        FunctionForm::new(&[Double], Timestamptz, of_seconds),
        FunctionForm::new(&[Text, Text], Timestamptz, to_timestamps),
        FunctionForm::new(&[Text, Text, Text], Timestamptz, to_timestamps),
    ];
    static TO_DATE: &[FunctionForm] = &[FunctionForm::new(&[Text, Text], Date, to_dates)];
    static TO_NUMBER: &[FunctionForm] = &[FunctionForm::new(&[Text, Text], Unlimited, to_numbers)];
    of_forms(&[("to_char", TO_CHAR), ("to_timestamp", TO_TIMESTAMP), ("to_date", TO_DATE), ("to_number", TO_NUMBER)])
}

/// The longest unit up to a day within which `to_char` writes all times alike. `None` if that is less than a second.
#[must_use]
pub fn finest_unit_of_template(template: &str) -> Option<SqlTimeUnit> {
    use TemplatePart::{Fraction, HalfDay, Hour12, Hour24, Microsecond, Millisecond, Minute, Second, SecondOfDay};

    let nodes = parse(template);
    let has = |is_wanted: fn(TemplatePart) -> bool| {
        nodes.iter().any(|node| matches!(node, TemplateNode::Field(field) if is_wanted(field.part)))
    };

    // A zone may change its name at any moment.
    if has(|part| matches!(part, Fraction(_) | Microsecond | Millisecond | TemplatePart::ZoneName)) {
        None
    } else if has(|part| matches!(part, Second | SecondOfDay)) {
        Some(SqlTimeUnit::Second)
    } else if has(|part| part == Minute) {
        Some(SqlTimeUnit::Minute)
    } else if has(|part| matches!(part, HalfDay { .. } | Hour12 | Hour24)) {
        Some(SqlTimeUnit::Hour)
    } else {
        Some(SqlTimeUnit::Day)
    }
}

/// Cache for the last parsed template, which is usually a constant.
struct LastTemplate<T> {
    text: Option<String>,
    template: T,
}

impl<T: Default> LastTemplate<T> {
    fn new() -> Self {
        Self { text: None, template: T::default() }
    }

    fn get(&mut self, text: &str, parse: impl FnOnce(&str) -> Result<T>) -> Result<&T> {
        if self.text.as_deref() != Some(text) {
            self.template = parse(text)?;
            self.text = Some(text.to_owned());
        }
        Ok(&self.template)
    }
}

/// Formats each row by its template. A row is NULL if `moment` returns `None` or the template is empty.
fn written(columns: &[ArrayRef], moment: impl Fn(usize) -> Result<Option<BrokenDownTime>>) -> Result<ArrayRef> {
    let templates = strings_of(&columns[1]);
    let mut parsed = LastTemplate::<Vec<TemplateNode>>::new();
    let one = |row: usize| -> Result<Option<String>> {
        if !all_valid(columns, row) || templates.value(row).is_empty() {
            return Ok(None);
        }
        let template = parsed.get(templates.value(row), |text| Ok(parse(text)))?;
        moment(row)?.map(|moment| moment.write(template)).transpose()
    };
    Ok(Arc::new((0..templates.len()).map(one).collect::<Result<StringArray>>()?))
}

fn timestamps(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let times = columns[0].as_primitive::<TimestampMicrosecondType>();
    written(columns, |row| Ok(BrokenDownTime::of_local(times.value(row), None)))
}

fn timestamps_with_zone(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let times = columns[0].as_primitive::<TimestampMicrosecondType>();
    written(columns, |row| BrokenDownTime::in_zone(times.value(row), zone_of(columns.get(2), row)?))
}

/// The zone in a row of a column; UTC if there is no such column.
pub(crate) fn zone_of(zones: Option<&ArrayRef>, row: usize) -> Result<ZoneRules> {
    let Some(zones) = zones.map(strings_of) else { return Ok(ZoneRules::UTC) };
    let name = zones.value(row);
    let unknown = || function_error(INVALID_PARAMETER_VALUE, format!("time zone \"{name}\" not recognized"));
    ZoneRules::parse(name).ok_or_else(unknown)
}

fn intervals(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let intervals = columns[0].as_primitive::<IntervalMonthDayNanoType>();
    written(columns, |row| Ok(Some(BrokenDownTime::of_interval(intervals.value(row)))))
}

/// Formats times of day, which are treated as intervals.
fn times(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let times = columns[0].as_primitive::<Time64MicrosecondType>();
    written(columns, |row| Ok(Some(BrokenDownTime::of_time(times.value(row)))))
}

/// Formats each number by its template. An empty template gives an empty text.
fn numbers(columns: &[ArrayRef], write: impl Fn(usize, &NumberTemplate) -> Result<String>) -> Result<ArrayRef> {
    let templates = strings_of(&columns[1]);
    let mut parsed = LastTemplate::<NumberTemplate>::new();
    let one = |row: usize| -> Result<Option<String>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        let text = templates.value(row);
        if text.is_empty() {
            return Ok(Some(String::new()));
        }
        write(row, parsed.get(text, NumberTemplate::parse)?).map(Some)
    };
    Ok(Arc::new((0..templates.len()).map(one).collect::<Result<StringArray>>()?))
}

fn integers(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = columns[0].as_primitive::<Int32Type>();
    numbers(columns, |row, template| write_numeric(&Numeric::of_integer(values.value(row).into()), template))
}

fn numerics(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = NumericColumn::of(&columns[0])?;
    numbers(columns, |row, template| write_numeric(&values.value(row)?, template))
}

fn reals(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = columns[0].as_primitive::<Float32Type>();
    numbers(columns, |row, template| number_writing::write_float(values.value(row).into(), 6, template))
}

fn doubles(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = columns[0].as_primitive::<Float64Type>();
    numbers(columns, |row, template| number_writing::write_float(values.value(row), 15, template))
}

fn to_timestamps(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, templates) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut parsed = LastTemplate::<Vec<TemplateNode>>::new();
    let one = |row: usize| -> Result<Option<i64>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        let template = parsed.get(templates.value(row), |text| Ok(parse(text)))?;
        time_reading::read(texts.value(row), template)?.timestamp(zone_of(columns.get(2), row)?).map(Some)
    };
    let times = (0..texts.len()).map(one).collect::<Result<TimestampMicrosecondArray>>()?;
    Ok(Arc::new(times.with_timezone("UTC")))
}

fn to_dates(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, templates) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut parsed = LastTemplate::<Vec<TemplateNode>>::new();
    let one = |row: usize| -> Result<Option<i32>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        let template = parsed.get(templates.value(row), |text| Ok(parse(text)))?;
        time_reading::read(texts.value(row), template)?.date(texts.value(row)).map(Some)
    };
    Ok(Arc::new((0..texts.len()).map(one).collect::<Result<Date32Array>>()?))
}

fn to_numbers(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, templates) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut parsed = LastTemplate::<NumberTemplate>::new();
    collect((0..texts.len()).map(|row| -> Result<Option<Numeric>> {
        if !all_valid(columns, row) || templates.value(row).is_empty() {
            return Ok(None);
        }
        let template = parsed.get(templates.value(row), NumberTemplate::parse)?;
        number_reading::read(texts.value(row), template).map(Some)
    }))
}
