//! The flags of regular expressions, and `regexp_like`, `regexp_replace` and `regexp_split_to_array`
//! (<https://www.postgresql.org/docs/15/functions-matching.html>).

use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, ListBuilder, StringArray, StringBuilder};
use arrow::datatypes::Int32Type;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{INVALID_PARAMETER_VALUE, INVALID_REGULAR_EXPRESSION};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};
use crate::string_budget::BudgetedStringBuilder;
use crate::text::regexp::{PgRegex, RegexCaptures, RegexOptions};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Bool, Integer, Text, Texts};
    static LIKE: &[FunctionForm] =
        &[FunctionForm::new(&[Text, Text], Bool, likes), FunctionForm::new(&[Text, Text, Text], Bool, likes)];
    static REPLACE: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Text, Text], Text, replaced),
        FunctionForm::new(&[Text, Text, Text, Text], Text, replaced),
        FunctionForm::new(&[Text, Text, Text, Integer], Text, replaced_nth),
        FunctionForm::new(&[Text, Text, Text, Integer, Integer], Text, replaced_nth),
        FunctionForm::new(&[Text, Text, Text, Integer, Integer, Text], Text, replaced_nth),
    ];
    static SPLIT: &[FunctionForm] =
        &[FunctionForm::new(&[Text, Text], Texts, splits), FunctionForm::new(&[Text, Text, Text], Texts, splits)];
    of_forms(&[("regexp_like", LIKE), ("regexp_replace", REPLACE), ("regexp_split_to_array", SPLIT)])
}

/// Cache for the last compiled pattern, with its text and flags. A copy of a pattern would lose its lazy automaton.
#[derive(Default)]
pub(crate) struct PatternCache(Option<(String, String, Rc<CompiledPattern>)>);

pub(crate) struct CompiledPattern {
    pub regex: PgRegex,
    /// Flag `g`: all matches, not only the first.
    pub is_global: bool,
}

impl PatternCache {
    /// Returns the compiled pattern. Patterns are usually constants, so one that is the same as in the previous row is
    /// not compiled again.
    pub(crate) fn get(&mut self, pattern: &str, flags: &str) -> Result<&Rc<CompiledPattern>> {
        let is_same = self.0.as_ref().is_some_and(|(text, known, _)| text == pattern && known == flags);
        if !is_same {
            self.0 = Some((pattern.to_owned(), flags.to_owned(), Rc::new(compile(pattern, flags)?)));
        }
        match &self.0 {
            Some((_, _, pattern)) => Ok(pattern),
            None => Err(function_error(INVALID_REGULAR_EXPRESSION, "invalid regular expression")),
        }
    }
}

fn compile(pattern: &str, flags: &str) -> Result<CompiledPattern> {
    let mut options = RegexOptions::default();
    if let Some(other) = flags.chars().find(|flag| *flag != 'g' && !options.set(*flag)) {
        return Err(function_error(INVALID_PARAMETER_VALUE, format!("invalid regular expression option: \"{other}\"")));
    }
    Ok(CompiledPattern { regex: PgRegex::try_new(pattern, options)?, is_global: flags.contains('g') })
}

/// The flags of a row; empty if the call has none.
pub(crate) fn flags_of(columns: &[ArrayRef], column: usize, row: usize) -> &str {
    columns.get(column).map_or("", |flags| strings_of(flags).value(row))
}

pub(crate) fn no_global(pattern: &CompiledPattern, function: &str) -> Result<()> {
    if !pattern.is_global {
        return Ok(());
    }
    Err(function_error(INVALID_PARAMETER_VALUE, format!("{function}() does not support the \"global\" option")))
}

/// Calls `one` for each row without NULL.
pub(crate) fn rows<T>(columns: &[ArrayRef], mut one: impl FnMut(usize) -> Result<Option<T>>) -> Result<Vec<Option<T>>> {
    (0..columns[0].len()).map(|row| if all_valid(columns, row) { one(row) } else { Ok(None) }).collect()
}

fn likes(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patterns) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut compiled = PatternCache::default();
    let found = rows(columns, |row| {
        let pattern = compiled.get(patterns.value(row), flags_of(columns, 2, row))?;
        no_global(pattern, "regexp_like")?;
        pattern.regex.is_match(texts.value(row)).map(Some)
    });
    Ok(Arc::new(BooleanArray::from(found?)))
}

fn replaced(columns: &[ArrayRef]) -> Result<ArrayRef> {
    made(columns, |out, texts, row| {
        let pattern = texts.pattern(row, 3)?;
        let places = if pattern.is_global { ReplaceScope::All } else { ReplaceScope::Nth(1) };
        let change = Replacement { regex: &pattern.regex, text: texts.replacements.value(row), places };
        change.write(out, texts.strings.value(row), 0)
    })
}

/// `regexp_replace` with a start and the number of the match to replace, 0 for all.
fn replaced_nth(columns: &[ArrayRef]) -> Result<ArrayRef> {
    made(columns, |out, texts, row| {
        let (text, replacement) = (texts.strings.value(row), texts.replacements.value(row));
        let start = start_of(text, integer(columns, 3, row, 1))?;
        let pattern = texts.pattern(row, 5)?;
        let number = integer(columns, 4, row, if pattern.is_global { 0 } else { 1 });
        if number < 0 {
            return Err(function_error(
                INVALID_PARAMETER_VALUE,
                format!("invalid value for parameter \"n\": {number}"),
            ));
        }
        let places = if number == 0 { ReplaceScope::All } else { ReplaceScope::Nth(number.unsigned_abs()) };
        Replacement { regex: &pattern.regex, text: replacement, places }.write(out, text, start)
    })
}

/// The arguments of `regexp_replace`.
struct ReplaceArguments<'a> {
    columns: &'a [ArrayRef],
    strings: &'a StringArray,
    replacements: &'a StringArray,
    compiled: PatternCache,
}

impl ReplaceArguments<'_> {
    /// The pattern of a row. `flags`: the column with the flags.
    fn pattern(&mut self, row: usize, flags: usize) -> Result<Rc<CompiledPattern>> {
        let pattern = strings_of(&self.columns[1]).value(row);
        self.compiled.get(pattern, flags_of(self.columns, flags, row)).cloned()
    }
}

fn made(
    columns: &[ArrayRef],
    one: impl Fn(&mut BudgetedStringBuilder, &mut ReplaceArguments, usize) -> Result<()>,
) -> Result<ArrayRef> {
    let (strings, replacements) = (strings_of(&columns[0]), strings_of(&columns[2]));
    let mut replaced = ReplaceArguments { columns, strings, replacements, compiled: PatternCache::default() };
    let mut out = BudgetedStringBuilder::with_rows(strings.len());
    for row in 0..strings.len() {
        if all_valid(columns, row) {
            one(&mut out, &mut replaced, row)?;
            out.end_value();
        } else {
            out.push_null();
        }
    }
    out.finish()
}

pub(crate) fn integer(columns: &[ArrayRef], column: usize, row: usize, otherwise: i32) -> i32 {
    columns.get(column).map_or(otherwise, |values| values.as_primitive::<Int32Type>().value(row))
}

/// The byte position of a character, counted from 1.
pub(crate) fn start_of(text: &str, start: i32) -> Result<usize> {
    let Some(skipped) = usize::try_from(start).ok().and_then(|start| start.checked_sub(1)) else {
        return Err(function_error(INVALID_PARAMETER_VALUE, format!("invalid value for parameter \"start\": {start}")));
    };
    Ok(text.char_indices().nth(skipped).map_or(text.len(), |(byte, _)| byte))
}

#[derive(Clone, Copy)]
enum ReplaceScope {
    All,
    Nth(u32),
}

/// A replacement for matches.
struct Replacement<'a> {
    regex: &'a PgRegex,
    text: &'a str,
    places: ReplaceScope,
}

impl Replacement<'_> {
    /// Writes the text with its matches replaced. `start`: the byte position from which matches count.
    fn write(&self, out: &mut BudgetedStringBuilder, text: &str, start: usize) -> Result<()> {
        let mut copied = 0;
        for (count, captures) in (1..).zip(self.regex.matches(text, start)) {
            let captures = captures?;
            if matches!(self.places, ReplaceScope::Nth(wanted) if count != wanted) {
                continue;
            }
            let found = captures.whole();
            out.push(&text[copied..found.start])?;
            expand(&captures, self.text, out)?;
            copied = found.end;
            if matches!(self.places, ReplaceScope::Nth(_)) {
                break;
            }
        }
        out.push(&text[copied..])
    }
}

/// Expands a replacement: `\1` to `\9` are groups, `\&` is the whole match, `\\` a backslash.
fn expand(captures: &RegexCaptures, replacement: &str, out: &mut BudgetedStringBuilder) -> Result<()> {
    let mut rest = replacement;
    while let Some((before, behind)) = rest.split_once('\\') {
        out.push(before)?;
        let mut characters = behind.chars();
        match characters.next() {
            Some('&') => out.push(captures.text(0).unwrap_or_default())?,
            Some(digit @ '1'..='9') => {
                let group = digit.to_digit(10).and_then(|digit| captures.text(digit as usize));
                out.push(group.unwrap_or_default())?;
            }
            Some('\\') | None => out.push("\\")?,
            Some(other) => {
                out.push("\\")?;
                out.push(other.encode_utf8(&mut [0; 4]))?;
            }
        }
        rest = characters.as_str();
    }
    out.push(rest)
}

fn splits(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patterns) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let mut compiled = PatternCache::default();
    let mut arrays = ListBuilder::new(StringBuilder::new());
    for row in 0..texts.len() {
        if !all_valid(columns, row) {
            arrays.append_null();
            continue;
        }
        let pattern = compiled.get(patterns.value(row), flags_of(columns, 2, row))?;
        no_global(pattern, "regexp_split_to_array")?;
        for part in split(&pattern.regex, texts.value(row))? {
            arrays.values().append_value(part);
        }
        arrays.append(true);
    }
    Ok(Arc::new(arrays.finish()))
}

/// Splits a text at its matches. Empty matches at the ends of the text, or directly after another match, do not split.
fn split<'a>(regex: &PgRegex, text: &'a str) -> Result<Vec<&'a str>> {
    let (mut parts, mut start) = (Vec::new(), 0);
    for found in regex.matches(text, 0) {
        let found = found?.whole();
        if found.is_empty() && (found.start == start || found.start == text.len()) {
            continue;
        }
        parts.push(&text[start..found.start]);
        start = found.end;
    }
    parts.push(&text[start..]);
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replace_all(text: &str, pattern: &str, replacement: &str, flags: &str) -> String {
        let pattern = compile(pattern, flags).unwrap();
        let places = if pattern.is_global { ReplaceScope::All } else { ReplaceScope::Nth(1) };
        replace(&Replacement { regex: &pattern.regex, text: replacement, places }, text, 0)
    }

    fn replace(replacement: &Replacement, text: &str, start: usize) -> String {
        let mut out = BudgetedStringBuilder::with_rows(1);
        replacement.write(&mut out, text, start).unwrap();
        out.end_value();
        out.finish().unwrap().as_string::<i32>().value(0).to_owned()
    }

    #[test]
    fn matches_are_replaced() {
        assert_eq!(replace_all("foobarbaz", "b..", "X", ""), "fooXbaz");
        assert_eq!(replace_all("foobarbaz", "b..", "X", "g"), "fooXX");
        assert_eq!(replace_all("foobarbaz", "b(..)", "X\\1Y", "g"), "fooXarYXazY");
        assert_eq!(replace_all("Thomas", ".[mN]a.", "M", ""), "ThM");
        assert_eq!(replace_all("aBc", "b", "<\\&>", "i"), "a<B>c");
        assert_eq!(replace_all("a.b", ".", "-", "gq"), "a-b");
        assert_eq!(replace_all("abc", "", "-", "g"), "-a-b-c-");
        assert_eq!(replace_all("a\nb", "a.b", "x", ""), "x");
        assert_eq!(replace_all("a\nb", "a.b", "x", "n"), "a\nb");
        assert_eq!(replace_all("one two", "\\mt", "T", ""), "one Two");
        assert_eq!(replace_all("a[b]&c", "[][&]", "-", "g"), "a-b--c");
        assert_eq!(replace_all("a1 b2", "[[:digit:]&&]", "#", "g"), "a# b#");
        let regex = compile("a|e|i|o|u", "i").unwrap().regex;
        let third = Replacement { regex: &regex, text: "X", places: ReplaceScope::Nth(3) };
        assert_eq!(replace(&third, "A PostgreSQL function", 0), "A PostgrXSQL function");
    }

    #[test]
    fn strings_are_split_at_matches() {
        let check = |text, pattern, expected: &[&str]| {
            assert_eq!(split(&compile(pattern, "").unwrap().regex, text).unwrap(), expected, "{text} at {pattern}");
        };
        check("hello world", "\\s+", &["hello", "world"]);
        check("abc", "\\s*", &["a", "b", "c"]);
        check("the quick", "\\s*", &["t", "h", "e", "q", "u", "i", "c", "k"]);
        check("", ",", &[""]);
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        assert!(compile("(", "").is_err() && compile("a", "z").is_err() && compile("(a)\\2", "").is_err());
        assert!(start_of("abc", 0).is_err());
        assert_eq!(start_of("é1", 2).unwrap(), 2);
    }
}
