//! Everything that happened in a run. All times are microseconds since its start, from one monotonic clock.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::settings::{Nemesis, RunSettings, Workload};

const FILE: &str = "history.json";
pub const REGISTERS: i64 = 5;
pub const ACCOUNTS: i64 = 24;
pub const OPENING_BALANCE: i64 = 1000;

#[derive(Serialize, Deserialize)]
pub struct History {
    pub settings: RunSettings,
    /// The start on the clock of the nodes' logs.
    pub start_unix_us: u64,
    /// In the order of their ends.
    pub operations: Vec<ClientOperation>,
    /// In the order of their calls.
    #[serde(default)]
    pub backups: Vec<BackupOperation>,
    pub faults: Vec<FaultRecord>,
    /// The time at which the clients were told to stop.
    pub end_us: u64,
    /// Broken promises that no operation shows: a crash, a cluster that does not recover.
    pub incidents: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClientOperation {
    /// The access node that was asked, from 0.
    pub gateway: usize,
    pub start_us: u64,
    pub end_us: u64,
    pub call: ClientCall,
    pub outcome: OperationOutcome,
    /// The backup from which this was read.
    #[serde(skip)]
    pub backup: Option<String>,
}

/// A call of `backup_cluster`. Here any error of the server counts as failed, and a call without an answer as unknown.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupOperation {
    pub name: String,
    pub gateway: usize,
    pub start_us: u64,
    pub end_us: u64,
    pub outcome: OperationOutcome,
    /// `None` if the store did not list it after the run.
    pub stored: Option<ListedBackup>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedBackup {
    pub number: u64,
    /// Reads of all restored rows, or why the backup could not be verified or restored.
    pub reads: Result<Vec<(ClientCall, IntegerRows)>, String>,
}

/// A request. Ids and written values are positive, and unique within their workload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ClientCall {
    /// Adds rows with the markers 1, 2, 4, ...
    Append {
        id: i64,
        rows: i64,
    },
    /// Returns (id, rows, sum of markers) for the appends from an id on.
    ReadAppends {
        from: i64,
    },
    /// Like `Append`, by INSERT ... SELECT. Returns a row if its plan has shown that the data nodes did the work.
    ShuffleAppend {
        id: i64,
        rows: i64,
    },
    /// Like `ReadAppends`, by a shuffled join.
    JoinAppends {
        from: i64,
    },
    Write {
        key: i64,
        value: i64,
    },
    /// Returns (value), which is 0 before the first write.
    Read {
        key: i64,
    },
    Transfer {
        id: i64,
        from: i64,
        to: i64,
        amount: i64,
    },
    /// Returns (account, balance).
    ReadBalances,
    /// Returns (account, balance), and (-id, amount) of each transfer, from one snapshot.
    Audit,
    Move {
        chunk: String,
        source: String,
        target: String,
    },
    /// A transaction at REPEATABLE READ. Returns (key, elements...) for each of its reads.
    Transact {
        steps: Vec<ListStep>,
        /// The time at which the first step was answered, by which the snapshot was taken.
        first_answer_us: Option<u64>,
        commit_sent_us: Option<u64>,
    },
    /// Returns (key, elements...) for each list that has elements.
    ReadLists,
}

/// A statement on the list with a key.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ListStep {
    Append { key: i64, element: i64 },
    Read { key: i64 },
}

pub type IntegerRows = Vec<Vec<i64>>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum OperationOutcome {
    Acknowledged(IntegerRows),
    /// Surely not applied. The text begins with the SQLSTATE, if there is one.
    Failed(String),
    /// May be applied, also later.
    Unknown(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FaultRecord {
    pub nemesis: Nemesis,
    pub victims: String,
    pub start_us: u64,
    pub healed_us: u64,
    /// The time at which all chunks were fully replicated again.
    pub recovered_us: u64,
}

impl History {
    pub fn read(directory: &Path) -> Result<Self, Error> {
        let path = directory.join(FILE);
        let bytes = std::fs::read(&path).map_err(|error| format!("could not read {}: {error}", path.display()))?;
        Ok(serde_json::from_slice(&bytes).map_err(|error| format!("{} is no history: {error}", path.display()))?)
    }

    pub fn write(&self, directory: &Path) -> Result<(), Error> {
        Ok(std::fs::write(directory.join(FILE), serde_json::to_vec(self)?)?)
    }
}

impl ClientOperation {
    /// The answer of an acknowledged operation.
    pub fn rows(&self) -> Option<&IntegerRows> {
        match &self.outcome {
            OperationOutcome::Acknowledged(rows) => Some(rows),
            _ => None,
        }
    }

    pub fn error(&self) -> Option<&str> {
        self.outcome.error()
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.outcome, OperationOutcome::Failed(_))
    }

    /// Whether this shows that a workload can write. An append of one row does not: it may have missed the fault.
    pub fn is_progress_of(&self, workload: Workload) -> bool {
        if workload == Workload::Shuffles {
            let is_proven = self.rows().is_some_and(|rows| !rows.is_empty());
            return matches!(self.call, ClientCall::ShuffleAppend { .. }) && is_proven;
        }
        let is_narrow = matches!(self.call, ClientCall::Append { rows: 1, .. });
        self.call.workload() == workload && self.call.is_write() && !is_narrow && self.rows().is_some()
    }
}

impl BackupOperation {
    pub fn is_acknowledged(&self) -> bool {
        matches!(self.outcome, OperationOutcome::Acknowledged(_))
    }
}

impl OperationOutcome {
    pub fn error(&self) -> Option<&str> {
        match self {
            Self::Acknowledged(_) => None,
            Self::Failed(error) | Self::Unknown(error) => Some(error),
        }
    }
}

impl ClientCall {
    pub fn workload(&self) -> Workload {
        match self {
            Self::Append { .. } | Self::ReadAppends { .. } => Workload::Append,
            Self::Write { .. } | Self::Read { .. } => Workload::Register,
            Self::Transfer { .. } | Self::ReadBalances | Self::Audit => Workload::Bank,
            Self::Move { .. } => Workload::Moves,
            Self::ShuffleAppend { .. } | Self::JoinAppends { .. } => Workload::Shuffles,
            Self::Transact { .. } | Self::ReadLists => Workload::Lists,
        }
    }

    pub fn is_write(&self) -> bool {
        match self {
            Self::Transact { steps, .. } => steps.iter().any(|step| matches!(step, ListStep::Append { .. })),
            Self::ShuffleAppend { .. } => true,
            _ => matches!(self, Self::Append { .. } | Self::Write { .. } | Self::Transfer { .. } | Self::Move { .. }),
        }
    }
}

pub fn seconds(time_us: u64) -> f64 {
    time_us as f64 / 1e6
}
