//! A COPY of points, as senders of line protocol and remote write mean them. A bad row is left out, and a row with a
//! known key is merged into the known one. Without a key, every row is new.

use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::compute::concat_batches;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_write::calls::RowCompletion;
use meridian_planner_write::keys::is_in_key;
use meridian_planner_write::plan::KeyCheck;
use meridian_planner_write::properties::RowSource;
use meridian_planner_write::state::TransactionState;
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;
use meridian_proto::role::Privileges;
use meridian_proto::row_security::PolicyCommand::{Select, Update};

use super::copy::no_copy;
use super::executor::WriteExecutor;
use crate::write::rejections::{RejectedPoint, is_about_row};
use crate::write::table_keys::keys_of;
use crate::write::upsert::PointMerge;
use crate::write::writer::CopyState;

/// Gives a client's rows the types of the COPY's columns.
pub type PointConversion<'a> = &'a (dyn Fn(&RecordBatch) -> Result<Vec<ArrayRef>, SqlError> + Sync);

/// The whole rows that could be made of a batch.
#[derive(Default)]
struct CompletedPoints {
    parts: Vec<RecordBatch>,
    /// The position of each in the batch.
    positions: Vec<usize>,
    rejected: Vec<RejectedPoint>,
}

impl WriteExecutor<'_> {
    /// Writes the only batch of a COPY in the open transaction, and returns the skipped rows. The first
    /// `identity_count` columns tell points apart. After an error, nothing of the batch is written.
    pub fn copy_points<'a>(
        &'a mut self,
        rows: &'a RecordBatch,
        identity_count: usize,
        convert: PointConversion<'a>,
    ) -> BoxFuture<'a, Result<Vec<RejectedPoint>, SqlError>> {
        Box::pin(async move {
            let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
            let open = self.session.open_mut()?;
            let start = open.rollback_point();
            copy.writer.snapshot.command = open.next_command();
            copy.source = RowSource::Points;
            self.replan_copy(&mut copy);

            let written = self.write_points(&mut copy, rows, identity_count, convert).await;
            match &written {
                Ok(_) => self.session.copy = Some(copy),
                Err(_) if self.is_firing() => self.undo_firing().await?,
                // A changed row is sent before its foreign keys are checked.
                Err(error) if is_about_row(error) => Box::pin(self.session.undo_to(start)).await?,
                Err(_) => {}
            }
            written
        })
    }

    /// Whether [`Self::commit_new_points`] is worth a COPY, whose start already fires statement triggers.
    pub fn may_commit_new_points(&self, table: &Table) -> bool {
        let catalog = self.session.current_catalog();
        let state =
            TransactionState { fires_triggers: catalog.has_triggers(table.id), ..self.transaction_state(&catalog) };
        self.plan_copy(table, RowSource::Load, RowCompletion::default(), &catalog, &state).key_check
            == KeyCheck::InWrite
    }

    /// The fast path: commits the only batch of a COPY in one round, if all rows are good and all keys free (R46).
    /// Otherwise it writes nothing, and returns false. `table` is the definition that the rows were made for.
    pub fn commit_new_points<'a>(
        &'a mut self,
        table: &'a Table,
        rows: &'a RecordBatch,
        convert: PointConversion<'a>,
    ) -> BoxFuture<'a, Result<bool, SqlError>> {
        Box::pin(async move {
            let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
            let (writer, count) = (&mut copy.writer, rows.num_rows());
            let is_current = writer.table.id == table.id && writer.table.schema.version == table.schema.version;
            if !is_current || writer.plan.key_check != KeyCheck::InWrite {
                return Ok(false);
            }
            let Ok(whole) = convert(rows).and_then(|columns| copy.maker.complete(&columns, count)) else {
                return Ok(false);
            };
            if writer.checks.policies.check(&whole).await.is_err()
                || !self.commit_if_keys_are_free(writer, &whole).await?
            {
                return Ok(false);
            }
            self.session.copy = Some(copy);
            Ok(true)
        })
    }

    /// Locks the keys of points that later COPYs of the transaction will write. `keys` are this COPY's columns.
    pub fn lock_points(&mut self, keys: Vec<ArrayRef>) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let copy = self.session.copy.take().ok_or_else(no_copy)?;
            let (writer, count) = (&copy.writer, keys.first().map_or(0, |key| key.len()));
            let columns = writer.table.schema.columns.iter().enumerate().map(|(position, column)| {
                let given = copy.maker.given.iter().position(|given| *given == position);
                (
                    &column.name,
                    given.map_or_else(|| new_null_array(&column.sql_type.arrow(), count), |at| keys[at].clone()),
                )
            });
            let rows = RecordBatch::try_from_iter(columns)?;
            let mut checker = self.checker(None, &writer.catalog, writer.snapshot.command, &writer.cancel);
            let locked = checker.lock_ahead(&writer.table, &rows).await;
            self.return_writes(checker);
            self.session.copy = Some(copy);
            // The write reports a bad row, and skips it.
            locked.or_else(|error| if is_about_row(&error) { Ok(()) } else { Err(error) })
        })
    }

    async fn write_points(
        &mut self,
        copy: &mut CopyState,
        rows: &RecordBatch,
        identity_count: usize,
        convert: PointConversion<'_>,
    ) -> Result<Vec<RejectedPoint>, SqlError> {
        let CompletedPoints { parts, positions, mut rejected } =
            sift(rows, |part| copy.maker.complete(&convert(part)?, part.num_rows()))?;
        let whole = match parts.as_slice() {
            [] => return Ok(rejected),
            [whole] => whole.clone(),
            parts => concat_batches(parts[0].schema_ref(), parts)?,
        };
        if let Some(mut merging) = merging(copy, identity_count) {
            merging.visible = self.copy_policies(&copy.writer, &[Select], &[])?.old_rows;
            if merging.may_update {
                merging.update_policies = self.copy_policies(&copy.writer, &[Update], &[Update, Select])?;
            }
            if merging.may_update && self.is_firing() {
                self.begin_events(&copy.writer.catalog, &copy.writer.table, &[TriggerEvent::Update], &merging.fields)
                    .await?;
            }
            copy.writer.checks.merging = Some(merging);
        }
        self.write_batch(&mut copy.writer, whole).await?;
        let conflicts = copy.writer.checks.merging.take().into_iter().flat_map(|merging| merging.rejected);
        rejected.extend(conflicts.map(|(row, error)| (positions[row], error)));
        Ok(rejected)
    }
}

/// `None` for a table without a key. A field that is part of a key tells points apart, like a tag.
fn merging(copy: &CopyState, identity_count: usize) -> Option<PointMerge> {
    let (table, given) = (&copy.writer.table, &copy.maker.given);
    keys_of(table).next()?;
    let (identity, fields) =
        given.iter().partition(|position| given[..identity_count].contains(position) || is_in_key(table, **position));
    let may_update = copy.writer.catalog.check_table(table, Privileges::UPDATE).is_ok();
    Some(PointMerge { identity, fields, may_update, ..PointMerge::default() })
}

/// Applies `complete` to the rows. A part that fails is halved until the bad row stands alone.
fn sift(
    rows: &RecordBatch,
    complete: impl Fn(&RecordBatch) -> Result<RecordBatch, SqlError>,
) -> Result<CompletedPoints, SqlError> {
    let (mut sifted, mut parts) = (CompletedPoints::default(), vec![(0, rows.num_rows())]);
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
