//! `meridian restore`: has an empty cluster load a backup, or any cluster one database or its lost chunks.

use clap::Args;
use meridian_proto::transfer::TransferKind;

use super::operation::AccessNodeArgs;
use crate::failure::CommandFailure;

pub const EXAMPLES: &str = "\
The cluster's nodes read the backup from their backup.url or restore.url.

Examples:
  meridian restore
  meridian restore --backup before-migration --replication-factor 1
  meridian restore --standby
  meridian restore --lost-chunks
  meridian restore --database shop --new-name shop_old
  meridian restore --as-of '2027-01-05 12:02+00' --to postgresql://meridian@10.0.0.1:5433/meridian";

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup, which --as-of rolls forward; without both, the newest state in the store
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// The point in time; in UTC unless it names a zone
    #[arg(long, value_name = "TIME")]
    as_of: Option<String>,
    /// The cluster that took the backup, if the store has those of several; `meridian backup list` shows the ids
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Replicas of each chunk of a hypertable, in place of its former number
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Restore only this database, beside those that the cluster has
    #[arg(long, value_name = "NAME", conflicts_with = "replication_factor")]
    database: Option<String>,
    /// Another name for that database
    #[arg(long, value_name = "NAME", requires = "database")]
    new_name: Option<String>,
    /// Leave out damaged and unreadable chunks, and name their tables and times
    #[arg(long)]
    skip_damaged: bool,
    /// Go on following the store's archive, and take no writes until pg_promote()
    #[arg(long, conflicts_with_all = ["as_of", "database", "skip_damaged"])]
    standby: bool,
    /// Restore only the chunks without a live replica, into their tables
    #[arg(long, conflicts_with_all = ["backup", "as_of", "cluster", "replication_factor", "database", "standby"])]
    lost_chunks: bool,
    #[command(flatten)]
    node: AccessNodeArgs,
}

pub fn run(args: &RestoreArgs) -> Result<(), CommandFailure> {
    let arguments = [
        ("backup", args.backup.clone()),
        ("as_of", args.as_of.clone()),
        ("cluster", args.cluster.clone()),
        ("replication_factor", args.replication_factor.map(|factor| factor.to_string())),
        ("database", args.database.clone()),
        ("new_name", args.new_name.clone()),
        ("skip_damaged", args.skip_damaged.then(|| true.to_string())),
        ("standby", args.standby.then(|| true.to_string())),
    ];
    if args.lost_chunks {
        return args.node.call(TransferKind::ChunkRestore, "restore_lost_chunks", &arguments);
    }
    if args.database.is_some() {
        return args.node.call(TransferKind::DatabaseRestore, "restore_database", &arguments);
    }
    args.node.call(TransferKind::Restore, "restore_cluster", &arguments)
}
