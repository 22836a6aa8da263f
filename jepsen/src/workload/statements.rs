//! The tables of the workloads, and the SQL of each call.

use std::ops::Range;

use bytes::Bytes;
use futures::SinkExt;
use tokio::time::Instant;
use tokio_postgres::{Client, Error};

use super::{APPEND_ROWS, lists, shuffles};
use crate::history::{ACCOUNTS, ClientCall, IntegerRows, ListStep, OPENING_BALANCE, REGISTERS};
use crate::settings::Workload;

/// Slots of each hypertable: one for each data node to lead.
const SLOTS: u32 = 5;
/// Appends that share a chunk interval. Later ones create new chunks, also during faults.
const APPENDS_PER_INTERVAL: i64 = 300;
const TIME: &str = "'2000-01-01 00:00:00+00'";

/// The statements that create and fill a workload's tables.
pub fn setup(workload: Workload, replicas: u8) -> Vec<String> {
    let hypertable = |name: &str, columns: &str, row_count: i64, value: i64| {
        let mut statements = vec![
            format!("CREATE TABLE {name} (time timestamptz NOT NULL, key bigint NOT NULL, {columns})"),
            format!("SELECT create_hypertable('{name}', 'time', 'key', {SLOTS}, replication_factor => {replicas})"),
        ];
        let rows: Vec<_> = (0..row_count).map(|key| format!("({TIME}, {key}, {value})")).collect();
        statements.extend((row_count > 0).then(|| format!("INSERT INTO {name} VALUES {}", rows.join(", "))));
        statements
    };
    match workload {
        Workload::Append => hypertable("appends", "id bigint, mark bigint, padding text", 0, 0),
        Workload::Register => hypertable("registers", "value bigint, PRIMARY KEY (key, time)", REGISTERS, 0),
        Workload::Bank => {
            let accounts = hypertable("accounts", "balance bigint", ACCOUNTS, OPENING_BALANCE);
            [accounts, hypertable("transfers", "amount bigint", 0, 0)].concat()
        }
        Workload::Lists => {
            let plain =
                format!("CREATE TABLE {} (time timestamptz, key bigint, {})", lists::PLAIN_TABLE, lists::COLUMNS);
            [hypertable(lists::HYPERTABLE, lists::COLUMNS, 0, 0), vec![plain]].concat()
        }
        Workload::Shuffles => {
            [hypertable(shuffles::TABLE, shuffles::COLUMNS, 0, 0), vec![shuffles::fill_source(TIME, APPEND_ROWS)]]
                .concat()
        }
        Workload::Moves | Workload::Life => Vec::new(),
    }
}

/// The names of a workload's tables.
pub fn tables(workload: Workload) -> &'static [&'static str] {
    match workload {
        Workload::Append => &["appends"],
        Workload::Register => &["registers"],
        Workload::Bank => &["accounts", "transfers"],
        Workload::Lists => &[lists::HYPERTABLE, lists::PLAIN_TABLE],
        Workload::Shuffles => &[shuffles::TABLE],
        Workload::Moves | Workload::Life => &[],
    }
}

/// One call on a connection.
pub struct CallAttempt<'a> {
    pub client: &'a Client,
    /// The time at which the first step of a transaction on lists was answered.
    pub first_answer: Option<Instant>,
    /// The time at which a statement that commits was sent. Before that, every error means that nothing was applied.
    pub commit_sent: Option<Instant>,
}

impl CallAttempt<'_> {
    pub async fn run(&mut self, call: &ClientCall) -> Result<IntegerRows, Error> {
        const BALANCES: &str = "SELECT key, balance FROM accounts";
        match *call {
            ClientCall::Append { id, rows } => self.append(id, rows).await,
            ClientCall::ReadAppends { from } => {
                let recent = condition_from(from);
                self.read(&format!("SELECT id, count(*), sum(mark)::bigint FROM appends WHERE {recent} GROUP BY id"))
                    .await
            }
            ClientCall::ShuffleAppend { id, rows } => {
                self.client.batch_execute(shuffles::SHUFFLE_ALL).await?;
                self.commit_sent = Some(Instant::now());
                shuffles::run_insert(self.client, &shuffles::insert(id, rows, &time(id))).await
            }
            ClientCall::JoinAppends { from } => {
                self.client.batch_execute(shuffles::SHUFFLE_ALL).await?;
                self.read(&shuffles::read(&condition_from(from))).await
            }
            ClientCall::Write { key, value } if value % 2 == 0 => {
                self.commit(&format!("UPDATE registers SET value = {value} WHERE key = {key}")).await
            }
            ClientCall::Write { key, value } => {
                let insert = format!("INSERT INTO registers VALUES ({TIME}, {key}, {value})");
                self.commit(&format!("{insert} ON CONFLICT (key, time) DO UPDATE SET value = excluded.value")).await
            }
            ClientCall::Read { key } => self.read(&format!("SELECT value FROM registers WHERE key = {key}")).await,
            ClientCall::Transfer { id, from, to, amount } => self.transfer(id, from, to, amount).await,
            ClientCall::ReadBalances => self.read(BALANCES).await,
            ClientCall::Audit => self.read(&format!("{BALANCES} UNION ALL SELECT -key, amount FROM transfers")).await,
            ClientCall::Move { ref chunk, ref source, ref target } => {
                self.commit(&format!("CALL timescaledb_experimental.move_chunk('{chunk}', '{source}', '{target}')"))
                    .await
            }
            ClientCall::Transact { ref steps, .. } => self.transact(steps).await,
            ClientCall::ReadLists => lists::read_all(self.client).await,
        }
    }

    /// Appends by INSERT, by COPY, or by two INSERTs in a transaction.
    async fn append(&mut self, id: i64, rows: i64) -> Result<IntegerRows, Error> {
        let insert = |numbers| format!("INSERT INTO appends VALUES ({})", append_rows(id, numbers).join("), ("));
        match id % 3 {
            1 => {
                let sink = self.client.copy_in("COPY appends FROM STDIN WITH (FORMAT csv, QUOTE '''')").await?;
                let mut sink = std::pin::pin!(sink);
                sink.send(Bytes::from(append_rows(id, 0..rows).join("\n"))).await?;
                self.commit_sent = Some(Instant::now());
                sink.finish().await.map(|_| IntegerRows::new())
            }
            2 if rows > 1 => {
                for statement in ["BEGIN", &insert(0..rows / 2), &insert(rows / 2..rows)] {
                    self.client.batch_execute(statement).await?;
                }
                self.commit("COMMIT").await
            }
            _ => self.commit(&insert(0..rows)).await,
        }
    }

    /// Odd transfers compute the balances in the client, so only snapshot isolation prevents lost updates.
    async fn transfer(&mut self, id: i64, from: i64, to: i64, amount: i64) -> Result<IntegerRows, Error> {
        let reads_first = id % 2 == 1;
        self.client.batch_execute(if reads_first { "BEGIN ISOLATION LEVEL REPEATABLE READ" } else { "BEGIN" }).await?;
        // Accounts are locked in order, since a deadlock would count as a second without writes.
        let mut changes = [(from, -amount), (to, amount)];
        changes.sort_unstable();
        for (key, change) in changes {
            let mut balance = "balance".to_owned();
            if reads_first {
                let row = self.client.query_one("SELECT balance FROM accounts WHERE key = $1", &[&key]).await?;
                balance = row.try_get::<_, i64>(0)?.to_string();
            }
            let update = format!("UPDATE accounts SET balance = {balance} + {change} WHERE key = {key}");
            self.client.batch_execute(&update).await?;
        }
        self.client.batch_execute(&format!("INSERT INTO transfers VALUES ({TIME}, {id}, {amount})")).await?;
        self.commit("COMMIT").await
    }

    async fn transact(&mut self, steps: &[ListStep]) -> Result<IntegerRows, Error> {
        self.client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
        let mut rows = IntegerRows::new();
        for step in steps {
            match *step {
                ListStep::Append { key, element } => lists::append(self.client, key, element).await?,
                ListStep::Read { key } => rows.push(lists::read(self.client, key).await?),
            }
            self.first_answer.get_or_insert_with(Instant::now);
        }
        self.commit("COMMIT").await.map(|_| rows)
    }

    async fn commit(&mut self, statement: &str) -> Result<IntegerRows, Error> {
        self.commit_sent = Some(Instant::now());
        self.client.batch_execute(statement).await.map(|()| IntegerRows::new())
    }

    async fn read(&self, query: &str) -> Result<IntegerRows, Error> {
        let rows = self.client.query_typed(query, &[]).await?;
        rows.iter().map(|row| (0..row.len()).map(|column| row.try_get(column)).collect()).collect()
    }
}

/// Rows in a form that both VALUES and CSV take. The padding fills memtables and logs.
fn append_rows(id: i64, numbers: Range<i64>) -> Vec<String> {
    let row = |number: i64| format!("'{}',{},{id},{},'{id}{number:x>250}'", time(id), id % 8 + number, 1_i64 << number);
    numbers.map(row).collect()
}

/// The condition for the appends from an id on.
fn condition_from(id: i64) -> String {
    format!("time >= '{}' AND id >= {id}", time(id))
}

fn time(id: i64) -> String {
    format!("{}-01-01 00:00:00+00", 2000 + id / APPENDS_PER_INTERVAL)
}
