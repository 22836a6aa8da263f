//! The offsets of window frames, also those that come from a subquery or an outer row.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef};
use arrow::compute::{SortColumn, SortOptions};
use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::window_state::WindowFrameContext;
use datafusion::logical_expr::{SortExpr, WindowFrame, WindowFrameBound, WindowFrameUnits};
use meridian_fragment::{FrameEdges, ZonedOffset, has_time_offset};
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{INVALID_PRECEDING_OR_FOLLOWING_SIZE, NULL_VALUE_NOT_ALLOWED};
use meridian_proto::types::NUMERIC_DIGITS_MAX;

const DAY_NS: i128 = 86_400_000_000_000;
const MONTH_DAYS_MIN: i128 = 28;

/// A frame whose offsets are arguments of its function. All rows of a partition have the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ComputedFrame {
    /// The frame, with a zero for each offset.
    template: WindowFrame,
    directions: Vec<SortOptions>,
}

impl ComputedFrame {
    pub(crate) fn new(template: WindowFrame, order: &[SortExpr]) -> Self {
        Self { template, directions: order.iter().map(|key| SortOptions::new(!key.asc, key.nulls_first)).collect() }
    }

    pub(super) fn offset_count(&self) -> usize {
        let bounds = [&self.template.start_bound, &self.template.end_bound];
        bounds.into_iter().filter(|bound| !bound.is_unbounded() && **bound != WindowFrameBound::CurrentRow).count()
    }

    /// The frame of each row of a partition.
    pub(super) fn ranges(&self, offsets: &[ArrayRef], keys: &[ArrayRef]) -> Result<Vec<Range<usize>>, SqlError> {
        let rows = offsets[0].len();
        let mut frame = self.template.clone();
        let mut offsets = offsets.iter();
        for (bound, side) in [(&mut frame.start_bound, "starting"), (&mut frame.end_bound, "ending")] {
            if let WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset) = bound
                && !offset.is_null()
                && let Some(values) = offsets.next().filter(|_| rows > 0)
            {
                let computed = checked_offset(&ScalarValue::try_from_array(values, 0)?, frame.units, side)?;
                *offset = match (ZonedOffset::of(offset), computed) {
                    (Some(zoned), ScalarValue::IntervalMonthDayNano(Some(interval))) => {
                        ZonedOffset { interval, ..zoned }.to_scalar()?
                    }
                    (_, computed) => computed,
                };
            }
        }

        if let [key] = keys
            && has_time_offset(&frame, key.data_type())
            && let Some(edges) = FrameEdges::of(&frame, Some(key.data_type()))
        {
            let key = SortColumn { values: Arc::clone(key), options: Some(self.directions[0]) };
            return Ok(edges.locate(&[key], std::slice::from_ref(&(0..rows)))?);
        }

        let mut context = WindowFrameContext::new(Arc::new(frame), self.directions.clone());
        let mut ranges = Vec::with_capacity(rows);
        for row in 0..rows {
            ranges.push(context.calculate_range(keys, ranges.last().unwrap_or(&(0..0)), rows, row)?);
        }
        Ok(ranges)
    }
}

/// Whether an offset has days or months, whose lengths depend on the time zone.
pub(crate) fn has_calendar_offset(frame: &WindowFrame) -> bool {
    [&frame.start_bound, &frame.end_bound].into_iter().any(|bound| match bound {
        WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset) => {
            matches!(offset, ScalarValue::IntervalMonthDayNano(Some(span)) if span.months != 0 || span.days != 0)
        }
        WindowFrameBound::CurrentRow => false,
    })
}

pub(crate) fn count_in_zone(frame: &mut WindowFrame, zone: &str) -> Result<(), SqlError> {
    for bound in [&mut frame.start_bound, &mut frame.end_bound] {
        if let WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset) = bound
            && let ScalarValue::IntervalMonthDayNano(Some(interval)) = *offset
        {
            *offset = ZonedOffset { interval, zone: zone.to_owned() }.to_scalar()?;
        }
    }
    Ok(())
}

/// Whether a frame may start after its end. Such a frame is empty, and DataFusion's own operators reject it.
pub(crate) fn may_be_inverted(frame: &WindowFrame) -> bool {
    let (far, near) = match (&frame.start_bound, &frame.end_bound) {
        (WindowFrameBound::Preceding(far), WindowFrameBound::Preceding(near))
        | (WindowFrameBound::Following(near), WindowFrameBound::Following(far)) => (far, near),
        _ => return false,
    };
    if far.is_null() || near.is_null() {
        return false;
    }
    if far < near {
        return true;
    }

    // Intervals compare field by field, which is not the order of their lengths.
    let (ScalarValue::IntervalMonthDayNano(Some(far)), ScalarValue::IntervalMonthDayNano(Some(near))) = (far, near)
    else {
        return false;
    };
    let months = i128::from(far.months) - i128::from(near.months);
    let days = months * MONTH_DAYS_MIN + i128::from(far.days) - i128::from(near.days);
    days * DAY_NS + i128::from(far.nanoseconds) < i128::from(near.nanoseconds)
}

/// An offset in the type that DataFusion takes. `side` is "starting" or "ending".
pub(crate) fn checked_offset(
    value: &ScalarValue,
    units: WindowFrameUnits,
    side: &str,
) -> Result<ScalarValue, SqlError> {
    let zero = ScalarValue::new_zero(&value.data_type())?;
    let length = |value: &ScalarValue| match value {
        ScalarValue::IntervalMonthDayNano(Some(span)) => {
            let days = i128::from(span.months) * 30 + i128::from(span.days);
            ScalarValue::Decimal128(Some(days * DAY_NS + i128::from(span.nanoseconds)), NUMERIC_DIGITS_MAX, 0)
        }
        other => other.clone(),
    };
    let rejected = |message: String| Err(SqlError::new(INVALID_PRECEDING_OR_FOLLOWING_SIZE, message));
    let is_nan = matches!(value, ScalarValue::Float64(Some(offset)) if offset.is_nan());
    match (units, is_nan || length(value) < length(&zero)) {
        _ if value.is_null() => {
            Err(SqlError::new(NULL_VALUE_NOT_ALLOWED, format!("frame {side} offset must not be null")))
        }
        (WindowFrameUnits::Range, true) => {
            rejected("invalid preceding or following size in window function".to_owned())
        }
        (WindowFrameUnits::Range, false) => Ok(value.clone()),
        (_, true) => rejected(format!("frame {side} offset must not be negative")),
        (_, false) => Ok(value.cast_to(&DataType::UInt64)?),
    }
}
