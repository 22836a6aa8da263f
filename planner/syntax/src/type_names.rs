//! The names of users' types and of their fields within trees and stored texts.

use std::ops::ControlFlow;

use meridian_hyperfunctions::quote_identifier;
use sqlparser::ast::{self, AccessExpr, DataType, Expr};
use sqlparser::tokenizer::Span;

use crate::name::{Name, identifier, object_name};
use crate::tokens::offset_of;
use crate::trees::{parse_expression, parse_query_text};
use crate::types::element_type;
use crate::walk::visit_expressions;

/// The places of the names that select fields, as `a` does in `(c).a`. A walk takes these for the names of columns.
pub(crate) fn field_places(tree: &impl ast::Visit) -> Vec<Span> {
    let mut places = Vec::new();
    let _: ControlFlow<()> = visit_expressions(tree, |expr| {
        places.extend(fields_of(expr).map(|field| field.span));
        ControlFlow::Continue(())
    });
    places
}

fn fields_of(expr: &Expr) -> impl Iterator<Item = &ast::Ident> {
    let (is_column, steps) = match expr {
        Expr::CompoundFieldAccess { root, access_chain } => (matches!(**root, Expr::Identifier(_)), &access_chain[..]),
        _ => (false, &[][..]),
    };
    // The first names of `t.a[1].f` are those of a column.
    let steps = steps.iter().skip_while(move |step| is_column && matches!(step, AccessExpr::Dot(_)));
    steps.filter_map(|step| if let AccessExpr::Dot(Expr::Identifier(field)) = step { Some(field) } else { None })
}

/// A stored query or expression in which each type that passes the test has the name `to`.
pub fn with_type_renamed(text: &str, is_it: &dyn Fn(&Name) -> bool, to: &str) -> String {
    replaced(text, to, &|expr| {
        let (Expr::Cast { data_type, kind: _, expr: _, format: _ }
        | Expr::TypedString(ast::TypedString { data_type, value: _, uses_odbc_syntax: _ })) = expr
        else {
            return Vec::new();
        };
        match element_type(data_type).unwrap_or(data_type) {
            DataType::Custom(name, _) if object_name(name).is_ok_and(|name| is_it(&name)) => {
                vec![Span::union_iter(name.0.iter().filter_map(|part| Some(part.as_ident()?.span)))]
            }
            _ => Vec::new(),
        }
    })
}

/// A stored query or expression in which each field `from` has the name `to`, whichever type it belongs to.
#[must_use]
pub fn with_field_renamed(text: &str, from: &str, to: &str) -> String {
    let places =
        |expr: &Expr| fields_of(expr).filter(|field| identifier(field) == from).map(|field| field.span).collect();
    replaced(text, &quote_identifier(to), &places)
}

fn replaced(text: &str, to: &str, places_in: &dyn Fn(&Expr) -> Vec<Span>) -> String {
    let mut places = Vec::new();
    let note = |expr: &Expr| {
        places.extend(places_in(expr));
        ControlFlow::<()>::Continue(())
    };
    let _ = match parse_query_text(text) {
        Ok(query) => Ok(visit_expressions(query.as_ref(), note)),
        Err(_) => parse_expression(text).map(|expr| visit_expressions(&expr, note)),
    };
    places.sort();
    let mut changed = text.to_owned();
    for place in places.iter().rev() {
        changed.replace_range(offset_of(text, place.start)..offset_of(text, place.end), to);
    }
    changed
}
