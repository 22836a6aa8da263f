//! The core of the two-phase commit coordinator. It tracks each chunk's write intents, the commit record's chunk, and
//! the commit timestamp's lower bound. No I/O, clock or randomness: `transaction` sends the messages.

use std::collections::BTreeMap;

use meridian_proto::{ChunkId, Ts};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coordinator {
    /// Write batches sent to each participant.
    pieces: BTreeMap<ChunkId, u32>,
    /// The commit record's chunk: the first participant (R11).
    holder: Option<ChunkId>,
    /// Lower bound of the commit timestamp: the greatest of the transaction's snapshots and the `max_read` of every
    /// acknowledged write intent (R4).
    floor: Ts,
    /// Commit timestamp of a transaction that was committed in one phase.
    one_phase: Option<Ts>,
    /// Write intents that were sent and are neither acknowledged nor rejected.
    unacknowledged: usize,
    /// Write intents per chunk that were rejected and surely do not exist.
    refused: BTreeMap<ChunkId, u32>,
}

/// How a write batch is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    pub chunk: ChunkId,
    pub number: u32,
    /// The commit record's chunk, or `None` to commit at once.
    pub holder: Option<ChunkId>,
}

/// The request that ends the transaction at its commit record's chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decide {
    pub holder: ChunkId,
    pub floor: Ts,
    pub participants: Vec<ChunkId>,
    /// Write batches that the commit record's chunk must have before it may commit.
    pub pieces: u32,
}

/// How a transaction ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The transaction wrote nothing.
    Nothing,
    /// The transaction is already committed.
    Committed(Ts),
    Decide(Decide),
}

impl Coordinator {
    /// Raises the floor to the snapshot of a statement, or to the timestamp that is taken before the decision.
    pub fn note_snapshot(&mut self, snapshot: Ts) {
        self.floor = self.floor.max(snapshot);
    }

    #[must_use]
    pub fn has_writes(&self) -> bool {
        !self.pieces.is_empty() || self.one_phase.is_some()
    }

    /// The next write batch for `chunk`, as a write intent.
    pub fn stage(&mut self, chunk: ChunkId) -> Piece {
        assert!(self.one_phase.is_none(), "no write follows a one-phase commit");
        let holder = *self.holder.get_or_insert(chunk);
        let pieces = self.pieces.entry(chunk).or_default();
        let number = *pieces;
        *pieces += 1;
        self.unacknowledged += 1;
        Piece { chunk, number, holder: Some(holder) }
    }

    /// The only write batch of a transaction, committed in one phase. After other batches it is a write intent.
    pub fn only(&mut self, chunk: ChunkId) -> Piece {
        if self.has_writes() { self.stage(chunk) } else { Piece { chunk, number: 0, holder: None } }
    }

    /// Notes that a write intent was acknowledged.
    pub fn staged(&mut self, max_read: Ts) {
        self.unacknowledged -= 1;
        // R4: the commit timestamp lies above every snapshot that was read at a participant.
        self.floor = self.floor.max(max_read);
    }

    /// Notes that a write intent was rejected and surely does not exist.
    pub fn refused(&mut self, chunk: ChunkId) {
        self.unacknowledged -= 1;
        *self.refused.entry(chunk).or_default() += 1;
    }

    /// Whether every write intent is acknowledged or rejected.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.unacknowledged == 0
    }

    /// Number of write batches that were sent to a chunk.
    #[must_use]
    pub fn pieces_of(&self, chunk: ChunkId) -> u32 {
        self.pieces.get(&chunk).copied().unwrap_or(0)
    }

    /// Whether a chunk has a write batch that it has not rejected.
    #[must_use]
    pub fn has_stage(&self, chunk: ChunkId) -> bool {
        self.pieces.get(&chunk) != self.refused.get(&chunk)
    }

    /// The chunk of the transaction's only write batch, if that is not answered yet.
    #[must_use]
    pub fn lone_stage(&self) -> Option<ChunkId> {
        self.holder.filter(|_| self.unacknowledged == 1 && self.pieces.values().sum::<u32>() == 1)
    }

    /// Chunks with write intents.
    pub fn participants(&self) -> impl Iterator<Item = ChunkId> + '_ {
        self.pieces.keys().copied()
    }

    /// Notes that the only write batch was committed.
    pub fn committed_at_once(&mut self, commit: Ts) {
        self.one_phase = Some(commit);
    }

    /// The request for a commit. Every write intent must have been acknowledged or rejected.
    #[must_use]
    pub fn end(&self) -> End {
        self.end_with(0)
    }

    /// The request for a commit that travels with the last `unsent` write batches (R47).
    #[must_use]
    pub fn end_with(&self, unsent: usize) -> End {
        match (self.one_phase, self.holder) {
            (Some(commit), _) => End::Committed(commit),
            (None, None) => End::Nothing,
            (None, Some(holder)) => {
                // R4: a commit timestamp before the last intent's max_read could lie below a snapshot already served.
                assert_eq!(self.unacknowledged, unsent, "deciding before the last write intent is acknowledged");
                let mut decide = self.decide(holder);
                // A chunk that rejected all its batches has no write intent, and cannot log a commit.
                decide.participants.retain(|chunk| *chunk == holder || self.has_stage(*chunk));
                End::Decide(decide)
            }
        }
    }

    /// The request for an abort; `None` without write intents.
    #[must_use]
    pub fn abort(&self) -> Option<Decide> {
        self.holder.map(|holder| self.decide(holder))
    }

    fn decide(&self, holder: ChunkId) -> Decide {
        Decide {
            holder,
            floor: self.floor,
            participants: self.pieces.keys().copied().collect(),
            pieces: self.pieces.get(&holder).copied().unwrap_or(0) - self.refused.get(&holder).copied().unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_write_batch_commits_in_one_phase() {
        let mut coordinator = Coordinator::default();
        assert_eq!(coordinator.only(ChunkId(7)), Piece { chunk: ChunkId(7), number: 0, holder: None });
        coordinator.committed_at_once(Ts(9));
        assert_eq!(coordinator.end(), End::Committed(Ts(9)));
        assert_eq!(Coordinator::default().end(), End::Nothing);
    }

    #[test]
    fn commit_timestamp_exceeds_all_participants_reads() {
        let mut coordinator = Coordinator::default();
        coordinator.note_snapshot(Ts(50));
        assert_eq!(coordinator.stage(ChunkId(7)).holder, Some(ChunkId(7)));
        assert_eq!(coordinator.stage(ChunkId(3)).holder, Some(ChunkId(7)));
        assert_eq!(coordinator.stage(ChunkId(7)).number, 1);
        assert_eq!(coordinator.only(ChunkId(9)).holder, Some(ChunkId(7)));
        for max_read in [60, 40, 0, 10] {
            coordinator.staged(Ts(max_read));
        }
        let participants = vec![ChunkId(3), ChunkId(7), ChunkId(9)];
        let decide = Decide { holder: ChunkId(7), floor: Ts(60), participants, pieces: 2 };
        assert_eq!(coordinator.end(), End::Decide(decide.clone()));
        assert_eq!(coordinator.abort(), Some(decide));
    }

    #[test]
    #[should_panic(expected = "deciding before the last write intent is acknowledged")]
    fn commit_with_unacknowledged_intents_panics() {
        let mut coordinator = Coordinator::default();
        coordinator.stage(ChunkId(7));
        let _ = coordinator.end();
    }
}
