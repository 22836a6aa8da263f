//! The core of the two-phase commit coordinator. It tracks each chunk's write intents, the commit record's chunk, and
//! the commit timestamp's lower bound. No I/O, clock or randomness: `transaction` sends the messages.

use std::collections::BTreeMap;

use meridian_proto::{ChunkId, Ts};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommitCoordinator {
    /// Write batches sent to each participant.
    batches: BTreeMap<ChunkId, u32>,
    /// The commit record's chunk: the first participant (R11).
    record_chunk: Option<ChunkId>,
    /// Lower bound of the commit timestamp: the greatest of the transaction's snapshots and the `max_read` of every
    /// acknowledged write intent (R4).
    floor: Ts,
    /// Commit timestamp of a transaction that was committed in one phase.
    one_phase: Option<Ts>,
    /// Write intents that were sent and are neither acknowledged nor rejected.
    unacknowledged: usize,
    /// Write intents per chunk that were rejected and surely do not exist.
    rejected: BTreeMap<ChunkId, u32>,
}

/// How a write batch is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    pub chunk: ChunkId,
    pub number: u32,
    /// The commit record's chunk, or `None` to commit at once.
    pub record_chunk: Option<ChunkId>,
}

/// The request that ends the transaction at its commit record's chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecisionRequest {
    pub record_chunk: ChunkId,
    pub floor: Ts,
    pub participants: Vec<ChunkId>,
    /// Write batches that the commit record's chunk must have before it may commit.
    pub batches: u32,
    /// Whether the decision releases the transaction's locks on that chunk's node.
    pub releases_locks: bool,
}

/// How a transaction ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitAction {
    /// The transaction wrote nothing.
    Nothing,
    /// The transaction is already committed.
    Committed(Ts),
    Decide(DecisionRequest),
}

impl CommitCoordinator {
    /// Raises the floor to a snapshot that was read, or to the timestamp that is taken before the decision.
    pub fn note_snapshot(&mut self, snapshot: Ts) {
        self.floor = self.floor.max(snapshot);
    }

    #[must_use]
    pub fn has_writes(&self) -> bool {
        !self.batches.is_empty() || self.one_phase.is_some()
    }

    /// The next write batch for `chunk`, as a write intent.
    pub fn next_intent(&mut self, chunk: ChunkId) -> BatchHeader {
        assert!(self.one_phase.is_none(), "no write follows a one-phase commit");
        let record_chunk = *self.record_chunk.get_or_insert(chunk);
        let batch_count = self.batches.entry(chunk).or_default();
        let number = *batch_count;
        *batch_count += 1;
        self.unacknowledged += 1;
        BatchHeader { chunk, number, record_chunk: Some(record_chunk) }
    }

    /// The only write batch of a transaction, committed in one phase. After other batches it is a write intent.
    pub fn only_batch(&mut self, chunk: ChunkId) -> BatchHeader {
        if self.has_writes() { self.next_intent(chunk) } else { BatchHeader { chunk, number: 0, record_chunk: None } }
    }

    /// Notes that a write intent was acknowledged.
    pub fn note_acknowledged(&mut self, max_read: Ts) {
        self.unacknowledged -= 1;
        // R4: the commit timestamp lies above every snapshot that was read at a participant.
        self.floor = self.floor.max(max_read);
    }

    /// Notes that a write intent was rejected and surely does not exist.
    pub fn note_rejected(&mut self, chunk: ChunkId) {
        self.unacknowledged -= 1;
        *self.rejected.entry(chunk).or_default() += 1;
    }

    /// Whether every write intent is acknowledged or rejected.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.unacknowledged == 0
    }

    /// Number of write batches that were sent to a chunk.
    #[must_use]
    pub fn batches_of(&self, chunk: ChunkId) -> u32 {
        self.batches.get(&chunk).copied().unwrap_or(0)
    }

    /// Number of write batches that were sent to a chunk, and not rejected.
    #[must_use]
    pub fn accepted_batches_of(&self, chunk: ChunkId) -> u32 {
        self.batches_of(chunk) - self.rejected.get(&chunk).copied().unwrap_or(0)
    }

    /// Whether a chunk has a write batch that it has not rejected.
    #[must_use]
    pub fn has_intent(&self, chunk: ChunkId) -> bool {
        self.batches.get(&chunk) != self.rejected.get(&chunk)
    }

    /// The chunk of the transaction's only write batch, if that is not answered yet.
    #[must_use]
    pub fn lone_intent(&self) -> Option<ChunkId> {
        self.record_chunk.filter(|_| self.unacknowledged == 1 && self.batches.values().sum::<u32>() == 1)
    }

    /// Chunks with write intents.
    pub fn participants(&self) -> impl Iterator<Item = ChunkId> + '_ {
        self.batches.keys().copied()
    }

    /// Notes that the only write batch was committed.
    pub fn committed_at_once(&mut self, commit: Ts) {
        self.one_phase = Some(commit);
    }

    /// The request for a commit. Every write intent must have been acknowledged or rejected.
    #[must_use]
    pub fn end(&self) -> CommitAction {
        self.end_with(0)
    }

    /// The request for a commit that travels with the last `unsent` write batches (R47).
    #[must_use]
    pub fn end_with(&self, unsent: usize) -> CommitAction {
        match (self.one_phase, self.record_chunk) {
            (Some(commit), _) => CommitAction::Committed(commit),
            (None, None) => CommitAction::Nothing,
            (None, Some(record_chunk)) => {
                // R4: a commit timestamp before the last intent's max_read could lie below a snapshot already served.
                assert_eq!(self.unacknowledged, unsent, "deciding before the last write intent is acknowledged");
                let mut decide = self.decide(record_chunk);
                // A chunk that rejected all its batches has no write intent, and cannot log a commit.
                decide.participants.retain(|chunk| *chunk == record_chunk || self.has_intent(*chunk));
                CommitAction::Decide(decide)
            }
        }
    }

    /// The request for an abort; `None` without write intents.
    #[must_use]
    pub fn abort(&self) -> Option<DecisionRequest> {
        self.record_chunk.map(|record_chunk| self.decide(record_chunk))
    }

    fn decide(&self, record_chunk: ChunkId) -> DecisionRequest {
        DecisionRequest {
            record_chunk,
            floor: self.floor,
            participants: self.batches.keys().copied().collect(),
            batches: self.accepted_batches_of(record_chunk),
            releases_locks: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_write_batch_commits_in_one_phase() {
        let mut coordinator = CommitCoordinator::default();
        assert_eq!(
            coordinator.only_batch(ChunkId(7)),
            BatchHeader { chunk: ChunkId(7), number: 0, record_chunk: None }
        );
        coordinator.committed_at_once(Ts(9));
        assert_eq!(coordinator.end(), CommitAction::Committed(Ts(9)));
        assert_eq!(CommitCoordinator::default().end(), CommitAction::Nothing);
    }

    #[test]
    fn commit_timestamp_exceeds_all_participants_reads() {
        let mut coordinator = CommitCoordinator::default();
        coordinator.note_snapshot(Ts(50));
        assert_eq!(coordinator.next_intent(ChunkId(7)).record_chunk, Some(ChunkId(7)));
        assert_eq!(coordinator.next_intent(ChunkId(3)).record_chunk, Some(ChunkId(7)));
        assert_eq!(coordinator.next_intent(ChunkId(7)).number, 1);
        assert_eq!(coordinator.only_batch(ChunkId(9)).record_chunk, Some(ChunkId(7)));
        for max_read in [60, 40, 0, 10] {
            coordinator.note_acknowledged(Ts(max_read));
        }
        let participants = vec![ChunkId(3), ChunkId(7), ChunkId(9)];
        let decide = DecisionRequest {
            record_chunk: ChunkId(7),
            floor: Ts(60),
            participants,
            batches: 2,
            releases_locks: false,
        };
        assert_eq!(coordinator.end(), CommitAction::Decide(decide.clone()));
        assert_eq!(coordinator.abort(), Some(decide));
    }

    #[test]
    #[should_panic(expected = "deciding before the last write intent is acknowledged")]
    fn commit_with_unacknowledged_intents_panics() {
        let mut coordinator = CommitCoordinator::default();
        coordinator.next_intent(ChunkId(7));
        let _ = coordinator.end();
    }
}
