//! Keeps DataFusion from relying on the partitions of a join over a union.
//!
//! The label of a union's branch has one value in each partition. DataFusion therefore neither sorts by it, nor counts
//! it when it limits a partition. A join that spills or is shuffled mixes the branches, which is known only as it runs.

use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::AcrossPartitions;
use datafusion::physical_plan::projection::{ProjectionExec, make_with_child};
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties, ReplaceChildrenOptions,
};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin};
use meridian_fragment::{TreeWalk, operator_methods};

use super::has_joins;

/// Returns the rows of a join as they are, and promises neither an order nor a partition's own values.
#[derive(Debug)]
pub struct MixingExec {
    input: ExecPlanRef,
    properties: Arc<PlanProperties>,
}

/// Puts a [`MixingExec`] above each join that needs one. Must run before DataFusion places sorts and limits.
pub(super) fn allow_mixing(plan: ExecPlanRef) -> Result<Transformed<ExecPlanRef>> {
    if !has_joins(&plan) {
        return Ok(Transformed::no(plan));
    }

    let plan = plan.map_children(allow_mixing)?;
    if InMemoryJoin::of(&plan.data).is_some() && has_labels(&plan.data)? {
        return Ok(Transformed::yes(MixingExec::over(plan.data)));
    }
    Ok(plan)
}

fn has_labels(join: &ExecPlanRef) -> Result<bool> {
    let constants = join.equivalence_properties().constants();
    let has_own_values = constants.iter().any(|value| value.across_partitions == AcrossPartitions::Heterogeneous);

    // Any function of a constant is reported so too, although it has the same value everywhere.
    Ok(has_own_values && join.exists(|operator| Ok(operator.name() == "UnionExec"))?)
}

impl MixingExec {
    fn over(input: ExecPlanRef) -> ExecPlanRef {
        let mut known = input.equivalence_properties().clone();
        known.clear_per_partition_constants();
        known.clear_orderings();

        let properties = PlanProperties::clone(input.properties()).with_eq_properties(known);
        Arc::new(Self { input, properties: Arc::new(properties) })
    }

    pub(super) fn input(&self) -> &ExecPlanRef {
        &self.input
    }
}

impl DisplayAs for MixingExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for MixingExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "MixingExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        vec![&self.input]
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let [input] = &children[..] else { return internal_err!("{} has one input", self.name()) };
        Ok(Self::over(Arc::clone(input)))
    }

    /// The join then copies only the columns that are used.
    fn try_swapping_with_projection(&self, projection: &ProjectionExec) -> Result<Option<ExecPlanRef>> {
        Ok(Some(Self::over(make_with_child(projection, &self.input)?)))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }
}
