//! The request of a reader to a chunk, and the value types that pruning works with.

use meridian_proto::{ChunkId, ColumnId, CommandId, Epoch, TransactionId, Ts};

/// Most rows in one batch of a scan.
pub const BATCH_ROWS_MAX: usize = 8192;

/// A read of one chunk at one snapshot.
#[derive(Clone, Debug)]
pub struct Scan {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub snapshot: Ts,
    /// Positions in the table's schema, in the order in which the columns are returned.
    pub columns: Vec<usize>,
    /// Ranges of values, for pruning only: rows outside of them may be returned.
    pub bounds: Vec<Bound>,
    /// Alternatives, as from `IN (...)`: a row must meet one bound of each list. For pruning only, too.
    pub any_of: Vec<Vec<Bound>>,
    /// The reader's own transaction: stages of its commands below this one are visible.
    pub own: Option<(TransactionId, CommandId)>,
    /// Commit timestamps that the reader learned from holders, for stages that are undecided here.
    pub resolved: Vec<(TransactionId, Ts)>,
    pub batch_rows: usize,
}

/// A search for the rows at the ends of series. The answer contains the least and the greatest time of each key, with
/// all rows that have it. More rows may be returned, and rows of one key may come from several places.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Series {
    /// Columns that identify a series, by positions in the table's schema. Segments that are not sorted by them are
    /// read whole.
    pub key: Vec<usize>,
    /// Position of the time column.
    pub time: usize,
    pub ends: Ends,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ends {
    pub first: bool,
    pub last: bool,
}

impl Ends {
    /// Any row of each series.
    pub const ANY: Self = Self { first: false, last: false };
}

/// An aggregation. A group has one key and one bucket of time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Buckets {
    /// Grouping columns, by positions in the table's schema. A segment that is not sorted by all of them is read row by
    /// row.
    pub key: Vec<usize>,
    /// Position of the time column.
    pub time: usize,
    /// `None`: all time is one bucket.
    pub grid: Option<Grid>,
    pub measures: Vec<Measure>,
    /// Limit to the groups at one end of time.
    pub top: Option<Top>,
}

/// Buckets of equal width, in the time column's unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grid {
    pub width: i64,
    pub origin: i64,
}

/// A value to compute for each group. Columns are positions in the table's schema and have numbers or times; only
/// `Count` takes any type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Measure {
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
pub struct Top {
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

/// A range that a column's value must lie in, both ends included. NULL lies in no range.
#[derive(Clone, Debug, PartialEq)]
pub struct Bound {
    /// Position in the table's schema.
    pub column: usize,
    pub min: Option<Value>,
    pub max: Option<Value>,
}

/// A value in the form that zone maps use.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Integers, dates, times, timestamps, booleans, as in the Arrow array.
    Int(i64),
    Float(f64),
    /// Text, uuid, bytea.
    Bytes(Vec<u8>),
    /// Unscaled value, at the column's scale.
    Decimal(i128),
}

/// How a chunk's rows are ordered in segments: by series, then time, then arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SortKey {
    pub segment_by: Vec<ColumnId>,
    pub time: Option<ColumnId>,
}

/// Counters of one scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanStatistics {
    /// Rows examined, whether the reader sees them or not.
    pub rows_scanned: u64,
    pub rows_returned: u64,
    pub segments_scanned: u64,
    pub segments_pruned: u64,
    pub row_groups_scanned: u64,
    pub row_groups_pruned: u64,
    pub bytes_read: u64,
}
