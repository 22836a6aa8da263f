//! Write intents that their primaries answer before the sync, so that the statements of a routine wait for no disk.
//! They are confirmed before the calling statement is answered, and before any commit (R86).

use futures::future::join_all;
use meridian_proto::release::ClusterVersion;
use meridian_proto::{ChunkId, Rejection, TransactionId, Ts, WIRE_VERSION, wire};

use super::bundles::EncodedWrite;
use super::{BATCHES_MAX, Inner, RetryBudget, Route, Transaction, wire_transaction};

impl Transaction {
    /// Lets primaries answer early, until [`Self::confirm_early_answers`].
    pub fn allow_early_answers(&mut self) {
        if !self.allows_early_answers {
            self.allows_early_answers = self.cluster_version() >= ClusterVersion::THIRD;
        }
    }

    /// Whether any write batch may have been answered before its sync.
    #[must_use]
    pub fn needs_confirmation(&self) -> bool {
        self.allows_early_answers || !self.unconfirmed.is_empty()
    }

    /// Waits until all write batches are durable. Later ones are answered after their sync again.
    ///
    /// # Errors
    /// `Aborted` if a primary has lost a write batch. The transaction may have read without it.
    pub async fn confirm_early_answers(&mut self) -> Result<(), Rejection> {
        self.confirm_all_but(&[]).await
    }

    /// Like [`Self::confirm_early_answers`], while some write batches wait to travel with the commit record (R47).
    pub(super) async fn confirm_all_but(&mut self, held_back: &[EncodedWrite]) -> Result<(), Rejection> {
        self.allows_early_answers = false;
        self.wait_for_answers().await?;

        // The rows of a dropped chunk are gone, whether they were synced or not.
        let view = self.inner.cluster.catalog.current();
        self.unconfirmed.retain(|chunk| view.chunk(*chunk).is_some());

        while !self.unconfirmed.is_empty() {
            let chunks: Vec<ChunkId> = self.unconfirmed.iter().copied().take(BATCHES_MAX).collect();
            let mut calls = Vec::with_capacity(chunks.len());
            for chunk in &chunks {
                let unsent_count = held_back.iter().filter(|(header, _)| header.chunk == *chunk).count();
                let batch_count = self.core.accepted_batches_of(*chunk) - unsent_count as u32;
                calls.push(self.inner.confirm_intent(self.id, *chunk, batch_count, self.has_locks_in(*chunk)));
            }
            let answers = join_all(calls).await;

            for (chunk, answer) in chunks.iter().zip(answers) {
                let max_read = answer.inspect_err(|rejection| self.failed = Some(rejection.clone()))?;
                self.core.note_snapshot(max_read);
                self.unconfirmed.remove(chunk);
            }
        }
        Ok(())
    }
}

impl Inner {
    /// Returns the chunk's `max_read` from after its readers could find the write intent (R4).
    async fn confirm_intent(
        &self,
        id: TransactionId,
        chunk: ChunkId,
        batch_count: u32,
        has_locks: bool,
    ) -> Result<Ts, Rejection> {
        let attempt = |route: Route, deadline| {
            let request = wire::ConfirmIntentRequest {
                wire_version: WIRE_VERSION,
                catalog_version: route.version.0,
                chunk: Some(route.chunk),
                transaction: Some(wire_transaction(id)),
                batch_count,
                has_locks,
            };
            async move { self.cluster.confirm_intent(route.node, request, deadline).await }
        };

        match self.retry_at_primary(chunk, RetryBudget::statement(), attempt).await {
            Ok(answer) => Ok(Ts(answer.max_read)),
            Err(error) => Err(error.rejection.not_applied()),
        }
    }
}
