//! A join of series while it runs. Each step finds pairs for the next outer rows, and makes one batch of them.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use arrow::buffer::NullBuffer;
use arrow::compute::{concat_batches, filter_record_batch, take};
use arrow::datatypes::SchemaRef;
use arrow::row::{OwnedRow, Row};
use datafusion::common::cast::as_boolean_array;
use datafusion::common::{JoinType, Result};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use futures::stream::Fuse;
use futures::{StreamExt, TryStreamExt};
use meridian_proto::rows::batch_bytes;

use super::condition::SeriesCondition;
use super::ends::{InnerParts, SeriesEnds, plan_ends};
use super::joined_schema;
use super::narrow::{NarrowFn, border_of, border_of_filters, condition_of, condition_of_filters, with_condition};
use super::sides::{InnerRows, JoinKeyReader, OuterRows};
use crate::leaf::{PART_BATCH_ROWS, context_of_part, pause};
use crate::memory_pool::SERIES_JOIN;
use crate::scan_strategy::SeriesOrder;

type Plan = Arc<dyn ExecutionPlan>;
type Expression = Arc<dyn PhysicalExpr>;

/// Most bytes of outer rows that are read before the inner scan begins. 32 MiB are 700,000 rows of four numbers.
const AHEAD_BYTES_MAX: usize = 32 << 20;
/// The outer rows that are read ahead take at most 1 / this part of the pool. The sorts below need the rest.
const AHEAD_PART: usize = 8;
/// Bytes of one inner series after which its rows without a partner are dropped.
const SERIES_BYTES: usize = 2 << 20;
/// Approximate size of a batch of pairs, which may repeat long strings.
const BATCH_BYTES: usize = 2 << 20;

pub(super) struct SeriesJoinStream {
    reader: JoinKeyReader,
    schema: SchemaRef,
    filter_schema: SchemaRef,
    context: Arc<TaskContext>,
    outer: Outer,
    inner: Inner,
    /// The inner side, until it is begun.
    inner_plan: Option<(Plan, Option<NarrowFn>)>,
}

struct Outer {
    plan: Plan,
    /// `None` after the last rows.
    input: Option<SendableRecordBatchStream>,
    /// Batches that were read. The first is being joined.
    batches: VecDeque<OuterRows>,
    at: PairCursor,
    /// Whether a row of the first batch has a partner so far.
    is_matched: Vec<bool>,
    memory: MemoryReservation,
}

/// The next pair within a batch of outer rows.
#[derive(Clone, Copy, Default)]
struct PairCursor {
    run: usize,
    row: usize,
    partners_done: usize,
    near: usize,
}

struct Inner {
    /// `None` before the first and after the last rows.
    input: Option<Fuse<SendableRecordBatchStream>>,
    /// The rows that stand for those which the input leaves out.
    ends: Option<SeriesEnds>,
    /// Complete series, all before the open one.
    complete: InnerRows,
    /// The first of the complete series that an outer row may still need.
    series: usize,
    /// The key of the last series that was read, which the next batch may continue.
    open_key: Option<OwnedRow>,
    open: Vec<RecordBatch>,
    /// Number of batches at the start of `open` that have only rows with partners.
    thinned: usize,
    unthinned_bytes: usize,
    memory: MemoryReservation,
}

/// Rows of the two sides, by their positions.
#[derive(Default)]
struct Pairs {
    outer: Vec<u32>,
    inner: Vec<u32>,
}

impl SeriesJoinStream {
    pub(super) fn try_new(
        (outer, inner): (&Plan, &Plan),
        on: Arc<SeriesCondition>,
        narrow: Option<NarrowFn>,
        schema: SchemaRef,
        context: Arc<TaskContext>,
    ) -> Result<Self> {
        let filter_schema = joined_schema(&outer.schema(), &inner.schema(), on.kind).project(&on.filter_columns)?;
        let reader = JoinKeyReader::try_new(on, &outer.schema())?;
        let memory = MemoryConsumer::new(SERIES_JOIN).register(context.memory_pool());
        let inner_plan = Some((Arc::clone(inner), narrow));
        let inner = Inner {
            input: None,
            ends: None,
            complete: reader.inner(RecordBatch::new_empty(inner.schema()))?,
            series: 0,
            open_key: None,
            open: Vec::new(),
            thinned: 0,
            unthinned_bytes: 0,
            memory: memory.new_empty(),
        };
        let input = Some(outer.execute(0, context_of_part(&context, outer, None))?);
        let (plan, batches) = (Arc::clone(outer), VecDeque::new());
        let outer = Outer { plan, input, batches, at: PairCursor::default(), is_matched: Vec::new(), memory };
        Ok(Self { reader, schema, filter_schema: Arc::new(filter_schema), context, outer, inner, inner_plan })
    }

    pub(super) async fn next(&mut self) -> Result<Option<RecordBatch>> {
        if let Some((plan, narrow)) = self.inner_plan.take() {
            let bytes_max = match self.context.memory_pool().memory_limit() {
                MemoryLimit::Finite(bytes) => AHEAD_BYTES_MAX.min(bytes / AHEAD_PART),
                _ => AHEAD_BYTES_MAX,
            };
            self.outer.read_ahead(&self.reader, bytes_max).await?;
            if !self.outer.batches.is_empty() {
                self.begin_inner(&plan, narrow).await?;
            }
        }
        while self.outer.advance(&self.reader).await? {
            pause(&self.context).await?;
            let key = self.outer.batches[0].runs.key(self.outer.at.run);
            while !self.inner.has_passed(key) {
                self.inner.read_towards(key, &self.reader).await?;
                if self.inner.unthinned_bytes > SERIES_BYTES && self.inner.is_open(key) {
                    self.inner.thin_out(&self.outer.runs_of(key), &self.reader)?;
                }
            }
            let first = self.outer.at.row;
            let pairs = self.pairs();
            let batch = self.results(self.passing(pairs)?, first..self.outer.at.row)?;
            if batch.num_rows() > 0 {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    async fn begin_inner(&mut self, plan: &Plan, narrow: Option<NarrowFn>) -> Result<()> {
        let (on, outer, schema) = (&self.reader.on, &self.outer, plan.schema());
        let (mut condition, border) = match outer.input {
            None => (condition_of(on, &outer.batches, &schema)?, border_of(on, &outer.batches, &schema)),
            Some(_) => (condition_of_filters(on, &outer.plan), border_of_filters(on, &outer.plan)),
        };

        if let Some(parts) = border.and_then(|border| InnerParts::new(on, border, condition.as_ref()))
            && let Some(ends) = self.open_ends(plan, narrow, &parts.distant)?
        {
            // The ends of very many series may not fit into memory. The whole scan meets any other error again.
            self.inner.ends = SeriesEnds::read(ends, &self.reader, self.inner.memory.new_empty()).await.ok();
            if self.inner.ends.is_some() {
                condition = Some(parts.near);
            }
        }

        self.inner.input = Some(self.open_inner(plan, narrow, condition.as_ref())?.fuse());
        Ok(())
    }

    fn open_ends(
        &self,
        plan: &Plan,
        narrow: Option<NarrowFn>,
        distant: &Expression,
    ) -> Result<Option<SendableRecordBatchStream>> {
        let rewrite =
            |fragment: &Plan, order: Option<&SeriesOrder>| plan_ends(fragment, order, &self.reader.on, distant);
        let ends = match narrow {
            Some(narrow) => narrow(plan, &rewrite)?,
            None => rewrite(plan, None)?,
        };
        ends.map(|ends| ends.execute(0, context_of_part(&self.context, &ends, None))).transpose()
    }

    fn open_inner(
        &self,
        plan: &Plan,
        narrow: Option<NarrowFn>,
        condition: Option<&Expression>,
    ) -> Result<SendableRecordBatchStream> {
        let narrowed = match (condition, narrow) {
            (Some(condition), Some(narrow)) => {
                let filtered =
                    narrow(plan, &|fragment, _| Ok(with_condition(fragment, condition)?.map(|both| both.1)))?;
                return filtered.as_ref().unwrap_or(plan).execute(0, Arc::clone(&self.context));
            }
            (Some(condition), None) => with_condition(plan, condition)?,
            (None, _) => None,
        };

        // A shard skips series by the filter. The filter need not run there, since the join drops the same rows. But a
        // distant row would be out of order among the ends.
        let (bounded, filtered) = narrowed.as_ref().map_or((plan, plan), |(bounded, filtered)| (bounded, filtered));
        let rows = if self.inner.ends.is_some() { filtered } else { bounded };
        rows.execute(0, context_of_part(&self.context, filtered, None))
    }

    /// The next pairs of the first outer batch, as far as the complete inner series reach.
    fn pairs(&mut self) -> Pairs {
        let (outer, at, inner) = (&self.outer.batches[0], &mut self.outer.at, &mut self.inner);
        let row_bytes = |bytes: usize, batch: &RecordBatch| bytes / batch.num_rows().max(1);
        let pair_bytes = row_bytes(outer.bytes, &outer.batch) + row_bytes(inner.complete.bytes, &inner.complete.batch);
        let pairs_max = (BATCH_BYTES / pair_bytes.max(1)).clamp(1, PART_BATCH_ROWS);
        let needs_all = matches!(self.reader.on.kind, JoinType::Inner | JoinType::Left);
        let mut pairs = Pairs::default();
        while let Some(run) = outer.runs.ranges.get(at.run).filter(|_| inner.has_passed(outer.runs.key(at.run))) {
            let series = inner.series_of(outer.runs.key(at.run)).filter(|_| outer.runs.is_whole(at.run));
            while let Some(series) = series.as_ref().filter(|_| at.row < run.end) {
                let partners = self.reader.partners((outer, at.row), (&inner.complete, series), &mut at.near);
                let is_decided = !needs_all && self.outer.is_matched[at.row];
                let start = if is_decided { partners.end } else { partners.start + at.partners_done };
                let end = partners.end.min(start + pairs_max - pairs.outer.len());
                pairs.inner.extend(start as u32..end as u32);
                pairs.outer.resize(pairs.inner.len(), at.row as u32);
                if end < partners.end {
                    at.partners_done = end - partners.start;
                    return pairs;
                }
                (at.row, at.partners_done) = (at.row + 1, 0);
            }
            *at = PairCursor { run: at.run + 1, row: run.end, ..PairCursor::default() };
        }
        pairs
    }

    fn passing(&self, pairs: Pairs) -> Result<Pairs> {
        let on = &self.reader.on;
        let Some(filter) = on.filter.as_ref().filter(|_| !pairs.outer.is_empty()) else { return Ok(pairs) };
        let (outer, inner) = (UInt32Array::from(pairs.outer), UInt32Array::from(pairs.inner));
        let rows = self.taken(&self.filter_schema, &on.filter_columns, (&outer, &inner))?;
        let passes = filter.evaluate(&rows)?.into_array(rows.num_rows())?;
        let passes = as_boolean_array(&passes)?;
        let passes = passes.nulls().map_or_else(|| passes.values().clone(), |known| passes.values() & known.inner());
        let kept = |rows: &UInt32Array| passes.set_indices().map(|pair| rows.value(pair)).collect();
        Ok(Pairs { outer: kept(&outer), inner: kept(&inner) })
    }

    /// The result for these pairs. `finished` are the outer rows that have no further pairs.
    fn results(&mut self, mut pairs: Pairs, finished: Range<usize>) -> Result<RecordBatch> {
        let kind = self.reader.on.kind;
        let mut partnered = pairs.outer.len();
        if kind != JoinType::Inner {
            let is_matched = &mut self.outer.is_matched;
            pairs.outer.iter().for_each(|row| is_matched[*row as usize] = true);
            if kind != JoinType::Left {
                (pairs, partnered) = (Pairs::default(), 0);
            }
            let alone = finished.filter(|row| is_matched[*row] == (kind == JoinType::LeftSemi));
            pairs.outer.extend(alone.map(|row| row as u32));
            pairs.inner.resize(pairs.outer.len(), 0);
        }
        let count = pairs.outer.len();
        let nulls = (partnered < count).then(|| (0..count).map(|pair| pair < partnered).collect::<NullBuffer>());
        let (outer, inner) = (UInt32Array::from(pairs.outer), UInt32Array::new(pairs.inner.into(), nulls));
        self.taken(&self.schema, &self.reader.on.output, (&outer, &inner))
    }

    fn taken(&self, schema: &SchemaRef, columns: &[usize], rows: (&UInt32Array, &UInt32Array)) -> Result<RecordBatch> {
        let (outer, inner) = (&self.outer.batches[0].batch, &self.inner.complete.batch);
        let column = |position: &usize| match position.checked_sub(outer.num_columns()).map(|at| inner.column(at)) {
            None => take(outer.column(*position), rows.0, None),
            Some(values) if values.is_empty() => Ok(new_null_array(values.data_type(), rows.1.len())),
            Some(values) => take(values, rows.1, None),
        };
        let columns: Vec<ArrayRef> = columns.iter().map(column).collect::<Result<_, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.0.len()));
        Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
    }
}

impl Outer {
    async fn read_ahead(&mut self, reader: &JoinKeyReader, bytes_max: usize) -> Result<()> {
        while self.read(reader).await? {
            let bytes = self.batches.back().map_or(0, |rows| rows.bytes);
            if self.memory.try_grow(bytes).is_err() || self.memory.size() > bytes_max {
                break;
            }
        }
        Ok(())
    }

    /// Adds a batch; false at the end of the rows.
    async fn read(&mut self, reader: &JoinKeyReader) -> Result<bool> {
        while let Some(input) = &mut self.input {
            match input.try_next().await? {
                Some(batch) if batch.num_rows() == 0 => {}
                Some(batch) => {
                    self.batches.push_back(reader.outer(batch)?);
                    return Ok(true);
                }
                None => self.input = None,
            }
        }
        Ok(false)
    }

    /// Makes the first batch one with rows left to join; false if there is none.
    async fn advance(&mut self, reader: &JoinKeyReader) -> Result<bool> {
        if let Some(done) = self.batches.pop_front_if(|rows| rows.runs.ranges.len() == self.at.run) {
            self.memory.shrink(done.bytes.min(self.memory.size()));
            self.at = PairCursor::default();
            self.is_matched.clear();
        }
        if self.batches.is_empty() && !self.read(reader).await? {
            return Ok(false);
        }
        self.is_matched.resize(self.batches[0].batch.num_rows(), false);
        Ok(true)
    }

    /// All outer rows with the current key; none unless all of them were read.
    fn runs_of(&self, key: Row<'_>) -> Vec<(&OuterRows, Range<usize>)> {
        let mut found = Vec::new();
        for (place, rows) in self.batches.iter().enumerate() {
            let run = if place == 0 { self.at.run } else { 0 };
            if rows.runs.key(run) == key {
                found.push((rows, rows.runs.ranges[run].clone()));
            }
            if rows.runs.key(rows.runs.ranges.len() - 1) != key {
                return found;
            }
        }
        if self.input.is_none() { found } else { Vec::new() }
    }
}

impl Inner {
    /// Whether no further row can have this key.
    fn has_passed(&self, key: Row<'_>) -> bool {
        self.input.is_none() || self.open_key.as_ref().is_some_and(|open| key < open.row())
    }

    fn is_open(&self, key: Row<'_>) -> bool {
        self.open_key.as_ref().is_some_and(|open| key == open.row())
    }

    /// The rows of a series among the complete ones. Keys must be asked for in their order.
    fn series_of(&mut self, key: Row<'_>) -> Option<Range<usize>> {
        let runs = &self.complete.runs;
        while self.series < runs.ranges.len() && runs.key(self.series) < key {
            self.series += 1;
        }
        runs.ranges.get(self.series).filter(|_| runs.key(self.series) == key).cloned()
    }

    /// Reads one batch. Series before `key` have no partners left, and are dropped.
    async fn read_towards(&mut self, key: Row<'_>, reader: &JoinKeyReader) -> Result<()> {
        let Some(input) = &mut self.input else { return Ok(()) };
        let batch = match (input.try_next().await?, &mut self.ends) {
            (Some(near), Some(ends)) => Some(ends.merge(near, reader)?),
            (None, Some(ends)) => ends.take_rest(),
            (batch, None) => batch,
        };
        if !self.is_open(key) {
            self.take_open();
        }
        let Some(batch) = batch else {
            self.input = None;
            return self.complete_open(reader);
        };
        let runs = reader.inner_runs(&batch)?;
        let Some(last) = runs.ranges.last() else { return Ok(()) };
        let last_key = runs.key(runs.ranges.len() - 1);
        if key < last_key {
            self.keep(batch.slice(0, last.start))?;
            self.complete_open(reader)?;
        }
        self.open_key = Some(last_key.owned());
        self.keep(batch.slice(last.start, last.len()))
    }

    fn keep(&mut self, rows: RecordBatch) -> Result<()> {
        let bytes = batch_bytes(&rows);
        self.unthinned_bytes += bytes;
        self.open.push(rows);
        // The rows are there twice while they become one batch.
        self.memory.try_grow(2 * bytes)
    }

    fn take_open(&mut self) -> Vec<RecordBatch> {
        (self.thinned, self.unthinned_bytes) = (0, 0);
        self.memory.resize(self.complete.bytes);
        std::mem::take(&mut self.open)
    }

    fn complete_open(&mut self, reader: &JoinKeyReader) -> Result<()> {
        let rows = concat_batches(&self.complete.batch.schema(), &self.take_open())?;
        (self.complete, self.series) = (reader.inner(rows)?, 0);
        self.memory.resize(self.complete.bytes);
        Ok(())
    }

    /// Drops the newer rows of the open series that would be no partners even if the series had no others. `outer` are
    /// all outer rows of the series. A few look-ups in a long series then need little memory.
    fn thin_out(&mut self, outer: &[(&OuterRows, Range<usize>)], reader: &JoinKeyReader) -> Result<()> {
        let searches: usize = outer.iter().map(|(_, run)| run.len()).sum();
        let count: usize = self.open[self.thinned..].iter().map(RecordBatch::num_rows).sum();
        if searches == 0 || searches > count {
            return Ok(());
        }
        let rows = reader.inner(concat_batches(&self.complete.batch.schema(), &self.open.split_off(self.thinned))?)?;
        // Each entry is the number of ranges of partners that begin at its row, less those that end there.
        let (mut changes, mut near) = (vec![0_isize; count + 1], 0);
        for (outer, row) in outer.iter().flat_map(|(outer, run)| run.clone().map(move |row| (*outer, row))) {
            let partners = reader.partners((outer, row), (&rows, &(0..count)), &mut near);
            changes[partners.start] += 1;
            changes[partners.end] -= 1;
        }
        let is_needed = changes[..count].iter().scan(0, |ranges, change| {
            *ranges += change;
            Some(*ranges > 0)
        });
        let needed = filter_record_batch(&rows.batch, &BooleanArray::from(is_needed.collect::<Vec<_>>()))?;
        self.memory.shrink(2 * self.unthinned_bytes);
        self.keep(needed)?;
        (self.thinned, self.unthinned_bytes) = (self.open.len(), 0);
        Ok(())
    }
}
