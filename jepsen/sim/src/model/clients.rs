//! The clients of a model run. They call the primary as a data node does for a gateway's statements.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::Scalar;
use meridian_cluster::duplicates::DuplicateRows;
use meridian_engine::pace::executor;
use meridian_engine::shard::PointFilter;
use meridian_engine::{
    CommitDecision, DecideTransaction, DeletedRows, FactAnswer, OutcomeQuery, ReadStrategy, ReplicaWrite,
    ResolveIntent, ResolvedSequences, ScanSpec, SortColumn, SortedScan, SummaryAggregate, TransactionOutcome,
    UndoCommands, WriteMode,
};
use meridian_proto::rows::encode_rows;
use meridian_proto::sqlstate::CANNOT_CONNECT_NOW;
use meridian_proto::{ChunkId, CommandId, Rejection, TransactionId, Ts};

use super::counts::{ModelChange, ObservedRead, ObservedResult};
use super::table::{CountedRow, ModelFilter, ModelSchema};
use super::world::{
    ELSEWHERE, HISTORY_MIN, ModelActivity, ModelReplica, ModelSnapshot, ModelTransaction, ModelWorld, StatementBug,
    unexpected_rejection,
};

/// A transaction, as its gateway knows it.
struct Transaction {
    id: TransactionId,
    mode: WriteMode,
    definition: ModelSchema,
    command: CommandId,
    max_read: Ts,
    /// Whether write batches may be answered before their sync, as those of a routine (R86).
    allows_early_answers: bool,
    /// The first command after the savepoint, and the number of changes before it.
    savepoint: Option<(CommandId, usize)>,
}

/// One write of a statement.
struct ModelWriteBatch {
    command: CommandId,
    /// The statement's intent, by which the model counts.
    change: ModelChange,
    deleted: Option<DeletedRows>,
    /// Duplicate rows that are written again. The model knows nothing of them.
    spared: Vec<CountedRow>,
}

impl ModelWorld {
    /// Runs one transaction on these chunks: a single statement, or several with an end that may come from elsewhere.
    pub async fn transact(&self, primary: &ModelReplica, chunks: &[ChunkId]) -> Result<(), String> {
        let (id, mut chunk) = (self.new_transaction(), self.pick(chunks));
        let record_chunk = if self.one_in(4) { ELSEWHERE } else { chunk };
        let is_single = record_chunk == chunk && self.one_in(2);
        let mode = if is_single { WriteMode::OnePhase } else { WriteMode::Intent { record_chunk } };
        let (definition, command) = (self.definition.get(), CommandId(0));
        let allows_early_answers = !is_single && self.one_in(2);
        let mut transaction =
            Transaction { id, mode, definition, command, max_read: Ts(0), allows_early_answers, savepoint: None };
        self.open.borrow_mut().insert(
            id,
            ModelTransaction { record_chunk, changes: Vec::new(), batch_counts: BTreeMap::new(), is_ending: false },
        );
        let repeatable = self.one_in(3).then(|| self.snapshot());
        for _ in 0..if is_single { 1 } else { 1 + self.random(5) } {
            self.use_savepoint(primary, &mut transaction).await?;
            self.run_statement(primary, chunk, &mut transaction, repeatable.unwrap_or_else(|| self.snapshot())).await?;
            transaction.command.0 += 1;
            chunk = self.pick(chunks);
            if !allows_early_answers || self.one_in(4) {
                self.random_pause().await;
            }
        }
        if allows_early_answers {
            for (chunk, batch_count) in self.batch_counts_of(id) {
                let confirmed = primary.confirm_intent(chunk, self.epoch(), id, batch_count).await;
                transaction.max_read = transaction.max_read.max(confirmed.map_err(unexpected_rejection)?);
            }
        }
        if is_single || self.batch_counts_of(id).is_empty() {
            self.end(id, None);
            return Ok(());
        }
        if record_chunk != ELSEWHERE && self.one_in(3) {
            return self.commit_with_inserts(primary, chunks, &transaction).await;
        }
        if self.backups.is_some() {
            self.with_open(id, |open| open.is_ending = true);
            executor::sleep(Duration::from_millis(self.random(100))).await;
        }
        self.finish(primary, id, (!self.one_in(6)).then_some(transaction.max_read)).await.map_err(unexpected_rejection)
    }

    /// R47: a last row for each chunk travels with the request to commit.
    async fn commit_with_inserts(
        &self,
        primary: &ModelReplica,
        chunks: &[ChunkId],
        transaction: &Transaction,
    ) -> Result<(), String> {
        let snapshot = self.snapshot();
        let insert = |chunk| {
            let change =
                ModelChange { chunk, removed: Vec::new(), added: vec![self.random_row(transaction.definition)] };
            let batch = ModelWriteBatch { command: transaction.command, change, deleted: None, spared: Vec::new() };
            self.request(transaction, snapshot, batch)
        };
        let writes = chunks.iter().copied().map(insert).collect::<Result<_, _>>()?;
        self.random_pause().await;
        let floor = self.write_and_decide(primary, writes, snapshot.ts).await.map_err(unexpected_rejection)?;
        self.finish(primary, transaction.id, Some(floor)).await.map_err(unexpected_rejection)
    }

    async fn use_savepoint(&self, primary: &ModelReplica, transaction: &mut Transaction) -> Result<(), String> {
        let id = transaction.id;
        match transaction.savepoint {
            Some((from, kept)) if self.one_in(3) => {
                for (chunk, batch_count) in self.batch_counts_of(id) {
                    let undo = UndoCommands { chunk, epoch: self.epoch(), transaction: id, from, batch_count };
                    primary.undo(undo).await.map_err(unexpected_rejection)?;
                }
                self.with_open(id, |open| open.changes.truncate(kept));
                self.count(ModelActivity::RollbackToSavepoint);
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
        primary: &ModelReplica,
        chunk: ChunkId,
        transaction: &mut Transaction,
        snapshot: ModelSnapshot,
    ) -> Result<(), String> {
        let own = Some((transaction.id, transaction.command));
        let Some(rows) = self.read(primary, chunk, snapshot, own).await? else { return Ok(()) };
        let (change, deleted) = self.pick_change(chunk, transaction.definition, rows.clone());
        if self.one_in(3) {
            self.random_pause().await;
        }
        if transaction.mode != WriteMode::OnePhase && !change.removed.is_empty() && self.one_in(3) {
            return self.change_with_trigger(primary, transaction, snapshot, rows, change).await;
        }
        let batch = ModelWriteBatch { command: transaction.command, change, deleted, spared: Vec::new() };
        self.send(primary, transaction, snapshot, batch).await.map(drop)
    }

    /// R19: between the read of `seen` and the change, a trigger copies chosen rows, deletes others, and may skip some.
    async fn change_with_trigger(
        &self,
        primary: &ModelReplica,
        transaction: &mut Transaction,
        snapshot: ModelSnapshot,
        mut seen: Vec<CountedRow>,
        change: ModelChange,
    ) -> Result<(), String> {
        let ModelChange { chunk, removed: mut chosen, mut added } = change;
        let (definition, mut read) = (transaction.definition, transaction.command);
        let batch = |command, removed: Vec<CountedRow>, added| {
            let deleted = (!removed.is_empty()).then(|| definition.tombstone(&removed));
            ModelWriteBatch { command, change: ModelChange { chunk, removed, added }, deleted, spared: Vec::new() }
        };
        // One of the new rows equals the rows that the trigger deletes.
        let other = seen.iter().copied().find(|row| !chosen.contains(row));
        added.extend(other);
        let others = seen.iter().copied().filter(|row| Some(*row) == other).collect();
        let trigger = batch(CommandId(read.0 + 1), others, vec![self.pick(&chosen)]);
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
        let mut duplicates = DuplicateRows::default();
        duplicates.note_picked(&definition.hashes(&chosen));
        let is_spared = duplicates.spared(&definition.hashes(&seen));
        let spared = is_spared.values().set_indices().map(|row| seen[row]).collect();
        let (mut tombstone, mut rows) =
            (batch(read, chosen, Vec::new()), ModelWriteBatch { spared, ..batch(last, Vec::new(), added) });
        match self.statement_bug {
            Some(StatementBug::LateTombstone) => tombstone.command = last,
            Some(StatementBug::EarlyRows) => rows.command = read,
            Some(StatementBug::DuplicatesForgotten) => rows.spared.clear(),
            Some(StatementBug::AllColumnsKept) | None => {}
        }
        self.random_pause().await;
        if self.send(primary, transaction, snapshot, tombstone).await? {
            self.count(if rows.spared.is_empty() {
                ModelActivity::UnseenDuplicate
            } else {
                ModelActivity::SparedDuplicate
            });
            self.send(primary, transaction, snapshot, rows).await?;
        }
        Ok(())
    }

    /// Returns false if the write batch has met a conflict.
    async fn send(
        &self,
        primary: &ModelReplica,
        transaction: &mut Transaction,
        snapshot: ModelSnapshot,
        batch: ModelWriteBatch,
    ) -> Result<bool, String> {
        let (write, change) = self.request(transaction, snapshot, batch)?;
        let (chunk, kept_columns) = (change.chunk, self.kept_columns(&change));
        if primary.lacks_outcomes_for(&write) {
            self.log_outcomes(primary, chunk, snapshot.ts).await.map_err(unexpected_rejection)?;
        }
        // The change is noted before it is sent, since the power may fail at any moment.
        self.with_open(transaction.id, |open| open.changes.push(change));
        let written = async {
            primary.wait_for_room(&write).await?;
            if !transaction.allows_early_answers {
                return primary.append_now(&write, &kept_columns)?.acknowledged().await;
            }

            let appended = primary.append_early(&write, &kept_columns)?;
            if !appended.is_early() {
                return appended.acknowledged().await;
            }
            self.count(ModelActivity::EarlyAnswer);
            Ok(appended.answer_early(Box::new(())))
        };
        match written.await {
            Ok(written) if written.commit.is_some() => self.end(transaction.id, written.commit),
            Ok(written) => {
                self.with_open(transaction.id, |open| *open.batch_counts.entry(chunk).or_default() += 1);
                transaction.max_read = transaction.max_read.max(written.max_read).max(snapshot.ts);
            }
            Err(Rejection::Conflict(_)) => {
                self.with_open(transaction.id, |open| open.changes.pop());
                self.count(ModelActivity::Conflict);
                return Ok(false);
            }
            Err(rejection) => return Err(unexpected_rejection(rejection)),
        }
        Ok(true)
    }

    fn request(
        &self,
        transaction: &Transaction,
        snapshot: ModelSnapshot,
        batch: ModelWriteBatch,
    ) -> Result<(ReplicaWrite, ModelChange), String> {
        let ModelWriteBatch { command, change, deleted, spared } = batch;
        let (chunk, rows) = (change.chunk, [&change.added[..], &spared[..]].concat());
        let write = ReplicaWrite {
            chunk,
            epoch: self.epoch(),
            transaction: transaction.id,
            resolved: ResolvedSequences::default(),
            batch_number: self.batch_counts_of(transaction.id).get(&chunk).copied().unwrap_or(0),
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
    fn pick_change(
        &self,
        chunk: ChunkId,
        definition: ModelSchema,
        mut rows: Vec<CountedRow>,
    ) -> (ModelChange, Option<DeletedRows>) {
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
                return (ModelChange { chunk, removed: rows, added: Vec::new() }, Some(range));
            }
            _ if kind <= 4 || rows.is_empty() => {
                let added = (0..=self.random(8)).map(|_| self.random_row(definition)).collect();
                return (ModelChange { chunk, removed: Vec::new(), added }, None);
            }
            5 => Vec::new(),
            6..=8 => rows.clone(),
            9 => rows.iter().map(|row| CountedRow { extra: like.extra, ..*row }).collect(),
            _ => rows.iter().map(|row| CountedRow { value: like.value, ..*row }).collect(),
        };
        let deleted = definition.tombstone(&rows);
        (ModelChange { chunk, removed: rows, added }, Some(deleted))
    }

    fn random_row(&self, definition: ModelSchema) -> CountedRow {
        let any = || self.random(self.distinct) as i64;
        CountedRow {
            time: any(),
            device: any() as u8,
            value: any(),
            extra: definition.extra_of(self.one_in(2).then(any)),
        }
    }

    /// R19: the commits that a statement has seen are logged before its tombstone.
    async fn log_outcomes(&self, primary: &ModelReplica, chunk: ChunkId, snapshot: Ts) -> Result<(), Rejection> {
        let intents = match primary.begin_read(chunk, self.epoch(), snapshot).await {
            Err(Rejection::Snapshot { .. }) => return Ok(()),
            intents => intents?,
        };
        for (transaction, commit) in self.commits_of(primary, &intents, Ts(0)).await? {
            if commit <= snapshot {
                primary
                    .resolve(ResolveIntent { chunk, epoch: self.epoch(), transaction, commit: Some(commit) })
                    .await?;
            }
        }
        Ok(())
    }

    /// Writes the commit record: a commit above a timestamp, or else an abort. Then the other chunks resolve by it.
    pub async fn finish(
        &self,
        primary: &ModelReplica,
        transaction: TransactionId,
        above: Option<Ts>,
    ) -> Result<(), Rejection> {
        let (record_chunk, batch_count) =
            (self.with_open(transaction, |open| open.record_chunk), self.batch_counts_of(transaction));
        let epoch = self.epoch();
        let commit = if record_chunk == ELSEWHERE {
            *self.decided_elsewhere.borrow_mut().entry(transaction).or_insert_with(|| above.map(|_| self.timestamp()))
        } else {
            let (commit, max_read, participants) = (above.is_some(), above.unwrap_or_default(), self.chunks.clone());
            let batch_count = batch_count.get(&record_chunk).copied().unwrap_or(0);
            let decide = DecideTransaction {
                chunk: record_chunk,
                epoch,
                transaction,
                commit,
                max_read,
                participants,
                batch_count,
            };
            match primary.decide(decide).await? {
                CommitDecision::Committed(commit) => Some(commit),
                CommitDecision::Aborted => None,
            }
        };
        // An aborted transaction may have a write intent whose acknowledgement was lost.
        let is_told = |chunk: &ChunkId| *chunk != record_chunk && (commit.is_none() || batch_count.contains_key(chunk));
        for chunk in self.chunks.iter().copied().filter(is_told) {
            self.random_pause().await;
            primary.start_resolve(ResolveIntent { chunk, epoch, transaction, commit }, commit.is_some())?.await?;
        }
        self.end(transaction, commit);
        Ok(())
    }

    /// Reads all rows, in one of the ways that a shard has, for the model to judge. `None`: the snapshot has ended.
    pub async fn read(
        &self,
        primary: &ModelReplica,
        chunk: ChunkId,
        snapshot: ModelSnapshot,
        own: Option<(TransactionId, CommandId)>,
    ) -> Result<Option<Vec<CountedRow>>, String> {
        match self.try_read(primary, chunk, snapshot.ts, own).await {
            Ok(rows) => Ok(Some(rows)),
            Err(Rejection::Snapshot { .. })
                if self.forces_purges || executor::now() - snapshot.taken >= HISTORY_MIN =>
            {
                self.count(ModelActivity::EndedSnapshot);
                Ok(None)
            }
            Err(rejection) if self.tier.is_some() && rejection.sqlstate() == CANNOT_CONNECT_NOW => {
                self.count(ModelActivity::ReadDuringOutage);
                Ok(None)
            }
            Err(rejection) => Err(unexpected_rejection(rejection)),
        }
    }

    async fn try_read(
        &self,
        primary: &ModelReplica,
        chunk: ChunkId,
        snapshot: Ts,
        own: Option<(TransactionId, CommandId)>,
    ) -> Result<Vec<CountedRow>, Rejection> {
        let (epoch, columns, (bounds, any_of, resolved)) = (self.epoch(), vec![0, 1, 2, 3], Default::default());
        let scan = ScanSpec { chunk, epoch, snapshot, columns, bounds, any_of, own, resolved, batch_rows: 16 };
        let own = own.map(|(id, _)| self.with_open(id, |open| open.changes.clone())).unwrap_or_default();
        if self.one_in(3) {
            self.read_point(primary, scan.clone(), own.clone()).await?;
        }
        let scan = self.begin_scan(primary, scan, None).await?;
        if self.one_in(4) {
            let (definition, found) =
                (self.definition.get(), ObservedResult::Count(count(primary, scan.clone()).await?));
            self.model.borrow_mut().note(ObservedRead {
                chunk,
                snapshot,
                definition,
                own: own.clone(),
                wanted: ModelFilter::default(),
                found,
            });
        }
        let look = async |wanted: ModelFilter| {
            let (bounds, any_of) = wanted.bounds();
            let (definition, rows) = self.scan(primary, ScanSpec { bounds, any_of, ..scan.clone() }).await?;
            let (own, found) = (own.clone(), ObservedResult::Rows(rows.clone()));
            self.model.borrow_mut().note(ObservedRead { chunk, snapshot, definition, own, wanted, found });
            Ok::<_, Rejection>(rows)
        };
        if self.one_in(2) {
            self.search_keys(primary, &scan, &own).await?;
        }
        // Look-ups come first, since a whole scan leaves them no tombstone to match.
        for _ in 0..self.random(3) {
            look(self.random_wanted()).await?;
        }
        let rows = look(ModelFilter::default()).await?;
        self.count(ModelActivity::Read);
        Ok(rows)
    }

    /// R48: reads the rows with one value, past the unresolved writes of other values.
    async fn read_point(&self, primary: &ModelReplica, scan: ScanSpec, own: Vec<ModelChange>) -> Result<(), Rejection> {
        let (definition, position) = (self.definition.get(), self.random(3) as usize);
        let (like, chunk, snapshot) = (self.random_row(definition), scan.chunk, scan.snapshot);
        let values = vec![(position, Scalar::new(Arc::clone(definition.batch(&[like]).column(position))))];
        let filter = PointFilter { schema_version: definition.schema().version, values };
        let wanted = ModelFilter(vec![(position, vec![like.lasting_values()[position]])]);
        let scan = self.begin_scan(primary, ScanSpec { bounds: wanted.bounds().0, ..scan }, Some(&filter)).await?;
        let (definition, rows) = self.scan(primary, scan).await?;
        self.model.borrow_mut().note(ObservedRead {
            chunk,
            snapshot,
            definition,
            own,
            wanted,
            found: ObservedResult::Rows(rows),
        });
        Ok(())
    }

    /// Gives a scan the commits that its chunk has not applied yet.
    async fn begin_scan(
        &self,
        primary: &ModelReplica,
        scan: ScanSpec,
        filter: Option<&PointFilter>,
    ) -> Result<ScanSpec, Rejection> {
        let intents = primary.begin_scan(scan.chunk, scan.epoch, scan.snapshot, filter).await?;
        if !intents.committed.is_empty() {
            self.count(ModelActivity::DeferredOutcomeRead);
        }
        let heard = self.commits_of(primary, &intents.in_doubt, scan.snapshot).await?;
        Ok(ScanSpec { resolved: [intents.committed, heard].concat(), ..scan })
    }

    fn random_wanted(&self) -> ModelFilter {
        let values = || (0..1 + self.random(5) / 3).map(|_| self.random(self.distinct + 1) as i64).collect();
        let first = self.random(4) as usize;
        ModelFilter(
            (0..4).filter(|column| *column == first || self.one_in(4)).map(|column| (column, values())).collect(),
        )
    }

    /// The rows, and the definition that they came in. Some readers stall with their sources fixed.
    async fn scan(&self, primary: &ModelReplica, scan: ScanSpec) -> Result<(ModelSchema, Vec<CountedRow>), Rejection> {
        let mut stream = primary.scan(scan.clone())?;
        let order = vec![SortColumn { column: 0, descending: self.one_in(2), nulls_first: false }];
        let by_time = SortedScan { scans: vec![scan], order, predicates: Rc::default() };
        let mut sorted = self.one_in(4).then(|| primary.scan_sorted(by_time)).transpose()?;
        let (definition, mut rows) = (ModelSchema::named(stream.schema().field(3).name()), Vec::new());
        loop {
            if self.one_in(12) {
                self.random_pause().await;
            }
            let next = if let Some(sorted) = &mut sorted { sorted.next().await } else { stream.next().await };
            let Some(batch) = next else { break };
            rows.extend(definition.rows(&batch?));
        }
        if stream.statistics().segments_tiered > 0 {
            self.count(ModelActivity::TieredRead);
        }
        if stream.statistics().row_groups_filtered > 0 {
            self.count(ModelActivity::FilteredRowGroup);
        }
        Ok((definition, rows))
    }

    /// R12: the commits of these write intents, as a reader learns them from their commit records.
    pub async fn commits_of(
        &self,
        primary: &ModelReplica,
        intents: &[(TransactionId, ChunkId)],
        snapshot: Ts,
    ) -> Result<Vec<(TransactionId, Ts)>, Rejection> {
        let mut commits = Vec::new();
        for (transaction, chunk) in intents.iter().copied() {
            let question = OutcomeQuery { chunk, epoch: self.epoch(), transaction, snapshot };
            if chunk == ELSEWHERE {
                let commit = self.decided_elsewhere.borrow().get(&transaction).copied().flatten();
                commits.extend(commit.map(|commit| (transaction, commit)));
            } else if let TransactionOutcome::Committed { commit, .. } = primary.outcome(question).await? {
                commits.push((transaction, commit));
            }
        }
        Ok(commits)
    }

    fn batch_counts_of(&self, id: TransactionId) -> BTreeMap<ChunkId, u32> {
        self.with_open(id, |open| open.batch_counts.clone())
    }
}

/// The number of rows, from footers where they answer (R30).
async fn count(primary: &ModelReplica, scan: ScanSpec) -> Result<u64, Rejection> {
    let (mut stream, mut count) = (primary.scan_for(scan, ReadStrategy::Facts(vec![SummaryAggregate::Rows]))?, 0);
    while let Some(batch) = stream.next().await {
        count += batch?.num_rows() as u64;
    }
    for answer in stream.take_facts().expect("facts were asked for").answers() {
        if let FactAnswer::Count(rows) = answer {
            count += rows;
        }
    }
    Ok(count)
}
