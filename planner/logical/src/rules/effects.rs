//! Asynchronous calls run for the same rows as in PostgreSQL. DataFusion runs them in advance, for all rows, and only
//! where an operator has them directly. Elsewhere they block their thread instead.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, internal_err};
use datafusion::functions::math::expr_fn::random;
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, TypeSignature, Volatility, lit,
};
use meridian_fragment::{PlanWalk, TreeWalk, is_known_scalar};
use meridian_planner_base::errors::external;
use meridian_planner_base::supervision::block_on;

/// Makes the calls within a CASE, and in the arguments of an asynchronous call, synchronous.
pub(crate) fn obey_conditions(plan: LogicalPlan) -> Result<LogicalPlan> {
    let within = |expr: Expr| {
        if matches!(expr, Expr::Case(_)) || is_asynchronous(&expr) {
            expr.map_children(|part| part.transform_up(block))
        } else {
            Ok(Transformed::no(expr))
        }
    };
    plan.transform_up_nested(|node| node.map_exprs(|expr| expr.transform_down(within))).data()
}

/// Makes all calls in an expression synchronous.
pub(crate) fn blocking(expr: Expr) -> Result<Expr> {
    expr.transform_up(block).data()
}

/// Whether an expression has an asynchronous call.
pub(crate) fn is_awaited(expr: &Expr) -> bool {
    // The closure never fails.
    expr.exists(|part| Ok(is_asynchronous(part))).unwrap_or(true)
}

/// A condition that always holds, but reads the values. The optimizer then keeps the calls that make them.
pub(crate) fn reading(values: impl IntoIterator<Item = Expr>) -> Option<Expr> {
    Some(values.into_iter().map(Expr::is_null).reduce(Expr::or)?.or(unfoldable_true()))
}

/// Whether a condition is one of [`reading`].
pub(super) fn is_reading(condition: &Expr) -> bool {
    matches!(condition, Expr::BinaryExpr(either) if either.op == Operator::Or && *either.right == unfoldable_true())
}

fn unfoldable_true() -> Expr {
    random().lt(lit(2.0))
}

/// Whether a plan or a subquery of it has a volatile call.
pub(crate) fn is_volatile(plan: &LogicalPlan) -> bool {
    has_part(plan, Expr::is_volatile_node)
}

/// Whether a plan has a volatile call that needs its session.
pub(super) fn has_effects(plan: &LogicalPlan) -> bool {
    has_part(plan, |part| {
        part.is_volatile_node() && !matches!(part, Expr::ScalarFunction(call) if is_known_scalar(&call.func))
    })
}

fn has_part(plan: &LogicalPlan, is_wanted: fn(&Expr) -> bool) -> bool {
    let visit = |part: &Expr| Ok(if is_wanted(part) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue });
    matches!(plan.apply_nested(|node| node.apply_exprs(|expr| expr.apply(visit))), Ok(TreeNodeRecursion::Stop))
}

fn is_asynchronous(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func.as_async().is_some())
}

fn block(expr: Expr) -> Result<Transformed<Expr>> {
    match expr {
        Expr::ScalarFunction(mut call) if call.func.as_async().is_some() => {
            let signature =
                Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], Volatility::Volatile);
            call.func = Arc::new(BlockingFunction { action: call.func, signature }.into());
            Ok(Transformed::yes(Expr::ScalarFunction(call)))
        }
        other => Ok(Transformed::no(other)),
    }
}

/// An asynchronous function that blocks its thread, as a user's function does.
#[derive(Debug, PartialEq, Eq, Hash)]
struct BlockingFunction {
    action: Arc<ScalarUDF>,
    signature: Signature,
}

impl ScalarUDFImpl for BlockingFunction {
    fn name(&self) -> &str {
        self.action.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.action.return_type(types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        self.action.return_field_from_args(args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let Some(action) = self.action.as_async() else { return internal_err!("{} is synchronous", self.name()) };
        block_on(action.invoke_async_with_args(args)).map_err(external)?
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use datafusion::common::DataFusionError;
    use datafusion::logical_expr::async_udf::{AsyncScalarUDF, AsyncScalarUDFImpl};
    use datafusion::prelude::{col, dataframe, when};

    use super::*;

    /// An asynchronous function that fails with an error of execution once it is awaited.
    #[derive(Debug, PartialEq, Eq, Hash)]
    struct FailingFunction(Signature);

    impl ScalarUDFImpl for FailingFunction {
        fn name(&self) -> &str {
            "failing"
        }

        fn signature(&self) -> &Signature {
            &self.0
        }

        fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
            Ok(DataType::Int32)
        }

        fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
            internal_err!("the call was not awaited")
        }
    }

    #[async_trait]
    impl AsyncScalarUDFImpl for FailingFunction {
        async fn invoke_async_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
            Err(DataFusionError::Execution("the call was awaited".to_owned()))
        }
    }

    fn failing_call() -> Expr {
        let function = FailingFunction(Signature::any(1, Volatility::Volatile));
        AsyncScalarUDF::new(Arc::new(function)).into_scalar_udf().call(vec![col("k")])
    }

    #[tokio::test]
    async fn datafusion_still_needs_blocking_calls_in_cases() -> Result<()> {
        let never_called = when(col("k").gt(lit(5)), failing_call()).otherwise(lit(0))?;
        let query = dataframe!("k" => [2, 1])?.select([never_called])?;

        let error = query.collect().await.expect_err("the call waits for its branch: delete `obey_conditions`");
        assert!(matches!(error.find_root(), DataFusionError::Execution(_)), "{error}");
        Ok(())
    }

    #[tokio::test]
    async fn datafusion_still_needs_awaited_sort_keys_as_columns() -> Result<()> {
        let error = dataframe!("k" => [2, 1])?.sort_by(vec![failing_call()])?.collect().await.unwrap_err();

        let is_unawaited = matches!(error.find_root(), DataFusionError::Internal(_));
        assert!(is_unawaited, "a sort awaits its keys: delete `project` in awaited_sorts.rs ({error})");
        Ok(())
    }
}
