//! The request of a reader to a chunk, and the value types that pruning works with.

pub use meridian_proto::scan_requests::{
    BucketLimit, BucketMeasure, BucketQuery, SeriesEndSelection, SeriesEndsQuery, SortColumn, TimeGrid,
};
use meridian_proto::uuidv7::Uuid;
use meridian_proto::{ChunkId, ColumnId, CommandId, Epoch, TransactionId, Ts};

/// Most rows in one batch of a scan.
pub const BATCH_ROWS_MAX: usize = 8192;
/// Most rows of a batch while somebody waits for a write: the plan's work on a longer batch would delay the write.
const ROWS_BESIDE_WRITES: usize = 2048;

/// A read of one chunk at one snapshot.
#[derive(Clone, Debug)]
pub struct ScanSpec {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub snapshot: Ts,
    /// Positions in the table's schema, in the order in which the columns are returned.
    pub columns: Vec<usize>,
    /// Ranges of values, for pruning only: rows outside of them may be returned.
    pub bounds: Vec<ValueBound>,
    /// Alternatives, as from `IN (...)`: a row must meet one bound of each list. For pruning only, too.
    pub any_of: Vec<Vec<ValueBound>>,
    /// The reader's own transaction: write intents of its commands below this one are visible.
    pub own: Option<(TransactionId, CommandId)>,
    /// Commit timestamps that the reader learned from commit records, for write intents that are unresolved here.
    pub resolved: Vec<(TransactionId, Ts)>,
    pub batch_rows: usize,
}

/// A range that a column's value must lie in, both ends included. NULL lies in no range.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueBound {
    /// Position in the table's schema.
    pub column: usize,
    pub min: Option<ZoneValue>,
    pub max: Option<ZoneValue>,
}

/// A value in the form that zone maps use.
#[derive(Clone, Debug, PartialEq)]
pub enum ZoneValue {
    /// Integers, dates, times, timestamps, booleans, as in the Arrow array.
    Int(i64),
    Float(f64),
    /// Text, uuid, bytea.
    Bytes(Vec<u8>),
    /// Unscaled value, at the column's scale.
    Decimal(i128),
}

impl ZoneValue {
    /// The number that [`meridian_proto::row_hash::numbers_of_times`] gives for a value of a time column.
    #[must_use]
    pub fn time(&self) -> Option<i64> {
        match self {
            Self::Int(time) => Some(*time),
            Self::Bytes(uuid) => Some(Uuid::of_bytes(uuid)?.time().0),
            _ => None,
        }
    }
}

impl ValueBound {
    /// Whether no value of a time column meets the bound, if its times lie in a range with both ends.
    #[must_use]
    pub fn excludes_times(&self, (least, greatest): (i64, i64)) -> bool {
        let [min, max] = [&self.min, &self.max].map(|end| end.as_ref().and_then(ZoneValue::time));
        min.is_some_and(|min| min > greatest) || max.is_some_and(|max| max < least)
    }
}

/// How a chunk's rows are ordered in segments: by series, then time, then arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SortKey {
    pub segment_by: Vec<ColumnId>,
    pub time: Option<ColumnId>,
}

impl SortKey {
    #[must_use]
    pub fn has(&self, column: ColumnId) -> bool {
        self.time == Some(column) || self.segment_by.contains(&column)
    }
}

/// Counters of one scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanStatistics {
    /// Rows examined, whether the reader sees them or not.
    pub rows_scanned: u64,
    pub rows_returned: u64,
    pub segments_scanned: u64,
    pub segments_pruned: u64,
    /// The scanned segments that lie in the tier.
    pub segments_tiered: u64,
    pub row_groups_scanned: u64,
    pub row_groups_pruned: u64,
    /// The pruned row groups that only the filter of an index has ruled out.
    pub row_groups_filtered: u64,
    pub bytes_read: u64,
}

/// Most rows of the shard's next batch.
#[must_use]
pub fn paced_batch_rows() -> usize {
    if crate::pace::is_awaited() { ROWS_BESIDE_WRITES } else { BATCH_ROWS_MAX }
}
