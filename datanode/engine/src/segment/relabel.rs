//! Passes the bytes of a segment file on, checks every checksum on the way, and gives the file another identity.
//! Nothing is decoded, and nothing moves.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;

use meridian_proto::{ChunkId, ClusterId, SchemaVersion, SegmentId, TableId};

use super::footer::{ArchivedFooterPage, ArchivedFooterPlace, SegmentFooter};
use super::format::{HEADER_BYTES, SegmentHeader, SegmentTrailer, TRAILER_BYTES};
use super::page::{self, PAGE_CHECKSUM_BYTES};
use super::reader::SegmentExpectation;
use crate::disk::BLOCK_BYTES;
use crate::error::EngineError;

/// The place of a file in another chunk.
#[derive(Clone, Copy, Debug)]
pub struct SegmentLabel {
    pub cluster: ClusterId,
    pub table: TableId,
    pub chunk: ChunkId,
    pub segment: SegmentId,
}

pub struct SegmentRelabeler {
    path: PathBuf,
    source: SegmentHeader,
    target: Option<SegmentLabel>,
    trailer: SegmentTrailer,
    file_bytes: u64,
    /// Pages and bundles that are not checked yet, in order.
    pages: VecDeque<Range<u64>>,
    /// Bytes that were taken and not passed on yet, from `position` on.
    held: Vec<u8>,
    position: u64,
}

impl SegmentRelabeler {
    /// `tail` has the file's last bytes, from its footer on. Without a `target` the file is only checked.
    pub fn try_new(
        path: PathBuf,
        source: SegmentExpectation,
        target: Option<SegmentLabel>,
        (tail, file_bytes): (&[u8], u64),
    ) -> Result<Self, EngineError> {
        let trailer = trailer_of(&path, source, tail, file_bytes)?;
        let damage = |reason: &str| EngineError::corruption(&path, trailer.footer_offset, reason);
        let is_in_place = trailer.footer_offset + tail.len() as u64 == file_bytes;
        let footer = tail.get(..trailer.footer_bytes).filter(|_| is_in_place).ok_or_else(|| damage("no footer"))?;
        if page::checksum(source.chunk, source.segment, trailer.footer_offset, footer) != trailer.footer_checksum {
            return Err(damage("footer checksum mismatch"));
        }
        let source = header_of(source, tail);
        let footer = SegmentFooter::decode(footer, source.version, trailer.footer_offset);
        let pages = pages_of(&footer.map_err(|reason| damage(&reason))?);
        if pages.windows(2).any(|pair| pair[0].end > pair[1].start) {
            return Err(damage("two pages overlap"));
        }
        let pages = pages.into();
        Ok(Self { path, source, target, trailer, file_bytes, pages, held: Vec::new(), position: 0 })
    }

    /// The offset of the footer, from the last bytes of a file.
    pub fn footer_offset(
        path: &std::path::Path,
        source: SegmentExpectation,
        (end, file_bytes): (&[u8], u64),
    ) -> Result<u64, EngineError> {
        trailer_of(path, source, end, file_bytes).map(|trailer| trailer.footer_offset)
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.position == self.file_bytes
    }

    /// Takes the next bytes of the file. Returns the whole blocks that are finished, which may be none.
    pub fn pass(&mut self, bytes: &[u8]) -> Result<Vec<u8>, EngineError> {
        let had_header = self.position + self.held.len() as u64 >= HEADER_BYTES as u64;
        self.held.extend_from_slice(bytes);
        let end = self.position + self.held.len() as u64;
        if end > self.file_bytes {
            return Err(EngineError::corruption(&self.path, self.file_bytes, "the file is too long"));
        }
        if !had_header && end >= HEADER_BYTES as u64 {
            self.pass_header()?;
        }
        while let Some(page) = self.pages.pop_front_if(|page| page.end <= end) {
            self.pass_page(page)?;
        }
        let finished = if end == self.file_bytes {
            self.pass_tail()?;
            self.held.len()
        } else {
            let open = self.pages.front().map_or(self.trailer.footer_offset, |page| page.start).min(end);
            (open - self.position) as usize / BLOCK_BYTES * BLOCK_BYTES
        };
        self.position += finished as u64;
        let rest = self.held.split_off(finished);
        Ok(std::mem::replace(&mut self.held, rest))
    }

    fn pass_header(&mut self) -> Result<(), EngineError> {
        let header = SegmentHeader::decode(&self.path, &self.held)?;
        if (header.cluster, header.chunk, header.segment)
            != (self.source.cluster, self.source.chunk, self.source.segment)
        {
            return Err(EngineError::corruption(&self.path, 0, "this is another segment"));
        }
        if header.version != self.source.version {
            return Err(EngineError::corruption(&self.path, 0, "header and trailer have different format versions"));
        }
        if let Some(SegmentLabel { cluster, table, chunk, segment }) = self.target {
            self.held[..HEADER_BYTES]
                .copy_from_slice(&SegmentHeader { cluster, table, chunk, segment, ..header }.encode());
        }
        Ok(())
    }

    fn pass_page(&mut self, page: Range<u64>) -> Result<(), EngineError> {
        let bytes = &mut self.held[(page.start - self.position) as usize..(page.end - self.position) as usize];
        let (contents, stored) = bytes.split_at_mut(bytes.len() - PAGE_CHECKSUM_BYTES);
        let checksum = |chunk, segment| page::checksum(chunk, segment, page.start, contents).to_le_bytes();
        if *stored != checksum(self.source.chunk, self.source.segment) {
            return Err(EngineError::corruption(&self.path, page.start, "page checksum mismatch"));
        }
        if let Some(target) = self.target {
            stored.copy_from_slice(&checksum(target.chunk, target.segment));
        }
        Ok(())
    }

    fn pass_tail(&mut self) -> Result<(), EngineError> {
        let SegmentTrailer { footer_offset, footer_bytes, footer_checksum } = self.trailer;
        let (trailer_at, trailer_offset) = (self.held.len() - TRAILER_BYTES, self.file_bytes - TRAILER_BYTES as u64);
        let footer = &self.held[(footer_offset - self.position) as usize..][..footer_bytes];
        let checksum = |chunk, segment| page::checksum(chunk, segment, footer_offset, footer);
        let trailer = SegmentTrailer::decode(&self.path, &self.source, trailer_offset, &self.held[trailer_at..])?;
        if trailer != self.trailer || checksum(self.source.chunk, self.source.segment) != footer_checksum {
            return Err(EngineError::corruption(&self.path, footer_offset, "footer checksum mismatch"));
        }
        if let Some(SegmentLabel { chunk, segment, .. }) = self.target {
            let trailer = SegmentTrailer { footer_checksum: checksum(chunk, segment), ..trailer };
            self.held[trailer_at..]
                .copy_from_slice(&trailer.encode(&SegmentHeader { chunk, segment, ..self.source }, trailer_offset));
        }
        Ok(())
    }
}

/// A header with the fields that checksums depend on, for a file that has this `end`.
fn header_of(SegmentExpectation { cluster, chunk, segment }: SegmentExpectation, end: &[u8]) -> SegmentHeader {
    SegmentHeader {
        version: SegmentTrailer::version(end),
        cluster,
        chunk,
        segment,
        table: TableId(0),
        schema_version: SchemaVersion(0),
    }
}

fn trailer_of(
    path: &std::path::Path,
    source: SegmentExpectation,
    end: &[u8],
    file_bytes: u64,
) -> Result<SegmentTrailer, EngineError> {
    let offset = file_bytes.saturating_sub(TRAILER_BYTES as u64);
    SegmentTrailer::decode(path, &header_of(source, end), offset, &end[end.len().saturating_sub(TRAILER_BYTES)..])
}

/// The places of all bytes that end with a checksum, in order.
fn pages_of(footer: &SegmentFooter) -> Vec<Range<u64>> {
    let range = |offset: u64, bytes: u32| offset..offset + u64::from(bytes);
    let of_page = |page: &ArchivedFooterPage| range(page.offset.into(), page.bytes.into());
    let of_bundle = |place: &ArchivedFooterPlace| range(place.offset.into(), place.bytes.into());
    let mut pages = Vec::new();
    for (number, group) in footer.get().row_groups.iter().enumerate() {
        pages.extend(
            group.pages.iter().chain(group.commits.as_ref().and_then(|commits| commits.page.as_ref())).map(of_page),
        );
        if let Some(blocks) = footer.series_blocks(number) {
            pages.extend(blocks.columns.iter().map(|column| &column.place).chain([&blocks.directory]).map(of_bundle));
        }
    }
    pages.extend(footer.filters().iter().flat_map(|filters| filters.places.iter()).map(of_bundle));
    pages.sort_unstable_by_key(|page| page.start);
    pages
}
