//! Strings and bytes of high cardinality: packed lengths, then all bytes.

use arrow::buffer::NullBuffer;

use super::selection::PageSelection;
use super::{DecodeFailure, DecodeInput, check_decoded_bytes, packed};

/// The lengths to pack.
#[derive(Debug)]
pub struct BytesPlan {
    lengths: Vec<i64>,
    packed: packed::PackedPlan,
    pub bytes: usize,
}

/// Offsets and bytes of decoded values, as Arrow holds them.
#[derive(Debug, Default)]
pub struct DecodedBytes {
    pub offsets: Vec<i32>,
    pub bytes: Vec<u8>,
    /// Whether every value is known to be UTF-8. If not, none was checked.
    pub is_text: bool,
}

/// `value` gives the bytes of each row; a NULL row is empty.
pub fn estimate<'a>(rows: usize, value: impl Fn(usize) -> &'a [u8]) -> BytesPlan {
    let lengths: Vec<i64> = (0..rows).map(|row| value(row).len() as i64).collect();
    let packed = packed::estimate(&lengths);
    let bytes = packed.bytes + lengths.iter().sum::<i64>() as usize;
    BytesPlan { lengths, packed, bytes }
}

pub fn encode<'a>(plan: &BytesPlan, value: impl Fn(usize) -> &'a [u8], out: &mut Vec<u8>) {
    packed::encode(&plan.lengths, &plan.packed, out);
    for row in 0..plan.lengths.len() {
        out.extend_from_slice(value(row));
    }
}

pub fn decode(input: &mut DecodeInput<'_>, selection: &PageSelection<'_>) -> Result<DecodedBytes, DecodeFailure> {
    let offsets = decode_offsets(input, selection.rows())?;
    let total = offsets.last().copied().unwrap_or(0) as usize;
    let bytes = input.take(total)?;
    if selection.is_whole() {
        return Ok(DecodedBytes { bytes: bytes.to_vec(), offsets, is_text: false });
    }
    Ok(pick(&offsets, bytes, selection))
}

/// The wanted values. The offsets come from [`decode_offsets`], and end with the bytes.
pub fn pick(offsets: &[i32], bytes: &[u8], selection: &PageSelection<'_>) -> DecodedBytes {
    let mut picked = DecodedBytes { offsets: Vec::with_capacity(selection.count() + 1), ..DecodedBytes::default() };
    picked.offsets.push(0);
    picked.bytes.reserve_exact(
        selection.ranges().iter().map(|range| (offsets[range.end] - offsets[range.start]) as usize).sum(),
    );
    for range in selection.ranges() {
        let (first, before) = (offsets[range.start], picked.bytes.len() as i32);
        picked.offsets.extend(offsets[range.start + 1..=range.end].iter().map(|end| end - first + before));
        picked.bytes.extend_from_slice(&bytes[first as usize..offsets[range.end] as usize]);
    }
    picked
}

pub fn decode_all(input: &mut DecodeInput<'_>, rows: usize) -> Result<DecodedBytes, DecodeFailure> {
    decode(input, &PageSelection::new(rows, std::slice::from_ref(&(0..rows))))
}

/// Decodes `rows` packed lengths and adds them up to `rows + 1` offsets from 0. None exceeds the limit of a page.
pub fn decode_offsets(input: &mut DecodeInput<'_>, rows: usize) -> Result<Vec<i32>, DecodeFailure> {
    check_decoded_bytes(rows + 1, 4)?;
    let lengths = packed::decode_all(input, rows, |length| length)?;
    let mut offsets = Vec::with_capacity(rows + 1);
    let mut end = 0i64;
    offsets.push(0);
    let mut sound = true;
    for length in lengths {
        sound &= (0..=super::DECODED_BYTES_MAX as i64).contains(&length) && end <= super::DECODED_BYTES_MAX as i64;
        end = end.wrapping_add(length);
        offsets.push(end as i32);
    }
    if sound && end <= super::DECODED_BYTES_MAX as i64 {
        Ok(offsets)
    } else {
        Err(DecodeFailure("the lengths of values are impossible"))
    }
}

/// `rows` times the same value; NULL rows are empty.
pub fn decode_constant(value: &[u8], rows: usize, nulls: Option<&NullBuffer>) -> Result<DecodedBytes, DecodeFailure> {
    check_decoded_bytes(rows + 1, value.len().max(4))?;
    let is_text = std::str::from_utf8(value).is_ok();
    if nulls.is_none() {
        let offsets = (0..=rows).map(|row| (row * value.len()) as i32).collect();
        return Ok(DecodedBytes { offsets, bytes: value.repeat(rows), is_text });
    }
    let (offsets, bytes) = (Vec::with_capacity(rows + 1), Vec::with_capacity(rows * value.len()));
    let mut decoded = DecodedBytes { offsets, bytes, is_text };
    decoded.offsets.push(0);
    for row in 0..rows {
        if nulls.is_none_or(|nulls| nulls.is_valid(row)) {
            decoded.bytes.extend_from_slice(value);
        }
        decoded.offsets.push(decoded.bytes.len() as i32);
    }
    Ok(decoded)
}
