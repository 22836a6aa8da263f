//! Hands the leadership to another voter (R42). This version of openraft cannot, so the leader invites its successor to
//! an ordinary election. Only the voters' wait for their old leader is cut short; logs are compared as always.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_proto::NodeId;
use tokio::time::timeout;
use tracing::{debug, info};

use super::RaftGroup;
use super::network::ANY_TERM;

/// Longest wait for the proposals in flight, and for a voter to have the whole log. No command is accepted meanwhile.
const CATCH_UP_WAIT: Duration = Duration::from_millis(200);
/// Longest wait for the successor's election. After a failed one the voters' own timers start another.
const ELECTION_WAIT: Duration = Duration::from_secs(2);

impl RaftGroup {
    /// Lets another voter lead, if this member does and one of `peers` can. It accepts no further commands.
    pub async fn hand_over(&self, peers: &[NodeId]) {
        let voters = self.membership().voters;
        let peers: Vec<u64> = peers.iter().map(|node| node.0).filter(|node| voters.contains(node)).collect();
        let Some(leadership) = self.leadership().filter(|_| peers.len() > voters.len() / 2) else { return };
        self.0.is_handing_over.store(true, Ordering::Release);
        // If this member were elected again, the group would accept no command until it had stopped.
        self.0.raft.runtime_config().elect(false);
        _ = timeout(CATCH_UP_WAIT, self.wait_for_catch_up(&peers)).await;
        let matched = self.membership().matched;
        let Some(invited) = peers.into_iter().min_by_key(|node| Reverse(matched.get(node))) else { return };
        if let Ok(Some(successor)) = timeout(ELECTION_WAIT, self.invite(invited, leadership.term)).await {
            info!(successor, "handed over the leadership");
        }
    }

    pub(super) fn is_handing_over(&self) -> bool {
        self.0.is_handing_over.load(Ordering::Acquire)
    }

    /// Invites a voter to stand, and returns the next leader.
    async fn invite(&self, node: u64, term: u64) -> Option<u64> {
        let address = self.address_of(NodeId(node)).unwrap_or_default();
        if let Err(status) = self.0.network.peer(node, address).invite(term, ELECTION_WAIT).await {
            debug!(node, error = %status.message(), "no answer to the leadership transfer");
        }
        let mut metrics = self.0.raft.metrics();
        let elected = metrics.wait_for(|metrics| metrics.current_leader.is_some_and(|node| node != self.node().0));
        elected.await.ok()?.current_leader
    }

    /// Starts an election at the invitation of the leader of `term`. A late invitation has no effect.
    pub(super) fn take_over(&self, term: u64) {
        if term == self.term() {
            self.stand_as_invited();
        }
    }

    /// Starts an election in which the voters do not wait for their leader. A voter also does so in place of an invited
    /// one with a shorter log, which 0.2.0 can choose while a proposal is in flight.
    pub(super) fn stand_as_invited(&self) {
        if self.is_handing_over() {
            return;
        }
        let group = self.clone();
        // In a task, since the sender's call can be cancelled between the two stores.
        tokio::spawn(async move {
            let (raft, invited_term) = (&group.0.raft, &group.0.network.invited_term);
            // Another candidate can raise the term before this election begins.
            invited_term.store(ANY_TERM, Ordering::Release);
            // Both calls fail only if the member is stopping.
            _ = raft.trigger().elect().await;
            let term = raft.with_raft_state(|state| state.vote_ref().leader_id.term).await;
            invited_term.store(term.unwrap_or_default(), Ordering::Release);
        });
    }

    /// Waits until the log has stopped growing, is committed, and one of the peers has all of it.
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
