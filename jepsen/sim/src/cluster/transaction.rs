//! A client's transaction, run around the product's coordinator core.

use std::rc::Rc;
use std::sync::Arc;

use futures::future::join_all;
use meridian_cluster::coordinator::{Coordinator, End};
use meridian_engine::DeletedRows;
use meridian_engine::replica::{Decide, Undo, Write, WriteMode};
use meridian_proto::{ChunkId, CommandId, Epoch, Refusal, TransactionId, Ts};

use super::gateway::{Gateway, Snapshot};
use super::history::Change;
use super::meta::CATALOG;
use super::node::Node;
use super::plant::Plant;
use super::service::Route;
use super::shared_sync::BufferedWrite;
use super::store::Row;

/// A statement on one chunk. Statements do not see their transaction's rows, so only inserts may follow one another on
/// a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Statement {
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

pub struct Transaction {
    gateway: Rc<Gateway>,
    id: TransactionId,
    core: Coordinator,
    /// The chunk of a transaction that is one write.
    only: Option<ChunkId>,
    /// The transaction's DDL, which puts its commit record in the catalog (R16).
    definition: Option<Row>,
    command: CommandId,
    has_failed: bool,
}

/// A statement that has read what it needs, and has not written yet.
pub struct Planned {
    snapshot: Snapshot,
    change: Change,
    grant: Option<u64>,
}

impl Gateway {
    pub fn begin(self: &Rc<Self>) -> Transaction {
        let (gateway, id, core) = (Rc::clone(self), self.next_identity(), Coordinator::default());
        self.running.borrow_mut().insert(id);
        Transaction { gateway, id, core, only: None, definition: None, command: CommandId(0), has_failed: false }
    }

    /// Runs a statement as a transaction of one phase; true if it is known to have committed.
    pub async fn execute(self: &Rc<Self>, chunk: ChunkId, statement: Statement) -> bool {
        let mut transaction = self.begin();
        transaction.only = (statement != Statement::InsertAndUndo).then_some(chunk);
        let is_done = transaction.run(chunk, statement).await.is_ok();
        transaction.end(is_done).await
    }
}

impl Transaction {
    /// Adds DDL. It must come before the first statement.
    pub fn define(&mut self) {
        let cluster = self.gateway.cluster();
        let row = Some(Row { number: cluster.serial() as u32, key: 0, is_violating: false });
        let change = Change { transaction: self.id, chunk: CATALOG, added: row, deleted: None };
        cluster.history.borrow_mut().changes.push(change);
        if cluster.has(Plant::TwoCommitPoints) {
            drop(cluster.decide_in_catalog(self.gateway.next_identity(), row));
        } else {
            self.definition = row;
        }
    }

    pub async fn run(&mut self, chunk: ChunkId, statement: Statement) -> Result<(), Refusal> {
        let planned = self.plan(chunk, statement).await?;
        let added = planned.change.added;
        self.write(planned).await?;
        if statement == Statement::InsertAndUndo {
            let (transaction, from, pieces) = (self.id, self.command, self.core.pieces_of(chunk));
            self.gateway.cluster().history.borrow_mut().changes.retain(|change| change.added != added);
            let undo = async move |node: Rc<Node>, route: Route| {
                node.serve(route, |of| of.replica.undo(&Undo { chunk, epoch: route.epoch, transaction, from, pieces }))
                    .await
            };
            self.gateway.insist(chunk, undo).await.inspect_err(|_| self.has_failed = true)?;
        }
        Ok(())
    }

    pub async fn plan(&self, chunk: ChunkId, statement: Statement) -> Result<Planned, Refusal> {
        let (gateway, id) = (&self.gateway, self.id);
        let (key, grant) = match statement {
            Statement::Upsert(key) => {
                (key, Some(gateway.insist(chunk, async move |node, route| node.lock(route, id, key).await).await?))
            }
            _ => (0, None),
        };
        // R21: the snapshot follows the lock, so that it sees the key's last owner.
        let snapshot = gateway.snapshot().await?;
        let deleted = match statement {
            Statement::Insert | Statement::InsertAndUndo => None,
            Statement::Update | Statement::Delete => gateway.read(&snapshot, chunk).await?.pop(),
            Statement::Upsert(_) => gateway.read_key(&snapshot, chunk, key).await?.pop(),
        };
        let (number, key) = (gateway.cluster().serial() as u32, deleted.map_or(key, |old| old.key));
        let added = (statement != Statement::Delete).then_some(Row {
            number,
            key,
            is_violating: !snapshot.view.is_enforcing(),
        });
        Ok(Planned { snapshot, change: Change { transaction: id, chunk, added, deleted }, grant })
    }

    pub async fn write(&mut self, planned: Planned) -> Result<(), Refusal> {
        let write = self.buffer(planned);
        self.send(write).await
    }

    fn buffer(&mut self, planned: Planned) -> BufferedWrite {
        let write = BufferedWrite { write: self.request(&planned), row: planned.change.added, grant: planned.grant };
        self.gateway.cluster().history.borrow_mut().changes.push(planned.change);
        write
    }

    async fn send(&mut self, BufferedWrite { mut write, row, grant }: BufferedWrite) -> Result<(), Refusal> {
        let (cluster, chunk) = (self.gateway.cluster(), write.chunk);
        let send = |write: Write| async move |node: Rc<Node>, route| node.write(route, write, row, grant).await;
        if self.only.is_some() && cluster.has(Plant::RepeatUnderNewIdentity) {
            let answer = self.gateway.member.ask(chunk, send(write.clone())).await;
            if matches!(answer, Err(Refusal::OutcomeUnknown(_))) {
                write.transaction = self.gateway.next_identity();
            }
        }
        match self.gateway.insist(chunk, send(write)).await {
            Ok((Some(commit), _)) if self.only.is_some() => self.core.committed_at_once(commit),
            Ok(_) if cluster.has(Plant::CommitBeforeLastStage) => self.core.staged(Ts(0)),
            Ok((_, max_read)) => self.core.staged(max_read),
            Err(refusal) => {
                matches!(refusal, Refusal::Conflict(_)).then(|| cluster.count("conflicts"));
                self.has_failed = true;
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// Commits with the gateway's buffered writes (R49). Writes to the commit record's node carry the request (R47).
    pub async fn commit_buffered(mut self, planned: Vec<Planned>) -> Result<bool, Refusal> {
        let (gateway, transaction) = (Rc::clone(&self.gateway), self.id);
        let buffered: Vec<_> = planned.into_iter().map(|planned| self.buffer(planned)).collect();
        let Some(holder) = self.core.abort().map(|decide| decide.holder) else { return Ok(false) };
        let (node, holder) = gateway.member.route(holder)?;
        let mut last = Vec::new();
        for write in buffered {
            match gateway.member.route(write.write.chunk)? {
                (primary, route) if primary == node => last.push((route, write)),
                _ => self.send(write).await?,
            }
        }
        let End::Decide(at) = self.core.end_with(last.len()) else { return Ok(false) };
        let (Route { chunk, epoch, .. }, participants, writes) = (holder, at.participants, last.clone());
        let decide =
            Decide { chunk, epoch, transaction, commit: true, max_read: at.floor, participants, pieces: at.pieces };
        let call = async move |node: Rc<Node>| node.write_and_decide(writes, holder, decide).await;
        if let Ok(commit) = gateway.member.ask_node(node, call).await {
            gateway.cluster().history.borrow_mut().tell(transaction, Some(commit));
            let is_told = |id: &ChunkId| *id == chunk || last.iter().any(|(route, _)| route.chunk == *id);
            self.resolve(self.core.participants().filter(|id| !is_told(id)), Some(commit)).await;
            return Ok(true);
        }
        if gateway.cluster().has(Plant::LostCommitTakenForAborted) {
            gateway.cluster().history.borrow_mut().decide(transaction, None);
            return Ok(false);
        }
        for (_, write) in last {
            // After a rejection the commit record's chunk is asked to abort, and its answer counts.
            let _ = self.send(write).await;
        }
        Ok(self.end(true).await)
    }

    fn request(&mut self, Planned { snapshot, change, .. }: &Planned) -> Write {
        self.command.0 += 1;
        self.core.note_snapshot(snapshot.timestamp);
        let piece = if self.only.is_some() { self.core.only(change.chunk) } else { self.core.stage(change.chunk) };
        let holder = self.definition.map(|_| CATALOG).or(piece.holder);
        let named = |row: Row| DeletedRows {
            time: row.added().time,
            hashes: Some(vec![row.number.into()]),
            ..Default::default()
        };
        Write {
            chunk: change.chunk,
            epoch: Epoch(0),
            transaction: self.id,
            settled: self.gateway.settled.borrow().clone(),
            piece: piece.number,
            command: self.command,
            snapshot: snapshot.timestamp,
            schema_version: snapshot.view.schema,
            mode: holder.map_or(WriteMode::OnePhase, |holder| WriteMode::Stage { holder }),
            rows: Default::default(),
            deleted: change.deleted.map(named).map(Arc::new),
        }
    }

    /// Writes the commit record, and tells the client. An error leaves the outcome unknown.
    pub async fn decide(&self, commit: bool) -> Result<Option<Ts>, Refusal> {
        let (transaction, commit) = (self.id, commit && !self.has_failed);
        let end = if commit { self.core.end() } else { self.core.abort().map_or(End::Nothing, End::Decide) };
        let decide = async |chunk, max_read, participants, pieces| {
            let decide = Decide { chunk, epoch: Epoch(0), transaction, commit, max_read, participants, pieces };
            self.gateway.insist(chunk, async move |node, route| node.decide(route, decide).await).await
        };
        let outcome = match (end, self.only) {
            _ if self.definition.is_some() => {
                let definition = self.definition.filter(|_| commit);
                self.gateway.member.ask_meta(move |cluster| cluster.decide_in_catalog(transaction, definition)).await?
            }
            (End::Committed(commit), _) => Some(commit),
            (End::Decide(at), _) => decide(at.holder, at.floor, at.participants, at.pieces).await?,
            // R25: a rejected write may have a duplicate in flight. Only an abort record makes "not applied" sure.
            (End::Nothing, Some(chunk)) => decide(chunk, Ts(0), Vec::new(), 0).await?,
            (End::Nothing, None) => return Ok(None),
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

    async fn resolve(&self, chunks: impl Iterator<Item = ChunkId>, outcome: Option<Ts>) {
        let id = self.id;
        let tell = |chunk| self.gateway.insist(chunk, async move |node, route| node.resolve(route, id, outcome).await);
        let told = join_all(chunks.map(tell)).await;
        if told.iter().all(|told| matches!(told, Ok(()) | Err(Refusal::Dropping(_)))) {
            self.gateway.settled.borrow_mut().open.retain(|open| *open != id.sequence);
        }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.gateway.running.borrow_mut().remove(&self.id);
    }
}
