//! Parquet in COPY. A file's footer comes last and names its columns, so the file is spooled before any row is read.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SpillFile, SpillWriter};
use futures::future::BoxFuture;
use meridian_planner_base::copy_file::ParquetOptions;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_binder::table_columns::why_generated;
use meridian_planner_files::parquet::{MemoryBudget, ParquetColumn, ParquetFile, ParquetRows, ParquetWriter};
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::{AMBIGUOUS_COLUMN, INTERNAL_ERROR, UNDEFINED_COLUMN};

use super::copy::no_copy;
use super::copy_keys::{KeyValues, UrlKeys};
use super::executor::DmlExecutor;
use crate::stream::cancellable;

/// A temporary file within `sql.temporary_files`.
pub struct SpoolFile {
    file: Arc<dyn SpillFile>,
    writer: Box<dyn SpillWriter>,
}

/// Encodes Parquet off the threads of connections.
pub struct ParquetEncoder(Box<ParquetWriter>);

impl SpoolFile {
    pub async fn append(mut self, bytes: Bytes) -> Result<Self, SqlError> {
        start_blocking(move || self.writer.write_all(&bytes).map(|()| self).map_err(io_error)).await
    }

    fn open(&mut self) -> Result<File, SqlError> {
        self.writer.finish()?;
        let path = self.file.path().ok_or_else(|| SqlError::new(INTERNAL_ERROR, "a temporary file has no path"))?;
        File::open(path).map_err(io_error)
    }
}

impl ParquetEncoder {
    pub async fn write(mut self, rows: RecordBatch) -> Result<(Self, Bytes), SqlError> {
        start_blocking(move || self.0.write(&rows).map(|bytes| (self, bytes))).await
    }

    pub async fn finish(self) -> Result<Bytes, SqlError> {
        start_blocking(move || self.0.finish()).await
    }
}

impl DmlExecutor<'_> {
    pub fn create_spool(&self) -> Result<SpoolFile, SqlError> {
        let file = self.session.gateway.runtime.disk_manager.create_tmp_file("COPY")?;
        Ok(SpoolFile { writer: file.open_writer()?, file })
    }

    pub fn parquet_encoder(
        &self,
        columns: &[OutputColumn],
        options: ParquetOptions,
    ) -> Result<ParquetEncoder, SqlError> {
        ParquetWriter::try_new(columns, options, self.parquet_budget()).map(Box::new).map(ParquetEncoder)
    }

    /// Writes the rows of one file within the running COPY. `name` stands for the file in errors.
    pub fn copy_parquet(&mut self, spool: SpoolFile, name: String) -> BoxFuture<'_, Result<(), SqlError>> {
        self.copy_parquet_with(spool, name, UrlKeys::default())
    }

    pub(super) fn copy_parquet_with(
        &mut self,
        mut spool: SpoolFile,
        name: String,
        keys: UrlKeys,
    ) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let budget = self.parquet_budget();
            let shown = name.clone();
            let open = move || Ok((ParquetFile::open(spool.open()?, &shown, budget)?, spool));
            let (file, _spool) = start_blocking(open).await?;
            let (targets, values) =
                self.expect_columns(&file.columns, &keys).map_err(|error| error.with_context(name))?;
            let cancel = self.session.copy.as_ref().ok_or_else(no_copy)?.rows.writer.cancel.clone();
            let decode = |mut rows: Box<ParquetRows>| start_blocking(move || Ok((rows.next_batch()?, rows)));
            let mut next = decode(Box::new(file.rows(targets, self.session.format())));
            while let (Some(batch), rows) = cancellable(&cancel, next).await? {
                next = decode(rows);
                self.copy_batch(values.append_to(batch)?).await?;
            }
            self.copy_flush().await
        })
    }

    /// Prepares the COPY for the columns of a file. Returns the positions and types of those that it reads.
    fn expect_columns(
        &mut self,
        columns: &[ParquetColumn],
        keys: &UrlKeys,
    ) -> Result<(Vec<(usize, SqlType)>, KeyValues), SqlError> {
        let copy = self.session.copy.as_ref().ok_or_else(no_copy)?;
        let table = &copy.rows.writer.table;
        let catalog = &copy.rows.writer.catalog;
        let matched = match_columns(table, &copy.statement.columns, columns)?;
        let targets = matched.iter().map(|(source, target)| (*source, catalog.type_of(&table.schema.columns[*target])));
        let targets = targets.collect();
        let given = matched.iter().map(|(_, target)| *target).collect();
        Ok((targets, self.expect_file(given, keys)?))
    }

    fn parquet_budget(&self) -> MemoryBudget {
        let memory = MemoryConsumer::new("Parquet file").register(&self.session.gateway.runtime.memory_pool);
        Arc::new(move |bytes: usize| Ok(memory.try_resize(bytes)?))
    }
}

/// Pairs of positions in the file and in the table. Names match exactly, or else without case.
fn match_columns(table: &Table, listed: &[String], sources: &[ParquetColumn]) -> Result<Vec<(usize, usize)>, SqlError> {
    let columns = &table.schema.columns;
    let lower: Vec<_> = columns.iter().map(|column| column.name.to_lowercase()).collect();
    let mut matched: Vec<(usize, usize)> = Vec::new();
    for (source, ParquetColumn { name, .. }) in sources.iter().enumerate() {
        let folded = name.to_lowercase();
        let is_free = |at: usize| sources.iter().all(|other| other.name != columns[at].name);
        let mut targets: Vec<_> = match columns.iter().position(|column| column.name == *name) {
            Some(target) => vec![target],
            None => (0..columns.len()).filter(|at| lower[*at] == folded && is_free(*at)).collect(),
        };

        targets.retain(|at| listed.is_empty() || listed.contains(&columns[*at].name));
        match targets[..] {
            [] if listed.is_empty() => {
                let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
                return Err(
                    SqlError::new(UNDEFINED_COLUMN, message).with_hint("List the columns that COPY should read.")
                );
            }
            [] => {}
            [target] if why_generated(table, &columns[target], true).is_some() => {}
            [target] if matched.iter().all(|pair| pair.1 != target) => matched.push((source, target)),
            _ => return Err(SqlError::new(AMBIGUOUS_COLUMN, format!("column \"{name}\" of the file is ambiguous"))),
        }
    }

    if matched.is_empty() {
        return Err(SqlError::new(UNDEFINED_COLUMN, "the file has none of the columns of the COPY"));
    }
    Ok(matched)
}

/// The work begins before the future is polled.
pub(super) fn start_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SqlError> + Send + 'static,
) -> BoxFuture<'static, Result<T, SqlError>> {
    let task = tokio::task::spawn_blocking(work);
    Box::pin(async { task.await.map_err(|error| SqlError::new(INTERNAL_ERROR, format!("COPY failed: {error}")))? })
}

fn io_error(error: std::io::Error) -> SqlError {
    DataFusionError::from(error).into()
}
