//! Executes gap filling: adds a row for each bucket that a group does not have. The input is sorted by group and time,
//! so that one batch is held at a time, however long the range is.

mod columns;
mod filler;
mod steps;

use std::fmt;
use std::sync::{Arc, LazyLock};

use arrow::array::RecordBatch;
use arrow::compute::SortOptions;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, internal_err};
use datafusion::execution::context::QueryPlanner;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{LogicalPlan, UserDefinedLogicalNode};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{
    EquivalenceProperties, LexOrdering, OrderingRequirements, PhysicalExpr, PhysicalSortExpr,
};
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, EmissionType};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, Distribution, ExecutionPlan, ExecutionPlanProperties, Partitioning, PlanProperties,
    ReplaceChildrenOptions,
};
use datafusion::physical_planner::{DefaultPhysicalPlanner, ExtensionPlanner, PhysicalPlanner};
use futures::future::{BoxFuture, ready};
use futures::{StreamExt, TryStreamExt, stream};

use self::filler::{Filler, one_row};
use crate::at_once::Planned;
use crate::sql::gap_filling::{Filling, GapFill};

/// DataFusion's planner, with the operator that fills gaps.
#[derive(Debug)]
pub(crate) struct Planner;

impl QueryPlanner for Planner {
    fn create_physical_plan<'a: 'f, 'b: 'f, 'c: 'f, 'f>(
        &'a self,
        plan: &'b LogicalPlan,
        session: &'c dyn Session,
    ) -> Planned<'f> {
        static PLANNER: LazyLock<DefaultPhysicalPlanner> =
            LazyLock::new(|| DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(Planner)]));
        PLANNER.create_physical_plan(plan, session)
    }
}

impl ExtensionPlanner for Planner {
    fn plan_extension<'a: 'f, 'b: 'f, 'c: 'f, 'd: 'f, 'e: 'f, 'g: 'f, 'h: 'f, 'i: 'f, 'f>(
        &'a self,
        _planner: &'b dyn PhysicalPlanner,
        node: &'c dyn UserDefinedLogicalNode,
        _logical: &'d [&'e LogicalPlan],
        inputs: &'g [Arc<dyn ExecutionPlan>],
        _session: &'h dyn Session,
        _context: &'i PhysicalPlanningContext,
    ) -> BoxFuture<'f, Result<Option<Arc<dyn ExecutionPlan>>>> {
        Box::pin(ready(Self::plan_gaps(node, inputs)))
    }
}

impl Planner {
    fn plan_gaps(
        node: &dyn UserDefinedLogicalNode,
        inputs: &[Arc<dyn ExecutionPlan>],
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let Some(node) = node.as_any().downcast_ref::<GapFill>() else { return Ok(None) };
        let schema = Arc::clone(node.output().inner());
        let [rows, settings] = inputs else { return internal_err!("gaps are filled with rows and settings") };
        let (rows, settings) = (Arc::clone(rows), Arc::clone(settings));
        Ok(Some(Arc::new(GapFillExec::try_new(rows, settings, Arc::clone(&node.filling), schema)?)))
    }
}

#[derive(Debug)]
pub(crate) struct GapFillExec {
    rows: Arc<dyn ExecutionPlan>,
    settings: Arc<dyn ExecutionPlan>,
    filling: Arc<Filling>,
    /// The order of the input: keys of the groups, then time.
    order: LexOrdering,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl GapFillExec {
    /// Refuses a filling that names columns beyond those of its input.
    fn try_new(
        rows: Arc<dyn ExecutionPlan>,
        settings: Arc<dyn ExecutionPlan>,
        filling: Arc<Filling>,
        schema: SchemaRef,
    ) -> Result<Self> {
        let input = rows.schema();
        let sort = |column: &usize| -> Result<PhysicalSortExpr> {
            let Some(field) = input.fields().get(*column) else { return internal_err!("there is no column {column}") };
            let expr: Arc<dyn PhysicalExpr> = Arc::new(Column::new(field.name(), *column));
            Ok(PhysicalSortExpr { expr, options: SortOptions { descending: false, nulls_first: false } })
        };
        let sorts = filling.keys.iter().chain([&filling.time]).map(sort).collect::<Result<Vec<_>>>()?;
        // Columns of the output have the places that they have in the input. Separate keys are not in the output.
        let is_shown = filling.keys.iter().all(|key| *key < filling.columns);
        let orderings = if is_shown { vec![sorts.clone()] } else { Vec::new() };
        let Some(order) = LexOrdering::new(sorts) else { return internal_err!("gaps are filled in no order") };
        let properties = PlanProperties::new(
            EquivalenceProperties::new_with_orderings(schema, orderings),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            rows.boundedness(),
        );
        let (properties, metrics) = (Arc::new(properties), ExecutionPlanMetricsSet::new());
        Ok(Self { rows, settings, filling, order, properties, metrics })
    }
}

impl DisplayAs for GapFillExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: order=[{}]", self.name(), self.order)
    }
}

impl ExecutionPlan for GapFillExec {
    fn name(&self) -> &'static str {
        "GapFillExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn required_input_distribution(&self) -> Vec<Distribution> {
        vec![Distribution::SinglePartition; 2]
    }

    fn required_input_ordering(&self) -> Vec<Option<OrderingRequirements>> {
        vec![Some(OrderingRequirements::from(self.order.clone())), None]
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.rows, &self.settings]
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        _options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let Ok([rows, settings]) = <[_; 2]>::try_from(children) else {
            return internal_err!("gaps are filled with rows and settings");
        };
        Ok(Arc::new(Self::try_new(rows, settings, Arc::clone(&self.filling), self.schema())?))
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        self.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let settings = self.settings.execute(0, Arc::clone(&context))?;
        let batch_rows = context.session_config().batch_size();
        let rows = self.rows.execute(partition, context)?;
        let (filling, schema) = (Arc::clone(&self.filling), self.schema());
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        // The settings come first, so that wrong arguments fail before any row is read.
        let filler = async move {
            let settings = one_row(settings).await?;
            settings.map(|settings| Filler::try_new(settings, rows, filling, schema, batch_rows)).transpose()
        };
        let batches = stream::once(filler).map_ok(move |filler| {
            let metrics = metrics.clone();
            stream::try_unfold(filler, move |filler| {
                let metrics = metrics.clone();
                async move {
                    let Some(mut filler) = filler else { return Ok(None) };
                    let batch = filler.next().await?;
                    metrics.record_output(batch.as_ref().map_or(0, RecordBatch::num_rows));
                    Ok(batch.map(|batch| (batch, Some(filler))))
                }
            })
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches.try_flatten().boxed())))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}
