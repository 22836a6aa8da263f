//! The frame of a segment file: the header block at its start and the trailer at its end. Their outermost fields keep
//! their places in every later version, so that an old release can report the version of a newer file.
//!
//! Layout: "Header block" and "Trailer" in `docs/internals/format/segment.md`.

use std::path::Path;

use meridian_proto::ids::{ChunkId, ClusterId, SchemaVersion, SegmentId, TableId};

use super::{SEGMENT_VERSION, UNFILTERED_VERSION, page};
use crate::error::EngineError;

/// Bytes before the first page.
pub const HEADER_BYTES: usize = 4096;
pub const TRAILER_BYTES: usize = 32;

const HEADER_MAGIC: &[u8; 8] = b"MRDNSEGM";
const TRAILER_MAGIC: &[u8; 8] = b"MRDNSEGE";
const HEADER_FIELDS_BYTES: usize = 64;

/// Identity of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// Version of the format, from [`UNFILTERED_VERSION`] to [`SEGMENT_VERSION`].
    pub version: u32,
    pub cluster: ClusterId,
    pub chunk: ChunkId,
    pub segment: SegmentId,
    pub table: TableId,
    pub schema_version: SchemaVersion,
}

/// Position of the footer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentTrailer {
    pub footer_offset: u64,
    pub footer_bytes: usize,
    pub footer_checksum: u32,
}

impl SegmentHeader {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        bytes.extend_from_slice(HEADER_MAGIC);
        bytes.extend_from_slice(&self.version.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&self.cluster.0.to_le_bytes());
        bytes.extend_from_slice(&self.chunk.0.to_le_bytes());
        bytes.extend_from_slice(&self.segment.0.to_le_bytes());
        bytes.extend_from_slice(&self.table.0.to_le_bytes());
        bytes.extend_from_slice(&self.schema_version.0.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        bytes.resize(HEADER_BYTES, 0);
        bytes
    }

    /// Reads the header. A newer version is rejected with its number.
    pub fn decode(path: &Path, bytes: &[u8]) -> Result<Self, EngineError> {
        let corrupt = |reason: &str| EngineError::corruption(path, 0, reason);
        let fields =
            bytes.first_chunk::<HEADER_FIELDS_BYTES>().ok_or_else(|| corrupt("the file ends in its header"))?;
        if fields[..8] != *HEADER_MAGIC {
            return Err(corrupt("this is not a segment file"));
        }
        // Before the version: a rotten version is damage, not a newer release.
        if crc32c::crc32c(&fields[..60]) != u32_at(fields, 60) {
            return Err(corrupt("header checksum mismatch"));
        }
        Ok(Self {
            version: checked_version(path, u32_at(fields, 8))?,
            cluster: ClusterId(u128::from(u64_at(fields, 16)) | u128::from(u64_at(fields, 24)) << 64),
            chunk: ChunkId(u64_at(fields, 32)),
            segment: SegmentId(u64_at(fields, 40)),
            table: TableId(u32_at(fields, 48)),
            schema_version: SchemaVersion(u32_at(fields, 52)),
        })
    }
}

fn checked_version(path: &Path, version: u32) -> Result<u32, EngineError> {
    match version {
        UNFILTERED_VERSION..=SEGMENT_VERSION => Ok(version),
        ..UNFILTERED_VERSION => Err(EngineError::corruption(path, 8, format!("no release wrote version {version}"))),
        found => Err(EngineError::NewerFormat { path: path.to_owned(), found, known: SEGMENT_VERSION }),
    }
}

impl SegmentTrailer {
    /// The trailer's bytes. Their checksum covers the position `offset` of the trailer.
    pub fn encode(&self, header: &SegmentHeader, offset: u64) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(TRAILER_BYTES);
        bytes.extend_from_slice(&self.footer_offset.to_le_bytes());
        let footer_bytes = u32::try_from(self.footer_bytes).expect("a footer is far below 4 GiB");
        bytes.extend_from_slice(&footer_bytes.to_le_bytes());
        bytes.extend_from_slice(&self.footer_checksum.to_le_bytes());
        bytes.extend_from_slice(&header.version.to_le_bytes());
        let checksum = page::checksum(header.chunk, header.segment, offset, &bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes.extend_from_slice(TRAILER_MAGIC);
        bytes
    }

    /// The version that the last bytes of a file name, within the known ones. [`Self::decode`] checks it.
    pub fn version(bytes: &[u8]) -> u32 {
        let named = bytes.last_chunk::<TRAILER_BYTES>().map_or(0, |fields| u32_at(fields, 16));
        named.clamp(UNFILTERED_VERSION, SEGMENT_VERSION)
    }

    /// Reads the trailer that lies at `offset` and ends the file.
    pub fn decode(path: &Path, header: &SegmentHeader, offset: u64, bytes: &[u8]) -> Result<Self, EngineError> {
        let corrupt = |reason: &str| EngineError::corruption(path, offset, reason);
        let fields = bytes.first_chunk::<TRAILER_BYTES>().ok_or_else(|| corrupt("the file ends in its trailer"))?;
        if fields[24..] != *TRAILER_MAGIC {
            return Err(corrupt("the trailer is missing: the file is cut off or damaged"));
        }
        if page::checksum(header.chunk, header.segment, offset, &fields[..20]) != u32_at(fields, 20) {
            return Err(corrupt("trailer checksum mismatch"));
        }
        if u32_at(fields, 16) != header.version {
            return Err(corrupt("header and trailer have different format versions"));
        }
        let trailer = Self {
            footer_offset: u64_at(fields, 0),
            footer_bytes: u32_at(fields, 8) as usize,
            footer_checksum: u32_at(fields, 12),
        };
        let end = trailer.footer_offset.checked_add(trailer.footer_bytes as u64);
        if trailer.footer_offset < HEADER_BYTES as u64 || end.is_none_or(|end| end > offset) {
            return Err(corrupt("the footer lies outside the file"));
        }
        Ok(trailer)
    }
}

fn u32_at<const N: usize>(bytes: &[u8; N], at: usize) -> u32 {
    let mut field = [0; 4];
    field.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(field)
}

fn u64_at<const N: usize>(bytes: &[u8; N], at: usize) -> u64 {
    let mut field = [0; 8];
    field.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(field)
}
