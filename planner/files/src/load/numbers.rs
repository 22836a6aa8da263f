//! Numbers as people write them: with either decimal mark, groups of thousands, and an accountant's minus.

/// Digits that suffice to print any float8. A number with more is not one.
const FLOAT_DIGITS_MAX: usize = 17;

/// The narrowest type that keeps a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NumberKind {
    Integer,
    /// A bigint that a float8 would round.
    WideInteger,
    Float,
    Numeric,
}

/// A number of at most eight bytes that [`split_plain`] accepts, without leading zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShortNumber {
    /// The part before the point, with its sign.
    pub whole: i64,
    pub has_fraction: bool,
}

impl ShortNumber {
    /// Reads the first `length` bytes. It treats them as one integer, since a loop would mispredict each length.
    #[inline]
    pub(super) fn of(bytes: &[u8; 8], length: u32) -> Option<Self> {
        const EACH_BYTE: u64 = 0x0101_0101_0101_0101;
        let sign_count = u32::from(bytes[0] == b'-');
        if !(sign_count + 1..=8).contains(&length) {
            return None;
        }
        let digits = (u64::from_le_bytes(*bytes) >> (8 * sign_count)) ^ (EACH_BYTE * u64::from(b'0'));
        let bit_count = 8 * (length - sign_count);
        // The highest bit of each byte that is above 9.
        let above_nine = (((digits & (EACH_BYTE * 0x7f)) + EACH_BYTE * (0x7f - 9)) | digits) & (EACH_BYTE * 0x80);
        let others = above_nine & (u64::MAX >> (64 - bit_count));
        let whole_bits = (others.trailing_zeros() & !7).min(bit_count);
        let has_fraction = (others & others.wrapping_sub(1) == 0)
            & (digits.wrapping_shr(whole_bits) as u8 == b'.' ^ b'0')
            & (whole_bits + 8 < bit_count);
        let has_leading_zero = (whole_bits > 8) & (digits as u8 == 0);
        if (whole_bits == 0) | has_leading_zero | ((others != 0) & !has_fraction) {
            return None;
        }
        // Each step joins neighbours: digits to pairs, pairs to fours, fours to all eight.
        let digits = digits << (64 - whole_bits);
        let pairs = (digits.wrapping_mul(10) + (digits >> 8)) & 0x00ff_00ff_00ff_00ff;
        let fours = (pairs.wrapping_mul(100) + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
        let size = i64::from((fours.wrapping_mul(10_000) + (fours >> 32)) as u32);
        Some(Self { whole: if sign_count == 1 { -size } else { size }, has_fraction })
    }
}

/// Appends the number in SQL's spelling. `None` if it is none with this decimal mark; `out` may then have grown.
pub(super) fn write_number(value: &[u8], mark: u8, out: &mut Vec<u8>) -> Option<NumberKind> {
    let (is_negative, unsigned) = match value {
        [b'-', rest @ ..] | [0xe2, 0x88, 0x92, rest @ ..] | [b'(', rest @ .., b')'] | [rest @ .., b'-'] => (true, rest),
        [b'+', rest @ ..] | rest => (false, rest),
    };
    let start = out.len();
    out.extend(is_negative.then_some(b'-'));
    if is_special(unsigned) {
        out.extend_from_slice(unsigned);
        return Some(NumberKind::Float);
    }
    let rest = write_groups(unsigned, mark, out);
    if rest.is_empty() && !unsigned.is_empty() {
        return Some(match parse::<i64>(&out[start..]) {
            Some(integer) if integer.unsigned_abs() <= 1 << 53 => NumberKind::Integer,
            Some(_) => NumberKind::WideInteger,
            None => NumberKind::Numeric,
        });
    }
    let (fraction, exponent) = rest.strip_prefix(&[mark]).map_or((&[][..], rest), split_digits);
    out.extend((!fraction.is_empty()).then_some(b'.'));
    out.extend_from_slice(fraction);
    out[start..].last().filter(|last| last.is_ascii_digit())?;
    let digit_count = significant_digits(&out[start..]);
    let power = match exponent {
        [] => 0,
        [b'e' | b'E', power @ ..] => parse::<i16>(power).filter(|power| power.unsigned_abs() < 1000)?,
        _ => return None,
    };
    out.extend_from_slice(exponent);
    let is_in_range = usize::from(power.unsigned_abs()) + value.len() < 300;
    Some(if digit_count <= FLOAT_DIGITS_MAX && is_in_range { NumberKind::Float } else { NumberKind::Numeric })
}

/// The digits before and after the point, if a number has nothing else but a minus.
#[inline]
pub(super) fn split_plain(value: &[u8]) -> Option<(&[u8], &[u8])> {
    match split_digits(value.strip_prefix(b"-").unwrap_or(value)) {
        ([], _) => None,
        (whole, []) => Some((whole, &[])),
        (whole, [b'.', fraction @ ..]) if !fraction.is_empty() && fraction.iter().all(u8::is_ascii_digit) => {
            Some((whole, fraction))
        }
        _ => None,
    }
}

/// Spells a number such as `1.5e3` or `.5` so that [`split_plain`] reads it, with all its digits.
pub(super) fn to_plain(number: &[u8]) -> Option<Vec<u8>> {
    let (whole, rest) = split_digits(number.strip_prefix(b"-").or(number.strip_prefix(b"+")).unwrap_or(number));
    let (fraction, exponent) = split_digits(rest.strip_prefix(b".").unwrap_or(rest));
    let power: i8 = match exponent {
        _ if whole.is_empty() && fraction.is_empty() => return None,
        [] => 0,
        [b'e' | b'E', power @ ..] => parse(power)?,
        _ => return None,
    };

    // The zeros leave a digit on each side of the point, wherever it goes.
    let zeros = vec![b'0'; usize::from(power.unsigned_abs()) + 1];
    let mut plain = [&zeros[..], whole, fraction, &zeros[..]].concat();
    plain.insert((zeros.len() + whole.len()).checked_add_signed(isize::from(power))?, b'.');
    if number.starts_with(b"-") {
        plain.insert(0, b'-');
    }
    Some(plain)
}

/// Whether a number in SQL's spelling has the same digits after it was a float8.
pub(super) fn is_kept_by_float(number: &[u8]) -> bool {
    if is_printed_float(number) {
        return true;
    }
    parse::<f64>(number).is_none_or(|float| !float.is_normal() || has_digits_of(number, float))
}

/// Like [`is_kept_by_float`], for a float4.
pub(super) fn is_kept_by_real(number: &[u8]) -> bool {
    /// A float4 keeps every number of this length.
    const SHORT_BYTES_MAX: usize = 6;
    number.len() <= SHORT_BYTES_MAX
        || parse::<f32>(number).is_none_or(|float| !float.is_normal() || has_digits_of(number, float))
}

fn has_digits_of(number: &[u8], float: impl std::fmt::LowerExp) -> bool {
    let digits = |text: &[u8]| {
        let mantissa = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
        let all: String = mantissa.filter(|byte| byte.is_ascii_digit()).map(|byte| char::from(*byte)).collect();
        all.trim_matches('0').to_owned()
    };
    let written = digits(number);
    let decimals = written.len().saturating_sub(1);
    // Programs print the shortest digits that tell a float apart, or a fixed number of them.
    written == digits(format!("{float:e}").as_bytes()) || written == digits(format!("{float:.decimals$e}").as_bytes())
}

/// The place of the last digit that is not zero in a number of SQL's spelling: 2 for `0.250`, and -2 for `300`.
pub(super) fn count_decimals(number: &[u8]) -> Option<i32> {
    let (whole, rest) = split_digits(number.strip_prefix(b"-").unwrap_or(number));
    let (fraction, exponent) = split_digits(rest.strip_prefix(b".").unwrap_or(rest));
    let power: i16 = exponent.get(1..).and_then(parse).unwrap_or(0);
    let zero_count = whole.iter().chain(fraction).rev().position(|digit| *digit != b'0')?;
    Some(fraction.len() as i32 - zero_count as i32 - i32::from(power))
}

/// The fast path of [`is_kept_by_float`]: whether a plain decimal is its nearest float, rounded to its own decimals.
#[inline]
pub(super) fn is_printed_float(number: &[u8]) -> bool {
    // More would overflow the products below.
    const DECIMALS_MAX: usize = 21;
    let check = || {
        let (whole, fraction) = split_plain(number).filter(|(_, fraction)| fraction.len() <= DECIMALS_MAX)?;
        let add_digit = |sum: u64, digit: &u8| sum.checked_mul(10)?.checked_add((digit - b'0').into());
        let digits = whole.iter().chain(fraction).try_fold(0, add_digit)?;
        let bits = parse::<f64>(number).filter(|float| float.is_normal())?.abs().to_bits();
        // The float is its mantissa over two to the power of `shift`.
        let (mantissa, shift) = ((bits & ((1 << 52) - 1)) | (1 << 52), 1075_u32.checked_sub((bits >> 52) as u32)?);
        let unit = 1_u128.checked_shl(shift).filter(|_| digits < 10_u64.pow(FLOAT_DIGITS_MAX as u32))?;
        let scaled = u128::from(mantissa) * 10_u128.pow(fraction.len() as u32);
        Some(scaled.abs_diff(u128::from(digits).checked_mul(unit)?) < unit / 2)
    };
    check().unwrap_or(false)
}

/// Whether digits are rather a code, such as `007` or a telephone number.
pub(super) fn is_code(value: &[u8]) -> bool {
    match value {
        [b'0', b'0'..=b'9', ..] => true,
        [b'-', b'0', b'0', b'0'..=b'9', ..] => split_digits(&value[1..]).1.is_empty(),
        [b'+', rest @ ..] => rest.len() >= 7 && rest.iter().all(|byte| byte.is_ascii_digit() || *byte == b' '),
        _ => false,
    }
}

/// Whether a value is an IPv4 address, which could also be read as a number with points between its thousands.
pub(super) fn is_address(value: &[u8]) -> bool {
    value.len() >= 13 && value[value.len() - 4] == b'.' && parse::<std::net::Ipv4Addr>(value).is_some()
}

pub(super) fn parse<T: std::str::FromStr>(value: &[u8]) -> Option<T> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

#[inline]
pub(super) fn split_digits(value: &[u8]) -> (&[u8], &[u8]) {
    value.split_at(value.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(value.len()))
}

#[inline]
pub(super) fn is_special(value: &[u8]) -> bool {
    value.first().is_some_and(u8::is_ascii_alphabetic)
        && ["nan", "inf", "infinity"].iter().any(|word| word.as_bytes().eq_ignore_ascii_case(value))
}

fn significant_digits(number: &[u8]) -> usize {
    let is_nonzero = |byte: &u8| matches!(byte, b'1'..=b'9');
    let ends = number.iter().position(is_nonzero).zip(number.iter().rposition(is_nonzero));
    ends.map_or(0, |(first, last)| number[first..=last].iter().filter(|byte| **byte != b'.').count())
}

/// Appends the integer part, and returns what follows it.
fn write_groups<'a>(value: &'a [u8], mark: u8, out: &mut Vec<u8>) -> &'a [u8] {
    let (first, mut rest) = split_digits(value);
    out.extend_from_slice(first);
    if !matches!(first, [b'1'..=b'9', more @ ..] if more.len() < 3) {
        return rest;
    }
    loop {
        let (group, after) = split_digits(match rest {
            [separator @ (b'.' | b',' | b' ' | b'\''), after @ ..] if *separator != mark => after,
            // The no-break space, and its narrow form.
            [0xc2, 0xa0, after @ ..] | [0xe2, 0x80, 0xaf, after @ ..] => after,
            _ => return rest,
        });
        if group.len() != 3 {
            return rest;
        }
        out.extend_from_slice(group);
        rest = after;
    }
}
