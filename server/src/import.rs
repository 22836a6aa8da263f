//! `meridian import`: copies a PostgreSQL or TimescaleDB database, as a client of both ends. It reads the source at one
//! snapshot, or follows its changes. A run that is interrupted goes on where it stopped.
//!
//! Modules in order; each uses only those before it.

pub mod connection;
mod collations;
mod source;
mod target;
pub mod progress;
mod steps;
mod plan;
mod options;
mod ledger;
mod schema;
mod roles;
mod access;
mod settings;
mod sums;
mod stamps;
mod rows;
mod aggregates;
mod finish;
mod once;
mod follow;

pub use options::{EXAMPLES, ImportArgs};

use crate::failure::CommandFailure;
use connection::SqlEndpoint;

pub fn run(args: ImportArgs) -> Result<(), CommandFailure> {
    let runtime = tokio::runtime::Runtime::new();
    runtime.map_err(|error| CommandFailure::failed(format!("could not start: {error}")))?.block_on(import(args))
}

async fn import(args: ImportArgs) -> Result<(), CommandFailure> {
    let from = SqlEndpoint::parse("--from", &args.from)?;
    let to = SqlEndpoint::parse("--to", &args.to)?;
    if args.dry_run {
        Box::pin(once::print_plan(&args, &from, &to)).await
    } else if args.follow || args.finish {
        Box::pin(follow::follow(&args, from, to)).await
    } else if args.check {
        Box::pin(follow::check(&args, from, to)).await
    } else if args.abandon {
        follow::abandon(&from).await
    } else {
        Box::pin(once::import(&args, &from, &to)).await
    }
}
