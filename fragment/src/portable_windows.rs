//! The windows that a shard may compute. DataFusion's message for a window has no field for FILTER, for IGNORE NULLS of
//! a window function, or for a function that the optimizer has reversed. A shard would compute such a window wrongly.

use arrow::datatypes::Schema;
use datafusion::physical_expr::window::SlidingAggregateWindowExpr;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{ExecutionPlan, InputOrderMode, WindowExpr};

use crate::frameless::plain_call;
use crate::frames::plain_aggregate;
use crate::window_memory::growing_aggregate;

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

fn is_portable(function: &dyn WindowExpr, input: &Schema) -> bool {
    if plain_call(function, input).is_some() {
        return true;
    }
    plain_aggregate(function).is_some_and(|aggregate| !aggregate.is_reversed()) && growing_aggregate(function).is_none()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::common::Result;
    use datafusion::functions_aggregate::count::count_udaf;
    use datafusion::logical_expr::{WindowFrame, WindowFunctionDefinition};
    use datafusion::physical_expr::expressions::lit;
    use datafusion::physical_plan::PhysicalExpr;
    use datafusion::physical_plan::empty::EmptyExec;
    use datafusion::physical_plan::windows::create_window_expr;
    use datafusion_proto::bytes::physical_plan_to_bytes;

    use super::*;

    fn encode_count(filter: Option<Arc<dyn PhysicalExpr>>) -> Result<bytes::Bytes> {
        let input = Arc::new(EmptyExec::new(Arc::new(Schema::empty())));
        let function = WindowFunctionDefinition::AggregateUDF(count_udaf());
        let frame = Arc::new(WindowFrame::new(None));
        let count = create_window_expr(
            &function,
            "n".to_owned(),
            &[lit(1)],
            &[],
            &[],
            frame,
            input.schema(),
            false,
            false,
            filter,
        )?;

        physical_plan_to_bytes(Arc::new(WindowAggExec::try_new(vec![count], input, false)?))
    }

    #[test]
    fn datafusion_still_needs_this_module() -> Result<()> {
        let unfiltered = encode_count(None)?;
        let filtered = encode_count(Some(lit(false)))?;

        assert_eq!(filtered, unfiltered, "FILTER reaches a shard: let `is_portable` accept it");
        Ok(())
    }
}
