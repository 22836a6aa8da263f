//! Rebuilds an aggregate in another mode or over another input.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};

/// The same aggregate with this mode and input. Its limit is kept.
#[expect(deprecated, reason = "an aggregate that is there knows its limit, not how the optimizer came to it")]
pub fn rebuilt(
    aggregate: &AggregateExec,
    mode: AggregateMode,
    input: Arc<dyn ExecutionPlan>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let fresh = AggregateExec::try_new(
        mode,
        aggregate.group_expr().clone(),
        aggregate.aggr_expr().to_vec(),
        aggregate.filter_expr().to_vec(),
        input,
        aggregate.input_schema(),
    )?;
    Ok(Arc::new(fresh.with_limit_options(aggregate.limit_options())))
}
