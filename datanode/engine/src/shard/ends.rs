//! Resolution of abandoned transactions: the write intents of this shard, and the commit records of chunks whose table
//! was dropped (R13, R14).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use arrow::array::RecordBatch;
use meridian_proto::{ChunkId, CommandId, Rejection, TransactionId, Ts};

use super::chunk::ShardChunk;
use super::recovery::LegacyOutcomes;
use super::{Inner, ScanStream, Shard};
use crate::disk::Disk;
use crate::replica::{CommitDecision, CommitRecord};
use crate::scan::{BATCH_ROWS_MAX, ScanSpec};
use crate::strategies::ReadStrategy;

/// An undecided transaction with rows in a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenIntent {
    pub chunk: ChunkId,
    pub transaction: TransactionId,
    /// The commit record's chunk.
    pub record_chunk: ChunkId,
    /// Whether an older release may have written the intent. That release could drop a commit record before its
    /// participants knew the outcome.
    pub is_old: bool,
}

/// The shard's index of undecided transactions.
pub struct IntentIndex {
    /// Chunks that may have some.
    pub chunks: RefCell<BTreeSet<ChunkId>>,
    /// Write intents found at the start in a log that an older release may have written.
    old: BTreeSet<(ChunkId, TransactionId)>,
    /// Outcomes that the log contained of chunks that are removed.
    past_outcomes: BTreeMap<TransactionId, Option<Ts>>,
}

impl IntentIndex {
    pub fn new<'a, D: Disk>(past: LegacyOutcomes, chunks: impl Iterator<Item = &'a Rc<ShardChunk<D>>>) -> Self {
        let mut old = BTreeSet::new();
        for chunk in chunks.filter(|_| past.is_old) {
            old.extend(
                chunk.state.borrow().replica.undecided_intents().map(|(transaction, _)| (chunk.id, transaction)),
            );
        }
        Self { chunks: RefCell::default(), old, past_outcomes: past.outcomes }
    }
}

impl<D: Disk> Inner<D> {
    /// Whether a write intent of an older release is still undecided.
    pub fn has_old_intents(&self) -> bool {
        self.intents.old.iter().any(|(id, transaction)| {
            self.chunk(*id).is_ok_and(|chunk| chunk.state.borrow().replica.state().intents.contains_key(transaction))
        })
    }
}

impl<D: Disk> Shard<D> {
    /// All undecided transactions with rows on this shard. Only chunks that may have some are examined.
    #[must_use]
    pub fn open_intents(&self) -> Vec<OpenIntent> {
        let inner = self.inner();
        // The caller may wait for these transactions to end.
        inner.commits.hurry();
        let mut found = Vec::new();
        inner.intents.chunks.borrow_mut().retain(|id| {
            let Ok(chunk) = inner.chunk(*id) else { return false };
            let before = found.len();
            let open = |(transaction, record_chunk)| {
                let is_old = inner.intents.old.contains(&(*id, transaction));
                OpenIntent { chunk: *id, transaction, record_chunk, is_old }
            };
            found.extend(chunk.state.borrow().replica.undecided_intents().map(open));
            found.len() > before
        });
        found
    }

    /// Stops the chunk from accepting rows, and aborts every transaction that it has not decided. Returns all its
    /// commit records; `None`: the chunk is not here.
    pub async fn retire_chunk(&self, id: ChunkId) -> Result<Option<Vec<CommitRecord>>, Rejection> {
        let inner = self.inner();
        inner.check_alive()?;
        let Ok(chunk) = inner.chunk(id) else { return Ok(None) };
        self.retire(&chunk).await?;
        let state = chunk.state.borrow();
        Ok(Some(state.replica.state().commit_records.values().cloned().collect()))
    }

    async fn retire(&self, chunk: &Rc<ShardChunk<D>>) -> Result<(), Rejection> {
        self.inner().start(chunk, |state| state.replica.retire())?.finish().await
    }

    /// The undecided transactions of a chunk.
    #[must_use]
    pub fn intents_of(&self, chunk: ChunkId) -> Vec<TransactionId> {
        let Ok(chunk) = self.inner().chunk(chunk) else { return Vec::new() };
        chunk.state.borrow().replica.undecided_intents().map(|(transaction, _)| transaction).collect()
    }

    /// Ends a transaction at its commit record's chunk, which is being dropped; `None`: the chunk is not here.
    pub async fn abandon(&self, id: ChunkId, transaction: TransactionId) -> Result<Option<CommitDecision>, Rejection> {
        let Ok(chunk) = self.inner().chunk(id) else { return Ok(None) };
        self.retire(&chunk).await?;
        self.inner().step(id, |state| state.replica.abandon(transaction)).await.map(Some)
    }

    /// Whether an older release, which could drop a commit record too early, may have written the intent.
    #[must_use]
    pub fn is_old_intent(&self, chunk: ChunkId, transaction: TransactionId) -> bool {
        self.inner().intents.old.contains(&(chunk, transaction))
    }

    /// All rows that an undecided transaction has in the chunk.
    pub async fn intent_rows(&self, id: ChunkId, transaction: TransactionId) -> Result<Vec<RecordBatch>, Rejection> {
        let chunk = self.inner().chunk(id)?;
        let scan = {
            let state = chunk.state.borrow();
            ScanSpec {
                chunk: id,
                epoch: state.replica.epoch(),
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
        let mut rows = ScanStream::new(self.inner(), chunk, scan, ReadStrategy::default())?;
        let mut batches = Vec::new();
        while let Some(batch) = rows.next().await {
            batches.push(batch?);
        }
        Ok(batches)
    }

    /// Outcome of a transaction, if any chunk that is or was on this shard knows it.
    #[must_use]
    pub fn recall(&self, transaction: TransactionId) -> Option<CommitDecision> {
        let inner = self.inner();
        let logged =
            |chunk: &Rc<ShardChunk<D>>| Some(chunk.state.borrow().replica.state().ended.get(&transaction)?.commit);
        let past = inner.intents.past_outcomes.get(&transaction).copied();
        past.or_else(|| inner.chunks.borrow().values().find_map(logged)).map(CommitDecision::from)
    }
}
