//! A query that is one call of a user's function with constants, which is how applications call functions that write.
//! The statement awaits that call itself. Within a plan, the call would need a task and a blocked thread of its own.

use std::any::Any;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::function::UserFunction;

pub(super) struct LoneCall<'a> {
    function: &'a UserFunction,
    arguments: Vec<ScalarValue>,
    fields: Vec<FieldRef>,
    result: SchemaRef,
}

impl<'a> LoneCall<'a> {
    /// `None` for any other plan.
    pub(super) fn of(plan: &'a Arc<dyn ExecutionPlan>) -> Option<Self> {
        // DataFusion's downcast would look through an operator that wraps the projection, as for EXPLAIN ANALYZE.
        let projection = (plan.as_ref() as &dyn Any).downcast_ref::<ProjectionExec>()?;
        let [only] = projection.expr() else { return None };
        let input = projection.input();
        if !input.is::<PlaceholderRowExec>() {
            return None;
        }

        let call = only.expr.downcast_ref::<ScalarFunctionExpr>()?;
        let function = UserFunction::of(call.fun())?;
        let mut arguments = Vec::with_capacity(call.args().len());
        let mut fields = Vec::with_capacity(call.args().len());
        for argument in call.args() {
            arguments.push(argument.downcast_ref::<Literal>()?.value().clone());
            fields.push(argument.return_field(&input.schema()).ok()?);
        }
        Some(Self { function, arguments, fields, result: plan.schema() })
    }

    pub(super) async fn run(&self) -> Result<RecordBatch, SqlError> {
        let value = self.function.call_once(&self.arguments, &self.fields, self.result.field(0).data_type()).await?;
        Ok(RecordBatch::try_new(Arc::clone(&self.result), vec![value])?)
    }
}
