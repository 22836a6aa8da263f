//! Immutable columnar files of a chunk: rows sorted by series, time and arrival, cut into row groups. Each column of a
//! row group is one page. docs/internals/format/segment.md describes the bytes.
//!
//! [`write`] streams sorted rows into a new file. [`SegmentReader`] prunes row groups and reads columns of them. Below
//! them, each using those before: [`encoding`] (values to bytes), `page` (compression and checksum), `zone` (zone
//! maps), `filter` (Bloom filters), `encode` and `decode` (Arrow arrays to pages and back), `footer` and `format` (the
//! frame of a file).

pub mod encoding;
mod page;

mod zone;
mod filter;

mod decode;
mod encode;
mod missing;

mod format;
mod footer;

mod bundle;
mod series_blocks;

mod narrow_page;
mod page_cache;
mod series_block_writer;
mod reader;

mod shared_page;
mod series_block_reader;
mod read_ahead;
mod search;
mod relabel;
mod statistics;
mod writer;

mod arbitrary;

#[cfg(test)]
mod tests;

pub use arbitrary::{
    decode_arbitrary, footer_arbitrary, round_trip_arbitrary, segment_arbitrary, series_blocks_arbitrary,
};
pub use decode::DictionaryColumn;
pub(crate) use encode::ColumnEncoder;
pub use footer::SegmentSummary;
pub use narrow_page::{NarrowPage, PageRows};
pub use page_cache::{FilePages, PageCache, PageCacheFigures, ReadAhead};
pub(crate) use read_ahead::AHEAD_BYTES_MAX;
pub use read_ahead::UncachedPages;
pub use reader::{RowGroup, RowGroupCommits, RowGroupRows, SegmentExpectation, SegmentReader};
pub use relabel::{SegmentLabel, SegmentRelabeler};
pub(crate) use series_block_writer::{WIDTHS_US, series_of};
pub use series_blocks::{SeriesBlockColumn, SeriesBlocks};
pub use shared_page::SharedPage;
pub use statistics::ZoneStatistics;
pub use writer::{SegmentLimits, SegmentRows, SegmentSpec, write};

/// Version of files with filters, and the newest one that can be read.
pub const SEGMENT_VERSION: u32 = 6;
/// Version of files without filters, and the oldest one that a release wrote.
pub const UNFILTERED_VERSION: u32 = 5;
/// Most rows of a row group in new files.
pub const ROW_GROUP_ROWS_MAX: usize = 64 << 10;
/// Most rows of a row group that a reader accepts: 16 times more than are written, so that later releases may write
/// more.
pub const ROW_GROUP_ROWS_LIMIT: usize = 1 << 20;
/// Most Arrow bytes of a row group in new files, unless a single row has more. 64 Ki rows of the TSBS shape (200 bytes)
/// are 13 MiB.
pub const ROW_GROUP_BYTES_MAX: usize = 32 << 20;
