//! Rows of a log record in light encodings: strings by dictionary, numbers as offsets from the least one, floats with
//! few decimals as integers. Every write pays for the encoder, so it packs whole bytes and tries one encoding a column;
//! the codecs of segments are smaller and slower. docs/internals/format/shard.md describes the bytes.

use std::sync::Arc;

use arrow::array::{Array, ArrayData, ArrayRef, RecordBatch, RecordBatchOptions, make_array};
use arrow::buffer::Buffer;
use arrow::datatypes::{DataType, Schema, SchemaRef};
use bytes::Bytes;
use meridian_proto::rows::{decode_rows, encode_rows};
use xxhash_rust::xxh3::xxh3_128;

/// Most bytes of decoded values: twice the largest write, so that a damaged count cannot exhaust memory.
pub(super) const DECODED_BYTES_MAX: usize = 128 << 20;
/// Most entries of a dictionary. Its hash table, twice as long, then takes 32 KiB and stays in the first-level cache.
const ENTRIES_MAX: usize = 8192;
/// Most slots that one look-up visits, so that colliding values cannot make a write quadratic.
const PROBES_MAX: usize = 16;
/// Powers of ten by which floats may be scaled.
const POWERS: [f64; 7] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6];
/// The scale of floats that are stored as their bits.
const SCALE_NONE: u8 = u8::MAX;
/// 1.5 x 2^52. Adding it rounds a float to a whole number, which then stands in the low bits of the sum.
const ROUNDER: f64 = 6_755_399_441_055_744.0;

/// The light encoding of a type.
#[derive(Clone, Copy)]
enum Layout {
    /// Values of 4 bytes, as integers.
    Narrow,
    /// Values of 8 bytes, as integers.
    Wide,
    Floats,
    Strings,
}

/// The batch in light encodings; `None` if it is too large for them.
#[must_use]
pub fn encode(batch: &RecordBatch) -> Option<Vec<u8>> {
    let rows = batch.num_rows();
    let mut out = Vec::with_capacity(batch.num_columns() * (32 + 2 * rows));
    out.extend_from_slice(&u32::try_from(rows).ok()?.to_le_bytes());
    let mut decoded_bytes = 0;
    for column in batch.columns() {
        if let Some(layout) = layout(column.data_type()) {
            decoded_bytes += put_column(&column.to_data(), layout, &mut out);
        }
        if decoded_bytes > DECODED_BYTES_MAX {
            return None;
        }
    }
    let others = others(batch.schema_ref());
    if !others.is_empty() {
        out.extend_from_slice(&encode_rows(&batch.project(&others).ok()?).ok()?);
    }
    Some(out)
}

/// Decodes any bytes as rows of the schema. Also returns the bytes of their values in memory.
pub fn decode(bytes: &[u8], schema: &SchemaRef) -> Result<(RecordBatch, usize), String> {
    let mut input = Input { bytes, decoded_bytes: 0 };
    let rows = input.count()?;
    let mut columns = Vec::with_capacity(schema.fields().len());
    for data_type in schema.fields().iter().map(|field| field.data_type()) {
        columns.push(layout(data_type).map(|layout| input.column(data_type, layout, rows)).transpose()?);
    }
    let others = others(schema);
    if !others.is_empty() {
        let schema = Arc::new(schema.project(&others).map_err(|error| error.to_string())?);
        let batch = decode_rows(&Bytes::copy_from_slice(input.bytes), &schema).map_err(|error| error.to_string())?;
        others.iter().zip(batch.columns()).for_each(|(at, column)| columns[*at] = Some(Arc::clone(column)));
    } else if !input.bytes.is_empty() {
        return Err("bytes are left over after the last column".to_owned());
    }
    let (columns, options) =
        (columns.into_iter().flatten().collect(), RecordBatchOptions::new().with_row_count(Some(rows)));
    let batch = RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options);
    Ok((batch.map_err(|error| error.to_string())?, input.decoded_bytes + input.bytes.len()))
}

fn layout(data_type: &DataType) -> Option<Layout> {
    match data_type {
        DataType::Int32 | DataType::Date32 | DataType::Float32 => Some(Layout::Narrow),
        DataType::Int64 | DataType::Timestamp(..) | DataType::Time64(_) => Some(Layout::Wide),
        DataType::Float64 => Some(Layout::Floats),
        DataType::Utf8 | DataType::Binary => Some(Layout::Strings),
        _ => None,
    }
}

/// Positions of the columns that have no light encoding.
fn others(schema: &Schema) -> Vec<usize> {
    (0..schema.fields().len()).filter(|at| layout(schema.field(*at).data_type()).is_none()).collect()
}

impl Layout {
    /// Bytes of a decoded value, or of a string's offset.
    fn row_bytes(self) -> usize {
        match self {
            Self::Narrow | Self::Strings => 4,
            Self::Wide | Self::Floats => 8,
        }
    }
}

/// Appends a column; returns the bytes that its decoded values take.
fn put_column(data: &ArrayData, layout: Layout, out: &mut Vec<u8>) -> usize {
    let rows = data.len();
    if rows == 0 {
        return 0;
    }
    let nulls = data.nulls().filter(|nulls| nulls.null_count() > 0);
    out.push(nulls.is_some().into());
    if let Some(nulls) = nulls {
        out.extend_from_slice(&nulls.inner().sliced()[..rows.div_ceil(8)]);
    }
    let mut decoded_bytes = rows * layout.row_bytes();
    match layout {
        Layout::Narrow => put_integers(&data.buffer::<i32>(0)[..rows], out),
        Layout::Wide => put_integers(&data.buffer::<i64>(0)[..rows], out),
        Layout::Floats => put_floats(&data.buffer::<f64>(0)[..rows], out),
        Layout::Strings => {
            let offsets = &data.buffer::<i32>(0)[..=rows];
            put_strings(offsets, &data.buffers()[1], out);
            decoded_bytes += (offsets[rows] - offsets[0]) as usize;
        }
    }
    decoded_bytes
}

/// Appends at least one value.
fn put_integers<T: Copy + Ord + Into<i64>>(values: &[T], out: &mut Vec<u8>) {
    let widen = |(min, max): (T, T), value: &T| (min.min(*value), max.max(*value));
    let (min, max) = values.iter().fold((values[0], values[0]), widen);
    put_between(values, min.into(), max.into(), out);
}

fn put_between<T: Copy + Into<i64>>(values: &[T], min: i64, max: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(&min.to_le_bytes());
    let offset = |value: &T| (*value).into().wrapping_sub(min);
    match max.abs_diff(min) {
        0 => out.push(0),
        1..=0xff => put_offsets(values.iter().map(|value| [offset(value) as u8]), out),
        0x100..=0xffff => put_offsets(values.iter().map(|value| (offset(value) as u16).to_le_bytes()), out),
        0x1_0000..=0xffff_ffff => put_offsets(values.iter().map(|value| (offset(value) as u32).to_le_bytes()), out),
        _ => put_offsets(values.iter().map(|value| offset(value).to_le_bytes()), out),
    }
}

fn put_offsets<const WIDTH: usize>(offsets: impl ExactSizeIterator<Item = [u8; WIDTH]>, out: &mut Vec<u8>) {
    out.push(WIDTH as u8);
    let start = out.len();
    out.resize(start + offsets.len() * WIDTH, 0);
    out[start..].as_chunks_mut().0.iter_mut().zip(offsets).for_each(|(place, offset)| *place = offset);
}

fn put_floats(values: &[f64], out: &mut Vec<u8>) {
    for (scale, power) in (0..).zip(POWERS) {
        // The first values rule out most scales cheaply.
        if values.iter().take(8).any(|value| scaled(*value, power).1 != 0) {
            continue;
        }
        let (mut integers, mut differences) = (vec![0; values.len()], 0);
        for (place, value) in integers.iter_mut().zip(values) {
            let (integer, difference) = scaled(*value, power);
            *place = integer;
            differences |= difference;
        }
        if differences == 0 {
            out.push(scale);
            return put_integers(&integers, out);
        }
    }
    out.push(SCALE_NONE);
    put_integers(&values.iter().map(|value| value.to_bits() as i64).collect::<Vec<_>>(), out);
}

/// The value times the power as an integer, and the bits in which its decoded form differs from the value.
fn scaled(value: f64, power: f64) -> (i32, u64) {
    let integer = (value * power + ROUNDER).to_bits() as i32;
    (integer, (f64::from(integer) / power).to_bits() ^ value.to_bits())
}

fn put_strings(offsets: &[i32], bytes: &[u8], out: &mut Vec<u8>) {
    let Some((entries, codes)) = dictionary(offsets, bytes) else {
        out.extend_from_slice(&0u32.to_le_bytes());
        put_integers(&offsets.windows(2).map(|ends| ends[1] - ends[0]).collect::<Vec<_>>(), out);
        return out.extend_from_slice(&bytes[offsets[0] as usize..offsets[offsets.len() - 1] as usize]);
    };
    out.extend_from_slice(&(entries.len() as u32).to_le_bytes());
    put_integers(&entries.iter().map(|entry| entry.len() as u32).collect::<Vec<_>>(), out);
    entries.iter().for_each(|entry| out.extend_from_slice(entry));
    put_between(&codes, 0, entries.len() as i64 - 1, out);
}

/// The distinct strings and each row's code; `None` if more than three in four strings are distinct.
fn dictionary<'a>(offsets: &[i32], bytes: &'a [u8]) -> Option<(Vec<&'a [u8]>, Vec<u16>)> {
    let rows = offsets.len() - 1;
    let entries_max = (rows / 4 * 3).min(ENTRIES_MAX);
    if entries_max == 0 {
        return None;
    }
    let slots = vec![u16::MAX; (8 * entries_max).min(2 * ENTRIES_MAX).next_power_of_two()];
    let mut known = Dictionary { slots, keys: Vec::with_capacity(32), entries: Vec::with_capacity(32) };
    let (mut codes, mut row) = (vec![0; rows], 0);
    while row < rows {
        codes[row] = known.enter(&bytes[offsets[row] as usize..offsets[row + 1] as usize]);
        if known.entries.len() > entries_max {
            return None;
        }
        row += 1 + known.look_up_short(&offsets[row + 1..], bytes, &mut codes[row + 1..]);
    }
    Some((known.entries, codes))
}

/// A hash table of strings. The key of a short string is its bytes filled up to 16, with its length in the last one.
struct Dictionary<'a> {
    slots: Vec<u16>,
    keys: Vec<u128>,
    entries: Vec<&'a [u8]>,
}

impl<'a> Dictionary<'a> {
    /// Fills in codes for as long as strings are short and stand in their first slot, as nearly all tags do. Returns
    /// their number. The loop is a function of its own, so that its state stays in registers.
    #[inline(never)]
    fn look_up_short(&self, offsets: &[i32], bytes: &[u8], codes: &mut [u16]) -> usize {
        const MASKS: [[u8; 16]; 2] = [[0xff; 16], [0; 16]];
        let look_up = |start: usize, length: usize| {
            let mask = MASKS.as_flattened()[1 + 15usize.checked_sub(length)?..].first_chunk()?;
            let value = u128::from_le_bytes(*bytes.get(start..start + 16)?.first_chunk()?);
            let key = value & u128::from_le_bytes(*mask) | (length as u128) << 120;
            let code = self.slots[self.first_slot(key)];
            (*self.keys.get(usize::from(code))? == key).then_some(code)
        };
        for (row, (code, ends)) in codes.iter_mut().zip(offsets.windows(2)).enumerate() {
            let Some(found) = look_up(ends[0] as u32 as usize, (ends[1] - ends[0]) as usize) else { return row };
            *code = found;
        }
        codes.len()
    }

    /// The code of any string, which is added if it is new.
    fn enter(&mut self, value: &'a [u8]) -> u16 {
        let key = match value.len() {
            16.. => xxh3_128(value) | 0xff << 120,
            length => value.iter().rev().fold(0, |key, byte| key << 8 | u128::from(*byte)) | (length as u128) << 120,
        };
        let mut slot = self.first_slot(key);
        for _ in 0..PROBES_MAX {
            let code = usize::from(self.slots[slot]);
            match self.keys.get(code) {
                Some(found) if *found == key && self.entries[code] == value => return code as u16,
                Some(_) => slot = (slot + 1) & (self.slots.len() - 1),
                None => break,
            }
        }
        // An entry that loses its slot here is entered again later, which costs only space.
        self.slots[slot] = self.entries.len() as u16;
        self.keys.push(key);
        self.entries.push(value);
        self.slots[slot]
    }

    #[inline]
    fn first_slot(&self, key: u128) -> usize {
        let hash = (key as u64 ^ ((key >> 64) as u64).rotate_left(5)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((hash >> 32) as usize * self.slots.len()) >> 32
    }
}

struct Input<'a> {
    bytes: &'a [u8],
    decoded_bytes: usize,
}

impl<'a> Input<'a> {
    fn column(&mut self, data_type: &DataType, layout: Layout, rows: usize) -> Result<ArrayRef, String> {
        if rows == 0 {
            return Ok(make_array(ArrayData::new_empty(data_type)));
        }
        self.reserve(rows * layout.row_bytes())?;
        let nulls = if self.array()? == [0] { None } else { Some(Buffer::from(self.take(rows.div_ceil(8))?)) };
        let buffers = match layout {
            Layout::Narrow => vec![Buffer::from_vec(self.integers(rows, |integer| integer as i32)?)],
            Layout::Wide => vec![Buffer::from_vec(self.integers(rows, |integer| integer)?)],
            Layout::Floats => vec![Buffer::from_vec(self.floats(rows)?)],
            Layout::Strings => self.strings(rows)?,
        };
        let data = ArrayData::try_new(data_type.clone(), rows, nulls, 0, buffers, Vec::new());
        data.map(make_array).map_err(|error| error.to_string())
    }

    fn integers<T: Clone>(&mut self, rows: usize, convert: impl Fn(i64) -> T) -> Result<Vec<T>, String> {
        let min = i64::from_le_bytes(self.array()?);
        let value = |offset: i64| convert(min.wrapping_add(offset));
        let [width] = self.array()?;
        let bytes = self.take(rows * usize::from(width))?;
        Ok(match width {
            0 => vec![value(0); rows],
            1 => bytes.iter().map(|offset| value((*offset).into())).collect(),
            2 => bytes.as_chunks().0.iter().map(|offset| value(u16::from_le_bytes(*offset).into())).collect(),
            4 => bytes.as_chunks().0.iter().map(|offset| value(u32::from_le_bytes(*offset).into())).collect(),
            8 => bytes.as_chunks().0.iter().map(|offset| value(i64::from_le_bytes(*offset))).collect(),
            _ => return Err(format!("integers of {width} bytes")),
        })
    }

    fn floats(&mut self, rows: usize) -> Result<Vec<f64>, String> {
        let [scale] = self.array()?;
        if scale == SCALE_NONE {
            return self.integers(rows, |bits| f64::from_bits(bits as u64));
        }
        let power = POWERS.get(usize::from(scale)).ok_or("the scale of floats is out of range")?;
        self.integers(rows, |integer| integer as f64 / power)
    }

    /// The offsets and the bytes of a column of strings.
    fn strings(&mut self, rows: usize) -> Result<Vec<Buffer>, String> {
        let entry_count = self.count()?;
        if entry_count > ENTRIES_MAX {
            return Err(format!("a dictionary of {entry_count} entries"));
        }
        let lengths = self.integers(if entry_count == 0 { rows } else { entry_count }, |length| length as u32)?;
        if entry_count == 0 {
            let offsets = self.offsets(lengths.iter().map(|length| *length as usize))?;
            let bytes = Buffer::from(self.take(offsets[rows] as usize)?);
            return Ok(vec![Buffer::from_vec(offsets), bytes]);
        }
        let entries = lengths.iter().map(|length| self.take(*length as usize)).collect::<Result<Vec<_>, _>>()?;
        let codes = self.integers(rows, |code| u16::try_from(code).unwrap_or(u16::MAX))?;
        if codes.iter().any(|code| usize::from(*code) >= entry_count) {
            return Err("a code points outside its dictionary".to_owned());
        }
        let values = codes.iter().map(|code| entries[usize::from(*code)]);
        let offsets = self.offsets(values.clone().map(<[u8]>::len))?;
        let mut bytes = Vec::with_capacity(offsets[rows] as usize);
        values.for_each(|value| bytes.extend_from_slice(value));
        Ok(vec![Buffer::from_vec(offsets), Buffer::from_vec(bytes)])
    }

    fn offsets(&mut self, lengths: impl Iterator<Item = usize> + Clone) -> Result<Vec<i32>, String> {
        self.reserve(lengths.clone().sum())?;
        let mut end = 0;
        let next = |length| {
            end += length as i32;
            end
        };
        Ok(std::iter::once(0).chain(lengths).map(next).collect())
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), String> {
        self.decoded_bytes += bytes;
        if self.decoded_bytes > DECODED_BYTES_MAX {
            Err("the decoded rows would be too large".to_owned())
        } else {
            Ok(())
        }
    }

    fn count(&mut self) -> Result<usize, String> {
        Ok(u32::from_le_bytes(self.array()?) as usize)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        Ok(self.take(N)?.try_into().expect("N bytes were taken"))
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8], String> {
        self.bytes.split_off(..count).ok_or_else(|| "the columns end early".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{BooleanArray, Float32Array, Float64Array, Int64Array, StringArray};
    use rand::prelude::*;
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn batch(seed: u64, rows: usize) -> RecordBatch {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let (shift, nulls) = (random.random_range(0..64), f64::from(u8::from(random.random::<bool>())) / 4.0);
        let mut draw = |_| (!random.random_bool(nulls)).then(|| random.random::<i64>() >> shift);
        let numbers: Vec<Option<i64>> = (0..rows).map(&mut draw).collect();
        let floats =
            |convert: fn(i64) -> f64| Arc::new(numbers.iter().map(|n| n.map(convert)).collect::<Float64Array>());
        let strings =
            |convert: fn(i64) -> String| Arc::new(numbers.iter().map(|n| n.map(convert)).collect::<StringArray>());
        let columns: [ArrayRef; 9] = [
            Arc::new(Int64Array::from(numbers.clone())),
            Arc::new(numbers.iter().map(|n| n.map(|n| n > 0)).collect::<BooleanArray>()),
            Arc::new(numbers.iter().map(|n| n.map(|n| n as f32)).collect::<Float32Array>()),
            floats(|n| n as f64 / 100.0),
            floats(|n| f64::from_bits(n as u64)),
            floats(|n| [-0.0, f64::NAN, f64::INFINITY].get(n as usize % 200).copied().unwrap_or(1.0)),
            strings(|n| format!("höst_{n}")),
            strings(|n| "\0".repeat(n as usize % 20)),
            strings(|n| format!("{:020}", n % 300)),
        ];
        RecordBatch::try_from_iter(columns.map(|column| ("column", column))).unwrap()
    }

    #[test]
    fn every_value_is_read_back_bit_for_bit() {
        for (seed, rows) in (0..200).zip([0, 1, 5, 70, 1500].into_iter().cycle()) {
            let batch = batch(seed, rows + 3).slice(3, rows);
            assert_eq!(decode(&encode(&batch).unwrap(), &batch.schema()).unwrap().0, batch, "seed {seed}");
        }
    }

    #[test]
    fn damaged_bytes_give_valid_rows_or_an_error() {
        let batch = batch(3, 24);
        let bytes = encode(&batch).unwrap();
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << (at % 8);
            for (rows, _) in [&damaged, &bytes[..at]].into_iter().flat_map(|bytes| decode(bytes, &batch.schema())) {
                rows.columns().iter().for_each(|column| column.to_data().validate_full().unwrap());
            }
        }
    }
}
