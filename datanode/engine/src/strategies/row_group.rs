//! Reads from a row group only the rows that may lie within the bounds, or only the rows at the ends of series.
//! Predicate columns are read first, and the other columns only for the rows that remain. The directory tells series
//! apart.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use arrow::array::AsArray;
use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt32Array, new_empty_array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{FilterBuilder, filter, take};
use meridian_proto::rows::bits_of;
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{ColumnId, Ts};

use super::cache::{EndRows, ScanCache};
use super::encoded_rows::EncodedRows;
use super::newest::NewestBySeries;
use super::predicate::PASSING_SHARE_MAX;
use super::predicate::SeriesPredicate;
use super::ranges::RowRanges;
use super::runs::SeriesRuns;
use super::within::within;
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};
use crate::index::{IndexLookup, hashes_of};
use crate::nulls::NullColumns;
use crate::pace::breathe;
use crate::scan::{SeriesEndSelection, SeriesEndsQuery, ValueBound, ZoneValue};
use crate::segment::{RowGroupRows, SegmentReader};

/// Rows stay encoded if they are at least 1 / 4 of their row group. A cached window covers no more.
const ENCODED_PART: usize = 4;
/// Rows of a series below which a plan tests rows faster than the directory yields their ranges.
const SERIES_ROWS_MIN: usize = 8;

pub struct RowGroupScan<'a, F: DiskFile> {
    pub reader: &'a Rc<SegmentReader<F>>,
    /// A row group that its zone maps do not exclude.
    pub row_group: usize,
    pub schema: &'a TableSchema,
    pub bounds: &'a [ValueBound],
    /// The greatest commit timestamp that the reader sees, or in a run the last command. `None`: it sees all rows.
    pub seen_upto: Option<Ts>,
    /// Deleted rows, sorted.
    pub hidden: Option<Rc<[u32]>>,
    pub cache: &'a ScanCache<F>,
}

/// Some rows of a row group.
pub struct MatchedRows {
    /// The requested columns, in the requested order.
    pub columns: Vec<ArrayRef>,
    pub rows: usize,
    /// Whether all rows outside of the bounds were left out.
    pub is_exact: bool,
    pub bytes_read: u64,
}

/// Columns that were read, and the number of bytes read for them.
#[derive(Default)]
pub(super) struct LoadedColumns {
    arrays: BTreeMap<ColumnId, ArrayRef>,
    pub(super) bytes_read: u64,
}

impl LoadedColumns {
    pub(super) fn get(&self, id: ColumnId) -> Option<&ArrayRef> {
        self.arrays.get(&id)
    }
}

/// A bound with its column.
type ColumnBound<'b> = (&'b Column, &'b ValueBound);

/// Rows that are still wanted, with the columns that were read of them.
struct NarrowedRows {
    rows: RowRanges,
    columns: LoadedColumns,
    /// Whether all rows outside of the bounds were left out.
    is_exact: bool,
}

impl NarrowedRows {
    /// Keeps those of the rows whose bit is set.
    fn keep(&mut self, bits: &BooleanBuffer) -> Result<(), EngineError> {
        if bits.count_set_bits() == bits.len() {
            return Ok(());
        }
        self.rows = self.rows.keep(bits);
        let bits = BooleanArray::new(bits.clone(), None);
        for array in self.columns.arrays.values_mut() {
            *array = filter(array, &bits).map_err(flaw)?;
        }
        Ok(())
    }
}

impl<F: DiskFile> RowGroupScan<'_, F> {
    /// Whether all rows are visible and lie within all bounds, so that statistics can answer for the whole row group.
    /// R30: the greatest commit timestamp is at or below the snapshot, no row is deleted, and intents are in runs of
    /// their own.
    pub fn is_whole(&self) -> bool {
        self.is_all_seen() && self.open_bounds().is_empty()
    }

    pub(super) fn is_all_seen(&self) -> bool {
        self.hidden.is_none() && self.is_all_committed()
    }

    /// Whether the reader sees all rows but the deleted ones.
    pub(super) fn is_all_committed(&self) -> bool {
        let commits = self.reader.row_group(self.row_group).commits;
        self.seen_upto.is_none_or(|upto| commits.is_none_or(|(_, max)| max <= upto))
    }

    /// Bounds that the zone maps leave open.
    pub(super) fn open_bounds(&self) -> Vec<&ValueBound> {
        let statistics = self.reader.statistics(self.row_group);
        self.bounds.iter().filter(|bound| !statistics.is_within(self.schema, bound)).collect()
    }

    pub(super) fn row_count(&self) -> usize {
        self.reader.row_group(self.row_group).rows
    }

    /// The visible rows that may lie within the bounds, except those of series that a predicate excludes. Rows are
    /// narrowed by series, then by time, both without a read of rows where directories suffice, and then by the other
    /// columns of bounds. The requested columns are read only for the rows that remain.
    pub async fn rows(&self, columns: &[Column], predicates: &[SeriesPredicate]) -> Result<MatchedRows, EngineError> {
        self.rows_among(RowRanges::all(self.row_count()), columns, predicates, None).await
    }

    /// Like [`Self::rows`], for these rows only. `known`: the series directory, if the caller has it.
    pub(super) async fn rows_among(
        &self,
        rows: RowRanges,
        columns: &[Column],
        predicates: &[SeriesPredicate],
        known: Option<&Rc<SeriesRuns>>,
    ) -> Result<MatchedRows, EngineError> {
        let (left, runs) = self.narrow(rows, columns, predicates, known).await?;
        self.gather(columns, runs.as_deref(), left).await
    }

    /// The visible rows that may have the sought values, with all columns; `None` if they are more than `rows_max`.
    pub async fn few_rows(&self, sought: &IndexLookup, rows_max: usize) -> Result<Option<RowGroupRows>, EngineError> {
        let (mut left, _) = self.narrow(RowRanges::all(self.row_count()), &[], &[], None).await?;
        for predicate in &sought.columns {
            let column = &self.schema.columns[predicate.position];
            if left.rows.count() > 1 && (predicate.values.len() > 1 || !left.is_exact) {
                self.load_rows(std::slice::from_ref(column), &mut left).await?;
                let hashes = left.columns.get(column.id).and_then(hashes_of).ok_or_else(|| missing_column(column))?;
                left.keep(&hashes.into_iter().map(|hash| predicate.has(hash)).collect())?;
            }
        }
        if !left.rows.is_empty() {
            self.hide_unseen(&mut left).await?;
        }
        let (rows, bytes_read) = (left.rows, left.columns.bytes_read);
        if rows.count() > rows_max {
            return Ok(None);
        }
        if rows.is_empty() {
            let batch = RecordBatch::new_empty(self.schema.arrow());
            return Ok(Some(RowGroupRows { batch, commits: None, bytes_read }));
        }
        let read = self.reader.read_ranges(self.row_group, &self.schema.columns, rows.as_slice(), &breathe);
        read.await.map(|read| Some(RowGroupRows { bytes_read: read.bytes_read + bytes_read, ..read }))
    }

    /// The rows that bounds and predicates leave, and the series directory if it was needed.
    async fn narrow(
        &self,
        rows: RowRanges,
        columns: &[Column],
        predicates: &[SeriesPredicate],
        known: Option<&Rc<SeriesRuns>>,
    ) -> Result<(NarrowedRows, Option<Rc<SeriesRuns>>), EngineError> {
        let (mut left, runs, by_row) = self.narrow_by_directories(rows, predicates, known).await?;
        self.narrow_by_predicates(&mut left, columns, predicates).await?;
        self.narrow_by_row(&mut left, by_row).await?;
        Ok((left, runs))
    }

    /// Narrows the rows by series and time. Also returns the bounds that are left.
    async fn narrow_by_directories(
        &self,
        mut rows: RowRanges,
        predicates: &[SeriesPredicate],
        known: Option<&Rc<SeriesRuns>>,
    ) -> Result<(NarrowedRows, Option<Rc<SeriesRuns>>, Vec<ColumnBound<'_>>), EngineError> {
        let mut loaded = LoadedColumns::default();
        let open = self.open_bounds();
        let (by_series, by_row) = self.split_bounds(&open);
        let judges = self.judges(predicates);
        let mut is_exact = true;
        let tells_series = !by_series.is_empty() || !judges.is_empty();
        let runs = match known {
            Some(known) => Some(Rc::clone(known)),
            None if tells_series => Some(self.runs(&mut loaded).await?),
            None => None,
        };
        if let Some(runs) = runs.as_ref().filter(|_| tells_series) {
            let selected = self.select_series(runs, predicates).await?;
            is_exact = selected.meets_bounds;
            rows = rows.and(&runs.rows_of(&selected.bits));
        }
        let mut left = NarrowedRows {
            rows,
            columns: LoadedColumns { bytes_read: loaded.bytes_read, ..LoadedColumns::default() },
            is_exact,
        };
        let by_row = self.narrow_by_time(&mut left, by_row).await?;
        Ok((left, runs, by_row))
    }

    /// The predicates that the series directory can answer, with the positions of their columns in it.
    pub(super) fn judges<'b>(&self, predicates: &'b [SeriesPredicate]) -> Vec<(&'b SeriesPredicate, Vec<usize>)> {
        let Some(segment_by) = self.segment_by().filter(|_| !predicates.is_empty()) else { return Vec::new() };
        let place = |position: &usize| {
            let id = self.schema.columns.get(*position)?.id;
            segment_by.iter().position(|column| column.id == id)
        };
        let places = |predicate: &SeriesPredicate| predicate.columns.iter().map(place).collect::<Option<Vec<_>>>();
        predicates.iter().filter_map(|predicate| Some((predicate, places(predicate)?))).collect()
    }

    /// Like [`Self::rows`], but many rows stay encoded, narrowed only by series and time. Windows and directories
    /// decode few rows faster.
    pub async fn encoded(
        &self,
        columns: &[Column],
        predicates: &[SeriesPredicate],
    ) -> Result<(MatchedRows, Option<EncodedRows>), EngineError> {
        let directory = (!predicates.is_empty()).then(|| self.cache.runs(self.reader, self.row_group)).flatten();
        let tests_rows = directory.is_some_and(|runs| runs.len() * SERIES_ROWS_MIN > self.row_count())
            && predicates.iter().all(|predicate| predicate.labels.is_empty());
        let predicates = if tests_rows { &[] } else { predicates };
        let (mut left, runs, by_row) =
            self.narrow_by_directories(RowRanges::all(self.row_count()), predicates, None).await?;
        if left.rows.count() * ENCODED_PART < self.row_count() {
            self.narrow_by_predicates(&mut left, columns, predicates).await?;
            self.narrow_by_row(&mut left, by_row).await?;
            return Ok((self.gather(columns, runs.as_deref(), left).await?, None));
        }
        self.hide_unseen(&mut left).await?;
        let (pages, bytes_read) = self.reader.share_pages(self.row_group, columns, &breathe).await?;
        let found = MatchedRows {
            columns: Vec::new(),
            rows: 0,
            is_exact: false,
            bytes_read: left.columns.bytes_read + bytes_read,
        };
        Ok((found, Some(EncodedRows::new(pages, left.rows))))
    }

    /// Whether reading all pages at most doubles the I/O of a scan whose conditions leave no row.
    pub fn is_cheap_to_load(&self, columns: &[Column], predicates: &[SeriesPredicate]) -> bool {
        let bounded = self.open_bounds().into_iter().map(|bound| bound.column);
        let tested = bounded.chain(predicates.iter().flat_map(|predicate| predicate.columns.iter().copied()));
        let tested: Vec<ColumnId> = tested.filter_map(|at| Some(self.schema.columns.get(at)?.id)).collect();
        let (mut tested_bytes, mut other_bytes) = (0, 0);
        for column in columns {
            match self.reader.page_size(self.row_group, column.id) {
                (bytes, _) if tested.contains(&column.id) => tested_bytes += bytes,
                (bytes, false) => other_bytes += bytes,
                (_, true) => {}
            }
        }
        tested.is_empty() || other_bytes <= tested_bytes
    }

    /// Columns whose pages [`Self::rows`] reads first. The others are read only after bounds have narrowed the rows.
    pub fn first_read(&self, columns: &[Column], predicates: &[SeriesPredicate]) -> Vec<Column> {
        let open = self.open_bounds();
        let (by_series, by_row) = self.split_bounds(&open);
        match (by_series.is_empty() && self.judges(predicates).is_empty(), by_row.is_empty()) {
            (true, true) => columns.to_vec(),
            (true, false) => by_row.into_iter().map(|(column, _)| column.clone()).collect(),
            (false, _) => Vec::new(),
        }
    }

    /// Drops series blocks outside of the bounds on time, and the rows outside of them in blocks that a bound cuts.
    /// Returns the other bounds, or all bounds when there are no blocks.
    async fn narrow_by_time<'b>(
        &self,
        left: &mut NarrowedRows,
        bounds: Vec<(&'b Column, &'b ValueBound)>,
    ) -> Result<Vec<(&'b Column, &'b ValueBound)>, EngineError> {
        let (by_time, others) = self.split_time_bounds(bounds.iter().copied());
        let Some((column, _)) = by_time.first().copied().filter(|_| !left.rows.is_empty()) else { return Ok(bounds) };
        let (low, high) = time_range(&by_time);
        if let Some(rows) = self.rows_in_window(column, (low, high), &left.rows, &mut left.columns).await? {
            left.rows = rows;
            return Ok(others);
        }
        let Some(blocks) = self.reader.series_blocks(self.row_group).await? else { return Ok(bounds) };
        let (mut inside, mut cut) = (RowRanges::default(), RowRanges::default());
        for (block, first) in blocks.buckets.iter().enumerate() {
            let last = first + (blocks.width_us - 1);
            if low <= *first && last <= high {
                inside.push(blocks.rows_of(block));
            } else if low <= last && *first <= high {
                cut.push(blocks.rows_of(block));
            }
        }
        let (inside, mut cut) = (left.rows.and(&inside), left.rows.and(&cut));
        if !cut.is_empty() {
            let columns = std::slice::from_ref(column);
            let read = self.reader.read_columns(self.row_group, columns, cut.as_slice(), &breathe).await?;
            left.columns.bytes_read += read.bytes_read;
            let mut wanted = BooleanBuffer::new_set(cut.count());
            for (column, bound) in by_time {
                let found = within(&read.arrays[0], &column.sql_type, bound);
                left.is_exact &= found.is_exact;
                wanted = &wanted & &found.rows;
            }
            cut = cut.keep(&wanted);
        }
        left.rows = inside.or(cut);
        Ok(others)
    }

    /// Rows that may lie within the bounds on time, judged by series blocks without a read of rows. `None`: there are
    /// no such bounds or no blocks.
    pub(super) async fn rows_in_time(&self) -> Result<Option<RowRanges>, EngineError> {
        let open = self.open_bounds();
        let (by_time, _) = self.split_time_bounds(self.split_bounds(&open).1.into_iter());
        if by_time.is_empty() {
            return Ok(None);
        }
        self.blocks_in_time(time_range(&by_time)).await
    }

    /// The rows of the series blocks that overlap a range with both ends; `None` without such blocks.
    pub(super) async fn blocks_in_time(&self, (low, high): (i64, i64)) -> Result<Option<RowRanges>, EngineError> {
        let Some(blocks) = self.reader.series_blocks(self.row_group).await? else { return Ok(None) };
        let overlaps = |first: i64| low <= first + (blocks.width_us - 1) && first <= high;
        let rows = (0..blocks.len()).filter(|block| overlaps(blocks.buckets[*block]));
        Ok(Some(rows.map(|block| blocks.rows_of(block)).collect()))
    }

    /// Splits the bounds into those that are a range of time, and the others.
    fn split_time_bounds<'b>(
        &self,
        bounds: impl Iterator<Item = (&'b Column, &'b ValueBound)>,
    ) -> (Vec<ColumnBound<'b>>, Vec<ColumnBound<'b>>) {
        let time = self.reader.time_column();
        bounds.partition(|(column, bound)| Some(column.id) == time && ends_of(bound).is_some())
    }

    /// Drops the rows that fail those predicates which have dropped most rows so far, the strictest first.
    async fn narrow_by_predicates(
        &self,
        left: &mut NarrowedRows,
        wanted: &[Column],
        predicates: &[SeriesPredicate],
    ) -> Result<(), EngineError> {
        let is_of_rows = |predicate: &&SeriesPredicate| self.judges(std::slice::from_ref(*predicate)).is_empty();
        let mut strict: Vec<_> = predicates.iter().filter(is_of_rows).collect();
        strict.retain(|predicate| predicate.passing_share() <= PASSING_SHARE_MAX);
        strict.sort_by(|one, other| one.passing_share().total_cmp(&other.passing_share()));
        for predicate in strict {
            let columns: Option<Vec<_>> =
                predicate.columns.iter().map(|at| self.schema.columns.get(*at).cloned()).collect();
            let Some(columns) = columns.filter(|_| !left.rows.is_empty()) else { continue };
            let tried = left.rows.count();
            let passing =
                self.passing(left, &columns, wanted, predicate).await?.filter(|passing| passing.len() == tried);
            let passed = passing.as_ref().map_or(tried, BooleanBuffer::count_set_bits);
            predicate.count(tried, passed);
            if let Some(passing) = passing.filter(|_| passed as f64 <= tried as f64 * PASSING_SHARE_MAX) {
                left.keep(&passing)?;
            }
        }
        Ok(())
    }

    /// The rows that may satisfy a predicate on `columns`; `None` if it fails, or if its test would save nothing.
    /// Each entry of a dictionary is tested once.
    async fn passing(
        &self,
        left: &mut NarrowedRows,
        columns: &[Column],
        wanted: &[Column],
        predicate: &SeriesPredicate,
    ) -> Result<Option<BooleanBuffer>, EngineError> {
        if let [column] = columns
            && let Some((terms, bytes_read)) =
                self.reader.read_terms(self.row_group, column, left.rows.as_slice()).await?
        {
            left.columns.bytes_read += bytes_read;
            let Some(passes) = predicate.test_in_steps(&[terms.entries]).await else { return Ok(None) };
            let passes: Vec<bool> = passes.iter().collect();
            let rows = bits_of(&terms.codes, |code| passes[code as usize]);
            // NULL has no entry, and may pass.
            return Ok(Some(terms.nulls.map_or_else(|| rows.clone(), |nulls| &rows | &!nulls.inner())));
        }
        let is_unread = |column: &Column| {
            left.columns.get(column.id).is_none() && columns.iter().all(|other| other.id != column.id)
        };
        if !wanted.iter().any(is_unread) {
            return Ok(None);
        }
        self.load_rows(columns, left).await?;
        let arrays: Vec<_> = columns.iter().filter_map(|column| left.columns.get(column.id).cloned()).collect();
        Ok(predicate.test_in_steps(&arrays).await)
    }

    /// Drops rows outside of bounds on columns that are stored as dictionaries here: each distinct value is compared
    /// only once. Returns the other bounds.
    async fn narrow_by_term<'b>(
        &self,
        left: &mut NarrowedRows,
        bounds: Vec<(&'b Column, &'b ValueBound)>,
    ) -> Result<Vec<(&'b Column, &'b ValueBound)>, EngineError> {
        let mut others = Vec::with_capacity(bounds.len());
        for (column, bound) in bounds {
            let Some((terms, bytes_read)) =
                self.reader.read_terms(self.row_group, column, left.rows.as_slice()).await?
            else {
                others.push((column, bound));
                continue;
            };
            left.columns.bytes_read += bytes_read;
            let found = within(&terms.entries, &column.sql_type, bound);
            left.is_exact &= found.is_exact;
            let is_within: Vec<bool> = found.rows.iter().collect();
            let rows = bits_of(&terms.codes, |code| is_within[code as usize]);
            left.keep(&match &terms.nulls {
                Some(nulls) => &rows & nulls.inner(),
                None => rows,
            })?;
            breathe().await;
        }
        Ok(others)
    }

    /// Drops rows outside of the bounds, whose columns are read for it.
    async fn narrow_by_row(
        &self,
        left: &mut NarrowedRows,
        bounds: Vec<(&Column, &ValueBound)>,
    ) -> Result<(), EngineError> {
        if bounds.is_empty() || left.rows.is_empty() {
            return Ok(());
        }
        let bounds = self.narrow_by_term(left, bounds).await?;
        let columns: Vec<Column> = bounds.iter().map(|(column, _)| (*column).clone()).collect();
        self.load_rows(&columns, left).await?;
        let mut wanted = BooleanBuffer::new_set(left.rows.count());
        for (column, bound) in bounds {
            let Some(array) = left.columns.get(column.id) else { continue };
            let found = within(array, &column.sql_type, bound);
            left.is_exact &= found.is_exact;
            wanted = &wanted & &found.rows;
            breathe().await;
        }
        left.keep(&wanted)
    }

    /// At least the rows at the ends of the series, among the visible rows within the bounds; more when the ends cannot
    /// be determined.
    pub async fn series(
        &self,
        columns: &[Column],
        series: &SeriesEndsQuery,
        predicates: &[SeriesPredicate],
        newest: &RefCell<NewestBySeries>,
    ) -> Result<MatchedRows, EngineError> {
        let segment_by = self.segment_by();
        let column = |position: &usize| self.schema.columns.get(*position);
        let key: Option<Vec<usize>> = series
            .key
            .iter()
            .map(|position| {
                let id = column(position)?.id;
                segment_by.as_ref()?.iter().position(|column| column.id == id)
            })
            .collect();
        let (Some(segment_by), Some(key), Some(time)) = (&segment_by, key, column(&series.time)) else {
            // The row group is not sorted by these series.
            return self.rows(columns, predicates).await;
        };
        let search = Search { segment_by, key: &key, time, series, predicates, newest };
        // A bound on the key selects whole series. The filter above this scan removes the series that are too many.
        let is_of_key = |bound: &&ValueBound| series.key.contains(&bound.column);
        let is_whole = self.is_all_committed() && self.open_bounds().iter().all(is_of_key);
        if is_whole { self.whole_ends(columns, &search).await } else { self.ragged_ends(columns, &search).await }
    }

    /// The ends in a row group whose rows all count, taken from the cache or added to it.
    async fn whole_ends(&self, columns: &[Column], search: &Search<'_>) -> Result<MatchedRows, EngineError> {
        let ends = search.series.ends;
        let mut loaded = LoadedColumns::default();
        let runs = self.runs(&mut loaded).await?;
        let selected = self.select_series(&runs, search.predicates).await?.bits;
        if selected.count_set_bits() == 0 || self.is_older(&runs, &selected, search)? {
            return Ok(self.nothing(columns, true, loaded.bytes_read));
        }
        let known = match self.cache.ends(self.reader, self.row_group, ends) {
            Some(known) => known,
            None => match self.find_ends(&runs, search, &mut loaded).await? {
                Some(rows) => Rc::new(EndRows::new(rows, &runs)),
                None => return self.rows(columns, &[]).await,
            },
        };
        let is_selected = BooleanArray::new(bits_of(known.run_of.values(), |run| selected.value(run as usize)), None);
        let is_hit = |hidden: &[u32]| {
            is_selected.values().set_indices().any(|end| hidden.binary_search(&known.rows.value(end)).is_ok())
        };
        if self.hidden.as_deref().is_some_and(is_hit) {
            return Box::pin(self.ragged_ends(columns, search)).await;
        }
        let mut wanted: Vec<&Column> = columns.iter().collect();
        if ends != SeriesEndSelection::ANY {
            wanted.push(search.time);
        }
        let known = self.with_end_columns(known, &wanted, search, &runs, &mut loaded).await?;
        let mut held = Vec::with_capacity(wanted.len());
        let mut nulls = NullColumns::new(is_selected.true_count());
        let selection = FilterBuilder::new(&is_selected).optimize().build();
        for column in wanted {
            let ends = known.column(column).ok_or_else(|| missing_column(column))?;
            held.push(nulls.combine(&[ends.as_ref()], |ends| selection.filter(ends[0])).map_err(flaw)?);
        }
        if let Some(times) = held.get(columns.len()).filter(|_| ends.last) {
            let keys = search.keys(&runs, filter(&known.run_of, &is_selected).map_err(flaw)?.as_primitive())?;
            search.newest.borrow_mut().note(&keys, times);
        }
        held.truncate(columns.len());
        Ok(MatchedRows { columns: held, rows: is_selected.true_count(), is_exact: true, bytes_read: loaded.bytes_read })
    }

    /// The rows at the ends with all of these columns. Missing columns are made from the directory, or read.
    async fn with_end_columns(
        &self,
        known: Rc<EndRows>,
        columns: &[&Column],
        search: &Search<'_>,
        runs: &SeriesRuns,
        loaded: &mut LoadedColumns,
    ) -> Result<Rc<EndRows>, EngineError> {
        let mut added: Vec<(ColumnId, ArrayRef)> = Vec::new();
        let mut missing: Vec<Column> = Vec::new();
        for column in each_once(columns.iter().copied().filter(|column| known.column(column).is_none())) {
            match self.key_of(Some(runs), &column) {
                Some(key) => added.push((column.id, take(key, &known.run_of, None).map_err(flaw)?)),
                None => missing.push(column),
            }
        }
        if !missing.is_empty() {
            let ranges: RowRanges = known.rows.values().iter().map(|row| *row as usize..*row as usize + 1).collect();
            let read = self.reader.read_columns(self.row_group, &missing, ranges.as_slice(), &breathe).await?;
            loaded.bytes_read += read.bytes_read;
            added.extend(missing.iter().map(|column| column.id).zip(read.arrays));
        }
        if added.is_empty() {
            return Ok(known);
        }
        let known = Rc::new(known.with_columns(added));
        self.cache.put_ends(self.reader, self.row_group, search.series.ends, &known);
        Ok(known)
    }

    async fn find_ends(
        &self,
        runs: &SeriesRuns,
        search: &Search<'_>,
        loaded: &mut LoadedColumns,
    ) -> Result<Option<UInt32Array>, EngineError> {
        let ends = search.series.ends;
        let time = std::slice::from_ref(search.time);
        let known = if ends == SeriesEndSelection::ANY { None } else { self.end_blocks(runs, search).await? };
        Ok(match known {
            Some(among) => {
                let read = self.reader.read_columns(self.row_group, time, among.as_slice(), &breathe).await?;
                loaded.bytes_read += read.bytes_read;
                runs.ends_among(&among, &read.arrays[0], ends)
            }
            None => {
                if ends != SeriesEndSelection::ANY {
                    self.load(time, loaded).await?;
                }
                runs.ends(loaded.get(search.time.id), ends)
            }
        })
    }

    /// Rows that contain the ends of all series, judged by series blocks; `None` when there are none.
    async fn end_blocks(&self, runs: &SeriesRuns, search: &Search<'_>) -> Result<Option<RowRanges>, EngineError> {
        let Some(blocks) = self.reader.series_blocks(self.row_group).await? else { return Ok(None) };
        let times = self.reader.series_block_statistics(self.row_group, search.time).await?;
        Ok(times.and_then(|times| runs.end_blocks(&blocks, &times, search.series.ends)))
    }

    /// Whether later rows of all these series were found already.
    fn is_older(&self, runs: &SeriesRuns, selected: &BooleanBuffer, search: &Search<'_>) -> Result<bool, EngineError> {
        // A search for first rows needs the older row groups, too.
        let ends = search.series.ends;
        let Some((_, max)) = self.reader.row_group(self.row_group).time.filter(|_| ends.last && !ends.first) else {
            return Ok(false);
        };
        let keys = runs.selected_keys(search.key, selected).map_err(flaw)?;
        Ok(search.newest.borrow_mut().has_all_after(&keys, selected.count_set_bits(), max))
    }

    /// The ends in a row group of which only some rows count.
    async fn ragged_ends(&self, columns: &[Column], search: &Search<'_>) -> Result<MatchedRows, EngineError> {
        let mut wanted = columns.to_vec();
        wanted.extend(search.segment_by.iter().map(|column| (*column).clone()));
        wanted.push(search.time.clone());
        let mut found = self.rows(&wanted, search.predicates).await?;
        let times = found.columns.pop();
        let keys = found.columns.split_off(columns.len());
        if !found.is_exact || found.rows == 0 {
            return Ok(found);
        }
        let runs = SeriesRuns::of(&keys, found.rows).map_err(flaw)?;
        let Some(rows) = runs.ends(times.as_ref(), search.series.ends) else { return Ok(found) };
        let run_of = runs.runs_of(rows.values().iter().map(|row| *row as usize));
        if let Some(times) = times.filter(|_| search.series.ends.last) {
            let times = take(&times, &rows, None).map_err(flaw)?;
            search.newest.borrow_mut().note(&search.keys(&runs, &run_of)?, &times);
        }
        for column in &mut found.columns {
            *column = take(column, &rows, None).map_err(flaw)?;
        }
        found.rows = rows.len();
        Ok(found)
    }

    /// Splits the bounds into those on columns of the series directory, with the position there, and those on rows.
    #[expect(clippy::type_complexity, reason = "two lists that live for two lines")]
    pub(super) fn split_bounds<'b>(
        &'b self,
        open: &[&'b ValueBound],
    ) -> (Vec<(usize, &'b Column, &'b ValueBound)>, Vec<(&'b Column, &'b ValueBound)>) {
        let segment_by = self.reader.segment_by();
        let has_directory = self.segment_by().is_some();
        let (mut by_series, mut by_row) = (Vec::new(), Vec::new());
        for bound in open {
            let Some(column) = self.schema.columns.get(bound.column) else { continue };
            match segment_by.iter().position(|id| *id == column.id).filter(|_| has_directory) {
                Some(position) => by_series.push((position, column, *bound)),
                None => by_row.push((column, *bound)),
            }
        }
        (by_series, by_row)
    }

    /// The columns by which rows are sorted before time; `None` when the table has dropped one of them.
    pub(super) fn segment_by(&self) -> Option<Vec<&Column>> {
        let column = |id: &ColumnId| self.schema.position_of(*id).map(|at| &self.schema.columns[at]);
        self.reader.segment_by().iter().map(column).collect()
    }

    /// The series directory. Call this only when the table has all columns of it.
    pub(super) async fn runs(&self, loaded: &mut LoadedColumns) -> Result<Rc<SeriesRuns>, EngineError> {
        if let Some(runs) = self.cache.runs(self.reader, self.row_group) {
            return Ok(runs);
        }
        let columns: Vec<Column> = self.segment_by().unwrap_or_default().into_iter().cloned().collect();
        // Every series begins with a series block, so the first row of each block is enough.
        let heads = self.reader.series_blocks(self.row_group).await?.map(|blocks| blocks.starts.clone());
        let keys = match &heads {
            Some(heads) => {
                let rows: Vec<Range<usize>> = heads.iter().map(|row| *row as usize..*row as usize + 1).collect();
                let read = self.reader.read_columns(self.row_group, &columns, &rows, &breathe).await?;
                loaded.bytes_read += read.bytes_read;
                read.arrays
            }
            None => {
                self.load(&columns, loaded).await?;
                columns.iter().filter_map(|column| loaded.get(column.id).cloned()).collect()
            }
        };
        let runs = Rc::new(SeriesRuns::of_heads(&keys, heads.as_deref(), self.row_count()).map_err(flaw)?);
        breathe().await;
        self.cache.put_runs(self.reader, self.row_group, &runs);
        Ok(runs)
    }

    /// The column's values in the directory, if it is a segment-by column.
    fn key_of<'r>(&self, runs: Option<&'r SeriesRuns>, column: &Column) -> Option<&'r ArrayRef> {
        let runs = runs?;
        let position = self.reader.segment_by().iter().position(|id| *id == column.id)?;
        Some(runs.keys(position)).filter(|key| *key.data_type() == column.sql_type.arrow())
    }

    /// Reads the columns that were not read yet, for all rows.
    pub(super) async fn load(&self, columns: &[Column], loaded: &mut LoadedColumns) -> Result<(), EngineError> {
        self.load_into(columns, &RowRanges::all(self.row_count()), loaded).await
    }

    /// Reads the columns that were not read yet, for the rows that remain.
    async fn load_rows(&self, columns: &[Column], left: &mut NarrowedRows) -> Result<(), EngineError> {
        self.load_into(columns, &left.rows, &mut left.columns).await
    }

    async fn load_into(
        &self,
        columns: &[Column],
        rows: &RowRanges,
        loaded: &mut LoadedColumns,
    ) -> Result<(), EngineError> {
        let missing = each_once(columns.iter().filter(|column| loaded.get(column.id).is_none()));
        if missing.is_empty() {
            return Ok(());
        }
        let arrays = self.read_rows(&missing, rows, loaded).await?;
        loaded.arrays.extend(missing.iter().map(|column| column.id).zip(arrays));
        Ok(())
    }

    /// Drops rows that the reader does not see.
    async fn hide_unseen(&self, left: &mut NarrowedRows) -> Result<(), EngineError> {
        if let Some(hidden) = &self.hidden {
            let is_left = left.rows.bits_of(&RowRanges::all_except(self.row_count(), hidden));
            left.keep(&is_left)?;
        }
        let Some(upto) = self.seen_upto.filter(|_| !self.is_all_committed()) else { return Ok(()) };
        let read = self.reader.read_ranges(self.row_group, &[], left.rows.as_slice(), &breathe).await?;
        left.columns.bytes_read += read.bytes_read;
        let Some(commits) = read.commits else { return Ok(()) };
        left.keep(&BooleanBuffer::collect_bool(left.rows.count(), |row| commits.get(row) <= upto))
    }

    /// The columns of the visible rows that remain. Columns of the directory `runs` are made from it.
    async fn gather(
        &self,
        columns: &[Column],
        runs: Option<&SeriesRuns>,
        mut left: NarrowedRows,
    ) -> Result<MatchedRows, EngineError> {
        if !left.rows.is_empty() {
            self.hide_unseen(&mut left).await?;
        }
        if left.rows.is_empty() {
            return Ok(self.nothing(columns, left.is_exact, left.columns.bytes_read));
        }
        let is_stored = |column: &&Column| self.key_of(runs, column).is_none();
        let stored: Vec<Column> = columns.iter().filter(is_stored).cloned().collect();
        self.load_rows(&stored, &mut left).await?;
        let mut run_of = None;
        let mut found = Vec::with_capacity(columns.len());
        for column in columns {
            found.push(match (self.key_of(runs, column), runs) {
                (Some(key), Some(runs)) => {
                    let run_of = run_of.get_or_insert_with(|| runs.runs_of(left.rows.rows()));
                    take(key, run_of, None).map_err(flaw)?
                }
                _ => ArrayRef::clone(left.columns.get(column.id).ok_or_else(|| missing_column(column))?),
            });
            breathe().await;
        }
        let (rows, bytes_read) = (left.rows.count(), left.columns.bytes_read);
        Ok(MatchedRows { columns: found, rows, is_exact: left.is_exact, bytes_read })
    }

    fn nothing(&self, columns: &[Column], is_exact: bool, bytes_read: u64) -> MatchedRows {
        let columns = columns.iter().map(|column| new_empty_array(&column.sql_type.arrow())).collect();
        MatchedRows { columns, rows: 0, is_exact, bytes_read }
    }
}

/// A search for ends of series in a row group that is sorted by them.
struct Search<'a> {
    segment_by: &'a [&'a Column],
    /// Positions of the key's columns among the segment-by columns.
    key: &'a [usize],
    time: &'a Column,
    series: &'a SeriesEndsQuery,
    predicates: &'a [SeriesPredicate],
    newest: &'a RefCell<NewestBySeries>,
}

impl Search<'_> {
    /// The key of each end.
    fn keys(&self, runs: &SeriesRuns, run_of: &UInt32Array) -> Result<Vec<ArrayRef>, EngineError> {
        if run_of.values().iter().copied().eq(0..runs.len() as u32) {
            return Ok(self.key.iter().map(|position| ArrayRef::clone(runs.keys(*position))).collect());
        }
        self.key.iter().map(|position| take(runs.keys(*position), run_of, None).map_err(flaw)).collect()
    }
}

/// Range of time that all bounds together leave, both ends included.
fn time_range(bounds: &[(&Column, &ValueBound)]) -> (i64, i64) {
    let ends = bounds.iter().filter_map(|(_, bound)| ends_of(bound));
    ends.fold((i64::MIN, i64::MAX), |all, ends| (all.0.max(ends.0), all.1.min(ends.1)))
}

/// Range of a bound on time, both ends included; `None` when an end is no time.
pub(super) fn ends_of(bound: &ValueBound) -> Option<(i64, i64)> {
    let end = |end: &Option<ZoneValue>, open| match end {
        None => Some(open),
        Some(ZoneValue::Int(time)) => Some(*time),
        Some(_) => None,
    };
    Some((end(&bound.min, i64::MIN)?, end(&bound.max, i64::MAX)?))
}

/// The columns without repetitions, in the order of their ids.
fn each_once<'a>(columns: impl Iterator<Item = &'a Column>) -> Vec<Column> {
    let mut columns: Vec<Column> = columns.cloned().collect();
    columns.sort_unstable_by_key(|column| column.id);
    columns.dedup_by_key(|column| column.id);
    columns
}

fn missing_column(column: &Column) -> EngineError {
    EngineError::Rows(format!("column {} was not read", column.id))
}
