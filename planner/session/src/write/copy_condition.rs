//! The condition of COPY FROM ... WHERE. Rows that do not satisfy it are skipped before constraints are checked.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::late_values::add_volatile_routines;
use meridian_planner_logical::plan::{AssignmentContext, StatementPlanner};
use meridian_planner_logical::row_expressions::loose_columns;
use meridian_planner_syntax::statement::CopyFrom;
use meridian_proto::catalog::Table;

pub(crate) struct CopyCondition {
    predicate: Arc<dyn PhysicalExpr>,
    /// Schema of the rows before they are checked, in which every column is nullable.
    schema: SchemaRef,
    /// The names of the volatile routines that the condition calls.
    pub called: Vec<String>,
}

impl CopyCondition {
    pub(crate) fn try_new(
        copy: &CopyFrom,
        table: &Table,
        planning: &StatementPlanner,
    ) -> Result<Option<Self>, SqlError> {
        let Some(condition) = &copy.condition else { return Ok(None) };
        let (columns, schema) = loose_columns(table)?;
        let (to, mut called) = (AssignmentContext::to(ClauseKind::CopyCondition, &[]), Vec::new());
        planning
            .bind_value(condition, table, to)?
            .targets
            .iter()
            .for_each(|bound| add_volatile_routines(bound, &mut called));
        let condition = planning.value(condition, &columns, to)?;
        Ok(Some(Self { predicate: planning.compile(condition.expr, &columns)?, schema, called }))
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
