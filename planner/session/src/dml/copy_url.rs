//! COPY from and to URLs. One COPY is one transaction, however many files it reads. A written file is whole or absent.

use bytes::Bytes;
use datafusion::execution::memory_pool::MemoryConsumer;
use futures::TryStreamExt;
use meridian_pgtypes::TextEncoding;
use meridian_pgtypes::copy::{CopyDecoder, CopyEncoder, CopyFormat};
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{CopyIn, StatementOutcome};
use meridian_planner_syntax::statement::{CopyFrom, CopyTo};
use meridian_proto::RoleId;
use meridian_proto::role::{READ_SERVER_FILES, WRITE_SERVER_FILES};
use meridian_proto::sqlstate::BAD_COPY_FILE_FORMAT;
use meridian_store::{FileReader, FileWriter};
use tokio_util::sync::CancellationToken;

use super::copy::no_copy;
use super::copy_keys::UrlKeys;
use super::copy_parquet::start_blocking;
use super::executor::DmlExecutor;
use crate::stream::cancellable;

impl DmlExecutor<'_> {
    pub(crate) async fn copy_from(
        &mut self,
        copy: &CopyFrom,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let Some(url) = &copy.file.url else {
            return self.start_copy(copy, cancel).await.map(StatementOutcome::CopyIn);
        };

        self.admit_url(url, READ_SERVER_FILES, "COPY FROM")?;
        let files = cancellable(cancel, Box::pin(self.session.gateway.backups.locations.read_files(url))).await?;
        let input = Box::pin(self.start_copy(copy, cancel)).await?;
        self.check_copy_as_whole();
        let given = self.session.copy.as_ref().ok_or_else(no_copy)?.rows.maker.given.clone();
        for file in files {
            let copied = if input.is_parquet {
                Box::pin(self.copy_parquet_url(file, cancel)).await
            } else {
                Box::pin(self.copy_rows_url(file, &input, &given, cancel)).await
            };
            copied.inspect_err(|_| self.session.copy = None)?;
        }

        self.copy_flush().await?;
        Ok(StatementOutcome::counted(RowCommand::Copy, Box::pin(self.finish_copy_writes()).await?))
    }

    pub(crate) async fn copy_to(
        &mut self,
        copy: &CopyTo,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let Some(url) = &copy.file.url else { return self.start_copy_out(copy, cancel).await };
        self.admit_url(url, WRITE_SERVER_FILES, "COPY TO")?;
        if [".gz", ".zst"].iter().any(|suffix| url.ends_with(suffix)) {
            let error = SqlError::unsupported("COPY cannot write a file that is compressed as a whole");
            return Err(error.with_hint("Write Parquet, which compresses its pages, or choose another name."));
        }

        let file = cancellable(cancel, Box::pin(self.session.gateway.backups.locations.write_file(url))).await?;
        let outcome = Box::pin(self.start_copy_out(copy, cancel)).await?;
        cancellable(cancel, Box::pin(self.write_rows(outcome, file))).await
    }

    /// Checks for the privileges of `role`, and tells the audit log of the URL.
    fn admit_url(&self, url: &str, role: RoleId, event: &str) -> Result<(), SqlError> {
        let catalog = self.session.current_catalog();
        catalog.check_file_role(role)?;
        catalog.audit(event, Some(url), &self.session.environment());
        Ok(())
    }

    async fn copy_parquet_url(&mut self, mut file: FileReader, cancel: &CancellationToken) -> Result<(), SqlError> {
        let mut spool = self.create_spool()?;
        while let Some(part) = cancellable(cancel, file.next_part()).await? {
            spool = spool.append(part).await?;
        }
        self.copy_parquet_with(spool, file.url(), UrlKeys::of(&file)).await
    }

    async fn copy_rows_url(
        &mut self,
        mut file: FileReader,
        input: &CopyIn,
        given: &[usize],
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let keys = UrlKeys::of(&file);
        let values = self.expect_file(given.to_vec(), &keys).map_err(|error| error.with_context(file.url()))?;
        let expects_key = keys.all.iter().any(|key| input.columns.iter().any(|(name, _)| *name == key.name));

        let decoder = CopyDecoder::new(input.options.clone(), &input.columns, self.session.format());
        let mut decoder = decoder.with_modifiers(&input.modifiers);
        let memory = MemoryConsumer::new("COPY").register(&self.session.gateway.runtime.memory_pool);
        let place = format!("{}, {}", input.table, file.url());
        let explain = |error| {
            let error = SqlError::of_copy(error, &place);
            if expects_key && error.sqlstate == BAD_COPY_FILE_FORMAT {
                return error.with_hint("List only the columns within the files. The keys of their paths fill others.");
            }
            error
        };
        while let Some(part) = cancellable(cancel, file.next_part()).await? {
            let pushed;
            (pushed, decoder) = start_blocking(move || Ok((decoder.push(&part), decoder))).await?;
            pushed.map_err(explain)?;
            memory.try_resize(decoder.held_bytes())?;
            while let Some(batch) = decoder.take_batch(1) {
                self.copy_batch(values.append_to(batch)?).await?;
            }
        }
        while let Some(batch) = decoder.finish().map_err(explain)? {
            self.copy_batch(values.append_to(batch)?).await?;
        }
        Ok(())
    }

    async fn write_rows(
        &mut self,
        outcome: StatementOutcome,
        mut file: FileWriter,
    ) -> Result<StatementOutcome, SqlError> {
        let StatementOutcome::CopyOut { options, parquet, mut columns, mut rows } = outcome else { return Ok(outcome) };
        let mut row_count = 0;
        if let Some(parquet) = parquet {
            let mut encoder = self.parquet_encoder(&columns, parquet)?;
            while let Some(batch) = rows.try_next().await? {
                row_count += batch.num_rows() as u64;
                let bytes;
                (encoder, bytes) = encoder.write(batch).await?;
                file.write(&bytes).await?;
            }
            file.write(&encoder.finish().await?).await?;
        } else {
            let binary = vec![options.format == CopyFormat::Binary; columns.len()];
            let mut rows = self.session.in_binary_form(&mut columns, &binary, rows);
            let columns: Vec<_> = columns.into_iter().map(|column| (column.name, column.sql_type)).collect();
            let encoding = options.encoding.unwrap_or_default();
            let mut lines = Vec::new();
            let mut encoder = CopyEncoder::new(options, &columns, self.session.format());
            while let Some(batch) = rows.try_next().await? {
                row_count += batch.num_rows() as u64;
                encoder.encode(&batch, &mut lines);
                write_lines(&mut file, &mut lines, encoding).await?;
            }

            encoder.finish(&mut lines);
            write_lines(&mut file, &mut lines, encoding).await?;
        }

        file.finish().await?;
        Ok(StatementOutcome::counted(RowCommand::Copy, row_count))
    }
}

async fn write_lines(file: &mut FileWriter, lines: &mut Vec<Bytes>, encoding: TextEncoding) -> Result<(), SqlError> {
    for line in lines.drain(..) {
        if encoding.is_utf8() {
            file.write(&line).await?
        } else {
            file.write(&encoding.encode(&String::from_utf8_lossy(&line))?).await?
        }
    }
    Ok(())
}
