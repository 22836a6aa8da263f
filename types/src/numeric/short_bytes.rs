//! The byte strings of short numerics. Up to eight pairs of digits are converted at once, as the bytes of one word.

use std::ops::Range;

use super::layout::{EXPONENT_MIN, HUGE, MANY_ZEROS, TINY, ZERO};
use super::short::{POWERS, ShortNumeric};

/// A word whose bytes are all 1.
pub(super) const ONES: u64 = u64::MAX / 255;
/// Pairs of digits in a word.
pub(super) const WORD_PAIRS: usize = 8;
/// Most pairs whose value fits a `u128`.
const PAIRS_MAX: usize = 19;
/// Words that hold so many pairs and the byte that ends them.
const WORDS_MAX: usize = PAIRS_MAX / WORD_PAIRS + 1;
/// The value of a word of pairs lies below this.
const WORD_BASE: u64 = 100_u64.pow(WORD_PAIRS as u32);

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
        Self::of_size(mask != 0, shift_pairs(paired, shift)?, scale)
    }

    /// Like [`Self::decode`] for a value within the bytes of a column. It may load the bytes of the next value.
    #[inline(always)]
    #[must_use]
    pub fn decode_within(column: &[u8], value: Range<usize>) -> Option<Self> {
        match decode_word(column, &value) {
            Some(number) => Some(number),
            None => decode_words(column, value),
        }
    }

    /// Appends the byte string.
    #[inline(always)]
    pub fn encode(self, out: &mut Vec<u8>) {
        self.encode_at(self.scale, out);
    }

    /// Appends the byte string of this number with further zeros. `scale` is at least its own, and below 255.
    #[inline(always)]
    pub fn encode_at(self, scale: u32, out: &mut Vec<u8>) {
        debug_assert!((self.scale..u32::from(MANY_ZEROS)).contains(&scale));
        let zeros = scale - self.append_key(out);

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
        match split_words(self.digits.unsigned_abs(), self.scale % 2 == 1) {
            [0, 0, 0] => {
                out.push(ZERO);
                0
            }
            [0, 0, low] => self.append_words([low], out),
            [0, middle, low] => self.append_words([middle, low], out),
            words => self.append_words(words, out),
        }
    }

    /// Like [`Self::append_key`], from the values of the words of pairs. The first one is not 0.
    #[inline(always)]
    fn append_words<const N: usize>(self, mut words: [u64; N], out: &mut Vec<u8>) -> u32 {
        for word in &mut words {
            *word = pairs_of(*word);
        }
        let mask = if self.digits < 0 { u64::MAX } else { 0 };

        let leading = words[0].trailing_zeros() as usize / 8;
        out.push(self.head(N * WORD_PAIRS - leading) ^ mask as u8);
        out.extend_from_slice(&(((words[0] + ONES) >> (8 * leading)) ^ mask).to_le_bytes());
        out.truncate(out.len() - leading);
        for word in &words[1..] {
            out.extend_from_slice(&((word + ONES) ^ mask).to_le_bytes());
        }

        let last = words.iter().rposition(|word| *word != 0).unwrap_or(0);
        let unused = words[last].leading_zeros() as usize / 8;
        let trailing = (N - 1 - last) * WORD_PAIRS + unused;
        out.truncate(out.len() - trailing);
        out.push(mask as u8);
        self.count_shown(trailing as u32, (words[last] >> (8 * (WORD_PAIRS - 1 - unused))) as u8)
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

/// The first eight bytes of a value within the bytes of a column. Values whose words differ sort as their words do.
#[inline(always)]
#[must_use]
pub fn leading_word(column: &[u8], value: Range<usize>) -> u64 {
    let word = u64::from_be_bytes(load_padded(column, value.start));
    let beyond = if value.len() < 8 { u64::MAX >> (8 * value.len()) } else { 0 };
    word & !beyond
}

/// The bytes of a column from `start` on, with zeros beyond its end.
#[inline(always)]
pub(super) fn load_padded<const N: usize>(column: &[u8], start: usize) -> [u8; N] {
    #[cold]
    fn pad<const N: usize>(rest: &[u8]) -> [u8; N] {
        let mut padded = [0; N];
        padded[..rest.len()].copy_from_slice(rest);
        padded
    }

    let rest = column.get(start..).unwrap_or_default();
    match rest.first_chunk() {
        Some(bytes) => *bytes,
        None => pad(rest),
    }
}

/// A number of fewer than eight pairs, without a branch that depends on its length.
#[inline(always)]
fn decode_word(column: &[u8], value: &Range<usize>) -> Option<ShortNumeric> {
    let bytes: &[u8; WORD_PAIRS + 2] = column.get(value.start..)?.first_chunk()?;
    let (mask, exponent) = split_head(bytes[0])?;
    let word = u64::from_le_bytes(*bytes[1..].first_chunk()?) ^ (ONES * u64::from(mask));

    let count = find_ends(word).trailing_zeros() as usize / 8;
    let suffix_bytes = value.len().wrapping_sub(count + 2);
    if count == 0 || count == WORD_PAIRS || suffix_bytes > 1 {
        return None;
    }

    let pairs = word.wrapping_sub(ONES) << (8 * (WORD_PAIRS - count));
    let zeros = u32::from(bytes[count + 2]) * suffix_bytes as u32;
    let (scale, shift) = find_scale(count, exponent, (pairs >> 56).is_multiple_of(10), zeros);

    let size = i128::from(value_of(pairs).checked_mul(*POWERS[..20].get(shift)? as u64)? / 10);
    ShortNumeric::new(if mask == 0 { size } else { -size }, scale)
}

/// A number of any count of pairs, word by word. Quotients and their products have two or three words.
fn decode_words(column: &[u8], value: Range<usize>) -> Option<ShortNumeric> {
    let bytes = column.get(value.clone())?;
    let window = column[value.start..].first_chunk::<{ 1 + WORDS_MAX * WORD_PAIRS }>();
    let (Some(window), Some((mask, exponent))) = (window, split_head(*bytes.first()?)) else {
        return ShortNumeric::decode(bytes);
    };

    let mut paired = 0_u128;
    let mut count = 0;
    for word in window[1..].as_chunks::<WORD_PAIRS>().0 {
        let word = u64::from_le_bytes(*word) ^ (ONES * u64::from(mask));
        let used = find_ends(word).trailing_zeros() as usize / 8;
        count += used;
        if count > PAIRS_MAX {
            return None;
        }

        let pairs = word.wrapping_sub(ONES).unbounded_shl(8 * (WORD_PAIRS - used) as u32);
        paired = paired.wrapping_mul(POWERS[2 * used]).wrapping_add(value_of(pairs).into());
        if used < WORD_PAIRS {
            break;
        }
    }

    if count == 0 {
        return None;
    }

    let ends_with_zero = (window[count] ^ mask) % 10 == 1;
    let (scale, shift) = find_scale(count, exponent, ends_with_zero, count_zeros(bytes.get(count + 2..)?)?);
    ShortNumeric::of_size(mask != 0, shift_pairs(paired, shift)?, scale)
}

/// A word whose lowest set bit is the highest bit of the first byte that is 0.
#[inline(always)]
fn find_ends(word: u64) -> u64 {
    word.wrapping_sub(ONES) & !word & (ONES << 7)
}

/// The value of eight pairs, the highest in the lowest byte.
#[inline(always)]
fn value_of(pairs: u64) -> u64 {
    let (high, low) = halves_of(pairs);
    high * 100_000_000 + low
}

/// The values of the first four pairs and of the last four.
#[inline(always)]
pub(super) fn halves_of(pairs: u64) -> (u64, u64) {
    let fours = (pairs & 0x00ff_00ff_00ff_00ff) * 100 + (pairs >> 8 & 0x00ff_00ff_00ff_00ff);
    let eights = (fours & 0x0000_ffff_0000_ffff) * 10_000 + (fours >> 16 & 0x0000_ffff_0000_ffff);
    (eights & 0xffff_ffff, eights >> 32)
}

/// The digits, from the value of the pairs and the power that [`find_scale`] has found.
#[inline(always)]
fn shift_pairs(paired: u128, shift: usize) -> Option<u128> {
    /// Its product with 5 is 1, modulo 2^128. So it divides a multiple of 5 exactly.
    const FIFTH: u128 = u128::MAX / 5 * 4 + 1;

    match shift {
        0 => Some((paired / 2).wrapping_mul(FIFTH)),
        1 => Some(paired),
        _ => paired.checked_mul(*POWERS.get(shift - 1)?),
    }
}

/// The values of the words of a number's pairs, the highest first. `is_padded`: a 0 completes the last pair.
#[inline(always)]
fn split_words(size: u128, is_padded: bool) -> [u64; WORDS_MAX] {
    let (rest, low) = divide_by_base(size);
    let (high, middle) = divide_by_base(rest);
    if !is_padded {
        return [high as u64, middle, low];
    }

    let low = low * 10;
    let middle = middle * 10 + low / WORD_BASE;
    [high as u64 * 10 + middle / WORD_BASE, middle % WORD_BASE, low % WORD_BASE]
}

/// Quotient and remainder by [`WORD_BASE`], which is 2^16 x 5^16. A division of 128 bits would be a call, so this
/// multiplies by a reciprocal (Granlund and Montgomery, "Division by Invariant Integers using Multiplication", 1994).
#[inline(always)]
fn divide_by_base(size: u128) -> (u128, u64) {
    const FIVES: u128 = 5_u128.pow(16);
    /// 2^165 / 5^16, rounded up. Its error is below 2^-127, which changes no quotient of a number of 112 bits.
    const RECIPROCAL: u128 = (((1 << 127) / FIVES) << 38) + (((1 << 127) % FIVES) << 38) / FIVES + 1;

    let quotient = match u64::try_from(size >> 16) {
        Ok(narrow) => u128::from(narrow / FIVES as u64),
        Err(_) => (size >> 16).carrying_mul(RECIPROCAL, 0).1 >> (165 - 128),
    };
    (quotient, (size as u64).wrapping_sub((quotient as u64).wrapping_mul(WORD_BASE)))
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
    // Each half of a word has a number below 10,000, whose product with 5243 / 2^19 is its hundredth.
    let split_fours = |fours: u64| {
        let hundreds = (fours * 5243) >> 19 & 0x0000_007f_0000_007f;
        hundreds | (fours - hundreds * 100) << 8
    };

    let (high, low) = ((value / 100_000_000) as u32, (value % 100_000_000) as u32);
    let first_fours = u64::from(high / 10_000) | u64::from(low / 10_000) << 32;
    let last_fours = (u64::from(high) | u64::from(low) << 32) - first_fours * 10_000;
    split_fours(first_fours) | split_fours(last_fours) << 16
}
