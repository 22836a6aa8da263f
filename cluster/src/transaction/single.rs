//! The fast paths of a change of one row: locked and committed by one call, or locked by its read and buffered (R49).

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use meridian_proto::catalog::Table;
use meridian_proto::{ChunkId, Rejection, Ts, wire};

use super::{ChunkLockSet, IntentAnswer, StatementStamp, Transaction, route};
use crate::buffered_changes::ChangedRow;
use crate::local::{ScanPart, SendableFragment};
use crate::lock_wait::LockWait;

/// The change of a row that stays in its chunk.
pub struct SingleChange<'a> {
    pub table: &'a Table,
    pub chunk: ChunkId,
    /// The locks of the old row, which name it as `unchanged`.
    pub lock: ChunkLockSet,
    pub deleted: &'a RecordBatch,
    /// The new row, or none.
    pub inserted: &'a RecordBatch,
    pub stamp: StatementStamp,
}

impl Transaction {
    /// Locks, writes and commits the only change of a transaction. [`Self::commit`] must follow. Returns false if
    /// nothing was done, since another transaction has one of the locks.
    pub async fn change_at_once(&mut self, change: &SingleChange<'_>) -> Result<bool, Rejection> {
        let SingleChange { table, chunk, ref lock, deleted, inserted, stamp } = *change;
        self.check_failed()?;
        if self.core.has_writes() || self.relies_on_locks() {
            return Ok(false);
        }
        let mut request =
            self.inner.batch_request(self.id, self.core.only_batch(chunk), inserted, table.schema.version, stamp)?;
        request.kept_columns = ChangedRow::new(table, lock.row_key, deleted, inserted).kept_columns();
        let mut lock = self.lock_request(chunk, lock.clone(), stamp.snapshot);
        let fate = self.pick_fate(table, deleted, inserted).into();
        request.deleted = lock.rows.take().map(|rows| wire::DeletedRows { fate, ..rows });
        request.lock = Some(lock);
        match self.send_in_one_phase(chunk, request).await {
            Err(Rejection::Aborted(_)) => {
                self.failed = None;
                Ok(false)
            }
            sent => sent.map(|()| true),
        }
    }

    /// Runs a read of one whole row by its key, and locks the row if it is free. [`Self::lock_single`] must follow.
    /// `None` after any failure, which the ordinary read retries or reports.
    pub async fn read_and_lock(
        &mut self,
        mut request: wire::ScanRequest,
        fragment: &dyn SendableFragment,
        schema: &SchemaRef,
        priority: u64,
    ) -> Option<Vec<RecordBatch>> {
        let (inner, snapshot) = (Arc::clone(&self.inner), Ts(request.snapshot));
        let chunk = ChunkId(request.chunks.first()?.chunk);
        let to = route(&inner.cluster.catalog.current(), chunk).ok().filter(|to| request.chunks == [to.chunk])?;
        let mut lock = self.lock_request(chunk, ChunkLockSet { priority, ..ChunkLockSet::default() }, snapshot);
        lock.chunk = Some(to.chunk);
        request.lock = Some(lock.clone());
        self.note_lock_request(chunk);
        let read = async {
            let mut parts = inner.cluster.scan(to.node, request, fragment, schema).await?;
            let (mut rows, mut locked) = (Vec::new(), None);
            while let Some(part) = parts.next().await? {
                match part {
                    ScanPart::Rows(batch) => rows.push(batch),
                    ScanPart::Statistics(statistics) => locked = statistics.locked_row,
                    ScanPart::Round(_) => {}
                }
            }
            Ok((rows, locked))
        };
        let (rows, locked) = inner.cluster.read_at_primary(to.node, chunk, Box::pin(read)).await.ok()?;
        if let Some(hash) = locked {
            lock.exclusive = hash.to_le_bytes().to_vec();
            self.note_granted(chunk, &lock, to);
            inner.queue_places.note(priority, chunk, false);
        }
        self.locked_by_read = locked.map(|hash| (chunk, hash, snapshot));
        Some(rows)
    }

    /// Takes the locks of a change, unless its read has.
    pub async fn lock_single(&mut self, change: &SingleChange<'_>, wait: LockWait) -> Result<(), Rejection> {
        let SingleChange { chunk, ref lock, stamp, .. } = *change;
        // The read has taken the locks of an UPDATE, and names the first.
        if change.inserted.num_rows() > 0
            && let Some(hash) = lock.exclusive.first()
            && self.locked_by_read.take() == Some((chunk, *hash, stamp.snapshot))
        {
            return Ok(());
        }
        self.lock(chunk, lock.clone(), stamp.snapshot, wait).await.map(drop)
    }

    /// Buffers a change whose locks the transaction holds. If it is rejected later, the transaction can only abort.
    pub async fn buffer_change(&mut self, change: SingleChange<'_>) -> Result<(), Rejection> {
        let SingleChange { table, chunk, lock, deleted, inserted, stamp } = change;
        self.check_failed()?;
        self.inner.cluster.buffered_changes.wait_for_row(self.id, chunk, lock.row_key).await?;
        self.core.note_snapshot(stamp.snapshot);
        let (header, row) = (self.core.next_intent(chunk), ChangedRow::new(table, lock.row_key, deleted, inserted));
        self.note_batch(header, stamp);
        let request = self.inner.batch_request(self.id, header, inserted, table.schema.version, stamp)?;
        let fate = self.pick_fate(table, deleted, inserted).into();
        let request = wire::WriteRequest {
            deleted: lock.unchanged.map(|rows| wire::DeletedRows { fate, ..rows }),
            has_locks: true,
            allows_early_answer: self.allows_early_answers,
            kept_columns: row.kept_columns(),
            ..request
        };
        let (inner, sending) =
            (Arc::clone(&self.inner), self.inner.cluster.buffered_changes.add(self.id, header, row, request));
        self.has_buffered = true;
        self.batches.spawn(async move {
            let Some(request) = sending.due().await else { return Vec::new() };
            let response = Box::pin(inner.send_batch(header, request)).await;
            vec![(chunk, response.inspect(|_| sending.note_stored()).map(IntentAnswer::from))]
        });
        if self.inner.cluster.buffered_changes.is_full(self.id) {
            self.wait_for_answers().await
        } else {
            self.collect_finished()
        }
    }

    /// Whether any change was buffered.
    #[must_use]
    pub fn has_buffered_changes(&self) -> bool {
        self.has_buffered
    }
}
