//! The clients of a life: a writer for each tenant, readers, the clock, and an operator.
//!
//! A failed call is counted where it is made. Its client just goes on.

use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, sleep_until};

use super::application::{FailoverConnection, LifeApplication, TenantState};
use super::calls::{self, CallFailure, outcome, query};
use super::model::{LifeAnomaly, LifeTable};
use super::script::{self, WriteScript};
use crate::lab::LabSession;

/// The share of a writer's turns in which it checks the aggregates, and of a reader's for the constraints.
const DEAR_CHECKS: f64 = 0.05;
/// The share of a reader's other turns in which it asks for the rows by keys and indexes.
const LOOK_UPS: f64 = 0.3;
const TICK: Duration = Duration::from_secs(1);
/// Pause between two chores. Each change of columns purges its table, so the purge by age needs time between them.
const CHORE_PAUSE: Duration = Duration::from_secs(2);
/// Time for which a data node leads no chunk, so that readers see the other replicas.
const HANDOVER: Duration = Duration::from_secs(4);

impl LifeApplication {
    pub async fn write_on(&self, number: usize, mut random: ChaCha8Rng, pause: Duration) {
        let (tenant, connection) = (&self.tenants[number], &mut FailoverConnection::new(number));
        while !self.is_stopped.get() {
            let next = Instant::now() + pause.mul_f64(random.random_range(0.0..2.0));
            if tenant.model.borrow().pending().is_some() {
                _ = self.resolve(connection, tenant).await;
            } else if !random.random_bool(DEAR_CHECKS) {
                let script =
                    script::draw(&mut random, tenant.first_device, self.tick.get(), tenant.model.borrow().current());
                self.write(connection, tenant, script).await;
            } else if self.refresh(connection).await.is_ok() {
                _ = self.check_aggregates(connection, tenant).await;
            }
            sleep_until(next).await;
        }
    }

    pub async fn read_on(&self, number: usize, mut random: ChaCha8Rng, pause: Duration) {
        let connection = &mut FailoverConnection::new(number);
        while !self.is_stopped.get() {
            let next = Instant::now() + pause.mul_f64(random.random_range(0.0..2.0));
            let tenant = &self.tenants[random.random_range(0..self.tenants.len())];
            _ = if random.random_bool(DEAR_CHECKS) {
                self.check_constraints(connection).await
            } else if random.random_bool(LOOK_UPS) {
                self.check_look_ups(connection, tenant).await
            } else {
                self.check_rows(connection, tenant).await
            };
            sleep_until(next).await;
        }
    }

    pub async fn tick_on(&self) {
        let connection = &mut FailoverConnection::new(0);
        while !self.is_stopped.get() {
            let next = Instant::now() + TICK;
            self.tick.set(self.tick.get() + 1);
            _ = self.execute(connection, "tick", &format!("UPDATE clock SET tick = {}", self.tick.get())).await;
            sleep_until(next).await;
        }
    }

    /// Does an operator's chores in turn. `data_nodes` take turns in handing their chunks over.
    pub async fn operate_on(&self, data_nodes: &[String]) {
        let connection = &mut FailoverConnection::new(1);
        for (round, table) in
            [LifeTable::Devices, LifeTable::Readings, LifeTable::Events].into_iter().cycle().enumerate()
        {
            for chore in 0..5 {
                sleep(CHORE_PAUSE).await;
                _ = match chore {
                    _ if self.is_stopped.get() => return,
                    0 => {
                        _ = self.change_schema(connection, "index", &change_index(table, round % 6 < 3)).await;
                        self.add_column(connection, table, round % 4 != 2, round % 4 == 1).await
                    }
                    1 => {
                        let slots = format!("SELECT set_number_partitions('readings', {})", 2 + round % 4);
                        _ = self.change_schema(connection, "change of slots", &slots).await;
                        self.execute(connection, "decompression", DECOMPRESS).await
                    }
                    2 => self.change_schema(connection, "ALTER TABLE", &drop_column(table)).await,
                    3 => self.check_jobs(connection).await,
                    _ if data_nodes.is_empty() => Ok(()),
                    _ => self.hand_over(connection, &data_nodes[round % data_nodes.len()]).await,
                };
            }
        }
    }

    async fn change_schema(
        &self,
        connection: &mut FailoverConnection,
        kind: &str,
        statement: &str,
    ) -> Result<(), CallFailure> {
        self.stall_clock.stopped_for(self.execute(connection, kind, statement)).await
    }

    /// The outcome of an unknown write stays pending in the model.
    async fn write(
        &self,
        connection: &mut FailoverConnection,
        tenant: &TenantState,
        WriteScript { kind, steps, after }: WriteScript,
    ) {
        let start_us = self.now_us();
        tenant.model.borrow_mut().start_write(after);
        tenant.is_in_transaction.set(steps.len() > 1);
        let (mut sent, mut counted) = (Instant::now(), self.stall_clock.now());
        let on_answer = || {
            self.summary.borrow_mut().note_duration("statement of a writer", sent.elapsed());
            self.note_wait("statement of a writer, without schema changes", self.stall_clock.now() - counted);
            (sent, counted) = (Instant::now(), self.stall_clock.now());
        };
        let write = async |session: &LabSession| calls::write(session, &steps, on_answer).await;
        let result = self.call(connection, kind, write).await;
        self.summary.borrow_mut().writes[outcome(result.as_ref().err())] += 1;
        match result {
            Err(failure) if failure.is_unknown => {}
            Err(_) => tenant.model.borrow_mut().finish_write(false),
            Ok(()) => {
                tenant.model.borrow_mut().finish_write(true);
                if kind == "transaction" {
                    self.note_progress(start_us);
                }
            }
        }
    }

    /// A default changes only the catalog, and a new type rewrites all rows.
    /// The transaction begins anew after any earlier outcome.
    async fn add_column(
        &self,
        connection: &mut FailoverConnection,
        table: LifeTable,
        has_default: bool,
        changes_type: bool,
    ) -> Result<(), CallFailure> {
        let (default, value) = if has_default { ("DEFAULT 7", "7") } else { ("", "NULL") };
        let migrate = async |session: &LabSession| {
            query(session, &format!("BEGIN; {}", drop_column(table))).await?;
            query(session, &format!("ALTER TABLE {table} ADD COLUMN extra int {default}")).await?;
            if changes_type {
                query(session, &format!("ALTER TABLE {table} ALTER COLUMN extra TYPE bigint")).await?;
            }
            query(session, "COMMIT").await
        };
        self.stall_clock.stopped_for(self.call(connection, "ALTER TABLE", migrate)).await?;
        let wrong = format!("SELECT device, extra FROM {table} WHERE extra IS DISTINCT FROM {value}");
        let rows =
            self.call(connection, "check of a new column", async |session: &LabSession| query(session, &wrong).await);
        let finding =
            |row: Vec<String>| (LifeAnomaly::Changed, format!("{table} (device, extra) = ({})", row.join(", ")));
        self.report(rows.await?.into_iter().map(finding));
        Ok(())
    }

    /// Policies may fail as the clients' calls may, and with 57014 if their run was given to another node.
    async fn check_jobs(&self, connection: &mut FailoverConnection) -> Result<(), CallFailure> {
        let errors =
            "SELECT sqlerrcode, err_message FROM timescaledb_information.job_errors WHERE sqlerrcode <> '57014'";
        let rows =
            self.call(connection, "check of jobs", async |session: &LabSession| query(session, errors).await).await?;
        let failures = rows.iter().map(|row| CallFailure::new(&row[0], row[1].clone()));
        let unexpected = failures.filter(|failure| !failure.is_expected());
        self.report(unexpected.map(|failure| (LifeAnomaly::UnexpectedError, format!("a policy: {failure}"))));
        Ok(())
    }

    async fn hand_over(&self, connection: &mut FailoverConnection, node: &str) -> Result<(), CallFailure> {
        _ = self.execute(connection, "handover", &set_available(node, false)).await;
        sleep(HANDOVER).await;
        while self.execute(connection, "handover", &set_available(node, true)).await.is_err() && !self.is_stopped.get()
        {
        }
        Ok(())
    }
}

/// The compression policy undoes this.
const DECOMPRESS: &str = "SELECT decompress_chunk(c, true) FROM show_chunks('events', older_than => 8) c";

fn change_index(table: LifeTable, is_wanted: bool) -> String {
    if is_wanted {
        format!("CREATE INDEX IF NOT EXISTS {table}_by_value ON {table} (value)")
    } else {
        format!("DROP INDEX IF EXISTS {table}_by_value")
    }
}

fn drop_column(table: LifeTable) -> String {
    format!("ALTER TABLE {table} DROP COLUMN IF EXISTS extra")
}

/// A node that is not available leads only chunks without an available copy.
pub fn set_available(node: &str, is_available: bool) -> String {
    format!("SELECT alter_data_node('{node}', available => {is_available})")
}
