//! Hands the leadership to another voter (R42). Members of earlier releases lack openraft's message for that, so the
//! leader invites its successor to an ordinary election. Only the voters' wait for their old leader is cut short; logs
//! are compared as always.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_proto::catalog::NodeState;
use meridian_proto::{NodeId, Rejection};
use openraft::async_runtime::WatchReceiver;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::RaftGroup;

/// Longest wait for the proposals in flight, and for a voter to have the whole log. No command is accepted meanwhile.
const CATCH_UP_WAIT: Duration = Duration::from_millis(200);
/// Longest wait for an invited voter's answer, before the next is invited. The answer waits for no disk.
const ANSWER_WAIT: Duration = Duration::from_millis(400);
/// Longest wait for the successor's election. Afterwards this member stops, and the voters' own timers start another.
const ELECTION_WAIT: Duration = Duration::from_secs(2);
/// Time between the voters that replace a candidate. It lets that candidate win first, and avoids a split vote.
const REPLACEMENT_STAGGER: Duration = Duration::from_millis(50);

impl RaftGroup {
    /// Lets another voter lead, if this member does and the live others are a quorum. It accepts no further commands.
    pub async fn hand_over(&self) {
        let peers = self.live_peers();
        let has_quorum = peers.len() > self.membership().voters.len() / 2;
        let Some(leadership) = self.leadership().filter(|_| has_quorum) else { return };
        self.0.is_handing_over.store(true, Ordering::Release);
        // If this member were elected again, the group would accept no command until it had stopped.
        self.0.raft.runtime_config().elect(false);
        _ = timeout(CATCH_UP_WAIT, self.wait_for_catch_up(&peers)).await;
        // One of the proposals may have been another voter's stop.
        let (mut peers, matched) = (self.live_peers(), self.membership().matched);
        peers.sort_by_key(|node| Reverse(matched.get(node)));
        if let Ok(Some(successor)) = timeout(ELECTION_WAIT, self.invite(&peers, leadership.term)).await {
            info!(successor, "handed over the leadership");
        }
    }

    pub(super) fn is_handing_over(&self) -> bool {
        self.0.is_handing_over.load(Ordering::Acquire)
    }

    /// The other voters that the catalog counts as live.
    fn live_peers(&self) -> Vec<u64> {
        let voters = self.membership().voters;
        self.read(|state| {
            let live = state.catalog.access_nodes().filter(|node| node.state == NodeState::Live);
            live.map(|node| node.id.0).filter(|node| *node != self.node().0 && voters.contains(node)).collect()
        })
    }

    /// Invites these voters in turn until one answers, and returns the next leader.
    async fn invite(&self, voters: &[u64], term: u64) -> Option<u64> {
        for &node in voters {
            let peer = self.0.network.peer(node, self.address_of(NodeId(node)).unwrap_or_default());
            let wait = if voters.last() == Some(&node) { ELECTION_WAIT } else { ANSWER_WAIT };
            if let Err(status) = peer.invite(term, wait).await {
                debug!(node, error = %status.message(), "no answer to the leadership transfer");
                continue;
            }
            // However slowly this voter syncs its vote, no second one is invited: the later would depose the earlier.
            let mut metrics = self.0.raft.metrics();
            let elected =
                metrics.wait_until(|metrics| metrics.current_leader.is_some_and(|node| node != self.node().0));
            return elected.await.ok()?.current_leader;
        }
        None
    }

    /// Starts an election at the invitation of the leader of `term`. A late invitation has no effect.
    pub(super) async fn take_over(&self, term: u64) -> Result<(), Rejection> {
        if term == self.term() { self.stand_after(term).await } else { Ok(()) }
    }

    /// Starts an election in which the voters do not wait for their leader.
    async fn stand_after(&self, term: u64) -> Result<(), Rejection> {
        if self.is_handing_over() {
            return Ok(());
        }
        self.0.network.invited_term.store(term + 1, Ordering::Release);
        self.0.raft.trigger().elect(false).await.map_err(|error| Rejection::Unavailable(error.to_string()))
    }

    /// Stands in place of a voter that was invited for `term` with a shorter log, unless that term gets a leader or
    /// ends first. A leader of 0.2.0 can invite such a voter while a proposal is in flight.
    pub(super) async fn replace_candidate(self, term: u64) {
        let rank = self.membership().voters.iter().filter(|voter| **voter <= self.node().0).count();
        sleep(REPLACEMENT_STAGGER.saturating_mul(rank as u32)).await;
        // Both calls fail only if the member is stopping.
        let vote = self.0.raft.with_raft_state(|state| *state.vote_ref()).await;
        if vote.is_ok_and(|vote| vote.leader_id.term == term && !vote.committed) {
            _ = self.stand_after(term).await;
        }
    }

    /// Waits until the proposals in flight have ended, the log is applied, and one of the peers has all of it.
    async fn wait_for_catch_up(&self, peers: &[u64]) {
        drop(self.0.proposals.write().await);
        let mut metrics = self.0.raft.metrics();
        loop {
            let applied_index = metrics.borrow_and_update().last_applied.map(|applied| applied.index);
            let (matched, last) = (self.membership().matched, self.last_index());
            let has_caught_up = peers.iter().any(|node| matched.get(node) == Some(&last));
            if (has_caught_up && applied_index == Some(last)) || metrics.changed().await.is_err() {
                return;
            }
        }
    }
}
