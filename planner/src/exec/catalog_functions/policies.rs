//! Policies: jobs that drop or compress the old chunks of a hypertable. A policy's procedure can also be called by
//! itself. Messages and defaults are TimescaleDB's (`tsl/src/bgw_policy`).

use std::sync::Arc;

use arrow::datatypes::IntervalMonthDayNano;
use datafusion::scalar::ScalarValue;
use meridian_client::cluster::{CatalogView, Maintenance};
use meridian_pgtypes::{Format, parse_interval};
use meridian_proto::catalog::{Chunk, Hypertable, Table};
use meridian_proto::command::{Command, Reply};
use meridian_proto::job::{Job, JobHistory, Schedule, no_time};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{JobId, SqlType, TimeUs};
use serde_json::{Map, Value};

use super::{Answer, Call, nothing};
use crate::error::SqlError;
use crate::exec::catalog::StatementCatalog;
use crate::schedule::{length_us, plus};
use crate::sql::environment::Environment;

const HYPERTABLE_ID: &str = "hypertable_id";
/// Key of the number of chunks that one run of a compression policy handles.
const CHUNKS_MAX: &str = "maxchunks_to_compress";
const US_PER_HOUR: i64 = 3_600_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    Retention,
    Compression,
}

impl Policy {
    /// The policy with this procedure, which may be written with its schema.
    pub(super) fn of_procedure(name: &str) -> Option<Self> {
        let name = name.strip_prefix("_timescaledb_functions.").unwrap_or(name);
        let name = name.strip_prefix("_timescaledb_internal.").unwrap_or(name);
        [Self::Retention, Self::Compression].into_iter().find(|policy| policy.procedure() == name)
    }

    pub(super) fn procedure(self) -> &'static str {
        match self {
            Self::Retention => "policy_retention",
            Self::Compression => "policy_compression",
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::Compression => "compression",
        }
    }

    /// Parameter and configuration key of the age from which on chunks are concerned.
    fn age_key(self) -> &'static str {
        match self {
            Self::Retention => "drop_after",
            Self::Compression => "compress_after",
        }
    }

    fn schedule(self, hypertable: &Hypertable) -> Schedule {
        let hours = |hours: i64| IntervalMonthDayNano { nanoseconds: hours * US_PER_HOUR * 1000, ..no_time() };
        let minutes = |minutes: i64| IntervalMonthDayNano { nanoseconds: minutes * 60_000_000_000, ..no_time() };
        let half_us = (hypertable.chunk_interval_us / 2).clamp(1, 12 * US_PER_HOUR);
        let (interval, runtime_max, retry_period) = match self {
            Self::Retention => (IntervalMonthDayNano { days: 1, ..no_time() }, minutes(5), minutes(5)),
            Self::Compression => {
                (IntervalMonthDayNano { nanoseconds: half_us * 1000, ..no_time() }, no_time(), hours(1))
            }
        };
        Schedule {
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
        return Err(SqlError::new("22023", "schedule interval must be positive"));
    }
    if is_fixed && interval.months != 0 && (interval.days != 0 || interval.nanoseconds != 0) {
        return Err(SqlError::unsupported("month intervals cannot have day or time component")
            .with_detail("Fixed schedule jobs do not support such schedule intervals.")
            .with_hint("Express the interval in terms of days or time instead."));
    }
    Ok(())
}

/// `add_retention_policy` and `add_compression_policy`
pub(super) async fn add(policy: Policy, mut call: Call) -> Answer {
    call.environment.check_may_write(call.name)?;
    let Some(relation) = call.text()? else { return Ok(ScalarValue::Int32(None)) };
    let age = call.any();
    let if_not_exists = call.flag()?.unwrap_or(false);
    let (interval, initial_start, time_zone) = (call.interval()?, call.time()?, call.time_zone()?);
    let created = call.interval()?;
    let (key, word) = (policy.age_key(), policy.word());
    let created_key = if policy == Policy::Retention { "drop_created_before" } else { "compress_created_before" };
    if age.is_null() == created.is_none() {
        return Err(SqlError::new("22023", format!("need to specify one of \"{key}\" or \"{created_key}\"")));
    }
    if created.is_some() {
        return Err(SqlError::unsupported(format!("{created_key} is not supported")).with_hint(format!("Use {key}.")));
    }
    let (table, hypertable) = call.hypertable(&relation)?;
    if policy == Policy::Compression && hypertable.compression.is_none() {
        return Err(SqlError::unsupported(format!("compression not enabled on hypertable \"{}\"", table.name))
            .with_hint("Enable compression before adding a compression policy."));
    }
    let is_same = |job: &Arc<Job>| job.table == table.id && job.procedure == policy.procedure();
    let existing = call.catalog.jobs().into_iter().find(is_same);
    let age = age_of(policy, &table, &hypertable, &age)?;
    let config = Value::Object(Map::from_iter([(key.to_owned(), Value::String(age))])).to_string();
    if let Some(existing) = existing {
        let message = format!("{word} policy already exists for hypertable \"{}\"", table.name);
        if !if_not_exists {
            return Err(
                SqlError::new("42710", message).with_hint("Set option \"if_not_exists\" to true to avoid error.")
            );
        }
        if existing.config == config {
            call.environment.tell("NOTICE", format!("{message}, skipping"), None);
        } else {
            let hint = "Remove the existing policy before adding a new one.";
            call.environment.tell("WARNING", message, Some(hint));
        }
        return Ok(ScalarValue::Int32(Some(-1)));
    }
    let default = policy.schedule(&hypertable);
    let is_fixed = initial_start.is_some();
    let interval = interval.unwrap_or(default.interval);
    check_interval(interval, is_fixed)?;
    let schedule = Schedule { interval, initial_start, is_fixed, time_zone, ..default };
    let id = create(&call, policy, &table, config, schedule, true).await?;
    Ok(ScalarValue::Int32(i32::try_from(id.0).ok()))
}

/// Creates a job, and returns its id.
pub(super) async fn create(
    call: &Call,
    policy: Policy,
    table: &Table,
    config: String,
    schedule: Schedule,
    is_scheduled: bool,
) -> Result<JobId, SqlError> {
    let Reply::Job(id) = call.catalog.change_now(Command::AllocateJob).await? else {
        return Err(SqlError::new("XX000", "the catalog gave no id to a job"));
    };
    let next_start = schedule.initial_start.unwrap_or(TimeUs(call.environment.statement_us));
    let job = Job {
        id,
        procedure: policy.procedure().to_owned(),
        table: table.id,
        config,
        schedule,
        is_scheduled,
        history: JobHistory { next_start: Some(next_start), ..JobHistory::default() },
        action: None,
    };
    call.catalog.change(Command::CreateJob(Box::new(job))).await?;
    Ok(id)
}

/// The age of chunks as the text of an interval.
fn age_of(policy: Policy, table: &Table, hypertable: &Hypertable, age: &ScalarValue) -> Result<String, SqlError> {
    let time = table.schema.column(hypertable.time_column).map(|column| &column.sql_type);
    if matches!(time, Some(SqlType::Int2 | SqlType::Int4 | SqlType::Int8)) {
        return Err(SqlError::new("22023", "integer_now function not set")
            .with_hint("Policies need a time column of type timestamptz, timestamp or date."));
    }
    match age {
        ScalarValue::IntervalMonthDayNano(Some(_)) => {
            let text = meridian_pgtypes::to_text(&SqlType::Interval, &age.to_array()?, 0, &Format::default());
            Ok(text.unwrap_or_default())
        }
        _ => Err(SqlError::new("22023", format!("invalid value for parameter {}", policy.age_key()))
            .with_hint("Interval time duration is required for hypertable with timestamp-based time dimension.")),
    }
}

/// `remove_retention_policy` and `remove_compression_policy`
pub(super) async fn remove(policy: Policy, mut call: Call) -> Answer {
    call.environment.check_may_write(call.name)?;
    let (relation, if_exists) = (call.text()?, call.flag()?.unwrap_or(false));
    let answer = |removed: bool| match policy {
        Policy::Retention => nothing(),
        Policy::Compression => ScalarValue::Boolean(Some(removed)),
    };
    let Some(relation) = relation else { return Ok(answer(false)) };
    let (table, _) = call.hypertable(&relation)?;
    let is_it = |job: &Arc<Job>| job.table == table.id && job.procedure == policy.procedure();
    let Some(job) = call.catalog.jobs().into_iter().find(is_it) else {
        let message = format!("{} policy not found for hypertable \"{}\"", policy.word(), table.name);
        if !if_exists {
            return Err(SqlError::new("42704", message));
        }
        call.environment.tell("NOTICE", format!("{message}, skipping"), None);
        return Ok(answer(false));
    };
    call.catalog.change(Command::DropJob { id: job.id }).await?;
    Ok(answer(true))
}

/// The configuration of a job with the id of its hypertable, as clients see it.
pub(super) fn full_config(job: &Job, table: Option<&Table>) -> String {
    let mut config: Map<String, Value> = serde_json::from_str(&job.config).unwrap_or_default();
    if let Some(hypertable) = table.and_then(Table::hypertable) {
        config.insert(HYPERTABLE_ID.to_owned(), hypertable.id.into());
    }
    Value::Object(config).to_string()
}

/// The statement that a run of a job executes, and the name under which it runs.
pub(crate) fn call_of(job: &Job, view: &CatalogView) -> (String, String) {
    if job.action.is_some() {
        return (format!("CALL run_job({})", job.id), application_name(job));
    }
    let config = full_config(job, view.table(job.table).map(AsRef::as_ref)).replace('\'', "''");
    (format!("CALL _timescaledb_functions.{}({}, '{config}')", job.procedure, job.id), application_name(job))
}

pub(super) fn application_name(job: &Job) -> String {
    let title = match Policy::of_procedure(&job.procedure) {
        Some(Policy::Retention) => "Retention Policy",
        Some(Policy::Compression) => "Compression Policy",
        None => "User-Defined Action",
    };
    format!("{title} [{}]", job.id)
}

/// What a policy does, read from its configuration.
pub(super) struct Task {
    policy: Policy,
    pub table: Arc<Table>,
    age: IntervalMonthDayNano,
    /// Chunks that one run compresses at most.
    chunks_max: usize,
    /// The configuration as it is stored, without the hypertable's id.
    pub config: String,
}

impl Task {
    pub(super) fn read(policy: Policy, config: &str, catalog: &StatementCatalog) -> Result<Self, SqlError> {
        let missing = |key: &str| SqlError::new("XX000", format!("could not find {key} in config for job"));
        let Ok(Value::Object(mut config)) = serde_json::from_str(config) else {
            return Err(SqlError::new("22023", "config must be a JSON object"));
        };
        let id = config.remove(HYPERTABLE_ID).and_then(|id| id.as_u64()).ok_or_else(|| missing(HYPERTABLE_ID))?;
        let is_it = |table: &Arc<Table>| table.hypertable().is_some_and(|hypertable| u64::from(hypertable.id) == id);
        let unknown = || SqlError::new("22023", format!("configuration hypertable id {id} not found"));
        let table = catalog.tables().into_iter().find(is_it).ok_or_else(unknown)?;
        catalog.check_table_owner(&table)?;
        let key = policy.age_key();
        let age = config.get(key).and_then(Value::as_str).ok_or_else(|| missing(key))?;
        let age = parse_interval(age).map_err(|error| SqlError::new(error.sqlstate, error.message))?;
        let chunks_max = config.get(CHUNKS_MAX).and_then(Value::as_u64).filter(|max| *max > 0);
        let chunks_max = chunks_max.and_then(|max| usize::try_from(max).ok()).unwrap_or(usize::MAX);
        Ok(Self { policy, table, age, chunks_max, config: Value::Object(config).to_string() })
    }

    pub(super) async fn run(&self, catalog: &StatementCatalog, environment: &Environment) -> Result<(), SqlError> {
        let before = self.end_of_old(environment)?;
        let chunks: Vec<_> =
            catalog.chunks_of(&self.table).into_iter().filter(|chunk| chunk.range.end <= before).collect();
        match self.policy {
            Policy::Retention => catalog.drop_chunks(&self.table, &chunks).await.map(|_| ()),
            Policy::Compression => self.compress(&chunks, catalog).await,
        }
    }

    /// Compresses chunks one after the other, and those again that have new rows since.
    async fn compress(&self, chunks: &[Arc<Chunk>], catalog: &StatementCatalog) -> Result<(), SqlError> {
        if self.table.hypertable().is_none_or(|hypertable| hypertable.compression.is_none()) {
            let message = format!("compression not enabled on hypertable \"{}\"", self.table.name);
            return Err(SqlError::unsupported(message));
        }
        let mut compressed = 0;
        for chunk in chunks {
            if compressed >= self.chunks_max {
                break;
            }
            let maintained = catalog.upkeep.maintain(chunk.id, Maintenance::Compress).await?;
            let is_done = maintained.changed
                || (maintained.was_compressed
                    && catalog.upkeep.maintain(chunk.id, Maintenance::Recompress).await?.changed);
            compressed += usize::from(is_done);
        }
        Ok(())
    }

    /// The time before which chunks must end, in units of the time column.
    fn end_of_old(&self, environment: &Environment) -> Result<TimeUs, SqlError> {
        let out_of_range = || SqlError::new("22008", "timestamp out of range");
        let IntervalMonthDayNano { months, days, nanoseconds } = self.age;
        let parts = (months.checked_neg(), days.checked_neg(), nanoseconds.checked_neg());
        let (Some(months), Some(days), Some(nanoseconds)) = parts else { return Err(out_of_range()) };
        let back = IntervalMonthDayNano { months, days, nanoseconds };
        let zone = &environment.format.time_zone;
        let time = plus(TimeUs(environment.transaction_us), back, zone).ok_or_else(out_of_range)?;
        let column = self.table.hypertable().and_then(|hypertable| self.table.schema.column(hypertable.time_column));
        Ok(match column.map(|column| &column.sql_type) {
            Some(SqlType::Timestamptz) => time,
            Some(SqlType::Timestamp) => TimeUs(zone.to_local_us(time.0)),
            Some(SqlType::Date) => TimeUs(zone.to_local_us(time.0).div_euclid(US_PER_DAY) * US_PER_DAY),
            _ => return Err(SqlError::new("22023", "integer_now function not set")),
        })
    }
}

/// `CALL policy_retention(job_id, config)`
pub(super) async fn run_call(policy: Policy, mut call: Call) -> Answer {
    call.environment.check_may_write(call.name)?;
    let (_, config) = (call.integer()?, call.json()?);
    let config = config.ok_or_else(|| SqlError::new("XX000", "config must not be NULL"))?;
    Task::read(policy, &config, &call.catalog)?.run(&call.catalog, &call.environment).await?;
    Ok(nothing())
}
