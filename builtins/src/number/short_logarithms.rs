//! Logarithms of short numerics in binary fixed point. They have about 31 correct digits behind the point, and are
//! declined if the error could change the rounding. So they are those of `approximations`.

use std::sync::LazyLock;

use meridian_types::numeric::ShortNumeric;

/// Bits behind the point of a logarithm. Eleven before it hold that of any short numeric.
const POINT: u32 = 116;
/// Bound of the error, in units of the last bit: 127 times that of ln 2, 60 times that of ln 10, and a few more.
const ERROR_MAX: u128 = 1 << 10;
/// Greatest scale of a result. With it, the error is an eighth of the last digit.
const SCALE_MAX: u32 = 31;

/// Leading bits that choose a factor. The product then lies within 2^-7.9 of 1.
const TABLE_BITS: u32 = 8;
/// Bits behind the point of a factor.
const FACTOR_BITS: u32 = 16;
/// Terms of the series of ln(1 + z). The next one is below 2^-122.
const TERMS: usize = 14;

/// A fraction is a number below 1, times 2^128.
struct Constants {
    /// A factor that brings a number from 1 to 2 just above 1, and the fraction -ln(factor).
    factors: Vec<(u128, u128)>,
    /// The fractions 1/2, 1/3 and so on.
    reciprocals: [u128; TERMS - 1],
    ln_2: i128,
    ln_10: i128,
    /// The fraction 1 / ln 10.
    log10_e: u128,
}

static CONSTANTS: LazyLock<Constants> = LazyLock::new(|| {
    let steps: u128 = 1 << TABLE_BITS;
    let factor = |step: u128| {
        let factor = (steps << FACTOR_BITS).div_ceil(steps + step);
        (factor, logarithm_of_ratio(1 << FACTOR_BITS, factor))
    };

    let ln_2 = to_point(logarithm_of_ratio(2, 1));
    let ln_10 = 3 * ln_2 + to_point(logarithm_of_ratio(5, 4));
    Constants {
        factors: (0..steps).map(factor).collect(),
        reciprocals: std::array::from_fn(|term| u128::MAX / (term as u128 + 2)),
        ln_2,
        ln_10,
        log10_e: to_fraction(1 << POINT, ln_10.unsigned_abs()),
    }
});

/// The natural logarithm of a positive number, rounded to a scale.
pub(crate) fn natural(value: ShortNumeric, scale: u32) -> Option<ShortNumeric> {
    let logarithm = approximate(value);
    round(logarithm < 0, logarithm.unsigned_abs(), scale)
}

/// The logarithm to the base 10 of a positive number, rounded to a scale.
pub(crate) fn common(value: ShortNumeric, scale: u32) -> Option<ShortNumeric> {
    let logarithm = approximate(value);
    round(logarithm < 0, multiply(logarithm.unsigned_abs(), CONSTANTS.log10_e).0, scale)
}

/// The digits are 2^k x (1 + z) / factor, where z is small.
fn approximate(value: ShortNumeric) -> i128 {
    assert!(value.digits() > 0, "only positive numbers have logarithms");
    let constants = &*CONSTANTS;

    let digits = value.digits().unsigned_abs();
    let twos = digits.ilog2();
    let mantissa = digits << (127 - twos);
    let (factor, of_factor) = constants.factors[(mantissa << 1 >> (128 - TABLE_BITS)) as usize];

    // The product has 127 + 16 bits behind its point. The shift drops the 1 before it.
    let (high, low) = multiply(mantissa, factor);
    let z = high << (129 - FACTOR_BITS) | low >> (FACTOR_BITS - 1);

    // ln(1 + z) = z - z^2 (1/2 - z (1/3 - ...))
    let series = constants.reciprocals.iter().rev().fold(0, |rest, reciprocal| reciprocal - multiply(z, rest).0);
    let near_one = z - multiply(multiply(z, z).0, series).0;

    to_point(of_factor + near_one) + i128::from(twos) * constants.ln_2 - i128::from(value.scale()) * constants.ln_10
}

fn round(is_negative: bool, size: u128, scale: u32) -> Option<ShortNumeric> {
    if scale > SCALE_MAX {
        return None;
    }

    let unit = 10_u128.pow(scale);
    let (high, low) = multiply(size, unit);
    let half: u128 = 1 << (POINT - 1);
    let rest = low % (2 * half);
    if rest.abs_diff(half) <= ERROR_MAX * unit {
        return None;
    }

    let digits = (high << (128 - POINT) | low >> POINT) as i128 + i128::from(rest > half);
    ShortNumeric::new(if is_negative { -digits } else { digits }, scale)
}

/// The fraction ln(`greater` / `less`) of a ratio from 1 to 2, by ln x = 2 artanh((x - 1) / (x + 1)).
fn logarithm_of_ratio(greater: u128, less: u128) -> u128 {
    let mut power = to_fraction(greater - less, greater + less);
    let square = multiply(power, power).0;

    let mut sum = 0;
    let mut place = 1;
    while power > 0 {
        sum += power / place;
        power = multiply(power, square).0;
        place += 2;
    }
    2 * sum
}

/// The fraction `dividend` / `divisor`, bit by bit. The divisor is the greater one, and below 2^127.
fn to_fraction(dividend: u128, divisor: u128) -> u128 {
    let mut fraction = 0;
    let mut rest = dividend;
    for _ in 0..u128::BITS {
        let has_bit = 2 * rest >= divisor;
        fraction = fraction << 1 | u128::from(has_bit);
        rest = 2 * rest - if has_bit { divisor } else { 0 };
    }
    fraction
}

fn to_point(fraction: u128) -> i128 {
    (fraction >> (128 - POINT)) as i128
}

/// The high and the low half of a product.
#[inline(always)]
fn multiply(left: u128, right: u128) -> (u128, u128) {
    let (low, high) = left.carrying_mul(right, 0);
    (high, low)
}

#[cfg(test)]
mod tests {
    use meridian_types::numeric::{self, Decimal, Numeric};
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::number::approximations::logarithm;

    #[test]
    fn logarithms_agree_with_those_of_any_length() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let of_ten = Numeric::Finite(logarithm(&Decimal::new(false, 10.into(), 0), 40));
        let mut answers = 0;

        for case in 0..600 {
            let any =
                (u128::from(random.next_u64()) << 63 | u128::from(random.next_u64())) >> (random.next_u32() % 127);
            let (digits, scale) = match case % 4 {
                0 => (10_u128.pow(20) + any % 2_000_000 - 1_000_000, 20),
                1 => ((1 << (case % 127)) - u128::from(case % 8 == 1), case % 3),
                _ => (any, random.next_u32() % (ShortNumeric::SCALE_MAX + 1)),
            };
            let value = ShortNumeric::new(digits.max(1) as i128, scale).unwrap();
            let exact = Numeric::Finite(logarithm(&Decimal::new(false, digits.max(1).into(), scale), 40));

            let wanted = 14 + random.next_u32() % (SCALE_MAX - 13);
            let in_tens = exact.divided_by(&of_ten).unwrap();
            for (short, exact) in [(natural(value, wanted), exact), (common(value, wanted), in_tens)] {
                let Some(short) = short else { continue };
                assert_eq!(Ok(short.into()), numeric::round(&exact, wanted.into()), "{value:?} {wanted}");
                answers += 1;
            }
        }
        assert!(answers > 1100, "only {answers} answers");
    }
}
