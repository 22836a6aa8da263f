//! bit and bit varying (<https://www.postgresql.org/docs/15/datatype-bit.html>). A value is held as its text form.

use bytes::{BufMut, BytesMut};
use meridian_proto::packed::PackedType;
use meridian_proto::sqlstate::{
    INVALID_BINARY_REPRESENTATION, INVALID_TEXT_REPRESENTATION, STRING_DATA_LENGTH_MISMATCH,
    STRING_DATA_RIGHT_TRUNCATION,
};

use crate::error::ValueError;

/// Reads binary digits, or hexadecimal ones after an `x`.
pub(crate) fn parse(input: &[u8], packed_type: PackedType) -> Result<Vec<u8>, ValueError> {
    let (written, width, system) = match input {
        [b'x' | b'X', rest @ ..] => (rest, 4, "hexadecimal"),
        [b'b' | b'B', rest @ ..] => (rest, 1, "binary"),
        _ => (input, 1, "binary"),
    };
    check_length(packed_type, written.len() * width)?;

    let mut digits = Vec::with_capacity(written.len() * width);
    for character in String::from_utf8_lossy(written).chars() {
        let Some(number) = character.to_digit(1 << width) else {
            let message = format!("\"{character}\" is not a valid {system} digit");
            return Err(ValueError::new(INVALID_TEXT_REPRESENTATION, message));
        };
        digits.extend(digits_of(number as u8, width));
    }
    Ok(digits)
}

/// Layout: the number of bits in four bytes, and then the bits, from the highest of each byte on.
pub(crate) fn parse_binary(bytes: &[u8], packed_type: PackedType) -> Result<Vec<u8>, ValueError> {
    let Some((count, octets)) = bytes.split_first_chunk::<4>() else {
        return Err(ValueError::binary_length(bytes.len(), 4));
    };
    let Ok(count) = usize::try_from(i32::from_be_bytes(*count)) else {
        return Err(ValueError::new(INVALID_BINARY_REPRESENTATION, "invalid length in external bit string"));
    };

    check_length(packed_type, count)?;
    if octets.len() != count.div_ceil(8) {
        return Err(ValueError::binary_length(octets.len(), count.div_ceil(8)));
    }
    Ok(octets.iter().flat_map(|octet| digits_of(*octet, 8)).take(count).collect())
}

pub(crate) fn write_binary(digits: &[u8], out: &mut BytesMut) {
    out.put_i32(i32::try_from(digits.len()).unwrap_or(i32::MAX));
    for group in digits.chunks(8) {
        let number = group.iter().fold(0_u8, |high, digit| (high << 1) | u8::from(*digit == b'1'));
        out.put_u8(number << (8 - group.len()));
    }
}

/// Checks whether a column of this type takes a value of `count` bits.
pub fn check_length(packed_type: PackedType, count: usize) -> Result<(), ValueError> {
    match packed_type {
        PackedType::Bit(Some(length)) if count != length as usize => {
            let message = format!("bit string length {count} does not match type bit({length})");
            Err(ValueError::new(STRING_DATA_LENGTH_MISMATCH, message))
        }
        PackedType::Varbit(Some(length)) if count > length as usize => {
            let message = format!("bit string too long for type bit varying({length})");
            Err(ValueError::new(STRING_DATA_RIGHT_TRUNCATION, message))
        }
        _ => Ok(()),
    }
}

/// The lowest `width` bits of a number, from the highest on.
fn digits_of(number: u8, width: usize) -> impl Iterator<Item = u8> {
    (0..width).rev().map(move |place| b'0' + ((number >> place) & 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: PackedType = PackedType::Varbit(None);

    #[test]
    fn the_binary_form_fills_its_last_byte_with_zeros() {
        let mut out = BytesMut::new();
        write_binary(b"1010010111", &mut out);
        assert_eq!(out[..], [0, 0, 0, 10, 0xa5, 0xc0]);
        assert_eq!(parse_binary(&[0, 0, 0, 10, 0xa5, 0xff], ANY).unwrap(), b"1010010111");
    }

    #[test]
    fn malformed_binary_forms_are_rejected() {
        let sqlstate_of = |bytes: &[u8], packed_type| parse_binary(bytes, packed_type).unwrap_err().sqlstate;
        assert_eq!(sqlstate_of(&[0, 0], ANY), "08P01");
        assert_eq!(sqlstate_of(&[0x7f, 0xff, 0xff, 0xff, 0], ANY), "08P01");
        assert_eq!(sqlstate_of(&[0xff, 0xff, 0xff, 0xff], ANY), "22P03");
        assert_eq!(sqlstate_of(&[0, 0, 0, 2, 0], PackedType::Bit(Some(3))), "22026");
        assert_eq!(sqlstate_of(&[0, 0, 0, 4, 0], PackedType::Varbit(Some(3))), "22001");
    }
}
