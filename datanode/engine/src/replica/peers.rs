//! A primary's knowledge of the other replicas within one epoch, and the in-sync set that follows from it.

use std::collections::BTreeMap;

use meridian_proto::replicas::{InSyncProposal, LogPosition, ReplicaSet};
use meridian_proto::{Lsn, NodeId};

use super::planted::{EngineBug, is_planted};

/// Limits of replication. Times count ticks of the replica's owner, and affect only how fast failures are handled (R6).
#[derive(Clone, Copy, Debug)]
pub struct ReplicaLimits {
    /// Silence after which an in-sync replica is lost.
    pub lost_ticks: u32,
    /// Time without progress after which an in-sync replica that still answers is too slow.
    pub slow_ticks: u32,
    /// Least age of an epoch in which a lagging replica joins, so that a slow replica does not go in and out.
    pub join_ticks: u32,
    /// Acknowledged records that a primary retains for lagging replicas. A replica further behind gets a copy.
    pub retained_bytes_max: usize,
    /// Size of the records of one message, about.
    pub message_bytes_max: usize,
}

impl Default for ReplicaLimits {
    /// With ten ticks a second, an in-sync replica is lost after 2 s, as a node is by its heartbeats.
    fn default() -> Self {
        Self {
            lost_ticks: 20,
            slow_ticks: 50,
            join_ticks: 10,
            retained_bytes_max: 64 << 20,
            message_bytes_max: 1 << 20,
        }
    }
}

#[derive(Default)]
pub struct PeerTracker {
    pub all: BTreeMap<NodeId, PeerProgress>,
    /// LSN of the epoch's first record.
    pub first: Lsn,
    /// Ends of the earlier epochs in the primary's log.
    pub epoch_ends: Vec<LogPosition>,
    /// The one proposal of this epoch. It may be granted at any time, so it is never withdrawn.
    pub proposal: Option<InSyncProposal>,
    /// Ticks since the epoch began.
    pub age_ticks: u32,
    /// Last LSN that the in-sync set held at the previous tick.
    pub held_at_tick: Lsn,
    /// The same at the last two multiples of half of `lost_ticks`, the earlier one first.
    pub held_earlier: [Lsn; 2],
    /// Lagging replicas that are waited for until the next tick, so that they can catch up.
    pub closing_in: Vec<NodeId>,
}

#[derive(Default)]
pub struct PeerProgress {
    pub sent: Lsn,
    pub durable: Lsn,
    /// Last LSN that the peer knows to be acknowledged.
    pub acknowledged: Lsn,
    /// Ticks for which an answer is overdue.
    pub silent_ticks: u32,
    /// Ticks for which the peer has been behind without progress.
    pub stalled_ticks: u32,
    /// Ticks for which the peer has held what the in-sync set held a second or two before.
    pub following_ticks: u32,
    /// Ticks until another copy may be requested.
    pub copy_ticks: u32,
}

impl PeerTracker {
    /// The last LSN that the in-sync set holds, once that includes the epoch's first record (R3).
    pub fn held(&self, set: &ReplicaSet, own: Lsn) -> Option<Lsn> {
        // R7: a proposal may be granted already, so the old and the new set must both hold the record.
        let proposed = self
            .proposal
            .iter()
            .filter(|_| !is_planted(EngineBug::JoinerIgnored))
            .flat_map(|proposal| &proposal.in_sync);
        let closing_in = self.closing_in.iter().filter(|_| self.proposal.is_none());
        let awaited = set.in_sync.iter().chain(proposed).chain(closing_in).filter_map(|node| self.all.get(node));
        Some(awaited.map(|peer| peer.durable).fold(own, Lsn::min)).filter(|held| *held >= self.first)
    }

    /// Picks the lagging replicas that may join and are close enough to be waited for. Under steady writes a lagging
    /// replica that is not waited for never holds everything acknowledged, and could never join (R7).
    pub fn pick_closing_in(&mut self, set: &ReplicaSet, confirmed: Lsn, limits: &ReplicaLimits) {
        let held_tick_ago = std::mem::replace(&mut self.held_at_tick, confirmed).max(self.first);
        self.count_following(confirmed, limits);

        // A distant or slow replica keeps up with the log, but never comes within a tick of its end.
        let keeps_distance = |peer: &PeerProgress| {
            peer.following_ticks >= limits.lost_ticks && !is_planted(EngineBug::DistantReplicaNotAwaited)
        };
        let is_close = |peer: &PeerProgress| peer.durable >= held_tick_ago || keeps_distance(peer);
        let joiners = self.joiners(set, limits);
        self.closing_in = joiners.filter(|node| self.all.get(node).is_some_and(is_close)).collect();
    }

    fn count_following(&mut self, confirmed: Lsn, limits: &ReplicaLimits) {
        if self.age_ticks.is_multiple_of(limits.lost_ticks / 2) {
            self.held_earlier = [self.held_earlier[1], confirmed];
        }

        let held = self.held_earlier[0].max(self.first);
        for peer in self.all.values_mut() {
            peer.following_ticks = if peer.durable >= held { peer.following_ticks.saturating_add(1) } else { 0 };
        }
    }

    /// The lagging replicas that join the in-sync set once they have caught up.
    fn joiners(&self, set: &ReplicaSet, limits: &ReplicaLimits) -> impl Iterator<Item = NodeId> {
        let is_due = self.age_ticks >= limits.join_ticks;
        let is_spared = move |node: NodeId| set.spared == Some(node) && !is_planted(EngineBug::SparedReplicaJoins);
        set.lagging.iter().copied().filter(move |node| is_due && set.wanted.contains(node) && !is_spared(*node))
    }

    /// The last LSN that no peer needs any more.
    pub fn unneeded(&self) -> Lsn {
        self.all.values().map(|peer| peer.durable).min().unwrap_or(Lsn(u64::MAX))
    }

    /// The change of the in-sync set that is due, if any.
    pub fn pick_proposal(&self, set: &ReplicaSet, confirmed: Lsn, limits: &ReplicaLimits) -> Option<InSyncProposal> {
        let is_aligned = confirmed >= self.first;
        let mut in_sync = self.responsive(set, limits);
        if is_aligned && set.wanted.iter().all(|node| in_sync.contains(node)) {
            // A move removes the old replica only when all new ones are in sync.
            in_sync.retain(|node| *node == set.primary || set.wanted.contains(node));
        } else if is_aligned {
            let is_ready = |node: &NodeId| self.all.get(node).is_some_and(|peer| peer.durable >= confirmed);
            in_sync.extend(self.joiners(set, limits).filter(is_ready));
        }
        let is_due = in_sync != set.in_sync || (is_aligned && !set.suspects.is_empty());
        is_due.then_some(InSyncProposal { epoch: set.epoch, in_sync, is_aligned })
    }

    /// The in-sync set without lost replicas (R26), and without the stalled (R7) or slow ones (R61) that it can spare.
    fn responsive(&self, set: &ReplicaSet, limits: &ReplicaLimits) -> Vec<NodeId> {
        let mut in_sync = set.in_sync.clone();
        in_sync.retain(|node| self.all.get(node).is_none_or(|peer| peer.silent_ticks < limits.lost_ticks));
        for (slow, _) in self.all.iter().filter(|(_, peer)| peer.stalled_ticks >= limits.slow_ticks) {
            if in_sync.len() > set.in_sync_min {
                in_sync.retain(|node| node != slow);
            }
        }
        if let Some(spared) = set.spared
            && in_sync == set.in_sync
            && self.is_written_without(spared, set)
        {
            in_sync.retain(|node| *node != spared);
        }
        in_sync
    }

    /// Whether the other in-sync replicas hold a write of this epoch. So they are alive, and a chunk without writes
    /// keeps all its replicas.
    fn is_written_without(&self, spared: NodeId, set: &ReplicaSet) -> bool {
        let mut others = set.in_sync.iter().filter(|node| **node != spared).filter_map(|node| self.all.get(node));
        others.all(|peer| peer.durable > self.first) || is_planted(EngineBug::SparedWithoutWrite)
    }
}
