//! A row group of an open segment, as scans use it.

use std::cell::OnceCell;
use std::rc::Rc;

use meridian_proto::ColumnId;
use meridian_proto::schema::TableSchema;

use super::hidden::ChunkTombstones;
use super::hits::united;
use super::live_segment::LiveSegment;
use crate::disk::{Disk, DiskFile};
use crate::error::EngineError;
use crate::index::IndexLookup;
use crate::pace::breathe;
use crate::scan::{ScanStatistics, ValueBound};
use crate::segment::SegmentReader;
use crate::strategies::{RowGroupScan, ScanCache};
use crate::visibility::ReaderView;

pub(super) struct OpenRowGroup<D: Disk> {
    pub reader: Rc<SegmentReader<D::File>>,
    pub row_group: usize,
    /// Keeps the file from being deleted.
    pub segment: Rc<LiveSegment<D::File>>,
    /// The rows that the reader's early tombstones hit, from [`Self::find_hits`] on.
    deleted_early: OnceCell<Option<Rc<[u32]>>>,
}

impl<D: Disk> OpenRowGroup<D> {
    pub fn new(reader: &Rc<SegmentReader<D::File>>, segment: &Rc<LiveSegment<D::File>>, row_group: usize) -> Self {
        Self { reader: Rc::clone(reader), row_group, segment: Rc::clone(segment), deleted_early: OnceCell::new() }
    }

    /// The row groups of a segment that may have visible rows within the bounds.
    pub fn all(
        reader: &Rc<SegmentReader<D::File>>,
        segment: &Rc<LiveSegment<D::File>>,
        schema: &TableSchema,
        bounds: &[ValueBound],
        any_of: &[Vec<ValueBound>],
        view: &ReaderView,
    ) -> Vec<Self> {
        let by_key = by_key(reader, segment, schema, bounds, any_of);
        let mut row_groups = by_key.unwrap_or_else(|| (0..reader.row_groups().len()).collect());
        row_groups.retain(|at| reader.may_be_within(*at, schema, bounds) && reader.may_hold(*at, schema, any_of));
        if let Some(upto) = segment.seen_upto(view) {
            row_groups.retain(|at| reader.row_group(*at).commits.is_none_or(|(min, _)| min <= upto));
        }
        row_groups.into_iter().map(|row_group| Self::new(reader, segment, row_group)).collect()
    }

    /// Leaves out the row groups whose filters have none of the sought values.
    pub async fn filter(
        groups: Vec<Self>,
        schema: &TableSchema,
        sought: Option<&IndexLookup>,
        statistics: &mut ScanStatistics,
    ) -> Result<Vec<Self>, EngineError> {
        let Some(sought) = sought else { return Ok(groups) };
        let mut left = Vec::new();
        for group in groups {
            let (may_have, bytes_read) = group.reader.may_have(group.row_group, schema, sought).await?;
            statistics.bytes_read += bytes_read;
            statistics.row_groups_filtered += u64::from(!may_have);
            left.extend(may_have.then_some(group));
            breathe().await;
        }
        Ok(left)
    }

    /// Finds the deleted rows that [`Self::scan`] is to hide. Returns the number of rows read for the segment.
    pub async fn find_hits(&self, tombstones: &ChunkTombstones) -> Result<usize, EngineError> {
        if !tombstones.early.is_empty() && self.deleted_early.get().is_none() {
            let rows = Box::pin(self.segment.find_early_hits(&self.reader, self.row_group, tombstones)).await?;
            self.deleted_early.get_or_init(|| rows);
        }
        self.segment.find_hits_in(&self.reader, self.row_group, tombstones).await
    }

    pub fn scan<'a>(
        &'a self,
        schema: &'a TableSchema,
        bounds: &'a [ValueBound],
        view: &ReaderView,
        cache: &'a ScanCache<D::File>,
    ) -> RowGroupScan<'a, D::File> {
        RowGroupScan {
            reader: &self.reader,
            row_group: self.row_group,
            schema,
            bounds,
            seen_upto: self.segment.seen_upto(view),
            hidden: self.hidden(view),
            cache,
        }
    }

    fn hidden(&self, view: &ReaderView) -> Option<Rc<[u32]>> {
        let listed = self.segment.hits.hidden(self.row_group, view);
        match (listed, self.deleted_early.get().cloned().flatten()) {
            (Some(listed), Some(early)) => Some(united(&listed, &early)),
            (listed, early) => listed.or(early),
        }
    }
}

/// The row groups that a binary search leaves; `None` unless the segment is sorted by a restricted column.
pub(super) fn by_key<F: DiskFile>(
    reader: &SegmentReader<F>,
    segment: &LiveSegment<F>,
    schema: &TableSchema,
    bounds: &[ValueBound],
    any_of: &[Vec<ValueBound>],
) -> Option<Vec<usize>> {
    let order = &segment.stored.order;
    let first = order.order_by.first().filter(|by| order.segment_by.is_empty() && !by.descending && by.nulls_first)?;
    let position = schema.position_of(ColumnId(first.column))?;
    let mut lists = any_of.iter().map(Vec::as_slice).chain(bounds.iter().map(std::slice::from_ref));
    let list = lists.find(|list| list.iter().all(|bound| bound.column == position))?;
    let mut ranges: Vec<_> =
        list.iter().map(|bound| reader.search(&schema.columns[position], bound)).collect::<Option<_>>()?;
    ranges.sort_unstable_by_key(|range| range.start);
    let mut row_groups = Vec::new();
    for range in ranges {
        let next = row_groups.last().map_or(0, |last| last + 1);
        row_groups.extend(range.start.max(next)..range.end);
    }
    Some(row_groups)
}
