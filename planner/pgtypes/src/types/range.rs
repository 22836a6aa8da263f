//! Ranges: `[1,5)`, `("a b",]`, `empty`. The caller reads and writes the bounds, as values of the subtype.

use arrow::array::ArrayRef;
use bytes::{BufMut, BytesMut};
use meridian_proto::SqlType;
use meridian_proto::packed::range::{DiscreteSubtype, RangeBound, RangePoint, RangeValue};
use meridian_proto::sqlstate::{INTERNAL_ERROR, INVALID_TEXT_REPRESENTATION};

use super::{is_space, trim};
use crate::error::{ValueError, lossy};

/// The flags of the binary form. The upper bound's flags are twice the lower bound's.
const EMPTY: u8 = 1;
const INCLUDED: u8 = 2;
const INFINITE: u8 = 8;

/// The lower and the upper bound as they were sent, each with whether it is included; `None` for the empty range.
type Ends = Option<[(Option<Vec<u8>>, bool); 2]>;

/// The range between bounds that `read` turns into arrays of one value.
pub(crate) fn of_ends(
    ends: Ends,
    subtype: &SqlType,
    read: impl Fn(&[u8]) -> Result<ArrayRef, ValueError>,
) -> Result<RangeValue, ValueError> {
    let Some([lower, upper]) = ends else { return Ok(RangeValue(None)) };
    let point = |(bytes, is_included): (Option<Vec<u8>>, bool)| {
        let Some(bytes) = bytes else { return Ok((None, false)) };
        let points = RangePoint::of_array(&read(&bytes)?);
        let mut points = points.map_err(|error| ValueError::new(INTERNAL_ERROR, error.to_string()))?;
        Ok::<_, ValueError>((points.pop().flatten(), is_included))
    };
    RangeValue::try_new(point(lower)?, point(upper)?, DiscreteSubtype::of(&subtype.arrow()))
        .map_err(|(sqlstate, message)| ValueError::new(sqlstate, message))
}

pub(crate) fn parse(input: &[u8]) -> Result<Ends, ValueError> {
    split(trim(input)).map_err(|detail| {
        ValueError::new(INVALID_TEXT_REPRESENTATION, format!("malformed range literal: \"{}\"", lossy(input)))
            .with_detail(detail)
    })
}

fn split(text: &[u8]) -> Result<Ends, &'static str> {
    if let Some((_, rest)) = text.split_at_checked(5).filter(|(word, _)| word.eq_ignore_ascii_case(b"empty")) {
        return if rest.is_empty() { Ok(None) } else { Err("Junk after \"empty\" key word.") };
    }
    let [open @ (b'[' | b'('), rest @ ..] = text else { return Err("Missing left parenthesis or bracket.") };
    let (lower, [b',', rest @ ..]) = bound(rest)? else { return Err("Missing comma after lower bound.") };
    match bound(rest)? {
        (_, [b',', ..]) => Err("Too many commas."),
        (upper, [close]) => Ok(Some([(lower, *open == b'['), (upper, *close == b']')])),
        _ => Err("Junk after right parenthesis or bracket."),
    }
}

/// A bound without its quotes and escapes, and the text from its closing delimiter.
pub(super) fn bound(mut rest: &[u8]) -> Result<(Option<Vec<u8>>, &[u8]), &'static str> {
    let (mut value, mut is_quoted) = (None::<Vec<u8>>, false);
    loop {
        let (byte, length) = match rest {
            [b',' | b')' | b']', ..] if !is_quoted => return Ok((value, rest)),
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

/// Layout: the flags, then the length and the binary form of each finite bound.
pub(crate) fn parse_binary(bytes: &[u8]) -> Result<Ends, ValueError> {
    let (flags, mut rest) = bytes.split_first().ok_or_else(ValueError::no_data)?;
    let mut end = |shift: u8| {
        if flags & (EMPTY | INFINITE << shift) != 0 {
            return Ok((None, false));
        }
        let short = || ValueError::binary_length(0, 1);
        let (length, after) = rest.split_first_chunk().ok_or_else(short)?;
        let (value, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(short)?;
        rest = after;
        Ok::<_, ValueError>((Some(value.to_vec()), flags & (INCLUDED << shift) != 0))
    };
    let ends = [end(0)?, end(1)?];
    if rest.is_empty() { Ok((flags & EMPTY == 0).then_some(ends)) } else { Err(ValueError::binary_length(1, 0)) }
}

/// `point` appends the text of the lower bound for 0, and of the upper one for 1.
pub(crate) fn write(range: &RangeValue, point: impl Fn(usize, &mut BytesMut), out: &mut BytesMut) {
    let Some((lower, upper)) = &range.0 else { return out.put_slice(b"empty") };
    let marks = [if lower.is_included() { b'[' } else { b'(' }, b','];
    for (end, mark) in marks.into_iter().enumerate() {
        let mut text = BytesMut::new();
        point(end, &mut text);
        // A space is the only character in our subtypes' text forms that needs quotes.
        let quote: &[u8] = if text.iter().copied().any(is_space) { b"\"" } else { b"" };
        out.put_slice(&[&[mark], quote, &text, quote].concat());
    }
    out.put_u8(if upper.is_included() { b']' } else { b')' });
}

/// `point` appends a bound's length and binary form.
pub(crate) fn write_binary(range: &RangeValue, point: impl Fn(usize, &mut BytesMut), out: &mut BytesMut) {
    let Some((lower, upper)) = &range.0 else { return out.put_u8(EMPTY) };
    let flags = |bound: &RangeBound| bound.point().map_or(INFINITE, |_| INCLUDED * u8::from(bound.is_included()));
    out.put_u8(flags(lower) | flags(upper) << 1);
    for (end, _) in [lower, upper].into_iter().enumerate().filter(|(_, bound)| bound.point().is_some()) {
        point(end, out);
    }
}
