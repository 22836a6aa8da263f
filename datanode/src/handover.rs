//! Hands chunks over to their in-sync replicas (R42): all before an orderly stop, and some when their preferred node is
//! back. A chunk goes when no transaction has locks in it, since a new primary has none.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use meridian_cluster::{Cluster, WaitForGraph};
use meridian_proto::catalog::{Chunk, NodeState};
use meridian_proto::placement::{HandOver, HandoverReason, PlacementCommand};
use meridian_proto::{ChunkId, Incarnation, NodeId, Rejection, wire};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info};

use crate::lock_drain::LockDrain;
use crate::replica_roles::ReplicaRoles;
use crate::replication::NodeReplication;

/// Longest wait for one entry of the catalog. Without a leader, a node without locks stops as if it had failed.
const STEP_WAIT: Duration = Duration::from_secs(1);
/// Longest wait for another data node to answer.
const PEER_WAIT: Duration = Duration::from_millis(500);
/// Time without an order after which the leader has no more chunks to be given back.
const ORDERS_END: Duration = Duration::from_secs(3);
/// Pause between rounds, in which waiting transactions get their locks.
/// Nodes that were told to stop together learn of one another in a pause before the first round.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
const LOOK_PAUSE: Duration = Duration::from_millis(2);
/// Interval at which a round reads the wait-for graph.
const GRAPH_INTERVAL: Duration = Duration::from_millis(10);
/// Time after the drain time in which short transactions can end, before a chunk is taken from a long one.
const LAST_GRACE: Duration = Duration::from_millis(500);
/// Most chunks of a round. Their new primaries are promoted at the same time, and writes wait for that.
const CHUNKS_MAX: usize = 1024;

pub struct PrimaryHandover {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub cluster: Cluster,
    pub roles: Arc<ReplicaRoles>,
    pub replication: Arc<NodeReplication>,
    /// The end of the last round. Locked during a round.
    pub round: Mutex<Option<Instant>>,
}

impl PrimaryHandover {
    /// Makes one round for each order of the leader, which repeats an order until its chunks have gone.
    pub async fn follow_orders(self: Arc<Self>, mut orders: mpsc::Receiver<wire::GiveBack>) {
        while let Some(mut order) = orders.recv().await {
            let mut drain = LockDrain::new(None);
            loop {
                let chunks: Vec<ChunkId> = order.chunks.into_iter().take(CHUNKS_MAX).map(ChunkId).collect();
                let peers = self.answering(order.nodes.into_iter().map(NodeId)).await;
                if let Err(error) = self.round(&mut drain, HandoverReason::Balance, &chunks, &peers).await {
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
        let (mut drain, mut handed_count) = (LockDrain::new(Some(deadline)), 0);
        loop {
            match self.drain_primaries(&mut drain, &mut handed_count, deadline).await {
                Ok(true) => break,
                Ok(false) => return Ok(()),
                // An election must not cost transactions their locks.
                Err(error) if Instant::now() < deadline && !self.roles.locks.holders().is_empty() => {
                    debug!(%error, "the drain goes on without an answer of the meta group");
                    sleep(ROUND_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
        let readers = self.roles.readers.so_far();
        while !readers.have_ended() && Instant::now() < deadline {
            sleep(LOOK_PAUSE).await;
        }
        let _round = self.round.lock().await;
        let remaining: Vec<ChunkId> = self.primaries_to_hand_over().iter().map(|chunk| chunk.id).collect();
        let _closed = self.roles.locks.close_to_newcomers(&remaining);
        let unlocked = async {
            let locks = &self.roles.locks;
            while !locks.holders_in_closed_chunks().is_empty() || locks.has_early_answers_in_closed_chunks() {
                sleep(LOOK_PAUSE).await;
            }
        };
        _ = self.admitting_blockers(timeout(LAST_GRACE, unlocked)).await;
        self.replication.stop_following();
        self.propose(HandoverReason::Stopped, Vec::new(), self.find_peers().await).await?;
        let left =
            self.cluster.catalog.current().chunks_on(self.node).filter(|chunk| chunk.primary == self.node).count();
        info!(chunks = handed_count, left, "handed over primaries before stopping");
        Ok(())
    }

    /// Makes rounds until no chunk is left. Returns false if no other data node stays.
    async fn drain_primaries(
        &self,
        drain: &mut LockDrain,
        handed_count: &mut usize,
        deadline: Instant,
    ) -> Result<bool, Rejection> {
        if !self.begin_stop().await? {
            return Ok(false);
        }
        while Instant::now() < deadline {
            sleep(ROUND_PAUSE).await;
            let (peers, led) = (self.find_peers().await, self.primaries_to_hand_over());
            if led.is_empty() {
                break;
            }
            // Only a meta group that still answers can end the wait for silent replicas.
            if !led.iter().flat_map(|chunk| chunk.nodes()).any(|node| peers.contains(&node)) {
                debug!("the drain goes on without an answer of any replica");
                self.begin_stop().await?;
                continue;
            }
            let is_ready =
                |chunk: &Chunk| chunk.in_sync.iter().any(|node| peers.contains(node) && !chunk.suspects.contains(node));
            let ready = led.iter().filter(|chunk| is_ready(chunk)).map(|chunk| chunk.id).take(CHUNKS_MAX);
            *handed_count += self.round(drain, HandoverReason::Stopping, &ready.collect::<Vec<_>>(), &peers).await?;
        }
        Ok(true)
    }

    /// A replica that is slow to answer counts until the meta group declares its node dead.
    fn primaries_to_hand_over(&self) -> Vec<Arc<Chunk>> {
        let view = self.cluster.catalog.current();
        let led = view.chunks_on(self.node).filter(|chunk| chunk.primary == self.node);
        led.filter(|chunk| chunk.nodes().any(|node| self.is_staying(node))).cloned().collect()
    }

    /// While `draining` runs, lets new transactions into closed chunks if the holders there wait for them.
    async fn admitting_blockers<T>(&self, draining: impl Future<Output = T>) -> T {
        tokio::select! {
            result = draining => result,
            never = self.admit_blockers() => match never {},
        }
    }

    async fn admit_blockers(&self) -> Infallible {
        loop {
            sleep(GRAPH_INTERVAL).await;
            let graph = WaitForGraph::collect(&self.cluster, Instant::now() + PEER_WAIT).await;
            self.roles.locks.admit(graph.blockers_of(self.roles.locks.holders_in_closed_chunks()));
        }
    }

    /// Hands over those of the chunks whose locks end soon, and returns their number.
    async fn round(
        &self,
        drain: &mut LockDrain,
        occasion: HandoverReason,
        chunks: &[ChunkId],
        peers: &[NodeId],
    ) -> Result<usize, Rejection> {
        let mut last_end = self.round.lock().await;
        // The leader's orders can meet a stop.
        if let Some(end) = *last_end {
            sleep_until(end + ROUND_PAUSE).await;
        }
        let locks = &self.roles.locks;
        let _closed = locks.close_to_newcomers(chunks);
        let (unlocked, ready) = futures::channel::mpsc::unbounded();
        let draining = drain.round(locks, chunks, move |chunk| _ = unlocked.unbounded_send(chunk));
        // An unlocked chunk goes at once, since the holders of the other chunks may need it in order to end.
        let propose = |batch: Vec<ChunkId>| self.propose(occasion, batch.clone(), peers.to_vec()).map_ok(|()| batch);
        let proposed = ready.ready_chunks(CHUNKS_MAX).then(propose);
        let handing = proposed.try_for_each_concurrent(None, |batch| self.demote(batch).map(Ok)).boxed();
        let result = try_join(self.admitting_blockers(draining).map(Ok), handing).await;
        *last_end = Some(Instant::now());
        let (postponed_count, ()) = result?;
        if postponed_count > 0 {
            info!(chunks = postponed_count, "postponed handover of locked chunks");
        }
        Ok(chunks.len() - postponed_count)
    }

    /// Demotes the replicas of the proposed chunks that have got another primary, and opens all the chunks.
    async fn demote(&self, proposed: Vec<ChunkId>) {
        let view = self.cluster.catalog.current();
        let (moved, kept): (Vec<ChunkId>, Vec<ChunkId>) =
            proposed.iter().partition(|id| view.chunk(**id).is_some_and(|chunk| chunk.primary != self.node));
        self.roles.locks.open(&kept);
        self.roles.locks.mark_handed_over(&moved);
        let replicas = moved.iter().filter_map(|id| view.chunk(*id)).filter(|chunk| chunk.lists(self.node));
        let demotions: Vec<_> = replicas.map(|chunk| self.roles.follow(&view, chunk)).collect();
        // Until a shard has the new epoch, a read or write in flight could take a lock there.
        _ = timeout(STEP_WAIT, join_all(demotions)).await;
        self.roles.locks.open(&moved);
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
        let calls = nodes.filter(|node| self.is_staying(*node)).map(ask);
        join_all(calls).await.into_iter().flatten().collect()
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
