//! Takes named backups all through a run, and afterwards reads the workloads' tables from each that the store lists.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use futures::future::try_join_all;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{sleep, timeout};

use super::statements::{self, CallAttempt};
use super::{WorkloadClients, error_text, is_surely_not_applied};
use crate::history::{BackupOperation, ClientCall, IntegerRows, ListedBackup, OperationOutcome};
use crate::lab::{LabCluster, LabSession, PATIENCE, eventually};
use crate::{Error, describe};

/// Pause between two backups. It is shorter than a fault, so that most faults meet one.
const PAUSE_MS: Range<u64> = 0..1500;
/// The schema into which tables are restored beside the live ones.
const SCHEMA: &str = "restored";

type Reads = Vec<(ClientCall, IntegerRows)>;

impl WorkloadClients {
    /// Takes backups through all access nodes until the clients are stopped.
    pub(super) async fn back_up_on(&self) {
        let mut random = ChaCha8Rng::seed_from_u64(self.settings.seed);
        random.set_stream(u64::MAX);
        while !self.is_stopped.get() {
            let gateway = random.random_range(0..self.gateways.len());
            if let Ok(session) = LabSession::open(self.gateways[gateway]).await {
                self.back_up(&session, gateway, random.random_bool(0.1)).await;
            }
            sleep(Duration::from_millis(random.random_range(PAUSE_MS))).await;
        }
    }

    /// Verifies and restores every backup that the store lists. The newest one, and the first one that was not
    /// acknowledged, go into new clusters of one node. The others are restored table by table.
    pub async fn restore_all(&self, lab: &mut LabCluster) -> Result<(), Error> {
        let mut backups = self.backups.borrow().clone();
        if backups.is_empty() {
            return Ok(());
        }
        lab.wait_whole().await?;
        let query = "SELECT name, number FROM meridian_information.backups ORDER BY number";
        let list = async || Ok(LabSession::open(self.gateways[0]).await?.strings(query).await?);
        let listed = eventually("the list of backups", list).await?;
        let mut has_met_unacknowledged = false;
        for (place, row) in listed.iter().enumerate() {
            let (name, number) = (&row[0], row[1].parse()?);
            let backup = backups.iter_mut().find(|backup| backup.name == *name && backup.stored.is_none());
            let backup = backup.ok_or(format!("the store lists a backup {name} that nobody took"))?;
            let is_whole = place + 1 == listed.len()
                || (!backup.is_acknowledged() && !std::mem::replace(&mut has_met_unacknowledged, true));
            let reads = self.restore(lab, name, is_whole).await.map_err(|error| describe(&error));
            backup.stored = Some(ListedBackup { number, reads });
        }
        self.backups.replace(backups);
        Ok(())
    }

    async fn back_up(&self, session: &LabSession, gateway: usize, is_full: bool) {
        let (name, start_us) = (format!("b{}", self.backups.borrow().len() + 1), self.now_us());
        let call = format!("CALL backup_cluster(name => '{name}', full => {is_full})");
        let outcome = match timeout(PATIENCE, session.strings(&call)).await {
            Ok(Ok(_)) => OperationOutcome::Acknowledged(IntegerRows::new()),
            Ok(Err(error)) if error.as_db_error().is_some() => OperationOutcome::Failed(error_text(&error)),
            Ok(Err(error)) => OperationOutcome::Unknown(error_text(&error)),
            Err(_) => OperationOutcome::Unknown("timeout: no answer".to_owned()),
        };
        let backup = BackupOperation { name, gateway, start_us, end_us: self.now_us(), outcome, stored: None };
        self.backups.borrow_mut().push(backup);
    }

    async fn restore(&self, lab: &mut LabCluster, name: &str, is_whole: bool) -> Result<Reads, Error> {
        lab.verify_backup(name).await?;
        if is_whole {
            let spare = lab.start_spare().await?;
            let restored = async {
                execute(spare.gateway, &format!("CALL restore_cluster(backup => '{name}')")).await?;
                self.read_restored(spare.gateway, "public").await
            };
            let reads = restored.await;
            lab.kill(&[spare.node]);
            return reads;
        }
        execute(self.gateways[0], &format!("DROP SCHEMA IF EXISTS {SCHEMA} CASCADE")).await?;
        execute(self.gateways[0], &format!("CREATE SCHEMA {SCHEMA}")).await?;
        let tables = self.settings.writing().into_iter().flat_map(statements::tables);
        let restores = tables.zip(self.gateways.iter().cycle()).map(async |(table, gateway)| {
            let call = format!("CALL restore_table('{table}', new_name => '{SCHEMA}.{table}', backup => '{name}')");
            execute(*gateway, &call).await
        });
        try_join_all(restores).await?;
        self.read_restored(self.gateways[0], SCHEMA).await
    }

    async fn read_restored(&self, gateway: SocketAddr, schema: &str) -> Result<Reads, Error> {
        let read = async |session: &LabSession| {
            session.strings(&format!("SET search_path = {schema}")).await?;
            let mut reads = Reads::new();
            for call in self.whole_reads() {
                let rows =
                    CallAttempt { client: &session.client, first_answer: None, commit_sent: None }.run(&call).await?;
                reads.push((call, rows));
            }
            Ok(reads)
        };
        insist(gateway, "the restored rows", read).await
    }
}

async fn execute(gateway: SocketAddr, statement: &str) -> Result<(), Error> {
    insist(gateway, statement, async |session: &LabSession| session.strings(statement).await.map(drop)).await
}

/// Retries a call only while it is surely not applied, which a busy machine can cause without any fault.
async fn insist<T>(
    gateway: SocketAddr,
    what: &str,
    call: impl AsyncFn(&LabSession) -> Result<T, tokio_postgres::Error>,
) -> Result<T, Error> {
    let attempt = async || match call(&LabSession::open(gateway).await?).await.map_err(|error| error_text(&error)) {
        Err(error) if is_surely_not_applied(&error) => Err(error.into()),
        result => Ok(result.map_err(|error| format!("{what}: {error}").into())),
    };
    eventually(what, attempt).await?
}
