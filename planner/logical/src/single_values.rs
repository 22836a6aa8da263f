//! Evaluates expressions without columns once. A plan for a single row takes several times as long.

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::Schema;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use meridian_planner_base::error::SqlError;

use crate::plan::StatementPlanner;
use crate::rules::effects::is_awaited;

enum PreparedValue {
    Constant(ScalarValue),
    Volatile(Arc<dyn PhysicalExpr>),
}

impl StatementPlanner<'_> {
    /// `None` if a plan must compute the values, or report an error at its position. No volatile call has run then.
    pub fn single_values(&self, exprs: Vec<Expr>) -> Result<Option<Vec<ScalarValue>>, SqlError> {
        let prepared: Option<Vec<_>> = exprs.into_iter().map(|expr| self.prepare_value(expr)).collect();
        let finish = |value| match value {
            PreparedValue::Constant(value) => Ok(value),
            PreparedValue::Volatile(expr) => evaluate(expr.as_ref()),
        };
        let finished: Option<datafusion::common::Result<_>> = prepared.map(|all| all.into_iter().map(finish).collect());
        Ok(finished.transpose()?)
    }

    fn prepare_value(&self, expr: Expr) -> Option<PreparedValue> {
        if is_awaited(&expr) {
            return None;
        }
        let no_input = Arc::new(DFSchema::empty());
        if expr.is_volatile() {
            return self.compile(expr, &no_input).ok().map(PreparedValue::Volatile);
        }
        // Most calls work without the simplifier.
        let context = PhysicalPlanningContext::default();
        let direct = create_physical_expr(&expr, &no_input, self.base.execution_props(), &context);
        let direct = direct.and_then(|direct| evaluate(direct.as_ref())).ok();
        direct.or_else(|| self.folded(expr).ok()?).map(PreparedValue::Constant)
    }
}

fn evaluate(expr: &dyn PhysicalExpr) -> datafusion::common::Result<ScalarValue> {
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options)?;
    ScalarValue::try_from_array(&expr.evaluate(&row)?.into_array(1)?, 0)
}
