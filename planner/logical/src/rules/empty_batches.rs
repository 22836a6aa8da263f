//! A nested loop without rows returns one empty batch. A select list above it would evaluate its calls on constants,
//! and raise their errors although the query has no row.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_expr::expressions::{Column, lit};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::NestedLoopJoinExec;
use datafusion::physical_plan::projection::ProjectionExec;
use meridian_fragment::TreeWalk;
use meridian_fragment::join::ExecPlanRef;

/// Puts a filter between the two, which passes all rows and no empty batch.
#[derive(Debug)]
pub(super) struct SkipEmptyBatches;

impl PhysicalOptimizerRule for SkipEmptyBatches {
    fn name(&self) -> &'static str {
        "skip_empty_batches"
    }

    fn schema_check(&self) -> bool {
        false
    }

    fn optimize(&self, plan: ExecPlanRef, _config: &ConfigOptions) -> Result<ExecPlanRef> {
        let filtered = plan.transform_up(|node| match node.downcast_ref::<ProjectionExec>() {
            Some(list) if list.input().is::<NestedLoopJoinExec>() && has_constant_call(list)? => {
                node.map_children(|join| {
                    Ok(Transformed::yes(Arc::new(FilterExec::try_new(lit(true), join)?) as ExecPlanRef))
                })
            }
            _ => Ok(Transformed::no(node)),
        });
        filtered.data()
    }
}

/// The optimizer has folded the calls on constants that succeed.
fn has_constant_call(list: &ProjectionExec) -> Result<bool> {
    let is_constant_call = |part: &Arc<dyn PhysicalExpr>| {
        let operands = part.children();
        let is_constant = |operand: &&Arc<dyn PhysicalExpr>| operand.children().is_empty() && !operand.is::<Column>();
        Ok(part.is::<ScalarFunctionExpr>() && operands.iter().all(is_constant))
    };
    list.expr().iter().try_fold(false, |found, item| Ok(found || item.expr.exists(is_constant_call)?))
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field, Schema};
    use datafusion::common::JoinType;
    use datafusion::execution::TaskContext;
    use datafusion::physical_plan::collect;
    use datafusion::physical_plan::empty::EmptyExec;

    use super::*;

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> Result<()> {
        let schema = Arc::new(Schema::new(vec![Field::new("k", DataType::Int32, true)]));
        let no_rows: ExecPlanRef = Arc::new(EmptyExec::new(schema));
        let join = NestedLoopJoinExec::try_new(Arc::clone(&no_rows), no_rows, None, &JoinType::Inner, None)?;

        let batches = collect(Arc::new(join), Arc::new(TaskContext::default())).await?;
        assert_eq!(batches.len(), 1, "no empty batch comes: delete empty_batches.rs");
        Ok(())
    }
}
