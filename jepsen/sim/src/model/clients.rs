//! The clients of a model run. They call the primary as a data node does for a gateway's statements.

use std::rc::Rc;
use std::sync::Arc;

use meridian_engine::pace::executor;
use meridian_engine::{
    Answered, Decide, Decision, DeletedRows, Fact, Resolve, Scan, Settled, SortColumn, SortedScan, Undo, Want, Write,
    WriteMode,
};
use meridian_proto::rows::encode_rows;
use meridian_proto::{ChunkId, CommandId, ProducerId, Refusal, Sequence, TransactionId, Ts};

use super::counts::{Change, Found, Read};
use super::table::{Definition, Row};
use super::world::{Activity, CHUNK, ELSEWHERE, HISTORY_MIN, Open, Replica, Snapshot, World, refused};

/// A transaction, as its gateway knows it.
struct Transaction {
    id: TransactionId,
    mode: WriteMode,
    definition: Definition,
    command: CommandId,
    pieces: u32,
    max_read: Ts,
    /// The first command after the savepoint, and the number of changes before it.
    savepoint: Option<(CommandId, usize)>,
}

impl World {
    /// Runs one transaction of a single statement, or of several with an end that may come from another chunk.
    pub async fn transact(&self, primary: &Replica) -> Result<(), String> {
        let id = TransactionId { producer: ProducerId(1), sequence: Sequence(self.timestamp().0) };
        let holder = if self.one_in(4) { ELSEWHERE } else { CHUNK };
        let is_single = holder == CHUNK && self.one_in(2);
        let mode = if is_single { WriteMode::OnePhase } else { WriteMode::Stage { holder } };
        let (definition, command) = (self.definition.get(), CommandId(0));
        let mut transaction =
            Transaction { id, mode, definition, command, pieces: 0, max_read: Ts(0), savepoint: None };
        self.open.borrow_mut().insert(id, Open { holder, changes: Vec::new() });
        let repeatable = self.one_in(3).then(|| self.snapshot());
        for _ in 0..if is_single { 1 } else { 1 + self.random(5) } {
            self.use_savepoint(primary, &mut transaction).await?;
            self.run_statement(primary, &mut transaction, repeatable.unwrap_or_else(|| self.snapshot())).await?;
            transaction.command.0 += 1;
            self.dawdle().await;
        }
        if transaction.pieces == 0 || is_single {
            self.end(id, None);
            return Ok(());
        }
        self.finish(primary, &transaction, holder).await.map_err(refused)
    }

    async fn use_savepoint(&self, primary: &Replica, transaction: &mut Transaction) -> Result<(), String> {
        let id = transaction.id;
        match transaction.savepoint {
            Some((from, kept)) if self.one_in(3) => {
                let undo =
                    Undo { chunk: CHUNK, epoch: self.epoch(), transaction: id, from, pieces: transaction.pieces };
                primary.undo(undo).await.map_err(refused)?;
                self.with_changes(id, |changes| changes.truncate(kept));
                self.count(Activity::RollbackToSavepoint);
            }
            _ if self.one_in(3) => {
                transaction.savepoint = Some((transaction.command, self.with_changes(id, |changes| changes.len())));
            }
            _ => {}
        }
        Ok(())
    }

    /// Reads the table, and changes the rows that a condition picks.
    async fn run_statement(
        &self,
        primary: &Replica,
        transaction: &mut Transaction,
        snapshot: Snapshot,
    ) -> Result<(), String> {
        let own = Some((transaction.id, transaction.command));
        let Some(rows) = self.read(primary, snapshot, own).await? else { return Ok(()) };
        let (change, deleted) = self.pick_change(transaction.definition, rows);
        if self.one_in(3) {
            self.dawdle().await;
        }
        if deleted.is_some() {
            self.log_outcomes(primary, snapshot.ts).await?;
        }
        let write = Write {
            chunk: CHUNK,
            epoch: self.epoch(),
            transaction: transaction.id,
            settled: Settled::default(),
            piece: transaction.pieces,
            command: transaction.command,
            snapshot: snapshot.ts,
            schema_version: transaction.definition.schema().version,
            mode: transaction.mode,
            rows: encode_rows(&transaction.definition.batch(&change.added)).map_err(|error| error.to_string())?,
            deleted: deleted.map(Arc::new),
        };
        // The change is noted before it is sent, since the power may fail at any moment.
        self.with_changes(transaction.id, |changes| changes.push(change));
        match primary.write(write).await {
            Ok(written) if written.commit.is_some() => self.end(transaction.id, written.commit),
            Ok(written) => {
                transaction.pieces += 1;
                transaction.max_read = transaction.max_read.max(written.max_read).max(snapshot.ts);
            }
            Err(Refusal::Conflict(_)) => {
                self.with_changes(transaction.id, Vec::pop);
                self.count(Activity::Conflict);
            }
            Err(refusal) => return Err(refused(refusal)),
        }
        Ok(())
    }

    /// An INSERT, a DELETE, an UPDATE that may change nothing, or the removal of a range of times.
    fn pick_change(&self, definition: Definition, mut rows: Vec<Row>) -> (Change, Option<DeletedRows>) {
        let like = self.random_row(definition);
        let kind = self.random(12);
        let by = if kind == 0 { 0 } else { self.random(5) };
        rows.retain(|row| match by {
            0 => row.time == like.time,
            1 | 2 => row.device == like.device,
            3 => row.value == like.value && row.device == like.device,
            _ => row.extra == like.extra,
        });
        let added = match kind {
            0 => {
                let range = DeletedRows { time: Some((like.time, like.time)), hashes: None };
                return (Change { removed: rows, added: Vec::new() }, Some(range));
            }
            _ if kind <= 4 || rows.is_empty() => {
                let added = (0..=self.random(8)).map(|_| self.random_row(definition)).collect();
                return (Change { removed: Vec::new(), added }, None);
            }
            5 => Vec::new(),
            6..=8 => rows.clone(),
            9 => rows.iter().map(|row| Row { extra: like.extra, ..*row }).collect(),
            _ => rows.iter().map(|row| Row { value: like.value, ..*row }).collect(),
        };
        let deleted = definition.deletion(&rows);
        (Change { removed: rows, added }, Some(deleted))
    }

    fn random_row(&self, definition: Definition) -> Row {
        let any = || self.random(self.distinct) as i64;
        Row { time: any(), device: any() as u8, value: any(), extra: self.one_in(2).then(|| (definition, any())) }
    }

    /// R19: the commits that a statement has seen are logged before its deletion.
    async fn log_outcomes(&self, primary: &Replica, snapshot: Ts) -> Result<(), String> {
        let stages = match primary.begin_read(CHUNK, self.epoch(), snapshot).await {
            Err(Refusal::Snapshot { .. }) => return Ok(()),
            stages => stages.map_err(refused)?,
        };
        for (transaction, commit) in self.commits_of(&stages).into_iter().filter(|(_, commit)| *commit <= snapshot) {
            self.resolve(primary, transaction, Some(commit)).await.map_err(refused)?;
        }
        Ok(())
    }

    async fn finish(&self, primary: &Replica, transaction: &Transaction, holder: ChunkId) -> Result<(), Refusal> {
        let (id, commits) = (transaction.id, !self.one_in(6));
        let commit = if holder == ELSEWHERE {
            let commit = commits.then(|| self.timestamp());
            self.decided_elsewhere.borrow_mut().insert(id, commit);
            self.dawdle().await;
            self.resolve(primary, id, commit).await?;
            commit
        } else {
            self.decide(primary, id, commits.then_some((transaction.max_read, transaction.pieces))).await?
        };
        self.end(id, commit);
        Ok(())
    }

    /// Asks the chunk for a commit above a timestamp with this number of pieces, or else for an abort. Returns the
    /// transaction's commit timestamp.
    pub async fn decide(
        &self,
        primary: &Replica,
        transaction: TransactionId,
        commit: Option<(Ts, u32)>,
    ) -> Result<Option<Ts>, Refusal> {
        let ((max_read, pieces), commit) = (commit.unwrap_or_default(), commit.is_some());
        let (epoch, participants) = (self.epoch(), vec![CHUNK]);
        let decide = Decide { chunk: CHUNK, epoch, transaction, commit, max_read, participants, pieces };
        Ok(match primary.decide(decide).await? {
            Decision::Committed(commit) => Some(commit),
            Decision::Aborted => None,
        })
    }

    pub async fn resolve(
        &self,
        primary: &Replica,
        transaction: TransactionId,
        commit: Option<Ts>,
    ) -> Result<(), Refusal> {
        primary.resolve(Resolve { chunk: CHUNK, epoch: self.epoch(), transaction, commit }).await
    }

    /// Reads all rows, in one of the ways that a shard has, for the model to judge. `None`: the snapshot has ended.
    pub async fn read(
        &self,
        primary: &Replica,
        snapshot: Snapshot,
        own: Option<(TransactionId, CommandId)>,
    ) -> Result<Option<Vec<Row>>, String> {
        match self.try_read(primary, snapshot.ts, own).await {
            Ok(rows) => Ok(Some(rows)),
            Err(Refusal::Snapshot { .. }) if self.forces_purges || executor::now() - snapshot.taken >= HISTORY_MIN => {
                self.count(Activity::EndedSnapshot);
                Ok(None)
            }
            Err(refusal) => Err(refused(refusal)),
        }
    }

    async fn try_read(
        &self,
        primary: &Replica,
        snapshot: Ts,
        own: Option<(TransactionId, CommandId)>,
    ) -> Result<Vec<Row>, Refusal> {
        let epoch = self.epoch();
        let resolved = self.commits_of(&primary.begin_read(CHUNK, epoch, snapshot).await?);
        let (columns, bounds, any_of) = (vec![0, 1, 2, 3], Vec::new(), Vec::new());
        let scan = Scan { chunk: CHUNK, epoch, snapshot, columns, bounds, any_of, own, resolved, batch_rows: 16 };
        let own = own.map(|(id, _)| self.with_changes(id, |changes| changes.clone())).unwrap_or_default();
        if self.one_in(4) {
            let (definition, found) = (self.definition.get(), Found::Count(count(primary, scan.clone()).await?));
            self.model.borrow_mut().note(Read { snapshot, definition, own: own.clone(), found });
        }
        let (definition, rows) = self.scan(primary, scan).await?;
        self.model.borrow_mut().note(Read { snapshot, definition, own, found: Found::Rows(rows.clone()) });
        self.count(Activity::Read);
        Ok(rows)
    }

    /// The rows, and the definition that they came in. Some readers stall with their sources fixed.
    async fn scan(&self, primary: &Replica, scan: Scan) -> Result<(Definition, Vec<Row>), Refusal> {
        let mut stream = primary.scan(scan.clone())?;
        let order = vec![SortColumn { column: 0, descending: self.one_in(2), nulls_first: false }];
        let by_time = SortedScan { scans: vec![scan], order, predicates: Rc::default() };
        let mut sorted = self.one_in(4).then(|| primary.scan_sorted(by_time)).transpose()?;
        let (definition, mut rows) = (Definition::named(stream.schema().field(3).name()), Vec::new());
        loop {
            if self.one_in(12) {
                self.dawdle().await;
            }
            let next = if let Some(sorted) = &mut sorted { sorted.next().await } else { stream.next().await };
            let Some(batch) = next else { return Ok((definition, rows)) };
            rows.extend(definition.rows(&batch?));
        }
    }

    /// R12: the commits that the holder of these stages tells a reader.
    fn commits_of(&self, stages: &[(TransactionId, ChunkId)]) -> Vec<(TransactionId, Ts)> {
        let decided = self.decided_elsewhere.borrow();
        stages.iter().filter_map(|(id, _)| Some((*id, (*decided.get(id)?)?))).collect()
    }

    fn with_changes<T>(&self, id: TransactionId, use_them: impl FnOnce(&mut Vec<Change>) -> T) -> T {
        use_them(&mut self.open.borrow_mut().get_mut(&id).expect("the transaction is open").changes)
    }
}

/// The number of rows, from footers where they answer (R30).
async fn count(primary: &Replica, scan: Scan) -> Result<u64, Refusal> {
    let (mut stream, mut count) = (primary.scan_for(scan, Want::Facts(vec![Fact::Rows]))?, 0);
    while let Some(batch) = stream.next().await {
        count += batch?.num_rows() as u64;
    }
    for answer in stream.take_facts().expect("facts were asked for").answers() {
        if let Answered::Count(rows) = answer {
            count += rows;
        }
    }
    Ok(count)
}
