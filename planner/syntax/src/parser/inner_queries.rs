//! The clauses behind a query in parentheses. PostgreSQL takes them for clauses of that query, so in
//! `(SELECT ... LIMIT 2) ORDER BY a` the sort comes first. Releases up to 0.3.0 applied the inner LIMIT first.

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    Expr, Ident, LimitClause, Offset, Query, SelectItem, SetExpr, TableAlias, TableFactor, TableWithJoins, Values,
    WildcardAdditionalOptions,
};

use super::nodes::new_select;
use super::{Parsed, Parser, TextOrigin};
use crate::leniency::SyntaxExtension;

impl Parser<'_> {
    /// Gives the clauses that have just been read their place.
    pub(super) fn place_outer_clauses(&mut self, query: &mut Query) -> Parsed<()> {
        if self.origin == TextOrigin::Printed {
            spell_out_inner_limit(query);
        }

        while let SetExpr::Query(inner) = &*query.body {
            if repeats_clause(query, inner) {
                return self.require(SyntaxExtension::ClauseOrder);
            }
            if self.may_be_earlier() {
                break;
            }
            merge_inner(query);
        }
        Ok(())
    }
}

fn repeats_clause(outer: &Query, inner: &Query) -> bool {
    let clauses = |query: &Query| {
        let (has_limit, has_offset) = match &query.limit_clause {
            Some(LimitClause::LimitOffset { limit, offset, limit_by: _ }) => (limit.is_some(), offset.is_some()),
            _ => (false, false),
        };
        [query.with.is_some(), query.order_by.is_some(), has_limit || query.fetch.is_some(), has_offset]
    };
    clauses(outer).into_iter().zip(clauses(inner)).any(|(is_outside, is_inside)| is_outside && is_inside)
}

/// Removes the parentheses around the body. No clause stands on both sides of them, except for locks.
fn merge_inner(query: &mut Query) {
    let mut inner = take_inner(query);
    let (outer_limit, outer_offset) = take_limits(query);
    let (inner_limit, inner_offset) = take_limits(&mut inner);

    let limit = outer_limit.or(inner_limit);
    let offset = outer_offset.or(inner_offset);
    if limit.is_some() || offset.is_some() {
        query.limit_clause = Some(LimitClause::LimitOffset { limit, offset, limit_by: Vec::new() });
    }

    query.with = query.with.take().or(inner.with);
    query.order_by = query.order_by.take().or(inner.order_by);
    query.fetch = query.fetch.take().or(inner.fetch);
    query.locks.extend(inner.locks);
    query.body = inner.body;
}

/// Makes a subquery in FROM of a limited query in parentheses. A dump then has a text that means the same to a client.
fn spell_out_inner_limit(query: &mut Query) {
    if !(query.order_by.is_some() || is_limited(query)) || !has_inner_limit(query) {
        return;
    }

    let alias = TableAlias { explicit: false, name: Ident::new("limited"), columns: Vec::new(), at: None };
    let subquery = Box::new(take_inner(query));
    let relation = TableFactor::Derived { lateral: false, subquery, alias: Some(alias), sample: None };

    let mut select = new_select(AttachedToken::empty());
    select.projection.push(SelectItem::Wildcard(WildcardAdditionalOptions::default()));
    select.from.push(TableWithJoins { relation, joins: Vec::new() });
    *query.body = SetExpr::Select(select);
}

fn has_inner_limit(mut query: &Query) -> bool {
    while let SetExpr::Query(inner) = &*query.body {
        if is_limited(inner) {
            return true;
        }
        query = inner;
    }
    false
}

fn is_limited(query: &Query) -> bool {
    query.limit_clause.is_some() || query.fetch.is_some()
}

fn take_inner(query: &mut Query) -> Query {
    let empty = SetExpr::Values(Values { explicit_row: false, value_keyword: false, rows: Vec::new() });
    match std::mem::replace(&mut *query.body, empty) {
        SetExpr::Query(inner) => *inner,
        _ => unreachable!("the body is a query in parentheses"),
    }
}

fn take_limits(query: &mut Query) -> (Option<Expr>, Option<Offset>) {
    match query.limit_clause.take() {
        Some(LimitClause::LimitOffset { limit, offset, limit_by: _ }) => (limit, offset),
        _ => (None, None),
    }
}
