//! Decodes the escapes of `E'...'`, `U&'...'` and `U&"..."`
//! (<https://www.postgresql.org/docs/15/sql-syntax-lexical.html#SQL-SYNTAX-STRINGS-ESCAPE>).

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{CHARACTER_NOT_IN_REPERTOIRE, INVALID_ESCAPE_SEQUENCE, SYNTAX_ERROR};

/// The value of an escape string. Escapes may spell a character byte by byte, also across pieces.
pub(super) fn decode_escaped<'a>(pieces: impl Iterator<Item = &'a str>) -> Result<String, SqlError> {
    let mut value = Vec::new();
    for piece in pieces {
        let mut rest = piece.as_bytes();
        while !rest.is_empty() {
            rest = push_escaped(rest, &mut value)?;
        }
    }

    if value.contains(&0) {
        return Err(invalid_bytes(&[0]));
    }
    String::from_utf8(value).map_err(|error| invalid_bytes(&error.as_bytes()[error.utf8_error().valid_up_to()..]))
}

/// Appends the first byte or escape of `text`, and returns the rest.
fn push_escaped<'a>(text: &'a [u8], value: &mut Vec<u8>) -> Result<&'a [u8], SqlError> {
    let (byte, rest) = match text {
        [b'\\', b'u' | b'U', ..] => {
            let (character, rest) = read_character(text, read_backslash_u)?;
            value.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            return Ok(rest);
        }
        [b'\\', b'0'..=b'7', ..] => read_byte(&text[1..], 8, 3),
        [b'\\', b'x', digit, ..] if digit.is_ascii_hexdigit() => read_byte(&text[2..], 16, 2),
        [b'\\', b'b', rest @ ..] => (0x08, rest),
        [b'\\', b'f', rest @ ..] => (0x0c, rest),
        [b'\\', b'n', rest @ ..] => (b'\n', rest),
        [b'\\', b'r', rest @ ..] => (b'\r', rest),
        [b'\\', b't', rest @ ..] => (b'\t', rest),
        [b'\\' | b'\'', byte, rest @ ..] | [byte, rest @ ..] => (*byte, rest),
        [] => return Ok(text),
    };
    value.push(byte);
    Ok(rest)
}

/// Reads up to `digits_max` digits. As in PostgreSQL, `\400` and above lose their highest bit.
fn read_byte(text: &[u8], radix: u32, digits_max: usize) -> (u8, &[u8]) {
    let count = text.iter().take(digits_max).take_while(|digit| char::from(**digit).is_digit(radix)).count();
    let (digits, rest) = text.split_at(count);
    (number_of(digits, radix).unwrap_or(0) as u8, rest)
}

fn read_backslash_u(text: &[u8]) -> Result<Option<(u32, &[u8])>, SqlError> {
    let code = match text {
        [b'\\', b'u', rest @ ..] => read_hexadecimal(rest, 4),
        [b'\\', b'U', rest @ ..] => read_hexadecimal(rest, 8),
        _ => return Ok(None),
    };
    if code.is_none() {
        return Err(SqlError::new(INVALID_ESCAPE_SEQUENCE, "invalid Unicode escape")
            .with_hint("Write \\u and four hexadecimal digits, or \\U and eight."));
    }
    Ok(code)
}

/// The value of a Unicode string or name whose quotes are no longer doubled. `escape` is an ASCII character.
pub(super) fn decode_unicode(text: &str, escape: u8) -> Result<String, SqlError> {
    let mut value = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, behind @ ..] = rest {
        if *first != escape {
            value.push(*first);
            rest = behind;
        } else if behind.first() == Some(&escape) {
            value.push(escape);
            rest = &behind[1..];
        } else {
            let (character, behind) = read_character(rest, |text| read_unicode_escape(text, escape))?;
            value.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            rest = behind;
        }
    }
    Ok(String::from_utf8(value).expect("only ASCII was replaced, and by whole characters"))
}

fn read_unicode_escape(text: &[u8], escape: u8) -> Result<Option<(u32, &[u8])>, SqlError> {
    let code = match text {
        [first, b'+', rest @ ..] if *first == escape => read_hexadecimal(rest, 6),
        [first, rest @ ..] if *first == escape => read_hexadecimal(rest, 4),
        _ => return Ok(None),
    };
    if code.is_none() {
        return Err(SqlError::new(SYNTAX_ERROR, "invalid Unicode escape")
            .with_hint("Write four hexadecimal digits after the escape character, or a plus and six."));
    }
    Ok(code)
}

/// Reads one escape, or the two of a surrogate pair. `read_code` returns `None` where no escape begins.
fn read_character<'a>(
    text: &'a [u8],
    read_code: impl Fn(&'a [u8]) -> Result<Option<(u32, &'a [u8])>, SqlError>,
) -> Result<(char, &'a [u8]), SqlError> {
    let invalid_pair = || SqlError::new(SYNTAX_ERROR, "invalid Unicode surrogate pair");
    let (mut code, mut rest) = read_code(text)?.expect("the caller has seen the start of an escape");

    if (0xD800..0xDC00).contains(&code) {
        let Some((low @ 0xDC00..0xE000, behind)) = read_code(rest)? else { return Err(invalid_pair()) };
        code = 0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00);
        rest = behind;
    } else if (0xDC00..0xE000).contains(&code) {
        return Err(invalid_pair());
    }

    match char::from_u32(code) {
        Some('\0') | None => Err(SqlError::new(SYNTAX_ERROR, "invalid Unicode escape value")),
        Some(character) => Ok((character, rest)),
    }
}

fn read_hexadecimal(text: &[u8], digit_count: usize) -> Option<(u32, &[u8])> {
    let (digits, rest) = text.split_at_checked(digit_count)?;
    Some((number_of(digits, 16)?, rest))
}

fn number_of(digits: &[u8], radix: u32) -> Option<u32> {
    digits.iter().try_fold(0, |number, digit| Some(number * radix + char::from(*digit).to_digit(radix)?))
}

/// Names as many bytes as the first one announces, as PostgreSQL does.
fn invalid_bytes(bytes: &[u8]) -> SqlError {
    let length = match bytes[0].leading_ones() {
        announced @ 2..=4 => announced as usize,
        _ => 1,
    };
    let shown: Vec<String> = bytes.iter().take(length).map(|byte| format!("0x{byte:02x}")).collect();
    let message = format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" "));
    SqlError::new(CHARACTER_NOT_IN_REPERTOIRE, message)
}
