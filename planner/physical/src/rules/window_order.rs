//! DataFusion drops a constant key from the sort below a window. A later rule may forget that the key is constant, and
//! the window then rejects its input. Such a window gets a sort by all its keys.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, WindowExpr};
use meridian_fragment::TreeWalk;

pub(super) fn restore(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let restored = plan.transform_up(|plan| match unordered_window(plan.as_ref()) {
        Some(window) => plan.map_children(|input| sorted(input, window.as_ref())),
        None => Ok(Transformed::no(plan)),
    });
    restored.data()
}

fn unordered_window(plan: &dyn ExecutionPlan) -> Option<Arc<dyn WindowExpr>> {
    if let Some(window) = plan.downcast_ref::<BoundedWindowAggExec>() {
        return window.window_expr().first().filter(|_| window.partition_by_sort_keys().is_err()).cloned();
    }
    // This operator would not fail, but leave out the keys whose order it does not know.
    let window = plan.downcast_ref::<WindowAggExec>()?;
    let known = window.partition_by_sort_keys().map_or(0, |keys| keys.len());
    window.window_expr().first().filter(|first| known < first.partition_by().len()).cloned()
}

/// Sorts by the keys that are in order first, so that the order on which later operators rely stays.
fn sorted(input: Arc<dyn ExecutionPlan>, window: &dyn WindowExpr) -> Result<Transformed<Arc<dyn ExecutionPlan>>> {
    let (mut keys, _) = input.equivalence_properties().find_longest_permutation(window.partition_by())?;
    keys.extend(window.partition_by().iter().cloned().map(PhysicalSortExpr::new_default));
    keys.extend(window.order_by().iter().chain(input.output_ordering().into_iter().flatten()).cloned());
    Ok(match LexOrdering::new(keys) {
        Some(order) => Transformed::yes(Arc::new(SortExec::new(order, input).with_preserve_partitioning(true))),
        None => Transformed::no(input),
    })
}

#[cfg(test)]
mod tests {
    use datafusion::functions_window::row_number::row_number;
    use datafusion::logical_expr::ExprFunctionExt;
    use datafusion::prelude::{col, dataframe, lit};

    use super::*;

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> Result<()> {
        let rows = dataframe!("k" => [1, 1, 2], "v" => [2, 1, 3])?.filter(col("k").eq(lit(1)))?;
        let number = row_number().partition_by(vec![col("k")]).order_by(vec![col("v").sort(true, false)]).build()?;
        let plan = rows.window(vec![number])?.create_physical_plan().await?;

        let lacks_key =
            plan.exists(|node| Ok(node.downcast_ref::<SortExec>().is_some_and(|sort| sort.expr().len() == 1)))?;
        assert!(lacks_key, "the sort keeps `k`: delete window_order.rs, and `opaque` in multisets.rs");
        Ok(())
    }
}
