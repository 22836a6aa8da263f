//! Parts of strings and bytes by position: `substr`, `substring`, `overlay`, `left`, `right`. Also `length` and `chr`.
//! Positions in a string count characters, from 1.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, Int32Array, StringArray};
use arrow::datatypes::{DataType, Int32Type};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{
    INVALID_PARAMETER_VALUE, NUMERIC_VALUE_OUT_OF_RANGE, PROGRAM_LIMIT_EXCEEDED, SUBSTRING_ERROR,
};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Bytes, Integer, Text};
    static PART: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Integer], Text, text_parts),
        FunctionForm::new(&[Text, Integer, Integer], Text, text_parts),
        FunctionForm::new(&[Bytes, Integer], Bytes, byte_parts),
        FunctionForm::new(&[Bytes, Integer, Integer], Bytes, byte_parts),
    ];
    static OVERLAY: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Text, Integer], Text, overlaid),
        FunctionForm::new(&[Text, Text, Integer, Integer], Text, overlaid),
    ];
    static LENGTH: &[FunctionForm] =
        &[FunctionForm::new(&[Text], Integer, lengths).total(), FunctionForm::new(&[Bytes], Integer, lengths).total()];
    static CHARACTER: &[FunctionForm] = &[FunctionForm::new(&[Integer], Text, characters)];
    static LEFT: &[FunctionForm] = &[FunctionForm::new(&[Text, Integer], Text, |columns| ends(columns, left)).total()];
    static RIGHT: &[FunctionForm] =
        &[FunctionForm::new(&[Text, Integer], Text, |columns| ends(columns, right)).total()];
    of_forms(&[
        ("substr", PART),
        ("substring", PART),
        ("overlay", OVERLAY),
        ("length", LENGTH),
        ("chr", CHARACTER),
        ("left", LEFT),
        ("right", RIGHT),
    ])
}

/// A part of a value, from the position `start` up to the one before `end`. `start` may lie before the beginning of the
/// value.
#[derive(Clone, Copy, Debug, PartialEq)]
struct SubstringRange {
    start: i64,
    end: i64,
}

impl SubstringRange {
    fn try_new(start: i32, length: Option<i32>) -> Result<Self> {
        let start = i64::from(start);
        match length {
            Some(length) if length < 0 => Err(function_error(SUBSTRING_ERROR, "negative substring length not allowed")),
            Some(length) => Ok(Self { start, end: start + i64::from(length) }),
            None => Ok(Self { start, end: i64::MAX }),
        }
    }

    /// The part for a row, from the arguments after the value.
    fn of(columns: &[ArrayRef], row: usize) -> Result<Self> {
        let number = |column: &ArrayRef| column.as_primitive::<Int32Type>().value(row);
        let [_, start, length @ ..] = columns else { return internal_err!("a part without a start") };
        Self::try_new(number(start), length.first().map(number))
    }

    /// Number of characters before the part, and number of characters in it.
    fn counts(self) -> (usize, usize) {
        let first = self.start.max(1);
        let count = |number: i64| usize::try_from(number).unwrap_or(0);
        (count(first - 1), count(self.end.saturating_sub(first)))
    }

    fn of_text(self, text: &str) -> &str {
        let (skipped, taken) = self.counts();
        let start = place_of(text, skipped);
        let rest = &text[start..];
        &rest[..place_of(rest, taken)]
    }

    fn of_bytes(self, bytes: &[u8]) -> &[u8] {
        let (skipped, taken) = self.counts();
        let rest = bytes.get(skipped..).unwrap_or_default();
        rest.get(..taken).unwrap_or(rest)
    }
}

/// The byte position of a character, counted from 0; the end of the text if it is shorter.
fn place_of(text: &str, character: usize) -> usize {
    if character >= text.len() {
        return text.len();
    }
    // In ASCII text, each character is one byte.
    if text.as_bytes()[..character].is_ascii() {
        return character;
    }
    text.char_indices().nth(character).map_or(text.len(), |(place, _)| place)
}

fn ends(columns: &[ArrayRef], end: fn(&str, i32) -> &str) -> Result<ArrayRef> {
    let (texts, counts) = (strings_of(&columns[0]), columns[1].as_primitive::<Int32Type>());
    let one = |(text, count): (Option<_>, Option<_>)| text.zip(count).map(|(text, count)| end(text, count));
    Ok(Arc::new(texts.iter().zip(counts).map(one).collect::<StringArray>()))
}

/// The first `count` characters. A negative `count` leaves out that many at the end.
fn left(text: &str, count: i32) -> &str {
    &text[..border(text, count)]
}

/// The last `count` characters. A negative `count` leaves out that many at the beginning.
fn right(text: &str, count: i32) -> &str {
    if count == 0 { "" } else { &text[border(text, count.saturating_neg())..] }
}

/// The byte position after the first `count` characters. For a negative `count`, the position before that many
/// characters at the end.
fn border(text: &str, count: i32) -> usize {
    let characters = count.unsigned_abs() as usize;
    if count >= 0 {
        return place_of(text, characters);
    }
    text.char_indices().rev().nth(characters - 1).map_or(0, |(place, _)| place)
}

fn text_parts(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let texts = strings_of(&columns[0]);
    let one = |row: usize| {
        let part = all_valid(columns, row).then(|| SubstringRange::of(columns, row)).transpose()?;
        Ok(part.map(|part| part.of_text(texts.value(row))))
    };
    Ok(Arc::new((0..texts.len()).map(one).collect::<Result<StringArray>>()?))
}

fn byte_parts(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = columns[0].as_binary::<i32>();
    let one = |row: usize| {
        let part = all_valid(columns, row).then(|| SubstringRange::of(columns, row)).transpose()?;
        Ok(part.map(|part| part.of_bytes(values.value(row))))
    };
    Ok(Arc::new((0..values.len()).map(one).collect::<Result<BinaryArray>>()?))
}

fn overlaid(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patches) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let number = |column: &ArrayRef, row: usize| column.as_primitive::<Int32Type>().value(row);
    let one = |row: usize| -> Result<Option<String>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        let length = columns.get(3).map(|length| number(length, row));
        overlay(texts.value(row), patches.value(row), number(&columns[2], row), length).map(Some)
    };
    Ok(Arc::new((0..texts.len()).map(one).collect::<Result<StringArray>>()?))
}

/// Replaces `length` characters from `start` on by `patch`. Without a length, as many characters as `patch` has.
fn overlay(text: &str, patch: &str, start: i32, length: Option<i32>) -> Result<String> {
    if start <= 0 {
        return Err(function_error(SUBSTRING_ERROR, "negative substring length not allowed"));
    }
    let length = length.unwrap_or_else(|| i32::try_from(patch.chars().count()).unwrap_or(i32::MAX));
    let Some(end) = start.checked_add(length) else {
        return Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range"));
    };
    let before = SubstringRange::try_new(1, Some(start - 1))?.of_text(text);
    let behind = SubstringRange::try_new(end, None)?.of_text(text);
    Ok([before, patch, behind].concat())
}

fn lengths(columns: &[ArrayRef]) -> Result<ArrayRef> {
    // An array has 32-bit offsets, so the length of a value fits an i32.
    let lengths: Int32Array = match columns[0].data_type() {
        DataType::Binary => columns[0].as_binary::<i32>().iter().map(|v| v.map(|v| v.len() as i32)).collect(),
        _ if strings_of(&columns[0]).is_ascii() => {
            let lengths = strings_of(&columns[0]).offsets().lengths().map(|length| length as i32);
            Int32Array::new(lengths.collect(), columns[0].nulls().cloned())
        }
        _ => strings_of(&columns[0]).iter().map(|text| text.map(|text| text.chars().count() as i32)).collect(),
    };
    Ok(Arc::new(lengths))
}

fn characters(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let codes = columns[0].as_primitive::<Int32Type>().iter();
    Ok(Arc::new(codes.map(|code| code.map(character).transpose()).collect::<Result<StringArray>>()?))
}

fn character(code: i32) -> Result<String> {
    let Ok(code) = u32::try_from(code) else {
        return Err(function_error(INVALID_PARAMETER_VALUE, "character number must be positive"));
    };
    match char::from_u32(code) {
        Some('\0') => Err(function_error(PROGRAM_LIMIT_EXCEEDED, "null character not permitted")),
        Some(character) => Ok(character.to_string()),
        None if code > u32::from(char::MAX) => {
            Err(function_error(PROGRAM_LIMIT_EXCEEDED, format!("requested character too large for encoding: {code}")))
        }
        None => {
            Err(function_error(PROGRAM_LIMIT_EXCEEDED, format!("requested character not valid for encoding: {code}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn left_and_right_count_characters() {
        assert_eq!((left("éàü", 2), left("éàü", -1), left("ab", 5), left("ab", -5)), ("éà", "éà", "ab", ""));
        assert_eq!((right("éàü", 2), right("éàü", -1), right("ab", 5), right("ab", -5)), ("àü", "àü", "ab", ""));
        assert_eq!((left("ab", 0), right("ab", 0), right("ab", i32::MIN)), ("", "", ""));
    }

    #[test]
    fn parts_are_counted_in_characters() {
        let part = |start, length| SubstringRange::try_new(start, length).unwrap();
        let check = |start, length, expected: &str| {
            assert_eq!(part(start, length).of_text("aébc"), expected, "{start} {length:?}");
        };
        check(2, Some(2), "éb");
        check(3, None, "bc");
        check(-1, Some(3), "a");
        check(0, Some(1), "");
        check(9, None, "");
        check(1, Some(i32::MAX), "aébc");
        check(i32::MAX, Some(i32::MAX), "");
        check(i32::MIN, Some(i32::MAX), "");
        assert_eq!(part(2, Some(1)).of_bytes(&[1, 2, 3]), [2]);
        assert_eq!(part(5, None).of_bytes(&[1, 2, 3]), [0_u8; 0]);
        assert!(SubstringRange::try_new(1, Some(-1)).is_err());
    }

    #[test]
    fn overlay_replaces_a_substring() {
        assert_eq!(overlay("Txxxxas", "hom", 2, Some(4)).unwrap(), "Thomas");
        assert_eq!(overlay("abcdef", "xyz", 2, None).unwrap(), "axyzef");
        assert_eq!(overlay("abc", "x", 2, Some(-1)).unwrap(), "axabc");
        assert!(overlay("abc", "x", 0, None).is_err() && overlay("abc", "x", 2, Some(i32::MAX)).is_err());
    }

    #[test]
    fn characters_have_codes() {
        assert_eq!((character(65).unwrap(), character(0xe9).unwrap()), ("A".to_owned(), "é".to_owned()));
        for code in [-1, 0, 0xd800, 0x0011_0000] {
            assert!(character(code).is_err(), "{code}");
        }
    }
}
