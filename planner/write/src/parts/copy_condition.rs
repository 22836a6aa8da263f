//! The condition of COPY FROM ... WHERE. Rows that do not satisfy it are skipped before constraints are checked.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::error::SqlError;

pub struct CopyCondition {
    pub predicate: Arc<dyn PhysicalExpr>,
    /// Schema of the rows before they are checked, in which every column is nullable.
    pub schema: SchemaRef,
    /// The names of the volatile routines that the condition calls.
    pub called: Vec<String>,
}

impl CopyCondition {
    /// Keeps only the rows that satisfy the condition.
    pub fn filter(&self, arrays: Vec<ArrayRef>, rows: usize) -> Result<(Vec<ArrayRef>, usize), SqlError> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), arrays, &options)?;
        let holds = self.predicate.evaluate(&batch)?.into_array(rows)?;
        let batch = filter_record_batch(&batch, holds.as_boolean())?;
        Ok((batch.columns().to_vec(), batch.num_rows()))
    }
}
