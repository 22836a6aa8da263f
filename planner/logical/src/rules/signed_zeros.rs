//! After `k = 0`, DataFusion takes a float for constant, and drops sort keys and partitions that are computed from it.
//! But -0 passes that filter too, and `k::text` or `atan2` tell the zeros apart. A list of both says the same, and
//! implies no constant.

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, lit};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use meridian_fragment::{PlanWalk, TreeWalk};

#[derive(Debug)]
pub(super) struct SignedZeros;

impl OptimizerRule for SignedZeros {
    fn name(&self) -> &'static str {
        "signed_zeros"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(&self, plan: LogicalPlan, _config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if !matches!(plan, LogicalPlan::Filter(_)) {
            return Ok(Transformed::no(plan));
        }
        plan.map_exprs(|predicate| {
            predicate.transform_up(|expr| Ok(as_list(&expr).map_or_else(|| Transformed::no(expr), Transformed::yes)))
        })
    }
}

fn as_list(expr: &Expr) -> Option<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = expr else { return None };
    let (value, zeros) = both_zeros(right).map(|zeros| (left, zeros)).or_else(|| Some((right, both_zeros(left)?)))?;
    Some(Expr::clone(value).in_list(zeros, false))
}

/// Both zeros of a float's type, if the expression is one of them.
fn both_zeros(expr: &Expr) -> Option<Vec<Expr>> {
    match expr.as_literal()? {
        ScalarValue::Float32(Some(0.0)) => Some(vec![lit(-0.0_f32), lit(0.0_f32)]),
        ScalarValue::Float64(Some(0.0)) => Some(vec![lit(-0.0_f64), lit(0.0_f64)]),
        _ => None,
    }
}
