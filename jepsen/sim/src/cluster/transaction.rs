//! A client's transaction, run around the product's coordinator core.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use futures::future::join_all;
use meridian_cluster::coordinator::{CommitAction, CommitCoordinator};
use meridian_engine::DeletedRows;
use meridian_engine::replica::{DecideTransaction, ReplicaWrite, UndoCommands, WriteMode};
use meridian_proto::{ChunkId, CommandId, Epoch, Rejection, TransactionId, Ts};

use super::gateway::{SimGateway, SimSnapshot};
use super::history::RequestedChange;
use super::meta::CATALOG;
use super::node::SimNode;
use super::plant::ClusterBug;
use super::service::SimRoute;
use super::shared_sync::BufferedWrite;
use super::store::SimRow;

/// A statement on one chunk. Statements do not see their transaction's rows, so only inserts may follow one another on
/// a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimStatement {
    /// Inserts a row, which violates the constraint unless that is enforced.
    Insert,
    /// Inserts a row, and rolls back to the savepoint before it.
    InsertAndUndo,
    /// Replaces the newest row.
    Update,
    /// Deletes the newest row.
    Delete,
    /// Locks a key, then replaces its row or inserts one.
    Upsert(u8),
}

pub struct SimTransaction {
    gateway: Rc<SimGateway>,
    id: TransactionId,
    core: CommitCoordinator,
    /// The chunk of a transaction that is one write.
    only: Option<ChunkId>,
    /// The transaction's DDL, which puts its commit record in the catalog (R16).
    definition: Option<SimRow>,
    command: CommandId,
    has_failed: bool,
    /// Whether write batches are answered before their sync, as those of a routine (R86).
    pub allows_early_answers: bool,
    /// The chunks that have given such answers, each with the proof of the lock there.
    unconfirmed: BTreeMap<ChunkId, Option<u64>>,
}

/// A statement that has read what it needs, and has not written yet.
pub struct PlannedChange {
    snapshot: SimSnapshot,
    change: RequestedChange,
    grant: Option<u64>,
}

impl SimGateway {
    pub fn begin(self: &Rc<Self>) -> SimTransaction {
        let (gateway, id, core) = (Rc::clone(self), self.next_identity(), CommitCoordinator::default());
        self.running.borrow_mut().insert(id);
        SimTransaction {
            gateway,
            id,
            core,
            only: None,
            definition: None,
            command: CommandId(0),
            has_failed: false,
            allows_early_answers: false,
            unconfirmed: BTreeMap::new(),
        }
    }

    /// Runs a statement as a transaction of one phase; true if it is known to have committed.
    pub async fn execute(self: &Rc<Self>, chunk: ChunkId, statement: SimStatement) -> bool {
        let mut transaction = self.begin();
        transaction.only = (statement != SimStatement::InsertAndUndo).then_some(chunk);
        let is_done = transaction.run(chunk, statement).await.is_ok();
        transaction.end(is_done).await
    }
}

impl SimTransaction {
    /// Adds DDL. It must come before the first statement.
    pub fn define(&mut self) {
        let cluster = self.gateway.cluster();
        let row = Some(SimRow { number: cluster.serial() as u32, key: 0, is_violating: false });
        let change = RequestedChange { transaction: self.id, chunk: CATALOG, added: row, deleted: None };
        cluster.history.borrow_mut().changes.push(change);
        if cluster.has(ClusterBug::TwoCommitPoints) {
            drop(cluster.decide_in_catalog(self.gateway.next_identity(), row));
        } else {
            self.definition = row;
        }
    }

    pub async fn run(&mut self, chunk: ChunkId, statement: SimStatement) -> Result<(), Rejection> {
        let planned = self.plan(chunk, statement).await?;
        let added = planned.change.added;
        self.write(planned).await?;
        if statement == SimStatement::InsertAndUndo {
            let (transaction, from, batch_count) = (self.id, self.command, self.core.batches_of(chunk));
            self.gateway.cluster().history.borrow_mut().changes.retain(|change| change.added != added);
            let undo = async move |node: Rc<SimNode>, route: SimRoute| {
                node.serve(route, |served| {
                    served.replica.undo(&UndoCommands { chunk, epoch: route.epoch, transaction, from, batch_count })
                })
                .await
            };
            self.gateway.call_with_retries(chunk, undo).await.inspect_err(|_| self.has_failed = true)?;
        }
        Ok(())
    }

    pub async fn plan(&self, chunk: ChunkId, statement: SimStatement) -> Result<PlannedChange, Rejection> {
        let (gateway, id) = (&self.gateway, self.id);
        let (key, grant) = match statement {
            SimStatement::Upsert(key) => (
                key,
                Some(gateway.call_with_retries(chunk, async move |node, route| node.lock(route, id, key).await).await?),
            ),
            _ => (0, None),
        };
        // R21: the snapshot follows the lock, so that it sees the key's last owner.
        let snapshot = gateway.snapshot().await?;
        let deleted = match statement {
            SimStatement::Insert | SimStatement::InsertAndUndo => None,
            SimStatement::Update | SimStatement::Delete => gateway.read(&snapshot, chunk).await?.pop(),
            SimStatement::Upsert(_) => gateway.read_key(&snapshot, chunk, key).await?.pop(),
        };
        let (number, key) = (gateway.cluster().serial() as u32, deleted.map_or(key, |old| old.key));
        let added = (statement != SimStatement::Delete).then_some(SimRow {
            number,
            key,
            is_violating: !snapshot.view.is_enforcing(),
        });
        Ok(PlannedChange { snapshot, change: RequestedChange { transaction: id, chunk, added, deleted }, grant })
    }

    pub async fn write(&mut self, planned: PlannedChange) -> Result<(), Rejection> {
        let write = self.buffer(planned);
        self.send(write).await
    }

    fn buffer(&mut self, planned: PlannedChange) -> BufferedWrite {
        let write = BufferedWrite { write: self.request(&planned), row: planned.change.added, grant: planned.grant };
        self.gateway.cluster().history.borrow_mut().changes.push(planned.change);
        write
    }

    async fn send(&mut self, BufferedWrite { mut write, row, grant }: BufferedWrite) -> Result<(), Rejection> {
        let (cluster, chunk) = (self.gateway.cluster(), write.chunk);
        if self.allows_early_answers {
            let first = write.clone();
            let send_early = async move |node: Rc<SimNode>, route| node.write_early(route, first, row, grant).await;
            if let Ok(max_read) = self.gateway.member.ask(chunk, send_early).await {
                self.core.note_acknowledged(max_read);
                self.unconfirmed.insert(chunk, grant);
                return Ok(());
            }
        }

        let send =
            |write: ReplicaWrite| async move |node: Rc<SimNode>, route| node.write(route, write, row, grant).await;
        if self.only.is_some() && cluster.has(ClusterBug::RepeatUnderNewIdentity) {
            let answer = self.gateway.member.ask(chunk, send(write.clone())).await;
            if matches!(answer, Err(Rejection::OutcomeUnknown(_))) {
                write.transaction = self.gateway.next_identity();
            }
        }
        match self.gateway.call_with_retries(chunk, send(write)).await {
            Ok((Some(commit), _)) if self.only.is_some() => self.core.committed_at_once(commit),
            Ok(_) if cluster.has(ClusterBug::CommitBeforeLastIntent) => self.core.note_acknowledged(Ts(0)),
            Ok((_, max_read)) => self.core.note_acknowledged(max_read),
            Err(rejection) => {
                matches!(rejection, Rejection::Conflict(_)).then(|| cluster.count("conflicts"));
                self.has_failed = true;
                return Err(rejection);
            }
        }
        Ok(())
    }

    /// Waits until the write batches with early answers are durable (R86).
    pub async fn confirm(&mut self) -> Result<(), Rejection> {
        let cluster = self.gateway.cluster();
        let id = self.id;
        for (chunk, grant) in std::mem::take(&mut self.unconfirmed) {
            let batch_count = self.core.accepted_batches_of(chunk);
            let confirm = async move |node: Rc<SimNode>, route| node.confirm(route, id, batch_count, grant).await;
            let max_read =
                self.gateway.call_with_retries(chunk, confirm).await.inspect_err(|_| self.has_failed = true)?;

            cluster.count("confirmations");
            if !cluster.has(ClusterBug::ConfirmationIgnoresReads) {
                self.core.note_snapshot(max_read);
            }
        }
        Ok(())
    }

    /// Commits with the gateway's buffered writes (R49). Writes to the commit record's node carry the request (R47).
    pub async fn commit_buffered(mut self, planned: Vec<PlannedChange>) -> Result<bool, Rejection> {
        let (gateway, transaction) = (Rc::clone(&self.gateway), self.id);
        let buffered: Vec<_> = planned.into_iter().map(|planned| self.buffer(planned)).collect();
        let Some(record_chunk) = self.core.abort().map(|decide| decide.record_chunk) else { return Ok(false) };
        let (node, record_chunk) = gateway.member.route(record_chunk)?;
        let mut last = Vec::new();
        for write in buffered {
            match gateway.member.route(write.write.chunk)? {
                (primary, route) if primary == node => last.push((route, write)),
                _ => self.send(write).await?,
            }
        }
        let CommitAction::Decide(at) = self.core.end_with(last.len()) else { return Ok(false) };
        let (SimRoute { chunk, epoch, .. }, participants, writes) = (record_chunk, at.participants, last.clone());
        let decide = DecideTransaction {
            chunk,
            epoch,
            transaction,
            commit: true,
            max_read: at.floor,
            participants,
            batch_count: at.batches,
        };
        let call = async move |node: Rc<SimNode>| node.write_and_decide(writes, record_chunk, decide).await;
        if let Ok(commit) = gateway.member.ask_node(node, call).await {
            gateway.cluster().history.borrow_mut().tell(transaction, Some(commit));
            let is_told = |id: &ChunkId| *id == chunk || last.iter().any(|(route, _)| route.chunk == *id);
            self.resolve(self.core.participants().filter(|id| !is_told(id)), Some(commit)).await;
            return Ok(true);
        }
        if gateway.cluster().has(ClusterBug::LostCommitTakenForAborted) {
            gateway.cluster().history.borrow_mut().decide(transaction, None);
            return Ok(false);
        }
        for (_, write) in last {
            // After a rejection the commit record's chunk is asked to abort, and its answer counts.
            let _ = self.send(write).await;
        }
        Ok(self.end(true).await)
    }

    fn request(&mut self, PlannedChange { snapshot, change, .. }: &PlannedChange) -> ReplicaWrite {
        self.command.0 += 1;
        self.core.note_snapshot(snapshot.timestamp);
        let batch =
            if self.only.is_some() { self.core.only_batch(change.chunk) } else { self.core.next_intent(change.chunk) };
        let record_chunk = self.definition.map(|_| CATALOG).or(batch.record_chunk);
        let named = |row: SimRow| DeletedRows {
            time: row.added().time,
            hashes: Some(vec![row.number.into()]),
            ..Default::default()
        };
        ReplicaWrite {
            chunk: change.chunk,
            epoch: Epoch(0),
            transaction: self.id,
            resolved: self.gateway.resolved.borrow().clone(),
            batch_number: batch.number,
            command: self.command,
            snapshot: snapshot.timestamp,
            schema_version: snapshot.view.schema,
            mode: record_chunk.map_or(WriteMode::OnePhase, |record_chunk| WriteMode::Intent { record_chunk }),
            rows: Default::default(),
            deleted: change.deleted.map(named).map(Arc::new),
        }
    }

    /// Writes the commit record, and tells the client. An error leaves the outcome unknown.
    pub async fn decide(&self, commit: bool) -> Result<Option<Ts>, Rejection> {
        let (transaction, commit) = (self.id, commit && !self.has_failed);
        let end = if commit {
            self.core.end()
        } else {
            self.core.abort().map_or(CommitAction::Nothing, CommitAction::Decide)
        };
        let decide = async |chunk, max_read, participants, batch_count| {
            let decide =
                DecideTransaction { chunk, epoch: Epoch(0), transaction, commit, max_read, participants, batch_count };
            self.gateway.call_with_retries(chunk, async move |node, route| node.decide(route, decide).await).await
        };
        let outcome = match (end, self.only) {
            _ if self.definition.is_some() => {
                let definition = self.definition.filter(|_| commit);
                self.gateway.member.ask_meta(move |cluster| cluster.decide_in_catalog(transaction, definition)).await?
            }
            (CommitAction::Committed(commit), _) => Some(commit),
            (CommitAction::Decide(at), _) => decide(at.record_chunk, at.floor, at.participants, at.batches).await?,
            // R25: a rejected write may have a duplicate in flight. Only an abort record makes "not applied" sure.
            (CommitAction::Nothing, Some(chunk)) => decide(chunk, Ts(0), Vec::new(), 0).await?,
            (CommitAction::Nothing, None) => return Ok(None),
        };
        self.gateway.cluster().history.borrow_mut().tell(transaction, outcome);
        self.gateway.cluster().count(if outcome.is_some() { "commits" } else { "aborts" });
        Ok(outcome)
    }

    /// Decides, then tells the participants; true if the transaction is known to have committed.
    pub async fn end(self, commit: bool) -> bool {
        let Ok(outcome) = self.decide(commit).await else { return false };
        self.resolve(self.core.participants(), outcome).await;
        outcome.is_some()
    }

    /// Commits as a round does: the decision releases locks, and the next bundles carry the outcome (R65).
    pub async fn commit_as_round(self) -> Result<Option<Ts>, Rejection> {
        let (gateway, transaction) = (&self.gateway, self.id);
        let CommitAction::Decide(at) = self.core.end() else { return Ok(None) };
        let decide = DecideTransaction {
            chunk: at.record_chunk,
            epoch: Epoch(0),
            transaction,
            commit: true,
            max_read: at.floor,
            participants: at.participants,
            batch_count: at.batches,
        };
        let ask = async move |node: Rc<SimNode>, route| node.decide_and_release(route, decide).await;
        let outcome = gateway.call_with_retries(at.record_chunk, ask).await?;
        gateway.cluster().history.borrow_mut().tell(transaction, outcome);

        let mut unlogged = Vec::new();
        for chunk in self.core.participants().filter(|chunk| *chunk != at.record_chunk) {
            let is_logged = match outcome {
                Some(commit) => {
                    let carry =
                        async move |node: Rc<SimNode>, route| node.take_carried(route, transaction, commit).await;
                    let is_assumed = gateway.cluster().has(ClusterBug::CarriedOutcomeTakenForLogged);
                    gateway.member.ask(chunk, carry).await.is_ok_and(|is_logged| is_logged || is_assumed)
                }
                None => false,
            };
            if !is_logged {
                unlogged.push(chunk);
            }
        }
        self.resolve(unlogged.into_iter(), outcome).await;
        Ok(outcome)
    }

    async fn resolve(&self, chunks: impl Iterator<Item = ChunkId>, outcome: Option<Ts>) {
        let id = self.id;
        let tell = |chunk| {
            self.gateway.call_with_retries(chunk, async move |node, route| node.resolve(route, id, outcome).await)
        };
        let told = join_all(chunks.map(tell)).await;
        if told.iter().all(|told| matches!(told, Ok(()) | Err(Rejection::Dropping(_)))) {
            self.gateway.resolved.borrow_mut().open.retain(|open| *open != id.sequence);
        }
    }
}

impl Drop for SimTransaction {
    fn drop(&mut self) {
        self.gateway.running.borrow_mut().remove(&self.id);
    }
}
