//! Subqueries in expressions.

use std::sync::Arc;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::{SourceLocation, SqlError};
use sqlparser::ast;

use super::Binder;
use super::clause::ClauseKind;
use super::conditions::too_deep;
use super::containers::field_at;
use super::errors::{place_of, syntax};
use super::operators::compared_as;
use crate::Result;
use crate::registry::{ComparisonOp, Volatility};
use crate::rewrite::rewrite_expr;
use crate::tree::{BoundExpr, BoundQuery, ColumnRef, ExprKind, SublinkKind};
use crate::types::ExprType;

/// Most subqueries in expressions within one another, with those of views.
const SUBQUERIES_MAX: usize = 1024;
/// The innermost levels of subqueries that are copied for each field of a row.
const COPIED_LEVELS: usize = 2;
/// Most such levels, if the rows cannot move into their subqueries.
const COPIED_LEVELS_MAX: usize = 14;

impl Binder<'_> {
    fn subquery(&mut self, query: &ast::Query) -> Result<BoundQuery> {
        let clause = self.level().clause;
        if !clause.allows_subqueries() {
            let message = format!("cannot use subquery in {}", clause.name().trim_end_matches('s'));
            return Err(SqlError::unsupported(message).at(start_of(query)));
        }
        if self.nesting.subqueries >= SUBQUERIES_MAX {
            return Err(too_deep("Subqueries in expressions", SUBQUERIES_MAX));
        }
        self.nesting.subqueries += 1;
        let bound = self.open_query(query, ClauseKind::Select);
        self.nesting.subqueries -= 1;
        bound
    }

    pub(super) fn sublink(&mut self, sublink: SublinkKind, written: &ast::Query) -> Result<BoundExpr> {
        let (mut query, place) = (self.subquery(written)?, start_of(written));
        self.resolve_unknown_columns(&mut query, &|_| None)?;
        if sublink != SublinkKind::Exists && query.names.len() != 1 {
            return Err(syntax("subquery must return only one column").at(place));
        }
        Ok(BoundExpr { place, ..linked(sublink, query) })
    }

    /// Compares a row with that of a subquery's columns. Each field gets a copy of the subquery, so that conditions can
    /// prune. Those copies would double with each level of a nest, so there the subquery does the comparison.
    pub(super) fn compare_with_subquery(
        &mut self,
        symbol: &str,
        mut row: BoundExpr,
        written: &ast::Query,
    ) -> Result<BoundExpr> {
        let siblings = std::mem::take(&mut self.nesting.copied_subqueries);
        let mut query = self.subquery_of_rows(written, None)?;
        let moves = self.nesting.copied_subqueries >= COPIED_LEVELS && may_move_down(&row, self.level().clause);
        self.nesting.copied_subqueries = siblings.max(self.nesting.copied_subqueries + usize::from(!moves));
        if self.nesting.copied_subqueries > COPIED_LEVELS_MAX {
            return Err(too_deep("Subqueries that are compared with computed rows", COPIED_LEVELS_MAX));
        }
        if moves {
            rewrite_expr(&mut row, 0, &mut |part, _| {
                if let ExprKind::Column(ColumnRef { up, .. }) = &mut part.node {
                    *up += 1;
                }
            });
            let compared = self.operate(symbol, row, query.targets.remove(0))?;
            let volatility = query.volatility.max(compared.volatility());
            return Ok(linked(SublinkKind::Value, BoundQuery { targets: vec![compared], volatility, ..query }));
        }
        let record = linked(SublinkKind::Value, query);
        let fields = if let ExprType::Record(record_type) = &record.value_type {
            record_type.fields.clone()
        } else {
            Vec::new()
        };
        let other =
            self.row(fields.iter().enumerate().map(|(at, field)| field_at(record.clone(), at, field)).collect());
        self.operate(symbol, row, other)
    }

    /// A subquery with one column, the record of those that it is written with and of `last`.
    pub(super) fn subquery_of_rows(&mut self, written: &ast::Query, last: Option<BoundExpr>) -> Result<BoundQuery> {
        let mut query = self.in_level(|binder| {
            let mut inner = binder.seeing(usize::MAX, |binder| binder.subquery(written))?;
            binder.resolve_unknown_columns(&mut inner, &|_| None)?;
            binder.add_relation(
                String::new(),
                None,
                inner.columns(),
                crate::tree::RelationSource::Query(Arc::new(inner)),
            )?;
            binder.level().query.from = Some(crate::tree::FromItem::Relation(0));
            let values = binder.columns_of((0, 0)).into_iter().map(|(_, value)| value).chain(last).collect();
            let row = binder.row(values);
            binder.add_target("row".to_owned(), row);
            Ok(())
        })?;
        self.resolve_unknown_columns(&mut query, &|_| None)?;
        Ok(query)
    }

    /// `value op ANY (...)` or ALL, of a subquery or an array.
    pub(super) fn quantifier(
        &mut self,
        symbol: &str,
        value: BoundExpr,
        right: &ast::Expr,
        is_all: bool,
    ) -> Result<BoundExpr> {
        let mut bare = right;
        while let ast::Expr::Nested(inner) = bare {
            bare = inner;
        }
        if let ast::Expr::Subquery(query) = bare {
            return self.quantified_query(symbol, value, query, is_all);
        }

        let array = self.expr(right)?;
        if let Some(search) = self.search_in_rows(symbol, &value, &array, is_all)? {
            return Ok(search);
        }
        self.quantified(symbol, value, array, is_all)
    }

    /// Binds `value = ANY (ARRAY(query))` as `value IN (query)`, and `<> ALL` as NOT IN. These become hash joins, while
    /// the array would be copied to each row and searched there.
    fn search_in_rows(
        &mut self,
        symbol: &str,
        value: &BoundExpr,
        array: &BoundExpr,
        is_all: bool,
    ) -> Result<Option<BoundExpr>> {
        let ExprKind::Subquery(SublinkKind::Array, query) = &array.node else { return Ok(None) };
        let comparison = if is_all { ComparisonOp::NotEq } else { ComparisonOp::Eq };
        let column = &query.targets[0];

        // The rows of arrays would become further dimensions, and a literal takes its type from the whole array.
        let is_scalar =
            |expr: &BoundExpr| !matches!(expr.value_type, ExprType::Array(_) | ExprType::Record(_) | ExprType::Unknown);
        if ComparisonOp::parse(symbol) != Some(comparison) || !is_scalar(value) || !is_scalar(column) {
            return Ok(None);
        }
        let Ok(common) = compared_as(symbol, value, column) else { return Ok(None) };

        let values = vec![self.implicit(value.clone(), &common)?];
        let sublink = SublinkKind::Quantified { values, comparison, is_all };
        Ok(Some(BoundExpr { place: value.place, ..linked(sublink, BoundQuery::clone(query)) }))
    }

    pub(super) fn quantified_query(
        &mut self,
        symbol: &str,
        value: BoundExpr,
        written: &ast::Query,
        is_all: bool,
    ) -> Result<BoundExpr> {
        let (place, is_row) = (value.place, matches!(&value.node, ExprKind::Row { marker: None, .. }));
        let Some(comparison) = ComparisonOp::parse(symbol) else {
            let rows = match is_row {
                true => linked(SublinkKind::Array, self.subquery_of_rows(written, None)?),
                false => self.sublink(SublinkKind::Array, written)?,
            };
            return self.quantified(symbol, value, rows, is_all);
        };
        let mut query = self.subquery(written)?;
        let is_one_record = query.names.len() == 1 && matches!(query.targets[0].value_type, ExprType::Record(_));
        let values = match value.node {
            ExprKind::Row { fields, marker: None } if !is_one_record => fields,
            node => vec![BoundExpr { node, ..value }],
        };
        if values.len() != query.names.len() {
            let amount = if values.len() < query.names.len() { "many" } else { "few" };
            return Err(syntax(format!("subquery has too {amount} columns")).at(start_of(written)));
        }
        // PostgreSQL takes a literal in the subquery for a text. Released versions let it adapt.
        let types = values.iter().zip(&query.targets).map(|(value, column)| {
            let is_name = self.names_relation(symbol, value, &column.value_type);
            if is_name { Ok(ExprType::Catalog(CatalogType::Regclass)) } else { compared_as(symbol, value, column) }
        });
        let types = types.collect::<Result<Vec<_>>>()?;
        self.resolve_unknown_columns(&mut query, &|position| types.get(position).cloned())?;
        let values = values
            .into_iter()
            .zip(&types)
            .map(|(value, value_type)| self.implicit(value, value_type))
            .collect::<Result<_>>()?;
        Ok(BoundExpr { place, ..linked(SublinkKind::Quantified { values, comparison, is_all }, query) })
    }
}

pub(super) fn linked(sublink: SublinkKind, query: BoundQuery) -> BoundExpr {
    let (result_type, typmod) = match (&sublink, query.targets.first()) {
        (SublinkKind::Value, Some(column)) => (column.value_type.clone(), column.typmod),
        (SublinkKind::Array, Some(column)) => (column.value_type.clone().stacked(), column.typmod),
        _ => (ExprType::Bool, None),
    };
    BoundExpr { typmod, ..BoundExpr::new(ExprKind::Subquery(sublink, Arc::new(query)), result_type) }
}

/// Whether a row means the same within a subquery. After GROUP BY, a subquery cannot name a computed key.
fn may_move_down(row: &BoundExpr, clause: ClauseKind) -> bool {
    let is_plain =
        |field: &&BoundExpr| matches!(field.node, ExprKind::Column(_) | ExprKind::Literal(_)) || field.is_constant();
    let is_local = |part: &BoundExpr| matches!(part.node, ExprKind::Subquery(..) | ExprKind::Aggregate { .. });
    row.operands().iter().all(is_plain)
        || clause == ClauseKind::Where && row.volatility() < Volatility::Volatile && !row.own_parts().any(is_local)
}

fn start_of(query: &ast::Query) -> Option<SourceLocation> {
    place_of(query.body.as_select()?.select_token.0.span)
}
