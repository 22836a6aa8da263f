//! Finite numerics whose digits fit 128 bits, as nearly all do. They need no allocation and few branches. An operation
//! returns exactly the result of its counterpart in `arithmetic`, or `None` to leave the numbers to it.

use std::cmp::Ordering;

use super::arithmetic::{quotient_scale_of_groups, root_scale};
use super::{BigNatural, Decimal, Numeric};

/// The powers of ten that fit an `i128`.
pub(super) const POWERS: [u128; 39] = {
    let mut powers = [1; 39];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// Greatest root that is found from a double's estimate. The error of the estimate's square then fits 127 bits.
const ROOT_MAX: f64 = (1_u128 << 84) as f64;

/// `digits` x 10^-`scale`. The digits are never `i128::MIN`, so they can be negated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShortNumeric {
    pub(super) digits: i128,
    pub(super) scale: u32,
}

/// The direction in which digits are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoundingMode {
    /// Halves go away from zero.
    Nearest,
    TowardsZero,
    Down,
    Up,
}

impl ShortNumeric {
    /// Greatest scale. Up to it, the first byte of a byte string holds the exponent.
    pub const SCALE_MAX: u32 = 60;

    #[inline(always)]
    #[must_use]
    pub fn new(digits: i128, scale: u32) -> Option<Self> {
        if digits != i128::MIN && scale <= Self::SCALE_MAX { Some(Self { digits, scale }) } else { None }
    }

    #[inline(always)]
    #[must_use]
    pub fn of_integer(value: i64) -> Self {
        Self { digits: value.into(), scale: 0 }
    }

    #[must_use]
    pub fn of_decimal(value: &Decimal) -> Option<Self> {
        Self::new(value.to_i128()?, value.scale)
    }

    /// Parses `-?[0-9]+(\.[0-9]*)?` of at most 19 characters after the sign.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let unsigned = text.strip_prefix(b"-").unwrap_or(text);
        if unsigned.len() > 19 || !unsigned.first()?.is_ascii_digit() {
            return None;
        }

        let mut size = 0_u64;
        let mut scale = None;
        for (place, byte) in unsigned.iter().enumerate() {
            match byte {
                b'0'..=b'9' => size = size * 10 + u64::from(byte - b'0'),
                b'.' if scale.is_none() => scale = Some((unsigned.len() - place - 1) as u32),
                _ => return None,
            }
        }
        Self::of_size(unsigned.len() < text.len(), size.into(), scale.unwrap_or(0))
    }

    #[inline(always)]
    pub(super) fn of_size(is_negative: bool, size: u128, scale: u32) -> Option<Self> {
        let size = i128::try_from(size).ok()?;
        Self::new(if is_negative { -size } else { size }, scale)
    }

    #[inline(always)]
    #[must_use]
    pub fn digits(self) -> i128 {
        self.digits
    }

    #[inline(always)]
    #[must_use]
    pub fn scale(self) -> u32 {
        self.scale
    }

    #[inline(always)]
    #[must_use]
    pub fn negated(self) -> Self {
        Self { digits: -self.digits, ..self }
    }

    #[inline(always)]
    #[must_use]
    pub fn absolute(self) -> Self {
        Self { digits: self.digits.abs(), ..self }
    }

    #[inline(always)]
    #[must_use]
    pub fn plus(self, other: Self) -> Option<Self> {
        let (left, right, scale) = self.align(other)?;
        Self::new(left.checked_add(right)?, scale)
    }

    #[inline(always)]
    #[must_use]
    pub fn minus(self, other: Self) -> Option<Self> {
        self.plus(other.negated())
    }

    #[inline(always)]
    #[must_use]
    pub fn times(self, other: Self) -> Option<Self> {
        Self::new(multiply(self.digits, other.digits)?, self.scale + other.scale)
    }

    #[inline(always)]
    #[must_use]
    pub fn divided_by(self, other: Self) -> Option<Self> {
        if other.digits == 0 {
            return None;
        }

        let scale = self.quotient_scale(other);
        let shift = scale + other.scale - self.scale;

        let dividend = self.digits.unsigned_abs();
        let divisor = other.digits.unsigned_abs();
        let size = match POWERS.get(shift as usize) {
            Some(power) if dividend.bit_width() + power.bit_width() < u128::BITS => {
                divide(dividend * power + divisor / 2, divisor).0
            }
            _ => divide_to_nearest(dividend, shift, divisor)?,
        };
        Self::of_size((self.digits < 0) != (other.digits < 0), size, scale)
    }

    /// The scale that PostgreSQL gives the quotient.
    #[inline(always)]
    #[must_use]
    pub fn quotient_scale(self, divisor: Self) -> u32 {
        let wanted = quotient_scale_of_groups(self.leading_group(), divisor.leading_group());
        wanted.max(self.scale).max(divisor.scale)
    }

    #[must_use]
    pub fn modulo(self, other: Self) -> Option<Self> {
        let (dividend, divisor, scale) = self.align(other)?;
        Self::new(dividend.checked_rem(divisor)?, scale)
    }

    #[must_use]
    pub fn whole_quotient(self, other: Self) -> Option<Self> {
        let (dividend, divisor, _) = self.align(other)?;
        Self::new(dividend.checked_div(divisor)?, 0)
    }

    /// The number with `scale` digits behind the point.
    #[inline]
    #[must_use]
    pub fn rounded(self, scale: i64, mode: RoundingMode) -> Option<Self> {
        let scale = u32::try_from(scale).ok()?;
        if scale >= self.scale {
            return Self::new(self.digits_at(scale)?, scale);
        }

        let unit = *POWERS.get((self.scale - scale) as usize)?;
        let (whole, rest) = divide(self.digits.unsigned_abs(), unit);
        let goes_away = match mode {
            RoundingMode::Nearest => rest >= unit / 2,
            RoundingMode::TowardsZero => false,
            RoundingMode::Down => rest > 0 && self.digits < 0,
            RoundingMode::Up => rest > 0 && self.digits > 0,
        };
        Self::of_size(self.digits < 0, whole + u128::from(goes_away), scale)
    }

    /// The square may need more than 128 bits. Its distance from the square of a good estimate does not, so wrapping
    /// arithmetic finds that distance exactly.
    #[must_use]
    pub fn square_root(self) -> Option<Self> {
        if self.digits <= 0 {
            return None;
        }

        let scale = root_scale(self.leading_group().0, self.scale);
        let shift = 2 * scale - self.scale;
        let estimate = (self.digits as f64 * 10_f64.powi(shift as i32)).sqrt();
        if estimate > ROOT_MAX {
            return None;
        }

        let square = self.digits.wrapping_mul(10_i128.wrapping_pow(shift));
        let mut root = (estimate as i128).max(1);
        loop {
            // The nearest root lies within 1/2 of the exact one.
            let rest = square.wrapping_sub(root.wrapping_mul(root));
            if -root < rest && rest <= root {
                return Self::new(root, scale);
            }

            let step = (rest.abs() as f64 / (2.0 * estimate)) as i64;
            root += rest.signum() * i128::from(step.max(1));
        }
    }

    /// The nearest double, if one division finds it.
    #[inline(always)]
    #[must_use]
    pub fn to_double(self) -> Option<f64> {
        /// The powers of ten that are exact as doubles.
        const EXACT_POWERS: [f64; 23] = {
            let mut powers = [1.0; 23];
            let mut exponent = 1;
            while exponent < powers.len() {
                powers[exponent] = powers[exponent - 1] * 10.0;
                exponent += 1;
            }
            powers
        };

        if self.digits.unsigned_abs() > 1 << f64::MANTISSA_DIGITS {
            return None;
        }
        // The quotient of two exact numbers is rounded only once.
        Some(self.digits as i64 as f64 / EXACT_POWERS.get(self.scale as usize)?)
    }

    /// The digits of both numbers at the greater scale, and that scale.
    #[inline(always)]
    fn align(self, other: Self) -> Option<(i128, i128, u32)> {
        Some(match self.scale.cmp(&other.scale) {
            Ordering::Equal => (self.digits, other.digits, self.scale),
            Ordering::Less => (self.digits_at(other.scale)?, other.digits, other.scale),
            Ordering::Greater => (self.digits, other.digits_at(self.scale)?, self.scale),
        })
    }

    #[inline(always)]
    fn digits_at(self, scale: u32) -> Option<i128> {
        multiply(self.digits, *POWERS.get((scale - self.scale) as usize)? as i128)
    }

    /// The place and the value of the first group of four digits that is not 0.
    #[inline(always)]
    fn leading_group(self) -> (i64, u32) {
        let size = self.digits.unsigned_abs();
        if size == 0 {
            return (0, 0);
        }

        let count = count_digits(size);
        let highest = i64::from(count) - i64::from(self.scale) - 1;
        let kept = (highest & 3) as u32 + 1;
        let group = match count.checked_sub(kept) {
            Some(dropped) => divide(size, POWERS[dropped as usize]).0 as u32,
            None => size as u32 * POWERS[(kept - count) as usize] as u32,
        };
        (highest >> 2, group)
    }
}

impl From<ShortNumeric> for Numeric {
    #[inline]
    fn from(value: ShortNumeric) -> Self {
        Self::Finite(Decimal::new(value.digits < 0, BigNatural::from(value.digits.unsigned_abs()), value.scale))
    }
}

/// Two factors of 64 bits need one instruction and no check.
#[inline(always)]
fn multiply(left: i128, right: i128) -> Option<i128> {
    match (i64::try_from(left), i64::try_from(right)) {
        (Ok(left), Ok(right)) => Some(i128::from(left) * i128::from(right)),
        _ => left.checked_mul(right),
    }
}

/// Quotient and remainder. A division of 128 bits is a call, and one of 64 bits an instruction.
#[inline(always)]
fn divide(dividend: u128, divisor: u128) -> (u128, u128) {
    let quotient = match (u64::try_from(dividend), u64::try_from(divisor)) {
        (Ok(dividend), Ok(divisor)) => u128::from(dividend / divisor),
        _ => dividend / divisor,
    };
    (quotient, dividend - quotient * divisor)
}

/// `dividend` x 10^`shift` / `divisor`, halves up. Each step of the long division takes as many zeros as fit.
fn divide_to_nearest(dividend: u128, mut shift: u32, divisor: u128) -> Option<u128> {
    let mut quotient = 0_u128;
    let mut rest = dividend;
    loop {
        let zeros = shift.min(38_u32.saturating_sub(count_digits(rest)));
        if zeros == 0 && shift > 0 && rest < divisor {
            return None;
        }

        let power = POWERS[zeros as usize];
        let (more, left) = divide(rest * power, divisor);
        quotient = quotient.checked_mul(power)?.checked_add(more)?;
        rest = left;
        shift -= zeros;
        if shift == 0 {
            return quotient.checked_add(u128::from(rest >= divisor - rest));
        }
    }
}

/// The number of decimal digits of a size below 2^127; 0 for zero.
#[inline(always)]
fn count_digits(size: u128) -> u32 {
    // 1233 / 4096 is just below log10 2.
    let at_least = (size.bit_width() * 1233) >> 12;
    at_least + u32::from(size >= POWERS[at_least as usize])
}

#[cfg(test)]
mod tests;
