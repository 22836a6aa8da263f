//! PostgreSQL checks the EXECUTE privilege when a plan starts, so a call fails even if no row reaches it. A call that
//! planning removes needs no privilege: one in a branch that is never taken, or in a column that nobody reads.

use std::sync::Arc;

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{Expr, LogicalPlan, ScalarUDF, Volatility};
use datafusion::optimizer::Optimizer;
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::error::SqlError;

use crate::functions::closure::ClosureFunction;

/// A routine of a statement that the role may not call.
#[derive(Clone)]
pub(crate) struct DeniedCall {
    pub kernel: Arc<ScalarUDF>,
    pub rejection: SqlError,
}

/// Rejects a plan that has not been optimized yet, if one of the calls is going to stay in it.
pub(crate) fn check_calls(plan: &LogicalPlan, denied: &[DeniedCall], base: &SessionState) -> Result<(), SqlError> {
    if denied.is_empty() {
        return Ok(());
    }

    let folded = apply_rule(plan.clone(), "simplify_expressions", base)?;
    let pruned = apply_rule(folded.clone(), "optimize_projections", base)?;
    for call in denied {
        // PostgreSQL computes a volatile column even if nobody reads it.
        let is_volatile = call.kernel.signature().volatility == Volatility::Volatile;
        if has_call(if is_volatile { &folded } else { &pruned }, &call.kernel)? {
            return Err(call.rejection.clone());
        }
    }
    Ok(())
}

fn apply_rule(plan: LogicalPlan, name: &str, base: &SessionState) -> Result<LogicalPlan> {
    let rule = base.optimizer().rules.iter().find(|rule| rule.name() == name);
    assert!(rule.is_some(), "the optimizer has the rule {name}");
    Optimizer::with_rules(rule.into_iter().cloned().collect()).optimize(plan, base, |_, _| {})
}

fn has_call(plan: &LogicalPlan, kernel: &ScalarUDF) -> Result<bool> {
    let search = plan.apply_nested(|node| {
        Ok(if is_never_true(node) {
            TreeNodeRecursion::Jump
        } else if node.expressions().iter().any(|expr| is_called(kernel, expr)) {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    })?;
    Ok(search == TreeNodeRecursion::Stop)
}

/// PostgreSQL plans nothing below such a filter.
fn is_never_true(node: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = node else { return false };
    matches!(filter.predicate.as_literal(), Some(ScalarValue::Boolean(None | Some(false))))
}

fn is_called(kernel: &ScalarUDF, expr: &Expr) -> bool {
    let is_call = |part: &Expr| {
        let Expr::ScalarFunction(call) = part else { return Ok(false) };
        let closure = ClosureFunction::called_by(part);
        Ok(call.func.as_ref() == kernel || closure.is_some_and(|closure| is_called(kernel, closure.body())))
    };
    expr.exists(is_call).unwrap_or(false)
}
