//! The requests that a scan strategy can make of a shard, beyond plain rows. Plans and the engine share these types.

use arrow::compute::SortOptions;

/// A search for the rows at the ends of series. The answer contains the earliest or latest rows of each key, and
/// all rows that share a time with them. More rows may be returned, and rows of one key may come from several places.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesEndsQuery {
    /// Columns that identify a series, by positions in the table's schema. Segments that are not sorted by them are
    /// read whole.
    pub key: Vec<usize>,
    /// Position of the time column.
    pub time: usize,
    pub ends: SeriesEndSelection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SeriesEndSelection {
    pub first: bool,
    pub last: bool,
    /// Number of rows at each of these ends.
    pub rows: usize,
}

impl SeriesEndSelection {
    /// Any row of each series.
    pub const ANY: Self = Self { first: false, last: false, rows: 1 };
    /// Most rows at an end. A row group seldom has more rows of one series, so a search would skip none.
    pub const ROWS_MAX: usize = 1024;
}

/// An aggregation. A group has one key and one bucket of time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketQuery {
    /// Grouping columns, by positions in the table's schema. A segment that is not sorted by all of them is read row by
    /// row.
    pub key: Vec<usize>,
    /// Position of the time column.
    pub time: usize,
    /// `None`: all time is one bucket.
    pub grid: Option<TimeGrid>,
    /// The times whose buckets are groups, both ends included. Rows beside a bucket with other times stay rows.
    pub times: (i64, i64),
    pub measures: Vec<BucketMeasure>,
    /// Limit to the groups at one end of time.
    pub top: Option<BucketLimit>,
}

/// Buckets of equal width, in the time column's unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeGrid {
    pub width: i64,
    pub origin: i64,
}

/// A value to compute for each group. Columns are positions in the table's schema and have numbers or times; only
/// `Count` takes any type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BucketMeasure {
    Rows,
    /// Rows that are not NULL in the column.
    Count(usize),
    /// Sum of the values; floats are added in no particular order.
    Sum(usize),
    Min(usize),
    Max(usize),
    /// The value of the row with the least time, NULL or not.
    First(usize),
    FirstTime,
    Last(usize),
    LastTime,
}

/// The `count` newest buckets, or the oldest ones, with all of their groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketLimit {
    pub count: usize,
    pub newest: bool,
}

/// One column of an order, by position in the table's schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortColumn {
    pub column: usize,
    pub descending: bool,
    pub nulls_first: bool,
}

/// An aggregate over all rows of a table that lie within a scan's bounds. Columns by position in the table's schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SummaryAggregate {
    Rows,
    /// Rows that are not NULL in the column.
    Count(usize),
    Min(usize),
    Max(usize),
}

impl BucketMeasure {
    #[must_use]
    pub fn column(self) -> Option<usize> {
        match self {
            Self::Rows | Self::FirstTime | Self::LastTime => None,
            Self::Count(column) | Self::Sum(column) | Self::Min(column) => Some(column),
            Self::Max(column) | Self::First(column) | Self::Last(column) => Some(column),
        }
    }
}

impl BucketLimit {
    /// Whether the group that begins at `start` is wanted, if `cut` is the last wanted bucket.
    #[must_use]
    pub fn holds(self, cut: i64, start: i64) -> bool {
        if self.newest { start >= cut } else { start <= cut }
    }
}

impl SummaryAggregate {
    #[must_use]
    pub fn column(self) -> Option<usize> {
        match self {
            Self::Rows => None,
            Self::Count(column) | Self::Min(column) | Self::Max(column) => Some(column),
        }
    }
}

impl SortColumn {
    #[must_use]
    pub fn options(self) -> SortOptions {
        SortOptions { descending: self.descending, nulls_first: self.nulls_first }
    }
}
