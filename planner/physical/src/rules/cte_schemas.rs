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

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field, Schema};
    use datafusion::execution::TaskContext;
    use datafusion::physical_plan::collect;
    use datafusion::physical_plan::materialized_cte::{MaterializedCteBuffer, MaterializedCteExec};
    use datafusion::prelude::{SessionContext, lit};

    use super::*;

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> Result<()> {
        let body = SessionContext::new().read_empty()?.select([lit(1).alias("k")])?.create_physical_plan().await?;
        let nullable = Arc::new(Schema::new(vec![Field::new("k", DataType::Int32, true)]));
        let buffer = Arc::new(MaterializedCteBuffer::new(1, "w"));
        let scan = MaterializedCteScanExec::new(1, "w", Arc::clone(&nullable), 1).bind(Arc::clone(&buffer));
        let cte = MaterializedCteExec::new(body, Arc::new(scan), buffer);

        let batches = collect(Arc::new(cte), Arc::new(TaskContext::default())).await?;
        assert_ne!(batches[0].schema(), nullable, "the batches have the scan's schema: delete cte_schemas.rs");
        Ok(())
    }
}
