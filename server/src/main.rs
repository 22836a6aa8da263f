//! The binary `meridian`. `cli` reads the command line and `config` the configuration. `node` runs a node, with `admin`
//! for its health and metrics. `demo` starts a whole cluster of such processes. `authority` issues certificates, and
//! `certificates` watches their lives. `import` copies a PostgreSQL database into a cluster.

mod failure;
mod version;
mod certificates;
mod admin;
mod authority;
mod config;
mod signals;
mod output;
mod demo;
mod node;
mod telemetry;
mod import;
mod load;
mod cli;

use std::process::ExitCode;

use meridian_planner::AccountingAllocator;
use tikv_jemallocator::Jemalloc;

/// Batches of all sizes are allocated on the shards' threads and freed on those that serve clients. jemalloc returns
/// freed memory to the system. A node at its limits thus keeps its size. With mimalloc it grew to twice that size
/// within two minutes.
#[global_allocator]
static ALLOCATOR: AccountingAllocator<Jemalloc> = AccountingAllocator(Jemalloc);

/// Options of the allocator. They are part of the program, so every way to build it has them. Pages go back to the
/// system after a second: with the default of ten, a node looked twice its size after a large statement.
// SAFETY: jemalloc defines this symbol weakly, as a pointer to a C string, for programs to replace.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 37] = b"dirty_decay_ms:1000,muzzy_decay_ms:0\0";

fn main() -> ExitCode {
    match cli::Cli::read().and_then(cli::Cli::run) {
        Ok(()) => ExitCode::from(failure::EXIT_OK),
        Err(failure) => {
            eprintln!("meridian: {failure}");
            ExitCode::from(failure.code())
        }
    }
}
