//! The order of jsonb (<https://www.postgresql.org/docs/15/datatype-json.html#JSON-INDEXING>) as bytes that compare
//! alike, and are equal for equal values: `1` and `1.0`. The planner compares, groups and sorts by them.
//!
//! | value | bytes |
//! |---|---|
//! | `[]` that is in nothing else | 0 |
//! | null | 1 |
//! | string | 2, the string, 0 |
//! | number | 3, its sign, exponent and digits |
//! | false, true | 4, 0 or 1 |
//! | array | 5, the count of its elements, the elements |
//! | object | 6, the count of its members, each as a string without its 2, and the value |

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryBuilder};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;

use super::value::{JsonTree, parse, trimmed};
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};

/// Signs of numbers.
const NEGATIVE: u8 = 1;
const ZERO: u8 = 2;
const POSITIVE: u8 = 3;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static ORDER: &[FunctionForm] = &[FunctionForm::new(&[FormType::Jsonb], FormType::Bytes, orders).total()];
    of_forms(&[("jsonb_order", ORDER)])
}

pub(crate) fn orders(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let texts = strings_of(&columns[0]);
    let mut keys = BinaryBuilder::with_capacity(texts.len(), texts.value_data().len());
    let mut key = Vec::new();
    for text in texts {
        let Some(text) = text else {
            keys.append_null();
            continue;
        };
        key.clear();
        match parse(text)? {
            JsonTree::Array(elements) if elements.is_empty() => key.push(0),
            value => write_key(&value, &mut key),
        }
        keys.append_value(&key);
    }
    Ok(Arc::new(keys.finish()))
}

fn write_key(value: &JsonTree, key: &mut Vec<u8>) {
    // A jsonb string cannot contain a zero byte.
    let write_text = |text: &str, key: &mut Vec<u8>| {
        key.extend_from_slice(text.as_bytes());
        key.push(0);
    };
    // A text has at most 2^30 bytes, so the count fits a u32.
    let write_count = |count: usize, key: &mut Vec<u8>| key.extend_from_slice(&(count as u32).to_be_bytes());
    match value {
        JsonTree::Null => key.push(1),
        JsonTree::String(text) => {
            key.push(2);
            write_text(&text.text(), key);
        }
        JsonTree::Number(number) => {
            key.push(3);
            write_number(number, key);
        }
        JsonTree::Bool(value) => key.extend_from_slice(&[4, u8::from(*value)]),
        JsonTree::Array(elements) => {
            key.push(5);
            write_count(elements.len(), key);
            elements.iter().for_each(|element| write_key(element, key));
        }
        JsonTree::Object(members) => {
            key.push(6);
            write_count(members.len(), key);
            for (name, value) in members {
                write_text(&name.text(), key);
                write_key(value, key);
            }
        }
    }
}

/// Writes a number as exponent and digits: `0.00123` is 0.123 x 10^-2. Each digit is increased by one, so that 0 can
/// end them. For a negative number, all bits are inverted.
fn write_number(number: &str, key: &mut Vec<u8>) {
    let (is_negative, number) = match number.strip_prefix('-') {
        Some(number) => (true, number),
        None => (false, number),
    };
    let number = trimmed(number);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole = whole.trim_start_matches('0');
    let zeros = if whole.is_empty() { fraction.len() - fraction.trim_start_matches('0').len() } else { 0 };
    let digits = format!("{whole}{}", &fraction[zeros..]);
    let digits = digits.trim_end_matches('0');
    if digits.is_empty() {
        return key.push(ZERO);
    }
    // A text has at most 2^30 bytes, so the exponent fits an i32.
    let exponent = whole.len() as i32 - zeros as i32;
    key.push(if is_negative { NEGATIVE } else { POSITIVE });
    let start = key.len();
    key.extend_from_slice(&(exponent ^ i32::MIN).to_be_bytes());
    key.extend(digits.bytes().map(|digit| digit - b'0' + 1));
    key.push(0);
    if is_negative {
        key[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, StringArray};

    use super::*;

    fn keys(texts: &[&str]) -> Vec<Vec<u8>> {
        let column: ArrayRef = Arc::new(StringArray::from(texts.to_vec()));
        orders(&[column]).unwrap().as_binary::<i32>().iter().map(|key| key.unwrap().to_vec()).collect()
    }

    #[test]
    fn values_have_postgresqls_order() {
        let keys = keys(&[
            "[]",
            "null",
            "\"\"",
            "\"a\"",
            "\"ab\"",
            "\"b\"",
            "-100",
            "-20",
            "-1.5",
            "-1.45",
            "-0.001",
            "0",
            "0.0009",
            "0.001",
            "0.5",
            "1",
            "1.5",
            "2",
            "10",
            "false",
            "true",
            "[1]",
            "[[]]",
            "[{}]",
            "[1, 2]",
            "{}",
            "{\"a\": 1}",
            "{\"aa\": 0}",
            "{\"b\": 1}",
            "{\"a\": 1, \"b\": 1}",
        ]);
        for (place, pair) in keys.windows(2).enumerate() {
            assert!(pair[0] < pair[1], "{place}");
        }
    }

    #[test]
    fn equality_ignores_trailing_zeros() {
        for pair in [["1", "1.00"], ["0", "0.0"], ["[10.10]", "[10.1]"], ["-0.50", "-0.5"], ["100", "100.0"]] {
            let keys = keys(&pair);
            assert_eq!(keys[0], keys[1], "{pair:?}");
        }
    }
}
