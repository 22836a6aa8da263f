//! A scan of a materialized CTE returns batches with the schema of the CTE's body. That schema may differ from the
//! scan's own in nullability, and a join rejects such batches. A projection above the scan relabels them.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::materialized_cte::MaterializedCteScanExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, PhysicalExpr};
use meridian_fragment::TreeWalk;

pub(super) fn relabel(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let relabelled = plan.transform_up(|plan| {
        if plan.downcast_ref::<MaterializedCteScanExec>().is_none() {
            return Ok(Transformed::no(plan));
        }
        let schema = plan.schema();
        let columns = schema.fields().iter().enumerate().map(|(place, field)| {
            (Arc::new(Column::new(field.name(), place)) as Arc<dyn PhysicalExpr>, field.name().clone())
        });
        Ok(Transformed::yes(Arc::new(ProjectionExec::try_new(columns, plan)?) as Arc<dyn ExecutionPlan>))
    });
    relabelled.data()
}
