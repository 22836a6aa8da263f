//! The windows that a shard may compute. DataFusion's message for a window has no field for FILTER, for IGNORE NULLS of
//! a window function, or for a function that the optimizer has reversed. A shard would compute such a window wrongly.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::physical_expr::window::{PlainAggregateWindowExpr, SlidingAggregateWindowExpr, StandardWindowExpr};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec, WindowUDFExpr, create_udwf_window_expr};
use datafusion::physical_plan::{ExecutionPlan, InputOrderMode, WindowExpr};

use crate::functions::{is_known_aggregate, is_known_window, is_moving_aggregate};
use crate::windows::growing_aggregate;

/// Whether the operator is a window over sorted rows, with functions that reach a shard as they are.
pub(crate) fn is_portable_window(node: &dyn ExecutionPlan) -> bool {
    if let Some(window) = node.downcast_ref::<BoundedWindowAggExec>() {
        let (input, functions) = (window.input().schema(), window.window_expr());
        return window.input_order_mode == InputOrderMode::Sorted
            && window.partition_by_sort_keys().is_ok()
            && functions.iter().all(|function| is_portable(function.as_ref(), &input));
    }
    let Some(window) = node.downcast_ref::<WindowAggExec>() else { return false };
    let (input, sorted_keys) = (window.input().schema(), window.partition_by_sort_keys().map_or(0, |keys| keys.len()));
    // This operator computes a whole partition without a pause, which may take long with a moving frame.
    window.window_expr().iter().all(|function| {
        sorted_keys == function.partition_by().len()
            && !function.as_any().is::<SlidingAggregateWindowExpr>()
            && is_portable(function.as_ref(), &input)
    })
}

/// Builds the function again from the parts that travel. The other parts are private, so the two are compared as
/// strings.
fn is_portable(function: &dyn WindowExpr, input: &Schema) -> bool {
    let any = function.as_any();
    if let Some(standard) = any.downcast_ref::<StandardWindowExpr>() {
        let Some(call) = standard.get_standard_func_expr().as_any().downcast_ref::<WindowUDFExpr>() else {
            return false;
        };
        let rebuilt = create_udwf_window_expr(call.fun(), call.args(), input, function.name().to_owned(), false);
        return is_known_window(call.fun())
            && rebuilt.is_ok_and(|rebuilt| format!("{rebuilt:?}") == format!("{call:?}"));
    }
    let plain = any.downcast_ref::<PlainAggregateWindowExpr>().map(PlainAggregateWindowExpr::get_aggregate_expr);
    let sliding = any.downcast_ref::<SlidingAggregateWindowExpr>().map(SlidingAggregateWindowExpr::get_aggregate_expr);
    let Some(aggregate) = plain.or(sliding) else { return false };
    let (keys, order, frame) = (function.partition_by(), function.order_by(), Arc::clone(function.get_window_frame()));
    let rebuilt = if frame.is_ever_expanding() {
        format!("{:?}", PlainAggregateWindowExpr::new(Arc::new(aggregate.clone()), keys, order, frame, None))
    } else {
        format!("{:?}", SlidingAggregateWindowExpr::new(Arc::new(aggregate.clone()), keys, order, frame, None))
    };
    (is_known_aggregate(aggregate.fun()) || is_moving_aggregate(aggregate.fun()))
        && !aggregate.is_reversed()
        && aggregate.order_bys().is_empty()
        && growing_aggregate(function).is_none()
        && rebuilt == format!("{function:?}")
}
