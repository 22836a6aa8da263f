//! Rewrites of a plan that change the types of its columns.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::LogicalPlan;
use meridian_fragment::PlanWalk;

/// Applies `rewrite` from the leaves up. After the first change every schema is recomputed, so that a new type reaches
/// all operators above it.
pub(crate) fn retype(
    plan: LogicalPlan,
    rewrite: impl Fn(LogicalPlan) -> Result<Transformed<LogicalPlan>>,
) -> Result<LogicalPlan> {
    let mut is_stale = false;
    let rewritten = plan.transform_up_nested(|plan| {
        let plan = rewrite(plan)?;
        is_stale |= plan.transformed;
        if is_stale { plan.data.recompute_schema().map(Transformed::yes) } else { Ok(plan) }
    });
    rewritten.data()
}
