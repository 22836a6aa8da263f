//! Whether a jsonb contains others, or keys: `@>`, `<@`, `?`, `?|` and `?&`. The jsonb is read as text, and
//! only the wanted part becomes a tree.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, BooleanBufferBuilder};
use arrow::buffer::NullBuffer;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use memchr::memmem::Finder;

use super::get::{search_for, strings_in};
use super::scan::{KeySearch, elements, members};
use super::value::{JsonTree, parse, trimmed, unquoted};
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};

/// Strings of a wanted part that are searched for. A few of them exclude nearly all documents.
const SEARCHED_STRINGS_MAX: usize = 3;
/// Most keys that are searched for one by one. With more, one pass over the document is quicker.
const SEARCHED_KEYS_MAX: usize = 16;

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
    let nulls = NullBuffer::union(columns[0].nulls(), columns[1].nulls());

    let mut answers = BooleanBufferBuilder::new(texts.len());
    for row in 0..texts.len() {
        answers.append(nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) && one(texts.value(row), row)?);
    }
    Ok(Arc::new(BooleanArray::new(answers.finish(), nulls)))
}

fn contain(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let parts = strings_of(&columns[1]);
    let first = parts.iter().flatten().next().unwrap_or("null");
    let wanted = parse(first)?;

    // Most documents lack one of the wanted strings, which a search of their text shows.
    let mut strings = Vec::new();
    gather_strings(&wanted, &mut strings);
    strings.sort_by_key(|string| Reverse(string.len()));
    let finders: Vec<_> = strings.into_iter().take(SEARCHED_STRINGS_MAX).map(Finder::new).collect();

    each(columns, |whole, row| {
        if parts.value(row) != first {
            return Ok(contains_at_top(whole, &parse(parts.value(row))?));
        }
        Ok(finders.iter().all(|finder| finder.find(whole.as_bytes()).is_some()) && contains_at_top(whole, &wanted))
    })
}

/// The strings of a value with their quotes, and the keys of its members that have no string.
fn gather_strings<'a>(value: &'a JsonTree, strings: &mut Vec<&'a str>) {
    match value {
        JsonTree::String(text) => strings.push(&text.0),
        JsonTree::Array(elements) => elements.iter().for_each(|element| gather_strings(element, strings)),
        JsonTree::Object(members) => {
            for (key, value) in members {
                let count = strings.len();
                gather_strings(value, strings);
                if strings.len() == count {
                    strings.push(&key.0);
                }
            }
        }
        JsonTree::Null | JsonTree::Bool(_) | JsonTree::Number(_) => {}
    }
}

/// At the top level, an array contains a single value like an array of just that value. This does not apply to nested
/// arrays.
fn contains_at_top(whole: &str, part: &JsonTree) -> bool {
    match elements(whole) {
        Some(mut elements) if part.is_scalar() => elements.any(|element| contains(element, part)),
        _ => contains(whole, part),
    }
}

fn contains(whole: &str, part: &JsonTree) -> bool {
    match part {
        JsonTree::Null => whole == "null",
        JsonTree::Bool(value) => whole == if *value { "true" } else { "false" },
        JsonTree::Number(number) => trimmed(whole) == trimmed(number),
        JsonTree::String(text) => whole == text.0,
        JsonTree::Array(wanted) => {
            let has = |wanted| elements(whole).is_some_and(|mut all| all.any(|element| contains(element, wanted)));
            whole.starts_with('[') && wanted.iter().all(has)
        }
        // Both objects have their keys in the same order, so one pass finds them all.
        JsonTree::Object(wanted) => members(whole).is_some_and(|mut all| {
            wanted.iter().all(|(key, wanted)| {
                all.find(|(known, _)| *known == key.0).is_some_and(|(_, value)| contains(value, wanted))
            })
        }),
    }
}

/// Whether a text is a key of an object, a string in an array, or the string itself.
fn has(value: &str, key: &str, search: &KeySearch) -> bool {
    let is_it = |value: &str| value.starts_with('"') && unquoted(value) == key;
    match elements(value) {
        Some(mut elements) => elements.any(is_it),
        None => is_it(value) || search.member(value, key).is_some(),
    }
}

fn exist(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let keys = strings_of(&columns[1]);
    let search = search_for(keys);
    each(columns, |value, row| Ok(has(value, keys.value(row), &search)))
}

fn exist_among(columns: &[ArrayRef], all: bool) -> Result<ArrayRef> {
    let lists = columns[1].as_list::<i32>();
    let first_keys = strings_of(lists.values()).iter().flatten().chain([""]);
    let searches: Vec<_> = first_keys.take(SEARCHED_KEYS_MAX).map(KeySearch::new).collect();

    each(columns, |value, row| {
        let keys = strings_in(lists, row);
        if keys.len() <= SEARCHED_KEYS_MAX {
            let mut found = keys.flatten().zip(searches.iter().cycle()).map(|(key, search)| has(value, key, search));
            return Ok(if all { found.all(|found| found) } else { found.any(|found| found) });
        }

        let known: HashSet<_> = match (members(value), elements(value)) {
            (Some(members), _) => members.map(|(key, _)| unquoted(key)).collect(),
            (_, Some(elements)) => elements.filter(|element| element.starts_with('"')).map(unquoted).collect(),
            _ => value.starts_with('"').then(|| unquoted(value)).into_iter().collect(),
        };
        let mut found = keys.flatten().map(|key| known.contains(key));
        Ok(if all { found.all(|found| found) } else { found.any(|found| found) })
    })
}

#[cfg(test)]
mod tests {
    use arrow::array::{ListBuilder, StringArray, StringBuilder};
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::SeedableRng;

    use super::super::scan::tests::{draw, written};
    use super::super::value::find_key;
    use super::*;

    /// The definition of containment below the top level.
    fn tree_contains(whole: &JsonTree, part: &JsonTree) -> bool {
        match (whole, part) {
            (JsonTree::Array(elements), JsonTree::Array(wanted)) => {
                wanted.iter().all(|wanted| elements.iter().any(|element| tree_contains(element, wanted)))
            }
            (JsonTree::Object(members), JsonTree::Object(wanted)) => wanted.iter().all(|(key, wanted)| {
                find_key(members, key).is_ok_and(|place| tree_contains(&members[place].1, wanted))
            }),
            (JsonTree::Number(left), JsonTree::Number(right)) => trimmed(left) == trimmed(right),
            (whole, part) => whole == part,
        }
    }

    #[test]
    fn texts_contain_what_their_trees_contain() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut matches = 0;
        for case in 0..400 {
            let word_count = [2, 3, 14][case % 3];
            let part = draw(&mut random, word_count, 1 + case as u32 % 2);
            let wholes: Vec<_> = (0..30).map(|_| draw(&mut random, word_count, 2)).chain([part.clone()]).collect();

            let texts = StringArray::from_iter_values(wholes.iter().map(written));
            let parts = StringArray::from_iter_values(wholes.iter().map(|_| written(&part)));
            let answers = contain(&[Arc::new(texts), Arc::new(parts)]).unwrap();

            for (whole, answer) in wholes.iter().zip(answers.as_boolean()) {
                let is_wrapped = part.is_scalar() && matches!(whole, JsonTree::Array(_));
                let wanted = if is_wrapped { JsonTree::Array(vec![part.clone()]) } else { part.clone() };
                assert_eq!(answer, Some(tree_contains(whole, &wanted)), "{} @> {}", written(whole), written(&part));
                matches += usize::from(answer == Some(true));
            }
        }
        assert!(matches > 800, "only {matches} matches");
    }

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
        let check = |value: &str, key: &str, expected: bool| {
            for count in [1, SEARCHED_KEYS_MAX + 1] {
                let mut keys = ListBuilder::new(StringBuilder::new());
                keys.append_value(vec![Some(key); count]);
                let columns: [ArrayRef; 2] = [Arc::new(StringArray::from(vec![value])), Arc::new(keys.finish())];
                assert_eq!(exist_among(&columns, true).unwrap().as_boolean().value(0), expected, "{value} ? {key}");
            }
        };

        let object = r#"{"a": {"b": 1}, "c\"": 2}"#;
        check(object, "a", true);
        check(object, "b", false);
        check(object, "c\"", true);
        check(r#"["a", 1]"#, "a", true);
        check(r#"["a", 1]"#, "1", false);
        check(r#""a""#, "a", true);
    }
}
