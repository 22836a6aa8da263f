//! Seals a table's chunks before a catalog change removes them. Without the seal, a row that is acknowledged after the
//! check for rows would be lost with its chunk (R17).
//!
//! A seal holds for the chunk's epoch. The change names the epochs, and the catalog rejects it if one of them is no
//! longer current. So neither the age of the seal nor a crash of its node matters.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_proto::catalog::Chunk;
use meridian_proto::command::MetaCommand;
use meridian_proto::wire::SealState;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, Rejection, TableId};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::Cluster;
use super::view::CatalogView;

const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Longest attempt to end a seal from here. After that the chunk's node ends it.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Chunks of a table that are asked at once: half of the requests that a shard has at a time.
const SEALED_AT_ONCE: usize = 512;
/// Chunks that are sealed at once and dropped in one entry, well before their nodes end the seals.
const DROPPED_AT_ONCE: usize = 128;
/// Longest wait for these chunks. Their write intents must be aborted first.
const DROP_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of sealing a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SealOutcome {
    /// All chunks are empty and sealed in these epochs.
    Empty(Vec<(ChunkId, Epoch)>),
    /// Some chunk has rows.
    Rows,
    /// Some chunk has rows of open transactions.
    Undecided,
}

impl Cluster {
    /// Seals all chunks of a table, by a view at least as new as `version`. If any chunk has rows, none stays sealed.
    ///
    /// # Errors
    /// When a primary does not answer before `deadline`.
    pub async fn seal_table(
        &self,
        table: TableId,
        version: CatalogVersion,
        deadline: Instant,
    ) -> Result<SealOutcome, Rejection> {
        let view = self.catalog.wait_for(version, deadline).await?;
        let chunks: Vec<Arc<Chunk>> = view.chunks_of(table).cloned().collect();
        let mut sealed = Vec::with_capacity(chunks.len());

        for group in chunks.chunks(SEALED_AT_ONCE) {
            let states = join_all(group.iter().map(|chunk| self.seal_chunk(view.clone(), chunk.id, deadline))).await;
            let mut obstacle = None;
            for (chunk, state) in group.iter().zip(states) {
                match state {
                    Ok((SealState::Sealed, epoch)) => sealed.push((chunk.id, epoch)),
                    Ok((SealState::Rows, _)) => obstacle = obstacle.or(Some(Ok(SealOutcome::Rows))),
                    Ok(_) => obstacle = obstacle.or(Some(Ok(SealOutcome::Undecided))),
                    Err(rejection) => obstacle = obstacle.or(Some(Err(rejection))),
                }
            }

            if let Some(outcome) = obstacle {
                self.reopen(sealed);
                return outcome;
            }
        }
        Ok(SealOutcome::Empty(sealed))
    }

    /// Drops the empty ones among the chunks. Other transactions may have written to some of them.
    pub(super) async fn drop_empty_chunks(&self, chunks: &[ChunkId]) -> Result<(), Rejection> {
        for group in chunks.chunks(DROPPED_AT_ONCE) {
            let (mut pending, deadline) = (group.to_vec(), Instant::now() + DROP_TIMEOUT);
            while !pending.is_empty() && Instant::now() < deadline {
                pending = self.seal_and_drop(pending, deadline).await?;
            }
        }
        Ok(())
    }

    /// Returns the chunks to try again: those with rows of open transactions, and those whose seal a move has ended.
    async fn seal_and_drop(&self, chunks: Vec<ChunkId>, deadline: Instant) -> Result<Vec<ChunkId>, Rejection> {
        let states = join_all(chunks.iter().map(|id| self.seal_chunk(self.catalog.current(), *id, deadline))).await;
        let (mut sealed, mut pending) = (Vec::new(), Vec::new());
        for (chunk, state) in chunks.into_iter().zip(states) {
            match state {
                Ok((SealState::Rows, _)) => continue,
                Ok((SealState::Sealed, epoch)) => sealed.push((chunk, epoch)),
                Ok(_) => {}
                Err(error) => debug!(%chunk, %error, "a chunk that may be empty was not sealed"),
            }
            pending.push(chunk);
        }
        let deadline = Instant::now() + DROP_TIMEOUT;
        if sealed.is_empty() {
            tokio::time::sleep(RETRY_PAUSE).await;
        } else {
            self.meta.propose(MetaCommand::DropSealedChunks(sealed), deadline).await?;
        }
        let view = self.confirmed_view(deadline).await?;
        pending.retain(|chunk| view.chunk(*chunk).is_some());
        Ok(pending)
    }

    /// Seals one chunk. Each attempt uses a newer route, until the primary answers.
    async fn seal_chunk(
        &self,
        mut view: Arc<CatalogView>,
        id: ChunkId,
        deadline: Instant,
    ) -> Result<(SealState, Epoch), Rejection> {
        loop {
            let chunk = view.chunk(id).ok_or_else(|| Rejection::Conflict(format!("chunk {id} was dropped")))?;
            let rejection = match self.at_primary(chunk.primary, id, self.seal(&view, chunk, deadline)).await {
                Ok(state) => return Ok((state, chunk.epoch)),
                // A seal whose acknowledgement was lost does no harm: the chunk's node ends it.
                Err(error) => error.rejection,
            };
            if !rejection.is_routing() || Instant::now() + RETRY_PAUSE >= deadline {
                return Err(rejection);
            }
            debug!(chunk = %id, error = %rejection, "retrying to seal chunk");
            let next = CatalogVersion(view.version().0 + 1);
            // Ask again as soon as a newer view arrives, or after the pause.
            let _ = self.catalog.wait_for(next, Instant::now() + RETRY_PAUSE).await;
            view = self.catalog.current();
        }
    }

    /// Ends seals in the background when their catalog change is given up. If this fails, their nodes end them later.
    pub fn reopen(&self, sealed: Vec<(ChunkId, Epoch)>) {
        if sealed.is_empty() {
            return;
        }
        let meta = self.meta.clone();
        self.cleanup.spawn(async move {
            let reopen = |(chunk, epoch)| MetaCommand::ReopenChunk { chunk, epoch };
            let command = MetaCommand::Batch(sealed.into_iter().map(reopen).collect());
            if let Err(error) = meta.propose(command, Instant::now() + REOPEN_TIMEOUT).await {
                warn!(%error, "could not unseal chunks; their data nodes will retry");
            }
        });
    }
}
