//! Joins two inputs that are sorted by series. The partners of an outer row are the inner rows of its series within a
//! range of times, or only the first or the last few of these. That covers as-of joins, range joins and joins on equal
//! times. The operator runs on shards and at the gateway alike, and holds one inner series at a time.

mod condition;
mod sides;
mod narrow;
mod ends;
mod stream;

use std::fmt;
use std::sync::Arc;

use arrow::compute::SortOptions;
use arrow::datatypes::{Field, Schema};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{JoinType, Result, internal_err, plan_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{
    Distribution, EquivalenceProperties, LexOrdering, OrderingRequirements, PhysicalExpr, PhysicalSortExpr,
};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, ReplaceChildrenOptions,
};
use futures::TryStreamExt;

pub use self::condition::{PartnerChoice, PartnerCount, SeriesCondition, TimeEdge, is_series_key, is_series_time};
pub use self::narrow::{FragmentRewrite, NarrowFn};
use self::stream::SeriesJoinStream;
use crate::operator_methods;

type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
pub struct SeriesJoinExec {
    outer: Plan,
    inner: Plan,
    on: Arc<SeriesCondition>,
    narrow: Option<NarrowFn>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl SeriesJoinExec {
    /// Each input must have one partition, in the order that [`Self::orders`] gives.
    pub fn try_new(outer: Plan, inner: Plan, on: SeriesCondition) -> Result<Self> {
        on.validate(&outer.schema(), &inner.schema())?;
        let joined = joined_schema(&outer.schema(), &inner.schema(), on.kind);
        let is_of_pairs = matches!(on.kind, JoinType::Inner | JoinType::Left);
        if !is_of_pairs && on.output.iter().any(|column| *column >= outer.schema().fields().len()) {
            return plan_err!("a {} join returns no inner columns", on.kind);
        }
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::new(joined.project(&on.output)?)),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let (properties, metrics) = (Arc::new(properties), ExecutionPlanMetricsSet::new());
        Ok(Self { outer, inner, on: Arc::new(on), narrow: None, properties, metrics })
    }

    /// The same join at the gateway, where `narrow` gives the inner scan the keys and times of the outer rows.
    #[must_use]
    pub fn narrowing_by(self, narrow: NarrowFn) -> Self {
        Self { narrow: Some(narrow), ..self }
    }

    #[must_use]
    pub fn outer(&self) -> &Plan {
        &self.outer
    }

    #[must_use]
    pub fn inner(&self) -> &Plan {
        &self.inner
    }

    #[must_use]
    pub fn condition(&self) -> &SeriesCondition {
        &self.on
    }

    /// The orders of the outer and the inner rows; `None` for any order.
    #[must_use]
    pub fn orders(on: &SeriesCondition) -> [Option<LexOrdering>; 2] {
        let options = SortOptions { descending: false, nulls_first: false };
        let sort = |expr: &Arc<dyn PhysicalExpr>| PhysicalSortExpr::new(Arc::clone(expr), options);
        let outer = on.keys.iter().map(|(outer, _)| sort(outer));
        let inner = on.keys.iter().map(|(_, inner)| inner).chain(&on.time).map(sort);
        [LexOrdering::new(outer), LexOrdering::new(inner)]
    }
}

/// The outer columns, followed by the inner ones.
pub(crate) fn joined_schema(outer: &Schema, inner: &Schema, kind: JoinType) -> Schema {
    let of_inner =
        |field: &Arc<Field>| Field::clone(field).with_nullable(field.is_nullable() || kind == JoinType::Left);
    let fields = outer.fields().iter().cloned().chain(inner.fields().iter().map(of_inner).map(Arc::new));
    Schema::new(fields.collect::<Vec<_>>())
}

impl DisplayAs for SeriesJoinExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name(), self.on)
    }
}

impl ExecutionPlan for SeriesJoinExec {
    operator_methods!(rebuilt);

    fn name(&self) -> &'static str {
        if self.on.partners == PartnerChoice::All { "SeriesJoin" } else { "AsOfJoin" }
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn required_input_distribution(&self) -> Vec<Distribution> {
        vec![Distribution::SinglePartition; 2]
    }

    fn required_input_ordering(&self) -> Vec<Option<OrderingRequirements>> {
        Self::orders(&self.on).map(|order| order.map(OrderingRequirements::from)).into()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.outer, &self.inner]
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        for expr in self.on.expressions() {
            if visit(expr)? == TreeNodeRecursion::Stop {
                return Ok(TreeNodeRecursion::Stop);
            }
        }
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(self: Arc<Self>, children: Vec<Plan>, _options: ReplaceChildrenOptions) -> Result<Plan> {
        let Ok([outer, inner]) = <[Plan; 2]>::try_from(children) else { return internal_err!("a join has two inputs") };
        Ok(Arc::new(Self { narrow: self.narrow, ..Self::try_new(outer, inner, self.on.as_ref().clone())? }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        if partition != 0 {
            return internal_err!("a join of series has one partition, not {partition}");
        }
        let sides = (&self.outer, &self.inner);
        let joining = SeriesJoinStream::try_new(sides, Arc::clone(&self.on), self.narrow, self.schema(), context)?;
        let next =
            |mut joining: SeriesJoinStream| async move { Ok(joining.next().await?.map(|batch| (batch, joining))) };
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let rows = futures::stream::try_unfold(joining, next);
        let rows = rows.inspect_ok(move |batch| metrics.record_output(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}
