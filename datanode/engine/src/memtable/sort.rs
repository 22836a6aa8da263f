//! Sorts rows into the order of a segment: by series, then time, then arrival. Series are numbered by hashing, so that
//! only distinct series are compared as bytes. Within a series rows mostly arrive in time order and need no sort.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::interleave;
use arrow::datatypes::{DataType, Date32Type, Int16Type, Int32Type, Int64Type, SchemaRef, TimestampMicrosecondType};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use meridian_proto::SqlType;
use meridian_proto::schema::TableSchema;
use xxhash_rust::xxh3::xxh3_64;

use super::BatchCommits;
use crate::nulls::NullColumns;
use crate::order::{RowOrder, SortKeyEncoder, sorted_rows};
use crate::pace::breathe;
use crate::scan::SortKey;

/// Rows processed between two calls of [`breathe`].
const STEP_ROWS: usize = 4096;
/// Rows of one sorted batch.
pub const SORTED_BATCH_ROWS: usize = 8192;

/// Rows to be sorted: batches in order of arrival.
pub struct UnsortedBatches {
    pub schema: SchemaRef,
    pub batches: Vec<RecordBatch>,
    /// One per batch. A write intent's run has its commands here, or nothing if it has only one.
    pub commits: Vec<BatchCommits>,
}

/// Sorted rows, gathered batch by batch.
pub struct SortedBatches {
    rows: UnsortedBatches,
    /// Number of the batch and row within it, for each row in order.
    order: Vec<(u32, u32)>,
    at: usize,
}

/// Sorts the rows by series and time.
pub async fn sorted(rows: UnsortedBatches, schema: &TableSchema, sort: &SortKey) -> Result<SortedBatches, ArrowError> {
    let position = |id: &_| {
        let missing = || ArrowError::SchemaError(format!("sort column {id} is not in the table"));
        schema.position_of(*id).ok_or_else(missing)
    };
    let segment_by = sort.segment_by.iter().map(position).collect::<Result<Vec<_>, _>>()?;
    let time = sort.time.as_ref().map(position).transpose()?;
    // Merges and readers rely on the order of the column itself, and uuids of one time have an order too.
    if time.is_some_and(|time| schema.columns[time].sql_type == SqlType::Uuid) {
        return sorted_by(rows, schema, &RowOrder::from(sort)).await;
    }
    let series = series_of(&rows, &segment_by).await?;
    let order = order_of(&rows, time, &series).await?;
    Ok(SortedBatches { rows, order, at: 0 })
}

/// Sorts the rows in any order, by comparing them.
pub async fn sorted_by(
    rows: UnsortedBatches,
    schema: &TableSchema,
    order: &RowOrder,
) -> Result<SortedBatches, ArrowError> {
    let (keys, mut of_batches) = (SortKeyEncoder::new(order, schema)?, Vec::with_capacity(rows.batches.len()));
    for batch in &rows.batches {
        of_batches.push(keys.of(batch).await?);
    }
    let counts: Vec<usize> = rows.batches.iter().map(RecordBatch::num_rows).collect();
    Ok(SortedBatches { order: sorted_rows(&of_batches, &counts).await, rows, at: 0 })
}

impl SortedBatches {
    #[must_use]
    pub fn row_count(&self) -> usize {
        self.order.len()
    }

    /// The next batch of rows, each with its value of [`UnsortedBatches::commits`].
    pub async fn next(&mut self) -> Option<Result<(RecordBatch, Option<Vec<u64>>), ArrowError>> {
        let end = self.order.len().min(self.at + SORTED_BATCH_ROWS);
        if self.at == end {
            return None;
        }
        let range = self.at..end;
        self.at = end;
        Some(self.gather(range).await)
    }

    async fn gather(&self, range: std::ops::Range<usize>) -> Result<(RecordBatch, Option<Vec<u64>>), ArrowError> {
        let order = &self.order[range];
        // Only batches that contribute rows are used: few, when rows arrive in order of series.
        let mut used: Vec<u32> = Vec::new();
        let mut slot_of: Vec<Option<usize>> = vec![None; self.rows.batches.len()];
        let index_of = |(batch, row): &(u32, u32)| {
            let slot = slot_of[*batch as usize].get_or_insert_with(|| {
                used.push(*batch);
                used.len() - 1
            });
            (*slot, *row as usize)
        };
        let indices: Vec<(usize, usize)> = order.iter().map(index_of).collect();

        let mut columns: Vec<ArrayRef> = Vec::with_capacity(self.rows.schema.fields().len());
        let mut nulls = NullColumns::new(indices.len());
        for column in 0..self.rows.schema.fields().len() {
            let arrays: Vec<&dyn Array> =
                used.iter().map(|batch| self.rows.batches[*batch as usize].column(column).as_ref()).collect();
            columns.push(nulls.combine(&arrays, |arrays| interleave(arrays, &indices))?);
            breathe().await;
        }
        let commits = (!self.rows.commits.is_empty()).then(|| {
            order.iter().map(|(batch, row)| self.rows.commits[*batch as usize].get(*row as usize).0).collect()
        });
        Ok((RecordBatch::try_new(self.rows.schema.clone(), columns)?, commits))
    }
}

/// The series of each row, in order of arrival.
struct Series {
    /// Empty when all rows are one series.
    of_row: Vec<u32>,
    /// Position of each series in the sort order, by the number of the series.
    ranks: Vec<u32>,
}

async fn series_of(rows: &UnsortedBatches, segment_by: &[usize]) -> Result<Series, ArrowError> {
    if segment_by.is_empty() {
        return Ok(Series { of_row: Vec::new(), ranks: vec![0] });
    }
    let field = |position: &usize| SortField::new(rows.schema.field(*position).data_type().clone());
    let converter = RowConverter::new(segment_by.iter().map(field).collect())?;
    let mut numbers = SeriesNumbers::default();
    let mut of_row = Vec::with_capacity(rows.batches.iter().map(RecordBatch::num_rows).sum());
    for batch in &rows.batches {
        for start in (0..batch.num_rows()).step_by(STEP_ROWS) {
            let length = STEP_ROWS.min(batch.num_rows() - start);
            let keys: Vec<ArrayRef> =
                segment_by.iter().map(|position| batch.column(*position).slice(start, length)).collect();
            let keys = converter.convert_columns(&keys)?;
            of_row.extend(keys.iter().map(|key| numbers.number(key.as_ref())));
            breathe().await;
        }
    }
    Ok(Series { of_row, ranks: numbers.ranks() })
}

/// Numbers for byte strings, in order of appearance.
#[derive(Default)]
struct SeriesNumbers {
    /// Latest number of a key with this hash.
    by_hash: HashMap<u64, u32, BuildHasherDefault<IdentityHasher>>,
    keys: Vec<Box<[u8]>>,
    /// Earlier number of a key with the same hash.
    previous: Vec<Option<u32>>,
    /// For each number, the one that has followed it last.
    followers: Vec<u32>,
    /// Number of the last key.
    last: u32,
}

impl SeriesNumbers {
    /// Rows mostly come series by series, or in the same order of series for each time. Both need no hashing.
    fn number(&mut self, key: &[u8]) -> u32 {
        let last = self.last as usize;
        self.last = match self.followers.get(last) {
            Some(follower) if *self.keys[*follower as usize] == *key => *follower,
            _ => self.number_by_hash(key),
        };
        self.followers[last] = self.last;
        self.last
    }

    fn number_by_hash(&mut self, key: &[u8]) -> u32 {
        let hash = xxh3_64(key);
        let latest = self.by_hash.get(&hash).copied();
        let mut candidate = latest;
        while let Some(number) = candidate {
            if *self.keys[number as usize] == *key {
                return number;
            }
            candidate = self.previous[number as usize];
        }
        let number = u32::try_from(self.keys.len()).expect("fewer series than rows, fewer rows than 4 billion");
        self.keys.push(key.into());
        self.previous.push(latest);
        self.followers.push(number);
        self.by_hash.insert(hash, number);
        number
    }

    fn ranks(&self) -> Vec<u32> {
        let mut numbers: Vec<u32> = (0..self.keys.len() as u32).collect();
        numbers.sort_unstable_by_key(|number| &self.keys[*number as usize]);
        let mut ranks = vec![0; numbers.len()];
        numbers.iter().enumerate().for_each(|(rank, number)| ranks[*number as usize] = rank as u32);
        ranks
    }
}

/// Hasher for keys that are hashes already.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| hash.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

/// The rows of one series within the order of all rows.
struct SeriesRun {
    /// The position behind the rows that were placed so far.
    end: usize,
    last_time: i64,
    is_sorted: bool,
}

async fn order_of(rows: &UnsortedBatches, time: Option<usize>, series: &Series) -> Result<Vec<(u32, u32)>, ArrowError> {
    let mut times = Vec::with_capacity(rows.batches.len());
    for batch in &rows.batches {
        times.push(time.map_or(Ok(Times::Absent), |position| Times::of(batch.column(position)))?);
        breathe().await;
    }

    let row_count = rows.batches.iter().map(RecordBatch::num_rows).sum();
    let mut runs = start_runs(series);
    breathe().await;

    // A counting sort by rank keeps the order of arrival.
    let mut order = vec![(0, 0); row_count];
    let mut numbers = series.of_row.iter();
    for (index, batch) in rows.batches.iter().enumerate() {
        for start in (0..batch.num_rows()).step_by(STEP_ROWS) {
            let step = start..batch.num_rows().min(start + STEP_ROWS);
            let ranks = std::iter::repeat_with(|| numbers.next().map_or(0, |number| series.ranks[*number as usize]));
            place_rows(step.zip(ranks), index as u32, &times[index], &mut runs, &mut order);
            breathe().await;
        }
    }

    let mut start = 0;
    let mut since_pause = 0;
    for run in runs {
        if !run.is_sorted {
            sort_by_time(&mut order[start..run.end], &times);
        }
        since_pause += run.end - start;
        start = run.end;
        if since_pause >= STEP_ROWS {
            since_pause = 0;
            breathe().await;
        }
    }
    Ok(order)
}

/// An empty run for each series, by rank. Each ends where the rows of its series will begin.
fn start_runs(series: &Series) -> Vec<SeriesRun> {
    let mut counts = vec![0_usize; series.ranks.len()];
    for number in &series.of_row {
        counts[series.ranks[*number as usize] as usize] += 1;
    }

    let mut runs = Vec::with_capacity(counts.len());
    let mut start = 0;
    for count in counts {
        runs.push(SeriesRun { end: start, last_time: i64::MIN, is_sorted: true });
        start += count;
    }
    runs
}

/// Appends rows of a batch to their runs. Each row comes with the rank of its series.
fn place_rows(
    rows: impl Iterator<Item = (usize, u32)>,
    batch: u32,
    times: &Times<'_>,
    runs: &mut [SeriesRun],
    order: &mut [(u32, u32)],
) {
    for (row, rank) in rows {
        let run = &mut runs[rank as usize];
        let time = times.get(row);
        order[run.end] = (batch, row as u32);
        *run = SeriesRun { end: run.end + 1, last_time: time, is_sorted: run.is_sorted && run.last_time <= time };
    }
}

/// Rows of one time keep their order. `times` has those of each batch.
fn sort_by_time(rows: &mut [(u32, u32)], times: &[Times<'_>]) {
    let with_time = |(batch, row): &(u32, u32)| (times[*batch as usize].get(*row as usize), (*batch, *row));
    let mut timed: Vec<(i64, (u32, u32))> = rows.iter().map(with_time).collect();
    timed.sort_by_key(|(time, _)| *time);
    for (row, (_, sorted)) in rows.iter_mut().zip(timed) {
        *row = sorted;
    }
}

/// A time column as numbers; NULL is the least.
enum Times<'a> {
    Native(&'a [i64], Option<&'a arrow::buffer::NullBuffer>),
    Widened(Vec<i64>),
    /// The table has no time column.
    Absent,
}

impl<'a> Times<'a> {
    fn of(array: &'a ArrayRef) -> Result<Self, ArrowError> {
        macro_rules! widened {
            ($kind:ty) => {
                Self::Widened(
                    array.as_primitive::<$kind>().iter().map(|time| time.map_or(i64::MIN, i64::from)).collect(),
                )
            };
        }
        Ok(match array.data_type() {
            DataType::Timestamp(arrow::datatypes::TimeUnit::Microsecond, _) => {
                Self::Native(array.as_primitive::<TimestampMicrosecondType>().values(), array.nulls())
            }
            DataType::Int64 => Self::Native(array.as_primitive::<Int64Type>().values(), array.nulls()),
            DataType::Int32 => widened!(Int32Type),
            DataType::Int16 => widened!(Int16Type),
            DataType::Date32 => widened!(Date32Type),
            other => return Err(ArrowError::SchemaError(format!("{other} is no type of a time column"))),
        })
    }

    fn get(&self, row: usize) -> i64 {
        match self {
            Self::Native(values, nulls) if nulls.is_none_or(|nulls| nulls.is_valid(row)) => values[row],
            Self::Native(..) => i64::MIN,
            Self::Widened(values) => values[row],
            Self::Absent => 0,
        }
    }
}
