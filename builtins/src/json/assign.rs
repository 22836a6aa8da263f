//! The assignment to a subscript of a jsonb: `SET value['a'][0] = ...`. It creates the objects and arrays that its
//! path lacks, and fills gaps in an array with nulls.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{INVALID_PARAMETER_VALUE, INVALID_TEXT_REPRESENTATION, NULL_VALUE_NOT_ALLOWED};

use super::edit::element_place;
use super::scan::parse_index;
use super::value::{JsonTree, QuotedString, find_key, parse};
use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};
use crate::string_budget::{BudgetedStringBuilder, check_bytes};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static FORMS: &[FunctionForm] =
        &[FunctionForm::new(&[FormType::Jsonb, FormType::Texts, FormType::Jsonb], FormType::Jsonb, assigned)];
    of_forms(&[("jsonb_assign", FORMS)])
}

fn assigned(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (wholes, paths, parts) = (strings_of(&columns[0]), columns[1].as_list::<i32>(), strings_of(&columns[2]));
    let mut made = BudgetedStringBuilder::with_rows(wholes.len());
    for ((whole, steps), part) in wholes.iter().zip(paths.iter()).zip(parts) {
        let Some((whole, steps)) = whole.zip(steps) else {
            made.push_null();
            continue;
        };
        if steps.null_count() > 0 {
            return Err(function_error(NULL_VALUE_NOT_ALLOWED, "jsonb subscript in assignment must not be null"));
        }
        let (mut whole, mut text) = (parse(whole)?, String::new());
        *place_of(&mut whole, &strings_of(&steps).iter().flatten().collect::<Vec<_>>())? =
            parse(part.unwrap_or("null"))?;
        whole.write(&mut text);
        made.push(&text)?;
        made.end_value();
    }
    made.finish()
}

fn place_of<'v, 'a>(mut value: &'v mut JsonTree<'a>, steps: &[&str]) -> Result<&'v mut JsonTree<'a>> {
    let mut is_new = false;
    for (position, step) in (1..).zip(steps) {
        let index = parse_index(step);
        if is_new {
            *value = if index.is_some() { JsonTree::Array(Vec::new()) } else { JsonTree::Object(Vec::new()) };
        }
        (value, is_new) = match (value, index) {
            (JsonTree::Object(members), _) => member(members, QuotedString::new(step)),
            (JsonTree::Array(elements), Some(index)) => {
                element(elements, if is_new { index.max(0) } else { index }, position)?
            }
            (JsonTree::Array(_), None) => {
                let message = format!("path element at position {position} is not an integer: \"{step}\"");
                return Err(function_error(INVALID_TEXT_REPRESENTATION, message));
            }
            _ => return Err(function_error(INVALID_PARAMETER_VALUE, "cannot replace existing key")),
        };
    }
    Ok(value)
}

/// The value of a key, and whether it is new.
fn member<'v, 'a>(
    members: &'v mut Vec<(QuotedString<'a>, JsonTree<'a>)>,
    key: QuotedString<'a>,
) -> (&'v mut JsonTree<'a>, bool) {
    let found = find_key(members, &key).inspect_err(|place| members.insert(*place, (key, JsonTree::Null)));
    (&mut members[found.unwrap_or_else(|place| place)].1, found.is_err())
}

fn element<'v, 'a>(
    elements: &'v mut Vec<JsonTree<'a>>,
    index: i32,
    position: usize,
) -> Result<(&'v mut JsonTree<'a>, bool)> {
    if let Some(place) = element_place(elements.len(), index.into()) {
        return Ok((&mut elements[place], false));
    }
    let message = || format!("path element at position {position} is out of range: {index}");
    let place = usize::try_from(index).map_err(|_| function_error(INVALID_PARAMETER_VALUE, message()))?;
    check_bytes(place * size_of::<JsonTree>(), 1)?;
    elements.resize(place + 1, JsonTree::Null);
    Ok((&mut elements[place], true))
}
