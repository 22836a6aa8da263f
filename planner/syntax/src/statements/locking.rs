//! SELECT ... FOR UPDATE and FOR SHARE, as queries that also return the rows to lock.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::UNDEFINED_TABLE;
use sqlparser::ast;

use super::returning::factors;
use super::update_delete::{Target, numbered_items, select};
use crate::name::{Name, identifier, object_name};

#[derive(Clone, Debug)]
pub struct LockingQuery {
    /// Query for the client's result.
    pub shown: Arc<ast::Query>,
    /// The same query without the window.
    rows: ast::Query,
    pub targets: Vec<Target>,
    /// Query for OFFSET and LIMIT of SKIP LOCKED. Skipped rows do not count, so both apply while locking.
    pub window: Option<Arc<ast::Query>>,
    pub is_shared: bool,
    pub wait: RowWait,
}

/// Reaction to rows that other transactions have locked: none, NOWAIT or SKIP LOCKED.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowWait {
    Wait,
    Fail,
    Skip,
}

pub(crate) fn locking_query(mut query: ast::Query) -> Result<LockingQuery, SqlError> {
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
    let named = locks.iter().filter_map(|lock| lock.of.as_ref()).map(object_name).collect::<Result<Vec<_>, _>>()?;
    let mut targets: Vec<Target> = factors(&select.from).filter_map(|factor| Target::of_factor(factor).ok()).collect();
    let is_named = |target: &Target, name: &Name| identifier(&target.shown) == name.name;
    if let Some(name) = named.iter().find(|name| !targets.iter().any(|target| is_named(target, name))) {
        return Err(SqlError::new(
            UNDEFINED_TABLE,
            format!("relation \"{}\" in FOR UPDATE clause not found in FROM clause", name.name),
        ));
    }
    if named.is_empty() && targets.len() < factors(&select.from).count() {
        return Err(SqlError::unsupported("FOR UPDATE of subqueries and functions is not supported")
            .with_hint("Name the tables: FOR UPDATE OF table."));
    }
    let ctes: Vec<String> =
        shown.with.iter().flat_map(|with| &with.cte_tables).map(|cte| identifier(&cte.alias.name)).collect();
    targets.retain(|target| target.name.schema.is_some() || !ctes.contains(&target.name.name));
    targets.retain(|target| named.is_empty() || named.iter().any(|name| is_named(target, name)));
    let wait = match locks.iter().find_map(|lock| lock.nonblock.as_ref()) {
        None => RowWait::Wait,
        Some(ast::NonBlock::Nowait) => RowWait::Fail,
        Some(ast::NonBlock::SkipLocked) => RowWait::Skip,
    };
    let is_shared = locks.iter().all(|lock| matches!(lock.lock_type, ast::LockType::Share));
    let window = if wait == RowWait::Skip { take_window(&mut query)? } else { None };
    Ok(LockingQuery { shown, targets, window, is_shared, wait, rows: query })
}

impl LockingQuery {
    /// Query for the client's rows, each followed by the whole rows of these targets.
    pub fn rows(&self, locked: &[(&Target, Arc<Table>)]) -> ast::Query {
        let mut columns = Vec::new();
        for (target, table) in locked {
            let names = table.schema.columns.iter().map(|column| ast::Ident::with_quote('"', &column.name));
            let qualifier = if target.has_alias { vec![target.shown.clone()] } else { target.qualifier(table) };
            columns.extend(names.map(|name| ast::Expr::CompoundIdentifier([qualifier.clone(), vec![name]].concat())));
        }
        let mut query = self.rows.clone();
        if let ast::SetExpr::Select(select) = query.body.as_mut() {
            select.projection.extend(numbered_items(columns.iter()));
        }
        query
    }
}

fn take_window(query: &mut ast::Query) -> Result<Option<Arc<ast::Query>>, SqlError> {
    let (limit, offset) = match query.limit_clause.take() {
        Some(ast::LimitClause::LimitOffset { limit, offset, .. }) => (limit, offset),
        _ => (None, None),
    };
    let fetch = query.fetch.take().map(|fetch| fetch.quantity.map_or_else(|| "1".to_owned(), |rows| rows.to_string()));
    let parts = [offset.map(|offset| offset.value.to_string()), limit.map(|limit| limit.to_string()).or(fetch)];
    if parts == [None, None] {
        return Ok(None);
    }
    let [offset, limit] = parts.map(|part| part.unwrap_or_else(|| "NULL".to_owned()));
    let text = format!("SELECT ({offset})::bigint AS skipped, ({limit})::bigint AS taken");
    Ok(Some(Arc::new(select(&text, query.with.clone(), |_| {})?)))
}
