//! The gate that every writer of a chunk passes. A seal closes it, and waits for the writers inside (R17).

use std::collections::HashMap;
use std::sync::Arc;

use meridian_proto::{ChunkId, Epoch, Rejection};
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use crate::request::ChunkRef;

/// The gates of all chunks on this node.
#[derive(Default)]
pub struct WriteGates(Mutex<HashMap<ChunkId, Arc<RwLock<WriteGate>>>>);

/// The gate of a chunk. It can be closed in one epoch only.
#[derive(Debug, Default)]
pub struct WriteGate {
    pub epoch: Epoch,
    /// Number of running checks for rows. The gate is closed while there are any.
    running_checks: u32,
    /// Whether a caller was told that the chunk is sealed. It then stays sealed in this epoch.
    is_sealed: bool,
}

/// A writer's pass through the gate, held until its rows are durable or rejected.
pub type GatePass = OwnedRwLockReadGuard<WriteGate>;

impl WriteGate {
    fn is_closed_in(&self, epoch: Epoch) -> bool {
        self.epoch == epoch && (self.is_sealed || self.running_checks > 0)
    }

    /// Closes the gate for a check in this epoch. Returns false for an old epoch: closing the gate for it would lose a
    /// seal of the current one.
    pub fn close(&mut self, epoch: Epoch) -> bool {
        if self.epoch < epoch {
            *self = Self { epoch, running_checks: 0, is_sealed: false };
        }
        let is_present = self.epoch == epoch;
        self.running_checks += u32::from(is_present);
        is_present
    }

    /// Ends a check for rows, and seals the chunk if `seals`.
    pub fn leave(&mut self, epoch: Epoch, seals: bool) {
        // A gate of a newer epoch has its own checks.
        if self.epoch == epoch {
            self.running_checks -= 1;
            self.is_sealed |= seals;
        }
    }
}

impl WriteGates {
    /// Lets a writer in, unless the gate is closed in the writer's epoch.
    pub async fn enter(&self, chunk: ChunkRef) -> Result<GatePass, Rejection> {
        let pass = self.gate(chunk.chunk).read_owned().await;
        if pass.is_closed_in(chunk.epoch) {
            // Either the chunk is removed or its epoch is raised. In both cases the writer must look up its route
            // again.
            return Err(Rejection::Unavailable(format!("chunk {} is sealed, its table is being changed", chunk.chunk)));
        }
        Ok(pass)
    }

    /// Forgets a chunk whose files were deleted.
    pub fn forget(&self, chunk: ChunkId) {
        self.gates().remove(&chunk);
    }

    pub fn gate(&self, chunk: ChunkId) -> Arc<RwLock<WriteGate>> {
        Arc::clone(self.gates().entry(chunk).or_default())
    }

    fn gates(&self) -> parking_lot::MutexGuard<'_, HashMap<ChunkId, Arc<RwLock<WriteGate>>>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(epoch: u64) -> ChunkRef {
        ChunkRef { chunk: ChunkId(7), epoch: Epoch(epoch) }
    }

    #[tokio::test]
    async fn a_seal_blocks_writers_only_in_its_epoch() {
        let gates = WriteGates::default();
        let gate = gates.gate(ChunkId(7));
        assert!(gates.enter(at(3)).await.is_ok());
        gate.write().await.close(Epoch(3));
        assert!(gates.enter(at(3)).await.is_err(), "somebody looks");
        gate.write().await.leave(Epoch(3), true);
        assert!(gates.enter(at(3)).await.is_err(), "sealed");
        assert!(!gate.write().await.close(Epoch(2)), "an epoch that is over");
        assert!(gates.enter(at(3)).await.is_err(), "still sealed");
        assert!(gates.enter(at(4)).await.is_ok(), "the next epoch");
        assert!(gates.enter(ChunkRef { chunk: ChunkId(8), epoch: Epoch(3) }).await.is_ok(), "another chunk");
    }

    #[tokio::test]
    async fn a_gate_reopens_after_the_last_check() {
        let gates = WriteGates::default();
        let gate = gates.gate(ChunkId(7));
        gate.write().await.close(Epoch(3));
        gate.write().await.close(Epoch(3));
        gate.write().await.leave(Epoch(3), false);
        assert!(gates.enter(at(3)).await.is_err(), "another one still looks");
        gate.write().await.leave(Epoch(3), false);
        assert!(gates.enter(at(3)).await.is_ok());
        // A check for a seal begins in epoch 3 and ends after epoch 4 has begun.
        gate.write().await.close(Epoch(3));
        gate.write().await.close(Epoch(4));
        gate.write().await.leave(Epoch(3), true);
        assert!(gates.enter(at(4)).await.is_err());
        gate.write().await.leave(Epoch(4), false);
        assert!(gates.enter(at(4)).await.is_ok());
    }

    #[tokio::test]
    async fn closing_a_gate_waits_for_running_writers() {
        let gates = WriteGates::default();
        let pass = gates.enter(at(3)).await.unwrap();
        let gate = gates.gate(ChunkId(7));
        let closing = tokio::spawn(async move { gate.write().await.close(Epoch(3)) });
        tokio::task::yield_now().await;
        assert!(!closing.is_finished());
        drop(pass);
        closing.await.unwrap();
        assert!(gates.enter(at(3)).await.is_err());
    }
}
