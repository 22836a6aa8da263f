//! The judge of slow nodes (R69) watches a cluster in which one thing is wrong. The judge, the medians and the choice
//! of peers are the product's. The times of links, disks and processes are a model.

use std::ops::Range;
use std::time::Duration;

use meridian_meta::slowness::{NodeFacts, SlowLimits, SlowNodeJudge, SlowVerdict};
use meridian_proto::NodeId;
use meridian_proto::pace::{AnswerTimes, NodePace, RecentSamples, pick_called_peers};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const LEADER: NodeId = NodeId(0);
const TROUBLE_S: Range<u64> = 30..150;
const RUN_S: u64 = 240;
/// Length of a run with a node that is slow only under load.
const LONG_RUN_S: u64 = 1200;
/// Most returns in such a run: the waits of 1, 2, 4 and 8 minutes fit into it.
const RETURNS_MAX: usize = 4;
/// Time within which the medians show a change.
const NOTICE_S: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterTrouble {
    Nothing,
    SlowLeader,
    /// Only the link between the victim and one other node is slow.
    OneSlowPair,
    AllSlow,
    BusyProcessor,
    BusyDisk,
    ShortStalls,
    SlowLink,
    SlowDisk,
    /// The victim's process seldom gets a processor, although it does no more work than the others.
    Starved,
    /// The victim's disk is a little above the limit, and then a little below it, in turns.
    NearLimit,
    /// The victim's disk is slow until its chunks have left.
    SlowUnderLoad,
    TwoSlowDisks,
}

pub const TROUBLES: [ClusterTrouble; 13] = [
    ClusterTrouble::Nothing,
    ClusterTrouble::SlowLeader,
    ClusterTrouble::OneSlowPair,
    ClusterTrouble::AllSlow,
    ClusterTrouble::BusyProcessor,
    ClusterTrouble::BusyDisk,
    ClusterTrouble::ShortStalls,
    ClusterTrouble::SlowLink,
    ClusterTrouble::SlowDisk,
    ClusterTrouble::Starved,
    ClusterTrouble::NearLimit,
    ClusterTrouble::SlowUnderLoad,
    ClusterTrouble::TwoSlowDisks,
];

/// Parts of R69 that a run can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JudgeBug {
    OthersIgnored,
    OneAccuser,
    NoPatience,
    ZonesIgnored,
    TrafficIgnored,
    OwnLagIgnored,
    LagAlwaysExcuses,
    DisksIgnored,
    NoMargin,
    RelapsesIgnored,
}

struct World {
    random: ChaCha8Rng,
    bug: Option<JudgeBug>,
    trouble: ClusterTrouble,
    /// The leader, then the data nodes. A node's id is its position.
    nodes: Vec<ModelNode>,
    /// Whether the leader has a process of its own, and so counts as a caller.
    has_calling_leader: bool,
    victim: NodeId,
    other_victim: NodeId,
    /// Round trip between the zone `far` and the others.
    distance_ms: u64,
    second: u64,
    slow: Option<NodeId>,
}

#[derive(Default)]
struct ModelNode {
    zone: &'static str,
    answers: AnswerTimes,
    syncs: RecentSamples<Duration>,
}

/// Runs one seed, and returns its trouble.
pub fn run(seed: u64, bug: Option<JudgeBug>) -> Result<ClusterTrouble, String> {
    let mut world = World::new(seed, bug);
    let mut judge = SlowNodeJudge::new(limits(bug));
    let mut changes = Vec::new();
    for second in 0..if world.trouble == ClusterTrouble::SlowUnderLoad { LONG_RUN_S } else { RUN_S } {
        world.second = second;
        world.slow = match judge.judge(&world.measure(), Duration::from_secs(1)) {
            Some(SlowVerdict::Slow(..)) if world.slow.is_some() => return Err("two nodes are slow".to_owned()),
            Some(SlowVerdict::Slow(node, _)) => Some(node),
            Some(SlowVerdict::Returns(_)) => None,
            None => continue,
        };
        changes.push((second, world.slow));
    }

    let zones: Vec<_> = world.nodes.iter().map(|node| node.zone).collect();
    let describe =
        |harm| format!("{harm}: {:?} at node {} of {zones:?} gives {changes:?}", world.trouble, world.victim);
    world.check(&changes).map_err(describe)?;
    Ok(world.trouble)
}

fn limits(bug: Option<JudgeBug>) -> SlowLimits {
    let right = SlowLimits::default();
    match bug {
        Some(JudgeBug::OthersIgnored) => SlowLimits { ratio: 0, ..right },
        Some(JudgeBug::OneAccuser) => SlowLimits { accusers_min: 1, ..right },
        Some(JudgeBug::NoPatience) => SlowLimits { slow_after: Duration::from_secs(1), ..right },
        Some(JudgeBug::NoMargin) => SlowLimits { return_margin: 1, ..right },
        Some(JudgeBug::RelapsesIgnored) => SlowLimits { relapses_max: 0, ..right },
        _ => right,
    }
}

impl World {
    fn new(seed: u64, bug: Option<JudgeBug>) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let trouble = TROUBLES[seed as usize % TROUBLES.len()];
        let least_count = if trouble == ClusterTrouble::TwoSlowDisks { 5 } else { 2 };
        let count = least_count + *[0, 0, 1, 1, 2, 4, 7].choose(&mut random).expect("a number");
        let layouts: [&[&str]; 4] = [&[""], &["a", "b", "c"], &["a", "b", "far"], &["a", "far"]];
        let zones = layouts.choose(&mut random).expect("a layout").iter().copied().cycle();
        let victim = random.random_range(1..=count);
        Self {
            bug,
            trouble,
            nodes: zones.take(1 + count as usize).map(|zone| ModelNode { zone, ..ModelNode::default() }).collect(),
            has_calling_leader: random.random_bool(0.7),
            victim: NodeId(victim),
            other_victim: NodeId(victim % count + 1),
            distance_ms: random.random_range(20..250),
            second: 0,
            slow: None,
            random,
        }
    }

    /// Lets every node measure once, and returns what the leader then knows.
    fn measure(&mut self) -> Vec<NodeFacts> {
        let data_nodes: Vec<_> = (1..self.nodes.len() as u64).map(NodeId).map(|id| (self.told_zone(id), id)).collect();
        let mut callers: Vec<NodeId> = data_nodes.iter().map(|(_, id)| *id).collect();
        if self.has_calling_leader {
            callers.push(LEADER);
        }

        let report = |id: NodeId| {
            let peers = if id == LEADER { data_nodes.clone() } else { pick_called_peers(id, data_nodes.clone()) };
            NodeFacts {
                id,
                zone: self.told_zone(id).to_owned(),
                is_data: id != LEADER,
                is_dead: false,
                is_slow: self.slow == Some(id),
                pace: Some(self.measure_pace(id, &peers)),
            }
        };
        callers.into_iter().map(report).collect()
    }

    fn measure_pace(&mut self, id: NodeId, peers: &[(&str, NodeId)]) -> NodePace {
        for (zone, peer) in peers {
            let time = self.with_noise(self.round_trip_ms(id, *peer));
            self.nodes[id.0 as usize].answers.note_answer(*peer, zone, time);
        }
        let sync = self.with_noise(self.sync_ms(id));
        self.nodes[id.0 as usize].syncs.note(sync);

        let node = &self.nodes[id.0 as usize];
        let has_traffic = self.suffers(id, ClusterTrouble::BusyDisk) && self.bug != Some(JudgeBug::TrafficIgnored);
        let is_busy = self.suffers(id, ClusterTrouble::BusyProcessor) || self.bug == Some(JudgeBug::LagAlwaysExcuses);
        let lag_ms = if self.bug == Some(JudgeBug::OwnLagIgnored) { 0 } else { self.lag_ms(id) };
        NodePace {
            peers: peers.iter().filter_map(|(_, peer)| node.answers.of(*peer)).collect(),
            sync: if self.bug == Some(JudgeBug::DisksIgnored) { None } else { node.syncs.median() },
            disk_bytes_per_second: if has_traffic { 300 << 20 } else { 20 << 20 },
            lag: Duration::from_millis(lag_ms),
            processor_per_second: Duration::from_millis(if is_busy && id == self.victim { 4000 } else { 500 }),
        }
    }

    /// Any measurement may be an outlier now and then.
    fn with_noise(&mut self, ms: u64) -> Duration {
        let is_outlier = self.second % 4 == 3 && self.random.random_bool(0.3);
        Duration::from_millis(ms + self.random.random_range(0..if is_outlier { 900 } else { 3 }))
    }

    fn round_trip_ms(&self, caller: NodeId, peer: NodeId) -> u64 {
        let has = |node| caller == node || peer == node;
        let is_slow = match self.trouble {
            ClusterTrouble::SlowLeader => has(LEADER),
            ClusterTrouble::OneSlowPair => has(self.victim) && has(self.other_victim),
            ClusterTrouble::AllSlow => true,
            ClusterTrouble::ShortStalls => has(self.victim) && self.second % 20 < 6,
            ClusterTrouble::SlowLink | ClusterTrouble::BusyDisk => has(self.victim),
            _ => false,
        };

        let is_far = |node: NodeId| self.nodes[node.0 as usize].zone == "far";
        let distance_ms = if is_far(caller) == is_far(peer) { 1 } else { self.distance_ms };
        let delay_ms = if is_slow && TROUBLE_S.contains(&self.second) { self.late_ms() } else { 0 };
        distance_ms + delay_ms + 2 * (self.lag_ms(caller) + self.lag_ms(peer))
    }

    /// A delay that stands out among the cluster's distances.
    fn late_ms(&self) -> u64 {
        400 + if self.nodes.iter().any(|node| node.zone == "far") { 5 * self.distance_ms } else { 0 }
    }

    fn lag_ms(&self, node: NodeId) -> u64 {
        let lags = self.suffers(node, ClusterTrouble::BusyProcessor) || self.suffers(node, ClusterTrouble::Starved);
        if lags { self.late_ms() / 2 } else { 0 }
    }

    fn sync_ms(&self, node: NodeId) -> u64 {
        let is_troubled = TROUBLE_S.contains(&self.second);
        match self.trouble {
            ClusterTrouble::AllSlow if is_troubled => 400,
            ClusterTrouble::TwoSlowDisks if is_troubled && [self.victim, self.other_victim].contains(&node) => 400,
            ClusterTrouble::SlowDisk | ClusterTrouble::BusyDisk if is_troubled && node == self.victim => 400,
            ClusterTrouble::NearLimit
                if is_troubled && node == self.victim && (30..50).contains(&(self.second % 100)) =>
            {
                110
            }
            ClusterTrouble::NearLimit if is_troubled && node == self.victim => 90,
            ClusterTrouble::SlowUnderLoad if node == self.victim && self.slow.is_none() => 400,
            _ => 2,
        }
    }

    fn suffers(&self, node: NodeId, trouble: ClusterTrouble) -> bool {
        self.trouble == trouble && node == self.victim && TROUBLE_S.contains(&self.second)
    }

    fn told_zone(&self, node: NodeId) -> &'static str {
        if self.bug == Some(JudgeBug::ZonesIgnored) { "" } else { self.nodes[node.0 as usize].zone }
    }

    /// Checks the changes of the slow node, each with its second.
    fn check(&self, changes: &[(u64, Option<NodeId>)]) -> Result<(), &'static str> {
        // Two data nodes alone cannot tell which of them has the slow link.
        let has_third_caller = self.has_calling_leader || self.nodes.len() > 3;
        let guilty = match self.trouble {
            ClusterTrouble::SlowLink | ClusterTrouble::Starved if has_third_caller => vec![self.victim],
            ClusterTrouble::SlowDisk | ClusterTrouble::NearLimit | ClusterTrouble::SlowUnderLoad => vec![self.victim],
            ClusterTrouble::TwoSlowDisks => vec![self.victim, self.other_victim],
            _ => Vec::new(),
        };
        if changes.iter().filter_map(|(_, node)| *node).any(|node| !guilty.contains(&node)) {
            return Err("a sound node counts as slow");
        }

        let is_after = |second: u64, from: u64| (from..=from + NOTICE_S).contains(&second);
        match changes {
            [] if guilty.is_empty() => Ok(()),
            [] => Err("a slow node is not noticed"),
            _ if self.trouble == ClusterTrouble::SlowUnderLoad && changes.len() <= 1 + 2 * RETURNS_MAX => Ok(()),
            [_, _, _, ..] => Err("a node goes in and out"),
            [(noticed, _), ..] if !is_after(*noticed, TROUBLE_S.start + 10) => Err("the verdict has the wrong time"),
            [_, (returned, _)] if is_after(*returned, TROUBLE_S.end + 60) => Ok(()),
            _ => Err("the return has the wrong time"),
        }
    }
}
