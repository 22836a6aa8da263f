//! Calls of routines whose arguments are known once a plan is bound. Binding would make them too, but it cannot await.
//! It would block its thread, and another one would have to take over that thread's connections.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::ExecutionPlan;
use meridian_planner_logical::functions::late_call::late_call_number;

use crate::bound_expressions::StatementValues;

type Expression = Arc<dyn PhysicalExpr>;

/// The late calls of a plan that read no column and are not volatile, in the order in which binding meets them.
#[derive(Default)]
pub(crate) struct ConstantCalls(Vec<Expression>);

impl ConstantCalls {
    pub(crate) fn find(plan: &Arc<dyn ExecutionPlan>) -> Result<Self> {
        let mut calls = Self::default();
        calls.add_plan(plan)?;
        Ok(calls)
    }

    /// Makes the calls. Binding then finds their results and their errors.
    pub(crate) async fn run(&self, values: &StatementValues) -> Result<()> {
        for call in self.0.iter().filter_map(|call| call.downcast_ref::<ScalarFunctionExpr>()) {
            values.call_ahead(call).await?;
        }
        Ok(())
    }

    fn add_plan(&mut self, plan: &Arc<dyn ExecutionPlan>) -> Result<()> {
        for child in plan.children() {
            self.add_plan(child)?;
        }
        plan.apply_expressions(&mut |expr| {
            self.add_expression(expr);
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(())
    }

    /// Returns whether the expression is constant.
    fn add_expression(&mut self, expr: &Expression) -> bool {
        let mut is_constant = !expr.is::<Column>() && !expr.is_volatile_node();
        for operand in expr.children() {
            is_constant &= self.add_expression(operand);
        }

        let call = expr.downcast_ref::<ScalarFunctionExpr>();
        if is_constant && call.is_some_and(|call| late_call_number(call.fun()).is_some()) {
            self.0.push(Arc::clone(expr));
        }
        is_constant
    }
}
