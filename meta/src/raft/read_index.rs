//! Lets a quorum confirm the leader (R1). Each confirmation sends heartbeats of its own, and so takes one round trip.
//! openraft has one heartbeat in flight to each member, so its confirmations take up to two.

use std::collections::BTreeSet;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_proto::NodeId;
use openraft::LinearizerOption;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendError};
use tokio::time::Instant;

use super::replication::send_heartbeat;
use super::{RaftFailure, RaftGroup, RaftLogId, RaftVote, ReadIndex, leadership_of};

impl RaftGroup {
    /// Lets a quorum confirm that this member leads now.
    pub async fn confirm(&self) -> Result<ReadIndex, RaftFailure> {
        // A question to the other members would keep them from electing another leader.
        if self.is_paused() {
            return Err(self.not_leader());
        }

        let confirmed = self.confirm_read_index().await;
        match confirmed {
            Ok(_) => self.failed_confirmations().forget(),
            Err(_) => self.failed_confirmations().note_failure(Instant::now()),
        }
        confirmed
    }

    async fn confirm_read_index(&self) -> Result<ReadIndex, RaftFailure> {
        // A leader reads at least at its own first entry, so this entry's term is its own.
        let read = self.unconfirmed_read_id().await?;
        let vote = RaftVote { leader_id: read.leader_id, committed: true };

        let voter_sets = self.voter_sets_under(vote).await?;
        self.ask_quorum(vote, &voter_sets).await?;
        Ok(ReadIndex { leadership: leadership_of(&read), index: read.index })
    }

    /// The entry that a read must wait for. Raft answers by its lease, which rests on clocks and so confirms nothing.
    async fn unconfirmed_read_id(&self) -> Result<RaftLogId, RaftFailure> {
        let by_lease = LinearizerOption::new(None, true).with_wait_timeout(self.intervals().heartbeat);
        match self.0.raft.get_read_log_id(by_lease).await {
            Ok((read, _)) => Ok(*read.log_id()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(self.not_leader()),
            Err(error) => Err(RaftFailure::Unavailable(error.to_string())),
        }
    }

    /// The voters, in two sets during a change, if this member still has the vote. Raft's metrics may lag behind them.
    async fn voter_sets_under(&self, vote: RaftVote) -> Result<Vec<BTreeSet<u64>>, RaftFailure> {
        let sets = self.0.raft.with_raft_state(move |state| {
            (*state.vote_ref() == vote).then(|| state.membership_state.effective().get_joint_config().clone())
        });
        sets.await.map_err(|error| RaftFailure::Unavailable(error.to_string()))?.ok_or_else(|| self.not_leader())
    }

    /// Waits until a quorum has accepted a heartbeat with the vote.
    async fn ask_quorum(&self, vote: RaftVote, voter_sets: &[BTreeSet<u64>]) -> Result<(), RaftFailure> {
        let mut loyal = BTreeSet::from([self.node().0]);
        let others: BTreeSet<u64> = voter_sets.iter().flatten().copied().filter(|id| !loyal.contains(id)).collect();

        let mut answers = FuturesUnordered::new();
        for voter in others {
            let peer = self.0.network.peer(voter, self.address_of(NodeId(voter)).unwrap_or_default());
            let request = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
            let timeout = self.intervals().heartbeat;
            let call = async move { Some((voter, send_heartbeat(&peer, request, timeout).await.ok()?)) };
            // The slower calls outlive the confirmation. A server closes a connection with many cancelled calls.
            answers.push(tokio::spawn(call));
        }

        while !is_quorum(voter_sets, &loyal) {
            match answers.next().await {
                Some(Ok(Some((voter, Ok(_))))) => _ = loyal.insert(voter),
                Some(Ok(Some((_, Err(AppendError::HigherVote(_)))))) => {
                    // Raft learns of that vote by its own heartbeat. This fails only if the member is stopping.
                    _ = self.0.raft.trigger().heartbeat().await;
                    return Err(RaftFailure::NotLeader(String::new()));
                }
                Some(_) => {}
                None => return Err(RaftFailure::Unavailable("no quorum confirmed the leader in time".to_owned())),
            }
        }
        Ok(())
    }
}

fn is_quorum(voter_sets: &[BTreeSet<u64>], members: &BTreeSet<u64>) -> bool {
    assert!(!voter_sets.is_empty(), "a leader has voters");
    voter_sets.iter().all(|voters| voters.intersection(members).count() * 2 > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_a_majority_of_each_set_of_voters() {
        let sets = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4])];
        assert!(is_quorum(&sets[..1], &[1, 2].into()));
        assert!(is_quorum(&sets, &[1, 3, 4].into()));

        assert!(!is_quorum(&sets[..1], &[1, 4].into()), "a learner");
        assert!(!is_quorum(&sets, &[1, 2, 3].into()), "half of the new voters");
    }
}
