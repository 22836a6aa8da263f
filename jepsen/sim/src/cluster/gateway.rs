//! A gateway's process: snapshots, reads, retries and renewals. Its view lags as far as the rules allow.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use futures::future::join_all;
use meridian_engine::ResolvedSequences;
use meridian_engine::replica::ReplicaReply;
use meridian_engine::visibility::ReaderView;
use meridian_proto::{CatalogVersion, ChunkId, Lsn, NodeId, ProducerId, Rejection, Sequence, TransactionId, Ts};

use super::meta::{CATALOG, SimCatalog, SimMember};
use super::node::{SimNode, elsewhere};
use super::plant::ClusterBug;
use super::service::SimRoute;
use super::store::SimRow;
use super::{NODES, SimCluster};

/// Attempts of a request before its statement fails.
const ATTEMPTS_MAX: u64 = 14;
const RENEW_MS: u64 = 80;

pub struct SimGateway {
    pub(super) member: SimMember,
    producer: ProducerId,
    pub(super) resolved: RefCell<ResolvedSequences>,
    /// Transactions that a client still works on.
    pub(super) running: RefCell<BTreeSet<TransactionId>>,
    cached: Cell<Option<(Ts, CatalogVersion)>>,
}

/// A statement's timestamp, and the view that it plans with.
#[derive(Clone)]
pub struct SimSnapshot {
    pub(super) timestamp: Ts,
    pub(super) view: Rc<SimCatalog>,
}

impl SimGateway {
    pub(super) fn start(cluster: &Rc<SimCluster>, address: NodeId) -> Rc<Self> {
        let (member, producer) = (SimMember::new(cluster, address), ProducerId(cluster.serial()));
        let gateway = Rc::new(Self {
            member,
            producer,
            resolved: RefCell::default(),
            running: RefCell::default(),
            cached: Cell::new(None),
        });
        gateway.member.process.spawn(Rc::clone(&gateway).renew_loop());
        gateway
    }

    pub(super) fn cluster(&self) -> &Rc<SimCluster> {
        &self.member.cluster
    }

    async fn renew_loop(self: Rc<Self>) {
        loop {
            self.member.process.sleep(RENEW_MS).await;
            for to in NODES {
                let running = self.running.borrow().clone();
                self.cluster().tell(self.member.process.address, to, async move |node| {
                    node.renewals.borrow_mut().extend(running.into_iter().map(|id| (id, node.ticks.get())));
                });
            }
        }
    }

    pub(super) fn next_identity(&self) -> TransactionId {
        let mut resolved = self.resolved.borrow_mut();
        let sequence = resolved.below;
        resolved.below = Sequence(sequence.0 + 1);
        resolved.open.push(sequence);
        TransactionId { producer: self.producer, sequence }
    }

    pub async fn snapshot(&self) -> Result<SimSnapshot, Rejection> {
        let told = self.cluster().history.borrow().told_upto;
        let (timestamp, version) = match self.cached.take() {
            Some(cached) => cached,
            None => {
                // No statement has begun without a timestamp, so nothing can be unknown (R25).
                let fresh =
                    self.member.timestamp().await.map_err(|_| Rejection::Unavailable("no oracle".to_owned()))?;
                self.cached.set(self.cluster().has(ClusterBug::CachedTimestamp).then_some(fresh));
                fresh
            }
        };
        assert!(timestamp >= told, "snapshot {timestamp} misses the acknowledged commit at {told}");
        self.member
            .catch_up(if self.cluster().has(ClusterBug::StaleView) { CatalogVersion(1) } else { version })
            .await?;
        Ok(SimSnapshot { timestamp, view: self.member.view() })
    }

    /// Calls a chunk's primary, and retries by the newest route under the same identity (R25).
    pub(super) async fn call_with_retries<T: Clone + 'static>(
        &self,
        chunk: ChunkId,
        serve: impl AsyncFnOnce(Rc<SimNode>, SimRoute) -> Result<T, Rejection> + Clone + 'static,
    ) -> Result<T, Rejection> {
        for attempt in 1..ATTEMPTS_MAX {
            match self.member.ask(chunk, serve.clone()).await {
                Err(rejection) if rejection.is_routing() || matches!(rejection, Rejection::OutcomeUnknown(_)) => {}
                answer => return answer,
            }
            self.member.process.sleep(3 * attempt).await;
            // Without the meta group the old route is tried again.
            let _ = self.member.catch_up(CatalogVersion(u64::MAX)).await;
        }
        self.member.ask(chunk, serve).await
    }

    /// Reads one chunk at its primary (R28).
    pub async fn read(&self, at: &SimSnapshot, chunk: ChunkId) -> Result<Vec<SimRow>, Rejection> {
        let snapshot = at.timestamp;
        if self.cluster().has(ClusterBug::InSyncReplicaServesReads)
            && let Some(replica) = self.cluster().set_of(chunk).in_sync.last()
        {
            let read = async move |node: Rc<SimNode>| {
                node.scan(chunk, &ReaderView { snapshot, ..ReaderView::default() }, Lsn(0))
            };
            return Ok(self.note_read(at, chunk, self.member.ask_node(*replica, read).await?));
        }
        let read = async move |node: Rc<SimNode>, route| {
            let (view, lsn) = node.begin_read(route, snapshot, None).await?;
            node.scan(chunk, &view, lsn)
        };
        Ok(self.note_read(at, chunk, self.call_with_retries(chunk, read).await?))
    }

    /// Reads the rows of one key, past the writes of other keys (R48).
    pub async fn read_key(&self, at: &SimSnapshot, chunk: ChunkId, key: u8) -> Result<Vec<SimRow>, Rejection> {
        let snapshot = at.timestamp;
        let read = async move |node: Rc<SimNode>, route| {
            let (view, lsn) = node.begin_read(route, snapshot, Some(key)).await?;
            node.scan(chunk, &view, lsn)
        };
        let mut rows = self.call_with_retries(chunk, read).await?;
        rows.retain(|row| row.key == key);
        self.cluster().history.borrow_mut().reads.push((chunk, snapshot, Some(key), rows.clone()));
        Ok(rows)
    }

    /// Checks the rows of any replica, once that has the primary's log. No statement reads like this.
    pub(super) async fn inspect(
        &self,
        at: &SimSnapshot,
        chunk: ChunkId,
        replica: NodeId,
    ) -> Result<Vec<SimRow>, Rejection> {
        let snapshot = at.timestamp;
        let (view, lsn) = self
            .call_with_retries(chunk, async move |node, route| node.begin_read(route, snapshot, None).await)
            .await?;
        let rows = self.member.ask_node(replica, async move |node| node.scan(chunk, &view, lsn)).await?;
        Ok(self.note_read(at, chunk, rows))
    }

    /// Reads the catalog and all chunks; returns the number of rows in the chunks.
    pub async fn read_all(&self, at: &SimSnapshot) -> Result<usize, Rejection> {
        let defined = at.view.definitions.iter().filter(|(_, commit)| *commit <= at.timestamp);
        self.note_read(at, CATALOG, defined.map(|(row, _)| *row).collect());
        // A statement takes a chunk that its view lacks for empty.
        self.note_read(at, ChunkId(at.view.chunk_count + 1), Vec::new());
        let reads = join_all(at.view.active().into_iter().map(|chunk| self.read(at, chunk))).await;
        reads.into_iter().map(|rows| Ok(rows?.len())).sum()
    }

    /// Counts all rows at a new snapshot.
    pub async fn count(&self) -> Result<usize, Rejection> {
        self.read_all(&self.snapshot().await?).await
    }

    /// Prepares the scan that proves the enforced constraint: fences the chunk and waits for its write intents (R17).
    /// No violating row may commit above the snapshot that the scan then takes.
    pub async fn prove(&self, chunk: ChunkId) -> Result<(), Rejection> {
        assert!(self.snapshot().await?.view.is_enforcing(), "a constraint is enforced before it is proven");
        let drained = async move |node: Rc<SimNode>, route| {
            node.serve(route, |served| {
                if served.replica.state().intents.is_empty() {
                    Ok(ReplicaReply::Done(()))
                } else {
                    Err(elsewhere(chunk))
                }
            })
            .await
        };
        self.call_with_retries(chunk, drained).await?;
        let snapshot = self.snapshot().await?;
        self.read(&snapshot, chunk).await?;
        self.cluster().count("proofs");
        self.cluster().history.borrow_mut().proofs.push((chunk, snapshot.timestamp));
        Ok(())
    }

    fn note_read(&self, at: &SimSnapshot, chunk: ChunkId, rows: Vec<SimRow>) -> Vec<SimRow> {
        (!rows.is_empty()).then(|| self.cluster().count("reads"));
        self.cluster().history.borrow_mut().reads.push((chunk, at.timestamp, None, rows.clone()));
        rows
    }
}
