//! Gives the time constants of a stored query their offsets. PostgreSQL reads a constant once, at CREATE. A stored text
//! would be read again in the time zone of each session.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{self, BinaryOperator, Expr, Value};
use meridian_pgtypes::{Format, from_text, to_text};
use meridian_proto::SqlType;

use crate::name::identifier;
use crate::types::sql_type;
use crate::walk::visit_expressions_mut;

/// Rewrites the texts that are cast to timestamptz, or compared with a column for which `is_time` holds.
pub fn fix_times(query: &mut ast::Query, is_time: &dyn Fn(&str) -> bool, format: &Format) {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    let is_type = |of: &ast::DataType| matches!(sql_type(of), Ok(SqlType::Timestamptz));
    let is_column = |expr: &Expr| match expr {
        Expr::Identifier(name) => is_time(&identifier(name)),
        Expr::CompoundIdentifier(parts) => parts.last().is_some_and(|name| is_time(&identifier(name))),
        _ => false,
    };
    let fix = |expr: &mut Expr| {
        if let Expr::Value(value) = expr {
            fix_value(&mut value.value, format);
        }
    };
    let _ = visit_expressions_mut(query, |expr| {
        match expr {
            Expr::TypedString(typed) if is_type(&typed.data_type) => fix_value(&mut typed.value.value, format),
            Expr::Cast { expr, data_type, .. } if is_type(data_type) => fix(expr),
            Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right }
                if is_column(left) || is_column(right) =>
            {
                fix(left);
                fix(right);
            }
            Expr::Between { expr, low, high, .. } if is_column(expr) => {
                fix(low);
                fix(high);
            }
            Expr::InList { expr, list, .. } if is_column(expr) => list.iter_mut().for_each(fix),
            _ => {}
        }
        ControlFlow::<()>::Continue(())
    });
}

fn fix_value(value: &mut Value, format: &Format) {
    if let Value::SingleQuotedString(text) = value
        && let Ok(time) = from_text(&SqlType::Timestamptz, text.as_bytes(), format)
        && let Some(fixed) = to_text(&SqlType::Timestamptz, &time, 0, &Format::default())
    {
        *text = fixed;
    }
}
