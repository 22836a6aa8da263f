//! `unistr`: a text with escapes for characters, which are `\XXXX`, `\+XXXXXX`, `\uXXXX` and `\UXXXXXXXX`.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{INVALID_PARAMETER_VALUE, SYNTAX_ERROR};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    static FORMS: &[FunctionForm] = &[FunctionForm::new(&[FormType::Text], FormType::Text, unescape_strings)];
    of_forms(&[("unistr", FORMS)])
}

fn unescape_strings(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let texts = strings_of(&columns[0]).iter().map(|text| text.map(unescaped).transpose());
    Ok(Arc::new(texts.collect::<Result<StringArray>>()?))
}

/// The text is collected as UTF-16, since two escapes may be the halves of one character.
fn unescaped(mut text: &str) -> Result<String> {
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    while let Some((before, escape)) = text.split_once('\\') {
        units.extend(before.encode_utf16());
        let code;
        (code, text) = escape.strip_prefix('\\').map_or_else(|| code_of(escape), |rest| Ok(('\\'.into(), rest)))?;
        match (u16::try_from(code), char::from_u32(code)) {
            (Ok(unit @ 1..), _) => units.push(unit),
            (Err(_), Some(character)) => units.extend_from_slice(character.encode_utf16(&mut [0; 2])),
            _ => {
                return Err(function_error(INVALID_PARAMETER_VALUE, format!("invalid Unicode code point: {code:04X}")));
            }
        }
    }
    units.extend(text.encode_utf16());
    String::from_utf16(&units).map_err(|_| function_error(SYNTAX_ERROR, "invalid Unicode surrogate pair"))
}

/// The code after a backslash, and the rest of the text.
fn code_of(escape: &str) -> Result<(u32, &str)> {
    let read = |(mark, count): (&str, usize)| {
        let (digits, rest) = escape.strip_prefix(mark)?.split_at_checked(count)?;
        Some((u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))?, rest))
    };
    let found = [("", 4), ("u", 4), ("+", 6), ("U", 8)].into_iter().find_map(read);
    found.ok_or_else(|| function_error(SYNTAX_ERROR, "invalid Unicode escape"))
}
