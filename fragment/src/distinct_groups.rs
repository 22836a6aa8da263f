//! The last step of an aggregate without a hash table. Each batch of a bucket aggregate comes from one table of groups,
//! or follows such a batch. So if there is only one batch, its keys are distinct and each state is already complete.

use arrow::array::RecordBatch;
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::logical_expr::EmitTo;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, GroupClusteringMode, aggregate_expressions};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt, TryStreamExt, stream};

use crate::buckets::BucketAggregateExec;
use crate::join::{ExecPlanRef, JoinExprRef};
use crate::leaf::PART_BATCH_ROWS;
use crate::pipeline::MergeOutcome;
use crate::vector::batch_of;
use crate::windows::split_batch;

/// Whether `last` finishes exactly the groups of `states`, a bucket aggregate whose batches reach it uncombined.
#[must_use]
pub fn finishes_buckets(last: &AggregateExec, states: &ExecPlanRef) -> bool {
    let first = states.downcast_ref::<BucketAggregateExec>().map(|buckets| buckets.children()[0]);
    let Some(first) = first.and_then(|first| first.downcast_ref::<AggregateExec>()) else { return false };
    let key_count = last.group_expr().expr().len();
    // A leaf compares keys as bytes, which tells -0 from 0.
    let is_bytewise = |key: &DataType| !key.is_floating() && !key.is_nested();
    *last.mode() == AggregateMode::Final
        && key_count > 0
        && key_count == first.group_expr().expr().len()
        && last.limit_options().is_none()
        && *last.group_clustering_mode() == GroupClusteringMode::None
        && last.aggr_expr().iter().all(|function| function.groups_accumulator_supported())
        && last.schema().fields()[..key_count].iter().all(|key| is_bytewise(key.data_type()))
}

/// Finishes the groups if their states come in one batch. [`finishes_buckets`] must hold.
pub async fn finish_single_batch(last: &AggregateExec, mut states: SendableRecordBatchStream) -> Result<MergeOutcome> {
    let first = states.try_next().await?;
    if first.is_some()
        && let Some(second) = states.try_next().await?
    {
        let schema = states.schema();
        let all = stream::iter(first.into_iter().chain([second]).map(Ok)).chain(states);
        return Ok(MergeOutcome::Unfinished(Box::pin(RecordBatchStreamAdapter::new(schema, all))));
    }
    let (schema, last) = (last.schema(), last.clone());
    let slices = stream::iter(first).flat_map(|batch| split_batch(batch, PART_BATCH_ROWS));
    let groups = slices.map(move |states| finish(&last, &states?));
    Ok(MergeOutcome::Finished(Box::pin(RecordBatchStreamAdapter::new(schema, groups))))
}

fn finish(last: &AggregateExec, states: &RecordBatch) -> Result<RecordBatch> {
    let count = states.num_rows();
    let values_of = |exprs: Vec<JoinExprRef>| -> Result<Vec<_>> {
        exprs.iter().map(|expr| expr.evaluate(states)?.into_array(count)).collect()
    };
    let mut columns = values_of(last.group_expr().input_exprs())?;
    let arguments = aggregate_expressions(last.aggr_expr(), last.mode(), columns.len())?;
    let groups = Vec::from_iter(0..count);
    for (function, arguments) in last.aggr_expr().iter().zip(arguments) {
        let mut accumulator = function.create_groups_accumulator()?;
        accumulator.merge_batch(&values_of(arguments)?, &groups, count)?;
        columns.push(accumulator.evaluate(EmitTo::All)?);
    }
    batch_of(&last.schema(), columns, count)
}
