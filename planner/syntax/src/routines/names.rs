//! The spellings by which a statement may name a variable. Only the binder decides whether it does.

use meridian_planner_base::error::SqlError;
use sqlparser::ast::{self, AccessExpr, Expr, SelectItem};
use sqlparser::tokenizer::Token;

pub use crate::extra_nodes::is_star;
use crate::name::identifier;
use crate::output_names::HIDDEN;
use crate::tokens::{TokenCursor, tokenize};

/// An expression such as `a`, `a.b`, `$1` or `(a).b`.
pub struct WrittenName {
    pub parts: Vec<String>,
    /// Whether all parts but the last stand in parentheses.
    pub is_enclosed: bool,
}

pub fn written_name(expr: &Expr) -> Option<WrittenName> {
    let parts = match expr {
        Expr::Identifier(name) => vec![identifier(name)],
        Expr::CompoundIdentifier(names) => names.iter().map(identifier).collect(),
        Expr::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(name), span: _ }) => vec![name.clone()],
        _ => {
            let (mut record, field) = enclosed_name(expr).filter(|(_, field)| !is_star(field))?;
            record.push(identifier(field));
            return Some(WrittenName { parts: record, is_enclosed: true });
        }
    };
    Some(WrittenName { parts, is_enclosed: false })
}

/// The name of the record in `a.*` or `(a).*`.
pub fn starred_name(expr: &Expr) -> Option<Vec<String>> {
    match expr {
        Expr::QualifiedWildcard(name, _) => name.0.iter().map(|part| part.as_ident().map(identifier)).collect(),
        _ => enclosed_name(expr).filter(|(_, field)| is_star(field)).map(|(record, _)| record),
    }
}

fn enclosed_name(expr: &Expr) -> Option<(Vec<String>, &ast::Ident)> {
    let Expr::CompoundFieldAccess { root, access_chain } = expr else { return None };
    let (Expr::Nested(record), [AccessExpr::Dot(Expr::Identifier(field))]) = (&**root, access_chain.as_slice()) else {
        return None;
    };
    if matches!(**record, Expr::CompoundFieldAccess { .. }) {
        return None;
    }
    Some((written_name(record)?.parts, field))
}

/// The name by which a cell of VALUES refers to the parameter of a variable. No client can write it.
pub fn parameter_name(index: usize) -> String {
    format!("{HIDDEN}{index}")
}

/// The distinct dotted names of a text. `(a).b` and `$1.b` also count as the name of their record.
pub(super) fn names_in(text: &str) -> Result<Vec<Vec<String>>, SqlError> {
    let tokens = tokenize(text)?;
    let mut cursor = TokenCursor::new(text, &tokens);
    let mut names = Vec::new();
    while let Some(token) = cursor.peek() {
        let mut parts = match token {
            Token::Word(_) => vec![cursor.identifier()?],
            other => {
                cursor.skip(1);
                let Token::Placeholder(name) = other else { continue };
                names.push(vec![name.clone()]);
                vec![name.clone()]
            }
        };
        parts.extend(std::iter::from_fn(|| next_field(&mut cursor)));
        if let Some(field) = cursor.eat(&Token::RParen).then(|| next_field(&mut cursor)).flatten() {
            names.push([parts.as_slice(), &[field]].concat());
        }
        names.push(parts);
    }
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

fn next_field(cursor: &mut TokenCursor) -> Option<String> {
    cursor.eat(&Token::Period).then(|| cursor.identifier().ok())?
}

/// The expression of a SELECT that has one column and no further clause.
pub fn lone_expression(query: &ast::Query) -> Option<&Expr> {
    let select = query.body.as_select()?;
    let [SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, alias: _ }] = select.projection.as_slice()
    else {
        return None;
    };
    let has_clause = query.with.is_some()
        || query.order_by.is_some()
        || query.limit_clause.is_some()
        || query.fetch.is_some()
        || select.distinct.is_some()
        || !select.from.is_empty()
        || !select.named_window.is_empty()
        || [&select.selection, &select.having, &select.qualify].iter().any(|condition| condition.is_some())
        || !matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if keys.is_empty());
    (!has_clause).then_some(expr)
}
