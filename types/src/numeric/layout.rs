//! The byte string of a numeric. It begins with a key, whose bytes are inverted for a negative number:
//!
//! ```text
//! 0x80                                     zero
//! | head | exponent | pairs ... | 0 |      other numbers: 0.`pairs` x 100^exponent, the first and last pair not 0
//! ```
//!
//! A pair is two decimal digits, plus 1. The head encodes an exponent from -31 to 91. A smaller exponent follows the
//! head 0x81 in two bytes, a greater one follows 0xfd in three. 0xfe is infinity, 0xff NaN. After the key comes the
//! number of zeros that are shown behind the last digit, if there are any. It takes one byte, or 0xff and two bytes.

pub(super) const ZERO: u8 = 0x80;
pub(super) const TINY: u8 = 0x81;
pub(super) const HUGE: u8 = 0xfd;
pub(super) const INFINITY: u8 = 0xfe;
pub(super) const NAN: u8 = 0xff;
/// Exponent of the first head after [`TINY`].
pub(super) const EXPONENT_MIN: i64 = -31;
pub(super) const EXPONENT_MAX: i64 = EXPONENT_MIN + (HUGE - TINY) as i64 - 2;
/// Bias of smaller exponents. None of them is below -8192.
pub(super) const TINY_BIAS: i64 = 0x8000;
/// Marks that two bytes with the number of zeros follow.
pub(super) const MANY_ZEROS: u8 = 0xff;
