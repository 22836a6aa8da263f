//! Writes the points of an HTTP request in one transaction. Senders discard a rejected request, so bad points are
//! skipped and the others are kept.
//!
//! The points of all tables are written together, in rounds whose number does not grow with the tables. Where a trigger
//! or a foreign key needs an order, or a bad row must be searched, each group of points is a load of its own.

use std::sync::{Arc, OnceLock};

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_session::points::{PointBatch, PointsOutcome};
use meridian_proto::ColumnId;
use meridian_proto::sqlstate::{DATA_EXCEPTION, READ_ONLY_SQL_TRANSACTION, UNDEFINED_COLUMN};

use super::buckets::InfluxBucket;
use super::merge::{MergedPoints, merge_lines, select};
use super::points::{DecodedPoints, PointGroup, SkippedPoints};
use super::tables::{ATTEMPTS, PreparedTable, changed, find_tables, is_about_group, prepare_tables, table_in};
use crate::call::CallSession;
use crate::call::load::WRITE_BATCH_ROWS;

/// The parameters of a request that concern all its points.
pub struct PointWriteOptions {
    pub bucket: InfluxBucket,
    /// Whether the good points are kept if there are bad ones.
    pub accepts_partial: bool,
    /// Receives the skipped points, if the request fails for them.
    pub skipped: Arc<OnceLock<SkippedPoints>>,
}

/// Writes the points of a request whose login was checked by `view`. Their commit confirms that view (R63). Returns
/// false if nothing was written, and the request must go on with a confirmed login.
pub async fn write_assuming(
    call: &mut CallSession,
    options: PointWriteOptions,
    points: Arc<DecodedPoints>,
    view: Arc<CatalogView>,
) -> Result<bool, SqlError> {
    let Some(tables) = find_tables(&view, &call.permit.role, &options.bucket, &points) else { return Ok(false) };

    let mut skipped = points.skipped.clone();
    match write_together(call, &tables, Some(&view), &options, &mut skipped).await {
        Ok(PointsOutcome::Committed(_)) => report_skipped(skipped, &options, &points).map(|()| true),
        Ok(PointsOutcome::NeedsLoads | PointsOutcome::Outdated) => Ok(false),
        // A setting of the role that makes the session read-only may be gone.
        Err(error) if error.sqlstate.starts_with("40") || error.sqlstate == READ_ONLY_SQL_TRANSACTION => Ok(false),
        Err(error) => Err(error),
    }
}

pub async fn write(
    call: &mut CallSession,
    options: PointWriteOptions,
    points: Arc<DecodedPoints>,
) -> Result<(), SqlError> {
    let mut attempts = 1;
    let skipped = loop {
        match attempt(call, &options, &points).await {
            Err(error) if error.sqlstate.starts_with("40") && attempts < ATTEMPTS => call.session.on_error().await,
            result => break result?,
        }
        attempts += 1;
    };
    report_skipped(skipped, &options, &points)
}

fn report_skipped(skipped: SkippedPoints, options: &PointWriteOptions, points: &DecodedPoints) -> Result<(), SqlError> {
    let Some((origin, error)) = skipped.errors.first_key_value() else { return Ok(()) };
    let start = if options.accepts_partial { "partial write" } else { "nothing was written" };
    let (count, unit) = (skipped.count, points.protocol.unit());
    let message = format!("{start}: {count} skipped, the first in {unit} {origin}: {error}");

    options.skipped.get_or_init(|| skipped);
    Err(SqlError::new(DATA_EXCEPTION, message))
}

async fn attempt(
    call: &mut CallSession,
    options: &PointWriteOptions,
    points: &DecodedPoints,
) -> Result<SkippedPoints, SqlError> {
    let mut skipped = points.skipped.clone();
    let mut needs_loads = false;

    // Most requests find their tables in this node's catalog. The write itself confirms that it was the newest.
    let view = call.catalog();
    if let Some(tables) = find_tables(&view, &call.permit.role, &options.bucket, points) {
        match write_together(call, &tables, Some(&view), options, &mut skipped).await? {
            PointsOutcome::Committed(_) => return Ok(skipped),
            PointsOutcome::NeedsLoads => needs_loads = true,
            PointsOutcome::Outdated => {}
        }
    }

    let tables = prepare_tables(call, &options.bucket, points, &mut skipped).await?;
    if !needs_loads
        && let PointsOutcome::Committed(_) = write_together(call, &tables, None, options, &mut skipped).await?
    {
        return Ok(skipped);
    }

    call.session.begin_implicit().await;
    for prepared in &tables {
        let loaded = load_groups(call, prepared, &mut skipped).await;
        check_unchanged(call, prepared, loaded.as_ref().err())?;
        loaded?;
    }
    call.session.end_implicit(options.accepts_partial || skipped.count == 0).await?;
    Ok(skipped)
}

/// Adds to `skipped` only if it commits.
async fn write_together(
    call: &mut CallSession,
    tables: &[PreparedTable],
    unconfirmed: Option<&CatalogView>,
    options: &PointWriteOptions,
    skipped: &mut SkippedPoints,
) -> Result<PointsOutcome, SqlError> {
    let row_count: usize = tables.iter().flat_map(|prepared| &prepared.groups).map(|group| group.rows.num_rows()).sum();
    let is_rejected = !options.accepts_partial && skipped.count > 0;
    if row_count == 0 || row_count > WRITE_BATCH_ROWS || is_rejected {
        return Ok(PointsOutcome::NeedsLoads);
    }

    let mut groups = Vec::new();
    for prepared in tables {
        let (alone, united) = merge_lines(&prepared.groups, &prepared.table)?;
        // One bad line must not cost the other lines of its point.
        groups.extend(united.into_iter().map(|merged| (prepared, merged.group, false)));
        groups.extend(alone.into_iter().map(|group| (prepared, group, options.accepts_partial)));
    }
    let batches = groups.iter().map(|(prepared, group, may_skip_rows)| PointBatch {
        name: &prepared.name,
        table: &prepared.table,
        rows: &group.rows,
        identity_count: group.identity_count,
        may_skip_rows: *may_skip_rows,
    });
    let batches: Vec<_> = batches.collect();

    let outcome = call.commit_points(&batches, unconfirmed).await?;
    if let PointsOutcome::Committed(written) = &outcome {
        for ((_, group, _), written) in groups.iter().zip(written) {
            for (row, error) in &written.rejected {
                skipped.add(group.origins[*row], 1, error.clone());
            }
        }
    }
    Ok(outcome)
}

async fn load_groups(
    call: &mut CallSession,
    prepared: &PreparedTable,
    skipped: &mut SkippedPoints,
) -> Result<(), SqlError> {
    // Senders whose groups share points would otherwise lock them in different orders, and deadlock.
    if let Some(keys) = keys_of_groups(prepared) {
        call.lock_points(&prepared.name, &keys).await?;
    }
    let (mut alone, united) = merge_lines(&prepared.groups, &prepared.table)?;
    let mut suspects = Vec::new();
    for MergedPoints { group, lines } in united {
        let rejected = call.load_points(&prepared.name, &group.rows, group.identity_count).await?;
        suspects.extend(rejected.into_iter().flat_map(|(row, _)| &lines[row]).copied());
    }
    // One bad line must not cost the other lines of its point.
    alone.extend(select(&prepared.groups, suspects)?);
    for group in alone {
        for (row, error) in call.load_points(&prepared.name, &group.rows, group.identity_count).await? {
            skipped.add(group.origins[row], 1, error);
        }
    }
    Ok(())
}

/// The keys of all points of a table; `None` unless there are several groups, and all have the columns of one key.
fn keys_of_groups(prepared: &PreparedTable) -> Option<RecordBatch> {
    if prepared.groups.len() < 2 {
        return None;
    }

    let table = &prepared.table;
    table.constraints.iter().filter(|constraint| constraint.key().is_some_and(|key| key.is_plain())).find_map(|key| {
        let keys_of = |group: &PointGroup| {
            let place = |id: &ColumnId| group.rows.schema_ref().index_of(&table.schema.column(*id)?.name).ok();
            group.rows.project(&key.columns.iter().map(place).collect::<Option<Vec<_>>>()?).ok()
        };
        let parts = prepared.groups.iter().map(keys_of).collect::<Option<Vec<_>>>()?;
        concat_batches(parts[0].schema_ref(), &parts).ok()
    })
}

/// Fails with 40001 if another table has taken the name, or if a change of the table may have caused `error`.
fn check_unchanged(call: &CallSession, prepared: &PreparedTable, error: Option<&SqlError>) -> Result<(), SqlError> {
    let view = call.catalog();
    let Some(now) = table_in(&view, &prepared.name).filter(|now| now.id == prepared.table.id) else {
        return Err(changed(&prepared.name));
    };

    let is_altered = now.schema.version != prepared.table.schema.version;
    if error.is_some_and(|error| error.sqlstate == UNDEFINED_COLUMN || is_altered && is_about_group(error)) {
        return Err(changed(&prepared.name));
    }
    Ok(())
}
