//! Writes the points of an HTTP request in one transaction. Missing hypertables and columns are created first, with
//! the caller's privileges. Senders discard a rejected request, so bad points are skipped and the others are kept.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::{
    DATA_EXCEPTION, DUPLICATE_TABLE, INSUFFICIENT_PRIVILEGE, SERIALIZATION_FAILURE, TOO_MANY_COLUMNS, UNDEFINED_COLUMN,
    UNDEFINED_TABLE,
};

use super::assignments::{assign_tables, create_copy};
use super::buckets::{InfluxBucket, TableRoute};
use super::layout::{PointTableLayout, add_columns, create_table, with_field_types, with_salted_series};
use super::merge::{MergedPoints, merge_lines, select};
use super::points::{DecodedPoints, IngestProtocol, PointGroup, SkippedPoints, TIME};
use crate::gateway::call::CallSession;
use crate::gateway::call::statements::{CallScript, ResultSink};

/// Attempts of a step that meets another request's change of the same table or points.
const ATTEMPTS: usize = 8;

/// The parameters of a request that concern all its points.
pub struct PointWriteOptions {
    pub bucket: InfluxBucket,
    /// Whether the good points are kept if there are bad ones.
    pub accepts_partial: bool,
}

/// A table that has all columns of its groups.
struct PreparedTable {
    name: QualifiedName,
    /// The definition that the groups are fitted to.
    table: Option<Arc<Table>>,
    groups: Vec<PointGroup>,
}

pub async fn write(call: &mut CallSession, options: PointWriteOptions, points: DecodedPoints) -> Result<(), SqlError> {
    for _ in 1..ATTEMPTS {
        match attempt(call, &options.bucket, &points, options.accepts_partial).await {
            Err(error) if error.sqlstate.starts_with("40") => call.session.on_error().await,
            result => return result,
        }
    }
    attempt(call, &options.bucket, &points, options.accepts_partial).await
}

async fn attempt(
    call: &mut CallSession,
    bucket: &InfluxBucket,
    points: &DecodedPoints,
    accepts_partial: bool,
) -> Result<(), SqlError> {
    let mut skipped = points.skipped.clone();
    let tables = prepare_tables(call, bucket, points, &mut skipped).await?;
    if skipped.count == 0
        && let [PreparedTable { name, table: Some(table), groups }] = tables.as_slice()
        && let [group] = groups.as_slice()
        && call.load_new_points(name, table, &group.rows).await?
    {
        return Ok(());
    }
    call.session.begin_implicit().await;
    for prepared in &tables {
        let inserted = insert(call, prepared, &mut skipped).await;
        // The groups may not fit a table that has taken the name, or has lost a column.
        let is_replaced =
            table_now(call, &prepared.name).map(|table| table.id) != prepared.table.as_ref().map(|table| table.id);
        if is_replaced || inserted.as_ref().is_err_and(|error| error.sqlstate == UNDEFINED_COLUMN) {
            return Err(changed(&prepared.name));
        }
        inserted?;
    }
    call.session.end_implicit(accepts_partial || skipped.count == 0).await?;
    let SkippedPoints { count, first: Some((origin, error)) } = skipped else { return Ok(()) };
    let (start, unit) = (if accepts_partial { "partial write" } else { "nothing was written" }, points.protocol.unit());
    Err(SqlError::new(DATA_EXCEPTION, format!("{start}: {count} skipped, the first in {unit} {origin}: {error}")))
}

/// Returns the tables by name. Requests that lock them in the same order seldom deadlock.
async fn prepare_tables(
    call: &mut CallSession,
    bucket: &InfluxBucket,
    points: &DecodedPoints,
    skipped: &mut SkippedPoints,
) -> Result<Vec<PreparedTable>, SqlError> {
    let mut routes = routes_of(call, bucket, points).await?;
    let mut ready = BTreeMap::<&str, Vec<&PointGroup>>::new();
    for group in &points.groups {
        let Some(route) = routes.get_mut(group.table.as_str()) else { continue };
        match prepare_route(call, bucket, points.protocol, route, group).await {
            Ok(()) => ready.entry(&group.table).or_default().push(group),
            Err(error) if is_about_group(&error) => skipped.add(group.origins[0], group.origins.len(), error),
            Err(error) => return Err(error),
        }
    }
    let (mut tables, mut own) = (Vec::new(), Vec::new());
    for (measurement, TableRoute { name, is_shared, .. }) in routes {
        let Some(groups) = ready.remove(measurement) else { continue };
        let table = table_now(call, &name);
        let layout = PointTableLayout::of(points.protocol, table.as_deref());
        let fit = |group: &PointGroup| match is_shared {
            true => layout.fit(&with_salted_series(group, bucket.salt())),
            false => layout.fit(group),
        };
        let groups = groups.into_iter().map(fit).collect::<Result<_, _>>()?;
        own.extend(table.clone().filter(|_| !is_shared));
        tables.push(PreparedTable { name, table, groups });
    }
    assign_tables(call, bucket, &own).await?;
    Ok(tables)
}

/// This node's catalog suffices for tables that are the bucket's or nobody's, since `assign_tables` checks them again.
async fn routes_of<'a>(
    call: &mut CallSession,
    bucket: &InfluxBucket,
    points: &'a DecodedPoints,
) -> Result<BTreeMap<&'a str, TableRoute>, SqlError> {
    if !bucket.follows_schemas() {
        let routes = bucket.route(&call.catalog(), &call.permit.role, points);
        if routes.values().all(|route| route.taken.is_none() && !route.is_shared) {
            return Ok(routes);
        }
    }
    let view = call.newest_catalog().await?;
    Ok(bucket.route(&view, &call.permit.role, points))
}

/// Leads the route to a copy if its table is another bucket's, and makes the table fit a group.
async fn prepare_route(
    call: &mut CallSession,
    bucket: &InfluxBucket,
    protocol: IngestProtocol,
    route: &mut TableRoute,
    group: &PointGroup,
) -> Result<(), SqlError> {
    if let Some(taken) = &route.taken {
        // Only a sender that may write to the table gets a copy of it.
        let probed = call.load(&route.name, &group.rows.project(&[0])?.slice(0, 0)).await;
        if table_now(call, &route.name).is_none_or(|table| table.id != taken.id) {
            return Err(changed(&route.name));
        }
        probed?;
        route.name.schema = Some(create_copy(call, bucket, &with_field_types(protocol, taken, group)?).await?);
        route.taken = None;
    }
    prepare(call, protocol, &route.name, group).await
}

/// Makes the table fit a group. A load of no rows tells what is missing.
async fn prepare(
    call: &mut CallSession,
    protocol: IngestProtocol,
    name: &QualifiedName,
    group: &PointGroup,
) -> Result<(), SqlError> {
    let fit = |call: &CallSession| PointTableLayout::of(protocol, table_now(call, name).as_deref()).fit(group);
    for _ in 0..ATTEMPTS {
        let (before, fitted) = (table_now(call, name), fit(call)?);
        let loaded = call.load(name, &fitted.rows.slice(0, 0)).await;
        // The load has brought this node's catalog up to date.
        if table_now(call, name) != before && fit(call)?.rows.schema() != fitted.rows.schema() {
            continue;
        }
        let sql = match loaded {
            Err(error) if error.sqlstate == UNDEFINED_TABLE => create_table(protocol, name, group, &call.catalog())?,
            // No attempt would add that column, and a sender repeats a request that fails as a whole for ever.
            Err(error) if error.sqlstate == UNDEFINED_COLUMN && lacks_time(call, name) => {
                let message = format!("column \"{TIME}\" of relation \"{}\" does not exist", name.name);
                return Err(SqlError::new(UNDEFINED_COLUMN, message));
            }
            Err(error) if error.sqlstate == UNDEFINED_COLUMN => add_columns(name, &fitted)?,
            result => return result.map(drop),
        };
        call.session.is_adding_fields = true;
        let changed = call.run_script(CallScript { sql, parameters: None }, ResultSink::default()).await;
        call.session.is_adding_fields = false;
        if let Err(error) = changed {
            call.session.on_error().await;
            if !matches!(error.sqlstate.as_str(), DUPLICATE_TABLE | SERIALIZATION_FAILURE) {
                return Err(error);
            }
        }
    }
    match call.load(name, &fit(call)?.rows.slice(0, 0)).await {
        Err(error) if error.sqlstate == UNDEFINED_COLUMN => Err(changed(name)),
        result => result.map(drop),
    }
}

async fn insert(call: &mut CallSession, prepared: &PreparedTable, skipped: &mut SkippedPoints) -> Result<(), SqlError> {
    // Senders whose groups share points would otherwise lock them in different orders, and deadlock.
    if let Some(keys) = keys_of_groups(prepared) {
        call.lock_points(&prepared.name, &keys).await?;
    }
    let (mut alone, united) = merge_lines(&prepared.groups, prepared.table.as_deref())?;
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
    let table = prepared.table.as_ref().filter(|_| prepared.groups.len() > 1)?;
    table.constraints.iter().filter(|constraint| constraint.key().is_some_and(|key| key.is_plain())).find_map(|key| {
        let keys_of = |group: &PointGroup| {
            let place = |id: &ColumnId| group.rows.schema_ref().index_of(&table.schema.column(*id)?.name).ok();
            group.rows.project(&key.columns.iter().map(place).collect::<Option<Vec<_>>>()?).ok()
        };
        let parts = prepared.groups.iter().map(keys_of).collect::<Option<Vec<_>>>()?;
        concat_batches(parts[0].schema_ref(), &parts).ok()
    })
}

fn table_now(call: &CallSession, name: &QualifiedName) -> Option<Arc<Table>> {
    call.catalog().table_by_name(name.schema.as_deref()?, &name.name).cloned()
}

fn lacks_time(call: &CallSession, name: &QualifiedName) -> bool {
    table_now(call, name).is_some_and(|table| table.schema.position(TIME).is_none())
}

fn changed(table: &QualifiedName) -> SqlError {
    SqlError::new(SERIALIZATION_FAILURE, format!("table \"{}\" was changed", table.name))
}

/// Whether the names or types of a group are at fault. Missing privileges fail the whole request instead.
fn is_about_group(error: &SqlError) -> bool {
    (error.sqlstate.starts_with("42") && error.sqlstate != INSUFFICIENT_PRIVILEGE) || error.sqlstate == TOO_MANY_COLUMNS
}
