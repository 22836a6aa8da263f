//! Arithmetic with exactly PostgreSQL's results. The scale of a sum, product, quotient or root is chosen as in its
//! `numeric.c` (release 15), and NaN and infinities follow the same rules.

use std::cmp::Ordering;

use super::{BigNatural, Decimal, Numeric, SCALE_MAX, WHOLE_DIGITS_MAX};

/// Why there is no result. The text is PostgreSQL's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NumericError {
    #[error("division by zero")]
    DivisionByZero,
    #[error("value overflows numeric format")]
    Overflow,
    #[error("cannot take square root of a negative number")]
    RootOfNegative,
}

/// Fewest significant digits of a quotient or root.
const SIGNIFICANT_DIGITS_MIN: i64 = 16;
/// PostgreSQL calculates with digits of base 10,000: results have digits in groups of four.
const GROUP_DIGITS: i64 = 4;
/// Most digits behind the point in a quotient or root.
const RESULT_SCALE_MAX: i64 = 1000;

impl Numeric {
    /// -1, 0 or 1. NaN gives 0.
    #[must_use]
    pub fn sign(&self) -> i8 {
        match self {
            Self::NegInfinity => -1,
            Self::Infinity => 1,
            Self::NaN => 0,
            Self::Finite(value) if value.digits.is_zero() => 0,
            Self::Finite(value) => {
                if value.is_negative {
                    -1
                } else {
                    1
                }
            }
        }
    }

    fn infinity(sign: i8) -> Self {
        match sign {
            0 => Self::NaN,
            1.. => Self::Infinity,
            _ => Self::NegInfinity,
        }
    }

    #[must_use]
    pub fn negated(self) -> Self {
        match self {
            Self::NegInfinity => Self::Infinity,
            Self::Infinity => Self::NegInfinity,
            Self::NaN => Self::NaN,
            Self::Finite(value) => Self::Finite(Decimal::new(!value.is_negative, value.digits, value.scale)),
        }
    }

    pub fn plus(&self, other: &Self) -> Result<Self, NumericError> {
        let (Self::Finite(a), Self::Finite(b)) = (self, other) else {
            return Ok(match (self, other) {
                (Self::NaN, _) | (_, Self::NaN) => Self::NaN,
                (Self::Infinity, Self::NegInfinity) | (Self::NegInfinity, Self::Infinity) => Self::NaN,
                (Self::Finite(_), infinite) | (infinite, _) => infinite.clone(),
            });
        };
        let scale = a.scale.max(b.scale);
        let (left, right) = (a.digits.times_power(scale - a.scale), b.digits.times_power(scale - b.scale));
        checked(match (a.is_negative == b.is_negative, left.cmp(&right)) {
            (true, _) => Decimal::new(a.is_negative, left.plus(&right), scale),
            (false, Ordering::Less) => Decimal::new(b.is_negative, right.minus(&left), scale),
            (false, _) => Decimal::new(a.is_negative, left.minus(&right), scale),
        })
    }

    pub fn minus(&self, other: &Self) -> Result<Self, NumericError> {
        self.plus(&other.clone().negated())
    }

    pub fn times(&self, other: &Self) -> Result<Self, NumericError> {
        let (Self::Finite(a), Self::Finite(b)) = (self, other) else {
            let is_nan = [self, other].contains(&&Self::NaN);
            // Zero times infinity is NaN.
            return Ok(if is_nan { Self::NaN } else { Self::infinity(self.sign() * other.sign()) });
        };
        let product = Decimal::new(a.is_negative != b.is_negative, a.digits.times(&b.digits), a.scale + b.scale);
        if product.scale > SCALE_MAX { checked(rounded(&product, i64::from(SCALE_MAX))) } else { checked(product) }
    }

    pub fn divided_by(&self, other: &Self) -> Result<Self, NumericError> {
        if [self, other].contains(&&Self::NaN) {
            return Ok(Self::NaN);
        }
        if other.sign() == 0 {
            return Err(NumericError::DivisionByZero);
        }
        match (self, other) {
            (Self::Finite(a), Self::Finite(b)) => checked(quotient(a, b, quotient_scale(a, b))),
            (Self::Finite(_), _) => Ok(Self::of_integer(0)),
            (_, Self::Finite(_)) => Ok(Self::infinity(self.sign() * other.sign())),
            _ => Ok(Self::NaN),
        }
    }

    /// The remainder, with the dividend's sign.
    pub fn modulo(&self, other: &Self) -> Result<Self, NumericError> {
        if [self, other].contains(&&Self::NaN) {
            return Ok(Self::NaN);
        }
        if other.sign() == 0 {
            return Err(NumericError::DivisionByZero);
        }
        let (Self::Finite(a), Self::Finite(b)) = (self, other) else {
            return Ok(if matches!(self, Self::Finite(_)) { self.clone() } else { Self::NaN });
        };
        let scale = a.scale.max(b.scale);
        let (dividend, divisor) = (a.digits.times_power(scale - a.scale), b.digits.times_power(scale - b.scale));
        checked(Decimal::new(a.is_negative, dividend.divided_by(&divisor).1, scale))
    }

    /// `div(self, other)`: the quotient without its digits behind the point.
    pub fn whole_quotient(&self, other: &Self) -> Result<Self, NumericError> {
        if other.sign() == 0 && ![self, other].contains(&&Self::NaN) {
            return Err(NumericError::DivisionByZero);
        }
        match (self, other) {
            (Self::Finite(a), Self::Finite(b)) => {
                let scale = a.scale.max(b.scale);
                let (dividend, divisor) =
                    (a.digits.times_power(scale - a.scale), b.digits.times_power(scale - b.scale));
                checked(Decimal::new(a.is_negative != b.is_negative, dividend.divided_by(&divisor).0, 0))
            }
            _ => self.divided_by(other),
        }
    }

    #[must_use]
    pub fn signum(&self) -> Self {
        if *self == Self::NaN { Self::NaN } else { Self::of_integer(self.sign().into()) }
    }

    pub fn square_root(&self) -> Result<Self, NumericError> {
        if self.sign() < 0 {
            return Err(NumericError::RootOfNegative);
        }
        let Self::Finite(value) = self else { return Ok(self.clone()) };
        let scale = root_scale(leading_group(value).0, value.scale);
        // The root is calculated with one digit more than is shown. That digit decides the rounding, since the root is
        // never exactly halfway unless it ends there.
        let digits = value.digits.times_power(2 * (scale + 1) - value.scale);
        let root = Decimal::new(false, digits.square_root(), scale + 1);
        checked(rounded(&root, i64::from(scale)))
    }
}

/// Rejects a value with too many digits.
fn checked(value: Decimal) -> Result<Numeric, NumericError> {
    let whole_digits = (value.digits.digit_count() as u64).saturating_sub(value.scale.into());
    if value.scale > SCALE_MAX || whole_digits > WHOLE_DIGITS_MAX {
        return Err(NumericError::Overflow);
    }
    Ok(Numeric::Finite(value))
}

/// The first group of four digits that is not 0, and its place. Groups are aligned at the point; place 0 is before it,
/// -1 behind it.
fn leading_group(value: &Decimal) -> (i64, u32) {
    let count = value.digits.digit_count() as i64;
    if count == 0 {
        return (0, 0);
    }
    let highest = count - i64::from(value.scale) - 1;
    let length = highest.rem_euclid(GROUP_DIGITS) as usize + 1;
    let digits = value.digits.to_digits();
    let group = (0..length).fold(0, |group, place| group * 10 + u32::from(digits.get(place).copied().unwrap_or(0)));
    (highest.div_euclid(GROUP_DIGITS), group)
}

#[inline]
fn result_scale(wanted: i64, left: u32, right: u32) -> u32 {
    wanted.max(left.into()).max(right.into()).clamp(0, RESULT_SCALE_MAX) as u32
}

/// `select_div_scale`: at least 16 significant digits, and at least as many behind the point as either number has.
fn quotient_scale(dividend: &Decimal, divisor: &Decimal) -> u32 {
    let wanted = quotient_scale_of_groups(leading_group(dividend), leading_group(divisor));
    result_scale(wanted.into(), dividend.scale, divisor.scale)
}

/// The scale that gives a quotient 16 significant digits, from the leading groups of the dividend and the divisor.
#[inline]
pub(super) fn quotient_scale_of_groups((left, first): (i64, u32), (right, second): (i64, u32)) -> u32 {
    let weight = left - right - i64::from(first <= second);
    result_scale(SIGNIFICANT_DIGITS_MIN - weight * GROUP_DIGITS, 0, 0)
}

/// The scale of the root of a number whose leading group has the place `weight`.
pub(super) fn root_scale(weight: i64, scale: u32) -> u32 {
    let whole_digits = (weight + 1) * GROUP_DIGITS / 2 - 1;
    result_scale(SIGNIFICANT_DIGITS_MIN - whole_digits, scale, 0)
}

fn quotient(dividend: &Decimal, divisor: &Decimal, scale: u32) -> Decimal {
    // (a x 10^-s) / (b x 10^-t) = (a x 10^(scale + t - s) / b) x 10^-scale
    let shift = i64::from(scale) + i64::from(divisor.scale) - i64::from(dividend.scale);
    let power = u32::try_from(shift.unsigned_abs()).unwrap_or(u32::MAX);
    let digits = if shift >= 0 {
        dividend.digits.times_power(power).divided_to_nearest(&divisor.digits)
    } else {
        dividend.digits.divided_to_nearest(&divisor.digits.times_power(power))
    };
    Decimal::new(dividend.is_negative != divisor.is_negative, digits, scale)
}

/// Rounds to `scale` digits behind the point, halves away from zero. A negative scale rounds to tens, hundreds, and so
/// on.
fn rounded(value: &Decimal, scale: i64) -> Decimal {
    cut(value, scale, BigNatural::divided_to_nearest)
}

fn cut(value: &Decimal, scale: i64, divide: impl Fn(&BigNatural, &BigNatural) -> BigNatural) -> Decimal {
    let shown = scale.clamp(0, SCALE_MAX.into()) as u32;
    if i64::from(value.scale) <= scale {
        return Decimal::new(value.is_negative, value.digits.times_power(shown - value.scale), shown);
    }
    let dropped = i64::from(value.scale) - scale;
    let Ok(dropped) = u32::try_from(dropped.min(value.digits.digit_count() as i64 + 1)) else {
        return Decimal::new(false, BigNatural::zero(), shown);
    };
    // A unit with more digits than the number leaves the same remainder, so the unit can be limited.
    let unit = BigNatural::power_of_ten(dropped);
    let digits = divide(&value.digits, &unit).times_power(u32::try_from(-scale).unwrap_or(0));
    Decimal::new(value.is_negative, digits, shown)
}

/// `round(value, scale)`
pub fn round(value: &Numeric, scale: i64) -> Result<Numeric, NumericError> {
    let Numeric::Finite(decimal) = value else { return Ok(value.clone()) };
    checked(rounded(decimal, scale))
}

/// `trunc(value, scale)`
pub fn truncate(value: &Numeric, scale: i64) -> Result<Numeric, NumericError> {
    let Numeric::Finite(decimal) = value else { return Ok(value.clone()) };
    checked(cut(decimal, scale, |value, unit| value.divided_by(unit).0))
}

/// The smallest whole number that is not below `value`.
pub fn ceiling(value: &Numeric) -> Result<Numeric, NumericError> {
    whole_beside(value, false)
}

/// The greatest whole number that is not above `value`.
pub fn floor(value: &Numeric) -> Result<Numeric, NumericError> {
    whole_beside(value, true)
}

/// Cuts off the digits behind the point. If any were not 0, numbers of the given sign are moved away from zero.
fn whole_beside(value: &Numeric, of_negatives: bool) -> Result<Numeric, NumericError> {
    let Numeric::Finite(decimal) = value else { return Ok(value.clone()) };
    let away = u128::from(decimal.is_negative == of_negatives);
    checked(cut(decimal, 0, |value, unit| {
        let (whole, rest) = value.divided_by(unit);
        if rest.is_zero() { whole } else { whole.plus(&BigNatural::from(away)) }
    }))
}
