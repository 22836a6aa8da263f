//! Lets a statement in READ COMMITTED go on when rows have changed since it read them (R20). It locks their newest
//! versions, and runs its query over just these versions. All other tables are still read at the statement's snapshot.

use std::borrow::Cow;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions};
use arrow::compute::{cast, concat_batches, filter_record_batch, interleave};
use datafusion::catalog::TableProvider;
use datafusion::physical_plan::ExecutionPlan;
use meridian_cluster::{LockWait, RowLockMode};
use meridian_planner_base::error::{ConflictKind, SqlError};
use meridian_planner_base::row_streams::collect_rows;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::query_places::QueryVariant;
use meridian_planner_logical::spool::MemoryRows;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;

use super::constraint_checker::{NewVersions, RowLocking};
use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::parts::row_identity::{hashes_of_rows, identities_of_rows, whole_rows};
use crate::parts::unique::KeyHashSet;
use crate::statement_snapshot::StatementSnapshot;

/// A table whose whole rows are among the columns of a query, and are to be locked.
#[derive(Clone, Copy)]
pub(super) struct LockedColumns<'a> {
    pub table: &'a Arc<Table>,
    /// Position in the query of the table's first column.
    pub first: usize,
    pub mode: RowLockMode,
}

/// A locked table, with the new versions of its rows if any have changed.
pub(super) type TableVersions<'a> = (LockedColumns<'a>, Option<NewVersions>);

impl WriteExecutor<'_> {
    /// Locks a table's rows within some rows of a query, or their newest versions. `waits`: for other transactions'
    /// locks.
    pub(super) async fn lock_newest(
        &mut self,
        locked: LockedColumns<'_>,
        rows: &RecordBatch,
        waits: bool,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<RowLocking, SqlError> {
        if rows.num_rows() == 0 {
            return Ok(RowLocking::Unchanged);
        }

        let stored = locked.stored_rows(rows)?;
        let follows = self.follows_versions();
        let mut checker = self.start_statement_checker(snapshot.command, context);
        if !waits {
            checker.wait = LockWait::No;
        }
        let locking = if follows {
            checker.lock_newest(locked.mode, locked.table, &stored, snapshot).await
        } else {
            let is_locked = checker.lock_rows(locked.mode, locked.table, &stored, snapshot).await;
            is_locked.map(|is_locked| if is_locked { RowLocking::Unchanged } else { RowLocking::Busy })
        };
        self.keep_writes(checker);
        locking
    }

    /// Replaces those rows of a query's result that have an outdated row of a table. Each gives way to the result for
    /// the newest versions, in the same place, or drops out. The query's functions must leave the table `changed`
    /// alone.
    pub(super) async fn replace_outdated(
        &mut self,
        query: &OutputQuery,
        tables: &[TableVersions<'_>],
        rows: &RecordBatch,
        changed: Option<TableId>,
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        let origins = Origins::of(tables, rows, |_, table, rows| identities_of_rows(table, rows))?;
        let is_outdated: BooleanArray =
            (0..rows.num_rows()).map(|row| Some(origins.is_outdated(tables, row))).collect();
        let outdated = filter_record_batch(rows, &is_outdated)?;

        let mut substitutes = Vec::new();
        for (locked, versions) in tables {
            if let Some(versions) = versions {
                substitutes.push((locked.first, newest_rows(*locked, versions, &outdated)?));
            }
        }

        let has_versions = substitutes.iter().all(|(_, newest)| newest.num_rows() > 0);
        let mut fresh = rows.slice(0, 0);
        if has_versions {
            fresh = Box::pin(self.run_over_versions(query, substitutes, changed, context)).await?;
        }

        let fresh_origins = Origins::of(tables, &fresh, NewVersions::identify)?;
        let mut fresh_by_origin: HashMap<_, VecDeque<usize>> = HashMap::new();
        for row in 0..fresh.num_rows() {
            fresh_by_origin.entry(fresh_origins.of_row(row)).or_default().push_back(row);
        }

        // The second run has no order, so a locking query cannot tell which of several partners a row had.
        let is_locking_query = changed.is_none();
        if is_locking_query && fresh_by_origin.values().any(|partners| partners.len() > 1) {
            return Err(SqlError::changed_rows());
        }

        let mut picks = Vec::with_capacity(rows.num_rows());
        for row in 0..rows.num_rows() {
            if !is_outdated.value(row) {
                picks.push((0, row));
            } else if let Some(again) = fresh_by_origin.get_mut(&origins.of_row(row)).and_then(VecDeque::pop_front) {
                picks.push((1, again));
            }
        }

        let replaced_count = picks.iter().filter(|(source, _)| *source == 1).count();
        let surviving_count = if has_versions { count_surviving(tables, &origins, &is_outdated)? } else { 0 };
        check_repeatable(query, replaced_count, surviving_count)?;
        pick_rows(rows, &fresh, &picks)
    }

    /// Runs a query with other rows in place of some tables, each of which is named by its first column. The plan for
    /// a single such table may be cached.
    async fn run_over_versions(
        &mut self,
        query: &OutputQuery,
        mut substitutes: Vec<(usize, RecordBatch)>,
        changed: Option<TableId>,
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        let (last, versions) = substitutes.pop().expect("a query runs again only for new versions");
        let mut query = Cow::Borrowed(query);
        for (first, versions) in substitutes {
            query = Cow::Owned(with_rows(&query, first, versions)?);
        }

        let over_versions = context.with_input(Arc::new(MemoryRows(versions)));
        let plan = self.plan_variant(&query, QueryVariant::OverVersions(last), &over_versions).await?.plan;
        self.read_again(plan, changed, context).await
    }

    /// Fails the attempt if the tombstones of some rows would hide others too, at the snapshot of their new versions.
    pub(super) async fn check_followed_rows(
        &mut self,
        table: &Arc<Table>,
        picked: &RecordBatch,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        let checker = self.start_statement_checker(snapshot.command, context);
        let checked = Box::pin(checker.check_no_further_duplicates(table, picked, snapshot)).await;
        self.keep_writes(checker);
        checked
    }

    /// Runs a query from [`with_rows`].
    pub(super) async fn run_again(
        &mut self,
        query: &OutputQuery,
        changed: Option<TableId>,
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        let plan = Box::pin(self.plan_output(query, context)).await?.plan;
        self.read_again(plan, changed, context).await
    }

    async fn read_again(
        &mut self,
        plan: Arc<dyn ExecutionPlan>,
        changed: Option<TableId>,
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        let schema = plan.schema();
        let rows = self.host.run_plan(plan, changed, context.cancel).await?;
        Ok(collect_rows(rows, &schema, self.memory_pool()).await?.0)
    }
}

impl LockedColumns<'_> {
    pub(super) fn stored_rows(&self, rows: &RecordBatch) -> Result<RecordBatch, SqlError> {
        let columns = &rows.columns()[self.first..][..self.table.schema.columns.len()];
        // A row with NULL in a column that has since become NOT NULL cannot be the newest version any more.
        if columns
            .iter()
            .zip(&self.table.schema.columns)
            .any(|(values, column)| column.not_null && values.null_count() > 0)
        {
            return Err(SqlError::changed_rows());
        }
        whole_rows(self.table, columns.to_vec(), rows.num_rows())
    }
}

/// For each locked table, the row behind each row of a result: by its identity if the table has new versions, and
/// otherwise by its values. A new version thus finds no partner in a locked table but its old one, which is locked.
struct Origins(Vec<Vec<Option<u128>>>);

impl Origins {
    fn of(
        tables: &[TableVersions<'_>],
        rows: &RecordBatch,
        identify: impl Fn(&NewVersions, &Table, &RecordBatch) -> Result<Vec<Option<u128>>, SqlError>,
    ) -> Result<Self, SqlError> {
        let mut origins = Vec::with_capacity(tables.len());
        for (locked, versions) in tables {
            let stored = locked.stored_rows(rows)?;
            origins.push(match versions {
                Some(versions) => identify(versions, locked.table, &stored)?,
                None => hashes_of_rows(locked.table, &stored)?.into_iter().map(Some).collect(),
            });
        }
        Ok(Self(origins))
    }

    fn of_row(&self, row: usize) -> Vec<Option<u128>> {
        self.0.iter().map(|of_table| of_table[row]).collect()
    }

    fn is_outdated(&self, tables: &[TableVersions<'_>], row: usize) -> bool {
        tables.iter().zip(&self.0).any(|((_, versions), of_table)| {
            versions.as_ref().is_some_and(|versions| is_among(of_table[row], &versions.outdated))
        })
    }
}

/// The query with these rows in place of the table whose columns begin at `first`.
pub(super) fn with_rows(query: &OutputQuery, first: usize, rows: RecordBatch) -> Result<OutputQuery, SqlError> {
    let provider: Arc<dyn TableProvider> = Arc::new(MemoryRows(rows));
    query.with_rows_of(first, Arc::new(provider)).ok_or_else(SqlError::changed_rows)
}

/// Fails the attempt if rows may have dropped out only because a subquery has picked others than in its first run.
pub(super) fn check_repeatable(query: &OutputQuery, found_count: usize, offered_count: usize) -> Result<(), SqlError> {
    if found_count < offered_count && query.has_varying_input() {
        return Err(SqlError::changed_rows());
    }
    Ok(())
}

/// Whether the statement must run again, and should first lock the rest of its rows.
pub(super) fn has_lost_rows(error: &SqlError) -> bool {
    error.conflict == Some(ConflictKind::ChangedRows)
}

pub(super) fn is_among(identity: Option<u128>, identities: &KeyHashSet) -> bool {
    identity.is_some_and(|identity| identities.contains(&identity))
}

/// One version of each of a table's rows within `outdated`. Its unchanged rows are there as partners of changed ones.
fn newest_rows(
    locked: LockedColumns<'_>,
    versions: &NewVersions,
    outdated: &RecordBatch,
) -> Result<RecordBatch, SqlError> {
    let stored = locked.stored_rows(outdated)?;
    let mut seen = versions.outdated.clone();
    let identities = identities_of_rows(locked.table, &stored)?.into_iter();
    let is_unchanged = identities.map(|identity| Some(identity.is_some_and(|identity| seen.insert(identity))));

    let unchanged = filter_record_batch(&stored, &is_unchanged.collect())?;
    Ok(concat_batches(stored.schema_ref(), [&versions.rows, &unchanged])?)
}

/// Number of the outdated rows of a result whose rows in all tables still exist.
fn count_surviving(
    tables: &[TableVersions<'_>],
    origins: &Origins,
    is_outdated: &BooleanArray,
) -> Result<usize, SqlError> {
    let mut survives: Vec<bool> = is_outdated.values().iter().collect();
    for ((locked, versions), of_table) in tables.iter().zip(&origins.0) {
        let Some(versions) = versions else { continue };
        let remaining: KeyHashSet = versions.identify(locked.table, &versions.rows)?.into_iter().flatten().collect();
        for (survives, identity) in survives.iter_mut().zip(of_table) {
            *survives &= !is_among(*identity, &versions.outdated) || is_among(*identity, &remaining);
        }
    }
    Ok(survives.into_iter().filter(|survives| *survives).count())
}

/// Each pick names a row of `rows` by 0, or one of `fresh` by 1. Two plans may hold a column in different types.
fn pick_rows(rows: &RecordBatch, fresh: &RecordBatch, picks: &[(usize, usize)]) -> Result<RecordBatch, SqlError> {
    let mut columns: Vec<ArrayRef> = Vec::with_capacity(rows.num_columns());
    for (old, new) in rows.columns().iter().zip(fresh.columns()) {
        let new = cast(new, old.data_type())?;
        columns.push(interleave(&[old.as_ref(), new.as_ref()], picks)?);
    }

    let options = RecordBatchOptions::new().with_row_count(Some(picks.len()));
    Ok(RecordBatch::try_new_with_options(rows.schema(), columns, &options)?)
}
