//! The entry points for statements that write or lock rows.

use std::sync::Arc;

use meridian_planner_syntax::statements::insert::{InsertColumns, InsertStatement};
use meridian_planner_syntax::statements::insert_values::ValuesList;
use meridian_planner_syntax::statements::update_delete::ChangeClauses;
use meridian_planner_syntax::statements::writes::{write_of, writes_or_locks};
use meridian_proto::catalog::Table;
use sqlparser::ast;

use super::Binder;
use super::clause::ClauseKind;
use crate::Result;
use crate::catalog::TargetCatalog;
use crate::output::{ColumnUse, OutputQuery};
use crate::statement::{
    BoundInsert, BoundOperation, BoundSource, BoundStatement, CellGroup, TableAccess, WritePolicies,
};

impl<'a> Binder<'a> {
    pub fn bind_statement(
        mut self,
        targets: &'a dyn TargetCatalog,
        statement: &ast::Statement,
    ) -> Result<BoundStatement> {
        let (main, with) = match statement {
            ast::Statement::Query(query) => (write_of(query).unwrap_or(statement), query.with.as_ref()),
            write => (write, None),
        };
        self.begin_statement(targets, writes_or_locks(main) || with.is_some_and(writes_or_locks));
        let main = match main {
            ast::Statement::Query(query) => self.main_query(query)?,
            write => self.write(write, with, ColumnUse::External)?,
        };
        self.finish_statement(main)
    }

    /// Binds an INSERT that has no other write and no row lock within it.
    pub fn bind_insert(mut self, targets: &'a dyn TargetCatalog, insert: &InsertStatement) -> Result<BoundStatement> {
        self.begin_statement(targets, false);
        let bound = self.after_with(insert.with.as_ref(), |binder| binder.insert(insert, ColumnUse::External))?;
        self.finish_statement(BoundOperation::Insert(bound.into()))
    }

    /// Binds the cells of an INSERT for another execution. They must be its [`InsertStatement::simple_values`].
    pub fn bind_cells(
        mut self,
        targets: &'a dyn TargetCatalog,
        insert: &BoundInsert,
        values: &ValuesList,
    ) -> Result<Vec<CellGroup>> {
        self.begin_statement(targets, false);
        self.in_scope(|binder| {
            binder.level().clause = ClauseKind::Values;
            let mut cells = binder.computed_cells(&insert.table, &insert.given, values)?;
            binder.order_cells(&insert.table, &mut insert.given.clone(), &mut cells, values.rows)?;
            binder.cell_groups(&insert.table, cells)
        })
    }

    /// Binds a query that fills the first columns of a table, which the catalog need not have yet.
    pub fn bind_table_rows(
        mut self,
        targets: &'a dyn TargetCatalog,
        table: &Arc<Table>,
        query: &ast::Query,
    ) -> Result<BoundStatement> {
        self.begin_statement(targets, writes_or_locks(query));
        let query = self.open_query(query, ClauseKind::Select)?;
        let (rows, given) = self.inserted_query(table, &InsertColumns::default(), query)?;
        let insert = BoundInsert {
            table: Arc::clone(table),
            access: TableAccess::default(),
            checks: Vec::new(),
            policies: WritePolicies::default(),
            given,
            source: BoundSource::Query(rows),
            conflict: None,
            returning: None,
        };
        self.finish_statement(BoundOperation::Insert(insert.into()))
    }

    /// `usage` is that of the columns of RETURNING.
    pub(super) fn write(
        &mut self,
        write: &ast::Statement,
        with: Option<&ast::With>,
        usage: ColumnUse,
    ) -> Result<BoundOperation> {
        self.after_with(with, |binder| {
            Ok(match write {
                ast::Statement::Insert(insert) => BoundOperation::Insert(
                    binder.insert(&InsertStatement::try_new(insert.clone(), None)?, usage)?.into(),
                ),
                ast::Statement::Merge(merge) => BoundOperation::Merge(binder.merge_statement(merge)?.into()),
                other => BoundOperation::Change(binder.change(&ChangeClauses::try_new(other)?, usage)?.into()),
            })
        })
    }

    fn after_with<T>(&mut self, with: Option<&ast::With>, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.in_scope(|binder| {
            with.into_iter().try_for_each(|with| binder.ctes(with, true))?;
            bind(binder)
        })
    }

    fn main_query(&mut self, written: &ast::Query) -> Result<BoundOperation> {
        let query = self.query(written)?;
        // The query's own lock is the last part, whose rows go straight to the client.
        Ok(match self.state().parts.pop_if(|_| !written.locks.is_empty()).map(|part| part.operation) {
            Some(BoundOperation::Lock(mut lock)) => {
                lock.rows.uses.fill(ColumnUse::External);
                BoundOperation::Lock(lock)
            }
            _ => BoundOperation::Query(OutputQuery::new(query, ColumnUse::External)),
        })
    }
}
