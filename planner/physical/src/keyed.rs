//! The fast path for a read by key: one row, or the rows of one series in order of time. The shard runs only the leaf,
//! and the gateway applies the cached plan's filter, limit and projections. Building DataFusion's operators anew would
//! take longer than the read.

use std::fmt;
use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::BinaryExpr;
use datafusion::physical_expr::{PhysicalExpr, split_conjunction};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::{StreamExt, future, stream};
use meridian_cluster::Transaction;
use meridian_fragment::{ChunkScanExec, operator_methods};

use crate::prune::ScanTarget;
use crate::source::{ClusterSource, FragmentSource, PlannedFragment};
use crate::yielding::time_sliced;

type Expression = Arc<dyn PhysicalExpr>;

/// The work of the gateway on the rows of the leaf, in this order.
#[derive(Debug)]
pub struct KeyedSteps {
    pub predicate: Expression,
    /// A snapshot from before a key was created may have several rows for it.
    pub rows_max: usize,
    /// The lowest first.
    pub projections: Arc<[KeyedProjection]>,
}

#[derive(Debug)]
pub struct KeyedProjection {
    pub values: Vec<Expression>,
    pub schema: SchemaRef,
}

#[derive(Clone, Debug)]
pub struct KeyedExec {
    leaf: Arc<ChunkScanExec>,
    target: ScanTarget,
    source: Arc<dyn FragmentSource>,
    /// The rows of the leaf, if it has run already.
    scanned: Option<Vec<RecordBatch>>,
    steps: Arc<KeyedSteps>,
    properties: Arc<PlanProperties>,
}

impl KeyedExec {
    pub fn new(
        leaf: ChunkScanExec,
        target: ScanTarget,
        source: Arc<dyn FragmentSource>,
        steps: KeyedSteps,
        properties: Arc<PlanProperties>,
    ) -> Self {
        Self { leaf: Arc::new(leaf), target, source, scanned: None, steps: Arc::new(steps), properties }
    }

    /// Whether the key is that of a row, not of a series.
    pub fn names_row(&self) -> bool {
        self.leaf.rows_wanted().is_none()
    }

    /// Runs the leaf now, and has its shard lock the row (R49). Returns the plan over that row. `None` if the read has
    /// failed, or if a further condition could reject the row, which must then stay unlocked.
    pub async fn with_locked_row(
        &self,
        source: &ClusterSource,
        writes: &mut Transaction,
        priority: u64,
    ) -> Option<Self> {
        if !self.has_only_points() || !source.shares_fragments(&self.target) {
            return None;
        }
        let request = source.request(&self.target);
        let rows = writes.read_and_lock(request, &self.fragment(), &self.leaf.schema(), priority).await?;
        Some(Self { scanned: Some(rows), ..self.clone() })
    }

    /// The result of a plan whose leaf has run.
    pub fn finished_rows(&self) -> Option<Result<Vec<RecordBatch>>> {
        let mut left = self.steps.rows_max;
        Some(self.scanned.as_ref()?.iter().filter_map(|rows| self.steps.apply(rows, &mut left).transpose()).collect())
    }

    fn fragment(&self) -> PlannedFragment {
        PlannedFragment::new(Arc::clone(&self.leaf) as Arc<dyn ExecutionPlan>)
    }

    fn has_only_points(&self) -> bool {
        let conditions = split_conjunction(&self.steps.predicate);
        let is_equality = |condition: &Expression| {
            condition.downcast_ref::<BinaryExpr>().is_some_and(|binary| *binary.op() == Operator::Eq)
        };
        conditions.len() == self.leaf.points().count() && conditions.into_iter().all(is_equality)
    }
}

impl KeyedSteps {
    /// `None` if no row passes. Values are computed only for those that do, and `left` of them at most.
    fn apply(&self, rows: &RecordBatch, left: &mut usize) -> Result<Option<RecordBatch>> {
        let passes = self.predicate.evaluate(rows)?.into_array(rows.num_rows())?;
        let passes = passes.as_boolean();
        let mut rows =
            if passes.true_count() == rows.num_rows() { rows.clone() } else { filter_record_batch(rows, passes)? };
        if rows.num_rows() > *left {
            rows = rows.slice(0, *left);
        }
        if rows.num_rows() == 0 {
            return Ok(None);
        }
        *left -= rows.num_rows();

        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        for KeyedProjection { values, schema } in self.projections.iter() {
            let columns = values.iter().map(|value| value.evaluate(&rows)?.into_array(rows.num_rows()));
            rows = RecordBatch::try_new_with_options(Arc::clone(schema), columns.collect::<Result<_>>()?, &options)?;
        }
        Ok(Some(rows))
    }
}

impl DisplayAs for KeyedExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name(), self.steps.predicate)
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

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let scanned = match self.scanned.clone() {
            Some(rows) => stream::iter(rows).map(Ok).boxed(),
            None => {
                let fragment = Arc::new(self.fragment());
                self.source.open(self.target.clone(), fragment, self.leaf.schema(), Arc::default(), context)
            }
        };

        // The scan is read to its end, unless a shard sends more rows than were asked for.
        let steps = Arc::clone(&self.steps);
        let finished = time_sliced(scanned).scan(steps.rows_max, move |left, rows| {
            future::ready(if *left == 0 { None } else { Some(rows.and_then(|rows| steps.apply(&rows, left))) })
        });
        let rows = finished.filter_map(|rows| future::ready(rows.transpose()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
