//! Finds the line of a row that a constraint, a policy or a trigger has rejected. The server checks whole batches, so
//! the rows are sent again in a transaction that is rolled back, and a batch that fails is halved.

use std::ops::Range;

use bytes::Bytes;
use futures::SinkExt;
use meridian_planner_files::load::{FileCopy, LoadOptions};
use tokio::runtime::Handle;
use tokio_postgres::Client;
use tokio_postgres::error::{DbError, SqlState};

const BATCH_BYTES: usize = 1 << 20;

const CONSTRAINT_COLUMNS: &str = "SELECT attname::text
    FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey)
    WHERE conrelid = to_regclass($1::text) AND conname = $2::text ORDER BY attnum";

pub(super) struct RejectedRow {
    pub line: u64,
    /// The columns of the violated constraint, if there is one.
    pub columns: Vec<String>,
    pub error: DbError,
}

/// Rows in COPY's text format.
#[derive(Default)]
struct RowBatch {
    bytes: Vec<u8>,
    /// The line of each row in its file, and its place in `bytes`.
    rows: Vec<(u64, Range<usize>)>,
}

struct RowSearch<'a> {
    client: &'a Client,
    statement: String,
}

/// Whether the contents of one row can cause this error.
pub(super) fn is_of_row(error: &DbError) -> bool {
    // Data exceptions, constraints, errors of PL/pgSQL; the last two codes are those of policies and of CHECK OPTION.
    ["22", "23", "P0"].iter().any(|class| error.code().code().starts_with(class))
        || [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::WITH_CHECK_OPTION_VIOLATION].contains(error.code())
}

/// The first row that the table rejects after a COPY of the whole file has failed with `failure`.
pub(super) async fn find(
    client: &Client,
    table: &str,
    copy: &FileCopy,
    options: &LoadOptions,
    failure: &DbError,
) -> Result<Option<RejectedRow>, tokio_postgres::Error> {
    client.batch_execute("ROLLBACK; BEGIN; SET CONSTRAINTS ALL IMMEDIATE").await?;
    let search = RowSearch { client, statement: copy.text_statement(table) };
    let (mut batch, mut found) = (RowBatch::default(), Ok(None));
    let read = tokio::task::block_in_place(|| {
        copy.write_rows(options, |line, row| {
            batch.rows.push((line, batch.bytes.len()..batch.bytes.len() + row.len()));
            batch.bytes.extend_from_slice(row);
            if batch.bytes.len() >= BATCH_BYTES {
                found = Handle::current().block_on(search.first_rejected(std::mem::take(&mut batch)));
            }
            matches!(found, Ok(None))
        })
    });
    let found = match found? {
        None if read.is_ok() => search.first_rejected(batch).await?,
        found => found,
    };
    client.batch_execute("ROLLBACK").await?;
    // A row may refer to a later one of the same file, which a part of the file lacks.
    let is_same =
        |error: &DbError| *error.code() != SqlState::FOREIGN_KEY_VIOLATION || error.detail() == failure.detail();
    let Some((line, error)) = found.filter(|(_, error)| is_of_row(error) && is_same(error)) else { return Ok(None) };
    let columns = client.query(CONSTRAINT_COLUMNS, &[&table, &error.constraint()]).await?;
    Ok(Some(RejectedRow { line, columns: columns.iter().map(|row| row.get(0)).collect(), error }))
}

impl RowSearch<'_> {
    /// Writes the rows up to the first that is rejected, and returns its line.
    async fn first_rejected(&self, batch: RowBatch) -> Result<Option<(u64, DbError)>, tokio_postgres::Error> {
        let (bytes, mut parts) = (Bytes::from(batch.bytes), vec![batch.rows.as_slice()]);
        while let Some(rows) = parts.pop() {
            let (Some((line, first)), Some((_, last))) = (rows.first(), rows.last()) else { continue };
            match self.try_copy(bytes.slice(first.start..last.end)).await? {
                None => {}
                Some(error) if rows.len() == 1 => return Ok(Some((*line, error))),
                Some(_) => {
                    let (earlier, later) = rows.split_at(rows.len() / 2);
                    parts.extend([later, earlier]);
                }
            }
        }
        Ok(None)
    }

    /// Returns the server's error, after which the transaction goes on without these rows.
    async fn try_copy(&self, rows: Bytes) -> Result<Option<DbError>, tokio_postgres::Error> {
        self.client.batch_execute("SAVEPOINT part").await?;
        let copied = async {
            let mut sink = Box::pin(self.client.copy_in(&self.statement).await?);
            sink.send(rows).await?;
            sink.as_mut().finish().await
        };
        let rejection = match copied.await {
            Ok(_) => None,
            Err(error) => Some(error.as_db_error().cloned().ok_or(error)?),
        };
        let end = if rejection.is_some() { "ROLLBACK TO part; RELEASE part" } else { "RELEASE part" };
        self.client.batch_execute(end).await?;
        Ok(rejection)
    }
}
