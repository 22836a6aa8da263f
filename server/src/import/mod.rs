//! `meridian import`: copies a PostgreSQL or TimescaleDB database, as a client of both ends. The source is only read,
//! at one snapshot. A run that is interrupted goes on where it stopped.
//!
//! Modules in order; each uses only those before it.

pub mod connection;
mod plan;
mod ledger;
mod schema;
mod sums;
mod rows;
mod aggregates;

use clap::Args;
use tokio_postgres::Client;

use crate::cli::print_line;
use crate::failure::Failure;
use connection::{Server, Tried, first_row, literal};
use ledger::{Entry, Ledger};
use plan::{Choice, Plan, Step};
use rows::Lane;
use schema::Refused;

pub const EXAMPLES: &str = "\
The same command resumes an import that was interrupted.

Examples:
  meridian import --from postgresql://postgres@old.example.com/metrics --dry-run
  meridian import --from postgresql://postgres@old.example.com/metrics --to postgresql://meridian@10.0.0.1:5433/meridian";

/// Compiling the catalog queries would take far longer than running them.
const BEGIN_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET jit = off";
const SOURCE_NAME: &str =
    "SELECT format('database %I (OID %s)', datname, oid) FROM pg_database WHERE datname = current_database()";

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
    choice: Choice,
    /// Pieces that are copied at a time, each with a connection to both ends
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    jobs: u16,
    /// Stop after the rows, so that a later run can catch up with a source that is still written to
    #[arg(long)]
    no_finish: bool,
    /// Print the statements and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub fn run(args: ImportArgs) -> Result<(), Failure> {
    let runtime = tokio::runtime::Runtime::new();
    runtime.map_err(|error| Failure::failed(format!("could not start: {error}")))?.block_on(import(args))
}

async fn import(args: ImportArgs) -> Result<(), Failure> {
    let (from, to) = (Server::parse("--from", &args.from)?, Server::parse("--to", &args.to)?);
    let source = connect_source(&from).await?;
    let plan = Plan::read(&source, &args.choice).await?;
    if args.dry_run {
        return print_script(&plan);
    }
    let source_name = first_row(&source, SOURCE_NAME).await.tried("read the source's name")?.concat();
    let lanes = open_lanes(source, &from, &to, args.jobs).await?;
    let target = &lanes[0].target;
    let ledger = Ledger::open(target, &source_name, &plan.tables).await?;
    let verb = if ledger.has(&Entry::Source) { "Resuming" } else { "Beginning" };
    print_line(&format!("{verb} the import of {source_name}."))?;
    plan.notes.iter().try_for_each(|note| print_line(&format!("note: {note}")))?;

    let postponed = schema::apply(target, &ledger, &plan.before_rows).await?;
    if ledger.has(&Entry::Rows) {
        print_line("An earlier run has copied and checked the rows. Later changes of the source are not copied.")?;
    } else {
        rows::transfer(&lanes, &ledger, &plan.tables).await?;
    }
    if args.no_finish {
        return print_line("Run the command without --no-finish to catch up, and to add keys, views and policies.");
    }
    finish(&lanes[0], &ledger, &plan, postponed).await
}

/// Adds everything that comes after the rows.
async fn finish(lane: &Lane, ledger: &Ledger, plan: &Plan, postponed: Vec<Refused<'_>>) -> Result<(), Failure> {
    if !ledger.has(&Entry::Rows) {
        lane.target.batch_execute(&Entry::Rows.insert("")).await.tried("record the progress")?;
    }
    let steps = postponed.iter().map(|refused| refused.step).chain(&plan.after_rows);
    let mut refused = schema::apply(&lane.target, ledger, steps).await?;
    for aggregate in plan.aggregates.iter().filter(|aggregate| !ledger.has(&Entry::Aggregate(aggregate.name.clone()))) {
        let name = &aggregate.name;
        if let Some(copied) = aggregates::fill(lane, aggregate).await.tried(&format!("fill {name}"))? {
            print_line(&format!("Refreshed {name}, and copied {copied} rows of its oldest buckets."))?;
        }
    }
    refused.extend(schema::apply(&lane.target, ledger, &plan.jobs).await?);
    for Refused { step, reason } in &refused {
        print_line(&format!("\n-- refused: {reason}\n{};", step.statement))?;
    }
    ledger.close(&lane.target).await?;
    match refused.len() {
        0 => print_line("The import is finished."),
        count => Err(Failure::failed(format!("the import is finished except for the refused statements: {count}"))),
    }
}

async fn connect_source(from: &Server) -> Result<Client, Failure> {
    let source = from.connect().await.tried("connect to the source")?;
    source.batch_execute(BEGIN_SNAPSHOT).await.tried("take a snapshot of the source")?;
    Ok(source)
}

async fn connect_target(to: &Server) -> Result<Client, Failure> {
    let target = to.connect().await.tried("connect to the target")?;
    let version = first_row(&target, "SELECT version()").await.tried("read the target's version")?.concat();
    if !version.contains("Meridian") {
        return Err(Failure::usage(format!("--to names no Meridian, but {version}")));
    }
    Ok(target)
}

async fn open_lanes(source: Client, from: &Server, to: &Server, count: u16) -> Result<Vec<Lane>, Failure> {
    let what = "share the source's snapshot";
    let snapshot = first_row(&source, "SELECT pg_export_snapshot()").await.tried(what)?.concat();
    let mut lanes = vec![Lane { source, target: connect_target(to).await? }];
    for _ in 1..count {
        let source = connect_source(from).await?;
        source.batch_execute(&format!("SET TRANSACTION SNAPSHOT {}", literal(&snapshot))).await.tried(what)?;
        lanes.push(Lane { source, target: connect_target(to).await? });
    }
    Ok(lanes)
}

fn print_script(plan: &Plan) -> Result<(), Failure> {
    let print = |steps: &[Step]| steps.iter().try_for_each(|step| print_line(&format!("{};", step.statement)));
    // A line break in a name would end the comment.
    plan.notes.iter().try_for_each(|note| print_line(&format!("-- {}", note.replace(['\n', '\r'], " "))))?;
    print(&plan.before_rows)?;
    print_line("-- The rows are copied here.")?;
    print(&plan.after_rows)?;
    plan.aggregates.iter().try_for_each(|aggregate| print_line(&format!("{};", aggregates::refresh(aggregate))))?;
    print(&plan.jobs)
}
