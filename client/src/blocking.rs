//! The SDK for programs without an async runtime. Each method does what its namesake in the crate's root does.
//! These types must not be used or dropped inside an async task.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use futures::StreamExt;
use meridian_types::sqlstate::SYSTEM_ERROR;
use tokio::runtime::{Builder, Runtime};

use crate::{Error, Options, Parameter, Report, Result, Row, WriterOptions};

/// An async type of the SDK with the runtime that drives it.
#[derive(Clone, Debug)]
pub struct Blocking<T> {
    inner: T,
    runtime: Arc<Runtime>,
}

/// A blocking [`crate::Client`]. One thread in the background serves its connections and writers.
pub type Client = Blocking<crate::Client>;
/// A blocking [`crate::Statement`].
pub type Statement = Blocking<crate::Statement>;
/// [`crate::Rows`] as an iterator.
pub type Rows = Blocking<crate::Rows>;
/// A blocking [`crate::Writer`].
pub type Writer = Blocking<crate::Writer>;

impl<T> Blocking<T> {
    fn wrap<U>(&self, inner: U) -> Blocking<U> {
        Blocking { inner, runtime: Arc::clone(&self.runtime) }
    }
}

impl Client {
    pub fn connect(options: impl Into<Options>) -> Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("meridian-client").enable_all().build();
        let runtime =
            runtime.map_err(|error| Error::new(SYSTEM_ERROR, format!("could not start a thread: {error}")))?;
        Ok(Self { inner: runtime.block_on(crate::Client::connect(options))?, runtime: Arc::new(runtime) })
    }

    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        self.wrap(self.inner.with_deadline(deadline))
    }

    pub fn query(&self, sql: &str, parameters: &[&dyn Parameter]) -> Result<Rows> {
        Ok(self.wrap(self.runtime.block_on(self.inner.query(sql, parameters))?))
    }

    pub fn execute(&self, sql: &str, parameters: &[&dyn Parameter]) -> Result<u64> {
        self.runtime.block_on(self.inner.execute(sql, parameters))
    }

    pub fn prepare(&self, sql: &str) -> Result<Statement> {
        Ok(self.wrap(self.runtime.block_on(self.inner.prepare(sql))?))
    }

    #[must_use]
    pub fn writer(&self, table: &str) -> Writer {
        self.writer_with(table, WriterOptions::default())
    }

    #[must_use]
    pub fn writer_with(&self, table: &str, options: WriterOptions) -> Writer {
        let _entered = self.runtime.enter();
        self.wrap(self.inner.writer_with(table, options))
    }

    pub fn write_once(&self, table: &str, rows: &RecordBatch, producer: &str, sequence: u64) -> Result<bool> {
        self.runtime.block_on(self.inner.write_once(table, rows, producer, sequence))
    }
}

impl Statement {
    #[must_use]
    pub fn parameters(&self) -> &SchemaRef {
        self.inner.parameters()
    }

    #[must_use]
    pub fn columns(&self) -> &SchemaRef {
        self.inner.columns()
    }

    pub fn query(&self, parameters: &[&dyn Parameter]) -> Result<Rows> {
        Ok(self.wrap(self.runtime.block_on(self.inner.query(parameters))?))
    }

    pub fn execute(&self, parameters: &[&dyn Parameter]) -> Result<u64> {
        self.runtime.block_on(self.inner.execute(parameters))
    }

    pub fn execute_many(&self, parameters: &RecordBatch) -> Result<u64> {
        self.runtime.block_on(self.inner.execute_many(parameters))
    }
}

impl Rows {
    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        self.inner.schema()
    }

    pub fn into_batch(self) -> Result<RecordBatch> {
        self.runtime.block_on(self.inner.into_batch())
    }
}

impl Iterator for Rows {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.block_on(self.inner.next())
    }
}

impl Writer {
    pub fn write<R: Row>(&mut self, row: &R) -> Result<()> {
        self.try_write(row).or_else(|_| self.runtime.block_on(self.inner.write(row)))
    }

    pub fn try_write<R: Row>(&mut self, row: &R) -> Result<()> {
        self.inner.try_write(row)
    }

    pub fn write_batch(&mut self, batch: &RecordBatch) -> Result<()> {
        self.runtime.block_on(self.inner.write_batch(batch))
    }

    pub fn flush(&mut self) -> Result<Report> {
        self.runtime.block_on(self.inner.flush())
    }

    pub fn close(self) -> Result<Report> {
        self.runtime.block_on(self.inner.close())
    }

    pub fn abort(&mut self) -> (Report, Vec<RecordBatch>) {
        self.runtime.block_on(self.inner.abort())
    }
}
