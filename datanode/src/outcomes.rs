//! Outcomes of the stages that a statement meets. A chunk logs them before a deletion (R19), since a replica matches a
//! deletion only with rows that its own log knows to be committed.

use std::time::Duration;

use futures::future::try_join_all;
use meridian_engine::{Answer, Shard, Write};
use meridian_proto::{ChunkId, Refusal, TransactionId, Ts};

use crate::bridge::{Lane, ShardHandle};
use crate::request::ChunkRef;
use crate::service::{Heard, Inner, resolve_at};

/// Most listings of a chunk's stages for one write.
const TRIES_MAX: usize = 5;
/// Interval at which a question without an answer looks whether its stage is still undecided.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Inner {
    /// Asks the holder of a stage in these chunks (R12). The gateway may reach a holder that this node does not, and
    /// tell the chunks first. The answer is then `Unknown`, and the outcome in their logs counts.
    pub(crate) async fn ask_about_stage(
        &self,
        shard: &ShardHandle<Shard>,
        chunks: &[ChunkRef],
        (transaction, holder): (TransactionId, ChunkId),
        snapshot: Ts,
    ) -> Result<Heard, Refusal> {
        tokio::select! {
            heard = self.ask_holder(transaction, holder, snapshot) => heard,
            Ok(()) = until_resolved(shard, chunks, transaction) => Ok(Heard::Outcome(Answer::Unknown)),
        }
    }

    pub(crate) async fn log_outcomes(&self, shard: &ShardHandle<Shard>, write: &Write) -> Result<(), Refusal> {
        for _ in 0..TRIES_MAX {
            match self.log_outcomes_once(shard, write).await {
                // The holder has forgotten a transaction that was settled after the listing.
                Err(Refusal::OutcomeUnknown(_)) => {}
                // The write itself is refused then, as a conflict that the gateway can retry.
                Err(Refusal::Snapshot { .. }) => return Ok(()),
                logged => return logged,
            }
        }
        Err(Refusal::Unavailable("the outcomes of concurrent transactions are not known yet".to_owned()))
    }

    async fn log_outcomes_once(&self, shard: &ShardHandle<Shard>, write: &Write) -> Result<(), Refusal> {
        let Write { chunk, epoch, snapshot, .. } = *write;
        let list = move |shard: Shard| async move { shard.begin_read(chunk, epoch, snapshot).await };
        let mut stages = shard.call(Lane::Write, list).await?;
        stages.retain(|(transaction, _)| *transaction != write.transaction);
        let logged = stages.into_iter().map(|(transaction, holder)| async move {
            let chunk = ChunkRef { chunk, epoch };
            match self.ask_about_stage(shard, &[chunk], (transaction, holder), Ts(0)).await? {
                Heard::Outcome(Answer::Committed { commit, .. }) if commit <= snapshot => {
                    resolve_at(shard, chunk, transaction, Some(commit)).await
                }
                _ => Ok(()),
            }
        });
        try_join_all(logged).await.map(drop)
    }
}

async fn until_resolved(shard: &ShardHandle<Shard>, chunks: &[ChunkRef], id: TransactionId) -> Result<(), Refusal> {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let chunks = chunks.to_vec();
        let is_staged = move |shard: Shard| async move {
            // A replica that is being replaced by a copy may get the stage back.
            Ok(chunks.iter().any(|of| shard.role(of.chunk).is_none() || shard.stages_of(of.chunk).contains(&id)))
        };
        if !shard.call(Lane::Write, is_staged).await? {
            return Ok(());
        }
    }
}
