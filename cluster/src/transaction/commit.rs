//! The commit of a transaction without DDL. Its unsent write batches go out first, to all nodes at once. Batches for
//! the commit record's shard are kept back, and share one call and one sync with that record (R47).

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_proto::catalog::Chunk;
use meridian_proto::{ChunkId, Rejection, Ts};

use super::bundles::{EncodedWrite, forbid_early_answers};
use super::ending::safer_than_record_chunk;
use super::{CommitError, RetryBudget, Transaction, decide_request, route};
use crate::coordinator::{CommitAction, CommitCoordinator, DecisionRequest};
use crate::data::is_dead;
use crate::view::CatalogView;

impl Transaction {
    /// Commits. `None`: there was nothing to commit.
    pub async fn commit(mut self) -> Result<Option<Ts>, CommitError> {
        if let Some(commit) = self.finish_if_committed().await {
            return Ok(Some(commit));
        }

        let last = match Box::pin(self.prepare_commit()).await {
            Ok(last) => last,
            Err(rejection) => return Err(Box::pin(self.fail_commit(rejection)).await),
        };

        if let Some((decide, commit)) = Box::pin(self.decide_with_writes(last)).await {
            return self.finish_commit(decide, commit).await;
        }

        if let Err(rejection) = self.check_failed() {
            // R25: the lost call may have committed. Only a recorded abort makes "not applied" sure.
            let abort = if self.may_be_committed { self.core.abort() } else { None };
            let Some(decide) = abort else { return Err(Box::pin(self.fail_commit(rejection)).await) };

            return match self.inner.decide(self.id, &decide, false, RetryBudget::brief()).await {
                Ok(Ts(0)) => self.finish_commit(decide, Ts(0)).await.map_err(|_| CommitError::Aborted(rejection)),
                Ok(commit) => self.finish_commit(decide, commit).await,
                Err(_) => Err(CommitError::Unknown(rejection)),
            };
        }

        let commit = match self.core.end() {
            CommitAction::Nothing => None,
            CommitAction::Committed(commit) => Some(commit),
            CommitAction::Decide(mut decide) => {
                let release = self.release_with(&mut decide, &BTreeSet::new());
                let commit = self.ask_for_commit(&decide).await?;
                self.note_released(release);
                return self.finish_commit(decide, commit).await;
            }
        };
        self.finish().await;
        Ok(commit)
    }

    /// Ends a transaction whose last write has committed it, and returns the timestamp.
    pub(super) async fn finish_if_committed(&mut self) -> Option<Ts> {
        if self.record_chunk.is_some() || self.failed.is_some() {
            return None;
        }
        let CommitAction::Committed(commit) = self.core.end() else { return None };
        self.finish().await;
        Some(commit)
    }

    /// Does everything that must precede the decision. Returns the write batches that are to travel with it.
    async fn prepare_commit(&mut self) -> Result<Vec<EncodedWrite>, Rejection> {
        self.check_failed()?;
        let Some(record_chunk) = self.record_chunk else { return self.confirm_locks().await.map(|()| Vec::new()) };

        let mut unsent =
            if self.has_buffered { self.inner.cluster.buffered_changes.withdraw(self.id) } else { Vec::new() };
        unsent.append(&mut self.unsent);
        forbid_early_answers(&mut unsent);
        self.allows_early_answers = false;

        if self.core.lone_intent().is_some()
            && self.relies_only_on(record_chunk)
            && let Some((_, request)) = unsent.pop()
        {
            self.core = CommitCoordinator::default();
            self.inner.open.forget_record_chunk(self.id.sequence.0);
            self.check_locks_kept()?;
            self.confirm_old_locks().await?;
            return self.send_in_one_phase(record_chunk, request).await.map(|()| Vec::new());
        }

        let view = self.inner.cluster.catalog.current();
        let (last, earlier): (Vec<_>, Vec<_>) =
            unsent.into_iter().partition(|(header, _)| shares_sync(&view, header.chunk, record_chunk));

        self.start_encoded(earlier);
        let floor = self.store_intents_beside_floor(&last).await?;
        self.raise_floor(floor).await?;
        Ok(last)
    }

    /// Returns the decision, with the participants that lack it. `None`: the writes are only stored, or have failed.
    async fn decide_with_writes(&mut self, writes: Vec<EncodedWrite>) -> Option<(DecisionRequest, Ts)> {
        if writes.is_empty() {
            return None;
        }

        assert!(!self.needs_confirmation(), "R86: a commit follows the confirmation of early answers");
        let CommitAction::Decide(mut decide) = self.core.end_with(writes.len()) else { return None };
        let along: BTreeSet<ChunkId> = writes.iter().map(|(header, _)| header.chunk).collect();
        let release = self.release_with(&mut decide, &along);

        let to = route(&self.inner.cluster.catalog.current(), decide.record_chunk).ok();
        let request = to.map(|to| decide_request(self.id, to, &decide, true));
        let patience = RetryBudget::statement();
        self.may_be_committed = true;
        let answer = self.inner.try_bundle(&writes, request, Duration::ZERO, patience).await;

        if let Some(decided) = answer.as_ref().ok().and_then(|answer| answer.decided) {
            self.note_released(release);
            decide.participants.retain(|chunk| *chunk == decide.record_chunk || !along.contains(chunk));
            return Some((decide, Ts(decided.commit)));
        }

        self.may_be_committed = match &answer {
            Ok(answer) => answer.is_in_doubt,
            Err(error) => error.sent,
        };
        let ends = self.inner.finish_bundle(writes, answer.ok(), patience).await;
        self.note(Ok(ends));
        None
    }

    /// The decision may stand even if this future is dropped. A later abort then learns it from the commit record.
    pub(super) async fn ask_for_commit(&mut self, decide: &DecisionRequest) -> Result<Ts, CommitError> {
        assert!(!self.needs_confirmation(), "R86: a commit follows the confirmation of early answers");
        let was_asked = std::mem::replace(&mut self.may_be_committed, true);
        match self.inner.decide(self.id, decide, true, RetryBudget::statement()).await {
            Err(CommitError::Aborted(rejection)) if was_asked => Err(CommitError::Unknown(rejection)),
            decided => {
                self.may_be_committed = !matches!(decided, Err(CommitError::Aborted(Rejection::NodeDown(_))));
                decided
            }
        }
    }

    async fn finish_commit(&mut self, decide: DecisionRequest, commit: Ts) -> Result<Option<Ts>, CommitError> {
        let safer = safer_than_record_chunk(&self.inner.cluster.catalog.current(), &decide);
        let record_chunk = decide.record_chunk;
        self.resolve_in_background(decide, commit).await;

        if commit == Ts(0) {
            return Err(CommitError::Aborted(Rejection::Aborted("an abort was already logged for it".to_owned())));
        }

        if !safer.is_empty() {
            self.inner.resolve_now(self.id, &safer, commit).await.map_err(CommitError::Unknown)?;
        }

        // R26: a replica may have been lost while the commit record was on its way.
        self.inner.wait_for_replicas(&[record_chunk]).await.map_err(CommitError::Unknown)?;
        Ok(Some(commit))
    }

    /// Aborts a transaction that has no commit record. After a timeout that is left to the background.
    async fn fail_commit(self, rejection: Rejection) -> CommitError {
        let was_one_phase = !self.core.has_writes();
        if !rejection.is_routing() {
            self.abort().await;
        }

        match rejection {
            Rejection::OutcomeUnknown(_) if was_one_phase => CommitError::Unknown(rejection),
            rejection => CommitError::Aborted(rejection),
        }
    }
}

/// Whether a write to the chunk can precede the commit record in one sync. The shard checks this again.
fn shares_sync(view: &CatalogView, chunk: ChunkId, record_chunk: ChunkId) -> bool {
    let Some((chunk, record_chunk)) = view.chunk(chunk).zip(view.chunk(record_chunk)) else { return false };

    let shard = |chunk: &Chunk| (chunk.primary, view.shard_on(chunk, chunk.primary));
    let shares_wal = || !chunk.is_replicated() && !record_chunk.is_replicated() && shard(chunk) == shard(record_chunk);

    // A call to a dead node would turn a sure failure into an unknown outcome.
    !is_dead(view, record_chunk.primary) && (chunk.id == record_chunk.id || shares_wal())
}
