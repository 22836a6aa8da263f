//! The progress of an import: a table in the target, written in the same transactions as the work that it records.
//! The table is dropped when the import is finished.

use std::collections::BTreeMap;

use tokio_postgres::Client;

use super::connection::{FailureContext, first_row, literal};
use super::plan::{ImportStep, ImportTable};
use crate::failure::CommandFailure;

const TABLE: &str = "public._meridian_import";
/// The advisory lock of a running import: "import" in ASCII. The lock of a killed import is free after a moment.
const LOCK: &str = "SET lock_timeout = '3s'; SELECT pg_advisory_lock(115922936033908); SET lock_timeout = 0";

/// The key of a row in the ledger.
pub enum LedgerKey {
    /// The value names the source database.
    Source,
    /// The table of this name was absent when the import first met it, so the import may replace its rows.
    Table(String),
    Statement(String),
    /// The import has created this routine. The value is its statement.
    Routine(String),
    /// Copied rows, as `table WHERE condition`. The value is their fingerprint in the source.
    Range(String),
    /// All rows are copied and checked. They are never replaced afterwards, since triggers and cascades would act.
    Rows,
    /// The continuous aggregate of this name is filled.
    Aggregate(String),
}

/// The entries of earlier runs.
pub struct ImportLedger(BTreeMap<String, String>);

impl ImportLedger {
    /// Begins or resumes an import. Changes nothing if the target has one of the tables from elsewhere.
    pub async fn open(target: &Client, source: &str, tables: &[ImportTable]) -> Result<Self, CommandFailure> {
        target.batch_execute(LOCK).await.tried("lock the target against another running import")?;
        let ledger = Self::read(target).await?;
        let mut claims = vec![format!("CREATE TABLE IF NOT EXISTS {TABLE} (entry text PRIMARY KEY, value text)")];
        match ledger.value(&LedgerKey::Source) {
            None => claims.push(LedgerKey::Source.insert(source)),
            Some(other) if other != source => {
                return Err(CommandFailure::failed(format!(
                    "the target has an unfinished import of {other}; finish it, or drop its tables and {TABLE}"
                )));
            }
            Some(_) => {}
        }
        for ImportTable { name, .. } in tables.iter().filter(|table| !ledger.has(&LedgerKey::Table(table.name.clone())))
        {
            if exists(target, name).await? {
                return Err(CommandFailure::failed(format!(
                    "the target already has a table {name}; drop it or --exclude it"
                )));
            }
            if ledger.has(&LedgerKey::Rows) {
                return Err(CommandFailure::failed(format!(
                    "table {name} is new since the rows were copied; --exclude it"
                )));
            }
            claims.push(LedgerKey::Table(name.clone()).insert(""));
        }
        target.batch_execute(&claims.join(";")).await.tried("begin the import")?;
        Ok(ledger)
    }

    /// Whether the target has an unfinished import.
    pub async fn is_begun(target: &Client) -> Result<bool, CommandFailure> {
        exists(target, TABLE).await
    }

    async fn read(target: &Client) -> Result<Self, CommandFailure> {
        if !Self::is_begun(target).await? {
            return Ok(Self(BTreeMap::new()));
        }
        let rows = target.query(&format!("SELECT entry, value FROM {TABLE}"), &[]).await.tried("read the progress")?;
        Ok(Self(rows.iter().map(|row| (row.get(0), row.get(1))).collect()))
    }

    pub fn has(&self, entry: &LedgerKey) -> bool {
        self.value(entry).is_some()
    }

    pub fn value(&self, entry: &LedgerKey) -> Option<&str> {
        self.0.get(&entry.key()).map(String::as_str)
    }

    /// Whether an earlier run has run the step as it is now.
    pub fn has_run(&self, step: &ImportStep) -> bool {
        match self.definition(step) {
            Some(definition) => definition == step.statement,
            None => self.has(&LedgerKey::Statement(step.statement.clone())),
        }
    }

    /// Whether an earlier run has created the step's object. A routine may have had another definition then.
    pub fn has_created(&self, step: &ImportStep) -> bool {
        self.definition(step).is_some() || self.has_run(step)
    }

    fn definition(&self, step: &ImportStep) -> Option<&str> {
        self.value(&LedgerKey::Routine(step.routine.clone()?))
    }

    /// The import ranges of a table, with their fingerprints.
    pub fn ranges(&self, table: &ImportTable) -> impl Iterator<Item = (&str, &str)> {
        let start = format!("{} WHERE ", table.name);
        let ranges = self.0.iter().filter_map(|(key, value)| Some((key.strip_prefix("piece ")?, value.as_str())));
        ranges.filter(move |(rows, _)| rows.starts_with(&start))
    }

    pub async fn close(&self, target: &Client) -> Result<(), CommandFailure> {
        target.batch_execute(&format!("DROP TABLE {TABLE}")).await.tried("finish the import")
    }
}

impl LedgerKey {
    /// The statement that records this entry.
    pub fn insert(&self, value: &str) -> String {
        format!("INSERT INTO {TABLE} VALUES ({}, {})", literal(&self.key()), literal(value))
    }

    pub fn delete(&self) -> String {
        format!("DELETE FROM {TABLE} WHERE entry = {}", literal(&self.key()))
    }

    fn key(&self) -> String {
        match self {
            Self::Source => "source".to_owned(),
            Self::Table(name) => format!("table {name}"),
            Self::Statement(statement) => format!("statement {statement}"),
            Self::Routine(name) => format!("routine {name}"),
            Self::Range(rows) => format!("piece {rows}"),
            Self::Rows => "rows".to_owned(),
            Self::Aggregate(name) => format!("aggregate {name}"),
        }
    }
}

async fn exists(target: &Client, table: &str) -> Result<bool, CommandFailure> {
    let query = format!("SELECT to_regclass({}) IS NOT NULL", literal(table));
    Ok(first_row(target, &query).await.tried("read the target's schema")? == ["t"])
}
