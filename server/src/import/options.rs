//! The command line of `meridian import`.

use clap::{ArgGroup, Args};

use super::plan::ImportSelection;

pub const EXAMPLES: &str = "\
The same command resumes an import that was interrupted.

Examples:
  meridian import --from postgresql://postgres@old.example.com/metrics --dry-run
  meridian import --from postgresql://postgres@old.example.com/metrics --to postgresql://meridian@10.0.0.1:5433/meridian
  meridian import --from postgresql://postgres@old.example.com/metrics --follow";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("live").conflicts_with_all(["no_finish", "dry_run", "aggregate", "data_node"]))]
pub struct ImportArgs {
    /// The PostgreSQL or TimescaleDB database to read
    #[arg(long, value_name = "URL", env = "MERIDIAN_FROM", hide_env_values = true)]
    pub from: String,
    /// An access node
    #[arg(
        long,
        value_name = "URL",
        env = "MERIDIAN_TO",
        hide_env_values = true,
        default_value = "postgresql://meridian@127.0.0.1:5433/meridian"
    )]
    pub to: String,
    #[command(flatten)]
    pub choice: ImportSelection,
    /// Ranges of rows that are copied at a time, each with a connection to both ends
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub jobs: u16,
    /// Copy the source, and then apply its changes until the command is stopped
    #[arg(long, group = "live")]
    pub follow: bool,
    /// Compare all values of the source with those of a running --follow
    #[arg(long, group = "live")]
    pub check: bool,
    /// End a --follow after the application has stopped: apply the last changes, and add triggers, sequences and jobs
    #[arg(long, group = "live")]
    pub finish: bool,
    /// Give up a --follow, and drop its replication slot in the source
    #[arg(long, group = "live")]
    pub abandon: bool,
    /// Follow a source without max_slot_wal_keep_size, whose disk then fills while the follower is away
    #[arg(long, requires = "follow")]
    pub allow_unlimited_wal: bool,
    /// Stop after the rows, so that a later run can catch up with a source that is still written to
    #[arg(long)]
    pub no_finish: bool,
    /// Reach this data node of a multi-node source at this URL, and not as its access node does; may be repeated
    #[arg(long, value_name = "NAME=URL")]
    pub data_node: Vec<String>,
    /// Read a source with this version of TimescaleDB 2, which is newer than the import knows
    #[arg(long, value_name = "VERSION")]
    pub trust_version: Option<String>,
    /// Print the statements and change nothing
    #[arg(long)]
    pub dry_run: bool,
}
