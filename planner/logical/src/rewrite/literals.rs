//! Builds and recognises literals, with or without the casts that the rewrite gives them.

use datafusion::sql::sqlparser::ast::{
    self, CastKind, DataType, Expr, Value, ValueWithSpan, WindowFrame, WindowFrameBound,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use meridian_proto::types::NUMERIC_DIGITS_MAX;

pub(super) fn value(value: Value) -> Expr {
    Expr::Value(ValueWithSpan { value, span: Span::empty() })
}

pub(super) fn string(text: String) -> Expr {
    value(Value::SingleQuotedString(text))
}

pub(super) fn number(number: u64) -> Expr {
    value(Value::Number(number.to_string(), false))
}

pub(super) fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(expr), data_type, format: None }
}

pub(super) fn as_numeric(expr: Expr) -> Expr {
    cast(expr, DataType::Numeric(ast::ExactNumberInfo::None))
}

/// Whether a literal has more digits than a decimal holds.
pub(super) fn is_beyond_numeric(number: &str) -> bool {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let Ok(exponent) = exponent.parse::<i64>() else { return false };
    let before = whole.trim_start_matches('0').len() as i64 + exponent;
    let behind = fraction.len() as i64 - exponent;
    before.max(0) + behind.max(0) > i64::from(NUMERIC_DIGITS_MAX)
}

pub(super) fn is_negative(expr: &Expr) -> bool {
    let mut inner = match expr {
        Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } => (**expr).clone(),
        Expr::Nested(inner) => return is_negative(inner),
        _ => return false,
    };
    unwrap_number(&mut inner);
    matches!(&inner, Expr::Value(ValueWithSpan { value: Value::Number(number, _), .. })
        if number.parse::<f64>().is_ok_and(|number| number > 0.0))
}

pub(super) fn is_zero(expr: &Expr) -> bool {
    let mut inner = expr.clone();
    unwrap_number(&mut inner);
    matches!(&inner, Expr::Value(ValueWithSpan { value: Value::Number(number, _), .. })
        if number.parse::<f64>().is_ok_and(|number| number == 0.0))
}

/// Whether an expression is a text literal.
pub(super) fn is_text(expr: &Expr) -> bool {
    let Expr::Value(ValueWithSpan { value, .. }) = expr else { return false };
    matches!(value, Value::SingleQuotedString(_) | Value::EscapedStringLiteral(_) | Value::DollarQuotedString(_))
}

/// Whether an expression is a number, with or without a cast, except for casts to numeric.
pub(super) fn is_number(expr: &Expr) -> bool {
    match expr {
        Expr::Cast { data_type: DataType::Numeric(_) | DataType::Decimal(_) | DataType::Dec(_), .. } => false,
        Expr::Cast { expr, .. } => is_number(expr),
        Expr::Value(ValueWithSpan { value, .. }) => matches!(value, Value::Number(..)),
        _ => false,
    }
}

pub(super) fn is_null(expr: &Expr) -> bool {
    matches!(expr, Expr::Value(ValueWithSpan { value: Value::Null, .. }))
}

pub(super) fn unwrap_frame(frame: &mut WindowFrame) {
    let bound = |bound: &mut WindowFrameBound| {
        if let WindowFrameBound::Preceding(Some(expr)) | WindowFrameBound::Following(Some(expr)) = bound {
            unwrap_number(expr);
            unwrap_interval(expr);
        }
    };
    bound(&mut frame.start_bound);
    frame.end_bound.iter_mut().for_each(bound);
}

/// Removes the cast that was added to a number. Positions and counts must be plain literals.
pub(super) fn unwrap_number(expr: &mut Expr) {
    if let Expr::Cast { expr: inner, data_type: DataType::Integer(None), .. } = expr
        && matches!(**inner, Expr::Value(ValueWithSpan { value: Value::Number(..), .. }))
    {
        *expr = (**inner).clone();
    }
}

/// Converts the interval of a window frame back to a literal, which DataFusion requires.
fn unwrap_interval(expr: &mut Expr) {
    if let Expr::Cast { expr: inner, data_type: DataType::Interval { .. }, .. } = expr {
        *expr = Expr::Interval(ast::Interval {
            value: inner.clone(),
            leading_field: None,
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        });
    }
}
