//! The kinds of summaries, and their bytes. Users store them: a field may be added, but never change its meaning.

use datafusion::common::{DataFusionError, Result};
use meridian_proto::sqlstate::{
    DATA_EXCEPTION, INVALID_BINARY_REPRESENTATION, INVALID_PARAMETER_VALUE, UNDEFINED_FUNCTION,
};
use prost::{Message, Oneof};

use super::candle::Candle;
use super::courses::{Counter, Weighted};
use super::distinct::{Distinct, PRECISIONS};
use super::points::{Point, Points};
use super::sketch::Sketch;
use crate::aggregate::deviations::Moments;
use crate::failures::refusal;

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Summary {
    #[prost(message, tag = "1")]
    Counter(Counter),
    #[prost(message, tag = "2")]
    Weighted(Weighted),
    #[prost(message, tag = "3")]
    Statistics(Moments),
    #[prost(message, tag = "4")]
    Sketch(Sketch),
    #[prost(message, tag = "5")]
    Distinct(Distinct),
    #[prost(message, tag = "6")]
    Candle(Candle),
    #[prost(message, tag = "7")]
    Points(Points),
}

#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(oneof = "Summary", tags = "1, 2, 3, 4, 5, 6, 7")]
    summary: Option<Summary>,
}

impl Summary {
    /// Appends the summary with its length, so that several can follow one another.
    pub(super) fn write(&self, bytes: &mut Vec<u8>) {
        prost::encoding::encode_varint(self.encoded_len() as u64, bytes);
        self.encode(bytes);
    }

    /// Reads the next summary.
    pub(super) fn read(bytes: &mut &[u8]) -> Result<Self> {
        let summary = Envelope::decode_length_delimited(bytes).ok().and_then(|envelope| envelope.summary);
        let is_valid = |summary: &Self| match summary {
            Self::Sketch(sketch) => sketch.is_valid(),
            Self::Distinct(distinct) => PRECISIONS.contains(&distinct.precision),
            _ => true,
        };
        summary.filter(is_valid).ok_or_else(|| refusal(INVALID_BINARY_REPRESENTATION, "the value is not a summary"))
    }

    /// First and last point of a summary that can only be joined with its neighbours in time.
    pub(super) fn ends(&self) -> Option<(Point, Point)> {
        match self {
            Self::Counter(Counter { first, last, .. }) | Self::Weighted(Weighted { first, last, .. }) => {
                Some((*first, *last))
            }
            _ => None,
        }
    }

    pub(super) fn join(&mut self, next: Self) -> Result<()> {
        if self.ends().zip(next.ends()).is_some_and(|((_, last), (first, _))| first.time <= last.time) {
            return Err(refusal(DATA_EXCEPTION, "summaries that overlap in time cannot be rolled up"));
        }
        match (self, next) {
            (Self::Counter(own), Self::Counter(next)) => *own = own.followed_by(next),
            (Self::Weighted(own), Self::Weighted(next)) if own.is_linear == next.is_linear => {
                *own = own.followed_by(next)
            }
            (Self::Statistics(own), Self::Statistics(next)) => Moments::merge(own, next)?,
            (Self::Sketch(own), Self::Sketch(next)) if own.has_parameters_of(&next) => own.join(next),
            (Self::Distinct(own), Self::Distinct(next)) if own.precision == next.precision => {
                next.registers.into_iter().for_each(|register| own.raise(register));
            }
            (Self::Candle(own), Self::Candle(next)) => *own = own.merged(next),
            (Self::Points(own), Self::Points(next)) => own.points.extend(next.points),
            _ => {
                return Err(refusal(
                    INVALID_PARAMETER_VALUE,
                    "summaries of different kinds or parameters cannot be rolled up",
                ));
            }
        }
        Ok(())
    }

    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::Sketch(sketch) => sketch.heap_bytes(),
            Self::Distinct(distinct) => distinct.registers.capacity() * size_of::<u32>(),
            Self::Points(all) => all.points.capacity() * size_of::<Point>(),
            _ => 0,
        }
    }

    /// The error of an accessor that reads other kinds.
    pub(super) fn lacks(&self, accessor: &str) -> DataFusionError {
        let kind = match self {
            Self::Counter(_) => "countersummary",
            Self::Weighted(_) => "timeweightsummary",
            Self::Statistics(_) => "statssummary1d",
            Self::Sketch(_) => "uddsketch",
            Self::Distinct(_) => "hyperloglog",
            Self::Candle(_) => "candlestick",
            Self::Points(_) => "timevector_tstz_f64",
        };
        refusal(
            UNDEFINED_FUNCTION,
            format!("function {}({kind}) does not exist", accessor.trim_start_matches("stats_")),
        )
    }
}
