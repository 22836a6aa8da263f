//! One entry of a chunk's log, and its binary form within a WAL record.
//!
//! ```text
//! offset  size  field (all little endian)
//!      0     8  chunk
//!      8     8  epoch
//!     16     8  LSN; records that belong to this replica alone (spec, epoch, removed) carry that of the last record
//!     24     -  body, by type
//!
//! rows:      0 producer, 8 sequence, 16 low water, 24 snapshot, 32 commit timestamp or holder, 40 row count,
//!            48 piece (4), 52 command (4), 56 schema version (4), 60 mode (1: 1 committed, 2 staged),
//!            61 whether rows are deleted (1), 62 number n of sequences below the low water that are open (2),
//!            64 those (8 n), deleted rows, then rows as on the wire
//! deleted:   0 least time, 8 greatest time (less than the least: any time), 16 number of hashes (2^64-1: all rows of
//!            the time range), 24 the hashes (16 each)
//! decision:  0 producer, 8 sequence, 16 commit timestamp (0: aborted), 24 row count, 32 participants (8 each)
//! resolve:   0 producer, 8 sequence, 16 commit timestamp (0: aborted)
//! undo:      0 producer, 8 sequence, 16 first command that is taken back (4)
//! spec:      SpecV1 (rkyv)
//! epoch, removed: empty
//! ```

use std::sync::Arc;

use meridian_proto::schema::TableSchema;
use meridian_proto::{ChunkId, CommandId, Epoch, Lsn, ProducerId, SchemaVersion, Sequence, TableId, TransactionId, Ts};

use crate::deletion::DeletedRows;
use crate::scan::SortKey;
use crate::settled::Settled;
use crate::stored;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub lsn: Lsn,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// A batch of rows; the rows follow the body.
    Rows(RowsBody),
    /// The holder's decision on a transaction.
    Decision(DecisionBody),
    /// The holder's decision, as a participant learned it; `None`: aborted.
    Resolve { transaction: TransactionId, commit: Option<Ts> },
    /// Discards everything that the transaction staged from this command on.
    Undo { transaction: TransactionId, from: CommandId },
    /// Creates the chunk here, or changes its schema, so that recovery needs no catalog.
    Spec(Box<SpecBody>),
    /// Begins a new epoch: requests of older epochs are refused from now on.
    Epoch,
    /// The chunk was removed.
    Removed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowsBody {
    pub transaction: TransactionId,
    pub settled: Settled,
    pub piece: u32,
    pub command: CommandId,
    pub snapshot: Ts,
    pub schema_version: SchemaVersion,
    pub row_count: u64,
    pub standing: Standing,
    /// Rows that this write deletes, as the statement saw them at its snapshot.
    pub deleted: Option<Arc<DeletedRows>>,
}

/// Condition under which a batch of rows becomes visible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Committed in one phase, with this timestamp.
    Committed(Ts),
    /// Staged until the chunk `holder` has decided.
    Staged { holder: ChunkId },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecisionBody {
    pub transaction: TransactionId,
    /// `None`: aborted.
    pub commit: Option<Ts>,
    /// Rows staged at the holder.
    pub row_count: u64,
    pub participants: Vec<ChunkId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpecBody {
    pub table: TableId,
    pub schema: TableSchema,
    pub sort: SortKey,
}

/// Record types within the WAL. 1 and 2 are the WAL's own.
pub const KIND_ROWS: u8 = 3;
pub const KIND_DECISION: u8 = 4;
pub const KIND_RESOLVE: u8 = 5;
pub const KIND_SPEC: u8 = 6;
pub const KIND_EPOCH: u8 = 7;
pub const KIND_REMOVED: u8 = 8;
// 9 belongs to the WAL itself, too.
pub const KIND_UNDO: u8 = 10;

const MODE_COMMITTED: u8 = 1;
const MODE_STAGED: u8 = 2;
/// Bytes of a rows record before the rows, when it lists no open sequence.
const ROWS_HEAD_BYTES: usize = 24 + 64;

impl LogRecord {
    #[must_use]
    pub fn kind(&self) -> u8 {
        match self.body {
            Body::Rows(_) => KIND_ROWS,
            Body::Decision(_) => KIND_DECISION,
            Body::Resolve { .. } => KIND_RESOLVE,
            Body::Spec(_) => KIND_SPEC,
            Body::Epoch => KIND_EPOCH,
            Body::Removed => KIND_REMOVED,
            Body::Undo { .. } => KIND_UNDO,
        }
    }

    /// Whether the record has a position of its own in the chunk's replicated log.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        matches!(self.body, Body::Rows(_) | Body::Decision(_) | Body::Resolve { .. } | Body::Undo { .. })
    }

    /// The record without its rows, which follow it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(ROWS_HEAD_BYTES);
        put(&mut bytes, &[self.chunk.0, self.epoch.0, self.lsn.0]);
        match &self.body {
            Body::Rows(rows) => rows.encode(&mut bytes),
            Body::Decision(decision) => {
                put_transaction(&mut bytes, decision.transaction);
                put(&mut bytes, &[decision.commit.unwrap_or_default().0, decision.row_count]);
                decision.participants.iter().for_each(|chunk| put(&mut bytes, &[chunk.0]));
            }
            Body::Resolve { transaction, commit } => {
                put_transaction(&mut bytes, *transaction);
                put(&mut bytes, &[commit.unwrap_or_default().0]);
            }
            Body::Undo { transaction, from } => {
                put_transaction(&mut bytes, *transaction);
                bytes.extend_from_slice(&from.0.to_le_bytes());
            }
            Body::Spec(spec) => {
                let stored =
                    stored::SpecV1 { table: spec.table.0, schema: (&spec.schema).into(), sort: (&spec.sort).into() };
                bytes.extend_from_slice(&stored::to_bytes(&stored));
            }
            Body::Epoch | Body::Removed => {}
        }
        bytes
    }

    /// Decodes a record from a WAL payload; also returns the position of its rows.
    pub fn decode(kind: u8, bytes: &[u8]) -> Result<(Self, usize), String> {
        let mut cursor = Cursor { bytes, at: 0 };
        let head = (cursor.word(), cursor.word(), cursor.word());
        let (Some(chunk), Some(epoch), Some(lsn)) = head else { return Err("record without a head".to_owned()) };
        let body = match kind {
            KIND_ROWS => RowsBody::decode(&mut cursor).map(Body::Rows),
            KIND_DECISION => decode_decision(&mut cursor).map(Body::Decision),
            KIND_RESOLVE => decode_resolve(&mut cursor),
            KIND_SPEC => {
                return decode_spec(&bytes[cursor.at..]).map(|spec| {
                    let body = Body::Spec(Box::new(spec));
                    (Self { chunk: ChunkId(chunk), epoch: Epoch(epoch), lsn: Lsn(lsn), body }, bytes.len())
                });
            }
            KIND_UNDO => decode_undo(&mut cursor),
            KIND_EPOCH => Some(Body::Epoch),
            KIND_REMOVED => Some(Body::Removed),
            _ => return Err(format!("unknown record type {kind}")),
        };
        let body = body.ok_or_else(|| format!("record of type {kind} is cut off"))?;
        Ok((Self { chunk: ChunkId(chunk), epoch: Epoch(epoch), lsn: Lsn(lsn), body }, cursor.at))
    }
}

impl RowsBody {
    fn encode(&self, bytes: &mut Vec<u8>) {
        let (mode, standing) = match self.standing {
            Standing::Committed(commit) => (MODE_COMMITTED, commit.0),
            Standing::Staged { holder } => (MODE_STAGED, holder.0),
        };
        put_transaction(bytes, self.transaction);
        put(bytes, &[self.settled.below.0, self.snapshot.0, standing, self.row_count]);
        let open = u16::try_from(self.settled.open.len()).expect("a gateway names few open transactions");
        let flags = u32::from(mode) | u32::from(self.deleted.is_some()) << 8 | u32::from(open) << 16;
        for word in [self.piece, self.command.0, self.schema_version.0, flags] {
            bytes.extend_from_slice(&word.to_le_bytes());
        }
        self.settled.open.iter().for_each(|sequence| put(bytes, &[sequence.0]));
        if let Some(deleted) = &self.deleted {
            encode_deleted(deleted, bytes);
        }
    }

    fn decode(cursor: &mut Cursor<'_>) -> Option<Self> {
        let transaction = cursor.transaction()?;
        let (below, snapshot) = (Sequence(cursor.word()?), Ts(cursor.word()?));
        let (standing, row_count) = (cursor.word()?, cursor.word()?);
        let (piece, command, schema_version) = (cursor.half()?, cursor.half()?, cursor.half()?);
        let (mode, has_deleted, open) = {
            let word = cursor.half()?;
            (word as u8, word >> 8 & 0xff, word >> 16)
        };
        let standing = match mode {
            MODE_COMMITTED => Standing::Committed(Ts(standing)),
            MODE_STAGED => Standing::Staged { holder: ChunkId(standing) },
            _ => return None,
        };
        let open = (0..open).map(|_| cursor.word().map(Sequence)).collect::<Option<Vec<_>>>()?;
        let settled = Settled { below, open };
        let deleted = match has_deleted {
            0 => None,
            1 => Some(Arc::new(decode_deleted(cursor)?)),
            _ => return None,
        };
        let (command, schema_version) = (CommandId(command), SchemaVersion(schema_version));
        Some(Self { transaction, settled, piece, command, snapshot, schema_version, row_count, standing, deleted })
    }
}

fn encode_deleted(deleted: &DeletedRows, bytes: &mut Vec<u8>) {
    let (min, max) = deleted.time.unwrap_or((1, 0));
    let count = deleted.hashes.as_ref().map_or(u64::MAX, |hashes| hashes.len() as u64);
    put(bytes, &[min as u64, max as u64, count]);
    deleted.hashes.iter().flatten().for_each(|hash| bytes.extend_from_slice(&hash.to_le_bytes()));
}

fn decode_deleted(cursor: &mut Cursor<'_>) -> Option<DeletedRows> {
    let (min, max, count) = (cursor.word()? as i64, cursor.word()? as i64, cursor.word()?);
    let time = (min <= max).then_some((min, max));
    if count == u64::MAX {
        return Some(DeletedRows { time, hashes: None });
    }
    // Memory grows with the hashes that are really there: a damaged count must not reserve any.
    let mut hashes = Vec::new();
    for _ in 0..count {
        hashes.push(u128::from_le_bytes(cursor.take()?));
    }
    Some(DeletedRows { time, hashes: Some(hashes) })
}

fn decode_decision(cursor: &mut Cursor<'_>) -> Option<DecisionBody> {
    let transaction = cursor.transaction()?;
    let (commit, row_count) = (cursor.commit()?, cursor.word()?);
    let mut participants = Vec::new();
    while let Some(chunk) = cursor.word() {
        participants.push(ChunkId(chunk));
    }
    Some(DecisionBody { transaction, commit, row_count, participants })
}

fn decode_resolve(cursor: &mut Cursor<'_>) -> Option<Body> {
    Some(Body::Resolve { transaction: cursor.transaction()?, commit: cursor.commit()? })
}

fn decode_undo(cursor: &mut Cursor<'_>) -> Option<Body> {
    Some(Body::Undo { transaction: cursor.transaction()?, from: CommandId(cursor.half()?) })
}

fn decode_spec(bytes: &[u8]) -> Result<SpecBody, String> {
    let stored: stored::SpecV1 = stored::from_bytes(bytes)?;
    let schema = stored.schema.schema().ok_or("a column has an unknown type")?;
    Ok(SpecBody { table: TableId(stored.table), schema, sort: stored.sort.sort() })
}

fn put(bytes: &mut Vec<u8>, words: &[u64]) {
    words.iter().for_each(|word| bytes.extend_from_slice(&word.to_le_bytes()));
}

fn put_transaction(bytes: &mut Vec<u8>, transaction: TransactionId) {
    put(bytes, &[transaction.producer.0, transaction.sequence.0]);
}

struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Cursor<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let taken = *self.bytes.get(self.at..)?.first_chunk::<N>()?;
        self.at += N;
        Some(taken)
    }

    fn word(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn half(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    fn transaction(&mut self) -> Option<TransactionId> {
        Some(TransactionId { producer: ProducerId(self.word()?), sequence: Sequence(self.word()?) })
    }

    /// A commit timestamp, 0 for an abort.
    fn commit(&mut self) -> Option<Option<Ts>> {
        let commit = self.word()?;
        Some((commit != 0).then_some(Ts(commit)))
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::ColumnId;
    use meridian_proto::SqlType;
    use meridian_proto::schema::Column;

    use super::*;

    fn bodies() -> Vec<Body> {
        let transaction = TransactionId { producer: ProducerId(3), sequence: Sequence(9) };
        let rows = RowsBody {
            transaction,
            settled: Settled { below: Sequence(4), open: Vec::new() },
            piece: 5,
            command: CommandId(6),
            snapshot: Ts(7),
            schema_version: SchemaVersion(8),
            row_count: 10,
            standing: Standing::Committed(Ts(11)),
            deleted: None,
        };
        let deleted = DeletedRows { time: Some((-5, 5)), hashes: Some(vec![1, u128::MAX]) };
        let open = Settled { below: Sequence(4), open: vec![Sequence(1), Sequence(3)] };
        let change = RowsBody { settled: open, deleted: Some(deleted.into()), ..rows.clone() };
        let all = RowsBody { deleted: Some(Arc::default()), ..rows.clone() };
        let staged = RowsBody { standing: Standing::Staged { holder: ChunkId(12) }, ..rows.clone() };
        let participants = vec![ChunkId(1), ChunkId(2)];
        let columns = vec![Column {
            id: ColumnId(1),
            name: "t".to_owned(),
            sql_type: SqlType::Numeric(Some((12, 2))),
            not_null: true,
            default: Some("now()".to_owned()),
            modifier: None,
        }];
        let schema = TableSchema { version: SchemaVersion(2), columns };
        let sort = SortKey { segment_by: vec![], time: Some(ColumnId(1)) };
        vec![
            Body::Rows(rows),
            Body::Rows(staged),
            Body::Rows(change),
            Body::Rows(all),
            Body::Decision(DecisionBody { transaction, commit: Some(Ts(5)), row_count: 7, participants }),
            Body::Resolve { transaction, commit: None },
            Body::Undo { transaction, from: CommandId(3) },
            Body::Spec(Box::new(SpecBody { table: TableId(16_384), schema, sort })),
            Body::Epoch,
            Body::Removed,
        ]
    }

    #[test]
    fn every_record_is_read_back() {
        for body in bodies() {
            let record = LogRecord { chunk: ChunkId(7), epoch: Epoch(2), lsn: Lsn(40), body };
            let bytes = record.encode();
            assert_eq!(LogRecord::decode(record.kind(), &bytes), Ok((record.clone(), bytes.len())));
            for length in 0..bytes.len() {
                let _ = LogRecord::decode(record.kind(), &bytes[..length]);
            }
        }
    }

    #[test]
    fn the_rows_follow_a_head_of_known_size() {
        let record = LogRecord { chunk: ChunkId(7), epoch: Epoch(2), lsn: Lsn(40), body: bodies().remove(0) };
        assert_eq!(record.encode().len(), ROWS_HEAD_BYTES);
    }
}
