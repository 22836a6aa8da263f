//! The floor of a commit: a timestamp that is asked for when the transaction has nothing left to wait for (R4).
//!
//! The floor lies above every snapshot that the transaction has read at, and above every snapshot that others took
//! before. So no reader finds the commit in a table that it reads later, and none finds a child without its parent.

use meridian_proto::{Refusal, wire};
use tokio::time::Instant;

use super::{Transaction, WRITE_TIMEOUT};

impl Transaction {
    /// Raises the floor before the decision, if there is one to ask for.
    pub(super) async fn raise_floor(&mut self) -> Result<(), Refusal> {
        if self.core.participants().next().is_some() {
            let (floor, _) = self.inner.cluster.meta.timestamp(Instant::now() + WRITE_TIMEOUT).await?;
            self.core.note_snapshot(floor);
        }
        Ok(())
    }

    /// The mode of a piece that is committed at once, with its floor.
    pub(super) async fn one_phase(&self) -> Result<wire::write_request::Mode, Refusal> {
        let (floor, _) = self.inner.cluster.meta.timestamp(Instant::now() + WRITE_TIMEOUT).await?;
        Ok(wire::write_request::Mode::OnePhase(wire::OnePhase { floor: floor.0 }))
    }
}
