//! Outcomes that a chunk must log before a deletion (R19). The statement may have seen staged rows by asking their
//! holder. A replica matches a deletion only with rows that its own log knows to be committed.

use futures::future::try_join_all;
use meridian_engine::{Answer, Shard, Write};
use meridian_proto::{Refusal, Ts};

use crate::bridge::{Lane, ShardHandle};
use crate::request::ChunkRef;
use crate::service::{Heard, Inner, resolve_at};

/// Most listings of a chunk's stages for one write.
const TRIES_MAX: usize = 5;

impl Inner {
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
            match self.ask_holder(transaction, holder, Ts(0)).await? {
                Heard::Outcome(Answer::Committed { commit, .. }) if commit <= snapshot => {
                    resolve_at(shard, ChunkRef { chunk, epoch }, transaction, Some(commit)).await
                }
                _ => Ok(()),
            }
        });
        try_join_all(logged).await.map(drop)
    }
}
