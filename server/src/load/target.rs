//! The table of a load. Each file is one transaction, which also notes the file's identity.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::SinkExt;
use meridian_planner::SqlError;
use meridian_planner_files::load::{FileCopy, InputFile, LoadOptions, TARGET_COLUMNS, TargetColumn};
use meridian_planner_files::path_keys::PathKey;
use tokio::runtime::Handle;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::sources::identity;
use super::violations::{self, is_of_row};
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, literal, reason};

/// Names the table of the hashes. Each role has its own, since one could make another's load skip a file.
const LEDGER: &str = "SELECT format('%I.%I', coalesce(current_schema(), 'public'), '_loaded_by_' || current_user)";
const ENUM_LABELS: &str = "SELECT attname::text, array_agg(enumlabel::text)
    FROM pg_attribute JOIN pg_enum ON enumtypid = atttypid WHERE attrelid = to_regclass($1::text) GROUP BY 1";

pub(super) struct TargetTable<'a> {
    client: &'a Client,
    name: &'a str,
    /// `None` if the role may not create it.
    pub ledger: Option<String>,
    /// `None` for a table that does not exist yet.
    pub columns: Option<Vec<TargetColumn>>,
    /// The identities of the files that the table has.
    pub loaded: HashSet<String>,
    enum_labels: HashMap<String, Vec<String>>,
}

impl<'a> TargetTable<'a> {
    pub(super) async fn open(client: &'a Client, name: &'a str) -> Result<Self, CommandFailure> {
        let rows = client.query(TARGET_COLUMNS, &[&name]).await.tried(&format!("look up the table {name}"))?;
        let columns = rows.iter().map(|row| TargetColumn::of_catalog(std::array::from_fn(|at| row.get(at))));
        let columns = (!rows.is_empty()).then(|| columns.collect());
        let enums = client.query(ENUM_LABELS, &[&name]).await.tried(&format!("look up the enums of {name}"))?;
        let enum_labels = enums.iter().map(|row| (row.get(0), row.get(1))).collect();
        let mut table = Self { client, name, ledger: None, columns, loaded: HashSet::new(), enum_labels };
        match table.open_ledger().await {
            Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Ok(table),
            opened => opened.tried("read the list of loaded files").map(|()| table),
        }
    }

    /// Runs `create` and the COPY in one transaction. Returns the number of rows.
    pub(super) async fn load(
        &self,
        create: &str,
        copy: &FileCopy,
        options: &LoadOptions,
    ) -> Result<u64, CommandFailure> {
        self.begin(create, &copy.file.input).await?;
        let row_count = match self.send(copy, options, &AtomicBool::new(false)).await? {
            Ok(row_count) => row_count,
            Err(error) => return Err(CommandFailure::failed(self.explain(&error, copy, options).await)),
        };
        self.commit(&copy.file.input).await.map(|()| row_count)
    }

    /// Begins the transaction of a file.
    pub(super) async fn begin(&self, create: &str, input: &InputFile) -> Result<(), CommandFailure> {
        let table = literal(self.name);
        // An error of the COMMIT could not be traced to its row.
        self.client
            .batch_execute(&format!("BEGIN; SET CONSTRAINTS ALL IMMEDIATE; {create}"))
            .await
            .tried(&format!("create the table {}", self.name))?;
        // The key stops a second load of the same file that runs at the same time.
        if let Some(ledger) = self.ledger.as_ref().filter(|_| !self.loaded.contains(&input.identity)) {
            let identity = literal(&input.identity);
            let file = literal(&input.name);
            let insert =
                format!("INSERT INTO {ledger} VALUES ({table}::regclass::oid::bigint, {identity}, {file}, now())");
            self.client.batch_execute(&insert).await.tried(&format!("note {} as loaded", input.name))?;
        }
        Ok(())
    }

    pub(super) async fn commit(&self, input: &InputFile) -> Result<(), CommandFailure> {
        self.client.batch_execute("COMMIT").await.tried(&format!("commit the rows of {}", input.name))
    }

    pub(super) async fn roll_back(&self) -> Result<(), CommandFailure> {
        self.client.batch_execute("ROLLBACK").await.tried("roll back")
    }

    /// The message for a COPY that the server has rejected, with the place in the file where one can be found.
    async fn explain(&self, error: &tokio_postgres::Error, copy: &FileCopy, options: &LoadOptions) -> String {
        if let Some(failure) = error.as_db_error().filter(|failure| is_of_row(failure)) {
            // A trigger may fill a missing value, so only the server's error tells that one is to blame.
            let is_of_value =
                !failure.code().code().starts_with("23") || *failure.code() == SqlState::NOT_NULL_VIOLATION;
            if is_of_value && let Err(bad_value) = copy.check_with_enums(&self.enum_labels, options) {
                return describe(bad_value);
            }
            if let Ok(Some(row)) = violations::find(self.client, self.name, copy, options, failure).await {
                let columns = match row.columns.as_slice() {
                    [] => String::new(),
                    [column] => format!(", column {column}"),
                    columns => format!(", columns {}", columns.join(", ")),
                };
                let detail = row.error.detail().map(|detail| format!(". {detail}")).unwrap_or_default();
                return format!("{}{columns}: {}{detail}", copy.file.place(row.line), row.error.message());
            }
        }
        let detail = error.as_db_error().and_then(|error| error.detail()).unwrap_or_default();
        format!("could not load {}: {} {detail}", copy.file.input.name, reason(error))
    }

    /// The outer error is the file's, and the inner one the server's.
    pub(super) async fn send(
        &self,
        copy: &FileCopy,
        options: &LoadOptions,
        is_abandoned: &AtomicBool,
    ) -> Result<Result<u64, tokio_postgres::Error>, CommandFailure> {
        let sink = self.client.copy_in::<_, Bytes>(&copy.statement(self.name, options)).await;
        let mut sink = Box::pin(sink.tried(&format!("load {}", copy.file.input.name))?);
        let mut sent = Ok(());
        let written = tokio::task::block_in_place(|| {
            copy.write(options, |block| {
                sent = Handle::current().block_on(sink.send(block));
                sent.is_ok() && !is_abandoned.load(Ordering::Relaxed)
            })
        });
        written.map_err(|error| CommandFailure::failed(describe(error)))?;
        Ok(match sent {
            Ok(()) => sink.as_mut().finish().await,
            Err(error) => Err(error),
        })
    }

    async fn open_ledger(&mut self) -> Result<(), tokio_postgres::Error> {
        let ledger: String = self.client.query_one(LEDGER, &[]).await?.get(0);
        let columns = "table_oid bigint, hash text, file text, loaded_at timestamptz, PRIMARY KEY (table_oid, hash)";
        self.client.batch_execute(&format!("CREATE TABLE IF NOT EXISTS {ledger} ({columns})")).await?;
        if self.columns.is_some() {
            let own = format!("{ledger} WHERE table_oid = {}::regclass::oid::bigint", literal(self.name));
            // An emptied table has none of its files any more.
            self.client
                .batch_execute(&format!("DELETE FROM {own} AND NOT EXISTS (SELECT 1 FROM {})", self.name))
                .await?;
            for row in self.client.query(&format!("SELECT hash, file FROM {own}"), &[]).await? {
                let noted: &str = row.get(0);
                // Up to version 0.3.0, and with --no-path-keys, an entry has its keys only in the name of its file.
                if !noted.contains('/') {
                    self.loaded.insert(identity(noted, &PathKey::of_path(row.get(1))));
                }
                self.loaded.insert(noted.to_owned());
            }
        }
        self.ledger = Some(ledger);
        Ok(())
    }
}

/// The place of an error, then its message.
pub(super) fn describe(error: SqlError) -> String {
    error.context.into_iter().chain([error.message]).collect::<Vec<_>>().join(": ")
}
