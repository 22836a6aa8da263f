//! CASCADE, SET NULL and SET DEFAULT: changes the rows that refer to lost keys, as the owner of their table.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::compute::take;
use meridian_cluster::RowLockMode;
use meridian_planner_base::error::{ConflictKind, SqlError};
use meridian_proto::catalog::Table;
use meridian_proto::constraint::ReferenceAction;
use meridian_proto::object::TriggerEvent;

use super::reference::ResolvedForeignKey;
use crate::actions::{ActionOrder, ActionProperties, pick_action_order};
use crate::executors::constraint_checker::conversion::assigned_values;
use crate::executors::constraint_checker::tombstones::splits_duplicates;
use crate::executors::constraint_checker::{ConstraintChecker, LatestSnapshot, RowLocking, concurrent_update};
use crate::keys::changes_rows;
use crate::parts::after_events::{ChangedRows, event_of};
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::rows::RowMaker;
use crate::parts::unique::KeyHashSet;
use crate::parts::write_state::TriggerTiming;
use crate::statement_snapshot::StatementSnapshot;

/// Most reads of the rows of one action. Then the statement runs again, which pauses between its attempts.
const ACTION_READS_MAX: usize = 16;

impl ConstraintChecker {
    /// Handles the rows of `other` that refer to deleted or changed keys.
    pub(super) async fn follow(
        &mut self,
        action: ReferenceAction,
        rows: &ChangedRows,
        other: &Arc<Table>,
        reference: &ResolvedForeignKey,
    ) -> Result<(), SqlError> {
        let mut lost = reference.find_lost_keys(rows)?;
        // NO ACTION is content if another row takes over the key.
        if action == ReferenceAction::NoAction {
            let kept: KeyHashSet = reference.hash_keys(&rows.inserted)?.into_iter().flatten().collect();
            lost.retain(|hash, _| !kept.contains(hash));
        }
        if lost.is_empty() {
            return Ok(());
        }
        let keys = reference.select(&reference.keys(&rows.deleted), |hash| lost.contains_key(&hash))?;
        self.lock_related(other, changes_rows(action)).await?;
        if !changes_rows(action) {
            return self.check_unreferenced(action, (&rows.table, other), reference, keys).await;
        }

        self.enter_owner(other);
        let changed = Box::pin(self.run_action(action, rows, other, reference, keys, &lost)).await;
        self.leave_owner();
        changed
    }

    /// CASCADE, SET NULL and SET DEFAULT. `keys` are the values of the `lost` keys.
    async fn run_action(
        &mut self,
        action: ReferenceAction,
        rows: &ChangedRows,
        other: &Arc<Table>,
        reference: &ResolvedForeignKey,
        keys: Vec<ArrayRef>,
        lost: &HashMap<u128, usize>,
    ) -> Result<(), SqlError> {
        let deletes = action == ReferenceAction::Cascade && rows.inserted.num_rows() == 0;
        let event = if deletes { TriggerEvent::Delete } else { TriggerEvent::Update };
        let after = self.begin_action(other, event, reference.set_positions(&rows.inserted)).await?;
        let mode = if deletes { RowLockMode::Delete } else { RowLockMode::Update };
        let (now, referring_rows) = Box::pin(self.lock_referring_rows(mode, other, reference, &keys)).await?;
        if referring_rows.num_rows() > 0 {
            if let Some(kept) = self.kept_snapshot(&now.snapshot) {
                let seen =
                    self.find_referring_rows(&self.read_at(kept.clone()), other, reference, &keys, false).await?;
                check_all_seen(other, &referring_rows, &seen)?;
                // Equal values may still be another version.
                self.lock_rows(mode, other, &referring_rows, &kept).await?;
            }

            let changed = if deletes {
                referring_rows.slice(0, 0)
            } else {
                let lent = self.lend_to_calls(other, &referring_rows)?;
                let repointed = self.repoint_rows(action, other, reference, &referring_rows, &rows.inserted, lost);
                self.reclaim_from_calls(other, lent, Some(&referring_rows)).await.and(repointed)?
            };

            self.write_action(other, reference.set_positions(&rows.inserted), referring_rows, changed, now.snapshot)
                .await?;
            // The default may be one of the lost keys.
            if action == ReferenceAction::SetDefault {
                self.check_dangling(&reference.make_dangling(other, keys, true)).await?;
            }
        }

        self.end_action(after);
        Ok(())
    }

    /// The rows that refer to these lost keys, and the snapshot that has seen them. In READ COMMITTED they are locked,
    /// and read again if one has changed meanwhile. The lost keys are locked, so no further row can come to refer to
    /// them.
    async fn lock_referring_rows(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        reference: &ResolvedForeignKey,
        keys: &[ArrayRef],
    ) -> Result<(LatestSnapshot, RecordBatch), SqlError> {
        for _ in 0..ACTION_READS_MAX {
            let now = self.take_latest().await?;
            let referring_rows = self.find_referring_rows(&now, table, reference, keys, false).await?;
            if self.transaction_snapshot.is_some() {
                return Ok((now, referring_rows));
            }

            // The new versions are locked too, or a busy row would have changed again after each read.
            match self.lock_newest(mode, table, &referring_rows, &now.snapshot).await {
                Ok(RowLocking::Unchanged) => return Ok((now, referring_rows)),
                Err(error) if error.conflict != Some(ConflictKind::ChangedRows) => return Err(error),
                _ => {}
            }
        }
        Err(SqlError::changed_rows())
    }

    async fn write_action(
        &mut self,
        table: &Arc<Table>,
        assigned: &[usize],
        found: RecordBatch,
        changed: RecordBatch,
        mut snapshot: StatementSnapshot,
    ) -> Result<(), SqlError> {
        let action = ActionProperties {
            table,
            event: event_of(&found, &changed),
            assigned,
            row_count: found.num_rows(),
            fires_triggers: self.triggers().is_some(),
        };

        if self.write_catalog().is_some_and(|catalog| pick_action_order(action, &catalog) == ActionOrder::Singly) {
            let rows = ChangedRows { table: Arc::clone(table), deleted: found, inserted: changed };
            return Box::pin(self.write_action_singly(&rows, &snapshot)).await;
        }

        let (kept, deleted, inserted) = self.fire_before(table, found.clone(), changed, &snapshot).await?;
        if splits_duplicates(table, &found, &kept)? {
            snapshot = Box::pin(self.spare_duplicates_of(table, &deleted, &snapshot)).await?;
        }

        self.write_rows(table, &deleted, &inserted, &snapshot, false).await?;
        if let Some(replaced) = &mut self.replaced {
            replaced.note(table, &deleted, inserted.num_rows() > 0)?;
        }
        self.queue_events(ChangedRows { table: Arc::clone(table), deleted, inserted }).await
    }

    /// The referring rows with new values in their foreign key.
    fn repoint_rows(
        &self,
        action: ReferenceAction,
        table: &Arc<Table>,
        reference: &ResolvedForeignKey,
        referring_rows: &RecordBatch,
        inserted: &RecordBatch,
        lost: &HashMap<u128, usize>,
    ) -> Result<RecordBatch, SqlError> {
        let rows = referring_rows.num_rows();
        let set = reference.set_positions(inserted);
        let given: Vec<usize> = (0..table.schema.columns.len())
            .filter(|position| action != ReferenceAction::SetDefault || !set.contains(position))
            .collect();
        let maker = RowMaker::new(Arc::clone(table), given.clone(), &self.planning())?;
        let before = self.triggers().map(|active| active.select(table, TriggerEvent::Update, TriggerTiming::BeforeRow));
        let maker = maker.before_triggers(before.is_some_and(|triggers| !triggers.is_empty()));
        let mut columns = referring_rows.columns().to_vec();
        let hashes = reference.hash_references(referring_rows)?;
        for (part, (position, referred)) in reference.positions.iter().zip(&reference.referred).enumerate() {
            let wanted = &reference.own_types[part];
            columns[*position] = match action {
                ReferenceAction::Cascade => {
                    let places = hashes.iter().map(|hash| hash.and_then(|hash| lost.get(&hash)).map(|row| *row as u32));
                    let keys = take(inserted.column(*referred), &places.collect::<arrow::array::UInt32Array>(), None)?;
                    assigned_values(&keys, &reference.types[part], wanted)?
                }
                _ if set.contains(position) => new_null_array(&wanted.arrow(), rows),
                _ => continue,
            };
        }

        let given: Vec<ArrayRef> = given.into_iter().map(|position| Arc::clone(&columns[position])).collect();
        maker.complete(&given, rows)
    }
}

/// Fails with 40001 if the latest state has a row that the snapshot has not `seen`. Equal rows are counted.
fn check_all_seen(table: &Table, latest: &RecordBatch, seen: &RecordBatch) -> Result<(), SqlError> {
    let mut counts = HashMap::<u128, usize>::new();
    for hash in hashes_of_rows(table, seen)? {
        *counts.entry(hash).or_default() += 1;
    }

    for hash in hashes_of_rows(table, latest)? {
        let count = counts.entry(hash).or_default();
        *count = count.checked_sub(1).ok_or_else(concurrent_update)?;
    }
    Ok(())
}
