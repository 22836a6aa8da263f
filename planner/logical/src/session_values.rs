//! Plan parameters that are computed from the session, such as `current_setting('app.tenant')::int` in a policy. All
//! tenants then share one cached plan, in which the value prunes as a constant does.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::common::ScalarValue;
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;

use crate::functions::session::SessionInput;

#[derive(Clone, Debug)]
pub struct SessionValue {
    pub(crate) inputs: Vec<SessionInput>,
    /// One column for each input.
    pub(crate) schema: SchemaRef,
    pub(crate) expr: Arc<dyn PhysicalExpr>,
}

impl SessionValue {
    pub fn value(&self, environment: &StatementEnvironment) -> Result<ScalarValue, SqlError> {
        let columns = self.inputs.iter().map(|input| Ok(input.value(environment)?.to_array()?));
        let row = RecordBatch::try_new(Arc::clone(&self.schema), columns.collect::<Result<_, SqlError>>()?)?;
        Ok(ScalarValue::try_from_array(&self.expr.evaluate(&row)?.into_array(1)?, 0)?)
    }
}

impl PartialEq for SessionValue {
    fn eq(&self, other: &Self) -> bool {
        self.inputs == other.inputs && self.expr.as_ref() == other.expr.as_ref()
    }
}
