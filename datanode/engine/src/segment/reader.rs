//! Reads a segment file: the footer once, then pages of the requested row groups and columns, from the shard's page
//! cache if they are there. Every checksum is verified when bytes come from the file. A mismatch is an error that names
//! file, row group, column and byte; such data is never returned.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::datatypes::Schema;
use meridian_proto::ids::{ChunkId, ClusterId, ColumnId, SchemaVersion, SegmentId, Ts};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::types::SqlType;

use super::decode::{self, DictionaryColumn};
use super::encoding::PageEncoding;
use super::encoding::selection::PageSelection;
use super::footer::{
    ArchivedFooterCommits, ArchivedFooterPage, ArchivedFooterPlace, ArchivedFooterRowGroup, SegmentFooter,
    SegmentSummary, widen,
};
use super::format::{HEADER_BYTES, SegmentHeader, SegmentTrailer, TRAILER_BYTES};
use super::missing::missing_zone;
use super::page::{self, PAGE_CHECKSUM_BYTES};
use super::page_cache::{CachedPage, FilePages};
use crate::disk::simulated::{SkippedCheck, overlooks};
use crate::disk::{Disk, DiskFile, ReadBuffer};
use crate::error::EngineError;
use crate::layout;
use crate::nulls::NullColumns;
use crate::objects::SegmentFile;
use crate::scan::ValueBound;

/// Bytes read from the end when a file is opened: the footers of most files lie within, so that one read suffices.
const TAIL_BYTES: u64 = 64 << 10;
/// Pages with at most this much between them are read at once: reading 16 KiB more takes less time than another read.
const GAP_BYTES_MAX: u64 = 16 << 10;
/// Longest read that covers several pages.
const READ_BYTES_MAX: u64 = 2 << 20;

/// Identity that the file must have.
#[derive(Clone, Copy, Debug)]
pub struct SegmentExpectation {
    pub cluster: ClusterId,
    pub chunk: ChunkId,
    pub segment: SegmentId,
}

/// An open segment.
pub struct SegmentReader<F: DiskFile> {
    pub(super) file: SegmentFile<F>,
    header: SegmentHeader,
    footer: SegmentFooter,
    file_bytes: u64,
    /// Pages of this file in the shard's cache.
    pub(super) cache: Option<Rc<FilePages>>,
}

/// Facts about a row group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowGroup {
    pub rows: usize,
    /// Range of the time column, both ends inclusive.
    pub time: Option<(i64, i64)>,
    /// Range of the commit timestamps, both ends inclusive; `None` in an intent run.
    pub commits: Option<(Ts, Ts)>,
    /// Stored bytes of all pages.
    pub page_bytes: u64,
}

/// Decoded rows of one row group.
#[derive(Clone, Debug)]
pub struct RowGroupRows {
    /// The requested columns, in the requested order.
    pub batch: RecordBatch,
    /// Commit timestamp of each row; `None` in an intent run.
    pub commits: Option<RowGroupCommits>,
    /// Bytes that were read from the file.
    pub bytes_read: u64,
}

/// Some columns of a row group, with all or some of its rows.
pub struct RowGroupColumns {
    /// The requested columns, in the requested order.
    pub arrays: Vec<ArrayRef>,
    /// Bytes that were read from the file.
    pub bytes_read: u64,
}

/// Commit timestamps of the rows of a row group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowGroupCommits {
    /// All rows have the same one.
    All(Ts),
    Each(Vec<u64>),
}

/// Options of a read.
#[derive(Clone, Copy)]
struct PageReadOptions {
    has_commits: bool,
    /// Whether the pages are cached.
    is_cached: bool,
}

impl PageReadOptions {
    const ALL: Self = Self { has_commits: true, is_cached: true };
}

/// Position of a page, and what it contains, for messages.
#[derive(Clone, Copy)]
pub(super) struct PagePlace {
    pub(super) offset: u64,
    pub(super) bytes: usize,
    what: PageKind,
}

#[derive(Clone, Copy)]
pub(super) enum PageKind {
    Column { row_group: usize, column: ColumnId },
    Commits { row_group: usize },
    SeriesBlocks { row_group: usize },
    SeriesBlockColumn { row_group: usize, column: ColumnId },
    Filter { row_group: usize, column: ColumnId },
}

impl fmt::Display for PageKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Column { row_group, column } => write!(out, "row group {row_group}, column {column}"),
            Self::Commits { row_group } => write!(out, "row group {row_group}, commit timestamps"),
            Self::Filter { row_group, column } => write!(out, "row group {row_group}, filter of column {column}"),
            Self::SeriesBlocks { row_group } => write!(out, "row group {row_group}, directory of series blocks"),
            Self::SeriesBlockColumn { row_group, column } => {
                write!(out, "row group {row_group}, statistics of column {column}")
            }
        }
    }
}

impl PagePlace {
    pub(super) fn of_page(page: &ArchivedFooterPage, what: PageKind) -> Self {
        Self { offset: page.offset.to_native(), bytes: page.bytes.to_native() as usize, what }
    }

    pub(super) fn of_bundle(place: &ArchivedFooterPlace, what: PageKind) -> Self {
        Self { offset: place.offset.to_native(), bytes: place.bytes.to_native() as usize, what }
    }
}

impl<F: DiskFile> SegmentReader<F> {
    /// Opens the segment's file in a chunk's directory and validates header, trailer and footer.
    pub async fn open<D: Disk<File = F>>(
        disk: &D,
        directory: &Path,
        expected: SegmentExpectation,
    ) -> Result<Self, EngineError> {
        Self::of(SegmentFile::Local(disk.open(&layout::segment_path(directory, expected.segment)).await?), expected)
            .await
    }

    /// Like [`Self::open`], for a file or an object.
    pub async fn of(file: SegmentFile<F>, expected: SegmentExpectation) -> Result<Self, EngineError> {
        let file_bytes = file.size().await?;
        let (header, footer) = mending(&file, || Self::read_ends(&file, file_bytes, expected)).await?;
        Ok(Self { file, header, footer, file_bytes, cache: None })
    }

    async fn read_ends(
        file: &SegmentFile<F>,
        file_bytes: u64,
        expected: SegmentExpectation,
    ) -> Result<(SegmentHeader, SegmentFooter), EngineError> {
        let path = file.path();
        let header = SegmentHeader::decode(path, &file.read_at(0, HEADER_BYTES).await?)?;
        check_identity(path, &header, expected)?;
        if file_bytes < (HEADER_BYTES + TRAILER_BYTES) as u64 {
            return Err(EngineError::corruption(path, file_bytes, "the file is cut off"));
        }
        let tail_start = file_bytes.saturating_sub(TAIL_BYTES).max(HEADER_BYTES as u64);
        let tail = read_exactly(file, tail_start, (file_bytes - tail_start) as usize).await?;
        let trailer_offset = file_bytes - TRAILER_BYTES as u64;
        let trailer = SegmentTrailer::decode(path, &header, trailer_offset, &tail[tail.len() - TRAILER_BYTES..])?;
        let footer = read_footer(file, &header, trailer, tail_start, &tail).await?;
        Ok((header, footer))
    }

    /// Rejects a file that a newer release has written, judged by its first block. Any other fault is reported when the
    /// file is opened.
    pub async fn reject_newer<D: Disk<File = F>>(
        disk: &D,
        directory: &Path,
        segment: SegmentId,
    ) -> Result<(), EngineError> {
        let path = layout::segment_path(directory, segment);
        let Ok(file) = disk.open(&path).await else { return Ok(()) };
        let Ok(head) = file.read_at(0, HEADER_BYTES).await else { return Ok(()) };
        match SegmentHeader::decode(&path, &head) {
            Err(newer @ EngineError::NewerFormat { .. }) => Err(newer),
            _ => Ok(()),
        }
    }

    /// Caches the file's pages in `pages` from now on.
    #[must_use]
    pub fn cached(self, pages: Rc<FilePages>) -> Self {
        Self { cache: Some(pages), ..self }
    }

    pub fn path(&self) -> &Path {
        self.file.path()
    }

    pub fn segment(&self) -> SegmentId {
        self.header.segment
    }

    /// Version of the table's schema under which the rows were written.
    pub fn schema_version(&self) -> SchemaVersion {
        self.header.schema_version
    }

    /// Memory of the open reader.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.footer.memory_bytes()
    }

    pub fn summary(&self) -> SegmentSummary {
        let groups = || self.row_groups();
        SegmentSummary {
            segment: self.header.segment,
            rows: self.footer.get().rows.to_native(),
            row_groups: groups().len(),
            file_bytes: self.file_bytes,
            time: groups().filter_map(|group| group.time).reduce(widen),
            commits: groups().filter_map(|group| group.commits).reduce(widen),
        }
    }

    pub fn row_groups(&self) -> impl ExactSizeIterator<Item = RowGroup> {
        self.footer.get().row_groups.iter().map(describe)
    }

    /// A row group, whose number comes from this reader.
    pub fn row_group(&self, at: usize) -> RowGroup {
        describe(&self.footer.get().row_groups[at])
    }

    /// The column by which the rows of a series are sorted.
    pub fn time_column(&self) -> Option<ColumnId> {
        self.footer.get().time_column.as_ref().map(|id| ColumnId(id.to_native()))
    }

    pub(super) fn footer(&self) -> &SegmentFooter {
        &self.footer
    }

    /// The row groups that may have a row within all bounds, in order. NULL meets no bound that has an end.
    pub fn prune(&self, schema: &TableSchema, bounds: &[ValueBound]) -> Vec<usize> {
        (0..self.row_groups().len()).filter(|at| self.may_be_within(*at, schema, bounds)).collect()
    }

    /// Whether a row group may have a row within all bounds.
    pub fn may_be_within(&self, row_group: usize, schema: &TableSchema, bounds: &[ValueBound]) -> bool {
        let group = &self.footer.get().row_groups[row_group];
        bounds.iter().all(|bound| self.may_match(group, schema, bound))
    }

    /// Whether a row group may have a row that meets one bound of each list.
    pub fn may_hold(&self, row_group: usize, schema: &TableSchema, any_of: &[Vec<ValueBound>]) -> bool {
        let group = &self.footer.get().row_groups[row_group];
        any_of.iter().all(|bounds| bounds.iter().any(|bound| self.may_match(group, schema, bound)))
    }

    fn may_match(&self, group: &ArchivedFooterRowGroup, schema: &TableSchema, bound: &ValueBound) -> bool {
        let Some(column) = schema.columns.get(bound.column) else { return true };
        if bound.min.is_none() && bound.max.is_none() {
            return true;
        }
        let Some(at) = self.position_of(column.id) else {
            return missing_zone(column, |zone| zone.may_match(bound)).unwrap_or(false);
        };
        let stored = &self.footer.columns()[at].1;
        if *stored != column.sql_type && stored.arrow() != column.sql_type.arrow() {
            return true;
        }
        let page = &group.pages[at];
        page.null_count < group.rows && page.zone.may_match(bound)
    }

    pub(super) fn position_of(&self, id: ColumnId) -> Option<usize> {
        // Ids ascend, unless a column was replaced.
        let columns = self.footer.columns();
        let sorted = columns.binary_search_by_key(&id, |(column, _)| *column).ok();
        sorted.or_else(|| columns.iter().position(|(column, _)| *column == id))
    }

    /// Reads columns of a row group. Columns that the file lacks have their missing values. Neighbouring pages are read
    /// together, and are not cached: this is for callers that read the file once. `pause` is awaited between columns.
    ///
    /// # Panics
    /// When there is no such row group: its number comes from this reader.
    pub async fn read(
        &self,
        row_group: usize,
        columns: &[Column],
        pause: &impl AsyncFn(),
    ) -> Result<RowGroupRows, EngineError> {
        let all = 0..self.row_group(row_group).rows;
        self.read_once(row_group, columns, std::slice::from_ref(&all), pause).await
    }

    /// Like [`Self::read_ranges`], but the pages are not cached.
    ///
    /// # Panics
    /// As [`Self::read_ranges`].
    pub async fn read_once(
        &self,
        row_group: usize,
        columns: &[Column],
        ranges: &[Range<usize>],
        pause: &impl AsyncFn(),
    ) -> Result<RowGroupRows, EngineError> {
        let selection = PageSelection::new(self.row_group(row_group).rows, ranges);
        self.read_selection(
            row_group,
            columns,
            &selection,
            PageReadOptions { is_cached: false, ..PageReadOptions::ALL },
            pause,
        )
        .await
    }

    /// Like [`Self::read`], for some rows only: no other blocks are decoded. `ranges` must ascend and not overlap. The
    /// pages are cached.
    ///
    /// # Panics
    /// When there is no such row group, or a range lies outside of it.
    pub async fn read_ranges(
        &self,
        row_group: usize,
        columns: &[Column],
        ranges: &[Range<usize>],
        pause: &impl AsyncFn(),
    ) -> Result<RowGroupRows, EngineError> {
        let selection = PageSelection::new(self.row_group(row_group).rows, ranges);
        self.read_selection(row_group, columns, &selection, PageReadOptions::ALL, pause).await
    }

    /// Like [`Self::read_ranges`], without commit timestamps.
    ///
    /// # Panics
    /// As [`Self::read_ranges`].
    pub async fn read_columns(
        &self,
        row_group: usize,
        columns: &[Column],
        ranges: &[Range<usize>],
        pause: &impl AsyncFn(),
    ) -> Result<RowGroupColumns, EngineError> {
        let selection = PageSelection::new(self.row_group(row_group).rows, ranges);
        let positions = self.positions(columns)?;
        let reading = PageReadOptions { has_commits: false, ..PageReadOptions::ALL };
        let (read, _) = self.read_arrays(row_group, (columns, &positions), &selection, reading, pause).await?;
        Ok(read)
    }

    async fn read_selection(
        &self,
        row_group: usize,
        columns: &[Column],
        selection: &PageSelection<'_>,
        reading: PageReadOptions,
        pause: &impl AsyncFn(),
    ) -> Result<RowGroupRows, EngineError> {
        let positions = self.positions(columns)?;
        let (read, commits) = self.read_arrays(row_group, (columns, &positions), selection, reading, pause).await?;
        let batch = assemble(columns, &positions, read.arrays, selection.count()).map_err(|error| {
            EngineError::Rows(format!("row group {row_group} of {}: {error}", self.path().display()))
        })?;
        Ok(RowGroupRows { batch, commits, bytes_read: read.bytes_read })
    }

    /// The columns, which have these positions in the file, and the commit timestamps.
    async fn read_arrays(
        &self,
        row_group: usize,
        (columns, positions): (&[Column], &[Option<usize>]),
        selection: &PageSelection<'_>,
        reading: PageReadOptions,
        pause: &impl AsyncFn(),
    ) -> Result<(RowGroupColumns, Option<RowGroupCommits>), EngineError> {
        let group = &self.footer.get().row_groups[row_group];
        let place = |at: usize| {
            let what = PageKind::Column { row_group, column: self.footer.columns()[at].0 };
            PagePlace::of_page(&group.pages[at], what)
        };
        let commits = group.commits.as_ref().filter(|_| reading.has_commits);
        let commit_page = commits.and_then(|commits| commits.page.as_ref());
        let commit_page = commit_page.map(|page| PagePlace::of_page(page, PageKind::Commits { row_group }));
        let is_empty = |at: usize| group.pages[at].is_empty();
        let pages = positions.iter().flatten().filter(|at| !is_empty(**at)).map(|at| place(*at)).chain(commit_page);
        let stored = self.load(pages.collect(), reading.is_cached).await?;

        let mut arrays = Vec::with_capacity(columns.len());
        let mut nulls = NullColumns::new(selection.count());
        for (column, position) in columns.iter().zip(positions) {
            arrays.push(match position {
                Some(at) if is_empty(*at) => nulls.of_type(&column.sql_type.arrow()),
                None if column.missing.is_none() => nulls.of_type(&column.sql_type.arrow()),
                Some(at) => self.decode(place(*at), &self.footer.columns()[*at].1, selection, &stored, &mut nulls)?,
                None => {
                    column.missing_values(selection.count()).map_err(|error| EngineError::Rows(error.to_string()))?
                }
            });
            pause().await;
        }
        let commits = match commits {
            Some(commits) => Some(self.decode_commits(commits, commit_page, selection, &stored)?),
            None => None,
        };
        Ok((RowGroupColumns { arrays, bytes_read: stored.bytes_read }, commits))
    }

    /// Distinct values of a text or bytea column, with the one that each row has, and the number of bytes read. `None`
    /// where the page is no dictionary.
    ///
    /// # Panics
    /// As [`Self::read_ranges`].
    pub async fn read_terms(
        &self,
        row_group: usize,
        column: &Column,
        ranges: &[Range<usize>],
    ) -> Result<Option<(DictionaryColumn, u64)>, EngineError> {
        let is_bytes = matches!(column.sql_type, SqlType::Text | SqlType::Varchar(_) | SqlType::Bytea | SqlType::Jsonb);
        let Some(at) = self.positions(std::slice::from_ref(column))?[0].filter(|_| is_bytes) else { return Ok(None) };
        let page = &self.footer.get().row_groups[row_group].pages[at];
        if page.encoding != PageEncoding::Terms.code() {
            return Ok(None);
        }
        let place = PagePlace::of_page(page, PageKind::Column { row_group, column: column.id });
        let stored = self.load(vec![place], true).await?;
        let selection = PageSelection::new(self.row_group(row_group).rows, ranges);
        let terms = decode::decode_terms(stored.get(place), &column.sql_type, &selection);
        Ok(Some((terms.map_err(|flaw| self.damage(place, flaw.0))?, stored.bytes_read)))
    }

    /// Verifies the checksums of a row group's pages that are not cached. Returns the number of bytes read.
    pub async fn verify_row_group(&self, row_group: usize) -> Result<u64, EngineError> {
        let (group, columns) = (&self.footer.get().row_groups[row_group], self.footer.columns());
        let of_column =
            |at: usize| PagePlace::of_page(&group.pages[at], PageKind::Column { row_group, column: columns[at].0 });
        let mut pages: Vec<PagePlace> = (0..columns.len()).map(of_column).collect();
        let commits = group.commits.as_ref().and_then(|commits| commits.page.as_ref());
        pages.extend(commits.map(|page| PagePlace::of_page(page, PageKind::Commits { row_group })));
        if let Some(blocks) = self.footer.series_blocks(row_group) {
            pages.push(PagePlace::of_bundle(&blocks.directory, PageKind::SeriesBlocks { row_group }));
            for statistics in blocks.columns.iter() {
                let column = columns[usize::from(statistics.position.to_native())].0;
                pages.push(PagePlace::of_bundle(&statistics.place, PageKind::SeriesBlockColumn { row_group, column }));
            }
        }
        for filters in self.footer.filters() {
            let column = columns[usize::from(filters.position.to_native())].0;
            pages.push(PagePlace::of_bundle(&filters.places[row_group], PageKind::Filter { row_group, column }));
        }
        Ok(self.load(pages, false).await?.bytes_read)
    }

    /// Position of each column in the file; `None` for a column that was added later.
    pub(super) fn positions(&self, columns: &[Column]) -> Result<Vec<Option<usize>>, EngineError> {
        let position = |column: &Column| {
            let Some(at) = self.position_of(column.id) else { return Ok(None) };
            let stored = &self.footer.columns()[at].1;
            if *stored == column.sql_type || stored.arrow() == column.sql_type.arrow() {
                return Ok(Some(at));
            }
            let (path, wanted) = (self.path().display(), &column.sql_type);
            Err(EngineError::Rows(format!("column {} of {path} is {stored}, not {wanted}", column.id)))
        };
        columns.iter().map(position).collect()
    }

    fn decode(
        &self,
        place: PagePlace,
        sql_type: &SqlType,
        selection: &PageSelection<'_>,
        stored: &StoredPages,
        empty: &mut NullColumns,
    ) -> Result<ArrayRef, EngineError> {
        let decoded = decode::decode_column(stored.get(place), sql_type, selection, empty);
        decoded.map_err(|flaw| self.damage(place, flaw.0))
    }

    fn decode_commits(
        &self,
        commits: &ArchivedFooterCommits,
        page: Option<PagePlace>,
        selection: &PageSelection<'_>,
        stored: &StoredPages,
    ) -> Result<RowGroupCommits, EngineError> {
        let Some(place) = page else { return Ok(RowGroupCommits::All(Ts(commits.min.to_native()))) };
        let decoded = decode::decode_commits(stored.get(place), selection);
        Ok(RowGroupCommits::Each(decoded.map_err(|flaw| self.damage(place, flaw.0))?))
    }

    /// The cached form of a page.
    pub(super) fn held(&self, place: PagePlace) -> Option<CachedPage> {
        self.cache.as_ref()?.get(place.offset)
    }

    pub(super) fn hold(&self, place: PagePlace, held: &CachedPage) {
        if let Some(cache) = &self.cache {
            cache.put(place.offset, held);
        }
    }

    /// The pages, from the cache or from the file. Pages from the file are verified, and neighbours are read together.
    pub(super) async fn load(&self, mut pages: Vec<PagePlace>, is_kept: bool) -> Result<StoredPages, EngineError> {
        pages.sort_unstable_by_key(|page| page.offset);
        pages.dedup_by_key(|page| page.offset);
        mending(&self.file, || self.load_sorted(&pages, is_kept)).await
    }

    async fn load_sorted(&self, pages: &[PagePlace], is_kept: bool) -> Result<StoredPages, EngineError> {
        let mut stored = StoredPages { pages: Vec::with_capacity(pages.len()), bytes_read: 0 };
        let mut missing = Vec::new();
        for page in pages.iter().copied() {
            let is_reread = is_kept && self.cache.as_ref().is_some_and(|cache| cache.has_entry(page.offset));
            match self.held(page) {
                Some(CachedPage::Stored(bytes)) if is_reread && page::has_zstd(&bytes) => {
                    stored
                        .pages
                        .push((page.offset, StoredPage::Held(self.cache_decompressed(page, &bytes).unwrap_or(bytes))));
                }
                Some(CachedPage::Stored(bytes) | CachedPage::Decompressed(bytes)) => {
                    stored.pages.push((page.offset, StoredPage::Held(bytes)))
                }
                _ => missing.push(page),
            }
        }
        for read in coalesce(&missing) {
            let bytes = Rc::new(self.file.read_at(read.start, (read.end - read.start) as usize).await?);
            stored.bytes_read += bytes.len() as u64;
            for page in missing.iter().filter(|page| read.contains(&page.offset)) {
                let start = (page.offset - read.start) as usize;
                let rows = start..self.verify(*page, start, &bytes)?;
                if is_kept && let Some(cache) = &self.cache {
                    cache.put(page.offset, &CachedPage::Stored(bytes[rows.clone()].into()));
                }
                stored.pages.push((page.offset, StoredPage::Read(Rc::clone(&bytes), rows)));
            }
        }
        stored.pages.sort_unstable_by_key(|(offset, _)| *offset);
        Ok(stored)
    }

    /// zstd takes most of the time of a scan of long strings, and a single row costs its whole page.
    fn cache_decompressed(&self, place: PagePlace, stored: &[u8]) -> Option<Arc<[u8]>> {
        let PageKind::Column { row_group, .. } = place.what else { return None };
        let cache = self.cache.as_ref().filter(|cache| cache.has_spare_room(page::value_bytes(stored)))?;
        let page = page::decompressed(stored, self.row_group(row_group).rows).ok()?;
        cache.put(place.offset, &CachedPage::Decompressed(Arc::clone(&page)));
        Some(page)
    }

    /// The stored size of a column's page, and whether reading it needs no I/O.
    pub fn page_size(&self, row_group: usize, column: ColumnId) -> (usize, bool) {
        let Some(at) = self.position_of(column) else { return (0, true) };
        let page = &self.footer.get().row_groups[row_group].pages[at];
        let is_cached = self.cache.as_ref().is_some_and(|cache| cache.has(page.offset.to_native()));
        (page.bytes.to_native() as usize, is_cached || page.is_empty())
    }

    /// Verifies the page that begins at `start` of the bytes; returns where its contents end and its checksum begins.
    pub(super) fn verify(&self, page: PagePlace, start: usize, bytes: &[u8]) -> Result<usize, EngineError> {
        let stored = bytes.get(start..start + page.bytes);
        let Some((contents, checksum)) = stored.and_then(|stored| stored.split_last_chunk::<PAGE_CHECKSUM_BYTES>())
        else {
            return Err(self.damage(page, "the file ends within the page"));
        };
        let expected = page::checksum(self.header.chunk, self.header.segment, page.offset, contents);
        if u32::from_le_bytes(*checksum) == expected || overlooks(SkippedCheck::Checksums) {
            return Ok(start + contents.len());
        }
        Err(self.damage(page, "page checksum mismatch"))
    }

    pub(super) fn damage(&self, page: PagePlace, reason: &str) -> EngineError {
        EngineError::corruption(self.path(), page.offset, format!("{}: {reason}", page.what))
    }
}

impl RowGroupCommits {
    pub fn get(&self, row: usize) -> Ts {
        match self {
            Self::All(commit) => *commit,
            Self::Each(commits) => Ts(commits[row]),
        }
    }
}

/// Repeats a read of an object once if it meets damage, which may lie in the cache alone.
async fn mending<F: DiskFile, T, R>(file: &SegmentFile<F>, read: impl Fn() -> R) -> Result<T, EngineError>
where
    R: Future<Output = Result<T, EngineError>>,
{
    let mut is_first = true;
    loop {
        match read().await {
            Err(error) if file.forget_damaged(&error) && is_first => is_first = false,
            ended => return ended,
        }
    }
}

fn check_identity(path: &Path, header: &SegmentHeader, expected: SegmentExpectation) -> Result<(), EngineError> {
    let found = SegmentExpectation { cluster: header.cluster, chunk: header.chunk, segment: header.segment };
    let name = |identity: SegmentExpectation| {
        format!("segment {} of chunk {} of cluster {}", identity.segment, identity.chunk, identity.cluster)
    };
    if (found.cluster, found.chunk, found.segment) == (expected.cluster, expected.chunk, expected.segment) {
        return Ok(());
    }
    if layout::is_object_path(path) {
        return Err(EngineError::corruption(path, 0, format!("it is {}", name(found))));
    }
    Err(EngineError::Foreign { path: path.to_owned(), found: name(found), expected: name(expected) })
}

async fn read_exactly<F: DiskFile>(
    file: &SegmentFile<F>,
    position: u64,
    length: usize,
) -> Result<ReadBuffer, EngineError> {
    let bytes = file.read_at(position, length).await?;
    if bytes.len() == length {
        return Ok(bytes);
    }
    Err(EngineError::corruption(file.path(), position + bytes.len() as u64, "the file is cut off"))
}

async fn read_footer<F: DiskFile>(
    file: &SegmentFile<F>,
    header: &SegmentHeader,
    trailer: SegmentTrailer,
    tail_start: u64,
    tail: &[u8],
) -> Result<SegmentFooter, EngineError> {
    let apart;
    let bytes = if trailer.footer_offset >= tail_start {
        &tail[(trailer.footer_offset - tail_start) as usize..][..trailer.footer_bytes]
    } else {
        apart = read_exactly(file, trailer.footer_offset, trailer.footer_bytes).await?;
        &apart
    };
    let damage = |reason: String| EngineError::corruption(file.path(), trailer.footer_offset, reason);
    if page::checksum(header.chunk, header.segment, trailer.footer_offset, bytes) != trailer.footer_checksum {
        return Err(damage("footer checksum mismatch".to_owned()));
    }
    SegmentFooter::decode(bytes, header.version, trailer.footer_offset).map_err(damage)
}

fn describe(group: &ArchivedFooterRowGroup) -> RowGroup {
    let commits = group.commits.as_ref();
    let pages = group.pages.iter().chain(commits.and_then(|commits| commits.page.as_ref()));
    RowGroup {
        rows: group.rows.to_native() as usize,
        time: group.time.as_ref().map(|time| (time.min.to_native(), time.max.to_native())),
        commits: commits.map(|commits| (Ts(commits.min.to_native()), Ts(commits.max.to_native()))),
        page_bytes: pages.map(|page| u64::from(page.bytes.to_native())).sum(),
    }
}

/// The columns as a batch of their SQL types.
fn assemble(
    columns: &[Column],
    positions: &[Option<usize>],
    arrays: Vec<ArrayRef>,
    rows: usize,
) -> Result<RecordBatch, arrow::error::ArrowError> {
    // A column that the file lacks may be NULL, even if the table demands a value in new rows.
    let field = |(column, position): (&Column, &Option<usize>)| {
        column.sql_type.field(&column.name, !column.not_null || (position.is_none() && column.missing.is_none()))
    };
    let schema = Schema::new(columns.iter().zip(positions).map(field).collect::<Vec<_>>());
    RecordBatch::try_new_with_options(Arc::new(schema), arrays, &RecordBatchOptions::new().with_row_count(Some(rows)))
}

/// Pages that were loaded, without their checksums.
pub(super) struct StoredPages {
    /// Pages by their offset in the file.
    pages: Vec<(u64, StoredPage)>,
    pub(super) bytes_read: u64,
}

enum StoredPage {
    Held(Arc<[u8]>),
    Read(Rc<ReadBuffer>, Range<usize>),
}

impl StoredPages {
    /// One of the requested pages, for any thread.
    pub(super) fn share(&self, page: PagePlace) -> Arc<[u8]> {
        match self.pages.binary_search_by_key(&page.offset, |(offset, _)| *offset).map(|at| &self.pages[at].1) {
            Ok(StoredPage::Held(bytes)) => Arc::clone(bytes),
            _ => self.get(page).into(),
        }
    }

    /// One of the requested pages.
    pub(super) fn get(&self, page: PagePlace) -> &[u8] {
        match self.pages.binary_search_by_key(&page.offset, |(offset, _)| *offset).map(|at| &self.pages[at].1) {
            Ok(StoredPage::Held(bytes)) => bytes,
            Ok(StoredPage::Read(bytes, range)) => &bytes[range.clone()],
            // A page that was not requested is empty, and every decoder rejects it.
            Err(_) => &[],
        }
    }
}

/// Combines neighbouring pages (sorted by offset) into ranges of the file, each of which is one read.
pub(super) fn coalesce(pages: &[PagePlace]) -> Vec<Range<u64>> {
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for page in pages {
        let end = page.offset + page.bytes as u64;
        match ranges.last_mut() {
            Some(last) if page.offset <= last.end + GAP_BYTES_MAX && end - last.start <= READ_BYTES_MAX => {
                last.end = last.end.max(end);
            }
            _ => ranges.push(page.offset..end),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbouring_pages_are_read_together() {
        let check = |pages: &[(u64, usize)], expected: &[(u64, u64)]| {
            let what = PageKind::Commits { row_group: 0 };
            let place = |(offset, bytes): &(u64, usize)| PagePlace { offset: *offset, bytes: *bytes, what };
            let pages: Vec<PagePlace> = pages.iter().map(place).collect();
            let read: Vec<(u64, u64)> = coalesce(&pages).iter().map(|read| (read.start, read.end)).collect();
            assert_eq!(read, expected);
        };
        check(&[], &[]);
        check(&[(4096, 100), (4196, 50)], &[(4096, 4246)]);
        check(&[(4096, 100), (20_000, 50), (1 << 20, 8)], &[(4096, 20_050), (1 << 20, (1 << 20) + 8)]);
        check(&[(0, 3 << 20), (3 << 20, 5)], &[(0, 3 << 20), (3 << 20, (3 << 20) + 5)]);
    }
}
