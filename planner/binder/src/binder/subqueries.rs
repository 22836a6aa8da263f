//! Subqueries in expressions.

use std::sync::Arc;

use meridian_planner_base::error::{Place, SqlError};
use sqlparser::ast;

use super::Binder;
use super::clause::Clause;
use super::conditions::too_deep;
use super::containers::field_at;
use super::errors::{place_of, syntax};
use super::operators::compared_as;
use crate::Result;
use crate::registry::Comparison;
use crate::tree::{Expr, Node, Query, Sublink};
use crate::types::Type;

/// Most subqueries in expressions within one another, with those of views. Each adds several levels to a plan.
const SUBQUERIES_MAX: usize = 128;
/// Most subqueries within one another that stand for rows. Each is copied for each of its columns.
const ROW_SUBQUERIES_MAX: usize = 14;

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

    /// The right side of a comparison with a row. A subquery there stands for the row of its columns.
    pub(super) fn row_or_value(&mut self, written: &ast::Expr) -> Result<Expr> {
        let ast::Expr::Subquery(written) = written else { return self.expr(written) };
        if self.nesting.row_subqueries >= ROW_SUBQUERIES_MAX {
            return Err(too_deep("Subqueries that are compared with rows", ROW_SUBQUERIES_MAX));
        }
        self.nesting.row_subqueries += 1;
        let query = self.subquery_of_rows(written, None);
        self.nesting.row_subqueries -= 1;
        let record = linked(Sublink::Value, query?);
        let fields = if let Type::Record(of) = &record.of { of.fields.clone() } else { Vec::new() };
        Ok(self.row(fields.iter().enumerate().map(|(at, field)| field_at(record.clone(), at, field)).collect()))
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
        let types = values.iter().zip(&query.targets).map(|(value, column)| compared_as(symbol, value, column));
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

fn start_of(query: &ast::Query) -> Option<Place> {
    place_of(query.body.as_select()?.select_token.0.span)
}
