//! Faults of processes and disks, and the end of a run: without faults the cluster must recover fully.

use std::rc::Rc;

use meridian_engine::replica::ReplicaRole;
use meridian_meta::failover::{HighWaterMarks, LogEnd};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{ChunkId, NodeId, Ts};

use super::gateway::SimGateway;
use super::network::{LinkFault, META, SimProcess, pass};
use super::node::SimNode;
use super::store::SimStorage;
use super::transaction::SimStatement;
use super::{GATEWAYS, NODES, SimCluster};

/// Longest wait for a state that must come.
const PATIENCE_MS: u64 = 10_000;

/// The effect of a crash on the node's WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashEffect {
    /// The unsynced records are gone without a trace.
    LostTail,
    /// The unsynced records have reached the disk.
    KeptTail,
    /// The unsynced records are unreadable.
    TornTail,
    /// The last synced batch is unreadable.
    RottenTail,
    EmptyDisk,
}

impl SimCluster {
    /// Starts a node or gateway unless it runs.
    pub fn start(self: &Rc<Self>, address: NodeId) {
        if self.process(address).is_some() {
            return;
        }
        if GATEWAYS.contains(&address) {
            self.gateways.borrow_mut().insert(address, SimGateway::start(self, address));
        } else {
            let node = SimNode::recover(self, address);
            node.spawn(SimNode::run);
            self.nodes.borrow_mut().insert(address, node);
        }
    }

    pub fn crash(&self, address: NodeId, crash: CrashEffect) {
        self.network.trace(format_args!("{address} crashes: {crash:?}"));
        self.process(address).inspect(|process| process.kill());
        self.gateways.borrow_mut().remove(&address);
        let Some(node) = self.nodes.borrow_mut().remove(&address) else { return };
        self.count("crashes");
        if crash == CrashEffect::KeptTail {
            let count = node.unsynced.borrow().len();
            node.write_batch(count);
        }
        let mut disk = node.disk().borrow_mut();
        match crash {
            CrashEffect::LostTail | CrashEffect::KeptTail => return,
            CrashEffect::TornTail => {}
            CrashEffect::RottenTail => {
                let kept = disk.log.len().saturating_sub(disk.last_batch);
                disk.log.truncate(kept);
            }
            CrashEffect::EmptyDisk => *disk = SimStorage { damage: Some(LogEnd::Lost), ..SimStorage::default() },
        }
        disk.damage.get_or_insert(LogEnd::Unreadable);
    }

    /// Cuts a process off from the meta group and all data nodes, in both directions.
    pub fn isolate(&self, address: NodeId) {
        for other in NODES.into_iter().chain([META]).filter(|other| *other != address) {
            self.network.set(address, other, LinkFault::Cut);
            self.network.set(other, address, LinkFault::Cut);
        }
    }

    pub fn slow_disk(&self, node: NodeId, sync_ms: u64) {
        self.disks[&node].borrow_mut().slow_ms = sync_ms;
    }

    pub fn fill_disk(&self, node: NodeId, is_full: bool) {
        self.disks[&node].borrow_mut().is_full = is_full;
    }

    /// Removes the node's deleted rows.
    pub fn purge(&self, node: NodeId) {
        let Some(node) = self.node(node) else { return };
        node.chunks.borrow_mut().values_mut().for_each(|chunk| chunk.rows.purge(&mut chunk.replica));
    }

    /// A running node's report to a restored meta group.
    #[must_use]
    pub fn greatest(&self, node: NodeId) -> HighWaterMarks {
        let mut greatest = HighWaterMarks::default();
        for replica in self.nodes.borrow()[&node].chunks.borrow().values().map(|chunk| &chunk.replica) {
            let commits = replica.state().invalidations.0.iter().map(|range| range.commit);
            greatest.timestamp = commits.fold(greatest.timestamp.max(replica.max_read()), Ts::max);
            greatest.epoch = greatest.epoch.max(replica.epoch());
        }
        greatest
    }

    #[must_use]
    pub fn process(&self, address: NodeId) -> Option<Rc<SimProcess>> {
        let gateway = self.gateways.borrow().get(&address).map(|gateway| Rc::clone(&gateway.member.process));
        gateway.or_else(|| self.node(address).map(|node| Rc::clone(&node.member.process)))
    }

    /// Ends all faults.
    pub fn heal(self: &Rc<Self>) {
        self.network.noise.set(0);
        self.network.mend_all();
        for node in NODES {
            self.slow_disk(node, 0);
            self.fill_disk(node, false);
        }
        for address in NODES.into_iter().chain(GATEWAYS) {
            self.start(address);
            self.process(address)
                .inspect(|process| process.resume())
                .inspect(|process| process.millisecond_us.set(1000));
        }
    }

    /// Waits until the chunk's replicas are as described.
    pub async fn until(&self, chunk: ChunkId, is_reached: impl Fn(&ReplicaSet) -> bool) {
        self.wait(1, || is_reached(&self.set_of(chunk))).await;
    }

    /// Waits until every chunk has its wanted replicas with equal logs, and no transaction is undecided.
    pub async fn until_whole(&self) {
        self.wait(10, || self.catalog().chunks.iter().all(|(chunk, set)| self.is_whole(*chunk, set))).await;
    }

    async fn wait(&self, pause_ms: u64, is_reached: impl Fn() -> bool) {
        for _ in 0..PATIENCE_MS / pause_ms {
            if is_reached() {
                return;
            }
            pass(pause_ms).await;
        }
        panic!("the cluster is stuck: {:?}", self.catalog().chunks);
    }

    fn is_whole(&self, id: ChunkId, set: &ReplicaSet) -> bool {
        let last = self.history.borrow().last_acknowledged(id).filter(|last| last.epoch == set.epoch);
        let is_current = |node: Rc<SimNode>| {
            node.chunks.borrow().get(&id).map(|chunk| &chunk.replica).is_some_and(|replica| {
                let is_at_rest = replica.state().intents.is_empty() && replica.appended() == replica.acknowledged();
                is_at_rest && replica.role() != ReplicaRole::Fenced && Some(replica.state().position) == last
            })
        };
        let is_placed =
            set.in_sync.len() == set.wanted.len() && set.wanted.iter().all(|node| set.in_sync.contains(node));
        let are_current = set.peers().chain([set.primary]).all(|node| self.node(node).is_some_and(is_current));
        is_placed && set.suspects.is_empty() && are_current && !self.catalog().dropped.contains(&id)
    }

    /// Heals the cluster, writes to every chunk, reads every replica, and checks the whole history.
    pub(super) async fn finish(self: &Rc<Self>) {
        GATEWAYS.into_iter().for_each(|address| self.crash(address, CrashEffect::LostTail));
        self.heal();
        // Late messages may still disturb an attempt.
        let mut attempts = 0..10;
        while self.use_every_replica().await.is_none() {
            assert!(attempts.next().is_some(), "a cluster without faults rejects statements");
        }
        self.history.borrow_mut().check();
    }

    async fn use_every_replica(&self) -> Option<()> {
        let gateway = self.gateway(GATEWAYS[0]);
        self.until_whole().await;
        for chunk in self.catalog().active() {
            gateway.execute(chunk, SimStatement::Upsert(9)).await.then_some(())?;
        }
        self.until_whole().await;
        let catalog = self.catalog();
        let all =
            || catalog.chunks.iter().flat_map(|(id, set)| set.peers().chain([set.primary]).map(|node| (*id, node)));
        for (chunk, node) in all() {
            let list = self.node(node)?.chunks.borrow()[&chunk].replica.state().invalidations.clone();
            self.history.borrow().check_invalidations(chunk, &list);
        }
        let snapshot = gateway.snapshot().await.ok()?;
        for (chunk, node) in all() {
            gateway.inspect(&snapshot, chunk, node).await.ok()?;
        }
        gateway.read_all(&snapshot).await.ok().map(drop)
    }
}
