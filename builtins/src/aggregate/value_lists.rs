//! The values of each of many groups, as plain bytes. Adding rows is a copy, and makes no array of its own.

use std::ops::Range;

use arrow::array::{Array, ArrayData, ArrayRef, AsArray, OffsetSizeTrait, make_array};
use arrow::buffer::{Buffer, MutableBuffer, OffsetBuffer};
use arrow::datatypes::DataType;
use datafusion::common::{DataFusionError, Result, internal_err};
use meridian_types::sqlstate::PROGRAM_LIMIT_EXCEEDED;

use crate::failures::function_error;

/// The values of one group, without NULLs.
#[derive(Default)]
pub(super) struct ValueList {
    bytes: Vec<u8>,
    /// The length of each string; empty for values of a fixed width.
    lengths: Vec<u32>,
    count: usize,
}

/// A column whose rows are copied into lists.
pub(super) struct ValueSource<'a> {
    bytes: Buffer,
    layout: Layout<'a>,
}

enum Layout<'a> {
    Width(usize),
    Offsets(&'a [i32]),
    LargeOffsets(&'a [i64]),
}

impl<'a> ValueSource<'a> {
    pub(super) fn supports(data_type: &DataType) -> bool {
        data_type.is_primitive() || matches!(data_type, DataType::Utf8 | DataType::Binary | DataType::LargeBinary)
    }

    pub(super) fn try_new(column: &'a ArrayRef) -> Result<Self> {
        if let Some(strings) = column.as_string_opt::<i32>() {
            return Ok(Self { bytes: strings.values().clone(), layout: Layout::Offsets(strings.value_offsets()) });
        }
        if let Some(strings) = column.as_binary_opt::<i32>() {
            return Ok(Self { bytes: strings.values().clone(), layout: Layout::Offsets(strings.value_offsets()) });
        }
        if let Some(strings) = column.as_binary_opt::<i64>() {
            return Ok(Self { bytes: strings.values().clone(), layout: Layout::LargeOffsets(strings.value_offsets()) });
        }

        let Some(width) = column.data_type().primitive_width() else {
            return internal_err!("a list of values of type {}", column.data_type());
        };
        let data = column.to_data();
        Ok(Self { bytes: data.buffers()[0].slice(data.offset() * width), layout: Layout::Width(width) })
    }
}

impl ValueList {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes.capacity() + self.lengths.capacity() * size_of::<u32>()
    }

    /// Adds rows, of which none is NULL.
    pub(super) fn extend(&mut self, source: &ValueSource, rows: Range<usize>) {
        self.count += rows.len();
        let bytes = match source.layout {
            Layout::Width(width) => rows.start * width..rows.end * width,
            Layout::Offsets(offsets) => self.add_lengths(&offsets[rows.start..=rows.end]),
            Layout::LargeOffsets(offsets) => self.add_lengths(&offsets[rows.start..=rows.end]),
        };
        self.bytes.extend_from_slice(&source.bytes[bytes]);
    }

    /// Returns the place of the strings' bytes.
    fn add_lengths<O: OffsetSizeTrait>(&mut self, offsets: &[O]) -> Range<usize> {
        self.lengths.extend(offsets.windows(2).map(|ends| (ends[1] - ends[0]).as_usize() as u32));
        offsets[0].as_usize()..offsets[offsets.len() - 1].as_usize()
    }
}

/// The values of the lists in one array. Each list is freed as soon as it is copied.
pub(super) fn join_lists(lists: Vec<ValueList>, data_type: &DataType) -> Result<ArrayRef> {
    let count: usize = lists.iter().map(ValueList::count).sum();
    let byte_count: usize = lists.iter().map(|list| list.bytes.len()).sum();

    let lengths = lists.iter().flat_map(|list| &list.lengths).map(|length| *length as usize);
    let mut buffers = match data_type {
        DataType::Utf8 | DataType::Binary if i32::try_from(byte_count).is_err() => return Err(too_many_values()),
        DataType::Utf8 | DataType::Binary => vec![OffsetBuffer::<i32>::from_lengths(lengths).into_inner().into_inner()],
        DataType::LargeBinary => vec![OffsetBuffer::<i64>::from_lengths(lengths).into_inner().into_inner()],
        _ => Vec::new(),
    };

    let mut bytes = MutableBuffer::with_capacity(byte_count);
    for list in lists {
        bytes.extend_from_slice(&list.bytes);
    }
    buffers.push(bytes.into());
    Ok(make_array(ArrayData::builder(data_type.clone()).len(count).buffers(buffers).build()?))
}

pub(super) fn too_many_values() -> DataFusionError {
    function_error(PROGRAM_LIMIT_EXCEEDED, "array size exceeds the maximum allowed")
}
