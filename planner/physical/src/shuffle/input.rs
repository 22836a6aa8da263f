//! The leaves of a stage. Each stands for one lane's share of some rows, in no order.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::common::stats::Precision;
use datafusion::common::{Result, Statistics, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::statistics::StatisticsArgs;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::operator_methods;

use crate::estimate::CardinalityEstimator;

/// Exists only at the gateway, and never runs.
#[derive(Debug)]
pub(crate) struct StageInputExec {
    pub kind: InputKind,
    /// The plan whose rows are shared among the lanes.
    pub source: ExecPlanRef,
    properties: Arc<PlanProperties>,
}

#[derive(Debug)]
pub(crate) enum InputKind {
    /// The source is a remote scan. Each lane reads some of its node's shards.
    Scan,
    /// The source has run at the gateway. One lane gets all its rows.
    Rows(RecordBatch),
    /// The source is another stage. A lane gets the rows whose columns at these positions hash to it.
    Shuffle(Vec<usize>),
}

impl StageInputExec {
    pub fn of(kind: InputKind, source: &ExecPlanRef) -> ExecPlanRef {
        let properties = one_partition(EquivalenceProperties::new(source.schema()));
        Arc::new(Self { kind, source: Arc::clone(source), properties })
    }
}

/// The rows of all inputs, in one partition. Each input runs on a thread of its own.
pub(super) fn unite(inputs: Vec<ExecPlanRef>) -> Result<ExecPlanRef> {
    Ok(Arc::new(CoalescePartitionsExec::new(UnionExec::try_new(inputs)?)))
}

pub(super) fn one_partition(known: EquivalenceProperties) -> Arc<PlanProperties> {
    let partitioning = Partitioning::UnknownPartitioning(1);
    Arc::new(PlanProperties::new(known, partitioning, EmissionType::Incremental, Boundedness::Bounded))
}

/// The statistics of a leaf that hides this plan. EXPLAIN's estimates continue from them.
pub(super) fn statistics_of(hidden: &ExecPlanRef) -> Arc<Statistics> {
    let rows = CardinalityEstimator::default().of(hidden).rows;
    Arc::new(Statistics::new_unknown(&hidden.schema()).with_num_rows(Precision::Inexact(rows as usize)))
}

impl DisplayAs for StageInputExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for StageInputExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "StageInputExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn statistics_from_inputs(&self, _inputs: &[Arc<Statistics>], _args: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(statistics_of(&self.source))
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        internal_err!("the input of a stage has rows only on data nodes")
    }
}
