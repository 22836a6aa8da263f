//! The sources of plan parameters, and how each statement reads their values.

use datafusion::common::ScalarValue;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::types::ExprType;
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::INTERNAL_ERROR;

use crate::functions::convert::constant;
use crate::functions::session::ClockFunction;
use crate::session_values::SessionValue;

/// A plan parameter, described by the source of its value.
#[derive(Clone, Debug, PartialEq)]
pub enum PlanParameter {
    /// A constant of the text, by its index in [`Fingerprint`].
    Constant(usize, ConstantSyntax),
    /// A parameter, counted from 0. A client's string may be read as another type.
    Parameter(usize, Option<SqlType>),
    Clock(ClockFunction),
    Session(SessionValue),
}

/// How the text of a constant is read as a value.
#[derive(Clone, Debug, PartialEq)]
pub enum ConstantSyntax {
    Number(NumberLiteralType),
    Text,
    /// A text without a type that is compared with a value of this type, or cast to it.
    Typed(SqlType),
}

/// The type of a number, which depends on its digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberLiteralType {
    Int4,
    Int8,
    /// A numeric with its precision and scale.
    Numeric(u8, i8),
}

/// Maximum precision of numerics in plan parameters. A double represents up to 15 digits exactly, so a cast of the plan
/// parameter to double is as precise as a literal's. Queries with longer numerics are planned each time.
const NUMERIC_DIGITS_MAX: usize = 15;

impl NumberLiteralType {
    /// The type of a number as written. `None` if it is too long, or neither a plain integer nor a plain decimal
    /// fraction.
    pub fn of(written: &str) -> Option<Self> {
        let is_plain = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
        if written.parse::<i32>().is_ok() {
            return Some(Self::Int4);
        }
        if written.parse::<i64>().is_ok() {
            return Some(Self::Int8);
        }
        let (whole, fraction) = written.split_once('.')?;
        if !is_plain(whole) || !is_plain(fraction) || fraction.is_empty() {
            return None;
        }
        // Digits of the number without its decimal point and leading zeros.
        let digits = whole.trim_start_matches('0').len();
        let significant = if digits == 0 { fraction.trim_start_matches('0').len() } else { digits + fraction.len() };
        let precision = significant.max(1).max(fraction.len());
        (precision <= NUMERIC_DIGITS_MAX).then_some(Self::Numeric(precision as u8, fraction.len() as i8))
    }

    fn value(self, written: &str) -> Option<ScalarValue> {
        Some(match self {
            Self::Int4 => ScalarValue::Int32(Some(written.parse().ok()?)),
            Self::Int8 => ScalarValue::Int64(Some(written.parse().ok()?)),
            Self::Numeric(precision, scale) => {
                let digits: String = written.chars().filter(|c| *c != '.').collect();
                ScalarValue::Decimal128(Some(digits.parse().ok()?), precision, scale)
            }
        })
    }

    pub(super) fn sql_type(self) -> SqlType {
        match self {
            Self::Int4 => SqlType::Int4,
            Self::Int8 => SqlType::Int8,
            Self::Numeric(precision, scale) => SqlType::Numeric(Some((precision, scale))),
        }
    }
}

impl PlanParameter {
    /// The plan parameter's value in a statement. A text that cannot be read fails with the same error as a constant.
    pub fn value(
        &self,
        fingerprint: &Fingerprint,
        parameters: &[ScalarValue],
        environment: &StatementEnvironment,
    ) -> Result<ScalarValue, SqlError> {
        let lost = || SqlError::new(INTERNAL_ERROR, "a plan parameter has no value");
        match self {
            Self::Constant(index, ConstantSyntax::Number(number)) => {
                number.value(fingerprint.written(*index)).ok_or_else(lost)
            }
            Self::Constant(index, ConstantSyntax::Text) => {
                Ok(ScalarValue::Utf8(Some(fingerprint.unquoted(*index).into_owned())))
            }
            Self::Constant(index, ConstantSyntax::Typed(sql_type)) => {
                read(&fingerprint.unquoted(*index), sql_type, &environment.format)
            }
            Self::Parameter(index, None) => parameters.get(*index).cloned().ok_or_else(lost),
            Self::Parameter(index, Some(sql_type)) => {
                let text = parameters.get(*index).and_then(|text| text.try_as_str()?).ok_or_else(lost)?;
                let value = read(text, sql_type, &environment.format)?;
                if is_always_held(&value) { Err(SqlError::unsupported("a parameter is infinite")) } else { Ok(value) }
            }
            Self::Clock(clock) => Ok(clock.value(environment)),
            Self::Session(value) => value.value(environment),
        }
    }
}

fn read(text: &str, sql_type: &SqlType, format: &FormatSettings) -> Result<ScalarValue, SqlError> {
    Ok(constant(text, sql_type, format)?)
}

/// Whether a parameter with this value is a part of its plan wherever it stands. A comparison with NULL is never true,
/// and an infinite time changes the type that `extract` returns.
pub fn is_always_held(value: &ScalarValue) -> bool {
    use ScalarValue::{Date32, TimestampMicrosecond};
    value.is_null()
        || matches!(value, Date32(Some(i32::MIN | i32::MAX)) | TimestampMicrosecond(Some(i64::MIN | i64::MAX), _))
}

/// How a text is read as a value of a type. `None` if the plan depends on the text's value.
pub(super) fn text_reading(value_type: &ExprType) -> Option<ConstantSyntax> {
    use ExprType::{Bool, Date, Float4, Float8, Int2, Int4, Int8, Jsonb, Text, Timestamp, Timestamptz, Uuid, Varchar};
    match value_type {
        Text | Varchar => Some(ConstantSyntax::Text),
        Bool | Int2 | Int4 | Int8 | Float4 | Float8 | Timestamptz | Timestamp | Date | Uuid | Jsonb => {
            Some(ConstantSyntax::Typed(value_type.sql_type(None)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_types_of_their_digits() {
        let check = |written: &str, number: Option<NumberLiteralType>, value: Option<ScalarValue>| {
            assert_eq!(NumberLiteralType::of(written), number, "{written}");
            assert_eq!(number.and_then(|number| number.value(written)), value, "{written}");
        };
        let numeric = |value, precision, scale| Some(ScalarValue::Decimal128(Some(value), precision, scale));
        check("7", Some(NumberLiteralType::Int4), Some(ScalarValue::Int32(Some(7))));
        check("3000000000", Some(NumberLiteralType::Int8), Some(ScalarValue::Int64(Some(3_000_000_000))));
        check("90.0", Some(NumberLiteralType::Numeric(3, 1)), numeric(900, 3, 1));
        check("0.05", Some(NumberLiteralType::Numeric(2, 2)), numeric(5, 2, 2));
        check("007.50", Some(NumberLiteralType::Numeric(3, 2)), numeric(750, 3, 2));
        check("0.0", Some(NumberLiteralType::Numeric(1, 1)), numeric(0, 1, 1));
        check(".5", Some(NumberLiteralType::Numeric(1, 1)), numeric(5, 1, 1));
        for written in ["1e3", "1.", "9223372036854775808", "0.1234567890123456789"] {
            check(written, None, None);
        }
    }
}
