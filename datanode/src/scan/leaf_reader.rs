//! Reads the rows that a fragment's leaves ask for. A leaf's chunks are read one after another, or merged if the plan
//! wants sorted rows.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;
use datafusion::error::{DataFusionError, Result as DataFusionResult};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::scalar::ScalarValue;
use meridian_engine::pace::breathe;
use meridian_engine::scan::BATCH_ROWS_MAX;
use meridian_engine::strategies::EncodedRows;
use meridian_engine::{
    BucketSearch, FactAnswer, FactAnswers, GroupMemory, ReadStrategy, ScanMemory, ScanSpec, ScanStatistics, ScanStream,
    SeriesPredicate, SeriesSearch, Shard, SortColumn, SortedScan, SummaryAggregate, ValueBound,
};
use meridian_fragment::statistics::StatisticsExec;
use meridian_fragment::{
    BucketStates, ChunkScanExec, KeyPredicate, RowVector, ScanStrategy, TopRows, any_of, key_predicate, row_predicates,
    split_long_rows, top_rows,
};
use meridian_hyperfunctions::failures::function_error;
use meridian_proto::sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;
use meridian_proto::{Rejection, Slot, TableId};

use super::source::{Request, RowsRequest};
use super::zone_values::{engine_bound, engine_bounds, plan_value};
use super::{ChunkRead, ScanWork};
use crate::scan_threads::ScanThreads;
use crate::vectors::vectors_of;

/// Tiered chunks whose ends are fetched while an earlier one is read. A small chunk is two requests and little work.
const CHUNKS_AHEAD: usize = 8;

pub(super) struct LeafReader<'a> {
    pub shard: &'a Shard,
    pub memory: Rc<ScanMemory>,
    pub work: &'a ScanWork,
    pub results: &'a flume::Sender<RecordBatch>,
    pub statistics: &'a RefCell<ScanStatistics>,
    pub group_memory: Rc<MemoryReservation>,
    /// The threads, until the only leaf of their fragment takes them.
    pub threads: RefCell<Option<ScanThreads>>,
}

/// The plan wants no more rows.
struct ConsumerClosed;

impl LeafReader<'_> {
    pub(super) async fn answer(&self, request: Request) {
        match request {
            Request::Rows(open) => self.serve(open).await,
            Request::Pause(go_on) => {
                breathe().await;
                if !self.results.is_disconnected() {
                    // Sending fails only if the plan has ended.
                    let _ = go_on.send(());
                }
            }
        }
    }

    pub(super) async fn serve(&self, open: RowsRequest) {
        let bounds: Vec<_> = open.bounds.iter().filter_map(engine_bound).collect();
        let any_of: Vec<_> = any_of(&open.part.plan).iter().filter_map(|bounds| engine_bounds(bounds)).collect();
        if let ScanStrategy::Sorted(order) = &open.strategy {
            return self.serve_sorted(order, bounds, any_of, &open).await;
        }

        // If a bound cannot be expressed for the engine, the predicate is incomplete there. The other ways of reading
        // need all of it, so plain rows are read.
        let strategy =
            if bounds.len() == open.bounds.len() { self.read_strategy(&open) } else { ReadStrategy::default() };
        let mut facts =
            if let ReadStrategy::Facts(facts) = &strategy { Some(FactAnswers::new(facts.clone())) } else { None };
        let top = top_rows(&open.part.plan);
        let mut threads = self.threads.take();
        let step = open.part.plan.downcast_ref::<StatisticsExec>().map_or(1, |analyze| analyze.steps().row_groups);
        let chunks = self.chunks_for(&open, &strategy, top.as_ref());

        for (at, chunk) in chunks.iter().copied().enumerate() {
            // A top-N mostly ends within its first chunks.
            if top.is_none() {
                let fetched_count = if at == 0 { 0 } else { at + CHUNKS_AHEAD };
                for later in chunks.iter().take(at + 1 + CHUNKS_AHEAD).skip(fetched_count) {
                    self.shard.prefetch(later.chunk);
                }
            }

            let mut bounds = bounds.clone();
            if let Some(top) = &top {
                bounds.extend(cutoff_of(top).await);
            }
            let scan = self.scan_of(chunk, &bounds, &any_of, &open);
            // The chunks' own numbers may lie at any distance. The first one makes the shards differ.
            let place = chunks[0].chunk.0 + at as u64;
            let begun =
                self.check_columns_kept(chunk, &open).and_then(|()| self.shard.scan_for(scan, strategy.clone()));
            let read = match begun {
                Ok(stream) => {
                    let stream = stream.sampled(step, place).counted_in(&self.memory);
                    self.read_chunk(stream, top.as_ref(), threads.as_mut(), &open).await
                }
                Err(rejection) => self.hand_over(&open, Err(rejection)).await.map(|()| None),
            };
            match (read, &mut facts) {
                (Ok(Some(of_chunk)), Some(facts)) => facts.add_all(of_chunk),
                (Ok(_), _) => {}
                (Err(ConsumerClosed), _) => return,
            }
        }

        while let Some(rows) = threads.as_ref().and_then(ScanThreads::take_back) {
            if self.hand_over_encoded(&open, rows).await.is_err() {
                return;
            }
        }

        // The plan takes the groups when the rows end, so they must be there before.
        if let ReadStrategy::Buckets(search) = &strategy
            && let Err(error) = self.hand_over_groups(search, &open)
        {
            // Sending fails only if the plan wants no more rows.
            drop(open.rows.send_async(Err(error)).await);
            return;
        }

        let answered = facts.filter(|facts| facts.row_sets() > 0).map(|facts| answers(&facts, &open));
        match answered.transpose() {
            Ok(answers) => *open.part.facts.lock() = answers,
            // Sending fails only if the plan wants no more rows.
            Err(error) => drop(open.rows.send_async(Err(error)).await),
        }
    }

    /// A cursor may reach a chunk long after its scan began. A dropped column would shift the positions that it reads.
    fn check_columns_kept(&self, chunk: &ChunkRead, open: &RowsRequest) -> Result<(), Rejection> {
        let mut planned = self.work.tables.iter().filter(|table| table.id == open.table);
        planned.try_for_each(|table| self.shard.check_columns_kept(chunk.chunk, &table.schema))
    }

    fn scan_of(
        &self,
        chunk: &ChunkRead,
        bounds: &[ValueBound],
        any_of: &[Vec<ValueBound>],
        open: &RowsRequest,
    ) -> ScanSpec {
        ScanSpec {
            chunk: chunk.chunk,
            epoch: chunk.epoch,
            snapshot: self.work.snapshot,
            columns: open.projection.clone(),
            bounds: bounds.to_vec(),
            any_of: any_of.to_vec(),
            own: self.work.own,
            resolved: chunk.resolved.clone(),
            batch_rows: BATCH_ROWS_MAX,
        }
    }

    /// Reads all chunks at once, since the next row in order may come from any of them.
    async fn serve_sorted(
        &self,
        order: &[SortColumn],
        bounds: Vec<ValueBound>,
        any_of: Vec<Vec<ValueBound>>,
        open: &RowsRequest,
    ) {
        let scan_of = |chunk| self.scan_of(chunk, &bounds, &any_of, open);
        let scans: Vec<_> = self.chunks_of(open).into_iter().map(scan_of).collect();
        if scans.is_empty() {
            return;
        }

        let predicates = row_predicates(&open.part.plan).into_iter().map(series_predicate).collect();
        let order = order.to_vec();
        let scan = SortedScan { scans, order, predicates: Rc::new(predicates) };
        let checked = self.chunks_of(open).into_iter().try_for_each(|chunk| self.check_columns_kept(chunk, open));
        let mut stream = match checked.and_then(|()| self.shard.scan_sorted(scan)) {
            Ok(stream) => stream.counted_in(&self.memory),
            // Sending fails only if the plan wants no more rows.
            Err(rejection) => return drop(self.hand_over(open, Err(rejection)).await),
        };

        let mut counted = ScanStatistics::default();
        while let Some(batch) = stream.next_batch().await {
            self.count(&mut counted, stream.statistics());
            if self.hand_over(open, batch).await.is_err() {
                return;
            }
            breathe().await;
            // Lets the plan run: these rows may be all that it wants.
            yield_once().await;
        }
        self.count(&mut counted, stream.statistics());
    }

    /// Adds the work of a stream since it was last `counted`. Several leaves may read at the same time.
    fn count(&self, counted: &mut ScanStatistics, now: ScanStatistics) {
        let more = combined(now, std::mem::replace(counted, now), u64::saturating_sub);
        self.statistics.replace_with(|all| combined(*all, more, u64::saturating_add));
    }

    /// The chunks of a leaf's table in the slots of its part.
    fn chunks_of(&self, open: &RowsRequest) -> Vec<&ChunkRead> {
        let is_read =
            |(table, slot): &(TableId, Slot)| *table == open.table && open.part.slots.binary_search(slot).is_ok();
        let chunks = self.work.chunks.iter().zip(self.work.cells.iter());
        chunks.filter(|(_, cell)| is_read(cell)).map(|(chunk, _)| chunk).collect()
    }

    /// The chunks in the best order for reading. Searches for the last points or rows begin with the newest chunk.
    /// Chunk ids grow with time, except for rows that came late.
    fn chunks_for(&self, open: &RowsRequest, strategy: &ReadStrategy, top: Option<&TopRows>) -> Vec<&ChunkRead> {
        let mut chunks = self.chunks_of(open);
        let newest_first = match strategy {
            ReadStrategy::Series(search) => search.series.ends.last,
            ReadStrategy::Buckets(search) => search.buckets.top.is_some_and(|top| top.newest),
            ReadStrategy::Rows(_) => top.is_some_and(|top| top.is_descending),
            ReadStrategy::Facts(_) => false,
        };
        if newest_first {
            chunks.sort_unstable_by_key(|chunk| Reverse(chunk.chunk));
        }
        chunks
    }

    async fn read_chunk(
        &self,
        mut stream: ScanStream,
        top: Option<&TopRows>,
        mut threads: Option<&mut ScanThreads>,
        open: &RowsRequest,
    ) -> Result<Option<FactAnswers>, ConsumerClosed> {
        if let Some(top) = top {
            stream = stream.for_top(top.column, top.is_descending);
        }
        if open.takes_encoded {
            stream.defer_decoding();
        }

        let mut counted = ScanStatistics::default();
        while let Some(batch) = stream.next_batch().await {
            self.count(&mut counted, stream.statistics());
            self.hand_over(open, batch).await?;

            let encoded = match (stream.take_encoded(), &mut threads) {
                (Some(rows), Some(threads)) => threads.offer(rows, &stream),
                (rows, _) => rows,
            };
            if let Some(rows) = encoded {
                self.hand_over_encoded(open, rows).await?;
            }

            if let Some(top) = top
                && stream.wants_cutoff()
            {
                stream.set_cutoff(cutoff_of(top).await);
            }
            breathe().await;
        }

        self.count(&mut counted, stream.statistics());
        Ok(stream.take_facts())
    }

    fn read_strategy(&self, open: &RowsRequest) -> ReadStrategy {
        let predicates = || row_predicates(&open.part.plan).into_iter().map(series_predicate).collect();
        match &open.strategy {
            ScanStrategy::Rows | ScanStrategy::Sorted(_) => ReadStrategy::Rows(Rc::new(predicates())),
            ScanStrategy::Series(series) => ReadStrategy::Series(SeriesSearch::new(series.clone(), predicates())),
            ScanStrategy::Facts(facts) => ReadStrategy::Facts(facts.clone()),
            // Groups can be built only if the whole predicate is known here. Otherwise plain rows are read.
            ScanStrategy::Buckets(buckets) => match key_predicate(&open.part.plan) {
                Some(predicate) => {
                    let predicate = predicate.map(series_predicate);
                    ReadStrategy::Buckets(BucketSearch::new(buckets.clone(), predicate, self.group_memory()))
                }
                None => ReadStrategy::default(),
            },
        }
    }

    /// Reserves memory for groups from the pool that all scans of the shard share. It is released when the scan ends,
    /// since the groups are sent last.
    fn group_memory(&self) -> GroupMemory {
        let reservation = Rc::clone(&self.group_memory);
        Box::new(move |bytes| bytes <= reservation.size() || reservation.try_resize(bytes).is_ok())
    }

    /// Stores the groups where the plan takes them.
    fn hand_over_groups(&self, search: &BucketSearch, open: &RowsRequest) -> DataFusionResult<()> {
        if search.has_overflowed() {
            return Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow"));
        }

        let types: Vec<_> = open.table_schema.fields().iter().map(|field| field.data_type().clone()).collect();
        let states =
            search.take_states(&types).map_err(|error| DataFusionError::External(Box::new(Rejection::from(error))))?;
        let states = states.map(|states| BucketStates {
            keys: states.keys,
            buckets: Arc::new(states.buckets),
            measures: states.measures,
        });
        *open.part.groups.lock() = states;
        Ok(())
    }

    async fn hand_over_encoded(&self, open: &RowsRequest, rows: EncodedRows) -> Result<(), ConsumerClosed> {
        for vector in vectors_of(rows) {
            if self.results.is_disconnected() || open.rows.send_async(Ok(vector)).await.is_err() {
                return Err(ConsumerClosed);
            }
            breathe().await;
        }
        Ok(())
    }

    async fn hand_over(&self, open: &RowsRequest, batch: Result<RecordBatch, Rejection>) -> Result<(), ConsumerClosed> {
        // A plan whose filter rejects all rows sends nothing, so it would not notice that its receiver is gone.
        if self.results.is_disconnected() {
            return Err(ConsumerClosed);
        }
        if batch.as_ref().is_ok_and(|batch| batch.num_rows() == 0) {
            return Ok(());
        }

        let batch = match batch {
            Ok(batch) => with_schema(&batch, &open.schema).and_then(|batch| {
                // No filter follows a leaf that is the whole fragment.
                match self.work.plan.downcast_ref::<ChunkScanExec>() {
                    Some(leaf) => leaf.wanted_rows(batch),
                    None => Ok(batch),
                }
            }),
            Err(rejection) => Err(DataFusionError::External(Box::new(rejection))),
        };

        let batch = match batch {
            Ok(batch) => batch,
            Err(error) => {
                let _ = open.rows.send_async(Err(error)).await;
                return Err(ConsumerClosed);
            }
        };

        for slice in split_long_rows(batch) {
            open.rows.send_async(slice.map(RowVector::Decoded)).await.map_err(|_| ConsumerClosed)?;
        }
        Ok(())
    }
}

async fn cutoff_of(top: &TopRows) -> Option<ValueBound> {
    // The plan first processes the rows that it got. Then it knows a tighter bound.
    yield_once().await;
    engine_bound(&top.bound()?)
}

/// Yields once, so that the plan in the other half of the task can process the batch that it got.
async fn yield_once() {
    let mut was_given = false;
    poll_fn(|context| {
        if was_given {
            return Poll::Ready(());
        }
        was_given = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The same columns with the plan's fields, which carry the SQL types.
fn with_schema(batch: &RecordBatch, schema: &SchemaRef) -> DataFusionResult<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), batch.columns().to_vec(), &options)?)
}

fn combined(a: ScanStatistics, b: ScanStatistics, by: fn(u64, u64) -> u64) -> ScanStatistics {
    ScanStatistics {
        rows_scanned: by(a.rows_scanned, b.rows_scanned),
        rows_returned: by(a.rows_returned, b.rows_returned),
        segments_scanned: by(a.segments_scanned, b.segments_scanned),
        segments_pruned: by(a.segments_pruned, b.segments_pruned),
        segments_tiered: by(a.segments_tiered, b.segments_tiered),
        row_groups_scanned: by(a.row_groups_scanned, b.row_groups_scanned),
        row_groups_pruned: by(a.row_groups_pruned, b.row_groups_pruned),
        row_groups_filtered: by(a.row_groups_filtered, b.row_groups_filtered),
        bytes_read: by(a.bytes_read, b.bytes_read),
    }
}

/// A predicate that fails on a series excludes nothing. The plain scan fails in the same way and reports the error.
fn series_predicate(predicate: KeyPredicate) -> SeriesPredicate {
    let columns = predicate.columns.clone();
    let labels = predicate.label_matchers();
    SeriesPredicate::new(columns, Box::new(move |columns| predicate.test(columns).ok())).with_labels(labels)
}

/// The answers as values of the plan, in the order of the leaf's facts.
fn answers(facts: &FactAnswers, open: &RowsRequest) -> DataFusionResult<Vec<ScalarValue>> {
    let ScanStrategy::Facts(wanted) = &open.strategy else { return Ok(Vec::new()) };
    let answer = |(fact, answered): (&SummaryAggregate, &FactAnswer)| match (fact.column(), answered) {
        (_, FactAnswer::Count(count)) => Ok(ScalarValue::Int64(Some(i64::try_from(*count).unwrap_or(i64::MAX)))),
        (Some(column), FactAnswer::Value(value)) => {
            plan_value(value.as_ref(), open.table_schema.field(column).data_type())
        }
        (None, FactAnswer::Value(_)) => {
            Err(DataFusionError::Internal("expected a row count, found a value".to_owned()))
        }
    };
    wanted.iter().zip(facts.answers()).map(answer).collect()
}
