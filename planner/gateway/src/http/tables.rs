//! Finds the tables of a request's points, and fits the points to them. Missing hypertables and columns are created,
//! with the caller's privileges.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::role::Role;
use meridian_proto::sqlstate::{
    DUPLICATE_TABLE, INSUFFICIENT_PRIVILEGE, SERIALIZATION_FAILURE, TOO_MANY_COLUMNS, UNDEFINED_COLUMN, UNDEFINED_TABLE,
};

use super::assignments::{assign_tables, create_copy};
use super::buckets::{InfluxBucket, TableRoute, bucket_key_of};
use super::layout::{PointTableLayout, add_columns, create_table, with_field_types, with_salted_series};
use super::points::{DecodedPoints, IngestProtocol, PointGroup, SkippedPoints, TIME};
use crate::call::CallSession;
use crate::call::statements::{CallScript, ResultSink};

/// Attempts of a step that meets another request's change of the same table or points.
pub const ATTEMPTS: usize = 8;

/// A table with its points. Lists of these are ordered by name, so that requests seldom deadlock.
pub struct PreparedTable {
    pub name: QualifiedName,
    /// The definition that the groups are fitted to.
    pub table: Arc<Table>,
    pub groups: Vec<PointGroup>,
}

/// The tables as `view` has them; `None` if one must be created or given to the bucket. Their columns are not checked.
pub fn find_tables(
    view: &CatalogView,
    sender: &Role,
    bucket: &InfluxBucket,
    points: &DecodedPoints,
) -> Option<Vec<PreparedTable>> {
    let mut groups = BTreeMap::<&str, Vec<&PointGroup>>::new();
    for group in &points.groups {
        groups.entry(&group.table).or_default().push(group);
    }

    let mut tables = Vec::with_capacity(groups.len());
    for (measurement, route) in bucket.route(view, sender, points) {
        let table = table_in(view, &route.name)?;
        if route.taken.is_some() || bucket_key_of(view, table).is_none() {
            return None;
        }
        tables.push(fit_groups(bucket, points.protocol, route, table, &groups[measurement]).ok()?);
    }
    Some(tables)
}

/// The tables in the newest catalog, once they have all columns. A group that its table cannot take is skipped.
pub async fn prepare_tables(
    call: &mut CallSession,
    bucket: &InfluxBucket,
    points: &DecodedPoints,
    skipped: &mut SkippedPoints,
) -> Result<Vec<PreparedTable>, SqlError> {
    let newest = call.newest_catalog().await?;
    let mut routes = bucket.route(&newest, &call.permit.role, points);

    let mut ready = BTreeMap::<&str, Vec<&PointGroup>>::new();
    for group in &points.groups {
        let Some(route) = routes.get_mut(group.table.as_str()) else { continue };
        match prepare_route(call, bucket, points.protocol, route, group).await {
            Ok(()) => ready.entry(&group.table).or_default().push(group),
            Err(error) if is_about_group(&error) => {
                group.origins.iter().for_each(|origin| skipped.add(*origin, 1, error.clone()));
            }
            Err(error) => return Err(error),
        }
    }

    let view = call.catalog();
    let mut tables = Vec::new();
    let mut own = Vec::new();
    for (measurement, route) in routes {
        let Some(groups) = ready.get(measurement) else { continue };
        let table = table_in(&view, &route.name).ok_or_else(|| changed(&route.name))?;
        if !route.is_shared {
            own.push(Arc::clone(table));
        }
        tables.push(fit_groups(bucket, points.protocol, route, table, groups)?);
    }
    assign_tables(call, bucket, &own).await?;
    Ok(tables)
}

fn fit_groups(
    bucket: &InfluxBucket,
    protocol: IngestProtocol,
    route: TableRoute,
    table: &Arc<Table>,
    groups: &[&PointGroup],
) -> Result<PreparedTable, SqlError> {
    let layout = PointTableLayout::of(protocol, Some(table));
    let fit = |group: &&PointGroup| {
        if route.is_shared { layout.fit(&with_salted_series(group, bucket.salt())) } else { layout.fit(group) }
    };
    let groups = groups.iter().map(fit).collect::<Result<_, _>>()?;
    Ok(PreparedTable { name: route.name, table: Arc::clone(table), groups })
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
        let view = call.catalog();
        if table_in(&view, &route.name).is_none_or(|table| table.id != taken.id) {
            return Err(changed(&route.name));
        }

        // Only a sender that may write to the table gets a copy of it.
        call.check_load(&view, &route.name, &group.rows.project(&[0])?)?;
        route.name.schema = Some(create_copy(call, bucket, &with_field_types(protocol, taken, group)?).await?);
        route.taken = None;
    }
    prepare_table(call, protocol, &route.name, group).await
}

/// Creates the table or the columns that a group lacks.
async fn prepare_table(
    call: &mut CallSession,
    protocol: IngestProtocol,
    name: &QualifiedName,
    group: &PointGroup,
) -> Result<(), SqlError> {
    let mut attempts = 0;
    loop {
        let view = call.catalog();
        let table = table_in(&view, name).map(AsRef::as_ref);
        let fitted = PointTableLayout::of(protocol, table).fit(group)?;
        let Err(error) = call.check_load(&view, name, &fitted.rows) else { return Ok(()) };

        let lacks_time = table.is_some_and(|table| table.schema.position(TIME).is_none());
        let sql = match error.sqlstate.as_str() {
            UNDEFINED_TABLE if attempts < ATTEMPTS => create_table(protocol, name, group, &view)?,
            // No attempt would add that column, and a sender repeats a request that fails as a whole for ever.
            UNDEFINED_COLUMN if lacks_time => {
                let message = format!("column \"{TIME}\" of relation \"{}\" does not exist", name.name);
                return Err(SqlError::new(UNDEFINED_COLUMN, message));
            }
            UNDEFINED_COLUMN if attempts < ATTEMPTS => add_columns(name, &fitted)?,
            UNDEFINED_COLUMN => return Err(changed(name)),
            _ => return Err(error),
        };
        run_ddl(call, sql).await?;
        attempts += 1;
    }
}

/// Succeeds also if another request was faster. Afterwards this node's catalog has the change of either.
async fn run_ddl(call: &mut CallSession, sql: String) -> Result<(), SqlError> {
    call.session.is_adding_fields = true;
    let changed = call.run_script(CallScript { sql, parameters: None }, ResultSink::default()).await;
    call.session.is_adding_fields = false;

    if let Err(error) = changed {
        call.session.on_error().await;
        if !matches!(error.sqlstate.as_str(), DUPLICATE_TABLE | SERIALIZATION_FAILURE) {
            return Err(error);
        }
    }
    call.newest_catalog().await.map(drop)
}

pub fn table_in<'a>(view: &'a CatalogView, name: &QualifiedName) -> Option<&'a Arc<Table>> {
    view.table_by_name(name.schema.as_deref()?, &name.name)
}

pub fn changed(table: &QualifiedName) -> SqlError {
    SqlError::new(SERIALIZATION_FAILURE, format!("table \"{}\" was changed", table.name))
}

/// Whether the names or types of a group are at fault. Missing privileges fail the whole request instead.
pub fn is_about_group(error: &SqlError) -> bool {
    (error.sqlstate.starts_with("42") && error.sqlstate != INSUFFICIENT_PRIVILEGE) || error.sqlstate == TOO_MANY_COLUMNS
}
