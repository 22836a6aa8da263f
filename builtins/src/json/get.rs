//! Values within a jsonb: `->`, `->>`, `#>`, `#>>`, `jsonb_extract_path`. Also its elements and members as arrays, from
//! which rows are made, and its type and length.
//!
//! Values are found as slices of the text. Reading one member therefore does not build a tree of all the others.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListArray, ListBuilder, StringArray, StringBuilder};
use arrow::datatypes::Int64Type;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::INVALID_PARAMETER_VALUE;

use super::scan::{self, KeySearch, parse_index, split_top_level};
use super::value::unquoted;
use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{BigInt, Integer, Jsonb, Jsonbs, Text, Texts};
    static GET: &[FunctionForm] = &[
        FunctionForm::new(&[Jsonb, Text], Jsonb, |columns| members_by_key(columns, as_is)).total(),
        FunctionForm::new(&[Jsonb, BigInt], Jsonb, |columns| elements_by_index(columns, as_is)).total(),
        FunctionForm::new(&[Jsonb, Texts], Jsonb, |columns| values_by_path(columns, as_is)).total(),
    ];
    static GET_TEXT: &[FunctionForm] = &[
        FunctionForm::new(&[Jsonb, Text], Text, |columns| members_by_key(columns, text_of)).total(),
        FunctionForm::new(&[Jsonb, BigInt], Text, |columns| elements_by_index(columns, text_of)).total(),
        FunctionForm::new(&[Jsonb, Texts], Text, |columns| values_by_path(columns, text_of)).total(),
    ];
    static STEPS: &[FunctionForm] =
        &[FunctionForm::repeated(&[Jsonb, Text], Jsonb, |columns| values_by_steps(columns, as_is)).total()];
    static STEPS_TEXT: &[FunctionForm] =
        &[FunctionForm::repeated(&[Jsonb, Text], Text, |columns| values_by_steps(columns, text_of)).total()];
    static TYPE: &[FunctionForm] = &[FunctionForm::new(&[Jsonb], Text, types).total()];
    static LENGTH: &[FunctionForm] = &[FunctionForm::new(&[Jsonb], Integer, lengths)];
    static ELEMENTS: &[FunctionForm] =
        &[FunctionForm::new(&[Jsonb], Jsonbs, |columns| lists(columns, as_is, elements))];
    static ELEMENT_TEXTS: &[FunctionForm] =
        &[FunctionForm::new(&[Jsonb], Texts, |columns| lists(columns, text_of, elements))];
    static KEYS: &[FunctionForm] = &[FunctionForm::new(&[Jsonb], Texts, |columns| lists(columns, text_of, keys))];
    static VALUES: &[FunctionForm] = &[FunctionForm::new(&[Jsonb], Jsonbs, |columns| lists(columns, as_is, values))];
    static VALUE_TEXTS: &[FunctionForm] =
        &[FunctionForm::new(&[Jsonb], Texts, |columns| lists(columns, text_of, values))];
    of_forms(&[
        ("json_get", GET),
        ("json_get_text", GET_TEXT),
        ("jsonb_extract_path", STEPS),
        ("jsonb_extract_path_text", STEPS_TEXT),
        ("jsonb_typeof", TYPE),
        ("jsonb_array_length", LENGTH),
        ("json_elements", ELEMENTS),
        ("json_element_texts", ELEMENT_TEXTS),
        ("json_keys", KEYS),
        ("json_values", VALUES),
        ("json_value_texts", VALUE_TEXTS),
    ])
}

/// Formats a value that was found; `None` for NULL.
type JsonbFormatter = fn(&str) -> Option<Cow<'_, str>>;

fn as_is(value: &str) -> Option<Cow<'_, str>> {
    Some(value.into())
}

/// A string without its quotes, or any other value as text. JSON's null gives NULL.
fn text_of(value: &str) -> Option<Cow<'_, str>> {
    match value.as_bytes().first()? {
        b'"' => Some(unquoted(value)),
        _ if value == "null" => None,
        _ => Some(value.into()),
    }
}

/// Calls `find` with the jsonb of each row without NULL.
fn found<'a>(
    columns: &'a [ArrayRef],
    show: JsonbFormatter,
    find: impl Fn(&'a str, usize) -> Option<&'a str>,
) -> Result<ArrayRef> {
    let texts = strings_of(&columns[0]);
    let has_nulls = columns.iter().any(|column| column.null_count() > 0);

    let one =
        |row: usize| if has_nulls && !all_valid(columns, row) { None } else { show(find(texts.value(row), row)?) };
    Ok(Arc::new((0..texts.len()).map(one).collect::<StringArray>()))
}

/// The search for the first of these keys. A constant is the key of all rows.
pub(super) fn search_for(keys: &StringArray) -> KeySearch {
    KeySearch::new(keys.iter().flatten().next().unwrap_or_default())
}

fn members_by_key(columns: &[ArrayRef], show: JsonbFormatter) -> Result<ArrayRef> {
    let keys = strings_of(&columns[1]);
    let search = search_for(keys);
    found(columns, show, |text, row| search.member(text, keys.value(row)))
}

fn elements_by_index(columns: &[ArrayRef], show: JsonbFormatter) -> Result<ArrayRef> {
    let indexes = columns[1].as_primitive::<Int64Type>();
    found(columns, show, |text, row| element(text, indexes.value(row)))
}

fn values_by_path(columns: &[ArrayRef], show: JsonbFormatter) -> Result<ArrayRef> {
    let paths = columns[1].as_list::<i32>();
    let search = search_for(strings_of(paths.values()));
    found(columns, show, |text, row| {
        strings_in(paths, row).try_fold(text, |text, step| step_into(text, step?, &search))
    })
}

fn values_by_steps(columns: &[ArrayRef], show: JsonbFormatter) -> Result<ArrayRef> {
    let steps: Vec<_> = columns[1..].iter().map(strings_of).collect();
    let search = search_for(steps[0]);
    found(columns, show, |text, row| {
        steps.iter().try_fold(text, |text, step| step_into(text, step.value(row), &search))
    })
}

fn step_into<'a>(text: &'a str, step: &str, search: &KeySearch) -> Option<&'a str> {
    if text.starts_with('[') { element(text, parse_index(step)?.into()) } else { search.member(text, step) }
}

/// The elements of the text[] in a row, without an array of their own.
pub(super) fn strings_in(lists: &ListArray, row: usize) -> impl ExactSizeIterator<Item = Option<&str>> {
    let strings = strings_of(lists.values());
    let offsets = lists.value_offsets();
    (offsets[row] as usize..offsets[row + 1] as usize).map(move |at| strings.is_valid(at).then(|| strings.value(at)))
}

/// An element of an array, counted from 0, or from the end if negative. A single value counts as its own first element.
fn element(text: &str, index: i64) -> Option<&str> {
    if !text.starts_with(['[', '{']) {
        return matches!(index, 0 | -1).then_some(text);
    }
    let inside = text.strip_circumfix('[', ']')?;
    let index = if index < 0 { i64::try_from(split_top_level(inside).count()).ok()? + index } else { index };
    split_top_level(inside).nth(usize::try_from(index).ok()?)
}

fn types(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let one = |text: &str| match text.trim_ascii_start().as_bytes().first() {
        Some(b'{') => "object",
        Some(b'[') => "array",
        Some(b'"') => "string",
        Some(b't' | b'f') => "boolean",
        Some(b'n') => "null",
        _ => "number",
    };
    Ok(Arc::new(strings_of(&columns[0]).iter().map(|text| text.map(one)).collect::<StringArray>()))
}

fn lengths(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let one = |text: Option<&str>| -> Result<Option<i32>> {
        let Some(text) = text else { return Ok(None) };
        match text.strip_circumfix('[', ']') {
            // A text has at most 2^30 bytes, so the count fits an i32.
            Some(inside) => Ok(Some(split_top_level(inside).count() as i32)),
            None if text.starts_with('{') => {
                Err(function_error(INVALID_PARAMETER_VALUE, "cannot get array length of a non-array"))
            }
            None => Err(function_error(INVALID_PARAMETER_VALUE, "cannot get array length of a scalar")),
        }
    };
    Ok(Arc::new(strings_of(&columns[0]).iter().map(one).collect::<Result<Int32Array>>()?))
}

/// Calls its second argument with each part of a value.
type EachPart = fn(&str, &mut dyn FnMut(&str)) -> Result<()>;

/// An array with the parts of each value.
fn lists(columns: &[ArrayRef], show: JsonbFormatter, parts: EachPart) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    for text in strings_of(&columns[0]) {
        if let Some(text) = text {
            parts(text, &mut |part| lists.values().append_option(show(part)))?;
        }
        lists.append(text.is_some());
    }
    Ok(Arc::new(lists.finish()))
}

fn elements(text: &str, take: &mut dyn FnMut(&str)) -> Result<()> {
    let inside = text.strip_circumfix('[', ']');
    let Some(inside) = inside else {
        let what = if text.starts_with('{') { "an object" } else { "a scalar" };
        return Err(function_error(INVALID_PARAMETER_VALUE, format!("cannot extract elements from {what}")));
    };
    split_top_level(inside).for_each(take);
    Ok(())
}

fn keys(text: &str, take: &mut dyn FnMut(&str)) -> Result<()> {
    let Some(members) = scan::members(text) else {
        let what = if text.starts_with('[') { "an array" } else { "a scalar" };
        return Err(function_error(INVALID_PARAMETER_VALUE, format!("cannot call jsonb_object_keys on {what}")));
    };
    members.for_each(|(key, _)| take(key));
    Ok(())
}

fn values(text: &str, take: &mut dyn FnMut(&str)) -> Result<()> {
    let Some(members) = scan::members(text) else {
        return Err(function_error(INVALID_PARAMETER_VALUE, "cannot call jsonb_each on a non-object"));
    };
    members.for_each(|(_, value)| take(value));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::scan::member;
    use super::*;

    const TEXT: &str = r#"{"a": [1, {"b": "x, \"}"}, null, 1.50], "é": {"": true}}"#;

    #[test]
    fn members_and_elements_are_returned_verbatim() {
        let a = member(TEXT, "a").unwrap();
        assert_eq!(a, r#"[1, {"b": "x, \"}"}, null, 1.50]"#);
        assert_eq!(element(a, 0), Some("1"));
        assert_eq!(element(a, -1), Some("1.50"));
        assert_eq!(element(a, 4), None);
        assert_eq!(element(a, -5), None);
        assert_eq!(member(TEXT, "é"), Some(r#"{"": true}"#));
        assert_eq!(member(TEXT, "b"), None);
        assert_eq!(
            (member(a, "a"), element(TEXT, 0), element("[]", 0), element("1", 0)),
            (None, None, None, Some("1"))
        );
    }

    #[test]
    fn text_extraction_unquotes_strings() {
        let b = member(element(member(TEXT, "a").unwrap(), 1).unwrap(), "b").unwrap();
        assert_eq!(text_of(b).as_deref(), Some("x, \"}"));
        assert_eq!(text_of("null"), None);
        assert_eq!(text_of("1.50").as_deref(), Some("1.50"));
    }

    #[test]
    fn parts_come_in_the_order_of_their_text() {
        let parts = |text: &str, parts: EachPart| {
            let mut found = Vec::new();
            parts(text, &mut |part| found.push(part.to_owned())).map(|()| found)
        };
        assert_eq!(parts("[1, [2, 3], \"a\"]", elements).unwrap(), ["1", "[2, 3]", "\"a\""]);
        assert_eq!(parts(r#"{"a": 1, "b": [2]}"#, keys).unwrap(), ["\"a\"", "\"b\""]);
        assert_eq!(parts(r#"{"a": 1, "b": [2]}"#, values).unwrap(), ["1", "[2]"]);
        assert!(parts("{}", elements).is_err() && parts("[]", keys).is_err() && parts("1", values).is_err());
    }
}
