//! SELECT ... FOR UPDATE and FOR SHARE, as queries that also return the rows to lock.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;

use super::ddl::object_name;
use super::statement::Name;
use crate::error::SqlError;

#[derive(Clone, Debug)]
pub struct LockingQuery {
    /// Query for the client's result.
    pub shown: Arc<ast::Query>,
    /// Query for the same rows, each followed by the whole row of the table.
    pub rows: Arc<ast::Query>,
    pub table: Name,
    pub is_shared: bool,
    pub wait: RowWait,
}

/// Reaction to rows that other transactions have locked: none, NOWAIT or SKIP LOCKED.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowWait {
    Wait,
    Fail,
    /// Skip the rows. `limit` counts only rows that were not skipped.
    Skip {
        limit: Option<u64>,
    },
}

pub(super) fn locking_query(mut query: ast::Query) -> Result<LockingQuery, SqlError> {
    let locks = std::mem::take(&mut query.locks);
    let shown = Arc::new(query.clone());
    let not_allowed = |what: &str| SqlError::unsupported(format!("FOR UPDATE is not allowed with {what}"));
    let ast::SetExpr::Select(select) = query.body.as_mut() else { return Err(not_allowed("UNION/INTERSECT/EXCEPT")) };
    if select.distinct.is_some() {
        return Err(not_allowed("DISTINCT clause"));
    }
    let has_groups = !matches!(&select.group_by, ast::GroupByExpr::Expressions(exprs, _) if exprs.is_empty());
    if has_groups || select.having.is_some() {
        return Err(not_allowed("GROUP BY clause"));
    }
    let tables: Vec<&ast::TableFactor> = select
        .from
        .iter()
        .flat_map(|from| std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation)))
        .collect();
    let named = |table: &ast::TableFactor| match table {
        ast::TableFactor::Table { name, alias, args: None, .. } => {
            let last = name.0.last().and_then(|part| part.as_ident()).cloned();
            let shown = alias.as_ref().map(|alias| alias.name.clone()).or(last)?;
            Some((object_name(name).ok()?, shown))
        }
        _ => None,
    };
    let of = locks.iter().find_map(|lock| lock.of.as_ref()).map(object_name).transpose()?;
    let wanted: Vec<(Name, ast::Ident)> = tables
        .iter()
        .filter_map(|table| named(table))
        .filter(|(_, shown)| of.as_ref().is_none_or(|of| super::ddl::identifier(shown) == of.name))
        .collect();
    let [(table, alias)] = wanted.as_slice() else {
        return Err(SqlError::unsupported("FOR UPDATE of several tables is not supported")
            .with_hint("Name one of them: FOR UPDATE OF table."));
    };
    let whole = ast::SelectItemQualifiedWildcardKind::ObjectName(ast::ObjectName::from(vec![alias.clone()]));
    select.projection.push(ast::SelectItem::QualifiedWildcard(whole, ast::WildcardAdditionalOptions::default()));
    let wait = match locks.iter().find_map(|lock| lock.nonblock.as_ref()) {
        None => RowWait::Wait,
        Some(ast::NonBlock::Nowait) => RowWait::Fail,
        Some(ast::NonBlock::SkipLocked) => RowWait::Skip { limit: take_limit(&mut query)? },
    };
    let is_shared = locks.iter().all(|lock| matches!(lock.lock_type, ast::LockType::Share));
    Ok(LockingQuery { shown, table: table.clone(), is_shared, wait, rows: Arc::new(query) })
}

/// Removes LIMIT from a query. Skipped rows do not count, so the limit has to be applied while locking.
fn take_limit(query: &mut ast::Query) -> Result<Option<u64>, SqlError> {
    let limit = match query.limit_clause.take() {
        None => return Ok(None),
        Some(ast::LimitClause::LimitOffset { limit, offset: None, limit_by }) if limit_by.is_empty() => limit,
        Some(_) => return Err(SqlError::unsupported("SKIP LOCKED with OFFSET is not supported")),
    };
    let number = |limit: ast::Expr| limit.to_string().parse().ok();
    let unsupported = || SqlError::unsupported("SKIP LOCKED takes a LIMIT that is a number");
    limit.map(|limit| number(limit).ok_or_else(unsupported)).transpose()
}
