//! Changes and deletes rows. A deleted row is named by a hash of its values (R19); the new rows of a change travel in
//! the same write batch. A change also tells the primary which new row succeeds which old one (R60).

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_proto::catalog::Table;
use meridian_proto::row_hash::{numbers_of_times, pack_hashes, row_hashes};
use meridian_proto::rows::{batch_bytes, encode_rows};
use meridian_proto::time_cover::TimeCover;
use meridian_proto::{ChunkId, CommandId, Rejection, wire};

use super::allocation::with_intervals_in;
use super::{StatementStamp, Transaction};
use crate::row_locks::has_plain_key;
use crate::split::CellRows;

/// Size at which new rows are cut into several batches. A shard takes 64 MiB at once, and rows differ in length.
const BATCH_BYTES: usize = 16 << 20;
/// Size of the new rows up to which a change names them as successors. They travel in one message with their tombstone.
const SUCCESSORS_BYTES_MAX: usize = BATCH_BYTES / 2;

/// The deleted and the new rows of one chunk.
#[derive(Default)]
struct ChunkRowChanges {
    deleted: Option<RowsToDelete>,
    inserted: Option<RecordBatch>,
}

/// The rows that a write batch deletes.
pub(super) enum RowsToDelete {
    Named(wire::DeletedRows),
    /// A portion at the chunk's primary, which has the new rows, too.
    Portion(u64),
}

/// One write batch, before it is numbered and encoded.
pub(super) struct ChunkWrite {
    pub chunk: ChunkId,
    pub rows: RecordBatch,
    pub deleted: Option<RowsToDelete>,
}

impl ChunkWrite {
    pub fn inserts(parts: Vec<(ChunkId, CellRows)>) -> Vec<Self> {
        parts.into_iter().map(|(chunk, part)| Self { chunk, rows: part.rows, deleted: None }).collect()
    }
}

impl ChunkRowChanges {
    fn all_deleted() -> Self {
        Self {
            deleted: Some(RowsToDelete::Named(wire::DeletedRows { all: true, ..wire::DeletedRows::default() })),
            inserted: None,
        }
    }
}

impl Transaction {
    /// Deletes rows that the statement read at its snapshot, and adds others. Both batches have all columns of the
    /// table. `is_all`: the statement is the whole transaction. If it touches one chunk only, that chunk commits it in
    /// one phase; [`Self::commit`] must follow.
    ///
    /// # Errors
    /// The first rejection. After it the transaction can only be aborted. `Conflict`: another transaction has changed a
    /// row.
    pub async fn change(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        stamp: StatementStamp,
        is_all: bool,
    ) -> Result<(), Rejection> {
        let parts = self.split_change(table, deleted, inserted, wire::RowFate::Unspecified, stamp).await?;
        self.send_parts(table, parts, stamp, is_all).await
    }

    /// Like [`Self::change`], where each new row is the new version of the deleted row at its position. A DELETE has
    /// no new rows.
    pub async fn replace(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        stamp: StatementStamp,
        is_all: bool,
    ) -> Result<(), Rejection> {
        let fate = self.pick_fate(table, deleted, inserted);
        let parts = self.split_change(table, deleted, inserted, fate, stamp).await?;
        self.send_parts(table, parts, stamp, is_all).await
    }

    /// Like [`Self::replace`], but the tombstones carry an earlier command than the new rows (R19).
    pub async fn replace_after(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        read_by: CommandId,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        let fate = self.pick_fate(table, deleted, inserted);
        let mut parts = self.split_change(table, deleted, inserted, fate, stamp).await?;

        let mut tombstones = Vec::with_capacity(parts.len());
        for (chunk, part) in &mut parts {
            let Some(RowsToDelete::Named(mut named)) = part.deleted.take() else { continue };
            if let Some(successors) = &part.inserted {
                attach_successors(&mut named, table, successors)?;
            }
            tombstones.push((*chunk, named));
        }
        parts.retain(|_, part| part.inserted.is_some());

        self.send_named_tombstones(table, tombstones, StatementStamp { command: read_by, ..stamp }).await?;
        self.send_parts(table, parts, stamp, false).await
    }

    /// Picks the fate that the primaries learn for the deleted rows. A primary of release 0.3.0 learns none (R43).
    pub(super) fn pick_fate(&self, table: &Table, deleted: &RecordBatch, inserted: &RecordBatch) -> wire::RowFate {
        if !self.releases_locks_early() {
            return wire::RowFate::Unspecified;
        }
        if inserted.num_rows() == 0 {
            return wire::RowFate::Deleted;
        }

        // The rows are placed by a hidden key even if the statement's definition lacks it (R67).
        let followed = with_intervals_in(&self.inner.cluster.catalog.current(), table);
        if names_successors(followed.as_ref().unwrap_or(table), deleted, inserted) {
            wire::RowFate::Replaced
        } else {
            wire::RowFate::Unspecified
        }
    }

    async fn split_change(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        fate: wire::RowFate,
        stamp: StatementStamp,
    ) -> Result<BTreeMap<ChunkId, ChunkRowChanges>, Rejection> {
        let mut parts: BTreeMap<ChunkId, ChunkRowChanges> = BTreeMap::new();
        if deleted.num_rows() > 0 {
            for (chunk, cell) in self.locate(table, deleted, stamp.version).await? {
                let named = wire::DeletedRows { fate: fate.into(), ..deleted_rows(table, &cell.rows)? };
                parts.entry(chunk).or_default().deleted = Some(RowsToDelete::Named(named));
            }
        }
        if inserted.num_rows() > 0 {
            for (chunk, cell) in self.locate(table, inserted, stamp.version).await? {
                parts.entry(chunk).or_default().inserted = Some(cell.rows);
            }
        }
        Ok(parts)
    }

    /// Sends the tombstones of rows as write intents; [`Self::wait_for_answers`] must follow.
    pub async fn send_tombstones(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        if deleted.num_rows() == 0 {
            return self.check_failed();
        }

        let mut tombstones = Vec::new();
        for (chunk, cell) in self.locate(table, deleted, stamp.version).await? {
            tombstones.push((chunk, deleted_rows(table, &cell.rows)?));
        }
        self.send_named_tombstones(table, tombstones, stamp).await
    }

    /// Like [`Self::send_tombstones`], for hashes that the caller has computed.
    pub async fn send_named_tombstones(
        &mut self,
        table: &Table,
        tombstones: Vec<(ChunkId, wire::DeletedRows)>,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        self.check_failed()?;
        self.core.note_snapshot(stamp.snapshot);

        let mut writes = Vec::with_capacity(tombstones.len());
        for (chunk, named) in tombstones {
            let rows = RecordBatch::new_empty(table.schema.arrow());
            writes.push(ChunkWrite { chunk, rows, deleted: Some(RowsToDelete::Named(named)) });
        }
        self.start_batches(writes, table.schema.version, stamp).await
    }

    /// Like [`Self::change`], for rows that the primaries hold. The portions must be locked, and of different chunks.
    pub async fn write_portions(
        &mut self,
        table: &Arc<Table>,
        portions: &[wire::Portion],
        stamp: StatementStamp,
        is_all: bool,
    ) -> Result<(), Rejection> {
        let part = |portion: &wire::Portion| {
            (
                ChunkId(portion.chunk),
                ChunkRowChanges { deleted: Some(RowsToDelete::Portion(portion.id)), inserted: None },
            )
        };
        self.send_parts(table, portions.iter().map(part).collect(), stamp, is_all).await
    }

    /// Deletes all rows of the table that the statement sees. Otherwise like [`Self::change`].
    pub async fn empty(&mut self, table: &Arc<Table>, stamp: StatementStamp, is_all: bool) -> Result<(), Rejection> {
        let deadline = tokio::time::Instant::now() + super::WRITE_TIMEOUT;
        let view = self.inner.cluster.catalog.wait_for(stamp.version, deadline).await?;
        let parts = view.chunks_of(table.id).map(|chunk| (chunk.id, ChunkRowChanges::all_deleted())).collect();
        self.send_parts(table, parts, stamp, is_all).await
    }

    /// Writes tombstones, as intents, for all rows that the statement sees in some chunks.
    pub async fn empty_chunks(
        &mut self,
        table: &Arc<Table>,
        chunks: &[ChunkId],
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        self.send_parts(
            table,
            chunks.iter().map(|chunk| (*chunk, ChunkRowChanges::all_deleted())).collect(),
            stamp,
            false,
        )
        .await
    }

    /// Number of write batches that were sent to a chunk.
    #[must_use]
    pub fn batches_of(&self, chunk: ChunkId) -> u32 {
        self.core.batches_of(chunk)
    }

    async fn send_parts(
        &mut self,
        table: &Arc<Table>,
        parts: BTreeMap<ChunkId, ChunkRowChanges>,
        stamp: StatementStamp,
        is_all: bool,
    ) -> Result<(), Rejection> {
        self.check_failed()?;
        self.core.note_snapshot(stamp.snapshot);

        let is_only_chunk = is_all && parts.len() == 1;
        let nothing = RecordBatch::new_empty(table.schema.arrow());
        let mut writes = Vec::with_capacity(parts.len());
        for (chunk, mut part) in parts {
            let mut rows = part.inserted.unwrap_or_else(|| nothing.clone());
            let batch_rows = rows.num_rows().div_ceil(rows.get_array_memory_size() / BATCH_BYTES + 1);
            if rows.num_rows() > batch_rows
                && let Some(RowsToDelete::Named(named)) = &mut part.deleted
            {
                attach_successors(named, table, &rows)?;
            }
            while rows.num_rows() > batch_rows {
                writes.push(ChunkWrite { chunk, rows: rows.slice(0, batch_rows), deleted: None });
                rows = rows.slice(batch_rows, rows.num_rows() - batch_rows);
            }

            if is_only_chunk && writes.is_empty() && !self.core.has_writes() && self.relies_only_on(chunk) {
                self.confirm_old_locks().await?;
                let header = self.core.only_batch(chunk);
                let mut request = self.inner.batch_request(self.id, header, &rows, table.schema.version, stamp)?;
                request.has_locks = self.has_locks_in(chunk);
                add_tombstones(&mut request, part.deleted);
                return self.send_in_one_phase(chunk, request).await;
            }
            writes.push(ChunkWrite { chunk, rows, deleted: part.deleted });
        }

        if std::mem::take(&mut self.expects_commit) {
            return self.leave_change_to_commit(writes, table.schema.version, stamp).await;
        }

        let locked = writes.iter().map(|write| write.chunk).filter(|chunk| self.has_locks_in(*chunk));
        let changed_last: Vec<ChunkId> = if is_all { locked.collect() } else { Vec::new() };
        self.start_batches(writes, table.schema.version, stamp).await?;
        self.wait_for_answers().await?;
        self.held.changed_last.extend(changed_last);
        Ok(())
    }
}

/// Whether the primaries of some rows learn of their new versions: each stays in its chunk and at its time (R60).
#[must_use]
pub fn names_successors(table: &Table, deleted: &RecordBatch, inserted: &RecordBatch) -> bool {
    if inserted.num_rows() != deleted.num_rows() || batch_bytes(inserted) > SUCCESSORS_BYTES_MAX {
        return false;
    }
    let Some(hypertable) = table.hypertable() else { return true };

    let space = hypertable.space.iter().map(|space| space.column);
    let dimensions = space.chain(table.hidden_columns()).chain([hypertable.time_column]);
    let mut positions = dimensions.filter_map(|id| table.schema.position_of(id));
    positions.all(|position| deleted.column(position) == inserted.column(position))
}

/// Gives a tombstone the successors that its own write batch will lack. A key finds them without that second copy.
fn attach_successors(named: &mut wire::DeletedRows, table: &Table, successors: &RecordBatch) -> Result<(), Rejection> {
    if named.fate() != wire::RowFate::Replaced {
        return Ok(());
    }

    if has_plain_key(table) {
        named.set_fate(wire::RowFate::Unspecified);
    } else {
        named.successors = encode_rows(successors)?;
    }
    Ok(())
}

pub(super) fn add_tombstones(request: &mut wire::WriteRequest, deleted: Option<RowsToDelete>) {
    match deleted {
        Some(RowsToDelete::Named(rows)) => request.deleted = Some(rows),
        Some(RowsToDelete::Portion(id)) => request.portion = Some(id),
        None => {}
    }
}

/// The hashes of the rows and the range of their times.
pub(super) fn deleted_rows(table: &Table, rows: &RecordBatch) -> Result<wire::DeletedRows, Rejection> {
    let hashes = row_hashes(&table.schema.columns, rows.columns(), rows.num_rows())
        .map_err(|error| Rejection::Protocol(error.to_string()))?;

    let time = table.hypertable().and_then(|hypertable| table.schema.position_of(hypertable.time_column));
    let times = time.map(|time| numbers_of_times(rows.column(time))).transpose();
    let times = times.map_err(|error| Rejection::Protocol(error.to_string()))?;
    let cover = times.as_ref().map_or_default(TimeCover::of);
    let (time_min, time_max) = cover.hull().unzip();

    Ok(wire::DeletedRows {
        time_min,
        time_max,
        time_cover: cover.ranges().flat_map(<[i64; 2]>::from).collect(),
        hashes: pack_hashes(hashes),
        ..wire::DeletedRows::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::split::tests::{batch, table, table_with_hidden_key};

    #[test]
    fn a_row_that_leaves_its_hidden_slot_has_no_successor() {
        let row = |host| batch(vec![Some(1)], vec![host], &table(vec![]));
        assert!(names_successors(&table(vec![]), &row("a"), &row("b")));
        assert!(names_successors(&table_with_hidden_key(), &row("a"), &row("a")));
        assert!(!names_successors(&table_with_hidden_key(), &row("a"), &row("b")));
    }
}
