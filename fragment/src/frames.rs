//! Computes a window's aggregate for many rows at once: first the rows of every frame, and then one vector of results.

use std::ops::Range;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{DataType, Schema};
use datafusion::common::Result;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::window::{AggregateWindowExpr, PlainAggregateWindowExpr, SlidingAggregateWindowExpr};
use datafusion::physical_plan::WindowExpr;
use meridian_hyperfunctions::FramedAggregate;

use crate::frame_edges::FrameEdges;
use crate::functions::{is_known_aggregate, is_moving_aggregate};

pub(crate) struct FramedFunction {
    pub aggregate: FramedAggregate,
    pub edges: FrameEdges,
}

impl FramedFunction {
    /// `None` if the function must be computed row by row.
    pub(crate) fn of(function: &dyn WindowExpr, input: &Schema) -> Option<Self> {
        let call = plain_aggregate(function)?;
        let types = call.expressions().iter().map(|argument| argument.data_type(input)).collect::<Result<Vec<_>>>();
        let aggregate = FramedAggregate::find(call.fun().name(), &types.ok()?, call.field().data_type())?;
        if call.is_distinct() {
            return None;
        }

        let edges = FrameEdges::of(function.get_window_frame(), key_type_of(function, input).as_ref())?;
        Some(Self { aggregate, edges })
    }

    /// `partitions` must cover all rows, in order.
    pub(crate) fn compute(
        &self,
        function: &dyn WindowExpr,
        rows: &RecordBatch,
        partitions: &[Range<usize>],
    ) -> Result<ArrayRef> {
        let frames = self.edges.locate(&function.order_by_columns(rows)?, partitions)?;
        self.aggregate.compute(&function.evaluate_args(rows)?, &frames)
    }
}

/// The type of a window's only sort key.
pub(crate) fn key_type_of(function: &dyn WindowExpr, input: &Schema) -> Option<DataType> {
    let [key] = function.order_by() else { return None };
    key.expr.data_type(input).ok()
}

/// The built-in aggregate of a window function that has neither FILTER nor ORDER BY of its own.
pub(crate) fn plain_aggregate(function: &dyn WindowExpr) -> Option<&AggregateFunctionExpr> {
    let aggregate = unfiltered_aggregate(function)?;
    (is_known_aggregate(aggregate.fun()) || is_moving_aggregate(aggregate.fun())).then_some(aggregate)
}

/// The same for any aggregate.
pub(crate) fn unfiltered_aggregate(function: &dyn WindowExpr) -> Option<&AggregateFunctionExpr> {
    let any = function.as_any();
    let plain = any.downcast_ref::<PlainAggregateWindowExpr>().and_then(AggregateWindowExpr::filter_expr);
    let sliding = any.downcast_ref::<SlidingAggregateWindowExpr>().and_then(AggregateWindowExpr::filter_expr);
    if plain.or(sliding).is_some() {
        return None;
    }

    aggregate_of(function).filter(|aggregate| aggregate.order_bys().is_empty())
}

pub(crate) fn aggregate_of(function: &dyn WindowExpr) -> Option<&AggregateFunctionExpr> {
    let any = function.as_any();
    let plain = any.downcast_ref::<PlainAggregateWindowExpr>().map(PlainAggregateWindowExpr::get_aggregate_expr);
    let sliding = any.downcast_ref::<SlidingAggregateWindowExpr>().map(SlidingAggregateWindowExpr::get_aggregate_expr);
    plain.or(sliding)
}
