//! Whether a jsonb contains others, or keys: `@>`, `<@`, `?`, `?|` and `?&`.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;

use super::get::member;
use super::value::{JsonTree, QuotedString, find_key, parse};
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Bool, Jsonb, Text, Texts};
    static CONTAINS: &[FunctionForm] = &[FunctionForm::new(&[Jsonb, Jsonb], Bool, contain).total()];
    static EXISTS: &[FunctionForm] = &[FunctionForm::new(&[Jsonb, Text], Bool, exist).total()];
    static ANY: &[FunctionForm] =
        &[FunctionForm::new(&[Jsonb, Texts], Bool, |columns| exist_among(columns, false)).total()];
    static ALL: &[FunctionForm] =
        &[FunctionForm::new(&[Jsonb, Texts], Bool, |columns| exist_among(columns, true)).total()];
    of_forms(&[
        ("jsonb_contains", CONTAINS),
        ("jsonb_exists", EXISTS),
        ("jsonb_exists_any", ANY),
        ("jsonb_exists_all", ALL),
    ])
}

fn each(columns: &[ArrayRef], mut one: impl FnMut(&str, usize) -> Result<bool>) -> Result<ArrayRef> {
    let texts = strings_of(&columns[0]);
    let value = |row: usize| all_valid(columns, row).then(|| one(texts.value(row), row)).transpose();
    Ok(Arc::new((0..texts.len()).map(value).collect::<Result<BooleanArray>>()?))
}

fn contain(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (parts, mut parsed) = (strings_of(&columns[1]), ("null", JsonTree::Null));
    each(columns, |whole, row| {
        if parsed.0 != parts.value(row) {
            parsed = (parts.value(row), parse(parts.value(row))?);
        }
        // Most documents fail at the first wanted member, and need no tree.
        if let JsonTree::Object(wanted) = &parsed.1
            && let Some((key, wanted)) = wanted.first()
            && !member(whole, &key.text()).map(parse).transpose()?.is_some_and(|found| contains(&found, wanted))
        {
            return Ok(false);
        }
        Ok(match (&parse(whole)?, &parsed.1) {
            // At the top level, an array contains a single value like an array of just that value. This does not apply
            // to nested arrays.
            (JsonTree::Array(elements), part) if part.is_scalar() => elements.iter().any(|one| one.equals_scalar(part)),
            (whole, part) => contains(whole, part),
        })
    })
}

fn contains(whole: &JsonTree, part: &JsonTree) -> bool {
    match (whole, part) {
        (JsonTree::Array(elements), JsonTree::Array(wanted)) => {
            wanted.iter().all(|wanted| elements.iter().any(|element| contains(element, wanted)))
        }
        (JsonTree::Object(members), JsonTree::Object(wanted)) => wanted
            .iter()
            .all(|(key, wanted)| find_key(members, key).is_ok_and(|place| contains(&members[place].1, wanted))),
        (whole, part) => whole.is_scalar() && whole.equals_scalar(part),
    }
}

/// Whether a text is a key of an object, a string in an array, or the string itself.
fn has(value: &JsonTree, key: &str) -> bool {
    let key = QuotedString::new(key);
    let is_it = |value: &JsonTree| matches!(value, JsonTree::String(text) if *text == key);
    match value {
        JsonTree::Object(members) => find_key(members, &key).is_ok(),
        JsonTree::Array(elements) => elements.iter().any(is_it),
        value => is_it(value),
    }
}

fn exist(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let keys = strings_of(&columns[1]);
    each(columns, |value, row| {
        let key = keys.value(row);
        Ok(if value.starts_with('{') { member(value, key).is_some() } else { has(&parse(value)?, key) })
    })
}

fn exist_among(columns: &[ArrayRef], all: bool) -> Result<ArrayRef> {
    let lists = columns[1].as_list::<i32>();
    each(columns, |value, row| {
        let (value, keys) = (parse(value)?, lists.value(row));
        let mut found = strings_of(&keys).iter().flatten().map(|key| has(&value, key));
        Ok(if all { found.all(|found| found) } else { found.any(|found| found) })
    })
}

#[cfg(test)]
mod tests {
    use arrow::array::StringArray;

    use super::*;

    #[test]
    fn containment_matches_subsets() {
        let check = |whole: &str, part: &str, expected: bool| {
            let columns = [whole, part].map(|text| Arc::new(StringArray::from(vec![text])) as ArrayRef);
            assert_eq!(contain(&columns).unwrap().as_boolean().value(0), expected, "{whole} @> {part}");
        };
        check("[1, 2, 3]", "[3, 1, 3]", true);
        check(r#"{"a": {"b": 1, "c": 2}}"#, r#"{"a": {"b": 1.0}}"#, true);
        check(r#"["foo", "bar"]"#, r#""bar""#, true);
        check(r#""bar""#, r#"["bar"]"#, false);
        check("[[1]]", "[1]", false);
        check("[1, [1, 2]]", "[[2]]", true);
        check("{}", "[]", false);
        check("[]", "[]", true);
    }

    #[test]
    fn key_tests_see_only_the_top_level() {
        let value = parse(r#"{"a": {"b": 1}, "c\"": 2}"#).unwrap();
        assert_eq!([has(&value, "a"), has(&value, "b"), has(&value, "c\"")], [true, false, true]);
        assert!(has(&parse("[\"a\", 1]").unwrap(), "a") && !has(&parse("[\"a\", 1]").unwrap(), "1"));
    }
}
