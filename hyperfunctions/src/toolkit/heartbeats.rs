//! `heartbeat_agg`: the times at which something was alive. Each heartbeat proves that for a fixed length of time.

use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use prost::Message;

/// From the start to before the end.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct LiveRange {
    #[prost(sfixed64, tag = "1")]
    pub start: i64,
    #[prost(sfixed64, tag = "2")]
    pub end: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct HeartbeatSummary {
    /// The time that the summary stands for.
    #[prost(message, required, tag = "1")]
    pub covered: LiveRange,
    /// Microseconds that a heartbeat lasts.
    #[prost(int64, tag = "2")]
    pub liveness: i64,
    /// Sorted, with gaps between them. The last one may reach beyond the covered time, into the next summary.
    #[prost(message, repeated, tag = "3")]
    pub live: Vec<LiveRange>,
}

impl LiveRange {
    pub(super) fn length(self) -> i64 {
        self.end.saturating_sub(self.start)
    }
}

impl HeartbeatSummary {
    pub(super) fn try_new(covered: LiveRange, liveness: i64, mut times: Vec<i64>) -> Result<Self> {
        if liveness <= 0 {
            return Err(invalid("the liveness of a heartbeat must be positive"));
        }
        times.sort_unstable();
        let mut heartbeats = Self { covered, liveness, live: Vec::new() };
        for start in times {
            if !(covered.start..covered.end).contains(&start) {
                return Err(invalid("each heartbeat must lie within agg_duration after agg_start"));
            }
            heartbeats.add(LiveRange { start, end: start.saturating_add(liveness) });
        }
        Ok(heartbeats)
    }

    fn add(&mut self, span: LiveRange) {
        let first = self.live.partition_point(|known| known.end < span.start);
        let count = self.live[first..].partition_point(|known| known.start <= span.end);
        let around = |all: LiveRange, known: &LiveRange| LiveRange {
            start: all.start.min(known.start),
            end: all.end.max(known.end),
        };
        let joined = self.live[first..first + count].iter().fold(span, around);
        self.live.splice(first..first + count, [joined]);
    }

    pub(super) fn join(&mut self, other: Self) {
        self.covered.start = self.covered.start.min(other.covered.start);
        self.covered.end = self.covered.end.max(other.covered.end);
        other.live.into_iter().for_each(|span| self.add(span));
    }

    pub(super) fn live_ranges(&self) -> impl Iterator<Item = LiveRange> {
        self.live.iter().map(|span| LiveRange { end: span.end.min(self.covered.end), ..*span })
    }

    pub(super) fn dead_ranges(&self) -> impl Iterator<Item = LiveRange> {
        let starts = [self.covered.start].into_iter().chain(self.live.iter().map(|span| span.end));
        let ends = self.live.iter().map(|span| span.start).chain([self.covered.end]);
        starts.zip(ends).map(|(start, end)| LiveRange { start, end }).filter(|gap| gap.start < gap.end)
    }

    pub(super) fn is_live_at(&self, time: i64) -> Result<bool> {
        if !(self.covered.start..=self.covered.end).contains(&time) {
            return Err(invalid("the time is outside the range of the heartbeat_agg"));
        }
        Ok(self.live_ranges().any(|span| (span.start..span.end).contains(&time)))
    }

    /// Adds the time for which the last heartbeat of an earlier summary lasts into this one.
    pub(super) fn interpolate(&mut self, earlier: &Self) -> Result<()> {
        if earlier.covered.end > self.covered.start {
            return Err(invalid("the previous heartbeat_agg must end before this one starts"));
        }
        if let Some(last) = earlier.live.last().filter(|last| last.end > self.covered.start) {
            self.add(LiveRange { start: self.covered.start, end: last.end });
        }
        Ok(())
    }

    pub(super) fn trim(&mut self, to: LiveRange) -> Result<()> {
        if to.start < self.covered.start || to.end > self.covered.end || to.start > to.end {
            return Err(invalid("a heartbeat_agg cannot be trimmed to a time that it does not cover"));
        }
        let end_max = to.end.saturating_add(self.liveness);
        self.live.retain_mut(|span| {
            *span = LiveRange { start: span.start.max(to.start), end: span.end.min(end_max) };
            span.start < span.end.min(to.end)
        });
        self.covered = to;
        Ok(())
    }
}

fn invalid(message: &str) -> datafusion::common::DataFusionError {
    function_error(INVALID_PARAMETER_VALUE, message)
}
