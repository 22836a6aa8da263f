//! Continuous aggregates.

use arrow::datatypes::IntervalMonthDayNano;

use super::{ConvertError, error, required};
use crate::continuous::{BucketSpec, ContinuousView, RefreshState};
use crate::ids::{TableId, Ts};
use crate::time::{TimeRange, TimeUs};
use crate::wire;

impl From<ContinuousView> for wire::Continuous {
    fn from(continuous: ContinuousView) -> Self {
        let BucketSpec { width, is_monthly, origin, offset, zone } = continuous.bucketing;
        Self {
            materialization: continuous.materialization.0,
            source: continuous.source.0,
            is_real_time: continuous.is_real_time,
            progress: Some(continuous.refresh_state.into()),
            width,
            is_monthly,
            origin: origin.map(|origin| origin.0),
            offset: offset.map(|by| wire::Interval { months: by.months, days: by.days, nanoseconds: by.nanoseconds }),
            zone,
        }
    }
}

impl TryFrom<wire::Continuous> for ContinuousView {
    type Error = ConvertError;

    fn try_from(wire: wire::Continuous) -> Result<Self, ConvertError> {
        if wire.width <= 0 {
            return error("bucket width is not positive");
        }
        Ok(Self {
            materialization: TableId(wire.materialization),
            source: TableId(wire.source),
            is_real_time: wire.is_real_time,
            refresh_state: required(wire.progress, "refresh state of an aggregate")?.into(),
            bucketing: BucketSpec {
                width: wire.width,
                is_monthly: wire.is_monthly,
                origin: wire.origin.map(TimeUs),
                offset: wire.offset.map(|by| IntervalMonthDayNano::new(by.months, by.days, by.nanoseconds)),
                zone: wire.zone,
            },
        })
    }
}

impl From<RefreshState> for wire::RefreshProgress {
    fn from(state: RefreshState) -> Self {
        let stale = state.stale.ranges().map(|range| wire::StaleRange { start: range.start.0, end: range.end.0 });
        let (snapshot, watermark) = (state.snapshot.0, state.watermark.0);
        Self { revision: state.revision, snapshot, watermark, stale: stale.collect() }
    }
}

impl From<wire::RefreshProgress> for RefreshState {
    fn from(wire: wire::RefreshProgress) -> Self {
        let stale = wire.stale.iter().map(|range| TimeRange { start: TimeUs(range.start), end: TimeUs(range.end) });
        let (snapshot, watermark) = (Ts(wire.snapshot), TimeUs(wire.watermark));
        Self { revision: wire.revision, snapshot, watermark, stale: stale.collect() }
    }
}
