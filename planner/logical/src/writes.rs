//! Binds a statement that writes or locks rows, and plans its queries one by one.

use std::sync::Arc;

use datafusion::common::DFSchema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_planner_binder::arbiters::arbiters;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundInsert, BoundStatement, CellGroup, ConflictKey, WritePolicies};
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::statements::insert_values::ValuesList;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::row_security::PolicyCommand;
use sqlparser::ast;

use crate::lower::QueryLowering;
use crate::plan::{StatementPlanner, UnoptimizedPlan, with_order_of_keys};
use crate::spool::StoredRows;

impl StatementPlanner<'_> {
    pub fn bind_write(&self, syntax: WriteSyntax<'_>) -> Result<BoundStatement, SqlError> {
        match syntax {
            WriteSyntax::Insert(insert) => self.bind_insert(insert),
            WriteSyntax::Other(write) => self.bind_statement(write.tree()?),
        }
    }

    pub fn bind_statement(&self, statement: &ast::Statement) -> Result<BoundStatement, SqlError> {
        interruptible(|| self.run_binder(|binder, targets| binder.bind_statement(targets, statement)))
    }

    pub fn bind_insert(&self, insert: &InsertStatement) -> Result<BoundStatement, SqlError> {
        interruptible(|| self.run_binder(|binder, targets| binder.bind_insert(targets, insert)))
            .map_err(|error| if insert.is_from_cache { error.without_place() } else { error })
    }

    pub fn bind_cells(&self, insert: &BoundInsert, values: &ValuesList) -> Result<Vec<CellGroup>, SqlError> {
        interruptible(|| self.run_binder(|binder, targets| binder.bind_cells(targets, insert, values)))
    }

    pub fn bind_table_rows(&self, table: &Arc<Table>, query: &ast::Query) -> Result<BoundStatement, SqlError> {
        interruptible(|| self.run_binder(|binder, targets| binder.bind_table_rows(targets, table, query)))
    }

    pub fn bind_policies(
        &self,
        table: &Table,
        old: &[PolicyCommand],
        new: &[PolicyCommand],
    ) -> Result<WritePolicies, SqlError> {
        interruptible(|| self.run_binder(|binder, _| binder.bind_policies(table, old, new)))
    }

    /// The names of the keys whose conflicts an ON CONFLICT clause handles.
    pub fn arbiters(&self, table: &Table, key: &ConflictKey) -> Result<Vec<String>, SqlError> {
        arbiters(table, key, &|text| self.bind_stored_value(&parse_expression(text)?, table))
    }

    pub fn output(&self, rows: &OutputQuery, stored: &StoredRows) -> Result<UnoptimizedPlan, SqlError> {
        self.lower_output(rows, self.lowering_over(stored))
    }

    /// An optimized plan that makes the calls for a row only when that row is asked for. It must get no exchanges.
    pub fn streamed_output(&self, rows: &OutputQuery, stored: &StoredRows) -> Result<LogicalPlan, SqlError> {
        let mut lowering = self.lowering_over(stored);
        lowering.streams_rows = true;
        self.optimize(self.lower_output(rows, lowering)?)
    }

    fn lower_output(&self, rows: &OutputQuery, mut lowering: QueryLowering<'_>) -> Result<UnoptimizedPlan, SqlError> {
        interruptible(|| {
            let sorted =
                with_order_of_keys(&rows.query).map(|query| OutputQuery { query: query.into(), ..rows.clone() });
            let (plan, columns) = lowering.output_plan(sorted.as_ref().unwrap_or(rows))?;
            self.analyzed(plan, columns, &lowering)
        })
    }

    /// The values of a scalar query and then its condition, for [`Self::compile`] or [`Self::folded`].
    pub fn output_expressions(&self, rows: &OutputQuery, input: &DFSchema) -> Result<Vec<Expr>, SqlError> {
        let mut lowering = QueryLowering::new(self.statement());
        let values = interruptible(|| lowering.output_expressions(rows, input))?;
        if lowering.has_subqueries {
            return Err(SqlError::unsupported("a function that runs a query is not supported in this place"));
        }
        Ok(values)
    }

    /// The optimized plan of a CTE whose rows become [`crate::spool::SpooledRows`].
    pub fn for_spool(&self, query: &BoundQuery, stored: &StoredRows) -> Result<LogicalPlan, SqlError> {
        self.optimize(interruptible(|| {
            let mut lowering = self.lowering_over(stored);
            let plan = lowering.intermediate(query)?;
            self.analyzed(plan, Vec::new(), &lowering)
        })?)
    }

    fn lowering_over(&self, stored: &StoredRows) -> QueryLowering<'_> {
        let mut lowering = QueryLowering::new(self.statement());
        lowering.stored = stored.clone();
        lowering
    }
}
