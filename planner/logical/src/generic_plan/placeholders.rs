//! The expressions that stand for plan parameters: placeholders while a plan is optimized, and functions afterwards.

use std::sync::Arc;

use arrow::datatypes::Field;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_fragment::{PlanWalk, TreeWalk};

use crate::functions::plan_parameter::plan_parameter;

/// Replaces a plan's placeholders by functions, which can be compiled to physical expressions.
pub fn plan_parameters_as_functions(plan: LogicalPlan) -> Result<LogicalPlan> {
    rewrite(plan, &mut placeholder_as_function)
}

pub(crate) fn placeholder_as_function(expr: Expr) -> Result<Transformed<Expr>> {
    let Expr::Placeholder(Placeholder { id, field: Some(field) }) = &expr else { return Ok(Transformed::no(expr)) };
    Ok(match number_in(id) {
        Some(number) => Transformed::yes(plan_parameter(number, Arc::clone(field)).call(vec![])),
        None => Transformed::no(expr),
    })
}

/// Changes all expressions of a plan.
fn rewrite(plan: LogicalPlan, change: &mut dyn FnMut(Expr) -> Result<Transformed<Expr>>) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_nested(|plan| {
        let plan = plan.map_exprs(|expr| expr.transform_up(&mut *change))?;
        // Recomputed for every node, since its inputs may have changed.
        plan.map_data(LogicalPlan::recompute_schema)
    });
    rewritten.data()
}

/// The placeholder of a plan parameter. It has the same text as the function that replaces it, since columns are named
/// after expressions.
pub(super) fn placeholder(number: usize, field: Field) -> Expr {
    Expr::Placeholder(Placeholder { id: format!("plan_parameter{number}()"), field: Some(Arc::new(field)) })
}

pub(super) fn number_in(id: &str) -> Option<usize> {
    id.strip_circumfix("plan_parameter", "()")?.parse().ok()
}
