//! Changes a jsonb at a path: `jsonb_set`, `jsonb_set_lax`, `jsonb_insert`, `#-`.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{INVALID_PARAMETER_VALUE, INVALID_TEXT_REPRESENTATION, NULL_VALUE_NOT_ALLOWED};

use super::edit::element_place;
use super::edited;
use super::scan::parse_index;
use super::value::{JsonTree, QuotedString, find_key, parse};
use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Bool, Jsonb, Text, Texts};
    static SET_LAX: &[FunctionForm] =
        &[FunctionForm::new(&[Jsonb, Texts, Jsonb, Bool, Text], Jsonb, set_lax).with_one_dimension()];
    static SET: &[FunctionForm] = &[
        FunctionForm::new(&[Jsonb, Texts, Jsonb], Jsonb, set).with_one_dimension(),
        FunctionForm::new(&[Jsonb, Texts, Jsonb, Bool], Jsonb, set).with_one_dimension(),
    ];
    static INSERT: &[FunctionForm] = &[
        FunctionForm::new(&[Jsonb, Texts, Jsonb], Jsonb, insert).with_one_dimension(),
        FunctionForm::new(&[Jsonb, Texts, Jsonb, Bool], Jsonb, insert).with_one_dimension(),
    ];
    static DELETE: &[FunctionForm] = &[FunctionForm::new(&[Jsonb, Texts], Jsonb, delete).with_one_dimension()];
    of_forms(&[("jsonb_set", SET), ("jsonb_set_lax", SET_LAX), ("jsonb_insert", INSERT), ("jsonb_delete_path", DELETE)])
}

#[derive(Clone, Debug)]
enum Change<'a> {
    Delete,
    /// Replaces a value. `creates`: also adds it if there is none.
    Set {
        new: JsonTree<'a>,
        creates: bool,
    },
    Insert {
        new: JsonTree<'a>,
        is_behind: bool,
    },
}

fn set(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = strings_of(&columns[2]);
    let flags = columns.get(3).map(|flags| flags.as_boolean());
    changed(columns, |row| {
        Ok(Change::Set { new: parse(values.value(row))?, creates: flags.is_none_or(|flags| flags.value(row)) })
    })
}

/// The last argument decides how a NULL new value is treated.
fn set_lax(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (values, flags, treatments) = (strings_of(&columns[2]), columns[3].as_boolean(), strings_of(&columns[4]));
    let strict = [0, 1, 3].map(|at| Arc::clone(&columns[at]));
    let paths = columns[1].as_list::<i32>();
    edited(&strict, |value, row| {
        let set = |new| Change::Set { new, creates: flags.value(row) };
        let change = match treatments.is_valid(row).then(|| treatments.value(row)) {
            Some(_) if values.is_valid(row) => set(parse(values.value(row))?),
            Some("use_json_null") => set(JsonTree::Null),
            Some("delete_key") => Change::Delete,
            Some("return_target") => return Ok(Some(value)),
            Some("raise_exception") => {
                return Err(function_error(NULL_VALUE_NOT_ALLOWED, "JSON value must not be null"));
            }
            _ => {
                let treatments = "\"delete_key\", \"return_target\", \"use_json_null\", or \"raise_exception\"";
                return Err(function_error(
                    INVALID_PARAMETER_VALUE,
                    format!("null_value_treatment must be {treatments}"),
                ));
            }
        };
        change_whole(value, &paths.value(row), change).map(Some)
    })
}

fn insert(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = strings_of(&columns[2]);
    let flags = columns.get(3).map(|flags| flags.as_boolean());
    changed(columns, |row| {
        Ok(Change::Insert { new: parse(values.value(row))?, is_behind: flags.is_some_and(|flags| flags.value(row)) })
    })
}

fn delete(columns: &[ArrayRef]) -> Result<ArrayRef> {
    changed(columns, |_| Ok(Change::Delete))
}

fn changed<'a>(columns: &'a [ArrayRef], change: impl Fn(usize) -> Result<Change<'a>>) -> Result<ArrayRef> {
    let paths = columns[1].as_list::<i32>();
    edited(columns, |value, row| change_whole(value, &paths.value(row), change(row)?).map(Some))
}

fn change_whole<'a>(value: JsonTree<'a>, steps: &ArrayRef, change: Change<'a>) -> Result<JsonTree<'a>> {
    let is_delete = matches!(change, Change::Delete);
    if value.is_scalar() {
        let verb = if is_delete { "delete" } else { "set" };
        return Err(function_error(INVALID_PARAMETER_VALUE, format!("cannot {verb} path in scalar")));
    }
    let steps: Vec<Option<&str>> = strings_of(steps).iter().collect();
    let has_nothing = is_delete && matches!(&value, JsonTree::Array(elements) if elements.is_empty());
    if steps.is_empty() || has_nothing { Ok(value) } else { change_at(value, &steps, 1, change) }
}

/// Applies a change below `value`. `position`: number of the first step within the whole path, for errors.
fn change_at<'a>(
    value: JsonTree<'a>,
    steps: &[Option<&str>],
    position: usize,
    change: Change<'a>,
) -> Result<JsonTree<'a>> {
    if value.is_scalar() {
        return Ok(value);
    }
    let Some((Some(step), rest)) = steps.split_first() else {
        return Err(function_error(NULL_VALUE_NOT_ALLOWED, format!("path element at position {position} is null")));
    };
    match value {
        JsonTree::Object(members) => {
            change_member(members, &QuotedString::new(step), rest, position, change).map(JsonTree::Object)
        }
        JsonTree::Array(elements) => {
            let Some(index) = parse_index(step) else {
                let message = format!("path element at position {position} is not an integer: \"{step}\"");
                return Err(function_error(INVALID_TEXT_REPRESENTATION, message));
            };
            change_element(elements, index, rest, position, change).map(JsonTree::Array)
        }
        value => Ok(value),
    }
}

type Members<'a> = Vec<(QuotedString<'a>, JsonTree<'a>)>;

fn change_member<'a>(
    mut members: Members<'a>,
    key: &QuotedString,
    rest: &[Option<&str>],
    position: usize,
    change: Change<'a>,
) -> Result<Members<'a>> {
    match (find_key(&members, key), change) {
        (Ok(place), change) if !rest.is_empty() => {
            let inner = std::mem::replace(&mut members[place].1, JsonTree::Null);
            members[place].1 = change_at(inner, rest, position + 1, change)?;
        }
        (Ok(place), Change::Delete) => {
            members.remove(place);
        }
        (Ok(place), Change::Set { new, .. }) => members[place].1 = new,
        (Ok(_), Change::Insert { .. }) => {
            return Err(function_error(INVALID_PARAMETER_VALUE, "cannot replace existing key"));
        }
        (Err(place), Change::Set { new, creates: true } | Change::Insert { new, .. }) if rest.is_empty() => {
            let key = QuotedString(key.0.clone().into_owned().into());
            members.insert(place, (key, new));
        }
        (Err(_), _) => {}
    }
    Ok(members)
}

fn change_element<'a>(
    mut elements: Vec<JsonTree<'a>>,
    index: i32,
    rest: &[Option<&str>],
    position: usize,
    change: Change<'a>,
) -> Result<Vec<JsonTree<'a>>> {
    match (element_place(elements.len(), index.into()), change) {
        (Some(place), change) if !rest.is_empty() => {
            let inner = std::mem::replace(&mut elements[place], JsonTree::Null);
            elements[place] = change_at(inner, rest, position + 1, change)?;
        }
        (Some(place), Change::Delete) => {
            elements.remove(place);
        }
        (Some(place), Change::Set { new, .. }) => elements[place] = new,
        (Some(place), Change::Insert { new, is_behind }) => elements.insert(place + usize::from(is_behind), new),
        // An index beyond either end adds the element at that end.
        (None, Change::Set { new, creates: true } | Change::Insert { new, .. }) if rest.is_empty() => {
            let place = if index < 0 { 0 } else { elements.len() };
            elements.insert(place, new);
        }
        (None, _) => {}
    }
    Ok(elements)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(value: &str, path: &[&str], change: Change, expected: &str) {
        let steps: Vec<_> = path.iter().map(|step| Some(*step)).collect();
        let mut text = String::new();
        change_at(parse(value).unwrap(), &steps, 1, change).unwrap().write(&mut text);
        assert_eq!(text, expected, "{value} {path:?}");
    }

    #[test]
    fn values_are_set_where_their_path_leads() {
        let set = |creates| Change::Set { new: JsonTree::Number("9"), creates };
        check(r#"{"a": [1, 2]}"#, &["a", "5"], set(true), r#"{"a": [1, 2, 9]}"#);
        check(r#"{"a": [1, 2]}"#, &["a", "-5"], set(true), r#"{"a": [9, 1, 2]}"#);
        check(r#"{"a": [1, 2]}"#, &["a", "-1"], set(false), r#"{"a": [1, 9]}"#);
        check(r#"{"bb": 1}"#, &["a"], set(true), r#"{"a": 9, "bb": 1}"#);
        check(r#"{"a": 1}"#, &["b"], set(false), r#"{"a": 1}"#);
        check(r#"{"a": 1}"#, &["b", "c"], set(true), r#"{"a": 1}"#);
        check(r#"{"a": 1}"#, &["a", "c"], set(true), r#"{"a": 1}"#);
    }

    #[test]
    fn elements_are_inserted_on_either_side() {
        let insert = |is_behind| Change::Insert { new: JsonTree::Number("9"), is_behind };
        check("[1, 2]", &["0"], insert(false), "[9, 1, 2]");
        check("[1, 2]", &["0"], insert(true), "[1, 9, 2]");
        check(r#"{"a": [1, {"b": 2}]}"#, &["a", "1", "b"], Change::Delete, r#"{"a": [1, {}]}"#);
    }
}
