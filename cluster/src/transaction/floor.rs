//! The floor of a commit: a timestamp that is asked for when the transaction has nothing left to wait for (R4).
//!
//! The floor lies above every snapshot that the transaction has read at, and above every snapshot that others took
//! before. So no reader finds the commit in a table that it reads later, and none finds a child without its parent.

use meridian_proto::{ChunkId, Rejection, Ts, wire};
use tokio::time::Instant;

use super::{Transaction, WRITE_TIMEOUT};

impl Transaction {
    /// Raises the floor before the decision, if there is one to ask for.
    pub(super) async fn raise_floor(&mut self) -> Result<(), Rejection> {
        if self.core.participants().next().is_some() {
            let (floor, _) = self.inner.cluster.meta.timestamp(Instant::now() + WRITE_TIMEOUT).await?;
            self.core.note_snapshot(floor);
        }
        Ok(())
    }

    /// Sends the transaction's only write batch, which its chunk commits at once.
    pub(super) async fn send_in_one_phase(
        &mut self,
        chunk: ChunkId,
        mut request: wire::WriteRequest,
    ) -> Result<(), Rejection> {
        let (floor, _) = self.inner.cluster.meta.timestamp(Instant::now() + WRITE_TIMEOUT).await?;
        request.mode = Some(wire::write_request::Mode::OnePhase(wire::OnePhase { floor: floor.0 }));
        let sent = self.inner.send_batch(self.core.only_batch(chunk), request).await;
        let response = sent.inspect_err(|rejection| self.failed = Some(rejection.clone()))?;
        self.core.committed_at_once(Ts(response.commit));
        Ok(())
    }
}
