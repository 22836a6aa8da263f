//! Hands chunks over to their in-sync replicas (R42): all before an orderly stop, and some when their preferred node is
//! back. A chunk goes when no transaction has locks in it, since a new primary has none.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_cluster::Cluster;
use meridian_proto::catalog::{Chunk, NodeState};
use meridian_proto::placement::{HandOver, HandoverReason, PlacementCommand};
use meridian_proto::{ChunkId, Incarnation, NodeId, Rejection, wire};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info};

use crate::replica_roles::ReplicaRoles;
use crate::replication::NodeReplication;

/// Longest wait for one entry of the catalog. Without a leader the node stops as if it had failed.
const STEP_WAIT: Duration = Duration::from_secs(1);
/// Longest wait for another data node to answer.
const PEER_WAIT: Duration = Duration::from_millis(500);
/// Time for which new transactions get no locks in a first round. Gateways try again after 10, 30 and 70 ms.
const CLOSED_MIN: Duration = Duration::from_millis(60);
/// The same time at most. It doubles while transactions overlap, since a wait is better than their failure.
const CLOSED_MAX: Duration = Duration::from_secs(2);
/// Time without an order after which the leader has no more chunks to be given back.
const ORDERS_END: Duration = Duration::from_secs(3);
/// Pause before each round. Nodes that were told to stop together learn of one another in the first pause.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
const LOOK_PAUSE: Duration = Duration::from_millis(2);
/// Most chunks of a round. Their new primaries are promoted at the same time, and writes wait for that.
const CHUNKS_MAX: usize = 1024;

pub struct PrimaryHandover {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub cluster: Cluster,
    pub roles: Arc<ReplicaRoles>,
    pub replication: Arc<NodeReplication>,
    /// Locked during a round.
    pub round: Mutex<()>,
}

/// The rounds for one set of chunks.
struct Rounds {
    occasion: HandoverReason,
    began: Instant,
    /// Time for which the next round turns new transactions away.
    closed: Duration,
}

impl Rounds {
    fn new(occasion: HandoverReason) -> Self {
        Self { occasion, began: Instant::now(), closed: CLOSED_MIN }
    }
}

impl PrimaryHandover {
    /// Makes one round for each order of the leader, which repeats an order until its chunks have gone.
    pub async fn follow_orders(self: Arc<Self>, mut orders: mpsc::Receiver<wire::GiveBack>) {
        while let Some(mut order) = orders.recv().await {
            let mut rounds = Rounds::new(HandoverReason::Balance);
            loop {
                let chunks: Vec<ChunkId> = order.chunks.into_iter().take(CHUNKS_MAX).map(ChunkId).collect();
                let peers = self.answering(order.nodes.into_iter().map(NodeId)).await;
                if let Err(error) = self.round(&mut rounds, &chunks, peers).await {
                    debug!(%error, "could not hand chunks back to their preferred node");
                }
                sleep(ROUND_PAUSE).await;
                let Ok(Some(next)) = timeout(ORDERS_END, orders.recv()).await else { break };
                order = next;
            }
        }
    }

    /// Marks the node as stopping. Returns false if no other data node stays, so that nothing can be handed over.
    pub async fn begin_stop(&self) -> Result<bool, Rejection> {
        if !self.cluster.catalog.current().data_nodes().any(|other| self.is_staying(other.id)) {
            return Ok(false);
        }
        self.propose(HandoverReason::Stopping, Vec::new(), Vec::new()).await.map(|()| true)
    }

    /// Prepares a stop. Waits until `deadline` for transactions, for scans, and for replicas that are catching up.
    pub async fn stop(&self, deadline: Instant) -> Result<(), Rejection> {
        if !self.begin_stop().await? {
            return Ok(());
        }
        let (mut rounds, mut handed_count) = (Rounds::new(HandoverReason::Stopping), 0);
        while Instant::now() < deadline {
            sleep(ROUND_PAUSE).await;
            let (peers, view) = (self.find_peers().await, self.cluster.catalog.current());
            let awaits = |chunk: &Chunk| chunk.primary == self.node && chunk.nodes().any(|node| peers.contains(&node));
            let led: Vec<_> = view.chunks_on(self.node).filter(|chunk| awaits(chunk)).collect();
            if led.is_empty() {
                break;
            }
            let is_ready =
                |chunk: &Chunk| chunk.in_sync.iter().any(|node| peers.contains(node) && !chunk.suspects.contains(node));
            let ready = led.iter().filter(|chunk| is_ready(chunk)).map(|chunk| chunk.id).take(CHUNKS_MAX);
            handed_count += self.round(&mut rounds, &ready.collect::<Vec<_>>(), peers.clone()).await?;
        }
        let readers = self.roles.readers.so_far();
        while !readers.have_ended() && Instant::now() < deadline {
            sleep(LOOK_PAUSE).await;
        }
        self.replication.stop_following();
        self.propose(HandoverReason::Stopped, Vec::new(), self.find_peers().await).await?;
        let left =
            self.cluster.catalog.current().chunks_on(self.node).filter(|chunk| chunk.primary == self.node).count();
        info!(chunks = handed_count, left, "handed over primaries before stopping");
        Ok(())
    }

    /// Hands over those of the chunks whose locks end soon, and returns their number.
    async fn round(&self, rounds: &mut Rounds, chunks: &[ChunkId], peers: Vec<NodeId>) -> Result<usize, Rejection> {
        let _round = self.round.lock().await;
        let (locks, started) = (&self.roles.locks, Instant::now());
        locks.close_to_newcomers(chunks);
        let mut unlocked = locks.close_unlocked();
        while unlocked.len() < chunks.len() && started.elapsed() < rounds.closed {
            sleep(LOOK_PAUSE).await;
            unlocked = locks.close_unlocked();
        }
        locks.reopen_locked();
        let count = unlocked.len();
        // A transaction from before the first round is a long one, and turning others away would not end it.
        let overlaps = count < chunks.len() && locks.holders().iter().all(|(_, since)| *since > rounds.began);
        rounds.closed = if overlaps { (rounds.closed * 2).min(CLOSED_MAX) } else { CLOSED_MIN };
        if count < chunks.len() {
            info!(chunks = chunks.len() - count, "postponed handover of locked chunks");
        }
        let handed = if count == 0 { Ok(()) } else { self.propose(rounds.occasion, unlocked, peers).await };
        locks.close_to_newcomers(&[]);
        handed.map(|()| count)
    }

    /// The nodes that share chunks with this one, do not stop, and answer now.
    async fn find_peers(&self) -> Vec<NodeId> {
        let view = self.cluster.catalog.current();
        let partners: BTreeSet<NodeId> = view.chunks_on(self.node).flat_map(|chunk| chunk.nodes()).collect();
        self.answering(partners.into_iter()).await
    }

    async fn answering(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let ask = |node| async move {
            self.cluster.renew(node, Vec::new(), Instant::now() + PEER_WAIT).await.is_ok().then_some(node)
        };
        let asked = nodes.filter(|node| self.is_staying(*node)).map(ask);
        join_all(asked).await.into_iter().flatten().collect()
    }

    fn is_staying(&self, id: NodeId) -> bool {
        let view = self.cluster.catalog.current();
        id != self.node && view.node(id).is_some_and(|node| node.state == NodeState::Live && !node.flags.is_stopping)
    }

    /// Returns when this node's view shows the step.
    async fn propose(
        &self,
        occasion: HandoverReason,
        chunks: Vec<ChunkId>,
        peers: Vec<NodeId>,
    ) -> Result<(), Rejection> {
        let step = HandOver { node: self.node, incarnation: self.incarnation, peers, chunks, occasion };
        let deadline = Instant::now() + STEP_WAIT;
        let version = self.cluster.meta.place(PlacementCommand::HandOver(step), deadline).await?;
        self.cluster.catalog.wait_for(version, deadline).await.map(drop)
    }
}
