//! The rows that a plan needs from its leaf, if these are fewer than all.

use arrow::datatypes::{DataType, SchemaRef, TimeUnit};
use datafusion::common::{Result, plan_err};
pub use meridian_proto::scan_requests::{
    BucketLimit, BucketMeasure, BucketQuery, SeriesEndSelection, SeriesEndsQuery, SortColumn, SummaryAggregate,
    TimeGrid,
};

/// The wanted rows. Columns are positions in the table's schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ScanStrategy {
    /// All rows that may lie within the bounds.
    #[default]
    Rows,
    /// The same rows, sorted by columns that identify series and then by time.
    Sorted(Vec<SortColumn>),
    /// At least the rows that determine the result for each series. The bounds and predicates on the key are the whole
    /// predicate.
    Series(SeriesEndsQuery),
    /// Answers from metadata where it suffices, and the other rows. The bounds are the whole predicate.
    Facts(Vec<SummaryAggregate>),
    /// Aggregated groups, and the rows that are in none of them. The bounds and predicates on the sort columns of
    /// segments are the whole predicate.
    Buckets(BucketQuery),
}

/// The sort order of a table's segments, as far as the gateway knows it. Columns are positions in the table's schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesOrder {
    pub segment_by: Vec<usize>,
    /// The same for rows that are not compressed yet.
    pub flushed_by: Vec<usize>,
    pub time: Option<usize>,
}

impl SeriesOrder {
    /// Whether all segments are sorted by this column before they are sorted by time.
    pub(crate) fn tells_series(&self, column: usize) -> bool {
        self.segment_by.contains(&column) && self.flushed_by.contains(&column)
    }

    /// Columns by which some segments are sorted before they are sorted by time.
    pub(crate) fn all_series(&self) -> Vec<usize> {
        [self.segment_by.as_slice(), self.flushed_by.as_slice()].concat()
    }
}

impl ScanStrategy {
    /// Rejects columns that the table does not have.
    pub(crate) fn validate(&self, table_schema: &SchemaRef) -> Result<()> {
        let columns: Vec<usize> = match self {
            Self::Rows => Vec::new(),
            Self::Sorted(order) => order.iter().map(|by| by.column).collect(),
            Self::Series(series) if !(1..=SeriesEndSelection::ROWS_MAX).contains(&series.ends.rows) => {
                return plan_err!("a scan cannot find {} rows at the ends of series", series.ends.rows);
            }
            Self::Series(series) => series.key.iter().copied().chain([series.time]).collect(),
            Self::Facts(facts) => facts.iter().filter_map(|fact| fact.column()).collect(),
            Self::Buckets(buckets) => {
                if buckets.grid.is_some_and(|grid| grid.width <= 0) || buckets.top.is_some_and(|top| top.count == 0) {
                    return plan_err!("bucket scan has no bucket width or count");
                }
                let measured = buckets.measures.iter().filter_map(|measure| measure.column());
                buckets.key.iter().copied().chain([buckets.time]).chain(measured).collect()
            }
        };
        match columns.iter().find(|column| **column >= table_schema.fields().len()) {
            Some(column) => plan_err!("scan strategy names column {column}, which the table does not have"),
            None => Ok(()),
        }
    }
}

/// Whether zone maps, bounds and SQL compare the values of a type in exactly the same way.
pub(crate) fn is_exact(data_type: &DataType) -> bool {
    use DataType::{Date32, Int16, Int32, Int64, Time64, Timestamp, Utf8};
    matches!(
        data_type,
        Int16 | Int32 | Int64 | Date32 | Utf8 | Time64(TimeUnit::Microsecond) | Timestamp(TimeUnit::Microsecond, _)
    )
}
