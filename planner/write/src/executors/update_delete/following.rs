//! Locks the rows that the query of an UPDATE or DELETE has brought to the gateway, before any trigger or check sees
//! them. Changed rows give way to their newest versions (R20).

use std::borrow::Cow;

use arrow::array::RecordBatch;
use meridian_cluster::RowLockMode;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundChange, BoundOperation};

use super::{PORTION_BYTES, SearchPlan, TargetRowQuery};
use crate::executors::constraint_checker::RowLocking;
use crate::executors::executor::WriteExecutor;
use crate::executors::recheck::{LockedColumns, has_lost_rows};
use crate::executors::write_context::WriteContext;
use crate::parts::table_keys::keys_of;
use crate::statement_snapshot::StatementSnapshot;

impl WriteExecutor<'_> {
    /// Returns the rows for the locked versions, and moves `snapshot` forward to see these versions. `is_counted`: the
    /// statement counts equal rows, which needs a single snapshot.
    pub(super) async fn lock_found(
        &mut self,
        change: &BoundChange,
        search: &mut TargetRowQuery,
        rows: RecordBatch,
        is_counted: bool,
        snapshot: &mut StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        if rows.num_rows() == 0 {
            return Ok(rows);
        }

        let locked = search.locked_columns(change, &rows);
        let RowLocking::Changed(versions) = self.lock_newest(locked, &rows, true, snapshot, context).await? else {
            return Ok(rows);
        };
        // A cursor knows its row by the old values.
        if is_counted || change.cursor.is_some() {
            return Err(SqlError::changed_rows());
        }

        versions.note_followed(&mut search.followed)?;
        if let Some(replaced) = self.host.transaction().and_then(|open| open.replaced()) {
            replaced.check_replaced_once(&change.table, &versions.outdated)?;
        }

        let mut query = self.query_of(change, context)?;
        if search.is_numbered {
            query = Cow::Owned(change.numbered_rows());
        }
        let seen_at = versions.seen_at;
        let tables = [(locked, Some(versions))];
        let rows = self.replace_outdated(&query, &tables, &rows, Some(change.table.id), context).await?;

        snapshot.ts = seen_at;
        self.check_followed_rows(&change.table, &rows, snapshot, context).await?;
        // An earlier part of the statement has followed the same rows, and may have replaced their new versions.
        search.skip_replaced(rows)
    }

    /// Locks the rows that an attempt has not read yet, so that the next attempt finds them unchanged.
    pub(super) async fn lock_remaining(
        &mut self,
        change: &BoundChange,
        search: &mut TargetRowQuery,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        while !search.is_done && self.host.follows_changed_rows() {
            let rows = search.read_portion(PORTION_BYTES).await?;
            if rows.num_rows() == 0 {
                continue;
            }

            let locked = search.locked_columns(change, &rows);
            if let Err(error) = self.lock_newest(locked, &rows, true, snapshot, context).await
                && !has_lost_rows(&error)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// A change from the cache of writes has only a plan, so it is bound now.
    pub(super) fn query_of<'c>(
        &self,
        change: &'c BoundChange,
        context: &WriteContext<'_>,
    ) -> Result<Cow<'c, OutputQuery>, SqlError> {
        let (Some(_), Some(cache)) = (context.generic, context.cache) else { return Ok(Cow::Borrowed(&change.rows)) };

        let bound = cache.bind_again(&self.planning_in(context).with_parameters(context.parameters))?;
        let BoundOperation::Change(change) = bound.main else { return Err(SqlError::changed_rows()) };
        Ok(Cow::Owned(change.rows))
    }
}

impl TargetRowQuery {
    /// The target within some rows of the query.
    pub(in crate::executors) fn locked_columns<'c>(
        &self,
        change: &'c BoundChange,
        rows: &RecordBatch,
    ) -> LockedColumns<'c> {
        let keeps_keys = change.assigned.is_some() && !self.plan.sets_key(change, rows);
        let mode = if keeps_keys { RowLockMode::Update } else { RowLockMode::Delete };
        LockedColumns { table: &change.table, first: 0, mode }
    }
}

impl SearchPlan {
    /// Whether a column of a key gets another value in one of the rows. Taking the stronger lock only later could
    /// deadlock with a transaction that refers to the row and then updates it.
    fn sets_key(&self, change: &BoundChange, rows: &RecordBatch) -> bool {
        let table = &change.table;
        let is_in_key = |position: usize| {
            let id = table.schema.columns[position].id;
            keys_of(table).any(|(constraint, key)| key.is_plain() && constraint.columns.contains(&id))
        };
        let mut computed = self.computed.iter().zip(&rows.columns()[self.carried.end..]);
        computed.any(|(position, values)| is_in_key(*position) && values != rows.column(*position))
    }
}
