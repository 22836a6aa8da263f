//! ORDER BY, DISTINCT and LIMIT, and the names and numbers by which clauses refer to the select list.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_proto::sqlstate::{AMBIGUOUS_COLUMN, INVALID_COLUMN_REFERENCE};
use sqlparser::ast::{self, LimitClause, OrderByKind};

use super::Binder;
use super::clause::ClauseKind;
use super::errors::{foreign_syntax, place_of, syntax};
use super::literals::integer;
use super::sort_keys::{order_of, uses_byte_order};
use crate::Result;
use crate::tree::{BoundDistinct, BoundExpr, OrderKey};
use crate::types::ExprType;

impl Binder<'_> {
    /// The target that a bare name or a number means. In GROUP BY a column of FROM comes before a target.
    pub(super) fn target_named(&mut self, item: &ast::Expr, clause: ClauseKind) -> Result<Option<usize>> {
        match item {
            ast::Expr::Nested(inner) => self.target_named(inner, clause),
            ast::Expr::Identifier(written) => {
                let (name, place) = (identifier(written), place_of(written.span));
                if clause == ClauseKind::GroupBy && self.has_column(&name).map_err(|error| error.at(place))? {
                    return Ok(None);
                }
                let query = &self.level().query;
                let mut found = (0..query.names.len()).filter(|at| query.names[*at] == name);
                let Some(first) = found.next() else { return Ok(None) };
                if found.any(|other| query.targets[other] != query.targets[first]) {
                    return Err(
                        SqlError::new(AMBIGUOUS_COLUMN, format!("{} \"{name}\" is ambiguous", clause.name())).at(place)
                    );
                }
                Ok(Some(first))
            }
            ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), span }) => {
                let Ok(number) = digits.parse::<usize>() else { return Ok(None) };
                let message = format!("{} position {number} is not in select list", clause.name());
                let position = number.checked_sub(1).filter(|at| *at < self.level().query.names.len());
                position.map(Some).ok_or_else(|| SqlError::new(INVALID_COLUMN_REFERENCE, message).at(place_of(*span)))
            }
            _ => Ok(None),
        }
    }

    /// A target that is sorted or grouped cannot wait for a type.
    pub(super) fn known_target(&mut self, target: usize) -> Result<BoundExpr> {
        let value = self.level().query.targets[target].clone();
        if value.is_null() {
            return self.known(value);
        }
        let value = self.known(value)?;
        self.level().query.targets[target] = value.clone();
        Ok(value)
    }

    /// The target for a key of ORDER BY or DISTINCT ON. An expression that is not selected becomes a hidden target.
    fn sort_target(&mut self, item: &ast::Expr) -> Result<usize> {
        if let Some(target) = self.target_named(item, ClauseKind::OrderBy)? {
            return self.known_target(target).map(|_| target);
        }
        let value = self.in_clause(ClauseKind::OrderBy, |binder| binder.expr(item))?;
        let value = self.known(value)?;
        let level = self.level();
        Ok(level.target_index.find_or_push(&mut level.query.targets, value))
    }

    pub(super) fn order_by(&mut self, written: Option<&ast::OrderBy>) -> Result<()> {
        let items = match written.map(|ast::OrderBy { kind, interpolate: _ }| kind) {
            None => return Ok(()),
            Some(OrderByKind::Expressions(items)) => items,
            Some(OrderByKind::All(_)) => return Err(foreign_syntax(&"ORDER BY ALL")),
        };
        for item in items {
            let mut target = self.sort_target(&item.expr)?;
            if uses_byte_order(item) {
                let value = self.level().query.targets[target].clone();
                let value = self.in_byte_order(value)?;
                let level = self.level();
                target = level.target_index.find_or_push(&mut level.query.targets, value);
            }

            let order = order_of(target, item)?;
            let known = &mut self.level().query.order;
            known.extend(known.iter().all(|earlier| earlier.by != order.by).then_some(order));
        }
        Ok(())
    }

    /// The order within an aggregate or a window, where names and numbers never mean targets.
    pub(super) fn orders(&mut self, items: &[ast::OrderByExpr]) -> Result<Vec<OrderKey<BoundExpr>>> {
        let bind = |item: &ast::OrderByExpr| {
            let key = self.expr(&item.expr)?;
            let key = self.known(key)?;
            order_of(if uses_byte_order(item) { self.in_byte_order(key)? } else { key }, item)
        };
        items.iter().map(bind).collect()
    }

    /// Must follow [`Self::order_by`], whose first keys must be those of DISTINCT ON.
    pub(super) fn distinct(&mut self, written: Option<&ast::Distinct>) -> Result<()> {
        let rejected =
            |message: &str, key: &BoundExpr| Err(SqlError::new(INVALID_COLUMN_REFERENCE, message).at(key.place));
        let distinct = match written {
            None | Some(ast::Distinct::All) => return Ok(()),
            Some(ast::Distinct::Distinct) => {
                let query = &self.level().query;
                let (shown, hidden) = query.targets.split_at(query.names.len());
                let is_shown = |key: &BoundExpr| {
                    shown.iter().any(|target| target.without_byte_collation() == key.without_byte_collation())
                };
                if let Some(hidden) = hidden.iter().find(|key| !is_shown(key)) {
                    return rejected("for SELECT DISTINCT, ORDER BY expressions must appear in select list", hidden);
                }
                BoundDistinct::All
            }
            Some(ast::Distinct::On(items)) => {
                let mut keys = items.iter().map(|item| self.sort_target(item)).collect::<Result<Vec<_>>>()?;
                let query = &self.level().query;
                let is_same = |key: usize, other: usize| {
                    query.targets[key].without_byte_collation() == query.targets[other].without_byte_collation()
                };
                let is_key = |order: &&OrderKey<usize>| keys.iter().any(|key| is_same(*key, order.by));
                let mut sorted: Vec<usize> = query.order.iter().take_while(is_key).map(|order| order.by).collect();
                keys.retain(|key| !sorted.iter().any(|known| is_same(*known, *key)));
                if let Some(key) = keys.first().filter(|_| sorted.len() < query.order.len()) {
                    let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
                    return rejected(message, &query.targets[*key]);
                }
                for key in keys {
                    sorted.extend((!sorted.contains(&key)).then_some(key));
                }
                BoundDistinct::On(sorted)
            }
        };
        self.level().query.distinct = Some(distinct);
        Ok(())
    }

    pub(super) fn limit(&mut self, clause: Option<&LimitClause>, fetch: Option<&ast::Fetch>) -> Result<()> {
        let (limit, offset) = match clause {
            None => (None, None),
            Some(LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => {
                (limit.as_ref(), offset.as_ref().map(|ast::Offset { value, rows: _ }| value))
            }
            Some(other) => return Err(foreign_syntax(other)),
        };
        let limit = match fetch {
            Some(fetch) if fetch.percent => return Err(foreign_syntax(fetch)),
            Some(ast::Fetch { quantity: None, with_ties: _, percent: _ }) => {
                Some(self.implicit(integer(1), &ExprType::Int8)?)
            }
            Some(ast::Fetch { quantity, with_ties: _, percent: _ }) => {
                self.count(quantity.as_ref(), ClauseKind::Limit)?
            }
            None => self.count(limit, ClauseKind::Limit)?,
        };
        let offset = self.count(offset, ClauseKind::Offset)?;
        let query = &mut self.level().query;
        (query.limit, query.offset, query.with_ties) = (limit, offset, fetch.is_some_and(|fetch| fetch.with_ties));
        if query.with_ties && query.order.is_empty() {
            return Err(syntax("WITH TIES cannot be specified without ORDER BY clause"));
        }
        Ok(())
    }

    fn count(&mut self, written: Option<&ast::Expr>, clause: ClauseKind) -> Result<Option<BoundExpr>> {
        let Some(written) = written else { return Ok(None) };
        let count = self.in_clause(clause, |binder| binder.expr(written))?;
        if count.reads_level(0) {
            let message = format!("argument of {} must not contain variables", clause.name());
            return Err(SqlError::new(INVALID_COLUMN_REFERENCE, message).at(count.place));
        }
        self.argument_of(count, &ExprType::Int8, clause.name()).map(Some)
    }
}
