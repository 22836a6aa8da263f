//! Locks the portions of a pushed-down UPDATE or DELETE. Their primaries leave out the rows that have changed since the
//! snapshot, and send the identities of those. The gateway changes their newest versions itself (R20).

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, new_null_array};
use arrow::compute::{concat_batches, filter_record_batch};
use meridian_cluster::{ChunkLockSet, RowLockMode};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::BoundChange;
use meridian_proto::catalog::Table;
use meridian_proto::rows::decode_rows;
use meridian_proto::schema::nullable_schema;
use meridian_proto::{ChunkId, Ts, wire};

use super::{RowChanges, SearchPlan};
use crate::executors::constraint_checker::{ConstraintChecker, LockingPass, NewVersions, RowLocking};
use crate::executors::executor::WriteExecutor;
use crate::executors::recheck::{check_repeatable, has_lost_rows, is_among, with_rows};
use crate::executors::write_context::WriteContext;
use crate::parts::row_identity::{identities_of_keys, identities_of_rows, identity_positions};
use crate::parts::unique::KeyHashSet;
use crate::statement_snapshot::StatementSnapshot;

/// The result of locking the portions of one round.
pub(super) enum RoundLocking {
    Unchanged,
    Followed(Box<FollowedRows>),
    /// The portions lack changed rows that cannot be followed, so the statement must run again.
    Lost,
}

pub(super) struct FollowedRows {
    /// The identities of the rows that the portions lack.
    pub outdated: KeyHashSet,
    /// The change of those of their newest versions that the query still finds.
    pub changes: RowChanges,
    /// A snapshot that sees these versions.
    pub seen_at: Ts,
}

impl WriteExecutor<'_> {
    pub(super) async fn lock_round(
        &mut self,
        change: &BoundChange,
        search_plan: &SearchPlan,
        portions: &[wire::Portion],
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<RoundLocking, SqlError> {
        let follows = self.follows_versions();
        let mut checker = self.start_statement_checker(snapshot.command, context);
        let sheds_rows = follows && checker.writes.releases_locks_early();
        let versions = lock_portions(&mut checker, change, portions, follows, snapshot).await;
        self.keep_writes(checker);

        let followed = match versions {
            Ok(None) => return Ok(RoundLocking::Unchanged),
            Ok(Some(versions)) => Box::pin(self.change_new_versions(change, search_plan, versions, context)).await,
            Err(error) => Err(error),
        };
        match followed {
            Ok(followed) => Ok(RoundLocking::Followed(Box::new(followed))),
            // Below cluster version 3 a portion keeps its changed rows, and so cannot be written (R43).
            Err(error) if has_lost_rows(&error) && sheds_rows => Ok(RoundLocking::Lost),
            Err(error) => Err(error),
        }
    }

    async fn change_new_versions(
        &mut self,
        change: &BoundChange,
        search_plan: &SearchPlan,
        versions: NewVersions,
        context: &WriteContext<'_>,
    ) -> Result<FollowedRows, SqlError> {
        let table = &change.table;
        let NewVersions { outdated, rows: newest, seen_at } = versions;

        let mut rows = newest.clone();
        if newest.num_rows() > 0 {
            let query = self.query_of(change, context)?;
            rows = self.run_again(&with_rows(&query, 0, newest.clone())?, Some(table.id), context).await?;
            rows = first_of_each_identity(table, &rows)?;
            check_repeatable(&query, rows.num_rows(), newest.num_rows())?;
        }

        let changes = search_plan.changes_of(&rows)?;
        changes.policies.new_rows.check(&changes.inserted).await?;
        Ok(FollowedRows { outdated, changes, seen_at })
    }
}

impl FollowedRows {
    /// Replaces the outdated rows among those that the data nodes have sent for RETURNING. Their last columns are the
    /// rows' identity, and `positions` are those of all their columns among the written ones.
    pub(super) fn correct_returned(
        &self,
        table: &Table,
        returned: &[RecordBatch],
        positions: &[usize],
    ) -> Result<Vec<RecordBatch>, SqlError> {
        let first_of_identity = positions.len() - identity_positions(table).len();
        let mut corrected = Vec::with_capacity(returned.len() + 1);
        for rows in returned {
            let identities = identities_of_keys(table, &rows.columns()[first_of_identity..], rows.num_rows())?;
            let is_current: BooleanArray =
                identities.into_iter().map(|id| Some(!is_among(id, &self.outdated))).collect();
            corrected.push(filter_record_batch(rows, &is_current)?);
        }

        corrected.push(self.changes.returning.project(positions)?);
        Ok(corrected)
    }
}

/// Returns the new versions of the changed rows, if there are any.
async fn lock_portions(
    checker: &mut ConstraintChecker,
    change: &BoundChange,
    portions: &[wire::Portion],
    follows: bool,
    snapshot: &StatementSnapshot,
) -> Result<Option<NewVersions>, SqlError> {
    let mut requests = Vec::with_capacity(portions.len());
    for portion in portions {
        let priority = checker.priority;
        let lock = ChunkLockSet { portion: Some(portion.id), priority, reports_changed: follows, ..Default::default() };
        requests.push((ChunkId(portion.chunk), lock));
    }

    let mode = if change.assigned.is_some() { RowLockMode::Update } else { RowLockMode::Delete };
    let mut pass = LockingPass::first(&mut checker.writes);
    loop {
        let mut responses = match checker.request_rows(requests.clone(), snapshot).await {
            Ok(responses) => responses.ok_or_else(SqlError::changed_rows)?,
            // Below cluster version 3, a changed row ends a request (R43).
            Err(error) if error.is_conflict() && follows && !checker.writes.releases_locks_early() => {
                return Err(Box::pin(checker.lock_for_next_attempt(requests, snapshot)).await);
            }
            Err(error) => return Err(error),
        };

        responses.retain(|response| !response.changed.is_empty());
        if responses.is_empty() {
            return Ok(None);
        }

        let shed = decode_shed_rows(&change.table, responses)?;
        let locking = Box::pin(checker.lock_new_versions(mode, &change.table, &shed, snapshot, &mut pass)).await?;
        if let Some(RowLocking::Changed(versions)) = locking {
            return Ok(Some(versions));
        }
    }
}

/// Rows with the table's columns, of which only those of the identity have values.
fn decode_shed_rows(table: &Table, responses: Vec<wire::LockResponse>) -> Result<RecordBatch, SqlError> {
    let positions = identity_positions(table);
    if positions.is_empty() {
        return Err(SqlError::changed_rows());
    }

    let schema = nullable_schema(&table.schema.columns);
    let of_identity = Arc::new(schema.project(&positions)?);
    let mut batches = Vec::with_capacity(responses.len());
    for response in responses {
        batches.push(decode_rows(&response.shed_rows.into(), &of_identity).map_err(meridian_proto::Rejection::from)?);
    }
    let identities = concat_batches(&of_identity, &batches)?;

    let nulls = schema.fields().iter().map(|field| new_null_array(field.data_type(), identities.num_rows()));
    let mut columns: Vec<ArrayRef> = nulls.collect();
    for (position, values) in positions.into_iter().zip(identities.columns()) {
        columns[position] = Arc::clone(values);
    }
    Ok(RecordBatch::try_new(schema, columns)?)
}

/// A join may find a row several times.
fn first_of_each_identity(table: &Table, rows: &RecordBatch) -> Result<RecordBatch, SqlError> {
    let mut seen = KeyHashSet::default();
    let identities = identities_of_rows(table, rows)?.into_iter();
    let is_first = identities.map(|identity| Some(identity.is_some_and(|identity| seen.insert(identity))));
    Ok(filter_record_batch(rows, &is_first.collect())?)
}
