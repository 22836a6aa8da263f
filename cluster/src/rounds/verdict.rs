//! Decides what becomes of each member of a group that was not committed. No member gets the error of another's rows,
//! and no member is sent again while the group may have been applied (R66).

use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::{ChunkId, Rejection};

#[derive(Clone, Debug)]
pub struct GroupFailure {
    /// The rejection of the group's transaction. Only `OutcomeUnknown` leaves open whether it was applied (R25).
    pub rejection: Rejection,
    pub member_count: usize,
    pub rejected_chunks: BTreeMap<ChunkId, Rejection>,
    /// Positions of the members in whose rows a shard has found a key that is not free.
    pub with_taken_keys: BTreeSet<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Fails(Rejection),
    /// The member may be at fault, which its own transaction will show.
    RunsAlone,
    /// The member is sent again, with all others that are not at fault.
    Stays,
}

impl GroupFailure {
    /// Whether the shards should be asked for the members whose keys are not free.
    #[must_use]
    pub fn may_be_of_keys(&self) -> bool {
        self.member_count > 1 && matches!(self.rejection, Rejection::Aborted(_)) && !self.rejected_chunks.is_empty()
    }

    /// `chunks` are those of the member's rows.
    pub fn judge(&self, position: usize, chunks: impl Iterator<Item = ChunkId>) -> Verdict {
        if self.member_count == 1 || matches!(self.rejection, Rejection::OutcomeUnknown(_)) {
            return Verdict::Fails(self.rejection.clone());
        }
        if self.with_taken_keys.contains(&position) {
            return Verdict::Fails(self.rejection.clone());
        }
        if !self.with_taken_keys.is_empty() {
            return Verdict::Stays;
        }
        if self.rejected_chunks.is_empty() {
            return Verdict::RunsAlone;
        }

        let mut verdict = Verdict::Stays;
        for rejection in chunks.filter_map(|chunk| self.rejected_chunks.get(&chunk)) {
            if matches!(rejection, Rejection::NodeDown(_)) {
                // Alone, the member would meet the same node, after the same wait.
                return Verdict::Fails(rejection.clone());
            }
            verdict = Verdict::RunsAlone;
        }
        verdict
    }
}
