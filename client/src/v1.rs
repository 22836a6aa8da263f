//! The package `meridian.v1` as programs see it: generated messages, limits, and the encoding of rows.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation, clippy::cast_sign_loss))]

mod runs;

use arrow::array::{Array, AsArray, GenericListArray, OffsetSizeTrait, RecordBatch};
use arrow::buffer::Buffer;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamDecoder;
use arrow::ipc::writer::StreamWriter;
use bytes::Bytes;

mod generated {
    #![allow(clippy::all, clippy::allow_attributes_without_reason, reason = "generated code is not held to our style")]
    tonic::include_proto!("meridian.v1");
}

pub use generated::*;
pub use runs::pack_runs;

/// Largest request that a server accepts.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// The trailer of a failed call that holds an [`ErrorReport`].
pub const ERROR_TRAILER: &str = "meridian-error-bin";
/// Room for a column's name, type and padding in a stream, so that the buffer rarely grows.
const COLUMN_OVERHEAD_BYTES: usize = 512;

/// Encodes a batch as a complete Arrow IPC stream.
pub fn encode_batch(batch: &RecordBatch) -> Result<Bytes, ArrowError> {
    let capacity = size_bytes(batch) + batch.num_columns() * (COLUMN_OVERHEAD_BYTES + batch.num_rows() / 8);
    let mut writer = StreamWriter::try_new(Vec::with_capacity(capacity), batch.schema_ref())?;
    writer.write(batch)?;
    Ok(writer.into_inner()?.into())
}

/// Decodes a server's stream, which has one batch.
pub fn decode_batch(bytes: Bytes) -> Result<RecordBatch, ArrowError> {
    let batch = StreamDecoder::new().decode(&mut Buffer::from(bytes))?;
    runs::unpack_runs(&batch.ok_or_else(|| ArrowError::IpcError("the stream has no batch".to_owned()))?)
}

/// Size of a batch's own values. A slice shares larger buffers, which do not count.
#[must_use]
pub fn size_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|column| column_bytes(column.as_ref())).sum()
}

fn column_bytes(column: &dyn Array) -> usize {
    match column.data_type() {
        DataType::List(_) => list_bytes(column.as_list::<i32>()),
        DataType::LargeList(_) => list_bytes(column.as_list::<i64>()),
        DataType::Utf8View => column.as_string_view().lengths().map(|length| length as usize + 16).sum(),
        DataType::BinaryView => column.as_binary_view().lengths().map(|length| length as usize + 16).sum(),
        DataType::Dictionary(..) => {
            let values = column.as_any_dictionary().values();
            column.len() * column_bytes(values.as_ref()).div_ceil(values.len().max(1))
        }
        _ => column.to_data().get_slice_memory_size().unwrap_or_else(|_| column.get_buffer_memory_size()),
    }
}

fn list_bytes<O: OffsetSizeTrait>(lists: &GenericListArray<O>) -> usize {
    let (start, end) = (lists.offsets()[0].as_usize(), lists.offsets()[lists.len()].as_usize());
    lists.len() * size_of::<O>() + column_bytes(lists.values().slice(start, end - start).as_ref())
}

/// Cuts a batch into slices within both limits. A single row may exceed `bytes_max`.
#[must_use]
pub fn slices(batch: &RecordBatch, rows_max: usize, bytes_max: usize) -> Vec<RecordBatch> {
    let rows = batch.num_rows();
    let count = size_bytes(batch).div_ceil(bytes_max.max(1)).max(rows.div_ceil(rows_max.max(1)));
    if count <= 1 || rows <= 1 {
        return vec![batch.clone()];
    }
    let step = rows.div_ceil(count);
    // Rows differ in size, so a slice may need another cut.
    let cut = |start| slices(&batch.slice(start, step.min(rows - start)), rows_max, bytes_max);
    (0..rows).step_by(step).flat_map(cut).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::StringArray;

    use super::*;

    #[test]
    fn service_stays_backward_compatible() {
        let (stable, now) =
            (include_str!("../proto/stable.txt"), include_str!(concat!(env!("OUT_DIR"), "/listing.txt")));
        let only_in = |one: &'static str, other: &str| -> Vec<&str> {
            one.lines().filter(|line| other.lines().all(|known| known != *line)).collect()
        };
        assert_eq!(only_in(stable, now), [""; 0], "existing clients break if these are changed or removed");
        assert_eq!(only_in(now, stable), [""; 0], "add these lines to proto/stable.txt");
    }

    #[test]
    fn slices_of_uneven_rows_keep_the_limits() {
        let texts = StringArray::from_iter_values((0..100).map(|row| "x".repeat(if row < 5 { 900 } else { 1 })));
        let batch = RecordBatch::try_from_iter([("t", Arc::new(texts) as _)]).unwrap();
        let parts = slices(&batch, 30, 1000);
        assert!(parts.iter().all(|part| part.num_rows() <= 30 && size_bytes(part) <= 1000));
        let read: Vec<_> = parts.iter().map(|part| decode_batch(encode_batch(part).unwrap()).unwrap()).collect();
        assert_eq!(arrow::compute::concat_batches(&batch.schema(), &read).unwrap(), batch);
    }
}
