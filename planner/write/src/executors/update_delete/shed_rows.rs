//! Locks the portions of a pushed-down UPDATE or DELETE. Their primaries leave out the rows that have changed since the
//! snapshot, and send only these rows' identities. The gateway itself changes the newest versions (R20).

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, new_null_array};
use arrow::compute::{concat_batches, filter_record_batch};
use arrow::datatypes::SchemaRef;
use arrow::row::{RowConverter, SortField};
use bytes::Bytes;
use meridian_cluster::{ChunkLockSet, RowLockMode};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::BoundChange;
use meridian_proto::catalog::Table;
use meridian_proto::row_hash::unpack_hashes;
use meridian_proto::rows::decode_rows;
use meridian_proto::schema::nullable_schema;
use meridian_proto::{ChunkId, Rejection, Ts, wire};

use super::{RowChanges, SearchPlan};
use crate::executors::constraint_checker::{ConstraintChecker, HashesByChunk, LockingPass, NewVersions, RowLocking};
use crate::executors::executor::WriteExecutor;
use crate::executors::recheck::{check_repeatable, has_lost_rows, is_among, with_rows};
use crate::executors::write_context::WriteContext;
use crate::parts::row_identity::{identities_of_keys, identities_of_rows, identity_key, identity_positions};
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
    outdated: KeyHashSet,
    pub shed: ShedRows,
    /// The change of the shed rows' newest versions, as far as the query still finds them.
    pub changes: RowChanges,
    /// A snapshot that sees these versions.
    pub seen_at: Ts,
}

/// The rows that the portions of a round lack.
pub(super) struct ShedRows {
    pub count: usize,
    /// The encoded rows of each portion: their identities, or in a table without a key their columns for RETURNING.
    encoded: Vec<Bytes>,
}

impl WriteExecutor<'_> {
    /// `followed_before` collects the identities of the rows that the statement's rounds have followed.
    pub(super) async fn lock_round(
        &mut self,
        change: &BoundChange,
        search_plan: &SearchPlan,
        portions: &[wire::Portion],
        followed_before: &mut KeyHashSet,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<RoundLocking, SqlError> {
        let follows = self.follows_versions();
        let mut checker = self.start_statement_checker(snapshot.command, context);
        let sheds_rows = follows && checker.writes.releases_locks_early();
        let versions = lock_portions(&mut checker, change, portions, follows, snapshot).await;
        self.keep_writes(checker);

        let following = async {
            let Some((versions, shed)) = versions? else { return Ok(None) };
            // The data nodes write the unpicked duplicates of a changed row again, as if it were still there.
            if search_plan.spares_duplicates && identity_key(&change.table).is_none() {
                return Err(SqlError::changed_rows());
            }
            versions.note_followed(followed_before)?;

            let seen = StatementSnapshot { ts: versions.seen_at, ..snapshot.clone() };
            let changes = self.change_new_versions(change, search_plan, &versions.rows, &seen, context).await?;
            Ok(Some(FollowedRows { outdated: versions.outdated, shed, changes, seen_at: seen.ts }))
        };
        match Box::pin(following).await {
            Ok(None) => Ok(RoundLocking::Unchanged),
            Ok(Some(followed)) => Ok(RoundLocking::Followed(Box::new(followed))),
            // Below cluster version 3 a portion keeps its changed rows, and so cannot be written (R43).
            Err(error) if has_lost_rows(&error) && sheds_rows => Ok(RoundLocking::Lost),
            Err(error) => Err(error),
        }
    }

    async fn change_new_versions(
        &mut self,
        change: &BoundChange,
        search_plan: &SearchPlan,
        newest: &RecordBatch,
        seen: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<RowChanges, SqlError> {
        let table = &change.table;
        let mut rows = newest.clone();
        if newest.num_rows() > 0 {
            let query = self.query_of(change, context)?;
            rows = self.run_again(&with_rows(&query, 0, newest.clone())?, Some(table.id), context).await?;
            rows = first_of_each_version(table, &rows, newest)?;
            check_repeatable(&query, rows.num_rows(), newest.num_rows())?;
            self.check_followed_rows(table, &rows, seen, context).await?;
        }

        let changes = search_plan.changes_of(&rows)?;
        changes.policies.new_rows.check(&changes.inserted).await?;
        Ok(changes)
    }
}

impl FollowedRows {
    /// Replaces the outdated rows in the data nodes' result for RETURNING. If there is a key, the result's last columns
    /// are the rows' identity. `positions` locates each column of the result among the written columns.
    pub(super) fn correct_returned(
        &self,
        table: &Table,
        returned: &[RecordBatch],
        positions: &[usize],
    ) -> Result<Vec<RecordBatch>, SqlError> {
        let mut corrected = match identity_positions(table).len() {
            0 => self.shed.take_back(returned)?,
            identity_width => self.remove_outdated(table, returned, positions.len() - identity_width)?,
        };
        corrected.push(self.changes.returning.project(positions)?);
        Ok(corrected)
    }

    fn remove_outdated(
        &self,
        table: &Table,
        returned: &[RecordBatch],
        first_of_identity: usize,
    ) -> Result<Vec<RecordBatch>, SqlError> {
        let mut current = Vec::with_capacity(returned.len() + 1);
        for rows in returned {
            let identities = identities_of_keys(table, &rows.columns()[first_of_identity..], rows.num_rows())?;
            let is_current: BooleanArray =
                identities.into_iter().map(|id| Some(!is_among(id, &self.outdated))).collect();
            current.push(filter_record_batch(rows, &is_current)?);
        }
        Ok(current)
    }
}

impl ShedRows {
    fn of(responses: &[wire::LockResponse]) -> Self {
        let count = responses.iter().map(|response| unpack_hashes(&response.changed).count()).sum();
        let with_rows = responses.iter().filter(|response| !response.shed_rows.is_empty());
        Self { count, encoded: with_rows.map(|response| Bytes::copy_from_slice(&response.shed_rows)).collect() }
    }

    fn decode(&self, schema: &SchemaRef) -> Result<RecordBatch, SqlError> {
        let mut batches = Vec::with_capacity(self.encoded.len());
        for encoded in &self.encoded {
            batches.push(decode_rows(encoded, schema).map_err(Rejection::from)?);
        }
        Ok(concat_batches(schema, &batches)?)
    }

    /// Rows with the table's columns, of which only those of the identity have values.
    fn decode_identities(&self, table: &Table) -> Result<RecordBatch, SqlError> {
        let positions = identity_positions(table);
        let schema = nullable_schema(&table.schema.columns);
        let identities = self.decode(&Arc::new(schema.project(&positions)?))?;

        let nulls = schema.fields().iter().map(|field| new_null_array(field.data_type(), identities.num_rows()));
        let mut columns: Vec<ArrayRef> = nulls.collect();
        for (position, values) in positions.into_iter().zip(identities.columns()) {
            columns[position] = Arc::clone(values);
        }
        Ok(RecordBatch::try_new(schema, columns)?)
    }

    /// For each shed row of a table without a key, removes an equal one from the rows for RETURNING.
    fn take_back(&self, returned: &[RecordBatch]) -> Result<Vec<RecordBatch>, SqlError> {
        let Some(schema) = returned.first().map(RecordBatch::schema) else { return Ok(Vec::new()) };
        let fields = schema.fields().iter().map(|field| SortField::new(field.data_type().clone()));
        let converter = RowConverter::new(fields.collect())?;

        let shed = converter.convert_columns(self.decode(&schema)?.columns())?;
        let mut shed_counts: HashMap<&[u8], usize> = HashMap::new();
        for row in &shed {
            *shed_counts.entry(row.data()).or_default() += 1;
        }

        let mut current = Vec::with_capacity(returned.len() + 1);
        for rows in returned {
            let converted = converter.convert_columns(rows.columns())?;
            let is_current = converted.iter().map(|row| Some(!take_one(shed_counts.get_mut(row.data()))));
            current.push(filter_record_batch(rows, &is_current.collect())?);
        }
        Ok(current)
    }
}

/// Returns the new versions of the changed rows, if there are any.
async fn lock_portions(
    checker: &mut ConstraintChecker,
    change: &BoundChange,
    portions: &[wire::Portion],
    follows: bool,
    snapshot: &StatementSnapshot,
) -> Result<Option<(NewVersions, ShedRows)>, SqlError> {
    let mut requests = Vec::with_capacity(portions.len());
    for portion in portions {
        let priority = checker.priority;
        let lock = ChunkLockSet { portion: Some(portion.id), priority, reports_changed: follows, ..Default::default() };
        requests.push((ChunkId(portion.chunk), lock));
    }

    // The answers come in this order.
    requests.sort_by_key(|(chunk, _)| *chunk);

    let table = &change.table;
    let mode = if change.assigned.is_some() { RowLockMode::Update } else { RowLockMode::Delete };
    let mut pass = LockingPass::first(&mut checker.writes);
    loop {
        let responses = match checker.request_rows(requests.clone(), snapshot).await {
            Ok(responses) => responses.ok_or_else(SqlError::changed_rows)?,
            // Below cluster version 3, a changed row ends a request (R43).
            Err(error) if error.is_conflict() && follows && !checker.writes.releases_locks_early() => {
                return Err(Box::pin(checker.lock_for_next_attempt(requests, snapshot)).await);
            }
            Err(error) => return Err(error),
        };

        let mut changed = HashesByChunk::new();
        for ((chunk, _), response) in requests.iter().zip(&responses) {
            if !response.changed.is_empty() {
                changed.insert(*chunk, unpack_hashes(&response.changed).collect());
            }
        }
        if changed.is_empty() {
            return Ok(None);
        }

        let shed = ShedRows::of(&responses);
        let locking = if identity_key(table).is_some() {
            let identities = shed.decode_identities(table)?;
            Box::pin(checker.lock_new_versions(mode, table, &identities, snapshot, &mut pass)).await?
        } else {
            Box::pin(checker.lock_successors(mode, table, &changed, snapshot, &mut pass)).await?
        };
        if let Some(RowLocking::Changed(versions)) = locking {
            return Ok(Some((versions, shed)));
        }
    }
}

/// One of the query's rows for each of the `newest` versions. A join may find a version several times.
fn first_of_each_version(table: &Table, rows: &RecordBatch, newest: &RecordBatch) -> Result<RecordBatch, SqlError> {
    let mut counts: HashMap<Option<u128>, usize> = HashMap::new();
    for identity in identities_of_rows(table, newest)? {
        *counts.entry(identity).or_default() += 1;
    }

    let identities = identities_of_rows(table, rows)?.into_iter();
    let is_first = identities.map(|identity| Some(take_one(counts.get_mut(&identity))));
    Ok(filter_record_batch(rows, &is_first.collect())?)
}

/// Lowers a count, unless it is used up. Returns whether it was not.
fn take_one(count: Option<&mut usize>) -> bool {
    let Some(count) = count.filter(|count| **count > 0) else { return false };
    *count -= 1;
    true
}
