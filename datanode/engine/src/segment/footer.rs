//! The footer: columns, sort key, row groups, pages, zone maps, and the series blocks of row groups. The
//! footer is serialised with rkyv, so that it is checked once when a file is opened and then read in place.

use meridian_proto::ids::{ColumnId, SegmentId, Ts};
use meridian_proto::types::SqlType;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Serialize};

use super::encoding::PageEncoding;
use super::filter::FILTER_BLOCK_BYTES;
use super::format::HEADER_BYTES;
use super::page::{PAGE_CHECKSUM_BYTES, PAGE_HEADER_BYTES};
use super::zone::ZoneMap;
use super::{ROW_GROUP_ROWS_LIMIT, UNFILTERED_VERSION};

/// The longest name of a type, `numeric(38,-37)[]` and the like. Bounds the recursion of its parser.
const TYPE_NAME_BYTES_MAX: usize = 64;

/// The columns and row groups of a file.
#[derive(Clone, Debug, Archive, Serialize)]
pub struct FooterContents {
    /// Columns in the order of the table's schema when the file was written.
    pub columns: Vec<FooterColumn>,
    pub segment_by: Vec<u16>,
    pub time_column: Option<u16>,
    pub rows: u64,
    /// Whether rows carry commit timestamps; those of intent runs do not.
    pub has_commits: bool,
    pub row_groups: Vec<FooterRowGroup>,
}

#[derive(Clone, Debug, Archive, Serialize)]
pub struct FooterColumn {
    pub id: u16,
    /// Name of the type, as `SqlType::stored_name` gives it.
    pub sql_type: String,
}

#[derive(Clone, Debug, Archive, Serialize)]
pub struct FooterRowGroup {
    pub rows: u32,
    /// Range of the time column, both ends inclusive; absent without one or when all times are NULL.
    pub time: Option<FooterRange>,
    /// Range of the commit timestamps, both ends inclusive.
    pub commits: Option<FooterCommits>,
    /// One per column.
    pub pages: Vec<FooterPage>,
}

#[derive(Clone, Copy, Debug, Archive, Serialize)]
pub struct FooterRange {
    pub min: i64,
    pub max: i64,
}

#[derive(Clone, Debug, Archive, Serialize)]
pub struct FooterCommits {
    pub min: u64,
    pub max: u64,
    /// Absent when all commit timestamps are equal.
    pub page: Option<FooterPage>,
}

#[derive(Clone, Debug, Archive, Serialize)]
pub struct FooterPage {
    /// Offset in the file.
    pub offset: u64,
    /// Size with header and checksum.
    pub bytes: u32,
    pub encoding: u8,
    pub null_count: u32,
    pub zone: ZoneMap,
}

/// The footer of a file with filters.
#[derive(Clone, Debug, Archive, Serialize)]
pub struct FooterV6 {
    pub rest: FooterV5,
    /// Columns that have filters, in order.
    pub filters: Vec<FooterFilters>,
}

#[derive(Clone, Debug, Archive, Serialize)]
pub struct FooterFilters {
    /// Position among the footer's columns.
    pub position: u16,
    /// One filter for each row group.
    pub places: Vec<FooterPlace>,
}

/// The footer of a file without filters.
#[derive(Clone, Debug, Archive, Serialize)]
pub struct FooterV5 {
    pub contents: FooterContents,
    /// Series blocks of each row group; absent where they would not pay.
    pub series_blocks: Vec<Option<FooterSeriesBlocks>>,
}

/// Series blocks of a row group: runs of rows of one series and one bucket of time.
#[derive(Clone, Debug, Archive, Serialize)]
pub struct FooterSeriesBlocks {
    /// Width of a bucket.
    pub width_us: i64,
    pub count: u32,
    pub directory: FooterPlace,
    /// Columns that have statistics, in order.
    pub columns: Vec<FooterSeriesBlockColumn>,
}

#[derive(Clone, Copy, Debug, Archive, Serialize)]
pub struct FooterSeriesBlockColumn {
    /// Position among the footer's columns.
    pub position: u16,
    pub place: FooterPlace,
}

/// Position of bytes that have a checksum of their own.
#[derive(Clone, Copy, Debug, Archive, Serialize)]
pub struct FooterPlace {
    /// Offset in the file.
    pub offset: u64,
    /// Size with the checksum.
    pub bytes: u32,
}

/// Facts about a segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    pub segment: SegmentId,
    pub rows: u64,
    pub row_groups: usize,
    pub file_bytes: u64,
    /// Range of the time column, both ends inclusive; `None` without one, or when all times are NULL.
    pub time: Option<(i64, i64)>,
    /// Range of the commit timestamps, both ends inclusive; `None` for an intent run or without rows.
    pub commits: Option<(Ts, Ts)>,
}

/// A validated footer.
pub struct SegmentFooter {
    bytes: AlignedVec,
    has_filters: bool,
    columns: Vec<(ColumnId, SqlType)>,
}

impl ArchivedFooterPage {
    /// Whether all rows are NULL, so that the page need not be read.
    pub fn is_empty(&self) -> bool {
        self.encoding == PageEncoding::Null.code()
    }
}

impl FooterV6 {
    /// The bytes of the footer, in version 5 if there are no filters.
    pub fn encode(&self) -> Result<AlignedVec, rkyv::rancor::Error> {
        if self.filters.is_empty() { rkyv::to_bytes(&self.rest) } else { rkyv::to_bytes(self) }
    }
}

impl SegmentFooter {
    /// Validates the bytes of a footer: the archive itself, then that every page lies between the header
    /// and `pages_end`.
    pub fn decode(bytes: &[u8], version: u32, pages_end: u64) -> Result<Self, String> {
        let mut aligned = AlignedVec::with_capacity(bytes.len());
        aligned.extend_from_slice(bytes);
        let invalid = |error: rkyv::rancor::Error| format!("the footer is not valid: {error}");
        let has_filters = version > UNFILTERED_VERSION;
        let archived = if has_filters {
            let archived = rkyv::access::<ArchivedFooterV6, _>(&aligned).map_err(invalid)?;
            check_filters(archived, pages_end)?;
            &archived.rest
        } else {
            rkyv::access::<ArchivedFooterV5, _>(&aligned).map_err(invalid)?
        };
        check_series_blocks(archived, pages_end)?;
        let contents = &archived.contents;
        let columns = columns(contents)?;
        check_row_groups(contents, pages_end)?;
        Ok(Self { bytes: aligned, has_filters, columns })
    }

    /// The footer, read in place.
    pub fn get(&self) -> &ArchivedFooterContents {
        &self.archived().contents
    }

    /// The series blocks of a row group.
    pub fn series_blocks(&self, row_group: usize) -> Option<&ArchivedFooterSeriesBlocks> {
        self.archived().series_blocks[row_group].as_ref()
    }

    /// The columns that have filters.
    pub fn filters(&self) -> &[ArchivedFooterFilters] {
        self.with_filters().map_or(&[], |archived| archived.filters.as_slice())
    }

    /// The filters of the column at a position, one for each row group.
    pub fn filters_of(&self, at: usize) -> Option<&[ArchivedFooterPlace]> {
        self.filters()
            .iter()
            .find(|filter| usize::from(filter.position.to_native()) == at)
            .map(|filter| filter.places.as_slice())
    }

    fn archived(&self) -> &ArchivedFooterV5 {
        match self.with_filters() {
            Some(archived) => &archived.rest,
            // SAFETY: without filters, `decode` validated exactly these bytes as this type, and nothing changes them.
            None => unsafe { rkyv::access_unchecked::<ArchivedFooterV5>(&self.bytes) },
        }
    }

    fn with_filters(&self) -> Option<&ArchivedFooterV6> {
        // SAFETY: with filters, `decode` validated exactly these bytes as this type, and nothing changes them.
        self.has_filters.then(|| unsafe { rkyv::access_unchecked::<ArchivedFooterV6>(&self.bytes) })
    }

    /// Columns in the order of pages.
    pub fn columns(&self) -> &[(ColumnId, SqlType)] {
        &self.columns
    }

    /// Bytes in memory.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + self.columns.len() * size_of::<(ColumnId, SqlType)>()
    }
}

fn columns(footer: &ArchivedFooterContents) -> Result<Vec<(ColumnId, SqlType)>, String> {
    let mut columns = Vec::with_capacity(footer.columns.len());
    for column in footer.columns.iter() {
        let name = column.sql_type.as_str();
        let sql_type = if name.len() <= TYPE_NAME_BYTES_MAX { SqlType::parse_stored(name) } else { None };
        let sql_type = sql_type.ok_or_else(|| format!("column {} has the unknown type {name:?}", column.id))?;
        columns.push((ColumnId(column.id.to_native()), sql_type));
    }
    Ok(columns)
}

fn check_row_groups(footer: &ArchivedFooterContents, pages_end: u64) -> Result<(), String> {
    let mut rows = 0;
    for (number, group) in footer.row_groups.iter().enumerate() {
        let wrong = |what: &str| Err(format!("row group {number} {what}"));
        rows += u64::from(group.rows.to_native());
        if group.rows == 0 || group.rows > ROW_GROUP_ROWS_LIMIT as u32 {
            return wrong("has an impossible number of rows");
        }
        if group.pages.len() != footer.columns.len() || group.commits.is_some() != footer.has_commits {
            return wrong("has not one page for each column");
        }
        let commits = group.commits.as_ref().and_then(|commits| commits.page.as_ref());
        if !group.pages.iter().chain(commits).all(|page| is_inside(page, pages_end)) {
            return wrong("has a page outside the file");
        }
    }
    if rows != footer.rows { Err("the row groups have not as many rows as the file".to_owned()) } else { Ok(()) }
}

fn check_series_blocks(footer: &ArchivedFooterV5, pages_end: u64) -> Result<(), String> {
    let contents = &footer.contents;
    if footer.series_blocks.len() != contents.row_groups.len() {
        return Err("the footer has not one list of series blocks for each row group".to_owned());
    }
    for (number, (blocks, group)) in footer.series_blocks.iter().zip(contents.row_groups.iter()).enumerate() {
        let Some(blocks) = blocks.as_ref() else { continue };
        let is_inside = |place: &ArchivedFooterPlace| is_between(place.offset.into(), place.bytes.into(), pages_end);
        let columns = blocks.columns.as_slice();
        let are_columns = columns.windows(2).all(|pair| pair[0].position < pair[1].position)
            && columns.last().is_none_or(|last| usize::from(last.position.to_native()) < contents.columns.len())
            && columns.iter().all(|column| is_inside(&column.place));
        let count = blocks.count.to_native();
        if blocks.width_us <= 0 || !(1..=group.rows.to_native()).contains(&count) || !is_inside(&blocks.directory) {
            return Err(format!("row group {number} has impossible series blocks"));
        }
        if !are_columns {
            return Err(format!("row group {number} has impossible statistics of series blocks"));
        }
    }
    Ok(())
}

fn check_filters(footer: &ArchivedFooterV6, pages_end: u64) -> Result<(), String> {
    let is_filter = |place: &ArchivedFooterPlace| {
        let bytes = place.bytes.to_native() as usize;
        is_between(place.offset.into(), place.bytes.into(), pages_end)
            && bytes > FILTER_BLOCK_BYTES
            && bytes % FILTER_BLOCK_BYTES == PAGE_CHECKSUM_BYTES
    };
    let contents = &footer.rest.contents;
    let is_whole = |filters: &ArchivedFooterFilters| {
        usize::from(filters.position.to_native()) < contents.columns.len()
            && filters.places.len() == contents.row_groups.len()
            && filters.places.iter().all(is_filter)
    };
    if footer.filters.iter().all(is_whole) { Ok(()) } else { Err("the footer has impossible filters".to_owned()) }
}

fn is_inside(page: &ArchivedFooterPage, pages_end: u64) -> bool {
    page.bytes >= (PAGE_HEADER_BYTES + PAGE_CHECKSUM_BYTES) as u32
        && is_between(page.offset.into(), page.bytes.into(), pages_end)
        && PageEncoding::from_code(page.encoding).is_some()
}

fn is_between(offset: u64, bytes: u32, pages_end: u64) -> bool {
    let end = offset.checked_add(bytes.into());
    offset >= HEADER_BYTES as u64 && bytes >= PAGE_CHECKSUM_BYTES as u32 && end.is_some_and(|end| end <= pages_end)
}

/// The least range that contains both.
pub(super) fn widen<T: Ord>(a: (T, T), b: (T, T)) -> (T, T) {
    (a.0.min(b.0), a.1.max(b.1))
}
