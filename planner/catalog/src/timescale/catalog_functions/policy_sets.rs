//! `add_policies` and the related functions of `timescaledb_experimental`, which handle all policies of a continuous
//! aggregate in one call. A call checks everything first, and then changes the catalog by one entry.

use std::sync::Arc;

use arrow::array::AsArray;
use arrow::datatypes::IntervalMonthDayNano;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::convert::constant;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::command::{AlterJob, MetaCommand};
use meridian_proto::job::{Job, JobSchedule};
use meridian_proto::sqlstate::{DUPLICATE_OBJECT, INVALID_PARAMETER_VALUE, UNDEFINED_OBJECT};
use serde_json::{Map, Value, json};

use super::ages::{PolicyAge, configured};
use super::policies::{JobPolicy, PolicyTask, is_integer, new_job};
use super::{Answer, CatalogCall};
use crate::virtual_table::string_list;

/// The policies, each with the configuration keys of its ages in the order of the parameters.
const POLICIES: [(JobPolicy, &[&str]); 3] = [
    (JobPolicy::Refresh, &["start_offset", "end_offset"]),
    (JobPolicy::Compression, &["compress_after"]),
    (JobPolicy::Retention, &["drop_after"]),
];
/// Schedule of a refresh policy, for which `add_policies` has no parameter.
const HOURLY: IntervalMonthDayNano = IntervalMonthDayNano { months: 0, days: 0, nanoseconds: 3_600_000_000_000 };

type Config = Map<String, Value>;

/// A call that changes the policies of an aggregate.
struct PolicySet {
    call: CatalogCall,
    name: String,
    materialization: Arc<Table>,
    /// The argument `if_exists` or `if_not_exists`.
    may_skip: bool,
    has_skipped: bool,
    /// The configurations of all policies together, as they are after the commands.
    ages: Config,
    commands: Vec<MetaCommand>,
}

/// `add_policies`
pub(super) async fn add(call: CatalogCall) -> Answer {
    let mut set = PolicySet::read(call)?;
    for (policy, config) in set.given()? {
        if set.job(policy).is_some() {
            set.skip(DUPLICATE_OBJECT, policy, "already exists")?;
            continue;
        }
        let (config, mut schedule) = (set.checked(policy, config)?, policy.schedule(&set.materialization));
        if policy == JobPolicy::Refresh {
            schedule = JobSchedule { interval: HOURLY, retry_period: HOURLY, ..schedule };
        }
        let job = new_job(&set.call, policy, &set.materialization, config, schedule).await?;
        set.commands.push(MetaCommand::CreateJob(Box::new(job)));
    }
    set.check_overlaps()?;
    set.finish().await
}

/// `alter_policies`. An argument that is NULL keeps its age.
pub(super) async fn alter(call: CatalogCall) -> Answer {
    let mut set = PolicySet::read(call)?;
    for (policy, given) in set.given()? {
        let Some(job) = set.job(policy) else {
            set.skip(UNDEFINED_OBJECT, policy, "not found")?;
            continue;
        };
        if set.jobs(policy).len() > 1 {
            return Err(SqlError::unsupported(format!("\"{}\" has several refresh policies", set.name))
                .with_hint("Change one of them with alter_job."));
        }
        let mut config = config_of(&job);
        config.retain(|key, _| !key.ends_with("_created_before"));
        config.extend(given.into_iter().filter(|(_, age)| !age.is_null()));
        let config = set.checked(policy, config)?;
        let Job { id, schedule, is_scheduled, .. } = Job::clone(&job);
        let alter = AlterJob { id, config, schedule, is_scheduled, next_start: None, action: None, name: None };
        set.commands.push(MetaCommand::AlterJob(Box::new(alter)));
    }
    set.check_overlaps()?;
    set.finish().await
}

/// `remove_policies`
pub(super) async fn remove(call: CatalogCall) -> Answer {
    let mut set = PolicySet::read(call)?;
    for name in names(&mut set.call) {
        let unknown = || SqlError::new(INVALID_PARAMETER_VALUE, format!("unknown policy \"{name}\""));
        let policy = JobPolicy::of_procedure(&name).ok_or_else(unknown)?;
        let drops: Vec<_> = set.jobs(policy).iter().map(|job| MetaCommand::DropJob { id: job.id }).collect();
        match drops.first() {
            Some(command) if !set.commands.contains(command) => set.commands.extend(drops),
            _ => set.skip(UNDEFINED_OBJECT, policy, "not found")?,
        }
    }
    set.finish().await
}

/// `remove_all_policies`
pub(super) async fn remove_all(call: CatalogCall) -> Answer {
    let mut set = PolicySet::read(call)?;
    set.commands =
        jobs_of(&set.call, &set.materialization).iter().map(|job| MetaCommand::DropJob { id: job.id }).collect();
    if set.commands.is_empty() {
        return Ok(set.may_skip.into());
    }
    set.finish().await
}

/// The rows of `show_policies`, as an array.
pub(super) async fn show(mut call: CatalogCall) -> Answer {
    let Some(relation) = call.text()? else { return Ok(string_list([])) };
    let table = call.catalog.hypertable(&relation)?;
    if call.catalog.aggregate_in(table.id).is_none() {
        return Err(SqlError::new(
            INVALID_PARAMETER_VALUE,
            format!("relation \"{}\" is not a continuous aggregate", table.name),
        ));
    }
    let mut rows = Vec::new();
    for job in jobs_of(&call, &table) {
        let config = Value::Object(config_of(&job));
        let interval = configured(&ScalarValue::IntervalMonthDayNano(Some(job.schedule.interval)), false)?;
        let mut row = match JobPolicy::of_procedure(&job.procedure) {
            Some(JobPolicy::Refresh) => json!({
                "refresh_interval": interval,
                "refresh_start_offset": config["start_offset"],
                "refresh_end_offset": config["end_offset"],
            }),
            Some(JobPolicy::Compression) => {
                json!({ "compress_interval": interval, "compress_after": config["compress_after"] })
            }
            Some(JobPolicy::Retention) => json!({ "retention_interval": interval, "drop_after": config["drop_after"] }),
            Some(JobPolicy::Reorder | JobPolicy::Compaction | JobPolicy::Tiering) | None => continue,
        };
        row["policy_name"] = job.procedure.as_str().into();
        rows.push(constant(&row.to_string(), &SqlType::Jsonb, &call.environment.format)?.to_string());
    }
    Ok(string_list(rows))
}

impl PolicySet {
    fn read(mut call: CatalogCall) -> Result<Self, SqlError> {
        call.environment.check_may_write(call.name)?;
        let relation = call.text()?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "relation cannot be NULL"))?;
        let (aggregate, may_skip) = (call.catalog.owned_aggregate(&relation)?, call.flag()? == Some(true));
        let (name, materialization) = (aggregate.object.name.clone(), aggregate.materialization);
        let ages = jobs_of(&call, &materialization).iter().flat_map(|job| config_of(job)).collect();
        Ok(Self { call, name, materialization, may_skip, has_skipped: false, ages, commands: Vec::new() })
    }

    /// The policies for which the call has an age.
    fn given(&mut self) -> Result<Vec<(JobPolicy, Config)>, SqlError> {
        let mut given = Vec::new();
        for (policy, keys) in POLICIES {
            let mut config = Config::new();
            for key in keys {
                config.insert((*key).to_owned(), configured(&self.call.any(), is_integer(&self.materialization))?);
            }
            if !config.values().all(Value::is_null) {
                given.push((policy, config));
            }
        }
        Ok(given)
    }

    fn job(&self, policy: JobPolicy) -> Option<Arc<Job>> {
        self.jobs(policy).into_iter().next()
    }

    fn jobs(&self, policy: JobPolicy) -> Vec<Arc<Job>> {
        policy.jobs_on(self.materialization.id, &self.call.catalog)
    }

    /// Checks a configuration and notes its ages. Returns it as it is stored.
    fn checked(&mut self, policy: JobPolicy, config: Config) -> Result<String, SqlError> {
        self.ages.extend(config.clone());
        Ok(PolicyTask::try_new(policy, Arc::clone(&self.materialization), &config.into(), &self.call.catalog)?.config)
    }

    fn skip(&mut self, sqlstate: &str, policy: JobPolicy, reason: &str) -> Result<(), SqlError> {
        let message = format!("{} policy {reason} for \"{}\"", policy.word(), self.name);
        if !self.may_skip {
            return Err(SqlError::new(sqlstate, message));
        }
        self.call.environment.send_notice("NOTICE", format!("{message}, skipping"), None);
        self.has_skipped = true;
        Ok(())
    }

    /// A bucket must be refreshed, compressed and dropped in this order.
    fn check_overlaps(&self) -> Result<(), SqlError> {
        let length = |key: &str| match self.ages.get(key) {
            None => Ok(None),
            Some(Value::Null) => Ok(Some(i64::MAX)),
            Some(age) => {
                PolicyAge::read(key, age, &self.materialization, &self.call.catalog).map(|age| Some(age.length()))
            }
        };
        let policies = match (length("start_offset")?, length("compress_after")?, length("drop_after")?) {
            (Some(refresh), Some(compress), _) if refresh > compress => "refresh and compression",
            (Some(refresh), _, Some(retain)) if refresh > retain => "refresh and retention",
            (_, Some(compress), Some(retain)) if compress >= retain => "compression and retention",
            _ => return Ok(()),
        };
        Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("{policies} policies overlap")))
    }

    /// Applies the commands. Returns whether there were any, and none was skipped.
    async fn finish(self) -> Answer {
        let is_done = !self.commands.is_empty() && !self.has_skipped;
        self.call.catalog.change_all(self.commands).await?;
        Ok(is_done.into())
    }
}

fn jobs_of(call: &CatalogCall, table: &Table) -> Vec<Arc<Job>> {
    call.catalog.jobs().into_iter().filter(|job| job.table == table.id).collect()
}

fn config_of(job: &Job) -> Config {
    serde_json::from_str(&job.config).unwrap_or_default()
}

/// The remaining arguments, which are strings or an array of them.
fn names(call: &mut CatalogCall) -> Vec<String> {
    let mut names = Vec::new();
    for value in call.values.by_ref().filter(|value| !value.is_null()) {
        match &value {
            ScalarValue::List(list) if let Some(texts) = list.value(0).as_string_opt::<i32>() => {
                names.extend(texts.iter().flatten().map(str::to_lowercase));
            }
            name => names.push(name.to_string().to_lowercase()),
        }
    }
    names
}
