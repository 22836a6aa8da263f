//! The progress of an import: a table in the target, written in the same transactions as the work that it records.
//! The table is dropped when the import is finished.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tokio_postgres::Client;

use super::connection::{FailureContext, first_row, literal};
use super::plan::ImportTable;
use super::steps::{ImportStep, StepKind};
use crate::failure::CommandFailure;

pub const TABLE: &str = "public._meridian_import";
/// The advisory lock of a running import: "import" in ASCII. The lock of a killed import is free after a moment.
const LOCK: &str = "SET lock_timeout = '3s'; SELECT pg_advisory_lock(115922936033908); SET lock_timeout = 0";
/// Most entries in one statement, which bounds the memory of its plan.
const ENTRIES_MAX: usize = 500;

/// The key of a row in the ledger.
pub enum LedgerKey {
    /// The value names the source database.
    Source,
    /// The table of this name was absent when the import first met it, so the import may replace its rows.
    Table(String),
    /// The import has run this statement. The value is a [`StepRecord`].
    Statement(String),
    /// The import has created this table, collation, enum or routine. The value is its statement.
    Object(String),
    /// The import has created this role. The value tells its attributes.
    Role(String),
    /// The import has run this GRANT. The value takes it back.
    Grant(String),
    /// The import has copied the setting that this statement resets.
    Setting(String),
    /// Copied rows, as `table WHERE condition`. The value is their fingerprint in the source.
    Range(String),
    /// The fingerprint of these copied rows, followed by the stamps of their relations.
    Stamp(String),
    /// The state of this relation's files, followed by its stamp.
    Files(String),
    /// All rows are copied and checked. They are never replaced afterwards, since triggers and cascades would act.
    Rows,
    /// The continuous aggregate of this name is filled.
    Aggregate(String),
    /// The import follows its source. The value is the part that it covers.
    Choice,
    /// Any other entry of a follower, by its whole name.
    Follower(String),
}

/// What a follower must know of a statement that the source's definitions no longer give.
#[derive(Default, Serialize, Deserialize)]
pub struct StepRecord {
    pub kind: StepKind,
    pub relation: Option<String>,
    pub undo: Option<String>,
}

/// The entries at one moment.
pub struct ImportLedger(BTreeMap<String, String>);

impl ImportLedger {
    /// Admits one import at a time, for as long as its session lasts.
    pub async fn lock(target: &Client) -> Result<(), CommandFailure> {
        target.batch_execute(LOCK).await.tried("lock the target against another running import")
    }

    /// Begins or resumes an import. Changes nothing if the target has one of the tables from elsewhere.
    pub async fn claim(&self, target: &Client, source: &str, tables: &[ImportTable]) -> Result<(), CommandFailure> {
        self.check_source(source)?;
        let mut claims = vec![format!("CREATE TABLE IF NOT EXISTS {TABLE} (entry text PRIMARY KEY, value text)")];
        if !self.has(&LedgerKey::Source) {
            claims.push(LedgerKey::Source.insert(source));
        }
        for ImportTable { name, .. } in tables.iter().filter(|table| !self.has(&LedgerKey::Table(table.name.clone()))) {
            if exists(target, name).await? {
                return Err(CommandFailure::failed(format!(
                    "the target already has a table {name}; drop it or --exclude it"
                )));
            }
            if self.has(&LedgerKey::Rows) {
                return Err(CommandFailure::failed(format!(
                    "table {name} is new since the rows were copied; --exclude it"
                )));
            }
            claims.push(LedgerKey::Table(name.clone()).insert(""));
        }
        target.batch_execute(&claims.join(";")).await.tried("begin the import")
    }

    pub fn check_source(&self, source: &str) -> Result<(), CommandFailure> {
        match self.value(&LedgerKey::Source) {
            Some(other) if other != source => Err(CommandFailure::failed(format!(
                "the target has an unfinished import of {other}; finish it, or drop its tables and {TABLE}"
            ))),
            _ => Ok(()),
        }
    }

    /// Whether the target has an unfinished import.
    pub async fn is_begun(target: &Client) -> Result<bool, CommandFailure> {
        exists(target, TABLE).await
    }

    pub async fn read(target: &Client) -> Result<Self, CommandFailure> {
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

    /// Whether an earlier run has created the step's object. It may have had another definition then.
    pub fn has_created(&self, step: &ImportStep) -> bool {
        self.definition(step).is_some() || self.has_run(step)
    }

    fn definition(&self, step: &ImportStep) -> Option<&str> {
        self.value(&LedgerKey::Object(step.lasting_object()?.to_owned()))
    }

    /// The entries whose keys begin like this one, with the rest of their keys.
    pub fn entries(&self, beginning: &LedgerKey) -> impl Iterator<Item = (&str, &str)> + use<'_> {
        let beginning = beginning.key();
        let later = self.0.range(beginning.clone()..);
        later.map_while(move |(key, value)| Some((key.strip_prefix(beginning.as_str())?, value.as_str())))
    }

    /// The import ranges of a table, with their fingerprints.
    pub fn ranges(&self, table: &ImportTable) -> Vec<(String, &str)> {
        let start = format!("{} WHERE ", table.name);
        let ranges = self.entries(&LedgerKey::Range(start.clone()));
        ranges.map(|(condition, fingerprint)| (format!("{start}{condition}"), fingerprint)).collect()
    }

    /// Adds or replaces entries, whose keys must differ.
    pub async fn write(target: &Client, entries: &[(LedgerKey, String)]) -> Result<(), CommandFailure> {
        for entries in entries.chunks(ENTRIES_MAX) {
            let rows: Vec<String> = entries.iter().map(|(key, value)| key.row(value)).collect();
            target.batch_execute(&replace_rows(&rows.join(", "))).await.tried("record the progress")?;
        }
        Ok(())
    }

    /// Ends the import, in one transaction with its last statements.
    pub async fn close<'a>(target: &Client, last: impl Iterator<Item = &'a str>) -> Result<(), CommandFailure> {
        let script: String = last.map(|statement| format!("{statement};\n")).collect();
        target.batch_execute(&format!("{script}DROP TABLE {TABLE}")).await.tried("finish the import")
    }
}

impl LedgerKey {
    /// The statement that records this entry, and fails if it exists.
    pub fn insert(&self, value: &str) -> String {
        format!("INSERT INTO {TABLE} VALUES {}", self.row(value))
    }

    pub fn replace(&self, value: &str) -> String {
        replace_rows(&self.row(value))
    }

    pub fn delete(&self) -> String {
        format!("DELETE FROM {TABLE} WHERE {}", self.condition())
    }

    /// The value that the entry has now.
    pub async fn fetch(&self, target: &Client) -> Result<Option<String>, CommandFailure> {
        let query = format!("SELECT value FROM {TABLE} WHERE {}", self.condition());
        Ok(first_row(target, &query).await.tried("read the progress")?.pop())
    }

    pub fn condition(&self) -> String {
        format!("entry = {}", literal(&self.key()))
    }

    fn row(&self, value: &str) -> String {
        format!("({}, {})", literal(&self.key()), literal(value))
    }

    fn key(&self) -> String {
        match self {
            Self::Source => "source".to_owned(),
            Self::Table(name) => format!("table {name}"),
            Self::Statement(statement) => format!("statement {statement}"),
            Self::Object(name) => format!("object {name}"),
            Self::Role(name) => format!("role {name}"),
            Self::Grant(statement) => format!("grant {statement}"),
            Self::Setting(statement) => format!("setting {statement}"),
            Self::Stamp(rows) => format!("stamp {rows}"),
            Self::Files(relation) => format!("files {relation}"),
            Self::Choice => "choice".to_owned(),
            Self::Follower(name) => name.clone(),
            Self::Range(rows) => format!("piece {rows}"),
            Self::Rows => "rows".to_owned(),
            Self::Aggregate(name) => format!("aggregate {name}"),
        }
    }
}

fn replace_rows(rows: &str) -> String {
    format!("INSERT INTO {TABLE} VALUES {rows} ON CONFLICT (entry) DO UPDATE SET value = excluded.value")
}

async fn exists(target: &Client, table: &str) -> Result<bool, CommandFailure> {
    let query = format!("SELECT to_regclass({}) IS NOT NULL", literal(table));
    Ok(first_row(target, &query).await.tried("read the target's schema")? == ["t"])
}
