//! Light encodings of pages. Each file is one encoding with three moments: `estimate` (bytes it would take, before
//! zstd, or `None` where it does not apply), `encode`, `decode`. All are lossless for every bit pattern.
//!
//! A read names the rows that are wanted ([`selection`]). Encodings in blocks do not decode blocks without such rows.
//!
//! Decoders accept any bytes: they return a [`DecodeFailure`] or values, and never panic. No allocation is larger than
//! [`DECODED_BYTES_MAX`], and at most [`DECODED_PARTS_MAX`] such allocations exist at once.

pub mod bitpack;
pub mod exceptions;
pub mod selection;
pub mod packed;
pub mod huffman;
pub mod binned;
pub mod bitmap;
pub mod bytes;
pub mod plain;
pub mod constant;
pub mod runs;
pub mod integers;
pub mod decimal;
pub mod section;
pub mod dictionary;
pub mod split;

use huffman::RecentCodes;
use section::SectionWriter;

/// Most bytes that one decoded page may take. Row groups are cut at far less
/// ([`ROW_GROUP_BYTES_MAX`](crate::segment::ROW_GROUP_BYTES_MAX)). Only a single value of the longest message can come
/// near: 64 MiB on the wire.
pub const DECODED_BYTES_MAX: usize = 128 << 20;

/// Most large allocations of a page at one time: the values before zstd, and codes, entries and rows of a dictionary.
pub const DECODED_PARTS_MAX: usize = 4;

/// How the values of a page are encoded. The numbers are part of the file format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum PageEncoding {
    /// Every row is NULL; there is no body.
    Null = 0,
    /// Values of fixed width, one after another, little endian.
    Plain = 1,
    /// One value for all rows.
    Constant = 2,
    /// Integers in blocks of 1024: frame of reference or deltas, bit-packed, with outliers stored separately.
    Packed = 3,
    /// Packed lengths and all bytes.
    Bytes = 6,
    /// One bit per row.
    Bitmap = 7,
    /// Packed lengths and a page of the elements.
    List = 8,
    /// Integers as packed lengths and values of runs.
    Runs = 10,
    /// Floats that are whole numbers of some 10^-s, as integers of any encoding. Other floats are stored separately.
    Scaled = 11,
    /// Floats whose bits, in the order of their values, are integers of any encoding.
    Ordered = 12,
    /// Distinct values, compressed, and codes of any encoding of integers.
    Terms = 14,
    /// Integers as Huffman-coded bins and packed bits within them, in independent blocks of 256 rows.
    Binned = 15,
    /// Floats as Huffman-coded high bits and packed low bits, in independent blocks.
    Split = 16,
}

impl PageEncoding {
    /// The encoding that has this number in a file.
    pub fn from_code(code: u8) -> Option<Self> {
        Some(match code {
            0 => Self::Null,
            1 => Self::Plain,
            2 => Self::Constant,
            3 => Self::Packed,
            6 => Self::Bytes,
            7 => Self::Bitmap,
            8 => Self::List,
            10 => Self::Runs,
            11 => Self::Scaled,
            12 => Self::Ordered,
            14 => Self::Terms,
            15 => Self::Binned,
            16 => Self::Split,
            _ => return None,
        })
    }

    /// The number of the encoding in a file.
    pub fn code(self) -> u8 {
        self as u8
    }
}

/// State that a writer shares among all its pages.
pub struct EncoderState {
    pub sections: SectionWriter,
    pub codes: RecentCodes,
}

impl EncoderState {
    pub fn new() -> std::io::Result<Self> {
        Ok(Self { sections: SectionWriter::new()?, codes: RecentCodes::default() })
    }
}

/// Why bytes cannot be decoded. Callers that know the place of the bytes add it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeFailure(pub &'static str);

/// Bytes to decode, consumed from the front.
#[derive(Clone, Copy, Debug)]
pub struct DecodeInput<'a> {
    bytes: &'a [u8],
}

impl<'a> DecodeInput<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// The next `count` bytes.
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], DecodeFailure> {
        let (head, tail) = self.bytes.split_at_checked(count).ok_or(DecodeFailure("the encoded values end early"))?;
        self.bytes = tail;
        Ok(head)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeFailure> {
        let (head, tail) = self.bytes.split_first_chunk().ok_or(DecodeFailure("the encoded values end early"))?;
        self.bytes = tail;
        Ok(*head)
    }

    pub fn u8(&mut self) -> Result<u8, DecodeFailure> {
        Ok(u8::from_le_bytes(self.array()?))
    }

    pub fn u16(&mut self) -> Result<u16, DecodeFailure> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    pub fn u32(&mut self) -> Result<u32, DecodeFailure> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    pub fn i64(&mut self) -> Result<i64, DecodeFailure> {
        Ok(i64::from_le_bytes(self.array()?))
    }

    /// All remaining bytes.
    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.bytes)
    }

    /// Rejects bytes after the last value, since no encoder writes any.
    pub fn finish(self) -> Result<(), DecodeFailure> {
        if self.bytes.is_empty() { Ok(()) } else { Err(DecodeFailure("bytes are left over after the last value")) }
    }
}

/// Rejects values that would take more memory than a page may.
pub fn check_decoded_bytes(rows: usize, width_bytes: usize) -> Result<(), DecodeFailure> {
    match rows.checked_mul(width_bytes) {
        Some(bytes) if bytes <= DECODED_BYTES_MAX => Ok(()),
        _ => Err(DecodeFailure("the decoded values would be larger than a page may be")),
    }
}
