//! Members ask for timestamps and confirm the leader themselves (R62), while leaders and voters change. The windows and
//! the count of votes are the product's code. Raft is a model in which any message may be late, and no clock exists.

use std::collections::BTreeSet;

use meridian_meta::oracle::OracleCore;
use meridian_meta::oracle::confirmation::LeaderConfirmation;
use meridian_meta::raft::Leadership;
use meridian_proto::{NodeId, Ts};
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const STEPS: usize = 1000;
const MEMBERS: u64 = 6;
const CALLS_MAX: usize = 4;
const WINDOW: u64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OracleBug {
    /// A voter counts itself without reading its vote.
    OwnVoteUnread,
    /// A caller counts the votes that an earlier call has read.
    VotesOfEarlierCall,
    /// A caller that does not vote counts itself.
    LearnerCounts,
    /// A vote for another candidate of the same term counts.
    OnlyTermCompared,
    /// A member grants a vote before callers can read it.
    VoteStoredLate,
    /// The leader names its old voters while they change.
    VotersChangeIgnored,
    /// The leader answers before it has applied its commit index.
    AnswerBeforeApplied,
    /// A statement takes the answer of a call that was sent before it began.
    LateCallerJoins,
    /// A member logs the time index entries of its earlier term.
    UnconfirmedEntryLogged,
}

/// The events of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct OracleCounts {
    pub confirmed: u64,
    /// Answers of a leader that had a successor before the call began.
    pub deposed_answers: u64,
    pub voter_changes: u64,
    pub logged_entries: u64,
}

type Voters = BTreeSet<u64>;

/// The voters by a log's last entry about them.
#[derive(Clone)]
enum Membership {
    Settled(Voters),
    /// Every decision needs a majority of the old voters and one of the new.
    Joint(Voters, Voters),
    /// The entry with the new voters alone is not committed yet, but a candidate may have it.
    Leaving(Voters, Voters),
}

struct SimMember {
    vote: Leadership,
    /// The vote that callers read.
    stored_vote: Leadership,
    /// The member's leadership, until it hears of a later vote.
    office: Option<Office>,
    applied: u64,
    windows: OracleCore,
    /// Unlogged time index entries, each with whether it misses a commit that was acknowledged before its time.
    entries: Vec<(Leadership, bool)>,
    /// The votes that its last call has read.
    last_votes: Vec<(NodeId, Leadership)>,
}

struct Office {
    membership: Membership,
    commit_index: u64,
}

struct Call {
    caller: u64,
    leader: u64,
    /// The newest timestamp and catalog version that anybody had learned when the call's last statement began.
    known_before: (Ts, u64),
    /// The leader's timestamp, and then its commit index and voters.
    allocated: Option<(Leadership, Ts)>,
    claim: Option<(u64, Voters)>,
    version: Option<u64>,
    votes: Vec<(NodeId, Leadership)>,
}

struct World {
    random: ChaCha8Rng,
    bug: Option<OracleBug>,
    members: Vec<SimMember>,
    /// The state of the newest leader's log.
    membership: Membership,
    commit_index: u64,
    window_end: Ts,
    /// The members on one side of a split of Raft's network. Calls and questions for votes cross it.
    side: Voters,
    calls: Vec<Call>,
    newest_timestamp: Ts,
    counts: OracleCounts,
}

/// Returns the events of a seed, or its first broken promise.
pub fn run(seed: u64, bug: Option<OracleBug>) -> Result<OracleCounts, String> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut world = World {
        membership: Membership::Settled(pick_voters(&mut random)),
        random,
        bug,
        members: (0..MEMBERS).map(|_| SimMember::new()).collect(),
        commit_index: 0,
        window_end: Ts(0),
        side: Voters::new(),
        calls: Vec::new(),
        newest_timestamp: Ts(0),
        counts: OracleCounts::default(),
    };

    for _ in 0..STEPS {
        world.step()?;
    }
    Ok(world.counts)
}

impl SimMember {
    fn new() -> Self {
        let vote = Leadership { term: 0, leader: NodeId(0) };
        Self {
            vote,
            stored_vote: vote,
            office: None,
            applied: 0,
            windows: OracleCore::default(),
            entries: Vec::new(),
            last_votes: Vec::new(),
        }
    }
}

impl Membership {
    fn is_quorum(&self, members: &Voters) -> bool {
        let has_majority = |voters: &Voters| voters.intersection(members).count() * 2 > voters.len();
        match self {
            Self::Settled(voters) | Self::Leaving(_, voters) => has_majority(voters),
            Self::Joint(old, new) => has_majority(old) && has_majority(new),
        }
    }
}

impl World {
    fn step(&mut self) -> Result<(), String> {
        let id = self.random.random_range(0..MEMBERS);
        match self.random.random_range(0..100) {
            0 => self.side = (0..MEMBERS).filter(|_| self.random.random_bool(0.5)).collect(),
            1..7 => self.stand_for_election(id),
            7..24 => self.commit_entry()?,
            24..30 => self.catch_up(id),
            30..40 => self.begin_statement(id),
            _ => self.advance_call()?,
        }
        Ok(())
    }

    fn has(&self, bug: OracleBug) -> bool {
        self.bug == Some(bug)
    }

    fn member(&mut self, id: u64) -> &mut SimMember {
        &mut self.members[id as usize]
    }

    /// Any member that believes that it leads.
    fn pick_leader(&mut self) -> Option<u64> {
        (0..MEMBERS).filter(|id| self.members[*id as usize].office.is_some()).choose(&mut self.random)
    }

    fn are_connected(&self, one: u64, other: u64) -> bool {
        self.side.contains(&one) == self.side.contains(&other)
    }

    /// Sends a vote to some members, and returns those that have accepted it.
    fn spread(&mut self, vote: Leadership) -> Voters {
        let stores_late = self.has(OracleBug::VoteStoredLate);
        let mut accepted = Voters::new();
        for id in 0..MEMBERS {
            let is_reached =
                id == vote.leader.0 || self.are_connected(id, vote.leader.0) && self.random.random_bool(0.9);
            let member = self.member(id);
            if !is_reached || member.vote > vote {
                continue;
            }

            if member.vote < vote {
                member.office = None;
            }
            if !stores_late {
                member.stored_vote = vote;
            }
            member.vote = vote;
            accepted.insert(id);
        }
        accepted
    }

    fn stand_for_election(&mut self, id: u64) {
        let hears_leader =
            (0..MEMBERS).any(|other| self.are_connected(id, other) && self.member(other).office.is_some());
        if hears_leader && self.random.random_bool(0.9) {
            return;
        }

        // Votes are ordered by term and then by node, so a term can have several leaders.
        let last = self.member(id).vote;
        let keeps_term = id > last.leader.0 && self.random.random_bool(0.5);
        let vote = Leadership { term: last.term + u64::from(!keeps_term), leader: NodeId(id) };
        let granted = self.spread(vote);
        if self.membership.is_quorum(&granted) {
            let office = Office { membership: self.membership.clone(), commit_index: self.commit_index };
            self.member(id).office = Some(office);
        }
    }

    /// Commits a window, a change of the catalog, a step of the voters, or the time index entries.
    fn commit_entry(&mut self) -> Result<(), String> {
        let Some(id) = self.pick_leader() else { return Ok(()) };
        let leadership = self.member(id).vote;
        let accepted = self.spread(leadership);
        if !self.member(id).office.as_ref().is_some_and(|office| office.membership.is_quorum(&accepted)) {
            return Ok(());
        }

        self.commit_index += 1;
        match self.random.random_range(0..4) {
            0 => self.extend_window(id),
            1 => self.change_voters(),
            2 => self.log_entries(id)?,
            _ => {}
        }
        let office = Office { membership: self.membership.clone(), commit_index: self.commit_index };
        self.member(id).office = Some(office);
        Ok(())
    }

    fn extend_window(&mut self, id: u64) {
        let before = self.window_end;
        self.window_end = Ts(before.0 + WINDOW);
        let (upto, commit_index) = (self.window_end, self.commit_index);
        let member = self.member(id);
        member.applied = commit_index;
        member.windows.extend(member.vote, before, upto);
    }

    fn change_voters(&mut self) {
        self.membership = match self.membership.clone() {
            Membership::Settled(_) if self.random.random_bool(0.7) => return,
            Membership::Settled(old) => Membership::Joint(old, pick_voters(&mut self.random)),
            Membership::Joint(old, new) => Membership::Leaving(old, new),
            Membership::Leaving(_, new) => {
                self.counts.voter_changes += 1;
                Membership::Settled(new)
            }
        };
    }

    fn log_entries(&mut self, id: u64) -> Result<(), String> {
        let logs_all = self.has(OracleBug::UnconfirmedEntryLogged);
        let leadership = self.member(id).vote;
        for (made_in, misses_commit) in std::mem::take(&mut self.member(id).entries) {
            if made_in != leadership && !logs_all {
                continue;
            }
            if misses_commit {
                return Err("a logged time index entry misses an earlier commit".to_owned());
            }
            self.counts.logged_entries += 1;
        }
        Ok(())
    }

    fn catch_up(&mut self, id: u64) {
        let member = self.member(id);
        member.stored_vote = member.vote;
        if let Some(office) = &member.office {
            member.applied = office.commit_index;
        }
    }

    fn begin_statement(&mut self, caller: u64) {
        // Any member may apply a committed entry, and show it, before the leader does.
        let known_before = (self.newest_timestamp, self.commit_index);
        if self.has(OracleBug::LateCallerJoins)
            && let Some(call) = self.calls.iter_mut().find(|call| call.caller == caller)
        {
            call.known_before = known_before;
            return;
        }

        let Some(leader) = self.pick_leader() else { return };
        let reuses_votes = self.has(OracleBug::VotesOfEarlierCall);
        let votes = if reuses_votes { self.member(caller).last_votes.clone() } else { Vec::new() };
        if self.calls.len() < CALLS_MAX {
            self.calls.push(Call { caller, leader, known_before, allocated: None, claim: None, version: None, votes });
        }
    }

    fn advance_call(&mut self) -> Result<(), String> {
        let Some(at) = (0..self.calls.len()).choose(&mut self.random) else { return Ok(()) };
        let mut call = self.calls.swap_remove(at);

        // The questions to other voters travel beside the call, and may arrive before it.
        if self.random.random_bool(0.5) {
            let voter = self.random.random_range(0..MEMBERS);
            call.votes.push((NodeId(voter), self.member(voter).stored_vote));
        }

        if call.version.is_some() {
            return self.confirm(call);
        }
        if self.serve(&mut call).is_some() {
            self.calls.push(call);
        }
        Ok(())
    }

    /// Takes the leader's next step; `None` if it rejects the call.
    fn serve(&mut self, call: &mut Call) -> Option<()> {
        let ignores_change = self.has(OracleBug::VotersChangeIgnored);
        let answers_early = self.has(OracleBug::AnswerBeforeApplied);
        let newest_timestamp = self.newest_timestamp;
        let leader = self.member(call.leader);

        let Some((leadership, _)) = call.allocated else {
            leader.office.as_ref()?;
            let timestamp = leader.windows.allocate(leader.vote, 1)?;
            leader.entries.push((leader.vote, timestamp < newest_timestamp));
            call.allocated = Some((leader.vote, timestamp));
            return Some(());
        };

        let Some((commit_index, _)) = &call.claim else {
            let office = leader.office.as_ref().filter(|_| leader.vote == leadership)?;
            let voters = match &office.membership {
                Membership::Settled(voters) => voters,
                Membership::Joint(old, _) | Membership::Leaving(old, _) if ignores_change => old,
                Membership::Joint(..) | Membership::Leaving(..) => return None,
            };
            call.claim = Some((office.commit_index, voters.clone()));
            return Some(());
        };

        if !answers_early {
            leader.applied = leader.applied.max(*commit_index);
        }
        call.version = Some(leader.applied);
        Some(())
    }

    /// Counts the votes of an answered call. Without a majority it waits for more, or gives up.
    fn confirm(&mut self, mut call: Call) -> Result<(), String> {
        let (Some((leadership, timestamp)), Some((_, mut voters)), Some(version)) =
            (call.allocated, call.claim.clone(), call.version)
        else {
            unreachable!("the call was answered")
        };
        let (timestamp_before, version_before) = call.known_before;

        if self.has(OracleBug::LearnerCounts) && !voters.contains(&call.caller) {
            // The learner takes the place of a voter, so that the majority stays the same.
            let replaced = voters.iter().copied().find(|voter| *voter != call.leader).unwrap_or(call.leader);
            voters.remove(&replaced);
            voters.insert(call.caller);
        }
        let own_vote =
            if self.has(OracleBug::OwnVoteUnread) { leadership } else { self.member(call.caller).stored_vote };
        call.votes.push((NodeId(call.caller), own_vote));

        let mut confirmation = LeaderConfirmation::new(leadership, voters);
        for (voter, vote) in &call.votes {
            let is_taken_for_same = self.has(OracleBug::OnlyTermCompared) && vote.term == leadership.term;
            confirmation.note_vote(*voter, if is_taken_for_same { leadership } else { *vote });
        }
        if !confirmation.has_majority() {
            if self.random.random_bool(0.7) {
                self.calls.push(call);
            } else {
                self.counts.deposed_answers += u64::from(timestamp <= timestamp_before);
            }
            return Ok(());
        }

        if timestamp <= timestamp_before {
            return Err(format!("timestamp {timestamp} is stale: {timestamp_before} was given out before its call"));
        }
        if version < version_before {
            return Err(format!("version {version} is stale: {version_before} was committed before its call"));
        }
        self.newest_timestamp = self.newest_timestamp.max(timestamp);
        self.member(call.caller).last_votes = call.votes;
        self.counts.confirmed += 1;
        Ok(())
    }
}

/// Two to five of the members.
fn pick_voters(random: &mut ChaCha8Rng) -> Voters {
    let count = random.random_range(2..=5);
    (0..MEMBERS).sample(random, count).into_iter().collect()
}
