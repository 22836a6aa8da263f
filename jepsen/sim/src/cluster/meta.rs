//! The meta group as one process: the catalog, the oracle, and the leader's loop around the product's decisions.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use meridian_engine::pace::executor::now;
use meridian_meta::failover::{self, HighWaterMarks, LogEnd};
use meridian_proto::replicas::{InSyncProposal, LogPosition, ReplicaSet};
use meridian_proto::{CatalogVersion, ChunkId, Epoch, NodeId, Rejection, SchemaVersion, TransactionId, Ts};

use super::SimCluster;
use super::network::{META, SimProcess, pass, spawn};
use super::plant::{ClusterBug, SparingBug};
use super::store::SimRow;

/// The catalog's id as a commit record's chunk (R16). Its rows are the DDL of transactions.
pub const CATALOG: ChunkId = ChunkId(0);
/// Silence after which a node counts as dead.
const DEAD_AFTER: Duration = Duration::from_millis(150);

#[derive(Clone, Default)]
pub struct SimCatalog {
    pub version: CatalogVersion,
    /// Every version after the first enforces the constraint.
    pub schema: SchemaVersion,
    pub chunks: BTreeMap<ChunkId, ReplicaSet>,
    /// Dropped chunks. They stay in `chunks` until they have passed on their commit records (R14).
    pub dropped: BTreeSet<ChunkId>,
    pub chunk_count: u64,
    pub definitions: Vec<(SimRow, Ts)>,
    pub slow_node: Option<NodeId>,
    pub zones: BTreeMap<NodeId, &'static str>,
    pub sparing_bug: Option<SparingBug>,
}

/// A node's heartbeat: the epoch and the end of the log of each of its replicas.
pub type SimHeartbeat = BTreeMap<ChunkId, (Epoch, LogPosition)>;

#[derive(Clone, Default)]
pub struct SimMeta {
    pub catalog: Rc<SimCatalog>,
    pub commit_records: BTreeMap<TransactionId, Option<Ts>>,
    timestamp: Ts,
    /// The state of a leader that does not know of its successor.
    deposed: Option<(Ts, CatalogVersion)>,
    incarnations: BTreeMap<NodeId, u64>,
    heartbeats: BTreeMap<NodeId, (Instant, SimHeartbeat)>,
    serial: u64,
}

/// A process with its own view of the catalog.
pub struct SimMember {
    pub cluster: Rc<SimCluster>,
    pub process: Rc<SimProcess>,
    view: RefCell<Rc<SimCatalog>>,
}

/// The replicas of a new chunk; the first one is its primary.
#[must_use]
pub fn replicas(nodes: &[NodeId]) -> ReplicaSet {
    ReplicaSet { in_sync: nodes.into(), wanted: nodes.into(), ..ReplicaSet::alone(nodes[0], Epoch(1)) }
}

impl SimCatalog {
    pub fn active(&self) -> Vec<ChunkId> {
        self.chunks.keys().copied().filter(|chunk| !self.dropped.contains(chunk)).collect()
    }

    /// The replica of this set that writes need not wait for (R61).
    pub fn spared_replica(&self, set: &ReplicaSet) -> Option<NodeId> {
        let slow = self.slow_node?;
        let zone_of = |node| self.zones.get(&node).copied().unwrap_or_default();
        let can_spare = match self.sparing_bug {
            Some(SparingBug::OthersNotCounted) => slow != set.primary,
            Some(SparingBug::ZonesIgnored) => set.can_spare(slow, |_| ""),
            Some(SparingBug::MoveIgnored) => {
                ReplicaSet { wanted: [&set.wanted[..], &set.in_sync].concat(), ..set.clone() }.can_spare(slow, zone_of)
            }
            Some(SparingBug::EpochsKept) | None => set.can_spare(slow, zone_of),
        };
        can_spare.then_some(slow)
    }

    pub fn is_enforcing(&self) -> bool {
        self.schema.0 > 0
    }
}

impl SimMeta {
    /// Restores a backup above everything that the data nodes report (R29); false while too few have reported.
    pub fn restore(&mut self, backup: &Self, reports: &BTreeMap<NodeId, HighWaterMarks>) -> bool {
        let sets = backup.catalog.chunks.values();
        let Some(floor) = failover::restored_floor(sets, backup.incarnations.len(), reports) else { return false };
        let mut catalog =
            SimCatalog { version: CatalogVersion(self.catalog.version.0 + 1), ..(*backup.catalog).clone() };
        catalog.chunks.values_mut().for_each(|set| set.epoch = set.epoch.max(floor.epoch).next());
        (self.catalog, self.timestamp) = (catalog.into(), backup.timestamp.max(floor.timestamp));
        true
    }
}

impl SimCluster {
    pub(super) fn start_meta(self: &Rc<Self>) {
        let cluster = Rc::clone(self);
        spawn(async move {
            loop {
                pass(25).await;
                for chunk in cluster.catalog().chunks.keys() {
                    let promoted = cluster.change_set(*chunk, |set| failover::promote(set, &cluster.live(*chunk, set)));
                    promoted.then(|| cluster.count("promotions"));
                }
            }
        });
    }

    fn live(&self, chunk: ChunkId, set: &ReplicaSet) -> BTreeMap<NodeId, LogPosition> {
        let end = |(node, (at, report)): (&NodeId, &(Instant, SimHeartbeat))| {
            let (epoch, end) = report.get(&chunk).copied().unwrap_or_default();
            let is_current = epoch == set.epoch || !set.suspects.contains(node);
            (now() - *at < DEAD_AFTER && is_current).then_some((*node, end))
        };
        self.meta.borrow().heartbeats.iter().filter_map(end).collect()
    }

    pub(super) fn catalog(&self) -> Rc<SimCatalog> {
        Rc::clone(&self.meta.borrow().catalog)
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut SimCatalog) -> T) -> T {
        let mut meta = self.meta.borrow_mut();
        let catalog = Rc::make_mut(&mut meta.catalog);
        catalog.version.0 += 1;
        change(catalog)
    }

    pub(super) fn change_set(&self, chunk: ChunkId, decide: impl FnOnce(&ReplicaSet) -> Option<ReplicaSet>) -> bool {
        let Some(next) = self.catalog().chunks.get(&chunk).and_then(decide) else { return false };
        self.network.trace(format_args!("chunk {chunk}: {next:?}"));
        self.change(|catalog| catalog.chunks.insert(chunk, next));
        self.check_held(chunk);
        true
    }

    pub fn create_chunk(&self, set: ReplicaSet) -> ChunkId {
        self.change(|catalog| {
            catalog.chunk_count += 1;
            catalog.chunks.insert(ChunkId(catalog.chunk_count), set);
            ChunkId(catalog.chunk_count)
        })
    }

    pub fn drop_chunk(&self, chunk: ChunkId) {
        self.count("drops");
        self.change(|catalog| catalog.dropped.insert(chunk));
    }

    pub fn move_chunk(&self, chunk: ChunkId, to: &[NodeId]) {
        self.change_set(chunk, |set| failover::intend(set, to.into())).then(|| self.count("moves"));
    }

    /// Enforces the constraint on new rows (R18).
    pub fn alter_table(&self) {
        self.change(|catalog| catalog.schema.0 += 1);
    }

    /// Elects another leader, which begins a new window of timestamps. A later call reaches the former one.
    pub fn change_leader(&self) {
        let mut meta = self.meta.borrow_mut();
        meta.deposed = Some((Ts(meta.timestamp.0 + 1), meta.catalog.version));
        meta.timestamp.0 += 100;
    }

    fn timestamp(&self) -> Result<(Ts, CatalogVersion), Rejection> {
        let mut meta = self.meta.borrow_mut();
        // R1: no quorum confirms a deposed leader.
        if let Some(stale) = meta.deposed.take_if(|_| self.network.below(8) == 0) {
            return self
                .has(ClusterBug::UnconfirmedTimestamp)
                .then_some(stale)
                .ok_or(Rejection::Unavailable("deposed".into()));
        }
        meta.timestamp.0 += 1;
        Ok((meta.timestamp, meta.catalog.version))
    }

    /// A number that was never given before.
    pub(super) fn serial(&self) -> u64 {
        let mut meta = self.meta.borrow_mut();
        meta.serial += 1;
        meta.serial
    }

    pub(super) fn register(&self, node: NodeId, incarnation: u64, end: LogEnd) {
        if self.meta.borrow().incarnations.get(&node) >= Some(&incarnation) {
            return;
        }
        self.meta.borrow_mut().incarnations.insert(node, incarnation);
        let end = if end == LogEnd::Unreadable && self.has(ClusterBug::RotTakenForTorn) { LogEnd::Whole } else { end };
        if end != LogEnd::Whole || !self.has(ClusterBug::RestartKeepsEpoch) {
            for chunk in self.catalog().chunks.keys() {
                self.change_set(*chunk, |set| failover::restart(set, node, end));
            }
        }
    }

    pub(super) fn hear(&self, node: NodeId, report: SimHeartbeat) {
        self.meta.borrow_mut().heartbeats.insert(node, (now(), report));
    }

    pub(super) fn propose(&self, chunk: ChunkId, from: NodeId, proposal: &InSyncProposal) {
        self.change_set(chunk, |set| {
            let next = failover::grant(set, from, proposal)?;
            (next.in_sync.len() > set.in_sync.len()).then(|| self.count("joins"));
            (next.in_sync.len() < set.in_sync.len()).then(|| self.count("shrinks"));
            if let Some(slow) = self.catalog().spared_replica(set)
                && set.in_sync.contains(&slow)
                && !next.in_sync.contains(&slow)
            {
                self.count("spared replicas");
            }
            Some(next)
        });
    }

    /// Commits a transaction with its DDL in one entry (R16), or aborts it without one.
    pub(super) fn decide_in_catalog(
        &self,
        transaction: TransactionId,
        definition: Option<SimRow>,
    ) -> Result<Option<Ts>, Rejection> {
        if let Some(known) = self.meta.borrow().commit_records.get(&transaction) {
            return Ok(*known);
        }
        let commit = definition.and(Some(self.timestamp()?.0));
        self.change(|catalog| catalog.definitions.extend(definition.zip(commit)));
        self.meta.borrow_mut().commit_records.insert(transaction, commit);
        self.history.borrow_mut().decide(transaction, commit);
        Ok(commit)
    }
}

impl SimMember {
    pub fn new(cluster: &Rc<SimCluster>, address: NodeId) -> Self {
        Self { cluster: Rc::clone(cluster), process: SimProcess::new(address), view: RefCell::default() }
    }

    pub fn view(&self) -> Rc<SimCatalog> {
        Rc::clone(&self.view.borrow())
    }

    pub fn learn(&self, view: Rc<SimCatalog>) {
        if view.version > self.view().version {
            self.view.replace(view);
        }
    }

    /// Gets a view at least as new as `version` (R2).
    pub async fn catch_up(&self, version: CatalogVersion) -> Result<(), Rejection> {
        if self.view().version < version {
            self.learn(self.ask_meta(|cluster| Ok(cluster.catalog())).await?);
        }
        Ok(())
    }

    pub async fn timestamp(&self) -> Result<(Ts, CatalogVersion), Rejection> {
        self.ask_meta(|cluster| cluster.timestamp()).await
    }

    pub async fn ask_meta<T: Clone + 'static>(
        &self,
        serve: impl FnOnce(&SimCluster) -> Result<T, Rejection> + Clone + 'static,
    ) -> Result<T, Rejection> {
        let cluster = Rc::clone(&self.cluster);
        self.cluster.network.call(&self.process, META, move |reply| reply(serve(&cluster))).await
    }
}
