//! `similar_to_escape`: the regular expression for a pattern of SIMILAR TO. `%` matches any text and `_` any character.
//! `| * + ? { } ( ) [ ]` mean the same as in regular expressions. The whole text must match.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, StringArray};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{INVALID_ESCAPE_SEQUENCE, INVALID_USE_OF_ESCAPE_CHARACTER};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::Text;
    static FORMS: &[FunctionForm] =
        &[FunctionForm::new(&[Text], Text, expressions), FunctionForm::new(&[Text, Text], Text, expressions)];
    of_forms(&[("similar_to_escape", FORMS)])
}

fn expressions(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let one = |row: usize| {
        let escape = || columns.get(1).map_or("\\", |escapes| strings_of(escapes).value(row));
        all_valid(columns, row).then(|| expression(strings_of(&columns[0]).value(row), escape())).transpose()
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<StringArray>>()?))
}

fn expression(pattern: &str, escape: &str) -> Result<String> {
    if escape.chars().count() > 1 {
        return Err(function_error(INVALID_ESCAPE_SEQUENCE, "invalid escape string"));
    }
    let (mut parts, mut part, mut in_class) = (Vec::new(), String::new(), false);
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            _ if escape.starts_with(character) => match characters.next() {
                Some('"') if !in_class => parts.push(std::mem::take(&mut part)),
                Some(next) => part.extend(['\\', next]),
                None => {}
            },
            '\\' => part.push_str("\\\\"),
            '[' | ']' => {
                in_class = character == '[';
                part.push(character);
            }
            _ if in_class => part.push(character),
            '%' => part.push_str(".*"),
            '_' => part.push('.'),
            '(' => part.push_str("(?:"),
            '.' | '^' | '$' => part.extend(['\\', character]),
            _ => part.push(character),
        }
    }
    // `substring` returns the text between the separators. The text before them is as short as possible.
    match parts.as_slice() {
        [] => Ok(format!("^(?:{part})$")),
        [before] => Ok(format!("^(?:{before}){{1,1}}?({part})$")),
        [before, wanted] => Ok(format!("^(?:{before}){{1,1}}?({wanted}){{1,1}}(?:{part})$")),
        _ => Err(function_error(
            INVALID_USE_OF_ESCAPE_CHARACTER,
            "SQL regular expression may not contain more than two escape-double-quote separators",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::regexp::{PgRegex, RegexOptions};

    #[test]
    fn patterns_match_the_whole_text() {
        let check = |pattern: &str, regex: &str| assert_eq!(expression(pattern, "\\").unwrap(), regex);
        check("(a|b)_%", "^(?:(?:a|b)..*)$");
        check("a.b\\%", "^(?:a\\.b\\%)$");
        check("[a-c%]x", "^(?:[a-c%]x)$");
        assert!(expression("a", "ab").is_err());
    }

    #[test]
    fn separators_mark_the_earliest_part() {
        let regex = PgRegex::try_new(&expression("%#\"o+b_#\"%", "#").unwrap(), RegexOptions::default()).unwrap();
        assert_eq!(regex.nth("foobar", 0, 0).unwrap().unwrap().text(1), Some("ooba"));
    }
}
