//! The clocks that cached expressions read, such as `now()` in a row or a default.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_logical::functions::session::ClockFunction;
use meridian_planner_logical::generic_plan::{GenericPlanBuilder, PlanParameter};

use crate::bound_expressions::StatementValues;

#[derive(Default)]
pub struct ClockParameters(Vec<ClockFunction>);

impl ClockParameters {
    /// `generic` must have no other plan parameters.
    pub fn new(generic: &GenericPlanBuilder<'_>) -> Self {
        let clock = |parameter| if let PlanParameter::Clock(clock) = parameter { Some(clock) } else { None };
        Self(generic.finish().plan_parameters.into_iter().filter_map(clock).collect())
    }

    /// An expression over the columns of `schema`, with the times of one statement.
    pub fn bind(
        &self,
        expr: &Arc<dyn PhysicalExpr>,
        schema: &SchemaRef,
        environment: &StatementEnvironment,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        if self.0.is_empty() {
            return Ok(Arc::clone(expr));
        }
        let parameters = self.0.iter().map(|clock| clock.value(environment)).collect();
        StatementValues { parameters, ..StatementValues::default() }.bind_leniently(expr, schema)
    }
}
