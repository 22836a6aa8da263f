//! An open match is a match with a further operator behind its pattern: `s ~ a || b` or `s LIKE ANY (a) || b`.
//!
//! PostgreSQL applies that operator to the result of the match, and a client's tree has this shape. Releases up to
//! 0.3.0 apply it to the pattern. That reading holds for their stored texts, and wherever the types rule out
//! PostgreSQL's. So a tree gets parentheses for one reading before it is stored.

use std::ops::ControlFlow;

use sqlparser::ast::{BinaryOperator, Expr, Value, VisitMut};

use crate::walk::visit_expressions_mut;

const MATCH_SYMBOLS: [&str; 8] = ["~", "~*", "!~", "!~*", "~~", "~~*", "!~~", "!~~*"];

/// Whether an expression is an open match, with any number of further operators.
#[must_use]
pub fn is_open_match(mut expr: &Expr) -> bool {
    while let Some(left) = continued_operand(expr) {
        if is_match(left) {
            return true;
        }
        expr = left;
    }
    false
}

/// Whether the outermost operator of an expression is the first one behind a pattern.
#[must_use]
pub fn follows_pattern(expr: &Expr) -> bool {
    continued_operand(expr).is_some_and(is_match)
}

/// Writes each open match as `(s ~ a) || b`.
pub fn enclose_matches(tree: &mut impl VisitMut) {
    let _: ControlFlow<()> = visit_expressions_mut(tree, |expr| {
        if follows_pattern(expr)
            && let Expr::BinaryOp { left, op: _, right: _ } = expr
        {
            **left = Expr::Nested(Box::new(take(left)));
        }
        ControlFlow::Continue(())
    });
}

/// Writes each open match as `s ~ (a || b)`.
pub fn extend_patterns(tree: &mut impl VisitMut) {
    let _: ControlFlow<()> = visit_expressions_mut(tree, |expr| {
        extend_pattern(expr);
        ControlFlow::Continue(())
    });
}

/// Prepares a condition whose type no binder checks. The result of `||` is no condition, so the pattern includes it.
pub fn extend_patterns_of_condition(condition: &mut Expr) {
    match condition {
        Expr::Nested(inner) => extend_patterns_of_condition(inner),
        _ if is_open_match(condition) => extend_patterns(condition),
        _ => {}
    }
}

/// Moves the outermost operator into the pattern, if it [follows one](follows_pattern).
pub(crate) fn extend_pattern(expr: &mut Expr) {
    if !follows_pattern(expr) {
        return;
    }
    let Expr::BinaryOp { mut left, op, right } = take(expr) else { unreachable!("an operator follows the pattern") };

    let pattern = pattern_of(&mut left);
    *pattern = Expr::Nested(Box::new(Expr::BinaryOp { left: Box::new(take(pattern)), op, right }));
    *expr = *left;
}

/// The left operand of an operator that has the precedence of a match, and is none itself.
fn continued_operand(expr: &Expr) -> Option<&Expr> {
    use BinaryOperator::{Arrow, Custom, LongArrow, StringConcat};

    match expr {
        Expr::BinaryOp { left, op: StringConcat | Arrow | LongArrow | Custom(_), right: _ } if !is_match(expr) => {
            Some(left)
        }
        _ => None,
    }
}

fn is_match(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryOp { op: BinaryOperator::Custom(symbol), left: _, right: _ } => {
            MATCH_SYMBOLS.contains(&symbol.as_str())
        }
        Expr::Like { any, negated: _, expr: _, pattern: _, escape_char: _ }
        | Expr::ILike { any, negated: _, expr: _, pattern: _, escape_char: _ } => *any,
        _ => false,
    }
}

fn pattern_of(matching: &mut Expr) -> &mut Expr {
    match matching {
        Expr::BinaryOp { right: pattern, left: _, op: _ }
        | Expr::Like { pattern, negated: _, any: _, expr: _, escape_char: _ }
        | Expr::ILike { pattern, negated: _, any: _, expr: _, escape_char: _ } => pattern,
        _ => unreachable!("the expression is a match"),
    }
}

fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}
