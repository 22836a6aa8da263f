//! The short ways of a change of one row: locked and committed by one call, or sent late (R11).

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_proto::catalog::Table;
use meridian_proto::{ChunkId, Refusal, Ts, wire};

use super::{Lock, StatementStamp, Transaction};
use crate::cluster::coordinator::Coordinator;

/// The change of a row that stays in its chunk.
pub struct SingleChange<'a> {
    pub table: &'a Table,
    pub chunk: ChunkId,
    /// The locks of the old row, which name it as `unchanged`.
    pub lock: Lock,
    /// The new row, or none.
    pub come: &'a RecordBatch,
    pub stamp: StatementStamp,
}

impl Transaction {
    /// Locks, writes and commits the only change of a transaction. [`Self::commit`] must follow. Returns false if
    /// nothing was done, since another transaction has one of the locks.
    pub async fn change_at_once(&mut self, change: &SingleChange<'_>) -> Result<bool, Refusal> {
        let SingleChange { table, chunk, ref lock, come, stamp } = *change;
        self.check_failed()?;
        if self.core.has_writes() || self.relies_on_locks() {
            return Ok(false);
        }
        let mut request =
            self.inner.piece_request(self.id, self.core.only(chunk), come, table.schema.version, stamp)?;
        let mut lock = self.lock_request(chunk, lock.clone(), stamp.snapshot);
        (request.deleted, request.lock) = (lock.rows.take(), Some(lock));
        match self.send_in_one_phase(chunk, request).await {
            Err(Refusal::Aborted(_)) => {
                self.failed = None;
                Ok(false)
            }
            sent => sent.map(|()| true),
        }
    }

    /// Stages a change whose locks the transaction holds, and does not wait for it. Reads of its chunk do, and so does
    /// [`Self::settle`]. If it is refused, the transaction can only be aborted.
    pub fn change_late(&mut self, change: SingleChange<'_>) -> Result<(), Refusal> {
        let SingleChange { table, chunk, lock, come, stamp } = change;
        self.check_failed()?;
        self.core.note_snapshot(stamp.snapshot);
        let piece = self.core.stage(chunk);
        self.note_piece(piece, stamp);
        let request = self.inner.piece_request(self.id, piece, come, table.schema.version, stamp)?;
        let request = wire::WriteRequest { deleted: lock.unchanged, has_locks: true, ..request };
        let (inner, sending) = (Arc::clone(&self.inner), self.inner.cluster.late.add(self.id, chunk, request));
        self.has_late = true;
        self.pieces.spawn(async move {
            let response = async { inner.send_piece(piece, sending.due().await?).await }.await;
            vec![(chunk, response.inspect(|_| sending.note_stored()).map(|response| Ts(response.max_read)))]
        });
        self.collect_finished()
    }

    /// Whether any piece was sent late.
    #[must_use]
    pub fn has_late_pieces(&self) -> bool {
        self.has_late
    }

    /// Commits in one phase if the transaction's only piece is still waiting to be sent.
    pub(super) async fn commit_late_piece(&mut self) -> Result<(), Refusal> {
        let Some(chunk) = self.core.lone_stage().filter(|chunk| self.failed.is_none() && self.relies_only_on(*chunk))
        else {
            return Ok(());
        };
        let Some(request) = self.inner.cluster.late.withdraw(self.id, chunk) else { return Ok(()) };
        self.core = Coordinator::default();
        self.inner.open.forget_holder(self.id.sequence.0);
        self.pieces.abort_all();
        self.pieces.detach_all();
        self.confirm_old_locks().await?;
        self.send_in_one_phase(chunk, request).await
    }
}
