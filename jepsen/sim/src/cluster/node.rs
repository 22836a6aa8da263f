//! A data node's process as the owner of replicas: it carries out their effects and follows the catalog.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use meridian_engine::SortKey;
use meridian_engine::locks::LockTable;
use meridian_engine::pace::{ShardSignal, wait_at_most};
use meridian_engine::record::{LogRecord, RecordBody, SpecBody};
use meridian_engine::replica::{
    OutboxEntry, PeerMessage, Replica, ReplicaEffect, ReplicaLimits, ReplicaReply, ReplicaRole,
};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::schema::TableSchema;
use meridian_proto::{
    CatalogVersion, ChunkId, Epoch, Lsn, NodeId, Rejection, SchemaVersion, TableId, TransactionId, Ts,
};

use super::SimCluster;
use super::meta::SimMember;
use super::network::{META, pass};
use super::plant::ClusterBug;
use super::store::{SimManifest, SimRows, SimStorage};

/// Limits so small that a run of two seconds meets all of them.
const LIMITS: ReplicaLimits =
    ReplicaLimits { lost_ticks: 8, slow_ticks: 12, join_ticks: 2, retained_bytes_max: 4000, message_bytes_max: 600 };
const DEFERRAL: Duration = Duration::from_millis(5);

pub struct SimNode {
    pub id: NodeId,
    pub member: SimMember,
    pub chunks: RefCell<BTreeMap<ChunkId, SimChunk>>,
    /// Whether the meta group has counted this start. Before that the node acts in no epoch (R3).
    pub is_registered: Cell<bool>,
    /// Records that are not durable yet, each with the number of its [`SimChunk`].
    pub unsynced: RefCell<Vec<(u64, LogRecord)>>,
    appended: ShardSignal,
    pub ticks: Cell<u64>,
    /// Tick of each transaction's last renewal, or of the first question about it (R13).
    pub renewals: RefCell<BTreeMap<TransactionId, u64>>,
}

pub struct SimChunk {
    /// Number that tells this replica from a former one of the same chunk.
    number: u64,
    pub replica: Replica,
    pub rows: SimRows,
    pub locks: SimLocks,
    /// The newest configuration that the replica was given, or will be.
    opened: (Epoch, SchemaVersion),
    waiters: Vec<(Lsn, oneshot::Sender<Result<(), Rejection>>)>,
}

/// Locks of one epoch (R21).
#[derive(Default)]
pub struct SimLocks {
    pub epoch: Epoch,
    pub table: LockTable,
    /// The number of each grant, which a write presents. A lock that was lost and granted again has another one.
    pub grants: BTreeMap<TransactionId, u64>,
}

impl SimChunk {
    pub fn manifest(&self) -> SimManifest {
        SimManifest { epoch: self.replica.epoch(), state: self.replica.state().into(), rows: self.rows.clone() }
    }
}

impl SimNode {
    /// Starts from the disk.
    pub fn recover(cluster: &Rc<SimCluster>, id: NodeId) -> Rc<Self> {
        let node = Rc::new(Self {
            id,
            member: SimMember::new(cluster, id),
            chunks: RefCell::default(),
            is_registered: Cell::new(false),
            unsynced: RefCell::default(),
            appended: ShardSignal::default(),
            ticks: Cell::new(0),
            renewals: RefCell::default(),
        });
        let disk = cluster.disks[&id].borrow();
        disk.manifests.iter().for_each(|(chunk, manifest)| node.load(*chunk, manifest));
        for record in &disk.log {
            node.drive(record.chunk, |chunk| chunk.replica.replay(record));
        }
        node.chunks.borrow().values().for_each(|chunk| chunk.replica.finish_replay().expect("a log without a gap"));
        node
    }

    pub fn cluster(&self) -> &Rc<SimCluster> {
        &self.member.cluster
    }

    pub fn disk(&self) -> &RefCell<SimStorage> {
        &self.cluster().disks[&self.id]
    }

    pub fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Self>) + 'static) {
        let node = Rc::clone(self);
        self.member.process.spawn(async move { task(node).await });
    }

    /// Gives the replica an input, carries out its effects and applies what is acknowledged.
    pub fn drive<T>(&self, id: ChunkId, input: impl FnOnce(&mut SimChunk) -> T) -> Option<T> {
        let mut chunks = self.chunks.borrow_mut();
        let chunk = chunks.get_mut(&id)?;
        let result = input(chunk);
        for effect in chunk.replica.take_effects() {
            match effect {
                ReplicaEffect::Log(record) => {
                    matches!(record.body, RecordBody::Local(_)).then(|| self.cluster().count("cuts"));
                    self.unsynced.borrow_mut().push((chunk.number, record));
                    self.appended.raise();
                }
                ReplicaEffect::Reject { after, rejection } => {
                    let rejected = chunk.waiters.extract_if(.., |(lsn, _)| *lsn > after);
                    rejected.for_each(|(_, waiter)| drop(waiter.send(Err(rejection.clone()))));
                }
                ReplicaEffect::Send(outgoing) => self.send(id, chunk, outgoing),
            }
        }
        while let Some(record) = chunk.replica.acknowledge() {
            self.apply(chunk, &record);
        }
        Some(result)
    }

    fn apply(&self, chunk: &mut SimChunk, record: &LogRecord) {
        self.cluster().network.trace(format_args!("node {} applies {record:?}", self.id));
        self.cluster().history.borrow_mut().acknowledge(record);
        self.cluster().check_held(record.chunk);
        chunk.rows.apply(&chunk.replica, record);
        if let Some((transaction, _)) = record.body.outcome() {
            chunk.locks.table.release(transaction);
        }
        chunk.waiters.extract_if(.., |(lsn, _)| *lsn == record.lsn).for_each(|(_, waiter)| drop(waiter.send(Ok(()))));
    }

    /// Runs a request from its arrival to its answer.
    pub async fn step<T>(
        &self,
        id: ChunkId,
        step: impl FnOnce(&mut SimChunk) -> Result<ReplicaReply<T>, Rejection>,
    ) -> Result<T, Rejection> {
        let (waiter, receiver) = oneshot::channel();
        match self.drive(id, step).ok_or(elsewhere(id))?? {
            ReplicaReply::Done(answer) => Ok(answer),
            ReplicaReply::Wait { lsn, answer } => {
                self.drive(id, |chunk| chunk.waiters.push((lsn, waiter)));
                receiver.await.unwrap_or(Err(Rejection::OutcomeUnknown("removed".into()))).map(|()| answer)
            }
        }
    }

    fn send(&self, id: ChunkId, chunk: &SimChunk, outgoing: OutboxEntry) {
        let (cluster, from) = (Rc::clone(self.cluster()), self.id);
        match outgoing {
            OutboxEntry::Message { to, message } => self.send_message(id, to, message),
            OutboxEntry::Proposal(proposal) => {
                self.cluster().network.send(from, META, move || cluster.propose(id, from, &proposal));
            }
            OutboxEntry::Copy { to, .. } => {
                let manifest = chunk.manifest();
                cluster.tell(from, to, async move |node| node.receive(id, manifest));
            }
            // No fault of the simulation brings back an old disk.
            OutboxEntry::Outdated => panic!("node {from} was made primary of chunk {id} without acknowledged records"),
        }
    }

    fn send_message(&self, id: ChunkId, to: NodeId, message: PeerMessage) {
        let (from, version) = (self.id, self.member.view().version);
        self.cluster().tell(from, to, async move |node| {
            let missing = matches!(message, PeerMessage::Append(_)).then_some(PeerMessage::Missing(message.epoch()));
            if node.catch_up(version).await.is_ok()
                && node.drive(id, |chunk| chunk.replica.deliver(from, message)).is_none()
                && let Some(missing) = missing
            {
                node.send_message(id, from, missing);
            }
        });
    }

    pub async fn commit_loop(self: Rc<Self>) {
        loop {
            if self.unsynced.borrow().is_empty() {
                self.appended.next().await;
                continue;
            }
            // R48: outcomes wait a moment for the sync of another record.
            if self.unsynced.borrow().iter().all(|(_, record)| matches!(record.body, RecordBody::Resolve { .. })) {
                wait_at_most(self.appended.next(), DEFERRAL).await;
            }
            // A batch has a limited size, so the records of one call may be synced apart.
            let count = if self.cluster().network.below(8) == 0 { 1 } else { self.unsynced.borrow().len() };
            let sync_ms = 1 + self.cluster().network.below(3) + self.disk().borrow().slow_ms;
            pass(sync_ms).await;
            if self.disk().borrow().is_full {
                self.reject_unsynced();
                continue;
            }
            for id in self.write_batch(count) {
                self.drive(id, |chunk| chunk.replica.synced());
            }
        }
    }

    /// Makes the oldest unsynced records durable; returns the chunk of each.
    pub fn write_batch(&self, count: usize) -> Vec<ChunkId> {
        let chunks = self.chunks.borrow();
        let mut batch: Vec<_> = self.unsynced.borrow_mut().drain(..count).collect();
        batch.retain(|(number, record)| chunks.get(&record.chunk).is_some_and(|chunk| chunk.number == *number));
        let ids = batch.iter().map(|(_, record)| record.chunk).collect();
        let mut disk = self.disk().borrow_mut();
        disk.last_batch = batch.len();
        disk.log.extend(batch.into_iter().map(|(_, record)| record));
        ids
    }

    fn reject_unsynced(&self) {
        let rejected: BTreeMap<_, _> =
            self.unsynced.take().into_iter().map(|(number, record)| (number, record.chunk)).collect();
        for (number, id) in rejected {
            self.drive(id, |chunk| {
                if chunk.number == number {
                    chunk.replica.log_rejected(&Rejection::DiskFull(String::new()));
                    chunk.opened = Default::default();
                }
            });
        }
    }

    pub async fn catch_up(self: &Rc<Self>, version: CatalogVersion) -> Result<(), Rejection> {
        if self.member.view().version < version {
            self.member.catch_up(version).await?;
            self.follow_view();
        }
        Ok(())
    }

    /// Creates and opens replicas as the node's view says.
    pub fn follow_view(self: &Rc<Self>) {
        let view = self.member.view();
        for (id, set) in &view.chunks {
            if set.in_sync.contains(&self.id) && !self.chunks.borrow().contains_key(id) {
                self.install(*id, SimManifest::default());
            }
            let (id, schema) = (*id, view.schema);
            let before = self.drive(id, |chunk| std::mem::replace(&mut chunk.opened, (set.epoch, schema)));
            if before.is_none_or(|before| before == (set.epoch, schema)) {
                continue;
            }
            let set = ReplicaSet { spared: view.spared_replica(set), ..set.clone() };
            if set.is_led_by(self.id) && !self.cluster().has(ClusterBug::MaxReadZeroAfterPromotion) {
                self.spawn(async move |node| node.promote(id, &set, schema).await);
            } else {
                self.configure(id, &set, schema, Ts(0));
            }
        }
    }

    async fn promote(&self, id: ChunkId, set: &ReplicaSet, schema: SchemaVersion) {
        while self.drive(id, |chunk| chunk.opened) == Some((set.epoch, schema)) {
            if let Ok((max_read, _)) = self.member.timestamp().await {
                return self.configure(id, set, schema, max_read);
            }
        }
    }

    fn configure(&self, id: ChunkId, set: &ReplicaSet, version: SchemaVersion, max_read: Ts) {
        let schema = TableSchema { version, columns: Vec::new() };
        let spec = Arc::new(SpecBody { table: TableId(1), schema, sort: SortKey::default() });
        // A rejection means that a newer epoch has come, or must come.
        self.drive(id, |chunk| drop(chunk.replica.configure(set, &spec, max_read)));
    }

    fn receive(self: &Rc<Self>, id: ChunkId, manifest: SimManifest) {
        let is_follower = |set: &ReplicaSet| set.epoch == manifest.epoch && set.lagging.contains(&self.id);
        let accepts = self.drive(id, |chunk| chunk.replica.accepts_copy(manifest.epoch, Lsn(manifest.state.lsn)));
        if self.member.view().chunks.get(&id).is_some_and(is_follower) && accepts != Some(false) {
            self.cluster().count("copies");
            self.install(id, manifest);
            self.follow_view();
        }
    }

    fn install(&self, id: ChunkId, manifest: SimManifest) {
        self.disk().borrow_mut().remove(id);
        self.load(id, &manifest);
        self.disk().borrow_mut().flush(id, manifest);
    }

    fn load(&self, id: ChunkId, manifest: &SimManifest) {
        let chunk = SimChunk {
            number: self.cluster().serial(),
            replica: Replica::new(id, self.id, LIMITS, manifest.epoch, manifest.state.restore()),
            rows: manifest.rows.clone(),
            locks: SimLocks::default(),
            opened: Default::default(),
            waiters: Vec::new(),
        };
        self.chunks.borrow_mut().insert(id, chunk);
    }

    pub fn led_chunks(&self) -> Vec<ChunkId> {
        self.chunks
            .borrow()
            .iter()
            .filter(|(_, chunk)| chunk.replica.role() == ReplicaRole::Primary)
            .map(|(id, _)| *id)
            .collect()
    }
}

impl SimCluster {
    /// Sends a message that runs in whichever process the node has when it arrives.
    pub(super) fn tell(
        self: &Rc<Self>,
        from: NodeId,
        to: NodeId,
        task: impl AsyncFnOnce(Rc<SimNode>) + Clone + 'static,
    ) {
        let cluster = Rc::clone(self);
        self.network.send(from, to, move || cluster.run_at(to, task));
    }

    pub(super) fn run_at(&self, node: NodeId, task: impl AsyncFnOnce(Rc<SimNode>) + 'static) {
        if let Some(node) = self.node(node).filter(|node| node.is_registered.get()) {
            node.spawn(task);
        }
    }
}

pub fn elsewhere(chunk: ChunkId) -> Rejection {
    Rejection::NotPrimary { chunk, known: CatalogVersion(0) }
}
