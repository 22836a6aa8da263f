//! `||`, `-` and `jsonb_strip_nulls`.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::Int32Type;
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::INVALID_PARAMETER_VALUE;

use super::edited;
use super::value::{JsonTree, QuotedString, find_key, parse};
use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Integer, Jsonb, Text, Texts};
    static CONCAT: &[FunctionForm] = &[FunctionForm::new(&[Jsonb, Jsonb], Jsonb, concatenated)];
    static DELETE: &[FunctionForm] = &[
        FunctionForm::new(&[Jsonb, Integer], Jsonb, without_element),
        FunctionForm::new(&[Jsonb, Text], Jsonb, without_key),
        FunctionForm::new(&[Jsonb, Texts], Jsonb, without_keys).with_one_dimension(),
    ];
    static STRIP: &[FunctionForm] =
        &[FunctionForm::new(&[Jsonb], Jsonb, |columns| edited(columns, |value, _| Ok(Some(without_nulls(value)))))];
    of_forms(&[("jsonb_concat", CONCAT), ("jsonb_delete", DELETE), ("jsonb_strip_nulls", STRIP)])
}

fn concatenated(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let others = strings_of(&columns[1]);
    edited(columns, |left, row| Ok(Some(concat(left, parse(others.value(row))?))))
}

/// Merges two objects, where the right one's values win. Other values are concatenated as arrays.
fn concat<'a>(left: JsonTree<'a>, right: JsonTree<'a>) -> JsonTree<'a> {
    match (left, right) {
        (JsonTree::Object(mut members), JsonTree::Object(others)) => {
            for (key, value) in others {
                match find_key(&members, &key) {
                    Ok(place) => members[place].1 = value,
                    Err(place) => members.insert(place, (key, value)),
                }
            }
            JsonTree::Object(members)
        }
        (left, right) => {
            let elements = |value: JsonTree<'a>| match value {
                JsonTree::Array(elements) => elements,
                value => vec![value],
            };
            let mut all = elements(left);
            all.extend(elements(right));
            JsonTree::Array(all)
        }
    }
}

fn from_scalar() -> DataFusionError {
    function_error(INVALID_PARAMETER_VALUE, "cannot delete from scalar")
}

fn without_element(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let places = columns[1].as_primitive::<Int32Type>();
    edited(columns, |value, row| match value {
        JsonTree::Array(mut elements) => {
            if let Some(place) = element_place(elements.len(), places.value(row).into()) {
                elements.remove(place);
            }
            Ok(Some(JsonTree::Array(elements)))
        }
        JsonTree::Object(_) => {
            Err(function_error(INVALID_PARAMETER_VALUE, "cannot delete from object using integer index"))
        }
        _ => Err(from_scalar()),
    })
}

/// The position of an element; negative indexes count from the end. `None` if there is no such element.
pub(super) fn element_place(count: usize, index: i64) -> Option<usize> {
    let place = if index < 0 { index.checked_add(i64::try_from(count).ok()?)? } else { index };
    usize::try_from(place).ok().filter(|place| *place < count)
}

fn without_key(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let keys = strings_of(&columns[1]);
    edited(columns, |value, row| without(value, &[QuotedString::new(keys.value(row))]).map(Some))
}

fn without_keys(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let lists = columns[1].as_list::<i32>();
    edited(columns, |value, row| {
        let keys: Vec<_> = strings_of(&lists.value(row)).iter().flatten().map(QuotedString::new).collect();
        without(value, &keys).map(Some)
    })
}

/// Removes the members with these keys, or the array elements that are equal to one of them.
fn without<'a>(value: JsonTree<'a>, keys: &[QuotedString]) -> Result<JsonTree<'a>> {
    match value {
        JsonTree::Object(mut members) => {
            members.retain(|(key, _)| !keys.contains(key));
            Ok(JsonTree::Object(members))
        }
        JsonTree::Array(mut elements) => {
            elements.retain(|element| !matches!(element, JsonTree::String(text) if keys.contains(text)));
            Ok(JsonTree::Array(elements))
        }
        _ => Err(from_scalar()),
    }
}

/// Removes members whose value is null. Array elements are kept.
fn without_nulls(value: JsonTree) -> JsonTree {
    match value {
        JsonTree::Object(members) => {
            let kept = members.into_iter().filter(|(_, value)| *value != JsonTree::Null);
            JsonTree::Object(kept.map(|(key, value)| (key, without_nulls(value))).collect())
        }
        JsonTree::Array(elements) => JsonTree::Array(elements.into_iter().map(without_nulls).collect()),
        value => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: &JsonTree) -> String {
        let mut text = String::new();
        value.write(&mut text);
        text
    }

    #[test]
    fn objects_merge_and_other_values_concatenate() {
        let check = |left: &str, right: &str, expected: &str| {
            assert_eq!(shown(&concat(parse(left).unwrap(), parse(right).unwrap())), expected, "{left} || {right}");
        };
        check(r#"{"b": 1, "aa": 1}"#, r#"{"a": 2, "b": 3}"#, r#"{"a": 2, "b": 3, "aa": 1}"#);
        check("[1]", "[2, 3]", "[1, 2, 3]");
        check("1", r#"{"a": 1}"#, r#"[1, {"a": 1}]"#);
        check("[]", "{}", "[{}]");
    }

    #[test]
    fn keys_and_string_elements_are_deleted() {
        let keys = ["a", "c"].map(QuotedString::new);
        assert_eq!(shown(&without(parse(r#"{"a": 1, "b": 2}"#).unwrap(), &keys).unwrap()), r#"{"b": 2}"#);
        assert_eq!(shown(&without(parse(r#"["a", 1, "c"]"#).unwrap(), &keys).unwrap()), "[1]");
        assert!(without(parse("1").unwrap(), &keys).is_err());
        assert_eq!((element_place(2, -1), element_place(2, 2), element_place(2, -3)), (Some(1), None, None));
    }
}
