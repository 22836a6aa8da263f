//! `meridian import`: copies a PostgreSQL or TimescaleDB database, as a client of both ends. The source is only read,
//! at one snapshot. A run that is interrupted goes on where it stopped.
//!
//! Modules in order; each uses only those before it.

pub mod connection;
mod source;
pub mod progress;
mod plan;
mod ledger;
mod schema;
mod access;
mod settings;
mod sums;
mod rows;
mod aggregates;

use std::fmt::Display;

use clap::Args;
use tokio_postgres::Client;

use crate::failure::CommandFailure;
use crate::output::print_line;
use connection::{FailureContext, SqlEndpoint, first_row};
use ledger::{ImportLedger, LedgerKey};
use plan::{ImportOwner, ImportPlan, ImportSelection, ImportStep};
use rows::CopyLane;
use schema::RejectedStep;
use source::{ImportSource, release};

pub const EXAMPLES: &str = "\
The same command resumes an import that was interrupted.

Examples:
  meridian import --from postgresql://postgres@old.example.com/metrics --dry-run
  meridian import --from postgresql://postgres@old.example.com/metrics --to postgresql://meridian@10.0.0.1:5433/meridian";

const SOURCE_NAME: &str =
    "SELECT format('database %I (OID %s)', datname, oid) FROM pg_database WHERE datname = current_database()";
/// The import must be able to write after it has copied the source's settings.
const TARGET_SETTINGS: &str =
    "SET default_transaction_read_only = off; SET default_transaction_isolation = 'read committed'";
/// A materialized view is computed as a session of the database would compute it, for example in its time zone.
const REFRESH_SETTINGS: &str =
    "RESET timezone; RESET datestyle; RESET intervalstyle; RESET search_path; RESET row_security";

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The PostgreSQL or TimescaleDB database to read
    #[arg(long, value_name = "URL", env = "MERIDIAN_FROM", hide_env_values = true)]
    from: String,
    /// An access node
    #[arg(
        long,
        value_name = "URL",
        env = "MERIDIAN_TO",
        hide_env_values = true,
        default_value = "postgresql://meridian@127.0.0.1:5433/meridian"
    )]
    to: String,
    #[command(flatten)]
    choice: ImportSelection,
    /// Ranges of rows that are copied at a time, each with a connection to both ends
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    jobs: u16,
    /// Stop after the rows, so that a later run can catch up with a source that is still written to
    #[arg(long)]
    no_finish: bool,
    /// Read a source with this version of TimescaleDB 2, which is newer than the import knows
    #[arg(long, value_name = "VERSION")]
    trust_version: Option<String>,
    /// Print the statements and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub fn run(args: ImportArgs) -> Result<(), CommandFailure> {
    let runtime = tokio::runtime::Runtime::new();
    runtime.map_err(|error| CommandFailure::failed(format!("could not start: {error}")))?.block_on(import(args))
}

async fn import(args: ImportArgs) -> Result<(), CommandFailure> {
    let (from, to) = (SqlEndpoint::parse("--from", &args.from)?, SqlEndpoint::parse("--to", &args.to)?);
    let count = if args.dry_run { 1 } else { args.jobs };
    let (source, readers) = ImportSource::open(&from, count, args.trust_version.as_deref()).await?;
    source.giving_way(Box::pin(read_and_copy(&args, &source, readers, &to))).await
}

async fn read_and_copy(
    args: &ImportArgs,
    source: &ImportSource,
    readers: Vec<Client>,
    to: &SqlEndpoint,
) -> Result<(), CommandFailure> {
    let database = if args.dry_run { to.database().to_owned() } else { read_database(to).await? };
    let plan = ImportPlan::read(&readers[0], source.has_timescaledb, &args.choice, &database).await?;
    release(&readers[0]).await?;
    if args.dry_run {
        return print_script(&plan);
    }
    let mut source_name = first_row(&readers[0], SOURCE_NAME).await.tried("read the source's name")?.concat();
    let mut lanes = Vec::new();
    for source in readers {
        lanes.push(CopyLane { source, target: connect_target(to).await? });
    }
    let target = &lanes[0].target;
    if let (Some(_), [aggregate]) = (&args.choice.aggregate, plan.aggregates.as_slice()) {
        aggregates::check_takes_rows(target, aggregate).await?;
        source_name = format!("{} in {source_name}", aggregate.name);
    }
    access::check(target, &plan).await?;
    let ledger = ImportLedger::open(target, &source_name, &plan.tables).await?;
    let verb = if ledger.has(&LedgerKey::Source) { "Resuming" } else { "Beginning" };
    print_line(&format!("{verb} the import of {source_name}."))?;
    plan.notes.iter().try_for_each(|note| print_line(&format!("note: {note}")))?;

    access::close(target, &ledger, &plan).await?;
    settings::apply(target, &plan.settings).await?;
    let postponed = schema::apply(target, &ledger, &plan.before_rows).await?;
    if ledger.has(&LedgerKey::Rows) {
        print_line("An earlier run has copied and checked the rows. Later changes of the source are not copied.")?;
    } else if !plan.tables.is_empty() {
        rows::transfer(source, &lanes, &ledger, &plan.tables).await?;
    }
    if args.no_finish {
        return print_line("Run the command without --no-finish to catch up, and to add keys, views and policies.");
    }
    finish(source, to, &lanes, &ledger, &plan, postponed).await
}

/// Adds everything that comes after the rows.
async fn finish(
    source: &ImportSource,
    to: &SqlEndpoint,
    lanes: &[CopyLane],
    ledger: &ImportLedger,
    plan: &ImportPlan,
    postponed: Vec<RejectedStep<'_>>,
) -> Result<(), CommandFailure> {
    let target = &lanes[0].target;
    if !ledger.has(&LedgerKey::Rows) {
        target.batch_execute(&LedgerKey::Rows.insert("")).await.tried("record the progress")?;
    }
    let steps = postponed.iter().map(|rejected| rejected.step).chain(&plan.after_rows);
    let mut rejected = schema::apply(target, ledger, steps).await?;
    access::hand_over(target, plan, &rejected).await?;
    let lacks = aggregates::fill(source, lanes, ledger, &plan.aggregates).await?;
    if !plan.refreshes.is_empty() {
        // Only a new session has the settings that this run has copied.
        let session = connect_target(to).await?;
        session.batch_execute(REFRESH_SETTINGS).await.tried("take the settings of the database")?;
        rejected.extend(schema::apply(&session, ledger, &plan.refreshes).await?);
    }
    rejected.extend(schema::apply(target, ledger, &plan.jobs).await?);
    for RejectedStep { step, reason } in &rejected {
        print_line(&format!("\n-- rejected: {reason}\n{};", step.script()))?;
        print_statements(&step.handover)?;
    }
    lacks.iter().try_for_each(|lack| print_line(&format!("incomplete: {lack}")))?;
    if !plan.paused_jobs.is_empty() {
        print_line(&format!(
            "These jobs are paused, as in the source: {}. Start all paused jobs with\n  \
             SELECT alter_job(job_id, scheduled => true) FROM timescaledb_information.jobs WHERE NOT scheduled;",
            plan.paused_jobs.join(", ")
        ))?;
    }
    ledger.close(target).await?;
    match (rejected.len(), lacks.len()) {
        (0, 0) => print_line("The import is finished."),
        (statements, aggregates) => Err(CommandFailure::failed(format!(
            "the import is finished except for the rejected statements: {statements}, \
             and the incomplete aggregates: {aggregates}"
        ))),
    }
}

async fn connect_target(to: &SqlEndpoint) -> Result<Client, CommandFailure> {
    let target = to.connect().await.tried("connect to the target")?;
    let version = first_row(&target, "SELECT version()").await.tried("read the target's version")?.concat();
    if !version.contains("Meridian") {
        return Err(CommandFailure::usage(format!("--to names no Meridian, but {version}")));
    }
    target.batch_execute(TARGET_SETTINGS).await.tried("prepare a session of the target")?;
    Ok(target)
}

/// A pooler may give the target's database another name in the URL.
async fn read_database(to: &SqlEndpoint) -> Result<String, CommandFailure> {
    let target = connect_target(to).await?;
    Ok(first_row(&target, "SELECT current_database()").await.tried("read the target's name")?.concat())
}

fn print_script(plan: &ImportPlan) -> Result<(), CommandFailure> {
    let print = |steps: &[ImportStep]| print_statements(steps.iter().map(ImportStep::script));
    // A line break in a name would end the comment.
    plan.notes.iter().try_for_each(|note| print_line(&format!("-- {}", note.replace(['\n', '\r'], " "))))?;
    print_statements(plan.owners.iter().map(ImportOwner::creation))?;
    print_statements(&plan.settings)?;
    print(&plan.before_rows)?;
    print_statements(plan.closings.iter().map(|closing| &closing.statement))?;
    print_line("-- The rows are copied here.")?;
    print(&plan.after_rows)?;
    print_statements(&plan.container_grants)?;
    print_statements(plan.before_rows.iter().chain(&plan.after_rows).flat_map(|step| &step.handover))?;
    print_line("-- The rows of continuous aggregates are copied here.")?;
    print(&plan.refreshes)?;
    print(&plan.jobs)
}

fn print_statements(statements: impl IntoIterator<Item = impl Display>) -> Result<(), CommandFailure> {
    statements.into_iter().try_for_each(|statement| print_line(&format!("{statement};")))
}
