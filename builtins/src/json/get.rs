//! Values within a jsonb: `->`, `->>`, `#>`, `#>>`, `jsonb_extract_path`. Also its elements and members as arrays, from
//! which rows are made, and its type and length.
//!
//! Values are found as slices of the text. Reading one member therefore does not build a tree of all the others.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListBuilder, StringArray, StringBuilder};
use arrow::datatypes::Int64Type;
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::INVALID_PARAMETER_VALUE;

use super::value::{JsonTree, QuotedString, parse, unquoted};
use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{BigInt, Integer, Jsonb, Jsonbs, Text, Texts};
    static GET: &[FunctionForm] = &[
        FunctionForm::new(&[Jsonb, Text], Jsonb, |columns| members_by_key(columns, as_is)).total(),
        FunctionForm::new(&[Jsonb, BigInt], Jsonb, |columns| found(columns, as_is, by_index)).total(),
        FunctionForm::new(&[Jsonb, Texts], Jsonb, |columns| found(columns, as_is, by_path)).total(),
    ];
    static GET_TEXT: &[FunctionForm] = &[
        FunctionForm::new(&[Jsonb, Text], Text, |columns| members_by_key(columns, text_of)).total(),
        FunctionForm::new(&[Jsonb, BigInt], Text, |columns| found(columns, text_of, by_index)).total(),
        FunctionForm::new(&[Jsonb, Texts], Text, |columns| found(columns, text_of, by_path)).total(),
    ];
    static STEPS: &[FunctionForm] =
        &[FunctionForm::repeated(&[Jsonb, Text], Jsonb, |columns| found(columns, as_is, by_steps)).total()];
    static STEPS_TEXT: &[FunctionForm] =
        &[FunctionForm::repeated(&[Jsonb, Text], Text, |columns| found(columns, text_of, by_steps)).total()];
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

fn found(
    columns: &[ArrayRef],
    show: JsonbFormatter,
    find: for<'a> fn(&'a str, &[ArrayRef], usize) -> Option<&'a str>,
) -> Result<ArrayRef> {
    let texts = strings_of(&columns[0]);
    let one = |row: usize| {
        if all_valid(columns, row) { find(texts.value(row), &columns[1..], row).and_then(show) } else { None }
    };
    Ok(Arc::new((0..texts.len()).map(one).collect::<StringArray>()))
}

fn members_by_key(columns: &[ArrayRef], show: JsonbFormatter) -> Result<ArrayRef> {
    let rows = strings_of(&columns[0]).iter().zip(strings_of(&columns[1]));
    Ok(Arc::new(rows.map(|(text, key)| show(member(text?, key?)?)).collect::<StringArray>()))
}

fn by_index<'a>(text: &'a str, places: &[ArrayRef], row: usize) -> Option<&'a str> {
    element(text, places[0].as_primitive::<Int64Type>().value(row))
}

fn by_path<'a>(text: &'a str, places: &[ArrayRef], row: usize) -> Option<&'a str> {
    let steps = places[0].as_list::<i32>().value(row);
    strings_of(&steps).iter().try_fold(text, |text, step| step_into(text, step?))
}

fn by_steps<'a>(text: &'a str, places: &[ArrayRef], row: usize) -> Option<&'a str> {
    places.iter().try_fold(text, |text, step| step_into(text, strings_of(step).value(row)))
}

fn step_into<'a>(text: &'a str, step: &str) -> Option<&'a str> {
    if text.starts_with('[') { element(text, step.trim().parse().ok()?) } else { member(text, step) }
}

/// The value of a key in an object.
pub(super) fn member<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let is_plain = key.bytes().all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\');
    let quoted = (!is_plain).then(|| QuotedString::new(key));
    let key = quoted.as_ref().map_or(key, |quoted| &quoted.0[1..quoted.0.len() - 1]).as_bytes();
    let (bytes, mut start) = (text.as_bytes(), 1);
    while bytes.first() == Some(&b'{') && bytes.get(start) == Some(&b'"') {
        let key_end = closing_quote(bytes, start)?;
        let value_start = key_end + "\": ".len();
        let value_end = end_of_value(bytes, value_start)?;
        if bytes[start + 1..key_end] == *key {
            return text.get(value_start..value_end);
        }
        start = value_end + ", ".len();
    }
    None
}

/// The position of the comma or bracket that ends the value at `place`.
#[inline(always)]
fn end_of_value(bytes: &[u8], mut place: usize) -> Option<usize> {
    let mut depth = 0_usize;
    loop {
        match bytes.get(place)? {
            b'"' => place = closing_quote(bytes, place)?,
            b',' | b'}' | b']' if depth == 0 => return Some(place),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        place += 1;
    }
}

/// An element of an array, counted from 0, or from the end if negative. A single value counts as its own first element.
fn element(text: &str, index: i64) -> Option<&str> {
    if !text.starts_with(['[', '{']) {
        return matches!(index, 0 | -1).then_some(text);
    }
    let inside = text.strip_prefix('[')?.strip_suffix(']')?;
    let index = if index < 0 { i64::try_from(split_top_level(inside).count()).ok()? + index } else { index };
    split_top_level(inside).nth(usize::try_from(index).ok()?)
}

/// Splits at commas that are neither in a string nor in a nested value.
pub(super) fn split_top_level(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text).filter(|text| !text.is_empty());
    std::iter::from_fn(move || {
        let text = rest?;
        let (mut depth, mut place) = (0_usize, 0);
        while place < text.len() {
            match text.as_bytes()[place] {
                b'"' => {
                    place += string_end(&text[place..])?;
                    continue;
                }
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth = depth.saturating_sub(1),
                b',' if depth == 0 => {
                    rest = Some(&text[place + 1..]);
                    return Some(text[..place].trim_start());
                }
                _ => {}
            }
            place += 1;
        }
        rest = None;
        Some(text.trim_start())
    })
}

/// The position after the string at the start of a text.
pub(super) fn string_end(text: &str) -> Option<usize> {
    closing_quote(text.as_bytes(), 0).map(|quote| quote + 1)
}

#[inline(always)]
fn closing_quote(bytes: &[u8], opening: usize) -> Option<usize> {
    let mut place = opening + 1;
    while place < bytes.len() {
        if let Some(eight) = bytes[place..].first_chunk() {
            let plain = plain_bytes(u64::from_le_bytes(*eight));
            place += plain;
            if plain == eight.len() {
                continue;
            }
        }
        match bytes[place] {
            b'\\' => place += 2,
            b'"' => return Some(place),
            _ => place += 1,
        }
    }
    None
}

/// The number of bytes in a word before the first quote or backslash. Most strings are too short for a call of memchr.
fn plain_bytes(word: u64) -> usize {
    const ONES: u64 = u64::MAX / 255;
    // The lowest bit of the result lies in the first byte that equals `byte`.
    let matches = |byte: u8| {
        let differences = word ^ (ONES * u64::from(byte));
        differences.wrapping_sub(ONES) & !differences & (ONES << 7)
    };
    (matches(b'"') | matches(b'\\')).trailing_zeros() as usize / 8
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
        match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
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
    let inside = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let Some(inside) = inside else {
        let what = if text.starts_with('{') { "an object" } else { "a scalar" };
        return Err(function_error(INVALID_PARAMETER_VALUE, format!("cannot extract elements from {what}")));
    };
    split_top_level(inside).for_each(take);
    Ok(())
}

fn keys(text: &str, take: &mut dyn FnMut(&str)) -> Result<()> {
    let what = if text.starts_with('[') { "an array" } else { "a scalar" };
    members(
        text,
        || function_error(INVALID_PARAMETER_VALUE, format!("cannot call jsonb_object_keys on {what}")),
        |key, _| take(key),
    )
}

fn values(text: &str, take: &mut dyn FnMut(&str)) -> Result<()> {
    members(
        text,
        || function_error(INVALID_PARAMETER_VALUE, "cannot call jsonb_each on a non-object"),
        |_, value| take(value),
    )
}

fn members(text: &str, rejected: impl Fn() -> DataFusionError, mut take: impl FnMut(&str, &str)) -> Result<()> {
    let JsonTree::Object(members) = parse(text)? else { return Err(rejected()) };
    let mut written = String::new();
    for (key, value) in members {
        written.clear();
        value.write(&mut written);
        take(&key.0, &written);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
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
