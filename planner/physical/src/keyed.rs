//! The fast path for a look-up by a full key. The shard runs only the scan, and the gateway applies the cached
//! plan's filter and projections. Building DataFusion's operators anew would take longer than the read.

use std::fmt;
use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column};
use datafusion::physical_expr::{PhysicalExpr, split_conjunction};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::{StreamExt, TryStreamExt, future, stream};
use meridian_cluster::Transaction;
use meridian_fragment::{ChunkScanExec, operator_methods};
use meridian_proto::constraint::Constraint;

use crate::remote_scan::RemoteScanExec;
use crate::source::{ClusterSource, PlannedFragment};

type Expression = Arc<dyn PhysicalExpr>;

#[derive(Clone, Debug)]
pub struct KeyedExec {
    scan: Arc<dyn ExecutionPlan>,
    /// The rows of the scan, if it has run already.
    scanned: Option<Vec<RecordBatch>>,
    predicate: Expression,
    /// The filter's limit. A snapshot from before the key was created may have several rows.
    rows_max: usize,
    /// The projections above the filter, the lowest first.
    projections: Vec<(Vec<Expression>, SchemaRef)>,
    properties: Arc<PlanProperties>,
}

impl KeyedExec {
    /// Whether a filter over this scan leaves at most one row, which the shard finds by its key.
    pub fn fits(filter: &FilterExec, scan: &dyn ExecutionPlan) -> bool {
        let Some(scan) = scan.downcast_ref::<RemoteScanExec>() else { return false };
        let Some(leaf) = scan.fragment().downcast_ref::<ChunkScanExec>() else { return false };
        let table = scan.table();
        let named: Vec<_> = leaf.points().map(|(position, _)| table.schema.columns[position].id).collect();
        let is_named = |constraint: &Constraint| {
            constraint.key().is_some_and(|key| key.is_plain()) && constraint.columns.iter().all(|id| named.contains(id))
        };
        scan.targets().targets.len() == 1 && filter.fetch() != Some(0) && table.constraints.iter().any(is_named)
    }

    /// Takes the place of `filter`, with the predicate of one statement.
    pub fn new(filter: &FilterExec, predicate: Expression, scan: Arc<dyn ExecutionPlan>) -> Self {
        let read = scan.schema();
        let column = |at: &usize| Arc::new(Column::new(read.field(*at).name(), *at)) as Expression;
        let projections = filter.projection().iter().map(|kept| (kept.iter().map(column).collect(), filter.schema()));
        Self {
            scan,
            scanned: None,
            predicate,
            rows_max: filter.fetch().unwrap_or(usize::MAX),
            projections: projections.collect(),
            properties: Arc::clone(filter.properties()),
        }
    }

    /// Also takes the place of `projection`, with the values of one statement.
    #[must_use]
    pub fn projected(&self, projection: &dyn ExecutionPlan, values: Vec<Expression>) -> Self {
        let mut projected = Self { properties: Arc::clone(projection.properties()), ..self.clone() };
        projected.projections.push((values, projection.schema()));
        projected
    }

    /// Runs the scan now, and has its shard lock the row (R49). Returns the plan over that row. `None` if the read has
    /// failed, or if a further condition could reject the row, which must then stay unlocked.
    pub async fn with_locked_row(
        &self,
        source: &ClusterSource,
        writes: &mut Transaction,
        priority: u64,
    ) -> Option<Self> {
        let scan = self.scan.downcast_ref::<RemoteScanExec>()?;
        let (leaf, target) = (scan.fragment().downcast_ref::<ChunkScanExec>()?, scan.targets().targets.first()?);
        if !self.has_only_points(leaf) || !source.shares_fragments(target) {
            return None;
        }
        let fragment = PlannedFragment::new(Arc::clone(scan.fragment()));
        let rows = writes.read_and_lock(source.request(target), &fragment, &scan.schema(), priority).await?;
        Some(Self { scanned: Some(rows), ..self.clone() })
    }

    /// The result of a plan whose scan has run.
    pub fn finished_rows(&self) -> Option<Result<Vec<RecordBatch>>> {
        Some(self.scanned.as_ref()?.iter().filter_map(|rows| self.finish(rows).transpose()).collect())
    }

    fn has_only_points(&self, leaf: &ChunkScanExec) -> bool {
        let conditions = split_conjunction(&self.predicate);
        let is_equality = |condition: &Expression| {
            condition.downcast_ref::<BinaryExpr>().is_some_and(|binary| *binary.op() == Operator::Eq)
        };
        conditions.len() == leaf.points().count() && conditions.into_iter().all(is_equality)
    }

    /// `None` if no row passes. Values are computed only for those that do.
    fn finish(&self, rows: &RecordBatch) -> Result<Option<RecordBatch>> {
        let passes = self.predicate.evaluate(rows)?.into_array(rows.num_rows())?;
        let passes = passes.as_boolean();
        let mut rows =
            if passes.true_count() == rows.num_rows() { rows.clone() } else { filter_record_batch(rows, passes)? };
        if rows.num_rows() == 0 {
            return Ok(None);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        for (values, schema) in &self.projections {
            let columns = values.iter().map(|value| value.evaluate(&rows)?.into_array(rows.num_rows()));
            rows = RecordBatch::try_new_with_options(Arc::clone(schema), columns.collect::<Result<_>>()?, &options)?;
        }
        Ok(Some(rows))
    }
}

impl DisplayAs for KeyedExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name(), self.predicate)
    }
}

impl ExecutionPlan for KeyedExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "KeyedExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let keyed = self.clone();
        let scanned = match self.scanned.clone() {
            Some(rows) => stream::iter(rows).map(Ok).boxed(),
            None => self.scan.execute(partition, context)?.boxed(),
        };
        let rows = scanned.try_filter_map(move |rows| future::ready(keyed.finish(&rows)));
        let mut left = self.rows_max;
        let rows = rows.map_ok(move |rows: RecordBatch| {
            let rows = if rows.num_rows() > left { rows.slice(0, left) } else { rows };
            left -= rows.num_rows();
            rows
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows.boxed())))
    }
}
