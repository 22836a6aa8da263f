//! The messages of replicas on the wire. A record travels as the log encodes it, in a frame with a checksum.

use bytes::Bytes;
use meridian_engine::CopyPart;
use meridian_engine::record::LogRecord;
use meridian_engine::replica::{AppendRecords, LogProgress, PeerMessage};
use meridian_engine::wal::header::WAL_FORMAT_VERSION;
use meridian_proto::replicas::LogPosition;
use meridian_proto::wire::copy_part::Part;
use meridian_proto::wire::replica_message::Body;
use meridian_proto::{ChunkId, Epoch, Lsn, Rejection, SegmentId, frame, wire};

/// Type of the frame around a copy's manifest.
const KIND_MANIFEST: u8 = 1;

pub fn encode(chunk: ChunkId, message: &PeerMessage) -> wire::ReplicaMessage {
    let end = |end: &LogPosition| wire::EpochEnd { epoch: end.epoch.0, lsn: end.lsn.0 };
    let body = match message {
        PeerMessage::Append(append) => Body::Append(wire::ReplicaAppend {
            epoch_ends: append.epoch_ends.iter().map(end).collect(),
            acknowledged: append.acknowledged.0,
            previous: append.previous.0,
            records: append.records.iter().map(encode_record).collect(),
        }),
        PeerMessage::Progress(progress) => Body::Progress(wire::ReplicaProgress {
            durable: progress.durable.0,
            acknowledged: progress.acknowledged.0,
            gap_after: progress.gap_after.map(u64::from),
        }),
        PeerMessage::Missing(_) => Body::Missing(true),
        PeerMessage::Ahead(_) => Body::Ahead(true),
    };
    wire::ReplicaMessage { chunk: chunk.0, epoch: message.epoch().0, body: Some(body) }
}

pub fn decode(message: wire::ReplicaMessage) -> Result<PeerMessage, Rejection> {
    let epoch = Epoch(message.epoch);
    let end = |end: &wire::EpochEnd| LogPosition { epoch: Epoch(end.epoch), lsn: Lsn(end.lsn) };
    Ok(match message.body.ok_or_else(|| Rejection::Protocol("an empty message of a replica".to_owned()))? {
        Body::Append(append) => PeerMessage::Append(AppendRecords {
            epoch,
            epoch_ends: append.epoch_ends.iter().map(end).collect(),
            acknowledged: Lsn(append.acknowledged),
            previous: Lsn(append.previous),
            records: append.records.iter().map(|bytes| decode_record(bytes)).collect::<Result<_, _>>()?,
        }),
        Body::Progress(progress) => PeerMessage::Progress(LogProgress {
            epoch,
            durable: Lsn(progress.durable),
            acknowledged: Lsn(progress.acknowledged),
            gap_after: progress.gap_after.map(Lsn),
        }),
        Body::Missing(_) => PeerMessage::Missing(epoch),
        Body::Ahead(_) => PeerMessage::Ahead(epoch),
    })
}

pub fn encode_part(part: CopyPart) -> Result<Part, Rejection> {
    Ok(match part {
        CopyPart::Segment { segment, contents, is_last } => {
            Part::Segment(wire::SegmentPart { segment: segment.0, contents, is_last })
        }
        CopyPart::Manifest(bytes) if bytes.len() > frame::FRAME_PAYLOAD_BYTES_MAX => {
            return Err(Rejection::Memory("the manifest is too long until its deleted rows are purged".to_owned()));
        }
        CopyPart::Manifest(bytes) => {
            let mut framed = Vec::new();
            frame::encode(KIND_MANIFEST, &bytes, &mut framed);
            Part::Manifest(framed)
        }
    })
}

pub fn decode_part(part: wire::CopyPart) -> Result<CopyPart, Rejection> {
    match part.part {
        Some(Part::Segment(wire::SegmentPart { segment, contents, is_last })) => {
            Ok(CopyPart::Segment { segment: SegmentId(segment), contents, is_last })
        }
        Some(Part::Manifest(framed)) => Ok(CopyPart::Manifest(Bytes::copy_from_slice(unframe(&framed)?.payload))),
        Some(Part::Start(_)) | None => Err(Rejection::Protocol("a part of a chunk copy has no contents".to_owned())),
    }
}

fn encode_record(record: &LogRecord) -> Bytes {
    let (head, rows) = record.encode();
    let header = frame::header(record.kind(), &[&head[..], &rows[..]]);
    [&header[..], &head[..], &rows[..]].concat().into()
}

fn decode_record(bytes: &[u8]) -> Result<LogRecord, Rejection> {
    let frame = unframe(bytes)?;
    LogRecord::decode(WAL_FORMAT_VERSION, frame.kind, frame.payload).map_err(Rejection::Protocol)
}

fn unframe(bytes: &[u8]) -> Result<frame::RecordFrame<'_>, Rejection> {
    frame::decode(bytes).map_err(|error| Rejection::Protocol(format!("a message was corrupted in transit: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_arrives_unchanged_or_is_rejected() {
        let body = meridian_engine::record::RecordBody::Compression(None);
        let record = LogRecord { chunk: ChunkId(7), epoch: Epoch(2), lsn: Lsn(4), acknowledged: Lsn(3), body };
        let bytes = encode_record(&record);
        assert_eq!(decode_record(&bytes), Ok(record));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_record(&damaged).is_err(), "bit {bit}");
        }
    }
}
