//! A value that a path has found or computed.

use std::borrow::Cow;
use std::cmp::Ordering;

use meridian_types::numeric::{BigNatural, Decimal, Numeric, ShortNumeric, encode, key, write_text};

use crate::formatting::standard_times::StandardTime;
use crate::json::value::{JsonTree, write_string};

/// Highest exponent of a number's text. A numeric has at most 131,072 digits before its point.
const EXPONENT_MAX: i64 = 131_072;

#[derive(Clone)]
pub(super) enum JsonItem<'a> {
    Null,
    Bool(bool),
    Number(Numeric),
    Text(Cow<'a, str>),
    Time(StandardTime),
    /// An array or an object.
    Nested(&'a JsonTree<'a>),
    /// The object that `.keyvalue()` makes of a member, with the keys in jsonb's order.
    Pair(Box<[(&'static str, JsonItem<'a>); 3]>),
}

impl<'a> JsonItem<'a> {
    pub(super) fn of(value: &'a JsonTree<'a>) -> Self {
        match value {
            JsonTree::Null => Self::Null,
            JsonTree::Bool(value) => Self::Bool(*value),
            JsonTree::Number(digits) => number(digits).map_or(Self::Null, Self::Number),
            JsonTree::String(text) => Self::Text(text.text()),
            nested => Self::Nested(nested),
        }
    }

    pub(super) fn elements(&self) -> Option<&'a [JsonTree<'a>]> {
        if let Self::Nested(JsonTree::Array(elements)) = self { Some(elements) } else { None }
    }

    /// The elements of an array, or the values of an object.
    pub(super) fn parts(&self) -> Vec<Self> {
        match self {
            Self::Nested(JsonTree::Object(members)) => members.iter().map(|(_, value)| Self::of(value)).collect(),
            Self::Pair(members) => members.iter().map(|(_, value)| value.clone()).collect(),
            other => other.elements().into_iter().flatten().map(Self::of).collect(),
        }
    }

    /// The keys and values of an object.
    pub(super) fn members(&self) -> Option<Vec<(String, Self)>> {
        let keys: Vec<String> = match self {
            Self::Nested(JsonTree::Object(members)) => members.iter().map(|(key, _)| key.text().into_owned()).collect(),
            Self::Pair(members) => members.iter().map(|(key, _)| (*key).to_owned()).collect(),
            _ => return None,
        };
        Some(keys.into_iter().zip(self.parts()).collect())
    }

    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Number(_) => "number",
            Self::Text(_) => "string",
            Self::Nested(JsonTree::Array(_)) => "array",
            Self::Nested(_) | Self::Pair(_) => "object",
            Self::Time(time) => time.type_name(),
        }
    }

    /// `None` for values of different kinds, and for arrays, objects and times.
    pub(super) fn compare(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Null, Self::Null) => Some(Ordering::Equal),
            (Self::Bool(left), Self::Bool(right)) => Some(left.cmp(right)),
            (Self::Number(left), Self::Number(right)) => Some(compare_numbers(left, right)),
            (Self::Text(left), Self::Text(right)) => Some(left.cmp(right)),
            _ => None,
        }
    }

    /// The value as a jsonb.
    pub(super) fn written(&self) -> String {
        let mut text = String::new();
        match self {
            Self::Null => text.push_str("null"),
            Self::Bool(value) => text = value.to_string(),
            Self::Number(value) => {
                let mut digits = Vec::new();
                write_text(&encoded(value), &mut digits);
                text.extend(digits.into_iter().map(char::from));
            }
            Self::Text(value) => write_string(value, &mut text),
            Self::Time(time) => write_string(&time.to_string(), &mut text),
            Self::Nested(value) => value.write(&mut text),
            Self::Pair(members) => {
                let members = members.each_ref().map(|(key, value)| format!("\"{key}\": {}", value.written()));
                text = format!("{{{}}}", members.join(", "));
            }
        }
        text
    }
}

fn compare_numbers(left: &Numeric, right: &Numeric) -> Ordering {
    if let (Numeric::Finite(left), Numeric::Finite(right)) = (left, right)
        && let Some((left, right)) = ShortNumeric::of_decimal(left).zip(ShortNumeric::of_decimal(right))
        && let Some(difference) = left.minus(right)
    {
        return difference.digits().cmp(&0);
    }
    key(&encoded(left)).cmp(key(&encoded(right)))
}

fn encoded(value: &Numeric) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(value, &mut bytes);
    bytes
}

/// Reads digits with an optional sign, point and exponent.
pub(super) fn number(text: &str) -> Option<Numeric> {
    if let Some(short) = ShortNumeric::parse(text.as_bytes()) {
        return Some(short.into());
    }

    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let exponent = exponent.parse::<i64>().ok().filter(|exponent| (-EXPONENT_MAX..EXPONENT_MAX).contains(exponent))?;
    let unsigned = mantissa.strip_prefix('-').unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digit = |digit: u8| digit.is_ascii_digit().then(|| digit - b'0');
    let digits = BigNatural::of_digits(&whole.bytes().chain(fraction.bytes()).map(digit).collect::<Option<Vec<_>>>()?);
    let scale = fraction.len() as i64 - exponent;
    let digits = digits.times_power(u32::try_from(-scale).unwrap_or(0));
    Some(Numeric::Finite(Decimal::new(mantissa.starts_with('-'), digits, u32::try_from(scale).unwrap_or(0))))
}
