//! ROLLBACK TO SAVEPOINT: discards what a transaction has staged since the savepoint; the rest stays undecided.

use meridian_proto::{ChunkId, CommandId, Epoch, Refusal, TransactionId};

use super::Shard;
use super::chunk::{ChunkState, LiveSegment};
use crate::disk::Disk;

impl<D: Disk> Shard<D> {
    /// Discards what the transaction has staged in the chunk from command `from` on.
    pub async fn undo(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        transaction: TransactionId,
        from: CommandId,
    ) -> Result<(), Refusal> {
        let held = self.inner().chunk(chunk)?;
        // Waits for a running flush: rows cannot be taken out of a file that is being written.
        let _flushing = held.flushing.lock().await;
        self.inner().step(chunk, |state| state.replica.undo(epoch, transaction, from)).await
    }
}

impl<D: Disk> ChunkState<D> {
    pub fn take_back(&mut self, transaction: TransactionId, from: CommandId) {
        self.memtable.discard_from(transaction, from);
        let is_undone = |of: TransactionId, command: CommandId| of == transaction && command >= from;
        self.deletions.retain(|(_, deletion)| {
            let is_kept = !is_undone(deletion.transaction, deletion.command);
            if !is_kept {
                // Readers may have cached the rows that the deletion hits.
                deletion.undo();
            }
            is_kept
        });
        let is_run = |segment: &LiveSegment<D::File>| segment.run.is_some_and(|(of, command)| is_undone(of, command));
        let (dropped, kept): (Vec<_>, _) = std::mem::take(&mut self.segments).into_iter().partition(|run| is_run(run));
        self.segments = kept;
        if !dropped.is_empty() {
            self.note_decided();
            self.garbage.extend(dropped);
        }
    }
}
