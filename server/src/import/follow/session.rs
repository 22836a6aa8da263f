//! One run of a follower: from the ledger's position until it is asked to end, or something fails.
//!
//! The target commits only between two source transactions, together with the position and the records of the ranges.
//! So a run can end at any moment, and the next one knows all that it needs.

mod looks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_postgres::Client;

use super::apply::send_writes;
use super::chunks::{CATALOG_SCHEMA, DEFINING_TABLES};
use super::copy::{CopyOutcome, SourceRange, copy_range};
use super::decoding::{RowAction, StreamEvent, parse_event, parse_rows};
use super::ends::{FollowerEnds, LockWatch};
use super::positions::{SourceLsn, SourceSnapshot};
use super::ranges::{CopyOrder, RangeKey, RangeRecord, TableIndex};
use super::records::{
    FINISH_REQUEST, LAG, LaneFence, POSITION, REPAIR_REQUEST, SLOT, UPDATED, WAITING, chunk_entry, from_json, key,
    range_entry, read_chunk_facts, read_position,
};
use super::replication::{ReplicationStream, WalMessage};
use super::routing::{ChangeRouter, OpenTransaction, RelationRole};
use super::slot::{ReplicationSlot, SlotState, SourceMoment, has_open_writes, mark_position};
use super::tables::TableShape;
use super::times::TimeKind;
use super::writes::RangeWrites;
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, is_final, reason};
use crate::import::ledger::{ImportLedger, LedgerKey};
use crate::import::progress::{print_once, report};
use crate::output::print_line;

/// Longest time for which source transactions are joined into one of the target.
const COMMIT_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two comparisons of the source's definitions.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);
/// Size of the writes that are sent before their transaction ends, which bounds the follower's memory.
const UNSENT_BYTES_MAX: usize = 32 << 20;
/// Time for which nothing may change before the application counts as stopped.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// Quiet times that `--finish` tries. A job of the source may disturb some.
const QUIET_ATTEMPTS: usize = 5;
/// Failed copies of a range in a row, after which a failure that would not pass by itself ends the run.
const COPY_ATTEMPTS: usize = 30;
/// The lane of the stream's transactions. Those of copies follow.
const STREAM_LANE: usize = 0;

pub struct FollowerSession<'a> {
    ends: Arc<FollowerEnds>,
    source: &'a Client,
    /// The session that holds the import's lock, and changes definitions.
    target: &'a Client,
    writer: Client,
    has_open_writes: bool,
    watch: LockWatch,
    router: ChangeRouter,
    /// The shapes that the target's tables have.
    shapes: BTreeMap<String, TableShape>,
    transaction: Option<OpenTransaction>,
    position: SourceLsn,
    committed: SourceLsn,
    /// A recent moment of the source, and the source's time up to which the target is complete, in microseconds.
    moment: SourceMoment,
    complete_until: Option<i64>,
    copies: JoinSet<EndedCopy>,
    ended_copies: Vec<EndedCopy>,
    free_lanes: Vec<usize>,
    copy_failures: BTreeMap<RangeKey, usize>,
    copy_count: u64,
    copied_rows: u64,
    needs_splits: bool,
    needs_fill: bool,
    /// The definitions at the last look, unless the stream has shown a change since, and a snapshot from before it.
    signature: Vec<String>,
    looked_after: SourceSnapshot,
    started: Instant,
    next_commit: Instant,
    next_look: Instant,
    next_report: Instant,
    /// `None` unless the run is that of `--finish`.
    drain: Option<Drain>,
}

type EndedCopy = (CopyOrder, usize, Result<CopyOutcome, CommandFailure>);

/// The search for a time in which the target has everything, and the source changes nothing.
struct Drain {
    mark: Option<SourceLsn>,
    mark_at: Instant,
    /// Whether a transaction that had written was still open just before the mark.
    has_writers: bool,
    /// The numbers of changes and of copies at the last mark that was reached.
    counts: Option<(u64, u64)>,
    disturbed_count: usize,
}

pub enum SessionEnd {
    /// The target equals the source, which no longer changes.
    Drained,
    /// A `--finish` waits for the import's lock.
    Relieved,
}

impl<'a> FollowerSession<'a> {
    /// `target` holds the import's lock, and has a ledger.
    pub async fn open(
        ends: Arc<FollowerEnds>,
        source: &'a Client,
        target: &'a Client,
        lane_count: usize,
        is_finishing: bool,
    ) -> Result<Self, CommandFailure> {
        LaneFence::raise(target, 1 + lane_count, &ends.nonce).await?;
        let ledger = ImportLedger::read(target).await?;
        let now = Instant::now();
        let mut session = Self {
            writer: ends.connect_writer().await?,
            watch: LockWatch::start(&ends).await?,
            moment: SourceMoment::read(source).await?,
            ends,
            source,
            target,
            has_open_writes: false,
            router: ChangeRouter::default(),
            shapes: BTreeMap::new(),
            transaction: None,
            position: SourceLsn::default(),
            committed: SourceLsn::default(),
            complete_until: None,
            copies: JoinSet::new(),
            ended_copies: Vec::new(),
            free_lanes: (1..=lane_count).collect(),
            copy_failures: BTreeMap::new(),
            copy_count: 0,
            copied_rows: 0,
            needs_splits: true,
            needs_fill: true,
            signature: Vec::new(),
            looked_after: SourceSnapshot::default(),
            started: now,
            next_commit: now,
            next_look: now,
            next_report: now,
            drain: is_finishing.then_some(Drain {
                mark: None,
                mark_at: now,
                has_writers: false,
                counts: None,
                disturbed_count: 0,
            }),
        };
        session.restore_tables(&ledger)?;
        read_chunk_facts(&ledger)?.into_iter().for_each(|fact| session.router.chunks.restore(fact));
        session.take_slot(&ledger).await?;
        session.router.follow_renames(source).await?;
        session.router.chunks.learn_present(source).await.tried("read the source's chunks")?;
        session.look().await?;
        Ok(session)
    }

    /// Finds the position in the slot, or makes a new slot.
    async fn take_slot(&mut self, ledger: &ImportLedger) -> Result<(), CommandFailure> {
        let slot = ReplicationSlot::of(self.source).await?;
        slot.await_release(self.source).await?;
        let recorded = read_position(ledger.value(&key(POSITION)))?;
        match (slot.state(self.source).await?, recorded) {
            (SlotState::Kept { confirmed, .. }, Some(position)) if confirmed <= position => {
                (self.position, self.committed) = (position, position);
                return Ok(());
            }
            (SlotState::Kept { .. }, _) if recorded.is_some() || !ledger.has(&key(SLOT)) => {
                return Err(slot.foreign_failure());
            }
            (_, Some(_)) => print_line("The slot is lost. All ranges are compared with the source again.")?,
            (_, None) => {}
        }

        let claim = format!("{}; {}", key(POSITION).delete(), key(SLOT).replace(&slot.name));
        self.target.batch_execute(&claim).await.tried("record the progress")?;
        self.position = slot.create(self.source).await?;
        self.committed = self.position;
        self.router.core.forget_snapshots();
        self.record(vec![(key(POSITION), self.position.to_string())]).await
    }

    pub async fn run(mut self) -> Result<SessionEnd, CommandFailure> {
        let slot = ReplicationSlot::of(self.source).await?;
        let mut stream = ReplicationStream::start(&self.ends.from, &slot.name, self.position).await?;
        loop {
            let is_between = self.transaction.is_none();
            let messages = tokio::select! {
                messages = stream.receive() => messages?,
                Some(ended) = self.copies.join_next() => {
                    self.ended_copies.push(ended.map_err(CommandFailure::failed)?);
                    self.next_commit = Instant::now();
                    Vec::new()
                }
                () = tokio::time::sleep_until(self.next_commit), if is_between => Vec::new(),
            };

            for message in messages.iter().map(Some).chain([None]) {
                if let Some(message) = message {
                    self.take_message(message).await?;
                }
                if self.transaction.is_none() && Instant::now() >= self.next_commit {
                    let end = self.tick().await?;
                    stream.confirm(self.committed);
                    if let Some(end) = end {
                        return Ok(end);
                    }
                }
            }
        }
    }

    async fn take_message(&mut self, message: &WalMessage) -> Result<(), CommandFailure> {
        let (lsn, bytes) = match message {
            WalMessage::Data { lsn, text } => (*lsn, text),
            WalMessage::Keepalive { lsn } if self.transaction.is_none() => {
                self.position = self.position.max(*lsn);
                return Ok(());
            }
            WalMessage::Keepalive { .. } => return Ok(()),
        };
        let text = String::from_utf8_lossy(bytes);
        let is_exact = matches!(text, std::borrow::Cow::Borrowed(_));
        let not_understood = || {
            let beginning: String = text.chars().take(60).collect();
            CommandFailure::failed(format!("the source's stream has a line that is not understood: {beginning}"))
        };

        match (parse_event(&text).ok_or_else(not_understood)?, self.transaction.take()) {
            (StreamEvent::OtherMessage, transaction) => self.transaction = transaction,
            (StreamEvent::Begin { xid }, None) => {
                self.transaction = Some(OpenTransaction::new(self.moment.snapshot.widen(xid)));
            }
            (StreamEvent::Commit { time }, Some(transaction)) => {
                self.router.take_commit(transaction)?;
                self.position = self.position.max(lsn);
                self.complete_until = self.complete_until.max(Some(TimeKind::Timestamptz.parse(time)));
            }
            (StreamEvent::Begin { .. }, Some(_)) | (_, None) => return Err(not_understood()),
            (event, Some(mut transaction)) => {
                self.take_change(&mut transaction, event, is_exact).await?;
                self.transaction = Some(transaction);
            }
        }
        self.send_if_large().await
    }

    /// `is_exact` is false if the text had bytes that are no UTF-8.
    async fn take_change(
        &mut self,
        transaction: &mut OpenTransaction,
        event: StreamEvent<'_>,
        is_exact: bool,
    ) -> Result<(), CommandFailure> {
        match event {
            StreamEvent::CompressionStart => transaction.compression_depth += 1,
            // TimescaleDB sometimes writes an end without a start.
            StreamEvent::CompressionEnd => {
                transaction.compression_depth = transaction.compression_depth.saturating_sub(1)
            }
            StreamEvent::Truncate { relations } => {
                for relation in relations {
                    self.take_row(transaction, relation, RowAction::Delete, None).await?;
                }
            }
            StreamEvent::Row { relation, action, rows } => {
                self.take_row(transaction, relation, action, is_exact.then_some(rows)).await?;
            }
            StreamEvent::Begin { .. } | StreamEvent::Commit { .. } | StreamEvent::OtherMessage => {}
        }
        Ok(())
    }

    async fn take_row(
        &mut self,
        transaction: &mut OpenTransaction,
        relation: &str,
        action: RowAction,
        text: Option<&str>,
    ) -> Result<(), CommandFailure> {
        if DEFINING_TABLES.contains(&relation) {
            self.signature.clear();
        }
        let parse = || text.and_then(|text| parse_rows(action, text));
        if let Some(table) = relation.strip_prefix(CATALOG_SCHEMA).and_then(|rest| rest.strip_prefix('.')) {
            self.router.take_catalog_rows(transaction, table, action, &parse().unwrap_or_default());
            return Ok(());
        }

        loop {
            let role = self.router.resolve(self.source, relation, transaction).await?;
            let RelationRole::Followed { table, chunk } = role else {
                transaction.note_other(relation);
                return Ok(());
            };
            let mut rows = parse();
            let fits = rows.as_ref().is_none_or(|rows| self.router.tables[&table].fits(rows));
            if !fits && !self.looked_after.sees(transaction.xid) {
                // The table may have other columns by now. The target can change them only between two transactions.
                if !transaction.has_effects {
                    SourceMoment::await_visible(self.source, transaction.xid).await?;
                    self.commit().await?;
                    self.look().await?;
                    continue;
                }
                self.next_look = Instant::now();
                rows = None;
            }
            return self.router.take_rows(transaction, (table, chunk), action, rows.as_ref());
        }
    }

    /// All that is due between two source transactions.
    async fn tick(&mut self) -> Result<Option<SessionEnd>, CommandFailure> {
        self.watch.check()?;
        self.take_repairs().await?;
        self.commit().await?;
        if Instant::now() >= self.next_look {
            self.look_if_changed().await?;
        }
        self.fill_if_ready().await?;
        self.next_commit = Instant::now() + COMMIT_INTERVAL;

        if self.drain.is_some() {
            return Ok(self.is_drained().await?.then_some(SessionEnd::Drained));
        }
        Ok(key(FINISH_REQUEST).fetch(self.target).await?.map(|_| SessionEnd::Relieved))
    }

    async fn take_repairs(&mut self) -> Result<(), CommandFailure> {
        let Some(request) = key(REPAIR_REQUEST).fetch(self.target).await? else { return Ok(()) };
        for (name, start, end) in from_json::<Vec<(String, i64, Option<i64>)>>(&request)? {
            let Some(table) = self.router.table_named(&name) else { continue };
            let ranges = self.router.core.ranges_within(table, start, end.map_or(i64::MAX, |end| end - 1));
            ranges.into_iter().for_each(|range| self.router.core.require_copy(range));
        }
        self.begin().await?;
        self.writer.batch_execute(&key(REPAIR_REQUEST).delete()).await.tried("record the progress")
    }

    /// Commits all that has been read, and starts the copies that are due.
    async fn commit(&mut self) -> Result<(), CommandFailure> {
        let core = &mut self.router.core;
        let moment = SourceMoment::await_seen(self.source, |snapshot| core.is_all_visible(snapshot)).await?;
        let read_at = Instant::now();
        for moment in [&self.moment, &moment].into_iter().filter(|moment| moment.flushed <= self.position) {
            self.complete_until = self.complete_until.max(Some(TimeKind::Timestamptz.parse(&moment.time)));
        }
        self.moment = moment;

        self.take_ended_copies().await?;
        self.send().await?;
        if self.needs_splits || self.router.chunks.has_unrecorded() {
            self.needs_splits = !self.router.split_at_chunks();
        }
        let orders = self.router.core.pick_copies(self.free_lanes.len(), self.started.elapsed(), self.drain.is_none());

        let now_us =
            TimeKind::Timestamptz.parse(&self.moment.time).saturating_add(read_at.elapsed().as_micros() as i64);
        let lag_s = self.complete_until.map(|until| now_us.saturating_sub(until).max(0) as f64 / 1e6);
        let lag = lag_s.map_or_else(|| "unknown".to_owned(), |seconds| format!("{seconds:.1} s"));
        let waiting = self.router.core.waiting_count();
        let status = [
            (POSITION, self.position.to_string()),
            (LAG, lag.clone()),
            (WAITING, waiting.to_string()),
            (UPDATED, self.moment.time.clone()),
        ];
        self.record(status.into_iter().map(|(name, value)| (key(name), value)).collect()).await?;
        self.committed = self.position;
        orders.into_iter().for_each(|order| self.start_copy(order));

        if Instant::now() >= self.next_report {
            self.next_report = Instant::now() + LOOK_INTERVAL;
            let (changes, rows) = (self.router.core.change_count, self.copied_rows);
            report(&format!(
                "following: lag {lag}, ranges that wait: {waiting}, changes: {changes}, copied rows: {rows}"
            ));
        }
        Ok(())
    }

    /// Commits the open writes with these entries, the changed records and the new facts of chunks.
    async fn record(&mut self, mut entries: Vec<(LedgerKey, String)>) -> Result<(), CommandFailure> {
        for (range, record) in self.router.core.take_records() {
            entries.push(range_entry(self.name_of(range.table), range.start, &record));
        }
        entries.extend(self.router.chunks.take_unrecorded().iter().map(chunk_entry));

        self.begin().await?;
        ImportLedger::write(&self.writer, &entries).await?;
        self.fence(STREAM_LANE).check(&self.writer).await?;
        self.has_open_writes = false;
        self.writer.batch_execute("COMMIT").await.tried("commit the source's changes")
    }

    async fn begin(&mut self) -> Result<(), CommandFailure> {
        if !std::mem::replace(&mut self.has_open_writes, true) {
            self.writer.batch_execute("BEGIN").await.tried("apply the source's changes")?;
        }
        Ok(())
    }

    async fn send_if_large(&mut self) -> Result<(), CommandFailure> {
        if self.router.core.written_bytes() > UNSENT_BYTES_MAX { self.send().await } else { Ok(()) }
    }

    async fn send(&mut self) -> Result<(), CommandFailure> {
        let mut by_table: BTreeMap<TableIndex, Vec<(RangeKey, RangeWrites)>> = BTreeMap::new();
        for (range, writes) in self.router.core.take_writes() {
            by_table.entry(range.table).or_default().push((range, writes));
        }
        for (index, mut ranges) in by_table {
            self.begin().await?;
            let table = Arc::clone(&self.router.tables[&index]);
            let name = &table.shape.name;
            let differing = match send_writes(&self.writer, &table, &mut ranges).await {
                Err(error) if is_final(&error) => {
                    return Err(self.give_up_writes(name, &ranges, &reason(&error)).await?);
                }
                result => result.tried(&format!("apply the changes of {name}"))?,
            };
            for range in differing {
                let condition = table.condition(range.start, self.router.core.end_of(range));
                print_once(&format!("warning: a deletion has found no row, or several, in {name} WHERE {condition}"))?;
                self.router.core.require_copy(range);
            }
        }
        Ok(())
    }

    /// The target rejects these changes, for example for a key that the source has dropped. The next run has the
    /// source's present definitions, and copies their ranges.
    async fn give_up_writes(
        &mut self,
        table: &str,
        ranges: &[(RangeKey, RangeWrites)],
        reason: &str,
    ) -> Result<CommandFailure, CommandFailure> {
        self.writer.batch_execute("ROLLBACK; BEGIN").await.tried("apply the source's changes")?;
        let waiting: Vec<_> =
            ranges.iter().map(|(range, _)| range_entry(table, range.start, &RangeRecord::default())).collect();
        ImportLedger::write(&self.writer, &waiting).await?;
        self.fence(STREAM_LANE).check(&self.writer).await?;
        self.writer.batch_execute("COMMIT").await.tried("record the progress")?;
        Ok(CommandFailure::transient(format!(
            "the target rejects changes of {table}, so their ranges are copied: {reason}"
        )))
    }

    fn start_copy(&mut self, order: CopyOrder) {
        let lane = self.free_lanes.pop().expect("no more copies are picked than lanes are free");
        let table = Arc::clone(&self.router.tables[&order.range.table]);
        let range = SourceRange::new(table, order.range.start, order.end, &self.router.chunks);
        let (ends, fence) = (Arc::clone(&self.ends), self.fence(lane));
        self.copies.spawn(async move {
            let outcome = copy_range(&ends, &range, &order, &fence).await;
            (order, lane, outcome)
        });
    }

    async fn take_ended_copies(&mut self) -> Result<(), CommandFailure> {
        while let Some(ended) = self.copies.try_join_next() {
            self.ended_copies.push(ended.map_err(CommandFailure::failed)?);
        }
        for (order, lane, outcome) in std::mem::take(&mut self.ended_copies) {
            self.free_lanes.push(lane);
            let spool = self.router.spools.remove(&order.range).unwrap_or_default();
            let (snapshot, fingerprint, row_count) = match outcome? {
                CopyOutcome::Copied { snapshot, fingerprint, row_count } => (snapshot, fingerprint, row_count),
                CopyOutcome::Postponed(failure) => {
                    self.postpone(&order, failure)?;
                    continue;
                }
            };

            self.copy_failures.remove(&order.range);
            self.copy_count += 1;
            self.copied_rows += row_count;
            self.router.core.finish_copy(order.range, snapshot, fingerprint, self.started.elapsed());
            for spooled in spool.replay()? {
                assert!(self.router.core.take(order.range, spooled?).is_none());
                self.send_if_large().await?;
            }
        }
        Ok(())
    }

    fn postpone(&mut self, order: &CopyOrder, failure: CommandFailure) -> Result<(), CommandFailure> {
        let failures = self.copy_failures.entry(order.range).or_default();
        *failures += usize::from(!failure.is_transient());
        if *failures >= COPY_ATTEMPTS {
            return Err(failure);
        }
        self.router.core.fail_copy(order.range, self.started.elapsed());
        self.next_look = Instant::now();
        print_once(&format!("A copy gives way to the source, and begins again later: {failure}"))
    }

    /// Whether the target has had everything for [`QUIET_TIME`], and has the source's last definitions.
    async fn is_drained(&mut self) -> Result<bool, CommandFailure> {
        let counts = (self.router.core.change_count, self.copy_count);
        let is_level = self.router.core.waiting_count() == 0;
        let Some(drain) = &mut self.drain else { return Ok(false) };
        let Some(mark) = drain.mark else {
            if Instant::now() >= drain.mark_at {
                let tables: Vec<u32> = self.shapes.values().map(|shape| shape.oid).collect();
                drain.has_writers = has_open_writes(self.source, &tables).await?;
                drain.mark = Some(mark_position(self.source).await?);
            }
            return Ok(false);
        };
        let has_changed = drain.has_writers || drain.counts.is_some_and(|(changes, _)| changes != counts.0);
        if self.committed < mark || !is_level && !has_changed {
            return Ok(false);
        }

        drain.disturbed_count += usize::from(has_changed);
        if drain.disturbed_count >= QUIET_ATTEMPTS {
            return Err(CommandFailure::usage(
                "the source's tables are still written to; stop the application and its jobs, and end its open and \
                 prepared transactions, or go on with --follow",
            ));
        }
        let earlier = drain.counts.replace(counts);
        (drain.mark, drain.mark_at) = (None, Instant::now() + QUIET_TIME);
        if earlier.is_none() || has_changed {
            self.require_unstreamed();
            return Ok(false);
        }
        if earlier != Some(counts) {
            return Ok(false);
        }
        self.router.follow_renames(self.source).await?;
        self.look().await?;
        self.fill_if_ready().await?;
        Ok(self.router.core.waiting_count() == 0)
    }

    fn require_unstreamed(&mut self) {
        let ChangeRouter { tables, core, .. } = &mut self.router;
        for (index, _) in tables.iter().filter(|(_, table)| !table.shape.is_streamed) {
            core.ranges_within(*index, i64::MIN, i64::MAX).into_iter().for_each(|range| core.require_copy(range));
        }
    }

    fn name_of(&self, table: TableIndex) -> &str {
        &self.router.tables[&table].shape.name
    }

    fn fence(&self, lane: usize) -> LaneFence {
        LaneFence { lane, nonce: self.ends.nonce.clone() }
    }
}
