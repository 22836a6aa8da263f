//! Reads and writes the byte strings of numerics of any length. `layout` describes them.

use std::ops::Range;

use super::layout::{EXPONENT_MAX, EXPONENT_MIN, HUGE, INFINITY, MANY_ZEROS, NAN, TINY, TINY_BIAS, ZERO};
use super::short_bytes::key_within;
use super::{BigNatural, Decimal, Numeric, ShortNumeric};

/// Most pairs whose value fits a `u128`.
const SMALL_PAIRS: usize = 19;

/// Appends the byte string of a numeric.
pub fn encode(value: &Numeric, out: &mut Vec<u8>) {
    let decimal = match value {
        Numeric::NegInfinity => return out.push(!INFINITY),
        Numeric::Infinity => return out.push(INFINITY),
        Numeric::NaN => return out.push(NAN),
        Numeric::Finite(decimal) => decimal,
    };
    match ShortNumeric::of_decimal(decimal) {
        Some(short) => short.encode(out),
        None => encode_digits(decimal.is_negative, decimal.digits.to_digits(), decimal.scale, out),
    }
}

/// Appends the byte string of `digits` x 10^-`scale`. Digits are values from 0 to 9, the first one not 0; zero has
/// none.
pub fn encode_digits(is_negative: bool, mut digits: Vec<u8>, scale: u32, out: &mut Vec<u8>) {
    if digits.is_empty() {
        out.push(ZERO);
        return encode_zeros(scale, out);
    }
    let whole = digits.len() as i64 - i64::from(scale);
    let kept = digits.iter().rposition(|digit| *digit != 0).map_or(0, |last| last + 1);
    digits.truncate(kept);
    let shown = u32::try_from(kept as i64 - whole).unwrap_or(0);
    let exponent = (whole + 1).div_euclid(2);
    if 2 * exponent > whole {
        digits.insert(0, 0);
    }
    let start = out.len();
    encode_exponent(exponent, out);
    out.extend(digits.chunks(2).map(|pair| pair[0] * 10 + pair.get(1).copied().unwrap_or(0) + 1));
    out.push(0);
    if is_negative {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
    encode_zeros(scale - shown, out);
}

/// Appends the byte string of the absolute value, for a value within the bytes of a column. Only its key changes.
#[inline(always)]
pub fn append_absolute(column: &[u8], value: Range<usize>, out: &mut Vec<u8>) {
    let start = out.len();
    if let Some((window, key_length)) = key_within(&column[value.start..])
        && value.len() <= window.len()
    {
        // A branch on the sign would often be mispredicted.
        let mask = u128::from(window[0] < ZERO).wrapping_neg() >> (8 * (window.len() - key_length));
        out.extend_from_slice(&(u128::from_le_bytes(*window) ^ mask).to_le_bytes());
        return out.truncate(start + value.len());
    }

    let bytes = &column[value];
    out.extend_from_slice(bytes);
    if bytes.first().is_some_and(|first| *first < ZERO) {
        out[start..start + key(bytes).len()].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

fn encode_exponent(exponent: i64, out: &mut Vec<u8>) {
    if exponent < EXPONENT_MIN {
        out.push(TINY);
        out.extend(&((exponent + TINY_BIAS) as u16).to_be_bytes());
    } else if exponent > EXPONENT_MAX {
        out.push(HUGE);
        out.extend(&(exponent as u32).to_be_bytes()[1..]);
    } else {
        out.push((exponent - EXPONENT_MIN) as u8 + TINY + 1);
    }
}

fn encode_zeros(count: u32, out: &mut Vec<u8>) {
    match u8::try_from(count) {
        Ok(0) => {}
        Ok(count) if count != MANY_ZEROS => out.push(count),
        _ => {
            out.push(MANY_ZEROS);
            out.extend(&(count as u16).to_be_bytes());
        }
    }
}

/// The parts of a byte string.
struct EncodedNumeric<'a> {
    /// XORed with every byte of the key.
    mask: u8,
    kind: NumericClass,
    exponent: i64,
    pairs: &'a [u8],
    key_length: usize,
    zeros: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NumericClass {
    Finite,
    Infinity,
    NaN,
}

impl<'a> EncodedNumeric<'a> {
    /// Splits a byte string; `None` if it is not one of a numeric.
    fn of(bytes: &'a [u8]) -> Option<Self> {
        let view = Self::of_key(bytes)?;
        let zeros = match *bytes.get(view.key_length..)? {
            [] => 0,
            [MANY_ZEROS, high, low] => u32::from(u16::from_be_bytes([high, low])),
            [count] => count.into(),
            _ => return None,
        };
        Some(Self { zeros, ..view })
    }

    /// Splits the key with which the bytes begin.
    fn of_key(bytes: &'a [u8]) -> Option<Self> {
        let (&first, rest) = bytes.split_first()?;
        let mask = if first < ZERO { 0xff } else { 0 };
        let special = |kind| Some(Self { mask, kind, exponent: 0, pairs: &[], key_length: 1, zeros: 0 });
        let unmasked = |place: usize| rest.get(place).map(|byte| i64::from(*byte ^ mask));
        let (exponent, length) = match first ^ mask {
            ZERO => (0, 0),
            NAN => return special(NumericClass::NaN),
            INFINITY => return special(NumericClass::Infinity),
            TINY => ((unmasked(0)? << 8 | unmasked(1)?) - TINY_BIAS, 2),
            HUGE => (unmasked(0)? << 16 | unmasked(1)? << 8 | unmasked(2)?, 3),
            head => (i64::from(head - TINY - 1) + EXPONENT_MIN, 0),
        };
        let (pairs, end) = match first ^ mask {
            ZERO => (&[][..], 1),
            _ => {
                let pairs = &rest[length..];
                let count = pairs.iter().position(|byte| *byte == mask)?;
                (&pairs[..count], length + count + 2)
            }
        };
        Some(Self { mask, kind: NumericClass::Finite, exponent, pairs, key_length: end, zeros: 0 })
    }

    fn pairs(&self) -> impl Iterator<Item = u8> {
        // An invalid byte string may have any pair here. It must not cause a panic.
        self.pairs.iter().map(|byte| (*byte ^ self.mask).wrapping_sub(1) % 100)
    }

    /// Digits behind the point.
    fn scale(&self) -> u32 {
        let last_is_zero = self.pairs().last().is_some_and(|pair| pair % 10 == 0);
        let behind = 2 * (self.pairs.len() as i64 - self.exponent) - i64::from(last_is_zero);
        u32::try_from(behind).unwrap_or(0) + self.zeros
    }
}

/// The key: the part that sorts and compares as the number does.
#[must_use]
pub fn key(bytes: &[u8]) -> &[u8] {
    EncodedNumeric::of(bytes).map_or(bytes, |view| &bytes[..view.key_length])
}

/// The key with which the bytes begin, and all that follows it.
#[must_use]
pub fn split_key(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    bytes.split_at_checked(EncodedNumeric::of_key(bytes)?.key_length)
}

/// Decodes a byte string; `None` if it is not one of a numeric.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Numeric> {
    if let Some(short) = ShortNumeric::decode(bytes) {
        return Some(short.into());
    }

    let view = EncodedNumeric::of(bytes)?;
    match (view.kind, view.mask) {
        (NumericClass::NaN, _) => return Some(Numeric::NaN),
        (NumericClass::Infinity, 0) => return Some(Numeric::Infinity),
        (NumericClass::Infinity, _) => return Some(Numeric::NegInfinity),
        (NumericClass::Finite, _) => {}
    }
    let digits = if view.pairs.len() <= SMALL_PAIRS {
        BigNatural::from(view.pairs().fold(0_u128, |value, pair| value * 100 + u128::from(pair)))
    } else {
        BigNatural::of_digits(&view.pairs().flat_map(|pair| [pair / 10, pair % 10]).collect::<Vec<_>>())
    };
    // The last pair may end with a zero that is not shown.
    let (scale, held) = (view.scale(), 2 * (view.pairs.len() as i64 - view.exponent));
    let digits = match i64::from(scale) - held {
        -1 => digits.divided_by(&BigNatural::from(10)).0,
        shift => digits.times_power(u32::try_from(shift).ok()?),
    };
    Some(Numeric::Finite(Decimal::new(view.mask != 0, digits, scale)))
}

/// Appends the number as SQL shows it. Appends nothing for an invalid byte string.
pub fn write_text(bytes: &[u8], out: &mut Vec<u8>) {
    let Some(view) = EncodedNumeric::of(bytes) else { return };
    if view.kind == NumericClass::NaN {
        return out.extend(b"NaN");
    }
    if view.mask != 0 {
        out.push(b'-');
    }
    if view.kind == NumericClass::Infinity {
        return out.extend(b"Infinity");
    }
    let mut digits = view.pairs().flat_map(|pair| [pair / 10 + b'0', pair % 10 + b'0']);
    let start = out.len();
    for _ in 0..2 * view.exponent.max(0) {
        match digits.next().unwrap_or(b'0') {
            b'0' if out.len() == start => {}
            digit => out.push(digit),
        }
    }
    if out.len() == start {
        out.push(b'0');
    }
    let scale = view.scale() as usize;
    if scale > 0 {
        out.push(b'.');
        let leading = std::iter::repeat_n(b'0', 2 * view.exponent.min(0).unsigned_abs() as usize);
        out.extend(leading.chain(digits).chain(std::iter::repeat(b'0')).take(scale));
    }
}
