//! Reads the series blocks of a row group and their statistics, through the page cache.

use std::rc::Rc;

use meridian_proto::schema::Column;

use super::footer::ArchivedFooterSeriesBlocks;
use super::page_cache::CachedPage;
use super::reader::{PageKind, PagePlace, SegmentReader};
use super::series_blocks::{SeriesBlockColumn, SeriesBlocks};
use crate::disk::DiskFile;
use crate::error::EngineError;

impl<F: DiskFile> SegmentReader<F> {
    /// The series blocks of a row group; `None` where the file has none.
    pub async fn series_blocks(&self, row_group: usize) -> Result<Option<Rc<SeriesBlocks>>, EngineError> {
        let Some(footer) = self.footer().series_blocks(row_group) else { return Ok(None) };
        let place = PagePlace::of_bundle(&footer.directory, PageKind::SeriesBlocks { row_group });
        let (rows, count) = (self.row_group(row_group).rows, footer.count.to_native() as usize);
        let decode = |bytes: &[u8]| SeriesBlocks::decode(bytes, footer.width_us.to_native(), count, rows);
        let blocks = match self.held(place) {
            Some(CachedPage::SeriesBlocks(blocks)) => return Ok(Some(blocks)),
            Some(CachedPage::Stored(bytes)) => decode(&bytes),
            _ => decode(self.load(vec![place], false).await?.get(place)),
        };
        let blocks = Rc::new(blocks.map_err(|flaw| self.damage(place, flaw.0))?);
        self.hold(place, &CachedPage::SeriesBlocks(Rc::clone(&blocks)));
        Ok(Some(blocks))
    }

    /// The width of a row group's series blocks, from the footer.
    pub fn series_block_width_us(&self, row_group: usize) -> Option<i64> {
        self.footer().series_blocks(row_group).map(|footer| footer.width_us.to_native())
    }

    /// Statistics of a column in each series block. `None` without blocks, and for all but integers, floats, numerics
    /// and the time that rows are sorted by.
    pub async fn series_block_statistics(
        &self,
        row_group: usize,
        column: &Column,
    ) -> Result<Option<Rc<SeriesBlockColumn>>, EngineError> {
        Ok(self.series_block_columns(row_group, std::slice::from_ref(column)).await?.pop().flatten())
    }

    /// Like [`Self::series_block_statistics`], for several columns with few reads.
    pub async fn series_block_columns(
        &self,
        row_group: usize,
        columns: &[Column],
    ) -> Result<Vec<Option<Rc<SeriesBlockColumn>>>, EngineError> {
        let Some(footer) = self.footer().series_blocks(row_group) else { return Ok(vec![None; columns.len()]) };
        let mut found = Vec::with_capacity(columns.len());
        let mut missing = Vec::new();
        let decode = |place: PagePlace, bytes: &[u8], column: &Column| -> Result<_, EngineError> {
            let decoded = SeriesBlockColumn::decode(bytes, &column.sql_type, footer.count.to_native() as usize);
            let decoded = Rc::new(decoded.map_err(|flaw| self.damage(place, flaw.0))?);
            self.hold(place, &CachedPage::SeriesBlockColumn(Rc::clone(&decoded)));
            Ok(decoded)
        };
        for (at, column) in columns.iter().enumerate() {
            let Some(place) = self.series_block_place(row_group, footer, column) else {
                found.push(None);
                continue;
            };
            match self.held(place) {
                Some(CachedPage::SeriesBlockColumn(column)) => found.push(Some(column)),
                Some(CachedPage::Stored(bytes)) => found.push(Some(decode(place, &bytes, column)?)),
                _ => {
                    found.push(None);
                    missing.push((at, place));
                }
            }
        }
        let stored = self.load(missing.iter().map(|(_, place)| *place).collect(), false).await?;
        for (at, place) in missing {
            found[at] = Some(decode(place, stored.get(place), &columns[at])?);
        }
        Ok(found)
    }

    /// Position of a column's statistics; `None` when it has none, or has another type in the file.
    pub(super) fn series_block_place(
        &self,
        row_group: usize,
        footer: &ArchivedFooterSeriesBlocks,
        column: &Column,
    ) -> Option<PagePlace> {
        let position = self.position_of(column.id)?;
        if self.footer().columns()[position].1 != column.sql_type {
            return None;
        }
        let column_meta = footer.columns.iter().find(|column| usize::from(column.position.to_native()) == position)?;
        Some(PagePlace::of_bundle(&column_meta.place, PageKind::SeriesBlockColumn { row_group, column: column.id }))
    }
}
