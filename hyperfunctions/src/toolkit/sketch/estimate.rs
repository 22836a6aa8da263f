//! Estimates a value's bucket by a logarithm of single precision. It has no branch and no call, so that a processor
//! computes it for several values at once.

use std::f32::consts::{FRAC_1_SQRT_2, LN_2};

/// Bits after the point of a float's mantissa.
const FRACTION_BITS: u32 = f32::MANTISSA_DIGITS - 1;
/// Bound of a logarithm's error, as a share of 1 + its size. That is 16 roundings of 2^-24, twice as many as occur.
const ERROR_MAX: f32 = 1e-6;
/// A sum with this number, 1.5 x 2^23, is rounded to a whole one. The other addend then stands in its last bits.
const ROUNDER: f32 = 12_582_912.0;

/// `ceil(ln(size) * per_width)`, and whether no rounding can have changed it. `size` must not be negative.
#[inline(always)]
pub(super) fn estimate_exponent(size: f32, per_width: f32) -> (i32, bool) {
    let logarithm = estimate_logarithm(size);
    let exponent = logarithm * per_width;
    let error = ERROR_MAX * (1.0 + logarithm.abs()) * per_width;

    // An exponent that is too large for `ROUNDER` has an error above 1, so it is never sure.
    let sum = exponent + ROUNDER;
    let rest = exponent - (sum - ROUNDER);
    let nearest = sum.to_bits().wrapping_sub(ROUNDER.to_bits()).cast_signed();
    let is_sure = size.is_normal() & (rest.abs() > error);
    (nearest.wrapping_add(i32::from(rest > 0.0)), is_sure)
}

/// Without meaning unless `size` is a normal float.
#[inline(always)]
fn estimate_logarithm(size: f32) -> f32 {
    // The size is 2^power x mantissa, with a mantissa between the roots of 1/2 and of 2.
    let power = size.to_bits().wrapping_sub(FRAC_1_SQRT_2.to_bits()).cast_signed() >> FRACTION_BITS;
    let mantissa = f32::from_bits(size.to_bits().wrapping_sub((power << FRACTION_BITS).cast_unsigned()));

    // The series of 2 artanh(ratio). The ratio is below 0.172, so the next term is below 3e-8.
    let ratio = (mantissa - 1.0) / (mantissa + 1.0);
    let square = ratio * ratio;
    power as f32 * LN_2 + ratio * (2.0 + square * (2.0 / 3.0 + square * (2.0 / 5.0 + square * (2.0 / 7.0))))
}
