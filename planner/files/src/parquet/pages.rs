//! Checks the header of each page before the decoder reads it. The decoder allocates whatever size a header claims.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use meridian_planner_base::error::SqlError;
use parking_lot::{Mutex, MutexGuard};
use parquet::errors::Result;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::reader::{ChunkReader, Length};

/// Sets the number of bytes that a reader or writer holds. Fails if there is not that much memory.
pub type MemoryBudget = Arc<dyn Fn(usize) -> Result<(), SqlError> + Send + Sync>;

/// Pages of one column in memory: its dictionary, and one page both compressed and plain.
const PAGES_PER_COLUMN: u64 = 3;
/// Thrift's compact encoding of "the next field, an i32".
const NEXT_INTEGER: u8 = 0x15;
const DICTIONARY_PAGE: u64 = 2;

/// The bytes of one row group.
#[derive(Clone)]
pub(super) struct CheckedPages {
    file: Arc<File>,
    budget: MemoryBudget,
    state: Arc<Mutex<PageSizes>>,
}

#[derive(Default)]
struct PageSizes {
    /// The largest page so far, by the offset of its column.
    largest: BTreeMap<u64, u64>,
    total_bytes: u64,
    /// The budget's error, which loses its SQLSTATE inside the decoder.
    rejection: Option<SqlError>,
}

pub(super) struct HeaderReader {
    pages: CheckedPages,
    offset: u64,
    /// The decoder also opens readers at a page's data, but never reads from those.
    is_checked: bool,
}

impl CheckedPages {
    pub(super) fn new(file: Arc<File>, group: &RowGroupMetaData, budget: MemoryBudget) -> Self {
        let largest = group.columns().iter().map(|column| (column.byte_range().0, 0)).collect();
        Self { file, budget, state: Arc::new(Mutex::new(PageSizes { largest, ..PageSizes::default() })) }
    }

    pub(super) fn take_rejection(&self) -> Option<SqlError> {
        self.sizes().rejection.take()
    }

    fn sizes(&self) -> MutexGuard<'_, PageSizes> {
        self.state.lock()
    }

    fn admit(&self, offset: u64, header: &[u8]) -> io::Result<()> {
        let damaged = || io::Error::other(format!("the page header at byte {offset} is damaged"));
        let page_bytes = claimed_bytes(header).ok_or_else(damaged)?;
        let sizes = &mut *self.sizes();
        let (_, largest) = sizes.largest.range_mut(..=offset).next_back().ok_or_else(damaged)?;
        if page_bytes <= *largest {
            return Ok(());
        }
        sizes.total_bytes += page_bytes - std::mem::replace(largest, page_bytes);
        (self.budget)((sizes.total_bytes * PAGES_PER_COLUMN) as usize).map_err(|error| {
            sizes.rejection = Some(error);
            io::ErrorKind::OutOfMemory.into()
        })
    }
}

impl Length for CheckedPages {
    fn len(&self) -> u64 {
        self.file.len()
    }
}

impl ChunkReader for CheckedPages {
    type T = BufReader<HeaderReader>;

    fn get_read(&self, offset: u64) -> Result<Self::T> {
        Ok(BufReader::with_capacity(1024, HeaderReader { pages: self.clone(), offset, is_checked: false }))
    }

    fn get_bytes(&self, offset: u64, length: usize) -> Result<Bytes> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }
}

impl Read for HeaderReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.pages.file.read_at(out, self.offset)?;
        if !std::mem::replace(&mut self.is_checked, true) {
            self.pages.admit(self.offset, &out[..count])?;
        }
        self.offset += count as u64;
        Ok(count)
    }
}

/// The memory that a `PageHeader` of parquet.thrift asks for. The crate keeps its own parser private.
fn claimed_bytes(mut header: &[u8]) -> Option<u64> {
    let mut next = || u64::try_from(integer(&mut header)?).ok();
    let (kind, page_bytes) = (next()?, next()?.max(next()?));
    if kind != DICTIONARY_PAGE {
        return Some(page_bytes);
    }
    let _checksum = integer(&mut header);
    let value_count = u64::try_from(integer(&mut header.get(1..)?)?).ok()?;
    Some(page_bytes.max(value_count * size_of::<u64>() as u64))
}

fn integer(input: &mut &[u8]) -> Option<i32> {
    let rest = input.strip_prefix(&[NEXT_INTEGER])?;
    let (varint, rest) = rest.split_at(rest.iter().take(5).position(|byte| *byte < 0x80)? + 1);
    *input = rest;
    let zigzag = varint.iter().rev().fold(0u32, |value, byte| (value << 7) | u32::from(byte & 0x7f));
    Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_gives_its_largest_declared_size() {
        assert_eq!(claimed_bytes(b"\x15\x00\x15\xfe\xff\xff\xff\x0f\x15\x10"), Some(i32::MAX as u64));
        assert_eq!(claimed_bytes(b"\x15\x04\x15\x10\x15\x10\x4c\x15\x80\x10"), Some(8192));
        assert_eq!(claimed_bytes(b"\x15\x04\x15\x10\x15\x10\x15\x03\x3c\x15\x80\x10"), Some(8192));
        assert_eq!(claimed_bytes(b"\x15\x00\x15\x01\x15\x10"), None);
    }
}
