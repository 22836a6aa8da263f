//! FOR UPDATE and FOR SHARE. The query becomes a part of its statement, and also returns the rows to lock.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::object_name;
use meridian_planner_syntax::statements::writes::applies_to;
use meridian_proto::sqlstate::UNDEFINED_TABLE;
use sqlparser::ast;

use super::Binder;
use super::parts::reader_of;
use crate::Result;
use crate::output::{ColumnUse, OutputQuery, columns_of, is_uncorrelated};
use crate::statement::{BoundLock, BoundOperation, RowWait};
use crate::tree::{Expr, Node, Query, Source};
use crate::types::Type;

impl Binder<'_> {
    /// Returns the query that reads the result.
    pub(super) fn locked(&mut self, mut query: Query, locks: &[ast::LockClause]) -> Result<Query> {
        check_lockable(&query, locks)?;
        self.settle(&mut query, &|_| None)?;
        let mut tables = Vec::new();
        let mut locked = Vec::new();
        let mut locked_columns = Vec::new();
        for (index, relation) in query.relations.iter().enumerate() {
            let name = match &relation.source {
                _ if !locks.iter().any(|lock| applies_to(lock, &relation.alias)) => continue,
                Source::Table { table, .. } => &table.name,
                Source::View { name, .. } => name,
                Source::Cte { .. } | Source::Part { .. } => continue,
                _ => {
                    return Err(SqlError::unsupported("FOR UPDATE of subqueries and functions is not supported")
                        .with_hint("Name the tables: FOR UPDATE OF table."));
                }
            };
            let table = self.state().targets.target(name)?;
            // A transaction that has dropped a column has locked the whole table.
            if table.schema.columns.len() == relation.columns.len() {
                locked_columns.extend(columns_of(index, &relation.columns));
                locked.push(Arc::clone(&table));
            }
            tables.push(table);
        }
        let waits = locks.iter().filter_map(|ast::LockClause { lock_type: _, of: _, nonblock }| nonblock.as_ref());
        let wait = match waits.max_by_key(|wait| **wait == ast::NonBlock::Nowait) {
            None => RowWait::Wait,
            Some(ast::NonBlock::Nowait) => RowWait::Fail,
            Some(ast::NonBlock::SkipLocked) => RowWait::Skip,
        };
        let window = if wait == RowWait::Skip { take_window(&mut query) } else { None };
        let columns = query.columns();
        let mut rows = OutputQuery::new(query, ColumnUse::Internal);
        rows.insert(columns.len(), locked_columns, ColumnUse::External);
        let is_shared = locks.iter().all(|lock| matches!(lock.lock_type, ast::LockType::Share));
        let lock = BoundLock { rows, width: columns.len(), tables, locked, window, is_shared, wait };
        let index = self.add_part(BoundOperation::Lock(Box::new(lock)), true);
        Ok(reader_of(columns, Source::Part { index, query: None }))
    }
}

fn check_lockable(query: &Query, locks: &[ast::LockClause]) -> Result<()> {
    let obstacles = [
        (query.relations.iter().any(|relation| matches!(relation.source, Source::Set(_))), "UNION/INTERSECT/EXCEPT"),
        (query.distinct.is_some(), "DISTINCT clause"),
        (query.groups.as_ref().is_some_and(|groups| !groups.keys.is_empty()), "GROUP BY clause"),
        (query.groups.is_some(), "aggregate functions"),
        (!is_uncorrelated(query), "a reference to an outer query"),
    ];
    if let Some((_, obstacle)) = obstacles.into_iter().find(|(applies, _)| *applies) {
        return Err(SqlError::unsupported(format!("FOR UPDATE is not allowed with {obstacle}")));
    }
    for name in locks.iter().filter_map(|lock| lock.of.as_ref()) {
        let name = object_name(name)?.name;
        if query.relations.iter().all(|relation| relation.alias != name) {
            let message = format!("relation \"{name}\" in FOR UPDATE clause not found in FROM clause");
            return Err(SqlError::new(UNDEFINED_TABLE, message));
        }
    }
    Ok(())
}

fn take_window(query: &mut Query) -> Option<OutputQuery> {
    query.offset.as_ref().or(query.limit.as_ref())?;
    let null = || Expr::new(Node::Constant(ScalarValue::Int64(None)), Type::Int8);
    let targets = [query.offset.take(), query.limit.take()].map(|count| count.unwrap_or_else(null)).into();
    let names = ["offset", "limit"].map(str::to_owned).into();
    Some(OutputQuery::new(Query { targets, names, ..Query::default() }, ColumnUse::External))
}
