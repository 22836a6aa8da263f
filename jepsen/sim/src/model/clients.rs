//! The clients of a model run. They call the primary as a data node does for a gateway's statements.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::Scalar;
use meridian_cluster::twins::Twins;
use meridian_engine::pace::executor;
use meridian_engine::shard::PointFilter;
use meridian_engine::{
    Answer, Answered, Decide, Decision, DeletedRows, Fact, Question, Resolve, Scan, Settled, SortColumn, SortedScan,
    Undo, Want, Write, WriteMode,
};
use meridian_proto::rows::encode_rows;
use meridian_proto::sqlstate::CANNOT_CONNECT_NOW;
use meridian_proto::{ChunkId, CommandId, Refusal, TransactionId, Ts};

use super::counts::{Change, Found, Read};
use super::table::{Definition, Row, Wanted};
use super::world::{Activity, ELSEWHERE, HISTORY_MIN, Open, Replica, Snapshot, StatementBug, World, refused};

/// A transaction, as its gateway knows it.
struct Transaction {
    id: TransactionId,
    mode: WriteMode,
    definition: Definition,
    command: CommandId,
    max_read: Ts,
    /// The first command after the savepoint, and the number of changes before it.
    savepoint: Option<(CommandId, usize)>,
}

/// One write of a statement.
struct Piece {
    command: CommandId,
    /// The statement's intent, by which the model counts.
    change: Change,
    deleted: Option<DeletedRows>,
    /// Duplicate rows that are written again. The model knows nothing of them.
    spared: Vec<Row>,
}

impl World {
    /// Runs one transaction on these chunks: a single statement, or several with an end that may come from elsewhere.
    pub async fn transact(&self, primary: &Replica, chunks: &[ChunkId]) -> Result<(), String> {
        let (id, mut chunk) = (self.new_transaction(), self.pick(chunks));
        let holder = if self.one_in(4) { ELSEWHERE } else { chunk };
        let is_single = holder == chunk && self.one_in(2);
        let mode = if is_single { WriteMode::OnePhase } else { WriteMode::Stage { holder } };
        let (definition, command) = (self.definition.get(), CommandId(0));
        let mut transaction = Transaction { id, mode, definition, command, max_read: Ts(0), savepoint: None };
        self.open
            .borrow_mut()
            .insert(id, Open { holder, changes: Vec::new(), pieces: BTreeMap::new(), is_ending: false });
        let repeatable = self.one_in(3).then(|| self.snapshot());
        for _ in 0..if is_single { 1 } else { 1 + self.random(5) } {
            self.use_savepoint(primary, &mut transaction).await?;
            self.run_statement(primary, chunk, &mut transaction, repeatable.unwrap_or_else(|| self.snapshot())).await?;
            transaction.command.0 += 1;
            chunk = self.pick(chunks);
            self.dawdle().await;
        }
        if is_single || self.pieces_of(id).is_empty() {
            self.end(id, None);
            return Ok(());
        }
        if holder != ELSEWHERE && self.one_in(3) {
            return self.commit_with_inserts(primary, chunks, &transaction).await;
        }
        if self.backups.is_some() {
            self.with_open(id, |open| open.is_ending = true);
            executor::sleep(Duration::from_millis(self.random(100))).await;
        }
        self.finish(primary, id, (!self.one_in(6)).then_some(transaction.max_read)).await.map_err(refused)
    }

    /// R47: a last row for each chunk travels with the request to commit.
    async fn commit_with_inserts(
        &self,
        primary: &Replica,
        chunks: &[ChunkId],
        transaction: &Transaction,
    ) -> Result<(), String> {
        let snapshot = self.snapshot();
        let insert = |chunk| {
            let change = Change { chunk, removed: Vec::new(), added: vec![self.random_row(transaction.definition)] };
            let piece = Piece { command: transaction.command, change, deleted: None, spared: Vec::new() };
            self.request(transaction, snapshot, piece)
        };
        let writes = chunks.iter().copied().map(insert).collect::<Result<_, _>>()?;
        self.dawdle().await;
        let floor = self.write_and_decide(primary, writes, snapshot.ts).await.map_err(refused)?;
        self.finish(primary, transaction.id, Some(floor)).await.map_err(refused)
    }

    async fn use_savepoint(&self, primary: &Replica, transaction: &mut Transaction) -> Result<(), String> {
        let id = transaction.id;
        match transaction.savepoint {
            Some((from, kept)) if self.one_in(3) => {
                for (chunk, pieces) in self.pieces_of(id) {
                    let undo = Undo { chunk, epoch: self.epoch(), transaction: id, from, pieces };
                    primary.undo(undo).await.map_err(refused)?;
                }
                self.with_open(id, |open| open.changes.truncate(kept));
                self.count(Activity::RollbackToSavepoint);
            }
            _ if self.one_in(3) => {
                transaction.savepoint = Some((transaction.command, self.with_open(id, |open| open.changes.len())));
            }
            _ => {}
        }
        Ok(())
    }

    /// Reads the table, and changes the rows that a condition picks.
    async fn run_statement(
        &self,
        primary: &Replica,
        chunk: ChunkId,
        transaction: &mut Transaction,
        snapshot: Snapshot,
    ) -> Result<(), String> {
        let own = Some((transaction.id, transaction.command));
        let Some(rows) = self.read(primary, chunk, snapshot, own).await? else { return Ok(()) };
        let (change, deleted) = self.pick_change(chunk, transaction.definition, rows.clone());
        if self.one_in(3) {
            self.dawdle().await;
        }
        if transaction.mode != WriteMode::OnePhase && !change.removed.is_empty() && self.one_in(3) {
            return self.change_with_trigger(primary, transaction, snapshot, rows, change).await;
        }
        let piece = Piece { command: transaction.command, change, deleted, spared: Vec::new() };
        self.send(primary, transaction, snapshot, piece).await.map(drop)
    }

    /// R19: between the read of `seen` and the change, a trigger copies chosen rows, deletes others, and may skip some.
    async fn change_with_trigger(
        &self,
        primary: &Replica,
        transaction: &mut Transaction,
        snapshot: Snapshot,
        mut seen: Vec<Row>,
        change: Change,
    ) -> Result<(), String> {
        let Change { chunk, removed: mut chosen, mut added } = change;
        let (definition, mut read) = (transaction.definition, transaction.command);
        let piece = |command, removed: Vec<Row>, added| {
            let deleted = (!removed.is_empty()).then(|| definition.deletion(&removed));
            Piece { command, change: Change { chunk, removed, added }, deleted, spared: Vec::new() }
        };
        // One of the new rows equals the rows that the trigger deletes.
        let other = seen.iter().copied().find(|row| !chosen.contains(row));
        added.extend(other);
        let others = seen.iter().copied().filter(|row| Some(*row) == other).collect();
        let trigger = piece(CommandId(read.0 + 1), others, vec![self.pick(&chosen)]);
        let last = CommandId(read.0 + 2);
        transaction.command = last;
        if !self.send(primary, transaction, snapshot, trigger).await? {
            return Ok(());
        }
        if self.one_in(2) {
            chosen.retain(|_| self.one_in(2));
        }
        if self.one_in(3) {
            let counted = self.read(primary, chunk, snapshot, Some((transaction.id, last))).await?;
            let Some(counted) = counted else { return Ok(()) };
            (seen, read) = (counted, last);
        }
        let mut twins = Twins::default();
        twins.note_picked(&definition.hashes(&chosen));
        let is_spared = twins.spared(&definition.hashes(&seen));
        let spared = is_spared.values().set_indices().map(|row| seen[row]).collect();
        let (mut tombstone, mut rows) =
            (piece(read, chosen, Vec::new()), Piece { spared, ..piece(last, Vec::new(), added) });
        match self.statement_bug {
            Some(StatementBug::LateTombstone) => tombstone.command = last,
            Some(StatementBug::EarlyRows) => rows.command = read,
            Some(StatementBug::TwinsForgotten) => rows.spared.clear(),
            Some(StatementBug::AllColumnsKept) | None => {}
        }
        self.dawdle().await;
        if self.send(primary, transaction, snapshot, tombstone).await? {
            self.count(if rows.spared.is_empty() { Activity::UnseenTwin } else { Activity::SparedTwin });
            self.send(primary, transaction, snapshot, rows).await?;
        }
        Ok(())
    }

    /// Returns false if the write batch has met a conflict.
    async fn send(
        &self,
        primary: &Replica,
        transaction: &mut Transaction,
        snapshot: Snapshot,
        piece: Piece,
    ) -> Result<bool, String> {
        let (write, change) = self.request(transaction, snapshot, piece)?;
        let (chunk, kept_columns) = (change.chunk, self.kept_columns(&change));
        if primary.lacks_outcomes_for(&write) {
            self.log_outcomes(primary, chunk, snapshot.ts).await.map_err(refused)?;
        }
        // The change is noted before it is sent, since the power may fail at any moment.
        self.with_open(transaction.id, |open| open.changes.push(change));
        let written = async {
            primary.wait_for_room(&write).await?;
            primary.append_now(&write, &kept_columns)?.acknowledged().await
        };
        match written.await {
            Ok(written) if written.commit.is_some() => self.end(transaction.id, written.commit),
            Ok(written) => {
                self.with_open(transaction.id, |open| *open.pieces.entry(chunk).or_default() += 1);
                transaction.max_read = transaction.max_read.max(written.max_read).max(snapshot.ts);
            }
            Err(Refusal::Conflict(_)) => {
                self.with_open(transaction.id, |open| open.changes.pop());
                self.count(Activity::Conflict);
                return Ok(false);
            }
            Err(refusal) => return Err(refused(refusal)),
        }
        Ok(true)
    }

    fn request(&self, transaction: &Transaction, snapshot: Snapshot, piece: Piece) -> Result<(Write, Change), String> {
        let Piece { command, change, deleted, spared } = piece;
        let (chunk, rows) = (change.chunk, [&change.added[..], &spared[..]].concat());
        let write = Write {
            chunk,
            epoch: self.epoch(),
            transaction: transaction.id,
            settled: Settled::default(),
            piece: self.pieces_of(transaction.id).get(&chunk).copied().unwrap_or(0),
            command,
            snapshot: snapshot.ts,
            schema_version: transaction.definition.schema().version,
            mode: transaction.mode,
            rows: encode_rows(&transaction.definition.batch(&rows)).map_err(|error| error.to_string())?,
            deleted: deleted.map(Arc::new),
        };
        Ok((write, change))
    }

    /// An INSERT, a DELETE, an UPDATE that may change nothing, or the removal of a range of times.
    fn pick_change(&self, chunk: ChunkId, definition: Definition, mut rows: Vec<Row>) -> (Change, Option<DeletedRows>) {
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
                let range = DeletedRows { time: Some((like.time, like.time)), hashes: None, ..Default::default() };
                return (Change { chunk, removed: rows, added: Vec::new() }, Some(range));
            }
            _ if kind <= 4 || rows.is_empty() => {
                let added = (0..=self.random(8)).map(|_| self.random_row(definition)).collect();
                return (Change { chunk, removed: Vec::new(), added }, None);
            }
            5 => Vec::new(),
            6..=8 => rows.clone(),
            9 => rows.iter().map(|row| Row { extra: like.extra, ..*row }).collect(),
            _ => rows.iter().map(|row| Row { value: like.value, ..*row }).collect(),
        };
        let deleted = definition.deletion(&rows);
        (Change { chunk, removed: rows, added }, Some(deleted))
    }

    fn random_row(&self, definition: Definition) -> Row {
        let any = || self.random(self.distinct) as i64;
        Row { time: any(), device: any() as u8, value: any(), extra: definition.extra_of(self.one_in(2).then(any)) }
    }

    /// R19: the commits that a statement has seen are logged before its tombstone.
    async fn log_outcomes(&self, primary: &Replica, chunk: ChunkId, snapshot: Ts) -> Result<(), Refusal> {
        let stages = match primary.begin_read(chunk, self.epoch(), snapshot).await {
            Err(Refusal::Snapshot { .. }) => return Ok(()),
            stages => stages?,
        };
        for (transaction, commit) in self.commits_of(primary, &stages, Ts(0)).await? {
            if commit <= snapshot {
                primary.resolve(Resolve { chunk, epoch: self.epoch(), transaction, commit: Some(commit) }).await?;
            }
        }
        Ok(())
    }

    /// Writes the commit record: a commit above a timestamp, or else an abort. Then the other chunks resolve by it.
    pub async fn finish(
        &self,
        primary: &Replica,
        transaction: TransactionId,
        above: Option<Ts>,
    ) -> Result<(), Refusal> {
        let (holder, pieces) = (self.with_open(transaction, |open| open.holder), self.pieces_of(transaction));
        let epoch = self.epoch();
        let commit = if holder == ELSEWHERE {
            *self.decided_elsewhere.borrow_mut().entry(transaction).or_insert_with(|| above.map(|_| self.timestamp()))
        } else {
            let (commit, max_read, participants) = (above.is_some(), above.unwrap_or_default(), self.chunks.clone());
            let pieces = pieces.get(&holder).copied().unwrap_or(0);
            let decide = Decide { chunk: holder, epoch, transaction, commit, max_read, participants, pieces };
            match primary.decide(decide).await? {
                Decision::Committed(commit) => Some(commit),
                Decision::Aborted => None,
            }
        };
        // An aborted transaction may have a write intent whose acknowledgement was lost.
        let is_told = |chunk: &ChunkId| *chunk != holder && (commit.is_none() || pieces.contains_key(chunk));
        for chunk in self.chunks.iter().copied().filter(is_told) {
            self.dawdle().await;
            primary.start_resolve(Resolve { chunk, epoch, transaction, commit }, commit.is_some())?.await?;
        }
        self.end(transaction, commit);
        Ok(())
    }

    /// Reads all rows, in one of the ways that a shard has, for the model to judge. `None`: the snapshot has ended.
    pub async fn read(
        &self,
        primary: &Replica,
        chunk: ChunkId,
        snapshot: Snapshot,
        own: Option<(TransactionId, CommandId)>,
    ) -> Result<Option<Vec<Row>>, String> {
        match self.try_read(primary, chunk, snapshot.ts, own).await {
            Ok(rows) => Ok(Some(rows)),
            Err(Refusal::Snapshot { .. }) if self.forces_purges || executor::now() - snapshot.taken >= HISTORY_MIN => {
                self.count(Activity::EndedSnapshot);
                Ok(None)
            }
            Err(refusal) if self.tier.is_some() && refusal.sqlstate() == CANNOT_CONNECT_NOW => {
                self.count(Activity::ReadDuringOutage);
                Ok(None)
            }
            Err(refusal) => Err(refused(refusal)),
        }
    }

    async fn try_read(
        &self,
        primary: &Replica,
        chunk: ChunkId,
        snapshot: Ts,
        own: Option<(TransactionId, CommandId)>,
    ) -> Result<Vec<Row>, Refusal> {
        let (epoch, columns, (bounds, any_of, resolved)) = (self.epoch(), vec![0, 1, 2, 3], Default::default());
        let scan = Scan { chunk, epoch, snapshot, columns, bounds, any_of, own, resolved, batch_rows: 16 };
        let own = own.map(|(id, _)| self.with_open(id, |open| open.changes.clone())).unwrap_or_default();
        if self.one_in(3) {
            self.read_point(primary, scan.clone(), own.clone()).await?;
        }
        let scan = self.begin_scan(primary, scan, None).await?;
        if self.one_in(4) {
            let (definition, found) = (self.definition.get(), Found::Count(count(primary, scan.clone()).await?));
            self.model.borrow_mut().note(Read {
                chunk,
                snapshot,
                definition,
                own: own.clone(),
                wanted: Wanted::default(),
                found,
            });
        }
        let look = async |wanted: Wanted| {
            let (bounds, any_of) = wanted.bounds();
            let (definition, rows) = self.scan(primary, Scan { bounds, any_of, ..scan.clone() }).await?;
            let (own, found) = (own.clone(), Found::Rows(rows.clone()));
            self.model.borrow_mut().note(Read { chunk, snapshot, definition, own, wanted, found });
            Ok::<_, Refusal>(rows)
        };
        if self.one_in(2) {
            self.search_keys(primary, &scan, &own).await?;
        }
        // Look-ups come first, since a whole scan leaves them no tombstone to match.
        for _ in 0..self.random(3) {
            look(self.random_wanted()).await?;
        }
        let rows = look(Wanted::default()).await?;
        self.count(Activity::Read);
        Ok(rows)
    }

    /// R48: reads the rows with one value, past the unresolved writes of other values.
    async fn read_point(&self, primary: &Replica, scan: Scan, own: Vec<Change>) -> Result<(), Refusal> {
        let (definition, position) = (self.definition.get(), self.random(3) as usize);
        let (like, chunk, snapshot) = (self.random_row(definition), scan.chunk, scan.snapshot);
        let values = vec![(position, Scalar::new(Arc::clone(definition.batch(&[like]).column(position))))];
        let filter = PointFilter { schema_version: definition.schema().version, values };
        let wanted = Wanted(vec![(position, vec![like.lasting_values()[position]])]);
        let scan = self.begin_scan(primary, Scan { bounds: wanted.bounds().0, ..scan }, Some(&filter)).await?;
        let (definition, rows) = self.scan(primary, scan).await?;
        self.model.borrow_mut().note(Read { chunk, snapshot, definition, own, wanted, found: Found::Rows(rows) });
        Ok(())
    }

    /// Gives a scan the commits that its chunk has not applied yet.
    async fn begin_scan(&self, primary: &Replica, scan: Scan, filter: Option<&PointFilter>) -> Result<Scan, Refusal> {
        let intents = primary.begin_scan(scan.chunk, scan.epoch, scan.snapshot, filter).await?;
        if !intents.committed.is_empty() {
            self.count(Activity::DeferredOutcomeRead);
        }
        let heard = self.commits_of(primary, &intents.in_doubt, scan.snapshot).await?;
        Ok(Scan { resolved: [intents.committed, heard].concat(), ..scan })
    }

    fn random_wanted(&self) -> Wanted {
        let values = || (0..1 + self.random(5) / 3).map(|_| self.random(self.distinct + 1) as i64).collect();
        let first = self.random(4) as usize;
        Wanted((0..4).filter(|column| *column == first || self.one_in(4)).map(|column| (column, values())).collect())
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
            let Some(batch) = next else { break };
            rows.extend(definition.rows(&batch?));
        }
        if stream.statistics().segments_tiered > 0 {
            self.count(Activity::TieredRead);
        }
        if stream.statistics().row_groups_filtered > 0 {
            self.count(Activity::FilteredRowGroup);
        }
        Ok((definition, rows))
    }

    /// R12: the commits of these write intents, as a reader learns them from their commit records.
    pub async fn commits_of(
        &self,
        primary: &Replica,
        stages: &[(TransactionId, ChunkId)],
        snapshot: Ts,
    ) -> Result<Vec<(TransactionId, Ts)>, Refusal> {
        let mut commits = Vec::new();
        for (transaction, chunk) in stages.iter().copied() {
            let question = Question { chunk, epoch: self.epoch(), transaction, snapshot };
            if chunk == ELSEWHERE {
                let commit = self.decided_elsewhere.borrow().get(&transaction).copied().flatten();
                commits.extend(commit.map(|commit| (transaction, commit)));
            } else if let Answer::Committed { commit, .. } = primary.outcome(question).await? {
                commits.push((transaction, commit));
            }
        }
        Ok(commits)
    }

    fn pieces_of(&self, id: TransactionId) -> BTreeMap<ChunkId, u32> {
        self.with_open(id, |open| open.pieces.clone())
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
