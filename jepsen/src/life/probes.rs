//! Writers that measure how long a rolling upgrade stalls writes.
//!
//! The other writers also wait for schema changes and for each other. A probe has a table of its own, so it waits only
//! for the cluster. Each write adds 1 to the total of every key, and the keys lie on all data nodes.

use std::time::Duration;

use tokio::time::sleep;

use super::application::{FailoverConnection, LifeApplication};
use super::calls::{self, CallFailure, query};
use super::model::{LifeAnomaly, LifeFinding};
use super::script::ScriptStep;
use crate::lab::LabSession;
use crate::settings::RunSettings;

const PAUSE: Duration = Duration::from_millis(100);
/// Enough keys for some on each data node.
const KEYS: usize = 24;
/// Pause between two writes that create chunks. It is shorter than the restart of a data node.
const NEW_CHUNKS_PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub enum WriteProbe {
    /// Takes no lock.
    Insert,
    /// Creates a chunk in each slot.
    NewChunks,
    /// Locks keys.
    Upsert,
    /// Holds row locks between its statements.
    Transaction,
}

impl WriteProbe {
    pub const ALL: [Self; 4] = [Self::Insert, Self::NewChunks, Self::Upsert, Self::Transaction];

    fn table(self) -> &'static str {
        match self {
            Self::Insert => "insert_probe",
            Self::NewChunks => "new_chunks_probe",
            Self::Upsert => "upsert_probe",
            Self::Transaction => "transaction_probe",
        }
    }

    /// The statements that create the probe's table, with a total of 0 for each key.
    pub fn schema(self, settings: &RunSettings) -> [String; 3] {
        let table = self.table();
        let key = if matches!(self, Self::Insert | Self::NewChunks) { "" } else { ", PRIMARY KEY (key, time)" };
        let options = format!("chunk_time_interval => 1, replication_factor => {}", settings.copies);
        [
            format!("CREATE TABLE {table} (time int NOT NULL, key int, amount int{key})"),
            format!("SELECT create_hypertable('{table}', 'time', 'key', {}, {options})", settings.data_nodes),
            format!("INSERT INTO {table} SELECT 0, key, 0 FROM generate_series(1, {KEYS}) key"),
        ]
    }

    fn steps(self, time: u64) -> Vec<ScriptStep> {
        let table = self.table();
        let insert = format!("INSERT INTO {table} SELECT {time}, key, 1 FROM generate_series(1, {KEYS}) key");
        let add = format!("SET amount = {table}.amount + 1");
        let statements = match self {
            Self::Insert | Self::NewChunks => vec![insert],
            Self::Upsert => vec![format!("{insert} ON CONFLICT (key, time) DO UPDATE {add}")],
            Self::Transaction => vec!["BEGIN".to_owned(), format!("UPDATE {table} {add}"), "COMMIT".to_owned()],
        };
        statements.into_iter().map(ScriptStep::Run).collect()
    }
}

impl LifeApplication {
    /// Writes until the run is stopped.
    pub async fn probe_on(&self, probe: WriteProbe) {
        let connection = &mut FailoverConnection::new(probe as usize);
        let table = probe.table();
        let mut time = 0;
        while self.timed_write(connection, table, &probe.steps(time)).await {
            if matches!(probe, WriteProbe::NewChunks) {
                sleep(NEW_CHUNKS_PAUSE).await;
                _ = self.check_probe(connection, probe).await;
                // An idle chunk can keep WAL files until their limit is reached, which would look like a leak.
                let drop = ScriptStep::Run(format!("SELECT drop_chunks('{table}', older_than => {time})"));
                self.timed_write(connection, "drop_chunks of a probe", &[drop]).await;
                time += 1;
            } else {
                sleep(PAUSE).await;
            }
        }
    }

    /// Retries a write until it is acknowledged. Returns false if the run ends first; that wait counts too.
    async fn timed_write(&self, connection: &mut FailoverConnection, kind: &str, steps: &[ScriptStep]) -> bool {
        let start_seconds = self.seconds();
        let write = async |session: &LabSession| calls::write(session, steps, || ()).await;
        let mut is_acknowledged = false;
        while !is_acknowledged && !self.is_stopped.get() {
            is_acknowledged = self.call(connection, kind, write).await.is_ok();
        }
        self.note_wait(kind, Duration::from_secs_f64(self.seconds() - start_seconds));
        is_acknowledged
    }

    /// Compares the probe's totals with its writes, of which none may be under way.
    pub async fn check_probe(&self, connection: &mut FailoverConnection, probe: WriteProbe) -> Result<(), CallFailure> {
        let table = probe.table();
        let [acknowledged, _, unknown] = self.summary.borrow().calls.get(table).copied().unwrap_or_default();
        let time = if matches!(probe, WriteProbe::NewChunks) { acknowledged.saturating_sub(1) } else { 0 };
        let select = format!("SELECT sum(amount) FROM {table} WHERE time = {time} GROUP BY key");
        let read = async |session: &LabSession| query(session, &select).await;
        let rows = self.call(connection, "check of a probe", read).await?;
        let totals: Vec<u64> = rows.concat().iter().filter_map(|total| total.parse().ok()).collect();
        // Each earlier time has taken one of the acknowledged writes.
        self.report(check_totals(table, &totals, acknowledged - time, unknown));
        Ok(())
    }
}

fn check_totals(table: &str, totals: &[u64], acknowledged: u64, unknown: u64) -> Option<LifeFinding> {
    let anomaly = if totals.len() < KEYS || totals.iter().any(|total| *total < acknowledged) {
        LifeAnomaly::Lost
    } else if totals.len() > KEYS || totals.iter().any(|total| *total > acknowledged + unknown) {
        LifeAnomaly::Doubled
    } else if totals.iter().any(|total| *total != totals[0]) {
        LifeAnomaly::Changed
    } else {
        return None;
    };
    Some((anomaly, format!("{table} has {totals:?} after {acknowledged} acknowledged and {unknown} unknown writes")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_doubled_and_partial_writes_are_found() {
        let check = |totals: &[u64]| check_totals("probe", totals, 10, 1).map(|(anomaly, _)| anomaly);
        let with_one = |total| [vec![10; KEYS - 1], vec![total]].concat();
        assert_eq!(check(&[10; KEYS]), None);
        assert_eq!(check(&[11; KEYS]), None);
        assert_eq!(check(&[10; KEYS - 1]), Some(LifeAnomaly::Lost));
        assert_eq!(check(&with_one(9)), Some(LifeAnomaly::Lost));
        assert_eq!(check(&[12; KEYS]), Some(LifeAnomaly::Doubled));
        assert_eq!(check(&with_one(11)), Some(LifeAnomaly::Changed));
    }
}
