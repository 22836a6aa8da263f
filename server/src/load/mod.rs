//! `meridian load`: infers a table from files, creates it, and sends each file by COPY.
//!
//! Modules in order; each uses only those before it.

mod arguments;
mod sources;
mod violations;
mod target;
mod early_copy;

use std::error::Error;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_planner::SqlError;
use meridian_planner_files::load::{InputFile, LoadFile, LoadOptions, TablePlan, TargetColumn};
use meridian_planner_files::path_keys::PathKey;
use tokio::sync::oneshot;
use tokio_postgres::Client;

use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, SqlEndpoint, literal};
use crate::import::progress;
use crate::output::print_line;
pub use arguments::LoadArgs;
use early_copy::EarlyCopy;
use sources::{EqualFiles, FileGroup, common_keys};
use target::{TargetTable, describe};

pub const EXAMPLES: &str = "\
Each file loads whole or not at all. The same command resumes, and skips the files that are loaded.

Examples:
  meridian load readings.csv --dry-run
  meridian load trips/*.parquet --table trips
  meridian load exports/pumps";

const PROGRESS_INTERVAL: Duration = Duration::from_millis(300);

pub fn run(args: &LoadArgs) -> Result<(), CommandFailure> {
    let runtime = tokio::runtime::Runtime::new();
    runtime.map_err(|error| CommandFailure::failed(format!("could not start: {error}")))?.block_on(load(args))
}

async fn load(args: &LoadArgs) -> Result<(), CommandFailure> {
    let options = args.options();
    let client = if args.dry_run { None } else { Some(connect(&args.to, &options).await?) };
    let groups = FileGroup::of_arguments(&args.files, args.table.as_deref())?;
    let common_keys = common_keys(&args.files);
    let mut equal_files = EqualFiles::default();
    for FileGroup { table, paths } in groups {
        let mut inputs = Vec::new();
        for path in &paths {
            let mut input = InputFile::open(path, path.display().to_string(), Arc::default()).map_err(failed)?;
            if !args.no_path_keys {
                input.keys = PathKey::of_path(&input.name);
                input.common_keys.clone_from(&common_keys);
            }
            equal_files.identify(&table, path, &mut input);
            inputs.push(input);
        }
        match &client {
            Some(client) => load_table(client, &table, inputs, args.again, &options).await?,
            None => drop(plan(&table, inputs, Vec::new(), None, &options).await?),
        }
    }
    Ok(())
}

async fn connect(url: &str, options: &LoadOptions) -> Result<Client, CommandFailure> {
    let server = SqlEndpoint::parse("--to", url)?.named("meridian load").or_password(std::env::var("PGPASSWORD").ok());
    let connected = server.connect().await;
    let is_unreachable =
        connected.as_ref().is_err_and(|error| error.source().is_some_and(<dyn Error>::is::<std::io::Error>));
    let client = connected.tried(if is_unreachable {
        "connect (is `meridian start` running? --to names another node)"
    } else {
        "log in (--to names the user, and PGPASSWORD has the password)"
    })?;
    let zone = literal(options.format.time_zone.name());
    let settings = format!("RESET search_path; RESET row_security; SET datestyle = 'ISO, MDY'; SET timezone = {zone}");
    client.batch_execute(&settings).await.tried("set the time zone")?;
    Ok(client)
}

async fn load_table(
    client: &Client,
    table: &str,
    inputs: Vec<InputFile>,
    repeats: bool,
    options: &LoadOptions,
) -> Result<(), CommandFailure> {
    let mut target = TargetTable::open(client, table).await?;
    if target.ledger.is_none() {
        comment("the role lacks CREATE or SELECT, so a second run will load these files again")?;
    }
    let mut seen = target.loaded.clone();
    let (due, loaded): (Vec<_>, Vec<_>) =
        inputs.into_iter().partition(|input| seen.insert(input.identity.clone()) || repeats);
    for input in &loaded {
        comment(&format!("{}: skipped, since {table} has a file with the same contents (--again)", input.name))?;
    }
    let early = target.columns.is_none().then(|| EarlyCopy::guess(table, &due, options)).flatten();
    let planning = plan(table, due, loaded, target.columns.clone(), options);
    let plan = match early {
        None => planning.await?,
        Some(early) => match plan_beside(&early, &target, table, planning, options)? {
            (plan, Some(row_count)) => {
                let input = &plan.copies[0].file.input;
                target.commit(input).await?;
                return report(input, row_count, table);
            }
            (plan, None) => target.roll_back().await.map(|()| plan)?,
        },
    };
    let mut create = target.columns.is_none().then(|| plan.create_table(table));
    for copy in &plan.copies {
        let (input, create) = (&copy.file.input, create.take().unwrap_or_default());
        let row_count = with_progress("loading", gauge(input), target.load(&create, copy, options)).await?;
        target.loaded.insert(input.identity.clone());
        report(input, row_count, table)?;
    }
    Ok(())
}

/// Plans a load while its file is sent. Also returns the number of rows, if their transaction may be committed.
fn plan_beside(
    early: &EarlyCopy,
    target: &TargetTable<'_>,
    table: &str,
    planning: impl Future<Output = Result<TablePlan, CommandFailure>>,
    options: &LoadOptions,
) -> Result<(TablePlan, Option<u64>), CommandFailure> {
    let runtime = tokio::runtime::Handle::current();
    // Each of the two blocks its thread.
    tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            let sending = scope.spawn(|| runtime.block_on(early.send(target, options)));
            let plan = runtime.block_on(planning);
            let is_right = early.confirm(plan.as_ref().ok(), table, options);
            let join = || sending.join().unwrap_or_else(|panic| resume_unwind(panic));
            let row_count = match is_right {
                true => runtime.block_on(with_progress("loading", gauge(&early.copy.file.input), async { join() })),
                false => join().and(None),
            };
            plan.map(|plan| (plan, row_count))
        })
    })
}

fn report(input: &InputFile, row_count: u64, table: &str) -> Result<(), CommandFailure> {
    comment(&format!("{}: {row_count} rows loaded into {table}", input.name))
}

/// Reads the files, and prints what was chosen.
async fn plan(
    table: &str,
    inputs: Vec<InputFile>,
    loaded: Vec<InputFile>,
    existing: Option<Vec<TargetColumn>>,
    options: &LoadOptions,
) -> Result<TablePlan, CommandFailure> {
    let mut files = Vec::new();
    for input in inputs {
        let file = read(input, options).await.map_err(failed)?;
        comment(&format!("{}: {}, {} rows", file.input.name, file.description(), file.row_count))?;
        files.push(file);
    }
    // A load that resumes must read its files as an uninterrupted one does.
    let (is_ambiguous, mut earlier) = (files.iter().any(LoadFile::is_ambiguous), Vec::new());
    for input in loaded.into_iter().filter(|_| is_ambiguous) {
        earlier.extend(read(input, options).await.ok());
    }
    let is_new = existing.is_none();
    let plan = TablePlan::try_new(files, &earlier, existing, options).map_err(failed)?;
    plan.notes.iter().try_for_each(|note| comment(note))?;
    if is_new {
        print_line(&plan.create_table(table))?;
    } else if !options.types.is_empty() || options.time_column.is_some() || options.is_plain {
        comment(&format!("{table} exists, and keeps its types and its time column"))?;
    }
    Ok(plan)
}

async fn read(input: InputFile, options: &LoadOptions) -> Result<LoadFile, SqlError> {
    with_progress("reading", gauge(&input), async { LoadFile::read(input, options, Arc::new(|_| Ok(()))) }).await
}

fn gauge(input: &InputFile) -> (Arc<AtomicU64>, u64) {
    (Arc::clone(&input.position), input.size_bytes)
}

/// The work blocks its thread, so another task reports it. Short work prints nothing.
async fn with_progress<T>(
    verb: &'static str,
    (position, size): (Arc<AtomicU64>, u64),
    work: impl Future<Output = T>,
) -> T {
    let (done, mut ended) = oneshot::channel::<()>();
    let runtime = tokio::runtime::Handle::current();
    let reporter = tokio::task::spawn_blocking(move || {
        runtime.block_on(async {
            let mut is_running = async || tokio::time::timeout(PROGRESS_INTERVAL, &mut ended).await.is_err();
            if is_running().await {
                progress::shown(verb, size, "bytes", async |bar| {
                    while is_running().await {
                        bar.set_position(position.load(Ordering::Relaxed));
                    }
                    bar.set_position(position.load(Ordering::Relaxed));
                })
                .await;
            }
        });
    });
    let result = work.await;
    drop(done);
    // The bar must be gone before the next line is printed.
    let _ = reporter.await;
    result
}

/// The output is a SQL script, whatever the names of files and columns contain.
fn comment(text: &str) -> Result<(), CommandFailure> {
    print_line(&format!("-- {}", text.replace(char::is_control, " ")))
}

fn failed(error: SqlError) -> CommandFailure {
    CommandFailure::failed(describe(error))
}
