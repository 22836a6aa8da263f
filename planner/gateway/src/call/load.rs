//! Inserts Arrow rows by way of COPY, so that privileges, defaults and constraints are those of SQL.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{Field, Schema};
use meridian_cluster::CatalogView;
use meridian_hyperfunctions::quote_identifier;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::statement_text::id_of;
use meridian_planner_base::usage::StatementExecution;
use meridian_planner_session::points::{PointBatch, PointsOutcome, WrittenPoints};
use meridian_planner_session::session::{RejectedPoint, is_about_row};
use meridian_planner_session::stream::cancellable;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{INTERNAL_ERROR, INVALID_NAME, INVALID_PARAMETER_VALUE};

use super::CallSession;
use super::statements::only;
use crate::recording::finish_text;
use meridian_planner_files::import::{column_type, import, import_points};

/// Bad rows that one batch may have. Finding each takes several statements, and more of them mean a wrong program.
const REJECTED_MAX: usize = 1000;
/// Rows that are completed and sent at once. Omitted columns can make them far larger than their message.
pub const WRITE_BATCH_ROWS: usize = 65_536;
/// PostgreSQL's limit. SQL would cut a longer name, and two names could become one.
pub const NAME_BYTES_MAX: usize = 63;

/// Names and types of the columns of a COPY that has begun.
pub struct LoadColumns(Vec<(String, SqlType)>);

impl CallSession {
    /// Inserts all rows or none.
    pub async fn load(&mut self, table: &QualifiedName, rows: &RecordBatch) -> Result<u64, SqlError> {
        let target = self.start_load(table, rows.schema_ref()).await?;
        self.load_at_once(&target, rows).await?;
        self.finish_load().await
    }

    /// Inserts the good rows in the open transaction, and returns the others in order.
    pub async fn load_skipping(
        &mut self,
        table: &QualifiedName,
        rows: &RecordBatch,
    ) -> Result<Vec<RejectedPoint>, SqlError> {
        self.load_halving(table, rows, None).await
    }

    /// Like [`Self::load_skipping`], but a row with a known key is merged into the known row, and the skipped rows have
    /// no order. The first `identity_count` columns tell points apart. Fields of type jsonb must have its normal form.
    pub async fn load_points(
        &mut self,
        table: &QualifiedName,
        rows: &RecordBatch,
        identity_count: usize,
    ) -> Result<Vec<RejectedPoint>, SqlError> {
        self.load_halving(table, rows, Some(identity_count)).await
    }

    /// Fails as a load of such rows would at its start, if `view` is the newest. It asks no other node.
    pub fn check_load(
        &mut self,
        view: &Arc<CatalogView>,
        table: &QualifiedName,
        rows: &RecordBatch,
    ) -> Result<(), SqlError> {
        let sql = copy_statement(table, rows.schema_ref())?;
        self.session.check_points(view, table, rows, &sql)
    }

    /// Commits the points of several tables together, or writes nothing. Each batch counts as a COPY.
    /// `unconfirmed` is the view by which the tables were chosen, unless the meta group has confirmed it.
    pub async fn commit_points(
        &mut self,
        batches: &[PointBatch<'_>],
        unconfirmed: Option<&CatalogView>,
    ) -> Result<PointsOutcome, SqlError> {
        let texts = batches.iter().map(|batch| copy_statement(batch.name, batch.rows.schema_ref()));
        let Ok(texts) = texts.collect::<Result<Vec<_>, _>>() else { return Ok(PointsOutcome::Outdated) };
        self.session.begin_statement(Some(&texts.join("; ")));
        self.recorder.start();

        let outcome = self.session.commit_points(batches, unconfirmed, &self.cancel).await?;
        if let PointsOutcome::Committed(written) = &outcome {
            self.count_points(&texts, written);
        }
        Ok(outcome)
    }

    fn count_points(&mut self, texts: &[String], written: &[WrittenPoints]) {
        let mut executions = Vec::with_capacity(texts.len());
        for (sql, written) in texts.iter().zip(written) {
            self.front_end.counters.rows_copied.add(written.new_count);
            let execution =
                StatementExecution { id: id_of(sql), sql, calls: 1, literals: &Vec::new, is_in_transaction: true };
            executions.push((execution, written.new_count));
        }
        self.recorder.finish_together(&executions);
        self.recorder.count_implicit_commit(false);
    }

    /// Locks the keys of points before they are loaded in several parts. `keys` has the columns of a key.
    pub async fn lock_points(&mut self, table: &QualifiedName, keys: &RecordBatch) -> Result<(), SqlError> {
        let target = self.start_load(table, keys.schema_ref()).await?;
        // The load finds a bad value again, and skips its row.
        if let Ok(keys) = target.import(keys, &self.session.format()) {
            cancellable(&self.cancel, self.session.dml().lock_points(keys)).await?;
        }
        self.finish_load().await.map(drop)
    }

    /// A batch that fails is halved until the bad row is isolated. Its failure leaves nothing behind.
    async fn load_halving(
        &mut self,
        table: &QualifiedName,
        rows: &RecordBatch,
        identity_count: Option<usize>,
    ) -> Result<Vec<RejectedPoint>, SqlError> {
        let count = rows.num_rows();
        let starts = (0..count.max(1)).step_by(WRITE_BATCH_ROWS).rev();
        let mut pieces: Vec<_> = starts.map(|start| (start, WRITE_BATCH_ROWS.min(count - start))).collect();
        let (mut rejected, mut isolated_count) = (Vec::new(), 0);
        while let Some((start, length)) = pieces.pop() {
            let (target, piece) = (self.start_load(table, rows.schema_ref()).await?, rows.slice(start, length));
            let loaded = match identity_count {
                Some(identity_count) => self.load_point_batch(&target, &piece, identity_count).await,
                None => self.load_at_once(&target, &piece).await.map(|()| Vec::new()),
            };
            match loaded {
                Ok(skipped) => {
                    rejected.extend(skipped.into_iter().map(|(row, error)| (start + row, error)));
                    self.finish_load().await?;
                }
                Err(error) if !is_about_row(&error) || length == 0 => return Err(error),
                Err(_) if length > 1 => pieces.extend([(start + length / 2, length.div_ceil(2)), (start, length / 2)]),
                Err(error) if isolated_count < REJECTED_MAX => {
                    isolated_count += 1;
                    rejected.push((start, error));
                }
                Err(error) => {
                    let message = format!("a batch has more than {REJECTED_MAX} bad rows: {}", error.message);
                    return Err(SqlError { message, ..error });
                }
            }
        }
        Ok(rejected)
    }

    async fn load_at_once(&mut self, target: &LoadColumns, rows: &RecordBatch) -> Result<(), SqlError> {
        self.load_batch(target, rows).await?;
        cancellable(&self.cancel, self.session.dml().copy_flush()).await
    }

    async fn load_point_batch(
        &mut self,
        target: &LoadColumns,
        rows: &RecordBatch,
        identity_count: usize,
    ) -> Result<Vec<RejectedPoint>, SqlError> {
        let format = self.session.format();
        let convert = |rows: &RecordBatch| import_points(&target.0, rows, &format);
        cancellable(&self.cancel, self.session.dml().copy_points(rows, identity_count, &convert)).await
    }

    pub async fn start_load(&mut self, table: &QualifiedName, schema: &Schema) -> Result<LoadColumns, SqlError> {
        let sql = copy_statement(table, schema)?;
        self.session.begin_statement(Some(&sql));
        self.recorder.start();
        self.copy = sql;
        match self.session.run(only(self.session.parse(&self.copy)?)?, self.cancel.clone()).await? {
            StatementOutcome::CopyIn(copy) => Ok(LoadColumns(copy.columns)),
            _ => Err(SqlError::new(INTERNAL_ERROR, "COPY did not ask for rows")),
        }
    }

    pub async fn load_batch(&mut self, target: &LoadColumns, rows: &RecordBatch) -> Result<(), SqlError> {
        let format = self.session.format();
        // An empty batch still has its types checked.
        for start in (0..rows.num_rows().max(1)).step_by(WRITE_BATCH_ROWS) {
            let piece = rows.slice(start, WRITE_BATCH_ROWS.min(rows.num_rows() - start));
            let columns = target.0.iter().map(|(name, _)| name).zip(target.import(&piece, &format)?);
            cancellable(&self.cancel, self.session.dml().copy_batch(RecordBatch::try_from_iter(columns)?)).await?;
        }
        Ok(())
    }

    pub async fn finish_load(&mut self) -> Result<u64, SqlError> {
        let rows = self.session.dml().copy_finish().await?;
        self.front_end.counters.rows_copied.add(rows);
        self.recorder.note_changed(rows);
        finish_text(&mut self.recorder, &self.session, &self.copy);
        Ok(rows)
    }
}

impl LoadColumns {
    fn import(&self, rows: &RecordBatch, format: &FormatSettings) -> Result<Vec<ArrayRef>, SqlError> {
        self.0.iter().zip(rows.columns()).map(|((name, wanted), array)| import(name, array, wanted, format)).collect()
    }
}

fn copy_statement(table: &QualifiedName, schema: &Schema) -> Result<String, SqlError> {
    let columns = schema.fields().iter().map(|field| identifier(field.name())).collect::<Result<Vec<_>, _>>()?;
    if columns.is_empty() {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "rows need at least one column"));
    }
    Ok(format!("COPY {} ({}) FROM STDIN", qualified(table)?, columns.join(", ")))
}

/// The columns of a CREATE TABLE for such rows.
pub fn column_definitions(schema: &Schema) -> Result<String, SqlError> {
    Ok(schema.fields().iter().map(|field| column_definition(field)).collect::<Result<Vec<_>, _>>()?.join(", "))
}

pub fn column_definition(field: &Field) -> Result<String, SqlError> {
    let constraint = if field.is_nullable() { "" } else { " NOT NULL" };
    Ok(format!("{} {}{constraint}", identifier(field.name())?, column_type(field)?))
}

/// A table's name as SQL text.
pub fn qualified(table: &QualifiedName) -> Result<String, SqlError> {
    let parts = table.schema.iter().chain([&table.name]).map(|part| identifier(part));
    Ok(parts.collect::<Result<Vec<_>, _>>()?.join("."))
}

pub fn identifier(name: &str) -> Result<String, SqlError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains('\0') {
        let message =
            format!("name {} must have 1 to {NAME_BYTES_MAX} bytes, none of them zero", quote_identifier(name));
        return Err(SqlError::new(INVALID_NAME, message));
    }
    Ok(format!("\"{}\"", name.replace('"', "\"\"")))
}
