//! A scan of one chunk: its visible rows, from segments, then from memory. The sources are fixed when the scan begins.
//! The order of the rows is not promised.

mod ahead;
mod top;

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::rc::Rc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::compute::{concat_batches, filter_record_batch};
use arrow::datatypes::{Schema, SchemaRef};
use arrow::error::ArrowError;
use futures::future::join;
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{ClusterId, Rejection, Ts};

use self::ahead::ReadAheadWindow;
use self::top::TopScan;
use super::Inner;
use super::budget::{ScanMemory, ScanPermit};
use super::chunk::{ChunkState, ShardChunk};
use super::hidden::ChunkTombstones;
use super::live_segment::{ListedSegment, LiveSegment, OpenSegments};
use super::open_row_group::OpenRowGroup;
use crate::disk::{Disk, LocalDisk};
use crate::error::EngineError;
use crate::index::IndexLookup;
use crate::memtable::{MemoryRows, VisibleRows};
use crate::pace::breathe;
use crate::scan::{BATCH_ROWS_MAX, ScanSpec, ScanStatistics, ValueBound, paced_batch_rows};
use crate::statistics::FactAnswers;
use crate::strategies::{EncodedRows, MemoryRequest, ReadStrategy, RowGroupScan, ScanCache, SeriesPredicate};
use crate::tombstone_list::LsnSpan;
use crate::visibility::ReaderView;

/// Batches with fewer rows are joined with the next ones.
const SMALL_ROWS: usize = 256;
/// Reads without a result after which an empty batch is returned: some 10 ms.
const STEPS_MAX: usize = 16;
/// Rows of a row group, beyond two for each sought value, that are tested for tombstones one by one. With more, all
/// rows of the row group are matched with the tombstones, and later readers use the result.
const TESTED_ROWS_MAX: usize = 64;

/// Row groups after one with matches whose pages are all read before any condition is tested.
const WHOLE_READS: usize = 32;

pub struct ScanStream<D: Disk = LocalDisk> {
    disk: D,
    cluster: ClusterId,
    opened: Rc<OpenSegments<D::File>>,
    held: Rc<ScanMemory>,
    /// Memory of the row group that was read last.
    permit: Option<ScanPermit>,
    chunk: Rc<ShardChunk<D>>,
    view: ReaderView,
    schema: std::sync::Arc<TableSchema>,
    /// Columns to read, in the order in which they are returned.
    columns: Vec<Column>,
    /// Positions of these columns in the schema.
    positions: Vec<usize>,
    projected: SchemaRef,
    /// Estimated bytes of a decoded row.
    row_bytes: usize,
    bounds: Vec<ValueBound>,
    any_of: Vec<Vec<ValueBound>>,
    sought: Option<IndexLookup>,
    batch_rows: usize,
    strategy: ReadStrategy,
    cache: Rc<ScanCache<D::File>>,
    segments: VecDeque<Rc<LiveSegment<D::File>>>,
    tombstones: ChunkTombstones,
    /// Row groups to read, in this order.
    row_groups: VecDeque<OpenRowGroup<D>>,
    ahead: ReadAheadWindow,
    /// Whether everything was read.
    is_drained: bool,
    /// Visible and projected rows that were not returned yet.
    ready: VecDeque<RecordBatch>,
    /// Rows in memory, until the first read has asked their series indexes.
    unread_memory: Option<MemoryRows>,
    /// Rows in memory, the next batch last.
    memory: Vec<VisibleRows>,
    /// Whether a segment would spare the scan some of the work on these rows.
    reads_series: bool,
    top: Option<TopScan<D>>,
    facts: Option<FactAnswers>,
    /// One of so many row groups is read.
    step: u64,
    defers_decoding: bool,
    encoded: Option<EncodedRows>,
    /// Row groups for which all pages are read at once, since an earlier one has needed them all.
    whole_reads_left: usize,
    /// Row groups that were read or skipped for a sample.
    passed: u64,
    statistics: ScanStatistics,
}

impl<D: Disk> ScanStream<D> {
    pub(super) fn new(
        inner: &Inner<D>,
        chunk: Rc<ShardChunk<D>>,
        scan: ScanSpec,
        strategy: ReadStrategy,
    ) -> Result<Self, Rejection> {
        let view = ReaderView::of(&scan);
        let state = chunk.state.borrow();
        let schema = std::sync::Arc::clone(&state.schema);
        let column = |position: &usize| schema.columns.get(*position).cloned();
        let columns = scan.columns.iter().map(column).collect::<Option<Vec<_>>>();
        let columns = columns.ok_or_else(|| Rejection::Protocol("a scan of a column that is not there".to_owned()))?;
        let fields: Vec<_> =
            columns.iter().map(|column| column.sql_type.field(&column.name, !column.not_null)).collect();
        let tombstones = state.tombstones_for(&view);
        let (seen, unseen): (Vec<_>, Vec<_>) = state.segments.iter().cloned().partition(|segment| {
            segment.may_be_seen(&view)
                && !segment.is_outside(&scan.bounds, &schema, state.sort.time)
                && !segment.is_object_emptied(&tombstones, &view)
        });
        let sought = inner.indexes_of(state.table).sought(&scan, &state.common_sort(), &schema);
        let request =
            MemoryRequest { schema: &schema, columns: &scan.columns, bounds: &scan.bounds, strategy: &strategy };
        let series = inner.series_for(&state, request);
        drop(state);
        let in_memory = |state: &mut ChunkState<D>| {
            state.visible_in_memory((&scan, &view), &scan.columns, sought.as_ref(), &series)
        };
        let (memory, rows_scanned) = inner.counting(&chunk, in_memory).map_err(rows)?;
        let statistics =
            ScanStatistics { rows_scanned, segments_pruned: unseen.len() as u64, ..ScanStatistics::default() };
        let reads_series = !series.is_empty() || !matches!(strategy, ReadStrategy::Rows(_));
        Ok(Self {
            disk: inner.disk.clone(),
            cluster: inner.options.cluster,
            opened: Rc::clone(&inner.opened),
            held: ScanMemory::new(&inner.scan_budget),
            permit: None,
            chunk,
            view,
            schema,
            row_bytes: row_bytes(&columns),
            columns,
            projected: std::sync::Arc::new(Schema::new(fields)),
            bounds: scan.bounds,
            any_of: scan.any_of,
            sought,
            positions: scan.columns,
            batch_rows: scan.batch_rows.clamp(1, BATCH_ROWS_MAX),
            facts: if let ReadStrategy::Facts(facts) = &strategy {
                Some(FactAnswers::new(facts.clone()))
            } else {
                None
            },
            strategy,
            cache: Rc::clone(&inner.scan_cache),
            segments: seen.into(),
            tombstones,
            row_groups: VecDeque::new(),
            ahead: ReadAheadWindow::default(),
            is_drained: false,
            step: 1,
            defers_decoding: false,
            encoded: None,
            whole_reads_left: 0,
            passed: 0,
            ready: VecDeque::new(),
            unread_memory: Some(memory),
            memory: Vec::new(),
            reads_series,
            top: None,
            statistics,
        })
    }

    /// Counts the stream's memory as part of a larger scan's.
    #[must_use]
    pub fn counted_in(self, memory: &Rc<ScanMemory>) -> Self {
        Self { held: Rc::clone(memory), ..self }
    }

    /// Reads only one of `step` row groups, for statistics. `place` rises by one for each chunk of a scan.
    #[must_use]
    pub fn sampled(mut self, step: u64, place: u64) -> Self {
        self.step = step.max(1);
        self.passed = phase_of(place, self.step);
        self
    }

    /// Lets the scan leave row groups encoded. The caller must call [`Self::take_encoded`] after each batch.
    pub fn defer_decoding(&mut self) {
        // A top-N by time reads a row group in two parts, and relies on the bounds to keep them apart.
        self.defers_decoding = self.top.is_none();
    }

    fn is_sampled(&mut self) -> bool {
        self.passed += 1;
        self.passed.is_multiple_of(self.step)
    }

    /// The Arrow schema of the batches.
    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        self.projected.clone()
    }

    /// The next rows, at most `batch_rows` of them. Now and then the batch is empty, so that the caller can stop the
    /// scan.
    pub async fn next(&mut self) -> Option<Result<RecordBatch, Rejection>> {
        let next = self.advance().await;
        // An abort takes back the reader's tombstones at once, also in the middle of a scan.
        self.chunk.state.borrow().replica.check_reader(self.view.own).err().map(Err).or(next)
    }

    async fn advance(&mut self) -> Option<Result<RecordBatch, Rejection>> {
        let mut steps = 0;
        loop {
            breathe().await;
            // A top-N needs its rows to tighten its bound.
            let enough = self.is_drained
                || self.encoded.is_some()
                || self.top.is_some()
                || self.ready_rows() >= SMALL_ROWS.min(self.batch_rows);
            if enough && let Some(batch) = self.take_ready() {
                return Some(batch.map_err(|error| rows(error).into()));
            }
            if self.is_drained {
                return None;
            }
            if steps == STEPS_MAX || self.encoded.is_some() {
                return Some(Ok(RecordBatch::new_empty(self.projected.clone())));
            }
            steps += 1;
            match self.read_more().await {
                Ok(more) => self.is_drained = !more,
                Err(rejection) => {
                    // Damage ends the scan: no partial answers.
                    self.segments.clear();
                    self.row_groups.clear();
                    self.memory.clear();
                    self.ready.clear();
                    self.is_drained = true;
                    return Some(Err(self.chunk.explain(rejection)));
                }
            }
        }
    }

    #[must_use]
    pub fn statistics(&self) -> ScanStatistics {
        self.statistics
    }

    /// Memory for a further thread: one decoded row group, and as much for the encoded ones that wait.
    #[must_use]
    pub fn reserve_for_thread(&self, rows: usize) -> Option<ScanPermit> {
        self.held.take_spare(2 * rows * self.row_bytes)
    }

    /// The rows that follow the last batch, if they were left encoded.
    pub fn take_encoded(&mut self) -> Option<EncodedRows> {
        self.encoded.take()
    }

    /// The answers for rows that were not returned, complete when the stream has ended.
    pub fn take_facts(&mut self) -> Option<FactAnswers> {
        self.facts.take()
    }

    fn ready_rows(&self) -> usize {
        self.ready.iter().map(RecordBatch::num_rows).sum()
    }

    fn take_ready(&mut self) -> Option<Result<RecordBatch, ArrowError>> {
        self.ready.retain(|batch| batch.num_rows() > 0);
        let mut together = vec![self.ready.pop_front()?];
        let mut rows = together[0].num_rows();
        let rows_max = self.batch_rows.min(paced_batch_rows());
        if rows > rows_max {
            self.ready.push_front(together[0].slice(rows_max, rows - rows_max));
            together[0] = together[0].slice(0, rows_max);
            rows = rows_max;
        }
        // A batch of three rows costs its reader as much as one of a thousand.
        while rows < SMALL_ROWS
            && let Some(next) = self.ready.pop_front_if(|next| rows + next.num_rows() <= self.batch_rows)
        {
            rows += next.num_rows();
            together.push(next);
        }
        self.statistics.rows_returned += rows as u64;
        Some(self.put_together(&together, rows))
    }

    fn put_together(&self, batches: &[RecordBatch], rows: usize) -> Result<RecordBatch, ArrowError> {
        let [only] = batches else { return concat_batches(&self.projected, batches) };
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        RecordBatch::try_new_with_options(self.projected.clone(), only.columns().to_vec(), &options)
    }

    /// Reads more rows into `ready`; false when nothing is left to read.
    async fn read_more(&mut self) -> Result<bool, Rejection> {
        if let Some(memory) = self.unread_memory.take() {
            self.open_memory(memory).await?;
        }
        if self.top.is_some() {
            return Box::pin(self.read_top()).await;
        }
        if let Some(group) = self.row_groups.pop_front() {
            let ahead = self.read_ahead();
            let (read, ahead) = join(self.read_row_group(&group), ahead).await;
            self.keep_ahead(ahead);
            read?;
            return Ok(true);
        }
        if let Some(newest) = self.wants_one_end()
            && !self.segments.is_empty()
        {
            while let Some(segment) = self.segments.pop_front() {
                self.open(segment).await?;
            }
            let time = |group: &OpenRowGroup<D>| group.reader.row_group(group.row_group).time;
            let groups = self.row_groups.make_contiguous();
            if newest {
                groups.sort_by_cached_key(|group| Reverse(time(group).map(|(_, max)| max)));
            } else {
                groups.sort_by_cached_key(|group| time(group).map(|(min, _)| min));
            }
            return Ok(true);
        }
        if let Some(segment) = self.segments.pop_front() {
            if !self.answer_for_object(&segment) {
                self.open(segment).await?;
            }
            return Ok(true);
        }
        let rows = self.memory.pop();
        Ok(rows.map(|rows| self.add_from_memory(rows.batch)).is_some())
    }

    /// The newest rows come first here, so that a search for last points can skip older row groups.
    async fn open_memory(&mut self, mut memory: MemoryRows) -> Result<(), EngineError> {
        if !memory.indexed.is_empty() {
            let request = MemoryRequest {
                schema: &self.schema,
                columns: &self.positions,
                bounds: &self.bounds,
                strategy: &self.strategy,
            };
            let (examined, spared) = Box::pin(memory.read_indexes(request)).await?;
            self.chunk.state.borrow().memtable.note_indexed_read(examined);
            self.statistics.rows_scanned -= spared as u64;
        }
        self.memory = memory.plain.into_iter().rev().filter(|_| self.is_sampled()).collect();
        Ok(())
    }

    fn add_from_memory(&mut self, batch: RecordBatch) {
        if self.reads_series {
            self.chunk.state.borrow().memtable.note_read(batch.num_rows());
        }
        self.ready.push_back(batch);
    }

    fn series_predicates(&self) -> &[SeriesPredicate] {
        if let ReadStrategy::Rows(predicates) = &self.strategy { predicates } else { &[] }
    }

    /// End of time at which the search should begin: true for the newest row groups. `None`: any order is as good.
    fn wants_one_end(&self) -> Option<bool> {
        match &self.strategy {
            ReadStrategy::Series(search) => search.series.ends.last.then_some(true),
            ReadStrategy::Buckets(search) => search.buckets.top.map(|top| top.newest),
            ReadStrategy::Rows(_) | ReadStrategy::Facts(_) => None,
        }
    }

    /// Takes the number of rows and the ends of time from the manifest, so that they need no tier (R30).
    fn answer_for_object(&mut self, segment: &LiveSegment<D::File>) -> bool {
        let (stored, Some(facts)) = (&segment.stored, &mut self.facts) else { return false };
        let is_whole = self.bounds.is_empty()
            && self.any_of.is_empty()
            && self.tombstones.is_empty()
            && stored.commits.is_some_and(|(_, max)| self.view.sees(Ts(max)));
        let listed = ListedSegment { stored, time: self.tombstones.time };
        let is_answered = stored.is_object() && is_whole && facts.add(&listed, &self.schema.columns);
        self.statistics.segments_pruned += u64::from(is_answered);
        is_answered
    }

    async fn open(&mut self, segment: Rc<LiveSegment<D::File>>) -> Result<(), EngineError> {
        let reader = segment.reader(&self.disk, self.chunk.id_and_directory(), self.cluster, &self.opened).await?;
        self.chunk.check_not_replaced()?;
        let all = reader.row_groups().len();
        let groups = OpenRowGroup::all(&reader, &segment, &self.schema, &self.bounds, &self.any_of, &self.view);
        let mut groups = OpenRowGroup::filter(groups, &self.schema, self.sought.as_ref(), &mut self.statistics).await?;
        groups.retain(|_| self.is_sampled());
        // Hits that cover a whole segment get into the manifest, and so outlast a restart.
        if groups.len() == all && self.sought.is_none() {
            segment.find_hits(&reader, &self.tombstones).await?;
        }
        self.statistics.row_groups_pruned += (all - groups.len()) as u64;
        if groups.is_empty() {
            self.statistics.segments_pruned += 1;
            return Ok(());
        }
        self.statistics.segments_scanned += 1;
        self.statistics.segments_tiered += u64::from(segment.stored.is_object());
        self.row_groups.extend(groups);
        Ok(())
    }

    /// Reads the sought rows of a row group that new tombstones may have hit, if they are few. False: nothing was read.
    async fn look_up(&mut self, group: &OpenRowGroup<D>) -> Result<bool, Rejection> {
        let Some(sought) = &self.sought else { return Ok(false) };
        let OpenRowGroup { reader, row_group, segment, .. } = group;
        let span = match segment.unmatched(reader, *row_group, &self.tombstones) {
            Some(span) => span,
            None if segment.may_be_hit_early(reader, *row_group, &self.tombstones) => LsnSpan::NONE,
            None => return Ok(false),
        };
        let scan = group.scan(&self.schema, &self.bounds, &self.view, &self.cache);
        let rows_max = TESTED_ROWS_MAX + 2 * sought.longest().values.len();
        let Some(found) = scan.few_rows(sought, rows_max).await? else { return Ok(false) };
        let left = group.segment.left_of(&found, (&self.tombstones, span), &self.view)?;
        let projected = found.batch.project(&self.positions).map_err(rows)?;
        let batch = filter_record_batch(&projected, &left).map_err(rows)?;
        self.ready.push_back(self.put_together(std::slice::from_ref(&batch), batch.num_rows()).map_err(rows)?);
        self.note_read(found.bytes_read, group.reader.row_group(group.row_group).rows);
        Ok(true)
    }

    async fn read_row_group(&mut self, group: &OpenRowGroup<D>) -> Result<(), Rejection> {
        // The old versions of a row that is updated all the time fill whole row groups.
        let hidden = self.sought.as_ref().and_then(|_| group.segment.hits.hidden(group.row_group, &self.view));
        if hidden.is_some_and(|hidden| hidden.len() == group.reader.row_group(group.row_group).rows) {
            self.statistics.row_groups_pruned += 1;
            return Ok(());
        }
        if self.look_up(group).await? {
            return Ok(());
        }
        let matched = group.find_hits(&self.tombstones).await?;
        self.statistics.rows_scanned += if self.sought.is_some() { matched as u64 } else { 0 };
        let scan = group.scan(&self.schema, &self.bounds, &self.view, &self.cache);
        // R30: a run is answered for as a whole only if this chunk knows its commit, not if only this reader does.
        let is_resolved =
            group.segment.run.is_none() || group.segment.commit.get().is_some_and(|commit| self.view.sees(commit));
        if let Some(facts) = &mut self.facts
            && is_resolved
            && scan.is_whole()
            && facts.add(&group.reader.statistics(group.row_group), &self.schema.columns)
        {
            self.statistics.row_groups_pruned += 1;
            return Ok(());
        }
        // Rows from before have been returned, or take little memory.
        self.permit = None;
        let mut permit = self.held.take(group.reader.row_group(group.row_group).rows * self.row_bytes).await?;
        if let ReadStrategy::Buckets(search) = &self.strategy
            && is_resolved
            && let Some(decoded) = scan.buckets(search).await?
        {
            self.note_read(decoded.bytes_read, decoded.rows);
            return Ok(());
        }
        let found = match &self.strategy {
            ReadStrategy::Series(search) => {
                scan.series(&self.columns, &search.series, &search.predicates, &search.newest).await?
            }
            _ if self.may_stay_encoded(&scan) => {
                self.whole_reads_left = self.whole_reads_left.saturating_sub(1);
                let found;
                (found, self.encoded) = scan.encoded(&self.columns, self.series_predicates()).await?;
                found
            }
            ReadStrategy::Rows(_) | ReadStrategy::Facts(_) | ReadStrategy::Buckets(_) => {
                let found = scan.rows(&self.columns, self.series_predicates()).await?;
                self.whole_reads_left = if found.rows > 0 { WHOLE_READS } else { 0 };
                found
            }
        };
        if self.encoded.is_some() {
            self.note_read(found.bytes_read, group.reader.row_group(group.row_group).rows);
            self.permit = Some(permit);
            return Ok(());
        }
        // A cache examines no more rows than it returns.
        let is_cached = found.bytes_read == 0 && (found.rows == 0 || matches!(self.strategy, ReadStrategy::Series(_)));
        let looked_at = if is_cached { found.rows } else { group.reader.row_group(group.row_group).rows };
        self.note_read(found.bytes_read, looked_at);
        if found.bytes_read == 0 && found.rows == 0 {
            return Ok(());
        }
        let options = RecordBatchOptions::new().with_row_count(Some(found.rows));
        let batch = RecordBatch::try_new_with_options(self.projected.clone(), found.columns, &options);
        let batch = batch.map_err(rows)?;
        permit.set(batch.get_array_memory_size());
        self.permit = Some(permit);
        self.ready.push_back(batch);
        Ok(())
    }

    fn may_stay_encoded(&self, scan: &RowGroupScan<'_, D::File>) -> bool {
        self.defers_decoding
            && self.sought.is_none()
            && (self.whole_reads_left > 0 || scan.is_cheap_to_load(&self.columns, self.series_predicates()))
    }

    fn note_read(&mut self, bytes_read: u64, rows: usize) {
        self.statistics.bytes_read += bytes_read;
        if bytes_read == 0 && rows == 0 {
            self.statistics.row_groups_pruned += 1;
            return;
        }
        self.statistics.row_groups_scanned += 1;
        self.statistics.rows_scanned += rows as u64;
    }
}

impl<D: Disk> Inner<D> {
    /// The positions of the chunk's series columns; none if their index would not serve the request.
    pub(super) fn series_for(&self, state: &ChunkState<D>, request: MemoryRequest<'_>) -> Vec<usize> {
        let columns = self.indexes_of(state.table).sort_key(&state.sort, &state.schema).segment_by;
        let key: Vec<usize> = columns.iter().filter_map(|id| state.schema.position_of(*id)).collect();
        if request.gains_from(&key) { key } else { Vec::new() }
    }
}

/// Estimated bytes of a decoded row. Values of varying length count as 32 bytes; the permit is corrected after the
/// read.
pub(super) fn row_bytes(columns: &[Column]) -> usize {
    let width_of = |column: &Column| column.sql_type.arrow().primitive_width().unwrap_or(32);
    columns.iter().map(width_of).sum::<usize>().max(1)
}

pub(super) fn rows(error: ArrowError) -> EngineError {
    EngineError::Rows(error.to_string())
}

/// Where a chunk begins its count, below `step`. A chunk with fewer row groups than `step` gives one or none.
/// Multiples of the golden ratio spread the chunks that give one over the whole scan.
fn phase_of(place: u64, step: u64) -> u64 {
    let fraction = place.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((u128::from(fraction) * u128::from(step)) >> 64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_takes_its_share_of_every_run_of_chunks() {
        for (row_groups, step, chunks) in [(14, 42, 16), (1, 8, 40), (3, 100, 200), (50, 7, 4)] {
            for first in 0..500 {
                let taken = (first..first + chunks).map(|place| (phase_of(place, step) + row_groups) / step);
                let (taken, share) = (taken.sum::<u64>(), chunks * row_groups / step);
                assert!(taken.abs_diff(share) <= 3, "{taken} of {row_groups} row groups from chunk {first} on");
            }
        }
    }
}
