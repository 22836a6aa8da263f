//! The plan node that fills gaps.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::SortOptions;
use arrow::datatypes::SchemaRef;
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{
    EquivalenceProperties, LexOrdering, OrderingRequirements, PhysicalExpr, PhysicalSortExpr,
};
use datafusion::physical_plan::execution_plan::EmissionType;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, Distribution, ExecutionPlan, ExecutionPlanProperties, Partitioning, PlanProperties,
    ReplaceChildrenOptions,
};
use futures::future::ok;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};

use super::filler::{GapFiller, one_row};
use super::filling::GapFillSpec;
use crate::operator_methods;

#[derive(Debug)]
pub struct GapFillExec {
    rows: Arc<dyn ExecutionPlan>,
    pub(super) settings: GapFillSettings,
    filling: Arc<GapFillSpec>,
    /// The order of the input: keys of the groups, then time.
    order: LexOrdering,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl GapFillExec {
    /// Rejects a filling that names columns beyond those of its input.
    pub fn try_new(
        rows: Arc<dyn ExecutionPlan>,
        settings: GapFillSettings,
        filling: Arc<GapFillSpec>,
        schema: SchemaRef,
    ) -> Result<Self> {
        let input = rows.schema();
        if !filling.fits(&input, &settings.schema()) || schema.fields().len() != filling.columns + filling.filled.len()
        {
            return plan_err!("gap filling names a column that is not there");
        }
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

    #[must_use]
    pub fn filling(&self) -> &GapFillSpec {
        &self.filling
    }

    /// The order that the input must have.
    #[must_use]
    pub fn order(&self) -> &LexOrdering {
        &self.order
    }
}

impl DisplayAs for GapFillExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: order=[{}]", self.name(), self.order)
    }
}

impl ExecutionPlan for GapFillExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "GapFillExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn required_input_distribution(&self) -> Vec<Distribution> {
        vec![Distribution::SinglePartition; self.children().len()]
    }

    fn required_input_ordering(&self) -> Vec<Option<OrderingRequirements>> {
        let mut orders = vec![Some(OrderingRequirements::from(self.order.clone()))];
        orders.resize(self.children().len(), None);
        orders
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        match &self.settings {
            GapFillSettings::Known(_) => vec![&self.rows],
            GapFillSettings::Query(settings) => vec![&self.rows, settings],
        }
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        _options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let mut children = children.into_iter();
        let Some(rows) = children.next() else { return internal_err!("gaps are filled without rows") };
        let settings = children.next().map_or_else(|| self.settings.clone(), GapFillSettings::Query);
        Ok(Arc::new(Self::try_new(rows, settings, Arc::clone(&self.filling), self.schema())?))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let settings = match &self.settings {
            GapFillSettings::Known(row) => ok(Some(row.clone())).boxed(),
            GapFillSettings::Query(plan) => one_row(plan.execute(0, Arc::clone(&context))?).boxed(),
        };
        let batch_rows = context.session_config().batch_size();
        let rows = self.rows.execute(partition, context)?;
        let (filling, schema) = (Arc::clone(&self.filling), self.schema());
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        // The settings come first, so that wrong arguments fail before any row is read.
        let filler = async move {
            let settings = settings.await?;
            settings.map(|settings| GapFiller::try_new(settings, rows, filling, schema, batch_rows)).transpose()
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

/// One row with the width, the bounds, and the looked-up values that are the same for all groups.
#[derive(Clone, Debug)]
pub enum GapFillSettings {
    Known(RecordBatch),
    /// A second input, which keeps the operator at the gateway.
    Query(Arc<dyn ExecutionPlan>),
}

impl GapFillSettings {
    pub fn known(values: &[ScalarValue]) -> Result<Self> {
        let columns = values.iter().map(|value| Ok(("setting", value.to_array()?))).collect::<Result<Vec<_>>>()?;
        Ok(Self::Known(RecordBatch::try_from_iter(columns)?))
    }

    fn schema(&self) -> SchemaRef {
        match self {
            Self::Known(row) => row.schema(),
            Self::Query(plan) => plan.schema(),
        }
    }
}
