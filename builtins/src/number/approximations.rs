//! Logarithms, exponentials and powers to any number of digits. Callers choose the digits and check the ranges.

use meridian_types::numeric::{BigNatural, Decimal};

/// Digits beyond the wanted ones. They absorb the error of a series, and its growth in up to 32 squarings.
const GUARD_DIGITS: u32 = 24;

/// A positive number, `digits` x 10^`exponent`.
#[derive(Clone)]
pub(crate) struct ApproximateDecimal {
    digits: BigNatural,
    exponent: i64,
}

impl ApproximateDecimal {
    /// |`base`|^`exponent` with at least `precision` correct digits. The base must not be zero.
    pub(crate) fn power(base: &Decimal, exponent: i32, precision: u32) -> Self {
        let precision = precision + GUARD_DIGITS;
        let base = Self { digits: base.digits.clone(), exponent: -i64::from(base.scale) };
        let power = base.raised(exponent.unsigned_abs(), precision);
        if exponent < 0 { power.reciprocal(precision) } else { power }
    }

    /// e^`value` with at least `precision` correct digits. The value must be between -8192 and 8192.
    pub(crate) fn exponential(value: &Decimal, precision: u32) -> Self {
        // The series is summed for a part of the value that is below 1/128, where it converges quickly.
        const PARTS: u32 = 1 << 20;
        let precision = precision + GUARD_DIGITS;
        let one = BigNatural::power_of_ten(precision);
        let part =
            over(&value.digits.times_power(precision), PARTS).divided_by(&BigNatural::power_of_ten(value.scale)).0;
        let (mut sum, mut term, mut place) = (one.clone(), one.clone(), 0);
        while !term.is_zero() {
            place += 1;
            term = over(&term.times(&part).divided_by(&one).0, place);
            sum = sum.plus(&term);
        }
        let power = Self { digits: sum, exponent: -i64::from(precision) }.raised(PARTS, precision);
        if value.is_negative { power.reciprocal(precision) } else { power }
    }

    /// The nearest decimal with `scale` digits after the point.
    pub(crate) fn rounded(&self, is_negative: bool, scale: u32) -> Decimal {
        let shift = self.exponent + i64::from(scale);
        let places = shift.unsigned_abs() as u32;
        let digits = if shift >= 0 {
            self.digits.times_power(places)
        } else {
            self.digits.divided_to_nearest(&BigNatural::power_of_ten(places))
        };
        Decimal::new(is_negative, digits, scale)
    }

    fn raised(&self, exponent: u32, precision: u32) -> Self {
        if exponent == 0 {
            return Self { digits: BigNatural::from(1), exponent: 0 };
        }
        let root = self.raised(exponent / 2, precision);
        let square = root.times(&root, precision);
        if exponent % 2 == 1 { square.times(self, precision) } else { square }
    }

    fn times(&self, other: &Self, precision: u32) -> Self {
        let product = self.digits.times(&other.digits);
        let dropped = (product.digit_count() as u32).saturating_sub(precision);
        let digits = product.divided_by(&BigNatural::power_of_ten(dropped)).0;
        Self { digits, exponent: self.exponent + other.exponent + i64::from(dropped) }
    }

    fn reciprocal(&self, precision: u32) -> Self {
        let places = precision + self.digits.digit_count() as u32;
        let digits = BigNatural::power_of_ten(places).divided_by(&self.digits).0;
        Self { digits, exponent: -self.exponent - i64::from(places) }
    }
}

/// The natural logarithm of |`value`|, with at least `scale` correct digits after the point. The value must not be 0.
pub(crate) fn logarithm(value: &Decimal, scale: u32) -> Decimal {
    let scale = scale + GUARD_DIGITS;
    let unit = BigNatural::power_of_ten(value.scale);
    let is_negative = value.digits < unit;
    let (greater, less) = if is_negative { (&unit, &value.digits) } else { (&value.digits, &unit) };
    let tens = (greater.digit_count() - less.digit_count()).saturating_sub(1) as u32;
    let mut digits = small_logarithm(greater.times_power(scale).divided_by(&less.times_power(tens)).0, scale);
    if tens > 0 {
        let of_ten = small_logarithm(BigNatural::power_of_ten(scale + 1), scale);
        digits = digits.plus(&of_ten.times(&BigNatural::from(u128::from(tens))));
    }
    Decimal::new(is_negative, digits, scale)
}

/// The logarithm of a number from 1 to 100, by ln x = 2 artanh((x - 1) / (x + 1)). Both have this scale.
fn small_logarithm(mut value: BigNatural, scale: u32) -> BigNatural {
    let one = BigNatural::power_of_ten(scale);
    // Each root halves the logarithm. The series converges quickly only near 1.
    let (near_one, mut factor) = (one.plus(&over(&one, 4)), 2_u128);
    while value > near_one {
        (value, factor) = (value.times_power(scale).square_root(), factor * 2);
    }
    let mut power = value.minus(&one).times_power(scale).divided_by(&value.plus(&one)).0;
    let square = power.times(&power).divided_by(&one).0;
    let (mut sum, mut place) = (BigNatural::zero(), 1);
    while !power.is_zero() {
        sum = sum.plus(&over(&power, place));
        (power, place) = (power.times(&square).divided_by(&one).0, place + 2);
    }
    sum.times(&BigNatural::from(factor))
}

fn over(dividend: &BigNatural, divisor: u32) -> BigNatural {
    dividend.divided_by(&BigNatural::from(u128::from(divisor))).0
}
