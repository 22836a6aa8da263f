//! Assigns tables to buckets in the catalog. Requests on several access nodes may compete for one table.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::actor::EffectiveRole;
use meridian_proto::Rejection;
use meridian_proto::catalog::Table;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::database::{Database, no_database};
use meridian_proto::job::{Job, JobHistory};
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::role::{ObjectClass, ObjectName, PUBLIC_SCHEMA_OID, Privileges, Role};
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, INTERNAL_ERROR, SERIALIZATION_FAILURE};
use serde_json::{Map, Value};
use tokio::time::Instant;
use tracing::warn;

use super::buckets::{InfluxBucket, bucket_key_of, is_overflow, schemas};
use super::table_copy::{copy_access, copy_table};
use crate::call::CallSession;

/// Longest wait for the meta group. It is longer than an election.
const META_WAIT: Duration = Duration::from_secs(15);
/// Overflow schemas of a database up to which any sender gets one. A role with only INSERT must not fill the catalog.
const OVERFLOW_SCHEMAS_MAX: usize = 1000;
const COMPRESSION_POLICY: &str = "policy_compression";

/// Gives a bucket those of the tables that belong to none. Fails with 40001 if another bucket was faster.
pub async fn assign_tables(
    call: &mut CallSession,
    bucket: &InfluxBucket,
    tables: &[Arc<Table>],
) -> Result<(), SqlError> {
    let assign = |view: &CatalogView| {
        if let Some(table) = tables.iter().find(|table| bucket.is_foreign(view, table)) {
            return Err(SqlError::new(SERIALIZATION_FAILURE, format!("another bucket took table \"{}\"", table.name)));
        }
        let free = tables.iter().filter(|table| bucket_key_of(view, table).is_none());
        Ok(free.map(|table| bucket.assign_table(table)).collect())
    };
    compare_and_swap(call, &assign).await.map(drop)
}

/// Creates a table like `source` in the bucket's overflow schema, unless it exists. Returns that schema's name.
pub async fn create_copy(call: &mut CallSession, bucket: &InfluxBucket, source: &Table) -> Result<String, SqlError> {
    let schema = create_schema(call, bucket, &source.namespace).await?;
    let create = |view: &CatalogView| match view.table_by_name(&schema, &source.name) {
        Some(_) => Ok(Vec::new()),
        // A copy would have the table's grants without its policies.
        None if source.row_security.is_enabled => {
            let message = format!("table \"{}\" has row-level security, and belongs to another bucket", source.name);
            Err(SqlError::unsupported(message).with_hint(format!("Create the table in schema \"{schema}\".")))
        }
        None => Ok(copy_table(view, source, &schema)),
    };
    if compare_and_swap(call, &create).await? {
        warn!(
            bucket = bucket.name,
            table = source.name,
            schema,
            "the table belongs to another bucket; created a separate table for this one"
        );
        copy_compression_policy(call, source, &schema).await?;
    }
    Ok(schema)
}

async fn create_schema(call: &mut CallSession, bucket: &InfluxBucket, home: &str) -> Result<String, SqlError> {
    let find = |call: &CallSession| bucket.overflow_schema(&call.catalog(), home).map(|schema| schema.name.clone());
    if let Some(name) = find(call) {
        return Ok(name);
    }
    check_schema_count(&call.catalog(), &call.permit.role)?;
    let CommandReply::Oid(oid) = propose(call, MetaCommand::AllocateOids { count: 1 }).await? else {
        return Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no schema OID"));
    };
    let create = |view: &CatalogView| {
        if bucket.overflow_schema(view, home).is_some() {
            return Ok(Vec::new());
        }
        let name = bucket.free_schema_name(view);
        let object = SchemaObject { oid, ..SchemaObject::new(name.clone(), name.clone(), ObjectKind::Schema) };
        let home_oid = schemas(view).find(|schema| schema.name == home).map_or(PUBLIC_SCHEMA_OID, |schema| schema.oid);
        let mut commands = vec![MetaCommand::CreateObject { object, replaces: false, if_not_exists: false }];
        commands.extend(copy_access(&view.access(home_oid), &ObjectName::Schema(name)));
        commands.push(bucket.assign_schema(oid, home));
        Ok(commands)
    };
    compare_and_swap(call, &create).await?;
    find(call).ok_or_else(|| SqlError::new(SERIALIZATION_FAILURE, "the schema of the bucket was dropped"))
}

fn check_schema_count(view: &CatalogView, sender: &Role) -> Result<(), SqlError> {
    let database = view.access(view.current_database().0);
    let (held, _) = EffectiveRole::of_role(view, sender).privileges(&database, ObjectClass::Database);
    let count = schemas(view).filter(|schema| is_overflow(view, schema)).count();
    if count >= OVERFLOW_SCHEMAS_MAX && !held.has(Privileges::CREATE) {
        let message = format!("permission denied to create schemas for more than {OVERFLOW_SCHEMAS_MAX} buckets");
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message).with_hint("Grant CREATE on the database."));
    }
    Ok(())
}

/// Other policies stay behind: the retention of one bucket must not drop the points of another.
async fn copy_compression_policy(call: &mut CallSession, source: &Table, schema: &str) -> Result<(), SqlError> {
    let view = call.catalog();
    let policy = view.jobs().find(|job| job.table == source.id && job.procedure == COMPRESSION_POLICY);
    let Some((policy, copy)) = policy.zip(view.table_by_name(schema, &source.name)) else { return Ok(()) };
    let CommandReply::Job(id) = propose(call, MetaCommand::AllocateJob).await? else {
        return Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no job id"));
    };
    let mut config: Map<String, Value> = serde_json::from_str(&policy.config).unwrap_or_default();
    config.insert("hypertable_id".to_owned(), copy.hypertable().map(|hypertable| hypertable.id).into());
    let history = JobHistory { next_start: policy.history.next_start, ..JobHistory::default() };
    let config = Value::Object(config).to_string();
    let job = Job { id, table: copy.id, config, history, name: None, ..Job::clone(policy) };
    propose(call, MetaCommand::CreateJob(Box::new(job))).await?;
    Ok(())
}

/// Applies the commands that `decide` derives from a view, unless an assignment has changed since; then it asks again.
/// The database's revision is the guard, since catalogs of every cluster version compare it (R43). Returns whether
/// there were commands.
async fn compare_and_swap(
    call: &mut CallSession,
    decide: &(impl Fn(&CatalogView) -> Result<Vec<MetaCommand>, SqlError> + Sync),
) -> Result<bool, SqlError> {
    let mut view = call.catalog();
    loop {
        let mut commands = decide(&view)?;
        if commands.is_empty() {
            return Ok(false);
        }
        let database = view.database(view.current_database()).cloned();
        let database = database.ok_or_else(|| no_database(&call.permit.database.name))?;
        commands.insert(0, MetaCommand::AlterDatabase(Box::new(Database::clone(&database))));
        let outcome = propose(call, MetaCommand::Batch(commands)).await;
        view = call.newest_catalog().await?;
        match outcome {
            Ok(_) => return Ok(true),
            Err(Rejection::Conflict(_)) if view.database(database.id) != Some(&database) => {}
            Err(rejection) => return Err(rejection.into()),
        }
    }
}

fn propose(call: &CallSession, command: MetaCommand) -> impl Future<Output = Result<CommandReply, Rejection>> + use<> {
    let meta = call.front_end.context.cluster.meta.of_database(call.permit.database.id);
    async move { Ok(meta.propose(command, Instant::now() + META_WAIT).await?.0) }
}
