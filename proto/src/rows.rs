//! Rows on the wire and in the WAL: one Arrow record batch in IPC form, without its schema, which both ends know.
//!
//! ```text
//! offset  size  field
//!      0     4  length m of the message in bytes, little endian
//!      4     4  zero
//!      8     m  Arrow IPC message (flatbuffer, a record batch), padded to 8 bytes
//!  8 + m     n  body: the buffers of the batch, each 64-byte aligned within the body
//! ```
//!
//! No dictionaries and no compression: a gateway encodes once, and shards write the same bytes into their WAL.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation, clippy::cast_sign_loss))]

mod flat;
mod empty_columns;

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::slice;

use arrow::array::RecordBatch;
use arrow::buffer::BooleanBuffer;
use arrow::buffer::Buffer;
use arrow::datatypes::{DataType, FieldRef, SchemaRef};
use arrow::ipc::reader::read_record_batch;
use arrow::ipc::writer::{DictionaryTracker, IpcDataGenerator, IpcWriteContext, IpcWriteOptions};
use arrow::ipc::{MessageHeader, root_as_message};
use bytes::Bytes;
use meridian_types::slices::own_bytes;

use self::empty_columns::PickedColumns;
use self::flat::FlatBody;
use crate::rejection::Rejection;

const PREFIX_BYTES: usize = 8;
/// Size above which new rows are written in several batches: a quarter of the longest write that a shard takes.
const LARGE_BATCH_BYTES: usize = 16 << 20;

/// Why bytes cannot be decoded as rows of the schema.
#[derive(Debug, thiserror::Error)]
#[error("rows cannot be decoded: {0}")]
pub struct RowsError(String);

impl From<RowsError> for Rejection {
    fn from(error: RowsError) -> Self {
        Self::Protocol(error.to_string())
    }
}

/// Encodes a batch. Its columns must not be dictionary-encoded.
pub fn encode_rows(batch: &RecordBatch) -> Result<Bytes, RowsError> {
    match FlatBody::of(batch) {
        Some(body) => assemble(body.describe().finished_data(), body.size_bytes(), |zeros| body.write(zeros)),
        None => encode_by_arrow(batch),
    }
}

fn encode_by_arrow(batch: &RecordBatch) -> Result<Bytes, RowsError> {
    let mut tracker = DictionaryTracker::new(false);
    let options = IpcWriteOptions::default();
    let mut context = IpcWriteContext::default();
    let (dictionaries, encoded) = IpcDataGenerator::default()
        .encode(batch, &mut tracker, &options, &mut context)
        .map_err(|error| RowsError(error.to_string()))?;
    if !dictionaries.is_empty() {
        return Err(RowsError("a dictionary-encoded column".to_owned()));
    }
    assemble(&encoded.ipc_message, encoded.arrow_data.len(), |zeros| zeros.copy_from_slice(&encoded.arrow_data))
}

/// The prefix, the message, and a body that is written over zeros.
fn assemble(message: &[u8], body_bytes: usize, write_body: impl FnOnce(&mut [u8])) -> Result<Bytes, RowsError> {
    let message_bytes = message.len().next_multiple_of(8);
    let length = u32::try_from(message_bytes).map_err(|_| RowsError("message too long".to_owned()))?;
    let body_start = PREFIX_BYTES + message_bytes;

    let mut bytes = vec![0; body_start + body_bytes];
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    bytes[PREFIX_BYTES..][..message.len()].copy_from_slice(message);
    write_body(&mut bytes[body_start..]);
    Ok(bytes.into())
}

/// The size of a batch's own rows. Its buffers may be shared with others.
#[must_use]
pub fn batch_bytes(rows: &RecordBatch) -> usize {
    rows.columns().iter().map(|column| own_bytes(column)).sum()
}

/// The rows in their order, as slices that a shard takes in one write each. A single row may still be too long.
#[must_use]
pub fn split_large_batch(rows: RecordBatch) -> Vec<RecordBatch> {
    let row_count = rows.num_rows();
    if row_count <= 1 || batch_bytes(&rows) <= LARGE_BATCH_BYTES {
        return vec![rows];
    }

    let half = row_count / 2;
    let mut parts = split_large_batch(rows.slice(0, half));
    parts.extend(split_large_batch(rows.slice(half, row_count - half)));
    parts
}

/// Decodes rows of `schema`. Lengths, offsets and UTF-8 of the bytes are checked. The arrays share `bytes`.
pub fn decode_rows(bytes: &Bytes, schema: &SchemaRef) -> Result<RecordBatch, RowsError> {
    let message_bytes = bytes.first_chunk::<4>().map_or(usize::MAX, |length| u32::from_le_bytes(*length) as usize);
    let body_start = PREFIX_BYTES.saturating_add(message_bytes);
    if body_start > bytes.len() {
        return Err(RowsError("the message is cut off".to_owned()));
    }
    let message = root_as_message(&bytes[PREFIX_BYTES..body_start]).map_err(|error| RowsError(error.to_string()))?;
    if message.header_type() != MessageHeader::RecordBatch {
        return Err(RowsError("not a record batch".to_owned()));
    }
    let batch = message.header_as_record_batch().ok_or_else(|| RowsError("not a record batch".to_owned()))?;
    if batch.compression().is_some() {
        return Err(RowsError("compressed".to_owned()));
    }
    let body = bytes.slice(body_start..);
    // Arrow slices the body by these offsets without checking them.
    for buffer in batch.buffers().into_iter().flatten() {
        let range = usize::try_from(buffer.offset()).ok().zip(usize::try_from(buffer.length()).ok());
        let inside = range.is_some_and(|(offset, length)| offset.checked_add(length).is_some_and(|e| e <= body.len()));
        if !inside {
            return Err(RowsError("a buffer lies outside the body".to_owned()));
        }
    }
    if !usize::try_from(batch.length()).is_ok_and(|rows| rows <= body.len().saturating_mul(8).max(1 << 20)) {
        return Err(RowsError("an impossible row count".to_owned()));
    }
    check_nodes(batch, schema)?;

    let read = || {
        let picked = PickedColumns::of(batch, schema);
        let positions = picked.as_ref().map(|picked| picked.positions.as_slice());
        let body = Buffer::from(body);
        let rows = read_record_batch(&body, batch, schema.clone(), &HashMap::new(), positions, &message.version())?;
        match picked {
            Some(picked) => picked.complete(&rows, schema),
            None => Ok(rows),
        }
    };
    // Arrow panics on batches that it could not have encoded itself. These bytes may be anything.
    match catch_unwind(AssertUnwindSafe(read)) {
        Ok(decoded) => decoded.map_err(|error| RowsError(error.to_string())),
        Err(_) => Err(RowsError("the buffers contradict one another".to_owned())),
    }
}

/// Rejects nodes with more rows than their buffers have bits: Arrow panics over a null bitmap that is too short.
fn check_nodes(batch: arrow::ipc::RecordBatch<'_>, schema: &SchemaRef) -> Result<(), RowsError> {
    let mut nodes = batch.nodes().into_iter().flatten();
    let mut buffers = batch.buffers().into_iter().flatten();
    // Nodes and buffers follow the order of the fields, a parent before its children.
    let mut fields: Vec<&FieldRef> = schema.fields().iter().rev().collect();
    while let Some(field) = fields.pop() {
        // The positions of all further nodes are then unknown, and only Arrow can check them.
        let Some((buffer_count, children)) = layout(field.data_type()) else { return Ok(()) };
        let node = nodes.next().ok_or_else(|| RowsError(format!("no node for column {}", field.name())))?;
        let rows = usize::try_from(node.length()).ok();
        let nulls = usize::try_from(node.null_count()).ok();
        let (rows, nulls) = rows
            .zip(nulls)
            .filter(|(rows, nulls)| nulls <= rows)
            .ok_or_else(|| RowsError(format!("an impossible row count of column {}", field.name())))?;
        for index in 0..buffer_count {
            let buffer = buffers.next().ok_or_else(|| RowsError(format!("no buffer for column {}", field.name())))?;
            // The null bitmap may be missing if there are no NULLs. The last of three buffers may be empty, if all
            // values are.
            let needed = (index == 0 && nulls > 0) || index == 1;
            let bits = usize::try_from(buffer.length()).unwrap_or(0).saturating_mul(8);
            if needed && bits < rows {
                return Err(RowsError(format!("a buffer of column {} is too short", field.name())));
            }
        }
        fields.extend(children.iter().rev());
    }
    Ok(())
}

/// Number of buffers in a node of this type, and the fields whose nodes follow it. `None` if the number differs between
/// batches, or our rows never have the type.
fn layout(data_type: &DataType) -> Option<(usize, &[FieldRef])> {
    match data_type {
        DataType::Null => Some((0, &[])),
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Binary | DataType::LargeBinary => Some((3, &[])),
        DataType::List(item) | DataType::LargeList(item) | DataType::Map(item, _) => Some((2, slice::from_ref(item))),
        DataType::FixedSizeList(item, _) => Some((1, slice::from_ref(item))),
        DataType::Struct(fields) => Some((1, fields)),
        DataType::Boolean | DataType::FixedSizeBinary(_) => Some((2, &[])),
        other => other.is_primitive().then_some((2, &[])),
    }
}

/// The answers of a test for each value. They are found as bytes first, which lets the compiler test several at once.
pub fn bits_of<T: Copy>(values: &[T], test: impl Fn(T) -> bool) -> BooleanBuffer {
    bits_of_pairs(values, values, move |value, _| test(value))
}

/// Like [`bits_of`], for two columns of one length.
pub fn bits_of_pairs<T: Copy>(left: &[T], right: &[T], test: impl Fn(T, T) -> bool) -> BooleanBuffer {
    let mut words = vec![0_u64; left.len().div_ceil(64)];
    vectorised(
        #[inline(always)]
        || {
            let ((lefts, left_rest), (rights, right_rest)) = (left.as_chunks::<64>(), right.as_chunks::<64>());
            for ((word, left), right) in words.iter_mut().zip(lefts).zip(rights) {
                *word = word_of(left, right, &test);
            }
            if let Some(last) = words.get_mut(lefts.len()) {
                *last = word_of(left_rest, right_rest, &test);
            }
        },
    );
    BooleanBuffer::new(words.into(), 0, left.len())
}

#[inline(always)]
fn word_of<T: Copy>(left: &[T], right: &[T], test: &impl Fn(T, T) -> bool) -> u64 {
    let mut bytes = [0; 64];
    for ((byte, left), right) in bytes.iter_mut().zip(left).zip(right) {
        *byte = u8::from(test(*left, *right)).wrapping_neg();
    }
    let mut word = 0;
    for (sixteen, at) in bytes.as_chunks().0.iter().zip(0..) {
        word |= sign_bits(sixteen) << (16 * at);
    }
    word.to_le()
}

#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn sign_bits(bytes: &[u8; 16]) -> u64 {
    use std::arch::x86_64::{_mm_loadu_si128, _mm_movemask_epi8};
    // SAFETY: every x86-64 processor has SSE2, and the load of these 16 bytes needs no alignment.
    unsafe { _mm_movemask_epi8(_mm_loadu_si128(bytes.as_ptr().cast())) }.cast_unsigned().into()
}

#[cfg(not(target_arch = "x86_64"))]
#[inline(always)]
fn sign_bits(bytes: &[u8; 16]) -> u64 {
    // The product gathers the lowest bits of eight bytes in its highest byte.
    let gather = |eight: u64| (eight >> 7 & 0x0101_0101_0101_0101).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    bytes.as_chunks().0.iter().rfold(0, |bits, eight| bits << 8 | gather(u64::from_le_bytes(*eight)))
}

/// Maps each value, several at once. The loop of `collect` may stay outside of [`vectorised`].
#[inline(always)]
pub fn map_values<N: Copy, T>(values: &[N], convert: impl Fn(N) -> T) -> Vec<T> {
    map_pairs(
        values,
        values,
        #[inline(always)]
        move |value, _| convert(value),
    )
}

/// Like [`map_values`], for two columns of one length.
pub fn map_pairs<A: Copy, B: Copy, T>(left: &[A], right: &[B], convert: impl Fn(A, B) -> T) -> Vec<T> {
    let mut mapped = Vec::with_capacity(left.len());
    let (slots, right) = (mapped.spare_capacity_mut(), &right[..left.len()]);
    vectorised(
        #[inline(always)]
        move || {
            for ((slot, left), right) in slots.iter_mut().zip(left).zip(right) {
                slot.write(convert(*left, *right));
            }
        },
    );
    // SAFETY: the loop has written one slot for each left value.
    unsafe { mapped.set_len(left.len()) };
    mapped
}

/// Runs a loop with AVX2 if the processor has it. Only code that is inlined into the closure gains.
#[inline(always)]
pub fn vectorised<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("bmi2") && is_x86_feature_detected!("popcnt") {
        #[target_feature(enable = "avx2,bmi2,popcnt")]
        fn with_avx2<T>(work: impl FnOnce() -> T) -> T {
            work()
        }
        // SAFETY: the processor has these features, as checked just above.
        return unsafe { with_avx2(work) };
    }
    work()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{
        ArrayRef, BooleanArray, Decimal128Array, FixedSizeBinaryArray, Int16Array, Int64Array, LargeBinaryArray,
        ListArray, StringArray, new_null_array,
    };
    use arrow::datatypes::{Int32Type, Schema};

    use super::*;
    use crate::types::SqlType;

    fn batch() -> RecordBatch {
        let schema = Schema::new(vec![
            SqlType::Int8.field("n", true),
            SqlType::Text.field("t", true),
            SqlType::Array(Box::new(SqlType::Int4)).field("a", true),
        ]);
        let lists = ListArray::from_iter_primitive::<Int32Type, _, _>([Some(vec![Some(1), None]), None, Some(vec![])]);
        let columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from(vec![Some(1), None, Some(3)])),
            Arc::new(StringArray::from(vec![Some("é"), Some(""), None])),
            Arc::new(lists),
        ];
        RecordBatch::try_new(Arc::new(schema), columns).unwrap()
    }

    /// Six flat types: without NULLs, with a NULL in every third row, and `empty_count` times without a value.
    fn flat_batch(empty_count: usize) -> RecordBatch {
        let mut columns: Vec<ArrayRef> = Vec::new();
        for has_nulls in [false, true] {
            let numbers = || (0..100_i16).map(move |row| if has_nulls && row % 3 == 1 { None } else { Some(row) });
            let pairs = || numbers().map(|number| number.map(i16::to_le_bytes));
            columns.extend::<[ArrayRef; 6]>([
                Arc::new(numbers().collect::<Int16Array>()),
                Arc::new(numbers().map(|number| number.map(i128::from)).collect::<Decimal128Array>()),
                Arc::new(numbers().map(|number| number.map(|number| number % 5 == 0)).collect::<BooleanArray>()),
                Arc::new(numbers().map(|number| number.map(|number| number.to_string())).collect::<StringArray>()),
                Arc::new(pairs().collect::<LargeBinaryArray>()),
                Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(pairs(), 2).unwrap()),
            ]);
        }
        for position in 0..6 * empty_count {
            columns.push(new_null_array(columns[position % 6].data_type(), 100));
        }
        RecordBatch::try_from_iter_with_nullable(columns.into_iter().map(|column| ("column", column, true))).unwrap()
    }

    #[test]
    fn flat_rows_have_the_bytes_of_arrows_writer() {
        for (start, row_count) in [(0, 100), (0, 0), (5, 0), (0, 1), (3, 70), (16, 9), (97, 3)] {
            let rows = flat_batch(1).slice(start, row_count);
            assert!(FlatBody::of(&rows).is_some());
            assert_eq!(encode_rows(&rows).unwrap(), encode_by_arrow(&rows).unwrap(), "{row_count} rows from {start}");
        }
    }

    #[test]
    fn empty_columns_of_one_type_share_their_decoded_array() {
        for (start, row_count) in [(0, 100), (1, 1), (5, 0), (3, 70)] {
            let rows = flat_batch(20).slice(start, row_count);
            let decoded = decode_rows(&encode_rows(&rows).unwrap(), rows.schema_ref()).unwrap();
            assert_eq!(decoded, rows);
            assert!(Arc::ptr_eq(decoded.column(12), decoded.column(18)));
        }
    }

    #[test]
    fn rows_are_read_back() {
        let batch = batch();
        let bytes = encode_rows(&batch).unwrap();
        assert_eq!(decode_rows(&bytes, &batch.schema()).unwrap(), batch);
        let part = batch.slice(1, 2);
        assert_eq!(decode_rows(&encode_rows(&part).unwrap(), &batch.schema()).unwrap(), part);
    }

    #[test]
    fn damaged_bytes_are_an_error_or_other_rows_but_no_panic() {
        let batch = batch();
        let bytes = encode_rows(&batch).unwrap();
        for length in 0..bytes.len() {
            let _ = decode_rows(&bytes.slice(..length), &batch.schema());
        }
        for at in 0..bytes.len() {
            for flip in [0x01, 0x80, 0xff] {
                let mut damaged = bytes.to_vec();
                damaged[at] ^= flip;
                let _ = decode_rows(&Bytes::from(damaged), &batch.schema());
            }
        }
    }
}
