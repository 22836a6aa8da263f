//! Binds CALL, and compiles the expressions of routines that need no plan.

use std::sync::Arc;

use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::PhysicalExpr;
use meridian_fragment::TreeWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_planner_binder::binder::BoundCall;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::registry::FunctionOverload;
use meridian_planner_binder::session_calls::SessionFunctionCall;
use meridian_planner_binder::tree::BoundExpr;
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

    /// Binds `SELECT expression` over an input with the parameters of its variables. `None` if the query must run as a
    /// statement, which also reports any error.
    pub fn bind_over_variables(&self, query: &QueryStatement) -> Option<(OutputQuery, BoundField)> {
        let tree = query.tree().ok()?;
        let (row, result) = interruptible(|| self.run_binder(|binder, _| binder.bind_over_variables(&tree))).ok()??;
        if !row.is_scalar() || row.calls_routine() || !fits_variable(&result.value_type) {
            return None;
        }
        Some((row, result))
    }

    /// The values of a scalar query, and then its condition. `None` if they need a statement of their own.
    pub fn compile_over_inputs(&self, row: &OutputQuery, input: &Arc<DFSchema>) -> Option<Vec<Arc<dyn PhysicalExpr>>> {
        self.lower_over_inputs(row, input)?.into_iter().map(|value| self.compile(value, input).ok()).collect()
    }

    /// The value of an expression without inputs; `None` if it fails, or may differ each time.
    pub fn fold_value(&self, value: &BoundExpr) -> Option<ScalarValue> {
        let row = OutputQuery::of_value(value.clone(), 0);
        self.folded(self.lower_over_inputs(&row, &DFSchema::empty())?.pop()?).ok()?
    }

    fn lower_over_inputs(&self, row: &OutputQuery, input: &DFSchema) -> Option<Vec<Expr>> {
        let needs_statement = |part: &Expr| {
            Ok(matches!(part, Expr::ScalarFunction(call)
                if call.func.as_async().is_some() || STATEMENT_KERNELS.contains(&call.name())))
        };

        let values = self.output_expressions(row, input).ok()?;
        for value in &values {
            if value.exists(needs_statement).ok()? {
                return None;
            }
        }
        Some(values)
    }
}

fn fits_variable(result: &ExprType) -> bool {
    match result {
        ExprType::Array(element) => element.element().is_none() && fits_variable(element),
        ExprType::Record(record) => record.fields.iter().all(|field| fits_variable(&field.value_type)),
        other => !matches!(other, ExprType::Foreign(_)),
    }
}
