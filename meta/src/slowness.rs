//! Judges which data node is slow, and when it returns (R69). The judge has no I/O and no clock: its caller brings the
//! measurements, and the time that has passed.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use meridian_proto::NodeId;
use meridian_proto::pace::{NodePace, PeerAnswers};

/// Multiple of `slow_after` for which a slow node must answer well.
const RETURN_FACTOR: u32 = 6;
/// Multiple of `slow_after` within which a returned node that becomes slow again has a relapse.
const RELAPSE_FACTOR: u32 = 60;
/// Traffic up to which a node's own load does not explain a late disk or link.
const LIGHT_BYTES_PER_SECOND: u64 = 8 << 20;

#[derive(Clone, Copy, Debug)]
pub struct SlowLimits {
    /// Time of an answer or a sync up to which no node is late.
    pub late_above: Duration,
    /// Time for which a node must be late without a break.
    pub slow_after: Duration,
    /// Multiple of the other nodes' time that a late node exceeds.
    pub ratio: u32,
    /// Least number of callers that must find a node late. One alone cannot tell whose fault a slow link is.
    pub accusers_min: usize,
    /// Divisor of `late_above` and `ratio` for a return, so that a node near them does not go in and out.
    pub return_margin: u32,
    /// Most relapses that each double the wait for a return: 2^6 minutes are about an hour.
    pub relapses_max: u32,
}

/// A data node, or the meta leader as a further caller of all data nodes.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    pub id: NodeId,
    pub zone: String,
    pub is_data: bool,
    pub is_dead: bool,
    pub is_slow: bool,
    /// `None` without a recent heartbeat.
    pub pace: Option<NodePace>,
}

/// A change that is due. The judge repeats it until the facts show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowVerdict {
    Slow(NodeId, NodeLateness),
    Returns(NodeId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeLateness {
    Answers(Duration),
    Syncs(Duration),
}

pub struct SlowNodeJudge {
    limits: SlowLimits,
    records: BTreeMap<NodeId, NodeRecord>,
}

#[derive(Clone, Copy, Default)]
struct NodeRecord {
    is_slow: bool,
    /// Time without a break for which the node has been late, or as a slow node has answered well.
    streak: Duration,
    since_return: Option<Duration>,
    relapse_count: u32,
}

/// The measurements of one moment.
struct Comparison<'a> {
    limits: SlowLimits,
    nodes: BTreeMap<NodeId, &'a NodeFacts>,
    /// For each data node, its callers with their measurements of it.
    callers: BTreeMap<NodeId, Vec<(&'a NodeFacts, PeerAnswers)>>,
}

impl Default for SlowLimits {
    fn default() -> Self {
        Self {
            late_above: Duration::from_millis(100),
            slow_after: Duration::from_secs(10),
            ratio: 5,
            accusers_min: 2,
            return_margin: 2,
            relapses_max: 6,
        }
    }
}

impl SlowNodeJudge {
    #[must_use]
    pub fn new(limits: SlowLimits) -> Self {
        Self { limits, records: BTreeMap::new() }
    }

    /// Takes the facts after `elapsed` since the last call.
    pub fn judge(&mut self, nodes: &[NodeFacts], elapsed: Duration) -> Option<SlowVerdict> {
        let comparison = Comparison::new(nodes, self.limits);
        self.records.retain(|id, _| comparison.nodes.contains_key(id));
        // A slow node that is dead holds up nothing, so another one may take its place.
        let has_room = nodes.iter().all(|node| !node.is_slow || node.is_dead);

        let mut verdict = None;
        for node in nodes.iter().filter(|node| node.is_data) {
            let record = self.records.entry(node.id).or_default();
            record.follow(node.is_slow, elapsed, &self.limits);
            let due = if node.is_slow {
                if comparison.is_well(node) { Some(SlowVerdict::Returns(node.id)) } else { None }
            } else {
                comparison.lateness(node).map(|lateness| SlowVerdict::Slow(node.id, lateness))
            };

            record.streak = if due.is_some() { record.streak.saturating_add(elapsed) } else { Duration::ZERO };
            if record.streak >= record.patience(&self.limits) && (node.is_slow || has_room) {
                verdict = verdict.or(due);
            }
        }
        verdict
    }
}

impl NodeRecord {
    fn follow(&mut self, is_slow: bool, elapsed: Duration, limits: &SlowLimits) {
        self.since_return = self.since_return.map(|time| time.saturating_add(elapsed));
        if is_slow == self.is_slow {
            return;
        }

        self.is_slow = is_slow;
        self.streak = Duration::ZERO;
        if !is_slow {
            self.since_return = Some(Duration::ZERO);
        } else if self.since_return.is_some_and(|time| time < limits.slow_after.saturating_mul(RELAPSE_FACTOR)) {
            // A node that is slow only under load answers well as soon as its chunks have left.
            self.relapse_count = limits.relapses_max.min(self.relapse_count + 1);
        } else {
            self.relapse_count = 0;
        }
    }

    /// The streak after which the node changes its state.
    fn patience(&self, limits: &SlowLimits) -> Duration {
        let factor = if self.is_slow { RETURN_FACTOR << self.relapse_count } else { 1 };
        limits.slow_after.saturating_mul(factor)
    }
}

impl<'a> Comparison<'a> {
    fn new(nodes: &'a [NodeFacts], limits: SlowLimits) -> Self {
        let mut callers = BTreeMap::<NodeId, Vec<_>>::new();
        for caller in nodes {
            for answers in peers_of(caller) {
                callers.entry(answers.node).or_default().push((caller, *answers));
            }
        }
        Self { limits, nodes: nodes.iter().map(|node| (node.id, node)).collect(), callers }
    }

    /// The node's lateness; `None` if the node is on time, or if its own load explains the delay.
    fn lateness(&self, node: &NodeFacts) -> Option<NodeLateness> {
        let pace = node.pace.as_ref()?;
        let traffic = pace.disk_bytes_per_second;
        let is_as_loaded =
            |other: &&NodePace| traffic <= LIGHT_BYTES_PER_SECOND || other.disk_bytes_per_second >= traffic / 2;
        let equals = || self.others(node).filter(is_as_loaded);
        // Heavy traffic may fill the node's disk and its link alike.
        equals().next()?;

        if let Some(sync) = pace.sync
            && self.exceeds(sync, || upper_median(equals().filter_map(|other| other.sync)))
        {
            return Some(NodeLateness::Syncs(sync));
        }

        let is_late = |caller: &NodeFacts, answers: PeerAnswers| {
            let usual = || Some(self.usual_answer(caller, node, answers).max(self.lag_by_load(node, pace)));
            self.exceeds(answers.median, usual)
        };
        let callers = self.callers.get(&node.id)?;
        let accusers = callers.iter().filter(|(caller, answers)| is_late(caller, *answers));
        let times: Vec<Duration> = accusers.map(|(_, answers)| answers.median).collect();
        if times.len() < self.limits.accusers_min || 2 * times.len() <= callers.len() {
            return None;
        }
        upper_median(times.into_iter()).map(NodeLateness::Answers)
    }

    /// Whether a slow node is clearly below the limits. Its load excuses nothing here.
    fn is_well(&self, node: &NodeFacts) -> bool {
        let Some(pace) = &node.pace else { return false };
        let with_margin = |time: Duration| time.saturating_mul(self.limits.return_margin);
        let usual_sync = || upper_median(self.others(node).filter_map(|other| other.sync));
        if pace.sync.is_some_and(|sync| self.exceeds(with_margin(sync), usual_sync)) {
            return false;
        }

        // Nobody calls the only data node.
        let Some(callers) = self.callers.get(&node.id) else { return self.others(node).next().is_none() };
        let accusers = callers.iter().filter(|(caller, answers)| {
            // A caller without another peer can compare the node only with the node's own past.
            let has_other_peer = peers_of(caller).len() > 1;
            let usual = if has_other_peer { self.usual_answer(caller, node, *answers) } else { answers.least };
            self.exceeds(with_margin(answers.median), || Some(usual))
        });
        2 * accusers.count() < callers.len()
    }

    /// Whether a time is long, and far above the usual one. Without a usual time it is not.
    fn exceeds(&self, time: Duration, usual: impl FnOnce() -> Option<Duration>) -> bool {
        time > self.limits.late_above && usual().is_some_and(|usual| time > usual.saturating_mul(self.limits.ratio))
    }

    /// The time in which the caller may expect the node's answer. A caller that is slow itself expects a long one.
    fn usual_answer(&self, caller: &NodeFacts, node: &NodeFacts, answers: PeerAnswers) -> Duration {
        let others = || peers_of(caller).iter().filter(|other| other.node != node.id);
        let is_neighbour = |other: &&PeerAnswers| self.nodes.get(&other.node).is_some_and(|it| it.zone == node.zone);
        if let Some(usual) = upper_median(others().filter(is_neighbour).map(|other| other.median)) {
            return usual;
        }

        // Only the node's own past tells how far away its zone is.
        let distance = if caller.zone == node.zone { Duration::ZERO } else { answers.least };
        upper_median(others().map(|other| other.median)).unwrap_or_default().max(distance)
    }

    /// The node's own lag, if the node works far more than most others. A node that lags without that is starved.
    fn lag_by_load(&self, node: &NodeFacts, pace: &NodePace) -> Duration {
        let mut loads: Vec<Duration> = self.others(node).map(|other| other.processor_per_second).collect();
        loads.sort_unstable();
        let usual = loads.get(loads.len().saturating_sub(1) / 2).copied().unwrap_or_default();
        if pace.processor_per_second > usual.saturating_add(usual / 2) { pace.lag } else { Duration::ZERO }
    }

    /// The measurements of the other data nodes.
    fn others(&self, node: &NodeFacts) -> impl Iterator<Item = &NodePace> {
        let id = node.id;
        self.nodes.values().filter(move |other| other.is_data && other.id != id).filter_map(|other| other.pace.as_ref())
    }
}

impl fmt::Display for NodeLateness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answers(time) => write!(f, "it takes {} ms to answer a call", time.as_millis()),
            Self::Syncs(time) => write!(f, "its disk takes {} ms for a sync", time.as_millis()),
        }
    }
}

fn peers_of(caller: &NodeFacts) -> &[PeerAnswers] {
    caller.pace.as_ref().map_or(&[], |pace| &pace.peers)
}

/// The median. Of two middle values it takes the greater one, which speaks for the accused node.
fn upper_median(times: impl Iterator<Item = Duration>) -> Option<Duration> {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: NodeId = NodeId(1);
    const SOUND: NodeId = NodeId(2);

    /// The verdict after a minute on two data nodes of one zone, whose best round trip took 80 ms.
    fn judge_pair(round_trip_ms: u64) -> Option<SlowVerdict> {
        let median = Duration::from_millis(round_trip_ms);
        let least = Duration::from_millis(80);
        let facts = |id: NodeId, peer: NodeId| {
            let pace = NodePace { peers: vec![PeerAnswers { node: peer, median, least }], ..NodePace::default() };
            NodeFacts { id, is_data: true, is_slow: id == SLOW, pace: Some(pace), ..NodeFacts::default() }
        };

        let nodes = [facts(SLOW, SOUND), facts(SOUND, SLOW)];
        SlowNodeJudge::new(SlowLimits::default()).judge(&nodes, Duration::from_secs(61))
    }

    #[test]
    fn one_of_two_distant_nodes_returns_once_it_answers_as_it_used_to() {
        assert_eq!(judge_pair(85), Some(SlowVerdict::Returns(SLOW)));
        assert_eq!(judge_pair(400), None);
    }
}
