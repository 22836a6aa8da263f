//! SQL's numeric without precision and scale: any number of digits, the zeros that were written, NaN and the
//! infinities.
//!
//! A value is sent and stored as a byte string (`layout`) in an Arrow LargeBinary. No other SQL type uses LargeBinary,
//! so a plan recognizes a numeric by its type alone, without metadata. The string has two parts:
//!
//! ```text
//! | key: sorts as the number does, equal for equal numbers | zeros behind the last digit, if any |
//! ```
//!
//! 1.5 and 1.50 have the same key and differ in the rest. Comparisons, groups, joins and hashes must use the keys.
//! Least and greatest values, zone maps and bounds can use whole strings, since no key is a prefix of another one.
//!
//! Numerics with precision and scale stay decimals of 128 bits, and so do constants. A result is such a byte string if
//! it does not fit a decimal, or if PostgreSQL gives each row its own scale (quotients and averages).

mod natural;
mod arithmetic;
mod short;
mod layout;
mod short_bytes;
mod scaled;
mod bytes;

pub use arithmetic::{NumericError, ceiling, floor, round, truncate};
pub use bytes::{append_absolute, decode, encode, encode_digits, key, split_key, write_text};
pub use natural::BigNatural;
pub use scaled::ScaledNumerics;
pub use short::{RoundingMode, ShortNumeric};
pub use short_bytes::{key_within, leading_word};

/// Most digits behind the point that are kept and shown.
pub const SCALE_MAX: u32 = 16_383;
/// Most digits before the point.
pub const WHOLE_DIGITS_MAX: u64 = 131_072;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Numeric {
    NegInfinity,
    Finite(Decimal),
    Infinity,
    /// Equal to itself and greater than all other values, as in PostgreSQL.
    NaN,
}

/// `digits` x 10^-`scale`. The scale is also the number of digits that are shown behind the point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decimal {
    /// Always false for zero.
    pub is_negative: bool,
    pub digits: BigNatural,
    pub scale: u32,
}

impl Decimal {
    #[must_use]
    pub fn new(is_negative: bool, digits: BigNatural, scale: u32) -> Self {
        Self { is_negative: is_negative && !digits.is_zero(), digits, scale }
    }

    /// The signed digits without the scale; `None` if they do not fit 128 bits.
    #[must_use]
    pub fn to_i128(&self) -> Option<i128> {
        let size = i128::try_from(self.digits.to_u128()?).ok()?;
        Some(if self.is_negative { -size } else { size })
    }
}

impl Numeric {
    /// Converts a decimal of 128 bits. A negative scale means a whole number with zeros at its end.
    #[must_use]
    pub fn of_decimal(value: i128, scale: i8) -> Self {
        let digits = BigNatural::from(value.unsigned_abs());
        let (digits, scale) = match u32::try_from(scale) {
            Ok(scale) => (digits, scale),
            Err(_) => (digits.times_power(scale.unsigned_abs().into()), 0),
        };
        Self::Finite(Decimal::new(value < 0, digits, scale))
    }

    #[must_use]
    pub fn of_integer(value: i128) -> Self {
        Self::of_decimal(value, 0)
    }
}

/// Writes the number as SQL shows it.
impl std::fmt::Display for Numeric {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut bytes = Vec::new();
        encode(self, &mut bytes);
        let mut text = Vec::new();
        write_text(&bytes, &mut text);
        f.write_str(&String::from_utf8_lossy(&text))
    }
}

#[cfg(test)]
mod tests;
