//! Functions that return the matches of a regular expression: `regexp_match`, `regexp_matches`, `regexp_substr`,
//! `regexp_instr`, `regexp_count`, and SUBSTRING with a pattern.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListArray, ListBuilder, StringArray, StringBuilder};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::arrays::escape;
use meridian_types::sqlstate::INVALID_PARAMETER_VALUE;

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};
use crate::text::patterns::{PatternCache, flags_of, integer, no_global, rows, start_of};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Integer, Matches, Text, Texts};
    static MATCH: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Text], Texts, first_matches),
        FunctionForm::new(&[Text, Text, Text], Texts, first_matches),
    ];
    static MATCHES: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Text], Matches, all_matches),
        FunctionForm::new(&[Text, Text, Text], Matches, all_matches),
    ];
    static COUNT: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Text], Integer, counts),
        FunctionForm::new(&[Text, Text, Integer], Integer, counts),
        FunctionForm::new(&[Text, Text, Integer, Text], Integer, counts),
    ];
    static PART: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Text], Text, parts),
        FunctionForm::new(&[Text, Text, Integer], Text, parts),
        FunctionForm::new(&[Text, Text, Integer, Integer], Text, parts),
        FunctionForm::new(&[Text, Text, Integer, Integer, Text], Text, parts),
        FunctionForm::new(&[Text, Text, Integer, Integer, Text, Integer], Text, parts),
    ];
    static FROM: &[FunctionForm] = &[FunctionForm::new(&[Text, Text], Text, substrings)];
    static PLACE: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Text], Integer, places),
        FunctionForm::new(&[Text, Text, Integer], Integer, places),
        FunctionForm::new(&[Text, Text, Integer, Integer], Integer, places),
        FunctionForm::new(&[Text, Text, Integer, Integer, Integer], Integer, places),
        FunctionForm::new(&[Text, Text, Integer, Integer, Integer, Text], Integer, places),
        FunctionForm::new(&[Text, Text, Integer, Integer, Integer, Text, Integer], Integer, places),
    ];
    of_forms(&[
        ("regexp_match", MATCH),
        ("regexp_all_matches", MATCHES),
        ("regexp_count", COUNT),
        ("regexp_substr", PART),
        ("regexp_instr", PLACE),
        ("substring_matching", FROM),
    ])
}

fn first_matches(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patterns) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut compiled = PatternCache::default();
    let mut arrays = ListBuilder::new(StringBuilder::new());
    for row in 0..texts.len() {
        if !all_valid(columns, row) {
            arrays.append_null();
            continue;
        }
        let pattern = compiled.get(patterns.value(row), flags_of(columns, 2, row))?;
        no_global(pattern, "regexp_match")?;
        match pattern.regex.nth(texts.value(row), 0, 0)? {
            None => arrays.append_null(),
            Some(captures) => {
                captures.groups().for_each(|group| arrays.values().append_option(group));
                arrays.append(true);
            }
        }
    }
    Ok(Arc::new(escape(arrays.finish())?))
}

/// The result of `regexp_matches` before it is turned into rows: the groups of the first match, or of every match with
/// the flag `g`.
fn all_matches(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patterns) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut compiled = PatternCache::default();
    let mut rows = ListBuilder::new(ListBuilder::new(StringBuilder::new()));
    for row in 0..texts.len() {
        let is_valid = all_valid(columns, row);
        if is_valid {
            let pattern = compiled.get(patterns.value(row), flags_of(columns, 2, row))?;
            let count = if pattern.is_global { usize::MAX } else { 1 };
            for captures in pattern.regex.matches(texts.value(row), 0).take(count) {
                captures?.groups().for_each(|group| rows.values().values().append_option(group));
                rows.values().append(true);
            }
        }
        rows.append(is_valid);
    }

    let (item, offsets, matches, nulls) = rows.finish().into_parts();
    let matches = escape(matches.as_list::<i32>().clone())?;
    Ok(Arc::new(ListArray::try_new(item, offsets, Arc::new(matches), nulls)?))
}

fn counts(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patterns) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut compiled = PatternCache::default();
    let found = rows(columns, |row| {
        let pattern = compiled.get(patterns.value(row), flags_of(columns, 3, row))?;
        no_global(pattern, "regexp_count")?;
        let start = start_of(texts.value(row), integer(columns, 2, row, 1))?;
        pattern.regex.matches(texts.value(row), start).try_fold(0, |count, found| found.map(|_| count + 1)).map(Some)
    });
    Ok(Arc::new(Int32Array::from(found?)))
}

fn parts(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patterns) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut compiled = PatternCache::default();
    let found = rows(columns, |row| {
        let pattern = compiled.get(patterns.value(row), flags_of(columns, 4, row))?;
        no_global(pattern, "regexp_substr")?;
        let text = texts.value(row);
        let start = start_of(text, integer(columns, 2, row, 1))?;
        let number = integer(columns, 3, row, 1);
        let Some(skipped) = usize::try_from(number).ok().and_then(|number| number.checked_sub(1)) else {
            return Err(function_error(
                INVALID_PARAMETER_VALUE,
                format!("invalid value for parameter \"n\": {number}"),
            ));
        };
        let group = usize::try_from(integer(columns, 5, row, 0))
            .map_err(|_| function_error(INVALID_PARAMETER_VALUE, "invalid value for parameter \"subexpr\""))?;
        let found = pattern.regex.nth(text, start, skipped)?;
        Ok(found.and_then(|captures| captures.text(group).map(str::to_owned)))
    });
    Ok(Arc::new(StringArray::from(found?)))
}

/// The position of a match, or the position after it, counted in characters. 0 if there is none.
fn places(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patterns) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut compiled = PatternCache::default();
    let found = rows(columns, |row| {
        let pattern = compiled.get(patterns.value(row), flags_of(columns, 5, row))?;
        no_global(pattern, "regexp_instr")?;
        let text = texts.value(row);
        let start = start_of(text, integer(columns, 2, row, 1))?;
        let number = integer(columns, 3, row, 1);
        let Some(skipped) = usize::try_from(number).ok().and_then(|number| number.checked_sub(1)) else {
            return Err(function_error(
                INVALID_PARAMETER_VALUE,
                format!("invalid value for parameter \"n\": {number}"),
            ));
        };
        let is_end = match integer(columns, 4, row, 0) {
            0 => false,
            1 => true,
            other => {
                return Err(function_error(
                    INVALID_PARAMETER_VALUE,
                    format!("invalid value for parameter \"endoption\": {other}"),
                ));
            }
        };
        let group = usize::try_from(integer(columns, 6, row, 0))
            .map_err(|_| function_error(INVALID_PARAMETER_VALUE, "invalid value for parameter \"subexpr\""))?;
        let found = pattern.regex.nth(text, start, skipped)?;
        let found = found.and_then(|captures| captures.span(group));
        let byte = found.map(|found| if is_end { found.end } else { found.start });
        Ok(Some(byte.map_or(0, |byte| text[..byte].chars().count() as i32 + 1)))
    });
    Ok(Arc::new(Int32Array::from(found?)))
}

/// SUBSTRING(text FROM pattern): the text of the first group, or the whole match if the pattern has no groups.
fn substrings(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patterns) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut compiled = PatternCache::default();
    let found = rows(columns, |row| {
        let captures = compiled.get(patterns.value(row), "")?.regex.nth(texts.value(row), 0, 0)?;
        Ok(captures.and_then(|captures| captures.groups().next().flatten().map(str::to_owned)))
    });
    Ok(Arc::new(StringArray::from(found?)))
}
