//! `meridian load`: infers a table from files, creates it, and sends each file by COPY.
//!
//! Modules in order; each uses only those before it.

mod kept_flags;
mod arguments;
mod report;
mod sources;
mod digests;
mod ledger;
mod violations;
mod target;
mod early_copy;
mod staging;
mod known_rows;
mod other_lists;
mod table_load;
mod points;

use std::collections::BTreeSet;
use std::error::Error;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::sync::Arc;

use meridian_planner_files::load::{InputFile, LoadOptions};
use meridian_planner_files::path_keys::PathKey;
use tokio_postgres::Client;

use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, SqlEndpoint, literal};
pub use arguments::LoadArgs;
use points::load_points;
use sources::{EqualFiles, FileGroup, common_keys};
use table_load::{load_table, print_table};
use target::failed;

pub const EXAMPLES: &str = "\
Each file loads whole or not at all. The same command resumes, and loads only new files and new rows.

Examples:
  meridian load readings.csv --dry-run
  meridian load trips/*.parquet --table trips
  meridian load exports/pumps
  unzip -p meters.zip | meridian load - --table meters";

/// The most locks that a load takes for one table. Two loads of different files rarely share one of so many.
const LOCKS_PER_TABLE: u64 = 256;

pub fn run(args: &LoadArgs) -> Result<(), CommandFailure> {
    let runtime = tokio::runtime::Runtime::new();
    runtime.map_err(|error| CommandFailure::failed(format!("could not start: {error}")))?.block_on(load(args))
}

async fn load(args: &LoadArgs) -> Result<(), CommandFailure> {
    let options = args.options();
    let client = if args.dry_run { None } else { Some(connect(&args.to, &options).await?) };
    let groups = FileGroup::of_arguments(&args.files, args.table.as_deref())?;
    if let Some(client) = &client {
        lock_files(client, &groups).await?;
    }

    let common_keys = common_keys(&args.files);
    for FileGroup { table, paths } in groups {
        let inputs = open_files(&paths, args, &common_keys)?;
        let (points, inputs): (Vec<_>, Vec<_>) =
            inputs.into_iter().partition(|input| input.has_line_protocol(&options));
        for input in points {
            load_points(client.as_ref(), input, args, &options).await?;
        }
        if let Some(pipe) = inputs.iter().find(|input| input.is_pipe() && args.table.is_none()) {
            return Err(CommandFailure::usage(format!("{} is a pipe: name its table with --table", pipe.name)));
        }
        match &client {
            _ if inputs.is_empty() => {}
            Some(client) => load_table(client, &table, inputs, args).await?,
            None => print_table(&table, inputs, &options).await?,
        }
    }
    Ok(())
}

fn open_files(paths: &[PathBuf], args: &LoadArgs, common_keys: &[PathKey]) -> Result<Vec<InputFile>, CommandFailure> {
    let mut equal_files = EqualFiles::default();
    let mut inputs = Vec::new();
    for path in paths {
        let mut input = InputFile::open(path, path.display().to_string(), Arc::default()).map_err(failed)?;
        if !args.no_path_keys {
            input.keys = PathKey::of_path(&input.name);
            common_keys.clone_into(&mut input.common_keys);
        }
        equal_files.identify(path, &mut input);
        inputs.push(input);
    }
    Ok(inputs)
}

/// Two runs of a schedule that overlap would both load the new rows of a growing file. Their arguments can differ, as
/// after a shell's `*`. All runs take the locks in one order, and keep them until their session ends.
async fn lock_files(client: &Client, groups: &[FileGroup]) -> Result<(), CommandFailure> {
    let mut names = BTreeSet::new();
    for FileGroup { table, paths } in groups {
        // All spellings of a table, such as `"t"` and `PUBLIC.T`, must give the same lock.
        let table = table.rsplit('.').next().unwrap_or_default().trim_matches('"').to_lowercase();
        for path in paths {
            let mut hasher = DefaultHasher::new();
            path.canonicalize().as_ref().unwrap_or(path).hash(&mut hasher);
            names.insert(format!("meridian load {table} {}", hasher.finish() % LOCKS_PER_TABLE));
        }
    }

    let lock = |name: &String| format!("SELECT pg_advisory_lock(hashtextextended({}, 0));", literal(name));
    let script: String = names.iter().map(lock).collect();
    client.batch_execute(&script).await.tried("wait for an earlier load of these files")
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
