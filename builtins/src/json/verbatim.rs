//! json, which is any valid text of JSON. Its parts keep their spaces, the order of their keys, and keys that repeat.
//! The normal form of a jsonb is such a text, too.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListBuilder, StringArray, StringBuilder};
use arrow::datatypes::Int64Type;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::arrays::{ArrayDimension, ArrayLayout, ArrayShape, with_shapes};
use meridian_types::sqlstate::{
    ARRAY_SUBSCRIPT_ERROR, INVALID_PARAMETER_VALUE, INVALID_TEXT_REPRESENTATION, NULL_VALUE_NOT_ALLOWED,
    UNTRANSLATABLE_CHARACTER,
};

use super::build::keys_and_values;
use super::get::strings_in;
use super::scan::{parse_index, split_top_level, string_end};
use super::value::write_string;
use crate::failures::{array_error, function_error};
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};
use crate::string_budget::BudgetedStringBuilder;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{BigInt, Integer, Text, Texts};
    macro_rules! getter {
        ($show:expr) => {
            &[
                FunctionForm::new(&[Text, Text], Text, |columns| found(columns, $show, by_key)),
                FunctionForm::new(&[Text, BigInt], Text, |columns| found(columns, $show, by_index)),
                FunctionForm::new(&[Text, Texts], Text, |columns| found(columns, $show, by_path)),
            ]
        };
    }
    static GET: &[FunctionForm] = getter!(as_is);
    static GET_TEXT: &[FunctionForm] = getter!(text_of);
    static STEPS: &[FunctionForm] =
        &[FunctionForm::repeated(&[Text, Text], Text, |columns| found(columns, as_is, by_steps))];
    static STEPS_TEXT: &[FunctionForm] =
        &[FunctionForm::repeated(&[Text, Text], Text, |columns| found(columns, text_of, by_steps))];
    static LENGTH: &[FunctionForm] = &[FunctionForm::new(&[Text], Integer, lengths)];
    static ELEMENTS: &[FunctionForm] = &[FunctionForm::new(&[Text], Texts, |columns| lists(columns, as_is, elements))];
    static ELEMENT_TEXTS: &[FunctionForm] =
        &[FunctionForm::new(&[Text], Texts, |columns| lists(columns, text_of, elements))];
    static NESTED: &[FunctionForm] = &[FunctionForm::new(&[Text], Texts, nested_elements)];
    static KEYS: &[FunctionForm] = &[FunctionForm::new(&[Text], Texts, |columns| lists(columns, text_of, keys))];
    static VALUES: &[FunctionForm] = &[FunctionForm::new(&[Text], Texts, |columns| lists(columns, as_is, values))];
    static VALUE_TEXTS: &[FunctionForm] =
        &[FunctionForm::new(&[Text], Texts, |columns| lists(columns, text_of, values))];
    static STRIP: &[FunctionForm] = &[FunctionForm::new(&[Text], Text, without_nulls)];
    static ARRAY: &[FunctionForm] = &[FunctionForm::new(&[Texts, Text, Text], Text, arrays).with_shapes()];
    static OBJECT: &[FunctionForm] = &[FunctionForm::new(&[Texts, Texts, Text, Text, Text], Text, objects)];
    static OF_STRINGS: &[FunctionForm] = &[
        FunctionForm::new(&[Texts], Text, of_strings).with_shapes(),
        FunctionForm::new(&[Texts, Texts], Text, of_strings).with_one_dimension(),
    ];
    of_forms(&[
        ("verbatim_get", GET),
        ("verbatim_get_text", GET_TEXT),
        ("json_extract_path", STEPS),
        ("json_extract_path_text", STEPS_TEXT),
        ("json_array_length", LENGTH),
        ("verbatim_elements", ELEMENTS),
        ("verbatim_element_texts", ELEMENT_TEXTS),
        ("verbatim_nested_elements", NESTED),
        ("verbatim_keys", KEYS),
        ("verbatim_values", VALUES),
        ("verbatim_value_texts", VALUE_TEXTS),
        ("json_strip_nulls", STRIP),
        ("verbatim_array", ARRAY),
        ("verbatim_object", OBJECT),
        ("json_object", OF_STRINGS),
    ])
}

/// Formats a value that was found; `None` for NULL.
type JsonFormatter = fn(&str) -> Result<Option<Cow<'_, str>>>;
/// Finds a value in a text, by the further arguments of a row.
type JsonLookup = for<'a> fn(&'a str, &[ArrayRef], usize) -> Result<Option<&'a str>>;

fn as_is(value: &str) -> Result<Option<Cow<'_, str>>> {
    Ok(Some(value.into()))
}

fn text_of(value: &str) -> Result<Option<Cow<'_, str>>> {
    if value.starts_with('"') { unquoted(value).map(Some) } else { Ok((value != "null").then_some(value.into())) }
}

/// A string without quotes and escapes. The input of json accepts escapes that stand for no character of a text.
fn unquoted(string: &str) -> Result<Cow<'_, str>> {
    let inside = string.get(1..string.len().saturating_sub(1)).unwrap_or_default();
    if !inside.contains('\\') {
        return Ok(inside.into());
    }
    let (mut units, mut rest) = (Vec::new(), inside.encode_utf16());
    while let Some(unit) = rest.next() {
        units.push(match (unit == u16::from(b'\\')).then(|| rest.next()).flatten().map(|escaped| escaped as u8) {
            None => unit,
            Some(b'b') => 8,
            Some(b't') => 9,
            Some(b'n') => 10,
            Some(b'f') => 12,
            Some(b'r') => 13,
            Some(b'u') => {
                let digits = rest.by_ref().take(4).filter_map(|digit| char::from(digit as u8).to_digit(16));
                digits.fold(0, |high, digit| (high << 4) | digit as u16)
            }
            Some(other) => other.into(),
        });
    }
    if units.contains(&0) {
        return Err(function_error(UNTRANSLATABLE_CHARACTER, "unsupported Unicode escape sequence"));
    }
    let invalid = |_| function_error(INVALID_TEXT_REPRESENTATION, "invalid input syntax for type json");
    String::from_utf16(&units).map(Cow::Owned).map_err(invalid)
}

/// The elements of an array or the members of an object; `None` for a value not starting with `open`.
fn parts(text: &str, open: char) -> Option<impl Iterator<Item = &str>> {
    let inside = text.strip_prefix(open)?.strip_suffix([']', '}'])?;
    Some(split_top_level(inside.trim_ascii()).map(str::trim_ascii))
}

/// The key of each member, with its quotes, and the value.
fn members(text: &str) -> Option<impl Iterator<Item = (&str, &str)>> {
    Some(parts(text, '{')?.filter_map(|member| {
        let (key, rest) = member.split_at_checked(string_end(member)?)?;
        Some((key, rest.trim_ascii_start().strip_prefix(':')?.trim_ascii_start()))
    }))
}

fn found(columns: &[ArrayRef], show: JsonFormatter, find: JsonLookup) -> Result<ArrayRef> {
    let texts = strings_of(&columns[0]);
    let one = |row: usize| {
        let value =
            if all_valid(columns, row) { find(texts.value(row).trim_ascii(), &columns[1..], row)? } else { None };
        value.map_or(Ok(None), show)
    };
    Ok(Arc::new((0..texts.len()).map(one).collect::<Result<StringArray>>()?))
}

fn by_key<'a>(text: &'a str, places: &[ArrayRef], row: usize) -> Result<Option<&'a str>> {
    member(text, strings_of(&places[0]).value(row))
}

fn by_index<'a>(text: &'a str, places: &[ArrayRef], row: usize) -> Result<Option<&'a str>> {
    Ok(element(text, places[0].as_primitive::<Int64Type>().value(row)))
}

fn by_path<'a>(text: &'a str, places: &[ArrayRef], row: usize) -> Result<Option<&'a str>> {
    strings_in(places[0].as_list(), row).try_fold(Some(text), step_into)
}

fn by_steps<'a>(text: &'a str, places: &[ArrayRef], row: usize) -> Result<Option<&'a str>> {
    places.iter().map(|step| Some(strings_of(step).value(row))).try_fold(Some(text), step_into)
}

fn step_into<'a>(text: Option<&'a str>, step: Option<&str>) -> Result<Option<&'a str>> {
    match text.zip(step) {
        Some((text, step)) if text.starts_with('[') => Ok(parse_index(step).and_then(|at| element(text, at.into()))),
        Some((text, step)) => member(text, step),
        None => Ok(None),
    }
}

/// The value of the last member with a key.
fn member<'a>(text: &'a str, wanted: &str) -> Result<Option<&'a str>> {
    let mut all = members(text).into_iter().flatten();
    all.try_fold(None, |found, (key, value)| Ok(if unquoted(key)? == wanted { Some(value) } else { found }))
}

fn element(text: &str, index: i64) -> Option<&str> {
    let index = if index < 0 { i64::try_from(parts(text, '[')?.count()).ok()? + index } else { index };
    parts(text, '[')?.nth(usize::try_from(index).ok()?)
}

fn elements(text: &str) -> Result<Vec<&str>> {
    let what = if text.starts_with('{') { "a non-array" } else { "a scalar" };
    let rejected = || function_error(INVALID_PARAMETER_VALUE, format!("cannot call json_array_elements on {what}"));
    Ok(parts(text, '[').ok_or_else(rejected)?.collect())
}

fn all_members(text: &str) -> Result<impl Iterator<Item = (&str, &str)>> {
    let what = if text.starts_with('[') { "an array as an object" } else { "a scalar" };
    members(text).ok_or_else(|| function_error(INVALID_PARAMETER_VALUE, format!("cannot deconstruct {what}")))
}

fn keys(text: &str) -> Result<Vec<&str>> {
    Ok(all_members(text)?.map(|(key, _)| key).collect())
}

fn values(text: &str) -> Result<Vec<&str>> {
    Ok(all_members(text)?.map(|(_, value)| value).collect())
}

fn lists(columns: &[ArrayRef], show: JsonFormatter, parts: fn(&str) -> Result<Vec<&str>>) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    for text in strings_of(&columns[0]) {
        for part in text.map(|text| parts(text.trim_ascii())).transpose()?.unwrap_or_default() {
            lists.values().append_option(show(part)?);
        }
        lists.append(text.is_some());
    }
    Ok(Arc::new(lists.finish()))
}

/// The innermost elements of JSON arrays, in an array with a dimension for each level. The first elements of each level
/// tell the dimensions.
fn nested_elements(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    let mut shapes = Vec::with_capacity(columns[0].len());
    for text in strings_of(&columns[0]) {
        let mut level = text.map(|text| elements(text.trim_ascii())).transpose()?.unwrap_or_default();
        let mut dimensions = vec![ArrayDimension::from_one(level.len() as i64)];
        while level.first().is_some_and(|first| first.starts_with('[')) {
            ArrayShape::check_dimension_count(dimensions.len() + 1).map_err(array_error)?;
            let members = level.iter().map(|member| parts(member, '[').map(Iterator::collect::<Vec<_>>));
            let Some(members) = members.collect::<Option<Vec<_>>>() else {
                return Err(function_error(INVALID_TEXT_REPRESENTATION, "expected JSON array"));
            };
            if members.iter().any(|member| member.len() != members[0].len()) {
                return Err(function_error(INVALID_TEXT_REPRESENTATION, "malformed JSON array"));
            }
            dimensions.push(ArrayDimension::from_one(members[0].len() as i64));
            level = members.concat();
        }

        shapes.push(ArrayShape::try_new(&dimensions).map_err(array_error)?);
        lists.values().extend(level.into_iter().map(Some));
        lists.append(text.is_some());
    }
    Ok(Arc::new(with_shapes(&lists.finish(), |row| shapes[row])?))
}

fn lengths(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let one = |text: &str| {
        let what = if text.starts_with('{') { "a non-array" } else { "a scalar" };
        let rejected = || function_error(INVALID_PARAMETER_VALUE, format!("cannot get array length of {what}"));
        // A text has at most 2^30 bytes, so the count fits an i32.
        parts(text, '[').map(|elements| elements.count() as i32).ok_or_else(rejected)
    };
    let lengths = strings_of(&columns[0]).iter().map(|text| text.map(str::trim_ascii).map(one).transpose());
    Ok(Arc::new(lengths.collect::<Result<Int32Array>>()?))
}

/// An array with the text that `write` makes for each row without NULL.
fn written(columns: &[ArrayRef], write: impl Fn(usize, &mut BudgetedStringBuilder) -> Result<()>) -> Result<ArrayRef> {
    let mut made = BudgetedStringBuilder::with_rows(columns[0].len());
    for row in 0..columns[0].len() {
        if all_valid(columns, row) {
            write(row, &mut made)?;
            made.end_value();
        } else {
            made.push_null();
        }
    }
    made.finish()
}

fn quoted(text: &str) -> String {
    let mut string = String::new();
    write_string(text, &mut string);
    string
}

/// Writes values without spaces, and without the members that are null. One pass serves for any depth.
fn without_nulls(columns: &[ArrayRef]) -> Result<ArrayRef> {
    written(columns, |row, out| {
        let (mut rest, mut made) = (strings_of(&columns[0]).value(row).trim_ascii(), String::new());
        while let Some(first) = rest.chars().next() {
            let length = if first == '"' { string_end(rest).unwrap_or(rest.len()) } else { first.len_utf8() };
            let (token, after) = rest.split_at(length);
            rest = after.trim_ascii_start();
            match rest.strip_prefix(':').and_then(|value| value.trim_ascii_start().strip_prefix("null")) {
                Some(after) => rest = after.trim_ascii_start(),
                None if first == '"' => write_string(&unquoted(token)?, &mut made),
                None if first == ',' && made.ends_with([',', '{']) => {}
                None if first == '}' && made.ends_with(',') => made.replace_range(made.len() - 1.., token),
                None => made.push(first),
            }
        }
        out.push(&made)
    })
}

/// `verbatim_array(elements, comma, line_break)`. No line break stands before a NULL. The members of
/// inner dimensions have bare commas.
fn arrays(columns: &[ArrayRef]) -> Result<ArrayRef> {
    written(columns, |row, out| {
        let [comma, line_break] = [1, 2].map(|at| strings_of(&columns[at]).value(row));
        let lists = columns[0].as_list::<i32>();
        let texts = strings_of(lists.values());
        let ArrayLayout { shape, elements } = ArrayLayout::of_row(lists, row);

        (0..shape.depth()).try_for_each(|_| out.push("["))?;
        for (position, slot) in elements.enumerate() {
            let element = texts.is_valid(slot).then(|| texts.value(slot));
            if position > 0 {
                let brackets = shape.brackets_before(position);
                (0..brackets).try_for_each(|_| out.push("]"))?;
                out.push(if brackets + 1 == shape.depth() { comma } else { "," })?;
                out.push(element.map_or("", |_| line_break))?;
                (0..brackets).try_for_each(|_| out.push("["))?;
            }
            out.push(element.unwrap_or("null"))?;
        }
        (0..shape.depth()).try_for_each(|_| out.push("]"))
    })
}

/// `verbatim_object(keys, values, comma, colon, margin)`. Keys are json, too; one that is no string becomes one.
fn objects(columns: &[ArrayRef]) -> Result<ArrayRef> {
    written(columns, |row, out| {
        let [keys, values] = [0, 1].map(|at| columns[at].as_list::<i32>().value(row));
        let [comma, colon, margin] = [2, 3, 4].map(|at| strings_of(&columns[at]).value(row));
        out.push(&format!("{{{margin}"))?;
        for (place, (key, value)) in strings_of(&keys).iter().zip(strings_of(&values)).enumerate() {
            let key = key.ok_or_else(|| function_error(INVALID_PARAMETER_VALUE, "field name must not be null"))?;
            let quote = if key.starts_with('"') { "" } else { "\"" };
            let texts = [if place == 0 { "" } else { comma }, quote, key, quote, colon, value.unwrap_or("null")];
            texts.into_iter().try_for_each(|text| out.push(text))?;
        }
        out.push(&format!("{margin}}}"))
    })
}

/// `json_object`, of keys and values in turn, or of one array for each.
fn of_strings(columns: &[ArrayRef]) -> Result<ArrayRef> {
    written(columns, |row, out| {
        let lists: Vec<ArrayRef> = columns.iter().map(|column| column.as_list::<i32>().value(row)).collect();
        let texts: Vec<Option<&str>> = match lists.as_slice() {
            [_] => keys_and_values(columns[0].as_list(), row)?,
            [keys, values] if keys.len() == values.len() => {
                strings_of(keys).iter().zip(strings_of(values)).flat_map(<[_; 2]>::from).collect()
            }
            _ => return Err(function_error(ARRAY_SUBSCRIPT_ERROR, "mismatched array dimensions")),
        };
        out.push("{")?;
        for (place, pair) in texts.as_chunks::<2>().0.iter().enumerate() {
            let key = pair[0]
                .ok_or_else(|| function_error(NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key"))?;
            let (comma, value) = (if place == 0 { "" } else { ", " }, pair[1].map(quoted));
            out.push(&format!("{comma}{} : {}", quoted(key), value.as_deref().unwrap_or("null")))?;
        }
        out.push("}")
    })
}
