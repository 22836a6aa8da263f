//! The usage of an access node's sessions since its start: statements, transactions and changed rows, and the
//! load of the last hour. Each thread counts in a stripe, so a statement takes one lock that is hardly ever contended.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use meridian_cluster::CatalogView;
use meridian_proto::catalog::Table;
use meridian_proto::durations::DurationHistogram;
use meridian_proto::sqlstate::DEADLOCK_DETECTED;
use meridian_proto::usage::TableCounts;
use meridian_proto::wire::{self, DatabaseUsage, StatementUsage};
use meridian_proto::{DatabaseId, RoleId};
use parking_lot::{Mutex, MutexGuard};

use crate::command_tag::CommandTag;
use crate::error::SqlError;
use crate::statement_text::{example, normalized};

const STRIPES: usize = 8;
const STATEMENTS_MAX: usize = 1000;
/// Bytes of the texts of a stripe. 8 stripes x 2 MiB = 16 MiB, which fit into one message.
const TEXT_BYTES_MAX: usize = 2 << 20;
/// Length of an interval of the history.
pub const INTERVAL_US: i64 = 5_000_000;
/// 720 x 5 s = one hour.
const INTERVALS_MAX: usize = 720;

#[derive(Debug, Default)]
pub struct SessionStatistics {
    stripes: [Mutex<Stripe>; STRIPES],
    past: Mutex<UsageHistory>,
}

#[derive(Debug, Default)]
struct Stripe {
    /// By id, role and database.
    statements: BTreeMap<(u64, u32, u32), StatementUsage>,
    text_bytes: usize,
    evictions: u64,
    databases: BTreeMap<u32, DatabaseUsage>,
    tables: TableCounts,
    totals: Totals,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    durations: DurationHistogram,
    rows_inserted: u64,
    errors: u64,
}

#[derive(Debug, Default)]
struct UsageHistory {
    intervals: VecDeque<wire::UsageInterval>,
    /// The totals at the end of the last interval.
    totals: Totals,
    /// Time of the last reset of all statements; 0 if there was none.
    reset_us: i64,
}

impl SessionStatistics {
    /// Notes rows that a statement has written, whether its transaction commits or not.
    pub fn note_rows(&self, table: &Table, inserted: u64, updated: u64, deleted: u64) {
        let mut stripe = self.own_stripe();
        stripe.totals.rows_inserted += inserted;
        stripe.tables.of(table).add(&wire::TableUsage { inserted, updated, deleted, ..wire::TableUsage::default() });
    }

    /// Notes rows that others replace. Rows without a successor are deleted ones.
    pub fn note_change(&self, table: &Table, deleted: u64, inserted: u64) {
        let updated = deleted.min(inserted);
        self.note_rows(table, inserted - updated, updated, deleted - updated);
    }

    pub fn read(&self, request: &wire::UsageRequest) -> wire::GatewayUsage {
        let (mut usage, mut tables, mut durations) =
            (wire::GatewayUsage::default(), TableCounts::default(), DurationHistogram::default());
        for stripe in self.stripes.iter().map(Mutex::lock) {
            if request.with_statements {
                usage.statements.extend(stripe.statements.values().cloned());
            }
            usage.databases.extend(stripe.databases.values());
            usage.evictions += stripe.evictions;
            stripe.tables.all().for_each(|table| tables.add(table));
            durations.add(&stripe.totals.durations);
        }
        let (statements, past) = (StatementUsage::merged(usage.statements), self.past.lock());
        wire::GatewayUsage {
            statements,
            tables: tables.all().copied().collect(),
            history: if request.with_history { past.intervals.iter().cloned().collect() } else { Vec::new() },
            durations: Some(durations.into()),
            reset_us: past.reset_us,
            ..usage
        }
    }

    pub fn reset_statements(&self, which: &wire::ResetStatementsRequest, now_us: i64) {
        let is_all = *which == wire::ResetStatementsRequest::default();
        let fits = |usage: &StatementUsage| {
            [0, usage.role].contains(&which.role)
                && [0, usage.database].contains(&which.database)
                && [0, usage.id].contains(&which.id)
        };
        for mut stripe in self.stripes.iter().map(Mutex::lock) {
            stripe.retain(|usage| !fits(usage));
            if is_all {
                stripe.evictions = 0;
            }
        }
        if is_all {
            self.past.lock().reset_us = now_us;
        }
    }

    /// Adds an interval to the history, and forgets what `view` no longer has.
    pub fn end_interval(&self, end_us: i64, view: &CatalogView) {
        let (mut now, has_database) = (Totals::default(), |id| view.database(id).is_some());
        for mut stripe in self.stripes.iter().map(Mutex::lock) {
            stripe.tables.fold_dropped(has_database, |id| view.table(id).is_some());
            stripe.databases.retain(|id, _| has_database(DatabaseId(*id)));
            now.durations.add(&stripe.totals.durations);
            now.rows_inserted += stripe.totals.rows_inserted;
            now.errors += stripe.totals.errors;
        }
        let mut past = self.past.lock();
        let before = std::mem::replace(&mut past.totals, now);
        if past.intervals.len() == INTERVALS_MAX {
            past.intervals.pop_front();
        }
        past.intervals.push_back(wire::UsageInterval {
            end_us,
            rows_inserted: now.rows_inserted - before.rows_inserted,
            errors: now.errors - before.errors,
            durations: Some(now.durations.since(&before.durations).into()),
        });
    }

    fn own_stripe(&self) -> MutexGuard<'_, Stripe> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static OWN: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES);
        self.stripes[OWN.with(|own| *own)].lock()
    }
}

impl Stripe {
    fn database(&mut self, database: u32) -> &mut DatabaseUsage {
        self.databases.entry(database).or_insert(DatabaseUsage { database, ..DatabaseUsage::default() })
    }

    /// Drops the tenth of the statements that has taken the least time.
    fn evict(&mut self) {
        let mut times: Vec<f64> = self.statements.values().map(|usage| usage.total_ms).collect();
        let tenth = times.len() / 10;
        let least_ms = *times.select_nth_unstable_by(tenth, f64::total_cmp).1;
        self.retain(|usage| usage.total_ms > least_ms);
        self.evictions += 1;
    }

    fn retain(&mut self, keeps: impl Fn(&StatementUsage) -> bool) {
        self.statements.retain(|_, usage| keeps(usage));
        self.text_bytes = self.statements.values().map(|usage| usage.text.len() + usage.example.len()).sum();
    }
}

/// A statement that has succeeded.
pub struct StatementExecution<'a> {
    pub id: u64,
    pub sql: &'a str,
    /// Number of calls: more than 1 for a driver's batch, and 0 for further rows of a portal.
    pub calls: u64,
    /// The parameters as SQL. They are asked for only if the execution is the slowest so far.
    pub literals: &'a dyn Fn() -> Vec<String>,
    /// Whether a transaction stays open after the statement.
    pub is_in_transaction: bool,
}

/// Times and counts the statements of one session.
#[derive(Debug)]
pub struct UsageRecorder {
    usage: Arc<SessionStatistics>,
    role: u32,
    database: u32,
    /// Start of the running statement.
    started: Option<Instant>,
    rows_sent: u64,
    /// Number of rows in the command tag.
    rows_changed: u64,
    has_rolled_back: bool,
    /// Whether a transaction has begun that is not counted yet.
    is_in_transaction: bool,
}

impl UsageRecorder {
    #[must_use]
    pub fn new(usage: Arc<SessionStatistics>, role: RoleId, database: DatabaseId) -> Self {
        let (role, database) = (role.0, database.0);
        Self {
            usage,
            role,
            database,
            started: None,
            rows_sent: 0,
            rows_changed: 0,
            has_rolled_back: false,
            is_in_transaction: false,
        }
    }

    pub fn note_login(&self) {
        self.usage.own_stripe().database(self.database).sessions += 1;
    }

    pub fn start(&mut self) {
        (self.started, self.rows_sent, self.rows_changed, self.has_rolled_back) = (Some(Instant::now()), 0, 0, false);
    }

    pub fn note_sent(&mut self, rows: u64) {
        self.rows_sent += rows;
    }

    pub fn note_changed(&mut self, rows: u64) {
        self.rows_changed += rows;
    }

    /// Notes a command tag. That of a COMMIT tells whether it has rolled a failed transaction back.
    pub fn note_tag(&mut self, tag: &CommandTag) {
        self.rows_changed += tag.row_count();
        self.has_rolled_back = *tag == CommandTag::Rollback;
    }

    /// Counts the statement that was started last.
    pub fn finish(&mut self, execution: &StatementExecution) {
        let Some(elapsed) = self.started.take().map(|started| started.elapsed()) else { return };
        self.is_in_transaction = execution.is_in_transaction;
        let mut stripe = self.usage.own_stripe();
        self.note_time(&mut stripe, elapsed, execution.calls);
        self.note_statement(&mut stripe, execution, elapsed);
    }

    /// Counts statements that have run as one since the last start, each with its changed rows. They share the time.
    pub fn finish_together(&mut self, executions: &[(StatementExecution, u64)]) {
        let Some(elapsed) = self.started.take().map(|started| started.elapsed()) else { return };
        let share = elapsed / u32::try_from(executions.len()).unwrap_or(u32::MAX).max(1);

        let mut stripe = self.usage.own_stripe();
        for (execution, rows) in executions {
            self.is_in_transaction = execution.is_in_transaction;
            self.rows_changed = *rows;
            self.note_time(&mut stripe, share, execution.calls);
            self.note_statement(&mut stripe, execution, share);
        }
    }

    /// Counts an error, after the session has undone what it must.
    pub fn fail(&mut self, error: &SqlError, is_in_transaction: bool) {
        let started = self.started.take();
        (self.is_in_transaction, self.has_rolled_back, self.rows_sent) = (is_in_transaction, true, 0);
        let mut stripe = self.usage.own_stripe();
        self.note_time(&mut stripe, started.map_or_default(|started| started.elapsed()), started.is_some().into());
        stripe.totals.errors += 1;
        stripe.database(self.database).deadlocks += u64::from(error.sqlstate == DEADLOCK_DETECTED);
    }

    /// Counts the commit of an implicit transaction, if the session has ended one since its last statement.
    pub fn count_implicit_commit(&mut self, is_in_transaction: bool) {
        if self.is_in_transaction && !is_in_transaction {
            self.is_in_transaction = false;
            self.usage.own_stripe().database(self.database).commits += 1;
        }
    }

    fn note_time(&self, stripe: &mut Stripe, elapsed: Duration, calls: u64) {
        stripe.totals.durations.note(elapsed, calls);
        let database = stripe.database(self.database);
        database.active_us += u64::try_from(elapsed.as_micros()).unwrap_or(0);
        database.rows_sent += self.rows_sent;
        if !self.is_in_transaction {
            *(if self.has_rolled_back { &mut database.rollbacks } else { &mut database.commits }) += 1;
        }
    }

    fn note_statement(&self, stripe: &mut Stripe, execution: &StatementExecution, elapsed: Duration) {
        let (&StatementExecution { id, sql, calls, .. }, &Self { role, database, .. }) = (execution, self);
        if stripe.statements.len() > STATEMENTS_MAX || stripe.text_bytes > TEXT_BYTES_MAX {
            stripe.evict();
        }
        let Stripe { statements, text_bytes, .. } = stripe;
        let total_ms = elapsed.as_secs_f64() * 1e3;
        let each_ms = total_ms / calls.max(1) as f64;
        let known = statements.entry((id, role, database)).or_insert_with(|| {
            let text = normalized(sql);
            *text_bytes += text.len();
            StatementUsage { role, database, id, text, min_ms: each_ms, ..StatementUsage::default() }
        });
        if each_ms > known.max_ms {
            known.max_ms = each_ms;
            if let Some(example) = example(sql, &(execution.literals)()) {
                *text_bytes = *text_bytes + example.len() - known.example.len();
                known.example = example;
            }
        }
        known.calls += calls;
        known.rows += self.rows_sent.max(self.rows_changed);
        known.total_ms += total_ms;
        known.squares += total_ms * each_ms;
        known.min_ms = known.min_ms.min(each_ms);
    }
}

impl Drop for UsageRecorder {
    fn drop(&mut self) {
        if self.is_in_transaction {
            self.usage.own_stripe().database(self.database).rollbacks += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement_text::id_of;

    #[test]
    fn a_flood_of_statements_evicts_the_cheap_ones() {
        let usage = Arc::new(SessionStatistics::default());
        let mut recorder = UsageRecorder::new(Arc::clone(&usage), RoleId(10), DatabaseId::MAIN);
        for number in 0..3 * STATEMENTS_MAX {
            let sql = &format!("SELECT c{number}");
            recorder.started = Instant::now().checked_sub(Duration::from_secs(if number == 0 { 60 } else { 0 }));
            recorder.finish(&StatementExecution {
                id: id_of(sql),
                sql,
                calls: 1,
                literals: &Vec::new,
                is_in_transaction: false,
            });
        }
        let read = usage.read(&wire::UsageRequest { with_statements: true, ..wire::UsageRequest::default() });
        assert!(read.statements.len() <= STATEMENTS_MAX + 1 && read.evictions > 0);
        assert!(read.statements.iter().any(|usage| usage.text == "SELECT c0"));
        assert_eq!(read.databases[0].commits, 3 * STATEMENTS_MAX as u64);
    }
}
