//! Outcomes of the write intents that a statement meets. A chunk logs them before a tombstone (R19), since a replica
//! matches a tombstone only with rows that its own log knows to be committed.

use std::time::Duration;

use futures::future::try_join_all;
use meridian_engine::{ReplicaWrite, Shard, TransactionOutcome};
use meridian_proto::{ChunkId, Rejection, TransactionId, Ts};

use crate::bridge::{ShardHandle, ShardLane};
use crate::request::ChunkRef;
use crate::service::{DataServiceState, RecordChunkAnswer, resolve_at};

/// Interval at which a question without an answer looks whether its write intent is still undecided.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl DataServiceState {
    /// Looks up the commit record of a write intent in these chunks (R12). The gateway may reach the record's chunk
    /// while this node does not, and resolve the intent first. The answer is then `Unknown`, and the chunks' logs
    /// count. The same holds for a transaction that was resolved and forgotten since its intent was listed.
    pub(crate) async fn ask_about_intent(
        &self,
        shard: &ShardHandle<Shard>,
        chunks: &[ChunkRef],
        (transaction, record_chunk): (TransactionId, ChunkId),
        snapshot: Ts,
    ) -> Result<RecordChunkAnswer, Rejection> {
        let heard = tokio::select! {
            heard = self.ask_record_chunk(transaction, record_chunk, snapshot) => heard,
            Ok(()) = until_resolved(shard, chunks, transaction) => Ok(RecordChunkAnswer::Outcome(TransactionOutcome::Unknown)),
        };
        if matches!(heard, Err(Rejection::OutcomeUnknown(_))) && !has_open_intent(shard, chunks, transaction).await? {
            return Ok(RecordChunkAnswer::Outcome(TransactionOutcome::Unknown));
        }
        heard
    }

    pub(crate) async fn log_outcomes(&self, shard: &ShardHandle<Shard>, write: &ReplicaWrite) -> Result<(), Rejection> {
        match self.log_seen_commits(shard, write).await {
            // The write itself is rejected then, as a conflict that the gateway can retry.
            Err(Rejection::Snapshot { .. }) => Ok(()),
            logged => logged.map_err(Rejection::not_applied),
        }
    }

    async fn log_seen_commits(&self, shard: &ShardHandle<Shard>, write: &ReplicaWrite) -> Result<(), Rejection> {
        let ReplicaWrite { chunk, epoch, snapshot, .. } = *write;
        let list = move |shard: Shard| async move { shard.begin_read(chunk, epoch, snapshot).await };
        let mut intents = shard.call(ShardLane::Write, list).await?;
        intents.retain(|(transaction, _)| *transaction != write.transaction);
        let logged = intents.into_iter().map(|(transaction, record_chunk)| async move {
            let chunk = ChunkRef { chunk, epoch };
            match self.ask_about_intent(shard, &[chunk], (transaction, record_chunk), Ts(0)).await? {
                RecordChunkAnswer::Outcome(TransactionOutcome::Committed { commit, .. }) if commit <= snapshot => {
                    resolve_at(shard, chunk, transaction, Some(commit)).await
                }
                _ => Ok(()),
            }
        });
        try_join_all(logged).await.map(drop)
    }
}

async fn until_resolved(shard: &ShardHandle<Shard>, chunks: &[ChunkRef], id: TransactionId) -> Result<(), Rejection> {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if !has_open_intent(shard, chunks, id).await? {
            return Ok(());
        }
    }
}

async fn has_open_intent(
    shard: &ShardHandle<Shard>,
    chunks: &[ChunkRef],
    id: TransactionId,
) -> Result<bool, Rejection> {
    let chunks: Vec<ChunkId> = chunks.iter().map(|reference| reference.chunk).collect();
    let look = move |shard: Shard| async move {
        // A replica that is being replaced by a copy may get the write intent back.
        Ok(chunks.into_iter().any(|chunk| shard.role(chunk).is_none() || shard.intents_of(chunk).contains(&id)))
    };
    shard.call(ShardLane::Write, look).await
}
