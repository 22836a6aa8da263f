//! The byte strings of short numerics. Up to eight pairs of digits are converted at once, as the bytes of one word.

use std::ops::Range;

use super::layout::{EXPONENT_MIN, HUGE, TINY, ZERO};
use super::short::{POWERS, ShortNumeric, divide};

/// A word whose bytes are all 1.
const ONES: u64 = u64::MAX / 255;
/// Pairs of digits in a word.
const WORD_PAIRS: usize = 8;
/// Most pairs whose value fits a `u128`.
const PAIRS_MAX: usize = 19;

impl ShortNumeric {
    /// `None` for the byte string of any other numeric, and for an invalid one.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&first, rest) = bytes.split_first()?;
        if first == ZERO {
            return Self::new(0, count_zeros(rest)?);
        }

        let (mask, exponent) = split_head(first)?;
        let count = rest.iter().position(|byte| *byte == mask)?;
        if count > PAIRS_MAX {
            return None;
        }

        let pair = |byte: &u8| u64::from((byte ^ mask).wrapping_sub(1).min(99));
        let mut paired = 0;
        for word in rest[..count].chunks(WORD_PAIRS) {
            let value = word.iter().fold(0, |value, byte| value * 100 + pair(byte));
            paired = paired * POWERS[2 * word.len()] + u128::from(value);
        }

        let ends_with_zero = pair(rest[..count].last()?) % 10 == 0;
        let (scale, shift) = find_scale(count, exponent, ends_with_zero, count_zeros(&rest[count + 1..])?);
        let size = match shift {
            0 => divide(paired, 10).0,
            _ => paired.checked_mul(*POWERS.get(shift - 1)?)?,
        };
        Self::of_size(mask != 0, size, scale)
    }

    /// Like [`Self::decode`] for a value within the bytes of a column. It may load the bytes of the next value.
    #[inline(always)]
    #[must_use]
    pub fn decode_within(column: &[u8], value: Range<usize>) -> Option<Self> {
        match decode_word(column, &value) {
            Some(number) => Some(number),
            None => Self::decode(column.get(value)?),
        }
    }

    /// Appends the byte string.
    #[inline(always)]
    pub fn encode(self, out: &mut Vec<u8>) {
        let zeros = self.scale - self.append_key(out);

        // A branch would often be mispredicted, since about a tenth of all values end with a zero.
        out.push(zeros as u8);
        out.truncate(out.len() - usize::from(zeros == 0));
    }

    /// Appends the key of the byte string.
    #[inline(always)]
    pub fn encode_key(self, out: &mut Vec<u8>) {
        self.append_key(out);
    }

    /// Returns the number of digits behind the point, up to the last one that is not 0.
    #[inline(always)]
    fn append_key(self, out: &mut Vec<u8>) -> u32 {
        let size = self.digits.unsigned_abs();
        if size == 0 || size >= POWERS[2 * WORD_PAIRS - 1] {
            return self.append_long_key(out);
        }

        let word = pairs_of(size as u64 * if self.scale % 2 == 1 { 10 } else { 1 });
        let leading = word.trailing_zeros() / 8;
        let trailing = word.leading_zeros() / 8;
        let count = WORD_PAIRS as u32 - leading - trailing;
        let pairs = (word >> (8 * leading)) + (ONES >> (8 * (leading + trailing)));

        let key = u128::from(self.head(WORD_PAIRS - leading as usize)) | u128::from(pairs) << 8;
        let key = if self.digits < 0 { !key } else { key };
        let end = out.len() + count as usize + 2;
        out.extend_from_slice(&key.to_le_bytes());
        out.truncate(end);

        self.count_shown(trailing, (word >> (8 * (WORD_PAIRS as u32 - 1 - trailing))) as u8)
    }

    /// Like [`Self::append_key`], for zero and for more than one word of pairs.
    fn append_long_key(self, out: &mut Vec<u8>) -> u32 {
        let padding = (self.scale % 2) as usize;
        let (rest, low) = divide(self.digits.unsigned_abs(), POWERS[2 * WORD_PAIRS - padding]);
        let (high, middle) = divide(rest, POWERS[2 * WORD_PAIRS]);
        let words = [high, middle, low * POWERS[padding]].map(|word| pairs_of(word as u64).to_le_bytes());
        let pairs = words.as_flattened();

        let is_used = |pair: &u8| *pair != 0;
        let (Some(first), Some(last)) = (pairs.iter().position(is_used), pairs.iter().rposition(is_used)) else {
            out.push(ZERO);
            return 0;
        };

        let mask = if self.digits < 0 { u8::MAX } else { 0 };
        out.push(self.head(pairs.len() - first) ^ mask);
        out.extend(pairs[first..=last].iter().map(|pair| (pair + 1) ^ mask));
        out.push(mask);
        self.count_shown((pairs.len() - 1 - last) as u32, pairs[last])
    }

    /// The first byte of a positive number with so many pairs up to its scale.
    #[inline(always)]
    fn head(self, pair_count: usize) -> u8 {
        let exponent = pair_count as i64 - i64::from(self.scale.div_ceil(2));
        (exponent - EXPONENT_MIN) as u8 + TINY + 1
    }

    /// The digits behind the point that the key has, if it drops `trailing` pairs and ends with the pair `last`.
    #[inline(always)]
    fn count_shown(self, trailing: u32, last: u8) -> u32 {
        (2 * self.scale.div_ceil(2)).saturating_sub(2 * trailing + u32::from(last.is_multiple_of(10)))
    }
}

/// The first 16 bytes of a column from the start of a value, and the length of the value's key. `None` unless the key
/// lies within them and has pairs.
#[inline(always)]
#[must_use]
pub fn key_within(column: &[u8]) -> Option<(&[u8; 16], usize)> {
    const WIDE_ONES: u128 = u128::MAX / 255;

    let window: &[u8; 16] = column.first_chunk()?;
    let (mask, _) = split_head(window[0])?;
    let word = if mask == 0 { u128::from_le_bytes(*window) } else { !u128::from_le_bytes(*window) };
    let ends = word.wrapping_sub(WIDE_ONES) & !word & (WIDE_ONES << 7);
    if ends == 0 { None } else { Some((window, ends.trailing_zeros() as usize / 8 + 1)) }
}

/// A number of fewer than eight pairs, without a branch that depends on its length.
#[inline(always)]
fn decode_word(column: &[u8], value: &Range<usize>) -> Option<ShortNumeric> {
    let bytes: &[u8; WORD_PAIRS + 2] = column.get(value.start..)?.first_chunk()?;
    let (mask, exponent) = split_head(bytes[0])?;
    let word = u64::from_le_bytes(*bytes[1..].first_chunk()?) ^ (ONES * u64::from(mask));

    // The lowest bit of `ends` lies in the first byte that is 0.
    let ends = word.wrapping_sub(ONES) & !word & (ONES << 7);
    let count = ends.trailing_zeros() as usize / 8;
    let suffix_bytes = value.len().wrapping_sub(count + 2);
    if count == 0 || count == WORD_PAIRS || suffix_bytes > 1 {
        return None;
    }

    let pairs = word.wrapping_sub(ONES) << (8 * (WORD_PAIRS - count));
    let zeros = u32::from(bytes[count + 2]) * suffix_bytes as u32;
    let (scale, shift) = find_scale(count, exponent, (pairs >> 56).is_multiple_of(10), zeros);

    let fours = (pairs & 0x00ff_00ff_00ff_00ff) * 100 + (pairs >> 8 & 0x00ff_00ff_00ff_00ff);
    let eights = (fours & 0x0000_ffff_0000_ffff) * 10_000 + (fours >> 16 & 0x0000_ffff_0000_ffff);
    let paired = (eights & 0xffff_ffff) * 100_000_000 + (eights >> 32);

    let size = i128::from(paired.checked_mul(*POWERS[..20].get(shift)? as u64)? / 10);
    ShortNumeric::new(if mask == 0 { size } else { -size }, scale)
}

/// The mask and the exponent; `None` unless the byte begins a finite number other than zero and holds its exponent.
#[inline(always)]
fn split_head(first: u8) -> Option<(u8, i64)> {
    let mask = if first < ZERO { u8::MAX } else { 0 };
    let head = first ^ mask;
    if head <= TINY || head >= HUGE {
        return None;
    }
    Some((mask, i64::from(head - TINY - 1) + EXPONENT_MIN))
}

/// The scale, and the power of ten by which the value of the pairs becomes ten times the digits.
#[inline(always)]
fn find_scale(pair_count: usize, exponent: i64, ends_with_zero: bool, zeros: u32) -> (u32, usize) {
    let held = 2 * (pair_count as i64 - exponent);
    let scale = (held - i64::from(ends_with_zero)).max(0) + i64::from(zeros);
    (scale as u32, (scale - held + 1) as usize)
}

fn count_zeros(suffix: &[u8]) -> Option<u32> {
    match suffix {
        [] => Some(0),
        [count] => Some((*count).into()),
        _ => None,
    }
}

/// The eight pairs of a number below 10^16, the highest in the lowest byte.
#[inline(always)]
fn pairs_of(value: u64) -> u64 {
    let four_pairs = |value: u32| {
        let (high, low) = (value / 10_000, value % 10_000);
        u64::from((high / 100) | (high % 100) << 8 | (low / 100) << 16 | (low % 100) << 24)
    };
    four_pairs((value / 100_000_000) as u32) | four_pairs((value % 100_000_000) as u32) << 32
}
