//! A chunk's part in a sorted scan: its visible contents as of the beginning of the scan.

use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, FixedSizeBinaryArray, Int64Array, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, SchemaRef};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::uuidv7::Uuid;
use meridian_proto::{ClusterId, Rejection, TimeUs};

use super::super::Inner;
use super::super::chunk::ShardChunk;
use super::super::hidden::ChunkTombstones;
use super::super::live_segment::LiveSegment;
use super::super::open_row_group::OpenRowGroup;
use super::super::stream::rows as flaw;
use super::stretch::SortKeyBytes;
use crate::disk::Disk;
use crate::error::EngineError;
use crate::index::IndexLookup;
use crate::memtable::{MemoryRows, VisibleRows};
use crate::pace::breathe;
use crate::replica::ANY_TIME;
use crate::scan::{ScanSpec, ScanStatistics, SortColumn, ValueBound};
use crate::segment::SegmentReader;
use crate::strategies::{MemoryRequest, MemoryScan, ReadStrategy, RowGroupScan, ScanCache, SortedBy, within};
use crate::visibility::ReaderView;

/// The nearest 1 / 16 of a memtable's batches is searched first. Each further part would select the series again.
const NEAREST_PART: usize = 16;

pub(in crate::shard) struct ScannedChunk<D: Disk> {
    pub chunk: Rc<ShardChunk<D>>,
    pub cluster: ClusterId,
    pub view: ReaderView,
    pub schema: Arc<TableSchema>,
    /// The same schema for Arrow.
    pub arrow: SchemaRef,
    /// Columns to read, in the order in which they are returned.
    pub columns: Vec<Column>,
    positions: Vec<usize>,
    pub bounds: Vec<ValueBound>,
    any_of: Vec<Vec<ValueBound>>,
    sought: Option<IndexLookup>,
    segments: Vec<Rc<LiveSegment<D::File>>>,
    tombstones: ChunkTombstones,
    /// Visible rows in memory, with all columns of the table, before any bound is applied.
    pub memory: MemoryRows,
    pub rows_in_memory: u64,
}

impl<D: Disk> ScannedChunk<D> {
    pub fn new(
        inner: &Inner<D>,
        chunk: Rc<ShardChunk<D>>,
        scan: &ScanSpec,
        strategy: &ReadStrategy,
    ) -> Result<Self, Rejection> {
        let view = ReaderView::of(scan);
        let state = chunk.state.borrow();
        let schema = Arc::clone(&state.schema);
        let arrow = Arc::clone(&state.arrow);
        let column = |position: &usize| schema.columns.get(*position).cloned();
        let columns = scan.columns.iter().map(column).collect::<Option<Vec<_>>>();
        let columns = columns.ok_or_else(|| Rejection::Protocol("a scan of a column that is not there".to_owned()))?;
        let all: Vec<usize> = (0..schema.columns.len()).collect();
        let tombstones = state.tombstones_for(&view);
        let segments = state.segments.clone();
        let sought = inner.indexes_of(state.table).sought(scan, &state.common_sort(), &schema);
        let series =
            inner.series_for(&state, MemoryRequest { schema: &schema, columns: &all, bounds: &scan.bounds, strategy });
        drop(state);
        let in_memory =
            inner.counting(&chunk, |state| state.visible_in_memory((scan, &view), &all, sought.as_ref(), &series));
        let (memory, rows_in_memory) = in_memory.map_err(flaw)?;
        Ok(Self {
            chunk,
            cluster: inner.options.cluster,
            view,
            schema,
            arrow,
            columns,
            positions: scan.columns.clone(),
            bounds: scan.bounds.clone(),
            any_of: scan.any_of.clone(),
            sought,
            segments,
            tombstones,
            memory,
            rows_in_memory,
        })
    }

    /// The indexed memtables, each with a lower bound of its keys. In an order by time the nearest batches are a source
    /// of their own, so that the first rows need no others.
    pub fn indexed_sources(
        &self,
        scans: Vec<MemoryScan>,
        wanted: &SortedBy,
    ) -> Result<Vec<(SortKeyBytes, MemoryScan)>, EngineError> {
        let mut sources = Vec::new();
        for mut scan in scans {
            let count = scan.visible.len();
            let near = count.div_ceil(NEAREST_PART);
            let by_time = self.leading_time(wanted).filter(|_| near < count);
            let later = by_time.map(|by| scan.split_off(if by.descending { count - near } else { near }));
            for scan in [scan].into_iter().chain(later) {
                sources.push((self.least_key(Some(scan.hull()).filter(|times| *times != ANY_TIME), wanted)?, scan));
            }
        }
        Ok(sources)
    }

    /// Narrows an indexed source to the wanted series.
    pub async fn read_index(&self, scan: MemoryScan, strategy: &ReadStrategy) -> Result<Vec<VisibleRows>, EngineError> {
        let all: Vec<usize> = (0..self.schema.columns.len()).collect();
        let request = MemoryRequest { schema: &self.schema, columns: &all, bounds: &self.bounds, strategy };
        let mut rows = MemoryRows { plain: Vec::new(), indexed: vec![scan] };
        Box::pin(rows.read_indexes(request)).await?;
        Ok(rows.plain)
    }

    /// Segments that may have visible rows, and the number of the others.
    pub fn segments(&self) -> (Vec<Rc<LiveSegment<D::File>>>, u64) {
        let (mut seen, time) = (self.segments.clone(), self.chunk.state.borrow().sort.time);
        seen.retain(|segment| {
            segment.may_be_seen(&self.view)
                && !segment.is_outside(&self.bounds, &self.schema, time)
                && !segment.is_object_emptied(&self.tombstones, &self.view)
        });
        let unseen = self.segments.len() - seen.len();
        (seen, unseen as u64)
    }

    /// Groups of batches, each with a lower bound of its keys. In an order by time each group is twice as long as the
    /// one before, so that the first rows need few batches and all rows few sources.
    pub fn memory_sources(
        &self,
        mut rest: Vec<VisibleRows>,
        wanted: &SortedBy,
    ) -> Result<Vec<(SortKeyBytes, Vec<VisibleRows>)>, EngineError> {
        let by_time = self.leading_time(wanted);
        let mut sources = Vec::new();
        while !rest.is_empty() {
            let count = by_time.map_or(rest.len(), |_| rest.len().min(1 << sources.len()));
            let first = if by_time.is_some_and(|by| by.descending) { rest.len() - count } else { 0 };
            let batches: Vec<_> = rest.drain(first..first + count).collect();
            let times =
                batches.iter().map(|rows| rows.times).reduce(|all, times| (all.0.min(times.0), all.1.max(times.1)));
            sources.push((self.least_key(times.filter(|times| *times != ANY_TIME), wanted)?, batches));
        }
        Ok(sources)
    }

    /// The rows of these batches in memory that lie within the bounds, projected.
    pub async fn memory(&self, batches: &[VisibleRows]) -> Result<Vec<RecordBatch>, EngineError> {
        let within = |batch: &RecordBatch| {
            let mut rows = BooleanBuffer::new_set(batch.num_rows());
            // NULL meets a bound that has neither end.
            for bound in self.bounds.iter().filter(|bound| bound.min.is_some() || bound.max.is_some()) {
                if let Some(column) = self.schema.columns.get(bound.column) {
                    rows = &rows & &within(batch.column(bound.column), &column.sql_type, bound).rows;
                }
            }
            let projected = batch.project(&self.positions)?;
            filter_record_batch(&projected, &BooleanArray::new(rows, None))
        };
        let mut found = Vec::new();
        for VisibleRows { batch, .. } in batches {
            self.chunk.state.borrow().memtable.note_read(batch.num_rows());
            found.extend(Some(within(batch).map_err(flaw)?).filter(|batch| batch.num_rows() > 0));
            breathe().await;
        }
        Ok(found)
    }

    /// The first column of an order, if that is the time.
    fn leading_time<'a>(&self, wanted: &'a SortedBy) -> Option<&'a SortColumn> {
        let time = self.schema.position_of(self.tombstones.time?)?;
        wanted.columns.first().filter(|by| by.column == time)
    }

    /// Lower bound of the sort keys of rows with these times.
    pub fn least_key(&self, times: Option<(i64, i64)>, wanted: &SortedBy) -> Result<SortKeyBytes, EngineError> {
        let Some(by) = self.leading_time(wanted) else { return Ok(SortKeyBytes::default()) };
        let column = &self.schema.columns[by.column];
        let end = times.map(|(min, max)| if by.descending { max } else { min });
        // A NULL might sort below this key.
        let Some(end) =
            end.filter(|_| column.not_null).and_then(|end| end_of(end, &column.sql_type.arrow(), by.descending))
        else {
            return Ok(SortKeyBytes::default());
        };
        Ok(wanted.keys.beginnings(&[end]).map_err(flaw)?.bytes(0).into())
    }

    /// The row groups of a segment that may have wanted rows, with the hits of tombstones.
    pub async fn row_groups(
        &self,
        reader: &Rc<SegmentReader<D::File>>,
        segment: &Rc<LiveSegment<D::File>>,
        statistics: &mut ScanStatistics,
    ) -> Result<Vec<OpenRowGroup<D>>, EngineError> {
        let groups = OpenRowGroup::all(reader, segment, &self.schema, &self.bounds, &self.any_of, &self.view);
        let groups = OpenRowGroup::filter(groups, &self.schema, self.sought.as_ref(), statistics).await?;
        for group in &groups {
            group.find_hits(&self.tombstones).await?;
        }
        Ok(groups)
    }

    pub fn scan_of<'a>(
        &'a self,
        group: &'a OpenRowGroup<D>,
        cache: &'a ScanCache<D::File>,
    ) -> RowGroupScan<'a, D::File> {
        group.scan(&self.schema, &self.bounds, &self.view, cache)
    }

    /// Whether times descend within a series of the segment; `None` when they are not sorted.
    pub fn times_descend(&self, group: &OpenRowGroup<D>) -> Option<bool> {
        let order = group.segment.stored.order.order();
        let first = order.order_by.first()?;
        (Some(first.column) == group.reader.time_column()).then_some(first.descending)
    }
}

/// The value of a time column that sorts first among those with this time.
fn end_of(time: i64, data_type: &DataType, is_descending: bool) -> Option<ArrayRef> {
    let array: ArrayRef = match data_type {
        DataType::FixedSizeBinary(_) => {
            let uuid = if is_descending { Uuid::greatest_at(TimeUs(time)) } else { Uuid::least_at(TimeUs(time)) };
            Arc::new(FixedSizeBinaryArray::try_from_iter([uuid.bytes()].into_iter()).ok()?)
        }
        DataType::Int64 | DataType::Timestamp(..) => Arc::new(Int64Array::from(vec![time])),
        // Narrower types are cast from a narrower integer.
        _ => cast(&Int64Array::from(vec![time]), &DataType::Int32).ok()?,
    };
    cast(&array, data_type).ok()
}
