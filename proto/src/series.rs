//! The series columns of a hypertable: segments are sorted by them, and then by time. No answer depends on this order.

use crate::ids::ColumnId;
use crate::time::TimeUs;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesLayout {
    /// Empty for rows that are sorted by time alone.
    pub columns: Vec<ColumnId>,
    pub reason: SeriesReason,
    /// Start of the oldest chunks whose uncompressed segments are rewritten into this order.
    pub since: TimeUs,
}

/// The rule that gave the series columns. Earlier rules take precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesReason {
    SegmentBy,
    SpaceKey,
    /// The other columns of a unique key with the time.
    UniqueKey,
    /// The columns before the time in an index.
    Index,
    /// The columns that tell apart the rows of one time.
    RepeatedTimes,
    /// The column in whose order the rows encode smallest.
    Size,
}

impl SeriesLayout {
    /// The layout of `segmentby = ''`.
    pub const BY_TIME_ALONE: Self =
        Self { columns: Vec::new(), reason: SeriesReason::SegmentBy, since: TimeUs::NEG_INFINITY };
}

impl SeriesReason {
    /// Whether a data node chose the columns, and not a user.
    #[must_use]
    pub fn is_automatic(self) -> bool {
        !matches!(self, Self::SegmentBy | Self::SpaceKey)
    }

    /// The reason as `meridian_information.layouts` shows it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::SegmentBy => "segmentby",
            Self::SpaceKey => "space key",
            Self::UniqueKey => "unique key",
            Self::Index => "index",
            Self::RepeatedTimes => "repeated times",
            Self::Size => "size",
        }
    }
}
