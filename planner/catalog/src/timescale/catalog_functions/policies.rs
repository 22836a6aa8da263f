//! Policies: jobs that drop, compress or tier old chunks, or refresh a continuous aggregate. A policy's procedure can
//! also be called by itself. Messages and defaults are TimescaleDB's (`tsl/src/bgw_policy`).

use std::sync::Arc;

use arrow::datatypes::IntervalMonthDayNano;
use datafusion::scalar::ScalarValue;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use meridian_cluster::{CatalogView, MaintenanceKind};
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::schedule::length_us;
use meridian_planner_syntax::calls::REFRESH_POLICY;
use meridian_planner_syntax::routines::literal;
use meridian_planner_syntax::statements::continuous::{RefreshBatching, RefreshCall};
use meridian_proto::catalog::{CHUNK_INTERVAL_US_DEFAULT, Chunk, Table};
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::job::{Job, JobHistory, JobSchedule, no_time};
use meridian_proto::sqlstate::{
    DUPLICATE_OBJECT, INTERNAL_ERROR, INVALID_PARAMETER_VALUE, OBJECT_IN_USE, UNDEFINED_OBJECT,
};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{JobId, SqlType, TableId, TimeRange, TimeUs};
use serde_json::{Map, Value, json};

use super::ages::{PolicyAge, configured};

use super::{Answer, CatalogCall, nothing};
use crate::chunk_ages::chunks_by_age;
use crate::continuous::time_column;
use crate::statement_catalog::StatementCatalog;

/// Chunks that a policy compresses concurrently. Consecutive chunks are mostly on different shards.
const CHUNKS_AT_ONCE: usize = 8;
/// Key of the number of chunks that one run of a compression policy handles.
const CHUNKS_MAX: &str = "maxchunks_to_compress";
/// Key that marks the policy which CREATE TABLE has added. An explicitly added policy replaces it.
const IS_DEFAULT: &str = "is_default";
/// Keys of a refresh in batches.
const BATCH_BUCKETS: &str = "buckets_per_batch";
const BATCHES_MAX: &str = "max_batches_per_execution";
const NEWEST_FIRST: &str = "refresh_newest_first";
/// Buckets of a batch if only the number of batches is given, as in TimescaleDB.
const BATCH_BUCKETS_DEFAULT: u32 = 10;
const US_PER_HOUR: i64 = 3_600_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobPolicy {
    Retention,
    Compression,
    Tiering,
    Refresh,
    /// Has nothing to do, since segments are always sorted.
    Reorder,
    /// Has nothing to do, since data nodes merge segments by themselves.
    Compaction,
}

impl JobPolicy {
    /// The policy with this procedure, which may be written with its schema.
    pub(super) fn of_procedure(name: &str) -> Option<Self> {
        let name = name.strip_prefix("_timescaledb_functions.").unwrap_or(name);
        let name = name.strip_prefix("_timescaledb_internal.").unwrap_or(name);
        [Self::Retention, Self::Compression, Self::Tiering, Self::Refresh, Self::Reorder, Self::Compaction]
            .into_iter()
            .find(|policy| policy.procedure() == name)
    }

    pub(super) fn procedure(self) -> &'static str {
        match self {
            Self::Retention => "policy_retention",
            Self::Compression => "policy_compression",
            Self::Tiering => "policy_tiering",
            Self::Refresh => REFRESH_POLICY,
            Self::Reorder => "policy_reorder",
            Self::Compaction => "policy_compaction",
        }
    }

    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::Compression => "compression",
            Self::Tiering => "tiering",
            Self::Refresh => "continuous aggregate",
            Self::Reorder => "reorder",
            Self::Compaction => "compaction",
        }
    }

    /// The policies of this kind on a table. Only those that refresh can be several.
    pub(super) fn jobs_on(self, table: TableId, catalog: &StatementCatalog) -> Vec<Arc<Job>> {
        catalog.jobs().into_iter().filter(|job| job.table == table && job.procedure == self.procedure()).collect()
    }

    /// Parameters and configuration keys of the age of old chunks: by their rows, and by their creation.
    fn age_keys(self) -> [&'static str; 2] {
        match self {
            Self::Retention => ["drop_after", "drop_created_before"],
            Self::Tiering => ["move_after", "move_created_before"],
            _ => ["compress_after", "compress_created_before"],
        }
    }

    pub(super) fn schedule(self, table: &Table) -> JobSchedule {
        let hours = |hours: i64| IntervalMonthDayNano { nanoseconds: hours * US_PER_HOUR * 1000, ..no_time() };
        let minutes = |minutes: i64| IntervalMonthDayNano { nanoseconds: minutes * 60_000_000_000, ..no_time() };
        let half_us = table.hypertable().map_or(0, |hypertable| hypertable.chunk_interval_us / 2).max(1);
        let (interval, runtime_max, retry_period) = match self {
            Self::Retention | Self::Compaction => {
                (IntervalMonthDayNano { days: 1, ..no_time() }, minutes(5), minutes(5))
            }
            Self::Reorder if !is_integer(table) => {
                (IntervalMonthDayNano { nanoseconds: half_us.saturating_mul(1000), ..no_time() }, no_time(), minutes(5))
            }
            Self::Refresh | Self::Reorder => (IntervalMonthDayNano { days: 4, ..no_time() }, no_time(), minutes(5)),
            Self::Tiering => (hours(1), no_time(), minutes(5)),
            Self::Compression if is_integer(table) => {
                (IntervalMonthDayNano { days: 1, ..no_time() }, no_time(), hours(1))
            }
            Self::Compression => (
                IntervalMonthDayNano { nanoseconds: half_us.min(12 * US_PER_HOUR) * 1000, ..no_time() },
                no_time(),
                hours(1),
            ),
        };
        JobSchedule {
            interval,
            initial_start: None,
            is_fixed: false,
            time_zone: None,
            runtime_max,
            retries_max: -1,
            retry_period,
        }
    }
}

/// Checks the interval of a schedule.
pub(super) fn check_interval(interval: IntervalMonthDayNano, is_fixed: bool) -> Result<(), SqlError> {
    if length_us(interval) <= 0 {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "schedule interval must be positive"));
    }
    if is_fixed && interval.months != 0 && (interval.days != 0 || interval.nanoseconds != 0) {
        return Err(SqlError::unsupported("month intervals cannot have day or time component")
            .with_detail("Fixed schedule jobs do not support such schedule intervals.")
            .with_hint("Express the interval in terms of days or time instead."));
    }
    Ok(())
}

/// `add_retention_policy`, `add_compression_policy` and `add_tiering_policy`
pub(super) async fn add(policy: JobPolicy, call: CatalogCall) -> Answer {
    add_named(policy, None, call).await
}

/// `add_columnstore_policy`. The libraries that call it find its job by the name that newer TimescaleDBs give it.
pub(super) async fn add_columnstore(call: CatalogCall) -> Answer {
    add_named(JobPolicy::Compression, Some("Columnstore Policy"), call).await
}

async fn add_named(policy: JobPolicy, name: Option<&str>, mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let Some(relation) = call.text()? else { return Ok(ScalarValue::Int32(None)) };
    let age = call.any();
    let if_not_exists = call.flag()?.unwrap_or(false);
    let (interval, initial_start, time_zone) = (call.interval()?, call.time()?, call.time_zone()?);
    let (created, [age_key, created_key]) = (call.interval()?, policy.age_keys());
    if age.is_null() == created.is_none() {
        return Err(SqlError::new(
            INVALID_PARAMETER_VALUE,
            format!("need to specify one of \"{age_key}\" or \"{created_key}\""),
        ));
    }
    let (table, _) = call.hypertable(&relation)?;
    let config = match created {
        Some(_) => json!({ created_key: configured(&ScalarValue::IntervalMonthDayNano(created), false)? }),
        None => json!({ age_key: configured(&age, is_integer(&table))? }),
    };
    let default = policy.schedule(&table);
    let schedule = JobSchedule { interval: interval.unwrap_or(default.interval), initial_start, time_zone, ..default };
    install_named(&call, PolicyTask::try_new(policy, table, &config, &call.catalog)?, name, schedule, if_not_exists)
        .await
}

/// `add_continuous_aggregate_policy`
pub(super) async fn add_refresh(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let Some(relation) = call.text()? else { return Ok(ScalarValue::Int32(None)) };
    let table = call.catalog.owned_aggregate(&relation)?.materialization;
    let (start, end) = (configured(&call.any(), is_integer(&table))?, configured(&call.any(), is_integer(&table))?);
    let interval =
        call.interval()?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "schedule interval cannot be NULL"))?;
    let (if_not_exists, initial_start, time_zone) = (call.flag()? == Some(true), call.time()?, call.time_zone()?);
    let schedule = JobSchedule {
        interval,
        retry_period: interval,
        initial_start,
        time_zone,
        ..JobPolicy::Refresh.schedule(&table)
    };
    let mut config = json!({ "start_offset": start, "end_offset": end });
    let further: [(&str, Value); 4] = [
        ("include_tiered_data", call.flag()?.into()),
        (BATCH_BUCKETS, call.integer()?.into()),
        (BATCHES_MAX, call.integer()?.into()),
        (NEWEST_FIRST, call.flag()?.into()),
    ];
    further.into_iter().filter(|(_, value)| !value.is_null()).for_each(|(key, value)| config[key] = value);
    install(&call, PolicyTask::try_new(JobPolicy::Refresh, table, &config, &call.catalog)?, schedule, if_not_exists)
        .await
}

/// `add_reorder_policy`
pub(super) async fn add_reorder(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let (Some(relation), Some(index)) = (call.text()?, call.text()?) else { return Ok(ScalarValue::Int32(None)) };
    let (if_not_exists, initial_start, time_zone) = (call.flag()? == Some(true), call.time()?, call.time_zone()?);
    let (table, _) = call.hypertable(&relation)?;
    if table.constraints.iter().all(|other| other.name != index) {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid reorder index")
            .with_hint(format!("Name an index of hypertable \"{}\".", table.name)));
    }
    let schedule = JobSchedule { initial_start, time_zone, ..JobPolicy::Reorder.schedule(&table) };
    let task = PolicyTask::try_new(JobPolicy::Reorder, table, &json!({ "index_name": index }), &call.catalog)?;
    call.environment.send_notice(
        "NOTICE",
        "a reorder policy has nothing to do: segments are always sorted".to_owned(),
        None,
    );
    install(&call, task, schedule, if_not_exists).await
}

/// `add_compaction_policy`. Its limits are not stored, since the job has nothing to do.
pub(super) async fn add_compaction(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let Some(relation) = call.text()? else { return Ok(ScalarValue::Int32(None)) };
    let (if_not_exists, interval) = (call.flag()? == Some(true), call.interval()?);
    let (initial_start, time_zone, (table, _)) = (call.time()?, call.time_zone()?, call.hypertable(&relation)?);
    let default = JobPolicy::Compaction.schedule(&table);
    let schedule = JobSchedule { interval: interval.unwrap_or(default.interval), initial_start, time_zone, ..default };
    let task = PolicyTask::try_new(JobPolicy::Compaction, table, &json!({}), &call.catalog)?;
    let message = "a compaction policy has no effect: data nodes merge segments by themselves";
    call.environment.send_notice("NOTICE", message.to_owned(), None);
    install(&call, task, schedule, if_not_exists).await
}

/// The query that adds the policy of a table which CREATE TABLE has made a hypertable; `None` without compression.
/// The policy compresses a chunk one chunk interval after its end.
pub fn default_policy(table: &Table) -> Result<Option<String>, SqlError> {
    let Some(hypertable) = table.hypertable().filter(|hypertable| hypertable.compression.is_some()) else {
        return Ok(None);
    };
    let (key, age_us) = match is_integer(table) {
        // A new table has no function for its current time yet.
        true => ("compress_created_before", CHUNK_INTERVAL_US_DEFAULT),
        false => ("compress_after", hypertable.chunk_interval_us),
    };
    let days = i32::try_from(age_us / US_PER_DAY).unwrap_or(i32::MAX);
    let age = ScalarValue::IntervalMonthDayNano(Some(IntervalMonthDayNano::new(0, days, age_us % US_PER_DAY * 1000)));
    let path = format!("{}.{}", quote_identifier(&table.namespace), quote_identifier(&table.name));
    let config = json!({ "hypertable_id": path, key: configured(&age, false)?, IS_DEFAULT: true });
    Ok(Some(format!(
        "SELECT add_job('policy_compression', '1 day', {}, now() + INTERVAL '1 day', fixed_schedule => false)",
        literal(&config.to_string())
    )))
}

impl StatementCatalog {
    /// The policy that CREATE TABLE has added, unless it has got another configuration since.
    pub fn default_policy_of(&self, table: TableId) -> Option<JobId> {
        let is_default =
            |job: &Arc<Job>| serde_json::from_str::<Value>(&job.config).is_ok_and(|config| config[IS_DEFAULT] == true);
        JobPolicy::Compression.jobs_on(table, self).into_iter().find(is_default).map(|job| job.id)
    }
}

/// Creates the job of a policy. Returns its id, or -1 if the table keeps the policy that it has.
async fn install(call: &CatalogCall, task: PolicyTask, schedule: JobSchedule, if_not_exists: bool) -> Answer {
    install_named(call, task, None, schedule, if_not_exists).await
}

async fn install_named(
    call: &CatalogCall,
    task: PolicyTask,
    name: Option<&str>,
    schedule: JobSchedule,
    if_not_exists: bool,
) -> Answer {
    let rival = task.conflicting_policy(None, &call.catalog)?;
    let PolicyTask { policy, table, config, .. } = task;
    let Some(existing) = rival else {
        let schedule = JobSchedule { is_fixed: schedule.initial_start.is_some(), ..schedule };
        check_interval(schedule.interval, schedule.is_fixed)?;
        let job = new_job(call, policy, &table, config, schedule).await?;
        let id = create(call, Job { name: name.map(str::to_owned), ..job }).await?;
        return Ok(ScalarValue::Int32(i32::try_from(id.0).ok()));
    };
    let message = taken(policy, &table, &call.catalog);
    if !if_not_exists {
        return Err(
            SqlError::new(DUPLICATE_OBJECT, message).with_hint("Set option \"if_not_exists\" to true to avoid error.")
        );
    }
    if existing.config == config {
        call.environment.send_notice("NOTICE", format!("{message}, skipping"), None);
    } else {
        call.environment.send_notice("WARNING", message, Some("Remove the existing policy before adding a new one."));
    }
    Ok(ScalarValue::Int32(Some(-1)))
}

fn taken(policy: JobPolicy, table: &Table, catalog: &StatementCatalog) -> String {
    let window = if policy == JobPolicy::Refresh { ", and their windows overlap" } else { "" };
    format!("{} policy already exists for {}{window}", policy.word(), subject(table, catalog))
}

/// Creates the job of a policy, in place of the table's default policy of that kind. Returns its id.
pub(super) async fn create(call: &CatalogCall, job: Job) -> Result<JobId, SqlError> {
    let replaced =
        call.catalog.default_policy_of(job.table).filter(|_| job.procedure == JobPolicy::Compression.procedure());
    let (id, drop) = (job.id, replaced.map(|id| MetaCommand::DropJob { id }));
    let commands = drop.into_iter().chain([MetaCommand::CreateJob(Box::new(job))]);
    call.catalog.change_all(commands.collect()).await.map(|()| id)
}

/// A scheduled job that has an id, but is not in the catalog yet.
pub(super) async fn new_job(
    call: &CatalogCall,
    policy: JobPolicy,
    table: &Table,
    config: String,
    schedule: JobSchedule,
) -> Result<Job, SqlError> {
    let CommandReply::Job(id) = call.catalog.change_now(MetaCommand::AllocateJob).await? else {
        return Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no job id"));
    };
    let next_start = schedule.initial_start.unwrap_or(TimeUs(call.environment.latest_start_us()));
    Ok(Job {
        database: meridian_proto::DatabaseId::default(),
        id,
        procedure: policy.procedure().to_owned(),
        table: table.id,
        config,
        schedule,
        is_scheduled: true,
        history: JobHistory { next_start: Some(next_start), ..JobHistory::default() },
        action: None,
        name: None,
        is_further: policy == JobPolicy::Refresh && !policy.jobs_on(table.id, &call.catalog).is_empty(),
    })
}

pub(super) fn is_integer(table: &Table) -> bool {
    time_column(table).is_ok_and(|time| time.sql_type.arrow().is_integer())
}

/// A policy's table in messages.
fn subject(table: &Table, catalog: &StatementCatalog) -> String {
    let aggregate = catalog.aggregate_in(table.id);
    aggregate
        .map_or_else(|| format!("hypertable \"{}\"", table.name), |aggregate| format!("\"{}\"", aggregate.object.name))
}

/// Configuration key of the hypertable's id.
fn id_key(procedure: &str) -> &'static str {
    if procedure == REFRESH_POLICY { "mat_hypertable_id" } else { "hypertable_id" }
}

/// `remove_retention_policy` and similar functions. The one for aggregates has two flags of the same meaning.
pub(super) async fn remove(policy: JobPolicy, mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let (relation, if_exists) = (call.text()?, call.flag()?.max(call.flag()?) == Some(true));
    let answer = |removed: bool| match policy {
        JobPolicy::Retention | JobPolicy::Refresh | JobPolicy::Reorder | JobPolicy::Compaction | JobPolicy::Tiering => {
            nothing()
        }
        JobPolicy::Compression => ScalarValue::Boolean(Some(removed)),
    };
    let Some(relation) = relation else { return Ok(answer(false)) };
    let (table, _) = call.hypertable(&relation)?;
    let jobs = policy.jobs_on(table.id, &call.catalog);
    if jobs.is_empty() {
        let message = format!("{} policy not found for {}", policy.word(), subject(&table, &call.catalog));
        if !if_exists {
            return Err(SqlError::new(UNDEFINED_OBJECT, message));
        }
        call.environment.send_notice("NOTICE", format!("{message}, skipping"), None);
        return Ok(answer(false));
    }
    call.catalog.change_all(jobs.iter().map(|job| MetaCommand::DropJob { id: job.id }).collect()).await?;
    Ok(answer(true))
}

/// The configuration of a job with the id of its hypertable, as clients see it.
pub(super) fn full_config(job: &Job, table: Option<&Table>) -> String {
    let mut config: Map<String, Value> = serde_json::from_str(&job.config).unwrap_or_default();
    config.remove(IS_DEFAULT);
    if let Some(hypertable) = table.and_then(Table::hypertable) {
        config.insert(id_key(&job.procedure).to_owned(), hypertable.id.into());
    }
    Value::Object(config).to_string()
}

/// The statement that a run of a job executes, and the name under which it runs.
pub fn call_of(job: &Job, view: &CatalogView) -> (String, String) {
    if job.is_backup_policy() {
        let config = job.config.replace('\'', "''");
        return (format!("CALL {}({}, '{config}')", job.procedure, job.id), application_name(job));
    }
    if job.action.is_some() {
        return (format!("CALL pg_catalog.run_job({})", job.id), application_name(job));
    }
    let config = full_config(job, view.table(job.table).map(AsRef::as_ref)).replace('\'', "''");
    (format!("CALL _timescaledb_functions.{}({}, '{config}')", job.procedure, job.id), application_name(job))
}

pub(super) fn application_name(job: &Job) -> String {
    let title = match JobPolicy::of_procedure(&job.procedure) {
        Some(JobPolicy::Retention) => "Retention Policy",
        Some(JobPolicy::Compression) => "Compression Policy",
        Some(JobPolicy::Tiering) => "Tiering Policy",
        Some(JobPolicy::Refresh) => "Refresh Continuous Aggregate Policy",
        Some(JobPolicy::Reorder) => "Reorder Policy",
        Some(JobPolicy::Compaction) => "Compaction Policy",
        None if job.is_backup_policy() => "Backup Policy",
        None => "User-Defined Action",
    };
    format!("{} [{}]", job.name.as_deref().unwrap_or(title), job.id)
}

/// A policy's work, read from its configuration.
pub(super) struct PolicyTask {
    policy: JobPolicy,
    pub table: Arc<Table>,
    work: Work,
    /// The configuration as it is stored, without the hypertable's id.
    pub config: String,
}

enum Work {
    /// Drops or tiers old chunks, or compresses at most `chunks_max` of them.
    OldChunks {
        age: PolicyAge,
        is_by_creation: bool,
        chunks_max: usize,
    },
    /// Refreshes a window. `None` is an open end.
    Window {
        start: Option<PolicyAge>,
        end: Option<PolicyAge>,
        batches: Option<RefreshBatching>,
    },
    Nothing,
}

impl PolicyTask {
    pub(super) fn read(policy: JobPolicy, config: &str, catalog: &StatementCatalog) -> Result<Self, SqlError> {
        let Ok(Value::Object(mut config)) = serde_json::from_str(config) else {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "config must be a JSON object"));
        };
        let key = id_key(policy.procedure());
        let table = match config.remove(key).ok_or_else(|| missing(key))? {
            // A dump names the hypertable, which gets another id in the restore.
            Value::String(name) => catalog.hypertable(&name)?,
            id => {
                let is_it = |table: &Arc<Table>| table.hypertable().is_some_and(|hypertable| id == hypertable.id);
                let unknown =
                    || SqlError::new(INVALID_PARAMETER_VALUE, format!("configuration hypertable id {id} not found"));
                catalog.tables().into_iter().find(is_it).ok_or_else(unknown)?
            }
        };
        catalog.check_table_owner(&table)?;
        Self::try_new(policy, table, &Value::Object(config), catalog)
    }

    pub(super) fn try_new(
        policy: JobPolicy,
        table: Arc<Table>,
        config: &Value,
        catalog: &StatementCatalog,
    ) -> Result<Self, SqlError> {
        let work = match policy {
            JobPolicy::Compression if table.hypertable().is_none_or(|hypertable| hypertable.compression.is_none()) => {
                return Err(SqlError::unsupported(format!("compression not enabled on {}", subject(&table, catalog)))
                    .with_hint("Enable compression before adding a compression policy."));
            }
            JobPolicy::Retention | JobPolicy::Compression | JobPolicy::Tiering => {
                Work::of_chunks(policy, &table, config, catalog)?
            }
            JobPolicy::Refresh => Work::of_window(&table, config, catalog)?,
            JobPolicy::Reorder | JobPolicy::Compaction => Work::Nothing,
        };
        // Stored configurations are compared as strings.
        let mut config = config.clone();
        config.sort_all_objects();
        Ok(Self { policy, table, work, config: config.to_string() })
    }

    /// The policy that conflicts with this one, other than the job `own`.
    fn conflicting_policy(&self, own: Option<JobId>, catalog: &StatementCatalog) -> Result<Option<Arc<Job>>, SqlError> {
        let yielding = [own, catalog.default_policy_of(self.table.id)];
        for job in
            self.policy.jobs_on(self.table.id, catalog).into_iter().filter(|job| !yielding.contains(&Some(job.id)))
        {
            let Some((oldest, newest)) = self.work.ages() else { return Ok(Some(job)) };
            let other = Work::of_window(&self.table, &serde_json::from_str(&job.config).unwrap_or_default(), catalog)?;
            if other.ages().is_some_and(|(start, end)| newest < start && end < oldest) {
                return Ok(Some(job));
            }
        }
        Ok(None)
    }

    pub(super) fn check_alone(&self, own: Option<JobId>, catalog: &StatementCatalog) -> Result<(), SqlError> {
        match self.conflicting_policy(own, catalog)? {
            Some(_) => Err(SqlError::new(DUPLICATE_OBJECT, taken(self.policy, &self.table, catalog))),
            None => Ok(()),
        }
    }

    pub(super) async fn run(
        &self,
        catalog: &StatementCatalog,
        environment: &Arc<StatementEnvironment>,
    ) -> Result<(), SqlError> {
        let (age, is_by_creation, chunks_max) = match &self.work {
            Work::OldChunks { age, is_by_creation, chunks_max } => (age, *is_by_creation, *chunks_max),
            Work::Window { .. } => return Err(SqlError::unsupported("a refresh cannot run within a query")),
            Work::Nothing => return Ok(()),
        };
        let before = age.time(catalog, environment)?;
        let chunks = catalog.chunks_of(&self.table);
        let chunks = chunks_by_age(&self.table, chunks, is_by_creation, |range| range.end <= before);
        match self.policy {
            JobPolicy::Retention => catalog.drop_chunks(&self.table, &chunks, environment).await.map(drop),
            JobPolicy::Tiering => tier(&chunks, catalog).await,
            _ => compress(&chunks, chunks_max, catalog).await,
        }
    }
}

impl Work {
    fn of_chunks(
        policy: JobPolicy,
        table: &Arc<Table>,
        config: &Value,
        catalog: &StatementCatalog,
    ) -> Result<Self, SqlError> {
        let [age_key, created_key] = policy.age_keys();
        let (age, is_by_creation) = match (config.get(age_key), config.get(created_key)) {
            (Some(age), _) => (PolicyAge::read(age_key, age, table, catalog)?, false),
            (None, Some(age)) => (PolicyAge::of_time(created_key, age, SqlType::Timestamptz)?, true),
            (None, None) => return Err(missing(age_key)),
        };
        let chunks_max = config.get(CHUNKS_MAX).and_then(Value::as_u64).filter(|max| *max > 0);
        let chunks_max = chunks_max.and_then(|max| usize::try_from(max).ok()).unwrap_or(usize::MAX);
        Ok(Self::OldChunks { age, is_by_creation, chunks_max })
    }

    fn of_window(table: &Arc<Table>, config: &Value, catalog: &StatementCatalog) -> Result<Self, SqlError> {
        let bucketing = catalog.owned_aggregate(&table.id.to_string())?.continuous.bucketing;
        let offset = |key: &str| match config.get(key).ok_or_else(|| missing(key))? {
            Value::Null => Ok(None),
            age => PolicyAge::read(key, age, table, catalog).map(Some),
        };
        let (start, end) = (offset("start_offset")?, offset("end_offset")?);
        let width = bucketing.width.saturating_mul(if bucketing.is_monthly { 30 * US_PER_DAY } else { 1 });
        if start
            .as_ref()
            .zip(end.as_ref())
            .is_some_and(|(start, end)| start.length().saturating_sub(end.length()) / 2 < width)
        {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "policy refresh window too small")
                .with_detail("The offsets must be two buckets apart."));
        }
        Ok(Self::Window { start, end, batches: batches_in(config)? })
    }

    /// The ages of a window's start and end.
    fn ages(&self) -> Option<(i64, i64)> {
        let Self::Window { start, end, .. } = self else { return None };
        Some((start.as_ref().map_or(i64::MAX, PolicyAge::length), end.as_ref().map_or(i64::MIN, PolicyAge::length)))
    }
}

/// The batches that the argument `options` of a refresh asks for.
pub fn batches_of(options: &ScalarValue) -> Result<Option<RefreshBatching>, SqlError> {
    match serde_json::from_str(&options.to_string()) {
        _ if options.is_null() => Ok(None),
        Ok(options @ Value::Object(_)) => batches_in(&options),
        _ => Err(SqlError::new(INVALID_PARAMETER_VALUE, "options must be a JSON object")),
    }
}

/// `None` for a refresh in one transaction. A zero means no limit.
fn batches_in(config: &Value) -> Result<Option<RefreshBatching>, SqlError> {
    let misfit = |key: &str, wanted: &str| SqlError::new(INVALID_PARAMETER_VALUE, format!("{key} must be {wanted}"));
    let given = |key: &str| config.get(key).filter(|value| !value.is_null());
    let count = |key: &str| {
        let read = |value: &Value| value.as_u64().and_then(|count| u32::try_from(count).ok());
        given(key).map(|value| read(value).ok_or_else(|| misfit(key, "zero or a positive integer"))).transpose()
    };
    let is_newest_first = given(NEWEST_FIRST).map_or(Some(true), Value::as_bool);
    let is_newest_first = is_newest_first.ok_or_else(|| misfit(NEWEST_FIRST, "a boolean"))?;
    let count_max = count(BATCHES_MAX)?.filter(|max| *max > 0);
    let buckets = count(BATCH_BUCKETS)?.or(count_max.map(|_| BATCH_BUCKETS_DEFAULT)).filter(|buckets| *buckets > 0);
    Ok(buckets.map(|buckets| RefreshBatching { buckets, count_max: count_max.unwrap_or(u32::MAX), is_newest_first }))
}

fn missing(key: &str) -> SqlError {
    SqlError::new(INTERNAL_ERROR, format!("could not find {key} in config for job"))
}

/// Compresses the chunks that are not compressed, or have got rows since.
async fn compress(chunks: &[Arc<Chunk>], chunks_max: usize, catalog: &StatementCatalog) -> Result<(), SqlError> {
    let mut sizes = catalog.maintenance.sizes(chunks.iter().map(|chunk| chunk.id).collect()).await?;
    sizes.retain(|_, sizes| !sizes.is_compressed || sizes.has_uncompressed_rows);
    let rewrites = stream::iter(sizes).take(chunks_max).map(|(chunk, sizes)| {
        let kind = if sizes.is_compressed { MaintenanceKind::Recompress } else { MaintenanceKind::Compress };
        catalog.maintenance.maintain(chunk, kind, catalog.uncommitted_compression(chunk))
    });
    Ok(rewrites.buffer_unordered(CHUNKS_AT_ONCE).boxed().try_collect::<Vec<_>>().await.map(drop)?)
}

/// Tiers the chunks that have rows outside of the tier. A chunk that is being written is left to the next run (R39).
async fn tier(chunks: &[Arc<Chunk>], catalog: &StatementCatalog) -> Result<(), SqlError> {
    let mut sizes = catalog.maintenance.sizes(chunks.iter().map(|chunk| chunk.id).collect()).await?;
    sizes.retain(|_, sizes| sizes.rows > sizes.tiered_rows);
    if !sizes.is_empty() {
        catalog.audit_call(None);
    }
    let nodes = catalog.view.data_nodes().count().max(1);
    let rounds = stream::iter(sizes.into_keys()).map(|chunk| {
        catalog.maintenance.maintain(chunk, MaintenanceKind::Tier, None).map(|tiered| match tiered {
            Err(rejection) if rejection.sqlstate() != OBJECT_IN_USE => Err(rejection),
            _ => Ok(()),
        })
    });
    Ok(rounds.buffer_unordered(CHUNKS_AT_ONCE * nodes).boxed().try_collect::<()>().await?)
}

/// The refresh that the refresh policy's procedure asks for.
pub fn refresh_of_job(
    values: Vec<ScalarValue>,
    catalog: StatementCatalog,
    environment: Arc<StatementEnvironment>,
) -> Result<(RefreshCall, Option<RefreshBatching>), SqlError> {
    let mut call = CatalogCall { name: REFRESH_POLICY, catalog, environment, values: values.into_iter() };
    let (_, config) = (call.integer()?, call.json()?.unwrap_or_default());
    let PolicyTask { table, work: Work::Window { start, end, batches }, .. } =
        PolicyTask::read(JobPolicy::Refresh, &config, &call.catalog)?
    else {
        return Err(missing("start_offset"));
    };
    let time = |age: Option<PolicyAge>, open| age.map_or(Ok(open), |age| age.time(&call.catalog, &call.environment));
    let requested = TimeRange { start: time(start, TimeUs::NEG_INFINITY)?, end: time(end, TimeUs::INFINITY)? };
    let aggregate = call.catalog.owned_aggregate(&table.id.to_string())?;
    Ok((
        RefreshCall { view: aggregate.object.oid, window: aggregate.grid()?.inside(requested), is_forced: false },
        batches,
    ))
}

/// `CALL policy_retention(job_id, config)`
pub(super) async fn run_call(policy: JobPolicy, mut call: CatalogCall) -> Answer {
    match policy {
        JobPolicy::Compression | JobPolicy::Tiering => call.environment.check_may_maintain(call.name)?,
        _ => call.environment.check_may_write(call.name)?,
    }
    let (_, config) = (call.integer()?, call.json()?);
    let config = config.ok_or_else(|| SqlError::new(INTERNAL_ERROR, "config must not be NULL"))?;
    PolicyTask::read(policy, &config, &call.catalog)?.run(&call.catalog, &call.environment).await?;
    Ok(nothing())
}
