//! Ends of transactions that their gateway did not end: the undecided ones of this shard, and the decisions of chunks
//! whose table was dropped (R13, R14).

use std::rc::Rc;

use arrow::array::RecordBatch;
use futures::future::try_join_all;
use meridian_proto::{ChunkId, CommandId, Refusal, TransactionId, Ts};

use super::chunk::Chunk;
use super::{ScanStream, Shard};
use crate::disk::Disk;
use crate::leaf::Want;
use crate::replica::Decision;
use crate::scan::{BATCH_ROWS_MAX, Scan};

/// An undecided transaction with rows in a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenStage {
    pub chunk: ChunkId,
    pub transaction: TransactionId,
    /// The chunk that decides the transaction.
    pub holder: ChunkId,
    /// Whether an older release may have written the stage, which could drop the holder without passing on its
    /// decision.
    pub is_old: bool,
}

/// A chunk's decision, and the chunks that must learn it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub transaction: TransactionId,
    /// `None`: aborted.
    pub commit: Option<Ts>,
    pub participants: Vec<ChunkId>,
}

impl<D: Disk> Shard<D> {
    /// All undecided transactions with rows on this shard. Only chunks that may have some are examined.
    #[must_use]
    pub fn open_stages(&self) -> Vec<OpenStage> {
        let inner = self.inner();
        let mut found = Vec::new();
        inner.staged_chunks.borrow_mut().retain(|id| {
            let Ok(chunk) = inner.chunk(*id) else { return false };
            let before = found.len();
            let open = |(transaction, holder)| {
                let is_old = inner.old_stages.borrow().contains(&(*id, transaction));
                OpenStage { chunk: *id, transaction, holder, is_old }
            };
            found.extend(chunk.state.borrow().replica.stages().map(open));
            found.len() > before
        });
        found
    }

    /// Stops the chunk from accepting rows, and aborts every transaction that it has not decided. Returns all its
    /// decisions; `None`: the chunk is not here.
    pub async fn retire_chunk(&self, id: ChunkId) -> Result<Option<Vec<Verdict>>, Refusal> {
        let inner = self.inner();
        inner.check_alive()?;
        let Ok(chunk) = inner.chunk(id) else { return Ok(None) };
        chunk.is_retired.set(true);
        let appended = chunk.state.borrow().replica.appended();
        chunk.wait_synced(appended).await?;
        let undecided: Vec<TransactionId> = {
            let state = chunk.state.borrow();
            state.replica.stages().filter(|(_, holder)| *holder == id).map(|(transaction, _)| transaction).collect()
        };
        try_join_all(undecided.into_iter().map(|transaction| self.abandon(id, transaction))).await?;
        Ok(Some(verdicts(&chunk)))
    }

    /// Ends a transaction at a holder that is being dropped; `None`: the chunk is not here.
    pub async fn abandon(&self, id: ChunkId, transaction: TransactionId) -> Result<Option<Decision>, Refusal> {
        if self.inner().chunk(id).is_err() {
            return Ok(None);
        }
        self.inner().step(id, |state| state.replica.abandon(transaction)).await.map(Some)
    }

    /// Whether an older release may have written the stage, which could drop a holder without passing on its decision.
    #[must_use]
    pub fn is_old_stage(&self, chunk: ChunkId, transaction: TransactionId) -> bool {
        self.inner().old_stages.borrow().contains(&(chunk, transaction))
    }

    /// All rows that an undecided transaction has in the chunk.
    pub async fn staged_rows(&self, id: ChunkId, transaction: TransactionId) -> Result<Vec<RecordBatch>, Refusal> {
        let chunk = self.inner().chunk(id)?;
        let scan = {
            let state = chunk.state.borrow();
            Scan {
                chunk: id,
                epoch: state.replica.state().epoch,
                // Below every commit timestamp, so that only the transaction's own rows are seen.
                snapshot: Ts(0),
                columns: (0..state.schema.columns.len()).collect(),
                bounds: Vec::new(),
                any_of: Vec::new(),
                own: Some((transaction, CommandId(u32::MAX))),
                resolved: Vec::new(),
                batch_rows: BATCH_ROWS_MAX,
            }
        };
        let mut rows = ScanStream::new(self.inner(), chunk, scan, Want::default())?;
        let mut batches = Vec::new();
        while let Some(batch) = rows.next().await {
            batches.push(batch?);
        }
        Ok(batches)
    }

    /// Outcome of a transaction, if any chunk that is or was on this shard knows it.
    #[must_use]
    pub fn recall(&self, transaction: TransactionId) -> Option<Decision> {
        let inner = self.inner();
        let told = inner.past_outcomes.get(&transaction).copied();
        let told = told.map(|commit| commit.map_or(Decision::Aborted, Decision::Committed));
        told.or_else(|| {
            inner.chunks.borrow().values().find_map(|chunk| chunk.state.borrow().replica.known_end(transaction))
        })
    }
}

fn verdicts<D: Disk>(chunk: &Rc<Chunk<D>>) -> Vec<Verdict> {
    let state = chunk.state.borrow();
    let verdict = |(transaction, commit, participants): (_, _, &[ChunkId])| {
        let participants = participants.iter().copied().filter(|other| *other != chunk.id).collect();
        Verdict { transaction, commit, participants }
    };
    state.replica.decisions().map(verdict).collect()
}
