//! The floor of a commit: a timestamp from after the transaction has read everything and got all its locks (R4).
//!
//! The floor lies above every snapshot that the transaction has read at, and above every snapshot that others took
//! before. So no reader finds the commit in a table that it reads later, and none finds a child without its parent.

use std::pin::pin;

use futures::FutureExt;
use futures::future::try_join;
use meridian_proto::release::ClusterVersion;
use meridian_proto::{CatalogVersion, ChunkId, Rejection, Ts, wire};

use super::Transaction;
use super::bundles::EncodedWrite;

/// A floor, with the catalog version of the oracle's answer.
pub(super) type Floor = (Ts, CatalogVersion);

impl Transaction {
    /// Waits until the sent write intents and the traces are durable. Returns the floor, if it was found meanwhile.
    pub(super) async fn store_intents_beside_floor(
        &mut self,
        held_back: &[EncodedWrite],
    ) -> Result<Option<Floor>, Rejection> {
        let own = self.own_floor();
        // R43: an older data node that makes a write intent wait does not raise its `max_read` afterwards.
        let asks_now = self.inner.cluster.catalog.current().cluster_version() >= ClusterVersion::THIRD;

        let call = self.ask_floor();
        let floor = async { if own.is_none() && asks_now { call.await.map(Some) } else { Ok(own) } };
        let stored = async {
            self.start_traces().await?;
            self.confirm_all_but(held_back).await
        };
        Ok(try_join(stored, floor).await?.1)
    }

    /// The last steps before the decision. `early` is the floor of [`Self::store_intents_beside_floor`].
    pub(super) async fn raise_floor(&mut self, early: Option<Floor>) -> Result<(), Rejection> {
        let participants: Vec<ChunkId> = self.core.participants().collect();
        if let Some(floor) = early {
            self.accept_floor(floor, &participants).await?;
        }

        let has_waited = {
            let mut replicas = pin!(self.inner.wait_for_replicas(&participants));
            match replicas.as_mut().now_or_never() {
                Some(checked) => checked.map(|()| false)?,
                None => replicas.await.map(|()| true)?,
            }
        };
        self.confirm_old_locks().await?;

        if early.is_none() || has_waited {
            let floor = self.ask_floor().await?;
            self.accept_floor(floor, &participants).await?;
        }
        Ok(())
    }

    /// Makes the commit lie above a floor. Fails with `Conflict` if its version outdates a blind write (R63).
    pub(super) async fn accept_floor(&mut self, (floor, version): Floor, written: &[ChunkId]) -> Result<(), Rejection> {
        self.check_assumed_views(version, written).await?;
        self.core.note_snapshot(floor);
        Ok(())
    }

    /// Sends the transaction's only write batch, which its chunk commits at once.
    pub(super) async fn send_in_one_phase(
        &mut self,
        chunk: ChunkId,
        mut request: wire::WriteRequest,
    ) -> Result<(), Rejection> {
        let (floor, version) = match self.own_floor() {
            Some(floor) => floor,
            None => self.ask_floor().await?,
        };
        if self.has_assumed_views() {
            self.check_assumed_views(version, &[chunk]).await?;
            // The write has read nothing, and at an older snapshot more of its keys would count as taken (R46).
            request.snapshot = floor.0;
            request.catalog_version = request.catalog_version.max(version.0);
        }

        request.mode = Some(wire::write_request::Mode::OnePhase(wire::OnePhase { floor: floor.0 }));
        let release = self.pick_release(chunk);
        request.releases_locks = release.is_some();

        let sent = self.inner.send_batch(self.core.only_batch(chunk), request).await;
        let response = sent.inspect_err(|rejection| self.failed = Some(rejection.clone()))?;
        self.core.committed_at_once(Ts(response.commit));
        self.note_released(release);
        Ok(())
    }
}
