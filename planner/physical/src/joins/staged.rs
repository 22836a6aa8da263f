//! The root of a plan with joins. Its stages run when its first rows are asked for.

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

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

use super::has_joins;
use super::stage::{JoinStageMode, JoinStageOptions, JoinStager};
use crate::rules::distribute;
use crate::timing::timed;

/// No rule looks below this operator.
#[derive(Debug)]
pub struct StagedExec {
    plan: ExecPlanRef,
    options: JoinStageOptions,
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
    let properties = PlanProperties::new(
        EquivalenceProperties::new(plan.schema()),
        Partitioning::UnknownPartitioning(1),
        EmissionType::Incremental,
        Boundedness::Bounded,
    );
    Ok(Arc::new(StagedExec {
        plan,
        options,
        is_timed: false,
        recording: Arc::default(),
        properties: Arc::new(properties),
    }))
}

impl StagedExec {
    /// The plan before its stages.
    #[must_use]
    pub fn plan(&self) -> &ExecPlanRef {
        &self.plan
    }

    /// Notes the stages that the estimates suggest, unless the plan has run.
    pub async fn describe(&self, context: Arc<TaskContext>) -> Result<()> {
        if self.recording.get().is_none() {
            _ = self
                .recording
                .set(staged(Arc::clone(&self.plan), self.options.clone(), JoinStageMode::Describe, context).await?);
        }
        Ok(())
    }

    pub(crate) fn recording(&self) -> Option<&RecordedPlan> {
        self.recording.get()
    }
}

/// The plan for EXPLAIN ANALYZE, in which each operator of the gateway measures itself.
pub fn measured(plan: &ExecPlanRef) -> Result<ExecPlanRef> {
    let Some(StagedExec { plan, options, properties, .. }) = plan.downcast_ref() else { return timed(plan) };
    let (plan, options, properties) = (Arc::clone(plan), options.clone(), Arc::clone(properties));
    Ok(Arc::new(StagedExec { plan, options, is_timed: true, recording: Arc::default(), properties }))
}

async fn staged(
    plan: ExecPlanRef,
    options: JoinStageOptions,
    purpose: JoinStageMode,
    context: Arc<TaskContext>,
) -> Result<RecordedPlan> {
    let stager = JoinStager { options, purpose, context, folded: Mutex::default() };
    let plan = stager.finished(plan).await?;
    Ok(RecordedPlan { plan, folded: stager.folded.into_inner().unwrap_or_else(PoisonError::into_inner) })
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
        let (plan, options, recording) =
            (Arc::clone(&self.plan), self.options.clone(), self.is_timed.then(|| Arc::clone(&self.recording)));
        let rows = stream::once(async move {
            let purpose = if recording.is_some() { JoinStageMode::Record } else { JoinStageMode::Run };
            let stages = staged(plan, options, purpose, Arc::clone(&context)).await?;
            let plan = Arc::clone(&stages.plan);
            _ = recording.map(|recording| recording.set(stages));
            execute_stream(plan, context)
        });
        // Constants in place of columns have other fields.
        let schema = self.schema();
        let rows = rows.try_flatten().map(move |batch| with_schema(&batch?, &schema).map_err(external));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
