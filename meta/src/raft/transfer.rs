//! Hands the leadership to another voter (R42). This version of openraft cannot, so the leader invites its successor to
//! an ordinary election. Only the voters' wait for their old leader is cut short; logs are compared as always.

use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_proto::{NodeId, Rejection};
use tracing::{debug, info};

use super::RaftGroup;

/// Longest wait for a voter to have the whole log. No command is accepted meanwhile.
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
        let Ok(Some(successor)) = tokio::time::timeout(CATCH_UP_WAIT, self.wait_for_successor(&peers)).await else {
            return info!("no voter has caught up, so the others will elect a leader by themselves");
        };
        let address = self.address_of(NodeId(successor)).unwrap_or_default();
        if let Err(status) = self.0.network.peer(successor, address).invite(leadership.term, CATCH_UP_WAIT).await {
            debug!(successor, error = %status.message(), "no answer to the leadership transfer");
        }
        let mut metrics = self.0.raft.metrics();
        let elected = metrics.wait_for(|metrics| metrics.current_leader.is_some_and(|node| node != self.node().0));
        if tokio::time::timeout(ELECTION_WAIT, elected).await.is_ok() {
            info!(successor, "handed over the leadership");
        }
    }

    /// Starts an election at the invitation of the leader of `term`. A late invitation has no effect.
    pub(super) async fn take_over(&self, term: u64) -> Result<(), Rejection> {
        if term != self.term() {
            return Ok(());
        }
        self.0.network.invited_term.store(term + 1, Ordering::Release);
        self.0.raft.trigger().elect().await.map_err(|error| Rejection::Unavailable(error.to_string()))
    }

    /// One of the peers, as soon as it has the whole log and all of that is committed.
    async fn wait_for_successor(&self, peers: &[u64]) -> Option<u64> {
        let mut metrics = self.0.raft.metrics();
        loop {
            let applied_index = metrics.borrow_and_update().last_applied.map(|applied| applied.index);
            let (matched, last) = (self.membership().matched, self.last_index());
            let successor = peers.iter().copied().find(|node| matched.get(node) == Some(&last));
            if successor.is_some() && applied_index == Some(last) {
                return successor;
            }
            metrics.changed().await.ok()?;
        }
    }
}
