//! The condition of COPY FROM ... WHERE. Rows that do not satisfy it are skipped before constraints are checked.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::{DFSchema, TableReference};
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::Clause;
use meridian_planner_logical::plan::{Assignment, Planning};
use meridian_proto::catalog::Table;
use sqlparser::ast;

pub(crate) struct CopyCondition {
    predicate: Arc<dyn PhysicalExpr>,
    /// Schema of the rows before they are checked, in which every column is nullable.
    schema: SchemaRef,
}

/// The columns of a table, all of them nullable.
pub(crate) fn loose_columns(table: &Table) -> Result<(Arc<DFSchema>, SchemaRef), SqlError> {
    let nullable = |field: &Arc<Field>| field.as_ref().clone().with_nullable(true);
    let fields: Vec<_> = table.schema.arrow().fields().iter().map(nullable).collect();
    let schema = Arc::new(Schema::new(fields));
    let columns = DFSchema::try_from_qualified_schema(TableReference::bare(table.name.as_str()), &schema)?;
    Ok((Arc::new(columns), schema))
}

impl CopyCondition {
    pub(crate) fn try_new(condition: &ast::Expr, table: &Table, planning: &Planning) -> Result<Self, SqlError> {
        let (columns, schema) = loose_columns(table)?;
        let condition = planning.value(condition, &columns, Assignment::to(Clause::CopyCondition, &[]))?;
        Ok(Self { predicate: planning.compile(condition.expr, &columns)?, schema })
    }

    /// Keeps only the rows that satisfy the condition.
    pub(crate) fn filter(&self, arrays: Vec<ArrayRef>, rows: usize) -> Result<(Vec<ArrayRef>, usize), SqlError> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), arrays, &options)?;
        let holds = self.predicate.evaluate(&batch)?.into_array(rows)?;
        let batch = filter_record_batch(&batch, holds.as_boolean())?;
        Ok((batch.columns().to_vec(), batch.num_rows()))
    }
}
