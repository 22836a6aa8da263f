//! The requests that wait for locks (R59). A request is granted as a whole, so new holders could overtake it for ever.
//! A waiting request therefore *claims* its locks when its turn has come, and for a while after it was overtaken.
//!
//! A claim only delays other requests, and it expires. So it is no edge of the wait-for graph.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use meridian_proto::{ChunkId, TransactionId};

use super::request::{LockSets, RequestedLocks};

/// Length of a request's first claim, in which short transactions end. Each further claim is twice as long.
const CLAIM_MIN: Duration = Duration::from_millis(250);
/// Longest claim, which is what one long transaction can cost the others.
const CLAIM_MAX: Duration = Duration::from_secs(2);

/// Earlier waits have lower numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitId(u64);

#[derive(Default)]
pub struct LockWaits {
    waits: BTreeMap<WaitId, Wait>,
    next_id: u64,
}

struct Wait {
    transaction: TransactionId,
    /// The transactions that were in the way at the last attempt.
    blockers: Vec<TransactionId>,
    /// Those of the blockers that have released no lock since.
    remaining: Vec<TransactionId>,
    claim: Option<Claim>,
}

struct Claim {
    chunk: ChunkId,
    locks: LockSets,
    /// `None` until the request was overtaken.
    end: Option<Instant>,
    next_length: Duration,
}

impl LockWaits {
    /// Notes a wait for these transactions. `claimed` are the locks that the waiter is going to take.
    pub fn begin(
        &mut self,
        transaction: TransactionId,
        blockers: Vec<TransactionId>,
        claimed: Option<(ChunkId, &RequestedLocks)>,
    ) -> WaitId {
        // Table locks order the requests for whole chunks (R32).
        let claimed = claimed.filter(|(_, wanted)| !wanted.all);
        let claim = claimed.map(|(chunk, wanted)| Claim {
            chunk,
            locks: LockSets::of(wanted),
            end: None,
            next_length: CLAIM_MIN,
        });

        let id = WaitId(self.next_id);
        self.next_id += 1;
        self.waits.insert(id, Wait { transaction, remaining: blockers.clone(), blockers, claim });
        id
    }

    /// Notes that a further attempt has failed.
    pub fn renew(&mut self, id: WaitId, blockers: Vec<TransactionId>, now: Instant) {
        let wait = self.waits.get_mut(&id).expect("a wait is listed until it ends");
        let is_overtaken = blockers.iter().any(|blocker| !wait.blockers.contains(blocker));
        if is_overtaken && let Some(claim) = &mut wait.claim {
            claim.end = Some(now + claim.next_length);
            claim.next_length = CLAIM_MAX.min(claim.next_length.saturating_mul(2));
        }
        wait.remaining = blockers.clone();
        wait.blockers = blockers;
    }

    pub fn end(&mut self, id: WaitId) {
        self.waits.remove(&id);
    }

    /// Whether a further attempt may succeed. An attempt for many rows is too dear to follow every release.
    #[must_use]
    pub fn is_due(&self, id: WaitId) -> bool {
        self.waits[&id].remaining.is_empty()
    }

    /// The time until which a request yields to claims, unless these end sooner. `own` is the request's own wait.
    #[must_use]
    pub fn claimed_until(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &RequestedLocks,
        own: Option<WaitId>,
        now: Instant,
    ) -> Option<Instant> {
        let mut earlier = self.waits.range(..own.unwrap_or(WaitId(self.next_id)));
        earlier.find_map(|(_, wait)| {
            let claim = wait.claim.as_ref()?;
            let end = if wait.remaining.is_empty() { now + CLAIM_MIN } else { claim.end? };
            // A blocker may need further locks to end.
            let passes = wait.transaction == transaction || wait.blockers.contains(&transaction);
            (claim.chunk == chunk && end > now && !passes && claim.locks.blocks(wanted)).then_some(end)
        })
    }

    /// The waiting transactions, each with those that it waits for.
    #[must_use]
    pub fn edges(&self) -> Vec<(TransactionId, Vec<TransactionId>)> {
        let blocked = self.waits.values().filter(|wait| !wait.remaining.is_empty());
        blocked.map(|wait| (wait.transaction, wait.remaining.clone())).collect()
    }

    pub(super) fn note_release(&mut self, holder: TransactionId) {
        for wait in self.waits.values_mut() {
            wait.remaining.retain(|blocker| *blocker != holder);
        }
    }

    pub(super) fn make_all_due(&mut self) {
        for wait in self.waits.values_mut() {
            wait.remaining.clear();
        }
    }
}
