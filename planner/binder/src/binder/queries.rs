//! A query: its WITH, its body, and the clauses after the body.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use sqlparser::ast::{self, SetExpr};

use super::Binder;
use super::clause::ClauseKind;
use super::errors::foreign_syntax;
use super::locking::take_lateral_locks;
use crate::Result;
use crate::registry::Volatility;
use crate::tree::{BoundExpr, BoundQuery, ExprKind, RelationSource};

/// The clauses around a body, also where parentheses stand between them.
#[derive(Clone, Copy, Default)]
struct Clauses<'a> {
    with: Option<&'a ast::With>,
    order_by: Option<&'a ast::OrderBy>,
    limit: Option<&'a ast::LimitClause>,
    fetch: Option<&'a ast::Fetch>,
    locks: &'a [ast::LockClause],
}

impl Binder<'_> {
    pub(super) fn query(&mut self, written: &ast::Query) -> Result<BoundQuery> {
        let mut query = self.open_query(written, ClauseKind::Select)?;
        self.resolve_unknown_columns(&mut query, &|_| None)?;
        Ok(query)
    }

    /// Binds a query whose literals may still get their types from its reader.
    pub(super) fn open_query(&mut self, written: &ast::Query, clause: ClauseKind) -> Result<BoundQuery> {
        self.body(&written.body, Clauses::of(written), clause)
    }

    pub(super) fn open_body(&mut self, body: &SetExpr) -> Result<BoundQuery> {
        self.body(body, Clauses::default(), ClauseKind::Select)
    }

    fn body<'q>(&mut self, mut body: &'q SetExpr, mut clauses: Clauses<'q>, clause: ClauseKind) -> Result<BoundQuery> {
        while let SetExpr::Query(inner) = body
            && let Some(both) = clauses.around(Clauses::of(inner))
        {
            (body, clauses) = (&inner.body, both);
        }
        let mut query = self.in_level(|binder| {
            binder.level().takes_locks = true;
            clauses.with.map(|with| binder.with(with)).transpose()?;
            match body {
                SetExpr::Select(select) => binder.select(select, clause)?,
                SetExpr::Values(values) => binder.values(values)?,
                SetExpr::SetOperation { op, set_quantifier, left: _, right: _ } => {
                    binder.set_operation(body, *op, *set_quantifier)?
                }
                SetExpr::Query(inner) => {
                    let inner = binder.query(inner)?;
                    binder.select_all("", inner.columns(), RelationSource::Query(Arc::new(inner)))?;
                }
                SetExpr::Table(_) => return Err(foreign_syntax(body)),
                _ => {
                    let message = "WITH clause containing a data-modifying statement must be at the top level";
                    return Err(SqlError::unsupported(message));
                }
            }
            binder.order_by(clauses.order_by)?;
            binder.distinct(body.as_select().and_then(|select| select.distinct.as_ref()))?;
            binder.limit(clauses.limit, clauses.fetch)?;
            binder.check_unused_windows()?;
            binder.check_groups()?;
            if binder.expects_lone_call && binder.levels.len() == 1 {
                return Ok(());
            }
            check_effects(&binder.level().query)
        })?;
        if self.statement.is_some() {
            take_lateral_locks(&mut query);
        }
        if clauses.locks.is_empty() && query.locks.is_empty() { Ok(query) } else { self.locked(query, clauses.locks) }
    }
}

impl<'a> Clauses<'a> {
    fn of(query: &'a ast::Query) -> Self {
        let ast::Query {
            with,
            order_by,
            limit_clause,
            fetch,
            locks,
            body: _,
            for_clause: _,
            settings: _,
            format_clause: _,
            pipe_operators: _,
        } = query;
        Self {
            with: with.as_ref(),
            order_by: order_by.as_ref(),
            limit: limit_clause.as_ref(),
            fetch: fetch.as_ref(),
            locks,
        }
    }

    /// These clauses together with those within their parentheses; `None` if the inner ones must be applied first.
    fn around(self, inner: Self) -> Option<Self> {
        let limits = |clauses: Self| clauses.limit.is_some() || clauses.fetch.is_some();
        let clash = (self.with.is_some() && inner.with.is_some())
            || (self.order_by.is_some() && (inner.order_by.is_some() || limits(inner)))
            || (limits(self) && limits(inner))
            || (!self.locks.is_empty() && !inner.locks.is_empty());
        (!clash).then(|| Self {
            with: self.with.or(inner.with),
            order_by: self.order_by.or(inner.order_by),
            limit: self.limit.or(inner.limit),
            fetch: self.fetch.or(inner.fetch),
            locks: if self.locks.is_empty() { inner.locks } else { self.locks },
        })
    }
}

/// Sets are computed for whole batches of rows, so a LIMIT would not limit the effects of one such as `drop_chunks`.
fn check_effects(query: &BoundQuery) -> Result<()> {
    let with_effects = |set: &BoundExpr| match &set.node {
        ExprKind::Call(call) if call.function.volatility == Volatility::Effects && call.function.schema.is_none() => {
            Some(call.function.name.clone())
        }
        _ => None,
    };
    match query.sets.iter().find_map(with_effects).filter(|_| query.limit.is_some() && query.from.is_some()) {
        Some(name) => Err(SqlError::unsupported(format!("{name} is not supported with FROM and LIMIT"))
            .with_hint(format!("Write SELECT {name}(...) FROM (a subquery that chooses the rows)."))),
        None => Ok(()),
    }
}
