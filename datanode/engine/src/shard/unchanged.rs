//! Checks that rows are still as a statement saw them.

use meridian_proto::{ChunkId, Epoch, Refusal, TransactionId, Ts};

use super::Shard;
use crate::deletion::DeletedRows;
use crate::disk::Disk;

impl<D: Disk> Shard<D> {
    /// Refuses with a conflict when another transaction has deleted one of the rows since the snapshot, or is about to
    /// delete one (R20).
    pub fn check_unchanged(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        transaction: TransactionId,
        snapshot: Ts,
        rows: &DeletedRows,
    ) -> Result<(), Refusal> {
        let chunk = self.inner().chunk(chunk)?;
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        state.check_deletion(snapshot)?;
        if state.conflicts(transaction, snapshot, rows) {
            return Err(Refusal::Conflict("rows were changed by another transaction".to_owned()));
        }
        Ok(())
    }
}
