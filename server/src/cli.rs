//! The command line: nouns, verbs, flags. Each command ends in `Ok` or in a [`CommandFailure`].

mod cert;
mod cluster;
mod start;
mod config;
mod operation;
mod backup;
mod restore;

use clap::error::{ContextKind, ErrorKind};
use clap::{Args, CommandFactory, Parser, Subcommand};

use crate::failure::CommandFailure;
pub use crate::output::{print_json, print_line, table};

#[derive(Debug, Parser)]
#[command(
    name = "meridian",
    version,
    about = "A distributed time-series SQL database",
    after_help = "\
Exit codes: 0 ok, 1 failure, 2 wrong command line or configuration.

Examples:
  meridian start                      a whole database in this process; data in ./meridian-data
  meridian demo                       a cluster of six processes with real data
  meridian cluster status --json",
    arg_required_else_help = true
)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node; without arguments a whole database in one process
    #[command(after_help = start::EXAMPLES)]
    Start(Box<start::StartArgs>),
    /// Create, inspect, recover and upgrade a cluster
    #[command(after_help = "\
Examples:
  meridian cluster init --cluster 10.0.0.1:5435
  meridian cluster status --cluster 10.0.0.1:5435,10.0.0.2:5435 --json")]
    Cluster {
        #[command(subcommand)]
        verb: cluster::ClusterVerb,
    },
    /// List, drain and remove nodes
    #[command(after_help = "\
Examples:
  meridian node list --cluster 10.0.0.1:5435
  meridian node drain dn4
  meridian node remove dn4")]
    Node {
        #[command(subcommand)]
        verb: cluster::NodeVerb,
    },
    /// Wait until the chunks are spread evenly, show the moves that this takes, or pause them
    #[command(after_help = "Example: meridian rebalance --plan")]
    Rebalance(cluster::RebalanceArgs),
    /// Take, list, verify and drop backups
    #[command(subcommand, after_help = backup::EXAMPLES)]
    Backup(backup::BackupVerb),
    /// Restore a backup into an empty cluster
    #[command(after_help = restore::EXAMPLES)]
    Restore(restore::RestoreArgs),
    /// Create certificates for nodes and clients
    #[command(after_help = cert::EXAMPLES)]
    Cert(cert::CertArgs),
    /// Run a cluster of six processes with real data, in a temporary directory
    #[command(after_help = "Example: meridian demo --exit")]
    Demo(crate::demo::DemoArgs),
    /// Load Parquet, CSV or JSON files, and infer their table
    #[command(after_help = crate::load::EXAMPLES)]
    Load(Box<crate::load::LoadArgs>),
    /// Copy schema and rows from PostgreSQL or TimescaleDB
    #[command(after_help = crate::import::EXAMPLES)]
    Import(crate::import::ImportArgs),
    /// Show and check the configuration
    #[command(after_help = "\
Examples:
  meridian config show --origin
  meridian config check --config an1.toml")]
    Config {
        #[command(subcommand)]
        verb: config::ConfigVerb,
    },
    /// Print the version
    #[command(after_help = "Example: meridian version --json")]
    Version(OutputArgs),
}

/// How a reading command prints.
#[derive(Clone, Copy, Debug, Args)]
pub struct OutputArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

impl Cli {
    /// Parses the command line. If help or the version was asked for, prints it and ends the process.
    pub fn read() -> Result<Self, CommandFailure> {
        Self::try_parse().map_err(|error| match error.kind() {
            ErrorKind::DisplayHelp
            | ErrorKind::DisplayVersion
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => error.exit(),
            _ => usage_error_line(&error),
        })
    }

    pub fn run(self) -> Result<(), CommandFailure> {
        match self.command {
            Command::Start(args) => start::run(*args),
            Command::Cluster { verb } => cluster::run_cluster(verb),
            Command::Node { verb } => cluster::run_node(verb),
            Command::Rebalance(args) => cluster::run_rebalance(&args),
            Command::Backup(verb) => backup::run(verb),
            Command::Restore(args) => restore::run(&args),
            Command::Cert(args) => cert::run(args),
            Command::Demo(args) => crate::demo::run(args),
            Command::Load(args) => crate::load::run(&args),
            Command::Import(args) => crate::import::run(args),
            Command::Config { verb } => config::run(verb),
            Command::Version(output) => version(output),
        }
    }
}

/// Turns an error of the command line into one line, without the usage that clap adds.
fn usage_error_line(error: &clap::Error) -> CommandFailure {
    if let Some(verb) = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string)
        && let commands @ [_, ..] = &commands_with(&verb)[..]
    {
        return CommandFailure::usage(format!(
            "unrecognized subcommand '{verb}'; try {}; `--help` tells more",
            commands.join(" or ")
        ));
    }
    let text = error.render().to_string();
    let said = text.split("\n\nUsage:").next().unwrap_or_default();
    let said = said.split("\n\nFor more information").next().unwrap_or_default();
    let said = said.trim().trim_start_matches("error: ").replace("\n\n", "; ");
    CommandFailure::usage(format!("{said}; `--help` tells more"))
}

/// The commands with this verb. Clap would suggest only a similar word of the same level, as `start` for `status`.
fn commands_with(verb: &str) -> Vec<String> {
    let root = Cli::command();
    let nouns = root.get_subcommands().filter(|noun| noun.find_subcommand(verb).is_some());
    nouns.map(|noun| format!("`meridian {} {verb}`", noun.get_name())).collect()
}

fn version(output: OutputArgs) -> Result<(), CommandFailure> {
    let version = crate::version::BinaryVersion::current();
    if output.json { print_json(&version.to_json()) } else { print_line(&version.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn usage_error_is_one_line() {
        let check = |arguments: &[&str], expected: &str| {
            let error = Cli::try_parse_from(["meridian"].iter().chain(arguments)).unwrap_err();
            assert_eq!(usage_error_line(&error).to_string(), format!("{expected}; `--help` tells more"));
        };
        check(&["start", "--bogus"], "unexpected argument '--bogus' found");
        check(&["clustr"], "unrecognized subcommand 'clustr'; tip: a similar subcommand exists: 'cluster'");
        check(&["node", "remove"], "the following required arguments were not provided: <NODE>");
        check(
            &["node", "list", "--cluster", "a:1,b"],
            "invalid value 'b' for '--cluster <ADDRESSES>': wants an address such as 127.0.0.1:5433, not \"b\"",
        );
    }

    #[test]
    fn every_command_has_an_example() {
        fn check(command: &clap::Command, path: &str) {
            let path = format!("{path} {}", command.get_name());
            let help = command.get_after_help().map_or_default(ToString::to_string);
            assert!(help.contains("Example"), "{path} has no example");
            command.get_subcommands().for_each(|verb| check(verb, &path));
        }
        check(&Cli::command(), "");
    }
}
