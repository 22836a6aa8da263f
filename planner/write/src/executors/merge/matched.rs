//! Finds and locks the rows of a MERGE's UPDATE and DELETE actions. The newest version of a changed row goes through
//! the join again, and may get another action (R20).

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::BoundMerge;

use super::matched_twice;
use crate::executors::constraint_checker::{NewVersions, RowLocking, may_have_duplicates};
use crate::executors::executor::WriteExecutor;
use crate::executors::recheck::{check_repeatable, is_among, with_rows};
use crate::executors::update_delete::{RowChanges, TargetRowQuery};
use crate::executors::write_context::WriteContext;
use crate::parts::row_identity::{hashes_of_columns, identities_of_rows};
use crate::parts::unique::KeyHashSet;
use crate::statement_snapshot::StatementSnapshot;

/// The finished query of one action, and its rows.
type ActionRows = (TargetRowQuery, RecordBatch);

impl WriteExecutor<'_> {
    /// Returns the changes of each action, and moves `snapshot` to one that sees all of their old rows.
    pub(super) async fn lock_matched(
        &mut self,
        merge: &BoundMerge,
        snapshot: &mut StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<Vec<RowChanges>, SqlError> {
        let table = &merge.table;
        let mut actions = self.read_matched(merge, context).await?;

        let mut changed: Option<NewVersions> = None;
        for (change, (search, rows)) in merge.matched.iter().zip(&mut actions) {
            let locked = search.locked_columns(change, rows);
            if let RowLocking::Changed(versions) = self.lock_newest(locked, rows, true, snapshot, context).await? {
                match &mut changed {
                    Some(changed) => changed.absorb(versions)?,
                    None => changed = Some(versions),
                }
            }
        }

        if let Some(versions) = changed {
            check_followable(merge, &actions, &versions)?;
            for (_, rows) in &mut actions {
                let identities = identities_of_rows(table, rows)?.into_iter();
                let is_current = identities.map(|identity| Some(!is_among(identity, &versions.outdated)));
                *rows = filter_record_batch(rows, &is_current.collect())?;
            }
            Box::pin(self.match_again(merge, versions.rows, &mut actions, context)).await?;

            snapshot.ts = versions.seen_at;
            for (_, rows) in &mut actions {
                self.check_followed_rows(table, rows, snapshot, context).await?;
            }
        }

        actions.iter().map(|(search, rows)| search.changes_of(rows)).collect()
    }

    /// Reads each action's rows from the context's input.
    async fn read_matched(
        &mut self,
        merge: &BoundMerge,
        context: &WriteContext<'_>,
    ) -> Result<Vec<ActionRows>, SqlError> {
        let mut actions = Vec::with_capacity(merge.matched.len());
        let mut seen = Some(KeyHashSet::default());
        for change in &merge.matched {
            let mut search = self.search(change, context).await?;
            search.seen = seen;
            let rows = search.read_portion(usize::MAX).await?;
            if search.has_repeated {
                return Err(matched_twice());
            }

            seen = search.seen.take();
            actions.push((search, rows));
        }
        Ok(actions)
    }

    /// Adds the newest versions to the actions that the join now gives them.
    async fn match_again(
        &mut self,
        merge: &BoundMerge,
        newest: RecordBatch,
        actions: &mut [ActionRows],
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        let newest_count = newest.num_rows();
        if newest_count == 0 {
            return Ok(());
        }

        let join = with_rows(&merge.join, 0, newest)?.into_inner_join();
        let context = context.with_input(Arc::new(self.spool_join(merge, &join, context).await?));
        let again = self.read_matched(merge, &context).await?;
        check_repeatable(&merge.join, again.iter().map(|(_, rows)| rows.num_rows()).sum(), newest_count)?;

        for ((_, rows), (_, fresh)) in actions.iter_mut().zip(again) {
            *rows = if rows.num_rows() == 0 { fresh } else { concat_batches(rows.schema_ref(), [&*rows, &fresh])? };
        }
        Ok(())
    }
}

/// Fails the attempt unless the changed rows can get their new actions by themselves.
fn check_followable(merge: &BoundMerge, actions: &[ActionRows], versions: &NewVersions) -> Result<(), SqlError> {
    let table = &merge.table;
    let mut old = Vec::with_capacity(actions.len());
    for (_, rows) in actions {
        let identities = identities_of_rows(table, rows)?;
        // Equal rows are told apart only at the statement's snapshot (R19).
        if identities.contains(&None) || merge.is_volatile && may_have_duplicates(table) {
            return Err(SqlError::changed_rows());
        }

        let is_outdated: BooleanArray =
            identities.into_iter().map(|id| Some(is_among(id, &versions.outdated))).collect();
        old.push(filter_record_batch(rows, &is_outdated)?);
    }
    if merge.unmatched.is_empty() {
        return Ok(());
    }

    // A policy may hide the new version from the join, whichever columns have changed.
    if table.row_security.is_enabled {
        return Err(SqlError::changed_rows());
    }

    // A row of the source that has lost its partner needs the action for unmatched rows.
    let joined = merge.join.joined_columns();
    let newest = &versions.rows;
    let partners: HashSet<_> =
        versions.identify(table, newest)?.into_iter().zip(hashes_of_columns(table, newest, &joined)?).collect();
    for rows in &old {
        let mut former = identities_of_rows(table, rows)?.into_iter().zip(hashes_of_columns(table, rows, &joined)?);
        if former.any(|partner| !partners.contains(&partner)) {
            return Err(SqlError::changed_rows());
        }
    }

    // Of several equal rows, only some may be left.
    if old.iter().map(RecordBatch::num_rows).sum::<usize>() != newest.num_rows() {
        return Err(SqlError::changed_rows());
    }
    Ok(())
}
