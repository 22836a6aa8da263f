//! Commit records and outcomes that share the sync of other records (R47), and reads that pass write intents (R48).

use futures::future::BoxFuture;
use meridian_proto::{ChunkId, Epoch, Rejection, Ts};

use super::Shard;
use super::chunk::ChunkState;
use super::footprints::{PointFilter, WriteFootprints};
use crate::disk::Disk;
use crate::replica::{CommitDecision, DecideTransaction, ForeignIntents, Replica, ReplicaWrite, ResolveIntent};

/// An answer whose records are appended. Any thread may await their acknowledgement.
pub type PendingAnswer<T> = BoxFuture<'static, Result<T, Rejection>>;

impl<D: Disk> Shard<D> {
    /// Appends a commit record behind the write intents that were appended to `written` since the last yield, and the
    /// outcomes of those chunks behind it. `None`: nothing was appended, and the decision needs a call of its own.
    #[must_use]
    pub fn decide_behind(
        &self,
        mut decide: DecideTransaction,
        written: &[ChunkId],
    ) -> Option<PendingAnswer<CommitDecision>> {
        let (inner, transaction) = (self.inner(), decide.transaction);
        let record_chunk = inner.chunk(decide.chunk).ok()?;
        let others = written.iter().filter(|id| **id != record_chunk.id).map(|id| inner.chunk(*id).ok());
        let others: Vec<_> = others.collect::<Option<_>>()?;
        for chunk in others.iter().chain([&record_chunk]) {
            let replica = &chunk.state.borrow().replica;
            if !others.is_empty() && !replica.commits_in_wal_order() {
                return None;
            }
            decide.max_read = decide.max_read.max(replica.max_read());
        }
        let decided = inner.start(&record_chunk, |state| state.replica.decide(&decide)).ok()?;
        let commit = match decided.answer {
            CommitDecision::Committed(commit) => Some(commit),
            CommitDecision::Aborted => None,
        };
        // R5: readers do not find a pending write intent. The pending outcome makes them wait.
        let mut outcomes = Vec::with_capacity(others.len());
        for chunk in &others {
            outcomes.push(inner.start(chunk, |ChunkState { replica, .. }| {
                replica.log_outcome(&ResolveIntent { chunk: chunk.id, epoch: replica.epoch(), transaction, commit })
            }));
        }
        Some(Box::pin(async move {
            let decision = decided.finish().await?;
            let unknown = |rejection: Rejection| Rejection::OutcomeUnknown(rejection.to_string());
            for outcome in outcomes {
                outcome.map_err(unknown)?.finish().await.map_err(unknown)?;
            }
            Ok(decision)
        }))
    }

    /// The first half of [`Self::resolve`]. A deferred record waits a moment for the sync of another one.
    pub fn start_resolve(&self, resolve: ResolveIntent, is_deferred: bool) -> Result<PendingAnswer<()>, Rejection> {
        let (inner, chunk) = (self.inner(), self.inner().chunk(resolve.chunk)?);
        inner.commits.is_deferring.set(is_deferred);
        let started = inner.start(&chunk, |state| state.replica.resolve(&resolve));
        inner.commits.is_deferring.set(false);
        Ok(Box::pin(started?.finish()))
    }

    /// Like [`Self::begin_read`], with fewer waits. The scan must get the commits of the answer, and is right only for
    /// the rows that pass `filter`.
    pub async fn begin_scan(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        snapshot: Ts,
        filter: Option<&PointFilter>,
    ) -> Result<ForeignIntents, Rejection> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(chunk)?;
        chunk.state.borrow().replica.check_history(snapshot)?;
        let is_relevant = |footprints: &WriteFootprints, replica: &Replica, id| {
            filter.is_none_or(|filter| footprints.may_touch(id, replica.batch_count(id), filter))
        };
        let begin = |ChunkState { replica, footprints, .. }: &mut ChunkState<D>| {
            replica.begin_scan(epoch, snapshot, |replica, id| is_relevant(footprints, replica, id))
        };
        // A pending record that is rejected fails its writer only. The reader looks again.
        while self.inner().start(&chunk, begin)?.finish().await.is_err() {}
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        Ok(state.replica.foreign_intents(snapshot, |replica, id| is_relevant(&state.footprints, replica, id)))
    }

    /// Whether commit records must be looked up, and their commits logged, before the write is appended (R19).
    #[must_use]
    pub fn lacks_outcomes_for(&self, write: &ReplicaWrite) -> bool {
        self.inner().chunk(write.chunk).is_ok_and(|chunk| chunk.state.borrow().replica.lacks_outcomes_for(write))
    }
}
