//! `meridian demo`: runs a cluster of six processes on loopback, loads real data while a data node is killed, shows
//! six queries, brings the node back, and removes everything.
//!
//! `data` has the data sets, `processes` runs the nodes, `load` fills the tables, and `queries` shows results.
//! `leftovers` removes the files of an earlier demo that was killed.

mod data;
mod leftovers;
mod processes;
mod load;
mod queries;

use std::time::{Duration, Instant};

use clap::Args;

use crate::failure::CommandFailure;
use crate::output::print_line;
use crate::signals::StopSignals;
pub use data::console_files;
use processes::DemoCluster;

/// Longest wait for the killed node to catch up.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct DemoArgs {
    /// End after the queries instead of staying up until Ctrl-C
    #[arg(long)]
    exit: bool,
}

/// How the demo ended.
enum DemoExit {
    Done,
    /// Ctrl-C or SIGTERM.
    Stopped,
}

pub fn run(args: DemoArgs) -> Result<(), CommandFailure> {
    // One thread: the nodes are killed when the thread that started them ends, and this one lasts until the end.
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandFailure::failed(format!("could not start: {error}")))?
        .block_on(run_until_stopped(args.exit))
}

async fn run_until_stopped(exit: bool) -> Result<(), CommandFailure> {
    let mut stop = StopSignals::listen()?;
    let temporary = std::env::temp_dir();
    for path in leftovers::remove(&temporary) {
        print_line(&format!("Removed {}, left behind by a demo that was killed.", path.display()))?;
    }
    let unusable = |error| CommandFailure::path("create a directory in", &temporary, &error);
    let directory =
        tempfile::Builder::new().prefix(leftovers::DIRECTORY_PREFIX).tempdir_in(&temporary).map_err(unusable)?;
    let _lives = leftovers::hold(directory.path()).map_err(unusable)?;
    let mut cluster = DemoCluster::new(directory.path().to_owned());
    let result = tokio::select! {
        result = show(&mut cluster, exit) => result,
        () = stop.next() => Ok(DemoExit::Stopped),
    };
    if let Ok(DemoExit::Stopped) = result {
        // The terminal may be gone, and the nodes must still be stopped.
        _ = print_line("\nstopping ...");
    }
    let result = result.map_err(|failure| cluster.explain(failure));
    cluster.stop().await;
    directory
        .close()
        .map_err(|error| CommandFailure::failed(format!("could not remove the temporary directory: {error}")))?;
    result.map(|_| ())
}

/// Runs the visible part of the demo.
async fn show(cluster: &mut DemoCluster, exit: bool) -> Result<DemoExit, CommandFailure> {
    let started = Instant::now();
    if let Some(notice) = crate::version::BUILD_NOTICE {
        print_line(notice)?;
    }
    print_line(&format!(
        "Starting 3 access nodes and 3 data nodes in {}, with two replicas of each chunk",
        cluster.directory().display()
    ))?;
    cluster.start().await?;
    print_line(&format!("The cluster is ready after {:.1} s.\n", started.elapsed().as_secs_f64()))?;

    let address = cluster.sql_address();
    let client = connect(&address).await?;
    load::load(&client, cluster).await?;
    for (number, query) in queries::QUERIES.iter().enumerate() {
        print_line(&format!("\n{}. {}\n", number + 1, query.title))?;
        queries::run(&client, query).await?;
    }
    repair(&client, cluster).await?;
    if exit {
        return Ok(DemoExit::Done);
    }
    let (host, port) = address.rsplit_once(':').unwrap_or((&address, "5433"));
    print_line(&format!(
        "\nLook around:\n\n  psql -h {host} -p {port} -U meridian\n  {}\n\n\
         The cluster runs until Ctrl-C, then it is gone.",
        cluster.console_url()
    ))?;
    // Ctrl-C cancels this wait from outside. It ends by itself only when a node dies.
    Err(cluster.first_to_die().await)
}

/// Starts the killed node again and waits until it has caught up.
async fn repair(client: &tokio_postgres::Client, cluster: &mut DemoCluster) -> Result<(), CommandFailure> {
    let endangered = async || count(client, "meridian_information.placement WHERE live_copies < 2").await;
    print_line(&format!(
        "\n{} chunks have only one replica left. Starting the killed node again ...",
        endangered().await?
    ))?;
    let started = Instant::now();
    cluster.restart_data_node().await?;
    while endangered().await? > 0 {
        if started.elapsed() > REPAIR_TIMEOUT {
            return Err(CommandFailure::failed("the killed node does not catch up"));
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
    print_line(&format!("Every chunk has two replicas again after {:.1} s.", started.elapsed().as_secs_f64()))?;
    Ok(())
}

async fn count(client: &tokio_postgres::Client, rows: &str) -> Result<u64, CommandFailure> {
    let row = client.query_one(&format!("SELECT count(*) FROM {rows}"), &[]).await;
    let row = row.map_err(|error| CommandFailure::failed(format!("could not count {rows}: {}", sql_error(&error))))?;
    Ok(row.get::<_, i64>(0).unsigned_abs())
}

async fn connect(address: &str) -> Result<tokio_postgres::Client, CommandFailure> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "5433"));
    let mut config = tokio_postgres::Config::new();
    config.host(host).user("meridian").dbname("meridian").application_name("meridian demo");
    config.port(port.parse().unwrap_or(5433)).connect_timeout(Duration::from_secs(10));
    let (client, connection) = config
        .connect(tokio_postgres::NoTls)
        .await
        .map_err(|error| CommandFailure::failed(format!("could not connect to {address}: {}", sql_error(&error))))?;
    // The task ends with the client. An error of the connection also reaches the client's calls.
    tokio::spawn(connection);
    Ok(client)
}

/// The server's error with its code, or the driver's own error.
fn sql_error(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(db) => format!("{} ({})", db.message(), db.code().code()),
        None => error.to_string(),
    }
}
