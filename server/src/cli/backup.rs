//! `meridian backup`. `take` and `drop` ask an access node; `list` and `verify` read the stores, without a cluster.

use std::collections::BTreeMap;

use clap::Subcommand;
use meridian_backup::{ArchiveReport, format_time, verify_archive};
use meridian_proto::transfer::TransferKind;
use meridian_proto::{Rejection, TimeUs};
use meridian_store::{Backup, BlobStore, VerifyDepth};
use serde_json::json;

use super::operation::{AccessNodeArgs, bar, block_on};
use super::start::ConfigArgs;
use super::table::TextTable;
use super::{OutputArgs, print_json, print_line};
use crate::config::locations;
use crate::failure::CommandFailure;

pub const EXAMPLES: &str = "\
Examples:
  meridian backup take --name before-migration
  meridian backup list --config an1.toml
  meridian backup verify --full --set backup.url=file:///mnt/backups";

const COLUMNS: [&str; 7] = ["name", "cluster", "as_of", "finished", "chunks", "bytes", "bytes_sent"];

#[derive(Debug, Subcommand)]
pub enum BackupVerb {
    /// Take a backup of the whole cluster
    #[command(after_help = "Example: meridian backup take --name before-migration")]
    Take {
        /// A name, with which the backup never expires
        #[arg(long)]
        name: Option<String>,
        /// Share no file with earlier backups
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        node: AccessNodeArgs,
    },
    /// List the backups at backup.url and restore.url; needs no cluster
    #[command(after_help = "Example: meridian backup list --set backup.url=file:///mnt/backups")]
    List {
        #[command(flatten)]
        config: Box<ConfigArgs>,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Check that the store has every file of a backup, with the right size; needs no cluster
    #[command(after_help = "Example: meridian backup verify before-migration --full --config an1.toml")]
    Verify {
        /// The backup; without it, all backups and the archive
        #[arg(value_name = "NAME")]
        backup: Option<String>,
        /// Also read every byte
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        config: Box<ConfigArgs>,
    },
    /// Drop a backup, and free the space that no other one needs
    #[command(after_help = "Example: meridian backup drop before-migration")]
    Drop {
        name: String,
        #[command(flatten)]
        node: AccessNodeArgs,
    },
}

/// The backups in the configured stores. One that is in both stores is found twice, since either copy may be damaged.
#[derive(Default)]
struct ListedBackups {
    backups: Vec<(BlobStore, Backup)>,
    unreadable: Vec<Rejection>,
}

pub fn run(verb: BackupVerb) -> Result<(), CommandFailure> {
    match verb {
        BackupVerb::Take { name, full, node } => {
            node.call(TransferKind::Backup, "backup_cluster", &[("name", name), ("full", Some(full.to_string()))])
        }
        BackupVerb::List { config, output } => block_on(list(&config, output)),
        BackupVerb::Verify { backup, full, config } => {
            block_on(verify(&config, backup.as_deref(), if full { VerifyDepth::Full } else { VerifyDepth::Listing }))
        }
        BackupVerb::Drop { name, node } => {
            node.call(TransferKind::Removal, "drop_backup", &[("name", Some(name.clone()))])?;
            print_line(&format!("dropped backup \"{name}\""))
        }
    }
}

async fn list(config: &ConfigArgs, output: OutputArgs) -> Result<(), CommandFailure> {
    let mut found = ListedBackups::read(config).await?;
    found.backups.dedup_by_key(|(_, backup)| (backup.cluster, backup.number()));
    let described = found.backups.iter().map(|(_, backup)| describe(backup));
    if output.json {
        print_json(&json!({ "backups": Vec::from_iter(described) }))?;
    } else {
        let mut table = TextTable::new(&COLUMNS);
        let cell = |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        described.for_each(|backup| table.push(COLUMNS.iter().map(|column| cell(&backup[column])).collect()));
        print_line(table.to_string().trim_end())?;
    }
    found.check_descriptors()
}

async fn verify(config: &ConfigArgs, name: Option<&str>, depth: VerifyDepth) -> Result<(), CommandFailure> {
    let mut found = ListedBackups::read(config).await?;
    found.backups.retain(|(_, backup)| name.is_none_or(|name| backup.is_called(name)));
    let mut flawed = 0;
    for (store, backup) in &found.backups {
        let bar = bar(backup.name(), backup.descriptor.bytes, "{bytes} of {total_bytes}");
        let flaws = store.verify(backup, depth, &|bytes| bar.inc(bytes)).await;
        let flaws = flaws.unwrap_or_else(|rejection| vec![rejection.to_string()]);
        bar.finish_and_clear();
        let verdict = if flaws.is_empty() { "whole" } else { "NOT whole" };
        print_line(&format!("backup \"{}\" of cluster {} is {verdict}", backup.name(), backup.cluster))?;
        flaws.iter().try_for_each(|flaw| print_line(&format!("  {flaw}")))?;
        flawed += usize::from(!flaws.is_empty());
    }
    let flawed_archives = if name.is_none() { verify_archives(&found, depth).await? } else { 0 };
    found.check_descriptors()?;
    match (found.backups.len(), name) {
        (0, Some(name)) => Err(CommandFailure::failed(format!("backup \"{name}\" does not exist"))),
        (0, None) => Err(CommandFailure::failed("there is no backup")),
        (all, _) if flawed > 0 => {
            Err(CommandFailure::failed(format!("backups that failed verification: {flawed} of {all}")))
        }
        _ if flawed_archives > 0 => {
            Err(CommandFailure::failed(format!("archives that failed verification: {flawed_archives}")))
        }
        _ => Ok(()),
    }
}

/// Returns the number of archives with flaws.
async fn verify_archives(found: &ListedBackups, depth: VerifyDepth) -> Result<usize, CommandFailure> {
    let archived = found.backups.iter().filter(|(_, backup)| backup.step().is_some());
    let archives: BTreeMap<_, _> = archived
        .map(|(store, backup)| ((backup.cluster.to_string(), store.url()), store.archive(backup.cluster)))
        .collect();
    let mut flawed = 0;
    for ((cluster, _), files) in archives {
        let ArchiveReport { steps, flaws } = verify_archive(&files, depth).await.map_err(CommandFailure::failed)?;
        let times = steps.first().zip(steps.last());
        let span =
            times.map(|(first, last)| format!(", from {} to {},", format_time(first.time), format_time(last.time)));
        let is_whole = flaws.is_empty() && span.is_some();
        let verdict = if is_whole { "whole" } else { "NOT whole" };
        print_line(&format!("the archive of cluster {cluster}{} is {verdict}", span.unwrap_or_default()))?;
        flaws.iter().try_for_each(|flaw| print_line(&format!("  {flaw}")))?;
        flawed += usize::from(!is_whole);
    }
    Ok(flawed)
}

impl ListedBackups {
    async fn read(config: &ConfigArgs) -> Result<Self, CommandFailure> {
        let (locations, mut found) = (locations(&config.settings()?)?, Self::default());
        if locations.backup.is_none() && locations.restore.is_none() {
            return Err(CommandFailure::usage(
                "`backup.url` is not configured; give --config, or --set backup.url=URL",
            ));
        }
        for url in locations.readable() {
            let store = locations.open(url).await.map_err(CommandFailure::failed)?;
            for cluster in store.clusters().await.map_err(CommandFailure::failed)? {
                let listing = store.backups(cluster).await.map_err(CommandFailure::failed)?;
                found.backups.extend(listing.backups.into_iter().map(|backup| (store.clone(), backup)));
                found.unreadable.extend(listing.unreadable.into_iter().map(|(_, rejection)| rejection));
            }
        }
        found.backups.sort_by_key(|(_, backup)| (backup.cut().time, backup.cluster.0, backup.number()));
        Ok(found)
    }

    fn check_descriptors(&self) -> Result<(), CommandFailure> {
        self.unreadable.iter().for_each(|rejection| eprintln!("warning: {rejection}"));
        match self.unreadable.len() {
            0 => Ok(()),
            count => Err(CommandFailure::failed(format!("backups whose descriptors cannot be read: {count}"))),
        }
    }
}

fn describe(backup: &Backup) -> serde_json::Value {
    json!({
        "name": backup.name(),
        "cluster": backup.cluster.to_string(),
        "number": backup.number(),
        "as_of": format_time(backup.cut().time),
        "finished": format_time(TimeUs(backup.descriptor.finished)),
        "chunks": backup.descriptor.chunks,
        "bytes": backup.descriptor.bytes,
        "bytes_sent": backup.descriptor.bytes_sent,
    })
}
