//! An uncorrelated subplan. It runs at most once, and all its scans read the stored rows.

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, LogicalPlan, TableType};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::operator_methods;
use meridian_planner_base::at_once::scan_at_once;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use tokio::sync::OnceCell;

use super::SubplanContext;
use crate::spool::{SpooledRows, numbered_fields};

#[derive(Clone)]
pub(crate) struct SubplanTable {
    plan: Arc<LogicalPlan>,
    schema: SchemaRef,
    context: SubplanContext,
    rows: Arc<OnceCell<Result<SpooledRows, SqlError>>>,
}

#[derive(Debug)]
struct SubplanScanExec {
    table: SubplanTable,
    columns: Vec<usize>,
    properties: Arc<PlanProperties>,
}

impl SubplanTable {
    pub(crate) fn new(plan: LogicalPlan, context: SubplanContext) -> Self {
        Self { schema: numbered_fields(plan.schema().fields()), plan: Arc::new(plan), context, rows: Arc::default() }
    }

    async fn read(self, tasks: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let stored = self.rows.get_or_init(|| self.store(Arc::clone(&tasks))).await;
        stored.as_ref().map_err(|error| external(error.clone()))?.read(tasks)
    }

    async fn store(&self, tasks: Arc<TaskContext>) -> Result<SpooledRows, SqlError> {
        let rows = self.context.start(LogicalPlan::clone(&self.plan)).await?;
        Ok(SpooledRows::store(rows, self.plan.schema().as_arrow(), tasks).await?)
    }

    fn plan_scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let columns = projection.map_or_else(|| (0..self.schema.fields().len()).collect(), <[usize]>::to_vec);
        let known = EquivalenceProperties::new(Arc::new(self.schema.project(&columns)?));
        let partitions = Partitioning::UnknownPartitioning(1);
        let properties = Arc::new(PlanProperties::new(known, partitions, EmissionType::Final, Boundedness::Bounded));
        Ok(Arc::new(SubplanScanExec { table: self.clone(), columns, properties }))
    }
}

impl fmt::Debug for SubplanTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SubplanTable").finish_non_exhaustive()
    }
}

impl TableProvider for SubplanTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    scan_at_once!(plan_scan);
}

impl DisplayAs for SubplanScanExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for SubplanScanExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "SubplanScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let columns = self.columns.clone();
        let batches = stream::once(self.table.clone().read(context)).try_flatten();
        let batches = batches.map(move |batch| -> Result<_> { Ok(batch?.project(&columns)?) });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
