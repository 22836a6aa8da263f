//! -0 equals 0, but `k::text` or `atan2` tell them apart. DataFusion takes equal floats for identical, and drops sort
//! keys and partitions: after `k = 0` those computed from `k`, and after `k = j` those that repeat a function of `k`
//! for `j`. So such conditions get forms from which nothing wrong follows: `k IN (-0, 0)` and `k + 0 = j + 0`.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, JoinType, Result, ScalarValue};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, lit};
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
        match plan {
            LogicalPlan::Filter(ref filter) => {
                let schema = Arc::clone(filter.input.schema());
                let rewrite = |expr: Expr| {
                    let safe = as_list(&expr).or_else(|| as_unsigned_equality(&expr, &schema));
                    Ok(safe.map_or_else(|| Transformed::no(expr), Transformed::yes))
                };
                plan.map_exprs(|predicate| predicate.transform_up(rewrite))
            }
            // Only the keys of an inner join are equal in all of its rows.
            LogicalPlan::Join(mut join) if join.join_type == JoinType::Inner => {
                let mut is_changed = false;
                for keys in &mut join.on {
                    if let Some(unsigned) = unsigned((&keys.0, join.left.schema()), (&keys.1, join.right.schema())) {
                        (*keys, is_changed) = (unsigned, true);
                    }
                }
                Ok(Transformed::new_transformed(LogicalPlan::Join(join), is_changed))
            }
            _ => Ok(Transformed::no(plan)),
        }
    }
}

fn as_list(expr: &Expr) -> Option<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = expr else { return None };
    let (value, zeros) = both_zeros(right).map(|zeros| (left, zeros)).or_else(|| Some((right, both_zeros(left)?)))?;
    Some(Expr::clone(value).in_list(zeros, false))
}

fn as_unsigned_equality(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = expr else { return None };
    // A comparison with a constant keeps its form, by which scans prune.
    if !left.any_column_refs() || !right.any_column_refs() {
        return None;
    }
    unsigned((left, schema), (right, schema)).map(|(left, right)| left.eq(right))
}

/// Two floats with zero added, which turns -0 into 0. `None` if they are no floats, or both have that form already.
fn unsigned(left: (&Expr, &DFSchema), right: (&Expr, &DFSchema)) -> Option<(Expr, Expr)> {
    if adds_zero(left.0) && adds_zero(right.0) {
        return None;
    }
    let add_zero = |(value, schema): (&Expr, &DFSchema)| {
        let float = value.get_type(schema).ok().filter(DataType::is_floating)?;
        Some(if adds_zero(value) { value.clone() } else { value.clone() + lit(ScalarValue::new_zero(&float).ok()?) })
    };
    Some((add_zero(left)?, add_zero(right)?))
}

fn adds_zero(expr: &Expr) -> bool {
    let Expr::BinaryExpr(BinaryExpr { op: Operator::Plus, right, .. }) = expr else { return false };
    match right.as_literal() {
        Some(ScalarValue::Float32(Some(addend))) => addend.to_bits() == 0,
        Some(ScalarValue::Float64(Some(addend))) => addend.to_bits() == 0,
        _ => false,
    }
}

/// Both zeros of a float's type, if the expression is one of them.
fn both_zeros(expr: &Expr) -> Option<Vec<Expr>> {
    match expr.as_literal()? {
        ScalarValue::Float32(Some(0.0)) => Some(vec![lit(-0.0_f32), lit(0.0_f32)]),
        ScalarValue::Float64(Some(0.0)) => Some(vec![lit(-0.0_f64), lit(0.0_f64)]),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use datafusion::physical_expr::expressions;
    use datafusion::physical_plan::ExecutionPlanProperties;
    use datafusion::prelude::{cast, col, dataframe};

    use super::*;

    #[tokio::test]
    async fn datafusion_still_needs_zeros_as_a_list() -> Result<()> {
        let zeros = dataframe!("k" => [0.0_f64, -0.0, 0.0])?.filter(col("k").eq(lit(0.0_f64)))?;
        let sorted = zeros.select([cast(col("k"), DataType::Utf8).alias("s")])?.sort_by(vec![col("s")])?;

        let batches = sorted.collect().await?;
        let strings: Vec<_> = batches.iter().flat_map(|batch| batch.column(0).as_string::<i32>().iter()).collect();
        assert!(!strings.is_sorted(), "the sort stays, and gives {strings:?}: delete `as_list`");
        Ok(())
    }

    #[tokio::test]
    async fn datafusion_still_needs_unsigned_equalities() -> Result<()> {
        let equal = dataframe!("k" => [0.0_f64, 0.0], "j" => [0.0_f64, -0.0])?.filter(col("k").eq(col("j")))?;
        let plan = equal.create_physical_plan().await?;

        let schema = plan.schema();
        let as_sort_key = |name: &str| -> Result<String> {
            let string = expressions::cast(expressions::col(name, &schema)?, &schema, DataType::Utf8)?;
            Ok(plan.equivalence_properties().eq_group().normalize_expr(string).to_string())
        };
        assert_eq!(as_sort_key("k")?, as_sort_key("j")?, "the two keys are told apart: delete `unsigned`");
        Ok(())
    }
}
