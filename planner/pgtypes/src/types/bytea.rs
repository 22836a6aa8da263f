//! bytea: `\x` with hexadecimal digits, or the older form with the escapes `\\` and `\ooo`.

use bytes::{BufMut, BytesMut};
use meridian_proto::bytea::unescape;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, INVALID_TEXT_REPRESENTATION};

use crate::error::{ValueError, lossy};
use crate::format::ByteaOutput;
use crate::types::is_space;
use crate::types::uuid::{HEX, digit};

pub(crate) fn parse(input: &[u8]) -> Result<Vec<u8>, ValueError> {
    match input {
        [b'\\', b'x', digits @ ..] => parse_hex(digits),
        _ => unescape(input)
            .ok_or_else(|| ValueError::new(INVALID_TEXT_REPRESENTATION, "invalid input syntax for type bytea")),
    }
}

fn parse_hex(digits: &[u8]) -> Result<Vec<u8>, ValueError> {
    let mut bytes = Vec::with_capacity(digits.len() / 2);
    let mut place = 0;
    while place < digits.len() {
        if is_space(digits[place]) {
            place += 1;
            continue;
        }
        let high = hex_digit(&digits[place..])?;
        if place + 1 >= digits.len() {
            return Err(ValueError::new(INVALID_PARAMETER_VALUE, "invalid hexadecimal data: odd number of digits"));
        }
        let low = hex_digit(&digits[place + 1..])?;
        bytes.push((high << 4) | low);
        place += 2;
    }
    Ok(bytes)
}

fn hex_digit(rest: &[u8]) -> Result<u8, ValueError> {
    digit(rest[0]).ok_or_else(|| {
        // A multi-byte character is shown as a whole.
        let end = (1..rest.len().min(4)).find(|end| rest[*end] & 0xc0 != 0x80).unwrap_or(rest.len().min(4));
        ValueError::new(INVALID_PARAMETER_VALUE, format!("invalid hexadecimal digit: \"{}\"", lossy(&rest[..end])))
    })
}

pub(crate) fn write(value: &[u8], output: ByteaOutput, out: &mut BytesMut) {
    match output {
        ByteaOutput::Hex => {
            out.reserve(2 + 2 * value.len());
            out.put_slice(b"\\x");
            for byte in value {
                out.put_slice(&[HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
            }
        }
        ByteaOutput::Escape => {
            for &byte in value {
                match byte {
                    b'\\' => out.put_slice(b"\\\\"),
                    0x20..=0x7e => out.put_u8(byte),
                    _ => out.put_slice(&[b'\\', b'0' + (byte >> 6), b'0' + ((byte >> 3) & 7), b'0' + (byte & 7)]),
                }
            }
        }
    }
}
