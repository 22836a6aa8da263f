//! The bytes of a [`LogRecord`]. Version 2 is written; version 1 is read, too.

use std::sync::Arc;

use bytes::Bytes;
use meridian_proto::{
    ChunkId, ColumnId, CommandId, Epoch, Lsn, ProducerId, SchemaVersion, Sequence, TableId, TransactionId, Ts,
};

use super::{AddedRows, CommitState, DecisionBody, LocalRecord, LogRecord, RecordBody, RowsBody, SpecBody, TierV1};
use crate::order::{OrderColumn, RowOrder};
use crate::resolved::ResolvedSequences;
use crate::stored;
use crate::tombstone::DeletedRows;

// Record types 1, 2 and 9 belong to the WAL itself.
const KIND_ROWS: u8 = 3;
const KIND_DECISION: u8 = 4;
const KIND_RESOLVE: u8 = 5;
const KIND_SPEC: u8 = 6;
/// In version 1 this type begins an epoch. Its LSN is that of the last record, so it reads as a cut of nothing.
const KIND_CUT: u8 = 7;
const KIND_REMOVED: u8 = 8;
const KIND_UNDO: u8 = 10;
const KIND_COMPRESSION: u8 = 11;
const KIND_RECEIVING: u8 = 12;
const KIND_TIER: u8 = 13;
const KIND_FLOOR: u8 = 14;

const MODE_COMMITTED: u8 = 1;
const MODE_INTENT: u8 = 2;
const FLAG_DELETES: u8 = 1;
const FLAG_LIGHT: u8 = 2;
/// Bytes of a rows record before the rows, without open sequences and deleted rows.
const ROWS_HEAD_BYTES: usize = 112;

impl LogRecord {
    /// The type of the record's frame.
    #[must_use]
    pub fn kind(&self) -> u8 {
        match self.body {
            RecordBody::Rows(_) => KIND_ROWS,
            RecordBody::Decision(_) => KIND_DECISION,
            RecordBody::Resolve { .. } => KIND_RESOLVE,
            RecordBody::Spec(_) => KIND_SPEC,
            RecordBody::Undo { .. } => KIND_UNDO,
            RecordBody::Compression(_) => KIND_COMPRESSION,
            RecordBody::Floor(_) => KIND_FLOOR,
            RecordBody::Tier(_) => KIND_TIER,
            RecordBody::Local(LocalRecord::Cut) => KIND_CUT,
            RecordBody::Local(LocalRecord::Removed) => KIND_REMOVED,
            RecordBody::Local(LocalRecord::Receiving) => KIND_RECEIVING,
            RecordBody::Local(LocalRecord::SpecV1(_)) => unreachable!("records of version 1 are never written"),
        }
    }

    /// The record's bytes in two parts, so that its rows are not copied.
    #[must_use]
    pub fn encode(&self) -> (Vec<u8>, Bytes) {
        let mut bytes = Vec::with_capacity(ROWS_HEAD_BYTES);
        put(&mut bytes, &[self.chunk.0, self.epoch.0, self.lsn.0, self.acknowledged.0]);
        match &self.body {
            RecordBody::Rows(rows) => {
                encode_rows(rows, &mut bytes);
                return (bytes, rows.added.bytes.clone());
            }
            RecordBody::Decision(decision) => {
                put_transaction(&mut bytes, decision.transaction);
                put(&mut bytes, &[decision.commit.unwrap_or_default().0, decision.row_count]);
                decision.participants.iter().for_each(|chunk| put(&mut bytes, &[chunk.0]));
            }
            RecordBody::Resolve { transaction, commit } => {
                put_transaction(&mut bytes, *transaction);
                put(&mut bytes, &[commit.unwrap_or_default().0]);
            }
            RecordBody::Undo { transaction, from } => {
                put_transaction(&mut bytes, *transaction);
                bytes.extend_from_slice(&from.0.to_le_bytes());
            }
            RecordBody::Spec(spec) => {
                let stored =
                    stored::SpecV1 { table: spec.table.0, schema: (&spec.schema).into(), sort: (&spec.sort).into() };
                bytes.extend_from_slice(&stored::to_bytes(&stored));
            }
            RecordBody::Compression(Some(order)) => encode_order(order, &mut bytes),
            RecordBody::Floor(floor) => put(&mut bytes, &[floor.0]),
            RecordBody::Tier(tier) => bytes.extend_from_slice(&stored::to_bytes(tier.as_ref())),
            RecordBody::Compression(None) | RecordBody::Local(_) => {}
        }
        (bytes, Bytes::new())
    }

    /// Decodes a record of a log file with this format version.
    pub fn decode(version: u32, kind: u8, bytes: &[u8]) -> Result<Self, String> {
        let (mut cursor, is_v1) = (Cursor { bytes, at: 0 }, version < 2);
        let mut word = || cursor.word().ok_or("record without a head");
        let (chunk, epoch, lsn) = (ChunkId(word()?), Epoch(word()?), Lsn(word()?));
        // A chunk had one replica in version 1, so every durable record was acknowledged.
        let acknowledged = if is_v1 { lsn } else { Lsn(word()?) };
        let body = match kind {
            KIND_ROWS => decode_rows(&mut cursor, is_v1).map(RecordBody::Rows),
            KIND_DECISION => decode_decision(&mut cursor).map(RecordBody::Decision),
            KIND_RESOLVE => decode_resolve(&mut cursor),
            KIND_SPEC if is_v1 => Some(RecordBody::Local(LocalRecord::SpecV1(decode_spec(cursor.rest())?.into()))),
            KIND_SPEC => Some(RecordBody::Spec(decode_spec(cursor.rest())?.into())),
            KIND_UNDO => decode_undo(&mut cursor),
            KIND_COMPRESSION if cursor.rest().is_empty() => Some(RecordBody::Compression(None)),
            KIND_COMPRESSION => decode_order(&mut cursor).map(|order| RecordBody::Compression(Some(order))),
            KIND_FLOOR => cursor.word().map(|floor| RecordBody::Floor(Ts(floor))),
            KIND_TIER => decode_tier(cursor.rest()).map(|tier| RecordBody::Tier(tier.into())),
            KIND_CUT => Some(RecordBody::Local(LocalRecord::Cut)),
            KIND_REMOVED => Some(RecordBody::Local(LocalRecord::Removed)),
            KIND_RECEIVING => Some(RecordBody::Local(LocalRecord::Receiving)),
            _ => return Err(format!("unknown record type {kind}")),
        };
        let body = body.filter(|_| acknowledged <= lsn).ok_or_else(|| format!("record of type {kind} is malformed"))?;
        Ok(Self { chunk, epoch, lsn, acknowledged, body })
    }
}

fn encode_rows(rows: &RowsBody, bytes: &mut Vec<u8>) {
    let (mode, commit_state) = match rows.commit_state {
        CommitState::Committed(commit) => (MODE_COMMITTED, commit.0),
        CommitState::Intent { record_chunk } => (MODE_INTENT, record_chunk.0),
    };
    put_transaction(bytes, rows.transaction);
    put(bytes, &[rows.resolved.below.0, rows.snapshot.0, commit_state, rows.added.count]);
    for half in [rows.batch_number, rows.command.0, rows.schema_version.0] {
        bytes.extend_from_slice(&half.to_le_bytes());
    }
    let flags = u8::from(rows.deleted.is_some()) * FLAG_DELETES + u8::from(rows.added.is_light) * FLAG_LIGHT;
    let open = u16::try_from(rows.resolved.open.len()).expect("the replica rejects more open transactions");
    bytes.extend_from_slice(&[mode, flags]);
    bytes.extend_from_slice(&open.to_le_bytes());
    put_time(bytes, rows.added.time);
    rows.resolved.open.iter().for_each(|sequence| put(bytes, &[sequence.0]));
    if let Some(deleted) = &rows.deleted {
        put_time(bytes, deleted.time);
        put(bytes, &[deleted.hashes.as_ref().map_or(u64::MAX, |hashes| hashes.len() as u64)]);
        bytes.extend(deleted.hashes.as_deref().unwrap_or_default().iter().flat_map(|hash| hash.to_le_bytes()));
    }
}

fn decode_rows(cursor: &mut Cursor<'_>, is_v1: bool) -> Option<RowsBody> {
    let transaction = cursor.transaction()?;
    let (below, snapshot) = (Sequence(cursor.word()?), Ts(cursor.word()?));
    let (commit_state, count) = (cursor.word()?, cursor.word()?);
    let (batch_number, command, schema_version) =
        (cursor.half()?, CommandId(cursor.half()?), SchemaVersion(cursor.half()?));
    let ([mode, flags], open) = (cursor.take()?, cursor.short()?);
    let commit_state = match mode {
        _ if flags & !(FLAG_DELETES | FLAG_LIGHT) != 0 => return None,
        MODE_COMMITTED => CommitState::Committed(Ts(commit_state)),
        MODE_INTENT => CommitState::Intent { record_chunk: ChunkId(commit_state) },
        _ => return None,
    };
    let time = if is_v1 { None } else { cursor.time()? };
    let resolved =
        ResolvedSequences { below, open: (0..open).map(|_| cursor.word().map(Sequence)).collect::<Option<_>>()? };
    let deleted = if flags & FLAG_DELETES == 0 { None } else { Some(Arc::new(decode_deleted(cursor)?)) };
    let bytes = Bytes::copy_from_slice(cursor.rest());
    let added = AddedRows { count, time, is_light: flags & FLAG_LIGHT != 0, bytes, ..Default::default() };
    Some(RowsBody {
        transaction,
        resolved,
        batch_number,
        command,
        snapshot,
        schema_version,
        commit_state,
        deleted,
        added,
    })
}

fn decode_deleted(cursor: &mut Cursor<'_>) -> Option<DeletedRows> {
    let (time, count) = (cursor.time()?, cursor.word()?);
    if count == u64::MAX {
        return Some(DeletedRows { time, hashes: None, ..Default::default() });
    }
    // Memory grows with the hashes that are really there: a damaged count must not reserve any.
    let mut hashes = Vec::new();
    for _ in 0..count {
        hashes.push(u128::from_le_bytes(cursor.take()?));
    }
    Some(DeletedRows { time, hashes: Some(hashes), ..Default::default() })
}

fn encode_order(order: &RowOrder, bytes: &mut Vec<u8>) {
    bytes.extend_from_slice(&(order.segment_by.len() as u16).to_le_bytes());
    order.segment_by.iter().for_each(|column| bytes.extend_from_slice(&column.0.to_le_bytes()));
    for by in &order.order_by {
        bytes.extend_from_slice(&by.column.0.to_le_bytes());
        bytes.extend_from_slice(&[by.descending.into(), by.nulls_first.into()]);
    }
}

fn decode_order(cursor: &mut Cursor<'_>) -> Option<RowOrder> {
    let segment_by = (0..cursor.short()?).map(|_| cursor.short().map(ColumnId)).collect::<Option<_>>()?;
    let mut order_by = Vec::new();
    while !cursor.rest().is_empty() {
        let (column, [descending, nulls_first]) = (ColumnId(cursor.short()?), cursor.take()?);
        order_by.push(OrderColumn { column, descending: descending != 0, nulls_first: nulls_first != 0 });
    }
    Some(RowOrder { segment_by, order_by })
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

fn decode_resolve(cursor: &mut Cursor<'_>) -> Option<RecordBody> {
    Some(RecordBody::Resolve { transaction: cursor.transaction()?, commit: cursor.commit()? })
}

fn decode_undo(cursor: &mut Cursor<'_>) -> Option<RecordBody> {
    Some(RecordBody::Undo { transaction: cursor.transaction()?, from: CommandId(cursor.half()?) })
}

fn decode_tier(bytes: &[u8]) -> Option<TierV1> {
    let tier: TierV1 = stored::from_bytes(bytes).ok()?;
    let is_decided = tier.tombstones.iter().all(|tombstone| tombstone.commit.is_some());
    (is_decided && tier.objects.iter().all(|object| object.is_object() && object.run.is_none())).then_some(tier)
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

/// An empty range stands for any time.
fn put_time(bytes: &mut Vec<u8>, time: Option<(i64, i64)>) {
    let (min, max) = time.unwrap_or((1, 0));
    put(bytes, &[min as u64, max as u64]);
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

    fn short(&mut self) -> Option<u16> {
        self.take().map(u16::from_le_bytes)
    }

    fn rest(&self) -> &[u8] {
        &self.bytes[self.at..]
    }

    fn time(&mut self) -> Option<Option<(i64, i64)>> {
        let (min, max) = (self.word()? as i64, self.word()? as i64);
        Some((min <= max).then_some((min, max)))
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
    use meridian_proto::SqlType;
    use meridian_proto::schema::{Column, TableSchema};

    use super::*;
    use crate::scan::SortKey;

    fn bodies() -> Vec<RecordBody> {
        let transaction = TransactionId { producer: ProducerId(3), sequence: Sequence(9) };
        let rows = RowsBody {
            transaction,
            resolved: ResolvedSequences { below: Sequence(4), open: Vec::new() },
            batch_number: 5,
            command: CommandId(6),
            snapshot: Ts(7),
            schema_version: SchemaVersion(8),
            added: AddedRows {
                count: 10,
                time: Some((-1, 1)),
                is_light: true,
                bytes: Bytes::from_static(b"rows"),
                ..Default::default()
            },
            commit_state: CommitState::Committed(Ts(11)),
            deleted: None,
        };
        let deleted = DeletedRows { time: Some((-5, 5)), hashes: Some(vec![1, u128::MAX]), ..Default::default() };
        let open = ResolvedSequences { below: Sequence(4), open: vec![Sequence(1), Sequence(3)] };
        let change = RowsBody { resolved: open, deleted: Some(deleted.into()), ..rows.clone() };
        let all = RowsBody { deleted: Some(Arc::default()), ..rows.clone() };
        let intent = RowsBody { commit_state: CommitState::Intent { record_chunk: ChunkId(12) }, ..rows.clone() };
        let participants = vec![ChunkId(1), ChunkId(2)];
        let columns = vec![Column {
            id: ColumnId(1),
            name: "t".to_owned(),
            sql_type: SqlType::Numeric(Some((12, 2))),
            not_null: true,
            default: Some("now()".to_owned()),
            modifier: None,
            missing: None,
            collation: None,
        }];
        let schema = TableSchema { version: SchemaVersion(2), columns };
        let sort = SortKey { segment_by: vec![ColumnId(2)], time: Some(ColumnId(1)) };
        vec![
            RecordBody::Rows(rows),
            RecordBody::Rows(intent),
            RecordBody::Rows(change),
            RecordBody::Rows(all),
            RecordBody::Decision(DecisionBody { transaction, commit: Some(Ts(5)), row_count: 7, participants }),
            RecordBody::Resolve { transaction, commit: None },
            RecordBody::Undo { transaction, from: CommandId(3) },
            RecordBody::Compression(Some(RowOrder::from(&sort))),
            RecordBody::Compression(None),
            RecordBody::Floor(Ts(9)),
            RecordBody::Tier(Arc::new(TierV1 {
                objects: Vec::new(),
                tombstones: Vec::new(),
                horizon: 4,
                compression: None,
            })),
            RecordBody::Spec(Arc::new(SpecBody { table: TableId(16_384), schema, sort })),
            RecordBody::Local(LocalRecord::Cut),
            RecordBody::Local(LocalRecord::Removed),
            RecordBody::Local(LocalRecord::Receiving),
        ]
    }

    #[test]
    fn every_record_is_read_back() {
        for body in bodies() {
            let record = LogRecord { chunk: ChunkId(7), epoch: Epoch(2), lsn: Lsn(40), acknowledged: Lsn(38), body };
            let (head, rows) = record.encode();
            let bytes = [&head[..], &rows].concat();
            assert_eq!(LogRecord::decode(2, record.kind(), &bytes), Ok(record.clone()));
            for length in 0..bytes.len() {
                let _ = LogRecord::decode(2, record.kind(), &bytes[..length]);
            }
        }
    }

    #[test]
    fn the_rows_follow_a_head_of_known_size() {
        let record = LogRecord {
            chunk: ChunkId(7),
            epoch: Epoch(2),
            lsn: Lsn(40),
            acknowledged: Lsn(38),
            body: bodies().remove(0),
        };
        assert_eq!(record.encode().0.len(), ROWS_HEAD_BYTES);
    }
}
