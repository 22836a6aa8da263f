//! Builds jsonb from other values: `jsonb_build_array`, `jsonb_build_object`, `jsonb_object`. Also builds the result of
//! `jsonb_object_agg` from its arrays of keys and values. The planner has already converted each value to jsonb, and
//! each key to text.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, StringArray};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::arrays::ArrayLayout;
use meridian_types::sqlstate::{ARRAY_SUBSCRIPT_ERROR, INVALID_PARAMETER_VALUE, NULL_VALUE_NOT_ALLOWED};

use super::get::strings_in;
use super::value::{needs_escapes, write_string};
use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};
use crate::string_budget::BudgetedStringBuilder;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Any, Jsonb, Jsonbs, Texts};
    static ARRAY: &[FunctionForm] =
        &[FunctionForm::new(&[], Jsonb, |_| constant("[]")), FunctionForm::repeated(&[Any], Jsonb, arrays)];
    static OBJECT: &[FunctionForm] =
        &[FunctionForm::new(&[], Jsonb, |_| constant("{}")), FunctionForm::repeated(&[Any], Jsonb, objects)];
    static OF_STRINGS: &[FunctionForm] = &[
        FunctionForm::new(&[Texts], Jsonb, of_pairs).with_shapes(),
        FunctionForm::new(&[Texts, Texts], Jsonb, of_keys_and_strings).with_one_dimension(),
    ];
    static OF_LISTS: &[FunctionForm] = &[FunctionForm::new(&[Texts, Jsonbs], Jsonb, of_lists)];
    // The planner replaces the call by its converted argument.
    static VALUE: &[FunctionForm] = &[FunctionForm::new(&[Any], Jsonb, |columns| Ok(Arc::clone(&columns[0])))];
    of_forms(&[
        ("jsonb_build_array", ARRAY),
        ("jsonb_build_object", OBJECT),
        ("jsonb_object", OF_STRINGS),
        ("jsonb_object_of", OF_LISTS),
        ("to_jsonb", VALUE),
    ])
}

fn constant(text: &str) -> Result<ArrayRef> {
    Ok(Arc::new(StringArray::from(vec![text])))
}

/// The jsonb of a row; `null` for a NULL.
fn value_of(column: &StringArray, row: usize) -> &str {
    if column.is_valid(row) { column.value(row) } else { "null" }
}

fn arrays(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values: Vec<_> = columns.iter().map(strings_of).collect();
    let mut made = BudgetedStringBuilder::with_rows(columns[0].len());
    for row in 0..columns[0].len() {
        made.push("[")?;
        for (place, column) in values.iter().enumerate() {
            made.push(if place > 0 { ", " } else { "" })?;
            made.push(value_of(column, row))?;
        }
        made.push("]")?;
        made.end_value();
    }
    made.finish()
}

fn objects(columns: &[ArrayRef]) -> Result<ArrayRef> {
    if !columns.len().is_multiple_of(2) {
        return Err(function_error(INVALID_PARAMETER_VALUE, "argument list must have even number of elements"));
    }
    let values: Vec<_> = columns.iter().map(strings_of).collect();
    let mut made = BudgetedStringBuilder::with_rows(columns[0].len());
    let mut object = Object::default();
    for row in 0..columns[0].len() {
        for (place, pair) in values.as_chunks::<2>().0.iter().enumerate() {
            if pair[0].is_null(row) {
                return Err(function_error(
                    INVALID_PARAMETER_VALUE,
                    format!("argument {}: key must not be null", place * 2 + 1),
                ));
            }
            object.insert(pair[0].value(row), value_of(pair[1], row));
        }
        object.write(&mut made)?;
    }
    made.finish()
}

/// The keys and values of an object, in the order of their arrival.
#[derive(Default)]
struct Object<'a>(Vec<(&'a str, Cow<'a, str>)>);

impl<'a> Object<'a> {
    fn insert(&mut self, key: &'a str, value: impl Into<Cow<'a, str>>) {
        self.0.push((key, value.into()));
    }

    /// Writes the normal form, and leaves the object empty. Among equal keys, the last one wins.
    fn write(&mut self, out: &mut BudgetedStringBuilder) -> Result<()> {
        self.0.sort_by_key(|(key, _)| (key.len(), *key));

        out.push("{")?;
        for (place, equal) in self.0.chunk_by(|one, other| one.0 == other.0).enumerate() {
            let (key, ref value) = equal[equal.len() - 1];
            out.push(if place > 0 { ", " } else { "" })?;
            if needs_escapes(key) {
                out.push(&string_of(Some(key)))?;
            } else {
                ["\"", key, "\""].into_iter().try_for_each(|part| out.push(part))?;
            }
            out.push(": ")?;
            out.push(value)?;
        }
        out.push("}")?;

        out.end_value();
        self.0.clear();
        Ok(())
    }
}

/// A text as a jsonb string; `null` for a NULL.
fn string_of(text: Option<&str>) -> String {
    let Some(text) = text else { return "null".to_owned() };
    let mut quoted = String::new();
    write_string(text, &mut quoted);
    quoted
}

fn null_key() -> datafusion::common::DataFusionError {
    function_error(NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key")
}

/// Builds objects from arrays of alternating keys and values, such as `{a,1,b,2}`.
fn of_pairs(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let lists = columns[0].as_list::<i32>();
    each_object(columns, |row, object| {
        let texts = keys_and_values(lists, row)?;
        for pair in texts.as_chunks::<2>().0 {
            object.insert(pair[0].ok_or_else(null_key)?, string_of(pair[1]));
        }
        Ok(())
    })
}

/// Keys and values in turn, from an array of one dimension or of two columns.
pub(super) fn keys_and_values(lists: &ListArray, row: usize) -> Result<Vec<Option<&str>>> {
    let ArrayLayout { shape, elements } = ArrayLayout::of_row(lists, row);
    let message = match shape.dimensions() {
        [all] if all.length % 2 != 0 => "array must have even number of elements",
        [_, columns] if columns.length != 2 => "array must have two columns",
        [_, _, _, ..] => "wrong number of array subscripts",
        _ => {
            let texts = strings_of(lists.values());
            return Ok(elements.map(|slot| texts.is_valid(slot).then(|| texts.value(slot))).collect());
        }
    };
    Err(function_error(ARRAY_SUBSCRIPT_ERROR, message))
}

fn of_keys_and_strings(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (keys, values) = (columns[0].as_list::<i32>(), columns[1].as_list::<i32>());
    each_object(columns, |row, object| {
        let (keys, values) = (strings_in(keys, row), strings_in(values, row));
        if keys.len() != values.len() {
            return Err(function_error(ARRAY_SUBSCRIPT_ERROR, "mismatched array dimensions"));
        }
        for (key, value) in keys.zip(values) {
            object.insert(key.ok_or_else(null_key)?, string_of(value));
        }
        Ok(())
    })
}

/// Builds objects from the keys and values that `jsonb_object_agg` has collected, in the same order.
fn of_lists(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (keys, values) = (columns[0].as_list::<i32>(), columns[1].as_list::<i32>());
    each_object(columns, |row, object| {
        let (keys, values) = (strings_in(keys, row), strings_in(values, row));
        for (key, value) in keys.zip(values) {
            let key = key.ok_or_else(|| function_error(INVALID_PARAMETER_VALUE, "field name must not be null"))?;
            object.insert(key, value.unwrap_or("null"));
        }
        Ok(())
    })
}

fn each_object<'a>(columns: &'a [ArrayRef], fill: impl Fn(usize, &mut Object<'a>) -> Result<()>) -> Result<ArrayRef> {
    let mut made = BudgetedStringBuilder::with_rows(columns[0].len());
    let mut object = Object::default();
    for row in 0..columns[0].len() {
        if columns.iter().any(|column| column.is_null(row)) {
            made.push_null();
            continue;
        }
        fill(row, &mut object)?;
        object.write(&mut made)?;
    }
    made.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(value: Option<&str>) -> ArrayRef {
        Arc::new(StringArray::from(vec![value]))
    }

    #[test]
    fn object_keys_are_sorted_and_unique() {
        let columns = ["bb", "1", "a", "2", "bb", "3"].map(|text| column(Some(text)));
        assert_eq!(objects(&columns).unwrap().as_string::<i32>().value(0), r#"{"a": 2, "bb": 3}"#);
        assert!(objects(&columns[..3]).is_err() && objects(&[column(None), column(None)]).is_err());
        let made = arrays(&[column(Some("1")), column(None)]).unwrap();
        assert_eq!(made.as_string::<i32>().value(0), "[1, null]");
    }
}
