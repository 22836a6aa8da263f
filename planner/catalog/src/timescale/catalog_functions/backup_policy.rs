//! The backup policy: a job that takes a backup and drops the expired ones. It has no hypertable, so it is stored like
//! a user's job, and belongs to the superuser who added it.

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::IntervalMonthDayNano;
use datafusion::scalar::ScalarValue;
use meridian_backup::BackupOptions;
use meridian_cluster::CatalogView;
use meridian_pgtypes::{FormatSettings, parse_interval, to_text};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::schedule::length_us;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::job::{BACKUP_POLICY, Job, JobHistory, JobSchedule, UserAction, no_time};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{DUPLICATE_OBJECT, INTERNAL_ERROR, UNDEFINED_OBJECT};
use meridian_proto::{SqlType, TableId, TimeUs};
use meridian_store::{BackupRetention, UrlSetting};
use serde_json::{Map, Value, json};

use super::backups::invalid;
use super::{Answer, CatalogCall, nothing};

const KEEP_ALL: IntervalMonthDayNano = IntervalMonthDayNano::new(0, 2, 0);
const KEEP_DAILY: IntervalMonthDayNano = IntervalMonthDayNano::new(0, 30, 0);
const ARCHIVE_EVERY: &str = "archive_every";
/// Each step changes the catalog, which every data node syncs.
const ARCHIVE_PERIOD_MIN: Duration = Duration::from_millis(100);
/// Longest wait before a failed backup is first repeated.
const RETRY: IntervalMonthDayNano = IntervalMonthDayNano::new(0, 0, 300_000_000_000);

/// `add_backup_policy(every, keep_all, keep_daily, if_not_exists, archive_every)`. Returns -1 if the cluster keeps
/// its policy.
pub(super) async fn add(mut call: CatalogCall) -> Answer {
    let runner = call.runner()?;
    let every = call.interval()?.filter(|every| length_us(*every) > 0);
    let every = every.ok_or_else(|| invalid("every must be a positive interval"))?;
    let (keep_all, keep_daily) = (call.interval()?.unwrap_or(KEEP_ALL), call.interval()?.unwrap_or(KEEP_DAILY));
    let mut config = json!({ "keep_all": written(keep_all)?, "keep_daily": written(keep_daily)? });
    let if_not_exists = call.flag()? == Some(true);
    if let Some(period) = call.interval()? {
        config[ARCHIVE_EVERY] = written(period)?.into();
    }
    let config = config.to_string();
    check_config(&config, &call.catalog.view)?;
    let terms = |config: &str| Ok::<_, SqlError>((retention(config)?, archive_every(config)?));
    if let Some(existing) = call.backup_policy() {
        let (message, hint) = ("backup policy already exists", "Change it with alter_job, or remove it first.");
        if !if_not_exists {
            return Err(SqlError::new(DUPLICATE_OBJECT, message).with_hint(hint));
        }
        if existing.schedule.interval == every && terms(&existing.config)? == terms(&config)? {
            call.environment.send_notice("NOTICE", format!("{message}, skipping"), None);
        } else {
            call.environment.send_notice("WARNING", format!("{message} with other arguments"), Some(hint));
        }
        return Ok(ScalarValue::Int32(Some(-1)));
    }
    runner.locations.open(UrlSetting::Backup).await?;
    let CommandReply::Job(id) = call.catalog.change_now(MetaCommand::AllocateJob).await? else {
        return Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no job id"));
    };
    let job = Job {
        database: call.catalog.view.current_database(),
        id,
        procedure: BACKUP_POLICY.to_owned(),
        table: TableId(0),
        config,
        schedule: schedule(every),
        is_scheduled: true,
        history: JobHistory { next_start: Some(TimeUs(call.environment.latest_start_us())), ..JobHistory::default() },
        action: Some(UserAction { owner: call.catalog.actor.role, check: None }),
        name: None,
        is_further: false,
    };
    call.catalog.change(MetaCommand::CreateJob(Box::new(job))).await?;
    Ok(ScalarValue::Int32(i32::try_from(id.0).ok()))
}

/// `remove_backup_policy(if_exists)`. The backups stay.
pub(super) async fn remove(mut call: CatalogCall) -> Answer {
    call.runner()?;
    match (call.backup_policy(), call.flag()?) {
        (Some(job), _) => call.catalog.change(MetaCommand::DropJob { id: job.id }).await?,
        (None, Some(true)) => {
            call.environment.send_notice("NOTICE", "backup policy not found, skipping".to_owned(), None)
        }
        (None, _) => return Err(SqlError::new(UNDEFINED_OBJECT, "backup policy not found")),
    }
    Ok(nothing())
}

/// `CALL policy_backup(job_id, config)`
pub(super) async fn run(mut call: CatalogCall) -> Answer {
    let runner = call.runner()?;
    let (_, config) = (call.integer()?, call.json()?.unwrap_or_default());
    let options = BackupOptions { retention: Some(retention(&config)?), ..BackupOptions::default() };
    call.back_up(&runner, &options).await.map(|_| nothing())
}

impl CatalogCall {
    fn backup_policy(&self) -> Option<Arc<Job>> {
        self.catalog.jobs().into_iter().find(|job| job.is_backup_policy())
    }
}

/// The time between two steps of the archive that a backup policy asks for.
#[must_use]
pub fn archive_period(policy: &Job) -> Option<Duration> {
    archive_every(&policy.config).ok()?
}

pub(super) fn check_config(config: &str, view: &CatalogView) -> Result<(), SqlError> {
    retention(config)?;
    if archive_every(config)?.is_some() {
        view.cluster_version().require(ClusterVersion::SECOND, ARCHIVE_EVERY)?;
    }
    Ok(())
}

fn archive_every(config: &str) -> Result<Option<Duration>, SqlError> {
    let config: Map<String, Value> = serde_json::from_str(config).unwrap_or_default();
    let Some(period) = config.get(ARCHIVE_EVERY).filter(|period| !period.is_null()) else { return Ok(None) };
    let period = duration_of(period).filter(|period| *period >= ARCHIVE_PERIOD_MIN);
    period.map(Some).ok_or_else(|| invalid("archive_every must be an interval of at least 100 milliseconds"))
}

fn duration_of(interval: &Value) -> Option<Duration> {
    u64::try_from(length_us(parse_interval(interval.as_str()?).ok()?)).ok().map(Duration::from_micros)
}

/// Reads a configuration. Both keys are needed, since a default in place of a misspelt key might drop backups.
fn retention(config: &str) -> Result<BackupRetention, SqlError> {
    let config: Map<String, Value> = serde_json::from_str(config).unwrap_or_default();
    let age = |key: &str| {
        config
            .get(key)
            .and_then(duration_of)
            .ok_or_else(|| invalid(&format!("{key} must be an interval that is not negative")))
    };
    Ok(BackupRetention { keep_all: age("keep_all")?, keep_daily: age("keep_daily")? })
}

fn schedule(every: IntervalMonthDayNano) -> JobSchedule {
    JobSchedule {
        interval: every,
        initial_start: None,
        is_fixed: false,
        time_zone: None,
        runtime_max: no_time(),
        retries_max: -1,
        retry_period: if length_us(every) < length_us(RETRY) { every } else { RETRY },
    }
}

fn written(interval: IntervalMonthDayNano) -> Result<Option<String>, SqlError> {
    let array = ScalarValue::IntervalMonthDayNano(Some(interval)).to_array()?;
    Ok(to_text(&SqlType::Interval, &array, 0, &FormatSettings::default()))
}
