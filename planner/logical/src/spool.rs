//! Rows that a statement computes once and reads in several plans. They lie in the buffer of a materialized CTE, which
//! counts against the memory pool and spills to disk.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::stats::Precision;
use datafusion::common::{Result, Statistics};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::materialized_cte::{
    MaterializedCteBuffer, MaterializedCteExec, MaterializedCteScanExec,
};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::physical_plan::{ExecutionPlan, PhysicalExpr};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_planner_base::at_once::scan_at_once;
use meridian_planner_base::errors::external;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_syntax::output_names::shown;
use parking_lot::Mutex;

/// Id of every spool's buffer. Its scans are bound from the start, so no plan looks the id up.
const BUFFER_ID: u64 = u64::MAX;
const NAME: &str = "stored rows";

/// The rows that the earlier plans of a statement have left for a later one.
#[derive(Clone, Default)]
pub struct StoredRows {
    /// The results of the statement's parts, by index.
    pub parts: BTreeMap<usize, Arc<dyn TableProvider>>,
    /// The rows that a query reads in place of FROM.
    pub input: Option<Arc<dyn TableProvider>>,
    /// Whether the statement has parts that write or lock rows, and EXPLAIN has not run them.
    pub is_explained: bool,
}

impl StoredRows {
    #[must_use]
    pub fn with_input(&self, input: Arc<dyn TableProvider>) -> Self {
        Self { input: Some(input), ..self.clone() }
    }
}

/// A relation for rows that are in memory already.
pub fn in_memory(rows: &RecordBatch) -> Result<Arc<dyn TableProvider>> {
    let schema = numbered_fields(rows.schema_ref().fields());
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    let rows = RecordBatch::try_new_with_options(schema, rows.columns().to_vec(), &options)?;
    Ok(Arc::new(MemoryRows(rows)))
}

/// A relation for one batch, with the names of its columns.
#[derive(Debug)]
pub struct MemoryRows(pub RecordBatch);

impl MemoryRows {
    fn plan_scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let projection = projection.map(<[usize]>::to_vec);
        Ok(MemorySourceConfig::try_new_exec(&[vec![self.0.clone()]], self.0.schema(), projection)?)
    }
}

impl TableProvider for MemoryRows {
    fn schema(&self) -> SchemaRef {
        self.0.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    scan_at_once!(plan_scan);
}

/// Gives fields distinct names. Names that one plan generated could recur in the next.
pub fn numbered_fields(fields: &[FieldRef]) -> SchemaRef {
    let renamed = fields.iter().enumerate().map(|(position, field)| {
        field.as_ref().clone().with_name(format!("{}_{position}", shown(field.name()))).with_nullable(true)
    });
    Arc::new(Schema::new(renamed.collect::<Vec<_>>()))
}

#[derive(Debug)]
pub struct SpooledRows {
    schema: SchemaRef,
    scan: Arc<dyn ExecutionPlan>,
}

impl SpooledRows {
    /// Reads a stream to its end. Scans return the rows in the stream's order.
    pub async fn store(rows: RowStream, schema: &Schema, context: Arc<TaskContext>) -> Result<Self> {
        let schema = numbered_fields(schema.fields());
        let input = Arc::new(SpoolInput { schema: Arc::clone(&schema), rows: Mutex::new(Some(rows)) });
        let body = StreamingTableExec::try_new(Arc::clone(&schema), vec![input], None, [], false, None)?;
        let buffer = Arc::new(MaterializedCteBuffer::new(BUFFER_ID, NAME));
        let scan = MaterializedCteScanExec::new(BUFFER_ID, NAME, Arc::clone(&schema), 1);
        let scan = Arc::new(scan.bind(Arc::clone(&buffer)));
        // The first scan fills the buffer. Its count orders the joins of the later ones.
        let mut batches =
            MaterializedCteExec::new(Arc::new(body), Arc::clone(&scan) as _, buffer).execute(0, context)?;
        let mut row_count = 0;
        while let Some(batch) = batches.try_next().await? {
            row_count += batch.num_rows();
        }
        let statistics = Statistics::new_unknown(&schema).with_num_rows(Precision::Inexact(row_count));
        Ok(Self { schema, scan: Arc::new(scan.with_body_statistics(Arc::new(statistics))) })
    }

    pub(crate) fn read(&self, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.scan.execute(0, context)
    }

    fn plan_scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let Some(positions) = projection else { return Ok(Arc::clone(&self.scan)) };
        let columns = positions.iter().map(|position| {
            let name = self.schema.field(*position).name();
            (Arc::new(Column::new(name, *position)) as Arc<dyn PhysicalExpr>, name.clone())
        });
        Ok(Arc::new(ProjectionExec::try_new(columns, Arc::clone(&self.scan))?))
    }
}

impl TableProvider for SpooledRows {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    scan_at_once!(plan_scan);
}

/// A running stream as the body of a buffer, which executes its body once.
struct SpoolInput {
    schema: SchemaRef,
    rows: Mutex<Option<RowStream>>,
}

impl fmt::Debug for SpoolInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpoolInput").finish_non_exhaustive()
    }
}

impl PartitionStream for SpoolInput {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows = self.rows.lock().take();
        let schema = Arc::clone(&self.schema);
        let batches = stream::iter(rows).flatten().map(move |batch| -> Result<RecordBatch> {
            let batch = batch.map_err(external)?;
            let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
            Ok(RecordBatch::try_new_with_options(Arc::clone(&schema), batch.columns().to_vec(), &options)?)
        });
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), batches))
    }
}
