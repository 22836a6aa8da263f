//! A batch: the records of one group commit, written at once, all or nothing. A batch begins at a block and is padded
//! with zeros to the next one. So no block is ever written twice, and a torn write cannot reach acknowledged records.
//! Each record is a frame of `proto`, aligned to 64 bytes, whose payload begins with the record's place.
//!
//! Layout: "Batch" in `docs/internals/format/shard.md`.

use bytes::Bytes;
use meridian_proto::frame::{self, FRAME_HEADER_BYTES};

use crate::disk::{AlignedBuffer, BLOCK_BYTES};

/// First record of each file: where the file before it ends.
pub const KIND_START: u8 = 1;
/// Empty record, whose position proves that all batches before it were synced.
pub const KIND_MARKER: u8 = 2;
/// Second record of a file: ids of the chunks that have a manifest when it is begun (8 each).
pub const KIND_CHUNKS: u8 = 9;

pub const RECORD_ALIGN_BYTES: usize = 64;
const PREFIX_BYTES: usize = 24;

/// Contents of one record that is to be written.
pub struct RecordParts {
    pub kind: u8,
    pub head: Vec<u8>,
    /// Encoded rows, written after the head.
    pub rows: Bytes,
}

impl RecordParts {
    fn aligned_bytes(&self) -> usize {
        let payload = PREFIX_BYTES + self.head.len() + self.rows.len();
        (FRAME_HEADER_BYTES + payload).next_multiple_of(RECORD_ALIGN_BYTES)
    }
}

/// Bytes that the parts take as one batch, without the padding at its end.
#[must_use]
pub fn batch_bytes(parts: &[RecordParts]) -> usize {
    parts.iter().map(RecordParts::aligned_bytes).sum()
}

/// Encodes the batch into a buffer for a direct write: the only copy of the rows on their way to the disk.
#[must_use]
pub fn encode(sequence: u64, batch_start: u32, parts: &[RecordParts]) -> AlignedBuffer {
    let total = batch_bytes(parts);
    let mut buffer = AlignedBuffer::new(total);
    let mut at = 0;
    for part in parts {
        let mut prefix = [0; PREFIX_BYTES];
        prefix[0..8].copy_from_slice(&sequence.to_le_bytes());
        prefix[8..12].copy_from_slice(&(batch_start + at as u32).to_le_bytes());
        prefix[12..16].copy_from_slice(&batch_start.to_le_bytes());
        prefix[16..20].copy_from_slice(&(total as u32).to_le_bytes());
        let header = frame::header(part.kind, &[&prefix, &part.head, &part.rows]);
        let end = at + part.aligned_bytes();
        for piece in [header.as_slice(), &prefix, &part.head, &part.rows] {
            buffer[at..at + piece.len()].copy_from_slice(piece);
            at += piece.len();
        }
        buffer[at..end].fill(0);
        at = end;
    }
    buffer[at..].fill(0);
    buffer
}

/// A valid record of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalRecord<'a> {
    pub kind: u8,
    pub position: usize,
    pub batch_start: usize,
    pub batch_bytes: usize,
    /// Without the prefix.
    pub payload: &'a [u8],
}

impl WalRecord<'_> {
    fn aligned_bytes(&self) -> usize {
        (FRAME_HEADER_BYTES + PREFIX_BYTES + self.payload.len()).next_multiple_of(RECORD_ALIGN_BYTES)
    }
}

/// Why there is no batch at a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableBatch {
    pub position: usize,
    pub reason: String,
}

/// The record at `position` of the file with this sequence. Records of an earlier life, or moved by a misdirected
/// write, are unreadable.
pub fn record_at(file: &[u8], sequence: u64, position: usize) -> Result<WalRecord<'_>, UnreadableBatch> {
    let unreadable = |reason: String| UnreadableBatch { position, reason };
    let bytes = file.get(position..).filter(|bytes| !bytes.is_empty());
    let bytes = bytes.ok_or_else(|| unreadable("the file ends".to_owned()))?;
    let frame = frame::decode(bytes).map_err(|error| unreadable(error.to_string()))?;
    let Some(prefix) = frame.payload.first_chunk::<PREFIX_BYTES>() else {
        return Err(unreadable("record without its log position".to_owned()));
    };
    let half = |at: usize| u32::from_le_bytes([prefix[at], prefix[at + 1], prefix[at + 2], prefix[at + 3]]) as usize;
    let found_sequence = prefix.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    if found_sequence != sequence || half(8) != position {
        return Err(unreadable(format!("record of file {found_sequence} at {}", half(8))));
    }
    let payload = &frame.payload[PREFIX_BYTES..];
    Ok(WalRecord { kind: frame.kind, position, batch_start: half(12), batch_bytes: half(16), payload })
}

/// Whether a record of the file's current use begins at `position`, even if the rest of it cannot be read.
#[must_use]
pub fn begins_at(file: &[u8], sequence: u64, position: usize) -> bool {
    let Some(bytes) = file.get(position..) else { return false };
    let place = bytes.get(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + PREFIX_BYTES);
    let is_here = place.is_some_and(|prefix| {
        prefix[0..8] == sequence.to_le_bytes() && prefix[8..12] == (position as u32).to_le_bytes()
    });
    is_here && frame::decode_header(bytes).is_ok()
}

/// All records of the batch that begins at `start`.
pub fn batch_at(file: &[u8], sequence: u64, start: usize) -> Result<Vec<WalRecord<'_>>, UnreadableBatch> {
    let mut found = Vec::new();
    let mut position = start;
    loop {
        let record = record_at(file, sequence, position)?;
        if record.batch_start != start {
            let reason = format!("record of the batch at {}", record.batch_start);
            return Err(UnreadableBatch { position, reason });
        }
        position += record.aligned_bytes();
        let end = start + record.batch_bytes;
        found.push(record);
        if position == end {
            return Ok(found);
        }
        if position > end {
            return Err(UnreadableBatch { position, reason: format!("record beyond the end {end} of its batch") });
        }
    }
}

/// Position of the first valid record of a batch that begins after `start`.
#[must_use]
pub fn later_batch(file: &[u8], sequence: u64, start: usize) -> Option<usize> {
    let first = (start + 1).next_multiple_of(BLOCK_BYTES);
    (first..file.len()).step_by(RECORD_ALIGN_BYTES).find(|position| {
        // A record header has a type and zeros after it, so nearly all other positions are skipped without a checksum.
        let looks_like_one = matches!(file[*position..], [_, _, _, _, kind, 0, 0, 0, ..] if kind != 0);
        looks_like_one && record_at(file, sequence, *position).is_ok_and(|record| record.batch_start > start)
    })
}

/// Position of the next batch after this one.
#[must_use]
pub fn next_start(start: usize, batch_bytes: usize) -> usize {
    (start + batch_bytes).next_multiple_of(BLOCK_BYTES)
}
