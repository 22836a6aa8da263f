//! A scan of several chunks in one order: a merge of sources that are sorted in themselves. A heap contains the sources
//! by the least key that each may still have. A source is opened, or read further, only when its key is the least, so a
//! reader that wants few rows causes few reads. Rows that no other source interrupts are passed on as slices.

mod stretch;
mod fresh;
mod part;
mod loose;
mod rows;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::row::SortField;
use futures::future::join;
use meridian_proto::Rejection;

use self::fresh::MemtableSource;
use self::loose::UnsortedSource;
pub(super) use self::part::ScannedChunk;
use self::rows::SeriesRows;
use self::stretch::{OutputSlice, SortKeyBytes, SortedStretch, gathered};
use super::Inner;
use super::budget::{ScanMemory, ScanPermit};
use super::live_segment::LiveSegment;
use super::live_segment::OpenSegments;
use super::open_row_group::OpenRowGroup;
use super::stream::{row_bytes, rows as flaw};
use crate::disk::{Disk, LocalDisk};
use crate::error::EngineError;
use crate::memtable::VisibleRows;
use crate::order::SortKeyEncoder;
use crate::pace::{self, breathe};
use crate::scan::{BATCH_ROWS_MAX, ScanSpec, ScanStatistics, SortColumn};
use crate::segment::ReadAhead;
use crate::strategies::{MemoryScan, ReadStrategy, ScanCache, SeriesPredicate, SortedBy};

/// Memory of the decoded rows that wait in all sources together, about. 16 MiB are 40 Ki rows of 400 bytes.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// Rows that a source reads at once: few at first, for queries that want few rows, then twice as many each time.
const LOAD_ROWS_MIN: usize = 256;
const LOAD_ROWS_MAX: usize = 64 << 10;

/// Rows at which the first batch is complete, since a last point needs no more. Later batches are longer.
const FIRST_ROWS: usize = 1;
/// Most rows of a batch while somebody waits for a write: the plan's work on a longer batch would delay the write.
const ROWS_BESIDE_WRITES: usize = 2048;
/// Reads without a result after which an empty batch is returned: some 10 ms.
const STEPS_MAX: usize = 16;
/// Read-ahead begins when a source loads this many rows at a time. A query that wanted few rows has ended by then.
const AHEAD_ROWS_MIN: usize = 16 * LOAD_ROWS_MIN;

/// A scan of several chunks in one order.
pub struct SortedScan {
    /// Scans of the same columns, which include those of the order.
    pub scans: Vec<ScanSpec>,
    pub order: Vec<SortColumn>,
    /// A series that any predicate excludes is skipped.
    pub predicates: Rc<Vec<SeriesPredicate>>,
}

pub struct SortedStream<D: Disk = LocalDisk> {
    reading: SortedContext<D>,
    /// The chunks, until the first read makes them sources.
    unopened: Vec<ScannedChunk<D>>,
    sources: Vec<Source<D>>,
    /// Sources that have rows left, by the least key that each may have.
    least: BinaryHeap<Reverse<(SortKeyBytes, usize)>>,
    /// Pages that were read ahead, with the number of their source.
    ahead: Option<(usize, ReadAhead)>,
    /// Rows for the next batch.
    taken: Vec<OutputSlice>,
    taken_rows: usize,
    ready: VecDeque<RecordBatch>,
    batch_rows: usize,
    /// Number of rows at which the next batch is complete.
    target_rows: usize,
}

/// State that all sources share.
struct SortedContext<D: Disk> {
    disk: D,
    opened: Rc<OpenSegments<D::File>>,
    cache: Rc<ScanCache<D::File>>,
    parts: Vec<Rc<ScannedChunk<D>>>,
    predicates: Rc<Vec<SeriesPredicate>>,
    sorted_by: Rc<SortedBy>,
    projected: SchemaRef,
    row_bytes: usize,
    held: Rc<ScanMemory>,
    permit: Option<ScanPermit>,
    waiting_bytes: usize,
    /// Number of sources with rows that wait.
    waiting_sources: usize,
    load_rows: usize,
    statistics: ScanStatistics,
}

/// A source that is sorted in itself: rows that were read, and the rest.
struct Source<D: Disk> {
    stretches: VecDeque<SortedStretch>,
    rest: UnreadRows<D>,
}

enum UnreadRows<D: Disk> {
    Nothing,
    Segment(Rc<ScannedChunk<D>>, Rc<LiveSegment<D::File>>),
    RowGroup(Rc<ScannedChunk<D>>, OpenRowGroup<D>),
    Series(Box<SeriesRows<D>>),
    Loose(Box<UnsortedSource<D>>),
    Indexed(Rc<ScannedChunk<D>>, Box<MemoryScan>),
    Memory(Rc<ScannedChunk<D>>, Vec<VisibleRows>),
    Fresh(Box<MemtableSource>),
}

impl<D: Disk> SortedStream<D> {
    pub(super) fn new(inner: &Inner<D>, scan: SortedScan, parts: Vec<ScannedChunk<D>>) -> Result<Self, Rejection> {
        let Some(first) = parts.first() else {
            return Err(Rejection::Protocol("a sorted scan of no chunk".to_owned()));
        };
        let sorted_by = sorted_by(scan.order, first, &scan.scans[0].columns)?;
        let projected = first.arrow.project(&scan.scans[0].columns).map_err(flaw)?;
        let reading = SortedContext {
            disk: inner.disk.clone(),
            opened: Rc::clone(&inner.opened),
            cache: Rc::clone(&inner.scan_cache),
            predicates: scan.predicates,
            sorted_by: Rc::new(sorted_by),
            projected: Arc::new(projected),
            row_bytes: row_bytes(&first.columns),
            parts: Vec::new(),
            held: ScanMemory::new(&inner.scan_budget),
            permit: None,
            waiting_bytes: 0,
            waiting_sources: 0,
            load_rows: LOAD_ROWS_MIN,
            statistics: ScanStatistics::default(),
        };
        let batch_rows = scan.scans[0].batch_rows.clamp(1, BATCH_ROWS_MAX);
        Ok(Self {
            reading,
            unopened: parts,
            sources: Vec::new(),
            least: BinaryHeap::new(),
            ahead: None,
            taken: Vec::new(),
            taken_rows: 0,
            ready: VecDeque::new(),
            batch_rows,
            target_rows: FIRST_ROWS.min(batch_rows),
        })
    }

    /// Counts the stream's memory as part of a larger scan's.
    #[must_use]
    pub fn counted_in(mut self, memory: &Rc<ScanMemory>) -> Self {
        self.reading.held = Rc::clone(memory);
        self
    }

    /// The Arrow schema of the batches.
    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        self.reading.projected.clone()
    }

    /// The next rows, at most `batch_rows` of them. Now and then the batch is empty, so that the caller can stop the
    /// scan.
    pub async fn next(&mut self) -> Option<Result<RecordBatch, Rejection>> {
        let next = self.advance().await;
        // An abort takes back the reader's tombstones at once, also in the middle of a scan.
        let mut readers = self.reading.parts.iter().filter(|part| part.view.own.is_some());
        readers.find_map(|part| part.chunk.state.borrow().replica.check_reader(part.view.own).err()).map(Err).or(next)
    }

    async fn advance(&mut self) -> Option<Result<RecordBatch, Rejection>> {
        for part in std::mem::take(&mut self.unopened) {
            if let Err(rejection) = self.add_part(part) {
                return Some(Err(self.give_up(rejection)));
            }
            breathe().await;
        }
        let mut steps = 0;
        loop {
            breathe().await;
            if let Some(batch) = self.take_ready() {
                return Some(Ok(batch));
            }
            let is_drained = self.least.is_empty();
            if self.taken_rows >= self.target_rows || (is_drained || steps == STEPS_MAX) && self.taken_rows > 0 {
                if let Err(error) = self.put_together() {
                    return Some(Err(self.give_up(error.into())));
                }
                continue;
            }
            if is_drained {
                self.reading.permit = None;
                return None;
            }
            if steps == STEPS_MAX {
                return Some(Ok(RecordBatch::new_empty(self.schema())));
            }
            match self.step().await {
                Ok(has_read) => steps += usize::from(has_read),
                Err(rejection) => return Some(Err(self.give_up(rejection))),
            }
        }
    }

    #[must_use]
    pub fn statistics(&self) -> ScanStatistics {
        self.reading.statistics
    }

    fn add_part(&mut self, mut part: ScannedChunk<D>) -> Result<(), Rejection> {
        let memory = std::mem::take(&mut part.memory);
        let part = &Rc::new(part);
        self.reading.parts.push(Rc::clone(part));
        let (segments, unseen) = part.segments();
        self.reading.statistics.segments_pruned += unseen;
        for segment in segments {
            let bound = part.least_key(segment.stored.time, &self.reading.sorted_by)?;
            self.add(bound, UnreadRows::Segment(Rc::clone(part), segment));
        }
        // Indexed rows count once their index has returned them.
        let indexed = memory.indexed.iter().flat_map(|scan| &scan.visible).map(|batch| batch.rows.num_rows() as u64);
        self.reading.statistics.rows_scanned += part.rows_in_memory - indexed.sum::<u64>();
        for (bound, scan) in part.indexed_sources(memory.indexed, &self.reading.sorted_by)? {
            self.add(bound, UnreadRows::Indexed(Rc::clone(part), Box::new(scan)));
        }
        self.add_memory(part, memory.plain)
    }

    fn add_memory(&mut self, part: &Rc<ScannedChunk<D>>, batches: Vec<VisibleRows>) -> Result<(), Rejection> {
        for (bound, batches) in part.memory_sources(batches, &self.reading.sorted_by)? {
            self.add(bound, UnreadRows::Memory(Rc::clone(part), batches));
        }
        Ok(())
    }

    fn add(&mut self, bound: SortKeyBytes, rest: UnreadRows<D>) {
        self.least.push(Reverse((bound, self.sources.len())));
        self.sources.push(Source { stretches: VecDeque::new(), rest });
    }

    /// Ends the scan after a failure: no partial answers.
    fn give_up(&mut self, rejection: Rejection) -> Rejection {
        self.least.clear();
        self.ahead = None;
        self.sources.clear();
        self.taken.clear();
        self.taken_rows = 0;
        self.ready.clear();
        self.reading.permit = None;
        self.reading.parts.iter().fold(rejection, |rejection, part| part.chunk.explain(rejection))
    }

    fn take_ready(&mut self) -> Option<RecordBatch> {
        let rows_max = if pace::is_awaited() { self.batch_rows.min(ROWS_BESIDE_WRITES) } else { self.batch_rows };
        let mut batch = self.ready.pop_front()?;
        if batch.num_rows() > rows_max {
            self.ready.push_front(batch.slice(rows_max, batch.num_rows() - rows_max));
            batch = batch.slice(0, rows_max);
        }
        self.reading.statistics.rows_returned += batch.num_rows() as u64;
        Some(batch)
    }

    fn put_together(&mut self) -> Result<(), EngineError> {
        let taken = std::mem::take(&mut self.taken);
        self.taken_rows = 0;
        self.target_rows = (self.target_rows * 2).max(LOAD_ROWS_MIN).min(self.batch_rows);
        self.ready.extend(gathered(&self.reading.projected, &taken).map_err(flaw)?);
        Ok(())
    }

    /// Takes rows from the source with the least key, or reads further there; true when it has read.
    async fn step(&mut self) -> Result<bool, Rejection> {
        let Some(Reverse((_, at))) = self.least.pop() else { return Ok(false) };
        let has_read = self.sources[at].stretches.is_empty();
        if has_read {
            let ahead = self.read_ahead();
            let (read, ahead) = join(self.read_on(at), ahead).await;
            if let Some((source, pages, bytes)) = ahead {
                self.reading.statistics.bytes_read += bytes;
                self.ahead = Some((source, pages));
            }
            read?;
            self.ahead.take_if(|(source, _)| *source == at && !self.sources[at].stretches.is_empty());
        } else {
            self.take_from(at).await?
        }
        if let Some(bound) = self.sources[at].bound() {
            self.least.push(Reverse((bound, at)));
        } else {
            // Releases the file, which is needed no longer.
            self.sources[at].rest = UnreadRows::Nothing;
        }
        Ok(has_read)
    }

    /// Reads pages of the next row group from disk while the current one is decoded. An error is ignored here, because
    /// the row group's own read will report it.
    fn read_ahead(&self) -> impl Future<Output = Option<(usize, ReadAhead, u64)>> + use<D> {
        let next = self.least.peek().map(|Reverse((_, next))| *next);
        let is_known = |next: &usize| self.ahead.as_ref().is_some_and(|(source, _)| source == next);
        let next = next.filter(|next| self.reading.load_rows >= AHEAD_ROWS_MIN && !is_known(next));
        let next = next.and_then(|next| match &self.sources[next].rest {
            UnreadRows::RowGroup(part, group) => {
                let scan = part.scan_of(group, &self.reading.cache);
                let columns = scan.first_read(&part.columns, &self.reading.predicates);
                Some((next, Rc::clone(&group.reader), group.reader.uncached_columns(group.row_group, &columns)))
            }
            _ => None,
        });
        async move {
            let (next, reader, pages) = next?;
            let (pages, bytes) = reader.read_ahead(&pages).await.ok().flatten()?;
            Some((next, pages, bytes))
        }
    }

    /// Takes the rows that no row of another source can precede.
    async fn take_from(&mut self, at: usize) -> Result<(), Rejection> {
        let other = self.least.peek().map(|Reverse((key, _))| key);
        let Some(stretch) = self.sources[at].stretches.front_mut() else { return Ok(()) };
        let rows = stretch.take_upto(other, &self.reading.sorted_by.keys).await.map_err(flaw)?;
        self.taken_rows += rows.rows.len();
        self.taken.push(rows);
        if stretch.is_at_end() {
            self.reading.waiting_bytes -= stretch.bytes;
            self.sources[at].stretches.pop_front();
            self.reading.waiting_sources -= usize::from(self.sources[at].stretches.is_empty());
        }
        Ok(())
    }

    async fn read_on(&mut self, at: usize) -> Result<(), Rejection> {
        let rest = std::mem::replace(&mut self.sources[at].rest, UnreadRows::Nothing);
        match rest {
            UnreadRows::Nothing => Ok(()),
            UnreadRows::Segment(part, segment) => {
                for group in self.reading.open(&part, segment).await? {
                    let bound = part.scan_of(&group, &self.reading.cache).least_key(&self.reading.sorted_by)?;
                    self.add(bound, UnreadRows::RowGroup(Rc::clone(&part), group));
                }
                Ok(())
            }
            UnreadRows::RowGroup(part, group) => {
                self.sources[at].rest = self.reading.open_row_group(part, group).await?;
                Ok(())
            }
            UnreadRows::Indexed(part, scan) => {
                let batches = part.read_index(*scan, &ReadStrategy::Rows(Rc::clone(&self.reading.predicates))).await?;
                self.reading.statistics.rows_scanned +=
                    batches.iter().map(|rows| rows.batch.num_rows() as u64).sum::<u64>();
                self.add_memory(&part, batches)
            }
            UnreadRows::Memory(part, batches) => {
                self.sources[at].rest = UnreadRows::Fresh(Box::new(MemtableSource::new(part.memory(&batches).await?)));
                Ok(())
            }
            mut rest => {
                let stretches = match &mut rest {
                    UnreadRows::Series(series) => series.read_on(&mut self.reading).await?,
                    UnreadRows::Loose(loose) => loose.read_on(&mut self.reading).await?,
                    UnreadRows::Fresh(fresh) => fresh.read_on(&self.reading).await?,
                    UnreadRows::Nothing
                    | UnreadRows::Segment(..)
                    | UnreadRows::RowGroup(..)
                    | UnreadRows::Indexed(..)
                    | UnreadRows::Memory(..) => Vec::new(),
                };
                self.reading.waiting_bytes += stretches.iter().map(|stretch| stretch.bytes).sum::<usize>();
                self.reading.waiting_sources += usize::from(!stretches.is_empty());
                self.sources[at].stretches.extend(stretches);
                self.sources[at].rest = rest;
                self.reading.note_memory();
                Ok(())
            }
        }
    }
}

impl<D: Disk> Source<D> {
    /// Least key that the source may still have; `None` at its end.
    fn bound(&self) -> Option<SortKeyBytes> {
        if let Some(stretch) = self.stretches.front() {
            return Some(stretch.least_key());
        }
        match &self.rest {
            UnreadRows::Nothing => None,
            UnreadRows::Segment(..) | UnreadRows::RowGroup(..) | UnreadRows::Indexed(..) | UnreadRows::Memory(..) => {
                Some(SortKeyBytes::default())
            }
            UnreadRows::Series(series) => series.bound(),
            UnreadRows::Loose(loose) => loose.bound(),
            UnreadRows::Fresh(fresh) => fresh.bound(),
        }
    }
}

impl<D: Disk> SortedContext<D> {
    /// The row groups of a segment that may have rows within the bounds.
    async fn open(
        &mut self,
        part: &ScannedChunk<D>,
        segment: Rc<LiveSegment<D::File>>,
    ) -> Result<Vec<OpenRowGroup<D>>, EngineError> {
        let reader = segment.reader(&self.disk, part.chunk.id_and_directory(), part.cluster, &self.opened).await?;
        part.chunk.check_not_replaced()?;
        let groups = part.row_groups(&reader, &segment, &mut self.statistics).await?;
        self.statistics.row_groups_pruned += (reader.row_groups().len() - groups.len()) as u64;
        if groups.is_empty() {
            self.statistics.segments_pruned += 1;
        } else {
            self.statistics.segments_scanned += 1;
            self.statistics.segments_tiered += u64::from(segment.stored.is_object());
        }
        Ok(groups)
    }

    async fn open_row_group(
        &mut self,
        part: Rc<ScannedChunk<D>>,
        group: OpenRowGroup<D>,
    ) -> Result<UnreadRows<D>, EngineError> {
        let times = part.times_descend(&group);
        let scan = part.scan_of(&group, &self.cache);
        self.statistics.row_groups_scanned += 1;
        Ok(match scan.strips(&self.sorted_by, times, &self.predicates).await? {
            Some(strips) => UnreadRows::Series(Box::new(SeriesRows::new(part, group, strips))),
            None => UnreadRows::Loose(Box::new(UnsortedSource::new(part, group))),
        })
    }

    /// Number of rows to read at once: a fair share of the memory that all sources may use. Only the first call waits
    /// for memory.
    async fn rows_wanted(&mut self) -> Result<usize, Rejection> {
        if self.permit.is_none() {
            self.permit = Some(self.held.take(self.row_bytes * self.load_rows).await?);
        }
        let left = WAITING_BYTES_MAX.saturating_sub(self.waiting_bytes).min(self.held.bytes_left()) / 2;
        let part = WAITING_BYTES_MAX / (self.waiting_sources + 2);
        let wanted = self.load_rows.min(left.min(part) / self.row_bytes);
        self.load_rows = (self.load_rows * 2).min(LOAD_ROWS_MAX);
        Ok(wanted.max(LOAD_ROWS_MIN))
    }

    fn note_memory(&mut self) {
        if let Some(permit) = &mut self.permit {
            permit.set(self.waiting_bytes);
        }
    }
}

/// Checks that the order's columns are among those read.
fn sorted_by<D: Disk>(
    order: Vec<SortColumn>,
    part: &ScannedChunk<D>,
    columns: &[usize],
) -> Result<SortedBy, Rejection> {
    let (mut positions, mut fields) = (Vec::new(), Vec::new());
    for by in &order {
        let position = columns.iter().position(|column| *column == by.column);
        let position =
            position.ok_or_else(|| Rejection::Protocol("an order by a column that is not read".to_owned()))?;
        let options = arrow::compute::SortOptions { descending: by.descending, nulls_first: by.nulls_first };
        positions.push(position);
        fields.push(SortField::new_with_options(part.columns[position].sql_type.arrow(), options));
    }
    let keys = SortKeyEncoder::over(positions, fields).map_err(|error: ArrowError| Rejection::from(flaw(error)))?;
    Ok(SortedBy { columns: order, keys })
}
