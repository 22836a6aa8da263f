//! A COPY of points, as senders of line protocol and remote write mean them. A bad row is left out, and a row with a
//! known key is merged into the known one. Without a key, every row is new.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::compute::concat_batches;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;
use meridian_proto::role::Privileges;
use meridian_proto::row_security::PolicyCommand::{Select, Update};
use tokio_util::sync::CancellationToken;

use super::executor::WriteExecutor;
use crate::keys::is_in_key;
use crate::parts::rejections::{RejectedPoint, is_about_row};
use crate::parts::rows::RowMaker;
use crate::parts::table_keys::keys_of;
use crate::parts::upsert::PointMerge;
use crate::parts::writer::CopyWriter;
use crate::properties::RowSource;

/// Gives a client's rows the types of the COPY's columns.
pub type PointConversion<'a> = &'a (dyn Fn(&RecordBatch) -> Result<Vec<ArrayRef>, SqlError> + Sync);

/// The whole rows that could be made of a batch.
#[derive(Default)]
pub(super) struct CompletedPoints {
    pub parts: Vec<RecordBatch>,
    /// The position of each in the batch.
    pub positions: Vec<usize>,
    pub rejected: Vec<RejectedPoint>,
}

impl WriteExecutor<'_> {
    /// Writes the only batch of a COPY in the open transaction, and returns the skipped rows. The first
    /// `identity_count` columns tell points apart. The caller must undo a failure.
    pub fn write_points<'a>(
        &'a mut self,
        copy: &'a mut CopyWriter,
        rows: &'a RecordBatch,
        identity_count: usize,
        convert: PointConversion<'a>,
    ) -> BoxFuture<'a, Result<Vec<RejectedPoint>, SqlError>> {
        Box::pin(async move {
            copy.writer.snapshot.command = self.host.require_transaction()?.next_command();
            copy.source = RowSource::Points;
            self.replan_copy(copy);

            let CompletedPoints { parts, positions, mut rejected } =
                sift(rows, |part| copy.maker.complete(&convert(part)?, part.num_rows()))?;
            let whole = match parts.as_slice() {
                [] => return Ok(rejected),
                [whole] => whole.clone(),
                parts => concat_batches(parts[0].schema_ref(), parts)?,
            };

            copy.writer.checks.merging = self.begin_merge(copy, identity_count).await?;
            self.write_batch(&mut copy.writer, whole).await?;

            if let Some(merging) = copy.writer.checks.merging.take() {
                rejected.extend(merging.rejected.into_iter().map(|(row, error)| (positions[row], error)));
            }
            Ok(rejected)
        })
    }

    /// Compiles the rules for known points, and fires the statement triggers of their UPDATE. `None` without a key.
    async fn begin_merge(&mut self, copy: &CopyWriter, identity_count: usize) -> Result<Option<PointMerge>, SqlError> {
        let writer = &copy.writer;
        let merging = self.compile_merge(&copy.maker, identity_count, &writer.catalog, &writer.cancel)?;

        if let Some(merging) = &merging
            && merging.may_update
            && self.is_firing()
        {
            self.begin_events(&writer.catalog, &writer.table, &[TriggerEvent::Update], &merging.fields).await?;
        }
        Ok(merging)
    }

    /// `None` for a table without a key. A field that is part of a key tells points apart, like a tag.
    pub(super) fn compile_merge(
        &self,
        maker: &RowMaker,
        identity_count: usize,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<Option<PointMerge>, SqlError> {
        let RowMaker { table, given, .. } = maker;
        if keys_of(table).next().is_none() {
            return Ok(None);
        }

        let is_identity =
            |position: &&usize| given[..identity_count].contains(position) || is_in_key(table, **position);
        let (identity, fields) = given.iter().partition(is_identity);
        let may_update = catalog.check_table(table, Privileges::UPDATE).is_ok();
        let mut merging = PointMerge { identity, fields, may_update, ..PointMerge::default() };

        merging.visible = self.copy_policies(table, catalog, cancel, &[Select], &[])?.old_rows;
        if may_update {
            merging.update_policies = self.copy_policies(table, catalog, cancel, &[Update], &[Update, Select])?;
        }
        Ok(Some(merging))
    }

    /// Locks the keys of points that later COPYs of the transaction will write. `keys` are this COPY's columns.
    pub fn lock_points<'a>(
        &'a mut self,
        copy: &'a CopyWriter,
        keys: &'a [ArrayRef],
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let writer = &copy.writer;
            let rows = pad_with_nulls(&writer.table, &copy.maker.given, keys)?;

            let mut checker = self.start_checker(None, &writer.catalog, writer.snapshot.command, &writer.cancel);
            let locked = checker.lock_ahead(&writer.table, &rows).await;
            self.return_writes(checker);

            match locked {
                // The write reports a bad row, and skips it.
                Err(error) if is_about_row(&error) => Ok(()),
                locked => locked,
            }
        })
    }
}

/// Rows with all columns of a table, of which only those at the positions `given` have values.
fn pad_with_nulls(table: &Table, given: &[usize], values: &[ArrayRef]) -> Result<RecordBatch, SqlError> {
    let row_count = values.first().map_or(0, |values| values.len());

    let mut columns = Vec::with_capacity(table.schema.columns.len());
    for (position, column) in table.schema.columns.iter().enumerate() {
        let values = match given.iter().position(|given| *given == position) {
            Some(index) => Arc::clone(&values[index]),
            None => new_null_array(&column.sql_type.arrow(), row_count),
        };
        columns.push((&column.name, values));
    }
    Ok(RecordBatch::try_from_iter(columns)?)
}

/// Applies `complete` to the rows. A part that fails is halved until the bad row stands alone.
pub(super) fn sift(
    rows: &RecordBatch,
    complete: impl Fn(&RecordBatch) -> Result<RecordBatch, SqlError>,
) -> Result<CompletedPoints, SqlError> {
    let mut sifted = CompletedPoints::default();
    let mut parts = vec![(0, rows.num_rows())];
    while let Some((start, length)) = parts.pop() {
        match complete(&rows.slice(start, length)) {
            Ok(whole) => {
                sifted.parts.push(whole);
                sifted.positions.extend(start..start + length);
            }
            Err(error) if !is_about_row(&error) || length == 0 => return Err(error),
            Err(error) if length == 1 => sifted.rejected.push((start, error)),
            Err(_) => parts.extend([(start + length / 2, length.div_ceil(2)), (start, length / 2)]),
        }
    }
    Ok(sifted)
}
