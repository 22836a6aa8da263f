//! Reads pages of a segment before a scan requests them, and keeps them beside the page cache.

use meridian_proto::schema::Column;

use super::page_cache::ReadAhead;
use super::reader::{PageKind, PagePlace, SegmentReader, coalesce};
use crate::disk::DiskFile;
use crate::error::EngineError;

/// Most bytes of pages that a scan reads ahead. A row group of the TSBS shape has 0.2 MiB, or 0.8 MiB with two
/// decimals.
pub const AHEAD_BYTES_MAX: usize = 4 << 20;

/// Pages of one row group that are not cached, in the order of the file.
#[derive(Default)]
pub struct UncachedPages(Vec<PagePlace>);

impl UncachedPages {
    fn new(pages: impl Iterator<Item = PagePlace>) -> Self {
        let mut pages: Vec<PagePlace> = pages.collect();
        pages.sort_unstable_by_key(|page| page.offset);
        pages.dedup_by_key(|page| page.offset);
        Self(pages)
    }

    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self::new(self.0.into_iter().chain(other.0))
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|page| page.bytes).sum()
    }
}

impl<F: DiskFile> SegmentReader<F> {
    /// The uncached pages of these columns.
    ///
    /// # Panics
    /// When there is no such row group.
    pub fn uncached_columns(&self, row_group: usize, columns: &[Column]) -> UncachedPages {
        let group = &self.footer().get().row_groups[row_group];
        let place = |column: &Column| {
            let what = PageKind::Column { row_group, column: column.id };
            let page = &group.pages[self.position_of(column.id)?];
            (!page.is_empty()).then(|| PagePlace::of_page(page, what))
        };
        self.uncached(columns.iter().filter_map(place))
    }

    /// The uncached ones among the directory of series blocks and the statistics of these columns in them.
    pub fn uncached_statistics(&self, row_group: usize, columns: &[Column]) -> UncachedPages {
        let Some(footer) = self.footer().series_blocks(row_group) else { return UncachedPages::default() };
        let directory = PagePlace::of_bundle(&footer.directory, PageKind::SeriesBlocks { row_group });
        let statistics = columns.iter().filter_map(|column| self.series_block_place(row_group, footer, column));
        self.uncached(statistics.chain([directory]))
    }

    fn uncached(&self, pages: impl Iterator<Item = PagePlace>) -> UncachedPages {
        let Some(cache) = &self.cache else { return UncachedPages::default() };
        UncachedPages::new(pages.filter(|page| !cache.has(page.offset)))
    }

    /// Reads the pages, and also returns the number of bytes read. `None` when there is nothing to read, or too much.
    pub async fn read_ahead(&self, pages: &UncachedPages) -> Result<Option<(ReadAhead, u64)>, EngineError> {
        let Some(cache) = self.cache.as_ref().filter(|_| (1..=AHEAD_BYTES_MAX).contains(&pages.bytes())) else {
            return Ok(None);
        };
        let (mut held, mut bytes_read) = (Vec::with_capacity(pages.0.len()), 0);
        for read in coalesce(&pages.0) {
            let bytes = self.file.read_at(read.start, (read.end - read.start) as usize).await?;
            bytes_read += bytes.len() as u64;
            for page in pages.0.iter().filter(|page| read.contains(&page.offset)) {
                let start = (page.offset - read.start) as usize;
                let end = self.verify(*page, start, &bytes)?;
                held.push((page.offset, bytes[start..end].into()));
            }
        }
        Ok(Some((cache.hold_ahead(held), bytes_read)))
    }
}
