//! The client: statements, prepared statements, and the way to a writer.

use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use meridian_types::sqlstate::SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION;

use crate::endpoints::{DatabaseStub, EndpointPool, RetryCondition};
use crate::error::{Error, Result};
use crate::options::{Options, WriterOptions};
use crate::row::Parameter;
use crate::rows::Rows;
use crate::v1::{BatchId, DescribeRequest, IngestRequest, QueryRequest, decode_batch, encode_batch};
use crate::writer::Writer;

/// A client of one cluster. Clones share the connections, and may run calls concurrently.
///
/// Each call is one transaction. A statement is retried only if it surely changed nothing.
#[derive(Clone, Debug)]
pub struct Client {
    endpoints: EndpointPool,
}

/// An analysed statement. It holds nothing on the server, so it stays valid at every access node.
#[derive(Clone, Debug)]
pub struct Statement {
    client: Client,
    sql: String,
    parameters: SchemaRef,
    columns: SchemaRef,
}

impl Client {
    /// Connects by [`Options`] or by a URL such as `http://127.0.0.1:5434`, and checks the credentials.
    ///
    /// # Errors
    /// 08001 if no node answers its first attempt; 28P01 for a wrong password.
    pub async fn connect(options: impl Into<Options>) -> Result<Self> {
        let client = Self { endpoints: EndpointPool::try_new(&options.into())? };
        let mut probe = client.clone();
        probe.endpoints.retry_for = Duration::ZERO;
        match probe.prepare("").await {
            Ok(_) => Ok(client),
            Err(error) if error.is_outcome_unknown() => {
                Err(Error::new(SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION, error.message))
            }
            Err(error) => Err(error),
        }
    }

    /// A clone whose calls have another deadline.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        let mut client = self.clone();
        client.endpoints.deadline = Some(deadline);
        client
    }

    /// Runs SQL and streams the rows of its last statement.
    pub async fn query(&self, sql: &str, parameters: &[&dyn Parameter]) -> Result<Rows> {
        self.start(sql, encode_parameters(parameters)?).await
    }

    /// Runs SQL to its end. Returns the number of rows that its last statement changed or returned.
    pub async fn execute(&self, sql: &str, parameters: &[&dyn Parameter]) -> Result<u64> {
        self.query(sql, parameters).await?.finish().await
    }

    /// Checks one statement, and finds the types of its parameters and columns.
    pub async fn prepare(&self, sql: &str) -> Result<Statement> {
        let attempt = |mut stub: DatabaseStub, request| async move { Ok(stub.describe(request).await?.into_inner()) };
        let described =
            self.endpoints.call(RetryCondition::Idempotent, DescribeRequest { sql: sql.to_owned() }, attempt).await?;
        Ok(Statement {
            client: self.clone(),
            sql: sql.to_owned(),
            parameters: decode_batch(described.parameters)?.schema(),
            columns: decode_batch(described.columns)?.schema(),
        })
    }

    /// A writer for a table, named as in SQL. Must be called within a tokio runtime.
    #[must_use]
    pub fn writer(&self, table: &str) -> Writer {
        self.writer_with(table, WriterOptions::default())
    }

    /// Like [`Self::writer`], with other limits.
    #[must_use]
    pub fn writer_with(&self, table: &str, options: WriterOptions) -> Writer {
        Writer::start(self.endpoints.clone(), table, options)
    }

    /// Inserts all rows or none under the caller's own identity, which can outlive the process: for example a log's
    /// name and an offset in it. Returns false if this sequence was applied before.
    ///
    /// # Errors
    /// 55000 if the producer has committed a higher sequence.
    pub async fn write_once(&self, table: &str, rows: &RecordBatch, producer: &str, sequence: u64) -> Result<bool> {
        let id = Some(BatchId { producer: producer.to_owned(), sequence });
        let request = IngestRequest { table: table.to_owned(), rows: encode_batch(rows)?, id, skip_bad_rows: false };
        Ok(!self.endpoints.ingest(request).await?.is_duplicate)
    }

    async fn start(&self, sql: &str, parameters: Bytes) -> Result<Rows> {
        let expiry = self.endpoints.expiry();
        let attempt = |mut stub: DatabaseStub, request| async move {
            Rows::open(stub.query(request).await?.into_inner(), expiry).await
        };
        let request = QueryRequest { sql: sql.to_owned(), parameters, accepts_runs: true };
        self.endpoints.call(RetryCondition::NotApplied, request, attempt).await
    }
}

impl Statement {
    /// A field for each of `$1`, `$2`, ...
    #[must_use]
    pub fn parameters(&self) -> &SchemaRef {
        &self.parameters
    }

    /// The columns of the result; no fields if the statement returns no rows.
    #[must_use]
    pub fn columns(&self) -> &SchemaRef {
        &self.columns
    }

    /// See [`Client::query`].
    pub async fn query(&self, parameters: &[&dyn Parameter]) -> Result<Rows> {
        self.client.query(&self.sql, parameters).await
    }

    /// See [`Client::execute`].
    pub async fn execute(&self, parameters: &[&dyn Parameter]) -> Result<u64> {
        self.client.execute(&self.sql, parameters).await
    }

    /// Runs the statement for each row of `parameters`, in one transaction. Returns the sum of the row counts.
    pub async fn execute_many(&self, parameters: &RecordBatch) -> Result<u64> {
        self.client.start(&self.sql, encode_batch(parameters)?).await?.finish().await
    }
}

fn encode_parameters(parameters: &[&dyn Parameter]) -> Result<Bytes> {
    if parameters.is_empty() {
        return Ok(Bytes::new());
    }
    let columns = (1..).zip(parameters).map(|(number, value)| (format!("${number}"), value.to_array()));
    Ok(encode_batch(&RecordBatch::try_from_iter(columns)?)?)
}
