//! `meridian start`: turns flags into the topmost layer of the configuration and runs the node.

use std::path::PathBuf;

use clap::Args;

use crate::config::{ConfigSources, KEYS, LayeredConfig, NodeConfig};
use crate::failure::CommandFailure;

pub const EXAMPLES: &str = "\
Examples:
  meridian start
  meridian start --role access --name an1 --config an1.toml
  meridian start --role data --join 10.0.0.1:5435 --cluster-listen 10.0.0.4:5435 --data-dir /var/lib/meridian";

/// Flags of every command that reads the configuration.
#[derive(Debug, Default, Args)]
pub struct ConfigArgs {
    /// Configuration file (TOML); also MERIDIAN_CONFIG
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    #[arg(long, value_name = "ROLE", help = with_default("Role of this process: all, access or data", "node.role"))]
    role: Option<String>,
    /// Name of the node
    #[arg(long)]
    name: Option<String>,
    #[arg(long, value_name = "PATH", help = with_default("Data directory, for this node alone", "node.data_dir"))]
    data_dir: Option<String>,
    /// This node's directory from `meridian cert`: TLS for nodes and clients
    #[arg(long, value_name = "DIR")]
    certs: Option<String>,
    /// Access nodes of the cluster to join, separated by commas
    #[arg(long, value_name = "ADDRESSES")]
    join: Option<String>,
    /// Rack or zone of the node; a chunk's replicas lie in different ones, and so do the voters
    #[arg(long)]
    zone: Option<String>,
    #[arg(long, value_name = "TIME")]
    #[arg(help = with_default("Time after which a dead data node's replicas are replaced", "cluster.repair_after"))]
    repair_after: Option<String>,
    #[arg(long, value_name = "ADDRESS", help = with_default("Address for SQL", "sql.listen"))]
    sql_listen: Option<String>,
    /// Address for the console, the SDK, Flight SQL and HTTP ingest [default: 127.0.0.1:5434 if SQL is on port 5433]
    #[arg(long, value_name = "ADDRESS")]
    grpc_listen: Option<String>,
    #[arg(long, value_name = "ADDRESS", help = with_default("Address for other nodes", "cluster.listen"))]
    cluster_listen: Option<String>,
    /// Address advertised to other nodes
    #[arg(long, value_name = "ADDRESS")]
    cluster_advertise: Option<String>,
    #[arg(long, value_name = "ADDRESS", help = with_default("Address for health and metrics", "admin.listen"))]
    admin_listen: Option<String>,
    #[arg(long, value_name = "COUNT", help = with_default("Shards of the data node; 0: one per core", "data.shards"))]
    shards: Option<String>,
    #[arg(long, value_name = "FORMAT", help = with_default("Log lines: pretty or json", "log.format"))]
    log_format: Option<String>,
    #[arg(long, value_name = "FILTER", help = with_default("Log levels: `info,meridian_meta=debug`", "log.filter"))]
    log_filter: Option<String>,
    /// Any other key: `--set data.memtable=128MiB`
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

#[derive(Debug, Args)]
pub struct StartArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Print the addresses as one line of JSON once they are bound
    #[arg(long)]
    json: bool,
}

pub fn run(args: StartArgs) -> Result<(), CommandFailure> {
    let settings = args.config.settings()?;
    let config = NodeConfig::from_settings(&settings)?;
    crate::telemetry::start(&config)?;
    if let Some(file) = settings.exposed_file() {
        tracing::warn!("{} holds a secret, and other users can read it; run `chmod o= {0}`", file.display());
    }
    crate::node::run(config, args.json)
}

impl ConfigArgs {
    /// The settings, with these flags as the topmost layer.
    pub fn settings(&self) -> Result<LayeredConfig, CommandFailure> {
        let mut sources = ConfigSources::from_environment();
        if self.config.is_some() {
            sources.file.clone_from(&self.config);
        }
        sources.flags = self.flags()?;
        LayeredConfig::load(&sources)
    }

    fn flags(&self) -> Result<Vec<(String, String, String)>, CommandFailure> {
        let named = [
            ("--role", "node.role", &self.role),
            ("--name", "node.name", &self.name),
            ("--data-dir", "node.data_dir", &self.data_dir),
            ("--certs", "node.certs", &self.certs),
            ("--join", "cluster.join", &self.join),
            ("--zone", "node.zone", &self.zone),
            ("--repair-after", "cluster.repair_after", &self.repair_after),
            ("--sql-listen", "sql.listen", &self.sql_listen),
            ("--grpc-listen", "grpc.listen", &self.grpc_listen),
            ("--cluster-listen", "cluster.listen", &self.cluster_listen),
            ("--cluster-advertise", "cluster.advertise", &self.cluster_advertise),
            ("--admin-listen", "admin.listen", &self.admin_listen),
            ("--shards", "data.shards", &self.shards),
            ("--log-format", "log.format", &self.log_format),
            ("--log-filter", "log.filter", &self.log_filter),
        ];
        let mut flags = Vec::new();
        for (flag, key, value) in named {
            if let Some(value) = value {
                flags.push((key.to_owned(), value.clone(), flag.to_owned()));
            }
        }
        for pair in &self.set {
            let Some((key, value)) = pair.split_once('=') else {
                return Err(CommandFailure::usage(format!("--set wants KEY=VALUE, not \"{pair}\"")));
            };
            flags.push((key.to_owned(), value.to_owned(), "--set".to_owned()));
        }
        Ok(flags)
    }
}

/// Clap must not apply a default itself, since a flag overrides the file and the environment.
fn with_default(help: &str, key: &str) -> String {
    let default = KEYS.iter().find(|known| known.name == key).map(|known| known.default);
    format!("{help} [default: {}]", default.expect("a flag's key is in the list"))
}
