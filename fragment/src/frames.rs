//! Computes a window's aggregate for all rows of whole partitions at once: first the rows of every frame, and then one
//! vector of results.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, Schema, TimeUnit};
use datafusion::common::utils::evaluate_partition_ranges;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::window::{PlainAggregateWindowExpr, SlidingAggregateWindowExpr};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::WindowExpr;
use meridian_hyperfunctions::FramedAggregate;
use meridian_proto::time::US_PER_DAY;

use crate::functions::{is_known_aggregate, is_moving_aggregate};

type Rows = Range<usize>;

pub(crate) struct FramedFunction {
    aggregate: FramedAggregate,
    argument: Arc<dyn PhysicalExpr>,
    order: Vec<PhysicalSortExpr>,
    start: FrameEdge,
    end: FrameEdge,
}

/// An end of a frame. Distances are negative before the current row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FrameEdge {
    Unbounded,
    Rows(i128),
    /// The rows that sort as the current row does.
    Peers,
    /// A distance in the values of the one sort key.
    Values(i128),
}

/// The sort keys of a partition, as far as its edges need them.
#[derive(Default)]
struct PartitionKeys {
    peers: Vec<Rows>,
    /// The one key as a number that rises from row to row.
    numbers: Vec<Option<i128>>,
    is_time: bool,
}

impl FramedFunction {
    /// `None` if the function must be computed row by row.
    pub(crate) fn of(function: &dyn WindowExpr, input: &Schema) -> Option<Self> {
        let call = plain_aggregate(function)?;
        let [argument] = <[_; 1]>::try_from(call.expressions()).ok()?;
        let argument_type = argument.data_type(input).ok()?;
        let aggregate = FramedAggregate::find(call.fun().name(), &argument_type, call.field().data_type())?;
        if call.is_distinct() {
            return None;
        }

        let order = function.order_by().to_vec();
        let key_type = match &order[..] {
            [key] => key.expr.data_type(input).ok(),
            _ => None,
        };
        let frame = function.get_window_frame();
        let start = FrameEdge::of(&frame.start_bound, frame.units, key_type.as_ref())?;
        let end = FrameEdge::of(&frame.end_bound, frame.units, key_type.as_ref())?;
        Some(Self { aggregate, argument, order, start, end })
    }

    /// `partitions` must cover all rows, in order.
    pub(crate) fn compute(&self, rows: &RecordBatch, partitions: &[Rows]) -> Result<ArrayRef> {
        let mut frames = Vec::with_capacity(rows.num_rows());
        for partition in partitions {
            let keys = self.keys_of(&rows.slice(partition.start, partition.len()))?;
            let starts = self.start.locate(&keys, partition.len(), false);
            let ends = self.end.locate(&keys, partition.len(), true);
            let first = partition.start;
            frames.extend(starts.into_iter().zip(ends).map(|(start, end)| first + start..first + end.max(start)));
        }

        let values = self.argument.evaluate(rows)?.into_array(rows.num_rows())?;
        self.aggregate.compute(&values, &frames)
    }

    fn keys_of(&self, partition: &RecordBatch) -> Result<PartitionKeys> {
        let edges = [self.start, self.end];
        let has_values = edges.iter().any(|edge| matches!(edge, FrameEdge::Values(_)));
        let mut keys = PartitionKeys::default();
        if !has_values && !edges.contains(&FrameEdge::Peers) {
            return Ok(keys);
        }

        let columns: Vec<_> =
            self.order.iter().map(|key| key.evaluate_to_sort_column(partition)).collect::<Result<_>>()?;
        keys.peers = evaluate_partition_ranges(partition.num_rows(), &columns)?;
        if has_values {
            let numbers = cast(&columns[0].values, &DataType::Int64)?;
            let numbers: &Int64Array = numbers.as_primitive::<Int64Type>();
            // The complement reverses the order, and keeps the distances and the two infinities.
            let rising = |number: i64| i128::from(if self.order[0].options.descending { !number } else { number });
            keys.numbers = numbers.iter().map(|number| number.map(rising)).collect();
            keys.is_time = columns[0].values.data_type().is_temporal();
        }
        Ok(keys)
    }
}

impl FrameEdge {
    fn of(bound: &WindowFrameBound, units: WindowFrameUnits, key_type: Option<&DataType>) -> Option<Self> {
        let (offset, sign) = match bound {
            _ if bound.is_unbounded() => return Some(Self::Unbounded),
            WindowFrameBound::CurrentRow if units == WindowFrameUnits::Rows => return Some(Self::Rows(0)),
            WindowFrameBound::CurrentRow => return Some(Self::Peers),
            WindowFrameBound::Preceding(offset) => (offset, -1),
            WindowFrameBound::Following(offset) => (offset, 1),
        };
        match (units, offset) {
            (WindowFrameUnits::Rows, ScalarValue::UInt64(Some(rows))) => Some(Self::Rows(sign * i128::from(*rows))),
            (WindowFrameUnits::Range, _) => Some(Self::Values(sign * distance_of(offset, key_type?)?)),
            _ => None,
        }
    }

    /// For each row of a partition, the first row of its frame, or with `is_end` the first row after that frame.
    fn locate(self, keys: &PartitionKeys, count: usize, is_end: bool) -> Vec<usize> {
        match self {
            Self::Unbounded => vec![if is_end { count } else { 0 }; count],
            Self::Rows(distance) => {
                let distance = distance + i128::from(is_end);
                (0..count).map(|row| (row as i128 + distance).clamp(0, count as i128) as usize).collect()
            }
            Self::Peers => keys.locate_peers(is_end),
            Self::Values(distance) => keys.locate_values(distance, is_end),
        }
    }
}

impl PartitionKeys {
    fn locate_peers(&self, is_end: bool) -> Vec<usize> {
        let mut edges = Vec::new();
        for peers in &self.peers {
            edges.resize(peers.end, if is_end { peers.end } else { peers.start });
        }
        edges
    }

    fn locate_values(&self, distance: i128, is_end: bool) -> Vec<usize> {
        // No distance leads away from NULL or from an infinite time, so such a row has only its peers in reach.
        let mut edges = self.locate_peers(is_end);
        let is_infinite = |number: i128| self.is_time && (number == i64::MIN.into() || number == i64::MAX.into());
        let mut edge = self.numbers.iter().take_while(|number| number.is_none()).count();

        for (row, number) in self.numbers.iter().enumerate() {
            let Some(number) = number.filter(|number| !is_infinite(*number)) else { continue };
            let mut first_beyond = number + distance + i128::from(is_end);
            if self.is_time {
                // Nor does any distance lead to an infinite time. The edges would fall from one row to the next.
                first_beyond = first_beyond.clamp(i128::from(i64::MIN) + 1, i128::from(i64::MAX));
            }

            while self.numbers.get(edge).is_some_and(|next| next.is_some_and(|next| next < first_beyond)) {
                edge += 1;
            }
            edges[row] = edge;
        }
        edges
    }
}

/// An offset of RANGE in the units of its key. `None` unless it has the same length at every value.
fn distance_of(offset: &ScalarValue, key_type: &DataType) -> Option<i128> {
    match (offset, key_type) {
        (ScalarValue::Int16(Some(distance)), DataType::Int16) => Some((*distance).into()),
        (ScalarValue::Int32(Some(distance)), DataType::Int32) => Some((*distance).into()),
        (ScalarValue::Int64(Some(distance)), DataType::Int64) => Some((*distance).into()),
        (ScalarValue::IntervalMonthDayNano(Some(interval)), DataType::Timestamp(TimeUnit::Microsecond, zone)) => {
            let has_equal_days = zone.as_deref().is_none_or(|zone| matches!(zone, "UTC" | "+00:00"));
            let is_fixed = interval.months == 0 && (interval.days == 0 || has_equal_days);
            let days = i128::from(interval.days) * i128::from(US_PER_DAY);
            is_fixed.then_some(days + i128::from(interval.nanoseconds / 1000))
        }
        _ => None,
    }
}

/// The built-in aggregate of a window function that has neither FILTER nor ORDER BY of its own. The filter is private,
/// so the function is built again without one, and the two are compared as strings.
pub(crate) fn plain_aggregate(function: &dyn WindowExpr) -> Option<&AggregateFunctionExpr> {
    let any = function.as_any();
    let plain = any.downcast_ref::<PlainAggregateWindowExpr>().map(PlainAggregateWindowExpr::get_aggregate_expr);
    let sliding = any.downcast_ref::<SlidingAggregateWindowExpr>().map(SlidingAggregateWindowExpr::get_aggregate_expr);
    let aggregate = plain.or(sliding)?;
    let is_built_in = is_known_aggregate(aggregate.fun()) || is_moving_aggregate(aggregate.fun());
    if !is_built_in || !aggregate.order_bys().is_empty() {
        return None;
    }

    let call = Arc::new(aggregate.clone());
    let (keys, order, frame) = (function.partition_by(), function.order_by(), Arc::clone(function.get_window_frame()));
    let rebuilt = if frame.is_ever_expanding() {
        format!("{:?}", PlainAggregateWindowExpr::new(call, keys, order, frame, None))
    } else {
        format!("{:?}", SlidingAggregateWindowExpr::new(call, keys, order, frame, None))
    };
    (rebuilt == format!("{function:?}")).then_some(aggregate)
}
