//! Single bytes of a bytea: `get_byte`, `set_byte` and `bit_count`. Also `convert_from` and `convert_to`, which support
//! UTF-8 only.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, Int32Array, Int64Array, StringArray};
use arrow::datatypes::Int32Type;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_proto::sqlstate::{ARRAY_SUBSCRIPT_ERROR, CHARACTER_NOT_IN_REPERTOIRE, INVALID_PARAMETER_VALUE};

use crate::failures::refusal;
use crate::form::{Form, Kind, all_valid, functions as of_forms, texts_of};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use Kind::{BigInt, Bytes, Integer, Text};
    static GET: &[Form] = &[Form::new(&[Bytes, Integer], Integer, get)];
    static SET: &[Form] = &[Form::new(&[Bytes, Integer, Integer], Bytes, set)];
    static COUNT: &[Form] = &[Form::new(&[Bytes], BigInt, count)];
    static FROM: &[Form] = &[Form::new(&[Bytes, Text], Text, convert_from)];
    static TO: &[Form] = &[Form::new(&[Text, Text], Bytes, convert_to)];
    of_forms(&[("get_byte", GET), ("set_byte", SET), ("bit_count", COUNT), ("convert_from", FROM), ("convert_to", TO)])
}

/// The position of a byte, counted from 0.
fn place_of(bytes: &[u8], index: i32) -> Result<usize> {
    let place = usize::try_from(index).ok().filter(|place| *place < bytes.len());
    let last = bytes.len() as i64 - 1;
    place.ok_or_else(|| refusal(ARRAY_SUBSCRIPT_ERROR, format!("index {index} out of valid range, 0..{last}")))
}

fn get(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (values, places) = (columns[0].as_binary::<i32>(), columns[1].as_primitive::<Int32Type>());
    let one = |row: usize| -> Result<Option<i32>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        let bytes = values.value(row);
        Ok(Some(bytes[place_of(bytes, places.value(row))?].into()))
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<Int32Array>>()?))
}

fn set(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = columns[0].as_binary::<i32>();
    let [places, new] = [1, 2].map(|column: usize| columns[column].as_primitive::<Int32Type>());
    let one = |row: usize| -> Result<Option<Vec<u8>>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        let mut bytes = values.value(row).to_vec();
        let place = place_of(&bytes, places.value(row))?;
        // Only the lowest eight bits are used, as in PostgreSQL.
        bytes[place] = new.value(row) as u8;
        Ok(Some(bytes))
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<BinaryArray>>()?))
}

fn count(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let ones = |bytes: &[u8]| bytes.iter().map(|byte| i64::from(byte.count_ones())).sum::<i64>();
    let counts = columns[0].as_binary::<i32>().iter().map(|bytes| bytes.map(ones));
    Ok(Arc::new(counts.collect::<Int64Array>()))
}

fn check_encoding(name: &str, which: &str) -> Result<()> {
    let is_known = ["utf8", "utf-8", "unicode"].iter().any(|known| name.eq_ignore_ascii_case(known));
    if is_known {
        Ok(())
    } else {
        Err(refusal(INVALID_PARAMETER_VALUE, format!("invalid {which} encoding name \"{name}\"")))
    }
}

fn convert_from(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (values, names) = (columns[0].as_binary::<i32>(), texts_of(&columns[1]));
    let one = |row: usize| -> Result<Option<&str>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        check_encoding(names.value(row), "source")?;
        let bytes = values.value(row);
        std::str::from_utf8(bytes).map(Some).map_err(|error| {
            let wrong = bytes.get(error.valid_up_to()).copied().unwrap_or_default();
            refusal(CHARACTER_NOT_IN_REPERTOIRE, format!("invalid byte sequence for encoding \"UTF8\": 0x{wrong:02x}"))
        })
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<StringArray>>()?))
}

fn convert_to(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, names) = (texts_of(&columns[0]), texts_of(&columns[1]));
    let one = |row: usize| -> Result<Option<&[u8]>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        check_encoding(names.value(row), "destination")?;
        Ok(Some(texts.value(row).as_bytes()))
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<BinaryArray>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_counted_from_0() {
        let bytes: ArrayRef = Arc::new(BinaryArray::from_vec(vec![&[0x12, 0x34]]));
        let number = |number: i32| -> ArrayRef { Arc::new(Int32Array::from(vec![number])) };
        let found = get(&[Arc::clone(&bytes), number(1)]).unwrap();
        assert_eq!(found.as_primitive::<Int32Type>().value(0), 0x34);
        assert!(get(&[Arc::clone(&bytes), number(2)]).is_err() && get(&[Arc::clone(&bytes), number(-1)]).is_err());
        let changed = set(&[Arc::clone(&bytes), number(0), number(255)]).unwrap();
        assert_eq!(changed.as_binary::<i32>().value(0), [255, 0x34]);
        assert_eq!(count(&[bytes]).unwrap().as_primitive::<arrow::datatypes::Int64Type>().value(0), 5);
    }
}
