//! Single bytes and bits of a bytea, such as `get_byte`, `set_bit` and `btrim`, and the bytes of numbers, such as
//! `float8send`. Also `convert_from` and `convert_to`, which support UTF-8 only.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, Int32Array, Int64Array, StringArray};
use arrow::datatypes::{DataType, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{ARRAY_SUBSCRIPT_ERROR, CHARACTER_NOT_IN_REPERTOIRE, INVALID_PARAMETER_VALUE};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{BigInt, Bytes, Integer, Text};
    static GET: &[FunctionForm] = &[FunctionForm::new(&[Bytes, Integer], Integer, get)];
    static SET: &[FunctionForm] = &[FunctionForm::new(&[Bytes, Integer, Integer], Bytes, set)];
    static COUNT: &[FunctionForm] = &[FunctionForm::new(&[Bytes], BigInt, count)];
    static FROM: &[FunctionForm] = &[FunctionForm::new(&[Bytes, Text], Text, convert_from)];
    static TO: &[FunctionForm] = &[FunctionForm::new(&[Text, Text], Bytes, convert_to)];
    static GET_BIT: &[FunctionForm] = &[FunctionForm::new(&[Bytes, BigInt], Integer, get_bit)];
    static SET_BIT: &[FunctionForm] = &[FunctionForm::new(&[Bytes, BigInt, Integer], Bytes, set_bit)];
    static TRIM: &[FunctionForm] =
        &[FunctionForm::new(&[Bytes, Bytes, FormType::Bool, FormType::Bool], Bytes, trim).total()];
    static SEND: &[FunctionForm] = &[FunctionForm::new(&[FormType::Any], Bytes, send)];
    static POSITION: &[FunctionForm] = &[FunctionForm::new(&[Bytes, Bytes], Integer, position).total()];
    of_forms(&[
        ("bytes_position", POSITION),
        ("get_bit", GET_BIT),
        ("set_bit", SET_BIT),
        ("trim_bytes", TRIM),
        ("number_bytes", SEND),
        ("get_byte", GET),
        ("set_byte", SET),
        ("bit_count", COUNT),
        ("convert_from", FROM),
        ("convert_to", TO),
    ])
}

/// The position of a byte, counted from 0.
fn place_of(bytes: &[u8], index: i32) -> Result<usize> {
    let place = usize::try_from(index).ok().filter(|place| *place < bytes.len());
    let last = bytes.len() as i64 - 1;
    place.ok_or_else(|| function_error(ARRAY_SUBSCRIPT_ERROR, format!("index {index} out of valid range, 0..{last}")))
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

/// The byte and the mask of a bit. Within a byte, the lowest bit is the first.
fn bit_of(bytes: &[u8], indexes: &ArrayRef, row: usize) -> Result<(usize, u8)> {
    let (index, last) = (indexes.as_primitive::<Int64Type>().value(row), bytes.len() as i64 * 8 - 1);
    if !(0..=last).contains(&index) {
        return Err(function_error(ARRAY_SUBSCRIPT_ERROR, format!("index {index} out of valid range, 0..{last}")));
    }
    Ok(((index / 8) as usize, 1 << (index % 8)))
}

fn each<'a, T>(
    columns: &'a [ArrayRef],
    one: impl Fn(&'a [u8], usize) -> Result<T>,
) -> impl Iterator<Item = Result<Option<T>>> {
    let values = columns[0].as_binary::<i32>();
    (0..values.len()).map(move |row| all_valid(columns, row).then(|| one(values.value(row), row)).transpose())
}

fn get_bit(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let bits =
        each(columns, |bytes, row| bit_of(bytes, &columns[1], row).map(|(at, bit)| i32::from(bytes[at] & bit > 0)));
    Ok(Arc::new(bits.collect::<Result<Int32Array>>()?))
}

fn set_bit(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = each(columns, |bytes, row| {
        let ((at, bit), mut bytes) = (bit_of(bytes, &columns[1], row)?, bytes.to_vec());
        match columns[2].as_primitive::<Int32Type>().value(row) {
            0 => bytes[at] &= !bit,
            1 => bytes[at] |= bit,
            _ => return Err(function_error(INVALID_PARAMETER_VALUE, "new bit must be 0 or 1")),
        }
        Ok(bytes)
    });
    Ok(Arc::new(values.collect::<Result<BinaryArray>>()?))
}

/// The place of the second value within the first, counted from 1; 0 if it is not there.
fn position(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let places = each(columns, |bytes, row| {
        let part = columns[1].as_binary::<i32>().value(row);
        Ok((0..=bytes.len()).find(|at| bytes[*at..].starts_with(part)).map_or(0, |at| at as i32 + 1))
    });
    Ok(Arc::new(places.collect::<Result<Int32Array>>()?))
}

/// `trim_bytes(bytes, unwanted, at the start, at the end)`
fn trim(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = each(columns, |bytes, row| {
        let unwanted = columns[1].as_binary::<i32>().value(row);
        let goes = |side: usize, byte: &u8| columns[side].as_boolean().value(row) && unwanted.contains(byte);
        let rest = &bytes[bytes.iter().take_while(|byte| goes(2, byte)).count()..];
        Ok(&rest[..rest.len() - rest.iter().rev().take_while(|byte| goes(3, byte)).count()])
    });
    Ok(Arc::new(values.collect::<Result<BinaryArray>>()?))
}

/// The binary form of integers and floats, which has the highest byte first.
fn send(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let column = &columns[0];
    let one = |row: usize| match column.data_type() {
        DataType::Int16 => Ok(column.as_primitive::<Int16Type>().value(row).to_be_bytes().to_vec()),
        DataType::Int32 => Ok(column.as_primitive::<Int32Type>().value(row).to_be_bytes().to_vec()),
        DataType::Int64 => Ok(column.as_primitive::<Int64Type>().value(row).to_be_bytes().to_vec()),
        DataType::Float32 => Ok(column.as_primitive::<Float32Type>().value(row).to_be_bytes().to_vec()),
        DataType::Float64 => Ok(column.as_primitive::<Float64Type>().value(row).to_be_bytes().to_vec()),
        other => internal_err!("the bytes of {other}"),
    };
    let values = (0..column.len()).map(|row| column.is_valid(row).then(|| one(row)).transpose());
    Ok(Arc::new(values.collect::<Result<BinaryArray>>()?))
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
        Err(function_error(INVALID_PARAMETER_VALUE, format!("invalid {which} encoding name \"{name}\"")))
    }
}

fn convert_from(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (values, names) = (columns[0].as_binary::<i32>(), strings_of(&columns[1]));
    let one = |row: usize| -> Result<Option<&str>> {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        check_encoding(names.value(row), "source")?;
        let bytes = values.value(row);
        std::str::from_utf8(bytes).map(Some).map_err(|error| {
            let wrong = bytes.get(error.valid_up_to()).copied().unwrap_or_default();
            function_error(
                CHARACTER_NOT_IN_REPERTOIRE,
                format!("invalid byte sequence for encoding \"UTF8\": 0x{wrong:02x}"),
            )
        })
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Result<StringArray>>()?))
}

fn convert_to(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, names) = (strings_of(&columns[0]), strings_of(&columns[1]));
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
