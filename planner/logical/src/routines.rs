//! Binds CALL, and compiles the expressions of routines that need no plan.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::DFSchema;
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::PhysicalExpr;
use meridian_fragment::TreeWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_planner_binder::binder::BoundCall;
use meridian_planner_binder::registry::FunctionOverload;
use meridian_planner_binder::session_calls::SessionFunctionCall;
use meridian_planner_binder::types::{BoundField, ExprType};
use meridian_planner_syntax::routines::statement::CallStatement;
use meridian_planner_syntax::statement::QueryStatement;

use crate::plan::StatementPlanner;

/// Kernels that change or read the state of the running statement.
const STATEMENT_KERNELS: [&str; 2] = ["set_config", "pg_trigger_depth"];

impl StatementPlanner<'_> {
    pub fn bind_call(&self, call: &CallStatement, routines: &[Arc<FunctionOverload>]) -> Result<BoundCall, SqlError> {
        interruptible(|| self.run_binder(|binder, _| binder.bind_call(call, routines)))
    }

    pub fn bind_lone_call(&self, query: &QueryStatement) -> Result<Option<SessionFunctionCall>, SqlError> {
        let tree = query.tree()?;
        interruptible(|| self.run_binder(|binder, _| binder.bind_lone_call(&tree)))
    }

    /// Compiles `SELECT expression` over an input with the parameters of its variables. `None` if the query must run as
    /// a statement, which also reports any error.
    pub fn compile_over_variables(
        &self,
        query: &QueryStatement,
        input: &SchemaRef,
    ) -> Option<(Arc<dyn PhysicalExpr>, BoundField)> {
        let tree = query.tree().ok()?;
        let (row, result) = interruptible(|| self.run_binder(|binder, _| binder.bind_over_variables(&tree))).ok()??;
        if row.calls_routine() || !fits_variable(&result.value_type) {
            return None;
        }
        let input = Arc::new(DFSchema::try_from(Arc::clone(input)).ok()?);
        let value = self.output_expressions(&row, &input).ok()?.pop()?;
        let needs_statement = |part: &Expr| {
            Ok(matches!(part, Expr::ScalarFunction(call)
                if call.func.as_async().is_some() || STATEMENT_KERNELS.contains(&call.name())))
        };
        if value.exists(needs_statement).ok()? {
            return None;
        }
        Some((self.compile(value, &input).ok()?, result))
    }
}

fn fits_variable(result: &ExprType) -> bool {
    match result {
        ExprType::Array(element) => element.element().is_none() && fits_variable(element),
        ExprType::Record(record) => record.fields.iter().all(|field| fits_variable(&field.value_type)),
        other => !matches!(other, ExprType::Foreign(_)),
    }
}
