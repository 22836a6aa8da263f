//! Prints a syntax tree so that the parser reads the same tree again. sqlparser's `Display` does not: it takes two
//! quotes, or a quote after a backslash, as escaped already, and joins two minus signs to the start of a comment.

use std::fmt::Display;
use std::ops::ControlFlow;

use sqlparser::ast::{
    Expr, Ident, ObjectName, Query, Select, TableFactor, UnaryOperator, Value, ValueWithSpan, VisitMut, VisitorMut,
    WindowType,
};

use crate::joins::spell_out_conditions;
use crate::lock_strength::{prepare_printing, with_weaker_locks};
use crate::query_spellings::FrameExclusion;
use crate::spellings::is_only;
use crate::walk::AstWalkMut;

pub fn sql_text<T: Clone + Display + VisitMut>(tree: &T) -> String {
    let mut escaped = tree.clone();
    let _ = escaped.walk_mut(&mut EscapeVisitor);
    with_weaker_locks(escaped.to_string())
}

struct EscapeVisitor;

impl VisitorMut for EscapeVisitor {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        query.locks.iter_mut().for_each(prepare_printing);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        select.from.iter_mut().for_each(spell_out_conditions);
        ControlFlow::Continue(())
    }

    fn post_visit_value(&mut self, literal: &mut ValueWithSpan) -> ControlFlow<()> {
        if let Value::SingleQuotedString(text) | Value::NationalStringLiteral(text) = &mut literal.value {
            *text = text.replace('\'', "''");
        }
        ControlFlow::Continue(())
    }

    fn post_visit_ident(&mut self, name: &mut Ident) -> ControlFlow<()> {
        if let Some(quote @ ('"' | '\'')) = name.quote_style {
            name.value = name.value.replace(quote, &format!("{quote}{quote}"));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::NestedJoin { table_with_joins, alias: _ } = factor {
            spell_out_conditions(table_with_joins);
        }
        if is_only(factor)
            && let TableFactor::Table {
                name,
                with_hints,
                alias: _,
                args: _,
                version: _,
                with_ordinality: _,
                partitions: _,
                json_path: _,
                sample: _,
                index_hints: _,
            } = factor
        {
            // A name without quotes is printed as it is.
            *name = ObjectName::from(Ident::new(format!("ONLY {name}")));
            with_hints.clear();
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Function(call) = expr
            && let Some(WindowType::WindowSpec(window)) = &mut call.over
        {
            FrameExclusion::spell_out(window);
        }
        if let Expr::UnaryOp { op, expr: operand } = expr
            && *op != UnaryOperator::Not
            && starts_with_operator(operand)
        {
            **operand = Expr::Nested(Box::new(std::mem::replace(operand.as_mut(), Expr::value(Value::Null))));
        }
        ControlFlow::Continue(())
    }
}

fn starts_with_operator(mut expr: &Expr) -> bool {
    while let Expr::BinaryOp { left, op: _, right: _ } = expr {
        expr = left;
    }
    matches!(expr, Expr::UnaryOp { .. })
}
