//! Finds the series blocks of a row group that is being written, and the statistics of its columns in them.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, AsArray, Decimal128Array, Float64Array, Int64Array, PrimitiveArray,
    UInt32Array,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::take;
use arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
    TimestampMicrosecondType,
};
use arrow::error::ArrowError;
use arrow::util::bit_iterator::BitIndexIterator;
use meridian_proto::types::SqlType;

use super::encoding::decimal::ScalableFloat;
use super::series_blocks::{SeriesBlockColumn, SeriesBlocks, sum_type};

/// Possible widths of buckets, ascending. Each divides the next, so that series blocks of one width make up the buckets
/// of all wider ones.
pub const WIDTHS_US: [i64; 6] = [60_000_000, 300_000_000, 900_000_000, 3_600_000_000, 21_600_000_000, 86_400_000_000];
/// Least number of rows in a whole bucket of a series. A metric's statistics take 6 to 10 bytes a block, its rows 0.3
/// to 1 byte each, so that statistics are about a tenth of the file. With a row every 10 to 30 seconds blocks are an
/// hour long.
const BUCKET_ROWS_MIN: usize = 96;
/// Least mean size of series blocks whose buckets the segment's ends cut short. A flush of many series has few rows of
/// each. Shorter blocks cost as much to decode as their rows.
const CUT_BLOCK_ROWS_MIN: usize = 24;

/// The least number with more digits than a numeric can have.
const DECIMAL_LIMIT: u128 = 10u128.pow(DECIMAL128_MAX_PRECISION as u32);

/// Series blocks, with the rows in which each has its least and its greatest time.
pub struct SeriesBlockLayout {
    pub series_blocks: SeriesBlocks,
    firsts: UInt32Array,
    lasts: UInt32Array,
}

/// Cuts rows into series blocks of the narrowest width that pays. `series` are the runs of rows of one series each,
/// without gaps.
pub fn find(series: &[Range<usize>], times: &[i64]) -> Option<SeriesBlockLayout> {
    let step_us = mean_step_us(series, times);
    let series_blocks = WIDTHS_US.iter().find_map(|width| {
        let is_dense = step_us * BUCKET_ROWS_MIN as f64 <= *width as f64;
        cut(series, times, *width, times.len() / if is_dense { CUT_BLOCK_ROWS_MIN } else { BUCKET_ROWS_MIN })
    })?;
    let (mut firsts, mut lasts) = (Vec::with_capacity(series_blocks.len()), Vec::with_capacity(series_blocks.len()));
    for block in 0..series_blocks.len() {
        let rows = series_blocks.rows_of(block);
        let (mut first, mut last) = (rows.start, rows.start);
        for row in rows {
            first = if times[row] < times[first] { row } else { first };
            last = if times[row] > times[last] { row } else { last };
        }
        firsts.push(first as u32);
        lasts.push(last as u32);
    }
    Some(SeriesBlockLayout { series_blocks, firsts: firsts.into(), lasts: lasts.into() })
}

/// The mean time from one row of a series to the next, by the times at its ends.
fn mean_step_us(series: &[Range<usize>], times: &[i64]) -> f64 {
    let span_us: f64 = series.iter().map(|rows| times[rows.end - 1].abs_diff(times[rows.start]) as f64).sum();
    span_us / (times.len() - series.len()).max(1) as f64
}

/// `None` when there are too many series blocks, or when a time has no bucket.
fn cut(series: &[Range<usize>], times: &[i64], width_us: i64, blocks_max: usize) -> Option<SeriesBlocks> {
    let mut blocks = SeriesBlocks { width_us, starts: Vec::new(), buckets: Vec::new(), rows: times.len() };
    for run in series {
        // Empty, so that the first row begins a bucket.
        let mut bucket = 0..0;
        for row in run.clone() {
            if bucket.contains(&times[row]) {
                continue;
            }
            if blocks.len() == blocks_max {
                return None;
            }
            bucket = bucket_of(times[row], width_us)?;
            blocks.starts.push(row as u32);
            blocks.buckets.push(bucket.start);
        }
    }
    Some(blocks)
}

/// The bucket that a time lies in; `None` for the infinities.
pub fn bucket_of(time: i64, width_us: i64) -> Option<Range<i64>> {
    let start = time.checked_sub(time.rem_euclid(width_us))?;
    Some(start..start.checked_add(width_us)?)
}

/// Runs of rows of one series; `keys` are the columns that identify a series.
pub fn series_of(keys: &[ArrayRef], rows: usize) -> Result<Vec<Range<usize>>, ArrowError> {
    if keys.is_empty() {
        return Ok(std::iter::once(0..rows).collect());
    }
    Ok(arrow::compute::partition(keys)?.ranges())
}

/// Times of the type that can have series blocks; `None` for other types, and when a time is NULL.
pub fn times_of(array: &ArrayRef) -> Option<&[i64]> {
    let times = array.as_primitive_opt::<TimestampMicrosecondType>()?;
    (times.null_count() == 0 && !times.is_empty()).then(|| times.values().as_ref())
}

impl SeriesBlockLayout {
    /// Statistics of a column; `None` for types without any. `is_time`: the column is the time by which rows are
    /// sorted.
    pub fn statistics(
        &self,
        array: &ArrayRef,
        sql_type: &SqlType,
        is_time: bool,
    ) -> Result<Option<SeriesBlockColumn>, ArrowError> {
        Ok(match sql_type {
            SqlType::Int2 => Some(self.integers(array.as_primitive::<Int16Type>())?),
            SqlType::Int4 => Some(self.integers(array.as_primitive::<Int32Type>())?),
            SqlType::Int8 => Some(self.integers(array.as_primitive::<Int64Type>())?),
            SqlType::Float4 => Some(self.floats(array.as_primitive::<Float32Type>())?),
            SqlType::Float8 => Some(self.floats(array.as_primitive::<Float64Type>())?),
            SqlType::Numeric(Some(_)) => {
                Some(self.decimals(array.as_primitive::<Decimal128Type>(), &sum_type(sql_type))?)
            }
            SqlType::Timestamp | SqlType::Timestamptz if is_time => {
                let (mins, maxs) = (take(array, &self.firsts, None)?, take(array, &self.lasts, None)?);
                let (firsts, lasts) = (ArrayRef::clone(&mins), ArrayRef::clone(&maxs));
                let counts = (0..self.series_blocks.len()).map(|block| self.series_blocks.rows_of(block).len() as i64);
                Some(SeriesBlockColumn { counts: counts.collect(), sums: None, mins, maxs, firsts, lasts, known: None })
            }
            _ => None,
        })
    }

    fn integers<T: ArrowPrimitiveType>(&self, array: &PrimitiveArray<T>) -> Result<SeriesBlockColumn, ArrowError>
    where
        T::Native: Into<i64> + Ord,
    {
        let mut found = BlockExtremes::<T>::new(self.series_blocks.len());
        let mut sums = Vec::with_capacity(self.series_blocks.len());
        for block in 0..self.series_blocks.len() {
            let (mut sum, mut ends) = (0i128, None);
            let count = for_each_value(array, self.series_blocks.rows_of(block), |value: T::Native| {
                sum += i128::from(value.into());
                ends = Some(
                    ends.map_or((value, value), |(min, max): (T::Native, T::Native)| (min.min(value), max.max(value))),
                );
            });
            found.push(count, ends);
            sums.push((count > 0).then_some(sum));
        }
        let sums = sums.into_iter().map(|sum| sum.map(i64::try_from).transpose()).collect::<Result<Int64Array, _>>();
        found.finish(self, array, sums.ok().map(|sums| Arc::new(sums) as ArrayRef), None)
    }

    fn decimals(
        &self,
        array: &PrimitiveArray<Decimal128Type>,
        sums_of: &SqlType,
    ) -> Result<SeriesBlockColumn, ArrowError> {
        let mut found = BlockExtremes::<Decimal128Type>::new(self.series_blocks.len());
        // `None` once a sum does not fit.
        let mut sums = Some(Vec::with_capacity(self.series_blocks.len()));
        for block in 0..self.series_blocks.len() {
            let (mut sum, mut ends) = (Some(0i128), None);
            let count = for_each_value(array, self.series_blocks.rows_of(block), |value: i128| {
                sum = sum.and_then(|sum| sum.checked_add(value));
                ends = Some(ends.map_or((value, value), |(min, max): (i128, i128)| (min.min(value), max.max(value))));
            });
            found.push(count, ends);
            let sum = sum.filter(|sum| sum.unsigned_abs() < DECIMAL_LIMIT);
            sums = sums.zip(sum).map(|(mut sums, sum)| {
                sums.push((count > 0).then_some(sum));
                sums
            });
        }
        let sums = sums.map(|sums| Arc::new(Decimal128Array::from(sums).with_data_type(sums_of.arrow())) as ArrayRef);
        found.finish(self, array, sums, None)
    }

    fn floats<T: ArrowPrimitiveType>(&self, array: &PrimitiveArray<T>) -> Result<SeriesBlockColumn, ArrowError>
    where
        T::Native: ScalableFloat,
    {
        let mut found = BlockExtremes::<T>::new(self.series_blocks.len());
        let (mut sums, mut known) =
            (Vec::with_capacity(self.series_blocks.len()), Vec::with_capacity(self.series_blocks.len()));
        for block in 0..self.series_blocks.len() {
            let (mut sum, mut is_odd, mut ends) = (0.0, false, None);
            let count = for_each_value(array, self.series_blocks.rows_of(block), |value: T::Native| {
                let wide = value.to_f64();
                sum += wide;
                is_odd |= !wide.is_finite() | (wide == 0.0 && wide.is_sign_negative());
                let (min, max) = ends.unwrap_or((value, value));
                ends = Some((if value < min { value } else { min }, if value > max { value } else { max }));
            });
            found.push(count, ends);
            sums.push((count > 0).then_some(sum));
            known.push(!is_odd && sum.is_finite());
        }
        let known = if known.iter().all(|known| *known) { None } else { Some(BooleanBuffer::from(known)) };
        found.finish(self, array, Some(Arc::new(Float64Array::from(sums))), known)
    }
}

/// Calls `call` with each value that is not NULL; returns their number.
#[inline(always)]
fn for_each_value<T: ArrowPrimitiveType>(
    array: &PrimitiveArray<T>,
    rows: Range<usize>,
    mut call: impl FnMut(T::Native),
) -> i64 {
    let values = &array.values()[rows.clone()];
    match array.nulls().filter(|nulls| nulls.null_count() > 0) {
        None => {
            values.iter().for_each(|value| call(*value));
            values.len() as i64
        }
        Some(nulls) => {
            let mut count = 0;
            for row in BitIndexIterator::new(nulls.validity(), nulls.offset() + rows.start, rows.len()) {
                call(values[row]);
                count += 1;
            }
            count
        }
    }
}

/// Counts, least and greatest values of the series blocks so far.
struct BlockExtremes<T: ArrowPrimitiveType> {
    counts: Vec<i64>,
    mins: Vec<Option<T::Native>>,
    maxs: Vec<Option<T::Native>>,
}

impl<T: ArrowPrimitiveType> BlockExtremes<T> {
    fn new(blocks: usize) -> Self {
        let (mins, maxs) = (Vec::with_capacity(blocks), Vec::with_capacity(blocks));
        Self { counts: Vec::with_capacity(blocks), mins, maxs }
    }

    fn push(&mut self, count: i64, ends: Option<(T::Native, T::Native)>) {
        self.counts.push(count);
        self.mins.push(ends.map(|(min, _)| min));
        self.maxs.push(ends.map(|(_, max)| max));
    }

    fn finish(
        self,
        found: &SeriesBlockLayout,
        array: &PrimitiveArray<T>,
        sums: Option<ArrayRef>,
        known: Option<BooleanBuffer>,
    ) -> Result<SeriesBlockColumn, ArrowError> {
        Ok(SeriesBlockColumn {
            counts: self.counts.into(),
            sums,
            mins: Arc::new(PrimitiveArray::<T>::from_iter(self.mins).with_data_type(array.data_type().clone())),
            maxs: Arc::new(PrimitiveArray::<T>::from_iter(self.maxs).with_data_type(array.data_type().clone())),
            firsts: take(array, &found.firsts, None)?,
            lasts: take(array, &found.lasts, None)?,
            known,
        })
    }
}
