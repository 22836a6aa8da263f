//! The root of a plan with joins or with a sink. Its stages run when its first rows are asked for.

use std::fmt;
use std::sync::{Arc, OnceLock};

use datafusion::common::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, execute_stream,
};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_cluster::scan::with_schema;
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::operator_methods;
use meridian_planner_base::errors::external;
use parking_lot::Mutex;

use super::has_joins;
use super::stage::{JoinStageMode, JoinStageOptions, JoinStager};
use crate::rules::distribute;
use crate::shuffle::{RowSink, with_portion_column};
use crate::timing::timed;

/// No rule looks below this operator.
#[derive(Clone, Debug)]
pub struct StagedExec {
    plan: ExecPlanRef,
    options: JoinStageOptions,
    sink: Option<RowSink>,
    /// Whether the operators measure themselves, and the stages are noted.
    is_timed: bool,
    recording: Arc<OnceLock<RecordedPlan>>,
    properties: Arc<PlanProperties>,
}

/// A plan after its stages.
#[derive(Clone, Debug)]
pub(crate) struct RecordedPlan {
    pub plan: ExecPlanRef,
    /// The plans of sides that became constants, or had no rows.
    pub folded: Vec<ExecPlanRef>,
}

/// Makes a plan of DataFusion ready to run.
pub fn prepare(plan: ExecPlanRef, options: JoinStageOptions) -> Result<ExecPlanRef> {
    if !has_joins(&plan) {
        return options.finish(distribute(plan, options.uses_scan_strategies)?);
    }
    Ok(Arc::new(StagedExec::new(plan, options, None)))
}

/// Like [`prepare`], for the query of an INSERT. Its batches go to [`crate::shuffle::next_portions`].
#[must_use]
pub fn prepare_with_sink(plan: ExecPlanRef, options: JoinStageOptions, sink: RowSink) -> ExecPlanRef {
    Arc::new(StagedExec::new(plan, options, Some(sink)))
}

impl StagedExec {
    fn new(plan: ExecPlanRef, options: JoinStageOptions, sink: Option<RowSink>) -> Self {
        let schema = if sink.is_some() { with_portion_column(&plan.schema()) } else { plan.schema() };
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self { plan, options, sink, is_timed: false, recording: Arc::default(), properties: Arc::new(properties) }
    }

    async fn run_stages(&self, purpose: JoinStageMode, context: Arc<TaskContext>) -> Result<RecordedPlan> {
        let stager = JoinStager {
            options: self.options.clone(),
            purpose,
            context,
            folded: Mutex::default(),
            lacks_early_rows: false.into(),
        };
        let plan = match &self.sink {
            Some(sink) => stager.finished_with_sink(Arc::clone(&self.plan), sink).await?,
            None => stager.finished(Arc::clone(&self.plan)).await?,
        };
        Ok(RecordedPlan { plan, folded: stager.folded.into_inner() })
    }

    /// The plan before its stages.
    #[must_use]
    pub fn plan(&self) -> &ExecPlanRef {
        &self.plan
    }

    /// Notes the stages that the estimates suggest, unless the plan has run.
    pub async fn describe(&self, context: Arc<TaskContext>) -> Result<()> {
        if self.recording.get().is_none() {
            _ = self.recording.set(self.run_stages(JoinStageMode::Describe, context).await?);
        }
        Ok(())
    }

    pub(crate) fn recording(&self) -> Option<&RecordedPlan> {
        self.recording.get()
    }
}

/// The plan for EXPLAIN ANALYZE, in which each operator of the gateway measures itself.
pub fn measured(plan: &ExecPlanRef) -> Result<ExecPlanRef> {
    let Some(staged) = plan.downcast_ref::<StagedExec>() else { return timed(plan) };
    Ok(Arc::new(StagedExec { is_timed: true, recording: Arc::default(), ..staged.clone() }))
}

impl DisplayAs for StagedExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for StagedExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "StagedExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let staged = self.clone();
        let rows = stream::once(async move {
            let purpose = if staged.is_timed { JoinStageMode::Record } else { JoinStageMode::Run };
            let stages = staged.run_stages(purpose, Arc::clone(&context)).await?;
            let plan = Arc::clone(&stages.plan);
            if staged.is_timed {
                _ = staged.recording.set(stages);
            }
            execute_stream(plan, context)
        });
        // Constants in place of columns have other fields.
        let schema = self.schema();
        let rows = rows.try_flatten().map(move |batch| with_schema(&batch?, &schema).map_err(external));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
