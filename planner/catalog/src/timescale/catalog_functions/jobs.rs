//! Functions on single jobs: `add_job`, `alter_job`, `delete_job`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::schedule;
use meridian_planner_logical::functions::convert::constant;
use meridian_proto::catalog::Table;
use meridian_proto::command::{AlterJob, MetaCommand};
use meridian_proto::database::restoring_setting;
use meridian_proto::job::{Job, JobSchedule, UserAction, no_time};
use meridian_proto::sqlstate::{
    INSUFFICIENT_PRIVILEGE, INTERNAL_ERROR, INVALID_PARAMETER_VALUE, UNDEFINED_FUNCTION, UNDEFINED_OBJECT,
};
use meridian_proto::{JobId, RoleId, SqlType, TimeUs};
use tokio::time::Instant;

use super::actions::{NewAction, check_of};
use super::backup_policy::check_config;
use super::policies::{JobPolicy, PolicyTask, application_name, check_interval, create, full_config, new_job};
use super::{Answer, CatalogCall, nothing, record};
use crate::actor::role_name;
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::VirtualRow;

/// Seconds after a failure until `add_job`'s jobs run again.
const RETRY_S: i64 = 300;

/// Bytes of a job's name, as of any name in PostgreSQL.
const NAME_BYTES_MAX: usize = 63;

/// Longest wait for the newest catalog.
const VIEW_WAIT: Duration = Duration::from_secs(15);

impl StatementCatalog {
    /// All jobs by id, with the changes of the open transaction.
    pub fn jobs(&self) -> Vec<Arc<Job>> {
        let mut jobs: BTreeMap<JobId, Arc<Job>> = self.view.jobs().map(|job| (job.id, Arc::clone(job))).collect();
        let deferred = self.deferred.as_ref().map_or_default(|deferred| deferred.commands());
        for command in self.overlay.jobs.iter().chain(&deferred) {
            match command {
                MetaCommand::CreateJob(job) => {
                    jobs.insert(job.id, Arc::new(Job::clone(job)));
                }
                MetaCommand::AlterJob(alter) => {
                    if let Some(job) = jobs.get_mut(&alter.id) {
                        *job = Arc::new(altered(job, alter));
                    }
                }
                MetaCommand::DropJob { id } => {
                    jobs.remove(id);
                }
                _ => {}
            }
        }
        jobs.into_values().filter(|job| !self.overlay.dropped.contains(&job.table)).collect()
    }

    pub(super) fn table_of_job(&self, job: &Job) -> Option<Arc<Table>> {
        self.tables().into_iter().find(|table| table.id == job.table)
    }

    /// The job with this id. `verb` is what the statement's role must be allowed to do with it.
    pub fn own_job(&self, id: Option<i32>, verb: &str) -> Result<Arc<Job>, SqlError> {
        let id = id.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "job ID cannot be NULL"))?;
        let found = self.jobs().into_iter().find(|job| i64::from(job.id.0) == i64::from(id));
        let job = found.ok_or_else(|| SqlError::new(UNDEFINED_OBJECT, format!("job {id} not found")))?;
        let (owner, name) = self.owner_of_job(&job);
        if self.actor.acts_as(owner) {
            return Ok(job);
        }
        let user = &self.actor.name;
        let detail = format!("Job {id} is owned by role \"{name}\" but user \"{user}\" does not belong to that role.");
        Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("insufficient permissions to {verb} job {id}"))
            .with_detail(detail))
    }

    /// The owner of a job. A policy belongs to the owner of its hypertable.
    pub fn owner_of_job(&self, job: &Job) -> (RoleId, String) {
        let own = self.overlay.created.contains(&job.table);
        let owner = if own { self.actor.role } else { self.view.access(job.table.0).owner };
        let owner = job.action.as_ref().map_or(owner, |action| action.owner);
        (owner, role_name(&self.view, owner).unwrap_or_default())
    }
}

fn altered(job: &Job, alter: &AlterJob) -> Job {
    let mut job = job.clone();
    (job.config, job.schedule, job.is_scheduled) = (alter.config.clone(), alter.schedule.clone(), alter.is_scheduled);
    job.action.clone_from(&alter.action);
    job.name = alter.name.clone().or(job.name);
    job.history.next_start = alter.next_start.or(job.history.next_start);
    job
}

impl CatalogCall {
    async fn job(&mut self, verb: &str) -> Result<Arc<Job>, SqlError> {
        let id = self.integer()?;
        // An argument such as `add_job(...)` has made the job after the statement has taken its view.
        if self.catalog.jobs().iter().all(|job| Some(i64::from(job.id.0)) != id.map(i64::from))
            && let Ok(cluster) = self.catalog.maintenance.cluster()
        {
            self.catalog.view = cluster.confirmed_view(Instant::now() + VIEW_WAIT).await?;
        }
        self.catalog.own_job(id, verb)
    }

    fn job_name(&mut self) -> Result<Option<String>, SqlError> {
        match self.text()? {
            Some(name) if name.len() > NAME_BYTES_MAX => {
                Err(SqlError::new(INVALID_PARAMETER_VALUE, "job name too long"))
            }
            name => Ok(name),
        }
    }
}

/// Rejects any check of a policy's configuration but the built-in one, which always runs.
fn check_built_in(check: Option<&str>) -> Result<(), SqlError> {
    match check.filter(|name| name.strip_suffix("_check").and_then(JobPolicy::of_procedure).is_none()) {
        Some(name) => {
            Err(SqlError::new(UNDEFINED_FUNCTION, format!("function \"{name}\" is not the check of a policy")))
        }
        None => Ok(()),
    }
}

pub(super) async fn add_job(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let procedure =
        call.text()?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "function or procedure cannot be NULL"))?;
    let interval =
        call.interval()?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "schedule interval cannot be NULL"))?;
    let config = call.json()?;
    let (initial_start, is_scheduled) = (call.time()?, call.flag()?.unwrap_or(true));
    let check = call.text()?;
    let (is_fixed, time_zone) = (call.flag()?.unwrap_or(true), call.time_zone()?);
    let name = call.job_name()?;
    check_interval(interval, is_fixed)?;
    let now = TimeUs(call.environment.latest_start_us());
    let schedule = JobSchedule {
        interval,
        initial_start: initial_start.or(is_fixed.then_some(now)),
        is_fixed,
        time_zone,
        runtime_max: no_time(),
        retries_max: -1,
        retry_period: arrow::datatypes::IntervalMonthDayNano { nanoseconds: RETRY_S * 1_000_000_000, ..no_time() },
    };
    let id = match JobPolicy::of_procedure(&procedure) {
        None => call.add_action(NewAction { procedure, check, config, schedule, is_scheduled, name }).await?,
        Some(policy) => {
            check_built_in(check.as_deref())?;
            let config = config.ok_or_else(|| SqlError::new(INTERNAL_ERROR, "config must not be NULL"))?;
            let task = PolicyTask::read(policy, &config, &call.catalog)?;
            task.check_alone(None, &call.catalog)?;
            let job = new_job(&call, policy, &task.table, task.config, schedule).await?;
            create(&call, Job { is_scheduled, name, ..job }).await?
        }
    };
    Ok(ScalarValue::Int32(i32::try_from(id.0).ok()))
}

pub(super) async fn delete_job(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let id = call.job("delete").await?.id;
    call.catalog.change(MetaCommand::DropJob { id }).await?;
    Ok(nothing())
}

/// Changes a job. Answers its new definition; NULL if there is no such job and `if_exists` is set.
pub(super) async fn alter_job(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let found = call.job("alter").await;
    let (interval, runtime_max, retries_max) = (call.interval()?, call.interval()?, call.integer()?);
    let (retry_period, is_scheduled, config) = (call.interval()?, call.flag()?, call.json()?);
    let (mut next_start, if_exists) = (call.any_time()?, call.flag()?.unwrap_or(false));
    let check = call.text()?;
    let (is_fixed, initial_start, time_zone) = (call.flag()?, call.time()?, call.time_zone()?);
    let (name, more_config) = (call.job_name()?, call.json()?);
    let job = match found {
        Ok(job) => job,
        Err(error) if if_exists && error.sqlstate == UNDEFINED_OBJECT => {
            call.environment.send_notice("NOTICE", format!("{}, skipping", error.message), None);
            return Ok(ScalarValue::Utf8(None));
        }
        Err(error) => return Err(error),
    };
    let config = match (config, more_config) {
        (Some(_), Some(_)) => {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "cannot specify both \"config\" and \"config_merge\""));
        }
        (config, more) => more.map(|more| merged_config(&job, &more, &call)).transpose()?.or(config),
    };
    let now = TimeUs(call.environment.latest_start_us());
    let was = &job.schedule;
    let fixed = is_fixed.unwrap_or(was.is_fixed);
    let schedule = JobSchedule {
        interval: interval.unwrap_or(was.interval),
        initial_start: initial_start.or(was.initial_start).or(fixed.then_some(now)),
        is_fixed: fixed,
        time_zone: time_zone.or_else(|| was.time_zone.clone()),
        runtime_max: runtime_max.unwrap_or(was.runtime_max),
        retries_max: retries_max.unwrap_or(was.retries_max),
        retry_period: retry_period.unwrap_or(was.retry_period),
    };
    check_interval(schedule.interval, schedule.is_fixed)?;
    if next_start.is_none() && !starts_alike(&schedule, was) {
        let from = if schedule.is_fixed { Some(now) } else { job.history.last_finish };
        next_start = from.map(|from| schedule::after_success(&schedule, from));
    }
    if job.is_backup_policy() {
        config.as_deref().map(|config| check_config(config, &call.catalog.view)).transpose()?;
    }
    let action = match &job.action {
        Some(action) if check.is_some() || config.is_some() => {
            let check = call.check_config(
                action.owner,
                check.as_deref().or(action.check.as_deref()),
                config.as_ref().unwrap_or(&job.config),
            )?;
            Some(UserAction { check, ..action.clone() })
        }
        action => check_built_in(check.as_deref()).map(|()| action.clone())?,
    };
    let config = match config {
        None => job.config.clone(),
        Some(config) if action.is_some() => config,
        Some(config) => {
            let policy = JobPolicy::of_procedure(&job.procedure);
            let policy = policy.ok_or_else(|| SqlError::unsupported("the job's procedure is not known here"))?;
            let task = PolicyTask::read(policy, &config, &call.catalog)?;
            if task.table.id != job.table {
                return Err(SqlError::unsupported("a job cannot move to another hypertable"));
            }
            task.check_alone(Some(job.id), &call.catalog)?;
            task.config
        }
    };
    let is_scheduled = is_scheduled.unwrap_or(job.is_scheduled);
    let alter = AlterJob { id: job.id, config, schedule, is_scheduled, next_start, action, name };
    let row = job_row(&altered(&job, &alter), &call.catalog);
    call.catalog.change(MetaCommand::AlterJob(Box::new(alter))).await?;
    record(&row)
}

/// The job's configuration with further keys, which replace those that it has.
fn merged_config(job: &Job, more: &str, call: &CatalogCall) -> Result<String, SqlError> {
    let members = |text: &str| match text.strip_circumfix('{', '}') {
        Some(members) => Ok(members.to_owned()),
        None => Err(SqlError::new(INVALID_PARAMETER_VALUE, "config_merge can only merge JSON objects")),
    };
    let own = config_value(job, &call.catalog);
    let mut all = vec![members(own.try_as_str().flatten().unwrap_or("{}"))?, members(more)?];
    all.retain(|members| !members.is_empty());
    // A jsonb keeps the last of equal keys, and all digits of its numbers.
    Ok(constant(&format!("{{{}}}", all.join(", ")), &SqlType::Jsonb, &call.environment.format)?.to_string())
}

/// Whether the next start is the same by both schedules.
fn starts_alike(one: &JobSchedule, other: &JobSchedule) -> bool {
    (one.interval, one.initial_start, one.is_fixed, &one.time_zone)
        == (other.interval, other.initial_start, other.is_fixed, &other.time_zone)
}

pub(super) fn time_value(time: Option<TimeUs>) -> ScalarValue {
    ScalarValue::TimestampMicrosecond(time.map(|time| time.0), Some(Arc::from("UTC")))
}

fn job_row(job: &Job, catalog: &StatementCatalog) -> VirtualRow {
    let schedule = &job.schedule;
    vec![
        ScalarValue::Int32(i32::try_from(job.id.0).ok()),
        ScalarValue::IntervalMonthDayNano(Some(schedule.interval)),
        ScalarValue::IntervalMonthDayNano(Some(schedule.runtime_max)),
        ScalarValue::Int32(Some(schedule.retries_max)),
        ScalarValue::IntervalMonthDayNano(Some(schedule.retry_period)),
        ScalarValue::Boolean(Some(job.is_scheduled)),
        config_value(job, catalog),
        time_value(job.history.next_start),
        ScalarValue::Utf8(check_of(job)),
        ScalarValue::Boolean(Some(schedule.is_fixed)),
        time_value(schedule.initial_start),
        ScalarValue::Utf8(schedule.time_zone.clone()),
        application_name(job).into(),
    ]
}

/// The configuration as a jsonb.
pub(super) fn config_value(job: &Job, catalog: &StatementCatalog) -> ScalarValue {
    let config =
        if job.action.is_some() { job.config.clone() } else { full_config(job, catalog.table_of_job(job).as_deref()) };
    let format = meridian_pgtypes::FormatSettings::default();
    let read = meridian_pgtypes::from_text(&SqlType::Jsonb, &Bytes::from(config), &format);
    read.ok().and_then(|array| ScalarValue::try_from_array(&array, 0).ok()).unwrap_or(ScalarValue::Utf8(None))
}

/// `timescaledb_pre_restore()` and `timescaledb_post_restore()`. The database starts no job while the setting exists.
pub(super) async fn set_restoring(is_on: bool, call: CatalogCall) -> Answer {
    call.check_superuser()?;
    call.environment.check_may_write(call.name)?;
    let (name, value) = (restoring_setting(call.catalog.view.current_database()), is_on.then(|| "on".to_owned()));
    call.catalog.change_now(MetaCommand::SetSetting { name, value }).await?;
    Ok(true.into())
}
