//! Decodes Arrow IPC messages of clients. Arrow validates the buffers. This file bounds the memory that a small message
//! can ask for, which Arrow's own stream reader does not.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::buffer::Buffer;
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, SchemaRef};
use arrow::ipc::convert::try_fb_to_schema;
use arrow::ipc::reader::{read_dictionary, read_record_batch};
use arrow::ipc::root_as_message;
use bytes::{Buf, Bytes};
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{PROGRAM_LIMIT_EXCEEDED, PROTOCOL_VIOLATION};

use meridian_planner_files::import::natural_type;

/// Size of a batch after its dictionaries, views and NULL columns are expanded: eight times the largest message.
const EXPANDED_BYTES_MAX: usize = 256 << 20;
/// Assumed size of an expanded value of fixed width, or of an offset.
const VALUE_BYTES: usize = 8;
/// The marker before the length of each message in a stream.
const CONTINUATION: u32 = u32::MAX;

/// Decodes the messages of one stream, in their order.
#[derive(Default)]
pub struct IpcDecoder {
    schema: Option<SchemaRef>,
    dictionaries: HashMap<i64, ArrayRef>,
}

impl IpcDecoder {
    /// Returns the rows of a message. The schema gives an empty batch, a dictionary none.
    pub fn decode(&mut self, header: &[u8], body: Bytes) -> Result<Option<RecordBatch>, SqlError> {
        // Arrow panics on some messages that it could not have written itself.
        let decoded = catch_unwind(AssertUnwindSafe(|| self.read(header, &Buffer::from(body))));
        decoded.unwrap_or_else(|_| Err(malformed("the buffers contradict one another")))
    }

    fn read(&mut self, header: &[u8], body: &Buffer) -> Result<Option<RecordBatch>, SqlError> {
        let message = root_as_message(header).map_err(malformed)?;
        let Some(schema) = &self.schema else {
            let schema = message.header_as_schema().ok_or_else(|| malformed("the schema must come first"))?;
            let schema = Arc::new(try_fb_to_schema(schema).map_err(malformed)?);
            schema.fields().iter().try_for_each(|field| natural_type(field).map(drop))?;
            self.schema = Some(Arc::clone(&schema));
            return Ok(Some(RecordBatch::new_empty(schema)));
        };
        if let Some(dictionary) = message.header_as_dictionary_batch() {
            check_layout(dictionary.data().ok_or_else(|| malformed("a dictionary has no values"))?, body)?;
            read_dictionary(body, dictionary, schema, &mut self.dictionaries, &message.version()).map_err(malformed)?;
            check_size(self.dictionaries.values().map(|values| expanded_bytes(values)).sum())?;
            return Ok(None);
        }
        let batch = message.header_as_record_batch().ok_or_else(|| malformed("expected a record batch"))?;
        check_layout(batch, body)?;
        let batch = read_record_batch(body, batch, Arc::clone(schema), &self.dictionaries, None, &message.version());
        let batch = batch.map_err(malformed)?;
        check_size(batch_bytes(&batch))?;
        Ok(Some(batch))
    }
}

/// Joins the batches of one stream, within the limit for a single batch.
#[derive(Default)]
pub struct BatchConcatenator {
    batches: Vec<RecordBatch>,
    bytes: usize,
}

impl BatchConcatenator {
    pub fn push(&mut self, batch: RecordBatch) -> Result<(), SqlError> {
        self.bytes += batch_bytes(&batch);
        // An empty batch only carries the schema. Without it, a single batch is joined without a copy.
        self.batches.pop_if(|last| last.num_rows() == 0);
        self.batches.push(batch);
        check_size(self.bytes)
    }

    /// `None` if not even a schema came.
    pub fn finish(self) -> Result<Option<RecordBatch>, SqlError> {
        Ok(self.batches.first().map(|first| concat_batches(first.schema_ref(), &self.batches)).transpose()?)
    }
}

/// Decodes a whole stream into one batch; `None` for no bytes.
pub fn decode_stream(mut bytes: Bytes) -> Result<Option<RecordBatch>, SqlError> {
    let (mut decoder, mut joined) = (IpcDecoder::default(), BatchConcatenator::default());
    while !bytes.is_empty() {
        if bytes.try_get_u32_le() != Ok(CONTINUATION) {
            return Err(malformed("expected the start of a message"));
        }
        let header_bytes = bytes.try_get_u32_le().map_err(malformed)?;
        if header_bytes == 0 && bytes.is_empty() {
            break;
        }
        let header = take(&mut bytes, header_bytes.into())?;
        let body = take(&mut bytes, root_as_message(&header).map_err(malformed)?.bodyLength())?;
        if let Some(batch) = decoder.decode(&header, body)? {
            joined.push(batch)?;
        }
    }
    joined.finish()
}

fn take(bytes: &mut Bytes, length: i64) -> Result<Bytes, SqlError> {
    let length = usize::try_from(length).ok().filter(|length| *length <= bytes.len());
    Ok(bytes.split_to(length.ok_or_else(|| malformed("the stream is cut off"))?))
}

fn check_layout(batch: arrow::ipc::RecordBatch<'_>, body: &Buffer) -> Result<(), SqlError> {
    if batch.compression().is_some() {
        return Err(SqlError::unsupported("compressed Arrow batches are not supported"));
    }
    let size = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
    let mut free = body.len();
    for buffer in batch.buffers().into_iter().flatten() {
        let is_inside = size(buffer.offset()).saturating_add(size(buffer.length())) <= body.len();
        let left = free.checked_sub(size(buffer.length())).filter(|_| is_inside);
        free = left.ok_or_else(|| malformed("the buffers do not fit into the body"))?;
    }
    let lengths = batch.nodes().into_iter().flatten().map(|node| node.length()).chain([batch.length()]);
    lengths.map(|length| size(length).saturating_mul(VALUE_BYTES)).try_for_each(check_size)
}

fn batch_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|column| expanded_bytes(column)).sum()
}

fn expanded_bytes(array: &dyn Array) -> usize {
    let content = match array.data_type() {
        DataType::List(_) => expanded_bytes(array.as_list::<i32>().values()),
        DataType::LargeList(_) => expanded_bytes(array.as_list::<i64>().values()),
        DataType::Dictionary(..) => {
            let dictionary = array.as_any_dictionary();
            let lengths: Vec<usize> = lengths(dictionary.values()).collect();
            if lengths.is_empty() { 0 } else { dictionary.normalized_keys().into_iter().map(|key| lengths[key]).sum() }
        }
        DataType::Utf8 => array.as_string::<i32>().values().len(),
        _ => lengths(array).sum(),
    };
    array.len() * VALUE_BYTES + content
}

/// The size of each value; nothing for types of fixed width.
fn lengths(array: &dyn Array) -> Box<dyn Iterator<Item = usize> + '_> {
    match array.data_type() {
        DataType::Utf8 => Box::new(array.as_string::<i32>().offsets().lengths()),
        DataType::LargeUtf8 => Box::new(array.as_string::<i64>().offsets().lengths()),
        DataType::Binary => Box::new(array.as_binary::<i32>().offsets().lengths()),
        DataType::LargeBinary => Box::new(array.as_binary::<i64>().offsets().lengths()),
        DataType::Utf8View => Box::new(array.as_string_view().lengths().map(|length| length as usize)),
        DataType::BinaryView => Box::new(array.as_binary_view().lengths().map(|length| length as usize)),
        _ => Box::new(std::iter::empty()),
    }
}

fn check_size(bytes: usize) -> Result<(), SqlError> {
    if bytes > EXPANDED_BYTES_MAX {
        let message = format!("a batch expands to more than {EXPANDED_BYTES_MAX} bytes");
        return Err(SqlError::new(PROGRAM_LIMIT_EXCEEDED, message).with_hint("Send fewer rows at a time."));
    }
    Ok(())
}

pub fn malformed(reason: impl std::fmt::Display) -> SqlError {
    SqlError::new(PROTOCOL_VIOLATION, format!("invalid Arrow data: {reason}"))
}
