//! Ways to read less of a row group than all its rows: predicate columns first, series by the directory, the ends of
//! series from a cache. A reader gets at least the rows that it asked for, and must filter them itself.

use std::cell::RefCell;
use std::rc::Rc;

use crate::scan::SeriesEndsQuery;
use crate::statistics::SummaryAggregate;

mod hasher;
mod key_numbers;
mod ranges;
mod runs;
mod key_directory;
mod label_index;
mod newest;
mod predicate;
mod within;

mod cache;
mod measured;

mod groups;
mod measured_blocks;
mod encoded_rows;
mod row_group;
mod series_filter;
mod time_windows;

mod buckets;
mod key_rows;
mod strips;
mod series_index;
mod memory_scan;

pub use buckets::{BucketSearch, GroupMemory};
pub(crate) use cache::divide_cache_memory;
pub use cache::{SCAN_CACHE_BYTES_MIN, ScanCache};
pub use encoded_rows::EncodedRows;
pub use groups::GroupStates;
pub use memory_scan::{MemoryRequest, MemoryScan, NumberedBatch};
pub(crate) use newest::NewestBySeries;
pub use predicate::{SeriesPredicate, SeriesTest};
pub use row_group::{MatchedRows, RowGroupScan};
pub use series_index::SeriesIndex;
pub(crate) use strips::{SortedBy, SortedStrips, StripLoad, StripOrder, times_sorted};
pub(crate) use within::within;

/// Which of a chunk's rows a reader wants.
#[derive(Clone)]
pub enum ReadStrategy {
    /// All rows that may lie within the bounds, except those of series that a predicate excludes.
    Rows(Rc<Vec<SeriesPredicate>>),
    /// Rows that decide about series. The bounds must be the whole predicate, except for conditions on the key alone.
    Series(Rc<SeriesSearch>),
    /// Answers, and the rows that no answer covers. The bounds must be the whole predicate.
    Facts(Vec<SummaryAggregate>),
    /// Aggregates of groups, and the rows that none of them covers. The bounds and the search's predicate must be the
    /// whole predicate.
    Buckets(Rc<BucketSearch>),
}

impl ReadStrategy {
    pub(crate) fn predicates(&self) -> &[SeriesPredicate] {
        match self {
            Self::Rows(predicates) => predicates,
            Self::Series(search) => &search.predicates,
            Self::Buckets(search) => search.predicate.as_slice(),
            Self::Facts(_) => &[],
        }
    }
}

impl Default for ReadStrategy {
    fn default() -> Self {
        Self::Rows(Rc::default())
    }
}

/// State of a search over one or several chunks, best searched from the newest to the oldest.
pub struct SeriesSearch {
    pub series: SeriesEndsQuery,
    /// Conditions on the key.
    pub(crate) predicates: Vec<SeriesPredicate>,
    pub(crate) newest: RefCell<NewestBySeries>,
}

impl SeriesSearch {
    #[must_use]
    pub fn new(series: SeriesEndsQuery, predicates: Vec<SeriesPredicate>) -> Rc<Self> {
        let newest = RefCell::new(NewestBySeries::new(series.ends.rows));
        Rc::new(Self { series, predicates, newest })
    }
}
