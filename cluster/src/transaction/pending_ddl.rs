//! Commits DDL and rows atomically (R16). The catalog is a participant of the two-phase commit: it holds the prepared
//! DDL, and whoever reads the commit record first tells the catalog.

use std::sync::Arc;
use std::time::Duration;

use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::pending_ddl::{IntentChunks, PendingDdlStep};
use meridian_proto::{CatalogVersion, NodeId, Rejection, Ts, WIRE_VERSION, wire};
use tokio::time::Instant;
use tracing::debug;

use super::{
    CommitError, Inner, RETRY_PAUSE_MAX, RetryBudget, Transaction, TransactionClient, WRITE_TIMEOUT, resolve_all, route,
};
use crate::coordinator::{CommitAction, DecisionRequest};
use crate::view::CatalogView;

/// Longest wait of a statement for the commit record's chunk of another transaction's DDL.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Open pending DDL. Dropping the guard ends the DDL in the background.
pub struct PendingDdlGuard {
    transactions: TransactionClient,
    oid: u32,
    /// Version of the first catalog with the pending DDL.
    opened: CatalogVersion,
    is_closed: bool,
}

impl TransactionClient {
    pub async fn open_pending_ddl(&self, node: NodeId) -> Result<PendingDdlGuard, Rejection> {
        let (sender, answer) = tokio::sync::oneshot::channel();
        let client = self.clone();
        // If the caller is canceled, the task still gets the guard, and ends the pending DDL by dropping it.
        self.inner.cluster.cleanup.spawn(async move { drop(sender.send(client.propose_pending_ddl(node).await)) });
        answer.await.unwrap_or_else(|_| Err(Rejection::Unavailable("the node is stopping".to_owned())))
    }

    async fn propose_pending_ddl(&self, node: NodeId) -> Result<PendingDdlGuard, Rejection> {
        let meta = self.inner.cluster.meta.of_database(self.scope.unwrap_or_default());
        match meta.propose(MetaCommand::OpenPendingDdl { node }, deadline()).await.map_err(Rejection::not_applied)? {
            (CommandReply::Oid(oid), opened) => {
                Ok(PendingDdlGuard { transactions: self.clone(), oid, opened, is_closed: false })
            }
            _ => Err(Rejection::Protocol("pending DDL without OID".to_owned())),
        }
    }

    /// A snapshot and a view that agree on every transaction with DDL: both contain it, or neither does (R1, R2).
    pub async fn snapshot(&self, deadline: Instant) -> Result<(Ts, CatalogVersion, Arc<CatalogView>), Rejection> {
        let cluster = &self.inner.cluster;
        loop {
            let before = cluster.catalog.current();
            let (snapshot, version) = cluster.meta.timestamp(deadline).await?;
            let view = cluster.catalog.wait_for(version, deadline).await?;
            if self.wait_for_replay(&view, deadline).await {
                continue;
            }
            let is_ahead = view.version() > version && !view.has_definitions_of(&before);
            if !is_ahead && !self.inner.apply_decided(&view, snapshot).await? {
                return Ok((snapshot, version, self.scope.map(|id| view.of_database(id)).unwrap_or(view)));
            }
        }
    }

    /// Ends pending DDL as its transaction ended. An undecided transaction is aborted.
    pub async fn end_pending_ddl(&self, oid: u32) -> Result<(), Rejection> {
        let inner = &self.inner;
        let (_, version) = inner.cluster.meta.timestamp(deadline()).await?;
        let view = inner.cluster.catalog.wait_for(version, deadline()).await?;
        let Some(pending_ddl) = view.pending_ddl(oid) else { return Ok(()) };
        if let Some(IntentChunks { transaction, record_chunk, participants }) = pending_ddl.intents.clone() {
            let decide =
                DecisionRequest { record_chunk, floor: Ts(0), participants, batches: 0, releases_locks: false };
            let commit = match pending_ddl.commit {
                Some(commit) => commit,
                None => inner.decide(transaction, &decide, false, RetryBudget::statement()).await?,
            };
            if commit != Ts(0) && pending_ddl.commit.is_none() {
                inner.step(oid, PendingDdlStep::Commit(commit)).await?;
            }
            if commit != Ts(0) {
                let others: Vec<_> = decide.participants.into_iter().filter(|chunk| *chunk != record_chunk).collect();
                inner.resolve_now(transaction, &others, commit).await?;
            }
        }
        inner.step(oid, PendingDdlStep::Close { is_resolved: pending_ddl.intents.is_some() }).await.map(drop)
    }

    async fn end_pending_ddl_with_retries(&self, oid: u32) {
        while let Err(error) = self.end_pending_ddl(oid).await {
            debug!(pending_ddl = oid, %error, "could not close pending DDL yet");
            tokio::time::sleep(RETRY_PAUSE_MAX).await;
        }
    }
}

impl PendingDdlGuard {
    #[must_use]
    pub fn oid(&self) -> u32 {
        self.oid
    }

    /// Whether this node's newest view shows that the pending DDL was ended, since the node counted as dead.
    #[must_use]
    pub fn is_taken(&self) -> bool {
        let view = self.transactions.inner.cluster.catalog.current();
        view.version() >= self.opened && view.pending_ddl(self.oid).is_none()
    }

    /// Ends the pending DDL now, or in the background if that fails.
    pub async fn close(mut self) {
        self.is_closed = self.transactions.end_pending_ddl(self.oid).await.is_ok();
    }
}

impl Drop for PendingDdlGuard {
    fn drop(&mut self) {
        if !self.is_closed {
            let (transactions, oid) = (self.transactions.clone(), self.oid);
            let end = async move { transactions.end_pending_ddl_with_retries(oid).await };
            self.transactions.inner.cluster.cleanup.spawn(end);
        }
    }
}

impl Transaction {
    /// Commits the rows together with DDL.
    pub async fn commit_with(mut self, pending_ddl: PendingDdlGuard, ddl: Vec<MetaCommand>) -> Result<(), Rejection> {
        let (sender, answer) = tokio::sync::oneshot::channel();
        // A task keeps the transaction unresolved until the catalog knows its end, or its commit record would be lost.
        self.inner.cluster.cleanup.clone().spawn(async move {
            match self.decide_with(pending_ddl.oid, ddl).await {
                Ok(decided) => {
                    let held = std::mem::take(&mut self.held);
                    self.ended = true;
                    self.inner.open.forget_record_chunk(self.id.sequence.0);
                    pending_ddl.close().await;
                    let _ = sender.send(Ok(()));
                    match decided {
                        Some((decide, commit)) => {
                            resolve_all(Arc::clone(&self.inner), self.id, decide, commit, held, None).await
                        }
                        None => self.inner.close(self.id, held),
                    }
                }
                Err(rejection) => {
                    let _ = sender.send(Err(rejection));
                    pending_ddl.transactions.end_pending_ddl_with_retries(pending_ddl.oid).await;
                    self.abort().await;
                }
            }
        });
        answer.await.unwrap_or_else(|_| Err(Rejection::OutcomeUnknown("the node is stopping".to_owned())))
    }

    /// Returns once the DDL is applied, with the decision about the rows if there are any.
    async fn decide_with(
        &mut self,
        oid: u32,
        commands: Vec<MetaCommand>,
    ) -> Result<Option<(DecisionRequest, Ts)>, Rejection> {
        self.confirm_early_answers().await?;
        // R21: the DDL relies on locked rows as a write would, so it needs their traces and a decision.
        self.start_traces().await?;
        self.wait_for_answers().await?;
        self.confirm_locks().await?;
        let CommitAction::Decide(mut decide) = self.core.end() else {
            return self.inner.step(oid, PendingDdlStep::Prepare { commands, intents: None }).await.map(|_| None);
        };
        self.inner.wait_for_replicas(&decide.participants).await?;
        let intents = Some(IntentChunks {
            transaction: self.id,
            record_chunk: decide.record_chunk,
            participants: decide.participants.clone(),
        });
        let prepared = self
            .inner
            .step(oid, PendingDdlStep::Prepare { commands, intents })
            .await
            .map_err(Rejection::not_applied)?;
        // R29: the commit record carries this version, so its node has stored the DDL before it commits the rows.
        self.inner.cluster.catalog.wait_for(prepared, deadline()).await?;
        // R16: a reader whose view lacks the prepared DDL has an older snapshot, and must not see the rows.
        decide.floor = decide.floor.max(self.inner.cluster.meta.timestamp(deadline()).await?.0);
        let commit = self.ask_for_commit(&decide).await?;
        if commit == Ts(0) {
            return Err(Rejection::Aborted("an abort was already logged for it".to_owned()));
        }
        self.inner.step(oid, PendingDdlStep::Commit(commit)).await.map_err(CommitError::Unknown)?;
        Ok(Some((decide, commit)))
    }
}

impl Inner {
    async fn step(&self, oid: u32, step: PendingDdlStep) -> Result<CatalogVersion, Rejection> {
        Ok(self.cluster.meta.propose(MetaCommand::PendingDdl { oid, step }, deadline()).await?.1)
    }

    /// Reads the commit records of prepared DDL (R12). Returns whether the view lacks committed DDL.
    async fn apply_decided(&self, view: &CatalogView, snapshot: Ts) -> Result<bool, Rejection> {
        for pending_ddl in view.pending_ddls() {
            let Some(intents) = pending_ddl.in_doubt() else { continue };
            let to = route(view, intents.record_chunk)?;
            let request = wire::OutcomeRequest {
                wire_version: WIRE_VERSION,
                catalog_version: to.version.0,
                holder: Some(to.chunk),
                transaction: Some(intents.transaction.into()),
                snapshot: snapshot.0,
            };
            match self.cluster.outcome(to.node, request, Instant::now() + ASK_TIMEOUT).await {
                Ok(answer) if answer.state() == wire::OutcomeState::Committed => {
                    self.step(pending_ddl.oid, PendingDdlStep::Commit(Ts(answer.commit)))
                        .await
                        .map_err(Rejection::not_applied)?;
                    return Ok(true);
                }
                Ok(_) => {}
                // The commit is not acknowledged while the DDL is in doubt. Its rows need the same commit record.
                Err(_) if self.cluster.meta.timestamp(deadline()).await?.1 <= view.version() => {}
                Err(_) => return Ok(true),
            }
        }
        Ok(false)
    }
}

fn deadline() -> Instant {
    Instant::now() + WRITE_TIMEOUT
}
