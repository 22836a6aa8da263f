//! Measures the answer times of a few peers, and this process's own lag and load, for the heartbeats (R69).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_cluster::{CatalogView, Cluster};
use meridian_proto::NodeId;
use meridian_proto::pace::{AnswerTimes, NodePace, PeerAnswers, RecentSamples, pick_called_peers};
use meridian_proto::release::ClusterVersion;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::watchdog::Watchdog;

const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// Longest wait for an answer. A node that takes longer is lost to its primaries anyway (R26).
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// Size of the blocks in which the kernel counts a process's use of disks.
const COUNTED_BLOCK_BYTES: u64 = 512;

pub struct PaceMeter {
    node: NodeId,
    cluster: Cluster,
    watchdog: Arc<Watchdog>,
    answers: AnswerTimes,
    lags: RecentSamples<Duration>,
    disk_rates: RecentSamples<u64>,
    processor_rates: RecentSamples<Duration>,
    usage: ProcessUsage,
}

/// What the process has used from its start until `at`.
#[derive(Clone, Copy)]
struct ProcessUsage {
    at: Instant,
    processor: Duration,
    disk_bytes: u64,
}

impl PaceMeter {
    pub fn new(node: NodeId, cluster: Cluster, watchdog: Arc<Watchdog>) -> Self {
        Self {
            node,
            cluster,
            watchdog,
            answers: AnswerTimes::default(),
            lags: RecentSamples::default(),
            disk_rates: RecentSamples::default(),
            processor_rates: RecentSamples::default(),
            usage: ProcessUsage::read(),
        }
    }

    /// Publishes new measurements for as long as the node runs.
    pub async fn run(mut self, newest: watch::Sender<Option<NodePace>>) {
        let mut due = Instant::now();
        loop {
            due = Instant::now().max(due + MEASURE_EVERY);
            sleep_until(due).await;
            self.lags.note(due.elapsed());
            self.measure_load();

            let view = self.cluster.catalog.current();
            if view.cluster_version() >= ClusterVersion::THIRD {
                newest.send_replace(Some(NodePace {
                    peers: self.call_peers(&view).await,
                    sync: self.watchdog.sync_time(),
                    disk_bytes_per_second: self.disk_rates.median().unwrap_or_default(),
                    lag: self.lags.median().unwrap_or_default(),
                    processor_per_second: self.processor_rates.median().unwrap_or_default(),
                }));
            }
        }
    }

    fn measure_load(&mut self) {
        let before = std::mem::replace(&mut self.usage, ProcessUsage::read());
        let seconds = (self.usage.at - before.at).max(MEASURE_EVERY).as_secs_f64();
        self.disk_rates.note((self.usage.disk_bytes.saturating_sub(before.disk_bytes) as f64 / seconds) as u64);
        self.processor_rates.note(self.usage.processor.saturating_sub(before.processor).div_f64(seconds));
    }

    async fn call_peers(&mut self, view: &CatalogView) -> Vec<PeerAnswers> {
        let nodes = view.live_data_nodes().map(|node| (node.flags.zone.as_str(), node.id));
        let peers = pick_called_peers(self.node, nodes.collect());
        let calls: Vec<_> = peers.iter().map(|(_, peer)| time_call(&self.cluster, *peer)).collect();
        let times = join_all(calls).await;

        for ((zone, peer), time) in peers.iter().zip(times) {
            match time {
                Some(time) => self.answers.note_answer(*peer, zone, time),
                None => self.answers.note_silence(*peer),
            }
        }
        peers.iter().filter_map(|(_, peer)| self.answers.of(*peer)).collect()
    }
}

impl ProcessUsage {
    /// Zeros if the kernel does not tell.
    fn read() -> Self {
        let at = Instant::now();
        let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) else {
            return Self { at, processor: Duration::ZERO, disk_bytes: 0 };
        };
        let processor_us = (usage.user_time() + usage.system_time()).num_microseconds();
        let blocks = usage.block_reads() + usage.block_writes();
        Self {
            at,
            processor: Duration::from_micros(processor_us.unsigned_abs()),
            disk_bytes: blocks.unsigned_abs() * COUNTED_BLOCK_BYTES,
        }
    }
}

/// The time of a call that needs no shard and changes nothing: a renewal of no transactions.
async fn time_call(cluster: &Cluster, peer: NodeId) -> Option<Duration> {
    let started = Instant::now();
    cluster.renew(peer, Vec::new(), started + ANSWER_WAIT).await.ok()?;
    Some(started.elapsed())
}
