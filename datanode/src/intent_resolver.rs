//! Resolves abandoned write intents (R13). The commit record's chunk aborts a transaction whose gateway is silent. A
//! participant asks that chunk for the outcome, and aborts if the chunk was dropped: a chunk is deleted only after it
//! has told all participants their outcomes (R14).

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use meridian_engine::{CommitDecision, OpenIntent, Shard, TransactionOutcome as Outcome};
use meridian_proto::{ChunkId, Rejection, TransactionId, Ts};
use tokio::time::Instant;
use tracing::{debug, info};

use crate::bridge::{ShardHandle, ShardLane};
use crate::renewals::SILENCE_MAX;
use crate::request::{ChunkRef, DecideCall, ResolveCall};
use crate::service::{DataService, DataServiceState, RecordChunkAnswer, outcome_of, resolve_at};

/// Interval at which a node looks for abandoned transactions.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Transactions that are ended concurrently.
const AT_ONCE: usize = 16;
/// Longest wait for another node's answer about a transaction.
const RECALL_WAIT: Duration = Duration::from_secs(5);

/// Time at which this process first saw each undecided write intent.
type FirstSeen = HashMap<(ChunkId, TransactionId), Instant>;

impl DataService {
    /// Ends abandoned transactions for as long as the node runs, and forgets the changes older than `history`.
    pub async fn resolve_for_ever(self, history: Duration) {
        let mut first_seen = FirstSeen::new();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            self.0.resolve_once(&mut first_seen).await;
            self.0.successions.forget_older_than(history);
        }
    }
}

impl DataServiceState {
    async fn resolve_once(&self, first_seen: &mut FirstSeen) {
        let now = Instant::now();
        // Read first: a lock that is presumed later may belong to a write intent that the list lacks.
        let presumed = self.locks.presumed();
        let mut intents = self.open_intents().await;
        // Only a primary hears renewals, so a gateway's silence counts from the promotion on.
        intents.retain(|intent| self.is_primary_of(intent.chunk));
        let open: HashSet<_> = intents.iter().map(|intent| (intent.chunk, intent.transaction)).collect();
        first_seen.retain(|key, _| open.contains(key));
        presumed.difference(&open).for_each(|(chunk, transaction)| self.locks.end_intent(*chunk, *transaction));
        self.unlock_silent(&intents.iter().map(|intent| intent.transaction).collect(), now);
        let is_due = |intent: &OpenIntent| {
            let since = *first_seen.entry((intent.chunk, intent.transaction)).or_insert(now);
            // An old intent may lack its commit record. An inherited one locks its chunk, and may only lack an outcome.
            let is_urgent = intent.is_old || presumed.contains(&(intent.chunk, intent.transaction));
            (is_urgent && intent.record_chunk != intent.chunk)
                || self.renewals.is_silent(intent.transaction, since, now)
        };
        let due: Vec<OpenIntent> = intents.into_iter().filter(is_due).collect();
        let resolutions = stream::iter(due).for_each_concurrent(AT_ONCE, |intent| async move {
            if let Err(error) = self.resolve_abandoned(intent).await {
                debug!(transaction = %intent.transaction, chunk = %intent.chunk, %error, "could not resolve intent yet");
            }
        });
        resolutions.await;
        for (record_chunk, transaction) in self.renewals.take_unknown(now) {
            if self.is_primary_of(record_chunk)
                && let Err(error) = self.abort_here(record_chunk, transaction).await
                // A question may overtake the write intent of a transaction that is resolved by now.
                && !matches!(error, Rejection::OutcomeUnknown(_))
            {
                debug!(%transaction, %record_chunk, %error, "could not abort transaction yet");
                self.renewals.note_unknown(record_chunk, transaction, now - SILENCE_MAX);
            }
        }
    }

    fn is_primary_of(&self, chunk: ChunkId) -> bool {
        self.cluster.catalog.current().chunk(chunk).is_some_and(|chunk| chunk.primary == self.node)
    }

    async fn open_intents(&self) -> Vec<OpenIntent> {
        let calls = self.roles.shards().iter().map(|shard| async move {
            shard.call(ShardLane::Control, |shard: Shard| async move { Ok(shard.open_intents()) }).await
        });
        // A shard that is stopping is left out: the next start resolves its write intents.
        join_all(calls).await.into_iter().flatten().flatten().collect()
    }

    async fn resolve_abandoned(&self, intent: OpenIntent) -> Result<(), Rejection> {
        let OpenIntent { chunk, transaction, record_chunk, is_old } = intent;
        if record_chunk == chunk {
            return self.abort_here(chunk, transaction).await;
        }
        let commit = match self.ask_record_chunk(transaction, record_chunk, Ts(0)).await? {
            RecordChunkAnswer::Outcome(Outcome::Committed { commit, .. }) => Some(commit),
            RecordChunkAnswer::Outcome(Outcome::Aborted) => None,
            RecordChunkAnswer::Outcome(Outcome::Undecided | Outcome::Unknown) => return Ok(()),
            RecordChunkAnswer::ChunkDropped if is_old => match self.recall(transaction).await? {
                Some(CommitDecision::Committed(commit)) => Some(commit),
                Some(CommitDecision::Aborted) => None,
                None => return self.set_aside(chunk, transaction).await,
            },
            RecordChunkAnswer::ChunkDropped => None,
        };
        info!(%transaction, %chunk, ?commit, "resolved an abandoned write intent");
        self.resolve_intent(chunk, transaction, commit).await?;
        self.locks.release(transaction);
        Ok(())
    }

    /// Tells a chunk of this node how a transaction ended.
    pub(crate) async fn resolve_intent(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        commit: Option<Ts>,
    ) -> Result<(), Rejection> {
        let (version, chunk) = self.reference(chunk)?;
        self.resolve(ResolveCall { version, chunk, transaction, commit }).await
    }

    /// Aborts an undecided transaction whose commit record's chunk is on this node.
    async fn abort_here(&self, record_chunk: ChunkId, transaction: TransactionId) -> Result<(), Rejection> {
        let (version, record_chunk) = self.reference(record_chunk)?;
        let abort = DecideCall {
            version,
            record_chunk,
            transaction,
            commit: false,
            max_read: Ts(0),
            participants: vec![],
            batch_count: 0,
            releases_locks: false,
        };
        if self.decide(abort).await?.commit == 0 {
            info!(%transaction, record_chunk = %record_chunk.chunk, "aborted a transaction whose gateway is silent");
            self.locks.release(transaction);
        }
        Ok(())
    }

    fn reference(&self, chunk: ChunkId) -> Result<(meridian_proto::CatalogVersion, ChunkRef), Rejection> {
        let view = self.cluster.catalog.current();
        let known = view.chunk(chunk).ok_or(Rejection::Dropping(chunk))?;
        Ok((view.version(), ChunkRef { chunk, epoch: known.epoch }))
    }

    /// Ends a transaction whose commit record's chunk was dropped. An undecided transaction is aborted.
    pub(crate) async fn abandon(
        &self,
        record_chunk: ChunkId,
        transaction: TransactionId,
    ) -> Result<CommitDecision, Rejection> {
        self.roles.take_dropped(record_chunk).await?;
        for shard in self.roles.shards() {
            let abandon = move |shard: Shard| async move { shard.abandon(record_chunk, transaction).await };
            if let Some(decision) = shard.call(ShardLane::Write, abandon).await? {
                return Ok(decision);
            }
        }
        // No shard has the commit record's chunk: it never had a row, so it has committed nothing.
        Ok(CommitDecision::Aborted)
    }

    /// Aborts a write intent that a reader met, after its commit record's chunk was dropped.
    pub(crate) async fn presume_aborted(
        &self,
        shard: &ShardHandle<Shard>,
        chunk: ChunkRef,
        transaction: TransactionId,
    ) -> Result<(), Rejection> {
        let id = chunk.chunk;
        let is_old = move |shard: Shard| async move { Ok(shard.is_old_intent(id, transaction)) };
        if shard.call(ShardLane::Write, is_old).await? {
            return Err(Rejection::Unavailable(format!(
                "transaction {transaction} of an older release is being resolved"
            )));
        }
        match resolve_at(shard, chunk, transaction, None).await {
            // In the meantime the chunk was told of a commit.
            Err(Rejection::Protocol(_)) => Ok(()),
            resolved => resolved,
        }
    }

    /// How a transaction ended, as far as any chunk of this node knows.
    pub(crate) async fn recall_here(&self, transaction: TransactionId) -> Result<Option<CommitDecision>, Rejection> {
        let mut known = None;
        for shard in self.roles.shards() {
            let recall = move |shard: Shard| async move { Ok(shard.recall(transaction)) };
            known = known.or(shard.call(ShardLane::Write, recall).await?);
        }
        Ok(known)
    }

    /// How a transaction ended, as far as any node knows. Fails if a node does not answer.
    async fn recall(&self, transaction: TransactionId) -> Result<Option<CommitDecision>, Rejection> {
        let mut known = self.recall_here(transaction).await?;
        let view = self.cluster.catalog.current();
        for node in view.data_nodes().filter(|node| node.id != self.node) {
            let deadline = Instant::now() + RECALL_WAIT;
            let answer = self.cluster.recall(node.id, transaction.into(), deadline).await;
            known = known.or(match outcome_of(answer.map_err(|error| error.rejection)?)? {
                Outcome::Committed { commit, .. } => Some(CommitDecision::Committed(commit)),
                Outcome::Aborted => Some(CommitDecision::Aborted),
                Outcome::Undecided | Outcome::Unknown => None,
            });
        }
        Ok(known)
    }
}
