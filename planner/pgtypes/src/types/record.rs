//! Records: `(1,"a b",)`. The caller reads and writes the fields.

use bytes::{BufMut, BytesMut};
use meridian_proto::FIRST_OID;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, INVALID_BINARY_REPRESENTATION, INVALID_TEXT_REPRESENTATION};
use meridian_proto::types::RecordField;

use super::array::{take_i32, type_name};
use super::{is_space, trim};
use crate::error::{ValueError, lossy};

/// Splits a record into `count` fields without their quotes and escapes. With `may_be_short`, missing fields are NULL.
pub fn parse(input: &[u8], count: usize, may_be_short: bool) -> Result<Vec<Option<Vec<u8>>>, ValueError> {
    split(input, count, may_be_short).map_err(|detail| {
        ValueError::new(INVALID_TEXT_REPRESENTATION, format!("malformed record literal: \"{}\"", lossy(input)))
            .with_detail(detail)
    })
}

fn split(input: &[u8], count: usize, may_be_short: bool) -> Result<Vec<Option<Vec<u8>>>, &'static str> {
    let mut rest = trim(input).strip_prefix(b"(").ok_or("Missing left parenthesis.")?;
    let mut fields = vec![None; count];
    for (position, value) in fields.iter_mut().enumerate() {
        match rest {
            _ if position == 0 => {}
            [b',', after @ ..] => rest = after,
            _ if may_be_short => break,
            _ => return Err("Too few columns."),
        }
        (*value, rest) = field(rest)?;
    }
    match rest {
        [b')'] => Ok(fields),
        [b')', ..] => Err("Junk after right parenthesis."),
        _ => Err("Too many columns."),
    }
}

/// A field, and the text from its closing delimiter.
fn field(mut rest: &[u8]) -> Result<(Option<Vec<u8>>, &[u8]), &'static str> {
    let (mut value, mut is_quoted) = (None::<Vec<u8>>, false);
    loop {
        let (byte, length) = match rest {
            [b',' | b')', ..] if !is_quoted => return Ok((value, rest)),
            [] | [b'\\'] => return Err("Unexpected end of input."),
            [b'\\', escaped, ..] => (Some(*escaped), 2),
            [b'"', b'"', ..] if is_quoted => (Some(b'"'), 2),
            [b'"', ..] => (None, 1),
            [byte, ..] => (Some(*byte), 1),
        };
        is_quoted ^= byte.is_none();
        value.get_or_insert_default().extend(byte);
        rest = &rest[length..];
    }
}

/// Appends a field's text, with quotes if it could be misread otherwise.
pub(crate) fn write_field(text: &[u8], out: &mut BytesMut) {
    if !text.is_empty() && !text.iter().any(|byte| b"\"\\(),".contains(byte) || is_space(*byte)) {
        return out.put_slice(text);
    }
    out.put_u8(b'"');
    for &byte in text {
        out.put_bytes(byte, if matches!(byte, b'"' | b'\\') { 2 } else { 1 });
    }
    out.put_u8(b'"');
}

/// Layout, all big-endian `i32`: the number of fields; for each its OID, its length (-1 for NULL) and its bytes.
pub(crate) fn parse_binary<'a>(
    mut rest: &'a [u8],
    record_fields: &[RecordField],
) -> Result<Vec<Option<&'a [u8]>>, ValueError> {
    let count = take_i32(&mut rest)?;
    if usize::try_from(count) != Ok(record_fields.len()) {
        let message = format!("wrong number of columns: {count}, expected {}", record_fields.len());
        return Err(ValueError::new(DATATYPE_MISMATCH, message));
    }
    let mut fields = Vec::with_capacity(record_fields.len());
    for (number, RecordField { oid: wanted, .. }) in (1..).zip(record_fields) {
        let (oid, length) = (take_i32(&mut rest)?.cast_unsigned(), take_i32(&mut rest)?);
        // The OIDs of users' types differ between databases.
        if oid != *wanted && oid.max(*wanted) < FIRST_OID {
            let (found, expected) = (type_name(oid), type_name(*wanted));
            let message = format!(
                "binary data has type {oid} ({found}) instead of expected {wanted} ({expected}) in record column \
                 {number}"
            );
            return Err(ValueError::new(DATATYPE_MISMATCH, message));
        }
        let size = if length == -1 { Some(0) } else { usize::try_from(length).ok() };
        let short = || ValueError::new(INVALID_BINARY_REPRESENTATION, "insufficient data left in message");
        let (value, after) = size.and_then(|size| rest.split_at_checked(size)).ok_or_else(short)?;
        fields.push((length >= 0).then_some(value));
        rest = after;
    }
    if rest.is_empty() { Ok(fields) } else { Err(ValueError::binary_length(1, 0)) }
}
