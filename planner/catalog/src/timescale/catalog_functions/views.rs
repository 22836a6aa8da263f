//! The views about jobs in `timescaledb_information`, with TimescaleDB's columns (`sql/views.sql`).

use datafusion::scalar::ScalarValue;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::job::{Job, JobError, JobLease};
use meridian_proto::{SqlType, TimeUs};

use super::actions::{check_of, procedure_of};
use super::jobs::{config_value, time_value};
use super::policies::application_name;
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{VirtualRow, count, text};

type Columns = &'static [(&'static str, SqlType)];

const NULL_TEXT: ScalarValue = ScalarValue::Utf8(None);

const JOBS: Columns = &[
    ("job_id", SqlType::Int4),
    ("application_name", SqlType::Text),
    ("schedule_interval", SqlType::Interval),
    ("max_runtime", SqlType::Interval),
    ("max_retries", SqlType::Int4),
    ("retry_period", SqlType::Interval),
    ("proc_schema", SqlType::Text),
    ("proc_name", SqlType::Text),
    ("owner", SqlType::Text),
    ("scheduled", SqlType::Bool),
    ("fixed_schedule", SqlType::Bool),
    ("config", SqlType::Jsonb),
    ("next_start", SqlType::Timestamptz),
    ("initial_start", SqlType::Timestamptz),
    ("hypertable_schema", SqlType::Text),
    ("hypertable_name", SqlType::Text),
    ("check_schema", SqlType::Text),
    ("check_name", SqlType::Text),
];

const JOB_STATS: Columns = &[
    ("hypertable_schema", SqlType::Text),
    ("hypertable_name", SqlType::Text),
    ("job_id", SqlType::Int4),
    ("last_run_started_at", SqlType::Timestamptz),
    ("last_successful_finish", SqlType::Timestamptz),
    ("last_run_status", SqlType::Text),
    ("job_status", SqlType::Text),
    ("last_run_duration", SqlType::Interval),
    ("next_start", SqlType::Timestamptz),
    ("total_runs", SqlType::Int8),
    ("total_successes", SqlType::Int8),
    ("total_failures", SqlType::Int8),
];

const JOB_ERRORS: Columns = &[
    ("job_id", SqlType::Int4),
    ("proc_schema", SqlType::Text),
    ("proc_name", SqlType::Text),
    ("pid", SqlType::Int4),
    ("start_time", SqlType::Timestamptz),
    ("finish_time", SqlType::Timestamptz),
    ("sqlerrcode", SqlType::Text),
    ("err_message", SqlType::Text),
];

const JOB_HISTORY: Columns = &[
    ("id", SqlType::Int8),
    ("job_id", SqlType::Int4),
    ("succeeded", SqlType::Bool),
    ("proc_schema", SqlType::Text),
    ("proc_name", SqlType::Text),
    ("pid", SqlType::Int4),
    ("start_time", SqlType::Timestamptz),
    ("finish_time", SqlType::Timestamptz),
    ("config", SqlType::Jsonb),
    ("sqlerrcode", SqlType::Text),
    ("err_message", SqlType::Text),
];

/// Columns of a view, and the function that computes its rows.
pub(crate) type JobView = (Columns, fn(&StatementCatalog) -> Vec<VirtualRow>);

pub(crate) fn jobs_view() -> JobView {
    (JOBS, |catalog| catalog.jobs().iter().map(|job| job_row(job, catalog)).collect())
}

pub(crate) fn job_stats() -> JobView {
    (JOB_STATS, |catalog| catalog.jobs().iter().map(|job| stats_row(job, catalog)).collect())
}

pub(crate) fn job_errors() -> JobView {
    (JOB_ERRORS, |catalog| own_jobs(catalog).flat_map(|job| error_rows(&job)).collect())
}

pub(crate) fn job_history() -> JobView {
    (JOB_HISTORY, |catalog| own_jobs(catalog).flat_map(|job| history_rows(&job, catalog)).collect())
}

/// The jobs whose owner the statement's role belongs to.
fn own_jobs(catalog: &StatementCatalog) -> impl Iterator<Item = std::sync::Arc<Job>> {
    catalog.jobs().into_iter().filter(|job| catalog.actor.is_member(catalog.owner_of_job(job).0))
}

/// Columns of `timescaledb_experimental.policies`.
pub(crate) fn policy_columns() -> Vec<(&'static str, SqlType)> {
    vec![
        ("relation_name", SqlType::Text),
        ("relation_schema", SqlType::Text),
        ("schedule_interval", SqlType::Interval),
        ("proc_schema", SqlType::Text),
        ("proc_name", SqlType::Text),
        ("config", SqlType::Jsonb),
        ("hypertable_schema", SqlType::Text),
        ("hypertable_name", SqlType::Text),
    ]
}

/// The policies of continuous aggregates.
pub(crate) fn policy_rows(catalog: &StatementCatalog) -> Vec<VirtualRow> {
    let row = |job: std::sync::Arc<Job>| {
        let (view, procedure) = (catalog.aggregate_in(job.table)?.object, procedure_of(&job));
        let [schema, name] = hypertable(&job, catalog);
        Some(vec![
            text(&view.name),
            text(&view.namespace),
            ScalarValue::IntervalMonthDayNano(Some(job.schedule.interval)),
            ScalarValue::Utf8(procedure.schema),
            text(procedure.name),
            config_value(&job, catalog),
            schema,
            name,
        ])
    };
    catalog.jobs().into_iter().filter_map(row).collect()
}

fn id(job: &Job) -> ScalarValue {
    ScalarValue::Int32(i32::try_from(job.id.0).ok())
}

/// Schema and name of the job's hypertable.
fn hypertable(job: &Job, catalog: &StatementCatalog) -> [ScalarValue; 2] {
    catalog.table_of_job(job).map_or([NULL_TEXT, NULL_TEXT], |table| [text(&table.namespace), text(&table.name)])
}

fn job_row(job: &Job, catalog: &StatementCatalog) -> VirtualRow {
    let schedule = &job.schedule;
    let (check_schema, check_name) =
        check_of(job).and_then(|path| QualifiedName::parse(&path).ok()).map(|path| (path.schema, path.name)).unzip();
    let [schema, name] = hypertable(job, catalog);
    vec![
        id(job),
        text(application_name(job)),
        ScalarValue::IntervalMonthDayNano(Some(schedule.interval)),
        ScalarValue::IntervalMonthDayNano(Some(schedule.runtime_max)),
        ScalarValue::Int32(Some(schedule.retries_max)),
        ScalarValue::IntervalMonthDayNano(Some(schedule.retry_period)),
        ScalarValue::Utf8(procedure_of(job).schema),
        text(procedure_of(job).name),
        text(catalog.owner_of_job(job).1),
        ScalarValue::Boolean(Some(job.is_scheduled)),
        ScalarValue::Boolean(Some(schedule.is_fixed)),
        config_value(job, catalog),
        time_value(job.history.next_start),
        time_value(schedule.initial_start),
        schema,
        name,
        ScalarValue::Utf8(check_schema.flatten()),
        ScalarValue::Utf8(check_name),
    ]
}

fn stats_row(job: &Job, catalog: &StatementCatalog) -> VirtualRow {
    let history = &job.history;
    let runs = |lease: JobLease| lease.holds(catalog.view.node(lease.node).map(AsRef::as_ref));
    let status = match history.lease {
        Some(lease) if runs(lease) => "Running",
        _ if !job.is_scheduled => "Paused",
        _ => "Scheduled",
    };
    let last_run = match history.last_finish {
        Some(_) if history.has_succeeded => text("Success"),
        Some(_) => text("Failed"),
        None => NULL_TEXT,
    };
    let duration = history.last_start.zip(history.last_finish).map(|(start, finish)| finish.0 - start.0);
    let duration = duration.filter(|us| *us > 0).map(|us| arrow::datatypes::IntervalMonthDayNano {
        nanoseconds: us.saturating_mul(1000),
        ..meridian_proto::job::no_time()
    });
    let [schema, name] = hypertable(job, catalog);
    vec![
        schema,
        name,
        id(job),
        time_value(history.last_start),
        time_value(history.last_success),
        last_run,
        text(status),
        ScalarValue::IntervalMonthDayNano(duration),
        time_value(history.next_start.filter(|_| job.is_scheduled)),
        count(history.runs),
        count(history.successes),
        count(history.failures),
    ]
}

fn error_rows(job: &Job) -> Vec<VirtualRow> {
    let row = |error: &JobError| {
        vec![
            id(job),
            ScalarValue::Utf8(procedure_of(job).schema),
            text(procedure_of(job).name),
            // Runs have no process of their own.
            ScalarValue::Int32(None),
            time_value(Some(error.start)),
            time_value(Some(error.finish)),
            ScalarValue::Utf8(error.sqlstate.clone()),
            text(&error.message),
        ]
    };
    job.history.errors.iter().map(row).collect()
}

/// The runs that the catalog keeps: the last failed ones, and the last one if it has succeeded.
fn history_rows(job: &Job, catalog: &StatementCatalog) -> Vec<VirtualRow> {
    /// A run's id is the millisecond of its start, followed by this many values for the job's id.
    const JOB_IDS: i64 = 1_000_000;
    let row = |start: TimeUs, finish: TimeUs, error: Option<&JobError>| {
        vec![
            (start.0 / 1000).saturating_mul(JOB_IDS).saturating_add(i64::from(job.id.0) % JOB_IDS).into(),
            id(job),
            error.is_none().into(),
            ScalarValue::Utf8(procedure_of(job).schema),
            text(procedure_of(job).name),
            ScalarValue::Int32(None),
            time_value(Some(start)),
            time_value(Some(finish)),
            config_value(job, catalog),
            ScalarValue::Utf8(error.and_then(|error| error.sqlstate.clone())),
            ScalarValue::Utf8(error.map(|error| error.message.clone())),
        ]
    };
    let history = &job.history;
    let success =
        history.last_start.zip(history.last_finish).filter(|_| history.has_succeeded && history.lease.is_none());
    let failures = history.errors.iter().map(|error| row(error.start, error.finish, Some(error)));
    failures.chain(success.map(|(start, finish)| row(start, finish, None))).collect()
}
