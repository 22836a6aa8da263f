//! Reads a memtable through its series index: the rows of some series, the ends of series, or buckets of them. Batches
//! that the reader sees only in part are not read here, so a deleted row slows only its own batch.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array, Int64Array, RecordBatch, RecordBatchOptions};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{filter, interleave};
use arrow::datatypes::Float64Type;
use arrow::error::ArrowError;
use meridian_proto::rows::map_values;
use meridian_proto::schema::TableSchema;

use super::buckets::BucketSearch;
use super::label_index::LabelIndex;
use super::measured::{MeasureInput, can_measure};
use super::predicate::SeriesPredicate;
use super::row_group::ends_of;
use super::series_filter::passing;
use super::series_index::{KeyBlock, SeriesIndex, SeriesPosting};
use super::within::within;
use super::{ReadStrategy, SeriesSearch};
use crate::error::{EngineError, flaw};
use crate::pace::breathe;
use crate::scan::{BATCH_ROWS_MAX, SeriesEndSelection, ValueBound};

/// Rows that are indexed without a pause: some 100 us.
const INDEXED_ROWS_MAX: usize = 2048;
/// Selected series are gathered if they have at most 1 / 4 of the rows. A filter finds more of them as fast.
const GATHERED_PART: usize = 4;
/// Size of the rows that a reader may gather. No budget counts them.
const GATHERED_BYTES_MAX: usize = 8 << 20;
/// Series from which their doubles are gathered side by side. Fewer do not fill a cache line.
const SIDE_BY_SIDE_MIN: usize = 8;
/// Size that an index may reach even if its rows are smaller.
const INDEX_BYTES_MIN: usize = 1 << 20;

/// Committed rows with all columns of the table.
pub struct NumberedBatch {
    /// The number of the first row in its memtable.
    pub first: usize,
    pub rows: RecordBatch,
}

/// One reader's view of a memtable.
pub struct MemoryScan {
    pub index: Rc<RefCell<SeriesIndex>>,
    /// All batches that the index lacked when the read began.
    pub unindexed: Rc<[NumberedBatch]>,
    /// The batches of which the reader sees every row, in order.
    pub visible: Vec<NumberedBatch>,
    /// A range with the times of the visible batches, each with both ends.
    pub times: Vec<(i64, i64)>,
    /// The mean size of a row, and the number of all rows.
    pub row_bytes: usize,
    pub row_count: usize,
}

/// The request of a [`MemoryScan`].
#[derive(Clone, Copy)]
pub struct MemoryRequest<'a> {
    pub schema: &'a TableSchema,
    pub columns: &'a [usize],
    pub bounds: &'a [ValueBound],
    pub strategy: &'a ReadStrategy,
}

/// The result of a [`MemoryScan`].
#[derive(Default)]
pub struct MemoryAnswer {
    /// The number of visible batches, from the first on, that need not be read.
    pub batch_count: usize,
    /// The wanted rows of those batches.
    pub rows: Vec<RecordBatch>,
    pub rows_examined: usize,
}

struct IndexedScan<'a> {
    index: &'a RefCell<SeriesIndex>,
    batches: &'a [NumberedBatch],
    /// The numbers of the rows of each batch.
    numbers: Vec<Range<u32>>,
    request: MemoryRequest<'a>,
    key: Vec<usize>,
    times: (i64, i64),
    /// The selected series.
    series: Vec<(Rc<KeyBlock>, BooleanBuffer)>,
    /// Whether their rows within `times` surely meet all bounds and predicates.
    is_exact: bool,
}

/// A batch, and a row within it.
type RowPlace = (usize, usize);

impl MemoryRequest<'_> {
    /// Whether an index by these columns could spare the reader any work.
    #[must_use]
    pub fn gains_from(&self, key: &[usize]) -> bool {
        let is_of_key = |columns: &[usize]| columns.iter().all(|column| key.contains(column));
        self.bounds.iter().any(|bound| key.contains(&bound.column))
            || self.strategy.predicates().iter().any(|predicate| is_of_key(&predicate.columns))
            || match self.strategy {
                ReadStrategy::Series(search) => is_of_key(&search.series.key),
                ReadStrategy::Buckets(search) => !search.buckets.key.is_empty() && is_of_key(&search.buckets.key),
                ReadStrategy::Rows(_) | ReadStrategy::Facts(_) => false,
            }
    }
}

impl MemoryScan {
    pub async fn run(&self, request: MemoryRequest<'_>) -> Result<MemoryAnswer, EngineError> {
        self.catch_up().await;
        let indexed = self.index.borrow().row_count();
        let batches = &self.visible[..self.visible.partition_point(|batch| batch.end() <= indexed)];
        let row_count: usize = batches.iter().map(|batch| batch.rows.num_rows()).sum();
        if row_count < self.index.borrow().series_count().max(1) {
            return Ok(MemoryAnswer::default());
        }
        let hull = self.hull();
        let mut scan = IndexedScan::select(&self.index, batches, request).await.map_err(flaw)?;

        if let ReadStrategy::Buckets(search) = request.strategy
            && let Some(rows_examined) = scan.add_buckets(search, hull, row_count).await?
        {
            return Ok(MemoryAnswer { batch_count: batches.len(), rows: Vec::new(), rows_examined });
        }
        let rows_max = (row_count / GATHERED_PART).min(GATHERED_BYTES_MAX / self.row_bytes.max(1));
        let places = match request.strategy {
            ReadStrategy::Series(search) if scan.is_exact && scan.places_in_key(&search.series.key).is_some() => {
                scan.ends(search, rows_max).await.map_err(flaw)?
            }
            _ => {
                scan.times = (scan.times.0.max(hull.0), scan.times.1.min(hull.1));
                scan.rows(rows_max).await
            }
        };
        let Some(mut places) = places else { return Ok(MemoryAnswer::default()) };
        // Rows keep their order of arrival, as without the index.
        places.sort_unstable();
        let rows = scan.gather(&places).await.map_err(flaw)?;
        Ok(MemoryAnswer { batch_count: batches.len(), rows, rows_examined: places.len() })
    }

    /// A range with the times of all visible batches.
    #[must_use]
    pub fn hull(&self) -> (i64, i64) {
        self.times.iter().fold((i64::MAX, i64::MIN), |all, times| (all.0.min(times.0), all.1.max(times.1)))
    }

    /// Moves the visible batches from `at` on into a scan of their own.
    #[must_use]
    pub fn split_off(&mut self, at: usize) -> Self {
        Self {
            index: Rc::clone(&self.index),
            unindexed: Rc::clone(&self.unindexed),
            visible: self.visible.split_off(at),
            times: self.times.split_off(at),
            ..*self
        }
    }

    /// Other readers may add the same rows between two pauses. Very short series fill the index early.
    async fn catch_up(&self) {
        let bytes_max = INDEX_BYTES_MIN.max(self.row_bytes * self.row_count);
        for batch in self.unindexed.iter() {
            while self.index.borrow().row_count() < batch.end() {
                let next = self.index.borrow().row_count();
                let rows = batch.rows.slice(next - batch.first, INDEXED_ROWS_MAX.min(batch.end() - next));
                if self.index.borrow().memory_bytes() > bytes_max || self.index.borrow_mut().extend(&rows).is_none() {
                    return;
                }
                breathe().await;
            }
        }
    }
}

/// Adds the first `count` rows, and those with the time of the last of them. Returns the first and the last time.
fn take_with_ties(
    rows: impl Iterator<Item = (i64, RowPlace)>,
    count: usize,
    places: &mut Vec<RowPlace>,
) -> Option<(i64, i64)> {
    let mut times: Option<(i64, i64)> = None;
    for (taken, (time, place)) in rows.enumerate() {
        if taken >= count && times.is_some_and(|(_, last)| last != time) {
            break;
        }
        times = Some((times.map_or(time, |(first, _)| first), time));
        places.push(place);
    }
    times
}

impl NumberedBatch {
    fn end(&self) -> usize {
        self.first + self.rows.num_rows()
    }
}

impl<'a> IndexedScan<'a> {
    async fn select(
        index: &'a RefCell<SeriesIndex>,
        batches: &'a [NumberedBatch],
        request: MemoryRequest<'a>,
    ) -> Result<Self, ArrowError> {
        let (key, time, blocks) = (index.borrow().key.clone(), index.borrow().time, index.borrow().blocks.clone());
        let numbers = batches.iter().map(|batch| batch.first as u32..batch.end() as u32).collect();
        let mut scan = Self {
            index,
            batches,
            numbers,
            request,
            key,
            times: (i64::MIN, i64::MAX),
            series: Vec::new(),
            is_exact: true,
        };
        for bound in request.bounds.iter().filter(|bound| !scan.key.contains(&bound.column)) {
            match ends_of(bound).filter(|_| bound.column == time) {
                Some((low, high)) => scan.times = (scan.times.0.max(low), scan.times.1.min(high)),
                None => scan.is_exact = false,
            }
        }
        for block in blocks {
            let mut selected = scan.within_bounds(&block).await;
            for predicate in request.strategy.predicates() {
                match scan.passing(&block, predicate, &selected).await? {
                    Some(passed) => selected = passed,
                    None => scan.is_exact = false,
                }
            }
            scan.series.extend((selected.count_set_bits() > 0).then_some((block, selected)));
            breathe().await;
        }
        Ok(scan)
    }

    /// The series of a block that the label indexes and the bounds leave.
    async fn within_bounds(&mut self, block: &KeyBlock) -> BooleanBuffer {
        let mut selected = BooleanBuffer::new_set(block.ids.len());
        for predicate in self.request.strategy.predicates() {
            for matcher in &predicate.labels {
                let Some(at) = self.place_in_key(predicate.columns[matcher.column]) else { continue };
                if block.labels[at].get().is_none()
                    && let Some(documents) = block.keys[at].as_string_opt()
                {
                    let built = LabelIndex::build(documents).await;
                    block.labels[at].get_or_init(|| built);
                }
                if let Some(labels) = block.labels[at].get() {
                    selected = &selected & &labels.candidates(&matcher.hashes);
                }
            }
        }
        // NULL meets a bound that has neither end.
        for bound in self.request.bounds.iter().filter(|bound| bound.min.is_some() || bound.max.is_some()) {
            if let Some(at) = self.place_in_key(bound.column).filter(|_| selected.count_set_bits() > 0) {
                let found = within(&block.keys[at], &self.request.schema.columns[bound.column].sql_type, bound);
                self.is_exact &= found.is_exact;
                selected = &selected & &found.rows;
            }
        }
        selected
    }

    /// `None` if the predicate reads other columns, or fails.
    async fn passing(
        &self,
        block: &KeyBlock,
        predicate: &SeriesPredicate,
        selected: &BooleanBuffer,
    ) -> Result<Option<BooleanBuffer>, ArrowError> {
        let Some(places) = self.places_in_key(&predicate.columns) else { return Ok(None) };
        Ok(passing(predicate, &selected_keys(block, &places, selected)?, selected).await)
    }

    fn place_in_key(&self, column: usize) -> Option<usize> {
        self.key.iter().position(|known| *known == column)
    }

    fn places_in_key(&self, columns: &[usize]) -> Option<Vec<usize>> {
        columns.iter().map(|column| self.place_in_key(*column)).collect()
    }

    /// The postings that the reader sees. The next row of a series mostly lies in the same batch, or in the next.
    fn visible<'p>(&self, postings: impl Iterator<Item = &'p SeriesPosting>) -> impl Iterator<Item = (i64, RowPlace)> {
        let mut at = self.numbers.len() - 1;
        let mut numbers = self.numbers[at].clone();
        postings.filter_map(move |&SeriesPosting { time, row }| {
            if !numbers.contains(&row) {
                let is_next = self.numbers.get(at + 1).is_some_and(|next| next.contains(&row));
                let found = if is_next { at + 1 } else { self.numbers.partition_point(|numbers| numbers.end <= row) };
                numbers = self.numbers.get(found).filter(|numbers| numbers.start <= row)?.clone();
                at = found;
            }
            Some((time, (at, (row - numbers.start) as usize)))
        })
    }

    /// `None` if the series have more than `rows_max` rows.
    async fn rows(&self, rows_max: usize) -> Option<Vec<RowPlace>> {
        let mut places = Vec::new();
        for (block, selected) in &self.series {
            for series in selected.set_indices() {
                let mut index = self.index.borrow_mut();
                let postings = index.rows_of(block.ids.start + series, self.times);
                if places.len() + postings.len() > rows_max {
                    return None;
                }
                places.extend(self.visible(postings.iter()).map(|(_, place)| place));
            }
            breathe().await;
        }
        Some(places)
    }

    /// The rows at the ends of their series; `None` if they are more than `rows_max`.
    async fn ends(&self, search: &SeriesSearch, rows_max: usize) -> Result<Option<Vec<RowPlace>>, ArrowError> {
        let (mut places, key) = (Vec::new(), self.places_in_key(&search.series.key).unwrap_or_default());
        for (block, selected) in &self.series {
            self.index.borrow().prefetch_newest(selected.set_indices().map(|series| block.ids.start + series));
            let last_times = selected
                .set_indices()
                .map(|series| self.add_ends(block.ids.start + series, search.series.ends, &mut places));
            let last_times: ArrayRef = Arc::new(Int64Array::from_iter_values(last_times));
            if places.len() > rows_max {
                return Ok(None);
            }
            search.newest.borrow_mut().note(&selected_keys(block, &key, selected)?, &last_times);
            breathe().await;
        }
        Ok(Some(places))
    }

    /// Returns the time of the series' last row if that was sought and found, and else the least time.
    fn add_ends(&self, id: usize, ends: SeriesEndSelection, places: &mut Vec<RowPlace>) -> i64 {
        let mut index = self.index.borrow_mut();
        let postings = index.rows_of(id, self.times);
        if ends == SeriesEndSelection::ANY {
            places.extend(self.visible(postings.iter()).next().map(|(_, place)| place));
        }

        let mut latest = None;
        if ends.last {
            latest = take_with_ties(self.visible(postings.iter().rev()), ends.rows, places);
        }
        if ends.first {
            let is_new = |(time, _): &(i64, RowPlace)| latest.is_none_or(|(_, earliest)| *time < earliest);
            take_with_ties(self.visible(postings.iter()).take_while(is_new), ends.rows, places);
        }
        latest.map_or(i64::MIN, |(last, _)| last)
    }

    /// Returns the number of added rows; `None` if they must be returned as rows instead.
    async fn add_buckets(
        &self,
        search: &BucketSearch,
        hull: (i64, i64),
        row_count: usize,
    ) -> Result<Option<usize>, EngineError> {
        let type_of = |column: usize| self.batches[0].rows.column(column).data_type();
        let can_add = self.is_exact
            && search.buckets.time == self.index.borrow().time
            && search.has_buckets(hull)
            && search
                .buckets
                .measures
                .iter()
                .all(|measure| measure.column().is_none_or(|at| can_measure(*measure, type_of(at))));
        let Some(key) = self.places_in_key(&search.buckets.key).filter(|_| can_add) else { return Ok(None) };
        let Some(times) = search.open_within(self.times, hull) else { return Ok(Some(0)) };
        let keys = self.series.iter().map(|(block, selected)| selected_keys(block, &key, selected));
        let keys = keys.collect::<Result<Vec<_>, _>>().map_err(flaw)?;
        let series_count = self.series.iter().map(|(_, selected)| selected.count_set_bits()).sum();
        if !search.has_room(&keys.concat(), series_count, row_count, times) {
            return Ok(None);
        }
        let mut added = 0;
        let (mut row_times, mut places, mut runs) = (Vec::new(), Vec::new(), Vec::new());
        for ((block, selected), keys) in self.series.iter().zip(keys) {
            self.index.borrow().prefetch_newest(selected.set_indices().map(|series| block.ids.start + series));
            let groups = search.key_ids(&keys, selected.count_set_bits())?;
            for (run, series) in selected.set_indices().enumerate() {
                let start = places.len();
                self.visible(self.index.borrow_mut().rows_of(block.ids.start + series, times).iter()).for_each(
                    |(time, place)| {
                        row_times.push(time);
                        places.push(place);
                    },
                );
                runs.push((run, start..places.len()));
                if places.len() >= BATCH_ROWS_MAX || run + 1 == groups.len() {
                    added += places.len();
                    let measured = self.measured(search, &row_times, &places, runs.len())?;
                    row_times.clear();
                    places.clear();
                    search.add_rows(&groups, &runs, (i64::MIN, i64::MAX), &measured).await;
                    runs.clear();
                    breathe().await;
                }
            }
        }
        Ok(Some(added))
    }

    fn measured(
        &self,
        search: &BucketSearch,
        times: &[i64],
        places: &[RowPlace],
        series_count: usize,
    ) -> Result<MeasureInput, EngineError> {
        let mut columns: Vec<Option<ArrayRef>> = vec![None; self.request.schema.columns.len()];
        for at in search.buckets.measures.iter().filter_map(|measure| measure.column()) {
            if columns[at].is_none() {
                columns[at] = Some(match self.doubles(at).filter(|_| series_count >= SIDE_BY_SIDE_MIN) {
                    Some(doubles) => Arc::new(gather_across_series(&doubles, places, series_count)),
                    None => self.column(at, places).map_err(flaw)?,
                });
            }
        }
        let times: ArrayRef = Arc::new(Int64Array::from(times.to_vec()));
        let arrays = search.buckets.measures.iter().map(|measure| columns[measure.column()?].as_ref());
        Ok(MeasureInput::of_rows(&times, arrays)?.expect("a posting has a time"))
    }

    async fn gather(&self, places: &[RowPlace]) -> Result<Vec<RecordBatch>, ArrowError> {
        let mut gathered = Vec::new();
        for places in places.chunks(BATCH_ROWS_MAX) {
            let schema = self.batches[0].rows.schema_ref().project(self.request.columns)?.into();
            let columns = self.request.columns.iter().map(|at| self.column(*at, places)).collect::<Result<_, _>>()?;
            let options = RecordBatchOptions::new().with_row_count(Some(places.len()));
            gathered.push(RecordBatch::try_new_with_options(schema, columns, &options)?);
            breathe().await;
        }
        Ok(gathered)
    }

    /// The values of each batch, if the column has only doubles. A loop over slices has more cache misses in flight.
    fn doubles(&self, at: usize) -> Option<Vec<&[f64]>> {
        let columns = self.batches.iter().map(|batch| batch.rows.column(at).as_primitive_opt::<Float64Type>());
        columns.map(|column| Some(&column.filter(|column| column.null_count() == 0)?.values()[..])).collect()
    }

    fn column(&self, at: usize, places: &[RowPlace]) -> Result<ArrayRef, ArrowError> {
        if let Some(doubles) = self.doubles(at) {
            return Ok(Arc::new(Float64Array::from(map_values(places, |(batch, row)| doubles[batch][row]))));
        }
        let columns: Vec<&dyn Array> = self.batches.iter().map(|batch| batch.rows.column(at).as_ref()).collect();
        interleave(&columns, places)
    }
}

/// Reads the first rows of all series, then their second ones, and so on: those have mostly arrived side by side.
fn gather_across_series(batches: &[&[f64]], places: &[RowPlace], series_count: usize) -> Float64Array {
    let mut values = vec![0.0; places.len()];
    let length = places.len().div_ceil(series_count);
    for first in 0..length {
        let mut at = first;
        while let Some((batch, row)) = places.get(at) {
            values[at] = batches[*batch][*row];
            at += length;
        }
    }
    values.into()
}

fn selected_keys(block: &KeyBlock, places: &[usize], selected: &BooleanBuffer) -> Result<Vec<ArrayRef>, ArrowError> {
    let selected = BooleanArray::new(selected.clone(), None);
    places.iter().map(|at| filter(&block.keys[*at], &selected)).collect()
}
