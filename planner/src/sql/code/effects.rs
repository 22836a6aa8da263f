//! Keeps the calls of volatile functions whose values nobody reads, as in `SELECT count(*) FROM (SELECT f(x) FROM t)`.
//! The optimizer would remove them with their writes. A condition that always holds reads them.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::functions::math::expr_fn::random;
use datafusion::logical_expr::{Expr, Filter, LogicalPlan, ScalarUDF, lit};

/// `functions` are the statement's volatile functions.
pub(crate) fn keep_calls(plan: LogicalPlan, functions: &[Arc<ScalarUDF>]) -> Result<LogicalPlan> {
    if functions.is_empty() {
        return Ok(plan);
    }
    let is_call = |part: &Expr| Ok(matches!(part, Expr::ScalarFunction(call) if functions.contains(&call.func)));
    let keep = |plan: LogicalPlan| {
        let LogicalPlan::Projection(projection) = &plan else { return Ok(Transformed::no(plan)) };
        let columns = projection.expr.iter().zip(projection.schema.columns());
        let called = columns.filter(|(expr, _)| expr.exists(is_call).unwrap_or(false));
        match called.map(|(_, column)| Expr::Column(column).is_null()).reduce(Expr::or) {
            Some(read) => Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(
                read.or(random().lt(lit(2.0))),
                Arc::new(plan),
            )?))),
            None => Ok(Transformed::no(plan)),
        }
    };
    plan.transform_up(|plan| match plan {
        LogicalPlan::SubqueryAlias(_) => plan.map_children(keep),
        plan => Ok(Transformed::no(plan)),
    })
    .data()
}
