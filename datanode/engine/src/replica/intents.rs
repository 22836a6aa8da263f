//! A primary's knowledge of write intents beyond its acknowledged log, which spares readers waits and questions (R48).
//! This state is kept only in memory. Once it is lost, readers wait for pending records and look up commit records.

use meridian_proto::{ChunkId, Epoch, Lsn, Rejection, TransactionId, Ts};

use super::Replica;
use super::planted::{EngineBug, is_planted};
use super::requests::{ReplicaReply, ReplicaWrite, ResolveIntent};
use crate::record::{LogRecord, RecordBody};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IntentBounds {
    /// `max_read` at the transaction's first write here, which its commit timestamp exceeds (R4).
    pub floor: Ts,
    /// Timestamp of an acknowledged commit record, whose outcome record is pending here.
    pub commit: Option<Ts>,
}

/// The write intents of a chunk that other chunks decide, and that a snapshot may see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignIntents {
    /// Transactions that the reader must ask about, each with its commit record's chunk.
    pub in_doubt: Vec<(TransactionId, ChunkId)>,
    pub committed: Vec<(TransactionId, Ts)>,
}

impl Replica {
    /// Like [`Self::begin_read`], for a reader that goes on with [`Self::foreign_intents`]. `is_relevant` may deny a
    /// transaction that neither adds nor deletes a row that the reader wants.
    pub fn begin_scan(
        &mut self,
        epoch: Epoch,
        snapshot: Ts,
        is_relevant: impl Fn(&Self, TransactionId) -> bool,
    ) -> Result<ReplicaReply<()>, Rejection> {
        if self.begin_read(epoch, snapshot)? == ReplicaReply::Done(()) {
            return Ok(ReplicaReply::Done(()));
        }
        let is_awaited = |record: &&LogRecord| match record.body.outcome() {
            Some((id, Some(commit))) => commit <= snapshot && self.bounds(id).commit.is_none() && is_relevant(self, id),
            _ => false,
        };
        Ok(self.step(self.log.pending().rfind(is_awaited).map_or(Lsn(0), |record| record.lsn), ()))
    }

    pub fn foreign_intents(&self, snapshot: Ts, is_relevant: impl Fn(&Self, TransactionId) -> bool) -> ForeignIntents {
        let mut intents = ForeignIntents::default();
        for (id, record_chunk) in self.undecided_foreign_intents() {
            let IntentBounds { floor, commit } = self.bounds(id);
            match commit {
                Some(commit) => intents.committed.push((id, commit)),
                None if floor < snapshot && is_relevant(self, id) => intents.in_doubt.push((id, record_chunk)),
                None => {}
            }
        }
        intents
    }

    /// Whether the write's tombstones may have seen a commit that this log does not have yet (R19).
    #[must_use]
    pub fn lacks_outcomes_for(&self, write: &ReplicaWrite) -> bool {
        write.deleted.is_some()
            && !self.foreign_intents(write.snapshot, |_, id| id != write.transaction).in_doubt.is_empty()
    }

    /// Resolves a participant's write intent by the acknowledged commit record.
    pub fn resolve(&mut self, resolve: &ResolveIntent) -> Result<ReplicaReply<()>, Rejection> {
        let step = self.log_outcome(resolve)?;
        if step != ReplicaReply::Done(()) {
            self.intents.entry(resolve.transaction).or_default().commit = resolve.commit;
        }
        Ok(step)
    }

    /// Whether each pending record is acknowledged and applied as soon as the local WAL has synced it. Among such
    /// chunks of a shard, no record survives without those that were appended before it (R47).
    #[must_use]
    pub fn commits_in_wal_order(&self) -> bool {
        let is_plain = |record: &LogRecord| {
            matches!(record.body, RecordBody::Rows(_) | RecordBody::Decision(_) | RecordBody::Resolve { .. })
        };
        (self.set.is_alone() || is_planted(EngineBug::WalOrderAmongReplicas)) && self.log.pending().all(is_plain)
    }

    pub(super) fn bounds(&self, id: TransactionId) -> IntentBounds {
        let mut bounds = self.intents.get(&id).copied().unwrap_or_default();
        if is_planted(EngineBug::IntentFloorRises) {
            bounds.floor = self.max_read;
        }
        bounds
    }
}
