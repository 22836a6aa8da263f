//! Interval literals become casts of their text, which is then read as PostgreSQL reads it.

use datafusion::sql::sqlparser::ast::{self, DataType, Expr, Value, ValueWithSpan};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::types::modifier;

use super::literals::{cast, string};

/// Rewrites `INTERVAL '90' MINUTE` and similar literals as casts of the text; `None` if the interval is not a plain
/// literal.
pub(super) fn interval_cast(interval: &ast::Interval) -> Result<Option<Expr>, SqlError> {
    let text = match interval.value.as_ref() {
        Expr::Value(value) => match &value.value {
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => text.as_str(),
            _ => return Ok(None),
        },
        _ => return Ok(None),
    };
    // sqlparser stores the digits with the first or the last field. Only seconds can have them.
    let digits = interval.fractional_seconds_precision.or(interval.leading_precision);
    let data_type = DataType::Interval { fields: fields_of(interval)?, precision: digits };
    let text = match modifier(&data_type)? {
        Some(modifier) => modifier.with_unit(text).into_owned(),
        None => text.to_owned(),
    };
    Ok(Some(cast(string(text), data_type)))
}

/// The fields after an interval's text, such as DAY TO HOUR.
fn fields_of(interval: &ast::Interval) -> Result<Option<ast::IntervalFields>, SqlError> {
    use ast::DateTimeField::{Day, Hour, Minute, Month, Second, Year};
    use ast::IntervalFields as Fields;
    let fields = match (&interval.leading_field, &interval.last_field) {
        (None, None) => return Ok(None),
        (Some(Year), None) => Fields::Year,
        (Some(Month), None) => Fields::Month,
        (Some(Day), None) => Fields::Day,
        (Some(Hour), None) => Fields::Hour,
        (Some(Minute), None) => Fields::Minute,
        (Some(Second), None) => Fields::Second,
        (Some(Year), Some(Month)) => Fields::YearToMonth,
        (Some(Day), Some(Hour)) => Fields::DayToHour,
        (Some(Day), Some(Minute)) => Fields::DayToMinute,
        (Some(Day), Some(Second)) => Fields::DayToSecond,
        (Some(Hour), Some(Minute)) => Fields::HourToMinute,
        (Some(Hour), Some(Second)) => Fields::HourToSecond,
        (Some(Minute), Some(Second)) => Fields::MinuteToSecond,
        _ => return Err(SqlError::new("42601", format!("syntax error in {interval}"))),
    };
    Ok(Some(fields))
}

/// Adds the unit to a text that is cast to an interval with fields. A number without a unit counts the smallest of the
/// fields.
pub(super) fn give_unit(text: &mut Expr, data_type: &DataType) -> Result<(), SqlError> {
    let Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(text), .. }) = text else { return Ok(()) };
    if let Some(modifier) = modifier(data_type)? {
        *text = modifier.with_unit(text).into_owned();
    }
    Ok(())
}
