//! Functions that build strings, as in PostgreSQL: `repeat`, `lpad`, `rpad`, `replace`, `concat`, `concat_ws`,
//! `array_to_string`, `split_part`, `string_to_array`, `to_hex` and `md5`. The size of a result is checked before it is
//! built.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListBuilder, StringArray, StringBuilder};
use arrow::datatypes::{DataType, Int32Type, Int64Type};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::ScalarUDF;
use md5::{Digest, Md5};
use meridian_types::arrays::escape;
use meridian_types::sqlstate::INVALID_PARAMETER_VALUE;

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};
use crate::string_budget::BudgetedStringBuilder;

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Any, Array, BigInt, Bytes, Integer, Text};
    static REPEAT: &[FunctionForm] = &[FunctionForm::new(&[Text, BigInt], Text, repeated)];
    static LPAD: &[FunctionForm] = &[
        FunctionForm::new(&[Text, BigInt], Text, |columns| padded(columns, Side::Left)),
        FunctionForm::new(&[Text, BigInt, Text], Text, |columns| padded(columns, Side::Left)),
    ];
    static RPAD: &[FunctionForm] = &[
        FunctionForm::new(&[Text, BigInt], Text, |columns| padded(columns, Side::Right)),
        FunctionForm::new(&[Text, BigInt, Text], Text, |columns| padded(columns, Side::Right)),
    ];
    static REPLACE: &[FunctionForm] = &[FunctionForm::new(&[Text, Text, Text], Text, replaced)];
    // The planner has converted the values to strings.
    static CONCAT: &[FunctionForm] = &[FunctionForm::repeated(&[Any], Text, concatenated)];
    static CONCAT_WITH: &[FunctionForm] = &[FunctionForm::repeated(&[Text, Any], Text, joined_values)];
    static TWO: &[FunctionForm] = &[FunctionForm::new(&[Text, Text], Text, chained)];
    static JOIN: &[FunctionForm] =
        &[FunctionForm::new(&[Array, Text], Text, joined), FunctionForm::new(&[Array, Text, Text], Text, joined)];
    static SPLIT_PART: &[FunctionForm] = &[FunctionForm::new(&[Text, Text, BigInt], Text, split_parts)];
    static TO_ARRAY: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Text], FormType::Texts, to_arrays),
        FunctionForm::new(&[Text, Text, Text], FormType::Texts, to_arrays),
    ];
    static TO_TABLE: &[FunctionForm] = &[
        FunctionForm::new(&[Text, Text], FormType::Texts, to_sets),
        FunctionForm::new(&[Text, Text, Text], FormType::Texts, to_sets),
    ];
    static TO_HEX: &[FunctionForm] =
        &[FunctionForm::new(&[Integer], Text, to_hex), FunctionForm::new(&[BigInt], Text, to_hex)];
    static MD5: &[FunctionForm] = &[
        FunctionForm::new(&[Text], Text, md5_of_strings).total(),
        FunctionForm::new(&[Bytes], Text, md5_of_bytes).total(),
    ];
    of_forms(&[
        ("repeat", REPEAT),
        ("lpad", LPAD),
        ("rpad", RPAD),
        ("replace", REPLACE),
        ("concat", CONCAT),
        ("concat_ws", CONCAT_WITH),
        ("text_concat", TWO),
        ("array_to_string", JOIN),
        ("split_part", SPLIT_PART),
        ("string_to_array", TO_ARRAY),
        ("string_to_table", TO_TABLE),
        ("to_hex", TO_HEX),
        ("md5", MD5),
    ])
}

/// Builds a text for each row without NULL.
fn made(
    columns: &[ArrayRef],
    mut one: impl FnMut(&mut BudgetedStringBuilder, usize) -> Result<()>,
) -> Result<ArrayRef> {
    let rows = columns[0].len();
    let mut texts = BudgetedStringBuilder::with_rows(rows);
    for row in 0..rows {
        if all_valid(columns, row) {
            one(&mut texts, row)?;
            texts.end_value();
        } else {
            texts.push_null();
        }
    }
    texts.finish()
}

fn repeated(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, counts) = (strings_of(&columns[0]), columns[1].as_primitive::<Int64Type>());
    made(columns, |out, row| out.push_repeated(texts.value(row), usize::try_from(counts.value(row)).unwrap_or(0)))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Left,
    Right,
}

fn padded(columns: &[ArrayRef], side: Side) -> Result<ArrayRef> {
    let (texts, lengths) = (strings_of(&columns[0]), columns[1].as_primitive::<Int64Type>());
    let fills = columns.get(2).map(strings_of);
    made(columns, |out, row| {
        let fill = fills.map_or(" ", |fills| fills.value(row));
        pad(out, texts.value(row), usize::try_from(lengths.value(row)).unwrap_or(0), fill, side)
    })
}

/// Pads or cuts a text to `length` characters.
fn pad(out: &mut BudgetedStringBuilder, text: &str, length: usize, fill: &str, side: Side) -> Result<()> {
    let missing = length.saturating_sub(text.chars().count());
    if missing == 0 || fill.is_empty() {
        let end = text.char_indices().nth(length).map_or(text.len(), |(end, _)| end);
        return out.push(&text[..end]);
    }
    if side == Side::Right {
        out.push(text)?;
    }
    let width = fill.chars().count();
    out.push_repeated(fill, missing / width)?;
    let end = fill.char_indices().nth(missing % width).map_or(0, |(end, _)| end);
    out.push(&fill[..end])?;
    if side == Side::Left { out.push(text) } else { Ok(()) }
}

fn replaced(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let [texts, patterns, replacements] = [0, 1, 2].map(|column: usize| strings_of(&columns[column]));
    made(columns, |out, row| {
        let (text, pattern, replacement) = (texts.value(row), patterns.value(row), replacements.value(row));
        if pattern.is_empty() {
            return out.push(text);
        }
        let mut parts = text.split(pattern);
        out.push(parts.next().unwrap_or_default())?;
        parts.try_for_each(|part| out.push(replacement).and_then(|()| out.push(part)))
    })
}

/// `||`: concatenates two strings.
fn chained(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (left, right) = (strings_of(&columns[0]), strings_of(&columns[1]));
    made(columns, |out, row| out.push(left.value(row)).and_then(|()| out.push(right.value(row))))
}

/// `concat`: all values without NULLs.
fn concatenated(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values: Vec<_> = columns.iter().map(strings_of).collect();
    let mut texts = BudgetedStringBuilder::with_rows(columns[0].len());
    for row in 0..columns[0].len() {
        for column in values.iter().filter(|column| column.is_valid(row)) {
            texts.push(column.value(row))?;
        }
        texts.end_value();
    }
    texts.finish()
}

/// `concat_ws`: all values without NULLs, with the first argument between them.
fn joined_values(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (delimiters, values) = (strings_of(&columns[0]), columns[1..].iter().map(strings_of).collect::<Vec<_>>());
    made(&columns[..1], |out, row| {
        let values = values.iter().filter(|column| column.is_valid(row)).map(|column| column.value(row));
        join(out, values, delimiters.value(row))
    })
}

fn join<'a>(out: &mut BudgetedStringBuilder, values: impl Iterator<Item = &'a str>, delimiter: &str) -> Result<()> {
    for (place, value) in values.enumerate() {
        if place > 0 {
            out.push(delimiter)?;
        }
        out.push(value)?;
    }
    Ok(())
}

/// `array_to_string`: the elements with a delimiter between them. The planner has converted the array to `text[]`. A
/// NULL is left out, or replaced by the third argument.
fn joined(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (lists, delimiters) = (columns[0].as_list::<i32>(), strings_of(&columns[1]));
    let nulls = columns.get(2).map(strings_of);
    made(&columns[..2], |out, row| {
        let null = nulls.filter(|nulls| nulls.is_valid(row)).map(|nulls| nulls.value(row));
        let elements = lists.value(row);
        let Some(texts) = elements.as_string_opt::<i32>() else { return internal_err!("array_to_string needs text") };
        join(out, texts.iter().filter_map(|text| text.or(null)), delimiters.value(row))
    })
}

fn split_parts(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, delimiters) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let numbers = columns[2].as_primitive::<Int64Type>();
    made(columns, |out, row| out.push(split_part(texts.value(row), delimiters.value(row), numbers.value(row))?))
}

fn split_part<'a>(text: &'a str, delimiter: &str, number: i64) -> Result<&'a str> {
    let Some(place) = number.unsigned_abs().checked_sub(1).and_then(|place| usize::try_from(place).ok()) else {
        return Err(function_error(INVALID_PARAMETER_VALUE, "field position must not be zero"));
    };
    let part = match (delimiter.is_empty() || text.is_empty(), number < 0) {
        // With an empty delimiter or text, the whole text is the only part.
        (true, _) => (place == 0).then_some(text),
        (false, false) => text.split(delimiter).nth(place),
        // `rsplit` would not do: it finds overlapping delimiters from the end.
        (false, true) => {
            let parts: Vec<_> = text.split(delimiter).collect();
            parts.len().checked_sub(place.saturating_add(1)).map(|place| parts[place])
        }
    };
    Ok(part.unwrap_or_default())
}

fn to_arrays(columns: &[ArrayRef]) -> Result<ArrayRef> {
    Ok(Arc::new(escape(to_sets(columns)?.as_list::<i32>().clone())?))
}

fn to_sets(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, delimiters) = (strings_of(&columns[0]), strings_of(&columns[1]));
    let nulls = columns.get(2).map(strings_of);
    let mut arrays = ListBuilder::new(StringBuilder::new());
    for row in 0..texts.len() {
        if texts.is_null(row) {
            arrays.append_null();
            continue;
        }
        let delimiter = delimiters.is_valid(row).then(|| delimiters.value(row));
        let null = nulls.filter(|nulls| nulls.is_valid(row)).map(|nulls| nulls.value(row));
        each_part(texts.value(row), delimiter, |part| {
            arrays.values().append_option((Some(part) != null).then_some(part));
        });
        arrays.append(true);
    }
    Ok(Arc::new(arrays.finish()))
}

/// Splits a text at the delimiter, or into characters if the delimiter is NULL. An empty text has no parts.
fn each_part(text: &str, delimiter: Option<&str>, mut take: impl FnMut(&str)) {
    match delimiter {
        _ if text.is_empty() => {}
        None => text.char_indices().for_each(|(start, c)| take(&text[start..start + c.len_utf8()])),
        Some("") => take(text),
        Some(delimiter) => text.split(delimiter).for_each(take),
    }
}

fn to_hex(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let hex: StringArray = match columns[0].data_type() {
        DataType::Int32 => {
            columns[0].as_primitive::<Int32Type>().iter().map(|value| value.map(|value| format!("{value:x}"))).collect()
        }
        _ => {
            columns[0].as_primitive::<Int64Type>().iter().map(|value| value.map(|value| format!("{value:x}"))).collect()
        }
    };
    Ok(Arc::new(hex))
}

fn md5_of_strings(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let digests = strings_of(&columns[0]).iter().map(|text| text.map(|text| hex_digest(text.as_bytes())));
    Ok(Arc::new(digests.collect::<StringArray>()))
}

fn md5_of_bytes(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let digests = columns[0].as_binary::<i32>().iter().map(|bytes| bytes.map(hex_digest));
    Ok(Arc::new(digests.collect::<StringArray>()))
}

fn hex_digest(bytes: &[u8]) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(bytes).into()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use arrow::array::Int64Array;
    use datafusion::common::DataFusionError;

    use super::*;

    fn string_array(values: &[&str]) -> ArrayRef {
        Arc::new(StringArray::from(values.to_vec()))
    }

    fn only(made: Result<ArrayRef>) -> String {
        made.unwrap().as_string::<i32>().value(0).to_owned()
    }

    #[test]
    fn parts_are_counted_from_both_ends() {
        let check =
            |number, expected: &str| assert_eq!(split_part("a,b,c", ",", number).unwrap(), expected, "{number}");
        check(1, "a");
        check(3, "c");
        check(4, "");
        check(-1, "c");
        check(-3, "a");
        check(-4, "");
        check(i64::MIN, "");
        assert!(split_part("a", ",", 0).is_err());
        assert_eq!(split_part("abc", "", 1).unwrap(), "abc");
        assert_eq!(split_part("", ",", 1).unwrap(), "");
    }

    #[test]
    fn strings_are_padded_or_truncated() {
        let padded = |text: &str, length, fill: &str, side| {
            let mut out = BudgetedStringBuilder::with_rows(1);
            pad(&mut out, text, length, fill, side).unwrap();
            out.end_value();
            only(out.finish())
        };
        assert_eq!(padded("hi", 5, "xy", Side::Left), "xyxhi");
        assert_eq!(padded("hi", 5, "xy", Side::Right), "hixyx");
        assert_eq!(padded("hi", 4, "é", Side::Left), "ééhi");
        assert_eq!(padded("éhi", 2, " ", Side::Left), "éh");
        assert_eq!(padded("hi", 0, " ", Side::Left), "");
        assert_eq!(padded("hi", 5, "", Side::Left), "hi");
    }

    #[test]
    fn results_respect_the_value_size_limit() {
        let count = |count: i64| -> ArrayRef { Arc::new(Int64Array::from(vec![count])) };
        assert_eq!(only(repeated(&[string_array(&["ab"]), count(3)])), "ababab");
        assert_eq!(only(repeated(&[string_array(&["ab"]), count(-3)])), "");
        let rejected = repeated(&[string_array(&["ab"]), count(i64::MAX)]);
        assert_matches!(rejected, Err(DataFusionError::External(_)));
        assert!(padded(&[string_array(&["ab"]), count(2_000_000_000)], Side::Left).is_err());
    }

    #[test]
    fn strings_are_replaced_and_joined() {
        assert_eq!(only(replaced(&[string_array(&["aXbX"]), string_array(&["X"]), string_array(&["--"])])), "a--b--");
        assert_eq!(only(replaced(&[string_array(&["abc"]), string_array(&[""]), string_array(&["x"])])), "abc");
        assert_eq!(only(chained(&[string_array(&["a"]), string_array(&["b"])])), "ab");
        let null: ArrayRef = Arc::new(StringArray::new_null(1));
        assert_eq!(only(concatenated(&[string_array(&["a"]), Arc::clone(&null), string_array(&["b"])])), "ab");
        assert_eq!(
            only(joined_values(&[string_array(&[", "]), string_array(&["a"]), null, string_array(&["b"])])),
            "a, b"
        );
    }

    #[test]
    fn strings_are_split_into_arrays() {
        let parts = |text: &str, delimiter| {
            let mut parts = Vec::new();
            each_part(text, delimiter, |part| parts.push(part.to_owned()));
            parts
        };
        assert_eq!(parts("xx~^~yy~^~zz", Some("~^~")), ["xx", "yy", "zz"]);
        assert_eq!(parts("aé", None), ["a", "é"]);
        assert_eq!(parts("abc", Some("")), ["abc"]);
        assert!(parts("", Some(",")).is_empty());
    }
}
