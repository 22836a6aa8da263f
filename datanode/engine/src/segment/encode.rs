//! Encodes a column of one row group as a page. The SQL type determines the possible encodings, and their estimated
//! sizes decide. A NULL row repeats the value before it (fixed width) or is empty (variable width), so that it takes
//! nearly no bytes.

use std::borrow::Cow;

use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, BooleanArray, ListArray, PrimitiveArray};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, IntervalMonthDayNanoType,
    Time64MicrosecondType, TimestampMicrosecondType,
};
use meridian_proto::types::SqlType;

use super::encoding::decimal::{self, ScalableFloat};
use super::encoding::huffman::RecentCodes;
use super::encoding::plain::{self, FixedWidth};
use super::encoding::{
    DECODED_BYTES_MAX, EncoderState, PageEncoding, bitmap, bytes, constant, dictionary, integers, packed, split,
};
use super::page::{PageFramer, ZstdMode};
use super::zone::ZoneMap;
use crate::error::EngineError;

/// Floats that take less than 1 / 2 of their plain form as scaled decimals are encoded so at once: nothing else gets
/// smaller.
const SCALED_PART: usize = 2;
/// An encoding of floats must save 1 / 16 of the plain form, or the values stay plain.
const SPLIT_SAVES_PART: usize = 16;

/// The chosen encoding, and how zstd may compress its bytes.
type EncodingChoice = (PageEncoding, ZstdMode);

/// Encodes columns, one at a time. Each writer has one encoder, whose buffers are reused.
pub struct ColumnEncoder {
    framer: PageFramer,
    coders: EncoderState,
    mask: Vec<u8>,
    values: Vec<u8>,
}

/// Facts about a page that the footer needs, besides the page's position.
#[derive(Clone, Debug)]
pub struct PageFacts {
    pub encoding: PageEncoding,
    pub null_count: usize,
    pub zone: ZoneMap,
}

impl ColumnEncoder {
    pub fn new() -> std::io::Result<Self> {
        Ok(Self { framer: PageFramer::new()?, coders: EncoderState::new()?, mask: Vec::new(), values: Vec::new() })
    }

    /// Appends the page of the column, without a checksum.
    pub fn encode(
        &mut self,
        array: &ArrayRef,
        sql_type: &SqlType,
        out: &mut Vec<u8>,
    ) -> Result<PageFacts, EngineError> {
        if *array.data_type() != sql_type.arrow() {
            return Err(EngineError::Rows(format!("a column of type {sql_type} came as {}", array.data_type())));
        }
        let null_count = array.null_count();
        if null_count == array.len() {
            self.framer.frame((PageEncoding::Null, ZstdMode::No), array.len(), &[], &[], out);
            return Ok(PageFacts { encoding: PageEncoding::Null, null_count, zone: ZoneMap::Unknown });
        }
        let mut values = std::mem::take(&mut self.values);
        values.clear();
        let (taken, zone) = self.encode_values(array, sql_type, &mut values)?;
        if values.len() > DECODED_BYTES_MAX {
            return Err(EngineError::Rows(format!("{} bytes of one column in one row group", values.len())));
        }
        self.mask.clear();
        if let Some(nulls) = array.nulls().filter(|_| null_count > 0) {
            bitmap::encode(nulls.inner(), &mut self.mask);
        }
        self.framer.frame(taken, array.len(), &self.mask, &values, out);
        self.values = values;
        Ok(PageFacts { encoding: taken.0, null_count, zone })
    }

    /// Appends a page of commit timestamps: unsigned numbers, which no SQL type has.
    pub fn encode_commits(&mut self, commits: &[u64], out: &mut Vec<u8>) -> PageEncoding {
        self.values.clear();
        let signed: Vec<i64> = commits.iter().map(|commit| *commit as i64).collect();
        let taken = pick_integers(&signed, &signed, &mut self.coders.codes, &mut self.values);
        self.framer.frame(taken, commits.len(), &[], &self.values, out);
        taken.0
    }

    fn encode_values(
        &mut self,
        array: &ArrayRef,
        sql_type: &SqlType,
        out: &mut Vec<u8>,
    ) -> Result<(EncodingChoice, ZoneMap), EngineError> {
        let coders = &mut self.coders;
        Ok(match sql_type {
            SqlType::Bool => booleans(array.as_boolean(), out),
            SqlType::Int2 => integers(array.as_primitive::<Int16Type>(), &mut coders.codes, out),
            SqlType::Int4 => integers(array.as_primitive::<Int32Type>(), &mut coders.codes, out),
            SqlType::Int8 => integers(array.as_primitive::<Int64Type>(), &mut coders.codes, out),
            SqlType::Date => integers(array.as_primitive::<Date32Type>(), &mut coders.codes, out),
            SqlType::Time => integers(array.as_primitive::<Time64MicrosecondType>(), &mut coders.codes, out),
            SqlType::Timestamp | SqlType::Timestamptz => {
                integers(array.as_primitive::<TimestampMicrosecondType>(), &mut coders.codes, out)
            }
            SqlType::Float4 => floats(array.as_primitive::<Float32Type>(), &mut coders.codes, out),
            SqlType::Float8 => floats(array.as_primitive::<Float64Type>(), &mut coders.codes, out),
            SqlType::Numeric(Some(_)) => decimals(array.as_primitive::<Decimal128Type>(), coders, out),
            SqlType::Numeric(None) => {
                let array = array.as_binary::<i64>();
                let start = array.value_offsets()[0];
                // A row group has far fewer bytes than an `i32` can count.
                let offsets: Vec<i32> = array.value_offsets().iter().map(|offset| (offset - start) as i32).collect();
                strings(&offsets, &array.value_data()[start as usize..], array.nulls(), coders, out)
            }
            SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) => {
                let array = array.as_string::<i32>();
                strings(array.value_offsets(), array.value_data(), array.nulls(), coders, out)
            }
            SqlType::Jsonb | SqlType::Json | SqlType::Record(_) => {
                let array = array.as_string::<i32>();
                // JSON is not sorted like its text, so its zone is unknown.
                (strings(array.value_offsets(), array.value_data(), array.nulls(), coders, out).0, ZoneMap::Unknown)
            }
            SqlType::Bytea | SqlType::Packed(_) => {
                let array = array.as_binary::<i32>();
                strings(array.value_offsets(), array.value_data(), array.nulls(), coders, out)
            }
            SqlType::Uuid => {
                let array = array.as_fixed_size_binary();
                let bytes = &array.value_data()[..array.len() * 16];
                uuids(&filled(bytes.as_chunks::<16>().0, array.nulls()), coders, out)
            }
            SqlType::Interval => {
                let array = array.as_primitive::<IntervalMonthDayNanoType>();
                (sixteen_bytes(&intervals(&filled(array.values(), array.nulls())), coders, out), ZoneMap::Unknown)
            }
            SqlType::Array(element) => (self.lists(array.as_list::<i32>(), element, out)?, ZoneMap::Unknown),
        })
    }

    /// Appends the packed lengths of the lists, then the page of all elements.
    fn lists(
        &mut self,
        array: &ListArray,
        element: &SqlType,
        out: &mut Vec<u8>,
    ) -> Result<EncodingChoice, EngineError> {
        let offsets = array.value_offsets();
        let lengths: Vec<i64> = offsets.windows(2).map(|pair| i64::from(pair[1]) - i64::from(pair[0])).collect();
        packed::encode(&lengths, &packed::estimate(&lengths), out);
        let (first, last) = (offsets[0] as usize, offsets[array.len()] as usize);
        let elements = array.values().slice(first, last - first);
        self.encode(&elements, element, out)?;
        Ok((PageEncoding::List, ZstdMode::Whole))
    }
}

/// Replaces every NULL by the valid value before it, and NULLs at the beginning by the first valid value.
fn filled<'a, T: Copy>(values: &'a [T], nulls: Option<&NullBuffer>) -> Cow<'a, [T]> {
    let Some(nulls) = nulls.filter(|nulls| nulls.null_count() > 0) else { return Cow::Borrowed(values) };
    let Some(first) = nulls.valid_indices().next() else { return Cow::Borrowed(values) };
    let mut last = values[first];
    let fill = |(value, valid): (&T, bool)| {
        last = if valid { *value } else { last };
        last
    };
    Cow::Owned(values.iter().zip(nulls.iter()).map(fill).collect())
}

fn booleans(array: &BooleanArray, out: &mut Vec<u8>) -> (EncodingChoice, ZoneMap) {
    let bits = match array.nulls() {
        Some(nulls) => array.values() & nulls.inner(),
        None => array.values().clone(),
    };
    let (trues, valid) = (bits.count_set_bits(), array.len() - array.null_count());
    let zone = ZoneMap::Int { min: i64::from(trues == valid), max: i64::from(trues > 0) };
    if trues == 0 || trues == valid {
        out.push(u8::from(trues > 0));
        return ((PageEncoding::Constant, ZstdMode::No), zone);
    }
    bitmap::encode(&bits, out);
    ((PageEncoding::Bitmap, ZstdMode::Whole), zone)
}

fn integers<T: ArrowPrimitiveType>(
    array: &PrimitiveArray<T>,
    codes: &mut RecentCodes,
    out: &mut Vec<u8>,
) -> (EncodingChoice, ZoneMap)
where
    T::Native: FixedWidth + Into<i64>,
{
    let values = filled(array.values(), array.nulls());
    let wide: Vec<i64> = values.iter().map(|value| (*value).into()).collect();
    let (min, max) = range(&wide);
    (pick_integers(&values, &wide, codes, out), ZoneMap::Int { min, max })
}

fn range(values: &[i64]) -> (i64, i64) {
    values.iter().fold((i64::MAX, i64::MIN), |(min, max), value| (min.min(*value), max.max(*value)))
}

/// `wide` are the same values as 64 bits.
fn pick_integers<T: FixedWidth>(
    values: &[T],
    wide: &[i64],
    codes: &mut RecentCodes,
    out: &mut Vec<u8>,
) -> EncodingChoice {
    let plan = integers::estimate(wide);
    match plan.encoding() {
        PageEncoding::Constant => {
            constant::encode(values[0], out);
            (PageEncoding::Constant, ZstdMode::No)
        }
        encoding if plan.bytes() < plain::estimate::<T>(values.len()) => {
            integers::encode(wide, &plan, codes, out);
            (encoding, zstd_mode_of(&plan))
        }
        _ => {
            plain::encode(values, out);
            (PageEncoding::Plain, ZstdMode::Blocks)
        }
    }
}

/// How zstd may compress integers that are encoded by this plan.
fn zstd_mode_of(plan: &integers::IntegerPlan) -> ZstdMode {
    if plan.encoding() == PageEncoding::Binned { ZstdMode::No } else { ZstdMode::Blocks }
}

fn floats<T: ArrowPrimitiveType>(
    array: &PrimitiveArray<T>,
    codes: &mut RecentCodes,
    out: &mut Vec<u8>,
) -> (EncodingChoice, ZoneMap)
where
    T::Native: ScalableFloat,
{
    let values = filled(array.values(), array.nulls());
    (pick_floats(&values, codes, out), float_zone(&values))
}

fn pick_floats<T: ScalableFloat>(values: &[T], codes: &mut RecentCodes, out: &mut Vec<u8>) -> EncodingChoice {
    if constant::estimate(values, |a, b| a.same_bits(*b)).is_some() {
        constant::encode(values[0], out);
        return (PageEncoding::Constant, ZstdMode::No);
    }
    let plain_bytes = plain::estimate::<T>(values.len());
    let scaled = decimal::estimate(values);
    if let Some(plan) = &scaled
        && plan.bytes < plain_bytes / SCALED_PART
    {
        decimal::encode(values, plan, codes, out);
        return (PageEncoding::Scaled, zstd_mode_of(&plan.plan));
    }
    let ordered: Vec<i64> = values.iter().map(|value| value.to_ordered()).collect();
    let (plan, split) = (integers::estimate(&ordered), split::estimate(values));
    let scaled_bytes = scaled.as_ref().map_or(usize::MAX, |plan| plan.bytes);
    let split_bytes = split.as_ref().map_or(usize::MAX, |plan| plan.bytes);
    let best = scaled_bytes.min(plan.bytes()).min(split_bytes);
    match (scaled, split) {
        _ if best >= plain_bytes - plain_bytes / SPLIT_SAVES_PART => {
            plain::encode(values, out);
            (PageEncoding::Plain, ZstdMode::Blocks)
        }
        (Some(plan), _) if scaled_bytes == best => {
            decimal::encode(values, &plan, codes, out);
            (PageEncoding::Scaled, zstd_mode_of(&plan.plan))
        }
        (_, Some(plan)) if split_bytes == best => {
            split::encode(values, &plan, codes, out);
            (PageEncoding::Split, ZstdMode::No)
        }
        _ => {
            integers::encode_nested(&ordered, &plan, codes, out);
            (PageEncoding::Ordered, zstd_mode_of(&plan))
        }
    }
}

fn float_zone<T: ScalableFloat>(values: &[T]) -> ZoneMap {
    let (mut min, mut max, mut nan) = (f64::INFINITY, f64::NEG_INFINITY, false);
    for value in values {
        let value = value.to_f64();
        min = if value < min { value } else { min };
        max = if value > max { value } else { max };
        nan |= value.is_nan();
    }
    ZoneMap::Float { min, max, nan }
}

fn decimals(
    array: &PrimitiveArray<Decimal128Type>,
    coders: &mut EncoderState,
    out: &mut Vec<u8>,
) -> (EncodingChoice, ZoneMap) {
    let values = filled(array.values(), array.nulls());
    let zone = values.iter().fold((i128::MAX, i128::MIN), |(min, max), value| (min.min(*value), max.max(*value)));
    let zone = ZoneMap::Decimal { min: zone.0, max: zone.1 };
    if values.iter().all(|value| i64::try_from(*value).is_ok()) {
        let wide: Vec<i64> = values.iter().map(|value| *value as i64).collect();
        return (pick_integers(&values, &wide, &mut coders.codes, out), zone);
    }
    let bytes: Vec<[u8; 16]> = values.iter().map(|value| value.to_le_bytes()).collect();
    (sixteen_bytes(&bytes, coders, out), zone)
}

fn uuids(values: &[[u8; 16]], coders: &mut EncoderState, out: &mut Vec<u8>) -> (EncodingChoice, ZoneMap) {
    let numbers = values.iter().map(|value| u128::from_be_bytes(*value));
    let (min, max) = numbers.fold((u128::MAX, u128::MIN), |(min, max), value| (min.min(value), max.max(value)));
    (sixteen_bytes(values, coders, out), ZoneMap::of_bytes(&min.to_be_bytes(), &max.to_be_bytes()))
}

/// Intervals as bytes, little endian: 4 of months, 4 of days, 8 of nanoseconds.
fn intervals(values: &[arrow::datatypes::IntervalMonthDayNano]) -> Vec<[u8; 16]> {
    let mut bytes = vec![[0; 16]; values.len()];
    for (bytes, value) in bytes.iter_mut().zip(values) {
        bytes[..4].copy_from_slice(&value.months.to_le_bytes());
        bytes[4..8].copy_from_slice(&value.days.to_le_bytes());
        bytes[8..].copy_from_slice(&value.nanoseconds.to_le_bytes());
    }
    bytes
}

fn sixteen_bytes(values: &[[u8; 16]], coders: &mut EncoderState, out: &mut Vec<u8>) -> EncodingChoice {
    if constant::estimate(values, |a, b| a == b).is_some() {
        constant::encode(values[0], out);
        return (PageEncoding::Constant, ZstdMode::No);
    }
    if let Some(plan) = dictionary::estimate(values.len(), |row| Some(&values[row][..]))
        && plan.bytes < plain::estimate::<[u8; 16]>(values.len())
    {
        dictionary::encode(&plan, coders, out);
        return (PageEncoding::Terms, ZstdMode::Blocks);
    }
    plain::encode(values, out);
    (PageEncoding::Plain, ZstdMode::Blocks)
}

/// Strings and binary values.
fn strings(
    offsets: &[i32],
    data: &[u8],
    nulls: Option<&NullBuffer>,
    coders: &mut EncoderState,
    out: &mut Vec<u8>,
) -> (EncodingChoice, ZoneMap) {
    let rows = offsets.len() - 1;
    let nulls = nulls.filter(|nulls| nulls.null_count() > 0);
    let bytes_of = |row: usize| &data[offsets[row] as usize..offsets[row + 1] as usize];
    let plan = match nulls {
        None => dictionary::estimate(rows, |row| Some(bytes_of(row))),
        Some(nulls) => dictionary::estimate(rows, |row| nulls.is_valid(row).then(|| bytes_of(row))),
    };
    let value = |row: usize| if nulls.is_none_or(|nulls| nulls.is_valid(row)) { bytes_of(row) } else { &[] };
    let Some(plan) = plan else {
        let zone = bytes_zone((0..rows).filter(|row| nulls.is_none_or(|nulls| nulls.is_valid(*row))).map(bytes_of));
        bytes::encode(&bytes::estimate(rows, value), value, out);
        return ((PageEncoding::Bytes, ZstdMode::Whole), zone);
    };
    let zone = bytes_zone(plan.entries.iter().copied());
    if let [only] = plan.entries.as_slice() {
        out.extend_from_slice(only);
        return ((PageEncoding::Constant, ZstdMode::No), zone);
    }
    let apart = bytes::estimate(rows, value);
    if apart.bytes < plan.bytes {
        bytes::encode(&apart, value, out);
        return ((PageEncoding::Bytes, ZstdMode::Whole), zone);
    }
    dictionary::encode(&plan, coders, out);
    ((PageEncoding::Terms, ZstdMode::Blocks), zone)
}

fn bytes_zone<'a>(mut values: impl Iterator<Item = &'a [u8]>) -> ZoneMap {
    let Some(first) = values.next() else { return ZoneMap::Unknown };
    let (min, max) = values.fold((first, first), |(min, max), value| (min.min(value), max.max(value)));
    ZoneMap::of_bytes(min, max)
}
