//! The kinds of summaries, and their bytes. Users store them: a field may be added, but never change its meaning.

use datafusion::common::{DataFusionError, Result};
use meridian_builtins::failures::function_error;
use meridian_proto::sqlstate::{
    DATA_EXCEPTION, INVALID_BINARY_REPRESENTATION, INVALID_PARAMETER_VALUE, UNDEFINED_FUNCTION,
};
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use prost::{Message, Oneof};

use super::candle::CandlestickSummary;
use super::counters::{CounterAgg, TimeWeightAgg};
use super::extremes::ExtremeValues;
use super::frequencies::FrequencySketch;
use super::heartbeats::{HeartbeatSummary, LiveRange};
use super::hyperloglog::HllSketch;
use super::points::{PointSeries, SummaryBounds, TimePoint};
use super::sketch::PercentileSketch;
use super::state_rows::StateRows;
use super::states::StateTimeline;
use super::statistics::{BivariateStats, UnivariateStats};
use super::tdigest::TDigestSketch;

/// The start of a summary as TimescaleDB's toolkit writes it. No message of ours has such a first tag.
pub(super) const TOOLKIT_TEXT: &[u8] = b"(version:1,";
/// The first byte of a message with a sketch: its tag, above the three bits that stand for a message.
const SKETCH_KEY: u8 = 4 << 3 | 2;

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum ToolkitSummary {
    #[prost(message, tag = "1")]
    Counter(CounterAgg),
    #[prost(message, tag = "2")]
    Weighted(TimeWeightAgg),
    #[prost(message, tag = "3")]
    Statistics(UnivariateStats),
    #[prost(message, tag = "4")]
    Sketch(PercentileSketch),
    #[prost(message, tag = "5")]
    Distinct(HllSketch),
    #[prost(message, tag = "6")]
    Candle(CandlestickSummary),
    #[prost(message, tag = "7")]
    Points(PointSeries),
    #[prost(message, tag = "8")]
    Pairs(BivariateStats),
    #[prost(message, tag = "9")]
    Digest(TDigestSketch),
    #[prost(message, tag = "10")]
    Timeline(StateTimeline),
    /// The unsorted rows of an unfinished `state_agg`.
    #[prost(message, tag = "11")]
    StateRows(StateRows),
    #[prost(message, tag = "12")]
    Heartbeats(HeartbeatSummary),
    #[prost(message, tag = "13")]
    Extremes(ExtremeValues),
    #[prost(message, tag = "14")]
    Frequencies(FrequencySketch),
}

#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(oneof = "ToolkitSummary", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14")]
    summary: Option<ToolkitSummary>,
}

impl ToolkitSummary {
    /// Appends the summary with its length, so that several can follow one another.
    pub(super) fn write(&self, bytes: &mut Vec<u8>) {
        if let Self::Sketch(sketch) = self {
            return write_sketch(sketch, bytes);
        }

        let length = self.encoded_len();
        encode_varint(length as u64, bytes);
        bytes.reserve(length);
        self.encode(bytes);
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write(&mut bytes);
        bytes
    }

    /// Reads the next summary.
    pub(super) fn read(bytes: &mut &[u8]) -> Result<Self> {
        let summary = if bytes.starts_with(TOOLKIT_TEXT) {
            std::str::from_utf8(std::mem::take(bytes)).ok().and_then(TDigestSketch::parse).map(Self::Digest)
        } else if let Some((sketch, rest)) = read_sketch(bytes) {
            *bytes = rest;
            Some(Self::Sketch(sketch))
        } else {
            Envelope::decode_length_delimited(bytes).ok().and_then(|envelope| envelope.summary)
        };
        let is_valid = |summary: &Self| match summary {
            Self::Sketch(sketch) => sketch.is_valid(),
            Self::Distinct(distinct) => distinct.is_valid(),
            Self::Digest(digest) => digest.is_valid(),
            Self::Timeline(timeline) => !timeline.periods.is_empty(),
            Self::StateRows(rows) => !rows.is_empty(),
            Self::Heartbeats(heartbeats) => heartbeats.live.windows(2).all(|pair| pair[0].end < pair[1].start),
            _ => true,
        };
        summary
            .filter(is_valid)
            .ok_or_else(|| function_error(INVALID_BINARY_REPRESENTATION, "the value is not a summary"))
    }

    /// First and last time of a summary that can only be joined with its neighbours in time.
    pub(super) fn ends(&self) -> Option<(i64, i64)> {
        match self {
            Self::Timeline(timeline) => timeline.ends(),
            _ => self.end_points().map(|(first, last)| (first.time, last.time)),
        }
    }

    pub(super) fn end_points(&self) -> Option<(TimePoint, TimePoint)> {
        match self {
            Self::Counter(CounterAgg { first, last, .. }) | Self::Weighted(TimeWeightAgg { first, last, .. }) => {
                Some((*first, *last))
            }
            _ => None,
        }
    }

    pub(super) fn join(&mut self, next: Self) -> Result<()> {
        // A timeline counts no points, so it may begin where another ends.
        let may_touch = matches!(self, Self::Timeline(_));
        if self
            .ends()
            .zip(next.ends())
            .is_some_and(|((_, last), (first, _))| first < last || first == last && !may_touch)
        {
            return Err(function_error(DATA_EXCEPTION, "summaries that overlap in time cannot be rolled up"));
        }
        match (self, next) {
            (Self::Counter(own), Self::Counter(next)) if own.is_gauge == next.is_gauge => *own = own.followed_by(&next),
            (Self::Weighted(own), Self::Weighted(next)) if own.is_linear == next.is_linear => {
                *own = own.followed_by(next)
            }
            (Self::Statistics(own), Self::Statistics(next)) => *own = own.merged(next)?,
            (Self::Pairs(own), Self::Pairs(next)) => *own = own.merged(next)?,
            (Self::Digest(own), Self::Digest(next)) if own.size == next.size => own.join(next),
            (Self::Timeline(own), Self::Timeline(next)) if own.has_integers() == next.has_integers() => {
                own.extend(next.periods)
            }
            (Self::StateRows(own), Self::StateRows(next)) => own.join(next),
            (Self::Sketch(own), Self::Sketch(next)) if own.has_parameters_of(&next) => own.join(next),
            (Self::Distinct(own), Self::Distinct(next)) if own.has_parameters_of(&next) => own.join(next),
            (Self::Heartbeats(own), Self::Heartbeats(next)) if own.liveness == next.liveness => own.join(next),
            (Self::Extremes(own), Self::Extremes(next)) if own.has_parameters_of(&next) => own.extend(next.entries),
            (Self::Frequencies(own), Self::Frequencies(next)) if (own.wanted, own.skew) == (next.wanted, next.skew) => {
                own.join(next)
            }
            (Self::Candle(own), Self::Candle(next)) => *own = own.merged(next),
            (Self::Points(own), Self::Points(next)) => {
                own.points.extend(next.points);
                own.bounds = SummaryBounds::around(own.bounds, next.bounds);
            }
            _ => {
                return Err(function_error(
                    INVALID_PARAMETER_VALUE,
                    "summaries of different kinds or parameters cannot be rolled up",
                ));
            }
        }
        Ok(())
    }

    /// Drops the state that only speeds up merging.
    pub(super) fn compact(&mut self) {
        match self {
            Self::Digest(digest) => digest.compress(),
            Self::Extremes(extremes) => extremes.compact(),
            Self::Frequencies(frequencies) => frequencies.compact(),
            _ => {}
        }
    }

    pub(super) fn has_only_nulls(&self) -> bool {
        matches!(self, Self::Statistics(stats) | Self::Pairs(BivariateStats { x: stats, .. }) if stats.count == 0.0)
    }

    /// The memory outside of the value, unless it is that of a timeline, which takes long to count.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::Sketch(sketch) => sketch.heap_bytes(),
            Self::Distinct(distinct) => distinct.heap_bytes(),
            Self::Heartbeats(heartbeats) => heartbeats.live.capacity() * size_of::<LiveRange>(),
            Self::Extremes(extremes) => extremes.heap_bytes(),
            Self::Frequencies(frequencies) => frequencies.heap_bytes(),
            Self::Points(all) => all.points.capacity() * size_of::<TimePoint>(),
            Self::Digest(digest) => digest.heap_bytes(),
            Self::StateRows(rows) => rows.heap_bytes(),
            _ => 0,
        }
    }

    /// The toolkit's name for this kind.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Counter(CounterAgg { is_gauge: true, .. }) => "gaugesummary",
            Self::Counter(_) => "countersummary",
            Self::Weighted(_) => "timeweightsummary",
            Self::Statistics(_) => "statssummary1d",
            Self::Pairs(_) => "statssummary2d",
            Self::Sketch(_) => "uddsketch",
            Self::Digest(_) => "tdigest",
            Self::Distinct(_) => "hyperloglog",
            Self::Candle(_) => "candlestick",
            Self::Points(_) => "timevector_tstz_f64",
            Self::Timeline(_) => "stateagg",
            Self::StateRows(_) => "internal",
            Self::Heartbeats(_) => "heartbeatagg",
            Self::Extremes(extremes) => extremes.type_name(),
            Self::Frequencies(_) => "spacesavingaggregate",
        }
    }

    /// The error of an accessor that reads other kinds.
    pub(super) fn lacks(&self, accessor: &str) -> DataFusionError {
        let (accessor, kind) = (accessor.trim_start_matches("stats_"), self.type_name());
        function_error(UNDEFINED_FUNCTION, format!("function {accessor}({kind}) does not exist"))
    }
}

fn write_sketch(sketch: &PercentileSketch, bytes: &mut Vec<u8>) {
    let length = sketch.count_bytes();
    encode_varint((1 + encoded_len_varint(length as u64) + length) as u64, bytes);
    bytes.push(SKETCH_KEY);
    encode_varint(length as u64, bytes);
    sketch.write_fields(bytes);
}

/// The next summary and the bytes after it, if it is a sketch and nothing else.
fn read_sketch(mut bytes: &[u8]) -> Option<(PercentileSketch, &[u8])> {
    let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
    let (envelope, rest) = bytes.split_at_checked(length)?;

    let mut fields = envelope.strip_prefix(&[SKETCH_KEY])?;
    if decode_varint(&mut fields).ok()? != fields.len() as u64 {
        return None;
    }
    Some((PercentileSketch::read_fields(fields)?, rest))
}
