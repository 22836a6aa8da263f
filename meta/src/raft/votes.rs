//! The parts of Raft's state by which a caller confirms the leader (R62): the leader's commit index and voters, and the
//! vote of each member. Reading them sends nothing to Raft's other members, and changes nothing.

use std::collections::BTreeSet;

use meridian_proto::NodeId;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use super::{Leadership, RaftFailure, RaftGroup, messages};

/// A leader's own opinion of its state, which no quorum has confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderClaim {
    pub leadership: Leadership,
    pub commit_index: u64,
    /// `None` while the voters change.
    pub voters: Option<BTreeSet<u64>>,
}

impl RaftGroup {
    /// Reads all parts in one step of Raft. Its metrics may lag behind a commit that another member has applied.
    pub async fn claim_leadership(&self) -> Result<LeaderClaim, RaftFailure> {
        if self.is_paused() {
            return Err(self.not_leader());
        }

        let claim = self.0.raft.with_raft_state(|state| {
            let vote = state.vote_ref();
            if state.server_state != ServerState::Leader || !vote.committed {
                return None;
            }

            let effective = state.membership_state.effective();
            let is_settled = effective.log_id() == state.membership_state.committed().log_id()
                && effective.membership().get_joint_config().len() == 1;
            Some(LeaderClaim {
                leadership: Leadership { term: vote.leader_id.term, leader: NodeId(vote.leader_id.node_id) },
                commit_index: state.local_committed().map_or(0, |committed| committed.index),
                voters: is_settled.then(|| effective.voter_ids().collect()),
            })
        });
        claim.await.map_err(|error| RaftFailure::Unavailable(error.to_string()))?.ok_or_else(|| self.not_leader())
    }

    /// The latest leader or candidate that this member has accepted. A vote is stored before it is granted.
    #[must_use]
    pub fn vote(&self) -> Option<Leadership> {
        self.0.store.vote().map(|vote| Leadership { term: vote.term, leader: NodeId(vote.node) })
    }

    /// The [`Self::vote`] of another member; `None` without an answer within a heartbeat.
    pub async fn ask_vote(&self, voter: NodeId) -> Option<Leadership> {
        let peer = self.0.network.peer(voter.0, self.address_of(voter)?);
        let question = messages::encode_address(peer.envelope());
        let answer = peer.send(messages::VOTE_QUESTION, question, self.intervals().heartbeat).await.ok()?;
        messages::decode_stored_vote(&answer).map(|vote| Leadership { term: vote.term, leader: NodeId(vote.node) })
    }

    /// The voters by this member's log.
    #[must_use]
    pub fn voters(&self) -> Vec<NodeId> {
        self.0.raft.metrics().borrow_watched().membership_config.membership().voter_ids().map(NodeId).collect()
    }
}
