//! Series blocks of a row group: maximal runs of rows of one series and one aligned bucket of time, with statistics of
//! each column. Blocks locate a range of time without a read of times, and answer aggregates over buckets without a
//! read of values. The reader checks whether the rows are visible (R30).

use std::ops::Range;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, Int64Type};
use meridian_proto::types::SqlType;

use super::bundle;
use super::decode;
use super::encode::ColumnEncoder;
use super::encoding::DecodeFailure;
use crate::error::EngineError;

/// Directory of a row group's series blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesBlocks {
    /// Width of a bucket in microseconds. Buckets begin at multiples of it since 1970-01-01 00:00 UTC. For the widths
    /// that are written, up to a day, these are also the buckets of `time_bucket` with its default origin.
    pub width_us: i64,
    /// First row of each series block, ascending from 0. A series begins with a block.
    pub starts: Vec<u32>,
    /// Start of each series block's bucket, in microseconds since 1970.
    pub buckets: Vec<i64>,
    /// Number of rows in the row group.
    pub rows: usize,
}

impl SeriesBlocks {
    #[must_use]
    pub fn len(&self) -> usize {
        self.starts.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// The rows of a series block.
    #[must_use]
    pub fn rows_of(&self, block: usize) -> Range<usize> {
        let end = self.starts.get(block + 1).map_or(self.rows, |start| *start as usize);
        self.starts[block] as usize..end
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.starts.len() * 4 + self.buckets.len() * 8
    }

    /// Appends the directory, without a checksum: numbers of rows in the series blocks, then numbers of their buckets.
    pub(super) fn encode(&self, encoder: &mut ColumnEncoder, out: &mut Vec<u8>) -> Result<(), EngineError> {
        let lengths: Int64Array = (0..self.len()).map(|block| Some(self.rows_of(block).len() as i64)).collect();
        let numbers: Int64Array = self.buckets.iter().map(|bucket| Some(bucket / self.width_us)).collect();
        for numbers in [lengths, numbers] {
            let array: ArrayRef = std::sync::Arc::new(numbers);
            bundle::write_part(out, |out| encoder.encode(&array, &SqlType::Int8, out).map(drop))?;
        }
        Ok(())
    }

    /// Decodes the directory of `count` series blocks.
    pub(super) fn decode(bytes: &[u8], width_us: i64, count: usize, rows: usize) -> Result<Self, DecodeFailure> {
        let [lengths, numbers] = bundle::parts(bytes)?;
        let (lengths, numbers) =
            lengths.zip(numbers).ok_or(DecodeFailure("a directory of series blocks is not complete"))?;
        let lengths = decode::decode_page(lengths, &SqlType::Int8, count)?;
        let numbers = decode::decode_page(numbers, &SqlType::Int8, count)?;
        let impossible = DecodeFailure("a directory of series blocks does not fit its row group");
        if lengths.null_count() > 0 || numbers.null_count() > 0 {
            return Err(impossible);
        }
        let mut starts = Vec::with_capacity(count);
        let mut end = 0usize;
        for length in lengths.as_primitive::<Int64Type>().values() {
            starts.push(end as u32);
            let length = usize::try_from(*length).ok().filter(|length| (1..=rows - end).contains(length));
            end += length.ok_or(impossible)?;
        }
        let buckets = numbers.as_primitive::<Int64Type>().values().iter().map(|number| number.checked_mul(width_us));
        let buckets = buckets.collect::<Option<Vec<_>>>().ok_or(impossible)?;
        if end == rows { Ok(Self { width_us, starts, buckets, rows }) } else { Err(impossible) }
    }
}

/// Statistics of a column. Every array has one entry per series block.
#[derive(Clone, Debug)]
pub struct SeriesBlockColumn {
    /// Number of values that are not NULL.
    pub counts: Int64Array,
    /// Sums of those values; NULL without any. Sums of integers are i64, sums of floats are f64, added in the order of
    /// rows, and sums of numerics have 38 digits. `None` for times, and when a sum does not fit.
    pub sums: Option<ArrayRef>,
    /// Least and greatest values, of the column's type; NULL without any.
    pub mins: ArrayRef,
    pub maxs: ArrayRef,
    /// Values in the rows with the least and the greatest time, which may be NULL. Of several such rows the first one
    /// counts.
    pub firsts: ArrayRef,
    pub lasts: ArrayRef,
    /// Series blocks whose sums, least and greatest values equal those of the decoded rows; `None`: all blocks. Not so
    /// where a float is NaN, infinite or -0.0, or a sum of floats overflows. Counts, firsts and lasts are always exact.
    pub known: Option<BooleanBuffer>,
}

impl SeriesBlockColumn {
    #[must_use]
    pub fn is_known(&self, block: usize) -> bool {
        self.known.as_ref().is_none_or(|known| known.value(block))
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let arrays = [&self.mins, &self.maxs, &self.firsts, &self.lasts];
        let values = arrays.into_iter().chain(&self.sums).map(|array| array.get_array_memory_size()).sum::<usize>();
        size_of::<Self>() + self.counts.get_array_memory_size() + values
    }

    /// Appends the statistics of a column of that type, without a checksum.
    pub(super) fn encode(
        &self,
        sql_type: &SqlType,
        encoder: &mut ColumnEncoder,
        out: &mut Vec<u8>,
    ) -> Result<(), EngineError> {
        let counts: ArrayRef = std::sync::Arc::new(self.counts.clone());
        let known = self
            .known
            .clone()
            .map(|known| -> ArrayRef { std::sync::Arc::new(arrow::array::BooleanArray::new(known, None)) });
        // For times, the least and the greatest values are also the first and the last ones.
        let (firsts, lasts) = if is_time(sql_type) { (None, None) } else { (Some(&self.firsts), Some(&self.lasts)) };
        let parts = [
            (Some(&counts), &SqlType::Int8),
            (self.sums.as_ref(), &sum_type(sql_type)),
            (Some(&self.mins), sql_type),
            (Some(&self.maxs), sql_type),
            (firsts, sql_type),
            (lasts, sql_type),
            (known.as_ref(), &SqlType::Bool),
        ];
        for (array, sql_type) in parts {
            let write = |out: &mut Vec<u8>| match array {
                Some(array) => encoder.encode(array, sql_type, out).map(drop),
                None => Ok(()),
            };
            bundle::write_part(out, write)?;
        }
        Ok(())
    }

    /// Decodes the statistics of a column of that type in `count` series blocks.
    pub(super) fn decode(bytes: &[u8], sql_type: &SqlType, count: usize) -> Result<Self, DecodeFailure> {
        let [counts, sums, mins, maxs, firsts, lasts, known] = bundle::parts(bytes)?;
        let array = |part: Option<&[u8]>, sql_type: &SqlType| {
            part.map(|part| decode::decode_page(part, sql_type, count)).transpose()
        };
        let missing = DecodeFailure("statistics of series blocks are not complete");
        let (mins, maxs) = (array(mins, sql_type)?.ok_or(missing)?, array(maxs, sql_type)?.ok_or(missing)?);
        let counts = array(counts, &SqlType::Int8)?.ok_or(missing)?;
        let known = array(known, &SqlType::Bool)?;
        if counts.null_count() > 0 || known.as_ref().is_some_and(|known| known.null_count() > 0) {
            return Err(missing);
        }
        Ok(Self {
            counts: counts.as_primitive::<Int64Type>().clone(),
            sums: array(sums, &sum_type(sql_type))?,
            firsts: array(firsts, sql_type)?.unwrap_or_else(|| ArrayRef::clone(&mins)),
            lasts: array(lasts, sql_type)?.unwrap_or_else(|| ArrayRef::clone(&maxs)),
            mins,
            maxs,
            known: known.map(|known| known.as_boolean().values().clone()),
        })
    }
}

pub(super) fn is_time(sql_type: &SqlType) -> bool {
    matches!(sql_type, SqlType::Timestamp | SqlType::Timestamptz)
}

/// Type of a column's sums.
pub(super) fn sum_type(sql_type: &SqlType) -> SqlType {
    match sql_type {
        SqlType::Float4 | SqlType::Float8 => SqlType::Float8,
        SqlType::Numeric(Some((_, scale))) => SqlType::Numeric(Some((DECIMAL128_MAX_PRECISION, *scale))),
        _ => SqlType::Int8,
    }
}
