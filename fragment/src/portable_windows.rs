//! The windows that a shard may compute. DataFusion 56.0 has no field in its message for FILTER, for IGNORE NULLS of a
//! window function, or for a function that the optimizer has reversed. A shard with that version would compute such a
//! window wrongly. DataFusion 56.1 has the fields, so the next `FRAGMENT_VERSION` can accept these windows.

use datafusion::physical_expr::window::SlidingAggregateWindowExpr;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{ExecutionPlan, InputOrderMode, WindowExpr};

use crate::frameless::plain_call;
use crate::frames::plain_aggregate;
use crate::window_memory::growing_aggregate;

/// Whether the operator is a window over sorted rows, with functions that reach a shard as they are.
pub(crate) fn is_portable_window(node: &dyn ExecutionPlan) -> bool {
    if let Some(window) = node.downcast_ref::<BoundedWindowAggExec>() {
        return window.input_order_mode == InputOrderMode::Sorted
            && window.partition_by_sort_keys().is_ok()
            && window.window_expr().iter().all(|function| is_portable(function.as_ref()));
    }
    let Some(window) = node.downcast_ref::<WindowAggExec>() else { return false };
    let sorted_keys = window.partition_by_sort_keys().map_or(0, |keys| keys.len());
    // This operator computes a whole partition without a pause, which may take long with a moving frame.
    window.window_expr().iter().all(|function| {
        sorted_keys == function.partition_by().len()
            && !function.as_any().is::<SlidingAggregateWindowExpr>()
            && is_portable(function.as_ref())
    })
}

fn is_portable(function: &dyn WindowExpr) -> bool {
    if plain_call(function).is_some() {
        return true;
    }
    plain_aggregate(function).is_some_and(|aggregate| !aggregate.is_reversed()) && growing_aggregate(function).is_none()
}
