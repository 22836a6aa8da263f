//! The frame of a page: one column of one row group. Its null mask and its values are each compressed with zstd where
//! that saves enough. Its checksum also covers the place where the page belongs.
//!
//! Layout: "Pages" in `docs/internals/format/segment.md`.

use std::borrow::Cow;
use std::sync::Arc;

use meridian_proto::ids::{ChunkId, SegmentId};
use zstd::bulk::Compressor;

use super::encoding::section::{self, ZSTD_LEVEL, ZSTD_SAVES_PART, compress_if_smaller};
use super::encoding::{DECODED_BYTES_MAX, DecodeFailure, DecodeInput, PageEncoding};

/// Bytes before the null mask.
pub const PAGE_HEADER_BYTES: usize = 20;
/// Bytes of the checksum at the end.
pub const PAGE_CHECKSUM_BYTES: usize = 4;

/// Least size of values that are compressed as a whole: shorter ones save too little for the time that a reader needs.
const COMPRESSED_BYTES_MIN: usize = 2048;
/// Values that can be read in part must shrink by 1 / 4 to be compressed, since compressed values are read as a whole.
const PART_SAVES_PART: usize = 4;

const NULLS: u8 = 1;
const MASK_ZSTD: u8 = 2;
const VALUES_ZSTD: u8 = 4;

/// How zstd may compress the values of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZstdMode {
    /// Not at all: the encoding has left no redundancy.
    No,
    /// Only for a large saving: blocks can be read separately as long as they are not compressed.
    Blocks,
    Whole,
}

/// Compresses the parts of pages. Each writer has one framer, whose context is reused.
pub struct PageFramer {
    compressor: Compressor<'static>,
    compressed: Vec<u8>,
}

impl PageFramer {
    pub fn new() -> std::io::Result<Self> {
        Ok(Self { compressor: Compressor::new(ZSTD_LEVEL)?, compressed: Vec::new() })
    }

    /// Appends a page without checksum. `mask` is empty when no row is NULL.
    pub fn frame(
        &mut self,
        (encoding, may_squeeze): (PageEncoding, ZstdMode),
        rows: usize,
        mask: &[u8],
        values: &[u8],
        out: &mut Vec<u8>,
    ) {
        let start = out.len();
        let mut flags = if mask.is_empty() { 0 } else { NULLS };
        out.resize(start + PAGE_HEADER_BYTES, 0);
        if self.append_compressed(mask, ZSTD_SAVES_PART, out) {
            flags |= MASK_ZSTD;
        }
        let mask_end = out.len();
        let saves_part = match may_squeeze {
            ZstdMode::Blocks => PART_SAVES_PART,
            ZstdMode::No | ZstdMode::Whole => ZSTD_SAVES_PART,
        };
        if may_squeeze == ZstdMode::No || values.len() < COMPRESSED_BYTES_MIN {
            out.extend_from_slice(values);
        } else if self.append_compressed(values, saves_part, out) {
            flags |= VALUES_ZSTD;
        }
        let lengths = [rows, mask_end - start - PAGE_HEADER_BYTES, out.len() - mask_end, values.len()];
        let header = &mut out[start..start + PAGE_HEADER_BYTES];
        header[0] = encoding.code();
        header[1] = flags;
        for (field, length) in header[4..].as_chunks_mut::<4>().0.iter_mut().zip(lengths) {
            *field = u32::try_from(length).expect("a page is far below 4 GiB").to_le_bytes();
        }
    }

    /// Appends the part, compressed where that saves enough; returns whether it is compressed.
    fn append_compressed(&mut self, part: &[u8], saves_part: usize, out: &mut Vec<u8>) -> bool {
        let stored = compress_if_smaller(&mut self.compressor, &mut self.compressed, part, saves_part);
        out.extend_from_slice(stored);
        stored.len() < part.len()
    }
}

/// Checksum of a page, which also covers its position.
pub fn checksum(chunk: ChunkId, segment: SegmentId, offset: u64, page: &[u8]) -> u32 {
    let mut place = [0; 24];
    place[..8].copy_from_slice(&chunk.0.to_le_bytes());
    place[8..16].copy_from_slice(&segment.0.to_le_bytes());
    place[16..].copy_from_slice(&offset.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&place), page)
}

/// A page's parts, decompressed but still encoded.
#[derive(Debug)]
pub struct PageParts<'a> {
    pub encoding: PageEncoding,
    pub mask: Option<Vec<u8>>,
    pub values: Cow<'a, [u8]>,
}

/// A page's parts, whose values may still have zstd.
struct StoredParts<'a> {
    encoding: PageEncoding,
    mask: Option<Vec<u8>>,
    values: &'a [u8],
    has_zstd: bool,
    /// The size of the values without zstd.
    values_raw: usize,
}

/// Takes a page apart, which must have `rows` rows and at most `values_max` bytes of values.
pub fn unframe<'a>(page: &'a [u8], rows: usize, values_max: usize) -> Result<PageParts<'a>, DecodeFailure> {
    let StoredParts { encoding, mask, values, has_zstd, values_raw } = split(page, rows, values_max)?;
    Ok(PageParts { encoding, mask, values: part(values, has_zstd, values_raw)? })
}

fn split(page: &[u8], rows: usize, values_max: usize) -> Result<StoredParts<'_>, DecodeFailure> {
    let mut input = DecodeInput::new(page);
    let [code, flags, zero_a, zero_b] = input.array::<4>()?;
    let encoding = PageEncoding::from_code(code).ok_or(DecodeFailure("the page's encoding is unknown"))?;
    if flags & !(NULLS | MASK_ZSTD | VALUES_ZSTD) != 0 || [zero_a, zero_b] != [0; 2] {
        return Err(DecodeFailure("the page's header has unknown flags"));
    }
    if input.u32()? as usize != rows {
        return Err(DecodeFailure("the page has another number of rows than its row group"));
    }
    let (mask_bytes, value_bytes) = (input.u32()? as usize, input.u32()? as usize);
    let values_raw = input.u32()? as usize;
    if values_raw > values_max.min(DECODED_BYTES_MAX) {
        return Err(DecodeFailure("the page's values are larger than they can be"));
    }
    let mask = input.take(mask_bytes)?;
    let mask = match flags & NULLS {
        0 if mask_bytes == 0 => None,
        0 => return Err(DecodeFailure("the page has a null mask that its header does not mention")),
        _ => Some(part(mask, flags & MASK_ZSTD != 0, rows.div_ceil(8))?.into_owned()),
    };
    let values = input.take(value_bytes)?;
    input.finish()?;
    Ok(StoredParts { encoding, mask, values, has_zstd: flags & VALUES_ZSTD != 0, values_raw })
}

/// The size of a page's values before zstd, by its header alone.
pub fn value_bytes(page: &[u8]) -> usize {
    page.get(16..).and_then(<[u8]>::first_chunk).map_or(0, |bytes| u32::from_le_bytes(*bytes) as usize)
}

pub fn has_zstd(page: &[u8]) -> bool {
    page.get(1).is_some_and(|flags| flags & (MASK_ZSTD | VALUES_ZSTD) != 0)
}

/// The same page without zstd, so that it can be read in parts.
pub fn decompressed(page: &[u8], rows: usize) -> Result<Arc<[u8]>, DecodeFailure> {
    let StoredParts { mask, values, has_zstd, values_raw, .. } = split(page, rows, DECODED_BYTES_MAX)?;
    let mask = mask.unwrap_or_default();
    let lengths = [rows, mask.len(), values_raw, values_raw].map(|length| (length as u32).to_le_bytes());
    let head = [&[page[0], page[1] & NULLS, 0, 0], lengths.as_flattened(), &mask].concat();

    // The values go straight to their place: fresh memory for a copy of megabytes costs as much as zstd does.
    let mut whole: Arc<[u8]> = std::iter::repeat_n(0, head.len() + values_raw).collect();
    let (head_place, values_place) = Arc::make_mut(&mut whole).split_at_mut(head.len());
    head_place.copy_from_slice(&head);
    if has_zstd {
        section::expand_into(values, values_place)?;
    } else {
        values_place.copy_from_slice(&part(values, false, values_raw)?);
    }
    Ok(whole)
}

/// One part of a page, which has `raw` bytes when decompressed.
fn part<'a>(stored: &'a [u8], zstd: bool, raw: usize) -> Result<Cow<'a, [u8]>, DecodeFailure> {
    match zstd {
        true => section::expand(stored, raw).map(Cow::Owned),
        false if stored.len() == raw => Ok(Cow::Borrowed(stored)),
        false => Err(DecodeFailure("a part of the page has another length than its header says")),
    }
}
