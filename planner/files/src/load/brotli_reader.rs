//! Decompresses Brotli strictly. Its decoder ends with the first stream, and would silently drop a second one.

use std::io::{self, BufRead, Read};

use brotli::Decompressor;

/// Compressed bytes that the decoder takes at once. Its input has a larger buffer of its own.
const INPUT_BYTES: usize = 32 << 10;

pub(super) struct BrotliReader<R: BufRead>(Decompressor<R>);

impl<R: BufRead> BrotliReader<R> {
    pub(super) fn new(input: R) -> Self {
        Self(Decompressor::new(input, INPUT_BYTES))
    }

    /// A further read after the end fails if the decoder holds bytes that it has not used.
    fn has_used_all_input(&mut self) -> io::Result<bool> {
        Ok(matches!(self.0.read(&mut [0]), Ok(0)) && self.0.get_mut().fill_buf()?.is_empty())
    }
}

impl<R: BufRead> Read for BrotliReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if out.is_empty() {
            return Ok(0);
        }

        let damaged = || io::Error::other("its Brotli stream is damaged, cut off, or followed by other bytes");
        match self.0.read(out) {
            Ok(0) if !self.has_used_all_input()? => Err(damaged()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(damaged()),
            other => other,
        }
    }
}
