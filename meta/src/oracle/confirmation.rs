//! A member that asks the leader for a timestamp, and confirms that leader itself (R62). This saves the leader's own
//! round trip to a quorum. No step depends on a clock: a timeout only makes the caller use the ordinary call.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_cluster::ChannelPool;
use meridian_proto::release::ClusterVersion;
use meridian_proto::wire::meta_client::MetaClient as WireClient;
use meridian_proto::{CatalogVersion, NodeId, Ts, wire};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::IssuedTimestamp;
use crate::raft::{Leadership, RaftGroup};

/// Longest wait for the leader's answer.
const ANSWER_WAIT: Duration = Duration::from_millis(1500);
/// Heartbeats after which a silent leader is not asked in this way. The ordinary call searches for its successor.
const SILENT_HEARTBEATS: u32 = 3;
/// Time for which the ordinary call is used after a confirmation has failed. The leader may reach voters that this
/// member cannot, and each call would wait for them in vain.
const SUSPENSION: Duration = Duration::from_secs(5);

/// Counts the voters that had accepted no later leader at some time after a call began. Pure.
///
/// A later leader needs the votes of a majority. So with a majority here, none was elected before the call.
#[derive(Clone, Debug)]
pub struct LeaderConfirmation {
    leadership: Leadership,
    voters: BTreeSet<u64>,
    loyal: BTreeSet<u64>,
}

impl LeaderConfirmation {
    /// The leader's answer counts as its own vote. `voters` must be those of that answer.
    #[must_use]
    pub fn new(leadership: Leadership, voters: BTreeSet<u64>) -> Self {
        let mut confirmation = Self { leadership, voters, loyal: BTreeSet::new() };
        confirmation.note_vote(leadership.leader, leadership);
        confirmation
    }

    /// Notes a vote that was read after the call began.
    pub fn note_vote(&mut self, member: NodeId, vote: Leadership) {
        if vote == self.leadership && self.voters.contains(&member.0) {
            self.loyal.insert(member.0);
        }
    }

    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.loyal.len() * 2 > self.voters.len()
    }
}

/// Asks the leader on behalf of a member that follows it.
#[derive(Default)]
pub struct ConfirmingCaller {
    suspended_until: Mutex<Option<Instant>>,
}

impl ConfirmingCaller {
    /// A timestamp with the address of the leader that gave it; `None` if the ordinary call must be used.
    pub async fn ask(&self, group: &RaftGroup, channels: &ChannelPool) -> Option<(IssuedTimestamp, String)> {
        let leader = self.pick_leader(group)?;
        let address = group.address_of(leader)?;
        let mut client = WireClient::new(channels.node_channel(leader, &address));
        let request = wire::TimestampRequest { confirming_caller: Some(group.own_start().clone().into()) };

        let ask_vote = |voter| async move { Some((voter, group.ask_vote(voter).await?)) };
        let mut questions: FuturesUnordered<_> = pick_voters(group, leader).into_iter().map(ask_vote).collect();
        let mut votes = Vec::new();
        let mut call = pin!(timeout(ANSWER_WAIT, client.timestamp(request)));
        let answer = loop {
            tokio::select! {
                biased;
                answer = &mut call => break answer,
                Some(vote) = questions.next() => votes.extend(vote),
            }
        };

        let response = answer.ok()?.ok()?.into_inner();
        if response.not_leader.is_some() {
            return None;
        }
        let stamp = IssuedTimestamp { timestamp: Ts(response.timestamp), version: CatalogVersion(response.version) };
        let Some(wire::UnconfirmedLeader { term, voters }) = response.unconfirmed else {
            return Some((stamp, address));
        };

        let mut confirmation = LeaderConfirmation::new(Leadership { term, leader }, voters.into_iter().collect());
        votes.extend(group.vote().map(|vote| (group.node(), vote)));
        for (voter, vote) in votes {
            confirmation.note_vote(voter, vote);
        }
        while !confirmation.has_majority() {
            match questions.next().await {
                Some(Some((voter, vote))) => confirmation.note_vote(voter, vote),
                Some(None) => {}
                None => {
                    self.suspend_if_followed(group, confirmation.leadership);
                    return None;
                }
            }
        }
        Some((stamp, address))
    }

    fn pick_leader(&self, group: &RaftGroup) -> Option<NodeId> {
        let suspended_until = *self.suspended_until.lock();
        let is_usable = suspended_until.is_none_or(|until| until <= Instant::now())
            && group.is_current(group.intervals().heartbeat * SILENT_HEARTBEATS)
            && group.read(|state| state.catalog.cluster_version()) >= ClusterVersion::THIRD;
        if !is_usable {
            return None;
        }
        group.leader().filter(|leader| *leader != group.node())
    }

    /// A confirmation that fails because of an election says nothing about the next one.
    fn suspend_if_followed(&self, group: &RaftGroup, leadership: Leadership) {
        if group.vote() == Some(leadership) {
            *self.suspended_until.lock() = Some(Instant::now() + SUSPENSION);
        }
    }
}

/// The voters to ask beside the leader: none if it forms a majority with this member, or else all.
fn pick_voters(group: &RaftGroup, leader: NodeId) -> Vec<NodeId> {
    let mut others = group.voters();
    let voter_count = others.len();
    others.retain(|voter| *voter != leader && *voter != group.node());
    if (voter_count - others.len()) * 2 > voter_count {
        others.clear();
    }
    others
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leadership(term: u64, leader: u64) -> Leadership {
        Leadership { term, leader: NodeId(leader) }
    }

    fn is_confirmed(voters: &[u64], votes: &[(u64, Leadership)]) -> bool {
        let mut confirmation = LeaderConfirmation::new(leadership(4, 1), voters.iter().copied().collect());
        for (member, vote) in votes {
            confirmation.note_vote(NodeId(*member), *vote);
        }
        confirmation.has_majority()
    }

    #[test]
    fn only_distinct_voters_with_the_leaders_own_vote_count() {
        let loyal = leadership(4, 1);
        assert!(is_confirmed(&[1], &[]));
        assert!(is_confirmed(&[1, 2, 3], &[(2, loyal)]));
        assert!(is_confirmed(&[1, 2, 3, 4, 5], &[(2, loyal), (5, loyal)]));

        assert!(!is_confirmed(&[1, 2], &[]));
        assert!(!is_confirmed(&[1, 2, 3], &[(4, loyal)]), "a learner");
        assert!(!is_confirmed(&[2, 3, 4], &[(2, loyal)]), "a leader that no longer votes");
        assert!(!is_confirmed(&[1, 2, 3], &[(2, leadership(5, 1)), (3, leadership(4, 3))]), "later votes");
        assert!(!is_confirmed(&[1, 2, 3, 4, 5], &[(2, loyal), (2, loyal), (1, loyal)]), "repeated votes");
    }
}
