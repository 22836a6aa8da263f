//! `first_value`, `last_value` and `nth_value` for many frames at once.

use std::ops::Range;

use arrow::array::{Array, ArrayRef, UInt64Array, new_null_array};
use arrow::compute::{interleave, take};
use arrow::datatypes::{DataType, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_plan::WindowExpr;
use datafusion::physical_plan::windows::WindowUDFExpr;

use crate::frame_edges::FrameEdges;
use crate::frameless::plain_call;
use crate::frames::key_type_of;

type Rows = Range<usize>;

/// The positions of the arrays from which results are taken.
const HELD: usize = 0;
const CARRIED: usize = 1;
const NULL: usize = 2;

pub(crate) struct FramePick {
    place: FramePlace,
    has_moving_start: bool,
    /// The result for the rest of the partition with which the held rows begin. Its own row need not be held then.
    carried: Option<ArrayRef>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FramePlace {
    /// So many rows after the first one.
    AfterFirst(usize),
    Last,
}

impl FramePick {
    /// `None` for another call, and for values without a fixed width: a long one could be repeated for each row.
    pub(crate) fn of(function: &dyn WindowExpr, input: &Schema) -> Option<(FrameEdges, Self)> {
        let call = plain_call(function)?;
        let place = FramePlace::of(call)?;
        let value_type = call.args().first()?.data_type(input).ok()?;
        if !value_type.is_primitive() && value_type != DataType::Boolean {
            return None;
        }

        let edges = FrameEdges::of(function.get_window_frame(), key_type_of(function, input).as_ref())?;
        let has_moving_start = edges.has_moving_start();
        Some((edges, Self { place, has_moving_start, carried: None }))
    }

    /// The value that each frame has at the wanted place.
    pub(crate) fn compute(&self, values: &ArrayRef, frames: &[Rows]) -> Result<ArrayRef> {
        let sources: Vec<(usize, usize)> = frames.iter().map(|frame| self.source_of(frame)).collect();
        let null = new_null_array(values.data_type(), 1);
        let carried = self.carried.as_ref().unwrap_or(&null);
        Ok(interleave(&[values.as_ref(), carried.as_ref(), null.as_ref()], &sources)?)
    }

    /// [`Self::compute`] for the next frames of a stream, of which there is at least one.
    pub(crate) fn advance(&mut self, values: &ArrayRef, frames: &[Rows]) -> Result<ArrayRef> {
        let results = self.compute(values, frames)?;

        let last = frames.len() - 1;
        let (source, _) = self.source_of(&frames[last]);
        let is_settled = !self.has_moving_start && self.place != FramePlace::Last && source != NULL;
        // A slice would keep all results in memory.
        self.carried =
            if is_settled { Some(take(&results, &UInt64Array::from(vec![last as u64]), None)?) } else { None };
        Ok(results)
    }

    /// The array and the row that have a frame's result.
    fn source_of(&self, frame: &Rows) -> (usize, usize) {
        if self.carried.is_some() && frame.start == 0 {
            return (CARRIED, 0);
        }
        self.place.row_in(frame).map_or((NULL, 0), |row| (HELD, row))
    }

    /// Whether later frames may need the first rows of the last one.
    pub(crate) fn needs_start(&self) -> bool {
        self.has_moving_start || (self.place != FramePlace::Last && self.carried.is_none())
    }
}

impl FramePlace {
    fn of(call: &WindowUDFExpr) -> Option<Self> {
        match (call.fun().name(), call.args()) {
            ("first_value", [_]) => Some(Self::AfterFirst(0)),
            ("last_value", [_]) => Some(Self::Last),
            ("nth_value", [_, number]) => match number.downcast_ref::<Literal>()?.value() {
                ScalarValue::Int64(Some(number @ 1..)) => usize::try_from(*number - 1).ok().map(Self::AfterFirst),
                _ => None,
            },
            _ => None,
        }
    }

    fn row_in(self, frame: &Rows) -> Option<usize> {
        match self {
            Self::AfterFirst(count) => frame.clone().nth(count),
            Self::Last => frame.clone().next_back(),
        }
    }
}
