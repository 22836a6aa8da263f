//! Rebuilds an aggregate in another mode, over another input or with other expressions.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};

/// The same aggregate with this mode and input. Its limit is kept.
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
    Ok(with_limit_of(fresh, aggregate))
}

/// The same aggregate with these keys, functions and filters. Its limit is kept.
pub fn with_expressions(
    aggregate: &AggregateExec,
    keys: PhysicalGroupBy,
    functions: Vec<Arc<AggregateFunctionExpr>>,
    filters: Vec<Option<Arc<dyn PhysicalExpr>>>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let input = Arc::clone(aggregate.input());
    let fresh = AggregateExec::try_new(*aggregate.mode(), keys, functions, filters, input, aggregate.input_schema())?;
    Ok(with_limit_of(fresh, aggregate))
}

#[expect(deprecated, reason = "an aggregate that is there knows its limit, not how the optimizer came to it")]
fn with_limit_of(fresh: AggregateExec, model: &AggregateExec) -> Arc<dyn ExecutionPlan> {
    Arc::new(fresh.with_limit_options(model.limit_options()))
}
