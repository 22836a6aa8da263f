//! Finds the calls of functions in trees and in stored SQL.

use std::ops::{ControlFlow, Range};

use sqlparser::ast::{self, Expr, ObjectName, TableFactor};
use sqlparser::tokenizer::Token;

use super::reading::{ahead, name};
use crate::name::{QualifiedName, identifier};
use crate::tokens::{TokenCursor, offset_of, tokenize};
use crate::walk::AstWalk;

/// Whether a tree calls a function with such a name.
pub fn calls_any(tree: &impl ast::Visit, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    tree.walk(&mut Search(is_wanted)).is_break()
}

struct Search<'a>(&'a dyn Fn(&str) -> bool);

impl Search<'_> {
    fn check(&self, name: &ObjectName) -> ControlFlow<()> {
        let last = name.0.last().and_then(|part| part.as_ident());
        if last.is_some_and(|name| self.0(&identifier(name))) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

impl ast::Visitor for Search<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Function(function) = expr { self.check(&function.name) } else { ControlFlow::Continue(()) }
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<()> {
        match table {
            TableFactor::Table {
                name,
                args: Some(_),
                alias: _,
                with_hints: _,
                version: _,
                with_ordinality: _,
                partitions: _,
                json_path: _,
                sample: _,
                index_directives: _,
                inheritance: _,
            }
            | TableFactor::Function { name, lateral: _, args: _, with_ordinality: _, alias: _ } => self.check(name),
            _ => ControlFlow::Continue(()),
        }
    }
}

/// The functions that a stored query or expression calls, with the places of their names.
pub fn calls_in(text: &str) -> Vec<(Range<usize>, QualifiedName)> {
    let tokens = tokenize(text).unwrap_or_default();
    let (mut cursor, mut calls) = (TokenCursor::new(text, &tokens), Vec::new());
    while let Some(first) = cursor.rest().first() {
        let Ok(name) = name(&mut cursor) else {
            cursor.skip(1);
            continue;
        };
        let Some(open) = cursor.rest().first().filter(|next| next.token == Token::LParen) else { continue };
        // Stored SQL is printed by sqlparser, which puts a space before the column list of an alias.
        let range = offset_of(text, first.span.start)..offset_of(text, open.span.start);
        if !text[range.clone()].ends_with(' ') && (name.schema.is_some() || ahead(&cursor, 1) != "*") {
            calls.push((range, name));
        }
    }
    calls
}
