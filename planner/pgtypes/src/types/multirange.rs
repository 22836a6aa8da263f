//! Multiranges: `{[1,3), [5,7)}`. The caller reads the ranges.

use meridian_proto::packed::multirange::Multirange;
use meridian_proto::packed::range::RangeValue;
use meridian_proto::sqlstate::INVALID_TEXT_REPRESENTATION;

use super::range::bound;
use super::trim;
use crate::error::{ValueError, lossy};

/// The union of ranges that `read` turns into their stored bytes.
pub(crate) fn of_ranges(
    ranges: Vec<&[u8]>,
    read: impl Fn(&[u8]) -> Result<Vec<u8>, ValueError>,
) -> Result<Vec<u8>, ValueError> {
    let ranges = ranges.into_iter().map(read).collect::<Result<Vec<_>, _>>()?;
    Ok(ranges.iter().filter_map(|range| RangeValue::decode(range)).collect::<Multirange>().encode())
}

pub(crate) fn parse(input: &[u8]) -> Result<Vec<&[u8]>, ValueError> {
    split(trim(input)).map_err(|detail| {
        ValueError::new(INVALID_TEXT_REPRESENTATION, format!("malformed multirange literal: \"{}\"", lossy(input)))
            .with_detail(detail)
    })
}

/// Layout: the number of ranges, then the length and the binary form of each.
pub(crate) fn parse_binary(bytes: &[u8]) -> Result<Vec<&[u8]>, ValueError> {
    let short = || ValueError::binary_length(0, 1);
    let (count, mut rest) = bytes.split_first_chunk().ok_or_else(short)?;
    let mut ranges = Vec::new();
    for _ in 0..u32::from_be_bytes(*count) {
        let (length, after) = rest.split_first_chunk().ok_or_else(short)?;
        let (range, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(short)?;
        ranges.push(range);
        rest = after;
    }
    if rest.is_empty() { Ok(ranges) } else { Err(ValueError::binary_length(1, 0)) }
}

fn split(text: &[u8]) -> Result<Vec<&[u8]>, &'static str> {
    let (mut rest, mut ranges) = (trim(text.strip_prefix(b"{").ok_or("Missing left brace.")?), Vec::new());
    loop {
        let range = match rest {
            [b'}'] => return Ok(ranges),
            [b'}', ..] => return Err("Junk after closing right brace."),
            [] => return Err("Unexpected end of input."),
            first if ranges.is_empty() => first,
            [b',', next @ ..] => trim(next),
            _ => return Err("Expected comma or end of multirange."),
        };
        let after = after_range(range)?;
        ranges.push(&range[..range.len() - after.len()]);
        rest = trim(after);
    }
}

fn after_range(mut text: &[u8]) -> Result<&[u8], &'static str> {
    if let Some((_, rest)) = text.split_at_checked(5).filter(|(word, _)| word.eq_ignore_ascii_case(b"empty")) {
        return Ok(rest);
    }
    if !matches!(text, [b'[' | b'(', ..]) {
        return Err("Expected range start.");
    }
    while !matches!(text, [b']' | b')', ..]) {
        text = bound(&text[1..])?.1;
    }
    Ok(&text[1..])
}
