//! The measurements by which the meta leader finds a slow node (R69). They time calls that do no work, so they depend
//! neither on the size of requests nor on the other replicas of a chunk.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::ids::NodeId;
use crate::wire;

/// Samples of which the median is taken. With one a second, a change shows after three seconds.
const SAMPLES_MAX: usize = 5;
/// Least number of samples for a median. The first call also opens a connection.
const SAMPLES_MIN: usize = 3;
/// Most peers that a data node calls, and so most data nodes by which it is called, in a cluster of any size.
const CALLED_PEERS_MAX: usize = 4;

/// A node's recent measurements of its peers and of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodePace {
    /// The data nodes that have answered the last calls.
    pub peers: Vec<PeerAnswers>,
    /// Median time to write and sync one block.
    pub sync: Option<Duration>,
    /// Bytes that the process reads from disks and writes to them.
    pub disk_bytes_per_second: u64,
    /// Median time for which a due task of the process waits for a thread.
    pub lag: Duration,
    pub processor_per_second: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerAnswers {
    pub node: NodeId,
    pub median: Duration,
    /// The least median since the peer has had its zone. It stands for the peer's distance.
    pub least: Duration,
}

/// The last samples of one measurement.
#[derive(Clone, Debug, Default)]
pub struct RecentSamples<T>(VecDeque<T>);

/// The times that data nodes take to answer one caller.
#[derive(Debug, Default)]
pub struct AnswerTimes(BTreeMap<NodeId, PeerTimes>);

#[derive(Debug)]
struct PeerTimes {
    zone: String,
    recent: RecentSamples<Duration>,
    least: Duration,
}

impl<T: Copy + Ord> RecentSamples<T> {
    pub fn note(&mut self, sample: T) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// `None` while there are too few samples.
    #[must_use]
    pub fn median(&self) -> Option<T> {
        if self.0.len() < SAMPLES_MIN {
            return None;
        }
        let mut sorted: Vec<T> = self.0.iter().copied().collect();
        sorted.sort_unstable();
        Some(sorted[(sorted.len() - 1) / 2])
    }
}

impl AnswerTimes {
    pub fn note_answer(&mut self, node: NodeId, zone: &str, time: Duration) {
        let unknown = || PeerTimes { zone: zone.to_owned(), recent: RecentSamples::default(), least: Duration::MAX };
        let peer = self.0.entry(node).or_insert_with(unknown);
        if peer.zone != zone {
            *peer = unknown();
        }

        peer.recent.note(time);
        if let Some(median) = peer.recent.median() {
            peer.least = peer.least.min(median);
        }
    }

    /// Forgets a node's recent times. A node that gives no answer is lost or cut off, and not slow.
    pub fn note_silence(&mut self, node: NodeId) {
        if let Some(peer) = self.0.get_mut(&node) {
            peer.recent = RecentSamples::default();
        }
    }

    #[must_use]
    pub fn of(&self, node: NodeId) -> Option<PeerAnswers> {
        let peer = self.0.get(&node)?;
        Some(PeerAnswers { node, median: peer.recent.median()?, least: peer.least })
    }
}

/// The peers that a data node calls, out of all live data nodes with their zones. They follow the caller in the order
/// of zones, so most of them have a neighbour of their own zone to be compared with.
#[must_use]
pub fn pick_called_peers(caller: NodeId, mut nodes: Vec<(&str, NodeId)>) -> Vec<(&str, NodeId)> {
    nodes.sort_unstable();
    let Some(own) = nodes.iter().position(|(_, node)| *node == caller) else { return Vec::new() };
    nodes.rotate_left(own);
    nodes.into_iter().skip(1).take(CALLED_PEERS_MAX).collect()
}

impl From<NodePace> for wire::NodePace {
    fn from(pace: NodePace) -> Self {
        let peer = |peer: PeerAnswers| wire::PeerAnswers {
            node: peer.node.0,
            median_us: micros(peer.median),
            least_us: micros(peer.least),
        };
        Self {
            peers: pace.peers.into_iter().map(peer).collect(),
            sync_us: pace.sync.map(micros),
            disk_bytes_per_second: pace.disk_bytes_per_second,
            lag_us: micros(pace.lag),
            processor_us_per_second: micros(pace.processor_per_second),
        }
    }
}

impl From<&wire::NodePace> for NodePace {
    fn from(pace: &wire::NodePace) -> Self {
        let peer = |peer: &wire::PeerAnswers| PeerAnswers {
            node: NodeId(peer.node),
            median: Duration::from_micros(peer.median_us),
            least: Duration::from_micros(peer.least_us),
        };
        Self {
            peers: pace.peers.iter().map(peer).collect(),
            sync: pace.sync_us.map(Duration::from_micros),
            disk_bytes_per_second: pace.disk_bytes_per_second,
            lag: Duration::from_micros(pace.lag_us),
            processor_per_second: Duration::from_micros(pace.processor_us_per_second),
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
