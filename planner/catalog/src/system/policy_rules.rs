//! Policies in dumps. pg_dump knows no policies, but it copies the text of a table's rules, and restores them after the
//! rows. So a policy appears in `pg_rewrite` as a rule whose text adds the policy. So does an `integer_now` function.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::REFRESH_POLICY;
use meridian_planner_syntax::routines::literal as quoted;
use meridian_proto::TimeUs;
use meridian_proto::catalog::Table;
use meridian_proto::job::Job;

use crate::continuous::literal;
use crate::statement_catalog::StatementCatalog;

/// A policy's rule has this OID plus the job's id. The catalog's own OIDs stay far below.
const POLICY_OIDS: u32 = 0x7000_0000;

pub(super) struct PolicyDumpRule {
    pub oid: u32,
    pub table: Arc<Table>,
    /// `None` for the `integer_now` function, whose rule has the table's OID.
    pub job: Option<Arc<Job>>,
}

impl PolicyDumpRule {
    pub(super) fn name(&self) -> &str {
        self.job.as_ref().map_or("integer_now", |job| job.procedure.as_str())
    }
}

pub(super) fn all(catalog: &StatementCatalog) -> Vec<PolicyDumpRule> {
    if !catalog.settings().is_on("meridian.show_table_options") {
        return Vec::new();
    }
    let of_job = |job: Arc<Job>| {
        Some(PolicyDumpRule { oid: POLICY_OIDS + job.id.0, table: catalog.table(job.table)?, job: Some(job) })
    };
    let with_clock = catalog.tables().into_iter().filter(|table| catalog.integer_now_of(table).is_some());
    let clocks = with_clock.map(|table| PolicyDumpRule { oid: table.id.0, table, job: None });
    clocks.chain(catalog.jobs().into_iter().filter_map(of_job)).collect()
}

/// The statement that restores the rule with this OID.
pub(super) fn definition(catalog: &StatementCatalog, oid: Option<u32>) -> Result<Option<String>, SqlError> {
    let Some(PolicyDumpRule { table, job, .. }) = all(catalog).into_iter().find(|rule| Some(rule.oid) == oid) else {
        return Ok(None);
    };
    let path = quoted(&format!("{}.{}", quote_identifier(&table.namespace), quote_identifier(&table.name)));
    let Some(job) = job else {
        let function = catalog.integer_now_of(&table);
        return Ok(function.map(|name| format!("SELECT set_integer_now_func({path}, {}, true);", quoted(&name))));
    };
    let body = adding(&job, &path)?;
    let mut tag = "$policy$".to_owned();
    while body.contains(&tag) {
        tag.insert(1, '_');
    }
    Ok(Some(format!("DO {tag}\n{body}\n{tag};")))
}

/// A block that adds a job. The first run waits for an interval or the next slot, so it does not disturb the restore.
fn adding(job: &Job, path: &str) -> Result<String, SqlError> {
    let Job { schedule, is_scheduled, .. } = job;
    let interval = |interval| literal(&ScalarValue::IntervalMonthDayNano(Some(interval)));
    let (every, runtime, retry) =
        (interval(schedule.interval)?, interval(schedule.runtime_max)?, interval(schedule.retry_period)?);
    let first = literal(&ScalarValue::TimestampMicrosecond(schedule.initial_start.map(|at| at.0), Some("UTC".into())))?;
    let zone = schedule.time_zone.as_deref().map_or_else(|| "NULL".to_owned(), quoted);
    let named = job.name.as_deref().map(|name| format!(", job_name => {}", quoted(name))).unwrap_or_default();
    let next = match job.history.next_start {
        Some(TimeUs::INFINITY) => "'infinity'".to_owned(),
        _ if schedule.is_fixed => "NULL".to_owned(),
        _ => format!("now() + {every}"),
    };
    let key = if job.procedure == REFRESH_POLICY { "mat_hypertable_id" } else { "hypertable_id" };
    let (procedure, config) = (quoted(&job.procedure), quoted(&job.config));
    let (is_fixed, retries) = (schedule.is_fixed, schedule.retries_max);
    Ok(format!(
        "DECLARE job integer := add_job({procedure}, {every}, fixed_schedule => false{named},
    config => {config}::jsonb || jsonb_build_object('{key}', {path}::text));
BEGIN
    PERFORM alter_job(job, scheduled => {is_scheduled}, fixed_schedule => {is_fixed}, timezone => {zone},
        initial_start => {first}, next_start => {next},
        max_runtime => {runtime}, max_retries => {retries}, retry_period => {retry});
END"
    ))
}
