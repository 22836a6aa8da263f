//! Compares numbers of all sizes with each other and with the answers of PostgreSQL 15.

use std::cmp::Ordering;

use super::*;

/// Parses a plain decimal text.
fn number(text: &str) -> Numeric {
    match text {
        "NaN" => return Numeric::NaN,
        "Infinity" => return Numeric::Infinity,
        "-Infinity" => return Numeric::NegInfinity,
        _ => {}
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits: Vec<u8> = whole.bytes().chain(fraction.bytes()).filter(|b| *b != b'-').map(|b| b - b'0').collect();
    Numeric::Finite(Decimal::new(text.starts_with('-'), BigNatural::of_digits(&digits), fraction.len() as u32))
}

fn encoded(value: &Numeric) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(value, &mut bytes);
    bytes
}

fn check(operation: fn(&Numeric, &Numeric) -> Result<Numeric, NumericError>, cases: &[(&str, &str, &str)]) {
    for (left, right, expected) in cases {
        let result = operation(&number(left), &number(right));
        assert_eq!(
            result.map_or_else(|fault| fault.to_string(), |value| value.to_string()),
            *expected,
            "{left}, {right}"
        );
    }
}

#[test]
fn byte_strings_survive_the_round_trip() {
    let long = format!("-{}.{}0", "1234567890".repeat(30), "0987654321".repeat(40));
    let tiny = format!("0.{}7", "0".repeat(200));
    let huge = format!("5{}", "0".repeat(400));
    for text in [
        "0",
        "0.00",
        "1",
        "-1",
        "10",
        "100",
        "1.5",
        "1.50",
        "-0.05",
        "0.30000000000000004",
        "99.99",
        "12345.678900",
        "100000000000000000000000000000000000000000",
        "340282366920938463463374607431768211456",
        "NaN",
        "Infinity",
        "-Infinity",
        &long,
        &tiny,
        &huge,
    ] {
        let value = number(text);
        assert_eq!(value.to_string(), text);
        assert_eq!(decode(&encoded(&value)), Some(value), "{text}");
    }
    assert_eq!((encoded(&number("1.5")).len(), encoded(&number("1.50")).len()), (4, 5));
}

#[test]
fn keys_sort_as_numbers_do() {
    let tiny = format!("0.{}7", "0".repeat(200));
    let huge = format!("5{}", "0".repeat(400));
    let (minus_tiny, minus_huge) = (format!("-{tiny}"), format!("-{huge}"));
    let ascending = [
        "-Infinity",
        &minus_huge,
        "-1000",
        "-100.5",
        "-100",
        "-99",
        "-1.55",
        "-1.5",
        "-1",
        "-0.5",
        "-0.05",
        &minus_tiny,
        "0",
        &tiny,
        "0.05",
        "0.5",
        "0.51",
        "1",
        "1.5",
        "1.55",
        "2",
        "10",
        "99",
        "100",
        "100.5",
        "1000",
        &huge,
        "Infinity",
        "NaN",
    ];
    for (left, a) in ascending.iter().enumerate() {
        for (right, b) in ascending.iter().enumerate() {
            let (a, b) = (encoded(&number(a)), encoded(&number(b)));
            assert_eq!(key(&a).cmp(key(&b)), left.cmp(&right), "{left} {right}");
            // Whole strings compare in the same way, since no key is a prefix of another one.
            assert!(left == right || a.cmp(&b) == left.cmp(&right));
        }
    }
    for (a, b) in [("1.5", "1.500"), ("0", "0.00"), ("-100", "-100.0")] {
        let (a, b) = (encoded(&number(a)), encoded(&number(b)));
        assert_eq!((key(&a).cmp(key(&b)), a == b), (Ordering::Equal, false));
    }
}

#[test]
fn sums_and_products_have_all_their_digits() {
    check(
        Numeric::plus,
        &[
            ("1.5", "2.25", "3.75"),
            ("1.50", "-1.5", "0.00"),
            ("-5", "3", "-2"),
            ("99999999999999999999999999999999999999", "0.1", "99999999999999999999999999999999999999.1"),
            ("Infinity", "-Infinity", "NaN"),
            ("Infinity", "5", "Infinity"),
        ],
    );
    check(
        Numeric::minus,
        &[
            ("0.3", "0.30", "0.00"),
            ("1", "1000000000000000000000000000000000000000000", "-999999999999999999999999999999999999999999"),
        ],
    );
    check(
        Numeric::times,
        &[
            ("1.10", "2.0", "2.200"),
            ("-12345678901234567890123", "98765432109876543210987", "-1219326311370217952261797134336296860222381401"),
            ("0", "Infinity", "NaN"),
            ("-2", "Infinity", "-Infinity"),
        ],
    );
}

#[test]
fn quotients_have_postgresqls_digits() {
    check(
        Numeric::divided_by,
        &[
            ("1", "3.0", "0.33333333333333333333"),
            ("100", "3.0", "33.3333333333333333"),
            ("7", "2.0", "3.5000000000000000"),
            ("1000000", "7", "142857.142857142857"),
            ("-2", "3", "-0.66666666666666666667"),
            ("1", "0.0", "division by zero"),
            ("0", "5", "0.00000000000000000000"),
            ("1", "Infinity", "0"),
            ("NaN", "0", "NaN"),
        ],
    );
    check(
        Numeric::modulo,
        &[("7.5", "2", "1.5"), ("-7", "3.00", "-1.00"), ("5", "Infinity", "5"), ("5", "0", "division by zero")],
    );
}

#[test]
fn roots_and_roundings_have_postgresqls_digits() {
    let root = |text: &str| number(text).square_root().map_or_else(|fault| fault.to_string(), |root| root.to_string());
    assert_eq!(root("2"), "1.414213562373095");
    assert_eq!(root("-1"), "cannot take square root of a negative number");
    let rounded = |text: &str, scale| round(&number(text), scale).unwrap().to_string();
    assert_eq!(
        (rounded("2.567", 2), rounded("-2.5", 0), rounded("1250", -2)),
        ("2.57".into(), "-3".into(), "1300".into())
    );
    assert_eq!((rounded("2.5", 3), rounded("44", -2), rounded("50", -2)), ("2.500".into(), "0".into(), "100".into()));
    assert_eq!(truncate(&number("-2.999"), 1).unwrap().to_string(), "-2.9");
}

#[test]
fn long_division_is_the_inverse_of_multiplication() {
    // With these digits, the first guess for a limb is too high.
    let parts = ["999999999", "000000000", "000000001", "500000000", "499999999"];
    let mut numbers = Vec::new();
    for a in parts {
        for b in parts {
            for c in parts {
                let digits: Vec<u8> = format!("7{a}{b}{c}{a}{c}").bytes().map(|b| b - b'0').collect();
                numbers.push(BigNatural::of_digits(&digits));
            }
        }
    }
    for (place, divisor) in numbers.iter().enumerate() {
        for factor in numbers.iter().skip(place % 7).step_by(7) {
            let rest = divisor.minus(&BigNatural::from(1));
            let product = divisor.times(factor).plus(&rest);
            assert_eq!(product.divided_by(divisor), (factor.clone(), rest));
        }
    }
}
