//! ROLLUP, CUBE and GROUPING SETS from the finest groups. DataFusion hashes each row once for each set. Here the shards
//! group by all keys, with any scan strategy, and the gateway repeats these states for each set.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy, evaluate_group_by};
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, Partitioning,
    PlanProperties, ReplaceChildrenOptions,
};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::join::{ExecPlanRef, column};
use meridian_fragment::{TreeWalk, operator_methods};

use crate::aggregates::rebuilt;
use crate::remote_scan::RemoteScanExec;
use crate::rules::needs::ignores_order;
use crate::rules::push_down::absorbed;
use crate::rules::slot_keys::over;

/// Returns states as the first step of an aggregate with sets does, but a group may come many times.
#[derive(Debug)]
pub(crate) struct SubtotalsExec {
    /// The states of the finest groups.
    input: ExecPlanRef,
    /// The sets, over the keys of these groups.
    pub sets: PhysicalGroupBy,
    /// The first step over no rows. It gives the grand total of an empty input.
    without_rows: ExecPlanRef,
    properties: Arc<PlanProperties>,
}

/// Must run after the rules that fill fragments and stages.
pub(crate) fn with_subtotals(plan: ExecPlanRef) -> Result<ExecPlanRef> {
    let rewritten = plan.transform_up(|plan| {
        let split = match plan.downcast_ref::<RemoteScanExec>() {
            Some(scan) if scan.uses_scan_strategies() => split_fragment(scan, scan.fragment())?,
            _ => None,
        };
        Ok(split.map_or_else(|| Transformed::no(plan), Transformed::yes))
    });
    rewritten.data()
}

/// A plan for the gateway with the rows of `part`; `None` unless that part of the fragment has grouping sets.
fn split_fragment(scan: &RemoteScanExec, part: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
    let [input] = part.children()[..] else { return Ok(None) };
    let Some(aggregate) = part.downcast_ref::<AggregateExec>() else {
        let fits_gateway =
            matches!(part.name(), "FilterExec" | "ProjectionExec" | "SortExec(TopK)") || part.fetch().is_some();
        if !fits_gateway || scan.targets().targets.len() > 1 {
            return Ok(None);
        }
        return split_fragment(scan, input)?.map(|rows| over(part, rows)).transpose();
    };

    let sets = aggregate.group_expr();
    let is_whole = matches!(aggregate.mode(), AggregateMode::Single | AggregateMode::SinglePartitioned);
    let takes_rows = is_whole || *aggregate.mode() == AggregateMode::Partial;
    if !takes_rows || sets.groups().len() < 2 || sets.expr().is_empty() || !ignores_order(aggregate) {
        return Ok(None);
    }
    let Some(states) = finest_states(scan, aggregate)? else { return Ok(None) };

    let keys = sets.expr().iter().enumerate().map(|(at, (_, name))| (column(&states.schema(), at), name.clone()));
    let over_keys = PhysicalGroupBy::new(keys.collect(), sets.null_expr().to_vec(), sets.groups().to_vec(), true);
    let without_rows = rebuilt(aggregate, AggregateMode::Partial, Arc::new(EmptyExec::new(input.schema())))?;
    let subtotals = Arc::new(SubtotalsExec::new(states, over_keys, without_rows));
    if !is_whole {
        return Ok(Some(subtotals));
    }

    let functions = aggregate.aggr_expr().to_vec();
    let filters = vec![None; functions.len()];
    let rows = aggregate.input_schema();
    Ok(Some(Arc::new(AggregateExec::try_new(
        AggregateMode::Final,
        sets.as_final(),
        functions,
        filters,
        subtotals,
        rows,
    )?)))
}

fn finest_states(scan: &RemoteScanExec, aggregate: &AggregateExec) -> Result<Option<ExecPlanRef>> {
    let finest = AggregateExec::try_new(
        AggregateMode::Partial,
        PhysicalGroupBy::new_single(aggregate.group_expr().expr().to_vec()),
        aggregate.aggr_expr().to_vec(),
        aggregate.filter_expr().to_vec(),
        Arc::clone(aggregate.input()),
        aggregate.input_schema(),
    )?;
    let rows = scan.with_fragment(Arc::clone(aggregate.input()))?;
    absorbed(&(Arc::new(finest) as ExecPlanRef), &rows, ChildrenPropertiesMode::Recompute)
}

impl SubtotalsExec {
    fn new(input: ExecPlanRef, sets: PhysicalGroupBy, without_rows: ExecPlanRef) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(without_rows.schema()),
            Partitioning::UnknownPartitioning(input.output_partitioning().partition_count()),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self { input, sets, without_rows, properties: Arc::new(properties) }
    }
}

impl DisplayAs for SubtotalsExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for SubtotalsExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "SubtotalsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        vec![&self.input]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let Ok([input]) = <[_; 1]>::try_from(children) else { return internal_err!("subtotals have one input") };
        Ok(Arc::new(Self::new(input, self.sets.clone(), Arc::clone(&self.without_rows))))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (sets, schema) = (self.sets.clone(), self.schema());
        let repeat = move |finest: Result<RecordBatch>| -> Result<_> {
            let finest = finest?;
            let states = &finest.columns()[sets.expr().len()..];
            let mut batches: Vec<Result<RecordBatch>> = Vec::new();
            for mut columns in evaluate_group_by(&sets, &finest)? {
                columns.extend_from_slice(states);
                batches.push(Ok(RecordBatch::try_new(Arc::clone(&schema), columns)?));
            }
            Ok(stream::iter(batches))
        };

        // The states of no rows change no group that they are merged into.
        let totals = self.without_rows.execute(0, Arc::clone(&context))?;
        let rows = self.input.execute(partition, context)?.map(repeat).try_flatten().chain(totals);
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
