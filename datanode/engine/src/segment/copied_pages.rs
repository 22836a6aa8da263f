//! Verified pages of one row group, copied out of the shard's caches.

use std::ops::Range;
use std::path::PathBuf;

use arrow::array::ArrayRef;
use meridian_proto::schema::Column;

use super::decode::decode_rows;
use super::encoding::selection::Selection;
use super::reader::{PagePlace, SegmentReader, What};
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};

pub struct CopiedPages {
    pub columns: Vec<Column>,
    pub row_count: usize,
    pub bytes_read: u64,
    /// The offset and the bytes of each column's page; `None` for a column that was added later.
    pages: Vec<Option<(u64, Vec<u8>)>>,
    path: PathBuf,
}

impl<F: DiskFile> SegmentReader<F> {
    pub async fn copy_pages(&self, row_group: usize, columns: &[Column]) -> Result<CopiedPages, EngineError> {
        let group = &self.footer().get().row_groups[row_group];
        let place = |(at, column): (Option<usize>, &Column)| {
            Some(PagePlace::of_page(&group.pages[at?], What::Column { row_group, column: column.id }))
        };
        let places: Vec<_> = self.positions(columns)?.into_iter().zip(columns).map(place).collect();
        let stored = self.load(places.iter().flatten().copied().collect(), true).await?;
        Ok(CopiedPages {
            columns: columns.to_vec(),
            row_count: self.row_group(row_group).rows,
            bytes_read: stored.bytes_read,
            pages: places
                .into_iter()
                .map(|place| place.map(|place| (place.offset, stored.get(place).to_vec())))
                .collect(),
            path: self.path().to_owned(),
        })
    }
}

impl CopiedPages {
    /// Some rows of the column with this index.
    pub fn decode(&self, at: usize, rows: &[Range<usize>]) -> Result<ArrayRef, EngineError> {
        let (column, selection) = (&self.columns[at], Selection::new(self.row_count, rows));
        let Some((offset, page)) = &self.pages[at] else {
            return column.missing_values(selection.count()).map_err(flaw);
        };
        decode_rows(page, &column.sql_type, &selection)
            .map_err(|flaw| EngineError::corruption(&self.path, *offset, flaw.0))
    }
}
