//! Compares short numerics with those of any length, on seeded numbers near the limits of every step.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::super::{
    NumericError, ScaledNumerics, append_absolute, ceiling, encode_digits, floor, key, key_within, leading_word, round,
    truncate,
};
use super::*;

const CASES: usize = 20_000;

fn draw(random: &mut ChaCha8Rng) -> ShortNumeric {
    let mut below = |limit: u32| random.next_u32() % limit;
    let length_max = [8, 20, 39][below(3) as usize];
    let power = POWERS[below(length_max) as usize];
    let scale_max = [3, 8, 24, ShortNumeric::SCALE_MAX + 1][below(4) as usize];
    let scale = below(scale_max);
    let is_negative = below(3) == 0;
    let kind = below(12);

    let any = u128::from(random.next_u64()) << 63 | u128::from(random.next_u64());
    let size = match kind {
        0 => power,
        1 => power - 1,
        2 => power / 2,
        3 => any / power * power,
        4 => (i128::MAX as u128 >> (any % 127)) - any / 127 % 2,
        5 => any % 10_000 * power.min(POWERS[30]),
        _ => any % power,
    };
    ShortNumeric::of_size(is_negative, size, scale).unwrap()
}

/// The fast path must agree wherever it answers, and must answer for a good share of the numbers.
#[track_caller]
fn check(
    short: impl Fn(ShortNumeric, ShortNumeric) -> Option<ShortNumeric>,
    general: impl Fn(&Numeric, &Numeric) -> Result<Numeric, NumericError>,
) {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut answers = 0;
    for _ in 0..CASES {
        let (left, right) = (draw(&mut random), draw(&mut random));
        let Some(result) = short(left, right) else { continue };

        assert_eq!(Ok(result.into()), general(&left.into(), &right.into()), "{left:?} {right:?}");
        answers += 1;
    }
    assert!(answers > CASES / 4, "only {answers} answers");
}

#[test]
fn operators_agree_with_the_general_ones() {
    check(ShortNumeric::plus, Numeric::plus);
    check(ShortNumeric::minus, Numeric::minus);
    check(ShortNumeric::times, Numeric::times);
    check(ShortNumeric::divided_by, Numeric::divided_by);
    check(ShortNumeric::modulo, Numeric::modulo);
    check(ShortNumeric::whole_quotient, Numeric::whole_quotient);
}

#[test]
fn roots_agree_with_the_general_ones() {
    check(|value, _| value.square_root(), |value, _| value.square_root());
}

#[test]
fn roundings_agree_with_the_general_ones() {
    let scale_of = |value: &Numeric| match value {
        Numeric::Finite(value) => i64::from(value.scale) - 1,
        _ => unreachable!("short numerics are finite"),
    };
    let to_scale = |mode| move |value: ShortNumeric, other: ShortNumeric| value.rounded(scale_of(&other.into()), mode);

    check(to_scale(RoundingMode::Nearest), |value, other| round(value, scale_of(other)));
    check(to_scale(RoundingMode::TowardsZero), |value, other| truncate(value, scale_of(other)));
    check(|value, _| value.rounded(0, RoundingMode::Down), |value, _| floor(value));
    check(|value, _| value.rounded(0, RoundingMode::Up), |value, _| ceiling(value));
}

#[test]
fn conversions_agree_with_the_general_ones() {
    let mut random = ChaCha8Rng::seed_from_u64(2);
    for _ in 0..CASES {
        let value = draw(&mut random);
        let mut general = Vec::new();
        let digits = BigNatural::from(value.digits.unsigned_abs()).to_digits();
        encode_digits(value.digits < 0, digits, value.scale, &mut general);

        let (mut bytes, mut key_bytes) = (vec![7], Vec::new());
        value.encode(&mut bytes);
        value.encode_key(&mut key_bytes);
        assert_eq!((&bytes[1..], &key_bytes[..]), (&general[..], key(&general)), "{value:?}");

        // The neighbours in a column must not matter, and the last value has none.
        let may_decline = value.digits.unsigned_abs() >= POWERS[36];
        bytes.extend([(); 3].map(|()| random.next_u64().to_le_bytes()).as_flattened());
        let key_length = key_within(&bytes[1..]).map(|(_, length)| length);
        assert_eq!(key_length, Some(key_bytes.len()).filter(|length| (3..=16).contains(length)), "{value:?}");
        for decoded in [ShortNumeric::decode(&general), ShortNumeric::decode_within(&bytes, 1..1 + general.len())] {
            assert!(decoded.map_or(may_decline, |decoded| decoded == value), "{value:?} {decoded:?}");
        }

        let (mut absolute, mut expected) = (Vec::new(), Vec::new());
        append_absolute(&bytes, 1..1 + general.len(), &mut absolute);
        value.absolute().encode(&mut expected);
        assert_eq!(absolute, expected, "{value:?}");

        let text = Numeric::from(value).to_string();
        assert!(ShortNumeric::parse(text.as_bytes()).map_or(text.len() > 19, |parsed| parsed == value), "{text}");
        assert!(value.to_double().is_none_or(|double| text.parse() == Ok(double)), "{text}");
    }
}

#[test]
fn vectors_have_the_numbers_of_their_rows() {
    let mut random = ChaCha8Rng::seed_from_u64(3);
    let mut answers = 0;
    for case in 0..CASES {
        let values: Vec<ShortNumeric> = (0..1 + case % 2).map(|_| draw(&mut random)).collect();
        let mut column = Vec::new();
        let mut places = Vec::new();
        for value in &values {
            let start = column.len();
            value.encode(&mut column);
            places.push(start..column.len());
        }

        let [first, last] = [&places[0], &places[places.len() - 1]];
        let order = leading_word(&column, first.clone()).cmp(&leading_word(&column, last.clone()));
        assert!(order.is_eq() || order == column[first.clone()].cmp(&column[last.clone()]), "{values:?}");

        let Some(vector) = ScaledNumerics::decode(&column, values.len(), |row| places[row].clone()) else {
            assert!(values.len() > 1 || values[0].digits.unsigned_abs() >= POWERS[13], "{values:?}");
            continue;
        };
        for (row, value) in values.iter().enumerate() {
            let scale = vector.own_scales.as_ref().map_or(vector.scale, |scales| scales[row]);
            assert_eq!(u32::from(scale), value.scale, "{values:?}");
            assert_eq!(value.digits_at(vector.scale.into()), Some(vector.digits[row].into()), "{values:?}");
        }
        answers += 1;
    }
    assert!(answers > CASES / 4, "only {answers} answers");
}

#[test]
fn other_strings_are_declined() {
    for text in ["", "-", ".5", "1.2.3", "1e3", " 1", "+1", "NaN", "--1"] {
        assert_eq!(ShortNumeric::parse(text.as_bytes()), None, "{text}");
    }

    let tiny = Numeric::Finite(Decimal::new(false, BigNatural::from(1), 70));
    let long_zero = Numeric::Finite(Decimal::new(false, BigNatural::zero(), 300));
    let huge = Numeric::Finite(Decimal::new(true, BigNatural::power_of_ten(200), 0));
    let long_one = Numeric::Finite(Decimal::new(false, BigNatural::power_of_ten(256), 256));
    for value in [Numeric::NaN, Numeric::Infinity, Numeric::NegInfinity, tiny, long_zero, long_one, huge] {
        let mut bytes = Vec::new();
        super::super::encode(&value, &mut bytes);
        let length = bytes.len();
        bytes.extend([0; 24]);
        assert_eq!(ShortNumeric::decode_within(&bytes, 0..length), None, "{value}");
        assert!(ScaledNumerics::decode(&bytes, 1, |_| 0..length).is_none(), "{value}");
    }
}
