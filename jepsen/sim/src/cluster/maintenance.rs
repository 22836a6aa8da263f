//! A data node's own loops: heartbeats, ticks, flushes, abandoned transactions, dropped chunks and unlisted replicas.

use std::rc::Rc;

use meridian_engine::replica::{CommitRecord, ReplicaReply};
use meridian_meta::failover::LogEnd;
use meridian_proto::{ChunkId, Rejection, TransactionId, Ts};

use super::meta::{CATALOG, SimCatalog, SimHeartbeat};
use super::network::META;
use super::node::{SimChunk, SimNode};
use super::plant::ClusterBug;
use super::service::SimRoute;

const TICK_MS: u64 = 20;

impl SimNode {
    pub async fn run(self: Rc<Self>) {
        self.register().await;
        self.spawn(Self::commit_loop);
        loop {
            let tick = self.ticks.replace(self.ticks.get() + 1);
            if tick.is_multiple_of(2) {
                self.send_heartbeat();
            }
            let chunks: Vec<ChunkId> = self.chunks.borrow().keys().copied().collect();
            for id in chunks {
                self.drive(id, |chunk| self.tend(id, chunk));
            }
            if tick.is_multiple_of(3) {
                self.led_chunks().into_iter().for_each(|id| self.end_transactions(id));
            }
            self.member.process.sleep(TICK_MS).await;
        }
    }

    async fn register(self: &Rc<Self>) {
        let (id, incarnation, end) =
            (self.id, self.cluster().serial(), self.disk().borrow().damage.unwrap_or(LogEnd::Whole));
        while !self.is_registered.get() {
            let registered = self.member.ask_meta(move |cluster| {
                cluster.register(id, incarnation, end);
                Ok(cluster.catalog())
            });
            self.is_registered.set(registered.await.map(|view| self.member.learn(view)).is_ok());
        }
        self.disk().borrow_mut().damage = None;
        self.follow_view();
    }

    /// The answer brings the catalog, and orders to delete the replicas that it does not list.
    fn send_heartbeat(&self) {
        let (id, cluster) = (self.id, Rc::clone(self.cluster()));
        let report: SimHeartbeat = self
            .chunks
            .borrow()
            .iter()
            .map(|(id, chunk)| (*id, (chunk.replica.epoch(), chunk.replica.end())))
            .collect();
        let is_unlisted =
            move |view: &SimCatalog, chunk: &ChunkId| !view.chunks.get(chunk).is_some_and(|set| set.lists(id));
        self.cluster().network.send(id, META, move || {
            let view = cluster.catalog();
            let orders: Vec<ChunkId> = report.keys().copied().filter(|chunk| is_unlisted(&view, chunk)).collect();
            cluster.hear(id, report);
            cluster.tell(META, id, async move |node| {
                node.member.learn(view);
                node.follow_view();
                // R15: the node may know a newer catalog than the one under which the order was made.
                let holds = |chunk: &ChunkId| {
                    is_unlisted(&node.member.view(), chunk) || node.cluster().has(ClusterBug::LateCleanUpOrder)
                };
                for chunk in orders.into_iter().filter(holds) {
                    node.chunks.borrow_mut().remove(&chunk);
                    node.disk().borrow_mut().remove(chunk);
                    node.cluster().check_held(chunk);
                }
            });
        });
    }

    fn tend(&self, id: ChunkId, chunk: &mut SimChunk) {
        chunk.replica.tick();
        if self.cluster().network.below(15) == 0 {
            self.disk().borrow_mut().flush(id, chunk.manifest());
        }
        // A lock protects its transaction's records until their outcome is logged, even if the gateway is silent.
        let SimChunk { replica, locks, .. } = chunk;
        let is_quiet = replica.appended() == replica.acknowledged();
        locks.grants.retain(|holder, _| {
            let is_abandoned = self.is_silent(*holder) && is_quiet && !replica.state().intents.contains_key(holder);
            !(is_abandoned && locks.table.release(*holder)) && locks.table.knows(*holder)
        });
    }

    /// Starts one attempt to resolve abandoned transactions. A later tick retries an attempt that fails.
    fn end_transactions(self: &Rc<Self>, id: ChunkId) {
        let Ok((_, route)) = self.member.route(id) else { return };
        if self.member.view().dropped.contains(&id) {
            return self.spawn(async move |node| drop(node.retire(route).await));
        }
        let intents: Vec<_> = self.chunks.borrow()[&id].replica.undecided_intents().collect();
        for (transaction, record_chunk) in intents.into_iter().filter(|(transaction, _)| self.is_silent(*transaction)) {
            self.spawn(async move |node| drop(node.resolve_abandoned(route, transaction, record_chunk).await));
        }
    }

    /// Has the commit record's chunk abort a transaction whose gateway is silent there too. Logs the outcome (R13).
    async fn resolve_abandoned(
        self: Rc<Self>,
        route: SimRoute,
        transaction: TransactionId,
        record_chunk: ChunkId,
    ) -> Result<(), Rejection> {
        let abandon = async move |node: Rc<Self>, route| match node.is_silent(transaction) {
            true => node.serve_as_record_chunk(route, |chunk| chunk.replica.abandon(transaction)).await.map(drop),
            false => Ok(()),
        };
        let abandoned = match record_chunk {
            CATALOG => {
                self.member.ask_meta(move |cluster| cluster.decide_in_catalog(transaction, None).map(drop)).await
            }
            _ => self.member.ask(record_chunk, abandon).await,
        };
        let outcome = match abandoned {
            // R14: a commit record's chunk leaves the catalog only when all participants have logged its commits.
            Err(Rejection::Dropping(_)) => Some(None),
            _ => self.ask_record_chunk(record_chunk, transaction, Ts(0)).await?,
        };
        let Some(commit) = outcome else { return Ok(()) };
        self.cluster().count("abandoned intents");
        self.resolve(route, transaction, commit).await
    }

    /// Passes on a dropped chunk's commit records, then has the catalog forget it (R14).
    async fn retire(self: Rc<Self>, route: SimRoute) -> Result<(), Rejection> {
        let decisions = self
            .serve_as_record_chunk(route, |chunk| Ok(ReplicaReply::Done(chunk.replica.state().commit_records.clone())))
            .await?;
        let verdicts = decisions.into_values().filter(|_| !self.cluster().has(ClusterBug::DropRecordChunk));
        for CommitRecord { transaction, commit, participants } in verdicts {
            for participant in participants {
                match self
                    .member
                    .ask(participant, async move |node, route| node.resolve(route, transaction, commit).await)
                    .await
                {
                    Ok(()) | Err(Rejection::Dropping(_)) => {}
                    Err(rejection) => return Err(rejection),
                }
            }
        }
        self.member
            .ask_meta(move |cluster| Ok(cluster.change(|catalog| catalog.chunks.remove(&route.chunk))))
            .await
            .map(drop)
    }
}
