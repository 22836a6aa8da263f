//! The clients of a run. Each stays with one access node, makes one call at a time, and never repeats a write.

mod lists;
mod shuffles;
mod statements;
mod bursts;
mod backups;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::Error;
use crate::history::{ACCOUNTS, BackupOperation, ClientCall, ClientOperation, OperationOutcome, REGISTERS};
use crate::lab::{LabSession, eventually};
use crate::life::LifeWorkload;
use crate::settings::{RunSettings, Workload};
use statements::CallAttempt;

/// Clients of each workload, spread over the access nodes.
const WRITERS: usize = 6;
const READERS: usize = 3;
/// The clients of `shuffles`, by their numbers among these: two writers and a reader, each at another access node.
const SHUFFLING_CLIENTS: [usize; 3] = [0, 1, WRITERS + 2];
/// Rows of most appends, each with a key of its own, so that they reach every slot. The others have one row.
const APPEND_ROWS: i64 = 32;
/// Most reads ask for this many of the latest appends, which keeps the history small.
const RECENT_APPENDS: i64 = 100;
/// The share of reads that ask for all appends or transfers.
const FULL_READS: f64 = 0.03;
/// Time after which a client gives up a call and its connection.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
const MOVE_PAUSE: Duration = Duration::from_secs(1);
/// Possible moves of the newest chunks, which take the appends.
const MOVES: &str = "
    SELECT chunk_schema || '.' || chunk_name, array_to_string(replica_nodes, ' '),
           array_to_string(non_replica_nodes, ' ')
    FROM timescaledb_experimental.chunk_replication_status WHERE hypertable_name = 'appends'
    ORDER BY length(chunk_name) DESC, chunk_name DESC LIMIT 8";

pub struct WorkloadClients {
    /// A life has clients of its own. Its writes count here as those of any workload.
    pub life: Option<Rc<LifeWorkload>>,
    settings: RunSettings,
    gateways: Vec<SocketAddr>,
    started: Instant,
    operations: RefCell<Vec<ClientOperation>>,
    backups: RefCell<Vec<BackupOperation>>,
    /// The last id of each workload.
    ids: RefCell<BTreeMap<usize, i64>>,
    is_stopped: Cell<bool>,
}

impl WorkloadClients {
    /// Creates the tables and starts the run's clock.
    pub async fn create(settings: &RunSettings, gateways: Vec<SocketAddr>) -> Result<Self, Error> {
        let session = LabSession::open(gateways[0]).await?;
        let shuffles = settings.workloads.iter().copied().filter(|workload| *workload == Workload::Shuffles);
        for workload in settings.writing().into_iter().chain(shuffles) {
            for statement in statements::setup(workload, settings.copies) {
                timeout(CALL_TIMEOUT, session.strings(&statement)).await??;
            }
        }
        let (operations, backups, ids, is_stopped) = Default::default();
        Ok(Self {
            life: None,
            settings: settings.clone(),
            gateways,
            started: Instant::now(),
            operations,
            backups,
            ids,
            is_stopped,
        })
    }

    pub fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    /// Runs all clients until they are stopped.
    pub async fn run(&self) {
        let mut clients = Vec::new();
        for workload in self.settings.writing() {
            clients.extend((0..WRITERS + READERS).map(|number| self.client(workload, number)));
        }
        if self.settings.workloads.contains(&Workload::Moves) {
            clients.push(self.client(Workload::Moves, 0));
        }
        if self.settings.workloads.contains(&Workload::Shuffles) {
            clients.extend(SHUFFLING_CLIENTS.map(|number| self.client(Workload::Shuffles, number)));
        }
        let backups = async {
            if self.settings.backups {
                self.back_up_on().await;
            }
        };
        let has_appends = self.settings.writing().contains(&Workload::Append);
        let bursts = (0..self.gateways.len()).filter(|_| has_appends).map(|gateway| self.burst_on(gateway));
        tokio::join!(join_all(clients), join_all(bursts), backups);
    }

    pub fn stop(&self) {
        self.is_stopped.set(true);
    }

    /// Waits until each workload has made a write that began at or after a time.
    pub async fn wait_for_writes(&self, since_us: u64) -> Result<(), Error> {
        let ask = async || {
            if self.life.as_ref().is_some_and(|life| !life.has_written(since_us)) {
                return Err("life makes none".into());
            }
            let operations = self.operations.borrow();
            let recent = operations.iter().rev().take_while(|operation| operation.end_us >= since_us);
            let has_written =
                |workload| recent.clone().any(|write| write.start_us >= since_us && write.is_progress_of(workload));
            let stuck = self.settings.writing().into_iter().find(|workload| !has_written(*workload));
            stuck.map_or(Ok(()), |workload| Err(format!("{workload:?} makes none").into()))
        };
        eventually("writes", ask).await
    }

    /// Reads everything through every access node. These reads decide whether writes were lost.
    pub async fn read_all(&self) -> Result<(), Error> {
        for call in self.whole_reads() {
            for (gateway, address) in self.gateways.iter().enumerate() {
                let read = async || Ok(self.perform(&LabSession::open(*address).await?, gateway, call.clone()).await?);
                eventually("the last reads", read).await?;
            }
        }
        Ok(())
    }

    pub fn finish(self) -> (Vec<ClientOperation>, Vec<BackupOperation>) {
        (self.operations.into_inner(), self.backups.into_inner())
    }

    /// The calls that together read all rows.
    fn whole_reads(&self) -> impl Iterator<Item = ClientCall> {
        let registers = (0..REGISTERS).map(|key| ClientCall::Read { key });
        let calls = registers.chain([ClientCall::ReadAppends { from: 0 }, ClientCall::Audit, ClientCall::ReadLists]);
        calls.filter(|call| self.settings.writing().contains(&call.workload()))
    }

    async fn client(&self, workload: Workload, number: usize) {
        let mut random = ChaCha8Rng::seed_from_u64(self.settings.seed);
        random.set_stream((1 + workload as usize * (WRITERS + READERS) + number) as u64);
        let gateway = number % self.gateways.len();
        let pause = match workload {
            Workload::Moves => MOVE_PAUSE,
            Workload::Shuffles => Duration::ZERO,
            // Bursts make the other half of the appends.
            Workload::Append if number < WRITERS => Duration::from_secs(2 * WRITERS as u64) / self.settings.rate,
            _ => Duration::from_secs(WRITERS as u64) / self.settings.rate,
        };
        let mut session: Option<LabSession> = None;
        while !self.is_stopped.get() {
            let Some(open) = session.as_ref().filter(|open| !open.client.is_closed()) else {
                sleep(RECONNECT_PAUSE).await;
                session = LabSession::open(self.gateways[gateway]).await.ok();
                continue;
            };
            let next = Instant::now() + pause.mul_f64(random.random_range(0.0..2.0));
            // After an error, the end of the connection rolls back an open transaction.
            match self.pick(workload, number < WRITERS, open, &mut random).await {
                Some(call) if self.perform(open, gateway, call.clone()).await.is_ok() => {}
                _ => session = None,
            }
            sleep_until(next).await;
        }
    }

    async fn pick(
        &self,
        workload: Workload,
        writes: bool,
        session: &LabSession,
        random: &mut ChaCha8Rng,
    ) -> Option<ClientCall> {
        let id = self.take_id(if workload == Workload::Shuffles { Workload::Append } else { workload }, writes);
        Some(match workload {
            Workload::Append if writes => {
                ClientCall::Append { id, rows: if random.random_bool(0.25) { 1 } else { APPEND_ROWS } }
            }
            Workload::Append if random.random_bool(FULL_READS) => ClientCall::ReadAppends { from: 0 },
            Workload::Append => ClientCall::ReadAppends { from: (id - RECENT_APPENDS).max(0) },
            Workload::Register if writes => ClientCall::Write { key: random.random_range(0..REGISTERS), value: id },
            Workload::Register => ClientCall::Read { key: random.random_range(0..REGISTERS) },
            Workload::Bank if writes => {
                let from = random.random_range(0..ACCOUNTS);
                let to = (from + random.random_range(1..ACCOUNTS)) % ACCOUNTS;
                ClientCall::Transfer { id, from, to, amount: random.random_range(1..100) }
            }
            Workload::Bank if random.random_bool(FULL_READS) => ClientCall::Audit,
            Workload::Bank => ClientCall::ReadBalances,
            Workload::Shuffles if writes => ClientCall::ShuffleAppend { id, rows: APPEND_ROWS },
            Workload::Shuffles => ClientCall::JoinAppends { from: (id - RECENT_APPENDS).max(0) },
            Workload::Life => return None,
            Workload::Moves => pick_move(session, random).await?,
            Workload::Lists => lists::pick(id, writes, random),
        })
    }

    /// A new id for a write, or the last one for a read.
    fn take_id(&self, workload: Workload, writes: bool) -> i64 {
        let mut ids = self.ids.borrow_mut();
        let id = ids.entry(workload as usize).or_default();
        *id += i64::from(writes);
        *id
    }

    /// Makes a call and records it.
    async fn perform(&self, session: &LabSession, gateway: usize, mut call: ClientCall) -> Result<(), String> {
        let mut attempt = CallAttempt { client: &session.client, first_answer: None, commit_sent: None };
        let start_us = self.now_us();
        let result = match timeout(CALL_TIMEOUT, attempt.run(&call)).await {
            Ok(result) => result.map_err(|error| error_text(&error)),
            Err(_) => Err("timeout: no answer".to_owned()),
        };
        let error = result.as_ref().err().cloned();
        let outcome = match result {
            Ok(rows) => OperationOutcome::Acknowledged(rows),
            Err(error) if attempt.commit_sent.is_some() && !is_surely_not_applied(&error) => {
                OperationOutcome::Unknown(error)
            }
            Err(error) => OperationOutcome::Failed(error),
        };
        if let ClientCall::Transact { first_answer_us, commit_sent_us, .. } = &mut call {
            let time_us = |at: Instant| (at - self.started).as_micros() as u64;
            (*first_answer_us, *commit_sent_us) = (attempt.first_answer.map(time_us), attempt.commit_sent.map(time_us));
        }
        let operation = ClientOperation { gateway, start_us, end_us: self.now_us(), call, outcome, backup: None };
        self.operations.borrow_mut().push(operation);
        error.map_or(Ok(()), Err)
    }
}

async fn pick_move(session: &LabSession, random: &mut ChaCha8Rng) -> Option<ClientCall> {
    let chunks = timeout(CALL_TIMEOUT, session.strings(MOVES)).await.ok()?.ok()?;
    let row = chunks.choose(random)?;
    let mut one_of = |nodes: &str| Some((*nodes.split_whitespace().collect::<Vec<_>>().choose(random)?).to_owned());
    Some(ClientCall::Move { chunk: row[0].clone(), source: one_of(&row[1])?, target: one_of(&row[2])? })
}

fn error_text(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(error) => format!("{}: {}", error.code().code(), error.message()),
        None => format!("driver: {error}"),
    }
}

/// The SQLSTATEs with this promise (R25), and those of a deadlock and of a rejected move.
fn is_surely_not_applied(error: &str) -> bool {
    ["40001", "53", "57P0", "40P01", "22023", "55006"].iter().any(|code| error.starts_with(code))
}
