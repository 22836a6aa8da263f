//! Encodes a batch without nested columns, as Arrow's writer would. That writer copies each value several times, and
//! builds a description of each column. Here values are copied once, and a column without values is not even read.

use std::borrow::Cow;

use arrow::array::{Array, AsArray, GenericByteArray, RecordBatch, downcast_primitive_array};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{ArrowNativeType, ByteArrayType, DataType, ToByteSlice};
use arrow::ipc;
use flatbuffers::FlatBufferBuilder;

/// Each buffer begins at a multiple of this within the body.
const ALIGNMENT_BYTES: usize = 64;
/// Size of a message without its nodes and buffers, at most.
const MESSAGE_HEAD_BYTES: usize = 128;

/// The buffers of a batch, with their places in the body of its message.
pub(super) struct FlatBody<'a> {
    row_count: usize,
    nodes: Vec<ipc::FieldNode>,
    buffers: Vec<ipc::Buffer>,
    /// The buffers that may have other bytes than zeros, each with its start.
    contents: Vec<(usize, Cow<'a, [u8]>)>,
    size_bytes: usize,
}

impl<'a> FlatBody<'a> {
    /// `None` if a column has another layout than values of one width, or strings.
    pub fn of(batch: &'a RecordBatch) -> Option<Self> {
        let mut body = Self {
            row_count: batch.num_rows(),
            nodes: Vec::with_capacity(batch.num_columns()),
            buffers: Vec::with_capacity(3 * batch.num_columns()),
            contents: Vec::with_capacity(batch.num_columns()),
            size_bytes: 0,
        };
        for column in batch.columns() {
            body.push_column(column.as_ref())?;
        }
        Some(body)
    }

    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// A finished builder with the message that describes the body.
    pub fn describe(&self) -> FlatBufferBuilder<'static> {
        let size_bytes = MESSAGE_HEAD_BYTES + size_of_val(&self.nodes[..]) + size_of_val(&self.buffers[..]);
        let mut builder = FlatBufferBuilder::with_capacity(size_bytes);
        let buffers = builder.create_vector(&self.buffers);
        let nodes = builder.create_vector(&self.nodes);

        let mut header = ipc::RecordBatchBuilder::new(&mut builder);
        header.add_length(self.row_count as i64);
        header.add_nodes(nodes);
        header.add_buffers(buffers);
        let header = header.finish();

        let mut message = ipc::MessageBuilder::new(&mut builder);
        message.add_version(ipc::MetadataVersion::V5);
        message.add_header_type(ipc::MessageHeader::RecordBatch);
        message.add_bodyLength(self.size_bytes as i64);
        message.add_header(header.as_union_value());
        let message = message.finish();

        builder.finish(message, None);
        builder
    }

    /// Writes the body over as many zeros.
    pub fn write(&self, zeros: &mut [u8]) {
        for (start, bytes) in &self.contents {
            zeros[*start..][..bytes.len()].copy_from_slice(bytes);
        }
    }

    fn push_column(&mut self, column: &'a dyn Array) -> Option<()> {
        let nulls = column.nulls().filter(|nulls| nulls.null_count() > 0);
        let null_count = nulls.map_or(0, |nulls| nulls.null_count());
        let is_empty = null_count == self.row_count;
        self.nodes.push(ipc::FieldNode::new(self.row_count as i64, null_count as i64));

        match nulls {
            None => self.push_zeros(0),
            Some(_) if is_empty => self.push_zeros(self.row_count.div_ceil(8)),
            Some(nulls) => self.push_bits(nulls.inner()),
        }

        match column.data_type() {
            DataType::Boolean => self.push_bits(column.as_boolean().values()),
            DataType::Utf8 => self.push_strings(column.as_string::<i32>(), is_empty),
            DataType::Binary => self.push_strings(column.as_binary::<i32>(), is_empty),
            DataType::LargeBinary => self.push_strings(column.as_binary::<i64>(), is_empty),
            DataType::FixedSizeBinary(width) => {
                let size_bytes = self.row_count * usize::try_from(*width).ok()?;
                self.push(Cow::Borrowed(&column.as_fixed_size_binary().value_data()[..size_bytes]));
            }
            other if is_empty => self.push_zeros(self.row_count * other.primitive_width()?),
            _ => self.push(Cow::Borrowed(bytes_of_primitives(column)?)),
        }
        Some(())
    }

    fn push_bits(&mut self, bits: &'a BooleanBuffer) {
        if bits.offset().is_multiple_of(8) {
            self.push(Cow::Borrowed(&bits.values()[bits.offset() / 8..][..bits.len().div_ceil(8)]));
        } else {
            self.push(Cow::Owned(bits.sliced().to_vec()));
        }
    }

    fn push_strings<T: ByteArrayType>(&mut self, strings: &'a GenericByteArray<T>, is_empty: bool) {
        let offsets = strings.value_offsets();
        if is_empty {
            self.push_zeros(size_of_val(offsets));
            self.push_zeros(0);
            return;
        }

        // The strings of a slice begin anywhere among those of its whole batch.
        let first = offsets[0];
        if first.as_usize() == 0 {
            self.push(Cow::Borrowed(offsets.to_byte_slice()));
        } else {
            let from_zero: Vec<T::Offset> = offsets.iter().map(|offset| *offset - first).collect();
            self.push(Cow::Owned(from_zero.to_byte_slice().to_vec()));
        }

        let end = offsets[self.row_count];
        self.push(Cow::Borrowed(&strings.value_data()[first.as_usize()..end.as_usize()]));
    }

    fn push(&mut self, bytes: Cow<'a, [u8]>) {
        let start = self.size_bytes;
        self.push_zeros(bytes.len());
        self.contents.push((start, bytes));
    }

    fn push_zeros(&mut self, size_bytes: usize) {
        self.buffers.push(ipc::Buffer::new(self.size_bytes as i64, size_bytes as i64));
        self.size_bytes += size_bytes.next_multiple_of(ALIGNMENT_BYTES);
    }
}

fn bytes_of_primitives(column: &dyn Array) -> Option<&[u8]> {
    downcast_primitive_array!(
        column => Some(column.values().inner().as_slice()),
        _ => None
    )
}
