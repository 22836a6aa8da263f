//! Parts of a page that are compressed separately, so that the parts beside them can stay uncompressed.
//!
//! ```text
//! offset  size  field
//!      0     4  bytes r before zstd
//!      4     4  bytes s as stored; s = r: not compressed
//!      8     s  the bytes, or a zstd frame of them
//! ```

use std::borrow::Cow;
use std::cell::RefCell;

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::WriteBuf;

use super::{DECODED_BYTES_MAX, DecodeFailure, DecodeInput};

/// Least size of a section that is compressed: for smaller ones zstd's own header takes what is saved.
const ZSTD_BYTES_MIN: usize = 48;
/// Compression must save 1 / 10 of the bytes. Otherwise they stay uncompressed, and reading them back costs nothing.
pub const ZSTD_SAVES_PART: usize = 10;
/// Level of zstd. Measured: 1 is as small as 3 on bit-packed values and twice as fast.
pub const ZSTD_LEVEL: i32 = 1;

/// Writes sections. Each writer has one, whose context is reused.
pub struct SectionWriter {
    compressor: Compressor<'static>,
    compressed: Vec<u8>,
}

impl SectionWriter {
    pub fn new() -> std::io::Result<Self> {
        Ok(Self { compressor: Compressor::new(ZSTD_LEVEL)?, compressed: Vec::new() })
    }

    /// Appends a section of bytes.
    pub fn write(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        let stored = compress_if_smaller(&mut self.compressor, &mut self.compressed, bytes, ZSTD_SAVES_PART);
        for length in [bytes.len(), stored.len()] {
            out.extend_from_slice(&u32::try_from(length).expect("a page is far below 4 GiB").to_le_bytes());
        }
        out.extend_from_slice(stored);
    }
}

/// The bytes, compressed if that saves at least 1 / `saves_part` of them.
pub fn compress_if_smaller<'a>(
    compressor: &mut Compressor<'_>,
    buffer: &'a mut Vec<u8>,
    bytes: &'a [u8],
    saves_part: usize,
) -> &'a [u8] {
    if bytes.len() >= ZSTD_BYTES_MIN {
        buffer.clear();
        buffer.reserve(zstd::zstd_safe::compress_bound(bytes.len()));
        if let Ok(length) = compressor.compress_to_buffer(bytes, buffer)
            && length <= bytes.len() - bytes.len() / saves_part
        {
            return buffer;
        }
    }
    bytes
}

thread_local! {
    /// One decompressor for all reads of a thread: a context takes 94 KiB, and a shard has hundreds of segments open.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Reads a section of at most `bytes_max` bytes.
pub fn read<'a>(input: &mut DecodeInput<'a>, bytes_max: usize) -> Result<Cow<'a, [u8]>, DecodeFailure> {
    let (raw, stored) = (input.u32()? as usize, input.u32()? as usize);
    if raw > bytes_max.min(DECODED_BYTES_MAX) || stored > raw {
        return Err(DecodeFailure("a section of the page is larger than it can be"));
    }
    let stored = input.take(stored)?;
    if stored.len() == raw {
        return Ok(Cow::Borrowed(stored));
    }
    expand(stored, raw).map(Cow::Owned)
}

/// Decompresses a frame to `raw` bytes, a size that the caller has checked.
pub fn expand(frame: &[u8], raw: usize) -> Result<Vec<u8>, DecodeFailure> {
    let mut bytes = Vec::with_capacity(raw);
    decompress(frame, &mut bytes, raw)?;
    Ok(bytes)
}

/// Decompresses a frame that must fill these bytes.
pub fn expand_into(frame: &[u8], bytes: &mut [u8]) -> Result<(), DecodeFailure> {
    let raw = bytes.len();
    decompress(frame, bytes, raw)
}

fn decompress(frame: &[u8], bytes: &mut (impl WriteBuf + ?Sized), raw: usize) -> Result<(), DecodeFailure> {
    match DECOMPRESSOR.with_borrow_mut(|decompressor| decompressor.decompress_to_buffer(frame, bytes)) {
        Ok(length) if length == raw => Ok(()),
        _ => Err(DecodeFailure("a part of the page does not decompress")),
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn check(bytes: &[u8]) -> usize {
        let mut out = Vec::new();
        SectionWriter::new().unwrap().write(bytes, &mut out);
        let mut input = DecodeInput::new(&out);
        assert_eq!(read(&mut input, bytes.len()).unwrap(), bytes);
        input.finish().unwrap();
        out.len()
    }

    #[test]
    fn incompressible_bytes_are_stored_raw() {
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(2);
        let noise: Vec<u8> = (0..1000).map(|_| random.random()).collect();
        assert_eq!(check(&noise), 1008);
        assert_eq!(check(&[]), 8);
        assert!(check(&[7; 1000]) < 40);
    }

    #[test]
    fn oversized_section_is_rejected_before_decompression() {
        let mut out = Vec::new();
        SectionWriter::new().unwrap().write(&[7; 1000], &mut out);
        assert!(read(&mut DecodeInput::new(&out), 999).is_err());
    }
}
