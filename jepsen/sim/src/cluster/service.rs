//! The requests that a data node serves.

use std::rc::Rc;

use meridian_engine::locks::Wanted;
use meridian_engine::pace::executor::now;
use meridian_engine::replica::{Answer, Decide, Decision, Question, Replica, Resolve, Step, Write, WriteAnswer};
use meridian_engine::visibility::View;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, Lsn, NodeId, Refusal, TransactionId, Ts};

use super::meta::{CATALOG, Member};
use super::node::{Chunk, Locks, Node, elsewhere};
use super::plant::Plant;
use super::store::Row;

/// Ticks without a renewal after which a transaction is aborted (R13).
const SILENCE_TICKS: u64 = 15;

/// A chunk as a request's sender knows it (R2).
#[derive(Clone, Copy)]
pub struct Route {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub version: CatalogVersion,
}

impl Member {
    pub fn route(&self, chunk: ChunkId) -> Result<(NodeId, Route), Refusal> {
        let view = self.view();
        match view.chunks.get(&chunk) {
            Some(set) => Ok((set.primary, Route { chunk, epoch: set.epoch, version: view.version })),
            None if view.dropped.contains(&chunk) => Err(Refusal::Dropping(chunk)),
            None => Err(elsewhere(chunk)),
        }
    }

    pub async fn ask_node<T: Clone + 'static>(
        &self,
        to: NodeId,
        serve: impl AsyncFnOnce(Rc<Node>) -> Result<T, Refusal> + Clone + 'static,
    ) -> Result<T, Refusal> {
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
        serve: impl AsyncFnOnce(Rc<Node>, Route) -> Result<T, Refusal> + Clone + 'static,
    ) -> Result<T, Refusal> {
        let (primary, route) = self.route(chunk)?;
        self.ask_node(primary, async move |node| serve(node, route).await).await
    }
}

impl Node {
    /// Runs a request at a chunk that is not dropped.
    pub async fn serve<T>(
        self: &Rc<Self>,
        route: Route,
        step: impl FnOnce(&mut Chunk) -> Result<Step<T>, Refusal>,
    ) -> Result<T, Refusal> {
        if self.seat(route).await? { Err(Refusal::Dropping(route.chunk)) } else { self.step(route.chunk, step).await }
    }

    /// Runs a request at a commit record's chunk, which answers even when it is dropped (R14).
    pub async fn serve_as_holder<T>(
        self: &Rc<Self>,
        route: Route,
        step: impl FnOnce(&mut Chunk) -> Result<Step<T>, Refusal>,
    ) -> Result<T, Refusal> {
        if self.seat(route).await? {
            self.step(route.chunk, |chunk| chunk.replica.retire()).await?;
        }
        self.step(route.chunk, step).await
    }

    /// Checks that this node leads the chunk in the route's epoch and the view's schema. True: the chunk is dropped.
    async fn seat(self: &Rc<Self>, route: Route) -> Result<bool, Refusal> {
        self.catch_up(route.version).await?;
        let view = self.member.view();
        let checked = self.drive(route.chunk, |Chunk { replica, locks, .. }| {
            replica.check(route.epoch)?;
            let stages = || replica.stages().map(|(transaction, _)| (route.chunk, transaction)).collect();
            if locks.epoch != route.epoch {
                // The keys of undecided transactions are unknown here, so each of them locks the whole chunk.
                *locks = Locks { epoch: route.epoch, ..Locks::default() };
                locks.table.presume(stages());
            }
            if replica.state().schema_version < view.schema { Err(elsewhere(route.chunk)) } else { Ok(()) }
        });
        checked.unwrap_or(Err(elsewhere(route.chunk))).map(|()| view.dropped.contains(&route.chunk))
    }

    /// Returns the commit timestamp of a one-phase write, and `max_read`. `grant` proves the lock on the row's key.
    pub async fn write(
        self: Rc<Self>,
        route: Route,
        write: Write,
        row: Option<Row>,
        grant: Option<u64>,
    ) -> Result<(Option<Ts>, Ts), Refusal> {
        let write = Write { epoch: route.epoch, ..write };
        let lacks_outcomes =
            self.serve(route, |chunk| Ok(Step::Done(chunk.replica.lacks_outcomes_for(&write)))).await?;
        if lacks_outcomes && !self.cluster().has(Plant::OutcomeNotLogged) {
            // R19: every replica must know the commits that the tombstone saw before it applies the tombstone.
            for (transaction, commit) in self.begin_read(route, write.snapshot, None).await?.0.resolved {
                self.resolve(route, transaction, Some(commit)).await?;
            }
        }
        let answer = self.serve(route, |chunk| self.append(chunk, write, row, grant)).await?;
        self.step(route.chunk, |chunk| Ok(Step::Done((answer.commit, chunk.replica.max_read())))).await
    }

    pub fn append(
        &self,
        chunk: &mut Chunk,
        mut write: Write,
        row: Option<Row>,
        grant: Option<u64>,
    ) -> Result<Step<WriteAnswer>, Refusal> {
        let is_lost = grant.is_some() && chunk.locks.grants.get(&write.transaction) != grant.as_ref();
        if is_lost && chunk.replica.known(&write)?.is_none() && !self.cluster().has(Plant::LostLockIgnored) {
            return Err(Refusal::Conflict("the lock was lost".to_owned()));
        }
        if self.cluster().has(Plant::ProofWithoutFence) {
            write.schema_version = chunk.replica.state().schema_version;
        }
        chunk.replica.write(&write, row.map(Row::added).unwrap_or_default())
    }

    pub async fn lock(self: Rc<Self>, route: Route, transaction: TransactionId, key: u8) -> Result<u64, Refusal> {
        let lock = |Chunk { replica, locks, .. }: &mut Chunk| {
            for (chunk, presumed) in locks.table.presumed().clone() {
                if !replica.state().stages.contains_key(&presumed) {
                    locks.table.release_presumed(chunk, presumed);
                }
            }
            let wanted = Wanted { exclusive: vec![key.into()], ..Wanted::default() };
            if locks.table.acquire(route.chunk, transaction, &wanted, now()).is_err() {
                self.cluster().count("lock waits");
                return Err(Refusal::Unavailable("the key is locked".to_owned()));
            }
            Ok(Step::Done(*locks.grants.entry(transaction).or_insert_with(|| self.cluster().serial())))
        };
        self.serve(route, lock).await
    }

    pub async fn decide(self: Rc<Self>, route: Route, decide: Decide) -> Result<Option<Ts>, Refusal> {
        let decide = Decide { epoch: route.epoch, ..decide };
        Ok(match self.serve_as_holder(route, |chunk| chunk.replica.decide(&decide)).await? {
            Decision::Committed(commit) => Some(commit),
            Decision::Aborted => None,
        })
    }

    pub async fn resolve(
        self: &Rc<Self>,
        route: Route,
        transaction: TransactionId,
        commit: Option<Ts>,
    ) -> Result<(), Refusal> {
        let resolve = Resolve { chunk: route.chunk, epoch: route.epoch, transaction, commit };
        // R48: the locks end before the record is durable.
        self.serve(route, |Chunk { replica, locks, .. }| {
            replica.resolve(&resolve).inspect(|_| _ = locks.table.release(transaction))
        })
        .await
    }

    /// Returns a reader's view, and the LSN up to which the scan needs the log. With a `key`, the view is right
    /// only for the rows of that key.
    pub async fn begin_read(
        self: &Rc<Self>,
        mut route: Route,
        snapshot: Ts,
        key: Option<u8>,
    ) -> Result<(View, Lsn), Refusal> {
        let cluster = self.cluster();
        if cluster.has(Plant::QuestionByOldView) {
            route.version = CatalogVersion(0);
        }
        let skip = |step| if cluster.has(Plant::ReaderSkipsPending) { Step::Done(()) } else { step };
        let is_relevant = |_: &Replica, id| key.is_none_or(|key| self.touches(id, route.chunk, key));
        self.serve(route, |chunk| chunk.replica.begin_scan(route.epoch, snapshot, is_relevant).map(skip)).await?;
        let list = |chunk: &mut Chunk| {
            Ok(Step::Done((chunk.replica.foreign_intents(snapshot, is_relevant), chunk.replica.acknowledged())))
        };
        let (intents, lsn) = self.serve(route, list).await?;
        let mut view = View { snapshot, ..View::default() };
        for commit in intents.committed.into_iter().filter(|_| !cluster.has(Plant::DeferredOutcomeIgnored)) {
            cluster.count("reads of deferred outcomes");
            view.resolved.extend([commit]);
        }
        for (transaction, holder) in intents.in_doubt.into_iter().filter(|_| !cluster.has(Plant::ReaderAsksNobody)) {
            // A dropped commit record's chunk may have resolved the listed intents since, so the read restarts.
            let answer = self.ask_holder(holder, transaction, snapshot).await.map_err(|_| elsewhere(holder))?;
            view.resolved.extend(answer.flatten().map(|commit| (transaction, commit)));
        }
        Ok((view, lsn))
    }

    /// Whether the transaction has added or deleted a row of the key so far, as a shard knows from its footprints.
    fn touches(&self, id: TransactionId, chunk: ChunkId, key: u8) -> bool {
        let (history, skips_deleted) =
            (self.cluster().history.borrow(), self.cluster().has(Plant::PointReadPassesTombstones));
        let changes = history.changes.iter().filter(|change| (change.transaction, change.chunk) == (id, chunk));
        changes
            .flat_map(|change| [change.added, change.deleted.filter(|_| !skips_deleted)])
            .flatten()
            .any(|row| row.key == key)
    }

    /// The rows of a replica that has acknowledged the log up to `lsn`.
    pub fn scan(&self, id: ChunkId, view: &View, lsn: Lsn) -> Result<Vec<Row>, Refusal> {
        let chunks = self.chunks.borrow();
        let chunk = chunks.get(&id).filter(|chunk| chunk.replica.acknowledged() >= lsn).ok_or(elsewhere(id))?;
        chunk.replica.check_history(view.snapshot)?;
        Ok(chunk.rows.visible(&chunk.replica, view))
    }

    /// The transaction's outcome; `None` while it is undecided (R12).
    pub async fn ask_holder(
        &self,
        holder: ChunkId,
        transaction: TransactionId,
        snapshot: Ts,
    ) -> Result<Option<Option<Ts>>, Refusal> {
        if holder == CATALOG {
            return self
                .member
                .ask_meta(move |cluster| Ok(cluster.meta.borrow().decisions.get(&transaction).copied()))
                .await;
        }
        let ask = async move |node: Rc<Self>, route: Route| {
            let question = Question { chunk: holder, epoch: route.epoch, transaction, snapshot };
            node.serve_as_holder(route, |chunk| chunk.replica.outcome(&question)).await
        };
        Ok(match self.member.ask(holder, ask).await? {
            Answer::Committed { commit, .. } => Some(Some(commit)),
            Answer::Aborted => Some(None),
            Answer::Undecided | Answer::Unknown => None,
        })
    }

    pub fn is_silent(&self, transaction: TransactionId) -> bool {
        let now = self.ticks.get();
        now - *self.renewals.borrow_mut().entry(transaction).or_insert(now) >= SILENCE_TICKS
    }
}
