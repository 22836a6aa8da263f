//! The requests that a data node serves.

use std::rc::Rc;

use meridian_engine::locks::RequestedLocks;
use meridian_engine::pace::executor::now;
use meridian_engine::replica::{
    CommitDecision, DecideTransaction, OutcomeQuery, Replica, ReplicaReply, ReplicaWrite, ResolveIntent,
    TransactionOutcome, WriteAnswer,
};
use meridian_engine::visibility::ReaderView;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, Lsn, NodeId, Rejection, TransactionId, Ts};

use super::meta::{CATALOG, SimMember};
use super::node::{SimChunk, SimLocks, SimNode, elsewhere};
use super::plant::ClusterBug;
use super::store::SimRow;

/// Ticks without a renewal after which a transaction is aborted (R13).
const SILENCE_TICKS: u64 = 15;
/// Time for which a busy shard lets a request wait.
const SHARD_WAIT_MS: u64 = 40;

/// A chunk as a request's sender knows it (R2).
#[derive(Clone, Copy)]
pub struct SimRoute {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub version: CatalogVersion,
}

impl SimMember {
    pub fn route(&self, chunk: ChunkId) -> Result<(NodeId, SimRoute), Rejection> {
        let view = self.view();
        match view.chunks.get(&chunk) {
            Some(set) => Ok((set.primary, SimRoute { chunk, epoch: set.epoch, version: view.version })),
            None if view.dropped.contains(&chunk) => Err(Rejection::Dropping(chunk)),
            None => Err(elsewhere(chunk)),
        }
    }

    pub async fn ask_node<T: Clone + 'static>(
        &self,
        to: NodeId,
        serve: impl AsyncFnOnce(Rc<SimNode>) -> Result<T, Rejection> + Clone + 'static,
    ) -> Result<T, Rejection> {
        let cluster = Rc::clone(&self.cluster);
        let network = &self.cluster.network;
        network
            .call(&self.process, to, move |reply| cluster.run_at(to, async move |node| reply(serve(node).await)))
            .await
    }

    /// Asks the chunk's primary once.
    pub async fn ask<T: Clone + 'static>(
        &self,
        chunk: ChunkId,
        serve: impl AsyncFnOnce(Rc<SimNode>, SimRoute) -> Result<T, Rejection> + Clone + 'static,
    ) -> Result<T, Rejection> {
        let (primary, route) = self.route(chunk)?;
        self.ask_node(primary, async move |node| serve(node, route).await).await
    }
}

impl SimNode {
    /// Runs a request at a chunk that is not dropped.
    pub async fn serve<T>(
        self: &Rc<Self>,
        route: SimRoute,
        step: impl FnOnce(&mut SimChunk) -> Result<ReplicaReply<T>, Rejection>,
    ) -> Result<T, Rejection> {
        if self.check_primary(route).await? {
            Err(Rejection::Dropping(route.chunk))
        } else {
            self.step(route.chunk, step).await
        }
    }

    /// Runs a request at a commit record's chunk, which answers even when it is dropped (R14).
    pub async fn serve_as_record_chunk<T>(
        self: &Rc<Self>,
        route: SimRoute,
        step: impl FnOnce(&mut SimChunk) -> Result<ReplicaReply<T>, Rejection>,
    ) -> Result<T, Rejection> {
        if self.check_primary(route).await? {
            self.step(route.chunk, |chunk| chunk.replica.retire()).await?;
        }
        self.step(route.chunk, step).await
    }

    /// Checks that this node leads the chunk in the route's epoch and the view's schema. True: the chunk is dropped.
    async fn check_primary(self: &Rc<Self>, route: SimRoute) -> Result<bool, Rejection> {
        self.catch_up(route.version).await?;
        let view = self.member.view();
        let checked = self.drive(route.chunk, |SimChunk { replica, locks, .. }| {
            replica.check(route.epoch)?;
            let undecided = || replica.undecided_intents().map(|(transaction, _)| (route.chunk, transaction)).collect();
            if locks.epoch != route.epoch {
                // The keys of undecided transactions are unknown here, so each of them locks the whole chunk.
                *locks = SimLocks { epoch: route.epoch, ..SimLocks::default() };
                locks.table.presume(undecided());
            }
            if replica.state().schema_version < view.schema { Err(elsewhere(route.chunk)) } else { Ok(()) }
        });
        checked.unwrap_or(Err(elsewhere(route.chunk))).map(|()| view.dropped.contains(&route.chunk))
    }

    /// Returns the commit timestamp of a one-phase write, and `max_read`. `grant` proves the lock on the row's key.
    pub async fn write(
        self: Rc<Self>,
        route: SimRoute,
        write: ReplicaWrite,
        row: Option<SimRow>,
        grant: Option<u64>,
    ) -> Result<(Option<Ts>, Ts), Rejection> {
        let write = ReplicaWrite { epoch: route.epoch, ..write };
        self.log_seen_outcomes(route, &write).await?;
        let answer = self.serve(route, |chunk| self.append(chunk, write, row, grant)).await?;
        self.step(route.chunk, |chunk| Ok(ReplicaReply::Done((answer.commit, chunk.replica.max_read())))).await
    }

    /// Answers a write intent as soon as it is appended, with `max_read` (R86).
    pub async fn write_early(
        self: Rc<Self>,
        route: SimRoute,
        write: ReplicaWrite,
        row: Option<SimRow>,
        grant: Option<u64>,
    ) -> Result<Ts, Rejection> {
        let write = ReplicaWrite { epoch: route.epoch, ..write };
        self.log_seen_outcomes(route, &write).await?;
        let append = |chunk: &mut SimChunk| {
            self.append(chunk, write, row, grant)?;
            Ok(ReplicaReply::Done(chunk.replica.max_read()))
        };
        self.serve(route, append).await
    }

    /// Returns `max_read` once all write batches of an intent are acknowledged (R86).
    pub async fn confirm(
        self: Rc<Self>,
        route: SimRoute,
        transaction: TransactionId,
        batch_count: u32,
        grant: Option<u64>,
    ) -> Result<Ts, Rejection> {
        self.serve(route, |chunk| chunk.replica.confirm_intent(route.epoch, transaction, batch_count)).await?;
        let check_lock = |chunk: &mut SimChunk| {
            if grant.is_some() && chunk.locks.grants.get(&transaction) != grant.as_ref() {
                return Err(Rejection::Aborted("the lock was lost".to_owned()));
            }
            Ok(ReplicaReply::Done(chunk.replica.max_read()))
        };
        self.step(route.chunk, check_lock).await
    }

    async fn log_seen_outcomes(self: &Rc<Self>, route: SimRoute, write: &ReplicaWrite) -> Result<(), Rejection> {
        let lacks_outcomes =
            self.serve(route, |chunk| Ok(ReplicaReply::Done(chunk.replica.lacks_outcomes_for(write)))).await?;
        if lacks_outcomes && !self.cluster().has(ClusterBug::OutcomeNotLogged) {
            // R19: every replica must know the commits that the tombstone saw before it applies the tombstone.
            for (transaction, commit) in self.begin_read(route, write.snapshot, None).await?.0.resolved {
                self.resolve(route, transaction, Some(commit)).await?;
            }
        }
        Ok(())
    }

    pub fn append(
        &self,
        chunk: &mut SimChunk,
        mut write: ReplicaWrite,
        row: Option<SimRow>,
        grant: Option<u64>,
    ) -> Result<ReplicaReply<WriteAnswer>, Rejection> {
        let is_lost = grant.is_some() && chunk.locks.grants.get(&write.transaction) != grant.as_ref();
        if is_lost && chunk.replica.known(&write)?.is_none() && !self.cluster().has(ClusterBug::LostLockIgnored) {
            return Err(Rejection::Conflict("the lock was lost".to_owned()));
        }
        if self.cluster().has(ClusterBug::ProofWithoutFence) {
            write.schema_version = chunk.replica.state().schema_version;
        }
        chunk.replica.write(&write, row.map_or_default(SimRow::added))
    }

    pub async fn lock(self: Rc<Self>, route: SimRoute, transaction: TransactionId, key: u8) -> Result<u64, Rejection> {
        let lock = |SimChunk { replica, locks, .. }: &mut SimChunk| {
            for (chunk, presumed) in locks.table.presumed().clone() {
                if !replica.state().intents.contains_key(&presumed) {
                    locks.table.release_presumed(chunk, presumed);
                }
            }
            let wanted = RequestedLocks { exclusive: vec![key.into()], ..RequestedLocks::default() };
            if locks.table.acquire(route.chunk, transaction, &wanted, now()).is_err() {
                self.cluster().count("lock waits");
                return Err(Rejection::Unavailable("the key is locked".to_owned()));
            }
            Ok(ReplicaReply::Done(*locks.grants.entry(transaction).or_insert_with(|| self.cluster().serial())))
        };
        self.serve(route, lock).await
    }

    pub async fn decide(self: Rc<Self>, route: SimRoute, decide: DecideTransaction) -> Result<Option<Ts>, Rejection> {
        let decide = DecideTransaction { epoch: route.epoch, ..decide };
        Ok(match self.serve_as_record_chunk(route, |chunk| chunk.replica.decide(&decide)).await? {
            CommitDecision::Committed(commit) => Some(commit),
            CommitDecision::Aborted => None,
        })
    }

    pub async fn resolve(
        self: &Rc<Self>,
        route: SimRoute,
        transaction: TransactionId,
        commit: Option<Ts>,
    ) -> Result<(), Rejection> {
        let resolve = ResolveIntent { chunk: route.chunk, epoch: route.epoch, transaction, commit };
        // R48: the locks end before the record is durable.
        self.serve(route, |SimChunk { replica, locks, .. }| {
            replica.resolve(&resolve).inspect(|_| _ = locks.table.release(transaction))
        })
        .await
    }

    /// Appends a commit that a bundle has carried, and tells without a wait whether it is logged (R65).
    pub async fn take_carried(
        self: Rc<Self>,
        route: SimRoute,
        id: TransactionId,
        commit: Ts,
    ) -> Result<bool, Rejection> {
        let resolve = ResolveIntent { chunk: route.chunk, epoch: route.epoch, transaction: id, commit: Some(commit) };
        self.serve(route, |SimChunk { replica, locks, .. }| {
            let is_logged = replica.resolve(&resolve)? == ReplicaReply::Done(());
            locks.table.release(id);
            Ok(ReplicaReply::Done(is_logged))
        })
        .await
    }

    /// Like [`Self::decide`], and releases the transaction's locks (R65). The request first waits for its shard.
    pub async fn decide_and_release(
        self: Rc<Self>,
        route: SimRoute,
        decide: DecideTransaction,
    ) -> Result<Option<Ts>, Rejection> {
        let transaction = decide.transaction;
        let release = || self.drive(route.chunk, |chunk| chunk.locks.table.release(transaction));
        if self.cluster().has(ClusterBug::LocksEndBeforeDecision) {
            release();
        }

        self.member.process.sleep(SHARD_WAIT_MS).await;
        let outcome = Rc::clone(&self).decide(route, decide).await?;
        release();
        Ok(outcome)
    }

    /// Returns a reader's view, and the LSN up to which the scan needs the log. With a `key`, the view is right
    /// only for the rows of that key.
    pub async fn begin_read(
        self: &Rc<Self>,
        mut route: SimRoute,
        snapshot: Ts,
        key: Option<u8>,
    ) -> Result<(ReaderView, Lsn), Rejection> {
        let cluster = self.cluster();
        if cluster.has(ClusterBug::QuestionByOldView) {
            route.version = CatalogVersion(0);
        }
        let skip = |step| if cluster.has(ClusterBug::ReaderSkipsPending) { ReplicaReply::Done(()) } else { step };
        let is_relevant = |_: &Replica, id| key.is_none_or(|key| self.touches(id, route.chunk, key));
        self.serve(route, |chunk| chunk.replica.begin_scan(route.epoch, snapshot, is_relevant).map(skip)).await?;
        let list = |chunk: &mut SimChunk| {
            Ok(ReplicaReply::Done((chunk.replica.foreign_intents(snapshot, is_relevant), chunk.replica.acknowledged())))
        };
        let (intents, lsn) = self.serve(route, list).await?;
        let mut view = ReaderView { snapshot, ..ReaderView::default() };
        for commit in intents.committed.into_iter().filter(|_| !cluster.has(ClusterBug::DeferredOutcomeIgnored)) {
            cluster.count("reads of deferred outcomes");
            view.resolved.extend([commit]);
        }
        for (transaction, record_chunk) in
            intents.in_doubt.into_iter().filter(|_| !cluster.has(ClusterBug::ReaderAsksNobody))
        {
            // A dropped commit record's chunk may have resolved the listed intents since, so the read restarts.
            let answer = self
                .ask_record_chunk(record_chunk, transaction, snapshot)
                .await
                .map_err(|_| elsewhere(record_chunk))?;
            view.resolved.extend(answer.flatten().map(|commit| (transaction, commit)));
        }
        Ok((view, lsn))
    }

    /// Whether the transaction has added or deleted a row of the key so far, as a shard knows from its footprints.
    fn touches(&self, id: TransactionId, chunk: ChunkId, key: u8) -> bool {
        let (history, skips_deleted) =
            (self.cluster().history.borrow(), self.cluster().has(ClusterBug::PointReadPassesTombstones));
        let changes = history.changes.iter().filter(|change| (change.transaction, change.chunk) == (id, chunk));
        changes
            .flat_map(|change| [change.added, change.deleted.filter(|_| !skips_deleted)])
            .flatten()
            .any(|row| row.key == key)
    }

    /// The rows of a replica that has acknowledged the log up to `lsn`.
    pub fn scan(&self, id: ChunkId, view: &ReaderView, lsn: Lsn) -> Result<Vec<SimRow>, Rejection> {
        let chunks = self.chunks.borrow();
        let chunk = chunks.get(&id).filter(|chunk| chunk.replica.acknowledged() >= lsn).ok_or(elsewhere(id))?;
        chunk.replica.check_history(view.snapshot)?;
        Ok(chunk.rows.visible(&chunk.replica, view))
    }

    /// The transaction's outcome; `None` while it is undecided (R12).
    pub async fn ask_record_chunk(
        &self,
        record_chunk: ChunkId,
        transaction: TransactionId,
        snapshot: Ts,
    ) -> Result<Option<Option<Ts>>, Rejection> {
        if record_chunk == CATALOG {
            return self
                .member
                .ask_meta(move |cluster| Ok(cluster.meta.borrow().commit_records.get(&transaction).copied()))
                .await;
        }
        let ask = async move |node: Rc<Self>, route: SimRoute| {
            let question = OutcomeQuery { chunk: record_chunk, epoch: route.epoch, transaction, snapshot };
            node.serve_as_record_chunk(route, |chunk| chunk.replica.outcome(&question)).await
        };
        Ok(match self.member.ask(record_chunk, ask).await? {
            TransactionOutcome::Committed { commit, .. } => Some(Some(commit)),
            TransactionOutcome::Aborted => Some(None),
            TransactionOutcome::Undecided | TransactionOutcome::Unknown => None,
        })
    }

    pub fn is_silent(&self, transaction: TransactionId) -> bool {
        let now = self.ticks.get();
        now - *self.renewals.borrow_mut().entry(transaction).or_insert(now) >= SILENCE_TICKS
    }
}
