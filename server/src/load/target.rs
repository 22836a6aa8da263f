//! The table of a load. Each file is one transaction, which also notes the file's identity.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::SinkExt;
use meridian_planner::SqlError;
use meridian_planner_files::load::{FileCopy, InputFile, LoadOptions, RowHashes, TARGET_COLUMNS, TargetColumn, quoted};
use tokio::runtime::Handle;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::kept_flags::KeptFlags;
use super::ledger::Ledger;
use super::violations::{self, is_of_row};
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, reason};

const ENUM_LABELS: &str = "SELECT attname::text, array_agg(enumlabel::text)
    FROM pg_attribute JOIN pg_enum ON enumtypid = atttypid WHERE attrelid = to_regclass($1::text) GROUP BY 1";
/// The bits 1, 2 and 4 of a trigger's type mean FOR EACH ROW, BEFORE and INSERT.
const ACCESS: &str = "SELECT has_table_privilege($1::text, 'SELECT') AND NOT row_security_active($1::text),
    has_database_privilege(current_database(), 'TEMPORARY'),
    EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass($1::text) AND (tgtype & 7) = 7 AND tgenabled <> 'D'),
    EXISTS (SELECT FROM pg_roles WHERE rolname <> current_user AND rolname !~ '^pg_'
            AND has_any_column_privilege(oid, $1::text, 'INSERT'))";
/// The columns of each unique key that has no condition and no expression, the primary key first.
const KEYS: &str = "SELECT array_agg(attname::text)
    FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey)
    WHERE indrelid = to_regclass($1::text) AND indisunique AND indpred IS NULL AND indexprs IS NULL
    GROUP BY indexrelid, indisprimary ORDER BY indisprimary DESC, indexrelid";

pub(super) struct TargetTable<'a> {
    pub client: &'a Client,
    pub name: &'a str,
    /// `None` if the role may not create it.
    pub ledger: Option<Ledger>,
    /// `None` for a table that does not exist yet.
    pub columns: Option<Vec<TargetColumn>>,
    /// Whether the role can compare a file with the table: it sees all rows, and may create a temporary table.
    pub can_compare: bool,
    /// Whether a trigger may change the rows of a file, which a comparison would then miss.
    pub may_change_rows: bool,
    /// Whether the table is known to have no rows.
    pub is_empty: bool,
    /// Whether the table has rows, although the list has no file for it.
    pub has_unlisted_rows: bool,
    /// Whether the table has rows, and another role may insert some. Its loads are missing from this role's list.
    pub is_shared: bool,
    enum_labels: HashMap<String, Vec<String>>,
}

impl<'a> TargetTable<'a> {
    pub(super) async fn open(client: &'a Client, name: &'a str, flags: KeptFlags) -> Result<Self, CommandFailure> {
        let columns = read_columns(client, name).await?;
        let enums = client.query(ENUM_LABELS, &[&name]).await.tried(&format!("look up the enums of {name}"))?;
        let enum_labels = enums.iter().map(|row| (row.get(0), row.get(1))).collect();
        let mut table = Self {
            client,
            name,
            ledger: None,
            is_empty: columns.is_none(),
            columns,
            can_compare: false,
            may_change_rows: false,
            has_unlisted_rows: false,
            is_shared: false,
            enum_labels,
        };
        match table.open_ledger(flags).await {
            Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Ok(table),
            opened => opened.tried("read the list of loaded files").map(|()| table),
        }
    }

    /// Whether a comparison finds every row that an earlier load has brought.
    pub(super) fn shows_loaded_rows(&self) -> bool {
        self.can_compare && !self.may_change_rows
    }

    /// Runs `create` and the COPY in one transaction. Returns the number of rows.
    pub(super) async fn load(
        &self,
        create: &str,
        copy: &FileCopy,
        options: &LoadOptions,
    ) -> Result<u64, CommandFailure> {
        self.begin(create).await?;
        let row_count = match self.send(copy, options, &AtomicBool::new(false)).await? {
            Ok(row_count) => row_count,
            Err(error) => return Err(CommandFailure::failed(self.explain(&error, copy, options).await)),
        };
        self.commit(copy, row_count, options).await.map(|()| row_count)
    }

    /// Begins the transaction of a file.
    pub(super) async fn begin(&self, create: &str) -> Result<(), CommandFailure> {
        // An error of the COMMIT could not be traced to its row.
        self.client
            .batch_execute(&format!("BEGIN; SET CONSTRAINTS ALL IMMEDIATE; {create}"))
            .await
            .tried(&format!("create the table {}", self.name))
    }

    /// Notes the file as loaded, with the number of rows that it has added, and commits.
    pub(super) async fn commit(
        &self,
        copy: &FileCopy,
        added_count: u64,
        options: &LoadOptions,
    ) -> Result<(), CommandFailure> {
        let InputFile { name, .. } = &copy.file.input;
        if let Some(ledger) = &self.ledger {
            let mut row_hashes = None;
            if self.columns.is_some() && !self.shows_loaded_rows() {
                row_hashes = Some(RowHashes::of(copy, options).map_err(failed)?);
            }
            let contents = copy.file.input.hash_contents().map_err(failed)?;
            let noted = ledger.note(self.client, copy, added_count, row_hashes, contents).await;
            noted.tried(&format!("note {name} as loaded"))?;
        }
        self.client.batch_execute("COMMIT").await.tried(&format!("commit the rows of {name}"))
    }

    pub(super) async fn roll_back(&self) -> Result<(), CommandFailure> {
        self.client.batch_execute("ROLLBACK").await.tried("roll back")
    }

    /// The error for a value that the server has rejected, with its place in the file.
    pub(super) fn find_bad_value(&self, copy: &FileCopy, options: &LoadOptions) -> Option<String> {
        copy.check_with_enums(&self.enum_labels, options).err().map(describe)
    }

    /// The message for a COPY that the server has rejected, with the place in the file where one can be found.
    async fn explain(&self, error: &tokio_postgres::Error, copy: &FileCopy, options: &LoadOptions) -> String {
        if let Some(failure) = error.as_db_error().filter(|failure| is_of_row(failure)) {
            // A trigger may fill a missing value, so only the server's error tells that one is to blame.
            let is_of_value =
                !failure.code().code().starts_with("23") || *failure.code() == SqlState::NOT_NULL_VIOLATION;
            if is_of_value && let Some(bad_value) = self.find_bad_value(copy, options) {
                return bad_value;
            }
            if let Ok(Some(row)) = violations::find(self.client, self.name, copy, options, failure).await {
                let columns = match row.columns.as_slice() {
                    [] => String::new(),
                    [column] => format!(", column {column}"),
                    columns => format!(", columns {}", columns.join(", ")),
                };
                let detail = row.error.detail().map_or_default(|detail| format!(". {detail}"));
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
        written.map_err(failed)?;
        Ok(match sent {
            Ok(()) => sink.as_mut().finish().await,
            Err(error) => Err(error),
        })
    }

    async fn open_ledger(&mut self, flags: KeptFlags) -> Result<(), tokio_postgres::Error> {
        let mut sees_all_rows = false;
        let mut has_other_writers = false;
        if self.columns.is_some() {
            let access = self.client.query_one(ACCESS, &[&self.name]).await?;
            sees_all_rows = access.get(0);
            self.can_compare = sees_all_rows && access.get(1);
            self.may_change_rows = access.get(2);
            has_other_writers = access.get(3);
        }

        let mut ledger = Ledger::open(self.client, self.name, flags).await?;
        // Under a policy, a full table can look empty.
        if sees_all_rows {
            self.is_empty = self.client.query(&format!("SELECT 1 FROM {} LIMIT 1", self.name), &[]).await?.is_empty();
            if self.is_empty {
                ledger.clear(self.client).await?;
            }
        }
        if !self.is_empty {
            ledger.read(self.client).await?;
            self.has_unlisted_rows = sees_all_rows && !ledger.knows_table();
            self.is_shared = has_other_writers;
        }
        self.ledger = Some(ledger);
        Ok(())
    }
}

/// `None` if there is no such table.
pub(super) async fn read_columns(client: &Client, table: &str) -> Result<Option<Vec<TargetColumn>>, CommandFailure> {
    let rows = client.query(TARGET_COLUMNS, &[&table]).await.tried(&format!("look up the table {table}"))?;
    let columns = rows.iter().map(|row| TargetColumn::of_catalog(std::array::from_fn(|at| row.get(at))));
    Ok((!rows.is_empty()).then(|| columns.collect()))
}

/// The first unique key of the table that lies within these columns. All names are quoted.
pub(super) async fn find_key(client: &Client, table: &str, columns: &[String]) -> Result<Vec<String>, CommandFailure> {
    let rows = client.query(KEYS, &[&table]).await.tried(&format!("look up the keys of {table}"))?;
    let mut keys = rows.iter().map(|row| row.get::<_, Vec<&str>>(0).into_iter().map(quoted).collect::<Vec<_>>());
    keys.find(|key| key.iter().all(|name| columns.contains(name))).ok_or_else(|| {
        CommandFailure::failed(format!(
            "{table} has no unique key within the columns of the file, by which rows could be updated"
        ))
    })
}

pub(super) fn failed(error: SqlError) -> CommandFailure {
    CommandFailure::failed(describe(error))
}

/// The place of an error, then its message.
pub(super) fn describe(error: SqlError) -> String {
    error.context.into_iter().chain([error.message]).collect::<Vec<_>>().join(": ")
}
