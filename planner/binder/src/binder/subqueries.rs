//! Subqueries in expressions.

use std::sync::Arc;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::{Place, SqlError};
use sqlparser::ast;

use super::Binder;
use super::clause::Clause;
use super::conditions::too_deep;
use super::containers::field_at;
use super::errors::{place_of, syntax};
use super::operators::compared_as;
use crate::Result;
use crate::registry::{Comparison, Volatility};
use crate::rewrite::rewrite_expr;
use crate::tree::{ColumnRef, Expr, Node, Query, Sublink};
use crate::types::Type;

/// Most subqueries in expressions within one another, with those of views.
const SUBQUERIES_MAX: usize = 1024;
/// The innermost levels of subqueries that are copied for each field of a row.
const COPIED_LEVELS: usize = 2;
/// Most such levels, if the rows cannot move into their subqueries.
const COPIED_LEVELS_MAX: usize = 14;

impl Binder<'_> {
    fn subquery(&mut self, query: &ast::Query) -> Result<Query> {
        let clause = self.level().clause;
        if !clause.allows_subqueries() {
            let message = format!("cannot use subquery in {}", clause.name().trim_end_matches('s'));
            return Err(SqlError::unsupported(message).at(start_of(query)));
        }
        if self.nesting.subqueries >= SUBQUERIES_MAX {
            return Err(too_deep("Subqueries in expressions", SUBQUERIES_MAX));
        }
        self.nesting.subqueries += 1;
        let bound = self.open_query(query, Clause::Select);
        self.nesting.subqueries -= 1;
        bound
    }

    pub(super) fn sublink(&mut self, sublink: Sublink, written: &ast::Query) -> Result<Expr> {
        let (mut query, place) = (self.subquery(written)?, start_of(written));
        self.settle(&mut query, &|_| None)?;
        if sublink != Sublink::Exists && query.names.len() != 1 {
            return Err(syntax("subquery must return only one column").at(place));
        }
        Ok(Expr { place, ..linked(sublink, query) })
    }

    /// Compares a row with that of a subquery's columns. Each field gets a copy of the subquery, so that conditions can
    /// prune. Those copies would double with each level of a nest, so there the subquery does the comparison.
    pub(super) fn compare_with_subquery(&mut self, symbol: &str, mut row: Expr, written: &ast::Query) -> Result<Expr> {
        let siblings = std::mem::take(&mut self.nesting.copied_subqueries);
        let mut query = self.subquery_of_rows(written, None)?;
        let moves = self.nesting.copied_subqueries >= COPIED_LEVELS && may_move_down(&row, self.level().clause);
        self.nesting.copied_subqueries = siblings.max(self.nesting.copied_subqueries + usize::from(!moves));
        if self.nesting.copied_subqueries > COPIED_LEVELS_MAX {
            return Err(too_deep("Subqueries that are compared with computed rows", COPIED_LEVELS_MAX));
        }
        if moves {
            rewrite_expr(&mut row, 0, &mut |part, _| {
                if let Node::Column(ColumnRef { up, .. }) = &mut part.node {
                    *up += 1;
                }
            });
            let compared = self.operate(symbol, row, query.targets.remove(0))?;
            let volatility = query.volatility.max(compared.volatility());
            return Ok(linked(Sublink::Value, Query { targets: vec![compared], volatility, ..query }));
        }
        let record = linked(Sublink::Value, query);
        let fields = if let Type::Record(of) = &record.of { of.fields.clone() } else { Vec::new() };
        let other =
            self.row(fields.iter().enumerate().map(|(at, field)| field_at(record.clone(), at, field)).collect());
        self.operate(symbol, row, other)
    }

    /// A subquery with one column, the record of those that it is written with and of `last`.
    pub(super) fn subquery_of_rows(&mut self, written: &ast::Query, last: Option<Expr>) -> Result<Query> {
        let mut query = self.in_level(|binder| {
            let mut inner = binder.seeing(usize::MAX, |binder| binder.subquery(written))?;
            binder.settle(&mut inner, &|_| None)?;
            binder.add_relation(String::new(), None, inner.columns(), crate::tree::Source::Query(Arc::new(inner)))?;
            binder.level().query.from = Some(crate::tree::From::Relation(0));
            let values = binder.columns_of((0, 0)).into_iter().map(|(_, value)| value).chain(last).collect();
            let row = binder.row(values);
            binder.add_target("row".to_owned(), row);
            Ok(())
        })?;
        self.settle(&mut query, &|_| None)?;
        Ok(query)
    }

    /// `value op ANY (...)` or ALL, of a subquery or an array.
    pub(super) fn quantifier(&mut self, symbol: &str, value: Expr, right: &ast::Expr, is_all: bool) -> Result<Expr> {
        let mut bare = right;
        while let ast::Expr::Nested(inner) = bare {
            bare = inner;
        }
        if let ast::Expr::Subquery(query) = bare {
            return self.quantified_query(symbol, value, query, is_all);
        }
        let array = self.expr(right)?;
        self.quantified(symbol, value, array, is_all)
    }

    pub(super) fn quantified_query(
        &mut self,
        symbol: &str,
        value: Expr,
        written: &ast::Query,
        is_all: bool,
    ) -> Result<Expr> {
        let (place, is_row) = (value.place, matches!(&value.node, Node::Row { marker: None, .. }));
        let Some(comparison) = Comparison::parse(symbol) else {
            let rows = match is_row {
                true => linked(Sublink::Array, self.subquery_of_rows(written, None)?),
                false => self.sublink(Sublink::Array, written)?,
            };
            return self.quantified(symbol, value, rows, is_all);
        };
        let mut query = self.subquery(written)?;
        let is_one_record = query.names.len() == 1 && matches!(query.targets[0].of, Type::Record(_));
        let values = match value.node {
            Node::Row { fields, marker: None } if !is_one_record => fields,
            node => vec![Expr { node, ..value }],
        };
        if values.len() != query.names.len() {
            let amount = if values.len() < query.names.len() { "many" } else { "few" };
            return Err(syntax(format!("subquery has too {amount} columns")).at(start_of(written)));
        }
        // PostgreSQL takes a literal in the subquery for a text. Released versions let it adapt.
        let types = values.iter().zip(&query.targets).map(|(value, column)| {
            let is_name = self.names_relation(symbol, value, &column.of);
            if is_name { Ok(Type::Catalog(CatalogType::Regclass)) } else { compared_as(symbol, value, column) }
        });
        let types = types.collect::<Result<Vec<_>>>()?;
        self.settle(&mut query, &|position| types.get(position).cloned())?;
        let values =
            values.into_iter().zip(&types).map(|(value, of)| self.implicit(value, of)).collect::<Result<_>>()?;
        Ok(Expr { place, ..linked(Sublink::Quantified { values, comparison, is_all }, query) })
    }
}

pub(super) fn linked(sublink: Sublink, query: Query) -> Expr {
    let (of, typmod) = match (&sublink, query.targets.first()) {
        (Sublink::Value, Some(column)) => (column.of.clone(), column.typmod),
        (Sublink::Array, Some(column)) => (column.of.clone().array(), column.typmod),
        _ => (Type::Bool, None),
    };
    Expr { typmod, ..Expr::new(Node::Subquery(sublink, Arc::new(query)), of) }
}

/// Whether a row means the same within a subquery. After GROUP BY, a subquery cannot name a computed key.
fn may_move_down(row: &Expr, clause: Clause) -> bool {
    let is_plain = |field: &&Expr| matches!(field.node, Node::Column(_) | Node::Literal(_)) || field.is_constant();
    let is_local = |part: &Expr| matches!(part.node, Node::Subquery(..) | Node::Aggregate { .. });
    row.operands().iter().all(is_plain)
        || clause == Clause::Where && row.volatility() < Volatility::Volatile && !row.own_parts().any(is_local)
}

fn start_of(query: &ast::Query) -> Option<Place> {
    place_of(query.body.as_select()?.select_token.0.span)
}
